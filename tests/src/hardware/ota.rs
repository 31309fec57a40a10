//! What the tests of emulated boards with OTA updates have in common.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    path::Path,
    time::Duration,
};

use agent_embedded::provision::Wifi;
use serde_json::{Value, json};

use crate::{
    Result,
    cli::{Cli, output},
    cluster::{Builder, Cluster, Node},
    dns,
    pages::has_lines,
    peers::root,
    pico::Pico,
    releases::Owner,
    subject::Program,
    wait,
};

/// The last byte of the board's MAC address.
pub const NUMBER: u8 = 5;
/// The network of a board with a radio.
pub const WIFI: Wifi<'static> = Wifi { name: "north wing", password: "correct horse" };
/// The service of the default firmware in DNS.
pub const SERVICE: &str = "thermo.service.consul";
/// How long a crash report may take, with the watchdog's timeout and a restart on a busy machine.
const REPORT_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the place of `text` in the faults of the test firmware, such as `faults.rs:21`.
pub fn place_of_fault(text: &str) -> Result<String> {
    let source = fs::read_to_string(root().join("boards/shared/src/faults.rs"))?;
    let index = source.lines().position(|line| line.contains(text)).ok_or_else(|| format!("no line has {text}"))?;
    Ok(format!("faults.rs:{}", index + 1))
}

/// Returns settings for a cluster with an emulated Pico, which may answer late if the machine is busy.
pub fn patient_probes() -> Value {
    json!({"gossip_lan": {"probe_interval": "3s", "probe_timeout": "2s"}})
}

/// Waits until the DNS `server`, which may be a board, answers [`SERVICE`] with exactly these addresses.
pub fn wait_for_answer(server: SocketAddr, addresses: &[Ipv4Addr], limit: Duration) -> Result<()> {
    wait::until(&format!("{SERVICE} in DNS"), limit, || dns::resolves(server, SERVICE, addresses))
}

/// The place of one board: its cluster, and the owner of its key for updates.
pub struct Site {
    /// It has a router.
    pub cluster: Cluster,
    /// Signs the board's releases and settings.
    pub owner: Owner,
    name: &'static str,
    checks: &'static [&'static str],
}

impl Site {
    /// Starts the cluster for the board `name`, which is healthy if `serfHealth` and these `checks` pass.
    pub fn start(builder: Builder<'_>, name: &'static str, checks: &'static [&'static str]) -> Result<Self> {
        Ok(Site { cluster: builder.router().start()?, owner: Owner::new()?, name, checks })
    }

    /// The board's node.
    pub fn node(&self) -> Node<'_> {
        self.cluster.node(self.name)
    }

    /// The address that the board leases.
    pub fn address(&self) -> Ipv4Addr {
        self.cluster.router().address_of(NUMBER)
    }

    /// Returns a cable for the board.
    pub fn cable(&self) -> Result<UdpSocket> {
        self.cluster.router().plug(NUMBER)
    }

    /// Like [`Cluster::provision`], with the owner's public key.
    pub fn provision(&self, flags: &[&str]) -> Result<Vec<u8>> {
        self.cluster.provision(self.name, &[flags, &[&self.owner.key_flag()]].concat())
    }

    /// The same for a board on [`WIFI`].
    pub fn provision_on_wifi(&self, flags: &[&str]) -> Result<Vec<u8>> {
        fs::write(self.cluster.path("password"), WIFI.password)?;
        self.provision(&[flags, &[&format!("-wifi={}", WIFI.name), "-wifi-password-file=password"]].concat())
    }

    /// Starts the board as a W5500-EVB-Pico, and does not wait for it.
    pub fn start_pico(&self, firmware: &Path, image: &[u8]) -> Result<Pico> {
        Pico::start_with_image(firmware, NUMBER, self.cable()?, image)
    }

    /// Waits until the board is healthy.
    pub fn is_healthy(&self) -> Result<()> {
        self.is_healthy_with(&[])
    }

    /// Waits until the board is healthy, and has this node metadata.
    pub fn is_healthy_with(&self, meta: &[(&str, &str)]) -> Result<()> {
        self.node().wait_until_healthy(self.checks, meta)
    }

    /// Waits until the server's DNS gives the board's address for [`SERVICE`].
    pub fn is_found(&self) -> Result<()> {
        self.cluster.server().wait_for_dns(SERVICE, &[self.address()])
    }

    /// Our commands with the management token, also if the servers are Consul's.
    pub fn lictor(&self) -> Result<Cli> {
        self.cluster.manager().with_program(Program::Lictor)
    }

    /// Waits until `device crashes` with these arguments prints the `lines` of [`has_lines`]. Returns all that it prints.
    pub fn shows_crashes(&self, args: &[&str], lines: &str) -> Result<String> {
        wait::until("the crashes", REPORT_TIMEOUT, || {
            let shown = self.cluster.manage(&[&["device", "crashes"], args].concat()[..])?;
            has_lines(&shown, lines).map(|()| shown)
        })
    }

    /// Runs `device update`, which must succeed.
    pub fn roll_out(&self, release: &Path) -> Result<String> {
        output(self.lictor()?.command("device update -watch=5s").arg(release))
    }
}

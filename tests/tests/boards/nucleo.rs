//! The firmware of the Nucleo-H743ZI and its boot loader in Renode, in the secure cluster.

use std::{fs, path::Path, time::Duration};

use agent_tests::{
    Result,
    cluster::Cluster,
    cluster::Status,
    dns::{self, Record, RecordType},
    ether::Switch,
    firmware,
    gateway::Gateway,
    hardware::{self, Bench, Outcome},
    http::text,
    nucleo::{self, Nucleo},
    releases::{Fault, Owner, spoil},
    skip, wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;

use crate::qemu_tls::{time_server, today};

const NODE: &str = "nucleo-1";
const NUMBER: u8 = 5;
/// The machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(300);

struct Site {
    cluster: Cluster,
    owner: Owner,
    gateway: Gateway,
    switch: Switch,
}

impl Site {
    fn start() -> Result<Self> {
        if let Err(why) = nucleo::install() {
            skip::test(&why.to_string());
        }
        // An emulated board may answer late if the machine is busy.
        let gossip = json!({"gossip_lan": {"probe_interval": "5s", "probe_timeout": "4s"}});
        let (mut cluster, switch) = (Cluster::secure().settings(gossip).before_acl_enable().start()?, Switch::new(3));
        cluster.enable_acls()?;
        Ok(Site { gateway: Gateway::new(&switch, &cluster.network)?, owner: Owner::new()?, cluster, switch })
    }

    fn board(&self, firmware: &Path, settings: &[u8], credentials: &[u8]) -> Result<Nucleo> {
        Nucleo::start(firmware, NUMBER, self.switch.plug()?.1, settings, credentials)
    }

    fn key_flag(&self) -> String {
        format!("-update-key={}", BASE64_STANDARD.encode(self.owner.keys[0]))
    }

    /// Waits until the board is healthy, and has this node metadata.
    fn is_healthy_with(&self, meta: &[(&str, &str)]) -> Result<()> {
        wait::until(&format!("a healthy board with {meta:?}"), TIMEOUT, || {
            let now = &self.cluster.get(&format!("/v1/catalog/node/{NODE}"))?["Node"]["Meta"];
            wait::check(meta.iter().all(|(key, value)| text(now, key) == *value), || now.to_string())?;
            let checks = ["serfHealth", "temperature", "board", "pin"];
            checks.iter().try_for_each(|id| self.cluster.shows_check(NODE, id, "passing"))
        })
    }

    /// Signs the firmware in `directory`, and rolls it out.
    fn update(&self, release: u32, directory: &Path) -> Result<String> {
        let file = self.owner.sign(nucleo::NAME, release, directory)?;
        self.cluster.manage(&["device", "update", "-watch=5s", &file.display().to_string()])
    }
}

#[test]
fn the_default_firmware_joins_answers_dns_updates_and_rolls_back() -> Result<()> {
    let site = Site::start()?;
    let (elf, faulty) = (firmware::built(nucleo::NAME, &[]), firmware::built(nucleo::NAME, &["--faulty"]));
    let mut board = site.board(elf, &[], &[])?;
    board.log.wait_for("waiting for settings on the serial port", TIMEOUT);
    let port = format!("-port={}", board.serial_path().display());
    site.cluster.run(&["device", "provision", "-cluster=cluster", &site.key_flag(), &port, NODE])?;
    site.is_healthy_with(&[("release", "0"), ("secured_by", "channel")])?;

    let leased = site.gateway.address_of(NUMBER);
    wait::until("the board's DNS answer", TIMEOUT, || {
        let answer = dns::ask((leased, 8600).into(), "thermo.service.consul", RecordType::A)?;
        wait::check(answer.records == [Record::A(leased)], || format!("{answer:?}"))
    })?;
    // This line is from before the restart.
    let log = site.cluster.manage(&["device", "logs", &format!("-elf={}", elf.display()), NODE])?;
    assert!(log.contains("waiting for settings"), "{log}");

    site.update(1, elf.parent().unwrap())?;
    site.is_healthy_with(&[("release", "1"), ("reset", "software")])?;
    spoil(faulty, Fault::Hangs, &site.owner.path("hangs"))?;
    let error = site.update(2, &site.owner.path("hangs")).unwrap_err().to_string();
    assert!(error.contains("It has release 1 again"), "{error}");
    site.is_healthy_with(&[("release", "1"), ("reset", "watchdog")])?;
    board.power_cycle()?;
    site.is_healthy_with(&[("release", "1"), ("reset", "power-on")])?;

    board.set_link(false)?;
    wait::until("the board to fail", TIMEOUT, || site.cluster.shows_check(NODE, "serfHealth", "critical"))?;
    board.set_link(true)?;
    wait::until("the board to rejoin", TIMEOUT, || site.cluster.sees(NODE, Status::Alive))?;
    site.is_healthy_with(&[("reset", "power-on")])
}

#[test]
fn it_registers_and_updates_over_tls() -> Result<()> {
    const CA: &str = "cluster/consul-agent-ca";
    let (site, elf) = (Site::start()?, firmware::built(nucleo::NAME, &[]));
    let time = format!("-time-server=127.0.0.1:{}", time_server(today)?);
    site.cluster.run(&["tls", "cert", "create", "-client", &format!("-ca={CA}.pem"), &format!("-key={CA}-key.pem")])?;
    let (certificate, key) = ("-cert-file=dc1-client-consul-0.pem", "-key-file=dc1-client-consul-0-key.pem");
    site.cluster.run(&[
        "device",
        "credentials",
        &format!("-ca-file={CA}.pem"),
        certificate,
        key,
        &time,
        "-out=board.tls",
    ])?;
    let settings = site.cluster.provision(NODE, &[&site.key_flag()])?;
    let board = site.board(elf, &settings, &fs::read(site.cluster.path("board.tls"))?)?;
    board.log.wait_for("certificate, name and dates are right", TIMEOUT);
    site.is_healthy_with(&[("release", "0")])?;
    site.update(1, elf.parent().unwrap())?;
    site.is_healthy_with(&[("release", "1")])
}

struct Emulated<'a> {
    site: &'a Site,
    board: Option<Nucleo>,
}

impl Bench for Emulated<'_> {
    fn kind(&self) -> &'static str {
        nucleo::NAME
    }

    fn wifi(&self) -> Option<(&str, &str)> {
        None
    }

    fn flash(&mut self, _: &Cluster, firmware: &'static Path, image: &Path) -> Result<Vec<String>> {
        self.board = Some(self.site.board(firmware, &fs::read(image)?, &[])?);
        Ok(vec!["emulated by Renode".to_owned()])
    }

    fn log(&self) -> Option<String> {
        self.board.as_ref().map(|board| board.log.text())
    }

    fn prepare_power_cut(&mut self) -> Result<()> {
        Ok(())
    }

    fn cut_power(&mut self) -> Result<()> {
        self.board.as_mut().unwrap().power_cycle()
    }

    fn disturb(&mut self, is_on: bool) -> Result<()> {
        self.board.as_mut().unwrap().set_button(is_on)
    }
}

#[test]
fn it_passes_the_hardware_test() -> Result<()> {
    let site = Site::start()?;
    let report = hardware::run(&mut Emulated { site: &site, board: None }, &site.cluster)?;
    println!("{report}");
    assert!(!report.has_failed());
    let skipped = report.steps.iter().filter(|(_, outcome, _)| matches!(outcome, Outcome::Skipped(_)));
    assert_eq!(skipped.map(|(title, ..)| *title).collect::<Vec<_>>(), ["take new settings"]);
    Ok(())
}

//! Hosts with their own addresses: network namespaces on one switch, without a route to other networks. Each has its
//! own `/opt`, `/run` and syslog, so that programs find the same places as on the machines of a tutorial.
//!
//! Needs root, and `ip`, `mount`, `nsenter` and `unshare` (iproute2, util-linux).

use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    os::{
        fd::AsFd as _,
        unix::{fs::MetadataExt as _, net::UnixDatagram},
    },
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use rustix::{
    process::{Pid, Signal, geteuid, kill_process},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use serde_json::Value;
use tempfile::TempDir;

use crate::{Result, cli::output, http::Client, process::Process, skip, wait};

/// Time after which a namespace ends, even if the test was killed.
pub(crate) const LIFE: Duration = Duration::from_secs(300);
/// Making a namespace takes milliseconds. The limit is higher, because the machine may also be compiling.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A switch that connects hosts.
#[derive(Debug)]
pub struct Switch {
    // Dropped before `folder`, which has its log.
    holder: Process,
    folder: TempDir,
}

/// One host.
#[derive(Debug)]
pub struct Host {
    /// Its address, in a network with a prefix of 24 bits.
    pub address: Ipv4Addr,
    /// The directory that the host sees as `/opt`.
    pub opt: PathBuf,
    holder: Process,
    /// Its network namespace. While this is open, no other namespace gets the same number.
    network: File,
    syslog: UnixDatagram,
}

impl Switch {
    /// A switch without hosts.
    ///
    /// # Errors
    ///
    /// When this process may not make namespaces, or a program is missing.
    pub fn new() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lictor-hosts-").tempdir()?;
        let script = "ip link add switch type bridge && ip link set switch up";
        Ok(Switch { holder: hold("switch", &["--net"], script, folder.path(), LIFE)?, folder })
    }

    /// Connects a new host.
    ///
    /// # Errors
    ///
    /// As [`Switch::new`].
    pub fn host(&self, address: Ipv4Addr) -> Result<Host> {
        let name = format!("host{}", address.octets()[3]);
        let folder = self.folder.path().join(&name);
        let opt = folder.join("opt");
        fs::create_dir_all(&opt)?;
        let syslog = UnixDatagram::bind(folder.join("log"))?;
        syslog.set_nonblocking(true)?;
        // The syslog of this machine must not get lines from tests.
        let script = format!(
            "mount --bind {0}/opt /opt && mount -t tmpfs none /run && : > /run/log && mount --bind {0}/log /run/log && \
             {{ [ ! -e /dev/log ] || mount --bind {0}/log /dev/log; }}",
            folder.display()
        );
        let holder = hold(&name, &["--net", "--mount"], &script, &folder, LIFE)?;
        let (id, port) = (holder.id(), address.octets()[3]);
        let plug = format!(
            "ip link add port{port} type veth peer name eth0 netns {id} && ip link set port{port} master switch up"
        );
        output(enter(self.holder.id(), &["--net"], "sh").args(["-c", &plug]))?;
        let network = File::open(format!("/proc/{id}/ns/net"))?;
        let host = Host { address, opt, holder, network, syslog };
        let own = format!("ip link set lo up && ip address add {address}/24 dev eth0 && ip link set eth0 up");
        output(host.command("sh").args(["-c", &own]))?;
        Ok(host)
    }
}

impl Host {
    /// A command that will run on this host.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        enter(self.holder.id(), &["--net", "--mount"], program)
    }

    /// A command that will run `program` as the agent `name` on this host's address, with more `settings`.
    pub fn agent(&self, program: &Path, name: &str, settings: &Value) -> Result<Command> {
        fs::write(self.opt.join("agent.json"), settings.to_string())?;
        let mut command = self.command(fs::canonicalize(program)?);
        command.args(["agent", "-data-dir=/opt/data", "-config-file=/opt/agent.json", &format!("-node={name}")]);
        command.args([format!("-bind={}", self.address), format!("-client={}", self.address)]);
        Ok(command)
    }

    /// Runs `work` in this host's network.
    ///
    /// # Errors
    ///
    /// When the network cannot be entered, or when `work` fails.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        inside(&self.network, work)
    }

    /// Waits until `look` succeeds with the HTTP API of this host's agent.
    ///
    /// # Errors
    ///
    /// When it does not within `limit`.
    pub fn until<T: Send>(&self, what: &str, limit: Duration, look: impl Fn(&Client) -> Result<T> + Send) -> Result<T> {
        let http = Client::new(SocketAddr::new(self.address.into(), 8500));
        self.inside(move || wait::until(what, limit, || look(&http)))
    }

    /// Waits until this host's agent knows a leader, and returns that one's address.
    pub fn leader(&self, limit: Duration) -> Result<String> {
        self.until("a leader", limit, |http| {
            let leader = http.get("/v1/status/leader")?;
            Ok(leader.as_str().filter(|leader| !leader.is_empty()).ok_or("nobody leads")?.to_owned())
        })
    }

    /// What the host's syslog has received since the last call.
    pub fn syslog(&self) -> String {
        let mut text = String::new();
        let mut data = [0; 16 * 1024];
        while let Ok(len) = self.syslog.recv(&mut data) {
            text.push_str(&String::from_utf8_lossy(&data[..len]));
        }
        text
    }
}

impl Drop for Host {
    /// Ends what its programs have left in the background.
    fn drop(&mut self) {
        let Ok(own) = self.network.metadata() else { return };
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let id = entry.file_name().to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
            let network = fs::metadata(entry.path().join("ns/net"));
            let is_here = network.is_ok_and(|it| (it.dev(), it.ino()) == (own.dev(), own.ino()));
            if let Some(id) = id.filter(|_| is_here) {
                // It may have ended in the meantime.
                let _ = kill_process(id, Signal::KILL);
            }
        }
    }
}

/// Runs `work` in the namespace `network`.
pub(crate) fn inside<T: Send>(network: &File, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    // Use a separate thread, because a thread stays in the network that it has entered.
    thread::scope(|scope| {
        let there = scope.spawn(|| {
            move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
            work()
        });
        there.join().map_err(|_| "the work on the host has panicked")?
    })
}

/// Starts a process that runs `script` in new namespaces, and then does nothing but keep them open for `life`.
///
/// # Errors
/// The script fails.
pub fn hold(name: &str, kinds: &[&str], script: &str, folder: &Path, life: Duration) -> Result<Process> {
    if !geteuid().is_root() {
        skip::test("network namespaces need root");
    }
    let (log, ready) = (folder.join(format!("{name}.log")), "furnished");
    let mut command = Command::new("unshare");
    command.args(kinds).args(["sh", "-c", &format!("{script} && echo {ready} && exec sleep {}", life.as_secs())]);
    let mut holder = Process::start(name, command, &log)?;
    wait::until(&format!("{name}'s namespaces"), START_TIMEOUT, || {
        let made = holder.log().contains(ready);
        if !made {
            holder.check_running()?;
        }
        wait::check(made, || "they are being made".into())
    })?;
    Ok(holder)
}

/// Returns a command that runs in the namespaces of the process `holder`.
pub fn enter(holder: u32, kinds: &[&str], program: impl AsRef<Path>) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--target={holder}")).args(kinds).arg(program.as_ref());
    command
}

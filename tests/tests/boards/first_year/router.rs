//! The home network, in a namespace of its own: a router with DHCP and DNS, a NAS, a printer, and a mock of ntfy.sh.

use std::{
    collections::BTreeMap,
    fs,
    path::{self, PathBuf},
    process::Command,
    time::Duration,
};

use agent_tests::{Result, hosts, pages::stand_ins::NTFY, process::Process, subject::Program};
use tempfile::TempDir;

use super::output;

/// Time after which the namespace ends, even if the test was killed.
const LIFE: Duration = Duration::from_secs(2 * 3600);
const NETWORK: &str = "ip link set lo up && ip tuntap add lan mode tap && ip link set lan up && \
                       for host in 254 2 3; do ip address add 10.0.0.$host/24 dev lan; done";

pub struct Router {
    /// By name. They are dropped before the namespace and the folder.
    programs: BTreeMap<&'static str, Process>,
    namespace: Process,
    folder: TempDir,
}

impl Router {
    /// Starts everything except DHCP.
    pub fn new() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lictor-first-year-").tempdir()?;
        let namespace = hosts::hold("router", &["--net"], NETWORK, folder.path(), LIFE)?;
        let mut router = Router { programs: BTreeMap::new(), namespace, folder };
        std::os::unix::fs::symlink(path::absolute(Program::Lictor.program()?)?, router.path("lictor"))?;
        router.run(
            "mkdir ntfy pages && cd ntfy && ../lictor tls ca create && \
             ../lictor tls cert create -server -additional-dnsname=ntfy.sh",
        )?;
        router.start("ntfy", &NTFY.replace("127.0.0.1", "10.0.0.254"))?;
        router.start("printer", "python3 -m http.server --directory pages --bind 10.0.0.3 631")?;
        router.start_nas()?;
        Ok(router)
    }

    pub fn start_nas(&mut self) -> Result<()> {
        self.start("nas", "python3 -m http.server --directory pages --bind 10.0.0.2 80")
    }

    /// Starts the DHCP and DNS server again. It has forgotten its leases, and hands out this address.
    pub fn lease(&mut self, address: &str) -> Result<()> {
        let dnsmasq = format!(
            "dnsmasq --no-daemon --conf-file=/dev/null --interface=lan --no-resolv --no-hosts --no-ping --leasefile-ro \
             --local=/sh/ --host-record=ntfy.sh,10.0.0.254 --dhcp-authoritative --dhcp-range={address},{address},2m"
        );
        self.start("dhcp", &dnsmasq)
    }

    /// Returns all messages that ntfy.sh has received.
    pub fn messages(&self) -> String {
        fs::read_to_string(self.path("alerts")).unwrap_or_default()
    }

    pub fn start(&mut self, name: &'static str, line: &str) -> Result<()> {
        self.kill(name)?;
        let process = Process::start(name, self.shell(&format!("exec {line}")), &self.path(&format!("{name}.log")))?;
        self.programs.insert(name, process);
        Ok(())
    }

    pub fn kill(&mut self, name: &str) -> Result<()> {
        self.programs.remove(name).map_or(Ok(()), |mut process| process.kill())
    }

    /// Runs a command as another computer in this network.
    pub fn run(&self, line: &str) -> Result<String> {
        output(&mut self.shell(line))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn shell(&self, line: &str) -> Command {
        let mut command = hosts::enter(self.namespace.id(), &["--net"], "sh");
        command.args(["-c", line]).current_dir(&self.folder).env("HOME", self.folder.path()).env("no_proxy", "*");
        command
    }
}

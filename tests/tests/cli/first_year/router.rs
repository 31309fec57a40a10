//! The home network, in a namespace of its own: a router with DHCP and DNS, a NAS, cameras, a printer, and a mock of ntfy.sh.

use std::{
    collections::BTreeMap,
    fs,
    path::{self, PathBuf},
    process::Command,
    time::Duration,
};

use agent_tests::{
    Result, cli::output, hosts, nat::Namespace, pages::stand_ins::NTFY, process::Process, subject::Program,
};
use tempfile::TempDir;

/// Time after which the namespace ends, even if the test was killed.
const LIFE: Duration = Duration::from_secs(2 * 3600);
const NETWORK: &str = "ip link set lo up && ip link add lan address 52:54:00:00:00:fe type bridge && ip link set lan up && \
                       for host in 254 3; do ip address add 10.0.0.$host/24 dev lan; done";

/// Returns the names and addresses of the NAS and the cameras. Each outage has its own host, because one that fails every few
/// minutes is flapping, and gets fewer alerts.
pub fn hosts() -> impl Iterator<Item = (String, String)> {
    let cameras = (11..=24).map(|number| (format!("camera-{number}"), format!("10.0.0.{number}")));
    [("nas".to_owned(), "10.0.0.2".to_owned())].into_iter().chain(cameras)
}

/// Returns the MAC address of a virtual machine.
pub fn mac(number: u8) -> String {
    format!("52:54:00:00:00:{number:02x}")
}

pub struct Router {
    /// By name. They are dropped before the namespace and the folder.
    programs: BTreeMap<String, Process>,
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
        for (name, address) in hosts() {
            router.run(&format!("ip address add {address}/24 dev lan"))?;
            router.start_host(&name, &address)?;
        }
        Ok(router)
    }

    /// Starts the web server of one of the [`hosts()`].
    pub fn start_host(&mut self, name: &str, address: &str) -> Result<()> {
        self.start(name, &format!("python3 -m http.server --directory pages --bind {address} 80 2>/dev/null"))
    }

    /// Starts the DHCP and DNS server again. It has forgotten its leases, and hands out this address. The machines 31 and 32
    /// always get their own.
    pub fn lease(&mut self, address: &str) -> Result<()> {
        let reserved = [31, 32].map(|number| format!("--dhcp-host={},10.0.0.{number}", mac(number))).join(" ");
        let dnsmasq = format!(
            "dnsmasq --no-daemon --conf-file=/dev/null --interface=lan --no-resolv --no-hosts --no-ping --leasefile-ro \
             --local=/sh/ --host-record=ntfy.sh,10.0.0.254 --dhcp-authoritative --dhcp-range={address},{address},2m \
             {reserved}"
        );
        self.start("dhcp", &dnsmasq)
    }

    /// Returns all messages that ntfy.sh has received.
    pub fn messages(&self) -> String {
        fs::read_to_string(self.path("alerts")).unwrap_or_default()
    }

    pub fn start(&mut self, name: &str, line: &str) -> Result<()> {
        self.kill(name)?;
        let process = Process::start(name, self.shell(&format!("exec {line}")), &self.path(&format!("{name}.log")))?;
        self.programs.insert(name.to_owned(), process);
        Ok(())
    }

    pub fn kill(&mut self, name: &str) -> Result<()> {
        self.programs.remove(name).map_or(Ok(()), |mut process| process.kill())
    }

    /// Runs a command as another computer in this network.
    pub fn run(&self, line: &str) -> Result<String> {
        output(&mut self.shell(line))
    }

    pub fn network(&self) -> Result<Namespace> {
        Namespace::of(&self.namespace)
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

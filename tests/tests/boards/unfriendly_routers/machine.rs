//! A Linux machine in the boards' network, with its own `/etc` and `/run`.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use agent_tests::{
    Result,
    cli::output,
    hosts,
    nat::{Namespace, Nat, private},
    process::Process,
};
use tempfile::TempDir;

/// Time after which the machine ends, even if the test was killed.
const LIFE: Duration = Duration::from_secs(900);
/// Programs start within a second. The limit is higher, because this computer may also be compiling.
const START_TIMEOUT: Duration = Duration::from_secs(30);

const MOUNTS: &str = "mount -t tmpfs none /run && mkdir /run/upper /run/work && \
    mount -t overlay none -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc && \
    rm -f /etc/hosts /etc/resolv.conf /etc/nsswitch.conf && touch /etc/resolv.conf && \
    echo 'hosts: dns' >/etc/nsswitch.conf";

/// Applies a lease. Linux moves on to another default route of the same metric if a router does not answer ARP.
const DHCP_SCRIPT: &str = r#"
case $1 in deconfig | nak) ip -4 address flush dev lan ;; esac
case $1 in bound | renew) ;; *) exit ;; esac
{ echo "search ${search:-$domain}"; for server in $dns; do echo "nameserver $server"; done; } >/etc/resolv.conf
ip address replace "$ip/$mask" dev lan
for gateway in $router; do ip route append default via "$gateway" dev lan onlink; done
"#;

pub struct Machine {
    /// By name. They are dropped before the namespaces and the folder.
    programs: BTreeMap<&'static str, Process>,
    holder: Process,
    pub network: Namespace,
    folder: TempDir,
}

impl Machine {
    /// Adds a machine with the interface `lan`, which has the [`private`] address of `host`.
    pub fn new(nat: &Nat, host: u8) -> Result<Self> {
        let (network, folder) = (nat.machine(private(host))?, tempfile::tempdir()?);
        let holder = network.inside(|| hosts::hold("machine", &["--mount"], MOUNTS, folder.path(), LIFE))?;
        Ok(Machine { programs: BTreeMap::new(), holder, network, folder })
    }

    /// Drops its address, and leases one, as after its cable was plugged in.
    pub fn start_dhcp_client(&mut self) -> Result<()> {
        self.stop("udhcpc");
        fs::write(self.path("script"), format!("#!/bin/sh{DHCP_SCRIPT}"))?;
        self.run("ip -4 address flush dev lan; cp script /run/script; chmod +x /run/script")?;
        self.start("udhcpc", "udhcpc -f -i lan -s /run/script -O search -T 1 -A 2", "started")
    }

    /// Starts Avahi, and lets the machine's resolver use it. It answers for the names in `hosts`, which is like `/etc/hosts`.
    pub fn start_multicast_dns(&mut self, hosts: &str) -> Result<()> {
        let settings = format!("[server]\nenable-dbus=no\nuse-ipv6=no\nhost-name=host-{}\n", self.holder.id());
        fs::write(self.path("avahi.conf"), settings)?;
        self.run(&format!(
            "echo '{hosts}' >/etc/avahi/hosts; echo 'hosts: mdns4_minimal [NOTFOUND=return] dns' >/etc/nsswitch.conf"
        ))?;
        let avahi =
            format!("avahi-daemon --no-chroot --no-drop-root --no-rlimits -f {}", self.path("avahi.conf").display());
        self.start("avahi", &avahi, "Server startup complete")
    }

    /// Starts a program in place of an earlier one of this `name`, and waits until it prints `ready`.
    pub fn start(&mut self, name: &'static str, line: &str, ready: &str) -> Result<()> {
        self.stop(name);
        let log = self.path(&format!("{name}.log"));
        fs::write(&log, "")?;
        let process = Process::start(name, self.shell(&format!("exec {line}")), &log)?;
        process.wait_for_log(ready, START_TIMEOUT)?;
        self.programs.insert(name, process);
        Ok(())
    }

    pub fn stop(&mut self, name: &str) {
        self.programs.remove(name);
    }

    /// Runs a script in the machine's folder, and returns what it prints. All its commands must succeed.
    pub fn run(&self, script: &str) -> Result<String> {
        output(&mut self.shell(script))
    }

    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        hosts::enter(self.holder.id(), &["--net", "--mount"], program)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = self.command("sh");
        command.args(["-ec", &format!("cd \"$0\"\n{script}")]).arg(self.folder.path());
        command
    }
}

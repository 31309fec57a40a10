//! Starts and reloads the agent with the command lines of its systemd unit, and receives what it tells systemd.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use agent_tests::{
    Result,
    cli::{Outcome, has, output},
    hosts::{Host, Switch},
    http::Client,
    peers::root,
    process::Process,
    skip,
    subject::Program,
    wait,
};
use rustix::process::Signal;
use serde_json::{Value, json};

/// Everything here takes a few seconds at most. The limit is higher, because the machine may also be compiling.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);
/// The highest exposure that `systemd-analyze security` may find, in tenths.
const MOST_EXPOSED: &str = "20";
/// `DAEMON_ARGS` as in the file `/etc/default/consul` of Debian's package.
const FLAGS: &str = "-data-dir=/opt/var/lib/consul -config-dir=/opt/etc/consul.d";
/// Settings of a server that runs alone.
const SETTINGS: &str = r#"{"server": true, "bootstrap_expect": 1, "bind_addr": "10.0.0.1", "node_name": "one"}"#;

fn packaged(name: &str) -> PathBuf {
    root().join("packaging").join(name)
}

/// Health checks that people run, in addition to those that the agent runs itself. `sudo` can never work here, see
/// `docs/machine.md`.
const CHECKS: &[&str] = &[
    "ping -c 1 10.0.0.1",
    "curl --fail --silent http://127.0.0.1:8500/v1/agent/self >/dev/null",
    "df -P / | awk 'NR == 2 && $5 + 0 <= 100 { found = 1 } END { exit !found }'",
    "bash -c '</dev/tcp/127.0.0.1/8500'",
    "nc -z 127.0.0.1 8500",
    "pgrep -x lictor",
    "ionice -c 3 nice -n 10 timeout 5 true",
    "taskset -c 0 true",
    "ulimit -n 100 && echo x | grep x",
    "/usr/bin/python3 -c 'import urllib.request as web; web.urlopen(\"http://127.0.0.1:8500/v1/status/leader\")'",
    "perl -MIO::Socket::INET -e 'IO::Socket::INET->new(\"127.0.0.1:8500\") or die'",
    // Here it can ask nobody, but it must get that far.
    "systemctl is-active lictor 2>&1 | grep -e 'Failed to connect to bus' -e 'not been booted'",
    "/usr/lib/nagios/plugins/check_ping -H 127.0.0.1 -w 1000,50% -c 5000,90% -p 1",
    "/usr/lib/nagios/plugins/check_icmp -H 127.0.0.1 -w 1000,50% -c 5000,90%",
    "/usr/lib/nagios/plugins/check_http -I 127.0.0.1 -p 8500 -u /v1/status/leader",
    "/usr/lib/nagios/plugins/check_procs -c 1:",
];

/// The machine on which the agent runs, and the socket of its systemd.
struct Machine {
    // Dropped before `host`, on which it runs.
    agent: Option<Process>,
    host: Host,
    socket: UnixDatagram,
    /// More variables for the agent.
    env: &'static [(&'static str, &'static str)],
    _switch: Switch,
}

impl Machine {
    fn new() -> Result<Self> {
        let switch = Switch::new()?;
        let host = switch.host(Ipv4Addr::new(10, 0, 0, 1))?;
        for folder in ["etc/consul.d", "etc/lictor", "var/lib/lictor"] {
            fs::create_dir_all(host.opt.join(folder))?;
        }
        fs::write(host.opt.join("etc/lictor/agent.json"), SETTINGS)?;
        let socket = UnixDatagram::bind(host.opt.join("notify"))?;
        socket.set_read_timeout(Some(STEP_TIMEOUT))?;
        Ok(Machine { agent: None, host, socket, env: &[], _switch: switch })
    }

    /// Returns the command line with this name in the unit, for this program and this machine's folders.
    fn line(name: &str, program: &str) -> Result<String> {
        let unit = fs::read_to_string(packaged("lictor.service"))?;
        let mut lines = unit.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        // The others only prepare files.
        let line = lines.next_back();
        let line = line.ok_or_else(|| format!("the unit has no {name}"))?;
        Ok(line.replace("/usr/bin/lictor", program).replace("=/etc/", "=/opt/etc/").replace("=/var/", "=/opt/var/"))
    }

    /// Starts the agent as systemd does. `by` is a program that starts it.
    fn start(&mut self, by: &str) -> Result<()> {
        self.start_as(by, &fs::canonicalize(Program::Lictor.program()?)?.display().to_string())
    }

    /// As [`Machine::start`], with a copy of the program.
    fn start_as(&mut self, by: &str, program: &str) -> Result<()> {
        let mut command = self.host.command("sh");
        command.args(["-c", &format!("exec {by} {}", Self::line("ExecStart", program)?)]);
        command.envs(self.env.iter().copied());
        command.env("NOTIFY_SOCKET", "/opt/notify").env("WATCHDOG_USEC", "3000000").env("DAEMON_ARGS", FLAGS);
        self.agent = Some(Process::start("the unit", command, &self.host.opt.join("log"))?);
        Ok(())
    }

    /// Starts the agent as an ordinary user, with the unit's restrictions.
    fn start_in_sandbox(&mut self) -> Result<()> {
        let opt = &self.host.opt;
        fs::copy(packaged("lictor.service"), opt.join("lictor.service"))?;
        fs::write(opt.join("sandbox.py"), include_str!("../../clients/sandbox.py"))?;
        // An ordinary user may not read the folder where the program was built.
        fs::copy(Program::Lictor.program()?, opt.join("lictor"))?;
        output(Command::new("chown").args(["-R", "65534"]).arg(opt))?;
        // As systemd does, read the messages for the watchdog. The agent would block at a full socket.
        let socket = self.socket.try_clone()?;
        std::thread::spawn(move || while socket.recv(&mut [0; 4096]).is_ok() {});
        self.start_as("/usr/bin/python3 /opt/sandbox.py /opt/lictor.service", "/opt/lictor")
    }

    /// Waits until the agent has told systemd all of `words`, in this order. Returns everything from the first on.
    fn tells(&self, words: &[&str]) -> Result<String> {
        let (mut heard, mut data) = (String::new(), [0; 4096]);
        for word in words {
            while !heard.contains(word) {
                let len =
                    self.socket.recv(&mut data).map_err(|error| format!("no {word:?} after {heard:?}: {error}"))?;
                heard += &String::from_utf8_lossy(&data[..len]);
            }
        }
        Ok(heard)
    }

    fn reload(&self) -> Result<()> {
        let id = self.agent.as_ref().ok_or("no agent was started")?.id();
        let line = Self::line("ExecReload", "")?.replace("$MAINPID", &id.to_string());
        output(Command::new("sh").args(["-c", &line])).map(drop)
    }
}

/// Checks run with the rights of the agent. If the unit forbids a system call that they need, they are critical for
/// ever.
#[test]
fn usual_checks_pass_in_the_sandbox_of_the_unit() {
    let mut machine = Machine::new().unwrap();
    let opt = machine.host.opt.clone();
    let checks = CHECKS.iter().map(|line| {
        let args = ["sh", "-c", line];
        json!({"name": line, "args": args, "interval": "1s", "timeout": "20s"})
    });
    let checks = json!({"enable_local_script_checks": true, "checks": checks.collect::<Vec<_>>()});
    fs::write(opt.join("etc/consul.d/checks.json"), checks.to_string()).unwrap();
    machine.start_in_sandbox().unwrap();
    let agent = Client::new(SocketAddr::from(([127, 0, 0, 1], 8500)));
    let all_pass = || {
        let checks = agent.get("/v1/agent/checks")?;
        let bad = |check: &&Value| check["Status"] != "passing";
        let bad: Vec<_> = checks.as_object().ok_or("no checks")?.values().filter(bad).collect();
        wait::check(bad.is_empty(), || format!("{bad:#?}"))
    };
    machine.host.inside(|| wait::until("all checks pass", STEP_TIMEOUT, all_pass)).unwrap();
}

/// The hosts of the services in `docs/alerts.md`. On the machine, they are names of its loopback address.
const SERVICE_HOSTS: [&str; 5] =
    ["smtp.example.com", "api.telegram.org", "discord.com", "gotify.example.com", "teams.example.com"];

/// Sends an alert to these services, with the block and the lines of `docs/alerts.md`.
fn alert_with_apprise(mut machine: Machine, services: &[&str]) -> Result<()> {
    let (opt, manual) = (machine.host.opt.clone(), fs::read_to_string(root().join("docs/alerts.md"))?);
    let block =
        manual.split("```").find(|block| block.starts_with("hcl") && block.contains("apprise")).ok_or("no block")?;
    let block =
        block.trim_start_matches("hcl").replace("/etc/", "/opt/etc/").replace("format", "after = \"1s\"\nformat");
    fs::write(opt.join("etc/lictor/alerts.hcl"), block)?;
    let line = |service: &&str| {
        manual.lines().find_map(|row| row.strip_prefix(&format!("| {service} | `"))?.split('`').next())
    };
    let lines = services.iter().map(line).collect::<Option<Vec<_>>>().ok_or("a service has no line")?.join("\n");
    let lines = lines.replace("BOT_TOKEN/CHAT_ID", "123:TOKEN/456").replace("WORKFLOW_HOST", SERVICE_HOSTS[4]);
    fs::write(opt.join("etc/lictor/apprise.txt"), lines)?;
    // It fails at once. A check without a first result would only cause an alert after 30 s.
    fs::write(opt.join("etc/lictor/check.hcl"), r#"check { name = "smoke", tcp = "127.0.0.1:9", interval = "1s" }"#)?;

    fs::write(opt.join("hosts"), format!("127.0.0.1 localhost {}\n", SERVICE_HOSTS.join(" ")))?;
    output(machine.host.command("mount").args(["--bind", "/opt/hosts", "/etc/hosts"]))?;
    let mut mocks = machine.host.command("/usr/bin/python3");
    mocks.arg(root().join("tests/clients/notification_services.py")).arg("/opt").args(SERVICE_HOSTS);
    let mocks = Process::start("the services", mocks, &opt.join("services.log"))?;
    let gets = |service: &str, text: &str| {
        wait::until(service, STEP_TIMEOUT, || {
            let received = fs::read_to_string(opt.join("received"))?;
            let is_it = |line: &str| line.starts_with(&service.to_lowercase()) && line.contains(text);
            let log = || fs::read_to_string(opt.join("log")).unwrap_or_default() + &mocks.log();
            wait::check(received.lines().any(is_it), || format!("{received}{}", log()))
        })
    };
    gets("mocks", "ready")?;
    machine.env = &[
        ("PATH", "/opt/apprise/bin:/usr/sbin:/usr/bin"),
        ("PYTHONPATH", "/opt/apprise"),
        ("HOME", "/opt/var/lib/lictor"),
        ("SSL_CERT_FILE", "/opt/services.pem"),
        ("REQUESTS_CA_BUNDLE", "/opt/services.pem"),
        ("no_proxy", "*"),
    ];
    machine.start_in_sandbox()?;
    services.iter().try_for_each(|service| gets(service, "smoke"))
}

#[test]
fn the_manuals_receivers_get_alerts_from_the_sandbox_of_the_unit() {
    alert_with_apprise(Machine::new().unwrap(), &["email", "Telegram", "Discord", "Gotify"]).unwrap();
}

/// Debian's Apprise is too old for Teams.
#[test]
#[ignore = "long"]
fn they_also_get_them_with_apprise_from_pypi() {
    let machine = Machine::new().unwrap();
    let target = machine.host.opt.join("apprise");
    let mut install = Command::new("python3");
    if output(install.args(["-m", "pip", "install", "apprise==2.4.0", "--target"]).arg(&target)).is_err() {
        skip::test("pip cannot install Apprise");
    }
    // The Python that has pip may be in a home directory.
    fs::write(target.join("bin/apprise"), "#!/usr/bin/python3\nfrom apprise.cli import main\nmain()\n").unwrap();
    alert_with_apprise(machine, &["email", "Telegram", "Discord", "Gotify", "Teams"]).unwrap();
}

#[test]
fn systemd_knows_how_the_agent_is() {
    let mut machine = Machine::new().unwrap();
    machine.start("").unwrap();
    machine.tells(&["READY=1", "STATUS=Leader: one. 1 member", "WATCHDOG=1", "WATCHDOG=1"]).unwrap();
    let folders = ["lictor", "consul"].map(|name| machine.host.opt.join("var/lib").join(name).join("node-id").exists());
    assert_eq!(folders, [true, false], "the data is in our own folder");
    machine.reload().unwrap();
    machine.tells(&["RELOADING=1\nMONOTONIC_USEC=", "READY=1"]).unwrap();
    fs::write(machine.host.opt.join("etc/consul.d/wrong.hcl"), "server = maybe").unwrap();
    machine.reload().unwrap();
    machine.tells(&["RELOADING=1", "READY=1\nSTATUS=Reload failed, nothing has changed: "]).unwrap();

    let agent = machine.agent.as_mut().unwrap();
    agent.signal(Signal::TERM).unwrap();
    let status = agent.wait(STEP_TIMEOUT).unwrap();
    assert!(status.success(), "after `systemctl stop`, the unit would have failed: {status}");
}

/// systemd opens the ports, and passes them to the agent when the first client comes.
#[test]
fn systemd_can_open_the_ports() {
    let (mut web, mut names) = (Machine::new().unwrap(), Machine::new().unwrap());
    web.start("systemd-socket-activate --listen=127.0.0.1:8500 --fdname=http -E NOTIFY_SOCKET").unwrap();
    names.start("systemd-socket-activate --datagram --listen=127.0.0.1:53 --fdname=dns -E NOTIFY_SOCKET").unwrap();
    let shows = |machine: &Machine, line: &str, words: &str| {
        wait::until(line, STEP_TIMEOUT, || has(&output(machine.host.command("sh").args(["-c", line]))?, words))
    };
    shows(&web, "curl --silent http://127.0.0.1:8500/v1/status/leader", "10.0.0.1:8300").unwrap();
    shows(&names, "dig +short @127.0.0.1 consul.service.consul", "10.0.0.1").unwrap();
    // The ports in the settings are open, too.
    shows(&names, "dig +short @127.0.0.1 -p 8600 consul.service.consul", "10.0.0.1").unwrap();
}

#[test]
fn the_units_are_valid_and_safe() {
    let folder = tempfile::tempdir().unwrap();
    let units =
        ["lictor.service", "lictor-backup.service", "lictor-backup.timer", "lictor-dns.socket", "lictor-http.socket"]
            .map(|name| {
                let text = fs::read_to_string(packaged(name)).unwrap();
                // systemd looks whether the program exists.
                fs::write(folder.path().join(name), text.replace("/usr/bin/lictor", "/bin/true")).unwrap();
                folder.path().join(name)
            });
    let verified = Outcome::of(Command::new("systemd-analyze").args(["verify", "--man=no"]).args(&units)).unwrap();
    let said = verified.success().unwrap().text();
    // It also names problems of this machine's own units.
    let ours: Vec<&str> = said.lines().filter(|line| line.contains("lictor")).collect();
    assert!(ours.is_empty(), "{ours:?}");
    rating(&units[0]).unwrap();
    rating(&units[1]).unwrap();
}

fn rating(unit: &Path) -> Result<String> {
    let threshold = format!("--threshold={MOST_EXPOSED}");
    output(Command::new("systemd-analyze").args(["security", "--no-pager", "--offline=true", &threshold]).arg(unit))
}

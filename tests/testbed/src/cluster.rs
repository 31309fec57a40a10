//! Runs Consul agents, real ones and ours, in one cluster on loopback addresses.

use std::{
    net::SocketAddr,
    path::PathBuf,
    process::{Command, ExitStatus},
    time::Duration,
};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    Result,
    clock::Clock,
    disk::Disk,
    http::{Client, list, text},
    names::Name,
    ports::Network,
    process::Process,
    subject::Program,
    wait,
};

/// A fresh cluster elects its leader in 1 s, and one of Consul in 5 to 15 s. The limit is higher, because the machine may also be compiling.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Gossip and anti-entropy settle in less than 10 s on loopback.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Consul itself gives a graceful leave 15 s.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(25);

/// The role of an agent in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A server in a cluster with this many servers, which are the hosts from 1 on.
    Server(u8),
    /// A client of a cluster with this many servers.
    Client(u8),
}

/// The clock, the host name and the disk that an agent uses instead of those of the system.
#[derive(Debug, Default)]
pub struct Own {
    /// A wall clock.
    pub clock: Option<Clock>,
    /// A host name. It cannot be combined with a clock.
    pub name: Option<Name>,
    /// A disk for its data directory.
    pub disk: Option<Disk>,
}

impl Own {
    fn apply(&self, command: &mut Command) {
        if let Some(clock) = &self.clock {
            clock.apply(command);
        }
        if let Some(name) = &self.name {
            name.apply(command);
        }
    }
}

/// One agent and its data directory, which it keeps when it restarts.
#[derive(Debug)]
pub struct Agent {
    /// Its node name.
    pub name: String,
    /// The network of its addresses and ports.
    pub network: Network,
    /// Its number in the network.
    pub host: u8,
    /// Its HTTP API.
    pub http: Client,
    kind: Program,
    // Dropped before `folder`, which has its log.
    process: Process,
    folder: TempDir,
    own: Box<Own>,
}

/// Status of a member in `/v1/agent/members`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum Status {
    /// Answers probes.
    Alive = 1,
    /// Left by itself, or was removed.
    Left = 3,
    /// Stopped answering.
    Failed = 4,
}

impl Agent {
    /// Starts host `host` of `network` as node `KIND-HOST`. `settings` replace or add to the configuration file's
    /// top-level keys.
    ///
    /// # Errors
    ///
    /// When the program cannot be started. [`Agent::ready`] waits until the agent can be used.
    pub fn start(network: Network, host: u8, kind: Program, role: Role, settings: &Value) -> Result<Self> {
        Agent::start_by(Own::default(), network, host, kind, role, settings)
    }

    /// As [`Agent::start`], with a clock, a host name or a disk of its own.
    ///
    /// # Errors
    ///
    /// As [`Agent::start`].
    pub fn start_by(own: Own, network: Network, host: u8, kind: Program, role: Role, settings: &Value) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lictor-test-").tempdir()?;
        let name = format!("{}-{host}", format!("{kind:?}").to_lowercase());
        let address = network.address(host).to_string();
        let ports = network.ports;
        let (server, servers) = match role {
            Role::Server(count) => (true, count),
            Role::Client(count) => (false, count),
        };
        let mut config = json!({
            "node_name": name,
            "server": server,
            "bind_addr": address,
            "client_addr": address,
            "data_dir": own.disk.as_ref().map_or(folder.path(), Disk::path).join("data"),
            "disable_update_check": true,
            "log_level": "debug",
            "ports": {
                "http": ports.http, "dns": ports.dns, "server": ports.server,
                "serf_lan": ports.serf_lan, "serf_wan": ports.serf_wan,
            },
            "retry_join": (1..=servers).map(|n| network.address(n).to_string()).collect::<Vec<_>>(),
            "retry_interval": "1s",
        });
        if server {
            config["bootstrap_expect"] = servers.into();
        }
        // A single server has no leadership to lose on a busy machine, and Consul's waits for an election timeout
        // before it leads. All others have Raft's default timing.
        if kind == Program::Consul && role == Role::Server(1) {
            config["performance"] = json!({ "raft_multiplier": 1 });
        }
        for (key, value) in settings.as_object().into_iter().flatten() {
            config[key] = value.clone();
        }
        std::fs::write(folder.path().join("agent.json"), config.to_string())?;
        let http = Client::new((network.address(host), ports.http).into());
        let process = spawn(kind, &name, &folder, &own)?;
        Ok(Agent { name, network, host, http, kind, folder, process, own: Box::new(own) })
    }

    /// Sets the agent's own wall clock `millis` milliseconds ahead.
    ///
    /// # Errors
    ///
    /// When it has no clock of its own.
    pub fn set_clock(&self, millis: i64) -> Result<()> {
        self.own.clock.as_ref().ok_or("this agent lives by the system's clock")?.set(millis)
    }

    /// Its own disk, if it has one.
    pub fn disk(&self) -> Option<&Disk> {
        self.own.disk.as_ref()
    }

    /// Waits until its API answers and it knows a leader.
    ///
    /// # Errors
    ///
    /// When it ends, or is not ready within [`START_TIMEOUT`].
    pub fn ready(&mut self) -> Result<()> {
        let Agent { http, process, name, .. } = self;
        wait::until(&format!("{name} to know a leader"), START_TIMEOUT, || {
            process.check_running()?;
            let leader = http.get("/v1/status/leader")?;
            wait::check(leader.as_str().is_some_and(|leader| !leader.is_empty()), || format!("leader {leader}"))
        })
    }

    /// Starts it again with the same configuration and data, after it has ended.
    ///
    /// # Errors
    ///
    /// As [`Agent::start`].
    pub fn restart(&mut self) -> Result<()> {
        self.process = spawn(self.kind, &self.name, &self.folder, &self.own)?;
        Ok(())
    }

    /// Starts another program with the same configuration and data, after it has ended.
    ///
    /// # Errors
    ///
    /// As [`Agent::start`].
    pub fn restart_as(&mut self, kind: Program) -> Result<()> {
        self.kind = kind;
        self.restart()
    }

    /// Replaces or adds top-level keys of its configuration file, for its next start or reload.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn set(&self, settings: &Value) -> Result<()> {
        let path = self.folder.path().join("agent.json");
        let mut config: Value = serde_json::from_str(&std::fs::read_to_string(&path)?)?;
        for (key, value) in settings.as_object().into_iter().flatten() {
            config[key] = value.clone();
        }
        Ok(std::fs::write(path, config.to_string())?)
    }

    /// Ends it at once with SIGKILL, so that it cannot leave the cluster or finish a write.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn kill(&mut self) -> Result<()> {
        self.process.kill()
    }

    /// Asks it over HTTP to leave and waits for its end.
    ///
    /// # Errors
    ///
    /// When it does not end within [`LEAVE_TIMEOUT`].
    pub fn leave(&mut self) -> Result<ExitStatus> {
        self.http.put("/v1/agent/leave", "")?;
        self.process.wait(LEAVE_TIMEOUT)
    }

    /// Waits until it ends by itself.
    ///
    /// # Errors
    ///
    /// When it still runs after [`START_TIMEOUT`].
    pub fn ended(&mut self) -> Result<ExitStatus> {
        self.process.wait(START_TIMEOUT)
    }

    /// Sends SIGTERM and waits for its end; a client leaves gracefully.
    ///
    /// # Errors
    ///
    /// When it does not end within [`LEAVE_TIMEOUT`].
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        self.process.signal(Signal::TERM)?;
        self.process.wait(LEAVE_TIMEOUT)
    }

    /// Pauses it, like a machine that hangs. [`Agent::resume`] continues it.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn pause(&mut self) -> Result<()> {
        self.process.signal(Signal::STOP)
    }

    /// Continues a paused agent.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn resume(&mut self) -> Result<()> {
        self.process.signal(Signal::CONT)
    }

    /// Whether it has ended.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn check_ended(&mut self) -> Result<bool> {
        Ok(self.process.check_running().is_err())
    }

    /// Runs a command of the agent's program against it, for example `"keyring"` with `["-list"]`. Returns the
    /// output.
    ///
    /// # Errors
    ///
    /// When the command fails. The message is its error output.
    pub fn command(&self, command: &str, args: &[&str]) -> Result<String> {
        let address = format!("-http-addr={}:{}", self.network.address(self.host), self.network.ports.http);
        let output = Command::new(self.kind.program()?).args([command, &address]).args(args).output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned().into());
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    /// The program that it runs.
    pub fn kind(&self) -> Program {
        self.kind
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// What it has logged since its first start.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// A file in its data directory.
    pub fn data(&self, file: &str) -> PathBuf {
        let folder = self.disk().map_or_else(|| self.folder.path().to_owned(), Disk::outer_path);
        folder.join("data").join(file)
    }

    /// Its DNS port.
    pub fn dns(&self) -> SocketAddr {
        (self.network.address(self.host), self.network.ports.dns).into()
    }

    /// Its gossip port.
    pub fn gossip(&self) -> SocketAddr {
        (self.network.address(self.host), self.network.ports.serf_lan).into()
    }

    /// Checks that this agent sees member `name` in `status`.
    ///
    /// # Errors
    ///
    /// When it does not. The message has the whole list.
    pub fn sees(&self, name: &str, status: Status) -> Result<()> {
        let members = self.http.get("/v1/agent/members")?;
        let found = list(&members)
            .iter()
            .any(|member| text(member, "Name") == name && member["Status"].as_u64() == Some(status as u64));
        wait::check(found, || {
            let all = list(&members).iter().map(|member| format!("{} {}", text(member, "Name"), member["Status"]));
            format!("{} sees no {name} {status:?}, but {}", self.name, all.collect::<Vec<_>>().join(", "))
        })
    }

    /// Checks that check `check` of node `node` is in `status` in the catalog, as this agent reads it.
    ///
    /// # Errors
    ///
    /// When it is not. The message has the checks of the node.
    pub fn shows_check(&self, node: &str, check: &str, status: &str) -> Result<()> {
        let checks = self.http.get(&format!("/v1/health/node/{node}"))?;
        let found = list(&checks).iter().any(|row| text(row, "CheckID") == check && text(row, "Status") == status);
        wait::check(found, || {
            let all = list(&checks).iter().map(|row| format!("{} {}", text(row, "CheckID"), text(row, "Status")));
            format!("{node} has no check {check} {status}, but {}", all.collect::<Vec<_>>().join(", "))
        })
    }

    /// Checks that the catalog has service `service` on node `node`, and returns its row.
    ///
    /// # Errors
    ///
    /// When it does not.
    pub fn shows_service(&self, node: &str, service: &str) -> Result<Value> {
        let rows = self.http.get(&format!("/v1/catalog/service/{service}"))?;
        let row = list(&rows).iter().find(|row| text(row, "Node") == node);
        row.cloned().ok_or_else(|| format!("no {service} on {node}, but {rows}").into())
    }
}

fn spawn(kind: Program, name: &str, folder: &TempDir, own: &Own) -> Result<Process> {
    let path = |file: &str| -> PathBuf { folder.path().join(file) };
    let mut command = match &own.disk {
        Some(disk) => disk.command(&kind.program()?),
        None => Command::new(kind.program()?),
    };
    command.arg("agent").arg(format!("-config-file={}", path("agent.json").display())).current_dir(folder.path());
    // Settings in the user's environment must not change a test.
    for (key, _) in std::env::vars_os().filter(|(key, _)| key.to_string_lossy().starts_with("CONSUL_")) {
        command.env_remove(key);
    }
    own.apply(&mut command);
    Process::start(name, command, &path("log"))
}

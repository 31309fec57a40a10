//! One Consul agent, a real one or ours, on a loopback address.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{self, Path, PathBuf},
    process::ExitStatus,
    sync::Arc,
    time::Duration,
};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{LEAVE_TIMEOUT, SETTLE_TIMEOUT, START_TIMEOUT};
use crate::{
    Result, cli::Cli, clock::Clock, disk::Disk, http::Client, names::Name, ports::Network, process::Process,
    subject::Program, wait,
};

/// The config file with the settings of the test. It is read after those of `cluster create`.
const TEST_CONFIG: &str = "zz-test.json";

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

/// One agent, with its config directory and its data, which it keeps when it restarts.
#[derive(Debug)]
pub struct Agent {
    /// Its node name.
    pub name: String,
    /// The network of its addresses and ports.
    pub network: Network,
    /// Its number in the network.
    pub host: u8,
    /// Its HTTP API, without a token.
    pub http: Client,
    /// The absolute path of the program that [`Agent::restart`] runs.
    pub program: PathBuf,
    /// The management token of its cluster, if there is one.
    pub(super) token: String,
    /// The limit for the waits of [`Agent::node`].
    pub(super) timeout: Duration,
    kind: Program,
    /// Whether the test has neither ended nor paused it.
    is_running: bool,
    // Dropped before `home`, which has its log.
    process: Process,
    home: Box<Home>,
}

/// Where an agent runs.
#[derive(Debug)]
pub(super) struct Home {
    /// The directory in which its owner runs commands.
    pub directory: Arc<TempDir>,
    /// Its config directory, in which it also runs.
    pub folder: PathBuf,
    /// Its log. It lies outside of `folder`, where the agent would warn about it.
    pub log: PathBuf,
    /// Its data directory, unless it has a disk of its own.
    pub data: PathBuf,
    /// The address at which other agents reach it.
    pub advertised: IpAddr,
    pub own: Own,
}

impl Agent {
    /// Starts host `host` of `network` as node `KIND-HOST`, and does not wait for it. `settings` replace or add to the
    /// top-level keys of its configuration. This is for an agent that is no part of a working [`Cluster`](super::Cluster).
    pub fn start(network: Network, host: u8, kind: Program, role: Role, settings: &Value) -> Result<Self> {
        Agent::start_by(Own::default(), network, host, kind, role, settings)
    }

    /// As [`Agent::start`], with a clock, a host name or a disk of its own.
    pub fn start_by(own: Own, network: Network, host: u8, kind: Program, role: Role, settings: &Value) -> Result<Self> {
        let home = Home::plain(super::new_directory()?, host, network.address(host), own);
        let mut config = plain_config(network, host, kind, role);
        replace_keys(&mut config, settings);
        Agent::launch(home, network, host, kind, &kind.program()?, config)
    }

    pub(super) fn launch(
        home: Home,
        network: Network,
        host: u8,
        kind: Program,
        program: &Path,
        mut config: Value,
    ) -> Result<Self> {
        if let Some(disk) = &home.own.disk {
            config["data_dir"] = json!(disk.path().join("data"));
        }
        fs::create_dir_all(&home.folder)?;
        fs::write(home.folder.join(TEST_CONFIG), config.to_string())?;
        let folder_name = home.folder.file_name().and_then(|name| name.to_str());
        let name = config["node_name"].as_str().or(folder_name).ok_or("an agent has no name")?.to_owned();
        let program = path::absolute(program)?;
        Ok(Agent {
            process: home.spawn(&program, &name)?,
            http: Client::new((network.address(host), network.ports.http).into()),
            token: String::new(),
            timeout: SETTLE_TIMEOUT,
            is_running: true,
            home: Box::new(home),
            name,
            network,
            host,
            kind,
            program,
        })
    }

    /// Waits until its API answers and it knows a leader.
    pub fn ready(&mut self) -> Result<()> {
        let Agent { http, process, name, .. } = self;
        wait::until(&format!("{name} to know a leader"), START_TIMEOUT, || {
            // An agent that has ended will never be ready, so its error ends the wait.
            if let Err(end) = process.check_running() {
                return Ok(Err(end));
            }
            let leader = http.get("/v1/status/leader")?;
            wait::check(leader.as_str().is_some_and(|leader| !leader.is_empty()), || format!("leader {leader}")).map(Ok)
        })?
    }

    /// Starts it again with the same configuration and data, after it has ended.
    pub fn restart(&mut self) -> Result<()> {
        self.process = self.home.spawn(&self.program, &self.name)?;
        self.is_running = true;
        Ok(())
    }

    /// Starts another program with the same configuration and data, after it has ended.
    pub fn restart_as(&mut self, kind: Program) -> Result<()> {
        self.kind = kind;
        self.program = path::absolute(kind.program()?)?;
        self.restart()
    }

    /// Ends it at once with SIGKILL, so that it cannot leave the cluster or finish a write.
    pub fn kill(&mut self) -> Result<()> {
        self.is_running = false;
        self.process.kill()
    }

    /// Asks it over HTTP to leave, and waits for its end.
    pub fn leave(&mut self) -> Result<ExitStatus> {
        self.api().put("/v1/agent/leave", "")?;
        self.is_running = false;
        self.process.wait(LEAVE_TIMEOUT)
    }

    /// Waits until it ends by itself.
    pub fn ended(&mut self) -> Result<ExitStatus> {
        self.is_running = false;
        self.process.wait(START_TIMEOUT)
    }

    /// Sends SIGTERM, and waits for its end. A client leaves gracefully.
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        self.is_running = false;
        self.process.signal(Signal::TERM)?;
        self.process.wait(LEAVE_TIMEOUT)
    }

    /// Pauses it, like a machine that hangs.
    pub fn pause(&mut self) -> Result<()> {
        self.is_running = false;
        self.process.signal(Signal::STOP)
    }

    /// Continues a paused agent.
    pub fn resume(&mut self) -> Result<()> {
        self.is_running = true;
        self.process.signal(Signal::CONT)
    }

    /// Checks that its process has not ended. The error has the last lines of its log.
    pub fn check_running(&mut self) -> Result<()> {
        self.process.check_running()
    }

    /// Replaces or adds top-level keys of its configuration, for its next start or reload.
    pub fn set(&self, settings: &Value) -> Result<()> {
        let path = self.path(TEST_CONFIG);
        let mut config: Value = serde_json::from_slice(&fs::read(&path)?)?;
        replace_keys(&mut config, settings);
        Ok(fs::write(path, config.to_string())?)
    }

    /// Saves a snapshot of its cluster, and returns the archive.
    pub fn snapshot(&self) -> Result<Vec<u8>> {
        self.api().get_bytes("/v1/snapshot")
    }

    /// Restores a snapshot of its cluster, as soon as a leader takes it.
    pub fn restore(&self, archive: &[u8]) -> Result<()> {
        wait::until("the restore", SETTLE_TIMEOUT, || self.api().put_bytes("/v1/snapshot", archive).map(drop))
    }

    /// Sets its own wall clock `millis` milliseconds ahead.
    pub fn set_clock(&self, millis: i64) -> Result<()> {
        self.home.own.clock.as_ref().ok_or("it has the system's clock: add `clocks()` to the builder")?.set(millis)
    }

    /// Its own disk, which a test can fill.
    pub fn disk(&self) -> Result<&Disk> {
        Ok(self.home.own.disk.as_ref().ok_or("only servers have a disk of their own, if the builder has `disks()`")?)
    }

    /// Whether the test has neither ended nor paused it.
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    /// Its HTTP API, with the management token if its cluster has one.
    pub fn api(&self) -> Client {
        self.http.with_token(&self.token)
    }

    /// The commands of its program. They talk to it, with the management token if its cluster has one.
    pub fn cli(&self) -> Cli {
        Cli::new(&self.program, self.home.directory.path()).at(self.http.address()).with_token(&self.token)
    }

    /// Whether it is a real agent or ours.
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

    /// Waits until its log contains `text`.
    pub fn wait_for_log(&self, text: &str) -> Result<()> {
        self.process.wait_for_log(text, self.timeout)
    }

    /// A file in its config directory.
    pub fn path(&self, file: &str) -> PathBuf {
        self.home.folder.join(file)
    }

    /// A file in its data directory.
    pub fn data(&self, file: &str) -> PathBuf {
        self.disk().map_or(self.home.data.clone(), |disk| disk.outer_path().join("data")).join(file)
    }

    /// Its own address.
    pub fn address(&self) -> IpAddr {
        self.network.address(self.host)
    }

    /// Its own address, as DNS answers it.
    pub fn ipv4(&self) -> Ipv4Addr {
        self.network.ipv4(self.host)
    }

    /// Its DNS port.
    pub fn dns(&self) -> SocketAddr {
        (self.address(), self.network.ports.dns).into()
    }

    /// The gossip port at which other agents reach it.
    pub fn gossip(&self) -> SocketAddr {
        (self.home.advertised, self.network.ports.serf_lan).into()
    }

    /// The RPC port at which other agents reach a server. Raft knows it by this address.
    pub fn rpc(&self) -> SocketAddr {
        (self.home.advertised, self.network.ports.server).into()
    }
}

impl Home {
    /// The home of an agent that has no files of `cluster create`.
    pub fn plain(directory: Arc<TempDir>, host: u8, advertised: IpAddr, own: Own) -> Self {
        let folder = directory.path().join(format!("host-{host}"));
        Home { data: folder.join("data"), log: folder.with_extension("log"), directory, folder, advertised, own }
    }

    fn spawn(&self, program: &Path, name: &str) -> Result<Process> {
        let mut command = Cli::new(program, &self.folder).command("agent -config-dir=.");
        if let Some(disk) = &self.own.disk {
            command = disk.wrap(&command);
        }
        if let Some(clock) = &self.own.clock {
            clock.apply(&mut command);
        }
        if let Some(name) = &self.own.name {
            name.apply(&mut command);
        }
        Process::start(name, command, &self.log)
    }
}

/// The settings with which an agent listens on the free ports of its network.
pub(super) fn listeners(network: Network, host: u8) -> Value {
    let ports = network.ports;
    json!({
        "client_addr": network.address(host),
        "ports": {
            "http": ports.http, "dns": ports.dns, "server": ports.server,
            "serf_lan": ports.serf_lan, "serf_wan": ports.serf_wan,
        },
    })
}

/// The whole configuration of an agent without TLS, encryption or ACLs.
pub(super) fn plain_config(network: Network, host: u8, kind: Program, role: Role) -> Value {
    let (Role::Server(servers) | Role::Client(servers)) = role;
    let mut config = json!({
        "node_name": format!("{kind:?}-{host}").to_lowercase(),
        "server": matches!(role, Role::Server(_)),
        "bind_addr": network.address(host),
        "data_dir": "data",
        "disable_update_check": true,
        "log_level": "debug",
        "retry_join": Vec::from_iter((1..=servers).map(|host| network.address(host))),
        "retry_interval": "1s",
    });
    replace_keys(&mut config, &listeners(network, host));
    if let Role::Server(count) = role {
        config["bootstrap_expect"] = count.into();
    }
    // A single server has no leadership to lose on a busy machine, and Consul's waits for an election timeout
    // before it leads. All others have Raft's default timing.
    if kind == Program::Consul && role == Role::Server(1) {
        config["performance"] = json!({ "raft_multiplier": 1 });
    }
    config
}

fn replace_keys(config: &mut Value, settings: &Value) {
    for (key, value) in settings.as_object().into_iter().flatten() {
        config[key] = value.clone();
    }
}

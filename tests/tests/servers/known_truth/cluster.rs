//! The processes of a run: the servers, two clients, a board and the receiver, on a network that can be cut.

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    clock::Clock,
    cluster::{Agent, Own, Role, SETTLE_TIMEOUT},
    disk::Disk,
    http::{Client, list},
    ports::Network,
    proxy::Proxy,
    qemu::{self, Board, Forward},
    receiver::Receiver,
    subject::Program,
    wait,
};
use serde_json::json;

use super::margins::AFTER;

/// The client with the checks and services. It keeps its power, because a restart would postpone the loss of a service.
pub const APP: &str = "app";
/// The client that loses its power.
pub const NAS: &str = "nas";
pub const BOARD: &str = "oven";
/// The check of the board's sensor.
pub const SENSOR: &str = "temperature";
/// A leader that needs longer for a write does not count as working.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Probes are large enough to use up the last block of a full disk within a second.
const PROBE_BYTES: usize = 1000;

/// Where the servers keep their data. Only disks of their own can be filled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Disks {
    Own,
    Shared,
}

pub struct Cluster {
    pub servers: Vec<Agent>,
    /// The positions of the paused servers, which probes do not wait for.
    pub paused: Vec<usize>,
    pub app: Agent,
    pub nas: Agent,
    pub board: Board,
    pub proxy: Proxy,
    pub receiver: Receiver,
}

impl Cluster {
    pub fn start(count: u8, disks: Disks) -> Result<Self> {
        let network = Network::free(count + 3)?;
        let proxy = Proxy::start(network, count + 3)?;
        let seeds: Vec<String> =
            (1..=count).map(|host| SocketAddr::new(proxy.address(host), network.ports.serf_lan).to_string()).collect();
        let start = |own, host, role, name: &str| -> Result<Agent> {
            let ports = network.ports;
            let settings = json!({
                "node_name": name,
                "advertise_addr": proxy.address(host).to_string(),
                "retry_join": seeds,
                "log_level": "info",
                "ports": {
                    "http": ports.http, "dns": -1, "server": ports.server, "serf_lan": ports.serf_lan, "serf_wan": -1,
                },
                // Most pauses and cuts outlast this election timeout of 2 to 4 s.
                "performance": {"raft_multiplier": 2},
            });
            let mut agent = Agent::start_by(own, network, host, Program::Lictor, role, &settings)?;
            agent.name = name.to_owned();
            Ok(agent)
        };
        let mut servers = Vec::new();
        for host in 1..=count {
            let disk = if disks == Disks::Own { Some(Disk::new()?) } else { None };
            let own = Own { clock: Some(Clock::new()?), disk, ..Own::default() };
            servers.push(start(own, host, Role::Server(count), &format!("s{host}"))?);
        }
        servers.iter_mut().try_for_each(Agent::ready)?;
        let app = start(Own::default(), count + 1, Role::Client(count), APP)?;
        let nas = start(Own::default(), count + 2, Role::Client(count), NAS)?;
        let board = start_board(network, &proxy, count + 3, &seeds)?;
        let receiver = Receiver::start()?;
        let mut cluster = Cluster { servers, paused: Vec::new(), app, nas, board, proxy, receiver };
        cluster.app.ready()?;
        Ok(cluster)
    }

    /// Waits until all nodes are healthy, and only then enables alerts, so that a slow start causes none.
    pub fn enable_alerts(&self) -> Result<()> {
        let first = &self.servers[0];
        wait::until("a healthy cluster", SETTLE_TIMEOUT, || {
            self.agents().try_for_each(|agent| first.shows_check(&agent.name, "serfHealth", "passing"))?;
            first.shows_check(BOARD, SENSOR, "passing")?;
            let critical = first.http.get("/v1/health/state/critical")?;
            wait::check(list(&critical).is_empty(), || critical.to_string())
        })?;
        let notify = json!({"url": self.receiver.url("/"), "after": format!("{}s", AFTER.as_secs())});
        for server in &self.servers {
            server.set(&json!({"lictor": {"notify": notify}}))?;
            server.command("reload", &[])?;
        }
        Ok(())
    }

    /// Returns the position of a server that leads and has just committed a write.
    pub fn working_leader(&self) -> Option<usize> {
        (0..self.servers.len()).find(|at| !self.paused.contains(at) && self.probe(&self.servers[*at]).is_ok())
    }

    pub fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.servers.iter().chain([&self.app, &self.nas])
    }

    pub fn save_logs(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder)?;
        for agent in self.agents() {
            fs::write(folder.join(&agent.name), agent.log())?;
        }
        Ok(fs::write(folder.join(BOARD), self.board.log())?)
    }

    fn probe(&self, server: &Agent) -> Result<()> {
        let http = Client::with_limit(server.http.address(), PROBE_TIMEOUT);
        let own = SocketAddr::new(self.proxy.address(server.host), server.network.ports.server).to_string();
        wait::check(http.get("/v1/status/leader")? == own, || "it does not lead".into())?;
        http.put("/v1/kv/probe", &"x".repeat(PROBE_BYTES)).map(drop)
    }
}

fn start_board(network: Network, proxy: &Proxy, host: u8, seeds: &[String]) -> Result<Board> {
    let forward = Forward::new(&network, host);
    let advertise = Forward { address: proxy.address(host).to_string().parse()?, ..forward }.advertise();
    let seeds = seeds.iter().map(String::as_str).collect();
    let settings = Settings { node_name: BOARD, advertise, seeds, ..Settings::default() };
    Ok(Board::start(host, qemu::Network::Forward(forward), &settings))
}

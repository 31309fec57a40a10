//! A denied service never gets through, whatever happens to the servers.
//!
//! Three servers and a client, which is the proxy of `web` and `db`. In each round, `web` is allowed and has an open
//! connection. Then it is denied during a fault. Two seconds after the denial was acknowledged, and after the client
//! has reached a leader again, no byte passes on that connection or on a new one.

use std::{
    net::TcpStream,
    time::{Duration, Instant},
};

use agent_core::rand::Rng;
use serde_json::{Value, json};

use super::steps::{answers, voters, wait_for_answer};
use crate::{
    Result,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    mesh::{self, Plan, Proxy, Service},
    ports::Network,
    wait, watch_time,
};

/// The time within which a denial takes effect.
const DEADLINE: Duration = Duration::from_secs(2);
/// After a change of intentions, a proxy judges its callers again for about five seconds. That would hide a denial that
/// the agent does not report.
const QUIET: Duration = Duration::from_secs(6);
const WEB: &str = "/v1/connect/intentions/exact?source=web&destination=db";
const ALL: &str = "/v1/connect/intentions/exact?source=*&destination=db";

/// What happens to the servers. The numbers are indexes of servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// This server is off during the denial. Then it is the only one that runs.
    Lag(usize),
    /// This server hangs during the denial.
    Hang(usize),
    /// All servers are off for a while before the denial.
    Outage,
    /// Before the denial, all servers lose their data and restore a snapshot with lower indexes.
    NewServers,
}

/// What denies the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// Its intention is changed.
    Intention,
    /// Its exception to a wildcard is deleted.
    Deletion,
    /// `default_intention_policy` is changed.
    Default,
    /// A snapshot with a denial is restored.
    Restore,
}

/// One denial.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    /// What happens meanwhile.
    pub fault: Fault,
    /// What denies the caller.
    pub denial: Denial,
    /// Whether the root is being replaced at the same time.
    pub rotates: bool,
}

/// Returns random rounds. The first one always has a server that lags.
pub fn plan(seed: u64, rounds: u32) -> Vec<Round> {
    let mut rng = Rng::from_seed(&std::array::from_fn(|at| seed.to_le_bytes()[at % 8]));
    let round = |number| {
        let server = rng.below(3);
        let faults = [Fault::Lag(server), Fault::Hang(server), Fault::Outage, Fault::NewServers];
        let denials = [Denial::Intention, Denial::Deletion, Denial::Default, Denial::Restore];
        let fault = faults[if number == 0 { 0 } else { rng.below(faults.len()) }];
        Round { fault, denial: denials[rng.below(denials.len())], rotates: rng.below(2) == 0 }
    };
    (0..rounds).map(round).collect()
}

/// Runs the rounds on one cluster.
///
/// # Errors
///
/// When a denied caller gets through, or an allowed one does not. The message names the round.
pub fn run(rounds: &[Round]) -> Result<()> {
    let mut world = World::start()?;
    for (number, round) in rounds.iter().enumerate() {
        world.play(*round).map_err(|error| format!("round {number}, {round:?}: {error}"))?;
    }
    Ok(())
}

struct World {
    cluster: Cluster,
    web: Service,
    _db: Service,
    /// The server that is off or hangs.
    away: Option<usize>,
    denies_by_default: bool,
}

impl World {
    fn start() -> Result<Self> {
        let settings_of = |network: Network, host| {
            json!({
                "connect": {"enabled": true, "test_ca_leaf_root_change_spread": "1s"},
                "lictor": {"proxies": true},
                "log_level": "info",
                "node_id": format!("00000000-0000-4000-8000-00000000000{host}"),
                "retry_join": Vec::from_iter((1..=4).map(|host| network.address(host))),
            })
        };
        let cluster = Cluster::plain().servers(3).clients(1).settings_of(settings_of).start()?;
        let client = &cluster.clients[0];
        let web = Service::start(client, Proxy::Agent, Plan { name: "web", upstreams: &["db"], ..Plan::default() })?;
        let _db = Service::start(client, Proxy::Agent, Plan { name: "db", ..Plan::default() })?;
        Ok(World { cluster, web, _db, away: None, denies_by_default: false })
    }

    fn play(&mut self, Round { fault, denial, rotates }: Round) -> Result<()> {
        let denying = self.allow(denial)?;
        let open = self.web.reaches("db")?;
        if rotates {
            let config = json!({"PrivateKey": rcgen::KeyPair::generate()?.serialize_pem(), "ActivationDelay": "1s"});
            self.write("PUT", "/v1/connect/ca/configuration", &json!({"Provider": "consul", "Config": config}))?;
        }
        self.settle()?;
        if matches!(fault, Fault::Hang(_)) {
            wait::holds("the allowed connection", QUIET, || mesh::echoes(&open))?;
        }
        self.begin(fault)?;
        let quiet = if fault == Fault::NewServers { QUIET } else { Duration::from_millis(1) };
        wait::holds("the allowed connection", quiet, || mesh::echoes(&open))?;
        match denial {
            Denial::Intention => self.write("PUT", WEB, &json!({"Action": "deny"}))?,
            Denial::Deletion => self.write("DELETE", WEB, &Value::Null)?,
            Denial::Default => self.set_default(true)?,
            Denial::Restore => self.cluster.server().restore(&denying)?,
        }
        self.is_closed_in_time(&open)?;
        self.end(fault)?;
        self.stays_denied(Duration::from_millis(500))
    }

    /// Allows the caller in a way that `denial` ends. Returns the snapshot that it needs.
    fn allow(&mut self, denial: Denial) -> Result<Vec<u8>> {
        let mut denying = Vec::new();
        self.write("DELETE", ALL, &Value::Null)?;
        match denial {
            Denial::Intention => {}
            Denial::Deletion => self.write("PUT", ALL, &json!({"Action": "deny"}))?,
            Denial::Restore => {
                self.write("PUT", WEB, &json!({"Action": "deny"}))?;
                mesh::has_instances(&self.cluster.clients[0], "db", 1)?;
                denying = self.save()?;
            }
            Denial::Default => {
                self.set_default(false)?;
                return self.write("DELETE", WEB, &Value::Null).map(|()| denying);
            }
        }
        self.write("PUT", WEB, &json!({"Action": "allow"})).map(|()| denying)
    }

    fn begin(&mut self, fault: Fault) -> Result<()> {
        match fault {
            Fault::Lag(server) => self.cluster.servers[*self.away.insert(server)].kill(),
            Fault::Hang(server) => self.cluster.servers[*self.away.insert(server)].pause(),
            Fault::Outage => {
                self.cluster.servers.iter_mut().try_for_each(Agent::kill)?;
                let outage = watch_time(QUIET, Duration::from_secs(30));
                wait::holds("calls without servers", outage, || self.web.call("db").map(drop))?;
                self.cluster.servers.iter_mut().try_for_each(Agent::restart)?;
                self.client_reaches_leader()
            }
            Fault::NewServers => {
                let snapshot = self.save()?;
                let other = "/v1/connect/intentions/exact?source=other&destination=db";
                (0..40).try_for_each(|_| self.write("PUT", other, &json!({"Action": "allow"})))?;
                for server in &mut self.cluster.servers {
                    server.kill()?;
                    std::fs::remove_dir_all(server.data(""))?;
                }
                // Until the restore, the new servers have no intention that allows the open connection.
                self.denies_by_default = false;
                self.cluster
                    .servers
                    .iter()
                    .try_for_each(|server| server.set(&json!({"default_intention_policy": "allow"})))?;
                self.cluster.servers.iter_mut().try_for_each(Agent::restart)?;
                self.cluster.server().restore(&snapshot)?;
                self.client_reaches_leader()
            }
        }
    }

    fn end(&mut self, fault: Fault) -> Result<()> {
        let Some(away) = self.away else { return Ok(()) };
        if fault == Fault::Lag(away) {
            self.present().try_for_each(Agent::kill)?;
            self.cluster.servers[away].restart()?;
            // Answers about services are read again after five seconds, and from any server.
            self.stays_denied(Duration::from_secs(9))?;
        } else {
            self.cluster.servers[away].resume()?;
        }
        // It may become the leader, so it needs the setting of the others.
        self.cluster.servers[away].kill()?;
        self.cluster.servers[away].set(&self.default_setting())?;
        if fault == Fault::Lag(away) {
            self.present().try_for_each(Agent::restart)?;
        }
        self.away = None;
        self.cluster.servers[away].restart()?;
        self.client_reaches_leader()
    }

    /// No new connection is made until then, because it could make the agent ask the servers.
    fn is_closed_in_time(&self, open: &TcpStream) -> Result<()> {
        let acknowledged = Instant::now();
        wait::until("the deadline", 2 * DEADLINE, || wait::check(acknowledged.elapsed() >= DEADLINE, String::new))?;
        wait::check(mesh::echoes(open).is_err(), || "the denied caller's open connection still works".to_owned())?;
        self.stays_denied(Duration::from_millis(300))
    }

    fn stays_denied(&self, span: Duration) -> Result<()> {
        let caller = json!({"Target": "db", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/web"});
        wait::holds("the denial", span, || {
            let answer = mesh::ask(&self.cluster.clients[0], "POST", "/v1/agent/connect/authorize", "", &caller)?;
            wait::check(answer["Authorized"] == false, || answer.to_string())?;
            wait::check(self.web.call("db").is_err(), || "a call gets through".into())
        })
    }

    /// Restarts the servers with another default. A client only learns of it when it reaches a leader again.
    fn set_default(&mut self, denies: bool) -> Result<()> {
        if std::mem::replace(&mut self.denies_by_default, denies) == denies {
            return Ok(());
        }
        let setting = self.default_setting();
        self.present().try_for_each(|server| server.set(&setting).and_then(|()| server.kill()))?;
        self.present().try_for_each(Agent::restart)?;
        self.client_reaches_leader()
    }

    fn default_setting(&self) -> Value {
        json!({"default_intention_policy": if self.denies_by_default { "deny" } else { "allow" }})
    }

    fn present(&mut self) -> impl Iterator<Item = &mut Agent> {
        let away = self.away;
        self.cluster.servers.iter_mut().enumerate().filter(move |(at, _)| Some(*at) != away).map(|(_, server)| server)
    }

    /// Repeats a request to a server that runs until it succeeds.
    fn write(&self, method: &str, path: &str, body: &Value) -> Result<()> {
        wait::until(path, SETTLE_TIMEOUT, || mesh::ask(self.cluster.server(), method, path, "", body).map(drop))
    }

    fn save(&self) -> Result<Vec<u8>> {
        wait::until("a snapshot", SETTLE_TIMEOUT, || self.cluster.server().snapshot())
    }

    fn client_reaches_leader(&self) -> Result<()> {
        wait::until("a leader", SETTLE_TIMEOUT, || {
            self.cluster.clients[0].http.get("/v1/catalog/nodes?consistent").map(drop)
        })
    }

    /// Waits until all servers vote and have the same data, so that one of them can be spared.
    fn settle(&self) -> Result<()> {
        wait_for_answer(self.cluster.server(), "/v1/operator/raft/configuration", |raft| voters(raft) == 3)?;
        // A server stores that an entry is committed with a later one. Only then does it know it after a restart.
        for _ in 0..2 {
            self.write("PUT", "/v1/kv/settled", &Value::Null)?;
            wait::until("three equal servers", SETTLE_TIMEOUT, || {
                let wanted = self.cluster.get("/v1/kv/settled")?;
                self.cluster
                    .servers
                    .iter()
                    .try_for_each(|server| answers(server, "/v1/kv/settled?stale", |key| *key == wanted))
            })?;
        }
        Ok(())
    }
}

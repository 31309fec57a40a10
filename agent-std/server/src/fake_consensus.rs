//! A consensus with a single server, in memory, for tests of the code that uses Raft.
#![allow(clippy::unwrap_used, reason = "only tests use this module")]

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use agent_base::{
    BoxFuture,
    config_entry::ConfigEntry,
    model::{AutopilotConfig, KeyringResponse},
    number::AtomicU64,
};
use agent_config::{Mesh, Settings, load::Loaded};
use agent_rpc::{
    self, Pool, Router, RpcError,
    authorizer::{Access, AllowAll, Authorizer, Resource, Tokens},
};
use agent_store::{
    consensus::{Consensus, ConsensusError, ConsensusView},
    raft::{Server, Suffrage},
    state::Store,
};
use tokio::{net::TcpStream, sync::watch, task::JoinSet};

use crate::{
    acl::{published_keys::Fetch, tokens::ServerTokens},
    server::ServerConfig,
};

/// A single server. The test decides whether it leads.
pub struct FakeConsensus {
    store: Arc<Store>,
    pub index: AtomicU64,
    pub view: watch::Sender<ConsensusView>,
    /// Number of proposals that will be refused because Raft is busy.
    pub busy: AtomicU64,
    /// Number of reads that asked a majority.
    pub barriers: AtomicU64,
    /// Number of seconds for which the next such read waits.
    pub barrier_seconds: AtomicU64,
    /// Number of reads for which the leader's lease was enough.
    pub leases: AtomicU64,
    /// Number of seconds that a command takes. If it is not 0, the caller's request times out first.
    pub seconds: AtomicU64,
    /// Number of commands that are carried out at once all the same.
    pub quick: AtomicU64,
    /// Number of free bytes on its disk.
    pub room: AtomicU64,
    /// Whether the server has formed a cluster, of which it is the only member.
    pub has_begun: AtomicBool,
}

impl FakeConsensus {
    fn leads(&self) -> Result<(), ConsensusError> {
        if self.view.borrow().is_leader { Ok(()) } else { Err(ConsensusError::NotLeader) }
    }
}

impl Consensus for FakeConsensus {
    fn propose(&self, command: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, ConsensusError>> {
        Box::pin(async move {
            self.leads()?;
            if self.busy.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok() {
                return Err(ConsensusError::Unavailable("raft is busy, try again".into()));
            }
            let index = self.index.fetch_add(1, Ordering::Relaxed) + 1;
            let is_quick =
                self.quick.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
            let seconds = if is_quick { 0 } else { self.seconds.load(Ordering::Relaxed) };
            if seconds > 0 {
                let store = Arc::clone(&self.store);
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                    store.apply(index, index * 1000, &command);
                });
                return Err(ConsensusError::Unclear("timed out waiting for the raft log".into()));
            }
            Ok(self.store.apply(index, index * 1000, &command))
        })
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), ConsensusError>> {
        self.barriers.fetch_add(1, Ordering::Relaxed);
        Box::pin(async {
            let seconds = self.barrier_seconds.swap(0, Ordering::Relaxed);
            if seconds > 0 {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
            }
            self.leads()
        })
    }

    fn lease_read(&self) -> BoxFuture<'_, Result<(), ConsensusError>> {
        self.leases.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { self.leads() })
    }

    fn view(&self) -> ConsensusView {
        ConsensusView { applied_index: self.index.load(Ordering::Relaxed), ..self.view.borrow().clone() }
    }

    fn heartbeat(&self) -> Duration {
        Duration::ZERO
    }

    fn room(&self) -> std::io::Result<u64> {
        Ok(self.room.load(Ordering::Relaxed))
    }

    fn leadership_change(&self, seen: &ConsensusView) -> BoxFuture<'_, ()> {
        let (mut view, seen) = (self.view.subscribe(), seen.leadership());
        Box::pin(async move { drop(view.wait_for(|current| current.leadership() != seen).await) })
    }

    fn configuration(&self) -> (Vec<Server>, u64) {
        let address = ([127, 0, 0, 1], 8300).into();
        let own = Server { id: "s".into(), name: "s1".into(), address, suffrage: Suffrage::Voter };
        (if self.has_begun.load(Ordering::Relaxed) { vec![own] } else { Vec::new() }, 1)
    }

    fn remove_server(&self, _: &str) -> BoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async { Err(ConsensusError::Refused("it is the only voter".into())) })
    }

    fn accept(&self, _: TcpStream, _: SocketAddr) {}
}

/// Creates a server that leads its own cluster.
pub fn server() -> (crate::server::Server, Arc<FakeConsensus>) {
    server_of("dc1")
}

/// Like [`server`], in the given datacenter. Its keyring returns the requests that it receives.
pub fn server_of(datacenter: &str) -> (crate::server::Server, Arc<FakeConsensus>) {
    let store = Arc::new(Store::default());
    let view = ConsensusView {
        is_leader: true,
        leader: Some(([127, 0, 0, 1], 8300).into()),
        last_contact: Some(Duration::ZERO),
        ..<_>::default()
    };
    let consensus = Arc::new(FakeConsensus {
        store: Arc::clone(&store),
        index: AtomicU64::new(0),
        busy: AtomicU64::new(0),
        view: watch::Sender::new(view),
        barriers: AtomicU64::new(0),
        barrier_seconds: AtomicU64::new(0),
        leases: AtomicU64::new(0),
        seconds: AtomicU64::new(0),
        quick: AtomicU64::new(0),
        room: AtomicU64::new(u64::MAX),
        has_begun: AtomicBool::new(true),
    });
    let config = ServerConfig {
        datacenter: datacenter.into(),
        store,
        consensus: Arc::clone(&consensus) as Arc<dyn Consensus>,
        pool: Pool::default(),
        tokens: Arc::new(AllowAll),
        members: Arc::new(Vec::new),
        own_member: Arc::new(|| None),
        findings: Arc::new(Vec::new),
        fire_event: Arc::new(|name, _| {
            let sent = if name == "bad" { Err("too long".into()) } else { Ok(()) };
            Box::pin(std::future::ready(sent))
        }),
        wake_board: Arc::new(|_| Box::pin(std::future::ready(()))),
        probes: Arc::new(|_| Arc::new(|| Box::pin(std::future::pending()))),
        router: Router::new(datacenter),
        keyring: keyring(datacenter),
        autopilot: AutopilotConfig::default(),
        config_entries: vec![ConfigEntry::named("service-defaults", "first")],
        query_times: (Duration::from_secs(300), Duration::from_secs(600)),
        session_ttl_min: Duration::from_secs(10),
        reconnect_timeout: Duration::from_secs(3600),
        keep_dead_boards: false,
        acls: None,
        certificates: None,
        mesh: Default::default(),
        domain: "consul".into(),
    };
    (crate::server::Server::new(config), consensus)
}

/// Creates a server that leads its own cluster and has ACLs on. `acl` is the block `acl` of the configuration file, and
/// `settings` has the other keys.
pub fn with_acls(settings: serde_json::Value, acl: serde_json::Value) -> crate::server::Server {
    let nothing: Fetch = Arc::new(|_, _| Box::pin(std::future::ready(Err("connection refused".into()))));
    with_providers(settings, acl, nothing)
}

/// Like [`with_acls`]. `fetch` returns the documents of identity providers.
pub fn with_providers(settings: serde_json::Value, mut acl: serde_json::Value, fetch: Fetch) -> crate::server::Server {
    acl["enabled"] = true.into();
    let mut keys = serde_json::json!({
        "node_name": "s1", "data_dir": "/nonexistent/lictor", "bind_addr": "127.0.0.1", "acl": acl,
    });
    keys.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    let settings = Settings::resolve(Loaded::from_json(keys).unwrap(), false).unwrap();
    let (server, _) = server_of(&settings.datacenter);
    let acls = Arc::new(ServerTokens::new(&settings, Arc::clone(server.store()), fetch));
    let tokens = Arc::clone(&acls) as Arc<dyn Tokens>;
    crate::server::Server::new(ServerConfig { acls: Some(acls), ..beside(&server, tokens) })
}

/// Creates another server with the same store that has the service mesh, and the task that looks after its authority.
pub fn with_mesh(server: &crate::server::Server, mesh: Mesh) -> (crate::server::Server, JoinSet<()>) {
    let config = &server.shared.config;
    let (mesh, acls) = (Mesh { enabled: true, ..mesh }, config.acls.clone());
    let server = crate::server::Server::new(ServerConfig { mesh, acls, ..beside(server, Arc::clone(&config.tokens)) });
    let mut tasks = JoinSet::new();
    tasks.spawn(crate::leader::authority::run(server.clone()));
    (server, tasks)
}

/// Creates another server with the same store that checks tokens.
pub fn guarded_by(server: &crate::server::Server, tokens: Arc<dyn Tokens>) -> crate::server::Server {
    crate::server::Server::new(beside(server, tokens))
}

/// Returns what another server with the same store needs. It has no ACLs of its own.
pub fn beside(server: &crate::server::Server, tokens: Arc<dyn Tokens>) -> ServerConfig {
    let config = &server.shared.config;
    ServerConfig {
        datacenter: config.datacenter.clone(),
        store: Arc::clone(&config.store),
        consensus: Arc::clone(&config.consensus),
        pool: config.pool.clone(),
        tokens,
        members: Arc::clone(&config.members),
        own_member: Arc::clone(&config.own_member),
        findings: Arc::clone(&config.findings),
        fire_event: Arc::clone(&config.fire_event),
        wake_board: Arc::clone(&config.wake_board),
        probes: Arc::clone(&config.probes),
        router: Router::new(&config.datacenter),
        keyring: Arc::clone(&config.keyring),
        autopilot: AutopilotConfig::default(),
        config_entries: Vec::new(),
        query_times: config.query_times,
        session_ttl_min: config.session_ttl_min,
        reconnect_timeout: config.reconnect_timeout,
        keep_dead_boards: config.keep_dead_boards,
        acls: None,
        certificates: None,
        mesh: Default::default(),
        domain: "consul".into(),
    }
}

/// Creates a keyring with one member. It reports the requested operation and key as its only key.
pub fn keyring(datacenter: &str) -> crate::server::Keyring {
    let datacenter = datacenter.to_owned();
    Arc::new(move |request, wan| {
        let response = KeyringResponse {
            wan,
            datacenter: datacenter.clone(),
            keys: Some([(format!("{} {}", request.operation, request.key), 1)].into()),
            num_nodes: 1,
            ..KeyringResponse::default()
        };
        Box::pin(std::future::ready(response))
    })
}

/// Tokens for tests. `mine` may do everything with names that begin with `mine`. The anonymous token may do nothing,
/// and other tokens do not exist.
pub struct Mine;

struct May(bool);

impl Tokens for Mine {
    fn authorizer(&self, secret: &str) -> Result<Arc<dyn Authorizer>, RpcError> {
        match secret {
            "" | "mine" => Ok(Arc::new(May(!secret.is_empty()))),
            _ => Err(RpcError::endpoint("ACL not found")),
        }
    }
}

impl Authorizer for May {
    fn allows(&self, _: Access, resource: Resource<'_>) -> bool {
        let name = match resource {
            Resource::Key(name)
            | Resource::KeyPrefix(name)
            | Resource::Node(name)
            | Resource::Service(name)
            | Resource::Session(name)
            | Resource::Agent(name)
            | Resource::Event(name)
            | Resource::Query(name) => name,
            _ => "",
        };
        self.0 && name.starts_with("mine")
    }
}

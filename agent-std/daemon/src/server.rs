//! The parts that only a server has: raft, the store, the RPC port, and the leader's work.

mod bootstrap_expect;
mod findings;
mod forgotten;
mod former_node_id;
mod no_room;
mod raft_servers;
mod roll_call;
mod storage;
mod unreported;

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use agent_base::model::{DcRequest, KeyringResponse, QueryOptions, RaftConfigurationReply};
use agent_config::{Settings, secret::Secret};
use agent_core::{agent::Command as AgentCommand, pool::MemberStatus};
use agent_rpc::{
    self, Rpc, RpcError, ServerInfo,
    acl::own_tokens::OwnTokens,
    authorizer::{AllowAll, Resolver, Tokens},
};
use agent_server::{
    acl::{published_keys::Fetch, tokens::ServerTokens},
    leader,
    primary_tokens::FetchingResolver,
    server::{Server, ServerConfig},
};
use agent_store::{
    raft::{self, Disk, Memory, Raft, Role, Suffrage},
    state::{Machine, Store},
};
use tokio::{
    io::DuplexStream,
    net::TcpListener,
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};

use self::raft_servers::{follow_pool, rejoin_after_data_loss};
pub(crate) use self::storage::Storage;
use super::{
    keyring,
    members::{self, Members, Proofs, rpc_address},
    recovery::{self, RecoveryError},
    startup::ServerParts,
    wan::Wan,
};
use crate::{
    announcer::Announcer,
    board_names,
    checks::trial,
    disk_probe::DiskState,
    driver::{AgentKind, Handle, Stopped},
    notify, provider_document,
};

/// Consul's name for a server in the log.
const LOG: &str = "agent.server";

/// Maximum number of member changes that wait until the leader applies them to the catalog.
const NEWS: usize = 1024;

/// The buffer between a server and its own agent, about as large as that of a socket.
const PIPE_BYTES: usize = 64 * 1024;

/// Time between two checks whether the others have removed a leaving server from the configuration.
const REMOVAL_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum time that a new leader waits until the token of the setting `acl.tokens.initial_management` exists, and the
/// interval between two checks.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);
const TOKEN_INTERVAL: Duration = Duration::from_millis(20);

/// Time between two checks whether a snapshot was restored.
const RESTORE_INTERVAL: Duration = Duration::from_secs(2);
/// After how many of these intervals agents are asked for a sync. An agent misses a request if its link is down for a few
/// seconds. After a longer outage it syncs anyway, because it joins the servers again.
const SYNCS_AFTER_RESTORE: [u32; 5] = [0, 5, 10, 20, 40];

/// A running server.
pub struct Running {
    /// Answers RPC calls on this server.
    server: Server,
    raft: Raft,
    own_id: String,
    /// The advertised address of the RPC port.
    address: SocketAddr,
    /// The ACL token for this server's calls to other servers.
    token: watch::Sender<Secret>,
    /// Whether a leave has begun. The member table only shows it if gossip brings this server's own message back.
    is_leaving: Arc<AtomicBool>,
    flaps: Arc<AtomicU32>,
    alerts: notify::Parts,
    _tasks: JoinSet<()>,
}

/// The reason why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The data directory cannot be used.
    #[error("{path}: {source}")]
    Directory {
        /// The path of the directory.
        path: String,
        /// The system's error.
        source: io::Error,
    },
    /// The data directory belongs to a Consul server.
    #[error(
        "{path} is a Consul server's, whose format lictor does not read: have Consul save a snapshot, start with an empty \
         data_dir, and restore the snapshot"
    )]
    Consuls {
        /// The path of Consul's log.
        path: String,
    },
    /// Raft's log or snapshots cannot be opened.
    #[error(transparent)]
    Raft(#[from] raft::OpenError),
    /// The data that this server stored under its former node ID cannot be used.
    #[error("what this server had under its former node ID: {0}")]
    Former(raft::SurvivorError),
    /// The recovery configuration that an operator left for this server cannot be used.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
}

/// Starts a server. `tcp` is the RPC port, already open.
///
/// # Errors
/// See [`ServerError`].
pub async fn start(parts: ServerParts, node_id: &str, seed: u64, tcp: TcpListener) -> Result<Running, ServerError> {
    let ServerParts { config, handle, members, servers: servers_out, wan, router, pool, security, board_port } = parts;
    let port = tcp.local_addr().map(|address| address.port()).unwrap_or_default();
    let own = raft::Server {
        id: node_id.to_owned(),
        name: config.node_name.clone(),
        address: SocketAddr::new(config.advertise_addr, port),
        suffrage: Suffrage::Voter,
    };
    let address = own.address;
    let (disk, may_begin) = directory(&config, &own)?;
    if !may_begin {
        // With these tags, the leader of an existing cluster would wait for the result of a bootstrap.
        let says = handle.with(|agent, now| {
            // The other tags may already announce problems.
            let mut tags = agent_base::member::MemberInfo::from(&agent.pool().local()).tags;
            tags.retain(|(tag, _)| !["bootstrap", "expect"].contains(&tag.as_str()));
            let tags: Vec<(&str, &str)> = tags.iter().map(|(tag, value)| (tag.as_str(), value.as_str())).collect();
            agent.command(now, AgentCommand::SetTags(&tags)).map(drop)
        });
        if let Ok(Err(error)) = says.await {
            log::warn!("the gossip tags of this server still announce that it bootstraps a cluster: {error}");
        }
    }
    if let Some(data_dir) = &config.data_dir {
        recovery::carry_out(&data_dir.join("raft"), &own, &disk)?;
    }
    let has_lost_data = match &config.data_dir {
        Some(data_dir) if may_begin && begins_alone(&config) => storage::detect_loss(&config, data_dir, &disk),
        _ => false,
    };
    let store = Arc::new(Store::default());
    let known = members.clone();
    let mut settings = raft::Config::new(own.clone(), u32::from(config.raft_multiplier), seed);
    settings.snapshot_threshold = config.raft_snapshot_threshold.unwrap_or(settings.snapshot_threshold);
    settings.trailing_logs = config.raft_trailing_logs.unwrap_or(settings.trailing_logs);
    let source = if config.bind_addr.is_unspecified() { config.advertise_addr } else { config.bind_addr };
    let (connector, is_server) = (security.raft_connector(source), Arc::new(move |ip| known.is_server_address(ip)));
    let open = || Raft::open(settings, disk.clone(), Machine::new(store.clone()), connector, is_server);
    let raft = no_room::report_during(&config, disk.clone(), open).await?;
    let (mut tasks, servers, (news_out, news)) = (JoinSet::new(), servers_out.subscribe(), mpsc::channel(NEWS));
    tasks.spawn(crate::own_address::announce(&config, &handle));
    let (storage_out, storage) =
        watch::channel(Storage { disk: DiskState::Works, waits_for_room: false, has_lost_data });
    if let Some(data_dir) = config.data_dir.clone() {
        tasks.spawn(storage::run(data_dir, raft.clone(), store.clone(), storage_out));
    }
    let names = (config.node_name.clone(), config.datacenter.clone());
    let proofs = Proofs::new(config.node_name.clone(), config.datacenter.clone(), raft.clone(), pool.clone());
    tasks.spawn(members::follow(handle.clone(), members.clone(), names, servers_out, Some((proofs, news_out))));
    let fire = handle.clone();
    let fetch: Fetch = Arc::new(|url, authorities| {
        let (url, authorities) = (url.to_owned(), authorities.to_owned());
        Box::pin(async move { provider_document::fetch(&url, &authorities).await })
    });
    let acls = config.acl.enabled.then(|| Arc::new(ServerTokens::new(&config, Arc::clone(&store), fetch)));
    let tokens: Arc<dyn Tokens> = match &acls {
        Some(acls) => Arc::<ServerTokens>::clone(acls),
        None => Arc::new(AllowAll),
    };
    let list = members.clone();
    let all: leader::Members = Arc::new(move || list.records());
    let (receivers_out, of_receivers) = watch::channel(Vec::new());
    let findings = findings::gatherer(config.clone(), raft.clone(), store.clone(), members.clone(), of_receivers);
    let is_leaving = Arc::<AtomicBool>::default();
    let server = Server::new(ServerConfig {
        findings,
        datacenter: config.datacenter.clone(),
        store,
        consensus: Arc::new(raft.clone()),
        pool,
        tokens,
        members: Arc::clone(&all),
        own_member: {
            let (members, name, is_leaving) = (members.clone(), config.node_name.clone(), is_leaving.clone());
            Arc::new(move || {
                let mut own = members.get(&name)?;
                if is_leaving.load(Ordering::Relaxed) {
                    own.status = MemberStatus::Leaving;
                }
                Some(own)
            })
        },
        fire_event: Arc::new(move |name, payload| {
            let (fire, name, payload) = (fire.clone(), format!("consul:event:{name}"), payload.to_vec());
            Box::pin(async move {
                let fired = fire
                    .with(move |agent, now| {
                        let event = AgentCommand::UserEvent { name: &name, payload: &payload, coalesce: false };
                        agent.command(now, event).map(|_| ())
                    })
                    .await;
                let why = match fired {
                    Ok(Ok(())) => return Ok(()),
                    Ok(Err(error)) => error.to_string(),
                    Err(stopped) => stopped.to_string(),
                };
                Err(format!("error broadcasting event: {why}"))
            })
        }),
        wake_board: {
            let handle = handle.clone();
            Arc::new(move |name| {
                let (handle, name) = (handle.clone(), name.to_owned());
                // If the agent has stopped, the request times out.
                Box::pin(async move { _ = handle.with(move |agent, _| agent.wake_board(&name)).await })
            })
        },
        probes: {
            let security = security.clone();
            Arc::new(move |check| trial::probe(check, &security))
        },
        router,
        keyring: keys(handle.clone(), wan.clone(), config.datacenter.clone()),
        autopilot: config.autopilot.clone(),
        config_entries: config.config_entries.clone(),
        query_times: (config.default_query_time, config.max_query_time),
        session_ttl_min: config.session_ttl_min,
        reconnect_timeout: Duration::from_millis(config.gossip.reconnect_timeout.as_millis()),
        keep_dead_boards: config.lictor.keep_dead_boards,
        acls,
        certificates: config.tls.auto_encrypt.allow_tls.then(|| security.clone()),
        mesh: config.mesh.clone(),
        domain: config.domain.clone(),
    });
    let token = watch::Sender::new(config.acl.tokens.strongest().clone());
    if config.dev {
        // As in Consul, a server with `-dev` has no tag that says that it forms a cluster by itself. So it must have
        // its cluster before it answers the first request. Otherwise, the leader of another cluster could add it there.
        let _ = raft.bootstrap(vec![own.clone()]).await;
    }
    let alerts = notify::Parts {
        config: config.clone(),
        server: server.clone(),
        raft: raft.clone(),
        members: members.clone(),
        handle: handle.clone(),
        security: security.clone(),
        storage: storage.clone(),
        reloaded: Arc::default(),
    };
    tasks.spawn(notify::other_servers::compare(alerts.clone(), receivers_out));
    if server.acls().is_some() {
        tasks.spawn(leader::acl::run(server.clone()));
        tasks.spawn(agent_server::primary_tokens::renew(server.clone()));
    }
    if config.tls.auto_encrypt.allow_tls || config.mesh.enabled {
        tasks.spawn(leader::authority::run(server.clone()));
    }
    let methods = notify::other_servers::methods(alerts.clone());
    tasks.spawn(agent_server::listener::serve_with(methods, tcp, server.clone(), config.rpc_limits, security));
    if let Some(port) = board_port {
        tasks.spawn(agent_server::board_port::serve(port, server.clone(), agent_base::os::descriptor_limit()));
    }
    // Also without the channel: the catalog may have remote boards from other servers, or from a snapshot.
    tasks.spawn(agent_server::remote::run(server.clone()));
    tasks.spawn(agent_server::watched::run(server.clone(), Arc::new(crate::own_address::is_offline(&config))));
    tasks.spawn(agent_server::plots::run(server.clone()));
    let disk = raft.clone();
    let data_dir = config.data_dir.clone();
    tasks.spawn(agent_monitor::history::run(server.clone(), data_dir, move || disk.is_disk_full()));
    let flaps = Arc::<AtomicU32>::default();
    tasks.spawn(leader::run(server.clone(), config.node_name.clone(), all, news, flaps.clone()));
    tasks.spawn(super::missing_leader::log(config.clone(), raft.clone(), members.clone()));
    tasks.spawn(locate(config.clone(), raft.clone(), members.clone(), servers.clone()));
    tasks.spawn(rejoin_after_data_loss(own.clone(), token.subscribe(), raft.clone(), members.clone(), server.clone()));
    tasks.spawn(forgotten::join(config.clone(), raft.clone(), handle.clone()));
    tasks.spawn(roll_call::run(raft.clone(), handle.clone()));
    tasks.spawn(findings::announce(server.clone(), raft.clone(), members.clone(), handle.clone(), storage));
    let pools = (handle.clone(), wan);
    let own = (own, token.subscribe());
    tasks.spawn(follow_pool(config.clone(), own, may_begin, raft.clone(), members, pools, server.clone(), servers));
    tasks.spawn(announce_restores(config.node_name.clone(), handle.clone(), server.clone()));
    tasks.spawn(announce_leader(raft.clone(), handle, server.clone()));
    Ok(Running { server, raft, own_id: node_id.to_owned(), address, token, is_leaving, flaps, alerts, _tasks: tasks })
}

/// Sends an alert if a single server does not start because its data is damaged.
pub(crate) async fn report_damage(config: &Settings, error: &ServerError) {
    if begins_alone(config) && matches!(error, ServerError::Raft(error) if error.is_damage()) {
        notify::LastAlert::new(config, agent_health::Finding::damaged_data(&config.node_name)).send_once().await;
    }
}

/// Returns the function that accesses the gossip keys of both pools.
fn keys(lan: Handle<AgentKind>, wan: Option<Wan>, datacenter: String) -> agent_server::server::Keyring {
    Arc::new(move |request, in_wan| {
        let (lan, wan, datacenter) = (lan.clone(), wan.clone().filter(|_| in_wan), datacenter.clone());
        Box::pin(async move {
            let response = match (&wan, in_wan) {
                (Some(wan), _) => keyring::answer(wan.handle(), &datacenter, &request).await,
                // Without a WAN pool, there are no members to ask.
                (None, true) => KeyringResponse { datacenter, ..KeyringResponse::default() },
                (None, false) => keyring::answer(&lan, &datacenter, &request).await,
            };
            KeyringResponse { wan: in_wan, ..response }
        })
    })
}

/// Opens the raft directory. Without a data directory, as with `-dev`, it is in memory. Also returns whether the server
/// may begin a cluster, see [`former_node_id`].
fn directory(config: &Settings, own: &raft::Server) -> Result<(Arc<dyn Disk>, bool), ServerError> {
    let error = |path: &Path| {
        let path = path.display().to_string();
        |source| ServerError::Directory { path, source }
    };
    let Some(data_dir) = &config.data_dir else {
        return Ok((Arc::new(Memory::default()), true));
    };
    let path = data_dir.join("raft");
    // If we created a new log beside Consul's, all data would seem to be lost.
    let (foreign, own_mark) = (path.join("raft.db"), path.join("mark"));
    if foreign.exists() && !own_mark.exists() {
        return Err(ServerError::Consuls { path: foreign.display().to_string() });
    }
    std::fs::create_dir_all(data_dir).map_err(error(data_dir))?;
    former_node_id::open(data_dir, own, begins_alone(config))
}

/// Returns whether the server is configured to be a cluster by itself.
pub(crate) fn begins_alone(config: &Settings) -> bool {
    config.bootstrap || config.dev || config.bootstrap_expect == 1
}

impl Running {
    /// Returns the calls that this server answers, or sends to others.
    pub fn rpc(&self) -> Rpc {
        Rpc::new(self.server.clone())
    }

    /// Opens a connection for the calls of this server's own agent, if `address` is its RPC port. That connection needs
    /// neither the address nor a valid certificate, so the agent's checks still count after a new lease or with a wrong clock.
    pub fn connect_own_agent(&self, address: SocketAddr) -> Option<DuplexStream> {
        if address != self.address {
            return None;
        }
        let (agent_end, server_end) = tokio::io::duplex(PIPE_BYTES);
        tokio::spawn(agent_server::listener::serve_own_agent(self.server.clone(), server_end));
        Some(agent_end)
    }

    /// Returns what tokens may do, as the server itself finds it out.
    pub fn resolver(&self) -> Arc<dyn Resolver> {
        Arc::new(FetchingResolver(self.server.clone()))
    }

    /// Sets the ACL token with which this server copies ACLs from the primary datacenter.
    pub fn set_replication_token(&self, token: Secret) {
        self.server.set_replication_token(token);
    }

    /// Sets the ACL token for this server's calls to other servers.
    pub(super) fn use_token(&self, token: Secret) {
        self.token.send_replace(token);
    }

    /// Returns what the web UI shows of alerts.
    pub fn alerts(&self, settings: &Settings) -> agent_api::http::local::Alerts {
        notify::alerts(settings, &self.server.store().state())
    }

    /// Makes the leader send a test alert. See [`notify::other_servers::test_through_leader`].
    pub async fn test_alerts(self: Arc<Self>) -> Result<Vec<String>, String> {
        notify::other_servers::test_through_leader(&self.alerts).await
    }

    /// Whether this server's catalog has a watched host with this ID.
    pub fn has_watched_host(&self, id: &str) -> bool {
        self.server.store().state().node(id).is_some_and(agent_server::watched::is_watched)
    }

    /// A server that accepts no checks over HTTP must not get them through other agents.
    pub async fn follow_blocked_endpoints(self: Arc<Self>, mut settings: watch::Receiver<Arc<Settings>>) {
        loop {
            let is_blocked = settings.borrow_and_update().http_config.blocks("/v1/agent/service/register");
            self.server.block_watched_hosts(is_blocked);
            if settings.changed().await.is_err() {
                return;
            }
        }
    }

    /// Sends alerts whenever `settings` ask for them. It never ends by itself.
    pub async fn send_alerts(self: Arc<Self>, settings: watch::Receiver<Arc<Settings>>) {
        notify::run(self.alerts.clone(), settings).await;
    }

    /// Answers multicast DNS for boards, if the settings ask for it. It then never ends by itself.
    pub async fn announce_boards(self: Arc<Self>, settings: watch::Receiver<Arc<Settings>>, tokens: Arc<OwnTokens>) {
        let Some(address) = self.alerts.config.lan.announce_boards else { return };
        let (store, raft) = (self.server.store().clone(), self.raft.clone());
        let (resolver, announcer) = (self.resolver(), Announcer::new(&self.alerts.handle));
        board_names::run(board_names::Parts { address, settings, store, raft, resolver, tokens, announcer }).await;
    }

    /// Makes this server confirm its leave to the other servers, which do not take gossip's word for it.
    pub fn begin_leave(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    /// Waits until the other servers do not need this one for a majority. They may need its vote to remove it: if one
    /// of two servers stopped earlier, the other one would have no majority. The leader removes this server when gossip
    /// reports that it has left, see `raft_servers`. The wait ends at `deadline` at the latest.
    pub async fn removed(&self, deadline: Instant) {
        let is_own = |id: &str| id.eq_ignore_ascii_case(&self.own_id);
        if self.raft.servers().iter().all(|server| is_own(&server.id)) {
            return;
        }
        let rpc = Rpc::new(self.server.clone());
        let token = self.token.borrow().expose().to_owned();
        // The read is consistent, because a leader also shows a removal for which it has no majority.
        let options = QueryOptions { token, require_consistent: true, ..<_>::default() };
        let request = DcRequest { datacenter: self.server.datacenter().to_owned(), options, ..<_>::default() };
        let removed = async {
            loop {
                let answer = rpc.call::<_, RaftConfigurationReply>("Operator.RaftGetConfiguration", &request).await;
                if answer.as_ref().is_err_and(RpcError::is_denied) {
                    log::warn!(
                        "the agent's token may not read raft's configuration: this server stops without waiting for its removal"
                    );
                    return;
                }
                let servers = answer.ok().and_then(|reply| reply.servers).unwrap_or_default();
                // If this server is the only one left, the others have left, too.
                let is_alone = servers.iter().all(|server| is_own(&server.id));
                if !servers.is_empty() && (is_alone || !servers.iter().any(|server| is_own(&server.id))) {
                    return;
                }
                // A server that left earlier may have transferred leadership to this one.
                self.hand_over().await;
                tokio::time::sleep(REMOVAL_INTERVAL).await;
            }
        };
        if timeout_at(deadline, removed).await.is_err() {
            log::warn!(
                "no leader has confirmed the removal of this server: if the remaining servers elect none, start those that \
                 have failed, and if that is not enough, start this one again and join it to them"
            );
        }
    }

    /// Transfers leadership if this server has it and another server can take it. The others then need not detect first
    /// that the leader is gone.
    pub async fn hand_over(&self) {
        let others = self.raft.servers().iter().any(|server| server.id != self.own_id);
        if !others || self.raft.status().role != Role::Leader {
            return;
        }
        match self.raft.transfer_leadership(None).await {
            // A leader also steps down if it has lost its majority, and nobody has taken over then.
            Ok(()) => log::info!("this server has stepped down as leader"),
            Err(error) => log::warn!("leadership could not be handed over: {error}"),
        }
    }

    /// Waits until raft cannot continue, e.g. after a failed fsync, or until its next write would fail.
    pub async fn failed(&self) -> String {
        let (mut failure, mut storage) = (self.raft.failure(), self.alerts.storage.clone());
        tokio::select! {
            Ok(error) = failure.wait_for(Option::is_some) => error.iter().map(ToString::to_string).collect(),
            Ok(_) = storage.wait_for(|storage| storage.disk == DiskState::Unwritable) => {
                "the disk of data_dir is read-only or broken".to_owned()
            }
            else => std::future::pending().await,
        }
    }

    /// Stops raft. All entries that it has acknowledged are on disk.
    pub async fn stop(&self) {
        self.hand_over().await;
        self.raft.stop().await;
    }

    /// Adds the sections of `info` that only a server has.
    pub fn stats(&self, config: &Settings, stats: &mut BTreeMap<String, BTreeMap<String, String>>) {
        let raft = &self.raft;
        let status = raft.status();
        let contact = match (status.role, raft.last_contact()) {
            (Role::Leader, _) => "0".to_owned(),
            (_, Some(span)) => format!("{}ms", span.as_millis()),
            (_, None) => "never".to_owned(),
        };
        let state = match status.role {
            Role::Leader => "Leader",
            Role::Candidate => "Candidate",
            Role::Follower => "Follower",
        };
        let section = |pairs: Vec<(&str, String)>| {
            pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect::<BTreeMap<_, _>>()
        };
        let gossip = stats.entry("gossip_lan".to_owned()).or_default();
        gossip.insert("flaps".to_owned(), self.flaps.load(Ordering::Relaxed).to_string());
        let leader = status.leader.as_ref().map_or(String::new(), |leader| leader.address.to_string());
        stats.insert(
            "consul".to_owned(),
            section(vec![
                ("acl", super::stats::acl_word(config).to_owned()),
                ("bootstrap", config.bootstrap.to_string()),
                ("known_datacenters", self.server.router().datacenters().len().to_string()),
                ("leader", (status.role == Role::Leader).to_string()),
                ("leader_addr", leader),
                ("server", "true".to_owned()),
            ]),
        );
        stats.insert(
            "raft".to_owned(),
            section(vec![
                ("applied_index", status.applied_index.to_string()),
                ("commit_index", status.commit_index.to_string()),
                ("fsm_pending", (status.commit_index - status.applied_index.min(status.commit_index)).to_string()),
                ("last_contact", contact),
                ("last_log_index", status.last_log_index.to_string()),
                ("last_log_term", status.last_log_term.to_string()),
                ("last_snapshot_index", status.last_snapshot_index.to_string()),
                ("last_snapshot_term", status.last_snapshot_term.to_string()),
                ("latest_configuration", configuration(&raft.servers())),
                ("latest_configuration_index", status.configuration_index.to_string()),
                ("num_peers", raft.servers().len().saturating_sub(1).to_string()),
                // The protocol version of Consul 1.8.7. Lictor's own protocol has no version.
                ("protocol_version", "3".to_owned()),
                ("protocol_version_max", "3".to_owned()),
                ("protocol_version_min", "0".to_owned()),
                ("snapshot_version_max", "1".to_owned()),
                ("snapshot_version_min", "0".to_owned()),
                ("state", state.to_owned()),
                ("term", status.term.to_string()),
            ]),
        );
    }
}

/// Formats the servers for `info`.
fn configuration(servers: &raft::Servers) -> String {
    let server = |server: &raft::Server| {
        let suffrage = if server.suffrage == Suffrage::Voter { "Voter" } else { "Nonvoter" };
        format!("{{Suffrage:{suffrage} ID:{} Address:{}}}", server.id, server.address)
    };
    format!("[{}]", servers.iter().map(server).collect::<Vec<_>>().join(" "))
}

/// Fires `consul:new-leader` when this server becomes the leader, so that agents sync at once. Also logs each new
/// leader.
async fn announce_leader(raft: Raft, handle: Handle<AgentKind>, server: Server) {
    let mut changes = raft.leader_changes();
    let mut led = false;
    loop {
        let leadership = changes.borrow_and_update().clone();
        match (led, leadership.is_self) {
            (false, true) => log::info!(target: LOG, "cluster leadership acquired"),
            (true, false) => log::info!(target: LOG, "cluster leadership lost"),
            _ => {}
        }
        if let Some(leader) = leadership.leader.as_ref().filter(|_| !led || !leadership.is_self) {
            log::info!(target: LOG, "New leader elected: payload={}", leader.name);
        }
        if let (Some(leader), true, false) = (&leadership.leader, leadership.is_self, led) {
            // The agents of a new cluster may use the initial management token, so it must exist before they sync.
            let has_token = async {
                while !leader::acl::has_initial_token(&server) {
                    sleep(TOKEN_INTERVAL).await;
                }
            };
            let _ = timeout(TOKEN_TIMEOUT, has_token).await;
            if ask_for_sync(&handle, leader.name.clone()).await.is_err() {
                return;
            }
        }
        led = leadership.is_self;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Makes all agents sync after a restore. The snapshot may have their former addresses, which only they may correct.
async fn announce_restores(name: String, handle: Handle<AgentKind>, server: Server) {
    let mut seen = server.store().state().restored_index();
    let mut intervals_since = u32::MAX;
    loop {
        sleep(RESTORE_INTERVAL).await;
        let index = server.store().state().restored_index();
        let is_news = std::mem::replace(&mut seen, index) != index;
        intervals_since = if is_news { 0 } else { intervals_since.saturating_add(1) };
        let is_due = SYNCS_AFTER_RESTORE.contains(&intervals_since) && server.consensus().view().is_leader;
        if is_due && ask_for_sync(&handle, name.clone()).await.is_err() {
            return;
        }
    }
}

/// Fires `consul:new-leader`, on which agents sync at once.
async fn ask_for_sync(handle: &Handle<AgentKind>, leader: String) -> Result<(), Stopped> {
    let fired = handle.with(move |agent, now| {
        let event = AgentCommand::UserEvent { name: "consul:new-leader", payload: leader.as_bytes(), coalesce: false };
        agent.command(now, event).map(drop)
    });
    fired.await.map(drop)
}

/// Passes the addresses at which servers have proved themselves to raft. If servers have restarted with new addresses, raft's
/// configuration still contains the old ones.
async fn locate(config: Arc<Settings>, raft: Raft, members: Members, mut servers: watch::Receiver<Vec<ServerInfo>>) {
    loop {
        let seen = members.servers(&config.datacenter);
        raft.locate(seen.iter().filter_map(|member| Some((member.tag("id")?, rpc_address(member)?))));
        if servers.changed().await.is_err() {
            return;
        }
    }
}

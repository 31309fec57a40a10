//! The server's side of calls. They come from the listener or from this agent, and are answered here or forwarded to
//! the leader or to another datacenter.

mod answer;
mod outcome;

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use agent_base::{
    BoxFuture,
    config_entry::ConfigEntry,
    member::MemberInfo,
    model::{
        AutopilotConfig, CoordinateRequest, KeyringRequest, KeyringResponse, QueryMeta, Recorded, ServerHealthReply,
        SnapshotRequest,
    },
    sync::{lock, write_lock},
};
use agent_config::{Mesh, secret::Secret};
use agent_health::readings::plots::Plots;
use agent_rpc::{
    Caller, CatalogPart, Pool, Reply, Router, RpcError, UnencodedArgs,
    args::Args,
    authorizer::{Authorizer, Tokens},
    exchange::MAX_REQUESTS,
    tls::Security,
};
use agent_store::{
    consensus::{Consensus, ConsensusError},
    state::{
        AclChange, Store,
        command::{Command, Outcome},
    },
};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::Semaphore;

pub(crate) use self::outcome::{CallError, Freshness, Lock, Unanswered, outcome};
use super::{endpoint, snapshot};
use crate::{
    acl::tokens::ServerTokens,
    board_requests::BoardRequests,
    board_writes::{outputs::Outputs, quota::Quotas},
    crash_reports::CrashReports,
    leader::Members,
    remote::RemoteBoards,
    session_expiry::SessionExpiry,
    signing::Signing,
    subscribe::view::FollowedServices,
    watched::{Probes, WatchedHosts},
    write_order::WriteOrder,
};

/// Sends a user event to the LAN pool: its name, and its payload as encoded by the agent that fires it. The error says
/// why the event was not sent.
pub type FireEvent = Arc<dyn Fn(&str, &[u8]) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Makes the members of a gossip pool carry out an operation on their keys. The second argument selects the WAN pool
/// instead of the LAN pool. Errors are part of the response.
pub type Keyring = Arc<dyn Fn(KeyringRequest, bool) -> BoxFuture<'static, KeyringResponse> + Send + Sync>;

/// Sends a wake-up to the gossiping board with this name.
pub type WakeBoard = Arc<dyn Fn(&str) -> BoxFuture<'static, ()> + Send + Sync>;

/// Returns the problems that gossip and Raft show.
pub type Findings = Arc<dyn Fn() -> Vec<agent_health::Finding> + Send + Sync>;

/// Returns a server's own record in the LAN pool. `None`: it is still starting.
pub type OwnMember = Arc<dyn Fn() -> Option<MemberInfo> + Send + Sync>;

/// The parts and settings of a [`Server`].
pub struct ServerConfig {
    /// Name of the server's own datacenter.
    pub datacenter: String,
    /// The store that Raft applies commands to.
    pub store: Arc<Store>,
    /// Raft.
    pub consensus: Arc<dyn Consensus>,
    /// Connections to other servers.
    pub pool: Pool,
    /// Looks up what tokens may do.
    pub tokens: Arc<dyn Tokens>,
    /// Lists the members of the LAN pool.
    pub members: Members,
    /// Returns this server's own record in the LAN pool.
    pub own_member: OwnMember,
    /// Lists the problems that gossip and Raft show. Only [`Server::findings`] calls it.
    pub findings: Findings,
    /// Sends user events.
    pub fire_event: FireEvent,
    /// Wakes boards for the requests of operators.
    pub wake_board: WakeBoard,
    /// Runs the checks of watched hosts.
    pub probes: Probes,
    /// Routes to other datacenters.
    pub router: Router,
    /// Lists and changes the gossip keys.
    pub keyring: Keyring,
    /// The autopilot configuration that the first leader of a new cluster stores.
    pub autopilot: AutopilotConfig,
    /// Configuration entries that a leader stores unless entries of the same kind and name exist.
    pub config_entries: Vec<ConfigEntry>,
    /// The default and the maximum duration of a blocking read, for all callers.
    pub query_times: (Duration, Duration),
    /// The minimum TTL of a session.
    pub session_ttl_min: Duration,
    /// How long a failed node stays in the catalog.
    pub reconnect_timeout: Duration,
    /// Whether failed boards stay there for ever: `lictor.keep_dead_boards`.
    pub keep_dead_boards: bool,
    /// The tokens, if ACLs are on. [`ServerConfig::tokens`] must be the same ones.
    pub acls: Option<Arc<ServerTokens>>,
    /// The TLS settings, if this server signs agents' certificates (`auto_encrypt.allow_tls`).
    pub certificates: Option<Security>,
    /// The settings of the service mesh.
    pub mesh: Mesh,
    /// The domain of the cluster's DNS names. Certificates for them could pass for a server's.
    pub domain: String,
}

/// A server. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub config: ServerConfig,
    /// When this server was created.
    pub started: Instant,
    /// Coordinates received since the last batch, by node and segment. Used on the leader only.
    pub coordinates: Mutex<HashMap<(String, String), CoordinateRequest>>,
    /// When sessions with a TTL expire. Used on the leader only.
    pub sessions: SessionExpiry,
    /// The heartbeats and deadlines of remote boards.
    pub remote: RemoteBoards,
    /// The tasks of watched hosts, and which of their statuses are current.
    pub watched: WatchedHosts,
    /// The requests of operators that wait for boards.
    pub board_requests: BoardRequests,
    /// What boards have sent for the history.
    pub crash_reports: CrashReports,
    /// The quotas of boards. Used on the leader only.
    pub quotas: Quotas,
    /// The new outputs of boards that wait for their write. Used on the leader only.
    pub outputs: Outputs,
    /// The order of agents' writes. Used on the leader only.
    pub write_order: WriteOrder,
    /// Health of the servers. Used on the leader only.
    pub health: Mutex<ServerHealthReply>,
    /// Names of members that differ only in upper and lower case from the name of another member, which owns the node.
    /// Used on the leader only.
    pub name_conflicts: Mutex<HashSet<String>>,
    /// Memory that is left for callers' requests, in bytes.
    pub requests: Arc<Semaphore>,
    /// Limits how many snapshots are saved or restored at the same time.
    pub snapshots: snapshot::SnapshotSlots,
    /// Tells the leader's task that this server has restored an archive.
    pub restored: tokio::sync::Notify,
    /// The names of the servers that the catalog had just before that restore.
    pub servers_before_restore: Mutex<HashSet<String>>,
    /// Each restore holds it for reading while it proposes its pieces.
    pub restoring: tokio::sync::RwLock<()>,
    /// How far a leader is known to have recorded the history.
    pub recorded: Mutex<Recorded>,
    /// See [`Server::clock_error`].
    pub clock_error: Mutex<Option<i64>>,
    /// The boards that lag behind their wanted release.
    pub lagging: Mutex<crate::findings::Lagging>,
    /// A day of the readings of boards and devices.
    pub plots: Mutex<Plots>,
    /// The services to which agents have subscribed.
    pub followed: FollowedServices,
    /// The certificates that this server has signed.
    pub signing: Signing,
}

impl Server {
    /// Creates a server. This does not start any tasks, see [`super::listener`] and [`crate::leader`].
    pub fn new(config: ServerConfig) -> Self {
        Server {
            shared: Arc::new(Shared {
                config,
                started: Instant::now(),
                coordinates: Mutex::default(),
                sessions: SessionExpiry::default(),
                remote: RemoteBoards::default(),
                watched: WatchedHosts::default(),
                board_requests: BoardRequests::default(),
                crash_reports: CrashReports::default(),
                quotas: Quotas::default(),
                outputs: Outputs::default(),
                write_order: WriteOrder::default(),
                health: Mutex::default(),
                name_conflicts: Mutex::default(),
                requests: Arc::new(Semaphore::new(MAX_REQUESTS)),
                snapshots: snapshot::SnapshotSlots::default(),
                restored: tokio::sync::Notify::new(),
                servers_before_restore: Mutex::default(),
                restoring: <_>::default(),
                recorded: Mutex::default(),
                clock_error: Mutex::default(),
                lagging: Mutex::default(),
                plots: Mutex::default(),
                followed: FollowedServices::default(),
                signing: Signing::default(),
            }),
        }
    }

    /// The tokens, if ACLs are on.
    pub fn acls(&self) -> Option<&Arc<ServerTokens>> {
        self.shared.config.acls.as_ref()
    }

    /// Sets the token that is used to copy policies, roles and tokens from the primary datacenter.
    pub fn set_replication_token(&self, token: Secret) {
        if let Some(acls) = self.acls() {
            *write_lock(&acls.replication_token) = token;
        }
    }

    /// Calls a method in the primary datacenter.
    pub async fn ask_primary<A: Serialize, R: DeserializeOwned>(&self, method: &str, args: &A) -> Result<R, RpcError> {
        let acls = self.acls().ok_or_else(|| RpcError::endpoint("ACL support disabled"))?;
        self.shared.ask(acls, method, args).await
    }

    /// The store.
    pub fn store(&self) -> &Arc<Store> {
        &self.shared.config.store
    }

    /// Raft.
    pub fn consensus(&self) -> &Arc<dyn Consensus> {
        &self.shared.config.consensus
    }

    /// Connections to other servers.
    pub fn pool(&self) -> &Pool {
        &self.shared.config.pool
    }

    /// Routes to other datacenters.
    pub fn router(&self) -> &Router {
        &self.shared.config.router
    }

    /// Returns the health of the servers.
    pub fn server_health(&self) -> ServerHealthReply {
        self.shared.server_health()
    }

    /// Stores the health of the servers.
    pub fn set_server_health(&self, health: ServerHealthReply) {
        *lock(&self.shared.health) = health;
    }

    /// Sets whether `name` differs only in upper and lower case from the name of another member that owns the node. If
    /// so, the member `name` may not change the node.
    pub fn set_name_conflict(&self, name: &str, has_name_conflict: bool) {
        let mut name_conflicts = lock(&self.shared.name_conflicts);
        if has_name_conflict {
            name_conflicts.insert(name.to_owned());
        } else {
            name_conflicts.remove(name);
        }
    }

    /// See [`ServerConfig::autopilot`].
    pub fn first_autopilot(&self) -> &AutopilotConfig {
        &self.shared.config.autopilot
    }

    /// See [`ServerConfig::config_entries`].
    pub fn first_config_entries(&self) -> &[ConfigEntry] {
        &self.shared.config.config_entries
    }

    /// Own datacenter.
    pub fn datacenter(&self) -> &str {
        &self.shared.config.datacenter
    }

    /// Proposes a command without forwarding it. This is for the leader's own work.
    ///
    /// # Errors
    /// [`RpcError::Endpoint`]: the store refuses the command, and would refuse it again. After all other errors the
    /// caller can try again: this server is not the leader, or Raft is busy or did not answer in time.
    pub async fn propose(&self, command: Command) -> Result<Outcome, RpcError> {
        self.propose_bytes(command.encode()?).await
    }

    /// Like [`Server::propose`], for a change of ACLs.
    pub async fn propose_acls(&self, change: AclChange) -> Result<(), RpcError> {
        self.propose_bytes(change.encode()?).await.map(drop)
    }

    async fn propose_bytes(&self, bytes: Vec<u8>) -> Result<Outcome, RpcError> {
        let answer = self.consensus().propose(bytes).await.map_err(|error| match error {
            ConsensusError::NotLeader => RpcError::NoLeader,
            ConsensusError::Unclear(text) | ConsensusError::Unavailable(text) | ConsensusError::Refused(text) => {
                RpcError::Broken(text)
            }
        });
        let outcome = Outcome::decode(&answer?)?;
        if outcome.error.is_empty() { Ok(outcome) } else { Err(RpcError::Endpoint(outcome.error)) }
    }

    /// Removes and returns at most `limit` of the collected coordinates.
    pub fn take_coordinates(&self, limit: usize) -> Vec<CoordinateRequest> {
        let mut coordinates = lock(&self.shared.coordinates);
        let keys: Vec<_> = coordinates.keys().take(limit).cloned().collect();
        keys.iter().filter_map(|key| coordinates.remove(key)).collect()
    }

    /// This server as gossip knows it.
    pub fn own_member(&self) -> Option<MemberInfo> {
        (self.shared.config.own_member)()
    }

    /// When sessions expire. Used on the leader only.
    pub fn sessions(&self) -> &SessionExpiry {
        &self.shared.sessions
    }

    /// Carries out a call from another agent or from this one.
    pub(super) fn dispatch<'a>(&'a self, method: &'a str, args: Args<'a>) -> BoxFuture<'a, Result<Reply, CallError>> {
        endpoint::dispatch(&self.shared, method, args)
    }

    /// Waits until the store has the log up to `index`. The caller needs a timeout.
    pub(crate) async fn applied(&self, index: u64) {
        const POLL_INTERVAL: Duration = Duration::from_millis(10);
        while self.consensus().view().applied_index < index {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Carries out a call of an agent that has no certificate yet. The only call that such an agent can make is the
    /// request for a certificate.
    pub(super) fn dispatch_without_certificate<'a>(
        &'a self,
        method: &'a str,
        args: Args<'a>,
    ) -> BoxFuture<'a, Result<Reply, CallError>> {
        endpoint::dispatch_without_certificate(&self.shared, method, args)
    }
}

/// Looks up tokens in the same way as for requests to this server.
impl Tokens for Server {
    fn authorizer(&self, secret: &str) -> Result<Arc<dyn Authorizer>, RpcError> {
        self.shared.config.tokens.authorizer(secret)
    }

    fn accessor(&self, secret: &str) -> Option<String> {
        self.shared.config.tokens.accessor(secret)
    }
}

impl Caller for Server {
    fn call(&self, method: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
        Box::pin(async move { Ok(self.dispatch(method, Args::Msgpack(&args)).await?) })
    }

    fn call_by_value(
        &self,
        method: &'static str,
        args: Box<dyn UnencodedArgs>,
    ) -> BoxFuture<'_, Result<Reply, RpcError>> {
        Box::pin(async move { Ok(self.dispatch(method, Args::UnencodedArgs(&*args)).await?) })
    }

    fn catalog_index(&self, part: CatalogPart<'_>) -> Option<u64> {
        let state = self.shared.config.store.state();
        let index = match part {
            CatalogPart::Nodes => state.node_services_index(),
            CatalogPart::Service(name) => state.instances(name).0,
        };
        // Each change has a greater index than all before it. So the greatest index changes with any of them.
        Some(index.max(state.rights_index()).max(state.restored_index()))
    }

    fn snapshot(
        &self,
        request: SnapshotRequest,
        archive: Bytes,
    ) -> BoxFuture<'_, Result<(QueryMeta, Bytes), RpcError>> {
        Box::pin(Server::snapshot(self, request, archive))
    }
}

//! The tasks that only the leader performs (rpc.md §8). It keeps the catalog up to date with gossip, ends
//! sessions that were not renewed, writes coordinates in batches, and monitors the health of the servers. It proposes a
//! command only if that changes something, so the log of an idle cluster does not grow.

pub mod acl;
pub mod authority;
pub(crate) mod autopilot;
mod conflict;
mod denied;
mod flap;
mod forgotten;
mod names;
mod unregistered;

pub use autopilot::{Stability, succession};
pub use conflict::Conflict;
pub(crate) use conflict::with_new_address;
pub(crate) use unregistered::{is_placeholder, with_node_fields};

use std::{
    collections::HashSet,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use crate::endpoint::intention_entry_command;
use agent_base::{
    config_entry::SERVICE_INTENTIONS,
    member::MemberInfo,
    metrics::{Level, Time},
    model::{
        AutopilotRequest, CRITICAL, ConfigEntryChange, DeregisterRequest, HealthCheck, MAX_COMMAND, Map, NodeService,
        PASSING, RegisterRequest, SERF_HEALTH, UNREACHABLE, WARNING, Weights,
    },
    name_case,
    sync::lock,
};
use agent_core::pool::MemberStatus;
use agent_health::{Awaited, Denied, registration, restarts::Start};
use agent_rpc::RpcError;
use agent_store::{
    consensus::ConsensusView,
    raft::{self, Suffrage},
    state::{
        NodeEntry, State,
        command::{Command, Outcome},
    },
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

use crate::{ordered_restarts, remote, server::Server, session_expiry};

/// Name of the logger that Consul's servers use.
pub(crate) const LOG: &str = "agent.server";
/// Time between full reconciliations, as in Consul.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);
/// Time until a failed action is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time between batches of coordinates, as in Consul.
const COORDINATES_INTERVAL: Duration = Duration::from_secs(5);
/// Time between checks of the servers' health, as in Consul.
const HEALTH_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of coordinates in a command, and of commands in a batch, as in Consul.
const COORDINATES_PER_COMMAND: usize = 128;
const COMMANDS_PER_BATCH: usize = 5;
/// The output of the check of a member that is alive.
const ALIVE: &str = "Agent alive and reachable";
/// ID and name of the service that every server has.
const CONSUL: &str = "consul";

/// A change of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberNews {
    /// The member has joined, changed, failed or left, or is leaving. Its status says which.
    Changed(MemberInfo),
    /// Gossip has forgotten the member.
    Reaped(MemberInfo),
    /// Some changes were lost, so look at all members.
    Lagged,
}

/// Returns all members that the LAN pool has now.
pub type Members = Arc<dyn Fn() -> Vec<MemberInfo> + Send + Sync>;

/// Runs for ever, and does its work while this server leads. `own_name` is the node of this server, which never
/// deregisters itself. `flaps` counts the failures after which a member stays critical for some time, because it has
/// failed too often (flap damping).
pub async fn run(
    server: Server,
    own_name: String,
    members: Members,
    mut news: mpsc::Receiver<MemberNews>,
    flaps: Arc<AtomicU32>,
) {
    let leader = Leader::new(server, own_name, members);
    let mut seen = ConsensusView::default();
    let (mut leads, mut reconcile_at, mut coordinates_at) = (false, Instant::now(), Instant::now());
    let (mut health_at, mut restored) = (Instant::now(), leader.server.store().state().restored_index());
    let mut handled_waits = 0;
    // Check the leadership without waiting for an event, because this server may lead already.
    let (mut news_is_open, mut next) = (true, Some(Instant::now()));
    loop {
        let wake = async {
            match next {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let event = tokio::select! {
            () = leader.server.consensus().leadership_change(&seen) => None,
            () = wake => None,
            () = leader.server.shared.restored.notified() => {
                // After an error, the regular passes mark all those nodes as failed.
                let _ = leader.reconcile_restored(&(leader.members)()).await;
                None
            }
            event = news.recv(), if news_is_open => { news_is_open = event.is_some(); event }
        };
        if let Some(MemberNews::Changed(member)) = &event
            && member.status == MemberStatus::Failed
            && !remote::is_remote(&leader.server.store().state(), &member.name)
            && leader.count_failure(&member.name)
        {
            flaps.fetch_add(1, Ordering::Relaxed);
        }
        next = None;
        let view = leader.server.consensus().view();
        // A new term counts as a new leadership, because another server may have led in between.
        let led = std::mem::replace(&mut leads, view.is_leader) && view.term == seen.term;
        seen = view;
        if !leads {
            Level::TtlSessions.set(0);
            continue;
        }
        if !led && leader.begin().await.is_err() {
            // The leadership is not established yet.
            (leads, next) = (false, Some(Instant::now() + RETRY_INTERVAL));
            continue;
        }
        let now = Instant::now();
        // A restored archive contains other nodes, and sessions that were never renewed here.
        let restored_now = leader.server.store().state().restored_index();
        if std::mem::replace(&mut restored, restored_now) != restored_now {
            leader.server.sessions().restart(&leader.server.store().state());
            reconcile_at = now;
        }
        let full = !led || now >= reconcile_at || event == Some(MemberNews::Lagged);
        // An error here means that the leadership or the quorum is lost. The next full pass repairs what was missed.
        let result = match event {
            _ if full => {
                reconcile_at = now + RECONCILE_INTERVAL;
                leader.server.sessions().adopt(&leader.server.store().state());
                leader.reconcile_all().await
            }
            Some(MemberNews::Changed(member)) => leader.reconcile(&member).await,
            Some(MemberNews::Reaped(member)) => leader.reaped(&member).await,
            Some(MemberNews::Lagged) | None => Ok(()),
        };
        if result.is_err() {
            reconcile_at = now + RETRY_INTERVAL;
        }
        // If a member is held critical, reconcile again when it is released.
        if let Some(release) = leader.flaps().next(now) {
            reconcile_at = reconcile_at.min(release);
        }
        session_expiry::end_expired(&leader.server).await;
        if now >= coordinates_at {
            coordinates_at = now + COORDINATES_INTERVAL;
            leader.write_coordinates().await;
        }
        if now >= health_at {
            health_at = now + HEALTH_INTERVAL;
            leader.look_after_servers().await;
            leader.reconcile_waiting().await;
            // When a wait ends, the next full pass may be a minute away. After an error, the next call tries again.
            let waits = leader.ended_waits();
            if waits != handled_waits && leader.reconcile_forgotten(&(leader.members)()).await.is_ok() {
                handled_waits = waits;
            }
        }
        // If a session begins after this, we notice it at the next health check, long before the session expires.
        let ends = leader.server.sessions().next().map(|at| at.max(now + RETRY_INTERVAL));
        next = ends.into_iter().chain([reconcile_at, coordinates_at, health_at]).min();
    }
}

struct Leader {
    server: Server,
    own_name: String,
    members: Members,
    /// When the process started.
    began: Instant,
    /// When gossip was last seen to be cut off, see [`is_cut_off`].
    cut_off: Mutex<Option<Instant>>,
    flaps: Mutex<flap::Flaps>,
    /// Node IDs, in lower case, of members that the store has refused.
    refused: Mutex<HashSet<String>>,
    unregistered: Mutex<unregistered::Unregistered>,
    /// Names of the live members that have a [`Conflict`].
    conflicts: Mutex<HashSet<String>>,
}

impl Leader {
    fn new(server: Server, own_name: String, members: Members) -> Self {
        Leader {
            server,
            own_name,
            members,
            began: Instant::now(),
            cut_off: Mutex::default(),
            flaps: Mutex::default(),
            refused: Mutex::default(),
            unregistered: Mutex::default(),
            conflicts: Mutex::default(),
        }
    }

    fn flaps(&self) -> MutexGuard<'_, flap::Flaps> {
        lock(&self.flaps)
    }

    /// Counts a failure of a member. Returns whether it is held critical now.
    fn count_failure(&self, name: &str) -> bool {
        let state = self.server.store().state();
        let start = self.note_start(&state, name);
        let interrupted = start.map(|start| flap::Interrupted {
            start: start.id.to_owned(),
            is_ordered: ordered_restarts::ends(&state, name, start.id),
        });
        self.flaps().failed(name, interrupted, Instant::now())
    }

    /// Passes the latest start of a board to flap damping, and returns it.
    fn note_start<'a>(&self, state: &'a State, name: &str) -> Option<Start<'a>> {
        let start = Start::of(&state.node(name)?.into())?;
        self.flaps().started(name, start);
        Some(start)
    }

    fn refused(&self) -> MutexGuard<'_, HashSet<String>> {
        lock(&self.refused)
    }

    fn unregistered(&self) -> MutexGuard<'_, unregistered::Unregistered> {
        lock(&self.unregistered)
    }

    fn conflicts(&self) -> MutexGuard<'_, HashSet<String>> {
        lock(&self.conflicts)
    }

    /// Whether gossip has had time to find all live members. It knows none of them after a start, and may know only
    /// some of them after it was cut off. Without this wait, live members would lose their services and locks.
    fn is_settled(&self) -> bool {
        self.gossiping_for() >= RECONCILE_INTERVAL
    }

    /// The time since the start, or since gossip was last cut off.
    fn gossiping_for(&self) -> Duration {
        lock(&self.cut_off).unwrap_or(self.began).elapsed()
    }

    /// Returns whether gossip has found none of the other `servers`, see [`is_cut_off`]. If so, the wait in
    /// [`Leader::is_settled`] starts again.
    fn notice_cut(&self, servers: &[raft::Server], members: &[MemberInfo]) -> bool {
        let is_cut_off = is_cut_off(servers, members);
        if is_cut_off {
            *lock(&self.cut_off) = Some(Instant::now());
        }
        is_cut_off
    }

    /// Establishes the leadership. A new leader does not know when sessions were renewed, so each of them gets its full
    /// time again. After the barrier, the store has everything that earlier leaders have committed.
    async fn begin(&self) -> Result<(), RpcError> {
        let barrier = self.server.consensus().read_barrier().await;
        barrier.map_err(|error| RpcError::endpoint(error.to_string()))?;
        self.server.sessions().restart(&self.server.store().state());
        // Boards could not register without a leader, so their grace periods begin again.
        *self.unregistered() = unregistered::Unregistered::default();
        self.conflicts().clear();
        // The first leader of the cluster stores autopilot's configuration, so that it has an index for check-and-set
        // requests.
        if self.server.store().state().autopilot().create_index == 0 {
            let config = self.server.first_autopilot().clone();
            let request = AutopilotRequest { config, cas: true, ..AutopilotRequest::default() };
            self.server.propose(Command::Autopilot(request)).await?;
        }
        for entry in self.server.first_config_entries() {
            let (kind, name) = (entry.kind(), entry.name());
            if self.server.store().state().config_entry(kind, name).is_some() {
                continue;
            }
            let command = match kind {
                SERVICE_INTENTIONS => intention_entry_command(&self.server.shared.config, entry, Some(0)),
                _ => Ok(Command::ConfigEntry(ConfigEntryChange {
                    op: "upsert-cas".into(),
                    entry: entry.clone().at(0, 0),
                })),
            };
            match async { self.propose_of_any_size(command.map_err(RpcError::endpoint)?).await }.await {
                // The entry contradicts others or is too large, and waiting would not change that.
                Err(RpcError::Endpoint(why)) => {
                    log::error!("config_entries.bootstrap: {kind}/{name} is left out: {why}")
                }
                outcome => drop(outcome?),
            }
        }
        Ok(())
    }

    /// Proposes a command whose size depends on what users have configured or registered. If Raft can never accept it,
    /// the error is [`RpcError::Endpoint`], as for a command that the store refuses: trying again would not help.
    async fn propose_of_any_size(&self, command: Command) -> Result<Outcome, RpcError> {
        match command.clone().encode() {
            Ok(bytes) if bytes.len() <= MAX_COMMAND => self.server.propose(command).await,
            Ok(bytes) => {
                let text = format!("it needs a command of {} bytes, and the limit is {MAX_COMMAND}", bytes.len());
                Err(RpcError::endpoint(text))
            }
            Err(error) => Err(RpcError::endpoint(error.to_string())),
        }
    }

    async fn reconcile_all(&self) -> Result<(), RpcError> {
        let _measured = Time::LeaderReconcile.start();
        let members = (self.members)();
        for member in &members {
            self.reconcile(member).await?;
        }
        let is_cut_off = self.notice_cut(&self.server.consensus().configuration().0, &members);
        if is_cut_off && self.began.elapsed() >= RECONCILE_INTERVAL {
            log::warn!(target: LOG, "gossip has found no other server: nodes that it does not know stay for now");
        }
        self.server.discard_abandoned_restore().await;
        self.reconcile_forgotten(&members).await
    }

    /// Reconciles the boards that had registered nothing, and the members with a [`Conflict`]. No member event says that
    /// one has registered, or that its grace period is over.
    async fn reconcile_waiting(&self) {
        if self.unregistered().is_empty() && self.conflicts().is_empty() {
            return;
        }
        for member in (self.members)() {
            let is_waiting = self.unregistered().contains(&member.name) || self.conflicts().contains(&member.name);
            // After an error, the next call tries again.
            if is_waiting && self.reconcile(&member).await.is_err() {
                return;
            }
        }
    }

    async fn reconcile(&self, member: &MemberInfo) -> Result<(), RpcError> {
        let _measured = Time::LeaderReconcileMember.start();
        if !self.is_ours(member) {
            return Ok(());
        }
        match member.status {
            MemberStatus::Alive | MemberStatus::Leaving => self.alive(member).await,
            MemberStatus::Failed => self.failed(member).await,
            MemberStatus::Left => self.remove(member, "left").await,
        }
    }

    fn is_ours(&self, member: &MemberInfo) -> bool {
        ["node", CONSUL].contains(&member.tag("role").unwrap_or_default())
            && member.tag("dc").unwrap_or_default() == self.server.datacenter()
    }

    async fn alive(&self, member: &MemberInfo) -> Result<(), RpcError> {
        let conflict = self.conflict(member);
        if conflict.is_some_and(|conflict| conflict != Conflict::Address)
            || self.is_still_remote(member)
            || self.may_be_replaced(member)
            || self.has_name_conflict(member)
        {
            self.unregistered().remove(&member.name);
            return Ok(());
        }
        if conflict == Some(Conflict::Address) {
            return self.await_new_address(member).await;
        }
        self.rename(member).await?;
        self.mark_denied_checks(member).await?;
        let state = self.server.store().state();
        let known = state.node(&member.name);
        let service = member.is_server().then(|| consul_service(member));
        if service.is_none() && known.is_some_and(|entry| entry.services.get(CONSUL).is_some()) {
            log::info!(target: LOG, "member is no longer a server: member={}", member.name);
            let request = DeregisterRequest {
                node: member.name.clone(),
                service_id: CONSUL.into(),
                ..DeregisterRequest::default()
            };
            self.server.propose(Command::Deregister(request)).await?;
        }
        self.note_start(&state, &member.name);
        let held = self.flaps().held(member, Instant::now());
        let denied = Denied::of(member).map(|denied| format!("{ALIVE}, but {}", denied.text()));
        let health = known.and_then(|entry| entry.checks.get(SERF_HEALTH));
        let is_unregistered = unregistered::is_unregistered(member, known);
        let is_mark_wrong = is_unregistered != known.is_some_and(unregistered::is_marked);
        let had_problem = health.is_some_and(|check| check.status() == WARNING);
        let problem = self.registration_problem(member, is_unregistered, had_problem);
        let (status, output) = match (&held, &problem) {
            (Some(reason), _) => (CRITICAL, reason.as_str()),
            // Not critical: the member is alive, so its sessions stay, and so does its right to its name.
            (None, Some(problem)) => (WARNING, problem.as_str()),
            (None, None) => (PASSING, denied.as_deref().unwrap_or(ALIVE)),
        };
        let in_step = known.is_some_and(|entry| {
            is_where_it_was(entry, member)
                && remote::record(entry).is_none()
                && health.is_some_and(|check| check.status() == status && check.output() == output)
                && service.as_ref().is_none_or(|service| has_service(entry, service))
        });
        if in_step && !is_mark_wrong {
            return Ok(());
        }
        if status == WARNING && !in_step {
            log::warn!(target: LOG, "member is alive, marking health warning: member={} error=\"{output}\"", member.name);
        } else if status == PASSING && health.is_none_or(|check| check.status() != PASSING) {
            log::info!(target: LOG, "member joined, marking health alive: member={}", member.name);
        }
        // Gossip decides which member has a name. If the catalog has the name with another ID, that node no longer
        // exists. For example, it was in an archive of another cluster that was restored here.
        let id = member.tag("id").unwrap_or_default();
        let is_another = |old: &str| !old.is_empty() && !id.is_empty() && !old.eq_ignore_ascii_case(id);
        // If the member's ID is a copy of another node's ID, the member cannot take over the name.
        let is_copied = || state.node_by_id(id).is_some();
        if let Some(entry) = known.filter(|entry| is_another(&entry.node.id) && !is_copied()) {
            self.mark_critical(entry, member).await?;
        }
        let mut request = alive_request(known, member, service, serf_health(&member.name, status, output));
        if is_mark_wrong {
            unregistered::set_mark(&mut request.node_meta, is_unregistered);
            // If the board has registered a new node in the meantime, its own record stays.
            request.skip_node_update = known.is_none();
        }
        self.register(request).await
    }

    /// Returns why a live member cannot register. `had_problem`: the catalog says so already, for example by an earlier
    /// leader, so there is no grace period.
    fn registration_problem(&self, member: &MemberInfo, is_unregistered: bool, had_problem: bool) -> Option<String> {
        let is_overdue = if is_unregistered {
            self.unregistered().is_overdue(&member.name, Instant::now()) || had_problem
        } else {
            self.unregistered().remove(&member.name);
            false
        };
        let refused = self.server.shared.quotas.problem(&member.name);
        refused
            .or_else(|| registration::reported_problem(member.tag(registration::TAG)))
            .or_else(|| is_overdue.then(|| registration::UNKNOWN_PROBLEM.to_owned()))
    }

    async fn failed(&self, member: &MemberInfo) -> Result<(), RpcError> {
        self.server.set_name_conflict(&member.name, false);
        self.unregistered().remove(&member.name);
        let (is_foreign, state) = (self.leaves_foreign_node(member), self.server.store().state());
        // A member that has failed before it was registered is not needed in the catalog.
        let Some(entry) = state.node(&member.name) else { return Ok(()) };
        if is_foreign || is_awaited(entry) || self.lives_as_another(entry, member) {
            return Ok(());
        }
        if entry.checks.get(SERF_HEALTH).is_none_or(|check| check.status() != CRITICAL) {
            log::info!(target: LOG, "member failed, marking health critical: member={}", member.name);
        }
        self.mark_critical(entry, member).await?;
        self.register_refused_member(member).await
    }

    /// Marks a node as critical, because its member is not alive.
    async fn mark_critical(&self, entry: &NodeEntry, member: &MemberInfo) -> Result<(), RpcError> {
        let cause = self.flaps().cause(member, Instant::now());
        let output = cause.as_deref().unwrap_or(UNREACHABLE);
        if entry.checks.get(SERF_HEALTH).is_some_and(|check| check.status() == CRITICAL && check.output() == output) {
            return Ok(());
        }
        self.register(RegisterRequest {
            id: entry.node.id.clone(),
            node: member.name.clone(),
            address: member.address.ip().to_string(),
            check: Some(serf_health(&member.name, CRITICAL, output)),
            skip_node_update: true,
            ..RegisterRequest::default()
        })
        .await
    }

    /// Deregisters a member that has left or was forgotten.
    async fn remove(&self, member: &MemberInfo, reason: &str) -> Result<(), RpcError> {
        self.server.set_name_conflict(&member.name, false);
        self.unregistered().remove(&member.name);
        let known = !self.leaves_foreign_node(member) && self.server.store().state().node(&member.name).is_some();
        if known && member.name != self.own_name && self.is_ours(member) {
            self.forget(&member.name, reason).await?;
        }
        self.register_refused_member(member).await
    }

    /// Deregisters a node that is gone. First checks whether it has come back, because it takes a while to deregister
    /// many nodes.
    async fn forget(&self, node: &str, reason: &str) -> Result<(), RpcError> {
        let is_back = |member: &MemberInfo| name_case::same(&member.name, node) && member.status != MemberStatus::Left;
        let stays = |entry: &NodeEntry| is_awaited(entry) || remote::record(entry).is_some();
        if (self.members)().iter().any(is_back) || self.server.store().state().node(node).is_some_and(stays) {
            return Ok(());
        }
        // The message has the words of old and of new Consul versions, because scripts may wait for either.
        log::info!(target: LOG, "member {reason}, deregistering member: member={node} reason={reason}");
        let request = DeregisterRequest { node: node.into(), ..DeregisterRequest::default() };
        self.server.propose(Command::Deregister(request)).await.map(drop)
    }

    async fn register(&self, request: RegisterRequest) -> Result<(), RpcError> {
        let datacenter = self.server.datacenter().to_owned();
        let (node, id) = (request.node.clone(), request.id.to_ascii_lowercase());
        let command = Command::Register(Box::new(RegisterRequest { datacenter, ..request }));
        match self.server.propose(command).await {
            Ok(_) => Ok(()),
            // The store refuses the request, for example because another live node has this name. Waiting would not
            // help.
            Err(RpcError::Endpoint(why)) => {
                log::warn!(target: LOG, "failed to reconcile member: member={node} error=\"{why}\"");
                // Do not propose the same command again every two seconds.
                self.unregistered().remove(&node);
                if !id.is_empty() {
                    self.refused().insert(id);
                }
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    async fn look_after_servers(&self) {
        let members = (self.members)();
        self.notice_cut(&self.server.consensus().configuration().0, &members);
        let health = autopilot::look(&self.server, &members, self.is_settled()).await;
        let dead = autopilot::dead(&health, &self.server.store().state().autopilot());
        self.server.set_server_health(health);
        for id in dead {
            log::info!("removing server {id}: it has failed and the others are enough without it");
            if let Err(error) = self.server.consensus().remove_server(&id).await {
                log::warn!("server {id} could not be removed: {error}");
            }
        }
    }

    async fn write_coordinates(&self) {
        for _ in 0..COMMANDS_PER_BATCH {
            let mut updates = self.server.take_coordinates(COORDINATES_PER_COMMAND);
            if updates.is_empty() {
                return;
            }
            // Coordinates never stop changing a little. We write only significant changes, or the log of an idle
            // cluster would grow.
            let state = self.server.store().state();
            updates.retain(|update| {
                let known = state.node(&update.node).and_then(|node| node.coordinate(&update.segment));
                update.coord.as_ref().is_some_and(|new| known.is_none_or(|known| new.is_news(known)))
            });
            // If this fails, the coordinates are lost, but new ones arrive within seconds.
            if !updates.is_empty() && self.server.propose(Command::Coordinates(updates)).await.is_err() {
                return;
            }
        }
    }
}

/// Whether gossip has not found any other server, for example because this one has a wrong key. One of several voters
/// only leads while it is in contact with others, so they cannot all be gone. Without this check, such a leader would
/// mark all nodes as failed.
fn is_cut_off(servers: &[raft::Server], members: &[MemberInfo]) -> bool {
    let is_server = |member: &&MemberInfo| member.is_server() && member.status != MemberStatus::Left;
    let voters = servers.iter().filter(|server| server.suffrage == Suffrage::Voter).count();
    // One of the members is this server.
    voters > 1 && members.iter().filter(is_server).count() <= 1
}

/// Whether the node waits for a board that was provisioned. Gossip about its former board does not change it.
fn is_awaited(entry: &NodeEntry) -> bool {
    entry.checks.get(SERF_HEALTH).is_some_and(|check| Awaited::of(&**check).is_some())
}

/// Returns the request that registers a live member. It preserves what the member's agent has registered itself, even
/// if that has reached the catalog after we read `known`.
fn alive_request(
    known: Option<&NodeEntry>,
    member: &MemberInfo,
    service: Option<NodeService>,
    check: HealthCheck,
) -> RegisterRequest {
    let (tagged_addresses, node_meta) =
        known.map_or((None, None), |entry| (entry.node.tagged_addresses.clone(), entry.node.meta.clone()));
    RegisterRequest {
        id: member.tag("id").unwrap_or_default().into(),
        node: member.name.clone(),
        address: member.address.ip().to_string(),
        tagged_addresses,
        node_meta,
        service,
        check: Some(check),
        skip_node_update: known.is_none_or(|entry| is_where_it_was(entry, member)),
        ..RegisterRequest::default()
    }
}

fn is_where_it_was(entry: &NodeEntry, member: &MemberInfo) -> bool {
    entry.node.address == member.address.ip().to_string()
        && entry.node.id.eq_ignore_ascii_case(member.tag("id").unwrap_or_default())
        // The catalog may have the name in another letter case.
        && entry.node.node == member.name
}

pub(crate) fn serf_health(node: &str, status: &str, output: &str) -> HealthCheck {
    HealthCheck {
        node: node.into(),
        check_id: SERF_HEALTH.into(),
        name: "Serf Health Status".into(),
        status: status.into(),
        output: output.into(),
        ..HealthCheck::default()
    }
}

/// Returns the service of a server, as Consul 1.8.7 registers it.
fn consul_service(member: &MemberInfo) -> NodeService {
    let version = member.tag("build").unwrap_or_default().split(':').next().unwrap_or_default();
    // These fields are named after Serf, but real servers write the versions of memberlist.
    let [serf_min, serf_max, serf_current, ..] = member.vsn;
    let nonvoter = if member.tag("nonvoter").unwrap_or_default().is_empty() { "false" } else { "true" };
    let meta: Map<String> = [
        ("non_voter", nonvoter.to_owned()),
        ("raft_version", member.tag("raft_vsn").unwrap_or_default().to_owned()),
        ("serf_protocol_current", serf_current.to_string()),
        ("serf_protocol_max", serf_max.to_string()),
        ("serf_protocol_min", serf_min.to_string()),
        ("version", version.to_owned()),
    ]
    .map(|(key, value)| (key.to_owned(), value))
    .into();
    NodeService {
        id: CONSUL.into(),
        service: CONSUL.into(),
        port: member.tag("port").unwrap_or_default().parse().unwrap_or(0),
        weights: Some(Weights::ONE),
        meta: Some(meta),
        ..NodeService::default()
    }
}

fn has_service(entry: &NodeEntry, service: &NodeService) -> bool {
    entry.services.get(CONSUL).is_some_and(|known| known.port == service.port && known.meta() == service.meta.as_ref())
}

#[cfg(test)]
mod tests;

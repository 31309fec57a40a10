//! [Watched hosts](agent_base::watched). The leader runs their checks, and writes a result only if it has changed.
//!
//! ```text
//! catalog ─> hosts (which there are, and whose status is current) ─> checker (one task for each) ─> Raft
//! ```
//!
//! So the catalog does not say how old a status is. Each server has that in memory: the leader from its own runs, and the
//! others from the leader. It lasts through an election, but not through a restart of all servers or a restore.

mod checker;
pub(crate) mod followers;
mod hosts;
pub(crate) mod writes;

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use agent_base::{
    BoxFuture,
    feature::Feature,
    model::{Empty, SERF_HEALTH},
    os::descriptor_limit,
    sync::lock,
    watched::{self, Trial, UncheckedReply},
};
use agent_config::definition::Check;
use agent_health::{Finding, ProblemKind};
use agent_rpc::Rpc;
use agent_store::state::{NodeEntry, NodeKey};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{sleep, timeout},
};

use self::hosts::Hosts;
use crate::{
    leader::autopilot::member_of,
    server::{Server, Shared},
};

/// Maximum number of watched hosts.
pub(crate) const MAX_HOSTS: usize = 5000;
/// Time between two reads of the catalog, and between two calls to the leader.
const INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of such a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of results that wait for Raft. Other writes must still get through when a whole network fails.
const MAX_WRITES: usize = 64;
/// Maximum number of trials at the same time.
const MAX_TRIALS: usize = 64;

/// Runs one check once, within its timeout. The result has no secrets.
pub type Probe = Arc<dyn Fn() -> BoxFuture<'static, Trial> + Send + Sync>;
/// Returns the probe for an HTTP or TCP check.
pub type Probes = Arc<dyn Fn(&Check) -> Probe + Send + Sync>;
/// Says whether this server certainly has no network.
pub type IsOffline = Arc<dyn Fn() -> bool + Send + Sync>;

/// What a server has for watched hosts besides the catalog.
pub(crate) struct WatchedHosts {
    hosts: Mutex<Hosts>,
    /// Limits the checks that run at once, so that dead hosts leave file descriptors for Raft and callers.
    runs: Semaphore,
    writes: Semaphore,
    pub trials: Semaphore,
    /// See [`Server::block_watched_hosts`].
    is_blocked: AtomicBool,
}

impl Default for WatchedHosts {
    fn default() -> Self {
        let runs = descriptor_limit().map_or(MAX_HOSTS, |limit| (limit / 4).min(MAX_HOSTS as u64) as usize);
        WatchedHosts {
            hosts: Mutex::default(),
            runs: Semaphore::new(runs),
            writes: Semaphore::new(MAX_WRITES),
            trials: Semaphore::new(MAX_TRIALS),
            is_blocked: AtomicBool::new(false),
        }
    }
}

/// Whether a node is a watched host.
pub fn is_watched(entry: &NodeEntry) -> bool {
    watched::is_marked(entry.node.meta.as_ref()) && !entry.checks.contains(SERF_HEALTH)
}

/// Runs for ever, and checks the hosts while this server leads.
pub async fn run(server: Server, is_offline: IsOffline) {
    let mut checkers = JoinSet::new();
    server.shared.hosts().begin(server.consensus().view().last_index);
    loop {
        let view = server.consensus().view();
        let has_hosts = server.shared.hosts().count() > 0;
        if has_hosts && !view.is_leader {
            server.shared.hosts().stop_checkers();
            follow_leader(&server).await;
        } else if has_hosts && server.consensus().lease_read().await.is_ok() {
            let spawn = |job| checkers.spawn(checker::run(server.clone(), job, Arc::clone(&is_offline)));
            server.shared.hosts().start_checkers(spawn);
        }
        while checkers.try_join_next().is_some() {}
        tokio::select! {
            () = sleep(INTERVAL) => {}
            () = server.consensus().leadership_change(&view) => {}
        }
    }
}

async fn follow_leader(server: &Server) {
    if !server.shared.has_checking_leader() {
        return;
    }
    let restored_index = server.store().state().restored_index();
    let reply = timeout(CALL_TIMEOUT, Rpc::new(server.clone()).call("Watch.Unchecked", &Empty {})).await;
    if let Ok(Ok(UncheckedReply { nodes })) = reply
        && server.store().state().restored_index() == restored_index
    {
        server.shared.hosts().confirm_all_but(&nodes.into_iter().collect());
    }
}

impl Server {
    /// Sets whether this server refuses to register checks. It then accepts none for watched hosts while it leads.
    pub fn block_watched_hosts(&self, is_blocked: bool) {
        self.shared.watched.is_blocked.store(is_blocked, Ordering::Relaxed);
    }

    /// Returns the watched hosts that are critical or warning without a current result, for example after a restore.
    pub fn unconfirmed_failures(&self) -> BTreeSet<NodeKey> {
        self.shared.hosts().unconfirmed_failures()
    }

    /// On the leader, whether a finding only says that a host has just become unchecked, as all hosts do at each start.
    pub fn is_briefly_unchecked(&self, finding: &Finding) -> bool {
        finding.kind == ProblemKind::Unchecked && !lock(&self.shared.watched.hosts).stays_unchecked(&finding.node)
    }
}

impl Shared {
    /// Returns the watched hosts that the catalog has now.
    pub(crate) fn hosts(&self) -> MutexGuard<'_, Hosts> {
        let mut hosts = lock(&self.watched.hosts);
        hosts.advance(&self.config.store.state());
        hosts
    }

    /// Returns a finding for each host that looks healthy without a current result, and one more if that lasts.
    pub(crate) fn unchecked_hosts(&self) -> Vec<Finding> {
        if self.hosts().count() == 0 {
            return Vec::new();
        }
        if !self.has_checking_leader() {
            return self.hosts().findings_without_leader();
        }
        let hosts = self.hosts();
        let mut found = hosts.findings();
        let lasts = found.iter().any(|it| it.kind == ProblemKind::Unchecked && hosts.stays_unchecked(&it.node));
        drop(hosts);
        if lasts && self.view().is_leader && !self.has_cause_of_unchecked_hosts() {
            found.push(Finding::not_watching());
        }
        found
    }

    /// Whether a server has a problem that keeps hosts unchecked, and sends its own alert.
    fn has_cause_of_unchecked_hosts(&self) -> bool {
        const CAUSES: [ProblemKind; 3] = [ProblemKind::Address, ProblemKind::Disk, ProblemKind::DiskFailure];
        (self.config.findings)().iter().any(|finding| CAUSES.contains(&finding.kind))
    }

    /// Whether there is a leader, and gossip does not say that it is too old to check hosts.
    fn has_checking_leader(&self) -> bool {
        let view = self.view();
        if view.is_leader {
            return true;
        }
        let servers = self.config.consensus.configuration().0;
        let Some(leader) = servers.iter().find(|server| Some(server.address) == view.leader) else { return false };
        member_of(leader, &(self.config.members)()).is_none_or(|it| it.peer().supports(Feature::WATCHED_HOSTS))
    }
}

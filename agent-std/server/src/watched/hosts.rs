//! The watched hosts of the catalog, their tasks, and until when their statuses are current.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use agent_base::{
    model::{CRITICAL, CheckDefinition, PASSING},
    name_case::fold,
    watched::CHECK,
};
use agent_config::definition::first_run_step;
use agent_health::Finding;
use agent_store::state::{CheckRecord, HasId as _, NodeEntry, NodeKey, Nodes, State};
use tokio::{task::AbortHandle, time::Instant};

use super::{checker::Job, is_watched};

/// A status stays current for this long after the next result is due. That is time for an election and the first runs.
const GRACE: Duration = Duration::from_secs(30);
/// A host that has been unchecked for less than this is only waiting for its first result, as after each start.
const BRIEF: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Hosts {
    nodes: Nodes,
    restored_index: u64,
    /// The end of the log when this server started. The results up to there may be of any age.
    start_index: Option<u64>,
    by_key: BTreeMap<NodeKey, Host>,
}

struct Host {
    entry: Arc<NodeEntry>,
    /// Whether its node lacks the check that servers run, or has the definition of another one.
    is_invalid: bool,
    current_until: Option<Instant>,
    /// When its next result is or was overdue. Only the leader keeps it up to date.
    overdue_at: Instant,
    checker: Option<Checker>,
}

/// Ends its task when it is dropped.
struct Checker(AbortHandle);

impl Drop for Checker {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Hosts {
    /// Takes the index of the last log entry at this server's start.
    pub(super) fn begin(&mut self, start_index: u64) {
        self.start_index = Some(start_index);
    }

    /// Reads the nodes that have changed.
    pub(super) fn advance(&mut self, state: &State) {
        if self.restored_index != state.restored_index() {
            *self = Hosts { restored_index: state.restored_index(), start_index: self.start_index, ..Hosts::default() };
        }
        for (key, entry) in self.nodes.advance(state) {
            let former = self.by_key.remove(&key);
            let Some(entry) = entry.filter(|entry| is_watched(entry)) else { continue };
            let mut host = Host::new(entry);
            if let Some(former) = former.filter(|former| former.continues_as(&host)) {
                host.current_until = former.current_until;
                host.overdue_at = former.overdue_at;
                host.checker = former.checker;
            } else if host.check().is_some_and(|check| self.has_new_trial(check)) {
                host.current_until = Some(Instant::now() + GRACE);
            }
            self.by_key.insert(key, host);
        }
    }

    /// Whether a check was written with a result since this server's start, and since the last restore.
    fn has_new_trial(&self, check: &CheckRecord) -> bool {
        let is_new = self.start_index.is_some_and(|start| check.modify_index > start.max(self.restored_index));
        is_new && !check.output().is_empty()
    }

    /// Calls `spawn` for each host without a task. Critical hosts run first, because they may cause an alert.
    pub(super) fn start_checkers(&mut self, mut spawn: impl FnMut(Job) -> AbortHandle) {
        let idle = self.by_key.iter_mut().filter(|(_, host)| host.checker.is_none() && host.definition().is_some());
        let mut idle = Vec::from_iter(idle);
        idle.sort_by_key(|(_, host)| !host.is_critical());
        let step = first_run_step(idle.len());
        for ((key, host), nth) in idle.into_iter().zip(0..) {
            let definition = host.definition().cloned().unwrap_or_default();
            host.overdue_at = Instant::now() + step * nth;
            host.checker = Some(Checker(spawn(Job { key: Arc::clone(key), definition, delay: step * nth })));
        }
    }

    /// Ends all tasks, because this server does not lead.
    pub(super) fn stop_checkers(&mut self) {
        for host in self.by_key.values_mut() {
            host.stop_checker();
        }
    }

    /// Notes that the catalog has the latest result of a host. The next one is due after `wait`.
    pub(super) fn confirm(&mut self, key: &str, wait: Duration) {
        if let Some(host) = self.by_key.get_mut(key) {
            host.overdue_at = Instant::now() + wait + GRACE;
            host.current_until = Some(host.overdue_at);
        }
    }

    /// Notes that the latest result of a host could not be written, or says nothing about it.
    pub(super) fn outdate(&mut self, key: &str) {
        if let Some(host) = self.by_key.get_mut(key) {
            host.current_until = None;
            host.overdue_at = host.overdue_at.min(Instant::now());
        }
    }

    /// Takes the leader's [`Hosts::unchecked`].
    pub(super) fn confirm_all_but(&mut self, unchecked: &HashSet<u64>) {
        let until = Instant::now() + GRACE;
        for host in self.by_key.values_mut() {
            host.current_until = (!unchecked.contains(&host.entry.node.create_index)).then_some(until);
        }
    }

    pub fn count(&self) -> usize {
        self.by_key.len()
    }

    /// Returns the `CreateIndex` of each node without a current status.
    pub fn unchecked(&self) -> Vec<u64> {
        let now = Instant::now();
        self.by_key.values().filter(|host| !host.is_current(now)).map(|host| host.entry.node.create_index).collect()
    }

    pub(super) fn unconfirmed_failures(&self) -> BTreeSet<NodeKey> {
        let now = Instant::now();
        let fails = |host: &Host| host.check().is_some_and(|check| check.status() != PASSING);
        let unconfirmed = self.by_key.iter().filter(|(_, host)| !host.is_current(now) && fails(host));
        unconfirmed.map(|(key, _)| Arc::clone(key)).collect()
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let now = Instant::now();
        let doubtful = self.by_key.values().filter(|host| host.is_invalid || !host.is_current(now));
        doubtful.filter_map(Host::finding).collect()
    }

    /// Whether this leader has had no current result for the host with this name for at least [`BRIEF`].
    pub(super) fn stays_unchecked(&self, name: &str) -> bool {
        self.by_key.get(&*fold(name)).is_some_and(|host| host.overdue_at.elapsed() >= BRIEF)
    }

    pub(super) fn findings_without_leader(&self) -> Vec<Finding> {
        self.by_key.values().filter_map(Host::finding).collect()
    }
}

impl Host {
    fn new(entry: Arc<NodeEntry>) -> Self {
        let has_others = entry.checks.iter().any(|check| check.id() != CHECK && check.definition().is_some());
        let mut host =
            Host { entry, is_invalid: has_others, current_until: None, overdue_at: Instant::now(), checker: None };
        host.is_invalid |= host.definition().is_none();
        host
    }

    /// Whether the next version of its node has the same check, and that has not lost its result.
    fn continues_as(&self, next: &Host) -> bool {
        let has_result = |host: &Host| host.check().is_some_and(|check| !check.output().is_empty());
        self.definition() == next.definition() && (has_result(next) || !has_result(self))
    }

    fn stop_checker(&mut self) {
        if self.checker.take().is_some() {
            self.current_until = self.current_until.min(Some(Instant::now() + GRACE));
        }
    }

    /// Only the check of a service counts, because writing it needs `service:write`.
    fn check(&self) -> Option<&CheckRecord> {
        self.entry.checks.get(CHECK).map(|check| &**check).filter(|check| !check.service_id().is_empty())
    }

    fn definition(&self) -> Option<&CheckDefinition> {
        self.check()?.definition()
    }

    fn is_critical(&self) -> bool {
        self.check().is_some_and(|check| check.status() == CRITICAL)
    }

    fn is_current(&self, now: Instant) -> bool {
        self.current_until.is_some_and(|until| now < until)
    }

    /// Returns the finding for a status that is in doubt. An outage goes on until a result ends it.
    fn finding(&self) -> Option<Finding> {
        let name = &self.entry.node.node;
        if self.is_invalid {
            return Some(Finding::invalid_host(name));
        }
        (!self.is_critical()).then(|| Finding::unchecked(name))
    }
}

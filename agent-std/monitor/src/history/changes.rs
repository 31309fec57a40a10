//! Turns each change of the catalog and of the findings into entries of the history. It has no clock and no I/O.

use std::collections::{BTreeMap, BTreeSet};

use agent_base::{
    clock::{StoredTime, UnixTime},
    model::{Effect, EntryType, SERF_HEALTH, StoredEntry},
};
use agent_health::{Finding, ProblemKind, Severity, Symptom};
use agent_store::state::{
    NodeVersion, Nodes, State,
    history::{HistoryTable, Scope, Update, shorten, stored_id},
};

use super::{boards, drafts::Drafts, services::Services};
use crate::observer::{FIRST_RESULT, Moment, NodeKey, Observer, key_of};

/// Longer causes lose their middle, because errors often end with what matters. In bytes.
const MAX_CAUSE: usize = 240;
/// Each change of a node reads all its checks and services. One pass reads about this many of them, and leaves out changes in
/// between if there would be more.
const MAX_READS: usize = 20_000;

/// What one command has done to the catalog, and when.
pub(super) struct Step {
    pub time: StoredTime,
    pub nodes: Vec<NodeVersion>,
}

/// When the changes have happened that are being recorded.
#[derive(Clone, Copy)]
pub(super) struct When {
    pub now: StoredTime,
    /// They may be as old as this. Then the times of their checks decide.
    earliest: StoredTime,
}

/// What the leader knows of the present stretch.
#[derive(Default)]
pub(super) struct Changes {
    observer: Observer,
    services: Services,
}

impl Changes {
    /// Compares the whole catalog with the history, after a gap that has begun at `gap_start`.
    pub fn begin(state: &State, findings: Vec<Finding>, gap_start: StoredTime, now: StoredTime) -> (Self, Vec<Update>) {
        let table = state.history();
        let mut changes = Changes::default();
        let mut drafts = Drafts::new(table);
        changes.set_nodes(Nodes::default().advance(state), now, Some(table.timeline().shown(now)), &mut drafts);
        changes.observer.set_findings(findings);
        // What is only in the history has been removed.
        let mut nodes = changes.observer.take_changed();
        for record in table.records().filter(|record| record.removed_since().is_none()) {
            match record.scope {
                Scope::Service => changes.services.mark(&record.name),
                Scope::Cluster | Scope::Node => _ = nodes.insert(key_of(&record.name)),
            }
        }
        table.new_losses().for_each(|loss| changes.services.mark(&loss.service));
        changes.record(nodes, When { now, earliest: gap_start.min(now) }, &mut drafts);
        (changes, drafts.finish())
    }

    /// Returns what has changed since the last call. `table` has all earlier updates.
    pub fn follow(
        &mut self,
        table: &HistoryTable,
        steps: Vec<Step>,
        findings: Vec<Finding>,
        now: StoredTime,
    ) -> Vec<Update> {
        let mut drafts = Drafts::new(table);
        for Step { time, nodes } in thin_out(steps) {
            self.set_nodes(nodes, time, None, &mut drafts);
            self.record_changed(When { now: time, earliest: time }, &mut drafts);
        }
        self.observer.set_findings(findings);
        self.services.mark_due(table, &self.observer, now);
        self.record_changed(When { now, earliest: now }, &mut drafts);
        // A check that never got a result has failed from the start.
        self.observer.expire_waits(now.since(StoredTime::ZERO));
        self.record_changed(When { now, earliest: now - 2 * FIRST_RESULT }, &mut drafts);
        drafts.finish()
    }

    fn set_nodes(
        &mut self,
        nodes: Vec<NodeVersion>,
        time: StoredTime,
        first_unix: Option<UnixTime>,
        drafts: &mut Drafts<'_>,
    ) {
        let moment = Moment { time: time.since(StoredTime::ZERO), first_unix };
        for (key, entry) in nodes {
            let earlier = self.observer.set_node(&key, entry.clone(), moment);
            if let Some(entry) = entry {
                let update = drafts.of(Scope::Node, &entry.node.node, time);
                boards::follow(&entry, earlier.as_deref(), update, time);
            }
        }
    }

    fn record_changed(&mut self, when: When, drafts: &mut Drafts<'_>) {
        let nodes = self.observer.take_changed();
        self.record(nodes, when, drafts);
    }

    fn record(&mut self, nodes: BTreeSet<NodeKey>, when: When, drafts: &mut Drafts<'_>) {
        for key in nodes {
            self.record_node(&key, when, drafts);
        }
        self.services.record(&self.observer, when, drafts);
    }

    fn record_node(&mut self, key: &NodeKey, when: When, drafts: &mut Drafts<'_>) {
        let node = self.observer.node(key);
        let table = drafts.table();
        let changed = |check_id: &str| {
            let since = node.map_or(0, |node| node.status_since(check_id));
            if since == 0 { when.now } else { table.stored(UnixTime(since)).clamp(when.earliest, when.now) }
        };
        let mut name = node.map(|node| node.node.node.clone());
        let mut problems = self.observer.with_health(key, |health| {
            self.services.set_instances(key, &health, &self.observer);
            let mut symptoms = health.symptoms();
            symptoms.retain(|symptom| symptom.kind != ProblemKind::NoLeader);
            symptoms.retain(|symptom| !symptom.check.is_some_and(|check| self.observer.is_waiting(key, check.id())));
            name = name.take().or_else(|| Some(symptoms.first()?.node.to_owned()));
            let start = |symptom: &Symptom<'_>| symptom.check.map_or(when.now, |check| changed(check.id()));
            symptoms.iter().map(|symptom| problem(symptom, start(symptom))).collect::<Vec<_>>()
        });
        let scope = if key.is_empty() { Scope::Cluster } else { Scope::Node };
        if scope == Scope::Node && name.is_none() {
            if !drafts.exists(scope, key) {
                return;
            }
            problems.push(removed(when.now));
        }
        limit(&mut problems, drafts.table().share() / 2);
        let update = drafts.of(scope, name.as_deref().unwrap_or(key), when.now);
        replace_open(update, problems, |entry| changed(&entry.check));
    }
}

/// Leaves out versions of the nodes that are too large for the number of their changes. The last one always stays.
fn thin_out(mut steps: Vec<Step>) -> Vec<Step> {
    let mut reads: BTreeMap<NodeKey, usize> = BTreeMap::new();
    for (key, entry) in steps.iter().flat_map(|step| &step.nodes) {
        *reads.entry(key.clone()).or_default() += entry.as_ref().map_or(0, |it| it.checks.len() + it.services.len());
    }
    let mut later: BTreeMap<NodeKey, usize> = BTreeMap::new();
    for step in steps.iter_mut().rev() {
        step.nodes.retain(|(key, _)| {
            let every = reads.get(key).map_or(1, |reads| reads.div_ceil(MAX_READS));
            if every <= 1 {
                return true;
            }
            let count = later.entry(key.clone()).or_default();
            *count += 1;
            (*count - 1).is_multiple_of(every)
        });
    }
    steps
}

/// Ends the open entries that are not among the `problems`, and opens those that are new.
pub(super) fn replace_open(
    update: &mut Update,
    problems: Vec<StoredEntry>,
    end_of: impl Fn(&StoredEntry) -> StoredTime,
) {
    let is_among = |all: &[StoredEntry], entry: &StoredEntry| all.iter().any(|it| identity(it) == identity(entry));
    let mut ended: Vec<StoredEntry> = update.open.extract_if(.., |entry| !is_among(&problems, entry)).collect();
    let mut covered_until = StoredTime::ZERO;
    for entry in &mut ended {
        entry.end = end_of(entry).max(entry.start);
        if entry.what == EntryType::Removed || entry.check == SERF_HEALTH {
            covered_until = covered_until.max(entry.end);
        }
    }
    for problem in problems {
        if !is_among(&update.open, &problem) {
            // A failed node has explained its checks until now.
            let start = if problem.check.is_empty() { problem.start } else { problem.start.max(covered_until) };
            update.open.push(StoredEntry { start, ..problem });
        }
    }
    update.ended.extend(ended.iter().filter(|entry| entry.end > entry.start).cloned());
}

/// What tells problems apart. Outputs change too often for that.
fn identity(entry: &StoredEntry) -> (EntryType, &str, Severity, Effect, [&str; 3]) {
    (entry.what, &entry.kind, entry.status, entry.effect, [&entry.node, &entry.service, &entry.check])
}

/// Keeps the most important entries that fit into `room` bytes. One more entry stands for all others.
fn limit(entries: &mut Vec<StoredEntry>, mut room: usize) {
    entries.sort_by_key(|entry| std::cmp::Reverse((entry.effect, entry.status)));
    let is_too_large = |entry: &mut StoredEntry| room.checked_sub(entry.size()).map(|left| room = left).is_none();
    let first = entries.extract_if(.., is_too_large).reduce(|first, _| first);
    if let Some(StoredEntry { status, effect, start, end, .. }) = first {
        let (kind, name, cause) = ("more", "more problems", "there were too many at once to record each");
        entries.push(StoredEntry { kind, status, effect, name, cause, start, end, ..<_>::default() }.owned());
    }
}

fn problem(symptom: &Symptom<'_>, start: StoredTime) -> StoredEntry {
    let effect = match (symptom.kind, symptom.status) {
        _ if !symptom.service.is_empty() => Effect::Up,
        (_, Severity::Maintenance) => Effect::Planned,
        (ProblemKind::Failed | ProblemKind::Check, Severity::Critical) => Effect::Down,
        (ProblemKind::Late | ProblemKind::Unheard | ProblemKind::NeverJoined, _) => Effect::Unknown,
        _ => Effect::Up,
    };
    StoredEntry {
        kind: symptom.kind.name(),
        status: symptom.status,
        effect,
        name: stored_id(symptom.name),
        service: symptom.service.to_owned(),
        check: stored_id(symptom.check.map_or("", |check| check.id())),
        cause: shorten(symptom.output, MAX_CAUSE),
        start,
        ..StoredEntry::default()
    }
}

/// The entry of a node or service that is not in the catalog.
pub(super) fn removed(start: StoredTime) -> StoredEntry {
    StoredEntry {
        what: EntryType::Removed,
        status: Severity::Warning,
        effect: Effect::Unknown,
        name: "not in the catalog".to_owned(),
        start,
        ..StoredEntry::default()
    }
}

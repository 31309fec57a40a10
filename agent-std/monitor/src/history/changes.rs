//! Turns each change of the catalog and of the findings into entries of the history. It has no clock and no I/O.

use std::collections::BTreeMap;

use agent_base::{
    clock::{StoredTime, UnixTime},
    model::{Effect, EntryType, StoredEntry},
};
use agent_core::crash::Crash;
use agent_health::{Finding, ProblemKind, Severity, Symptom};
use agent_server::crash_reports;
use agent_store::state::{
    NodeChange, NodeEntry, NodePart, Nodes, State,
    history::{Scope, Update, crashes, shorten, stored_id},
};

use super::{boards, causes, drafts::Drafts, problems::Unlisted, services::Services};
use crate::observer::{Extent, FIRST_RESULT, Moment, NodeKey, Observer, Selection, key_of};

/// Longer causes lose their middle, because errors often end with what matters. In bytes.
const MAX_CAUSE: usize = 240;
/// Some changes affect a whole node, such as its failure. When those of one node have read this many checks and services in one
/// pass, only its last version is read after that.
const MAX_READS: usize = 20_000;

/// What one command has done to the catalog, and when.
pub(super) struct Step {
    pub time: StoredTime,
    pub nodes: Vec<NodeChange>,
}

/// When the changes have happened that are being recorded.
#[derive(Clone, Copy)]
pub(super) struct When {
    pub now: StoredTime,
    /// They may be as old as this. Then the times of their checks decide.
    pub earliest: StoredTime,
    /// The checks that are gone were removed by this time.
    last_removal: StoredTime,
}

impl When {
    fn exactly(now: StoredTime) -> Self {
        When { now, earliest: now, last_removal: now }
    }
}

/// What the leader knows of the present stretch.
#[derive(Default)]
pub(super) struct Changes {
    observer: Observer,
    services: Services,
    /// Only nodes with too many problems.
    unlisted: BTreeMap<NodeKey, Unlisted>,
    /// See [`MAX_READS`].
    reads: BTreeMap<NodeKey, usize>,
    /// What boards have sent for the next pass, by their names.
    pub crash_reports: BTreeMap<String, Crash>,
}

impl Changes {
    /// Compares the whole catalog with the history, after a gap that has begun at `gap_start`.
    pub fn begin(state: &State, findings: Vec<Finding>, gap_start: StoredTime, now: StoredTime) -> (Self, Vec<Update>) {
        let table = state.history();
        let mut changes = Changes::default();
        let mut drafts = Drafts::new(state);
        let moment = Moment { first_unix: Some(table.timeline().shown(now)), ..moment(now) };
        for (key, entry) in Nodes::default().advance(state) {
            changes.follow_board(&key, entry.as_deref(), now, &mut drafts);
            changes.observer.set_node(&key, entry, moment);
        }
        changes.observer.set_findings(findings);
        // What is only in the history has been removed.
        let mut nodes = changes.observer.take_changed();
        for record in table.records().filter(|record| record.removed_since().is_none()) {
            match record.scope {
                Scope::Service => changes.services.mark(&record.name),
                Scope::Cluster | Scope::Node => _ = nodes.insert(key_of(&record.name), Extent::WHOLE),
            }
        }
        for loss in table.new_losses() {
            changes.services.note_loss(loss);
            changes.services.mark(&loss.service);
        }
        table.retired().for_each(|service| changes.services.retire(service));
        let earliest = gap_start.min(now);
        let last_removal = table.stored(UnixTime(state.last_check_removal())).clamp(earliest, now);
        changes.record(nodes, When { now, earliest, last_removal }, &mut drafts);
        (changes, drafts.finish())
    }

    /// Returns what has changed since the last call. `state` has all earlier updates.
    pub fn follow(&mut self, state: &State, steps: Vec<Step>, findings: Vec<Finding>, now: StoredTime) -> Vec<Update> {
        let mut drafts = Drafts::new(state);
        self.follow_steps(steps, &mut drafts);
        self.record_crash_reports(now, &mut drafts);
        self.observer.set_findings(findings);
        self.services.mark_due(state.history(), &self.observer, now);
        self.record_changed(When::exactly(now), &mut drafts);
        // A check that never got a result has failed from the start.
        self.observer.expire_waits(moment(now).time);
        self.record_changed(When { earliest: now - 2 * FIRST_RESULT, ..When::exactly(now) }, &mut drafts);
        drafts.finish()
    }

    fn follow_steps(&mut self, steps: Vec<Step>, drafts: &mut Drafts<'_>) {
        self.reads.clear();
        let mut last_steps = BTreeMap::new();
        for (number, step) in steps.iter().enumerate() {
            last_steps.extend(step.nodes.iter().map(|change| (change.key.clone(), number)));
        }
        for (number, Step { time, nodes }) in steps.into_iter().enumerate() {
            for change in nodes {
                for part in &change.parts {
                    match part {
                        NodePart::Loss(loss) => self.services.note_loss(loss),
                        NodePart::EndOfLoss(service) => self.services.retire(service),
                        NodePart::Service(_) | NodePart::Check(_) => {}
                    }
                }
                if self.reads.get(&change.key).is_none_or(|reads| *reads < MAX_READS) {
                    self.follow_board(&change.key, change.entry.as_deref(), time, drafts);
                    self.observer.change_node(change, moment(time));
                } else if last_steps.get(&change.key) == Some(&number) {
                    self.follow_board(&change.key, change.entry.as_deref(), time, drafts);
                    self.observer.set_node(&change.key, change.entry, moment(time));
                }
            }
            self.record_changed(When::exactly(time), drafts);
        }
    }

    /// Compares a new version of a node with the one that the observer still has.
    fn follow_board(&self, key: &NodeKey, entry: Option<&NodeEntry>, time: StoredTime, drafts: &mut Drafts<'_>) {
        if let Some(entry) = entry {
            let (state, name, earlier) = (drafts.state(), &entry.node.node, self.observer.node(key));
            let update = drafts.of(Scope::Node, name, time);
            boards::follow(state, entry, earlier, update, time);
            causes::follow(state.history().record(Scope::Node, name), entry, earlier, update, time);
        }
    }

    /// A board that has been removed since it has sent its report gets no entry.
    fn record_crash_reports(&mut self, now: StoredTime, drafts: &mut Drafts<'_>) {
        let state = drafts.state();
        for (name, crash) in std::mem::take(&mut self.crash_reports) {
            if let Some(entry) = state.node(&name).filter(|_| !crash_reports::is_stored(state, &name, &crash)) {
                drafts.of(Scope::Node, &entry.node.node, now).ended.push(crashes::entry(&crash.to_bytes(), now));
            }
        }
    }

    fn record_changed(&mut self, when: When, drafts: &mut Drafts<'_>) {
        let nodes = self.observer.take_changed();
        self.record(nodes, when, drafts);
    }

    fn record(&mut self, nodes: BTreeMap<NodeKey, Extent>, when: When, drafts: &mut Drafts<'_>) {
        for (key, extent) in nodes {
            self.record_node(&key, &extent, when, drafts);
            if matches!(extent.instances, Selection::All)
                && let Some(node) = self.observer.node(&key)
            {
                let checks = if matches!(extent.checks, Selection::All) { node.checks.len() } else { 0 };
                *self.reads.entry(key).or_default() += checks + node.services.len();
            }
        }
        self.services.record(&self.observer, when, drafts);
    }

    fn record_node(&mut self, key: &NodeKey, extent: &Extent, when: When, drafts: &mut Drafts<'_>) {
        let observer = &self.observer;
        let table = drafts.table();
        let changed = |check_id: &str| {
            let since = observer.status_since(key, check_id)?;
            Some(table.stored(since).clamp(when.earliest, when.now))
        };
        let end_of = |entry: &StoredEntry| match entry.check.as_str() {
            "" => when.now,
            check_id => changed(check_id).unwrap_or(when.last_removal),
        };
        let is_recorded = |symptom: &Symptom<'_>| match symptom.check {
            Some(check) => extent.checks.has(check.id()) && !observer.is_waiting(key, check.id()),
            None => symptom.kind != ProblemKind::NoLeader,
        };
        let mut name = observer.node(key).map(|node| node.node.node.clone());
        let mut problems = observer.with_health(key, extent, |health| {
            self.services.set_instances(key, &extent.instances, &health, observer);
            let mut symptoms = health.symptoms();
            symptoms.retain(is_recorded);
            name = name.take().or_else(|| Some(symptoms.first()?.node.to_owned()));
            let start = |symptom: &Symptom<'_>| symptom.check.and_then(|check| changed(check.id())).unwrap_or(when.now);
            symptoms.iter().map(|symptom| problem(symptom, start(symptom))).collect::<Vec<_>>()
        });
        let scope = if key.is_empty() { Scope::Cluster } else { Scope::Node };
        if scope == Scope::Node && name.is_none() {
            if !drafts.exists(scope, key) {
                return;
            }
            problems.push(removed(when.now));
        }
        let update = drafts.of(scope, name.as_deref().unwrap_or(key), when.now);
        let mut unlisted = self.unlisted.remove(key).unwrap_or_default();
        unlisted.replace(&extent.checks, problems, update, end_of);
        unlisted.list(update, table.share() / 2, when);
        if !unlisted.is_empty() {
            self.unlisted.insert(key.clone(), unlisted);
        }
    }
}

fn moment(time: StoredTime) -> Moment {
    Moment { time: time.since(StoredTime::ZERO), first_unix: None }
}

fn problem(symptom: &Symptom<'_>, start: StoredTime) -> StoredEntry {
    // A watched host has no other sign of life than the check of its service.
    let is_of_host = symptom.check.is_some_and(|check| check.id() == agent_base::watched::CHECK);
    let effect = match (symptom.kind, symptom.status) {
        _ if !symptom.service.is_empty() && !is_of_host => Effect::Up,
        (_, Severity::Maintenance) => Effect::Planned,
        (ProblemKind::Failed | ProblemKind::Check, Severity::Critical) => Effect::Down,
        (
            ProblemKind::Late
            | ProblemKind::Unheard
            | ProblemKind::Unchecked
            | ProblemKind::InvalidWatch
            | ProblemKind::NeverJoined,
            _,
        ) => Effect::Unknown,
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

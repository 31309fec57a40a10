//! The cluster's symptoms, as alerts follow them. It has no clock and no I/O, and only reads the nodes that have changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use agent_base::{
    clock::{Elapsed, Now, StoredTime, UnixTime},
    model::{EntryType, PASSING, Silence},
    site,
};
use agent_health::{Absence, Finding, ProblemKind, Severity, Silences, Symptom, sites::Presence};
use agent_store::state::{
    NodeEntry, Nodes, State,
    history::{ELECTION, Scope, stored_id},
};

use super::{
    alert::{Alert, Key, Phase, site_name},
    sites::Sites,
    tracker::{Earlier, Tracker},
};
use crate::{
    history::LOST_FOR,
    observer::{Moment, NodeKey, Observer, key_of},
};

/// Problems without alerts. A message about a receiver that is down would only arrive after the end of that problem, each server
/// reports a lost leader itself, a board that has never joined may be in a drawer, a late one fails soon or recovers, and one
/// behind a NAT that forgets it still works.
const QUIET: [ProblemKind; 5] =
    [ProblemKind::Delivery, ProblemKind::NoLeader, ProblemKind::NeverJoined, ProblemKind::Late, ProblemKind::Nat];
/// The previous leader may have missed what has ended in this much recorded time before the election, in milliseconds.
const HANDOVER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Symptoms {
    nodes: Nodes,
    observer: Observer,
    has_begun: bool,
    /// Only nodes with symptoms.
    by_node: BTreeMap<NodeKey, Vec<Alert>>,
    sites: Sites,
    /// Whether any token can be bound to a site. A mere label joins no alerts.
    has_sites: bool,
    /// The index of the history that the observer's lost services are from.
    history_index: u64,
    /// The stored silences, and the index of those that have not ended.
    stored_silences: Arc<Vec<Silence>>,
    silences: Silences,
    /// The nodes of the tracker's entries whose symptoms are absent.
    absent: BTreeSet<NodeKey>,
    /// Whether the tracker must observe again.
    is_changed: bool,
}

impl Symptoms {
    /// Takes the present state and findings. Returns whether other silences apply than before.
    pub fn update(&mut self, state: &State, findings: Vec<Finding>, now: Now) -> bool {
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        let time = now.elapsed.since(Elapsed::ZERO);
        let moment = Moment { time, first_unix: is_first.then_some(now.unix) };
        for (key, entry) in self.nodes.advance(state) {
            self.observer.set_node(&key, entry, moment);
        }
        self.observer.set_findings(findings);
        let index = state.history().index();
        if std::mem::replace(&mut self.history_index, index) != index {
            self.observer.set_losses(state.history().losses().cloned().collect());
        }
        self.observer.expire_waits(time);
        let mut changed = self.observer.take_changed();
        let has_other_silences = self.update_silences(state, now.unix);
        if has_other_silences {
            changed.extend(self.by_node.keys().cloned());
        }
        for key in changed {
            let (alerts, board) = self.alerts_of(&key, state, now);
            self.is_changed |= self.sites.set(&key, board);
            self.is_changed |=
                self.absent.contains(&key) || self.by_node.get(&key).map_or(&[][..], Vec::as_slice) != alerts;
            match alerts.is_empty() {
                true => self.by_node.remove(&key),
                false => self.by_node.insert(key, alerts),
            };
        }
        let has_sites = state.acl().has_sites();
        self.is_changed |= std::mem::replace(&mut self.has_sites, has_sites) != has_sites;
        self.is_changed |= is_first || has_sites && self.sites.has_overdue_return(now.elapsed);
        has_other_silences
    }

    /// Has the next [`Symptoms::pass_to`] observe, even if no symptom has changed.
    pub fn repeat(&mut self) {
        self.is_changed = true;
    }

    /// The number of nodes that the next [`Symptoms::pass_to`] reads.
    pub fn work(&self) -> usize {
        if self.is_changed { self.by_node.len() } else { 0 }
    }

    /// Lets the tracker observe all symptoms, if any has changed.
    pub fn pass_to(&mut self, tracker: &mut Tracker, state: &State, now: Now) {
        if !std::mem::take(&mut self.is_changed) {
            return;
        }
        let mut present: Vec<Alert> = self.by_node.values().flatten().cloned().collect();
        if self.has_sites {
            self.sites.cover(&mut present, tracker, now.elapsed);
        }
        let keys: BTreeSet<Key> = present.iter().map(Alert::key).collect();
        let mut missing: BTreeMap<NodeKey, Vec<&Alert>> = BTreeMap::new();
        for (alert, was_present) in tracker.followed().filter(|(alert, _)| !keys.contains(&alert.key())) {
            if was_present && is_lost_under_0_2(alert, state, now) {
                present.push(self.with_silence(alert.clone()));
                self.is_changed = true;
            } else {
                missing.entry(key_of(&alert.node)).or_default().push(alert);
            }
        }
        let mut absences: BTreeMap<Key, Absence> = BTreeMap::new();
        for (node, alerts) in &missing {
            self.observer.with_health(node, |health| {
                let absence = health.absence();
                let newest = self.observer.node(node).map(newest_passing).unwrap_or_default();
                for alert in alerts {
                    let is_back = alert.phase == Phase::Lost
                        && state.history().loss(&alert.service).is_none()
                        && has_instance(state, &alert.service);
                    let absence = match absence(&alert.node, &alert.check) {
                        _ if is_back => Absence::Recovered,
                        _ if alert.is_of_site() && !self.has_sites => Absence::Removed,
                        _ if alert.is_of_site() => {
                            self.sites.absence(site::of_selector(&alert.check).unwrap_or_default())
                        }
                        Absence::Removed if newest.get(&*alert.service).is_some_and(|time| *time >= alert.since.0) => {
                            Absence::Recovered
                        }
                        absence => absence,
                    };
                    absences.insert(alert.key(), absence);
                }
            });
        }
        self.absent = missing.into_keys().collect();
        tracker.observe(present, now.unix, |alert| absences.get(&alert.key()).map_or(Absence::Recovered, |it| *it));
    }

    /// Returns what a new leader takes over from the history: the problems that go on, and those that have ended too late for
    /// the previous leader. `recorded` and `stored` are stored times: until when the history is complete, and when that leader
    /// last stored its alerts.
    pub fn earlier(&self, state: &State, recorded: StoredTime, stored: Option<StoredTime>, now: Now) -> Vec<Earlier> {
        let table = state.history();
        let timeline = table.timeline();
        let ended_after =
            stored.map_or(StoredTime::MAX, |stored| stored.max(timeline.recorded_before(recorded, HANDOVER)));
        let all_silences = Silences::new(table.stored_silences().to_vec());
        // The history may not have its gap for this election yet.
        let present = Some(table.now(now.unix)).filter(|now| now.distance(recorded) <= ELECTION).unwrap_or(recorded);
        let mut found = Vec::new();
        let lasted = |start: StoredTime, end: StoredTime, silenced_until: u64| {
            timeline.lasted(start..end).min(timeline.shown(end).since(UnixTime(silenced_until)))
        };
        for entry in table.lost_services().filter_map(|record| record.lost_instance()) {
            let alert = Alert::recorded(ProblemKind::Check, &entry.node, entry.as_ref(), timeline.shown(entry.start));
            let alert = at_its_site(alert, state);
            let silence =
                all_silences.until_of_removed(&entry.node, &alert.site, &entry.service, &entry.check, &entry.name);
            found.push(Earlier { alert, lasted: lasted(entry.start, present, silence), has_ended: false });
        }
        for record in table.records().filter(|record| record.scope != Scope::Service) {
            let entries = record.entries_after(ended_after);
            for entry in entries.filter(|it| it.what == EntryType::Problem && it.status != Severity::Maintenance) {
                let Some(kind) = ProblemKind::parse(entry.kind).filter(|kind| !QUIET.contains(kind)) else { continue };
                let node = state.node(&record.name).map_or(record.name.as_str(), |node| &node.node.node);
                let since = timeline.shown(entry.start);
                let alert = at_its_site(Alert::recorded(kind, node, entry, since), state);
                let id = if kind == ProblemKind::Check { entry.check } else { entry.kind };
                let silence = all_silences.until_of_removed(node, &alert.site, entry.service, id, entry.name);
                let end = if entry.is_open() { present } else { entry.end };
                let lasted = lasted(entry.start, end, silence);
                let is_it = |it: &&Alert| {
                    it.kind == kind && (kind != ProblemKind::Check || stored_id(&it.check) == entry.check)
                };
                found.push(match self.of_node(node).iter().find(is_it) {
                    Some(own) => {
                        Earlier { alert: Alert { check: own.check.clone(), ..alert }, lasted, has_ended: false }
                    }
                    None => Earlier { alert, lasted, has_ended: true },
                });
            }
        }
        found
    }

    fn of_node(&self, name: &str) -> &[Alert] {
        self.by_node.get(&key_of(name)).map_or(&[], Vec::as_slice)
    }

    /// Returns whether other silences apply than before.
    fn update_silences(&mut self, state: &State, now: UnixTime) -> bool {
        let stored = state.history().stored_silences();
        let count = stored.iter().filter(|silence| silence.until > now.0).count();
        if Arc::ptr_eq(stored, &self.stored_silences) && count == self.silences.all().len() {
            return false;
        }
        self.stored_silences = Arc::clone(stored);
        self.silences = Silences::new(state.history().silences(now.0));
        true
    }

    /// Returns the alerts of a node. For a board at a site, it also returns that site and the board's presence.
    fn alerts_of(&self, key: &NodeKey, state: &State, now: Now) -> (Vec<Alert>, Option<(String, Presence)>) {
        let alert = |symptom: &Symptom<'_>| {
            let Some(check) = symptom.check else { return Alert::new(symptom, now.unix) };
            if symptom.is_lost
                && let Some(loss) = state.history().loss(symptom.service)
            {
                return Alert {
                    phase: Phase::Lost,
                    ..Alert::new(symptom, state.history().timeline().shown(loss.start))
                };
            }
            let since = self.observer.status_since(key, check.id()).unwrap_or(now.unix);
            let phase = if self.observer.is_waiting(key, check.id()) { Phase::Waiting } else { Phase::Failing };
            Alert { phase, ..Alert::new(symptom, since) }
        };
        self.observer.with_health(key, |health| {
            let health = health.with_silences(self.silences.clone());
            let symptoms = health.symptoms();
            let reported = symptoms.iter().filter(|symptom| !symptom.is_planned() && !QUIET.contains(&symptom.kind));
            let board = health.boards_at_sites().next().map(|(_, site, presence)| (site_name(site), presence));
            (reported.map(alert).collect(), board)
        })
    }

    /// Marks the alert of a removed check if a silence covers it.
    fn with_silence(&self, alert: Alert) -> Alert {
        let until = self.silences.until_of_removed(&alert.node, &alert.site, &alert.service, &alert.check, &alert.name);
        Alert { is_silenced: until > 0, ..alert }
    }
}

/// Adds the site that the node of an alert from the history has now.
fn at_its_site(alert: Alert, state: &State) -> Alert {
    Alert { site: site_name(state.node(&alert.node).map_or("", NodeEntry::site)), ..alert }
}

/// Returns when the newest passing check of each service on a node was registered. Such a check has
/// replaced a removed one that failed before.
fn newest_passing(node: &NodeEntry) -> BTreeMap<&str, u64> {
    let mut newest = BTreeMap::new();
    for check in node.checks.iter().filter(|check| check.status() == PASSING && !check.service_id().is_empty()) {
        let time: &mut u64 = newest.entry(check.service_name()).or_default();
        *time = check.registered.max(*time);
    }
    newest
}

/// Whether a leader of 0.2.0 has reported this service as lost. It did not record the loss, so only the open alert knows it.
fn is_lost_under_0_2(alert: &Alert, state: &State, now: Now) -> bool {
    /// That leader has sent the alert at most this long before it recorded the removal.
    const SAME_REMOVAL: Duration = Duration::from_secs(10);
    if alert.phase != Phase::Lost || state.node(&alert.node).is_none() || has_instance(state, &alert.service) {
        return false;
    }
    let table = state.history();
    let Some(removed) = table.record(Scope::Service, &alert.service).and_then(|record| record.removed_since()) else {
        return false;
    };
    table.timeline().shown(removed) <= alert.changed + SAME_REMOVAL && now.unix < alert.changed + LOST_FOR
}

fn has_instance(state: &State, service: &str) -> bool {
    state.instances(service).1.next().is_some()
}

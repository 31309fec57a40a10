//! The cluster's symptoms, as alerts follow them. It has no clock and no I/O, and only reads the nodes that have changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use agent_base::{
    clock::{Elapsed, Now, UnixTime},
    model::{PASSING, Silence},
    site, watched,
};
use agent_health::{Absence, Finding, NodeKind, ProblemKind, Silences, Symptom, sites::Presence};
use agent_store::state::{NodeEntry, Nodes, State, history::Scope};

use super::{
    alert::{Alert, Key, Phase, site_name},
    sites::Sites,
    tracker::{Gone, Tracker},
};
use crate::{
    history::LOST_FOR,
    observer::{Extent, Moment, NodeKey, Observer, key_of, outline},
};

/// Problems without alerts. A message about a receiver that is down would only arrive after the end of that problem, each server
/// reports a lost leader itself, a board that has never joined may be in a drawer, a late one fails soon or recovers, and one
/// behind a NAT that forgets it still works. Watched hosts are unchecked after each start.
pub const QUIET: [ProblemKind; 6] = [
    ProblemKind::Delivery,
    ProblemKind::NoLeader,
    ProblemKind::NeverJoined,
    ProblemKind::Late,
    ProblemKind::Nat,
    ProblemKind::Unchecked,
];
/// After a restore, agents have this long to repeat that a check fails. The leader last asks them for that after 80 s.
const SYNC_AFTER_RESTORE: Duration = Duration::from_secs(90);

#[derive(Default)]
pub struct Symptoms {
    nodes: Nodes,
    observer: Observer,
    has_begun: bool,
    /// Until when the agents may still correct what a restore has brought back.
    sync_until: Option<Elapsed>,
    /// The watched hosts that only fail according to that restore. The tracker does not get their failures yet.
    awaited_hosts: BTreeSet<NodeKey>,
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
    /// Starts over after a restore. The `unconfirmed` failures of watched hosts wait for a result, unless `tracker` has them already.
    pub fn after_restore(mut unconfirmed: BTreeSet<NodeKey>, tracker: &Tracker) -> Self {
        for (alert, absence) in tracker.followed() {
            if absence.is_none() && alert.check == watched::CHECK {
                unconfirmed.remove(&key_of(&alert.node));
            }
        }
        Symptoms { awaited_hosts: unconfirmed, ..Symptoms::default() }
    }

    /// Ends the wait of each host that is no longer `unconfirmed`, and all waits after [`SYNC_AFTER_RESTORE`]. Returns whether
    /// any has ended.
    pub fn end_waits(&mut self, unconfirmed: impl FnOnce() -> BTreeSet<NodeKey>) -> bool {
        if self.awaited_hosts.is_empty() {
            return false;
        }
        let count = self.awaited_hosts.len();
        let unconfirmed = if self.sync_until.is_some() { unconfirmed() } else { BTreeSet::new() };
        self.awaited_hosts.retain(|host| unconfirmed.contains(host));
        let has_ended = self.awaited_hosts.len() < count;
        self.is_changed |= has_ended;
        has_ended
    }

    /// Takes the present state and findings. Returns whether other silences apply than before.
    pub fn update(&mut self, state: &State, findings: Vec<Finding>, now: Now) -> bool {
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        if is_first && state.restored_index() > 0 {
            self.sync_until = Some(now.elapsed + SYNC_AFTER_RESTORE);
        }
        self.is_changed |= self.sync_until.take_if(|until| *until <= now.elapsed).is_some();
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
        let mut changed: BTreeSet<NodeKey> = self.observer.take_changed().into_keys().collect();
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
        let mut present: Vec<Alert> = self.present().cloned().collect();
        if self.has_sites {
            self.sites.cover(&mut present, tracker, now.elapsed);
        }
        let keys: BTreeSet<Key> = present.iter().map(Alert::key).collect();
        let mut missing: BTreeMap<NodeKey, Vec<(&Alert, Option<Absence>)>> = BTreeMap::new();
        for (alert, absence) in tracker.followed().filter(|(alert, _)| !keys.contains(&alert.key())) {
            if absence.is_none() && is_lost_under_0_2(alert, state, now) {
                present.push(self.with_silence(alert.clone()));
                self.is_changed = true;
            } else {
                missing.entry(key_of(&alert.node)).or_default().push((alert, absence));
            }
        }
        let mut gone: BTreeMap<Key, Gone> = BTreeMap::new();
        for (node, alerts) in &missing {
            gone.extend(self.gone_from(node, alerts, state));
        }
        self.absent = missing.into_keys().collect();
        tracker
            .observe(present, now.unix, |alert| gone.get(&alert.key()).copied().unwrap_or(Absence::Recovered.into()));
    }

    /// The symptoms that are there.
    pub fn present(&self) -> impl Iterator<Item = &Alert> {
        self.by_node.values().flatten().filter(|alert| !self.is_awaited(alert))
    }

    fn is_awaited(&self, alert: &Alert) -> bool {
        alert.check == watched::CHECK && self.awaited_hosts.contains(&key_of(&alert.node))
    }

    /// Says why the symptoms of some alerts of one node are not there. Each alert comes with the reason until now.
    fn gone_from(&self, key: &NodeKey, alerts: &[(&Alert, Option<Absence>)], state: &State) -> Vec<(Key, Gone)> {
        let node = self.observer.node(key);
        let newest = node.map(newest_passing).unwrap_or_default();
        let awaits_sync = match node.map(|node| NodeKind::of(&outline(node))) {
            None | Some(NodeKind::External) => false,
            Some(NodeKind::Watched) => {
                self.observer.findings_of(key).iter().any(|it| it.kind == ProblemKind::Unchecked)
            }
            Some(_) => self.sync_until.is_some(),
        };
        self.observer.with_health(key, &Extent::WHOLE, |health| {
            let by_catalog = health.absence();
            let absence = |alert: &Alert, former: Option<Absence>| {
                if alert.is_of_site() {
                    let site = site::of_selector(&alert.check).unwrap_or_default();
                    return if self.has_sites { self.sites.absence(site) } else { Absence::Removed };
                }
                if self.is_awaited(alert) {
                    return if former == Some(Absence::Recovered) { Absence::Recovered } else { Absence::Unknown };
                }
                if awaits_sync && former != Some(Absence::Recovered) && is_rolled_back(alert, state) {
                    return Absence::Unknown;
                }
                if is_found_again(alert, state) {
                    return Absence::Recovered;
                }
                let is_replaced = newest.get(&*alert.service).is_some_and(|time| UnixTime(*time) >= alert.since);
                match by_catalog(&alert.node, &alert.check) {
                    Absence::Removed if is_replaced => Absence::Recovered,
                    absence => absence,
                }
            };
            let gone = |&(alert, former): &(&Alert, Option<Absence>)| {
                let since = alert.catalog_check().and_then(|id| self.observer.status_since(key, id));
                (alert.key(), Gone { absence: absence(alert, former), since })
            };
            alerts.iter().map(gone).collect()
        })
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
            // A restored check has no date.
            let since = self.observer.status_since(key, check.id());
            let phase = if self.observer.is_waiting(key, check.id()) { Phase::Waiting } else { Phase::Failing };
            Alert { phase, is_untimed: since.is_none(), ..Alert::new(symptom, since.unwrap_or(now.unix)) }
        };
        self.observer.with_health(key, &Extent::WHOLE, |health| {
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

/// Whether the check of an alert only passes because a restore has brought back its status from before the failure.
fn is_rolled_back(alert: &Alert, state: &State) -> bool {
    let (Some(node), Some(id)) = (state.node(&alert.node), alert.catalog_check()) else { return false };
    let is_restored = node.checks.get(id).is_some_and(|check| check.modify_index < state.restored_index());
    is_restored && UnixTime(node.status_since(id)) < alert.since
}

/// Whether an alert is about a lost service that works again, on any node.
fn is_found_again(alert: &Alert, state: &State) -> bool {
    if alert.phase != Phase::Lost || state.history().loss(&alert.service).is_some() {
        return false;
    }
    // An instance that a restore has brought back proves nothing.
    state.instances(&alert.service).1.any(|(_, instance)| instance.modify_index > state.restored_index())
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

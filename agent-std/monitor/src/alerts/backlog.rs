//! The difference between the cluster's open alerts and what the receiver has confirmed.
//!
//! Each alert has at most one beginning and one end here, however long the receiver is away. A change stays until the
//! receiver confirms it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use agent_base::clock::{Now, UnixTime};

use super::{
    alert::{Alert, Key, Level, Phase, Status, Topic},
    record::Batch,
};

/// Maximum number of ends that wait: as many as there can be open alerts.
pub const MAX_ENDS: usize = 2 * super::tracker::MAX_WARNINGS + 1;
/// Alertmanager gets an end again for this long, as it does from Prometheus.
pub const REPEAT_ENDS: Duration = Duration::from_secs(15 * 60);

/// What tells changes apart.
pub type Id = (Status, Key);

/// A beginning or an end.
pub struct Change {
    pub status: Status,
    pub alert: Alert,
    /// The receiver has confirmed it before. It is not stored.
    pub is_repeat: bool,
    /// How often it was refused when it was sent in place of another one.
    pub probes: u32,
}

impl Change {
    pub fn id(&self) -> Id {
        (self.status, self.alert.key())
    }

    pub fn topic(&self) -> Topic {
        Topic::of(self.status, &self.alert)
    }

    /// Lower values are sent first.
    fn rank(&self) -> impl Ord {
        (self.is_repeat, !self.alert.is_critical(), self.status, self.alert.is_missed())
    }
}

#[derive(Default)]
pub struct Backlog {
    changes: BTreeMap<Id, Change>,
    /// The ends that were confirmed within [`REPEAT_ENDS`].
    recent: BTreeMap<Key, Alert>,
    /// See [`Backlog::shorten_repeats`].
    refused: BTreeSet<Key>,
    /// The changes that were refused, and are offered again now and then. They are not stored.
    set_aside: BTreeMap<Key, (Status, Alert)>,
    /// The beginnings that wait for others of the same outage. They are stored, but not sent yet.
    pub held: BTreeSet<Key>,
    /// Number of changes that were given up, and that no message has counted yet.
    pub skipped: u64,
    /// Since when the receiver may have open alerts that are unknown here.
    pub reset: Option<UnixTime>,
    /// Whether it differs from what is stored, by more than confirmations.
    pub is_changed: bool,
    /// Whether what is stored has changes that the receiver has confirmed since.
    pub has_confirmed: bool,
}

impl Backlog {
    /// Adds stored changes.
    pub fn load(&mut self, queue: Vec<Batch>) {
        for Batch { status, time, alerts, dropped, .. } in queue {
            // Earlier releases only store the time of the batch.
            let dated = |alert: Alert| Alert {
                changed: if alert.changed == UnixTime::ZERO { time } else { alert.changed },
                ..alert
            };
            self.add(status, alerts.into_iter().map(dated), time);
            self.skipped += dropped;
            self.reset = self.reset.or((dropped > 0).then_some(time));
        }
    }

    /// Adds beginnings or ends.
    pub fn add(&mut self, status: Status, alerts: impl IntoIterator<Item = Alert>, now: UnixTime) {
        for alert in alerts {
            self.recent.remove(&alert.key());
            self.set_aside.remove(&alert.key());
            let alert = if status == Status::Firing { self.begin(alert) } else { self.end(alert) };
            self.changes.insert((status, alert.key()), Change { status, alert, is_repeat: false, probes: 0 });
            self.is_changed = true;
        }
        let ends = self.sorted().filter(|change| change.status == Status::Resolved && !change.is_repeat);
        let mut ends: Vec<&Change> = ends.collect();
        ends.sort_by_key(|change| (change.alert.is_missed(), !change.alert.is_critical()));
        for id in ends.iter().skip(MAX_ENDS).map(|change| change.id()).collect::<Vec<_>>() {
            self.skip(&id);
            // Even a missed beginning may have arrived, if only its confirmation was lost.
            self.reset = Some(now);
        }
    }

    /// Lets the next beginning of this alert wait for others, unless it replaces an unsent one, which has already waited.
    pub fn hold(&mut self, key: Key) {
        if self.changes.get(&(Status::Firing, key.clone())).is_none_or(|change| change.is_repeat) {
            self.held.insert(key);
        }
    }

    /// Takes the change that `alert` replaces, if the receiver has not confirmed that.
    fn take(&mut self, status: Status, alert: &Alert) -> Option<Alert> {
        self.changes.remove(&(status, alert.key())).filter(|change| !change.is_repeat).map(|change| change.alert)
    }

    /// A beginning replaces the end before it, unless that would hide a critical problem behind a warning.
    fn begin(&mut self, mut alert: Alert) -> Alert {
        let end = self.changes.get(&(Status::Resolved, alert.key()));
        if alert.is_critical() || end.is_some_and(|end| end.is_repeat || !end.alert.is_critical()) {
            let replaced = [Status::Resolved, Status::Firing].map(|status| self.take(status, &alert));
            if alert.is_critical() && replaced.iter().flatten().any(|it| it.level != Level::Critical) {
                alert.level = Level::Escalated;
            }
        }
        alert
    }

    fn end(&mut self, mut alert: Alert) -> Alert {
        if let Some(beginning) = self.take(Status::Firing, &alert) {
            alert =
                Alert { phase: Phase::Missed(alert.end().unwrap_or_default()), changed: alert.changed, ..beginning };
        }
        match self.take(Status::Resolved, &alert) {
            Some(earlier) if earlier.is_critical() => {
                Alert { level: Level::Escalated, changed: alert.changed, ..earlier }
            }
            _ => alert,
        }
    }

    /// Adds the open alerts and the recent ends once more, behind everything else. Returns false, and adds nothing, while the
    /// previous round is not over: its last alerts would never get their turn.
    pub fn repeat<'a>(&mut self, open: impl Iterator<Item = &'a Alert>) -> bool {
        if self.changes.values().any(|change| change.is_repeat) {
            return false;
        }
        let ends = self.recent.values().map(|alert| (Status::Resolved, alert.ended()));
        let mut refused = std::mem::take(&mut self.refused);
        for (status, alert) in open.map(|alert| (Status::Firing, alert.clone())).chain(ends) {
            let is_refused = refused.take(&alert.key()).is_some_and(|key| self.refused.insert(key));
            let alert = if is_refused { alert.short() } else { alert };
            self.changes.entry((status, alert.key())).or_insert(Change { status, alert, is_repeat: true, probes: 0 });
        }
        true
    }

    /// The receiver has only accepted the short form of this alert. Its repeats have that form from the start.
    pub fn shorten_repeats(&mut self, key: Key) {
        if self.refused.len() < MAX_ENDS {
            self.refused.insert(key);
        }
    }

    /// Adds the refused changes once more, behind everything else.
    pub fn retry_refused(&mut self) {
        for (key, (status, alert)) in self.set_aside.clone() {
            self.changes.entry((status, key)).or_insert(Change { status, alert, is_repeat: true, probes: 0 });
        }
    }

    /// Forgets the ends that need no repeat any more.
    pub fn expire(&mut self, now: Now) {
        self.recent.retain(|_, alert| now.unix.distance(alert.changed) < REPEAT_ENDS);
    }

    /// Removes the changes that the receiver has confirmed. Those that were replaced in the meantime stay.
    pub fn confirm(&mut self, status: Status, alerts: &[Alert]) {
        for alert in alerts {
            let id = (status, alert.key());
            if self.changes.get(&id).is_some_and(|change| change.alert.changed == alert.changed) {
                self.has_confirmed |= self.take(status, alert).is_some();
                self.set_aside.remove(&id.1);
                let has_returned = self.changes.contains_key(&(Status::Firing, alert.key()));
                if status == Status::Resolved && !has_returned && self.recent.len() < MAX_ENDS {
                    self.recent.insert(alert.key(), alert.clone());
                }
            } else if let Some(end) = self.changes.get_mut(&(Status::Resolved, id.1))
                && (status, alert.since, alert.is_critical())
                    == (Status::Firing, end.alert.since, end.alert.is_critical())
            {
                // It has ended while its beginning was under way.
                end.alert = end.alert.ended();
                self.is_changed = true;
            }
        }
    }

    /// Drops all changes and repeats of an alert, which do not count as skipped.
    pub fn forget(&mut self, key: &Key) {
        for status in [Status::Resolved, Status::Firing] {
            self.is_changed |= self.changes.remove(&(status, key.clone())).is_some_and(|change| !change.is_repeat);
        }
        self.recent.remove(key);
        self.set_aside.remove(key);
    }

    /// Gives a change up.
    pub fn skip(&mut self, id: &Id) {
        if self.changes.remove(id).is_some_and(|change| !change.is_repeat) {
            self.skipped += 1;
            self.is_changed = true;
        }
    }

    /// Skips a change that the receiver has refused, but keeps it for [`Backlog::retry_refused`].
    pub fn refuse(&mut self, id: &Id) {
        // An end that is followed by a beginning must not arrive after that.
        let is_last = id.0 == Status::Firing || !self.changes.contains_key(&(Status::Firing, id.1.clone()));
        if let Some(change) = self.changes.get(id).filter(|_| is_last && self.set_aside.len() < MAX_ENDS) {
            self.set_aside.insert(id.1.clone(), (change.status, change.alert.clone()));
        }
        self.skip(id);
    }

    pub fn get(&self, id: &Id) -> Option<&Change> {
        self.changes.get(id)
    }

    /// Counts a refused probe, see [`Change::probes`].
    pub fn count_probe(&mut self, id: &Id) {
        self.changes.get_mut(id).into_iter().for_each(|change| change.probes += 1);
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the changes that may be sent now, the most urgent first. A beginning waits for the end before it, and
    /// while it is held.
    pub fn sorted(&self) -> impl Iterator<Item = &Change> {
        let waits = |change: &Change| {
            let is_behind = |key: Key| self.held.contains(&key) || self.changes.contains_key(&(Status::Resolved, key));
            change.status == Status::Firing && is_behind(change.alert.key())
        };
        let mut all: Vec<&Change> = self.changes.values().filter(|change| !waits(change)).collect();
        all.sort_by_key(|change| change.rank());
        all.into_iter()
    }

    /// Returns the beginnings or ends that must be stored, the most urgent first.
    pub fn unconfirmed(&self, status: Status) -> Vec<Alert> {
        let mut all: Vec<&Change> = self.changes.values().filter(|it| it.status == status && !it.is_repeat).collect();
        all.sort_by_key(|change| change.rank());
        all.into_iter().map(|change| change.alert.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Status::{Firing, Resolved},
        *,
    };

    fn alert(node: impl ToString, is_critical: bool) -> Alert {
        let level = if is_critical { Level::Critical } else { Level::Warning };
        Alert { node: node.to_string(), level, ..Alert::default() }
    }

    /// Returns the topic, the severity and the escalation of all that is sent after these changes of one alert.
    fn after(changes: &[(Status, bool)]) -> Vec<(Topic, bool, bool)> {
        let (mut backlog, mut sent) = (Backlog::default(), Vec::new());
        changes.iter().for_each(|(status, is_critical)| backlog.add(*status, [alert("a", *is_critical)], UnixTime(0)));
        loop {
            let Some((status, alert)) = backlog.sorted().next().map(|it| (it.status, it.alert.clone())) else {
                return sent;
            };
            sent.push((Topic::of(status, &alert), alert.is_critical(), alert.level == Level::Escalated));
            backlog.confirm(status, &[alert]);
        }
    }

    #[test]
    fn an_unsent_beginning_does_not_wait_again_when_it_is_replaced() {
        let mut backlog = Backlog::default();
        backlog.add(Firing, [alert("unsent", true)], UnixTime(0));
        for alert in [alert("unsent", true), alert("new", true)] {
            backlog.hold(alert.key());
            backlog.add(Firing, [alert], UnixTime(0));
        }
        assert_eq!(Vec::from_iter(backlog.sorted().map(|change| &change.alert.node)), ["unsent"]);
    }

    #[test]
    fn the_changes_of_one_alert_are_merged_without_losing_a_critical_one() {
        assert_eq!(after(&[(Firing, true), (Resolved, true)].repeat(9)), [(Topic::Missed, true, false)]);
        assert_eq!(after(&[(Resolved, false), (Firing, true)]), [(Topic::Firing, true, true)]);
        let changes = [(Firing, true), (Resolved, true), (Firing, false), (Resolved, false)];
        assert_eq!(after(&changes[..3]), [(Topic::Missed, true, false), (Topic::Firing, false, false)]);
        assert_eq!(after(&changes), [(Topic::Missed, true, true)]);
    }

    #[test]
    fn an_alert_that_ends_while_its_beginning_is_under_way_is_not_missed() {
        let mut backlog = Backlog::default();
        backlog.add(Firing, [alert("a", true)], UnixTime(0));
        backlog.add(Resolved, [alert("a", true)], UnixTime(0));
        backlog.confirm(Firing, &[alert("a", true)]);
        assert_eq!(backlog.sorted().map(Change::topic).collect::<Vec<_>>(), [Topic::Recovered]);
    }

    #[test]
    fn a_refused_change_is_retried_until_it_is_confirmed_or_out_of_date() {
        let mut backlog = Backlog::default();
        for (status, node) in [(Firing, "a"), (Resolved, "b"), (Resolved, "c")] {
            backlog.add(status, [alert(node, true)], UnixTime(0));
            backlog.refuse(&(status, alert(node, true).key()));
        }
        assert_eq!((backlog.is_empty(), backlog.skipped), (true, 3));
        backlog.add(Firing, [alert("c", true)], UnixTime(0));
        backlog.confirm(Firing, &[alert("c", true)]);
        backlog.retry_refused();
        let retried: Vec<_> = backlog.sorted().map(|it| (it.status, it.alert.clone())).collect();
        assert_eq!(retried, [(Firing, alert("a", true)), (Resolved, alert("b", true))]);
        retried.into_iter().for_each(|(status, alert)| backlog.confirm(status, &[alert]));
        backlog.retry_refused();
        assert!(backlog.is_empty());
    }

    #[test]
    fn an_overflow_drops_missed_warnings_first_and_asks_for_a_reset() {
        let mut backlog = Backlog::default();
        backlog.add(Resolved, [alert("door", false)], UnixTime(1));
        for status in [Firing, Resolved] {
            backlog.add(status, (0..MAX_ENDS + 5).map(|n| alert(n, n == 999)), UnixTime(2));
        }
        assert_eq!((backlog.skipped, backlog.reset, backlog.sorted().count()), (6, Some(UnixTime(2)), MAX_ENDS));
        assert_eq!(backlog.sorted().take(2).map(|it| it.alert.node.as_str()).collect::<Vec<_>>(), ["999", "door"]);
    }
}

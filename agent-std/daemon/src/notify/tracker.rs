//! Decides when the beginning and the end of a symptom are reported. It has no clock and no I/O.
//!
//! All times derive from the setting `after`:
//!
//! - A symptom is due when it has lasted that long. Time without it counts against that by half, so a check that fails
//!   more than a third of the time is reported, too.
//! - Its end is due after a third of `after`. That time grows if the symptom returns, see [`Entry::hold`].
//! - A message waits while more symptoms of the same kind are about to be due, so that one outage is one message.
//!
//! A silenced symptom is not reported. If its alert is open already, that stays open, and is sent again after the silence.
//!
//! Alerts follow services: a failing check continues the entry of a removed one with the same node and service, and a
//! service whose last instance was removed while it failed is still a symptom.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use agent_health::{Absence, ProblemKind};

use super::alert::{Alert, Key, Now, Status};

/// A new warning is followed while there are fewer alerts than this, and a critical problem up to twice as many. One more
/// alert stands for all others.
pub(super) const MAX_WARNINGS: usize = 2000;
/// `deregister_critical_service_after` is at least a minute, of which the catalog may have seen a little less. A service
/// that was critical for a shorter time was deregistered on purpose.
const DEREGISTERED_AFTER: Duration = Duration::from_secs(45);
/// The alert of a service without instances ends after this time, because nothing else would end it.
const EXTINCT_FOR: Duration = Duration::from_secs(24 * 3600);
/// A longer time between two steps does not count, because nothing was observed in it.
const LONGEST_STEP: Duration = Duration::from_secs(5);
/// A new leader observes an old symptom for this long before it reports it.
const CONFIRMATION: Duration = Duration::from_secs(3);
/// A symptom that returns within this multiple of `after` is flapping.
const MEMORY: u32 = 20;
/// From this number of due symptoms on, a message waits for all that have begun. Gossip finds failed members one by one.
const WAVE: usize = 3;
/// A message waits for other symptoms for at most this multiple of `after`.
const LONGEST_WAIT: u32 = 4;

#[derive(Default)]
pub(super) struct Tracker {
    entries: BTreeMap<Key, Entry>,
    last_step: Option<Duration>,
    /// Since when a message about beginnings waits, and one about ends.
    waiting: [Option<Duration>; 2],
}

#[derive(Default)]
struct Entry {
    /// What was last observed. Its check differs from the entry's key if the service has a new instance.
    alert: Alert,
    /// `None` while the symptom is there.
    absence: Option<Absence>,
    /// For how long it had lasted when it was first observed. The next step adds that to `lasted`.
    age: Option<Duration>,
    lasted: Duration,
    critical_for: Duration,
    absent_for: Duration,
    /// For how long its service has had no instance.
    extinct_for: Duration,
    /// It has lasted long enough, and is reported even if it ends while its message waits.
    is_due: bool,
    /// What the receiver knows. `None` if it is not open.
    reported: Option<Alert>,
    /// How often it has ended within [`MEMORY`].
    ends: u8,
}

impl Entry {
    /// How long it must be gone until its end is reported.
    fn hold(&self, after: Duration) -> Duration {
        match self.ends {
            0 => after / 3,
            1 => after * 2,
            _ => after * MEMORY,
        }
    }

    fn pass(&mut self, time: Duration, after: Duration) {
        if let Some(age) = self.age.take() {
            self.lasted = age.min(after.saturating_sub(CONFIRMATION));
            return;
        }
        if self.absence.is_none() && self.alert.is_removed {
            self.extinct_for += time;
            self.absence = (self.extinct_for > EXTINCT_FOR).then_some(Absence::Removed);
        }
        match self.absence {
            None if self.alert.is_silenced => {
                (self.critical_for, self.absent_for, self.is_due) = (Duration::ZERO, Duration::ZERO, false);
            }
            None => {
                self.lasted = (self.lasted + time).min(after);
                self.critical_for = if self.alert.is_critical { self.critical_for + time } else { Duration::ZERO };
                self.absent_for = Duration::ZERO;
                self.is_due |= match &self.reported {
                    None => self.lasted >= after,
                    Some(reported) if reported.is_silenced => true,
                    Some(reported) if self.alert.is_removed && !reported.is_removed => true,
                    Some(reported) => {
                        (!reported.is_critical || self.alert.hidden > reported.hidden) && self.critical_for >= after
                    }
                };
            }
            Some(Absence::Unknown) => {
                (self.lasted, self.critical_for, self.is_due) = (Duration::ZERO, Duration::ZERO, false);
                self.absent_for = if self.reported.is_some() { Duration::ZERO } else { self.absent_for + time };
            }
            Some(Absence::Recovered | Absence::Removed) => {
                (self.lasted, self.critical_for) = (self.lasted.saturating_sub(time / 2), Duration::ZERO);
                self.absent_for += time;
            }
        }
    }

    /// The time until a message with this status is due. `None` if none is to be expected.
    fn due_in(&self, status: Status, after: Duration) -> Option<Duration> {
        match (status, self.absence, &self.reported) {
            (Status::Firing, ..) if self.is_due => Some(Duration::ZERO),
            (Status::Firing, None, None) => Some(after.saturating_sub(self.lasted).max(Duration::from_millis(1))),
            (Status::Resolved, Some(Absence::Recovered | Absence::Removed), Some(_)) if !self.is_due => {
                Some(self.hold(after).saturating_sub(self.absent_for))
            }
            _ => None,
        }
    }

    fn report(&mut self, status: Status, changed: u64) -> Option<Alert> {
        if status == Status::Firing {
            let mut alert = Alert { is_flapping: self.ends > 1, changed, ..self.alert.clone() };
            if let Some(reported) = self.reported.take() {
                // It was critical for long enough, even if it is a warning again by now.
                alert.is_critical |= reported.is_critical || !reported.is_silenced;
                alert.was_warning = alert.is_critical && (reported.was_warning || !reported.is_critical);
                (alert.check, alert.service, alert.outage) = (reported.check, reported.service, reported.outage);
            }
            (self.is_due, self.critical_for) = (false, Duration::ZERO);
            self.reported = Some(alert);
            return self.reported.clone();
        }
        let ended = changed.saturating_sub(self.absent_for.as_millis() as u64);
        (self.lasted, self.absent_for, self.ends) = (Duration::ZERO, Duration::ZERO, self.ends.saturating_add(1));
        let is_removed = self.absence == Some(Absence::Removed);
        let alert = self.reported.take()?;
        let lasted = ended.saturating_sub(alert.since).div_ceil(1000);
        Some(Alert { is_removed, is_flapping: false, is_silenced: false, lasted, changed, ..alert })
    }

    /// Its symptom is there.
    fn see(&mut self, alert: Alert) {
        let goes_on = self.reported.is_some() || !self.lasted.is_zero();
        let since = if goes_on { self.alert.since } else { alert.since };
        if let Some(reported) = &mut self.reported {
            reported.output.clone_from(&alert.output);
            reported.is_silenced |= alert.is_silenced;
            reported.hidden = reported.hidden.min(alert.hidden);
        }
        if !alert.is_removed {
            self.extinct_for = Duration::ZERO;
        }
        (self.alert, self.absence) = (Alert { since, ..alert }, None);
    }

    /// Its symptom is not there. `is_extinct`: its service has no instance.
    fn miss(&mut self, absence: Absence, is_extinct: bool, unix_millis: u64) {
        let lasted = Duration::from_millis(unix_millis.saturating_sub(self.alert.since));
        let has_failed_last = self.absence.is_none() && self.alert.is_critical;
        if absence == Absence::Removed && is_extinct && has_failed_last && lasted >= DEREGISTERED_AFTER {
            let output = "the service has no instance left: the last one was deregistered while it failed".to_owned();
            return self.see(Alert { is_removed: true, output, ..self.alert.clone() });
        }
        let is_back = self.absence.is_none() && self.alert.is_removed && !is_extinct;
        let has_recovered = is_back || self.absence == Some(Absence::Recovered);
        self.absence = Some(if absence == Absence::Removed && has_recovered { Absence::Recovered } else { absence });
    }
}

impl Tracker {
    /// Continues with the alerts that were open.
    pub fn new(open: Vec<Alert>) -> Self {
        let mut tracker = Tracker::default();
        tracker.adopt(open);
        tracker
    }

    /// Takes more alerts as open. [`Tracker::observe`] must follow.
    pub fn adopt(&mut self, open: impl IntoIterator<Item = Alert>) {
        for alert in open {
            let entry = self.entries.entry(alert.key()).or_default();
            if entry.reported.is_none() {
                let ends = if alert.is_flapping { 2 } else { 0 };
                *entry = Entry { reported: Some(alert.clone()), alert, ends, ..Entry::default() };
            }
        }
    }

    /// Returns the alerts whose beginning was reported, and whose end was not.
    pub fn open(&self) -> impl Iterator<Item = &Alert> {
        self.entries.values().filter_map(|entry| entry.reported.as_ref())
    }

    /// Takes all symptoms that exist now. For an earlier one, `absence` says why it is not there, and `is_extinct` whether
    /// its node is still in the catalog while its service has no instance anywhere.
    pub fn observe(
        &mut self,
        present: Vec<Alert>,
        unix_millis: u64,
        absence: impl Fn(&Alert) -> Absence,
        is_extinct: impl Fn(&Alert) -> bool,
    ) {
        let is_first = self.last_step.is_none();
        let mut present: BTreeMap<Key, Alert> = present.into_iter().map(|alert| (alert.key(), alert)).collect();
        self.follow_services(&mut present, &absence);
        present.retain(|key, alert| {
            let is_quiet = alert.is_silenced && self.entries.get(key).is_none_or(|entry| entry.reported.is_none());
            if is_quiet {
                self.entries.remove(key);
            }
            !is_quiet
        });
        self.limit(&mut present, unix_millis);
        let failing: BTreeSet<&str> = present.values().map(|alert| alert.service.as_str()).collect();
        for (_, entry) in self.entries.iter_mut().filter(|(key, _)| !present.contains_key(key)) {
            if is_first && entry.alert.is_removed {
                entry.extinct_for = Duration::from_millis(unix_millis.saturating_sub(entry.alert.changed));
            }
            // An instance that fails on another node is no recovery.
            let still_fails = entry.alert.is_removed && failing.contains(entry.alert.service.as_str());
            entry.miss(absence(&entry.alert), still_fails || is_extinct(&entry.alert), unix_millis);
        }
        for (key, alert) in present {
            // The time under the previous leader counts, too.
            let age = Duration::from_millis(if is_first { unix_millis.saturating_sub(alert.since) } else { 0 });
            self.entries.entry(key).or_insert_with(|| Entry { age: Some(age), ..Entry::default() }).see(alert);
        }
    }

    /// Lets new failing checks continue the entries of removed ones. An open alert keeps its key, because the receiver
    /// knows it by that.
    fn follow_services(&mut self, present: &mut BTreeMap<Key, Alert>, absence: impl Fn(&Alert) -> Absence) {
        let mut heirs: BTreeMap<(String, String), Vec<Key>> = BTreeMap::new();
        let is_new = |key: &Key| self.entries.get(key).is_none_or(|entry| entry.reported.is_none() && !entry.is_due);
        for (key, alert) in present.iter().filter(|(key, alert)| !alert.service.is_empty() && is_new(key)) {
            heirs.entry((alert.node.clone(), alert.service.clone())).or_default().push(key.clone());
        }
        let is_orphan = |(key, entry): &(&Key, &Entry)| {
            !present.contains_key(key)
                && (entry.reported.is_some() || entry.absence.is_none() || !entry.lasted.is_zero())
                && (present.contains_key(&entry.alert.key()) || absence(&entry.alert) == Absence::Removed)
        };
        let mut orphans: Vec<_> = self.entries.iter().filter(is_orphan).collect();
        orphans.sort_by_key(|(_, entry)| entry.reported.is_none());
        let pairs = orphans.into_iter().filter_map(|(key, entry)| {
            let heirs = heirs.get_mut(&(entry.alert.node.clone(), entry.alert.service.clone()))?;
            Some((key.clone(), heirs.pop()?, entry.reported.is_some(), entry.lasted))
        });
        for (key, heir, is_open, lasted) in pairs.collect::<Vec<_>>() {
            if is_open {
                self.entries.remove(&heir);
                let alert = present.remove(&heir);
                present.extend(alert.map(|alert| (key, alert)));
            } else if let Some(entry) = self.entries.remove(&key)
                && self.entries.get(&heir).is_none_or(|own| own.lasted < lasted)
            {
                self.entries.insert(heir, entry);
            }
        }
    }

    /// Replaces the symptoms above the limits by one that counts them. Open alerts always stay.
    fn limit(&self, present: &mut BTreeMap<Key, Alert>, unix_millis: u64) {
        let is_open = |key: &Key| self.entries.get(key).is_some_and(|entry| entry.reported.is_some());
        let mut rest = Alert { kind: ProblemKind::Alerts, since: unix_millis, ..Alert::default() };
        let (mut count, all) = (self.open().count() - usize::from(is_open(&rest.key())), present.len());
        for (is_critical, limit) in [(true, 2 * MAX_WARNINGS), (false, MAX_WARNINGS)] {
            present.retain(|key, alert| {
                let is_new = alert.is_critical == is_critical && !is_open(key);
                let is_hidden = is_new && count >= limit;
                count += usize::from(is_new && !is_hidden);
                rest.hidden += usize::from(is_hidden && is_critical);
                !is_hidden
            });
        }
        if present.len() < all {
            let (more, critical) = (all - present.len(), rest.hidden);
            rest.name = "too many problems".to_owned();
            rest.output = format!("{more} more checks or nodes fail, {critical} of them critical: see `lictor status`");
            rest.is_critical = critical > 0;
            present.insert(rest.key(), rest);
        }
    }

    /// Lets the time pass until `now`, and returns the ends and the beginnings that are due.
    pub fn advance(&mut self, now: Now, after: Duration) -> Vec<(Status, Vec<Alert>)> {
        let time = self.last_step.replace(now.elapsed).map_or(Duration::ZERO, |last| now.elapsed.saturating_sub(last));
        self.entries.retain(|_, entry| {
            entry.pass(time.min(LONGEST_STEP), after);
            let is_remembered = entry.absent_for < if entry.ends > 0 { after * MEMORY } else { after };
            entry.absence.is_none()
                || entry.reported.is_some()
                || entry.is_due
                || !entry.lasted.is_zero()
                || is_remembered
        });
        let statuses = [Status::Resolved, Status::Firing].into_iter();
        statuses.filter_map(|status| Some((status, self.message(status, now, after)?))).collect()
    }

    fn message(&mut self, status: Status, now: Now, after: Duration) -> Option<Vec<Alert>> {
        let coming = || self.entries.values().filter_map(|it| Some((it.alert.kind, it.due_in(status, after)?)));
        let mut due: BTreeMap<ProblemKind, usize> = BTreeMap::new();
        coming().filter(|(_, time)| time.is_zero()).for_each(|(kind, _)| *due.entry(kind).or_default() += 1);
        let is_near = |(kind, time): (ProblemKind, Duration)| match due.get(&kind) {
            None => false,
            Some(count) => !time.is_zero() && time <= if *count < WAVE { after / 3 } else { after },
        };
        let must_wait = coming().any(is_near);
        let waiting = &mut self.waiting[usize::from(status == Status::Resolved)];
        if must_wait && now.elapsed < *waiting.get_or_insert(now.elapsed) + after * LONGEST_WAIT {
            return None;
        }
        *waiting = None;
        let entries = self.entries.values_mut().filter(|entry| entry.due_in(status, after) == Some(Duration::ZERO));
        let alerts: Vec<Alert> = entries.filter_map(|entry| entry.report(status, now.unix_millis)).collect();
        (!alerts.is_empty()).then_some(alerts)
    }
}

#[cfg(test)]
mod tests;

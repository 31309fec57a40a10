//! Decides when the beginning and the end of a symptom are reported. It has no clock and no I/O.
//!
//! All times derive from the setting `after`:
//!
//! - A symptom is due when it has lasted that long. Time without it counts against that by half, so a check that fails
//!   more than a third of the time is reported, too.
//! - Its end is due after a third of `after`. That time grows if the symptom returns, see [`Entry::hold`].
//! - A message waits while more symptoms of the same kind are about to be due, so that one outage is one message. A beginning
//!   is handed out at once all the same, so that it is stored while it waits.
//!
//! A silenced symptom is not reported. If its alert is open already, that stays open, and is sent again after the silence.
//!
//! Alerts follow services: a failing check continues the entry of a removed one with the same node and service.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use agent_base::clock::{Elapsed, Now, UnixTime};
use agent_health::{Absence, ProblemKind};

use super::alert::{Alert, End, EndCause, Key, Level, Phase, Status};
use crate::observer::FIRST_RESULT;

/// A new warning is followed while there are fewer alerts than this, and a critical problem up to twice as many. One more
/// alert stands for all others.
pub const MAX_WARNINGS: usize = 2000;
/// A longer time between two steps does not count, because nothing was observed in it.
const LONGEST_STEP: Duration = Duration::from_secs(5);
/// An end names no longer duration than this, unless this leader has measured it. One of the clocks was wrong.
const MAX_LASTED: Duration = Duration::from_secs(364 * 24 * 3600);
/// A symptom that returns within this multiple of `after` is flapping.
const MEMORY: u32 = 20;
/// From this number of due symptoms on, a message waits for all that have begun. Gossip finds failed members one by one.
const WAVE: usize = 3;
/// A message waits for other symptoms for at most this multiple of `after`.
const LONGEST_WAIT: u32 = 4;

#[derive(Default)]
pub struct Tracker {
    entries: BTreeMap<Key, Entry>,
    last_step: Option<Now>,
    /// Since when a message about beginnings waits, and one about ends.
    waiting: [Option<Elapsed>; 2],
}

/// What one step has found.
pub struct Due {
    pub ends: Vec<Alert>,
    pub beginnings: Vec<Alert>,
    /// Whether these and earlier beginnings wait for others.
    pub is_waiting: bool,
    /// Whether the starts of open alerts have moved, because the clock was set.
    pub has_moved: bool,
}

/// A problem that the history has from before this leader.
pub struct Earlier {
    pub alert: Alert,
    /// Without the time in a silence.
    pub lasted: Duration,
    pub has_ended: bool,
}

#[derive(Default)]
struct Entry {
    /// What was last observed. Its check differs from the entry's key if the service has a new instance.
    alert: Alert,
    /// `None` while the symptom is there.
    absence: Option<Absence>,
    /// Whether no step has passed since it was first observed. The time until the next one does not count.
    is_new: bool,
    /// Its presence, minus half of its absence. It is due when this reaches `after`.
    lasted: Duration,
    /// For how long it has been critical, and absent, without a break.
    critical_for: Duration,
    absent_for: Duration,
    /// For how long its check and those that it continues have waited for a first result.
    waited: Duration,
    /// The monotonic time since its beginning, if this leader has seen that.
    age: Option<Duration>,
    /// Its beginning is reported by the next step.
    is_due: bool,
    /// It was critical for long enough under the previous leader.
    was_critical: bool,
    /// Its beginning waits for others. Its end waits for that.
    is_held: bool,
    /// What the receiver knows or will know. `None` if it is not open.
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
        if std::mem::take(&mut self.is_new) {
            return;
        }
        match self.absence {
            None if self.alert.is_silenced => {
                self.critical_for = Duration::ZERO;
                self.absent_for = Duration::ZERO;
            }
            None => {
                self.lasted = (self.lasted + time).min(after);
                self.critical_for = if self.alert.is_critical() { self.critical_for + time } else { Duration::ZERO };
                self.absent_for = Duration::ZERO;
                self.waited = if self.alert.phase == Phase::Waiting { self.waited + time } else { Duration::ZERO };
                self.is_due |= match &self.reported {
                    _ if !self.wait_left().is_zero() || self.alert.phase == Phase::Covered => false,
                    None => self.lasted >= after,
                    Some(reported) if reported.is_silenced => true,
                    Some(reported) if self.alert.is_removed() && !reported.is_removed() => true,
                    Some(reported) => {
                        (!reported.is_critical() || self.alert.hidden > reported.hidden) && self.critical_for >= after
                    }
                };
            }
            Some(Absence::Unknown) => {
                self.lasted = Duration::ZERO;
                self.critical_for = Duration::ZERO;
                self.absent_for = if self.reported.is_some() { Duration::ZERO } else { self.absent_for + time };
            }
            Some(Absence::Recovered | Absence::Removed) => {
                (self.lasted, self.critical_for) = (self.lasted.saturating_sub(time / 2), Duration::ZERO);
                self.absent_for += time;
            }
        }
    }

    /// For how much longer its check may wait for a first result.
    fn wait_left(&self) -> Duration {
        let longest = if self.alert.phase == Phase::Waiting { FIRST_RESULT } else { Duration::ZERO };
        longest.saturating_sub(self.waited)
    }

    /// The time until a message with this status is due. `None` if none is to be expected.
    fn due_in(&self, status: Status, after: Duration) -> Option<Duration> {
        match (status, self.absence, &self.reported) {
            (Status::Firing, ..) if self.is_held => Some(Duration::ZERO),
            (Status::Firing, None, None) if self.alert.phase != Phase::Covered => {
                Some(after.saturating_sub(self.lasted).max(self.wait_left()).max(Duration::from_millis(1)))
            }
            (Status::Resolved, Some(Absence::Recovered | Absence::Removed), Some(_))
                if !self.is_due && !self.is_held =>
            {
                Some(self.hold(after).saturating_sub(self.absent_for))
            }
            _ => None,
        }
    }

    /// Opens its alert, or repeats it. `changed` is the time.
    fn begin(&mut self, changed: UnixTime) -> Alert {
        let mut alert = Alert { is_flapping: self.ends > 1, changed, ..self.alert.clone() };
        if std::mem::take(&mut self.was_critical) {
            alert.level = Level::Critical;
        }
        if let Some(reported) = self.reported.take() {
            alert.level = match reported.level {
                Level::Warning if reported.is_silenced && !alert.is_critical() => Level::Warning,
                // It was critical for long enough, even if it is a warning again by now.
                Level::Warning | Level::Escalated => Level::Escalated,
                Level::Critical => Level::Critical,
            };
            (alert.check, alert.service, alert.outage) = (reported.check, reported.service, reported.outage);
            alert.site = reported.site;
        }
        self.is_due = false;
        self.is_held = true;
        self.critical_for = Duration::ZERO;
        self.reported = Some(alert.clone());
        alert
    }

    fn end(&mut self, changed: UnixTime) -> Option<Alert> {
        let alert = self.reported.take()?;
        let by_clocks = || Some(changed.since(alert.since)).filter(|age| *age < MAX_LASTED);
        let lasted = self.age.take().or_else(by_clocks).unwrap_or_default().saturating_sub(self.absent_for);
        self.lasted = Duration::ZERO;
        self.absent_for = Duration::ZERO;
        self.ends = self.ends.saturating_add(1);
        let cause = if self.absence == Some(Absence::Removed) { EndCause::Removal } else { EndCause::Recovery };
        Some(Alert {
            phase: Phase::Ended(End { cause, seconds: (lasted.as_millis() as u64).div_ceil(1000) }),
            is_flapping: false,
            is_silenced: false,
            changed,
            ..alert
        })
    }

    /// Its symptom is there, at the Unix time `now`.
    fn see(&mut self, alert: Alert, now: UnixTime) {
        let goes_on = self.reported.is_some() || self.is_due || !self.lasted.is_zero();
        let since = if goes_on { self.alert.since } else { alert.since };
        if !goes_on && (self.is_new || self.absence.is_some()) {
            // The start of an older symptom may be from another clock.
            self.age = Some(now.distance(since)).filter(|age| *age <= LONGEST_STEP);
        }
        if let Some(reported) = &mut self.reported {
            reported.output.clone_from(&alert.output);
            reported.is_silenced |= alert.is_silenced;
            reported.hidden = reported.hidden.min(alert.hidden);
        }
        self.alert = Alert { since, ..alert };
        self.absence = None;
    }

    /// Its symptom is not there.
    fn miss(&mut self, absence: Absence) {
        if absence == Absence::Recovered && self.alert.phase == Phase::Waiting {
            self.lasted = Duration::ZERO;
            self.waited = Duration::ZERO;
        }
        let has_recovered = absence == Absence::Removed && self.absence == Some(Absence::Recovered);
        self.absence = Some(if has_recovered { Absence::Recovered } else { absence });
    }

    /// Dates its beginning by the clock that now shows `now`. Returns whether that changes an open alert.
    fn follow_clock(&mut self, now: UnixTime) -> bool {
        let Some(age) = self.age else { return false };
        self.alert.since = now - age;
        self.reported.as_mut().map(|reported| reported.since = self.alert.since).is_some()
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

    /// Returns what was last observed of each symptom that it follows, and whether that was there.
    pub fn followed(&self) -> impl Iterator<Item = (&Alert, bool)> {
        self.entries.values().map(|entry| (&entry.alert, entry.absence.is_none()))
    }

    /// Lets the time under the previous leader count. It follows the first [`Tracker::observe`], and another one must follow.
    pub fn take_over(&mut self, earlier: Vec<Earlier>, after: Duration) {
        // An open alert may have another key than the check that continues it.
        let keys: BTreeMap<Key, Key> = self.entries.iter().map(|(key, it)| (it.alert.key(), key.clone())).collect();
        let continued =
            self.entries.values().filter(|entry| entry.absence.is_some() && !entry.alert.service.is_empty());
        let continued: BTreeSet<_> =
            continued.map(|entry| (entry.alert.node.clone(), entry.alert.service.clone())).collect();
        let mut room = MAX_WARNINGS;
        for Earlier { alert, lasted, has_ended } in earlier {
            let is_long = lasted >= after;
            let is_new =
                has_ended && is_long && room > 0 && !continued.contains(&(alert.node.clone(), alert.service.clone()));
            let entry = match keys.get(&alert.key()).and_then(|key| self.entries.get_mut(key)) {
                Some(entry) => entry,
                None if is_new => {
                    room -= 1;
                    let key = alert.key();
                    self.entries.entry(key).or_insert_with(|| Entry {
                        alert: alert.clone(),
                        age: Some(lasted),
                        ..Entry::default()
                    })
                }
                None => continue,
            };
            if entry.alert.is_silenced || entry.alert.phase == Phase::Waiting {
                continue;
            }
            entry.lasted = entry.lasted.max(lasted.min(after));
            if entry.alert.phase == Phase::Covered {
                continue;
            }
            if is_long && entry.reported.as_ref().is_none_or(|reported| alert.is_critical() && !reported.is_critical())
            {
                entry.was_critical |= alert.is_critical();
                entry.is_due = true;
            } else if alert.is_critical() && !has_ended {
                entry.critical_for = lasted;
            }
        }
    }

    /// Takes all symptoms that exist now. For an earlier one, `absence` says why it is not there.
    pub fn observe(&mut self, present: Vec<Alert>, now: UnixTime, absence: impl Fn(&Alert) -> Absence) {
        let mut present: BTreeMap<Key, Alert> = present.into_iter().map(|alert| (alert.key(), alert)).collect();
        self.follow_services(&mut present, &absence);
        present.retain(|key, alert| {
            let is_quiet = alert.is_silenced && self.entries.get(key).is_none_or(|entry| entry.reported.is_none());
            if is_quiet {
                self.entries.remove(key);
            }
            !is_quiet
        });
        self.limit(&mut present, now);
        for (_, entry) in self.entries.iter_mut().filter(|(key, _)| !present.contains_key(key)) {
            entry.miss(absence(&entry.alert));
        }
        for (key, alert) in present {
            self.entries.entry(key).or_insert_with(|| Entry { is_new: true, ..Entry::default() }).see(alert, now);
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
    fn limit(&self, present: &mut BTreeMap<Key, Alert>, now: UnixTime) {
        let is_open = |key: &Key| self.entries.get(key).is_some_and(|entry| entry.reported.is_some());
        let mut rest = Alert { kind: ProblemKind::Alerts, since: now, ..Alert::default() };
        let (mut count, all) = (self.open().count() - usize::from(is_open(&rest.key())), present.len());
        for (is_critical, limit) in [(true, 2 * MAX_WARNINGS), (false, MAX_WARNINGS)] {
            present.retain(|key, alert| {
                let is_new = alert.is_critical() == is_critical && !is_open(key) && alert.phase != Phase::Covered;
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
            rest.level = if critical > 0 { Level::Critical } else { Level::Warning };
            present.insert(rest.key(), rest);
        }
    }

    /// Lets the time pass until `now`, and returns the ends and the beginnings that are due.
    pub fn advance(&mut self, now: Now, after: Duration) -> Due {
        let last = self.last_step.replace(now).unwrap_or(now);
        let time = now.elapsed.since(last.elapsed);
        let has_stepped = now.has_stepped_since(last);
        let mut has_moved = false;
        self.entries.retain(|_, entry| {
            if !entry.is_new {
                entry.age = entry.age.map(|age| age + time);
            }
            has_moved |= has_stepped && entry.follow_clock(now.unix);
            entry.pass(time.min(LONGEST_STEP), after);
            let is_remembered = entry.absent_for < if entry.ends > 0 { after * MEMORY } else { after };
            entry.absence.is_none()
                || entry.reported.is_some()
                || entry.is_due
                || !entry.lasted.is_zero()
                || is_remembered
        });
        let mut ends = Vec::new();
        if !self.must_wait(Status::Resolved, now, after) {
            let due = self.entries.values_mut().filter(|it| it.due_in(Status::Resolved, after) == Some(Duration::ZERO));
            ends.extend(due.filter_map(|entry| entry.end(now.unix)));
        }
        let due = self.entries.values_mut().filter(|entry| entry.is_due);
        let beginnings = due.map(|entry| entry.begin(now.unix)).collect();
        let is_waiting = self.must_wait(Status::Firing, now, after);
        if !is_waiting {
            self.entries.values_mut().for_each(|entry| entry.is_held = false);
        }
        Due { ends, beginnings, is_waiting, has_moved }
    }

    /// Whether the message with this status waits for more symptoms.
    fn must_wait(&mut self, status: Status, now: Now, after: Duration) -> bool {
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
            return true;
        }
        *waiting = None;
        false
    }
}

#[cfg(test)]
mod tests;

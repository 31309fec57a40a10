//! Decides when the beginning and the end of a symptom are reported. It has no clock and no I/O.
//!
//! All times derive from the setting `after`:
//!
//! - A symptom is due when it has lasted that long. Time without it counts against that by half, so a check that fails
//!   more than a third of the time is reported, too.
//! - Its end is due after a third of `after`. That time grows if the symptom returns.
//! - A message waits while more symptoms of the same kind are about to be due, so that one outage is one message. A beginning
//!   is handed out at once all the same, so that it is stored while it waits.
//!
//! A silenced symptom is not reported. If its alert is open already, that stays open, and is sent again after the silence.
//!
//! A duration is the time of day at the end minus the one at the beginning. Nothing corrects it: after a *disturbance*, which is a step
//! of the clock, a full disk or a restore, the problems that have begun until then end without one.
//!
//! Alerts follow services: a failing check continues the entry of a removed one with the same node and service.

mod entry;
mod limits;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use agent_base::clock::{Elapsed, Now, UnixTime};
use agent_health::{Absence, ProblemKind};

use self::entry::Entry;
pub use self::{
    entry::{first_hold, sync_time},
    limits::MAX_WARNINGS,
};
use super::{
    alert::{Alert, Key, Status},
    past::{Earlier, Outcome},
};

/// From this number of due symptoms on, a message waits for all that have begun. Gossip finds failed members one by one.
const WAVE: usize = 3;
/// A message waits for other symptoms for at most this multiple of `after`.
const LONGEST_WAIT: u32 = 4;

#[derive(Default)]
pub struct Tracker {
    entries: BTreeMap<Key, Entry>,
    last_step: Option<Now>,
    /// The last disturbance. A problem from before it may only appear later, as at the end of its silence.
    disturbed: Option<UnixTime>,
    /// Since when a message about beginnings waits, and one about ends.
    waiting: [Option<Elapsed>; 2],
}

/// What one step has found.
pub struct Due {
    pub ends: Vec<Alert>,
    pub beginnings: Vec<Alert>,
    /// Whether these and earlier beginnings wait for others.
    pub is_waiting: bool,
    /// Whether the clock has stepped, so that the open alerts have lost their durations.
    pub has_stepped: bool,
}

/// Why a symptom is not there.
#[derive(Clone, Copy)]
pub struct Gone {
    pub absence: Absence,
    /// When it has ended, if the catalog knows that.
    pub since: Option<UnixTime>,
}

impl From<Absence> for Gone {
    fn from(absence: Absence) -> Self {
        Gone { absence, since: None }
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
            if entry.reported().is_none() {
                *entry = Entry::adopt(alert);
            }
        }
    }

    /// Stops following a symptom, without an end. Returns whether its alert was open.
    pub fn forget(&mut self, key: &Key) -> bool {
        self.entries.remove(key).is_some_and(|entry| entry.reported().is_some())
    }

    /// Returns the alerts whose beginning was reported, and whose end was not.
    pub fn open(&self) -> impl Iterator<Item = &Alert> {
        self.entries.values().filter_map(Entry::reported)
    }

    /// Returns what was last observed of each symptom that it follows, and why that was absent if it was.
    pub fn followed(&self) -> impl Iterator<Item = (&Alert, Option<Absence>)> {
        self.entries.values().map(|entry| (&entry.alert, entry.absence))
    }

    /// Lets the time until the election count. It follows the first [`Tracker::observe`], and another one must follow.
    pub fn take_over(&mut self, earlier: Vec<Earlier>, after: Duration) {
        // An open alert may have another key than the check that continues it.
        let keys: BTreeMap<Key, Key> = self.entries.iter().map(|(key, it)| (it.alert.key(), key.clone())).collect();
        let continued =
            self.entries.values().filter(|entry| entry.absence.is_some() && !entry.alert.service.is_empty());
        let continued: BTreeSet<_> =
            continued.map(|entry| (entry.alert.node.clone(), entry.alert.service.clone())).collect();
        let most = self.entries.len() + MAX_WARNINGS;
        for earlier in earlier {
            let alert = &earlier.alert;
            let key = keys.get(&alert.key()).cloned().unwrap_or_else(|| alert.key());
            let is_missed = earlier.outcome == Outcome::EndedUnseen && earlier.lasted >= after;
            if is_missed
                && self.entries.len() < most
                && !continued.contains(&(alert.node.clone(), alert.service.clone()))
            {
                self.entries.entry(key.clone()).or_insert_with(|| Entry::missed(alert.clone()));
            }
            if let Some(entry) = self.entries.get_mut(&key) {
                entry.take_over(&earlier, after);
            }
        }
    }

    /// The time of the last disturbance.
    pub fn disturbed(&self) -> Option<UnixTime> {
        self.disturbed
    }

    /// Takes a disturbance that happens `now`.
    pub fn disturb(&mut self, now: UnixTime) {
        self.entries.values_mut().for_each(|entry| entry.drop_duration(now));
        self.disturbed = Some(now);
    }

    /// Takes the last disturbance under an earlier leader. [`Tracker::advance`] applies it.
    pub fn inherit_disturbance(&mut self, time: Option<UnixTime>) {
        self.disturbed = time;
    }

    /// Takes all symptoms that exist now. For an earlier one, `gone` says why it is not there.
    pub fn observe<G: Into<Gone>>(&mut self, present: Vec<Alert>, now: UnixTime, gone: impl Fn(&Alert) -> G) {
        let mut present: BTreeMap<Key, Alert> = present.into_iter().map(|alert| (alert.key(), alert)).collect();
        self.follow_services(&mut present, |alert| gone(alert).into().absence);
        present.retain(|key, alert| {
            let is_quiet = alert.is_silenced && self.entries.get(key).is_none_or(|entry| entry.reported().is_none());
            if is_quiet {
                self.entries.remove(key);
            }
            !is_quiet
        });
        self.limit(&mut present, now);
        for (_, entry) in self.entries.iter_mut().filter(|(key, _)| !present.contains_key(key)) {
            entry.miss(gone(&entry.alert).into());
        }
        for (key, alert) in present {
            self.entries.entry(key).or_insert_with(Entry::unseen).see(alert, now);
        }
    }

    /// Lets new failing checks continue the entries of removed ones. An open alert keeps its key, because the receiver
    /// knows it by that.
    fn follow_services(&mut self, present: &mut BTreeMap<Key, Alert>, absence: impl Fn(&Alert) -> Absence) {
        let mut heirs: BTreeMap<(String, String), Vec<Key>> = BTreeMap::new();
        let is_new = |key: &Key| self.entries.get(key).is_none_or(|entry| !entry.is_open_or_due());
        for (key, alert) in present.iter().filter(|(key, alert)| !alert.service.is_empty() && is_new(key)) {
            heirs.entry((alert.node.clone(), alert.service.clone())).or_default().push(key.clone());
        }
        let is_orphan = |(key, entry): &(&Key, &Entry)| {
            !present.contains_key(key)
                && (entry.reported().is_some() || entry.absence.is_none() || !entry.lasted.is_zero())
                && (present.contains_key(&entry.alert.key()) || absence(&entry.alert) == Absence::Removed)
        };
        let mut orphans: Vec<_> = self.entries.iter().filter(is_orphan).collect();
        orphans.sort_by_key(|(_, entry)| entry.reported().is_none());
        let pairs = orphans.into_iter().filter_map(|(key, entry)| {
            let heirs = heirs.get_mut(&(entry.alert.node.clone(), entry.alert.service.clone()))?;
            Some((key.clone(), heirs.pop()?, entry.reported().is_some(), entry.lasted))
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

    /// Lets the time pass until `now`, and returns the ends and the beginnings that are due.
    pub fn advance(&mut self, now: Now, after: Duration) -> Due {
        let last = self.last_step.replace(now).unwrap_or(now);
        let time = now.elapsed.since(last.elapsed);
        let has_stepped = now.has_stepped_since(last);
        if has_stepped {
            self.disturb(now.unix);
        }
        self.entries.retain(|_, entry| {
            if self.disturbed.is_some_and(|disturbed| entry.alert.since <= disturbed) {
                entry.drop_duration(now.unix);
            }
            entry.pass(time, now.unix, after);
            entry.matters(after)
        });
        let mut ends = Vec::new();
        if !self.must_wait(Status::Resolved, now, after) {
            let due = self.entries.values_mut().filter(|it| it.due_in(Status::Resolved, after) == Some(Duration::ZERO));
            ends.extend(due.filter_map(|entry| entry.end(now.unix)));
        }
        let beginnings = self.entries.values_mut().filter_map(|entry| entry.begin(now.unix)).collect();
        let is_waiting = self.must_wait(Status::Firing, now, after);
        if !is_waiting {
            self.entries.values_mut().for_each(Entry::release);
        }
        Due { ends, beginnings, is_waiting, has_stepped }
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

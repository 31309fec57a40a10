//! One symptom over time: when its beginning and its end are due.

use std::time::Duration;

use agent_base::clock::{TOLERANCE, UnixTime};
use agent_health::Absence;

use super::Gone;
use crate::{
    alerts::{
        alert::{Alert, End, EndCause, Level, Phase, Status},
        past::{Earlier, Outcome},
    },
    observer::FIRST_RESULT,
};

/// A longer time between two steps only counts for a check that still fails, because nothing else was observed in it.
const LONGEST_STEP: Duration = Duration::from_secs(5);
/// An end names no longer duration than this, because a clock may have been set while its server was stopped.
const MAX_LASTED: Duration = Duration::from_secs(364 * 24 * 3600);
/// A symptom that returns within this multiple of `after` is flapping.
const MEMORY: u32 = 20;

/// How long a symptom that is not flapping must be gone until its end is reported.
pub fn first_hold(after: Duration) -> Duration {
    after / 3
}

/// After a time without a working leader, agents have this long to write that a check has recovered meanwhile.
pub fn sync_time(after: Duration) -> Duration {
    after / 3
}

#[derive(Default)]
pub struct Entry {
    /// What was last observed. Its check differs from the entry's key if the service has a new instance.
    pub alert: Alert,
    /// `None` while the symptom is there.
    pub absence: Option<Absence>,
    /// Its presence, minus half of its absence. It is due when this reaches `after`.
    pub lasted: Duration,
    /// For how long it has been critical without a break.
    critical_for: Duration,
    /// Its beginning is reported by the next step, with at least this level.
    due: Option<Level>,
    report: Report,
    /// When its symptom has ended. `None` if it goes on, or if only the next step dates its end.
    ended: Option<UnixTime>,
    /// Whether no step has passed since it was first observed. The time until the next one does not count.
    is_new: bool,
    /// Whether its beginning was read from the catalog since the last step.
    is_just_dated: bool,
    /// For how long it has been absent without a break.
    absent_for: Duration,
    /// For how long its check and those that it continues have waited for a first result.
    waited: Duration,
    /// How often it has ended within [`MEMORY`].
    ends: u8,
}

/// What the receiver knows or will know.
#[derive(Default)]
enum Report {
    #[default]
    Nothing,
    /// The beginning waits for others. The end waits for that.
    Held(Alert),
    Open(Alert),
}

impl Entry {
    /// Creates one that [`Entry::see`] fills.
    pub fn unseen() -> Self {
        Entry { is_new: true, ..Entry::default() }
    }

    /// Continues an open alert.
    pub fn adopt(alert: Alert) -> Self {
        let ends = if alert.is_flapping { 2 } else { 0 };
        Entry { report: Report::Open(alert.clone()), alert, ends, ..Entry::default() }
    }

    /// Creates one for a problem that has ended before this leader. [`Entry::miss`] must follow.
    pub fn missed(alert: Alert) -> Self {
        Entry { alert, ..Entry::default() }
    }

    /// Its open alert.
    pub fn reported(&self) -> Option<&Alert> {
        match &self.report {
            Report::Held(alert) | Report::Open(alert) => Some(alert),
            Report::Nothing => None,
        }
    }

    fn reported_mut(&mut self) -> Option<&mut Alert> {
        match &mut self.report {
            Report::Held(alert) | Report::Open(alert) => Some(alert),
            Report::Nothing => None,
        }
    }

    /// Whether its alert is open, or opens with the next step.
    pub fn is_open_or_due(&self) -> bool {
        self.reported().is_some() || self.due.is_some()
    }

    /// Whether it still has an effect on any message.
    pub fn matters(&self, after: Duration) -> bool {
        let is_remembered = self.absent_for < if self.ends > 0 { after * MEMORY } else { after };
        self.absence.is_none() || self.is_open_or_due() || !self.lasted.is_zero() || is_remembered
    }

    /// Its symptom is there.
    pub fn see(&mut self, mut alert: Alert, now: UnixTime) {
        let goes_on = self.is_open_or_due() || !self.lasted.is_zero();
        if !goes_on && (self.is_new || self.absence.is_some()) {
            let is_from_other_clock = alert.since > now + TOLERANCE;
            let may_have_gone_on = self.absence == Some(Absence::Unknown);
            alert.is_untimed |= is_from_other_clock || (may_have_gone_on && self.alert.is_untimed);
            alert.since = alert.since.min(now);
            self.is_just_dated = true;
        } else {
            alert.since = self.alert.since;
            alert.is_untimed = self.alert.is_untimed;
        }
        if let Some(reported) = self.reported_mut() {
            reported.output.clone_from(&alert.output);
            reported.is_silenced |= alert.is_silenced;
            reported.hidden = reported.hidden.min(alert.hidden);
        }
        self.alert = alert;
        self.absence = None;
        self.ended = None;
    }

    /// Its symptom is not there.
    pub fn miss(&mut self, Gone { absence, since }: Gone) {
        if absence == Absence::Recovered && self.alert.phase == Phase::Waiting {
            self.lasted = Duration::ZERO;
            self.waited = Duration::ZERO;
        }
        let has_recovered = absence == Absence::Removed && self.absence == Some(Absence::Recovered);
        self.absence = Some(if has_recovered { Absence::Recovered } else { absence });
        if absence == Absence::Unknown {
            self.ended = None;
        } else if self.ended.is_none() {
            self.ended = since.filter(|end| *end >= self.alert.since);
        }
    }

    /// Its end gets no duration. If the clock has stepped back, its beginning must not stay in the future.
    pub fn drop_duration(&mut self, now: UnixTime) {
        let mark = |alert: &mut Alert| {
            alert.is_untimed = true;
            alert.since = alert.since.min(now);
        };
        mark(&mut self.alert);
        if let Some(reported) = self.reported_mut() {
            mark(reported);
        }
    }

    /// Takes a time of its symptom before the election.
    pub fn take_over(&mut self, earlier: &Earlier, after: Duration) {
        if earlier.outcome != Outcome::GoesOn {
            self.ended = self.ended.max(Some(earlier.time.end));
        }
        let is_long = earlier.lasted >= after;
        let counts = match earlier.outcome {
            Outcome::GoesOn => true,
            Outcome::EndedUnseen => is_long,
            Outcome::Ended => false,
        };
        if !counts || self.alert.is_silenced || self.alert.phase == Phase::Waiting {
            return;
        }
        if !self.is_open_or_due() {
            self.alert.since = self.alert.since.min(earlier.time.start);
        }
        self.lasted = self.lasted.max(earlier.lasted.min(after));
        if self.alert.phase == Phase::Covered {
            return;
        }
        let critical_for = if earlier.alert.is_critical() { earlier.status_lasted } else { Duration::ZERO };
        let is_due = match self.reported() {
            None => is_long,
            Some(reported) => !reported.is_critical() && critical_for >= after,
        };
        if is_due {
            self.due = self.due.max(Some(earlier.alert.level));
        } else if earlier.outcome == Outcome::GoesOn {
            self.critical_for = critical_for;
        }
    }

    /// Lets the `time` since the last step pass.
    pub fn pass(&mut self, time: Duration, now: UnixTime, after: Duration) {
        let mut observed = self.count(time, now);
        if time > LONGEST_STEP && self.absence.is_none() && self.alert.catalog_check().is_some() {
            observed = observed.min((after - sync_time(after)).saturating_sub(self.lasted));
        }
        match self.absence {
            None if self.alert.is_silenced => {
                self.critical_for = Duration::ZERO;
                self.absent_for = Duration::ZERO;
            }
            None => {
                self.lasted = (self.lasted + observed).min(after);
                self.critical_for =
                    if self.alert.is_critical() { self.critical_for + observed } else { Duration::ZERO };
                self.absent_for = Duration::ZERO;
                self.waited = if self.alert.phase == Phase::Waiting { self.waited + observed } else { Duration::ZERO };
                if self.needs_message(after) {
                    self.due.get_or_insert(Level::Warning);
                }
            }
            Some(Absence::Unknown) => {
                self.lasted = Duration::ZERO;
                self.critical_for = Duration::ZERO;
                self.absent_for = if self.reported().is_some() { Duration::ZERO } else { self.absent_for + observed };
            }
            Some(Absence::Recovered | Absence::Removed) => {
                self.lasted = self.lasted.saturating_sub(observed / 2);
                self.critical_for = Duration::ZERO;
                self.absent_for += observed;
                self.ended.get_or_insert(now);
            }
        }
    }

    /// The time until a message with this status is due. `None` if none is to be expected.
    pub fn due_in(&self, status: Status, after: Duration) -> Option<Duration> {
        match (status, self.absence, &self.report) {
            (Status::Firing, _, Report::Held(_)) => Some(Duration::ZERO),
            (Status::Firing, None, Report::Nothing) if self.alert.phase != Phase::Covered => {
                Some(after.saturating_sub(self.lasted).max(self.wait_left()).max(Duration::from_millis(1)))
            }
            (Status::Resolved, Some(Absence::Recovered | Absence::Removed), Report::Open(_)) if self.due.is_none() => {
                Some(self.hold(after).saturating_sub(self.absent_for))
            }
            _ => None,
        }
    }

    /// Opens its alert, or repeats it, if that is due.
    pub fn begin(&mut self, now: UnixTime) -> Option<Alert> {
        let level = self.due.take()?.max(self.alert.level);
        let mut alert = Alert { level, is_flapping: self.ends > 1, changed: now, ..self.alert.clone() };
        if let Some(reported) = self.reported().cloned() {
            let level = match reported.level {
                Level::Warning if reported.is_silenced && !alert.is_critical() => Level::Warning,
                // It was critical for long enough, even if it is a warning again by now.
                Level::Warning | Level::Escalated => Level::Escalated,
                Level::Critical => Level::Critical,
            };
            let Alert { check, service, site, outage, .. } = reported;
            alert = Alert { level, check, service, site, outage, ..alert };
        }
        self.critical_for = Duration::ZERO;
        self.report = Report::Held(alert.clone());
        Some(alert)
    }

    /// Its beginning no longer waits for others.
    pub fn release(&mut self) {
        if let Report::Held(alert) = &mut self.report {
            self.report = Report::Open(std::mem::take(alert));
        }
    }

    /// Ends its alert.
    pub fn end(&mut self, now: UnixTime) -> Option<Alert> {
        let alert = self.reported()?.clone();
        let cause = if self.absence == Some(Absence::Removed) { EndCause::Removal } else { EndCause::Recovery };
        // The history also rounds down. No second at all would mean an unknown duration.
        let end = End { cause, seconds: self.duration().map_or(0, |duration| duration.as_secs().max(1)) };
        self.report = Report::Nothing;
        self.lasted = Duration::ZERO;
        self.absent_for = Duration::ZERO;
        self.ends = self.ends.saturating_add(1);
        Some(Alert { phase: Phase::Ended(end), is_flapping: false, is_silenced: false, changed: now, ..alert })
    }

    /// Returns how much of the `time` since the last step the symptom was there, or was absent.
    fn count(&mut self, time: Duration, now: UnixTime) -> Duration {
        let is_new = std::mem::take(&mut self.is_new);
        if std::mem::take(&mut self.is_just_dated) {
            // The catalog says when it began, also if this leader was paused before it could look. A change is dated
            // before its commit, so its date may lie shortly before the last step, which only matters after a pause.
            let was_paused = time > TOLERANCE;
            let earliest = if was_paused { now - time - TOLERANCE } else { now - time };
            if earliest < self.alert.since && self.alert.since <= now && self.alert.catalog_check().is_some() {
                return now.since(self.alert.since);
            }
            return if is_new { Duration::ZERO } else { time.min(LONGEST_STEP) };
        }
        // A check keeps its status while the leader is paused.
        let has_failed_throughout =
            self.absence.is_none() && self.alert.catalog_check().is_some() && self.absent_for.is_zero();
        if has_failed_throughout { time } else { time.min(LONGEST_STEP) }
    }

    /// How long its symptom has lasted until its end, if that is known.
    fn duration(&self) -> Option<Duration> {
        let end = self.ended?;
        let duration = end.since(self.alert.since);
        if self.alert.is_untimed || end < self.alert.since || duration > MAX_LASTED {
            return None;
        }
        Some(duration)
    }

    /// Whether a symptom that is there, and is not silenced, has a beginning to report.
    fn needs_message(&self, after: Duration) -> bool {
        if !self.wait_left().is_zero() || self.alert.phase == Phase::Covered {
            return false;
        }
        let Some(reported) = self.reported() else { return self.lasted >= after };
        let is_newly_lost = self.alert.phase == Phase::Lost && reported.phase != Phase::Lost;
        let is_worse = !reported.is_critical() || self.alert.hidden > reported.hidden;
        reported.is_silenced || is_newly_lost || (is_worse && self.critical_for >= after)
    }

    /// How long it must be gone until its end is reported.
    fn hold(&self, after: Duration) -> Duration {
        match self.ends {
            0 => first_hold(after),
            1 => after * 2,
            _ => after * MEMORY,
        }
    }

    /// For how much longer its check may wait for a first result.
    fn wait_left(&self) -> Duration {
        let longest = if self.alert.phase == Phase::Waiting { FIRST_RESULT } else { Duration::ZERO };
        longest.saturating_sub(self.waited)
    }
}

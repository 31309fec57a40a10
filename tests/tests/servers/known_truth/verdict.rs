//! Compares the alerts, the history and `lictor status` with the truth. Each rule returns its violations as text.

use std::time::Duration;

use agent_tests::{faults::Fault, http::text};
use serde_json::Value;

use super::{
    inbox::{Alert, Inbox},
    margins::{self, AFTER, BATCH, GAP, NOTICE, PROBE_DELAY, RESOLUTION},
    subject::{Source, Subject},
    truth::{NEVER, Outage, Span, Time, Truth},
};

pub struct Verdict<'a> {
    pub truth: &'a Truth,
    pub inbox: &'a Inbox,
}

impl Verdict<'_> {
    /// Each message must be true.
    pub fn of_messages(&self) -> Vec<String> {
        let subjects = self.truth.subjects();
        let mut violations = Vec::new();
        for alert in &self.inbox.alerts {
            let Some(subject) = subjects.iter().find(|subject| alert.is_about(subject)) else {
                violations.extend(self.alert_without_fault(alert));
                continue;
            };
            violations.extend(self.alert_without_outage(alert, subject));
            violations.extend(self.false_loss(alert, subject));
            violations.extend(self.early_end(alert, subject));
            violations.extend(self.wrong_duration(alert, subject));
        }
        violations
    }

    /// At the end, all outages must have been reported, and exactly what is dead must have an open alert.
    pub fn of_end(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for outage in &self.truth.outages {
            violations.extend(self.parts(outage).into_iter().filter_map(|part| self.unreported(&outage.subject, part)));
        }
        for subject in self.dead() {
            let is_lost = self.truth.losses_of(subject).any(|loss| loss.end == NEVER);
            let alert = self.inbox.open().find(|alert| alert.is_about(subject));
            if is_lost && alert.is_none_or(|alert| alert.lost.is_none()) {
                violations.push(format!("unreported loss: {subject} is lost, and no open alert says so"));
            } else if alert.is_none() {
                violations.push(format!("forgotten: {subject} is dead, and has no open alert"));
            }
        }
        for alert in self.inbox.open() {
            // A dead node cannot report that its check has recovered.
            let node = Subject::node(&alert.key.node);
            if !self.dead().any(|subject| alert.is_about(subject) || *subject == node) {
                violations.push(format!("endless alert: {} is open since {:.1?}", alert.key, alert.open.start));
            }
        }
        violations
    }

    /// What is dead must be critical in `lictor status`.
    pub fn of_status(&self, status: &Value) -> Vec<String> {
        let hidden = self.dead().filter(|subject| !subject.is_critical_in(status));
        hidden.map(|subject| format!("wrong status: {subject} is dead, but not critical")).collect()
    }

    fn dead(&self) -> impl Iterator<Item = &Subject> {
        self.truth.outages.iter().filter(|outage| outage.span.end == NEVER).map(|outage| &outage.subject)
    }

    /// Splits an outage into the parts that each need an open alert. After a reset, "those that are still open follow as
    /// `firing`", and a failed node "covers its checks" (alerts.md).
    fn parts(&self, Outage { subject, span }: &Outage) -> Vec<Span> {
        let mut limits = self.inbox.resets.clone();
        limits.extend(self.truth.faults_of(&[Fault::Restore]).map(|restore| restore.end));
        if subject.source == Source::Agent {
            let node = Subject::node(&subject.node);
            let covered = self.truth.probes_in(span.clone()).filter(|probe| probe.shows_down(&node));
            limits.extend(covered.map(|probe| probe.time));
        }
        limits.retain(|time| span.contains(time));
        limits.extend([span.start, span.end]);
        limits.sort();
        limits.windows(2).map(|pair| pair[0]..pair[1]).filter(|part| part.end - part.start > AFTER).collect()
    }

    fn unreported(&self, subject: &Subject, part: Span) -> Option<String> {
        let due = margins::due(self.truth, subject, part.start);
        if part.end <= due {
            return None;
        }
        let deadline = self.truth.after_working(due, BATCH);
        if self.inbox.about(subject).any(|alert| alert.open.start <= deadline && due <= alert.open.end) {
            return None;
        }
        Some(format!("unreported: {subject} was down from {:.1?}, and its alert was due at {due:.1?}", part.start))
    }

    /// A problem of the cluster itself needs a recent fault that can cause it, by the table "Problems" in alerts.md.
    fn alert_without_fault(&self, alert: &Alert) -> Option<String> {
        let causes: &[Fault] = match alert.key.kind.as_str() {
            "disk" => &Fault::DISKS,
            "clock" => &Fault::CLOCKS,
            "no-leader" | "servers" | "registration" => &Fault::INTERRUPTIONS,
            _ => &[],
        };
        if self.continues_earlier(alert)
            || self.truth.faults_of(causes).any(|fault| self.is_recent(&fault, alert.open.start))
        {
            return None;
        }
        Some(format!("false alert: {} at {:.1?} has no cause", alert.key, alert.open.start))
    }

    /// Failures add up, because an alert is sent "even if no single failure lasts 30 s" (alerts.md).
    fn alert_without_outage(&self, alert: &Alert, subject: &Subject) -> Option<String> {
        let time = alert.open.start;
        let spans = margins::possibly_down(self.truth, subject);
        let recent = spans.iter().filter(|span| self.is_recent(span, time));
        let down: Duration = recent.map(|span| span.end.min(time) - span.start).sum();
        if down + RESOLUTION >= AFTER || self.continues_earlier(alert) {
            return None;
        }
        Some(format!("false alert: {subject} at {time:.1?} had been down for at most {down:.1?}"))
    }

    fn false_loss(&self, alert: &Alert, subject: &Subject) -> Option<String> {
        let time = alert.lost?;
        if self.truth.losses_of(subject).next().is_some() {
            return None;
        }
        Some(format!("false loss: {subject} was reported as removed at {time:.1?}"))
    }

    fn early_end(&self, alert: &Alert, subject: &Subject) -> Option<String> {
        // A reset has no duration, and says nothing about a recovery.
        alert.duration?;
        let time = alert.open.end;
        let outage = self.truth.outages_of(subject).find(|span| span.contains(&time))?;
        // The end of an earlier outage may arrive until the leader has noticed this one.
        let known = margins::failure_known(self.truth, subject, outage.start);
        let mut others = self.truth.outages_of(subject).chain(self.truth.doubts_of(subject));
        let has_earlier = others.any(|span| span.start + RESOLUTION < outage.start);
        if has_earlier && time <= self.truth.after_working(known, NOTICE) {
            return None;
        }
        Some(format!("early end: {subject} was resolved at {time:.1?}, but is down since {:.1?}", outage.start))
    }

    fn wrong_duration(&self, alert: &Alert, subject: &Subject) -> Option<String> {
        let duration = alert.duration?;
        let (read, entries) = alert.history.as_ref()?;
        let spans = margins::possibly_down(self.truth, subject);
        let start = spans.iter().find(|span| self.is_recent(span, alert.open.start))?.start;
        let time = alert.open.end;
        // "After a change of leader, the duration comes from the history, which corrects wrong clocks once they are right again"
        // (alerts.md).
        let has_wrong_clock = self.truth.has_fault(&Fault::CLOCKS, time.saturating_sub(NOTICE)..time);
        if has_wrong_clock && self.truth.has_fault(&Fault::INTERRUPTIONS, start..time) {
            return None;
        }
        // The history lacks the time "between a backup and its restore", and has "a gap" at a step of the clock
        // (history.md). Only the truth limits the duration of an outage that spans one of them.
        if self.truth.has_fault(&[Fault::Restore, Fault::WrongClock, Fault::WrongClockAndKill], start..*read) {
            let longest = time - spans[0].start;
            if duration <= longest + RESOLUTION {
                return None;
            }
            return Some(format!(
                "wrong duration: {subject} at {time:.1?} says {duration:?}, but began {longest:.1?} ago"
            ));
        }
        // The history may lack a change that fell into one of its gaps. The true duration is right then.
        let is_in_gap = |time: Time| self.truth.has_fault(&Fault::INTERRUPTIONS, time..time + GAP);
        for outage in self.truth.outages_of(subject) {
            let is_true = duration.abs_diff(outage.end - outage.start) <= RESOLUTION;
            if is_true && (is_in_gap(outage.start) || is_in_gap(outage.end)) {
                return None;
            }
        }
        let mut recent = spans.iter().filter(|span| self.is_recent(span, alert.open.start));
        let is_unrecorded = |span: &Span| self.is_unrecorded(entries, subject, span, duration);
        if recent.any(|span| self.fits_failure_during_full_disks(duration, subject, span) && is_unrecorded(span)) {
            return None;
        }
        let mut recorded = recorded_durations(entries, alert, subject);
        recorded.extend(spans.iter().filter_map(|span| self.duration_with_covered_start(subject, span)));
        if recorded.iter().any(|recorded| recorded.abs_diff(duration) <= RESOLUTION) {
            return None;
        }
        Some(format!("wrong duration: {subject} at {time:.1?} says {duration:?}, and the history {recorded:.1?}"))
    }

    /// Whether `duration` fits a failure during full disks. The catalog shows it until its recovery can be written.
    fn fits_failure_during_full_disks(&self, duration: Duration, subject: &Subject, span: &Span) -> bool {
        // With more working leadership than a gap can have at its ends, the history must have an entry.
        let may_be_unrecorded = span.end <= self.truth.after_working(span.start, GAP + RESOLUTION);
        if !may_be_unrecorded || !self.truth.has_fault(&Fault::DISKS, span.clone()) {
            return false;
        }
        // The probes may miss the failure's start or all of it, but only a failure that outlasts `after` has an alert.
        let first = self.truth.probes_in(span.clone()).find(|probe| probe.shows_down(subject));
        let shortest = first.map_or(Duration::ZERO, |probe| span.end - probe.time).max(AFTER);
        let longest = span.end - span.start;
        shortest <= duration + RESOLUTION && duration <= longest + RESOLUTION
    }

    /// Whether the history has no entry for the failure in `span`, and has gaps that account for its `duration` and for each probe
    /// that shows it.
    fn is_unrecorded(&self, entries: &[Value], subject: &Subject, span: &Span, duration: Duration) -> bool {
        let is_own = |entry: &&Value| subject.matches(text(entry, "Kind"), text(entry, "Node"), text(entry, "Check"));
        let mut own = entries.iter().filter(is_own).map(|entry| self.span_of(entry));
        if own.any(|entry| entry.start < span.end + RESOLUTION && span.start < entry.end) {
            return false;
        }
        let gaps = entries.iter().filter(|entry| entry["Type"] == "unknown").map(|entry| self.span_of(entry));
        let gaps: Vec<Span> = gaps.filter(|gap| gap.end != NEVER).collect();
        let unknown: Duration =
            gaps.iter().map(|gap| gap.end.min(span.end).saturating_sub(gap.start.max(span.start))).sum();
        let is_in_gap = |time: Time| gaps.iter().any(|gap| gap.start <= time && time <= gap.end + PROBE_DELAY);
        let mut sightings = self.truth.probes_in(span.clone()).filter(|probe| probe.shows_down(subject));
        duration <= unknown + RESOLUTION && sightings.all(|probe| is_in_gap(probe.time))
    }

    /// Returns the time of an entry of the history.
    fn span_of(&self, entry: &Value) -> Span {
        let time = |field: &str| entry[field].as_u64().filter(|at| *at > 0).map(|at| self.truth.time_of_unix(at));
        time("Start").unwrap_or_default()..time("End").unwrap_or(NEVER)
    }

    /// Returns for how long the probes have seen a check fail, if that began while its node counted as failed. The history only has
    /// the node's entry for that time, so it lacks this start.
    fn duration_with_covered_start(&self, subject: &Subject, span: &Span) -> Option<Duration> {
        let first = self.truth.probes_in(span.clone()).find(|probe| probe.shows_down(subject))?;
        let is_covered = subject.source == Source::Agent && first.shows_down(&Subject::node(&subject.node));
        is_covered.then(|| span.end - first.time)
    }

    /// Whether a message at `time` can be about something that happened in `span`.
    fn is_recent(&self, span: &Span, time: Time) -> bool {
        span.start <= time && time <= self.truth.after_working(span.end, BATCH + NOTICE)
    }

    /// Whether an alert follows the reset that has ended it, or only repeats an end: "A receiver must tolerate …
    /// `resolved` for an unknown one" (alerts.md).
    fn continues_earlier(&self, alert: &Alert) -> bool {
        let is_earlier = |other: &&Alert| other.key == alert.key && other.open.start < alert.open.start;
        let Some(earlier) = self.inbox.alerts.iter().rfind(is_earlier) else { return false };
        let was_reset = earlier.duration.is_none();
        alert.open.is_empty() || was_reset && self.is_recent(&earlier.open, alert.open.start)
    }
}

/// Returns the times from each start to each later end in a subject's history, because one alert can span several entries.
fn recorded_durations(entries: &[Value], alert: &Alert, subject: &Subject) -> Vec<Duration> {
    let is_own = |entry: &&Value| {
        let is_loss = alert.lost.is_some() && entry["Kind"] == "down";
        // A failed node "covers its checks" (alerts.md), so its entry continues theirs.
        let is_cover = entry["Kind"] == "failed" && entry["Node"] == subject.node;
        is_loss || is_cover || subject.matches(text(entry, "Kind"), text(entry, "Node"), text(entry, "Check"))
    };
    let times = |field| entries.iter().filter(is_own).filter_map(move |entry: &Value| entry[field].as_u64());
    let mut durations = Vec::new();
    for start in times("Start") {
        durations.extend(times("End").filter_map(|end| end.checked_sub(start)).map(Duration::from_millis));
    }
    durations
}

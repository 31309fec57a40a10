//! Compares the alerts with the truth. Each rule returns its violations as text.

use std::time::Duration;

use agent_tests::faults::Fault;

use super::{
    inbox::{Alert, Inbox},
    margins::{self, AFTER, BATCH, NOTICE, RESOLUTION},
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
        for subject in self.truth.dead() {
            let is_lost = self.truth.losses_of(subject).any(|loss| loss.end == NEVER);
            let alert = self.inbox.open().find(|alert| alert.is_about(subject));
            if is_lost && alert.is_none_or(|alert| alert.lost.is_none()) {
                violations.push(format!("unreported loss: {subject} is lost, and no open alert says so"));
            } else if alert.is_none() {
                violations.push(format!("forgotten: {subject} is dead, and has no open alert"));
            }
        }
        for alert in self.inbox.open().filter(|alert| !self.is_about_missing_voter(alert)) {
            // A dead node cannot report that its check has recovered.
            let node = Subject::node(&alert.key.node);
            if !self.truth.dead().any(|subject| alert.is_about(subject) || *subject == node) {
                violations.push(format!("endless alert: {} is open since {:.1?}", alert.key, alert.open.start));
            }
        }
        violations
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
            || self.is_about_missing_voter(alert)
            || self.truth.faults_of(causes).any(|fault| self.is_recent(&fault, alert.open.start))
        {
            return None;
        }
        Some(format!("false alert: {} at {:.1?} has no cause", alert.key, alert.open.start))
    }

    /// A server that has died for good leaves "fewer voters than `bootstrap_expect`" (alerts.md).
    fn is_about_missing_voter(&self, alert: &Alert) -> bool {
        alert.key.kind == "servers" && alert.key.node.is_empty() && self.truth.server_death < alert.open.end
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
        // A reset says nothing about a recovery.
        if !alert.is_resolved {
            return None;
        }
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
        if !alert.is_resolved {
            return None;
        }
        let time = alert.open.end;
        let spans = margins::possibly_down(self.truth, subject);
        let start = spans.iter().find(|span| self.is_recent(span, alert.open.start))?.start;
        let end = spans.iter().rfind(|span| span.start <= time)?.end.min(time);
        let Some(duration) = alert.duration else {
            if self.is_disturbed(start..time) {
                return None;
            }
            return Some(format!("no duration: {subject} at {time:.1?} has met no wrong clock, full disk or restore"));
        };
        let shortest = self.known_time(subject, start..alert.open.start);
        let longest = end - start;
        if shortest <= duration + RESOLUTION && duration <= longest + RESOLUTION {
            return None;
        }
        Some(format!("wrong duration: {subject} at {time:.1?} says {duration:?}, not {shortest:.1?} to {longest:.1?}"))
    }

    /// "Around a wrong clock, a full disk or a restore, … its end has no duration" (alerts.md).
    fn is_disturbed(&self, span: Span) -> bool {
        let kinds = [&Fault::CLOCKS[..], &Fault::DISKS, &[Fault::Restore]].concat();
        let mut faults = self.truth.faults_of(&kinds);
        faults.any(|fault| fault.start <= span.end && span.start <= self.truth.after_working(fault.end, NOTICE))
    }

    /// Returns for how long the servers have certainly known of the last failure that a probe has seen in `span`. "A duration runs
    /// from the time at which the servers learn of a problem" (alerts.md).
    fn known_time(&self, subject: &Subject, span: Span) -> Duration {
        let mut failures = self.truth.probes.chunk_by(|one, next| one.shows_down(subject) == next.shows_down(subject));
        let last = failures.rfind(|probes| probes[0].shows_down(subject) && span.contains(&probes[0].time));
        let Some([first, .., last]) = last else { return Duration::ZERO };
        // It may have gone on while no probe succeeded.
        let outage = self.truth.outages_of(subject).find(|outage| outage.contains(&last.time) && outage.end != NEVER);
        outage.map_or(last.time, |outage| outage.end) - first.time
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
        let was_reset = !earlier.is_resolved;
        alert.open.is_empty() || was_reset && self.is_recent(&earlier.open, alert.open.start)
    }
}

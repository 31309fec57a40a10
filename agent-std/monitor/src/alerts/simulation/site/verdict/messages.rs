//! Compares what the receiver has got with the truth.

use std::{collections::BTreeMap, ops::Range};

use agent_health::{ProblemKind, Severity};

use super::{
    super::{
        EPOCH, TICK,
        consensus::ClockPast,
        faults::{Disturbance, LONGEST_WRONG_CLOCK},
        workload::{ALWAYS_SILENCED, DISK, Instance, LONG_SILENCE_END, Node, Outage, SERVICES, name},
    },
    Observations, SECOND,
    history::Recording,
    services::Was,
};
use crate::alerts::alert::{Alert, Key, Status, Topic};

/// "These times are exact to about a second."
const PRECISION: usize = SECOND + 1;
/// If many problems change together, their message is "delayed up to 2 min". That is this multiple of `after`.
const LONGEST_DELAY: usize = 4;
/// After a failed delivery, there is a "retry with a backoff of 1 to 30 s".
const BACKOFF: usize = 30 * SECOND;

/// What an alert is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    Agent,
    Disk,
    Instance,
    LostService,
}

impl Subject {
    /// Whether it needs a critical alert. `is_lost`: this node has lost its service.
    fn is_critical(self, node: &Node, is_lost: bool) -> bool {
        match self {
            Subject::Agent => node.has_failed && !node.is_silenced,
            // A failed node "covers its checks".
            _ if node.has_failed => false,
            Subject::Disk => node.disk == Severity::Critical && !node.is_silenced,
            Subject::Instance => node.instance == Instance::Has(Severity::Critical) && !node.is_service_silenced,
            Subject::LostService => is_lost && !node.is_service_silenced,
        }
    }

    fn is_reported_by(self, alert: &Alert) -> bool {
        let is_about_it = match self {
            Subject::Agent => alert.kind == ProblemKind::Failed,
            Subject::Disk => alert.check == DISK,
            Subject::Instance => !alert.service.is_empty(),
            // If problems "ended before the receiver confirmed their beginning", the message only says how they have ended.
            Subject::LostService => !alert.service.is_empty() && (alert.is_removed() || alert.is_missed()),
        };
        is_about_it && alert.is_critical()
    }
}

impl Observations {
    /// `after` is in ticks.
    pub(super) fn judge_messages(&self, recording: &Recording, wave: &[Outage], after: usize) {
        for (node, service) in SERVICES.into_iter().enumerate() {
            let service = self.of_service(service, recording);
            for subject in [Subject::Agent, Subject::Disk, Subject::Instance, Subject::LostService] {
                let is_critical =
                    |at: usize| subject.is_critical(&self.ticks[at].nodes[node], service[at] == Was::Lost(node));
                for outage in periods(self.ticks.len(), is_critical) {
                    assert!(
                        self.is_reported_if_due(&name(node), subject, &outage, recording, after),
                        "no message about {subject:?} on n{node} in the ticks {outage:?}, after {after}\n{}{}",
                        self.story(&[node], outage.start),
                        self.messages_near(&name(node), outage.start),
                    );
                }
            }
        }
        for Outage { node, start, end } in wave {
            let outage = (start / TICK) as usize..(end.unwrap() / TICK) as usize;
            let story = || {
                format!(
                    "{node} in the ticks {outage:?}, after {after}\n{}{}",
                    self.story(&[], outage.start),
                    self.messages_near(node, outage.start)
                )
            };
            assert!(
                self.is_reported_if_due(node, Subject::Disk, &outage, recording, after),
                "no message about {}",
                story()
            );
            assert!(self.is_quiet_if_short(node, &outage, after), "a false alert about {}", story());
            assert!(self.are_ends_right(node, &outage), "a wrong end of {}", story());
        }
        let open = self.open_at(usize::MAX);
        assert!(open.is_empty(), "these alerts never end: {open:?}");
        for (at, topic, alert) in self.alerts_of(&name(ALWAYS_SILENCED)) {
            // "Silences end by the leader's clock, so they do not apply while it is ahead of their end."
            assert!(
                topic != Topic::Firing || alert.changed.0 >= LONG_SILENCE_END,
                "a silenced node has an alert in tick {at}"
            );
        }
    }

    fn is_reported_if_due(
        &self,
        node: &str,
        subject: Subject,
        outage: &Range<usize>,
        recording: &Recording,
        after: usize,
    ) -> bool {
        let Some(due) = self.due(outage, recording, after) else { return true };
        if self.open_at(due).values().any(|alert| alert.node == node && subject.is_reported_by(alert)) {
            return true;
        }
        let deadline =
            (due..self.ticks.len()).filter(|at| self.can_deliver(*at)).nth(LONGEST_DELAY * after + PRECISION).unwrap();
        self.alerts_of(node).any(|(at, topic, alert)| {
            if !(outage.start..=deadline).contains(&at) || !matches!(topic, Topic::Firing | Topic::Missed) {
                return false;
            }
            // After its outage, a receiver "gets the present state and a summary of what it has missed, not every earlier message".
            let may_be_merged = (due..at).any(|at| !self.is_receiver_ready(at));
            // "Times are those of the leader's clock."
            let may_be_misdated = self.has_wrong_clock(outage.start..at + 1) || self.may_be_moved(outage.start..at);
            let is_this_outage = alert.since.0 <= EPOCH + (outage.start + PRECISION) as u64 * TICK;
            let subject = if subject == Subject::LostService && self.is_loss_replaced(node, due..at) {
                Subject::Instance
            } else {
                subject
            };
            subject.is_reported_by(alert) && (is_this_outage || may_be_merged || may_be_misdated)
        })
    }

    /// Whether the message about a loss has waited for these ticks, in which its service had a silence and an instance. The alert
    /// fires again after the silence, and the backlog only has one beginning of each alert.
    fn is_loss_replaced(&self, node: &str, ticks: Range<usize>) -> bool {
        // Held beginnings are released together, so the loss had to be sent with any other one that is not a retry.
        if self
            .alerts()
            .any(|(at, topic, _)| ticks.contains(&at) && topic == Topic::Firing && self.is_receiver_ready(at))
        {
            return false;
        }
        let number = (0..SERVICES.len()).find(|number| name(*number) == node).unwrap();
        let states = || ticks.clone().map(|at| self.ticks[at].nodes[number]);
        states().any(|node| node.is_service_silenced) && states().any(|node| matches!(node.instance, Instance::Has(_)))
    }

    /// Returns the tick from which an outage needs a message, if it lasts that long.
    fn due(&self, outage: &Range<usize>, recording: &Recording, after: usize) -> Option<usize> {
        let time = outage.start..outage.end + PRECISION;
        let has_wrong_clock = self.has_wrong_clock(time.clone()) || self.may_be_moved(time);
        // A gap in the history "counts if the problem is still there after 10 s under the next leader".
        let sync_time = after / 3 + PRECISION;
        let is_confirmed = |at: usize| {
            at >= sync_time
                && self.during(at - sync_time..at).iter().all(|tick| tick.has_leader && tick.disturbance.is_none())
        };
        let mut recorded = 0;
        outage.clone().find(|at| {
            recorded += usize::from(recording.is_seen[*at] && self.ticks[*at].has_leader);
            // "Around a wrong clock, … an alert may be early or late": only the recorded time counts then.
            recorded > after + PRECISION
                || (at - outage.start >= after + PRECISION && !has_wrong_clock && is_confirmed(*at))
        })
    }

    /// Whether a node whose only outage was too short has no alert.
    fn is_quiet_if_short(&self, node: &str, outage: &Range<usize>, after: usize) -> bool {
        let ticks = self.during(outage.clone());
        // A time without a leader does not count if the problem ends with it, except "from the third gap of one failure on".
        let has_one_gap = ticks.iter().all(|tick| matches!(tick.disturbance, None | Some(Disturbance::AllKilled)));
        let uncounted = if has_one_gap { ticks.iter().rev().take_while(|tick| !tick.has_elected).count() } else { 0 };
        let is_short = outage.len() - uncounted + PRECISION < after;
        // "Around a wrong clock, … an alert may be early or late".
        !is_short || self.has_wrong_clock(outage.start..outage.end + PRECISION) || self.alerts_of(node).next().is_none()
    }

    /// Whether no end of the only outage of a node comes too early, and each has the right duration or a reason for none.
    fn are_ends_right(&self, node: &str, outage: &Range<usize>) -> bool {
        let exact = outage.len().saturating_sub(SECOND + PRECISION)..=outage.len() + PRECISION;
        let mut ends = self.alerts_of(node).filter(|(_, topic, _)| topic.status() == Status::Resolved);
        ends.all(|(at, _, alert)| {
            // A leader notices a step or its election within a second.
            let time = outage.start.saturating_sub(PRECISION)..at + 1;
            let has_clock = |past| self.during(time.clone()).iter().any(|tick| tick.clock_past == past);
            let is_right = match alert.lasted() {
                // "A clock that is set while its server is stopped can make a duration wrong."
                Some(seconds) => exact.contains(&(seconds as usize * SECOND)) || has_clock(ClockPast::WrongSinceStart),
                None if self.has_wrong_clock(time.clone()) => true,
                // A step also counts "in the minute before a change of leader".
                None => self.has_election(time.clone()) && has_clock(ClockPast::SteppedInLastMinute),
            };
            at >= outage.end && is_right
        })
    }

    /// Whether a new leader has read these ticks from a history in which a wrong clock may have moved them.
    fn may_be_moved(&self, ticks: Range<usize>) -> bool {
        let movable_from = ticks.start.saturating_sub(LONGEST_WRONG_CLOCK as usize * SECOND);
        self.has_wrong_clock(movable_from..ticks.end) && self.has_election(ticks)
    }

    fn has_election(&self, ticks: Range<usize>) -> bool {
        self.during(ticks).iter().any(|tick| tick.disturbance == Some(Disturbance::Election))
    }

    fn can_deliver(&self, at: usize) -> bool {
        self.ticks[at].has_leader && self.is_receiver_ready(at)
    }

    fn is_receiver_ready(&self, at: usize) -> bool {
        self.during(at.saturating_sub(BACKOFF)..at + 1).iter().all(|tick| tick.is_receiver_well)
    }

    /// The alerts of a node in all messages, each with its tick and its topic.
    fn alerts_of<'a>(&'a self, node: &'a str) -> impl Iterator<Item = (usize, Topic, &'a Alert)> {
        self.alerts().filter(move |(.., alert)| alert.node == node)
    }

    fn alerts(&self) -> impl Iterator<Item = (usize, Topic, &Alert)> {
        self.messages.iter().flat_map(|(time, message)| {
            message.alerts.iter().map(move |alert| ((time / TICK) as usize, message.topic, alert))
        })
    }

    /// The receiver's open alerts before this tick.
    fn open_at(&self, tick: usize) -> BTreeMap<Key, &Alert> {
        let mut open = BTreeMap::new();
        for (_, topic, alert) in self.alerts().take_while(|(at, ..)| *at < tick) {
            match topic.status() {
                Status::Firing => open.insert(alert.key(), alert),
                Status::Resolved | Status::Test => open.remove(&alert.key()),
            };
        }
        open
    }

    fn messages_near(&self, node: &str, tick: usize) -> String {
        let near = self.alerts_of(node).filter(|(at, ..)| at.abs_diff(tick) < 90 * SECOND);
        let line = |(at, topic, alert): (usize, Topic, &Alert)| {
            let since = (alert.since.0 as i64 - EPOCH as i64) / TICK as i64;
            format!("{at} {topic:?} {} {:?} {:?} since={since}\n", alert.check, alert.level, alert.phase)
        };
        near.map(line).collect()
    }
}

/// Returns the ranges of ticks below `count` in which something holds without a break.
fn periods(count: usize, holds: impl Fn(usize) -> bool) -> Vec<Range<usize>> {
    let mut periods: Vec<Range<usize>> = Vec::new();
    for at in (0..count).filter(|at| holds(*at)) {
        match periods.last_mut() {
            Some(last) if last.end == at => last.end += 1,
            _ => periods.push(at..at + 1),
        }
    }
    periods
}

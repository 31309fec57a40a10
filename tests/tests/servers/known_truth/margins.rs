//! The delays that the manual permits. Quotations are from the pages in `docs/reference`.
//!
//! Delays count in working leadership, which is the time between probe writes that succeed in a row. A delay that a fault
//! permits only holds near that fault. What the probes see in the catalog can shorten a delay, but never extends it.

use std::time::Duration;

use agent_tests::faults::Fault;

use super::{
    subject::{Source, Subject},
    truth::{NEVER, Span, Time, Truth},
};

/// The setting `notify.after`. "Times scale with `notify.after`; these are for the default, 30 s" (alerts.md).
pub const AFTER: Duration = Duration::from_secs(6);
/// An outage must outlast `after` by this much. Problems "are noticed within a second" (history.md). The rest is for a
/// busy machine.
pub const NOTICE: Duration = Duration::from_secs(3);
/// A gap "counts if the problem is still there after 10 s under the next leader" (alerts.md). One and a half seconds more are for
/// a busy machine.
const CONFIRMATION: Duration = Duration::from_millis(AFTER.as_secs() * 1000 / 3 + 1500);
/// Two measurements of one outage may differ by this much, because each end is "noticed within a second" (history.md).
pub const RESOLUTION: Duration = Duration::from_secs(2);
/// "Many problems change together: one message, delayed up to 2 min" (alerts.md).
pub const BATCH: Duration = AFTER.saturating_mul(4);
/// A problem that returns "must then be gone for 1 min to resolve, and for 10 min on later returns" (alerts.md).
pub const FLAPPING: Duration = AFTER.saturating_mul(20);
/// "Gossip needs another 5–30 s to detect a failed node" (alerts.md).
const GOSSIP: Duration = Duration::from_secs(30);
/// "A node that has not rejoined 10 s after the leader's start is marked critical" (servers.md).
const UNKNOWN_NODE: Duration = Duration::from_secs(10).saturating_add(NOTICE);
/// "A new status is sent at once" (checks.md). The board reads its sensor every 2 s.
const SYNC: Duration = Duration::from_secs(2).saturating_add(NOTICE);
/// The interval of watched hosts.
pub const INTERVAL: Duration = Duration::from_secs(1);
/// A new leader checks each watched host "within its interval" (watched-hosts.md). It reads the catalog once a second.
const WATCH: Duration = INTERVAL.saturating_add(NOTICE);
/// If the servers do not answer, an agent tries again "every 15 to 30 s" (checks.md), after a timeout of 15 s.
pub const RETRY: Duration = Duration::from_secs(45);
/// After a restore, "the open alert waits 90 s for that agent before it ends" (alerts.md).
pub const SYNC_AFTER_RESTORE: Duration = Duration::from_secs(90);

/// Returns when a subject that is down since `start` has outlasted `after` by the margin, so that it must be reported.
pub fn due(truth: &Truth, subject: &Subject, start: Time) -> Time {
    let known = failure_known(truth, subject, start);
    let mut due = truth.after_working(known + AFTER, NOTICE);
    for fault in truth.faults_of(&Fault::INTERRUPTIONS) {
        if fault.start <= due && known <= fault.end {
            due = due.max(truth.after_working(fault.end, CONFIRMATION));
        }
    }
    // "Times are those of the leader's clock" (history.md), so a wrong one cannot measure the time without a leader.
    if truth.has_fault(&Fault::CLOCKS, known..due) {
        return due.max(truth.after_working(known, AFTER + NOTICE));
    }
    due
}

/// Returns when the servers knew, or had to know, that a subject is down since `start`.
pub fn failure_known(truth: &Truth, subject: &Subject, start: Time) -> Time {
    let mut deadline = sync_deadline(truth, subject, start);
    if subject.source == Source::Gossip {
        for power_cut in truth.faults_of(&[Fault::PowerCut]).filter(|fault| start <= fault.end) {
            deadline = deadline.min(undisturbed(truth, subject, power_cut.end, UNKNOWN_NODE));
        }
    }
    let first = truth.probes_in(start..deadline).find(|probe| probe.shows_down(subject));
    first.map_or(deadline, |probe| probe.time)
}

/// Returns the spans in which the servers may have taken a subject as down, in order and without overlaps.
pub fn possibly_down(truth: &Truth, subject: &Subject) -> Vec<Span> {
    let mut spans: Vec<Span> = truth.outages_of(subject).chain(truth.doubts_of(subject)).collect();
    spans.sort_by_key(|span| span.start);
    let mut merged: Vec<Span> = Vec::new();
    for (at, span) in spans.iter().enumerate() {
        let next = spans[at + 1..].iter().map(|next| next.start).find(|start| *start > span.end);
        let end = recovery_known(truth, subject, span.end..next.unwrap_or(NEVER));
        match merged.last_mut() {
            Some(last) if span.start <= last.end => last.end = last.end.max(end),
            _ => merged.push(span.start..end),
        }
    }
    merged
}

/// Returns when the servers knew, or had to know, that a subject has recovered for the span `up`.
fn recovery_known(truth: &Truth, subject: &Subject, up: Span) -> Time {
    let deadline = sync_deadline(truth, subject, up.start).min(up.end);
    let last_down = truth.probes_in(up.start..deadline).rfind(|probe| probe.shows_down(subject));
    let since = last_down.map_or(up.start, |probe| probe.time);
    let first_up = truth.probes_in(since..deadline).find(|probe| !probe.shows_down(subject));
    first_up.map_or(deadline, |probe| probe.time)
}

/// Returns when a change of a subject at `time` must be in the catalog.
pub fn sync_deadline(truth: &Truth, subject: &Subject, time: Time) -> Time {
    match subject.source {
        Source::CatalogApi => time,
        Source::Servers => undisturbed(truth, subject, time, WATCH),
        Source::Gossip => undisturbed(truth, subject, time, GOSSIP),
        Source::Agent => {
            let at_once = truth.after_working(time, SYNC);
            let is_near = |span: &Span| span.start <= at_once && time <= span.end + RETRY;
            if disturbances(truth, subject).iter().any(is_near) {
                return undisturbed(truth, subject, time, RETRY);
            }
            at_once
        }
    }
}

/// Returns the end of a delay that begins at `start`, and begins again after each disturbance that interrupts it.
fn undisturbed(truth: &Truth, subject: &Subject, start: Time, delay: Duration) -> Time {
    let mut end = truth.after_working(start, delay);
    for span in disturbances(truth, subject) {
        if span.start <= end {
            end = end.max(truth.after_working(span.end, delay));
        }
    }
    end
}

/// Returns the spans in which a subject's state may not have reached the catalog, in order.
fn disturbances(truth: &Truth, subject: &Subject) -> Vec<Span> {
    let mut spans: Vec<Span> = truth.faults_of(&Fault::INTERRUPTIONS).collect();
    if subject.source == Source::Agent {
        let node = Subject::node(&subject.node);
        spans.extend(truth.outages_of(&node).chain(truth.doubts_of(&node)));
    }
    spans.sort_by_key(|span| span.start);
    spans
}

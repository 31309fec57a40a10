//! What the test has done and measured. All times count from the start of the run, on the test's monotonic clock.

use std::{
    collections::BTreeSet,
    ops::Range,
    time::{Duration, Instant},
};

use agent_tests::{
    faults::Fault,
    http::{list, text},
};
use serde_json::Value;

use super::{cluster::PROBE_TIMEOUT, subject::Subject};

pub type Time = Duration;
pub type Span = Range<Time>;
/// The end of a span that goes on, and the time of something that has not happened yet.
pub const NEVER: Time = Duration::from_secs(1_000_000);

pub struct Truth {
    start: Instant,
    /// When subjects were certainly down.
    pub outages: Vec<Outage>,
    /// When subjects may count as down, but need not, as while a write is not acknowledged.
    pub doubts: Vec<Outage>,
    /// When services were gone because of `deregister_critical_service_after`.
    pub losses: Vec<Outage>,
    pub faults: Vec<(Fault, Span)>,
    /// When a server has died for good.
    pub server_death: Time,
    pub probes: Vec<Probe>,
    pub timeline: Vec<(Time, String)>,
}

pub struct Outage {
    pub subject: Subject,
    pub span: Span,
}

/// A write that a leader has committed, and its catalog just after that.
pub struct Probe {
    pub time: Time,
    /// The working leadership since the previous probe.
    worked: Duration,
    /// The critical checks and those of missing lost services, as `NODE/ID`.
    critical: BTreeSet<String>,
    /// The critical checks that have no result yet.
    waiting: BTreeSet<String>,
}

impl Probe {
    pub fn shows_down(&self, subject: &Subject) -> bool {
        self.critical.contains(&format!("{}/{}", subject.node, subject.check))
    }

    pub fn shows_waiting(&self, subject: &Subject) -> bool {
        self.waiting.contains(&format!("{}/{}", subject.node, subject.check))
    }
}

impl Truth {
    pub fn new() -> Self {
        Truth {
            start: Instant::now(),
            outages: Vec::new(),
            doubts: Vec::new(),
            losses: Vec::new(),
            faults: Vec::new(),
            server_death: NEVER,
            probes: Vec::new(),
            timeline: Vec::new(),
        }
    }

    pub fn note(&mut self, event: String) {
        self.timeline.push((self.now(), event));
    }

    pub fn fail(&mut self, subject: &Subject) {
        self.note(format!("{subject} fails"));
        self.outages.push(Outage { subject: subject.clone(), span: self.now()..NEVER });
    }

    pub fn lose(&mut self, subject: &Subject) {
        self.note(format!("{subject} is lost"));
        self.losses.push(Outage { subject: subject.clone(), span: self.now()..NEVER });
    }

    pub fn doubt(&mut self, subject: &Subject, span: Span) {
        self.doubts.push(Outage { subject: subject.clone(), span });
    }

    /// Ends the outage, the loss and the doubts of a subject.
    pub fn recover(&mut self, subject: &Subject) {
        if self.is_down(subject, self.now()) {
            self.note(format!("{subject} recovers"));
        }
        let now = self.now();
        for outage in self.outages.iter_mut().chain(&mut self.losses).chain(&mut self.doubts) {
            if outage.subject == *subject && outage.span.end == NEVER {
                outage.span.end = now;
            }
        }
    }

    pub fn begin_fault(&mut self, fault: Fault, victims: &str) {
        self.note(format!("FAULT {fault:?} of {victims}"));
        self.faults.push((fault, self.now()..NEVER));
    }

    /// Ends the last fault, and returns its span.
    pub fn end_fault(&mut self, fault: Fault) -> Span {
        self.note(format!("FAULT {fault:?} ends"));
        let now = self.now();
        let (_, span) = self.faults.last_mut().expect("a fault begins before it ends");
        span.end = now;
        span.clone()
    }

    /// Records a successful probe, with the catalog's critical checks and its services.
    pub fn add_probe(&mut self, checks: &Value, services: &Value) {
        let name = |row| format!("{}/{}", text(row, "Node"), text(row, "CheckID"));
        let mut critical: BTreeSet<String> = list(checks).iter().map(name).collect();
        let waiting = list(checks).iter().filter(|check| check["Output"] == "").map(name).collect();
        for Outage { subject, .. } in &self.losses {
            if services.get(&subject.check).is_none() {
                critical.insert(subject.to_string());
            }
        }
        let (previous, before) = self.probes.last().map(|last| (last.time, last.critical.clone())).unwrap_or_default();
        for check in critical.difference(&before) {
            self.note(format!("  catalog: {check} is down"));
        }
        for check in before.difference(&critical) {
            self.note(format!("  catalog: {check} is up or removed"));
        }
        let time = self.now();
        let worked = if time - previous <= PROBE_TIMEOUT { time - previous } else { Duration::ZERO };
        self.probes.push(Probe { time, worked, critical, waiting });
    }

    /// Records that the leader has changed, so the time before the last probe was not all working leadership.
    pub fn note_election(&mut self, leader: &str) {
        self.note(format!("  {leader} leads"));
        if let Some(last) = self.probes.last_mut() {
            last.worked = Duration::ZERO;
        }
    }

    pub fn now(&self) -> Time {
        self.start.elapsed()
    }

    pub fn time_of(&self, instant: Instant) -> Time {
        instant.saturating_duration_since(self.start)
    }

    /// Returns the subjects that have not recovered.
    pub fn dead(&self) -> impl Iterator<Item = &Subject> {
        self.outages.iter().filter(|outage| outage.span.end == NEVER).map(|outage| &outage.subject)
    }

    /// Returns each subject that has been down or in doubt.
    pub fn subjects(&self) -> BTreeSet<Subject> {
        self.outages.iter().chain(&self.doubts).map(|outage| outage.subject.clone()).collect()
    }

    pub fn is_down(&self, subject: &Subject, time: Time) -> bool {
        self.outages_of(subject).any(|span| span.contains(&time))
    }

    pub fn outages_of(&self, subject: &Subject) -> impl Iterator<Item = Span> {
        spans_of(&self.outages, subject)
    }

    pub fn doubts_of(&self, subject: &Subject) -> impl Iterator<Item = Span> {
        spans_of(&self.doubts, subject)
    }

    pub fn losses_of(&self, subject: &Subject) -> impl Iterator<Item = Span> {
        spans_of(&self.losses, subject)
    }

    pub fn faults_of(&self, kinds: &[Fault]) -> impl Iterator<Item = Span> {
        self.faults.iter().filter(|(fault, _)| kinds.contains(fault)).map(|(_, span)| span.clone())
    }

    /// Whether a fault of one of these kinds overlaps with `span`.
    pub fn has_fault(&self, kinds: &[Fault], span: Span) -> bool {
        self.faults_of(kinds).any(|fault| fault.start <= span.end && span.start <= fault.end)
    }

    pub fn probes_in(&self, span: Span) -> impl DoubleEndedIterator<Item = &Probe> {
        self.probes.iter().filter(move |probe| span.contains(&probe.time))
    }

    /// Returns when the working leadership since `start` has added up to `amount`.
    pub fn after_working(&self, start: Time, amount: Duration) -> Time {
        let mut sum = Duration::ZERO;
        for probe in self.probes_in(start..NEVER) {
            sum += probe.worked.min(probe.time - start);
            if sum >= amount {
                return probe.time;
            }
        }
        NEVER
    }
}

fn spans_of(outages: &[Outage], subject: &Subject) -> impl Iterator<Item = Span> {
    outages.iter().filter(move |outage| outage.subject == *subject).map(|outage| outage.span.clone())
}

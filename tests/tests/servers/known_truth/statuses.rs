//! Compares the catalog and `lictor status` with the truth. Each rule returns its violations as text.

use agent_tests::{
    faults::Fault,
    http::{list, text},
};
use serde_json::Value;

use super::{
    cluster::{BOARD, service_of},
    margins::{NOTICE, RESOLUTION},
    subject::{Source, Subject, critical_problems},
    truth::{NEVER, Span, Truth},
};

/// What is dead must be critical in the JSON of `lictor status`. A dead machine takes its service down.
pub fn hidden_failures(truth: &Truth, status: &Value) -> Vec<String> {
    let mut violations = Vec::new();
    for subject in truth.dead() {
        let Some(problem) = critical_problems(status).find(|problem| subject.is_part_of(problem)) else {
            violations.push(format!("wrong status: {subject} is dead, but not critical"));
            continue;
        };
        if subject.source != Source::Gossip || subject.node == BOARD {
            continue;
        }
        let service = service_of(&subject.node);
        if !list(&problem["Services"]).iter().any(|it| it["Name"] == service && it["Healthy"] == 0) {
            violations.push(format!("wrong status: {subject} is dead, but its service {service} is not down"));
        }
    }
    violations
}

/// Nothing else may be critical there.
pub fn invented_failures(truth: &Truth, status: &Value) -> Vec<String> {
    let mut violations = Vec::new();
    for problem in critical_problems(status) {
        let is_dead = |node: &Value| truth.dead().any(|subject| *node == subject.node && subject.is_part_of(problem));
        let nodes = list(&problem["Nodes"]);
        if nodes.is_empty() || !nodes.iter().all(is_dead) {
            let [kind, name, output] = ["Kind", "Name", "Output"].map(|field| text(problem, field));
            violations.push(format!("healthy but critical: {kind} {name} on {}: {output}", problem["Nodes"]));
        }
    }
    violations
}

/// A status in the catalog that was right must stay so, until the truth changes or a snapshot is restored.
pub fn relapses(truth: &Truth) -> Vec<String> {
    truth.subjects().iter().filter_map(|subject| first_relapse(truth, subject)).collect()
}

fn first_relapse(truth: &Truth, subject: &Subject) -> Option<String> {
    let mut right_since = NEVER;
    for pair in truth.probes.windows(2) {
        let (last, probe) = (&pair[0], &pair[1]);
        if may_change(truth, subject, last.time..probe.time) {
            right_since = NEVER;
        }
        let is_down = truth.is_down(subject, probe.time);
        let is_node = subject.source == Source::Gossip;
        // Gossip can take a live node as failed at any time. "A check is critical, without an output, until its first result"
        // (history.md).
        if !is_down && (is_node || probe.shows_waiting(subject)) {
            continue;
        }
        if probe.shows_down(subject) != is_down {
            if right_since <= last.time {
                let time = probe.time;
                return Some(format!("relapse: {subject} was right at {right_since:.1?}, and wrong at {time:.1?}"));
            }
            right_since = NEVER;
        } else if last.shows_down(subject) != is_down {
            right_since = probe.time;
        } else if right_since == NEVER && !is_node {
            // The catalog has not changed, so the write of a short failure or recovery may still be under way.
            right_since = truth.after_working(probe.time, NOTICE);
        }
    }
    None
}

/// Whether the right status of a subject has changed in `span`, or was unknown.
fn may_change(truth: &Truth, subject: &Subject, span: Span) -> bool {
    let overlaps = |other: Span| other.start <= span.end && span.start <= other.end;
    truth.outages_of(subject).any(|outage| span.contains(&outage.start) || span.contains(&outage.end))
        || truth.doubts_of(subject).any(overlaps)
        // A probe can miss a lost service before the test has noticed the loss.
        || truth.losses_of(subject).any(|loss| overlaps(loss.start.saturating_sub(RESOLUTION)..loss.start))
        || truth.has_fault(&[Fault::Restore], span.clone())
}

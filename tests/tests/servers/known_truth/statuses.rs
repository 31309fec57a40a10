//! Compares the catalog and `lictor status` with the truth. Each rule returns its violations as text.

use std::{ops::Range, time::Duration};

use agent_tests::{
    faults::Fault,
    http::{list, text},
};
use serde_json::{Value, json};

use super::{
    cluster::{BOARD, service_of},
    margins::{self, NOTICE, RESOLUTION},
    subject::{Source, Subject, critical_problems},
    truth::{NEVER, Outage, Probe, Span, Truth},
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
            if right_since <= last.time && !is_delayed_in_order(truth, subject, probe) {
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

/// Whether `probe` shows a true failure or recovery that a cut-off has held up, and that the next change follows at once. No agent can
/// take back a write that is in the network. A machine's write that comes after the later one is no such case, because nothing corrects it
/// at once. That of a board would look the same, so the board has no such exception.
fn is_delayed_in_order(truth: &Truth, subject: &Subject, probe: &Probe) -> bool {
    let shown = probe.shows_down(subject);
    let mut cuts = truth.faults_of(&[Fault::CutOff]);
    let Some(cut) =
        cuts.find(|cut| cut.start <= probe.time && probe.time <= margins::sync_deadline(truth, subject, cut.end))
    else {
        return false;
    };
    // A write from just before the cut-off may be held up too.
    let held = cut.start.saturating_sub(NOTICE)..cut.end;
    let mut changes = truth.outages_of(subject).flat_map(|outage| [(outage.start, true), (outage.end, false)]);
    let Some((change, _)) = changes.find(|(time, is_down)| held.contains(time) && *is_down == shown) else {
        return false;
    };
    let is_new = truth.probes_in(change..probe.time).all(|earlier| earlier.shows_down(subject) != shown);
    let mut next = truth.probes_in(probe.time..truth.after_working(probe.time, RESOLUTION));
    subject.source == Source::Agent
        && subject.node != BOARD
        && is_new
        && next.any(|next| next.shows_down(subject) != shown)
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

/// Returns the relapses of a check that fails from 11 s to 12 s, if the catalog has it as down in these spans of seconds.
fn relapses_of_short_failure(fault: Fault, shown: &[Range<u64>]) -> usize {
    let subject = Subject::new(Source::Agent, "app", "shop");
    let seconds = Duration::from_secs;
    let mut truth = Truth::new();
    truth.faults.push((fault, seconds(10)..seconds(20)));
    truth.outages.push(Outage { subject, span: seconds(11)..seconds(12) });
    let critical = json!([{"Node": "app", "CheckID": "shop", "Output": "503"}]);
    for time in (0..400).map(|tick| Duration::from_millis(tick * 250 + 100)) {
        let is_shown = shown.iter().any(|span| span.contains(&time.as_secs()));
        truth.add_probe_at(time, if is_shown { &critical } else { &Value::Null }, &Value::Null);
    }
    relapses(&truth).len()
}

#[test]
#[expect(clippy::single_range_in_vec_init, reason = "these are lists of spans")]
fn only_a_write_that_a_cut_off_delays_in_order_is_no_relapse() {
    assert_eq!(relapses_of_short_failure(Fault::CutOff, &[20..21]), 0);
    assert_eq!(relapses_of_short_failure(Fault::CutOff, &[20..30]), 1, "the recovery does not follow");
    assert_eq!(relapses_of_short_failure(Fault::CutOff, &[20..21, 23..24]), 1, "the failure arrives twice");
    assert_eq!(relapses_of_short_failure(Fault::WrongClock, &[20..21]), 1, "nothing has delayed it");
}

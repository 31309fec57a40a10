//! Compares the history with the problems that exist now. It has no clock and no I/O.
//!
//! The symptoms say what is wrong, as they do for alerts. The stored transitions of checks give the exact times, and the
//! problems that began and ended between two passes.

use std::{borrow::Cow, collections::HashMap};

use agent_base::{
    listed::NodeView,
    model::{Effect, EntryType, HistoryEntry, PASSING, SERF_HEALTH, UNREACHABLE, is_maintenance},
    name_case::fold,
};
use agent_health::{Finding, Health, Item, ListingKind, ProblemKind, Severity, Symptom};
use agent_store::state::{
    HasId as _, NodeEntry, State, Transition,
    history::{Record, Scope, Update},
};

use super::boards;

/// Longer causes lose their middle, because errors often end with what matters. In bytes.
const MAX_CAUSE: usize = 240;
/// The same for the names and IDs of checks.
const MAX_NAME: usize = 128;
/// A check is critical, without an output, until its first result. That is no problem for this many milliseconds.
const FIRST_RESULT: u64 = 30_000;

/// What exists now, with its problems.
type Present<'a> = HashMap<(Scope, Cow<'a, str>), (&'a str, Vec<HistoryEntry>)>;

/// Returns what differs from the history in `state`, and whether a check still waits for its first result. `before` is the
/// state of the last pass, if there was one.
pub(super) fn find(state: &State, before: Option<&State>, findings: Vec<Finding>, now: u64) -> (Vec<Update>, bool) {
    let nodes: Vec<NodeView<'_>> = state.nodes().map(Into::into).collect();
    let (health, history) = (Health::new(&nodes, findings, false), state.history());
    let mut present = Present::with_capacity(nodes.len() + 1);
    present.insert((Scope::Cluster, "".into()), ("", Vec::new()));
    present.extend(nodes.iter().map(|node| ((Scope::Node, fold(node.name)), (node.name, Vec::new()))));
    for symptom in health.symptoms().iter().filter(|symptom| symptom.kind != ProblemKind::NoLeader) {
        let scope = if symptom.node.is_empty() { Scope::Cluster } else { Scope::Node };
        let start = symptom.check.map(|check| crate::check_since(state, check).unix_millis).filter(|it| *it > 0);
        let own = present.entry((scope, fold(symptom.node))).or_insert((symptom.node, Vec::new()));
        own.1.push(problem(symptom, start.unwrap_or(now)));
    }
    for service in health.items(ListingKind::Services) {
        // Names that differ only in case are one service in DNS, which is up if any of them is.
        let outage = Vec::from_iter(outage(&service, now));
        let own = present.entry((Scope::Service, fold(service.name))).or_insert((service.name, outage.clone()));
        own.1.truncate(outage.len());
    }
    for record in history.records() {
        let (what, status, effect) = (EntryType::Removed, Severity::Warning, Effect::Unknown);
        let removed = HistoryEntry { what, status, effect, name: "not in the catalog", start: now, ..<_>::default() };
        present.entry((record.scope, fold(&record.name))).or_insert_with(|| (&record.name, vec![removed.owned()]));
    }
    let (room, mut is_waiting, mut updates) = (history.share() / 2, false, Vec::new());
    for ((scope, _), (name, mut problems)) in present {
        let record = history.record(scope, name);
        let node = state.node(name).filter(|_| scope == Scope::Node);
        let earlier = node.and(before).and_then(|before| before.node(name));
        let mut update = Update { scope, name: name.to_owned(), ..Update::default() };
        update.board = record.and_then(|record| record.board.clone());
        if let Some(node) = node {
            boards::follow(node, earlier, &mut update, now);
            if earlier.is_none_or(|earlier| !std::ptr::eq(earlier, node)) && before.is_some() {
                update.ended.extend(short_problems(node, earlier));
            }
            let started = update.board.as_ref().map_or(0, |marks| marks.started);
            let is_first = |entry: &HistoryEntry| awaits_first_result(entry, node, started, now);
            update.ended.retain(|entry| !is_first(entry));
            is_waiting |= problems.iter().any(is_first);
            problems.retain(|entry| !is_first(entry));
        }
        limit(&mut update.ended, room);
        limit(&mut problems, room);
        compare(record, problems, node, &mut update, now);
        if record.is_none_or(|it| it.open != update.open || it.board != update.board || !update.ended.is_empty()) {
            updates.push(update);
        }
    }
    (updates, is_waiting)
}

/// Ends the entries of `record` that are not among the `problems`, and opens those that are new.
fn compare(record: Option<&Record>, problems: Vec<HistoryEntry>, node: Option<&NodeEntry>, to: &mut Update, now: u64) {
    let is_same = |one: &HistoryEntry, other: &HistoryEntry| identity(one) == identity(other);
    let mut covered_until = 0;
    for entry in record.into_iter().flat_map(|record| &record.open) {
        if problems.iter().any(|problem| is_same(problem, entry)) {
            to.open.push(entry.clone());
            continue;
        }
        let changes = node.map_or(&[][..], |node| node.transitions(&entry.check));
        let change = changes.iter().find(|change| change.unix_millis > entry.start);
        let end = change.map_or(now, |change| change.unix_millis).max(entry.start);
        to.ended.push(HistoryEntry { end, ..entry.clone() });
        if entry.check == SERF_HEALTH || is_maintenance(&entry.check) {
            covered_until = covered_until.max(end);
        }
    }
    for problem in problems {
        if !to.open.iter().any(|entry| is_same(entry, &problem)) {
            // A failed node or a maintenance has explained the check until now.
            to.open.push(HistoryEntry { start: problem.start.max(covered_until), ..problem });
        }
    }
}

/// What tells problems apart. Outputs change too often for that.
fn identity(entry: &HistoryEntry) -> (EntryType, &str, Severity, &str, &str) {
    (entry.what, &entry.kind, entry.status, &entry.service, &entry.check)
}

/// Keeps the most important entries that fit into `room` bytes. One more entry stands for all others.
fn limit(entries: &mut Vec<HistoryEntry>, mut room: usize) {
    entries.sort_by_key(|entry| std::cmp::Reverse((entry.effect, entry.status)));
    let is_too_large = |entry: &mut HistoryEntry| room.checked_sub(entry.size()).map(|left| room = left).is_none();
    let first = entries.extract_if(.., is_too_large).reduce(|first, _| first);
    if let Some(HistoryEntry { status, effect, start, end, .. }) = first {
        let (kind, name, cause) = ("more", "more problems", "there were too many at once to record each");
        entries.push(HistoryEntry { kind, status, effect, name, cause, start, end, ..<_>::default() }.owned());
    }
}

fn problem(symptom: &Symptom<'_>, start: u64) -> HistoryEntry {
    let effect = match (symptom.kind, symptom.status) {
        _ if !symptom.service.is_empty() => Effect::Up,
        (_, Severity::Maintenance) => Effect::Planned,
        (ProblemKind::Failed | ProblemKind::Check, Severity::Critical) => Effect::Down,
        (ProblemKind::Late | ProblemKind::Unheard | ProblemKind::NeverJoined, _) => Effect::Unknown,
        _ => Effect::Up,
    };
    HistoryEntry {
        kind: symptom.kind.name(),
        status: symptom.status,
        effect,
        name: shorten(symptom.name, MAX_NAME),
        service: symptom.service.to_owned(),
        check: shorten(symptom.check.map_or("", |check| check.id()), MAX_NAME),
        cause: shorten(symptom.output, MAX_CAUSE),
        start,
        ..HistoryEntry::default()
    }
}

/// Returns the entry of a service that has no instance that is known to be healthy.
fn outage(service: &Item<'_>, start: u64) -> Option<HistoryEntry> {
    let status = service.status();
    let (effect, name, cause) = match status {
        _ if service.healthy > 0 => return None,
        Severity::Maintenance => (Effect::Planned, "maintenance", "all instances are in maintenance"),
        Severity::Critical => (Effect::Down, "down", "no instance is healthy"),
        _ => (Effect::Unknown, "unknown", "the states of its instances cannot be updated"),
    };
    let service = service.name;
    Some(HistoryEntry { kind: name, status, effect, name, service, cause, start, ..<_>::default() }.owned())
}

/// Returns the problems of checks that have begun and ended since `earlier`.
fn short_problems(node: &NodeEntry, earlier: Option<&NodeEntry>) -> Vec<HistoryEntry> {
    let mut found = Vec::new();
    for check in &node.checks {
        let (all, seen) = (node.transitions(check.id()), earlier.and_then(|it| it.transitions(check.id()).last()));
        let new = &all[all.iter().rposition(|change| Some(change) == seen).map_or(0, |at| at + 1)..];
        for (Transition { to, output, unix_millis, .. }, end) in new.iter().zip(new.iter().skip(1)) {
            let (kind, name, output) = match (check.id(), Severity::parse(to)) {
                _ if to == PASSING => continue,
                (SERF_HEALTH, Severity::Critical) => {
                    (ProblemKind::Failed, ProblemKind::Failed.title(), output.trim_start_matches(UNREACHABLE))
                }
                (SERF_HEALTH, _) => (ProblemKind::Registration, ProblemKind::Registration.title(), &**output),
                (id, _) => (ProblemKind::Check, if check.name().is_empty() { id } else { check.name() }, &**output),
            };
            let symptom = Symptom::of(kind, Severity::parse(to), &**check, name, output);
            found.push(HistoryEntry { end: end.unix_millis.max(*unix_millis), ..problem(&symptom, *unix_millis) });
        }
    }
    found
}

/// Whether the check only fails because it is new, or because its board has `started` just now.
fn awaits_first_result(entry: &HistoryEntry, node: &NodeEntry, started: u64, now: u64) -> bool {
    let is_silent = entry.cause.is_empty() && entry.status == Severity::Critical && entry.what == EntryType::Problem;
    is_silent
        && entry.check != SERF_HEALTH
        && now.abs_diff(entry.start) < FIRST_RESULT
        && (node.transitions(&entry.check).is_empty() || started.abs_diff(entry.start) < FIRST_RESULT)
}

/// Trims a text, and removes its middle if it has more than about `limit` bytes.
pub(super) fn shorten(text: &str, limit: usize) -> String {
    let text = text.trim();
    if text.len() <= limit {
        return text.to_owned();
    }
    let (head, tail) = (text.floor_char_boundary(limit / 2), text.ceil_char_boundary(text.len() - limit / 2));
    format!("{}…{}", &text[..head], &text[tail..])
}

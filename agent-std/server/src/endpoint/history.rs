//! `Internal.History`: the problems, restarts and updates of a node, a service or the cluster.

use std::{cmp::Reverse, collections::HashSet};

use agent_base::time::unix_millis;
use agent_health::{Day, ProblemKind};
use agent_store::state::history::{DAY, MAX_AGE, Record, Scope};

use super::*;

/// Maximum number of entries in one answer.
const MOST: usize = 5000;
/// If no leader is known to have recorded for longer than this, in milliseconds, the present is unknown.
const LONGEST_PAUSE: u64 = 15_000;
/// A shorter gap, in milliseconds, is not drawn in the chart. An election would make a quarter of an hour unknown.
const CHARTED_GAP: u64 = 60_000;
/// The numbers of days for which the availability is returned.
const DAYS: [u64; 3] = [1, 7, 30];

pub(super) async fn read(call: Call<'_>) -> CallResult {
    // Reading the history of all nodes is as much work as reading all checks.
    let interests = |args: &HistoryRequest| match args.node.is_empty() {
        true => vec![topic(Topic::History), topic(Topic::Nodes)],
        false => vec![topic(Topic::History)],
    };
    call.read(interests, |context, args| {
        let view = context.shared.view();
        let now = context.state.history().now(unix_millis());
        let recorded = context.shared.recorded_until(context.state);
        let has_leader = view.is_leader || view.leader.is_some();
        let is_recording = has_leader && now.saturating_sub(recorded) <= LONGEST_PAUSE;
        let history = select(context.state, context.may, args, now, (!is_recording).then_some(recorded));
        Ok((context.state.history().index(), HistoryReply { history, ..<_>::default() }))
    })
    .await
}

/// Returns what a token may read of the history that a request names. `now` is a stored time, and so is `gap_since`, which is
/// set if nobody records now.
pub(crate) fn select(
    state: &State,
    may: &dyn Authorizer,
    args: &HistoryRequest,
    now: u64,
    gap_since: Option<u64>,
) -> Option<History> {
    let table = state.history();
    let timeline = table.timeline();
    let since = timeline.shown_before(now, if args.within == 0 { MAX_AGE } else { args.within.min(MAX_AGE) });
    let is_readable = |record: &&Record| match record.scope {
        Scope::Cluster => true,
        Scope::Node => may.reads(Resource::Node(&record.name)),
        Scope::Service => may.reads(Resource::Service(&record.name)),
    };
    let named = |scope, name: &str| table.record(scope, name).filter(is_readable);
    let cluster = table.record(Scope::Cluster, "")?;
    let subject = match (args.node.as_str(), args.service_name.as_str()) {
        ("", "") => cluster,
        (node, service) => named(Scope::Node, node).or_else(|| named(Scope::Service, service))?,
    };
    let (scope, name) = (subject.scope, subject.name.as_str());
    let hosts = state.instances(if scope == Scope::Service { name } else { "" }).1;
    let hosts: HashSet<_> = hosts.map(|(node, _)| name_case::fold(&node.node.node)).collect();
    let is_wanted = |record: &Record, entry: &HistoryEntry<&str>| match (scope, record.scope) {
        // A gap that only separates two stretches.
        _ if entry.what == EntryType::Unknown && timeline.shown(entry.start) == timeline.shown(entry.end) => false,
        // No node shows that a service is lost.
        (Scope::Cluster, Scope::Service) => entry.end == 0,
        // The removal of a node is news once.
        (Scope::Cluster, _) => entry.what != EntryType::Removed || entry.start >= since,
        (_, Scope::Cluster) => entry.what == EntryType::Unknown && entry.end > subject.since,
        // An instance is also down while its node is.
        (Scope::Service, Scope::Node) if entry.service.is_empty() => {
            matches!(entry.effect, Effect::Down | Effect::Planned)
                && (entry.end == 0 || entry.end > subject.since)
                && hosts.contains(&name_case::fold(&record.name))
        }
        (Scope::Service, _) => name_case::same(entry.service, name) || record.scope == Scope::Service,
        (Scope::Node, _) => true,
    };
    let nodes = table.records().take_while(|_| scope != Scope::Node).filter(|record| record.scope == Scope::Node);
    let lost = table.lost_services().take_while(|_| scope == Scope::Cluster);
    let records = [cluster].into_iter().chain((scope != Scope::Cluster).then_some(subject)).chain(nodes).chain(lost);

    let most = usize::try_from(args.limit).ok().filter(|limit| *limit > 0).map_or(MOST, |limit| limit.min(MOST));
    let mut history = History { complete_since: timeline.shown_before(now, MAX_AGE), ..History::default() };
    let mut found = Vec::from_iter(gap_since.map(|start| table.open_gap(start)));
    let mut oldest = 0;
    for record in records {
        let (is_shown, node) = (is_readable(&record), if record.scope == Scope::Node { &*record.name } else { "" });
        // A node that was added later makes no history incomplete, but one that has lost entries does.
        if std::ptr::eq(record, subject) || record.complete_since > record.since && scope == Scope::Cluster {
            history.complete_since = history.complete_since.max(record.complete_since);
        }
        for entry in record.entries_after(since.saturating_sub(1)).filter(|entry| entry.start >= oldest) {
            if !is_wanted(record, &entry) {
                continue;
            }
            if is_shown && (entry.service.is_empty() || may.reads(Resource::Service(entry.service))) {
                found.push(HistoryEntry { node, ..entry });
            } else {
                history.hidden = true;
            }
        }
        if found.len() > 2 * most {
            history.more |= keep_newest(&mut found, most);
            oldest = found.last().map_or(0, |entry| entry.start);
        }
    }
    history.more |= keep_newest(&mut found, most);
    let shown = |entry: HistoryEntry<&str>| {
        let end = if entry.end == 0 { 0 } else { timeline.shown(entry.end) };
        HistoryEntry { start: timeline.shown(entry.start), end, ..entry }.owned()
    };
    history.entries = found.into_iter().map(shown).collect();
    history.now = timeline.shown(now);
    history.complete_since = timeline.shown(history.complete_since);
    match scope {
        Scope::Cluster => return Some(history),
        Scope::Node => history.node = name.to_owned(),
        Scope::Service => history.service = name.to_owned(),
    }
    let recorded = gap_since.map_or(now, |since| since.min(now));
    history.availability = DAYS.map(|days| subject.availability(days, now, recorded, timeline)).into();
    Some(history)
}

/// Returns since when a node has a problem of this kind, in Unix milliseconds. The cluster has an empty name.
pub(super) fn open_since(state: &State, node: &str, kind: ProblemKind) -> Option<u64> {
    let record = state.history().record(if node.is_empty() { Scope::Cluster } else { Scope::Node }, node)?;
    let kind = kind.name();
    record.open.iter().find(|entry| entry.kind == kind).map(|entry| state.history().timeline().shown(entry.start))
}

/// Counts the nodes that had problems in the last 24 hours, as far as a token may read them.
pub(crate) fn day(state: &State, may: &dyn Authorizer, unix_millis: u64) -> Day {
    let table = state.history();
    let timeline = table.timeline();
    let since = timeline.shown_before(table.now(unix_millis), DAY);
    let shown = |start: u64, end: u64| timeline.shown(start)..if end == 0 { u64::MAX } else { timeline.shown(end) };
    let gaps = timeline.gaps().iter().filter(|gap| gap.end > since).map(|gap| shown(gap.start, gap.end));
    let mut day = Day::ending(unix_millis, gaps.filter(|gap| gap.end - gap.start >= CHARTED_GAP));
    let never_joined = ProblemKind::NeverJoined.name();
    for record in table.records().filter(|it| it.scope == Scope::Node && may.reads(Resource::Node(&it.name))) {
        // A provisioned board may wait in a drawer for weeks.
        let problems =
            record.entries_after(since).filter(|it| it.what == EntryType::Problem && it.kind != never_joined);
        let readable = problems.filter(|entry| entry.service.is_empty() || may.reads(Resource::Service(entry.service)));
        let known = shown(record.since, record.removed_since().unwrap_or(0));
        let dropped = shown(record.since, record.complete_since);
        day.add(known, dropped, readable.map(|entry| (shown(entry.start, entry.end), entry.status)));
    }
    day
}

/// Returns whether it has dropped any.
fn keep_newest(found: &mut Vec<HistoryEntry<&str>>, most: usize) -> bool {
    found.sort_by_key(|entry| Reverse(entry.start));
    found.drain(most.min(found.len())..).next().is_some()
}

/// The history only contains what the caller may read, so there is nothing to remove.
impl AclFilter for HistoryReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

with_meta!(HistoryReply);

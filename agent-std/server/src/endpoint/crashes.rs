//! `Internal.Crashes`: the crashes of boards, from their history.

use agent_base::clock::StoredTime;
use agent_core::crash::Crash;
use agent_health::{
    NodeKind,
    crashes::{Event, has_any, keep_latest, of_board},
};
use agent_store::state::history::{MAX_AGE, RESTORED, Record, Scope, crashes};

use super::{history::Present, *};

/// Maximum number of different crashes of one board, so that none pushes out the others.
const MAX_PER_BOARD: usize = 50;
/// The same for all boards together.
const MAX_CRASHES: usize = 10_000;

pub(super) async fn read(call: Call<'_>) -> CallResult {
    // Reading the history of all nodes is as much work as reading all checks.
    let interests = |args: &CrashesRequest| match args.node.is_empty() {
        true => vec![topic(Topic::History), topic(Topic::Nodes)],
        false => vec![topic(Topic::History)],
    };
    call.read(interests, |context, args| {
        let crashes = select(context.state, context.may, args, Present::of(context).now);
        Ok((context.state.history().index(), CrashesReply { crashes, ..<_>::default() }))
    })
    .await
}

/// Returns the crashes that a request names, as far as a token may read them. `None`: it sees no such node or site.
pub fn select(state: &State, may: &dyn Authorizer, args: &CrashesRequest, now: StoredTime) -> Option<Crashes> {
    let table = state.history();
    let timeline = table.timeline();
    let within = if args.within == 0 { MAX_AGE } else { Duration::from_millis(args.within).min(MAX_AGE) };
    let since = timeline.shown_before(now, within);
    let is_at_site = |record: &&Record| {
        args.site.is_empty() || state.node(&record.name).is_some_and(|node| name_case::same(node.site(), &args.site))
    };
    let records: Vec<&Record> = match args.node.as_str() {
        "" => table.records().filter(|record| record.scope == Scope::Node).filter(is_at_site).collect(),
        node => table.record(Scope::Node, node).into_iter().filter(is_at_site).collect(),
    };
    let is_readable = |record: &Record| may.reads(Resource::Node(&record.name));
    // An empty list for a mistyped name would look like good news.
    let is_selection = !args.node.is_empty() || !args.site.is_empty();
    if is_selection && !records.iter().any(|record| is_readable(record)) {
        return None;
    }

    let mut found = Crashes::default();
    // Boards keep their reports while no leader records. A restore loses those that they have sent since the backup.
    let cluster = table.record(Scope::Cluster, "")?;
    let restores = cluster.entries().filter(|entry| entry.what == EntryType::Unknown && entry.cause == RESTORED);
    let mut complete_since = restores.map(|entry| entry.end).fold(since.max(cluster.complete_since), Ord::max);
    for record in records {
        let events =
            record.entries_after(since).filter_map(|entry| Some((timeline.shown(entry.start).0, event(entry)?)));
        if !is_readable(record) {
            found.hidden = found.hidden || has_any(events.map(|(_, event)| event));
            continue;
        }
        let mut own = of_board(&record.name, events);
        // A board that was added later makes no list incomplete, but one that has lost entries does.
        let is_board = || state.node(&record.name).is_some_and(|entry| NodeKind::of(&entry.into()) == NodeKind::Board);
        if record.complete_since > record.since && (!own.is_empty() || is_board()) {
            complete_since = complete_since.max(record.complete_since);
        }
        found.more |= keep_latest(&mut own, MAX_PER_BOARD);
        found.crashes.append(&mut own);
    }
    found.more |= keep_latest(&mut found.crashes, MAX_CRASHES);
    found.complete_since = timeline.shown(complete_since).0;
    Some(found)
}

fn event(entry: StoredEntry<&str>) -> Option<Event<'_>> {
    if entry.what == EntryType::Restart {
        return Some(Event::Restart(entry.cause));
    }
    Crash::parse(&crashes::report_of(&entry)?).map(Event::Report)
}

/// The reply only contains what the caller may read, so there is nothing to remove.
impl AclFilter for CrashesReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

with_meta!(CrashesReply);

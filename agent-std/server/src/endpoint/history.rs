//! `Internal.History`: the problems, restarts and updates of a node, a service or the cluster.

use std::{cmp::Reverse, collections::HashSet, sync::atomic::Ordering};

use agent_base::time::unix_millis;
use agent_store::state::history::{MAX_AGE, Record, Scope};

use super::*;

/// Maximum number of entries in one answer.
const MOST: usize = 5000;
/// If no leader is known to have recorded for longer than this, in milliseconds, the present is unknown.
const LONGEST_PAUSE: u64 = 15_000;
/// The numbers of days for which the availability is returned.
const DAYS: [u64; 3] = [1, 7, 30];

pub(super) async fn read(call: Call<'_>) -> CallResult {
    // Reading the history of all nodes is as much work as reading all checks.
    let interests = |args: &HistoryRequest| match args.node.is_empty() {
        true => vec![topic(Topic::History), topic(Topic::Nodes)],
        false => vec![topic(Topic::History)],
    };
    call.read(interests, |context, args| {
        let (now, view) = (unix_millis(), context.shared.view());
        let gap = context.state.history().open_gap(context.shared.recorded_until.load(Ordering::Relaxed));
        let has_leader = view.is_leader || view.leader.is_some();
        let gap = Some(gap).filter(|gap| !has_leader || now.saturating_sub(gap.start) > LONGEST_PAUSE);
        let history = select(context.state, context.may, args, now, gap);
        Ok((context.state.history().index(), HistoryReply { history, ..<_>::default() }))
    })
    .await
}

/// Returns what a token may read of the history that a request names. `gap` goes on if nobody records now.
pub(crate) fn select(
    state: &State,
    may: &dyn Authorizer,
    args: &HistoryRequest,
    now: u64,
    gap: Option<HistoryEntry<&str>>,
) -> Option<History> {
    let table = state.history();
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
        (Scope::Cluster, _) => true,
        (_, Scope::Cluster) => entry.what == EntryType::Unknown && entry.end > subject.since,
        // An instance is also down while its node is.
        (Scope::Service, Scope::Node) if entry.service.is_empty() => {
            matches!(entry.effect, Effect::Down | Effect::Planned) && hosts.contains(&name_case::fold(&record.name))
        }
        (Scope::Service, _) => name_case::same(entry.service, name) || record.scope == Scope::Service,
        (Scope::Node, _) => true,
    };
    let nodes = table.records().take_while(|_| scope != Scope::Node).filter(|record| record.scope == Scope::Node);
    let records = [cluster].into_iter().chain((scope != Scope::Cluster).then_some(subject)).chain(nodes);

    let most = usize::try_from(args.limit).ok().filter(|limit| *limit > 0).map_or(MOST, |limit| limit.min(MOST));
    let since = now.saturating_sub(if args.within == 0 { MAX_AGE } else { args.within.min(MAX_AGE) });
    let mut history = History { now, complete_since: now.saturating_sub(MAX_AGE), ..History::default() };
    let (mut found, mut oldest) = (Vec::from_iter(gap), 0);
    for record in records {
        let (is_shown, node) = (is_readable(&record), if record.scope == Scope::Node { &*record.name } else { "" });
        // A node that was added later makes no history incomplete, but one that has lost entries does.
        if std::ptr::eq(record, subject) || record.complete_since > record.since && scope == Scope::Cluster {
            history.complete_since = history.complete_since.max(record.complete_since);
        }
        for entry in record.entries().filter(|it| (it.end == 0 || it.end >= since) && it.start >= oldest) {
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
    history.entries = found.into_iter().map(HistoryEntry::owned).collect();
    match scope {
        Scope::Cluster => return Some(history),
        Scope::Node => history.node = name.to_owned(),
        Scope::Service => history.service = name.to_owned(),
    }
    let mut gaps = table.gaps();
    gaps.extend(gap.map(|gap| gap.start..now));
    history.availability = DAYS.map(|days| subject.availability(days, now, &gaps)).into();
    Some(history)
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

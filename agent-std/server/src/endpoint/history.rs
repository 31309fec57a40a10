//! `Internal.History`: the problems, restarts and updates of a node, a service or the cluster.

use std::{cell::LazyCell, cmp::Reverse, collections::HashSet, time::Duration};

use agent_base::{
    clock::{StoredTime, UnixTime},
    product::VERSION,
};
use agent_health::{Day, Field, ProblemKind, Search, Searched};
use agent_store::state::history::{DAY, MAX_AGE, Record, Scope, causes, crashes};

use super::{timelines::Period, *};

/// Maximum number of entries in one answer.
const MOST: usize = 5000;
/// If no leader is known to have recorded for longer than this, the present is unknown.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);
/// Time enough to flash a board and to switch it on.
const INSTALLATION: Duration = Duration::from_secs(10 * 60);
/// A shorter gap, in milliseconds, is not drawn in the chart. An election would make a quarter of an hour unknown.
pub(super) const CHARTED_GAP: u64 = 60_000;

/// The end of the history.
#[derive(Clone, Copy)]
pub(crate) struct Present {
    pub now: StoredTime,
    /// It is set if nobody records now.
    pub gap_since: Option<StoredTime>,
}

impl Present {
    pub(super) fn of(context: &ReadContext<'_>) -> Self {
        let view = context.shared.view();
        let now = context.state.history().now(UnixTime::now());
        let recorded = context.shared.recorded_until(context.state);
        let has_leader = view.is_leader || view.leader.is_some();
        let is_recording = has_leader && now.since(recorded) <= LONGEST_PAUSE;
        Present { now, gap_since: (!is_recording).then_some(recorded) }
    }

    /// Nothing is known after this time.
    pub fn recorded(self) -> StoredTime {
        self.gap_since.map_or(self.now, |since| since.min(self.now))
    }
}

pub(super) async fn read(call: Call<'_>) -> CallResult {
    // Reading the history of all nodes is as much work as reading all checks.
    let interests = |args: &HistoryRequest| match args.node.is_empty() {
        true => vec![topic(Topic::History), topic(Topic::Nodes)],
        false => vec![topic(Topic::History)],
    };
    call.read(interests, |context, args| {
        Search::parse(&args.filter.search).map_err(CallError::refused)?;
        // An empty history for a mistyped site would look like good news.
        let site = &args.filter.site;
        let is_there =
            |node: &NodeEntry| name_case::same(node.site(), site) && context.may.reads(Resource::Node(&node.node.node));
        if !site.is_empty() && !context.state.nodes().any(is_there) {
            return Err(CallError::refused(format!("this token sees no node at the site {site:?}")));
        }
        let Present { now, gap_since } = Present::of(context);
        let history = select(context.state, context.may, args, now, gap_since);
        Ok((context.state.history().index(), HistoryReply { history, version: VERSION.to_owned(), ..<_>::default() }))
    })
    .await
}

/// Returns what a token may read of the history that a request names. `gap_since` is set if nobody records now.
pub fn select(
    state: &State,
    may: &dyn Authorizer,
    args: &HistoryRequest,
    now: StoredTime,
    gap_since: Option<StoredTime>,
) -> Option<History> {
    let table = state.history();
    let timeline = table.timeline();
    let within = if args.within == 0 { MAX_AGE } else { Duration::from_millis(args.within).min(MAX_AGE) };
    let since = timeline.shown_before(now, within);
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
    let is_wanted = |record: &Record, entry: &StoredEntry<&str>| match (scope, record.scope) {
        // A gap that only separates two stretches.
        _ if entry.what == EntryType::Unknown && timeline.shown(entry.start) == timeline.shown(entry.end) => false,
        _ if is_installation(entry) || causes::outage_of(entry).is_some() || crashes::is_report(entry) => false,
        // No node shows that a service is lost.
        (Scope::Cluster, Scope::Service) => entry.is_open(),
        // The removal of a node is news once.
        (Scope::Cluster, _) => entry.what != EntryType::Removed || entry.start >= since,
        (_, Scope::Cluster) => entry.what == EntryType::Unknown && entry.end > subject.since,
        // An instance is also down while its node is.
        (Scope::Service, Scope::Node) if entry.service.is_empty() => {
            matches!(entry.effect, Effect::Down | Effect::Planned)
                && (entry.is_open() || entry.end > subject.since)
                && hosts.contains(&name_case::fold(&record.name))
        }
        (Scope::Service, _) => name_case::same(entry.service, name) || record.scope == Scope::Service,
        (Scope::Node, _) => true,
    };
    let nodes = table.records().take_while(|_| scope != Scope::Node).filter(|record| record.scope == Scope::Node);
    let lost = table.lost_services().take_while(|_| scope == Scope::Cluster);
    let records = [cluster].into_iter().chain((scope != Scope::Cluster).then_some(subject)).chain(nodes).chain(lost);

    let selection = Selection::new(state, &args.filter);
    let most = usize::try_from(args.limit).ok().filter(|limit| *limit > 0).map_or(MOST, |limit| limit.min(MOST));
    let mut history = History::default();
    let mut complete_since = timeline.shown_before(now, MAX_AGE);
    let mut found = Vec::from_iter(gap_since.map(|start| table.open_gap(start)).filter(|gap| selection.has(gap)));
    let mut oldest = StoredTime::ZERO;
    let failed = ProblemKind::Failed.name();
    for record in records.filter(|record| selection.has_site_of(record, scope)) {
        let (is_shown, node) = (is_readable(&record), if record.scope == Scope::Node { &*record.name } else { "" });
        // A node that was added later makes no history incomplete, but one that has lost entries does.
        if std::ptr::eq(record, subject) || record.complete_since > record.since && scope == Scope::Cluster {
            complete_since = complete_since.max(record.complete_since);
        }
        let after = since - Duration::from_millis(1);
        let reported = LazyCell::new(|| causes::after(record, after));
        for entry in record.entries_after(after).filter(|entry| entry.start >= oldest) {
            if !is_wanted(record, &entry) {
                continue;
            }
            let mut entry = StoredEntry { node, ..entry };
            if entry.kind == failed
                && let Some(cause) = reported.get(&entry.start)
            {
                entry.cause = cause;
            }
            // It is stored as open, because that time must not count as available.
            if entry.what == EntryType::Removed && entry.is_open() {
                entry.end = entry.start;
            }
            // The filter comes second, or a search would show what hidden entries contain.
            if !is_shown || !(entry.service.is_empty() || may.reads(Resource::Service(entry.service))) {
                history.hidden = true;
            } else if selection.has(&entry) && (record.scope != Scope::Cluster || selection.has_of_cluster(&entry)) {
                found.push(entry);
            }
        }
        if found.len() > 2 * most {
            history.more |= keep_newest(&mut found, most);
            oldest = found.last().map_or(StoredTime::ZERO, |entry| entry.start);
        }
    }
    history.more |= keep_newest(&mut found, most);
    history.entries = found.into_iter().map(|entry| entry.owned().shown(|time| timeline.shown(time))).collect();
    history.site.clone_from(&args.filter.site);
    history.now = timeline.shown(now).0;
    history.complete_since = timeline.shown(complete_since).0;
    match scope {
        Scope::Cluster => return Some(history),
        Scope::Node => history.node = name.to_owned(),
        Scope::Service => history.service = name.to_owned(),
    }
    for days in Availability::DAYS {
        let period = Period::new(state, may, Present { now, gap_since }, scope, days);
        history.availability.push(period.availability_of(subject));
        history.timelines.push(period.timeline_of(subject));
    }
    Some(history)
}

/// Whether an entry is only the usual wait between adding a board or device and its first sign of life. It stays stored, because
/// that time must not count as available.
fn is_installation(entry: &StoredEntry<&str>) -> bool {
    entry.effect == Effect::Unknown
        && !entry.is_open()
        && entry.end.since(entry.start) <= INSTALLATION
        && entry.kind == ProblemKind::NeverJoined.name()
}

/// Applies the filter of a request.
struct Selection<'a> {
    state: &'a State,
    filter: &'a HistoryFilter,
    search: Search,
}

impl<'a> Selection<'a> {
    fn new(state: &'a State, filter: &'a HistoryFilter) -> Self {
        Selection { state, filter, search: Search::parse(&filter.search).unwrap_or_default() }
    }

    /// Whether the site admits a record, in the history of something with the scope `subject`.
    fn has_site_of(&self, record: &Record, subject: Scope) -> bool {
        let node = match record.scope {
            _ if self.filter.site.is_empty() => return true,
            Scope::Node => &record.name,
            Scope::Service if subject == Scope::Cluster => record.lost_instance().map_or("", |lost| &lost.node),
            Scope::Service | Scope::Cluster => return true,
        };
        self.state.node(node).is_some_and(|entry| name_case::same(entry.site(), &self.filter.site))
    }

    /// A problem of the cluster belongs to no site, but a time without data concerns all.
    fn has_of_cluster(&self, entry: &StoredEntry<&str>) -> bool {
        self.filter.site.is_empty() || entry.what == EntryType::Unknown
    }

    /// A time without data may have had what the request looks for, so only the range leaves it out.
    fn has(&self, entry: &StoredEntry<&str>) -> bool {
        let HistoryFilter { what, from, until, .. } = *self.filter;
        let timeline = self.state.history().timeline();
        let is_too_early = from > 0 && !entry.is_open() && timeline.shown(entry.end).0 < from;
        let is_too_late = until > 0 && timeline.shown(entry.start).0 >= until;
        let fits = || what.is_none_or(|what| what == entry.what) && self.search.matches(&Words(entry));
        !is_too_early && !is_too_late && (entry.what == EntryType::Unknown || fits())
    }
}

/// The texts of an entry.
struct Words<'a>(&'a StoredEntry<&'a str>);

impl Searched for Words<'_> {
    fn any(&self, field: &Field, test: &mut dyn FnMut(&str) -> bool) -> bool {
        let StoredEntry { kind, status, name, node, service, cause, .. } = *self.0;
        match field {
            Field::Any => [node, service, name, cause].into_iter().any(test),
            Field::Node => test(node),
            Field::Service => test(service),
            Field::Status => test(status.as_str()),
            Field::Kind => test(kind),
            Field::Tag | Field::Board | Field::Firmware | Field::Reset | Field::Meta(_) => false,
        }
    }
}

/// Returns since when a node has a problem of this kind, in Unix milliseconds. The cluster has an empty name.
pub(crate) fn open_since(state: &State, node: &str, kind: ProblemKind) -> Option<u64> {
    let record = state.history().record(if node.is_empty() { Scope::Cluster } else { Scope::Node }, node)?;
    let kind = kind.name();
    record.open.iter().find(|entry| entry.kind == kind).map(|entry| state.history().timeline().shown(entry.start).0)
}

/// Counts the nodes that had problems in the last 24 hours, as far as a token may read them.
pub fn day(state: &State, may: &dyn Authorizer, unix_millis: u64) -> Day {
    let table = state.history();
    let timeline = table.timeline();
    let since = timeline.shown_before(table.now(UnixTime(unix_millis)), Duration::from_millis(DAY));
    let shown = |start: StoredTime, end: StoredTime| {
        timeline.shown(start).0..if end == StoredTime::ZERO { u64::MAX } else { timeline.shown(end).0 }
    };
    let gaps = timeline.gaps().iter().filter(|gap| gap.end > since).map(|gap| shown(gap.start, gap.end));
    let mut day = Day::ending(unix_millis, gaps.filter(|gap| gap.end - gap.start >= CHARTED_GAP));
    let never_joined = ProblemKind::NeverJoined.name();
    for record in table.records().filter(|it| it.scope == Scope::Node && may.reads(Resource::Node(&it.name))) {
        // A provisioned board may wait in a drawer for weeks.
        let problems =
            record.entries_after(since).filter(|it| it.what == EntryType::Problem && it.kind != never_joined);
        let readable = problems.filter(|entry| entry.service.is_empty() || may.reads(Resource::Service(entry.service)));
        let known = shown(record.since, record.removed_since().unwrap_or_default());
        let dropped = shown(record.since, record.complete_since);
        day.add(known, dropped, readable.map(|entry| (shown(entry.start, entry.end), entry.status)));
    }
    day
}

/// Returns whether it has dropped any.
fn keep_newest(found: &mut Vec<StoredEntry<&str>>, most: usize) -> bool {
    found.sort_by_key(|entry| Reverse(entry.start));
    found.drain(most.min(found.len())..).next().is_some()
}

/// The history only contains what the caller may read, so there is nothing to remove.
impl AclFilter for HistoryReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

with_meta!(HistoryReply);

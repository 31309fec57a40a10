//! Records why a board was away, once it is back and reports that. A board is not trusted: it can only choose among fixed
//! texts, once for each outage that the servers have seen.

use std::time::Duration;

use agent_base::{
    clock::StoredTime,
    model::{EntryType, StoredEntry},
    time::span,
};
use agent_embedded::{
    core::agent::{OUTAGE_KEY, START_KEY},
    outage::{Cause, Report},
};
use agent_health::ProblemKind;
use agent_store::state::{
    NodeEntry,
    history::{Record, Update, causes},
};

use crate::observer::outline;

/// A report arrives at most this long after the end of its outage. A board waits up to half a minute after a failed call.
const DELAY: Duration = Duration::from_secs(35);
/// How far the history is read for the outage, and for what has happened since its end.
const LATEST: Duration = Duration::from_secs(120);

/// Adds the cause of the node's last outage to `update`, if `entry` has a report that its `earlier` version has not. `record`
/// is the stored history of the node.
pub(super) fn follow(
    record: Option<&Record>,
    entry: &NodeEntry,
    earlier: Option<&NodeEntry>,
    update: &mut Update,
    now: StoredTime,
) {
    let (start, value) = reported(entry);
    let is_new = earlier.is_some_and(|earlier| reported(earlier) != (start, value));
    let Some(report) = value.filter(|_| is_new).and_then(Report::parse) else { return };

    let since = now - LATEST;
    let stored = record.into_iter().flat_map(|record| record.entries_after(since)).filter(|entry| !entry.is_open());
    let drafted = update.ended.iter().chain(&update.open).map(StoredEntry::as_ref);
    let recent: Vec<_> = stored.chain(drafted).collect();
    let failed = ProblemKind::Failed.name();
    let Some(outage) = recent.iter().filter(|entry| entry.kind == failed).max_by_key(|entry| entry.start) else {
        return;
    };
    // The servers may have missed the reported outage, and the last one that they have seen is then an earlier one.
    let has_ended_before = !outage.is_open() && outage.end < now - DELAY.max(duration(report));
    let has_restarted = recent.iter().any(|entry| entry.what == EntryType::Restart && entry.start >= outage.start);
    let has_cause = recent.iter().any(|entry| causes::outage_of(entry) == Some(outage.start));
    if has_ended_before || (has_restarted && report.number > 0) || has_cause {
        return;
    }
    let cause = causes::entry(outage.start, text(report), now);
    update.ended.push(cause);
}

/// The start of a board, and its report. After a restart, the same report is about another outage.
fn reported(entry: &NodeEntry) -> (Option<&str>, Option<&str>) {
    let meta = outline(entry).meta;
    let get = |key| meta?.get(key).map(String::as_str);
    (get(START_KEY), get(OUTAGE_KEY))
}

fn text(report: Report) -> String {
    let what = match report.cause {
        // Firmware that joins Wi-Fi itself may only know that its link is down.
        Cause::NoLink => "no network link",
        Cause::NoWifi => "no Wi-Fi",
        Cause::WrongPassword => "a wrong Wi-Fi password or a weak signal",
        Cause::NoLease => "no DHCP lease",
        Cause::NoDns => "no address of a server from DNS",
        Cause::NoRoute => "no route to a server",
        other => other.as_str(),
    };
    // Before that start, the board may have had no power.
    let when = if report.number == 0 { " after its start" } else { "" };
    format!("the board had {what} for {}{when}", span(duration(report)))
}

fn duration(report: Report) -> Duration {
    Duration::from_secs(report.seconds.into())
}

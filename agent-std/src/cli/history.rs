//! `history`: lists earlier problems, restarts and updates, with the availability of a node or service.

use std::time::Duration;

use agent_base::{
    model::{Availability, EntryType, History, HistoryEntry},
    text::one_line,
    time::{precise_span, unix_millis},
};
use clap::ArgMatches;

use super::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Outcome, too_many},
    flags,
    health::HIDDEN,
    local_time::{self, Direction},
    table::{columns, row},
};

pub(super) const SPEC: Spec = Spec {
    path: "history",
    synopsis: "Shows earlier problems, restarts and OTA updates",
    usage: "[options] [NAME]",
    about: "Lists each problem with its cause, start and duration, each restart of a board with its reason, and each OTA \
            update, the latest first. With the name of a node or service, it also shows the availability for a day, a \
            week and 30 days. Time without a leader or without data is unknown, and never counts as up. The servers \
            keep 30 days.\n\n\
            $ {cmd} history -since=12h\n\
            $ {cmd} history oven -since=30d",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_cluster(command).args([
                flags::format(),
                flags::text(
                    "since",
                    "time",
                    "A duration such as 12h, or a day such as monday or 2027-01-04. Default: 7d.",
                ),
                flags::text("service", "name", "Show this service, even if a node has the same name."),
                flags::text("site", "name", "Show only the nodes that are at this site now."),
                flags::text("limit", "number", "Maximum number of entries, up to 5000. Default: 200."),
            ])
        },
        run,
    },
    ours: true,
};

/// Timeout of a request. An agent waits up to 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_LIMIT: u32 = 5000;

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let (names, wants_json) = (flags::values(matches, "args"), flags::wants_json(matches)?);
    let subject = match (&names[..], flags::value(matches, "service")) {
        ([], service) => ("service", service.unwrap_or_default()),
        ([name], None) => ("name", name.as_str()),
        ([_], Some(_)) => return Err("Pass either NAME or -service".to_owned().into()),
        _ => return Err(too_many(1, names.len())),
    };
    let site = flags::site(matches)?;
    if site.is_some() && !subject.1.is_empty() {
        return Err("Pass either -site, or a node or service".to_owned().into());
    }
    let since = local_time::parse("since", flags::value(matches, "since").unwrap_or("7d"), Direction::Past)?;
    let within = unix_millis().checked_sub(since).ok_or_else(|| "-since is in the future".to_owned())?;
    let limit = flags::value(matches, "limit").unwrap_or("200");
    if !limit.parse().is_ok_and(|limit: u32| (1..=MAX_LIMIT).contains(&limit)) {
        return Err(format!("-limit={limit:?} must be a number from 1 to {MAX_LIMIT}").into());
    }
    let client = connect(context, matches)?;
    let within = format!("{within}ms");
    let mut query = vec![subject, ("since", &within), ("limit", limit)];
    query.extend(site.as_deref().map(|site| ("site", site)));
    let history = client.get("/v1/health/history", &query);
    let history: History = history.map_err(|error| explain("Error reading the history", error))?;
    if site.is_some() && history.site.is_empty() {
        return Err(flags::SITE_IS_IGNORED.to_owned().into());
    }
    if wants_json {
        flags::print_json(context, &history)?;
    } else {
        context.say(&text(&history, since));
    }
    if history.hidden {
        context.complain(HIDDEN);
    }
    Ok(())
}

/// Creates the client for the history and silences. It uses the management token of `-cluster`, if that is given.
pub(super) fn connect(context: &Context<'_>, matches: &ArgMatches) -> Result<Client, String> {
    let client = Client::for_cluster(context, matches)?;
    Ok(client.with_timeout(TIMEOUT))
}

/// Explains an error of the routes for history and silences.
pub(super) fn explain(action: &str, error: ClientError) -> String {
    match error {
        // An agent without the route answers with an empty body, or with Consul's text about an invalid path.
        ClientError::Status { status: 404, body } if !body.contains("history") || body.contains("/v1/") => {
            format!("{action}: this agent is Consul, or Lictor before 0.2")
        }
        ClientError::Status { status: 400 | 404 | 501, body } => {
            format!("{action}: {}", one_line(body.trim_start_matches("Bad request: ")))
        }
        error => format!("{action}: {error}"),
    }
}

fn text(history: &History, since: u64) -> String {
    let mut parts = Vec::new();
    if !history.availability.is_empty() {
        let subject =
            if history.node.is_empty() { format!("Service {}", history.service) } else { history.node.clone() };
        let header = row([&subject, "Available", "Down", "Maintenance", "Unknown"]);
        parts.push(columns(&[header].into_iter().chain(history.availability.iter().map(shares)).collect::<Vec<_>>()));
    }
    let mut rows = vec![row(["Start", "Duration", "Node", "Event", "Status", "Cause"])];
    rows.extend(history.entries.iter().map(|entry| line(entry, history.now)));
    if !history.node.is_empty() {
        rows.iter_mut().for_each(|row| drop(row.remove(2)));
    }
    let complete = local_time::show(since.max(history.complete_since));
    parts.push(match (history.entries.len(), history.hidden) {
        (0, false) => format!("No problem, restart or update since {complete}."),
        (0, true) => "This token sees no entry.".to_owned(),
        _ => columns(&rows),
    });
    if history.more {
        parts.push("There are more entries: raise -limit, or name a node.".to_owned());
    } else if history.complete_since > since && !history.entries.is_empty() {
        parts.push(format!("The history is complete since {complete}."));
    }
    parts.join("\n\n")
}

fn shares(&Availability { days, up, down, planned, unknown }: &Availability) -> Vec<String> {
    // It is rounded down, so that 100 % means no outage at all.
    let available = match (up * 10_000).checked_div(up + down) {
        Some(share) => format!("{}.{:02} %", share / 100, share % 100),
        None => "unknown".to_owned(),
    };
    let time = |millis| if millis == 0 { "-".to_owned() } else { precise_span(Duration::from_millis(millis)) };
    let period = if days == 1 { "24 hours".to_owned() } else { format!("{days} days") };
    vec![period, available, time(down), time(planned), time(unknown)]
}

fn line(entry: &HistoryEntry, now: u64) -> Vec<String> {
    let lasted = |end: u64| precise_span(Duration::from_millis(end.saturating_sub(entry.start)));
    let duration = match (entry.what, entry.end) {
        (EntryType::Restart | EntryType::Update | EntryType::Replaced, _) => "-".to_owned(),
        (EntryType::Removed, end) if end == entry.start => "-".to_owned(),
        (_, 0) => format!("{}, ongoing", lasted(now)),
        (_, end) => lasted(end),
    };
    let event =
        if entry.service.is_empty() { entry.name.clone() } else { format!("{}: {}", entry.service, entry.name) };
    let status = match entry.what {
        EntryType::Unknown | EntryType::Removed => "unknown",
        _ => entry.status.as_str(),
    };
    // What follows the first sentence of Lictor's own texts is advice for the present.
    let is_own = entry.what == EntryType::Problem && entry.kind != "check" && entry.kind != "maintenance";
    let cause = entry.cause.split_once(". ").filter(|_| is_own).map_or(&*entry.cause, |(first, _)| first);
    let node = if entry.node.is_empty() { "-" } else { &entry.node };
    row([&local_time::show(entry.start), &duration, node, &event, status, cause])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn availability_is_rounded_down_and_leaves_unknown_time_out() {
        let of = |up, down| shares(&Availability { days: 7, up, down, planned: 0, unknown: 3_600_000 });
        assert_eq!(of(604_799_000, 1000), ["7 days", "99.99 %", "1 s", "-", "60 min"]);
        for (seconds, down) in [(125, "2 min 5 s"), (10_799, "2 h 59 min"), (604_799, "6 days 23 h"), (7200, "2 h")] {
            assert_eq!(of(0, seconds * 1000)[2], down);
        }
        assert_eq!([of(5, 0).remove(1), of(0, 0).remove(1)], ["100.00 %", "unknown"]);
    }
}

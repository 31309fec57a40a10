//! `device crashes`: groups the crashes of all boards by their place, and prints the backtraces of one board.

use agent_base::{feature::Feature, model::Crashes, text::one_line, time::unix_millis};
use agent_health::crashes::{Group, groups, report_of};
use clap::ArgMatches;
use serde_json::json;

use super::{backtrace::Backtraces, defmt::Elf};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Outcome, too_many},
    device::record::access::Access,
    flags,
    health::HIDDEN,
    history,
    local_time::{self, Direction},
    table::{columns, row},
};

pub(crate) const SPEC: Spec = Spec {
    path: "device crashes",
    synopsis: "Shows where boards crash",
    usage: "[options] [NAME]",
    about: "Lists the panics, processor faults and hangs of the last 30 days, with one row for each place. With the name of a \
            board, it prints the latest backtrace for each of that board's places.\n\n\
            Functions, files and lines need the program lictor-defmt, and the ELF file of the build that has crashed. \
            `{cmd} device update` and `device setup` keep those files in the cluster directory.\n\n\
            $ {cmd} device crashes\n\
            $ {cmd} device crashes oven",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_cluster(command).args([
                flags::format(),
                flags::text("since", "time", "A duration such as 12h, or a day such as monday. Default: 30d."),
                flags::text("site", "name", "Show only the boards that are at this site now."),
                flags::list("elf", "file", "The ELF file of other firmware. May be given several times."),
            ])
        },
        run,
    },
    ours: true,
};

/// The route of the agent.
pub(crate) const PATH: &str = "/v1/health/crashes";
/// Maximum number of boards or releases that a cell names.
const MAX_NAMES: usize = 3;

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let (names, wants_json) = (flags::values(matches, "args"), flags::wants_json(matches)?);
    if names.len() > 1 {
        return Err(too_many(1, names.len()));
    }
    let since = local_time::parse("since", flags::value(matches, "since").unwrap_or("30d"), Direction::Past)?;
    let within = unix_millis().checked_sub(since).ok_or_else(|| "-since is in the future".to_owned())?;
    let site = flags::site(matches)?.unwrap_or_default();
    let given = flags::values(matches, "elf").into_iter().map(Elf::read).collect::<Result<Vec<_>, _>>()?;
    let Access { client, directory } = Access::with_client(context, matches, history::connect(context, matches)?)?;

    let node = names.first().map_or("", String::as_str);
    let found = read(&client, &[("node", node), ("site", &site), ("since", &format!("{within}ms"))])?;
    let backtraces = client.run(async |_| Backtraces::decode(&found.crashes, &given, directory.as_deref()).await);
    // In the list of all boards, the file may be for one that has not crashed.
    let needs_file = match node {
        "" => backtraces.first_undecoded(&found.crashes).is_some(),
        _ => found.crashes.iter().any(|crash| report_of(crash).is_some()),
    };
    check_given(context, &given, &backtraces, needs_file)?;
    let groups = groups(&found.crashes, |crash| backtraces.place(crash));
    if wants_json {
        flags::print_json(context, &as_json(&found, &groups, &backtraces))?;
    } else {
        context.say(&text(&found, &groups, (!node.is_empty()).then_some(&backtraces), since));
    }
    backtraces.warnings(&found.crashes).iter().for_each(|warning| context.complain(warning));
    if found.hidden {
        context.complain(HIDDEN);
    }
    Ok(())
}

fn read(client: &Client, query: &[(&str, &str)]) -> Result<Crashes, String> {
    const ACTION: &str = "Error reading the crashes";
    client.get(PATH, query).map_err(|error| match error {
        // An agent without the route answers with an empty body, or with Consul's text about an invalid path.
        ClientError::Status { status: 404, body } if !body.contains("history") => {
            format!("{ACTION}: this agent is Consul, or Lictor before {}", Feature::CRASH_REPORTS.since)
        }
        error => history::explain(ACTION, error),
    })
}

/// Refuses ELF files of which none belongs to a report. A board with two slots has one for each, so others are only a warning.
fn check_given(context: &mut Context<'_>, given: &[Elf], backtraces: &Backtraces, needs_file: bool) -> Outcome {
    let unused: Vec<&str> =
        given.iter().map(|elf| &*elf.path).filter(|path| !backtraces.used.contains(*path)).collect();
    if unused.is_empty() {
        return Ok(());
    }
    let paths = unused.join(" or ");
    if unused.len() == given.len() && needs_file {
        return Err(format!(
            "The firmware that has crashed does not match {paths}: give the ELF file of exactly that build. A board with two \
             slots has one for each"
        )
        .into());
    }
    context.complain(&format!("Warning: no crash report is from {paths}"));
    Ok(())
}

/// With `backtraces`, each group has its backtrace in place of a row.
fn text(found: &Crashes, groups: &[Group<'_>], backtraces: Option<&Backtraces>, since: u64) -> String {
    let complete = local_time::show(since.max(found.complete_since));
    let mut parts = match backtraces {
        _ if groups.is_empty() && found.hidden => return "This token sees no crash.".to_owned(),
        _ if groups.is_empty() => return format!("No crash was reported since {complete}."),
        Some(backtraces) => groups.iter().map(|group| with_backtrace(group, backtraces)).collect(),
        None => vec![table(groups)],
    };
    if found.more {
        parts.push("Some older crashes are left out, so the counts are too low.".to_owned());
    }
    if found.complete_since > since {
        parts.push(format!("Crashes before {complete} may be missing."));
    }
    parts.join("\n\n")
}

fn table(groups: &[Group<'_>]) -> String {
    let mut rows = vec![row(["Place", "Cause", "Boards", "Count", "Releases", "First", "Last"])];
    for group in groups {
        let boards = some_of(group.boards.iter().map(|name| (*name).to_owned()).collect());
        let [first, last] = [group.first, group.last].map(local_time::show);
        rows.push(row([
            &group.place,
            &group.cause,
            &boards,
            &group.count.to_string(),
            &releases(group),
            &first,
            &last,
        ]));
    }
    columns(&rows)
}

fn with_backtrace(group: &Group<'_>, backtraces: &Backtraces) -> String {
    let [first, last] = [group.first, group.last].map(local_time::show);
    let times = match group.count {
        1 => format!("once, {last}"),
        count => format!("{count} times, from {first} to {last}"),
    };
    let release = if group.releases.is_empty() { String::new() } else { format!(", release {}", releases(group)) };
    let title = one_line(&format!("{}: {}{release}, {times}", group.place, group.cause));
    [vec![title], backtraces.lines(group.example)].concat().join("\n")
}

/// The latest release comes first.
fn releases(group: &Group<'_>) -> String {
    match some_of(group.releases.iter().rev().map(u32::to_string).collect()) {
        none if none.is_empty() => "-".to_owned(),
        some => some,
    }
}

fn some_of(names: Vec<String>) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

fn as_json(found: &Crashes, groups: &[Group<'_>], backtraces: &Backtraces) -> serde_json::Value {
    let with_frames = |group: &Group<'_>| {
        let mut value = json!(group);
        value["Backtrace"] = json!(backtraces.frames(group.example));
        value
    };
    let groups: Vec<_> = groups.iter().map(with_frames).collect();
    json!({"CompleteSince": found.complete_since, "More": found.more, "Hidden": found.hidden, "Groups": groups})
}

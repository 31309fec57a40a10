//! `members`: lists the members of the pool.

use std::{collections::BTreeMap, time::Duration};

use agent_health::registration;
use anstyle::AnsiColor;
use clap::ArgMatches;
use regex::Regex;
use serde::Deserialize;

use super::{
    CommandKind, Spec,
    client::Client,
    connect::ca::warn_of_end,
    context::{Context, Failure, Outcome},
    flags,
    member::Member,
    table::{columns, row},
    terminal::Terminal,
};

pub(super) const SPEC: Spec = Spec {
    path: "members",
    synopsis: "Lists the members of a {Name} cluster",
    usage: "[options]",
    about: "Shows the members of the pool as the agent sees them.",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http(command).args([
                flags::switch("detailed", "Show every tag of the members."),
                flags::ours(flags::text(
                    "filter",
                    "string",
                    "Only members that match this filter, such as 'Tags.role == consul'.",
                )),
                flags::text("segment", "string", "Only members of this network segment (Consul Enterprise)."),
                flags::text("status", "string", "Only members whose status matches this regular expression."),
                flags::switch("wan", "Show the servers of the WAN pool instead. The agent must be a server."),
                flags::format(),
            ])
        },
        run,
    },
    ours: false,
};

/// Maximum number of members that are named for one problem.
const MOST_NAMES: usize = 5;
/// Timeout for reading the catalog. This command must stay fast while the servers are down.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(1);

/// The part of a check in the catalog that says whether its node can register.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    status: String,
    output: String,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    if flags::is_on(matches, "wan") {
        flags::warn_of_unused(context, matches, &["segment"], "with -wan");
    }
    let wants_json = flags::wants_json(matches)?;
    let pattern = flags::value(matches, "status").unwrap_or(".*");
    let status = Regex::new(pattern)
        .map_err(|error| format!("Failed to compile status regexp: error parsing regexp: {}", first_words(&error)))?;
    let client = Client::connect(context, matches)?;
    let segment = flags::value(matches, "segment").unwrap_or("_all");
    let mut query = vec![if flags::is_on(matches, "wan") { ("wan", "1") } else { ("segment", segment) }];
    query.extend(flags::value(matches, "filter").map(|filter| ("filter", filter)));
    // The answer is `null` if a client is asked for its WAN pool, because it has none.
    let members: Option<Vec<Member>> =
        client.get("/v1/agent/members", &query).map_err(|error| format!("Error retrieving members: {error}"))?;
    let mut members = members.unwrap_or_default();
    members.retain(|member| status.is_match(member.status_name()));
    if members.is_empty() {
        if flags::value(matches, "status").is_none() && !flags::is_on(matches, "wan") && query.len() == 1 {
            context.hint("your token may not see any members: it needs node:read, see -token and CONSUL_HTTP_TOKEN. An agent that \
                 has found no server knows no token: see its log");
        }
        return Err(Failure::Code(2));
    }
    if !flags::is_on(matches, "wan") {
        add_registration_problems(&mut members, || warnings(&client));
    }
    for member in &mut members {
        // Servers are in every segment. An empty name means the default segment.
        if member.is_server() {
            member.tags.insert("segment".to_owned(), "<all>".to_owned());
        } else if member.tag("segment").is_empty() {
            member.tags.insert("segment".to_owned(), "<default>".to_owned());
        }
    }
    members.sort_by(|a, b| (a.tag("segment"), &a.name).cmp(&(b.tag("segment"), &b.name)));
    match wants_json {
        true => context.say(&serde_json::to_string_pretty(&members).map_err(|error| error.to_string())?),
        _ if flags::is_on(matches, "detailed") => context.say(&(detailed(&members) + &troubles(&members))),
        _ => context.say_raw(&(coloured(&context.terminal, &standard(&members)) + &troubles(&members))),
    }
    warn_of_end(context, &client);
    Ok(())
}

/// Adds why members cannot register, if the agent has not said so. Consul's agents ignore the gossip tag, and only the
/// catalog knows of boards whose firmware has no such tag. `warnings` is only called if there are boards.
fn add_registration_problems(members: &mut [Member], warnings: impl Fn() -> Vec<Check>) {
    let mut in_catalog: Option<BTreeMap<String, String>> = None;
    for member in members.iter_mut().filter(|member| member.is_alive() && member.trouble.is_empty()) {
        if let Some(problem) = registration::reported_problem(Some(member.tag(registration::TAG))) {
            member.trouble = problem;
        } else if member.is_board() {
            let problems = in_catalog.get_or_insert_with(|| {
                let checks = warnings().into_iter();
                let problems = checks.filter(|check| registration::is_problem(&check.id, &check.status));
                problems.map(|check| (check.node, check.output)).collect()
            });
            member.trouble = problems.remove(&member.name).unwrap_or_default();
        }
    }
}

/// Returns the checks with the status `warning`, or none if no server answers in time.
fn warnings(client: &Client) -> Vec<Check> {
    let checks = client.run(async |remote| {
        let read = remote.get("/v1/health/state/warning", &[("stale", "")]);
        serde_json::from_slice(tokio::time::timeout(CATALOG_TIMEOUT, read).await.ok()?.ok()?.body()).ok()
    });
    checks.unwrap_or_default()
}

fn standard(members: &[Member]) -> String {
    let mut rows = vec![row(["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Segment"])];
    for member in members {
        let kind = match member.tag("role") {
            "node" => "client",
            "consul" => "server",
            _ => "unknown",
        };
        let (build, protocol) = match kind {
            "unknown" => ("unknown", "unknown"),
            _ => (member.tag("build").split(':').next().unwrap_or_default(), member.tag("vsn")),
        };
        let (dc, segment) = match kind {
            "unknown" => ("unknown", member.tag("segment")),
            _ => (member.tag("dc"), member.tag("segment")),
        };
        rows.push(row([&member.name, &member.address(), member.status_name(), kind, build, protocol, dc, segment]));
    }
    columns(&rows)
}

/// Colours the status of members that are not alive.
fn coloured(terminal: &Terminal, table: &str) -> String {
    let mut table = table.to_owned();
    if terminal.has_colours {
        for (status, colour) in
            [("failed", AnsiColor::Red), ("leaving", AnsiColor::Yellow), ("left", AnsiColor::Yellow)]
        {
            // Neither names nor addresses contain spaces.
            table = table.replace(&format!("  {status} "), &format!("  {} ", terminal.painted(status, colour)));
        }
    }
    table
}

fn detailed(members: &[Member]) -> String {
    let mut rows = vec![row(["Node", "Address", "Status", "Tags"])];
    for member in members {
        let tags: Vec<String> = member.tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
        rows.push(row([&member.name, &member.address(), member.status_name(), &tags.join(",")]));
    }
    columns(&rows)
}

/// Returns a line for each problem of members.
fn troubles(members: &[Member]) -> String {
    let all = members.iter().map(|member| (member.name.as_str(), member.trouble.as_str()));
    trouble_lines(all).iter().map(|line| format!("\n{line}")).collect()
}

/// Returns a line for each problem, with the names of the members that have it.
pub(super) fn trouble_lines<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let (mut troubles, mut places) = (Vec::<(&str, Vec<&str>)>::new(), BTreeMap::new());
    for (name, trouble) in members.filter(|(_, trouble)| !trouble.is_empty()) {
        let place = *places.entry(trouble).or_insert(troubles.len());
        match troubles.get_mut(place) {
            Some((_, names)) => names.push(name),
            None => troubles.push((trouble, vec![name])),
        }
    }
    let line = |(trouble, names): &(&str, Vec<&str>)| match names.len() {
        0..=MOST_NAMES => format!("{}: {trouble}", names.join(", ")),
        all => format!("{} and {} more: {trouble}", names[..MOST_NAMES].join(", "), all - MOST_NAMES),
    };
    troubles.iter().map(|trouble| printable(&line(trouble))).collect()
}

/// Replaces control characters, which a terminal would execute.
pub(super) fn printable(text: &str) -> String {
    agent_base::text::one_line(text)
}

/// Returns the last line of a regex error, which says what is wrong. The lines before it show the expression.
pub(super) fn first_words(error: &regex::Error) -> String {
    let text = error.to_string();
    text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::consul;

    fn member(name: &str, role: &str, status: u8) -> Member {
        let tags = [("role", role), ("build", "1.8.7:abc"), ("vsn", "2"), ("dc", "dc1"), ("segment", "<all>")];
        Member {
            name: name.to_owned(),
            addr: "127.0.0.1".to_owned(),
            port: 8301,
            tags: tags.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
            status,
            trouble: String::new(),
        }
    }

    #[test]
    fn problems_are_printed_below_the_table() {
        let mut members = [member("a", "consul", 1), member("bb", "node", 1)];
        assert_eq!(troubles(&members), "");
        members[1].trouble = "has the node id of a".to_owned();
        assert_eq!(troubles(&members), "\nbb: has the node id of a");
        let all: Vec<String> = (1..=8).map(|number| format!("n{number}")).collect();
        let lines =
            trouble_lines(all.iter().map(|name| (name.as_str(), if name == "n8" { "another" } else { "the same" })));
        assert_eq!(lines, ["n1, n2, n3, n4, n5 and 2 more: the same", "n8: another"]);
    }

    #[test]
    fn members_that_cannot_register_have_a_problem() {
        let board = |name: &str, status, tag: &str| {
            let mut board = member(name, "node", status);
            board.tags.extend([("build", "1.8.7"), ("sync", tag)].map(|(k, v)| (k.to_owned(), v.to_owned())));
            board
        };
        let mut members = [board("new", 1, "no-token"), board("dead", 4, "no-token"), member("pc", "node", 1)];
        add_registration_problems(&mut members, || panic!("the catalog is not needed"));
        let shown = troubles(&members);
        assert!(
            shown.starts_with("\nnew: cannot register: it has no ACL token.") && !shown.contains("dead"),
            "{shown}"
        );

        let check = |node: &str, id: &str| Check {
            node: node.into(),
            id: id.into(),
            status: "warning".into(),
            output: "why\u{1b}[2J".into(),
        };
        let mut members = [board("old", 1, ""), board("hot", 1, "")];
        add_registration_problems(&mut members, || vec![check("old", "serfHealth"), check("hot", "temperature")]);
        assert_eq!(troubles(&members), "\nold: why [2J");
    }

    #[test]
    fn tables() {
        let members = [member("a", "consul", 1), member("bb", "node", 4)];
        assert_eq!(
            standard(&members),
            "Node  Address         Status  Type    Build  Protocol  DC   Segment\n\
             a     127.0.0.1:8301  alive   server  1.8.7  2         dc1  <all>\n\
             bb    127.0.0.1:8301  failed  client  1.8.7  2         dc1  <all>"
        );
        assert!(detailed(&members).ends_with("failed  build=1.8.7:abc,dc=dc1,role=node,segment=<all>,vsn=2"));
    }

    #[test]
    fn only_a_terminal_gets_colours() {
        let table = standard(&[member("failed", "consul", 1), member("bb", "node", 4)]);
        assert_eq!(coloured(&Terminal::default(), &table), table);
        let shown = coloured(&Terminal { has_colours: true, ..Terminal::default() }, &table);
        assert_eq!(shown, table.replace("  failed  client", "  \u{1b}[31mfailed\u{1b}[0m  client"));
    }

    #[test]
    fn ipv6_is_bracketed() {
        let mut v6 = member("a", "node", 1);
        v6.addr = "::1".to_owned();
        assert_eq!(v6.address(), "[::1]:8301");
    }

    #[test]
    fn a_bad_pattern_is_named() {
        let ran = consul(&["members", "-status=("]);
        assert_eq!(ran.code, 1);
        assert!(
            ran.err.starts_with("Failed to compile status regexp: error parsing regexp: unclosed group"),
            "{}",
            ran.err
        );
    }
}

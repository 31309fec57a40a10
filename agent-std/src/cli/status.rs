//! `status`: what the overview of the web UI shows, as text.

use std::{
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use agent_listing::{ExpectedServers, Leader, Overview, Problem, ProblemKind};
use clap::ArgMatches;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    CommandKind, Spec,
    client::{Client, ClientError},
    cluster::folder,
    connect::ca::warn_of_end,
    context::{Context, Failure, Outcome, none},
    flags,
    members::{printable, trouble_lines},
    missing_servers,
    table::{columns, row},
};

pub(super) const SPEC: Spec = Spec {
    path: "status",
    synopsis: "Shows the state of the cluster, and its problems with their causes",
    usage: "[options]",
    about: "Shows the servers, how many nodes, services and boards are healthy, and what is wrong. Checks that fail for the same \
            reason are one problem. The exit code is 1 if the cluster has no leader.\n\n$ {cmd} status",
    kind: CommandKind::Leaf { flags: |command| flags::http_and_server(command).arg(flags::format()), run },
    ours: true,
};

/// Longest cause in the table, in characters. `-format=json` has the whole output.
const CAUSE: usize = 80;
const NOT_BEGUN: &str = "There is no leader: the cluster has not begun, or has not added this server yet.";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Servers {
    rows: Vec<Member>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    name: String,
    alive: bool,
    server: bool,
    trouble: String,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let client = Client::connect(context, matches)?;
    let failed = |error: ClientError| match error {
        ClientError::Status { status: 404, .. } => {
            "The agent here is not Lictor's, and cannot answer this. See the commands members and catalog".to_owned()
        }
        error => format!("Error reading the status: {error}"),
    };
    let leader: Value = client.get("/v1/internal/ui/list/leader", &[]).map_err(failed)?;
    let has_leader = leader["Leader"] == true;
    let expected: Option<ExpectedServers> = client.get(missing_servers::PATH, &[]).ok();
    let missing = expected.as_ref().and_then(|servers| missing_servers::describe(servers, Path::new(folder::DEFAULT)));
    let missing = missing.map(|text| format!("\n\n{text}")).unwrap_or_default();
    if !has_leader && expected.as_ref().is_some_and(|servers| !servers.has_begun) {
        // There is no catalog to show, and no token is valid.
        match flags::wants_json(matches)? {
            true => flags::print_json(context, &json!({ "Leader": leader, "ExpectedServers": expected }))?,
            false => context.say(&format!("{NOT_BEGUN}{missing}")),
        }
        return Err(Failure::Code(1));
    }
    let failed = |error| failed(error) + &missing;
    let servers: Value = client.get("/v1/internal/ui/list/servers", &[]).map_err(failed)?;
    // Without a leader, any server says what it knows.
    let overview: Value = client.get("/v1/internal/ui/overview", &[("stale", "")]).map_err(failed)?;
    context.say(&match flags::wants_json(matches)? {
        true => {
            let all =
                json!({ "Leader": leader, "Servers": servers, "Overview": overview, "ExpectedServers": expected });
            serde_json::to_string_pretty(&all).map_err(|error| error.to_string())?
        }
        false => text(&read(&leader)?, &read::<Servers>(&servers)?.rows, &read(&overview)?) + &missing,
    });
    if let Some(warning) = expected.as_ref().and_then(missing_servers::bootstrap_warning) {
        context.complain(&warning);
    }
    warn_of_end(context, &client);
    if has_leader { Ok(()) } else { Err(Failure::Code(1)) }
}

fn read<'a, T: Deserialize<'a>>(value: &'a Value) -> Result<T, String> {
    T::deserialize(value).map_err(|error| format!("Error reading the status: {error}"))
}

fn text(leader: &Leader, members: &[Member], overview: &Overview<'_>) -> String {
    let mut lines = Vec::new();
    if !leader.leader {
        let since = time(leader.since).map_or_else(String::new, |time| format!(" since {time}"));
        let failed =
            if leader.failed.is_empty() { String::new() } else { format!(" Failed: {}.", list(&leader.failed)) };
        lines.push(format!("The cluster has no leader{since}, so nothing can be written.{failed}\n"));
    }
    let servers: Vec<String> =
        members.iter().filter(|one| one.server && one.alive).map(|one| one.name.clone()).collect();
    let mut rows = vec![row(["Servers", &servers.len().to_string(), &list(&servers)])];
    for (name, counts) in [("Nodes", &overview.nodes), ("Services", &overview.services), ("Boards", &overview.boards)] {
        let all: usize = counts.each().iter().map(|(_, count)| count).sum();
        if all > 0 || name != "Boards" {
            let parts = counts
                .each()
                .into_iter()
                .filter(|(_, count)| *count > 0)
                .map(|(status, count)| format!("{count} {status}"));
            rows.push(row([name, &all.to_string(), &parts.collect::<Vec<_>>().join(", ")]));
        }
    }
    lines.push(columns(&rows));
    // The table has no room for what to do about these problems. Gossip may report the same as the catalog.
    let unregistered = || overview.problems.iter().filter(|problem| problem.kind == ProblemKind::Registration);
    let mut troubles: Vec<String> =
        unregistered().map(|problem| printable(&format!("{}: {}", places(problem), problem.output))).collect();
    let others = members.iter().filter(|one| unregistered().all(|problem| problem.output != one.trouble));
    troubles.extend(trouble_lines(others.map(|one| (one.name.as_str(), one.trouble.as_str()))));
    lines.extend(troubles.iter().map(|line| format!("\n{line}")));
    if overview.problems.is_empty() {
        // What members say may mean that the checks in the catalog are out of date.
        if troubles.is_empty() {
            lines.push("\nNo check fails.".to_owned());
        }
        return lines.join("\n");
    }
    let mut rows = vec![row(["Problem", "Status", "Nodes", "Since", "Cause"])];
    for problem in &overview.problems {
        let since = time(problem.since).unwrap_or_default();
        rows.push(row([&subject(problem), problem.status, &places(problem), &since, &cause(problem)]));
    }
    lines.push(format!("\n{}", columns(&rows)));
    let hidden = overview.problem_count - overview.problems.len().min(overview.problem_count);
    if hidden > 0 {
        lines.push(format!("and {hidden} more"));
    }
    lines.join("\n")
}

/// What has the problem.
fn subject(problem: &Problem<'_>) -> String {
    match (problem.kind, problem.service_name, problem.name) {
        (ProblemKind::Failed, ..) => "no answer".to_owned(),
        (ProblemKind::Registration, ..) => "registration".to_owned(),
        (ProblemKind::Maintenance, "", _) => "maintenance".to_owned(),
        (ProblemKind::Maintenance, service, _) => format!("{service}: maintenance"),
        (_, "", "") => format!("{} services", problem.service_count),
        (_, "", check) => check.to_owned(),
        (_, service, check) => format!("{service}: {check}"),
    }
}

fn places(problem: &Problem<'_>) -> String {
    let hidden = problem.node_count.saturating_sub(problem.nodes.len());
    let more = if hidden > 0 { format!(" and {hidden} more") } else { String::new() };
    problem.nodes.join(", ") + &more
}

/// The first line of the output that says something.
fn cause(problem: &Problem<'_>) -> String {
    let line = problem.output.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
    // The advice after the first sentence is printed above the table.
    let line = printable(
        line.split_once(". ").filter(|_| problem.kind == ProblemKind::Registration).map_or(line, |parts| parts.0),
    );
    match line.char_indices().nth(CAUSE) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

fn list(names: &[String]) -> String {
    names.join(", ")
}

fn time(unix_millis: u64) -> Option<String> {
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(unix_millis)).filter(|_| unix_millis > 0)?;
    Some(humantime::format_rfc3339_seconds(time).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overview(problems: Value, count: usize) -> Value {
        json!({
            "Nodes": { "passing": 2, "warning": 0, "critical": 1 }, "Services": { "passing": 4, "warning": 0, "critical": 0 },
            "Boards": { "passing": 0, "warning": 0, "critical": 0 }, "Problems": problems, "ProblemCount": count,
        })
    }

    fn servers() -> Vec<Member> {
        let member = |name: &str, server| Member { name: name.into(), alive: true, server, trouble: String::new() };
        vec![member("s1", true), member("s2", true), member("web", false)]
    }

    #[test]
    fn a_healthy_cluster_takes_a_few_lines() {
        let leader = Leader { leader: true, ..Leader::default() };
        assert_eq!(
            text(&leader, &servers(), &read(&overview(json!([]), 0)).unwrap()),
            "Servers   2  s1, s2\nNodes     3  2 passing, 1 critical\nServices  4  4 passing\n\nNo check fails."
        );
    }

    #[test]
    fn a_member_that_cannot_register_is_explained_once() {
        let leader = Leader { leader: true, ..Leader::default() };
        let why = "cannot register: no token. Provision it";
        let mut members = servers();
        members[2].trouble = why.to_owned();
        let problems =
            json!([{ "Kind": "registration", "Status": "warning", "Nodes": ["web"], "NodeCount": 1, "Output": why }]);
        let shown = text(&leader, &members, &read(&overview(problems, 1)).unwrap());
        assert!(shown.ends_with("\nregistration  warning  web           cannot register: no token"), "{shown}");
        assert_eq!(shown.matches(&format!("\nweb: {why}\n")).count(), 1, "{shown}");
        // An older leader does not write the problem into the catalog.
        let shown = text(&leader, &members, &read(&overview(json!([]), 0)).unwrap());
        assert!(shown.ends_with(&format!("\nweb: {why}")), "{shown}");
    }

    #[test]
    fn problems_have_their_causes() {
        let leader = Leader { leader: false, since: 1_766_433_600_000, servers: 3, failed: vec!["s3".into()] };
        let problems = json!([
            { "Kind": "failed", "Status": "critical", "Nodes": ["s3"], "NodeCount": 1, "Since": 1_766_433_600_000_u64,
              "Output": "Agent not live or unreachable" },
            { "Kind": "check", "Status": "warning", "Name": "disk", "ServiceName": "db", "Nodes": ["a", "b"],
              "NodeCount": 4, "Output": "\n  91 % full\nof 10 GB" },
        ]);
        let text = text(&leader, &servers(), &read(&overview(problems, 3)).unwrap());
        assert!(text.starts_with("The cluster has no leader since 2025-12-22T20:00:00Z, so nothing"), "{text}");
        assert!(
            text.contains("\nno answer  critical  s3               2025-12-22T20:00:00Z  Agent not live"),
            "{text}"
        );
        assert!(
            text.ends_with("\ndb: disk   warning   a, b and 2 more                        91 % full\nand 1 more"),
            "{text}"
        );
    }
}

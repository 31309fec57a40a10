//! The status as text.

use std::{
    borrow::Borrow,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use agent_base::{text::one_line, time::span};
use agent_health::{
    Counts, ExpectedServers, Leader, Overview, Problem, ProblemKind,
    versions::{HeldBack, NodesByVersion, Versions},
};

use super::ServerRow;
use crate::cli::{
    health::HIDDEN,
    members::trouble_lines,
    silence,
    table::{columns, row},
};

/// Maximum number of problems in the table.
const ROWS: usize = 30;
/// Maximum number of versions that are listed.
const VERSIONS: usize = 10;
/// A longer cause loses its middle, because errors often end with what matters. `-format=json` has more.
const CAUSE: usize = 160;
/// The cause of `no answer` if gossip has found it, which knows no more.
const UNREACHABLE: &str = "the other members do not reach it: check its power and its network";

/// What the agent has answered.
pub(super) struct Shown<'a> {
    pub leader: &'a Leader,
    pub leader_address: &'a str,
    pub expected: Option<&'a ExpectedServers>,
    pub members: &'a [ServerRow],
    pub overview: &'a Overview<'a>,
    pub versions: &'a Versions,
    /// Whether the overview has the problems of members and says if something is hidden. That of an older agent does not.
    pub is_current: bool,
}

impl Shown<'_> {
    pub fn text(&self) -> String {
        let Shown { leader, overview, .. } = *self;
        let mut parts = Vec::new();
        if !leader.leader {
            let since = time(leader.since).map(|time| format!(" since {}", humantime::format_rfc3339_seconds(time)));
            let failed =
                (!leader.failed.is_empty()).then(|| format!(" No answer: {}.", one_line(&leader.failed.join(", "))));
            let (since, failed) = (since.unwrap_or_default(), failed.unwrap_or_default());
            parts.push(format!("The cluster has no leader{since}, so nothing can be written.{failed}"));
        }
        parts.push(self.numbers());
        parts.extend(self.versions.held_back.iter().map(|HeldBack { feature, needs, servers }| {
            one_line(&format!("To use {feature}, these servers need {needs}: {}", servers.join(", ")))
        }));
        // The table has no room for what to do about these problems.
        let advised = overview.problems.iter().take(ROWS).filter(|it| advice_follows(it) && it.silenced == 0);
        // Each failed node is a problem of its own, but many may need the same advice.
        let (failed, advised): (Vec<_>, Vec<_>) = advised.partition(|problem| problem.kind == ProblemKind::Failed);
        parts.extend(trouble_lines(failed.iter().filter_map(|it| Some((*it.nodes.first()?, it.output)))));
        parts.extend(advised.into_iter().map(|problem| match places(problem) {
            places if places.is_empty() => one_line(problem.output),
            places => one_line(&format!("{places}: {}", problem.output)),
        }));
        let troubles = self.troubles();
        let is_quiet = overview.problems.is_empty() && troubles.is_empty();
        parts.extend(troubles);
        if !overview.problems.is_empty() {
            parts.push(table(overview));
        }
        parts.extend((!overview.silences.is_empty()).then(|| silence::table(&overview.silences)));
        match (self.is_partial(), is_quiet) {
            (true, _) => parts.push(HIDDEN.to_owned()),
            (false, true) if leader.leader => parts.push("No check fails.".to_owned()),
            (false, _) => {}
        }
        parts.join("\n\n")
    }

    /// Whether ACLs have hidden something. Each datacenter has at least one node.
    pub fn is_partial(&self) -> bool {
        self.overview.hidden || total(&self.overview.nodes) == 0
    }

    /// Returns the problems of members that the overview of an older agent lacks.
    pub fn troubles(&self) -> Vec<String> {
        let is_listed = |text: &str| self.overview.problems.iter().any(|problem| problem.output == text);
        let members = self.members.iter().filter(|one| !self.is_current && !is_listed(&one.trouble));
        trouble_lines(members.map(|one| (one.name.as_str(), one.trouble.as_str())))
    }

    fn numbers(&self) -> String {
        let Shown { overview, members, expected, .. } = *self;
        let ip = self.leader_address.rsplit_once(':').map_or("", |(ip, _)| ip.trim_matches(['[', ']']));
        let at_ip: Vec<_> = expected.iter().flat_map(|all| &all.found).filter(|server| server.address == ip).collect();
        let name = |one: &ServerRow| match at_ip[..] {
            [leader] if leader.name == one.name => format!("{} (leader)", one.name),
            _ => one.name.clone(),
        };
        // Any member can claim the role of a server.
        let is_found = |one: &&ServerRow| expected.is_none_or(|all| all.found.iter().any(|it| it.name == one.name));
        let servers: Vec<String> =
            members.iter().filter(|one| one.server && one.alive).filter(is_found).map(name).collect();
        // The token may not see their names, but everybody may know how many there are.
        let found = expected.map_or(servers.len(), |all| all.found.len());
        let count = match expected.map_or(0, |all| all.expected) {
            all if all > found => format!("{found} of {all}"),
            _ => found.to_string(),
        };
        let mut rows = vec![row(["Servers", &count, &servers.join(", ")])];
        rows.extend((!overview.site.is_empty()).then(|| row(["Site", "", &overview.site])));
        let always = [("Nodes", &overview.nodes), ("Services", &overview.services)];
        let optional = [("Boards", &overview.boards), ("Devices", &overview.devices)];
        for (name, counts) in always.into_iter().chain(optional.into_iter().filter(|(_, counts)| total(counts) > 0)) {
            let parts = counts.each().into_iter().filter(|(_, count)| *count > 0);
            let parts: Vec<String> = parts.map(|(status, count)| format!("{count} {}", status.as_str())).collect();
            rows.push(row([name, &total(counts).to_string(), &parts.join(", ")]));
        }
        rows.extend(version_rows(&self.versions.nodes_by_version));
        columns(&rows)
    }
}

/// One row for each version. Nodes are named only if versions differ.
fn version_rows(NodesByVersion(all): &NodesByVersion) -> Vec<Vec<String>> {
    let lines = all.iter().take(VERSIONS).map(|(version, nodes)| match all.len() {
        1 => format!("{version} on {} {}", nodes.count, if nodes.count == 1 { "node" } else { "nodes" }),
        _ => format!("{version} on {}", some_of(&nodes.names, nodes.count)),
    });
    let more = (all.len() > VERSIONS).then(|| format!("and {} more", all.len() - VERSIONS));
    let rows = lines.chain(more).enumerate().map(|(index, line)| match index {
        0 => row(["Versions", &all.len().to_string(), &line]),
        _ => row(["", "", &line]),
    });
    rows.collect()
}

fn total(counts: &Counts) -> usize {
    counts.each().iter().map(|(_, count)| count).sum()
}

fn table(overview: &Overview<'_>) -> String {
    let mut rows = vec![row(["Problem", "Status", "Nodes", "Since", "Cause"])];
    for problem in overview.problems.iter().take(ROWS) {
        let age = time(problem.since).map(|since| SystemTime::now().duration_since(since).unwrap_or_default());
        let since = age.map(span).unwrap_or_default();
        let status = if problem.silenced > 0 { "silenced" } else { problem.status.as_str() };
        rows.push(row([&subject(problem), status, &places(problem), &since, &cause(problem)]));
    }
    match overview.problem_count.saturating_sub(rows.len() - 1) {
        0 => columns(&rows),
        count => format!("{}\nand {count} more", columns(&rows)),
    }
}

/// Whether the text of a problem has advice after its first sentence.
fn advice_follows(problem: &Problem<'_>) -> bool {
    !matches!(problem.kind, ProblemKind::Check | ProblemKind::Maintenance) && problem.output.contains(". ")
}

/// What has the problem.
pub(super) fn subject(problem: &Problem<'_>) -> String {
    let name = if problem.kind == ProblemKind::Check { problem.name } else { problem.kind.title() };
    match (problem.service_name, name) {
        ("", "") => format!("{} services", problem.service_count),
        ("", name) | (name, "") => name.to_owned(),
        (service, name) => format!("{service}: {name}"),
    }
}

pub(super) fn places(problem: &Problem<'_>) -> String {
    let nodes = some_of(&problem.nodes, problem.node_count);
    if problem.site.is_empty() { nodes } else { format!("{nodes} (site {})", problem.site) }
}

fn some_of(names: &[impl Borrow<str>], count: usize) -> String {
    let hidden = count.saturating_sub(names.len());
    let more = if hidden > 0 { format!(" and {hidden} more") } else { String::new() };
    names.join(", ") + &more
}

/// The output on one line.
fn cause(problem: &Problem<'_>) -> String {
    if problem.kind == ProblemKind::Failed && problem.output.is_empty() {
        return UNREACHABLE.to_owned();
    }
    let text = match problem.output.split_once(". ") {
        Some((first, _)) if advice_follows(problem) => first,
        _ => problem.output,
    };
    let letters: Vec<char> = one_line(text).split_whitespace().collect::<Vec<_>>().join(" ").chars().collect();
    match letters.len() {
        0..=CAUSE => letters.iter().collect(),
        all => letters[..CAUSE / 2].iter().chain(&['…']).chain(&letters[all - CAUSE / 2..]).collect(),
    }
}

fn time(unix_millis: u64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_millis(unix_millis)).filter(|_| unix_millis > 0)
}

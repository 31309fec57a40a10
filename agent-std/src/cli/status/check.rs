//! `status -check`: the exit code and the first line of a Nagios plugin.

use agent_base::text::one_line;
use agent_health::{Problem, ProblemKind, Severity};

use super::text::{Shown, places, subject};

/// The exit code if the state cannot be known.
pub(in crate::cli) const UNKNOWN: u8 = 3;
/// Maximum number of problems that the first line names.
const NAMED: usize = 3;

/// Returns the exit code and the first line. `missing` says which servers are missing.
pub(super) fn judge(shown: &Shown<'_>, missing: Option<&str>) -> (u8, String) {
    let problems = &shown.overview.problems;
    let with = |status: Severity| problems.iter().filter(move |problem| problem.status == status);
    let (critical, warning) = (with(Severity::Critical).count(), with(Severity::Warning).count());
    let name = |problem: &Problem<'_>| match places(problem) {
        places if places.is_empty() => subject(problem),
        places => format!("{} on {places}", subject(problem)),
    };
    let mut named: Vec<String> =
        with(Severity::Critical).chain(with(Severity::Warning)).take(NAMED).map(name).collect();
    named.extend((critical + warning > NAMED).then(|| format!("and {} more", critical + warning - NAMED)));
    let all = shown.overview.problem_count;
    let part =
        if all > problems.len() { format!(" among the worst {} of {all}", problems.len()) } else { String::new() };
    let summary = format!("{critical} critical, {warning} warning{part}: {}", named.join("; "));
    let other =
        shown.troubles().into_iter().next().or(missing.filter(|_| !is_shortage_planned(shown)).map(str::to_owned));
    let (code, line) = match (critical, warning, other) {
        _ if !shown.leader.leader => no_leader(),
        (1.., ..) => result(2, &summary),
        (0, 1.., _) => result(1, &summary),
        (0, 0, Some(other)) => result(1, &other),
        (0, 0, None) if shown.is_partial() => return unknown("ACLs hide nodes or services from this token"),
        (0, 0, None) => match problems.iter().filter(|problem| problem.silenced > 0).count() {
            0 => result(0, "no problem"),
            count => result(0, &format!("{count} silenced, and no other problem")),
        },
    };
    (code, format!("{line} | critical={critical};;;0 warning={warning};;;0"))
}

/// Whether a silence or a maintenance covers each server that is missing.
fn is_shortage_planned(shown: &Shown<'_>) -> bool {
    let Some(servers) = shown.expected else { return false };
    let planned =
        |kind| shown.overview.problems.iter().filter(move |it| it.kind == kind && it.status == Severity::Maintenance);
    let is_off = |name: &str| planned(ProblemKind::Failed).any(|problem| problem.nodes.contains(&name));
    let off = servers.missing.iter().filter(|server| is_off(&server.name)).count();
    // Servers that have left are a problem of the whole cluster. Those that have failed have their own.
    planned(ProblemKind::Servers).any(|problem| problem.node_count == 0)
        || (off == servers.missing.len() && servers.found.len() + off >= servers.expected)
}

pub(super) fn no_leader() -> (u8, String) {
    result(2, "the cluster has no leader")
}

pub(super) fn unknown(why: &str) -> (u8, String) {
    result(UNKNOWN, why)
}

fn result(code: u8, text: &str) -> (u8, String) {
    let word = ["OK", "WARNING", "CRITICAL", "UNKNOWN"][usize::from(code)];
    (code, format!("LICTOR {word} - {}", plain(&one_line(text))))
}

/// Nagios takes what follows `|` for performance data.
pub(super) fn plain(text: &str) -> String {
    text.replace('|', "¦")
}

//! The overview: problems, and the latest changes.

use std::cmp::Reverse;

use agent_base::{
    listed::{CheckView, NodeView},
    model::{CheckTransition, ListingRequest},
};
use serde::{Deserialize, Serialize};

use super::{
    Day, MOST_ROWS,
    map::Map,
    problems::{Problem, problems},
    rows::{Counts, ListingKind, Since, count, items, severity},
};

/// Number of problems in the overview, unless the request asks for more.
const PROBLEMS: u64 = 20;
/// Minimum number of problems whose history is read to find the latest ones.
const DATED: usize = 100;
/// Maximum number of changes in the overview.
pub const CHANGES: u64 = 50;

/// The answer of `/v1/internal/ui/overview`. It borrows its texts from the nodes, or from the JSON that it is read from.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Overview<'a> {
    /// Number of nodes by status.
    pub nodes: Counts,
    pub services: Counts,
    pub boards: Counts,
    #[serde(default)]
    devices: Counts,
    #[serde(default)]
    checks: Counts,
    /// The most severe problems come first, and among equal ones the latest.
    #[serde(borrow)]
    pub problems: Vec<Problem<'a>>,
    /// Number of all problems, also of those that are left out.
    pub problem_count: usize,
    /// The newest change comes first. `None` if the servers keep no history.
    #[serde(skip_deserializing)]
    changes: Option<Vec<CheckTransition>>,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    map: Option<Map<'a>>,
    /// The last 24 hours, if the request asks for them and the servers know them.
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    pub day: Option<Day>,
    /// Maximum number of problems.
    #[serde(skip)]
    most: usize,
}

impl<'a> Overview<'a> {
    /// Creates the overview without dates. [`Overview::date`] adds them.
    pub fn new(nodes: &'a [NodeView<'a>], asked: &ListingRequest) -> Self {
        let most = if asked.limit == 0 { PROBLEMS } else { asked.limit.min(MOST_ROWS) } as usize;
        let all = items(ListingKind::Nodes, nodes);
        let mut checks = Counts::default();
        all.iter().for_each(|node| checks.join(node.counts));
        let services = items(ListingKind::Services, nodes);
        let mut problems = problems(nodes, &services);
        let problem_count = problems.len();
        // The index of a check also grows if only its output changes, so it does not show when the status changed. It
        // is only used to select the checks whose history is read.
        problems.sort_by_key(|problem| Reverse((severity(problem.status), problem.newest)));
        problems.truncate(DATED.max(most));
        Overview {
            nodes: count(&all),
            services: count(&services),
            boards: count(&items(ListingKind::Boards, nodes)),
            devices: count(&items(ListingKind::Devices, nodes)),
            checks,
            problems,
            problem_count,
            changes: None,
            map: asked.by.as_ref().map(|by| Map::new(&all, by)),
            day: None,
            most,
        }
    }

    /// Returns the nodes whose history [`Overview::date`] needs.
    pub fn watched(&self) -> Vec<String> {
        let checks = self.problems.iter().flat_map(|problem| &problem.dated);
        let mut names: Vec<&str> = checks.map(|check| check.node()).collect();
        names.sort_unstable();
        names.dedup();
        names.into_iter().map(Into::into).collect()
    }

    /// Selects the latest problems.
    pub fn date(&mut self, since: impl Fn(CheckView<'_>) -> Since, changes: Option<Vec<CheckTransition>>) {
        for problem in &mut self.problems {
            let dates = problem.dated.iter().map(|check| since(*check)).filter(|date| date.unix_millis > 0);
            let first = dates.min().unwrap_or_default();
            (problem.since, problem.registered) = (first.unix_millis, first.registered);
        }
        self.problems.sort_by_key(|problem| Reverse((severity(problem.status), problem.since)));
        self.problems.truncate(self.most);
        self.changes = changes;
    }
}

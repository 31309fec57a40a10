//! The overview: problems, and the latest changes.

use std::{cmp::Reverse, collections::HashSet};

use agent_base::{
    listed::CheckView,
    model::{CheckTransition, ListingRequest, Silence},
    product::VERSION,
};
use serde::{Deserialize, Serialize};

use super::{
    Counts, Day, Health, MOST_ROWS, ProblemKind,
    kinds::Kinds,
    map::Map,
    problems::{Problem, problems},
    progress::{Progress, rollouts},
    rows::{ListingKind, Since, count},
    versions::NodesByVersion,
};

/// Number of problems in the overview, unless the request asks for more.
const PROBLEMS: u64 = 20;
/// Minimum number of problems whose history is read to find the latest ones.
const DATED: usize = 100;
/// Up to this number of nodes, the map shows each one with its name and its kind.
const TILES: usize = 40;
/// Maximum number of changes in the overview.
pub const CHANGES: u64 = 50;

/// The answer of `/v1/internal/ui/overview`. It borrows its texts from the nodes, or from the JSON that it is read from.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Overview<'a> {
    /// The version of Lictor that has created it. It is empty for 0.1.0.
    #[serde(default)]
    pub version: &'a str,
    /// The site that it is about. It is empty for the whole datacenter, and if an older version has ignored the request for one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub site: String,
    /// Number of nodes by status.
    pub nodes: Counts,
    pub services: Counts,
    pub boards: Counts,
    #[serde(default)]
    pub devices: Counts,
    #[serde(default)]
    checks: Counts,
    #[serde(default, skip_serializing_if = "NodesByVersion::is_empty")]
    pub remote_boards_by_version: NodesByVersion,
    /// The most severe problems come first, and among equal ones those that take a service down, and the latest.
    #[serde(borrow)]
    pub problems: Vec<Problem<'a>>,
    /// Number of all problems, also of those that are left out.
    pub problem_count: usize,
    /// The silences that have not ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silences: Vec<Silence>,
    /// Whether ACLs have hidden nodes or services, which may have problems, too.
    #[serde(default)]
    pub hidden: bool,
    /// The newest change comes first. `None` if the servers keep no history.
    #[serde(skip_deserializing)]
    changes: Option<Vec<CheckTransition>>,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    map: Option<Map<'a>>,
    /// The kinds of nodes and the unfinished rollouts come with the map.
    #[serde(skip_serializing_if = "Kinds::is_empty", skip_deserializing)]
    kinds: Kinds<'a>,
    #[serde(skip_serializing_if = "Vec::is_empty", skip_deserializing)]
    rollouts: Vec<Progress<'a>>,
    /// The last 24 hours, if the request asks for them and the servers know them.
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    pub day: Option<Day>,
    /// Maximum number of problems.
    #[serde(skip)]
    most: usize,
}

impl<'a> Overview<'a> {
    /// Creates the overview without dates. [`Overview::date`] adds them.
    pub fn new(health: &'a Health<'a>, asked: &ListingRequest) -> Self {
        let most = if asked.limit == 0 { PROBLEMS } else { asked.limit.min(MOST_ROWS) } as usize;
        let all = health.items(ListingKind::Nodes);
        let mut checks = Counts::default();
        all.iter().for_each(|node| checks.join(node.counts));
        let services = health.items(ListingKind::Services);
        let (problems, problem_count) = problems(health, &services, DATED.max(most));
        let mapped = if asked.by.is_some() { &all[..] } else { &[] };
        let mut kinds = Kinds::count(mapped);
        let named: HashSet<&str> = problems.iter().filter_map(|problem| problem.nodes.first().copied()).collect();
        mapped.iter().filter(|node| all.len() <= TILES || named.contains(node.name)).for_each(|node| kinds.name(node));
        Overview {
            version: VERSION,
            site: asked.site.clone(),
            nodes: count(&all),
            services: count(&services),
            boards: count(&health.items(ListingKind::Boards)),
            devices: count(&health.items(ListingKind::Devices)),
            checks,
            remote_boards_by_version: NodesByVersion::of_remote_boards(&all),
            problems,
            problem_count,
            silences: health.silences.all().to_vec(),
            hidden: health.is_partial,
            changes: None,
            map: asked.by.as_ref().map(|by| Map::new(&all, by)),
            kinds,
            rollouts: rollouts(mapped),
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
        // Findings come first, because they often cause the failures of checks.
        self.problems.sort_by_key(|it| Reverse((it.status, it.dated.is_empty(), it.down > 0, it.since)));
        self.problems.truncate(self.most);
        self.changes = changes;
    }

    /// Dates the problems that no check shows. `since` returns when a node's problem of some kind began, in Unix milliseconds.
    pub fn date_findings(&mut self, since: impl Fn(&str, ProblemKind) -> Option<u64>) {
        for problem in self.problems.iter_mut().filter(|problem| problem.dated.is_empty()) {
            let nodes = if problem.nodes.is_empty() { &[""][..] } else { &problem.nodes };
            problem.since = nodes.iter().filter_map(|node| since(node, problem.kind)).min().unwrap_or(0);
        }
    }
}

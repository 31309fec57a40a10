//! Problems: failing checks, grouped by their cause. A node that has failed is one problem, however many of its
//! services that affects, and so is a check that fails for several instances of a service, or for several services with
//! the same output.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use agent_base::{
    listed::{CheckView, NodeView},
    model::{CRITICAL, NODE_MAINTENANCE, SERF_HEALTH, WARNING, is_maintenance, is_zero},
};
use serde::{Deserialize, Serialize};

use super::{
    registration::problem_check,
    rows::{Item, MAINTENANCE, has_failed, is_maintained, severity},
};

/// Maximum number of nodes, and of services, that a problem names.
const NAMED: usize = 5;
/// Maximum number of checks of a problem whose history is read to find its beginning.
const DATED: usize = 10;
/// Longer outputs of checks are cut to this many bytes. The web UI shows even less.
const OUTPUT: usize = 1024;

/// What is wrong. The fields of a kind are equal for all checks of one problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause<'a> {
    /// The other members do not reach this node.
    Failed { node: &'a str },
    /// Nodes cannot register, and this is the reason.
    Registration { output: &'a str },
    /// This node, or instances of this service, are in maintenance.
    Maintenance { node: &'a str, service: &'a str },
    /// A check has this status. `service` is empty for checks of nodes.
    Check { service: &'a str, name: &'a str, status: &'a str },
    /// Checks of several services have this status and this output.
    Output { status: &'a str, output: &'a str },
}

/// A service that a problem affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Affected<'a> {
    healthy: usize,
    instances: usize,
    name: &'a str,
}

/// The kinds of causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProblemKind {
    /// The other members do not reach a node.
    Failed,
    /// Nodes cannot register.
    Registration,
    /// A node or a service is in maintenance.
    Maintenance,
    /// A check fails. A kind that only later versions know is read as this one.
    #[default]
    #[serde(other)]
    Check,
}

/// Failing checks with one cause.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Problem<'a> {
    pub kind: ProblemKind,
    /// A check of a service is only `critical` if the service has no healthy instance.
    pub status: &'a str,
    /// Name of the check. Empty for other kinds.
    pub name: &'a str,
    /// Output of the check that has changed last, or the reason of a maintenance.
    pub output: &'a str,
    /// Type of the check, if it has no output: `ttl`, `http`, …
    #[serde(rename = "Type", skip_serializing_if = "str::is_empty")]
    check_type: &'a str,
    /// Service of the check. Empty if it is about nodes, or about several services.
    pub service_name: &'a str,
    /// The first nodes.
    #[serde(borrow)]
    pub nodes: Vec<&'a str>,
    pub node_count: usize,
    /// Number of checks that this problem consists of.
    checks: usize,
    /// The affected services with the fewest healthy instances.
    #[serde(skip_deserializing)]
    services: Vec<Affected<'a>>,
    pub service_count: usize,
    /// Number of affected services without any healthy instance.
    down: usize,
    /// When it began in Unix milliseconds, or 0 if that is unknown.
    pub since: u64,
    /// Whether it exists since its check was registered.
    #[serde(skip_serializing_if = "is_zero")]
    pub registered: bool,
    /// Raft index of the last change.
    #[serde(skip)]
    pub newest: u64,
    #[serde(skip)]
    pub dated: Vec<CheckView<'a>>,
}

/// The checks of one cause, while they are collected.
#[derive(Default)]
struct Group<'a> {
    checks: Vec<CheckView<'a>>,
    nodes: Vec<&'a str>,
    services: BTreeSet<&'a str>,
}

/// Returns all problems of these nodes. `services` are all services, sorted by name.
pub fn problems<'a>(nodes: &'a [NodeView<'a>], services: &[Item<'a>]) -> Vec<Problem<'a>> {
    let mut groups: BTreeMap<Cause<'a>, Group<'a>> = BTreeMap::new();
    for node in nodes {
        if node.checks.iter().all(|check| severity(check.status()) == 0) {
            continue;
        }
        let mut add = |cause: Cause<'a>, check: CheckView<'a>| {
            let group = groups.entry(cause).or_default();
            group.checks.push(check);
            if group.nodes.last() != Some(&node.name) {
                group.nodes.push(node.name);
            }
            match check.service_name() {
                "" => group.services.extend(node.services.iter().map(|service| service.name())),
                service => drop(group.services.insert(service)),
            }
        };
        let find =
            |id: &str| node.checks.iter().copied().find(|check| check.id() == id && severity(check.status()) > 0);
        // These causes explain all other failing checks of the node.
        if let Some(check) = find(SERF_HEALTH).filter(|_| has_failed(node)) {
            add(Cause::Failed { node: node.name }, check);
            continue;
        }
        // A maintenance does not explain this, because the node could not even end it.
        if let Some(check) = problem_check(node) {
            add(Cause::Registration { output: check.output() }, check);
        }
        if let Some(check) = find(NODE_MAINTENANCE) {
            add(Cause::Maintenance { node: node.name, service: "" }, check);
            continue;
        }
        for check in
            node.checks.iter().copied().filter(|check| severity(check.status()) > 0 && check.id() != SERF_HEALTH)
        {
            let service = check.service_name();
            if is_maintenance(check.id()) {
                add(Cause::Maintenance { node: "", service }, check);
            } else if !is_maintained(node, check.service_id()) {
                let name = if check.name().is_empty() { check.id() } else { check.name() };
                add(Cause::Check { service, name, status: check.status() }, check);
            }
        }
    }
    join_equal_outputs(groups).into_iter().filter_map(|(cause, group)| problem(cause, group, services)).collect()
}

/// Joins the failing checks of different services that say the same, such as `disk 91 % full`.
fn join_equal_outputs<'a>(groups: BTreeMap<Cause<'a>, Group<'a>>) -> Vec<(Cause<'a>, Group<'a>)> {
    let mut joined: BTreeMap<(&str, &str), Vec<(Cause<'a>, Group<'a>)>> = BTreeMap::new();
    let mut all = Vec::new();
    for (cause, group) in groups {
        let said = group.checks.iter().max_by_key(|check| check.modify_index()).map_or("", |check| check.output());
        match cause {
            Cause::Check { service, status, .. } if !service.is_empty() && !said.trim().is_empty() => {
                joined.entry((status, said)).or_default().push((cause, group));
            }
            _ => all.push((cause, group)),
        }
    }
    for ((status, output), mut groups) in joined {
        if groups.len() == 1 {
            all.append(&mut groups);
            continue;
        }
        let mut whole = Group::default();
        for (_, group) in groups {
            whole.checks.extend(group.checks);
            whole.nodes.extend(group.nodes);
            whole.services.extend(group.services);
        }
        whole.nodes.sort_unstable();
        whole.nodes.dedup();
        all.push((Cause::Output { status, output }, whole));
    }
    all
}

fn problem<'a>(cause: Cause<'a>, group: Group<'a>, services: &[Item<'a>]) -> Option<Problem<'a>> {
    let Group { mut checks, nodes, services: names } = group;
    checks.sort_by_key(|check| Reverse(check.modify_index()));
    let latest = *checks.first()?;
    let affected = names.into_iter().filter_map(|name| {
        let item = &services[services.binary_search_by_key(&name, |item| item.name).ok()?];
        Some(Affected { healthy: item.healthy, instances: item.instances.len(), name })
    });
    let mut affected: Vec<Affected<'a>> = affected.collect();
    affected.sort_unstable();
    let down = affected.iter().filter(|service| service.healthy == 0).count();
    let (kind, name, service_name, status) = match cause {
        Cause::Failed { .. } => (ProblemKind::Failed, "", "", CRITICAL),
        Cause::Registration { .. } => (ProblemKind::Registration, "", "", WARNING),
        Cause::Maintenance { service, .. } => (ProblemKind::Maintenance, "", service, MAINTENANCE),
        Cause::Check { service, name, status } => {
            let is_worst = severity(status) == severity(CRITICAL) && (down > 0 || service.is_empty());
            (ProblemKind::Check, name, service, if is_worst { CRITICAL } else { WARNING })
        }
        Cause::Output { status, .. } => {
            let is_worst = severity(status) == severity(CRITICAL) && down > 0;
            // The checks of one service may have different names, and so may those of several services.
            let name = latest.name();
            let name = if checks.iter().all(|check| check.name() == name) { name } else { "" };
            let service = if let [only] = affected[..] { only.name } else { "" };
            (ProblemKind::Check, name, service, if is_worst { CRITICAL } else { WARNING })
        }
    };
    let output = match cause {
        Cause::Failed { .. } => "",
        Cause::Maintenance { .. } => latest.notes(),
        Cause::Check { .. } => latest.output(),
        Cause::Registration { output } | Cause::Output { output, .. } => output,
    };
    Some(Problem {
        kind,
        status,
        name,
        output: &output[..output.floor_char_boundary(OUTPUT)],
        check_type: if kind == ProblemKind::Check && output.is_empty() { latest.kind() } else { "" },
        service_name,
        node_count: nodes.len(),
        nodes: nodes.into_iter().take(NAMED).collect(),
        checks: checks.len(),
        service_count: affected.len(),
        services: affected.into_iter().take(NAMED).collect(),
        down,
        since: 0,
        registered: false,
        newest: latest.modify_index(),
        dated: checks.into_iter().take(DATED).collect(),
    })
}

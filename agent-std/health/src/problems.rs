//! Problems: [symptoms](crate::Symptom) grouped by their cause. A node that has failed is one problem, however many of
//! its services that affects. Checks are only joined if they have the same status and the same output.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
};

use agent_base::{listed::CheckView, model::is_zero, name_case::fold};
use serde::{Deserialize, Serialize};

use super::{Health, Node, ProblemKind, Severity, Symptom, rows::Item, silences::Target, sites::OFFLINE};

/// Maximum number of nodes, and of services, that a problem names.
const NAMED: usize = 5;
/// Maximum number of checks of a problem whose history is read to find its beginning.
const DATED: usize = 10;
/// Longer outputs of checks are cut to this many bytes. The web UI shows even less.
const OUTPUT: usize = 1024;

/// What all symptoms of one problem have in common. The other fields are empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cause<'a> {
    kind: ProblemKind,
    status: Severity,
    silenced_until: u64,
    output: &'a str,
    node: &'a str,
    service: &'a str,
    name: &'a str,
    /// The site that is offline.
    site: &'a str,
}

impl<'a> Cause<'a> {
    fn of(symptom: &Symptom<'a>) -> Self {
        let Symptom { kind, status, node, service, name, output, silenced_until, .. } = *symptom;
        // Older commands know no silences, but also ignore a maintenance.
        let status = if silenced_until > 0 { Severity::Maintenance } else { status };
        let cause = Cause { kind, status, silenced_until, output, ..Cause::default() };
        match kind {
            ProblemKind::Failed | ProblemKind::Maintenance if service.is_empty() => Cause { node, ..cause },
            // Checks of different services that say the same, such as `disk 91 % full`.
            ProblemKind::Check if !service.is_empty() && !output.trim().is_empty() && !symptom.is_lost => cause,
            _ => Cause { service, name, ..cause },
        }
    }
}

/// Groups symptoms by their cause. The silent boards of an offline site have one cause.
fn by_cause<'a>(health: &'a Health<'a>) -> BTreeMap<Cause<'a>, Vec<Symptom<'a>>> {
    let symptoms = health.symptoms();
    let is_failure = |symptom: &Symptom<'_>| symptom.kind == ProblemKind::Failed && !symptom.site.is_empty();
    let silent = if symptoms.iter().any(is_failure) { health.boards_of_silent_sites() } else { HashSet::new() };
    // By site and silence. Its first failed board says how a site is spelt.
    let mut offline = HashMap::new();
    let key = |symptom: &Symptom<'a>| (fold(symptom.site), symptom.silenced_until);
    for failed in symptoms.iter().filter(|it| is_failure(it) && silent.contains(it.node)) {
        let cause = Cause { node: "", output: OFFLINE, site: failed.site, ..Cause::of(failed) };
        offline.entry(key(failed)).or_insert(cause);
    }
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for symptom in symptoms {
        let is_silent =
            matches!(symptom.kind, ProblemKind::Failed | ProblemKind::Late) && silent.contains(symptom.node);
        let of_site = is_silent.then(|| offline.get(&key(&symptom)).copied()).flatten();
        groups.entry(of_site.unwrap_or_else(|| Cause::of(&symptom))).or_default().push(symptom);
    }
    groups
}

/// A service that a problem affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Affected<'a> {
    healthy: usize,
    instances: usize,
    name: &'a str,
}

/// Symptoms with one cause.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Problem<'a> {
    pub kind: ProblemKind,
    /// The status of its checks or findings. A service with other healthy instances is only degraded by a critical one.
    pub status: Severity,
    /// When the silence ends that covers it, in Unix milliseconds, or 0. Its status is [`Severity::Maintenance`] until then.
    #[serde(skip_serializing_if = "is_zero")]
    pub silenced: u64,
    /// Name of its checks, or the title of a finding. Empty if the names differ, and for failures and maintenance.
    pub name: &'a str,
    /// Output of its checks, the text of a finding, or the reason of a maintenance.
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
    /// The site of its nodes, if they all have the same one.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub site: &'a str,
    /// Whether it stands for a site that is offline.
    #[serde(skip_serializing_if = "is_zero")]
    pub offline: bool,
    /// The silences that would cover exactly this problem. Empty if they are too many.
    #[serde(skip_deserializing)]
    targets: Vec<Target<'a>>,
    /// Number of checks that this problem consists of.
    checks: usize,
    /// The affected services with the fewest healthy instances.
    #[serde(skip_deserializing)]
    services: Vec<Affected<'a>>,
    pub service_count: usize,
    /// Number of affected services without any healthy instance.
    pub(crate) down: usize,
    /// When it began in Unix milliseconds, or 0 if that is unknown.
    pub since: u64,
    /// Whether it exists since its check was registered.
    #[serde(skip_serializing_if = "is_zero")]
    pub registered: bool,
    #[serde(skip)]
    pub dated: Vec<CheckView<'a>>,
}

/// Returns the `most` important problems, and the number of all. `services` are all services, sorted by name.
///
/// A check of a node affects all services there. Listing them for every problem would cost the product of both numbers,
/// so the problems are ranked first.
pub fn problems<'a>(health: &'a Health<'a>, services: &[Item<'a>], most: usize) -> (Vec<Problem<'a>>, usize) {
    let groups = by_cause(health);
    let nodes = if groups.is_empty() { HashMap::new() } else { health.by_name() };
    let down = services.iter().filter(|service| service.is_down());
    let with_down: HashSet<&str> = down.flat_map(|service| &service.instances).map(|(node, _)| node.name).collect();
    let takes_down = |symptom: &Symptom<'a>| match is_of_node(symptom) {
        true => with_down.contains(symptom.node),
        false => affected(symptom, &nodes).into_iter().any(|name| find(services, name).is_some_and(Item::is_down)),
    };
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_cached_key(|(cause, symptoms)| {
        // The index of a check also grows if only its output changes, so it does not show when the status changed. It
        // only selects the checks whose history is read. Findings have no index, and are never left out for checks.
        let newest = symptoms.iter().map(|it| it.check.map_or(u64::MAX, |check| check.modify_index())).max();
        Reverse((cause.status, symptoms.iter().any(takes_down), newest))
    });
    let first = groups.iter().take(most).map(|(cause, symptoms)| problem(*cause, symptoms, &nodes, services));
    (first.collect(), groups.len())
}

/// Whether it is a check of a node itself.
fn is_of_node(symptom: &Symptom<'_>) -> bool {
    symptom.service.is_empty() && symptom.finding.is_none()
}

fn find<'a, 'b>(services: &'b [Item<'a>], name: &str) -> Option<&'b Item<'a>> {
    services.binary_search_by_key(&name, |item| item.name).ok().map(|at| &services[at])
}

/// Returns the names of the services that a symptom affects.
fn affected<'a>(symptom: &Symptom<'a>, nodes: &HashMap<&str, &'a Node<'a>>) -> Vec<&'a str> {
    if !symptom.service.is_empty() {
        return vec![symptom.service];
    }
    let Some(node) = nodes.get(symptom.node) else { return Vec::new() };
    let outdates = symptom.finding.map(|finding| finding.outdates(node));
    let services = node.services.iter().filter(|service| outdates.as_ref().is_none_or(|outdates| outdates(**service)));
    services.map(|service| service.name()).collect()
}

fn problem<'a>(
    cause: Cause<'a>,
    symptoms: &[Symptom<'a>],
    nodes: &HashMap<&str, &'a Node<'a>>,
    services: &[Item<'a>],
) -> Problem<'a> {
    let Cause { kind, status, silenced_until, output, .. } = cause;
    let mut checks: Vec<CheckView<'a>> = symptoms.iter().filter_map(|symptom| symptom.check).collect();
    checks.sort_by_key(|check| Reverse(check.modify_index()));
    let mut read = HashSet::new();
    let distinct = symptoms.iter().filter(|symptom| !is_of_node(symptom) || read.insert(symptom.node));
    let names: BTreeSet<&str> = distinct.flat_map(|symptom| affected(symptom, nodes)).collect();
    let items: Vec<&Item<'a>> = names.into_iter().filter_map(|name| find(services, name)).collect();
    let affected =
        |item: &&Item<'a>| Affected { healthy: item.healthy, instances: item.instances.len(), name: item.name };
    let mut affected: Vec<Affected<'a>> = items.iter().map(affected).collect();
    affected.sort_unstable();
    let places: BTreeSet<&str> = symptoms.iter().map(|symptom| symptom.node).filter(|node| !node.is_empty()).collect();
    let common = |field: fn(&Symptom<'a>) -> &'a str| {
        let first = symptoms.first().map_or("", field);
        if symptoms.iter().all(|symptom| field(symptom) == first) { first } else { "" }
    };
    let has_name = !matches!(kind, ProblemKind::Failed | ProblemKind::Maintenance | ProblemKind::Registration);
    let silent = checks.first().filter(|_| kind == ProblemKind::Check && output.is_empty());
    let offline = !cause.site.is_empty();
    Problem {
        kind,
        status,
        silenced: silenced_until,
        name: if has_name { common(|symptom| symptom.name) } else { "" },
        output: &output[..output.floor_char_boundary(OUTPUT)],
        check_type: silent.map_or("", |check| check.kind()),
        service_name: common(|symptom| symptom.service),
        node_count: places.len(),
        site: if offline { cause.site } else { common(|symptom| symptom.site) },
        offline,
        targets: match offline {
            true => Vec::from_iter((silenced_until == 0).then(|| Target::of_offline_site(cause.site))),
            false => Target::all(symptoms, nodes),
        },
        nodes: places.into_iter().take(NAMED).collect(),
        checks: checks.len(),
        service_count: affected.len(),
        services: affected.into_iter().take(NAMED).collect(),
        down: items.iter().filter(|item| item.is_down()).count(),
        since: 0,
        registered: false,
        dated: checks.into_iter().take(DATED).collect(),
    }
}

//! Findings: problems that no check in the catalog shows. Members announce theirs in gossip tags, because a refused
//! token, a full disk or a lost quorum may prevent a write to the catalog.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use agent_base::{
    listed::{CheckView, NodeView, ServiceView},
    model::{GoTime, StoredEntry, is_zero},
    name_case::fold,
    peer::Peer,
};
use serde::{Deserialize, Serialize};

use crate::{Announced, Awaited, Denied, Gateway, Node, ProblemKind, Severity, Silences, registration, updates};

/// A certificate is a problem from this time before its end.
const CERTIFICATE_NOTICE: Duration = Duration::from_secs(30 * 24 * 3600);

/// A problem of a member or of the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    pub kind: ProblemKind,
    /// A warning, or critical.
    pub status: Severity,
    /// Empty if it concerns the whole cluster.
    pub node: String,
    /// The site of a device that has no node yet.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) site: String,
    /// What is wrong, and what to do. It names no other node, because the reader may not be allowed to see that.
    pub text: String,
    /// For [`ProblemKind::Refused`], what is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) denied: Option<Denied>,
    /// For [`ProblemKind::Registration`], whether the member is a board.
    #[serde(default, rename = "Board", skip_serializing_if = "is_zero")]
    pub(crate) is_board: bool,
}

/// The answer of `/v1/internal/ui/list/findings`: what [`Health::new`] needs besides the nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Findings {
    /// The findings that the token may see.
    pub findings: Vec<Finding>,
    /// The entries of the lost services that the token may see.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<StoredEntry>,
    /// Whether ACLs hide nodes or services from the token.
    pub hidden: bool,
    /// Whether a server has gathered them. Otherwise they only come from gossip.
    pub complete: bool,
}

impl Finding {
    /// Creates a warning.
    pub fn new(kind: ProblemKind, node: &str, text: impl Into<String>) -> Self {
        let (node, text) = (node.to_owned(), text.into());
        Finding { kind, status: Severity::Warning, node, site: String::new(), text, denied: None, is_board: false }
    }

    /// Returns the problems that the live member `node` announces in its tags. Those that only servers can have are
    /// ignored unless `may_be_voter`.
    pub fn announced<'a>(
        node: &str,
        tags: impl Iterator<Item = (&'a str, &'a str)> + Clone,
        may_be_voter: bool,
    ) -> Vec<Finding> {
        let is_board = || Peer::from_tags(|name| Some(tags.clone().find(|tag| tag.0 == name)?.1)).is_board();
        let credible = Announced::parse(tags.clone()).filter(|one| may_be_voter || !one.is_of_server());
        credible.filter_map(|one| Some(Finding { is_board: is_board(), ..one.finding(node)? })).collect()
    }

    /// Adds the site of a device that has no node yet.
    #[must_use]
    pub fn at_site(self, site: String) -> Self {
        Finding { site, ..self }
    }

    /// Makes it critical.
    #[must_use]
    pub fn critical(self) -> Self {
        Finding { status: Severity::Critical, ..self }
    }

    /// The cluster has no leader.
    pub fn no_leader() -> Self {
        let text = "the cluster has no leader, so nothing can be written, and all other states may be out of date";
        Finding::new(ProblemKind::NoLeader, "", text).critical()
    }

    /// Returns a finding if a certificate ends within 30 days. `whose` begins its text.
    pub fn certificate(kind: ProblemKind, node: &str, whose: &str, end: GoTime, now: GoTime) -> Option<Self> {
        let left = end.since(now).duration();
        let finding = |when: String| Finding::new(kind, node, format!("{whose} certificate {when} at {end}"));
        match left.as_secs() / (24 * 3600) {
            _ if left >= CERTIFICATE_NOTICE => None,
            _ if left.is_zero() => Some(finding("ended".to_owned()).critical()),
            0 | 1 => Some(finding(format!("ends in {} h,", left.as_secs() / 3600))),
            days => Some(finding(format!("ends in {days} days,"))),
        }
    }

    /// Returns a function that says whether the catalog may have an outdated state of an instance on `node`.
    pub(crate) fn outdates<'a>(&'a self, node: &'a Node<'a>) -> impl Fn(ServiceView<'_>) -> bool {
        let has_any = |denied: &Denied, checks: &[CheckView<'_>]| checks.iter().any(|it| denied.has_check(it.id()));
        let outdates_all = matches!(
            self.kind,
            ProblemKind::Registration
                | ProblemKind::Unheard
                | ProblemKind::Unchecked
                | ProblemKind::InvalidWatch
                | ProblemKind::Late
        ) || self.denied.as_ref().is_some_and(|denied| has_any(denied, node.own_checks()));
        move |service| {
            let is_denied = |it: &Denied| it.has_service(service.id()) || has_any(it, node.checks_of(service));
            outdates_all || self.denied.as_ref().is_some_and(is_denied)
        }
    }
}

/// The nodes and findings that one reader may see. All statuses and problems are derived from this.
pub struct Health<'a> {
    pub(crate) nodes: Vec<Node<'a>>,
    /// By node.
    pub(crate) findings: BTreeMap<String, Vec<Finding>>,
    /// The devices whose deadlines nobody tracks. Only the passing ones have a finding.
    pub(crate) without_gateway: HashSet<&'a str>,
    /// The last checks of lost services, by node in lower case.
    pub(crate) lost: BTreeMap<String, Vec<CheckView<'a>>>,
    /// Whether ACLs have hidden something, so that the absence of problems means nothing.
    pub(crate) is_partial: bool,
    /// The silences that have not ended.
    pub(crate) silences: Silences,
    /// Whether boards get their sites from their tokens, so that a site can be offline.
    pub(crate) has_sites: bool,
}

impl<'a> Health<'a> {
    /// `is_partial`: the reader may not see all nodes and services.
    pub fn new(nodes: &'a [NodeView<'a>], findings: Vec<Finding>, is_partial: bool) -> Self {
        let mut health = Health { is_partial, ..Health::of_part(nodes, findings) };
        health.without_gateway = health.devices_without_gateway();
        for node in nodes {
            if health.without_gateway.contains(node.name) && Gateway::of_passing_device(node).is_some() {
                health.add(Finding::unheard(node.name));
            }
        }
        health
    }

    /// Like [`Health::new`] for only some nodes. The caller adds [`Finding::unheard`], which depends on the others.
    pub fn of_part(nodes: &'a [NodeView<'a>], findings: Vec<Finding>) -> Self {
        let all = nodes.iter().map(Node::new).collect();
        let mut health = Health {
            nodes: all,
            findings: BTreeMap::new(),
            without_gateway: HashSet::new(),
            lost: BTreeMap::new(),
            is_partial: false,
            silences: Silences::default(),
            has_sites: false,
        };
        findings.into_iter().for_each(|finding| health.add(finding));
        for node in nodes {
            // The leader has written the tag into the catalog, or has found that a board registers nothing.
            if let Some(check) = registration::problem_check(node)
                && health.of(node.name).iter().all(|finding| finding.kind != ProblemKind::Registration)
            {
                health.add(Finding::new(ProblemKind::Registration, node.name, check.output()));
            }
            if Awaited::of_node(node) == Some(Awaited::First) {
                health.add(Finding::new(ProblemKind::NeverJoined, node.name, Awaited::First.text()));
            }
            updates::findings(node).into_iter().for_each(|finding| health.add(finding));
        }
        // A crash loop names the release, so it says more about the same restarts.
        for own in health.findings.values_mut().filter(|own| own.iter().any(|it| it.kind == ProblemKind::CrashLoop)) {
            own.retain(|finding| finding.kind != ProblemKind::Restarts);
        }
        health
    }

    /// Adds the silences that have not ended. They mark symptoms, and change no status of a node or service.
    #[must_use]
    pub fn with_silences(self, silences: Silences) -> Self {
        Health { silences, ..self }
    }

    /// Adds the services that have lost their last instance while it failed. Each is a symptom of the node that it was on.
    #[must_use]
    pub fn with_lost(mut self, losses: impl IntoIterator<Item = &'a StoredEntry>) -> Self {
        for loss in losses {
            self.lost.entry(fold(&loss.node).into_owned()).or_default().push(loss);
        }
        self
    }

    /// Says whether any token can be bound to a site. Otherwise, boards with the same label `site` keep their own problems.
    #[must_use]
    pub fn with_sites(self, has_sites: bool) -> Self {
        Health { has_sites, ..self }
    }

    fn add(&mut self, finding: Finding) {
        self.findings.entry(finding.node.clone()).or_default().push(finding);
    }

    /// Returns the findings of a node.
    pub(crate) fn of(&self, node: &str) -> &[Finding] {
        self.findings.get(node).map_or(&[], Vec::as_slice)
    }

    /// Returns the last checks of the services that were lost on a node.
    pub(crate) fn lost_on(&self, node: &Node<'_>) -> &[CheckView<'a>] {
        if self.lost.is_empty() {
            return &[];
        }
        self.lost.get(&*fold(node.name)).map_or(&[], Vec::as_slice)
    }

    /// Returns the nodes by their names.
    pub(crate) fn by_name(&self) -> HashMap<&'a str, &Node<'a>> {
        self.nodes.iter().map(|node| (node.name, node)).collect()
    }

    /// Returns all findings.
    pub(crate) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.values().flatten()
    }

    /// Finds the devices whose deadlines nobody tracks, because no gateway works.
    fn devices_without_gateway(&self) -> HashSet<&'a str> {
        let devices = self.nodes.iter().filter_map(|node| Some((node.name, Gateway::of_device(node)?)));
        let devices: Vec<_> = devices.collect();
        let gateway = |node: &Node<'_>| Gateway::of(node, self.of(node.name));
        if devices.is_empty() || self.nodes.iter().map(gateway).any(|it| it.works && it.has_service) {
            return HashSet::new();
        }
        let works: HashMap<&str, bool> = self.nodes.iter().map(|node| (node.name, gateway(node).works)).collect();
        let unheard = devices.into_iter().filter(|(_, gateway)| !works.get(gateway).unwrap_or(&self.is_partial));
        unheard.map(|(device, _)| device).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_says_how_much_time_is_left() {
        let (hour, now) = (3600, GoTime::from_unix(Duration::from_secs(1_800_000_000)));
        let after = |seconds: u64| {
            let end = now.plus(Duration::from_secs(seconds).into());
            Finding::certificate(ProblemKind::Certificate, "n", "its", end, now).map(|it| (it.status, it.text))
        };
        assert_eq!(after(0), Some((Severity::Critical, "its certificate ended at 2027-01-15T08:00:00Z".to_owned())));
        assert_eq!(
            after(47 * hour),
            Some((Severity::Warning, "its certificate ends in 47 h, at 2027-01-17T07:00:00Z".into()))
        );
        assert!(after(29 * 24 * hour).unwrap().1.starts_with("its certificate ends in 29 days, "));
        assert_eq!(after(30 * 24 * hour), None);
    }
}

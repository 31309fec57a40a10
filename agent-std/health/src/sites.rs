//! Sites as a whole. One is offline if all its boards are silent, which is one problem instead of one for each board.

use std::collections::{HashMap, HashSet};

use agent_base::{
    name_case::{fold, same},
    site,
};

use crate::{Awaited, Health, Node, NodeKind, ProblemKind};

/// A single board that is silent says nothing about its site.
pub const LEAST_SILENT: usize = 2;
/// The cause of the problem.
pub(crate) const OFFLINE: &str = "the site is offline: all its boards are silent";

/// What is known of a board that has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Heard,
    /// It has failed, or its heartbeat is overdue. The boards behind one uplink fail one by one, but all are overdue before that.
    Silent,
    /// It is in maintenance, or waits for its spare.
    Excused,
}

impl<'a> Health<'a> {
    /// Returns each board that has a site and has joined: its name, its site, and its presence.
    pub fn boards_at_sites(&self) -> impl Iterator<Item = (&'a str, &'a str, Presence)> {
        let boards = self.nodes.iter().filter(|node| !node.site().is_empty() && NodeKind::of(node) == NodeKind::Board);
        boards.filter(|node| !node.has_never_joined).map(|node| (node.name, node.site(), self.presence(node)))
    }

    fn presence(&self, board: &Node<'_>) -> Presence {
        if board.maintenance.is_some() || Awaited::of_node(board).is_some() {
            Presence::Excused
        } else if board.has_failed || self.of(board.name).iter().any(|finding| finding.kind == ProblemKind::Late) {
            Presence::Silent
        } else {
            Presence::Heard
        }
    }

    /// Returns the silent boards of the sites at which none is heard. It is empty if ACLs hide nodes, which may be heard.
    pub(crate) fn boards_of_silent_sites(&self) -> HashSet<&'a str> {
        if self.is_partial || !self.has_sites {
            return HashSet::new();
        }
        let mut heard = HashSet::new();
        let mut silent: HashMap<_, Vec<&str>> = HashMap::new();
        for (board, site, presence) in self.boards_at_sites() {
            match presence {
                Presence::Heard => drop(heard.insert(fold(site))),
                Presence::Silent => silent.entry(fold(site)).or_default().push(board),
                Presence::Excused => {}
            }
        }
        silent.retain(|site, boards| boards.len() >= LEAST_SILENT && !heard.contains(site));
        silent.into_values().flatten().collect()
    }

    /// Keeps only the nodes of one site, and the problems of those and of the whole cluster. An empty name keeps all.
    ///
    /// # Errors
    /// No node is at that site, most likely because of a typo. Nothing must look healthy then.
    pub fn at_site(mut self, wanted: &str) -> Result<Self, String> {
        if wanted.is_empty() {
            return Ok(self);
        }
        self.nodes.retain(|node| site::is_selected(node.meta, wanted));
        let nodes: HashSet<_> = self.nodes.iter().map(|node| fold(node.name)).collect();
        self.findings.retain(|node, own| {
            node.is_empty() || nodes.contains(&fold(node)) || own.iter().any(|it| same(&it.site, wanted))
        });
        if nodes.is_empty() && self.findings.keys().all(String::is_empty) {
            return Err(self.no_such_site(wanted));
        }
        let mut silences = self.silences.all().to_vec();
        silences.retain(|silence| match silence.site() {
            Some(site) => same(site, wanted),
            None => silence.node.is_empty() || nodes.contains(&fold(&silence.node)),
        });
        Ok(self.with_silences(crate::Silences::new(silences)))
    }

    pub(crate) fn no_such_site(&self, site: &str) -> String {
        let hidden = if self.is_partial { " that this token may read" } else { "" };
        format!("there is no node{hidden} at the site {site:?}")
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::{ListingRequest, NodeInfo, Silence};
    use serde_json::{Value, json};

    use super::*;
    use crate::{Finding, NodeView, Overview, Silences, tests::node};

    fn board(name: &str, site: &str, status: &str) -> NodeInfo {
        node(name, json!({"board": "pico-w", "site": site}), &[], &[("serfHealth", "", status, "")])
    }

    /// Returns the problems at `site`, each as its status, site and nodes.
    fn problems(nodes: &[NodeInfo], late: &[&str], silenced: &[&str], site: &str) -> Vec<String> {
        let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
        let findings = late.iter().map(|node| Finding::new(ProblemKind::Late, node, "late")).collect();
        let silence = |node: &&str| Silence { node: (*node).to_owned(), until: 9, ..Silence::default() };
        let silences = Silences::new(silenced.iter().map(silence).collect());
        let health =
            Health::new(&views, findings, false).with_sites(true).with_silences(silences).at_site(site).unwrap();
        let overview = Overview::new(&health, &ListingRequest::default());
        let shown =
            overview.problems.iter().map(|it| format!("{} {} {}", it.status.as_str(), it.site, it.nodes.join(",")));
        let mut shown: Vec<String> = shown.collect();
        shown.sort();
        shown
    }

    #[test]
    fn only_a_site_without_a_live_board_is_one_problem() {
        let nodes = [
            board("a1", "a", "critical"),
            board("a2", "A", "critical"),
            board("a3", "a", "passing"),
            board("b1", "b", "critical"),
            board("c1", "", "critical"),
            board("c2", "", "critical"),
        ];
        assert_eq!(problems(&nodes, &[], &[], "a"), ["critical A a2", "critical a a1"]);
        assert_eq!(problems(&nodes, &["a3"], &[], "A"), ["critical a a1,a2,a3"]);
        assert_eq!(problems(&nodes, &["a3"], &[], "").len(), 4);
        assert_eq!(problems(&nodes, &["a3"], &["a1"], "a"), ["critical A a2,a3", "maintenance a a1"]);
        assert_eq!(problems(&nodes[..2], &[], &["site:A"], "a"), ["maintenance a a1,a2"]);
        assert_eq!(problems(&nodes[3..5], &[], &["site:b"], ""), ["critical  c1", "maintenance b b1"]);
    }

    #[test]
    fn a_device_that_has_never_reported_is_at_its_site() {
        let unreported = |name, site: &str| Finding::new(ProblemKind::NeverJoined, name, "").at_site(site.into());
        let health =
            Health::new(&[], vec![unreported("door", "a"), unreported("gate", "b")], false).at_site("a").unwrap();
        assert_eq!(Vec::from_iter(health.symptoms().iter().map(|it| (it.node, it.site))), [("door", "a")]);
    }

    #[test]
    fn overdue_heartbeats_alone_are_a_warning() {
        let nodes = [board("a1", "a", "passing"), board("a2", "a", "passing")];
        assert_eq!(problems(&nodes, &["a1", "a2"], &[], ""), ["warning a a1,a2"]);
    }

    #[test]
    fn an_offline_site_has_one_silence_and_an_unknown_one_is_refused() {
        let nodes = [board("a1", "a", "critical"), board("a2", "a", "critical")];
        let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
        let health = Health::new(&views, Vec::new(), false);
        let with_labels_only = Overview::new(&health, &ListingRequest::default()).problem_count;
        assert_eq!(with_labels_only, 2);
        let health = health.with_sites(true);
        let overview: Value = json!(Overview::new(&health, &ListingRequest::default()));
        assert_eq!(
            overview["Problems"][0]["Targets"],
            json!([{"Node": "site:a", "Service": "", "Problem": "kind:failed"}])
        );
        let asked = |node: &str| Silence { node: node.into(), until: 9, reason: "move".into(), ..Silence::default() };
        assert!(health.accept_silence(asked("site:a"), 1, |_| false).is_ok());
        let refusal = health.accept_silence(asked("site:b"), 1, |_| false).unwrap_err();
        assert_eq!(Some(refusal), health.at_site("b").err());
    }
}

//! Which version runs where, and which features wait for the upgrade of a server.

use std::collections::BTreeMap;

use agent_base::{feature::Feature, peer::Peer};
use serde::{Deserialize, Serialize};

use crate::{Item, remote::RemoteRecord};

/// The features that can only be used if all servers have them.
const NEED_ALL_SERVERS: [Feature; 8] = [
    Feature::REMOTE_BOARDS,
    Feature::HISTORY,
    Feature::BOARD_REQUESTS,
    Feature::NEWER_CONSUL,
    Feature::MESH,
    Feature::SITES,
    Feature::ON_CALL,
    Feature::WATCHED_HOSTS,
];
/// Maximum number of names for one version.
const NAMES: usize = 5;

/// Running nodes by their version, such as `lictor 0.2.0`.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct NodesByVersion(pub BTreeMap<String, Nodes>);

/// The nodes with one version.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Nodes {
    pub count: usize,
    /// The first few. Servers come first.
    pub names: Vec<String>,
}

/// What gossip says about versions.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Versions {
    pub nodes_by_version: NodesByVersion,
    pub held_back: Vec<HeldBack>,
}

/// A feature that cannot be used because of some servers.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HeldBack {
    pub feature: String,
    /// What they lack, such as `Lictor 0.2.0`.
    pub needs: String,
    pub servers: Vec<String>,
}

/// A member that is alive or has failed. A failed server still holds features back.
pub struct Member<'a> {
    pub name: &'a str,
    pub peer: Peer,
    pub is_server: bool,
    pub is_alive: bool,
}

impl Versions {
    pub fn new(mut members: Vec<Member<'_>>) -> Self {
        members.sort_unstable_by_key(|member| (!member.is_server, member.name));
        let mut nodes_by_version = NodesByVersion::default();
        for member in members.iter().filter(|member| member.is_alive) {
            nodes_by_version.add(member.name, member.peer);
        }
        // Consul's servers cannot be upgraded to Lictor one by one.
        members.retain(|member| member.is_server && member.peer.version().is_some());
        let held_back = NEED_ALL_SERVERS.into_iter().filter_map(|feature| HeldBack::by(&members, feature)).collect();
        Versions { nodes_by_version, held_back }
    }
}

impl NodesByVersion {
    /// Counts the remote boards among `nodes`. They do not gossip, so only the catalog has their versions.
    pub(crate) fn of_remote_boards(nodes: &[Item<'_>]) -> Self {
        let mut boards = NodesByVersion::default();
        for node in nodes.iter().filter(|node| !node.failed) {
            if let Some(remote) = node.node.and_then(|node| RemoteRecord::of_node(node)) {
                boards.add(node.name, Peer::remote_board(&remote.version));
            }
        }
        boards
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds other nodes.
    pub fn merge(&mut self, other: &NodesByVersion) {
        for (version, more) in &other.0 {
            let nodes = self.0.entry(version.clone()).or_default();
            nodes.count += more.count;
            nodes.names.extend_from_slice(&more.names);
            nodes.names.truncate(NAMES);
        }
    }

    fn add(&mut self, name: &str, peer: Peer) {
        let nodes = self.0.entry(peer.to_string()).or_default();
        nodes.count += 1;
        if nodes.names.len() < NAMES {
            nodes.names.push(name.to_owned());
        }
    }
}

impl HeldBack {
    fn by(all: &[Member<'_>], feature: Feature) -> Option<Self> {
        let lacking = all.iter().filter(|server| !server.peer.supports(feature));
        let servers: Vec<String> = lacking.map(|server| server.name.to_owned()).collect();
        let needs = match feature.setting {
            _ if servers.is_empty() => return None,
            // Nobody waits for what no server has enabled.
            Some(_) if servers.len() == all.len() => return None,
            Some(setting) => format!("Lictor {} with {setting}", feature.since),
            None => format!("Lictor {}", feature.since),
        };
        Some(HeldBack { feature: feature.name.to_owned(), needs, servers })
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::{ListingRequest, NodeInfo};
    use serde_json::json;

    use super::*;
    use crate::{Health, Overview};

    fn server<'a>(name: &'a str, build: &str, mesh: &str) -> Member<'a> {
        let tags = BTreeMap::from([("build", build), ("ft_mesh", mesh)]);
        Member { name, peer: Peer::from_tags(|tag| tags.get(tag).copied()), is_server: true, is_alive: true }
    }

    #[test]
    fn old_servers_hold_features_back_even_if_they_have_failed() {
        let members = vec![
            Member { is_server: false, ..server("client", "1.8.7:lictor-0.1.0", "") },
            Member { is_alive: false, ..server("s3", "1.8.7:lictor-0.1.0", "") },
            server("s2", "1.8.7:lictor-0.1.0+later", "1"),
            server("s1", "1.8.7:lictor-0.2.0+later", "1"),
        ];
        let expected = json!({
            "NodesByVersion": {
                "lictor 0.1.0": {"Count": 2, "Names": ["s2", "client"]},
                "lictor 0.2.0": {"Count": 1, "Names": ["s1"]},
            },
            "HeldBack": [
                {"Feature": "remote boards", "Needs": "Lictor 0.2.0", "Servers": ["s2", "s3"]},
                {"Feature": "the history and silences", "Needs": "Lictor 0.2.0", "Servers": ["s2", "s3"]},
                {"Feature": "device restart, identify and logs", "Needs": "Lictor 0.2.0", "Servers": ["s2", "s3"]},
                {"Feature": "the features of Consul after 1.8.7", "Needs": "Lictor 0.2.0", "Servers": ["s3"]},
                {"Feature": "the service mesh", "Needs": "Lictor 0.2.0 with connect.enabled", "Servers": ["s3"]},
                {"Feature": "sites", "Needs": "Lictor 0.3.0", "Servers": ["s1", "s2", "s3"]},
                {"Feature": "the rule on_call", "Needs": "Lictor 0.3.0", "Servers": ["s1", "s2", "s3"]},
                {"Feature": "watched hosts", "Needs": "Lictor 0.4.0", "Servers": ["s1", "s2", "s3"]},
            ],
        });
        assert_eq!(json!(Versions::new(members)), expected);
    }

    #[test]
    fn consul_and_unused_settings_hold_nothing_back() {
        for build in ["1.8.7:", "1.8.7:lictor-0.4.0+later"] {
            assert!(Versions::new(vec![server("s1", build, "")]).held_back.is_empty(), "{build}");
        }
    }

    #[test]
    fn the_overview_has_the_versions_of_running_remote_boards() {
        let board = |name: &str, version: &str, status: &str| {
            let notes = format!("interval=30s version={version} source=10.0.0.1");
            let check = json!({"CheckID": "serfHealth", "Status": status, "Type": "remote", "Notes": notes});
            json!({"Node": name, "Checks": [check]})
        };
        let nodes = [board("a", "0.2.0", "passing"), board("b", "0.2.0", "critical"), board("c", "<b>", "passing")];
        let nodes: Vec<NodeInfo> = serde_json::from_value(json!(nodes)).unwrap();
        let views: Vec<_> = nodes.iter().map(Into::into).collect();
        let health = Health::new(&views, Vec::new(), false);
        let expected = json!({
            "lictor 0.2.0": {"Count": 1, "Names": ["a"]},
            "unknown (board firmware)": {"Count": 1, "Names": ["c"]},
        });
        assert_eq!(json!(Overview::new(&health, &ListingRequest::default()).remote_boards_by_version), expected);
    }
}

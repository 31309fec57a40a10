//! The kinds of nodes. Each node has exactly one, so their numbers add up to the number of nodes.
//!
//! Nothing else decides what a node is. Owners give machines any metadata, and a board is not trusted. So what the leader
//! has written counts first, then what boards may not write, and only then the rest.

use std::collections::BTreeMap;

use agent_base::{
    listed::NodeView,
    model::{Map, SERF_HEALTH},
    watched,
};
use agent_embedded::report::BOARD;
use serde::Serialize;

use crate::{
    Awaited, Counts, Item,
    device::{DEVICE, MQTT, UDP},
    registration::UNREGISTERED,
    remote::RemoteRecord,
};

/// The service that the leader registers for each server.
pub const SERVER_SERVICE: &str = "consul";
/// Node metadata that the agent of a machine always has.
const AGENT_META: &str = "consul-network-segment";

/// What a node is, as far as the catalog shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub enum NodeKind {
    Server,
    /// Any other machine with an agent.
    Client,
    /// A gossip member that has not said what it is. Lists show it as a client.
    Member,
    /// Also one that is remote, has never registered, or has never joined.
    Board,
    /// A device that reports to a gateway by datagrams.
    Sleeping,
    /// A device behind an MQTT broker.
    Mqtt,
    /// A host without an agent that the servers check.
    Watched,
    /// Registered through the catalog API, without an agent or a gateway.
    External,
}

impl NodeKind {
    /// Returns the kind of a node. Of its checks, only `serfHealth` counts, and of its services only [`SERVER_SERVICE`].
    pub fn of(node: &NodeView<'_>) -> Self {
        let meta = |key: &str| node.meta.and_then(|meta| meta.get(key)).map(String::as_str);
        let liveness = node.checks.iter().copied().find(|check| check.id() == SERF_HEALTH);
        if liveness.is_some_and(|check| RemoteRecord::of(check).is_some() || Awaited::of(check).is_some()) {
            return NodeKind::Board;
        }
        if liveness.is_none() && watched::is_marked(node.meta) {
            return NodeKind::Watched;
        }
        if node.services.iter().any(|service| service.name() == SERVER_SERVICE) {
            return NodeKind::Server;
        }
        if meta(AGENT_META).is_some() {
            return NodeKind::Client;
        }
        if meta(BOARD).is_some() || meta(UNREGISTERED).is_some() || liveness.is_some() && is_from_firmware(node) {
            return NodeKind::Board;
        }
        match meta(DEVICE) {
            _ if liveness.is_some() => NodeKind::Member,
            Some(UDP) => NodeKind::Sleeping,
            Some(MQTT) => NodeKind::Mqtt,
            _ => NodeKind::External,
        }
    }

    /// Returns the kind that lists show for a node. `None` for a service.
    pub fn of_item(item: &Item<'_>) -> Option<Self> {
        Some(match NodeKind::of(item.node?) {
            // Consul's servers do not mark a board that cannot register.
            NodeKind::Member | NodeKind::External if item.findings.iter().any(|it| it.is_board) => NodeKind::Board,
            NodeKind::Member => NodeKind::Client,
            kind => kind,
        })
    }

    /// Whether the agent of a machine or a board has written this node. The leader's own record of a member has no tagged
    /// addresses.
    pub fn is_from_agent(node: &NodeView<'_>) -> bool {
        is_from_firmware(node) || !node.id.is_empty() && node.meta.is_some_and(|meta| meta.contains_key(AGENT_META))
    }

    /// Whether this pair of node metadata is a mark of machines, gateways, watched hosts or the leader. Boards may not write those.
    pub fn is_marked_by(key: &str, value: &str) -> bool {
        [AGENT_META, UNREGISTERED, watched::MARK].contains(&key) || key == DEVICE && [UDP, MQTT].contains(&value)
    }

    /// Whether it is a server or a client.
    pub fn is_machine(self) -> bool {
        matches!(self, NodeKind::Server | NodeKind::Client)
    }

    /// Whether a gateway writes its node.
    pub fn is_device(self) -> bool {
        matches!(self, NodeKind::Sleeping | NodeKind::Mqtt)
    }

    /// Whether it is a board or a device.
    pub fn is_embedded(self) -> bool {
        self == NodeKind::Board || self.is_device()
    }
}

/// Firmware need not name its model. But only boards register an empty map of addresses: other callers omit it.
fn is_from_firmware(node: &NodeView<'_>) -> bool {
    !node.id.is_empty() && node.meta.is_some() && node.tagged_addresses.is_some_and(Map::is_empty)
}

/// Its name in responses and in searches.
impl From<NodeKind> for &'static str {
    fn from(kind: NodeKind) -> Self {
        match kind {
            NodeKind::Server => "server",
            NodeKind::Client | NodeKind::Member => "client",
            NodeKind::Board => "board",
            NodeKind::Sleeping => "sleeping",
            NodeKind::Mqtt => "mqtt",
            NodeKind::Watched => "watched",
            NodeKind::External => "external",
        }
    }
}

/// The kinds in a list or in the overview.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Kinds<'a> {
    /// Number of nodes by kind and status.
    counts: BTreeMap<NodeKind, Counts>,
    /// The kind of each node that the response shows by name.
    nodes: BTreeMap<&'a str, NodeKind>,
}

impl<'a> Kinds<'a> {
    /// Counts the nodes among `items`.
    pub fn count(items: &[Item<'_>]) -> Self {
        let mut kinds = Kinds::default();
        for (item, kind) in items.iter().filter_map(|item| Some((item, NodeKind::of_item(item)?))) {
            kinds.counts.entry(kind).or_default().add(item.status());
        }
        kinds
    }

    /// Adds the kind of a node that the response shows.
    pub fn name(&mut self, item: &Item<'a>) {
        self.nodes.extend(NodeKind::of_item(item).map(|kind| (item.name, kind)));
    }

    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::NodeInfo;
    use serde_json::json;

    use super::*;

    #[test]
    fn no_label_changes_what_a_machine_or_a_remote_board_is() {
        let member = json!([{"CheckID": SERF_HEALTH, "Status": "passing"}]);
        let notes = "interval=30s version=0.2.0 source=203.0.113.7";
        let remote = json!([{"CheckID": SERF_HEALTH, "Type": "remote", "Notes": notes}]);
        let consul = json!([{"Service": SERVER_SERVICE}]);
        for (key, value) in [(BOARD, "rpi4"), (DEVICE, "nuc"), (DEVICE, UDP), (DEVICE, MQTT), (UNREGISTERED, "true")] {
            for (node, kind) in [
                (json!({"Meta": {key: value, AGENT_META: ""}, "Services": consul}), NodeKind::Server),
                (json!({"Meta": {key: value, AGENT_META: ""}, "Checks": member}), NodeKind::Client),
                (json!({"Meta": {key: value, AGENT_META: ""}, "Checks": remote, "Services": consul}), NodeKind::Board),
                (json!({"Meta": {key: value}, "Checks": [Awaited::Spare.check()]}), NodeKind::Board),
                (json!({"Meta": {key: value}, "Checks": member, "ID": "1", "TaggedAddresses": {}}), NodeKind::Board),
            ] {
                assert_eq!(
                    NodeKind::of(&(&serde_json::from_value::<NodeInfo>(node.clone()).unwrap()).into()),
                    kind,
                    "{node}"
                );
            }
        }
    }

    #[test]
    fn only_the_node_of_a_gateway_is_a_device() {
        for (node, kind) in [
            (json!({"Meta": {DEVICE: UDP}}), NodeKind::Sleeping),
            (json!({"Meta": {DEVICE: MQTT}}), NodeKind::Mqtt),
            (json!({"Meta": {DEVICE: "printer"}}), NodeKind::External),
            (json!({"Meta": {DEVICE: UDP}, "Checks": [{"CheckID": SERF_HEALTH}]}), NodeKind::Member),
        ] {
            assert_eq!(
                NodeKind::of(&(&serde_json::from_value::<NodeInfo>(node.clone()).unwrap()).into()),
                kind,
                "{node}"
            );
        }
    }
}

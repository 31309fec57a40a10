//! The kinds of nodes. Each node has exactly one, so their numbers add up to the number of nodes.

use std::collections::BTreeMap;

use agent_base::model::SERF_HEALTH;
use agent_embedded::report::BOARD;
use serde::Serialize;

use crate::{Awaited, Counts, Item, device, registration::UNREGISTERED, remote::Remote};

/// What a node is, as far as the catalog shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub(crate) enum NodeKind {
    Server,
    /// A member that is not known to be a server or a board.
    Client,
    Board,
    Sleeping,
    Mqtt,
    /// Registered through the catalog API, without an agent or a gateway.
    External,
}

impl NodeKind {
    /// Returns the kind of a node. `None` for a service.
    pub fn of(item: &Item<'_>) -> Option<Self> {
        let node = item.node?;
        let has = |key| item.meta(key).is_some();
        Some(match item.meta(device::DEVICE) {
            _ if node.services.iter().any(|service| service.name() == "consul") => NodeKind::Server,
            _ if Remote::of_node(node).is_some() || Awaited::of_node(node).is_some() => NodeKind::Board,
            // The agent of a computer always has this key, and its owner may add any of the others.
            _ if has("consul-network-segment") => NodeKind::Client,
            _ if has(BOARD) || has(UNREGISTERED) || item.findings.iter().any(|it| it.is_board) => NodeKind::Board,
            Some("mqtt") => NodeKind::Mqtt,
            Some(_) => NodeKind::Sleeping,
            None if node.checks.iter().any(|check| check.id() == SERF_HEALTH) => NodeKind::Client,
            None => NodeKind::External,
        })
    }

    /// Whether it is a board or a device.
    pub fn is_embedded(self) -> bool {
        matches!(self, NodeKind::Board | NodeKind::Sleeping | NodeKind::Mqtt)
    }
}

/// Its name in responses and in searches.
impl From<NodeKind> for &'static str {
    fn from(kind: NodeKind) -> Self {
        match kind {
            NodeKind::Server => "server",
            NodeKind::Client => "client",
            NodeKind::Board => "board",
            NodeKind::Sleeping => "sleeping",
            NodeKind::Mqtt => "mqtt",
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
        for (item, kind) in items.iter().filter_map(|item| Some((item, NodeKind::of(item)?))) {
            kinds.counts.entry(kind).or_default().add(item.status());
        }
        kinds
    }

    /// Adds the kind of a node that the response shows.
    pub fn name(&mut self, item: &Item<'a>) {
        self.nodes.extend(NodeKind::of(item).map(|kind| (item.name, kind)));
    }

    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }
}

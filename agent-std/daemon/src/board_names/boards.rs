//! Follows the boards in the catalog that may be announced. Only nodes that have changed are read again.

use std::{collections::BTreeMap, net::Ipv4Addr};

use agent_base::{
    listed::{NodeView, ServiceView},
    model::{CRITICAL, PASSING},
    name_case::same,
};
use agent_health::{NodeKind, remote::RemoteRecord};
use agent_rpc::authorizer::{Authorizer, Resource};
use agent_store::state::{NodeKey, Nodes, State};
use ipnet::Ipv4Net;

use super::directory::{Board, Directory, Service};

/// What decides, besides the catalog, which boards and instances are announced.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Scope {
    pub network: Ipv4Net,
    /// The server's site. It is empty if there is none.
    pub site: String,
    /// `dns_config.only_passing`
    pub only_passing: bool,
    /// The token for DNS, and the index of the last change of any rights. `None`: the token is unknown.
    pub rights: Option<(String, u64)>,
}

#[derive(Default)]
pub struct Boards {
    scope: Scope,
    seen: Nodes,
    /// The boards in this network.
    nodes: BTreeMap<NodeKey, Node>,
}

#[derive(PartialEq, Eq)]
enum Node {
    Announced(Board),
    /// The token may not read it.
    Hidden,
}

impl Boards {
    /// Moves on to `state`, and returns whether the directory has changed. `rights` are those of the token in `scope`.
    pub fn advance(&mut self, state: &State, scope: Scope, rights: Option<&dyn Authorizer>) -> bool {
        let mut has_changed = scope != self.scope;
        if has_changed {
            *self = Boards { scope, ..Boards::default() };
        }
        for (key, entry) in self.seen.advance(state) {
            let node = entry.and_then(|entry| self.scope.node(&NodeView::from(&*entry), rights));
            has_changed |= self.nodes.get(&key) != node.as_ref();
            match node {
                Some(node) => self.nodes.insert(key, node),
                None => self.nodes.remove(&key),
            };
        }
        has_changed
    }

    pub fn directory(&self) -> Directory {
        let boards = self.nodes.iter().filter_map(|(key, node)| match node {
            Node::Announced(board) => Some((&**key, board)),
            Node::Hidden => None,
        });
        Directory::new(boards)
    }

    /// Whether this network has boards, but the token may read none.
    pub fn are_all_hidden(&self) -> bool {
        !self.nodes.is_empty() && self.nodes.values().all(|node| *node == Node::Hidden)
    }
}

impl Scope {
    fn node(&self, node: &NodeView<'_>, rights: Option<&dyn Authorizer>) -> Option<Node> {
        let address = self.address_of_board(node)?;
        let Some(rights) = rights.filter(|rights| rights.reads(Resource::Node(node.name))) else {
            return Some(Node::Hidden);
        };
        let fails = |status: &str| status == CRITICAL || self.only_passing && status != PASSING;
        let mut failing: Vec<&str> =
            node.checks.iter().filter(|check| fails(check.status())).map(|check| check.service_id()).collect();
        failing.sort_unstable();
        let is_failing = |id: &str| failing.binary_search(&id).is_ok();
        // A board is not trusted with the addresses of other hosts.
        let is_on_board = |service: ServiceView<'_>| ["", node.address].contains(&service.address());
        let mut services = Vec::new();
        for service in node.services.iter().copied() {
            if is_on_board(service) && rights.reads(Resource::Service(service.name())) {
                services.push(Service {
                    name: service.name().to_ascii_lowercase(),
                    port: service.port().try_into().unwrap_or_default(),
                    is_udp: service.any_tag(&mut |tag| same(tag, "udp")),
                    // The checks of the node have no service.
                    is_healthy: !is_failing("") && !is_failing(service.id()),
                });
            }
        }
        Some(Node::Announced(Board { address, services }))
    }

    /// Returns the address of a node if it is a board in this network. Other networks may use the same private addresses.
    fn address_of_board(&self, node: &NodeView<'_>) -> Option<Ipv4Addr> {
        let address: Ipv4Addr = node.address.parse().ok()?;
        let is_at_other_site = !node.site().is_empty() && !same(node.site(), &self.site);
        let is_behind_nat = RemoteRecord::of_node(node).is_some_and(|remote| remote.source.to_canonical() != address);
        let is_here = self.network.contains(&address) && !is_at_other_site && !is_behind_nat;
        (is_here && NodeKind::of(node) == NodeKind::Board).then_some(address)
    }
}

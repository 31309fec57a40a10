//! The health of single instances. The status of a service follows from those of all its instances.

use agent_base::listed::ServiceView;

use crate::{Counts, Health, Node, SERVER_SERVICE};

/// A service on one node.
pub struct Instance<'a> {
    pub node: &'a Node<'a>,
    pub service: ServiceView<'a>,
    /// Its own checks, and those of its node.
    pub counts: Counts,
    pub state: InstanceState,
}

/// Whether an instance works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceState {
    Healthy,
    /// It was healthy, but its state cannot be updated.
    Unknown,
    Critical,
    Maintenance,
}

impl Health<'_> {
    /// Returns all instances, node by node.
    pub fn instances(&self) -> impl Iterator<Item = Instance<'_>> {
        self.nodes.iter().flat_map(|node| {
            let of_node = node.count(node.own_checks());
            let outdated: Vec<_> = self.of(node.name).iter().map(|finding| finding.outdates(node)).collect();
            node.services.iter().map(move |&service| {
                let mut counts = node.count(node.checks_of(service));
                counts.join(of_node);
                // The leader registers the service of a server, and needs no token for it.
                let is_outdated = service.name() != SERVER_SERVICE && outdated.iter().any(|outdates| outdates(service));
                let state = if counts.maintenance > 0 {
                    InstanceState::Maintenance
                } else if !counts.is_healthy() {
                    InstanceState::Critical
                } else if is_outdated {
                    InstanceState::Unknown
                } else {
                    InstanceState::Healthy
                };
                Instance { node, service, counts, state }
            })
        })
    }
}

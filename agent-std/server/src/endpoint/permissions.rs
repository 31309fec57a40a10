//! Decides whether a token may change the catalog, for registrations, deregistrations and transactions alike.
//!
//! A write needs permission for what it writes, and for what it replaces. Consul only checks the former, so there a token
//! for one service can overwrite any check, and a token for one node can delete any other by using its ID.

use agent_base::model::{HealthCheck, NODE_MAINTENANCE, NodeService, SERF_HEALTH, SERVICE_MAINTENANCE};
use agent_rpc::authorizer::{Access, Authorizer, Resource};
use agent_store::state::State;

/// A change of one node, or of something on it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change<'a> {
    /// Writes the node with this node ID, which may be empty. Another node that has the ID is deleted.
    SetNode {
        id: &'a str,
    },
    RemoveNode,
    SetService(&'a NodeService),
    /// `name` only counts if the node has no service with this ID.
    RemoveService {
        id: &'a str,
        name: &'a str,
    },
    /// `service` is the name of the check's service. It only counts if the node does not have that service yet.
    SetCheck {
        check: &'a HealthCheck,
        service: &'a str,
    },
    /// `service` only counts if the node has no check with this ID.
    RemoveCheck {
        id: &'a str,
        service: &'a str,
    },
}

/// Whether a token may make a change on `node`.
///
/// A service and its checks need `service:write`, and everything else needs `node:write`. That is also enough to remove
/// anything from the node.
pub(crate) fn allows(may: &dyn Authorizer, state: &State, node: &str, change: Change<'_>) -> bool {
    let entry = state.node(node);
    let writes_node = |name: &str| may.allows(Access::Write, Resource::Node(name));
    let writes_service = |name: &str| may.allows(Access::Write, Resource::Service(name));
    // What belongs to no service belongs to the node.
    let writes_owner = |service: &str| if service.is_empty() { writes_node(node) } else { writes_service(service) };
    let name_of = |service_id: &str| Some(entry?.services.get(service_id)?.name());
    let owner_of = |check_id: &str| {
        let check = entry?.checks.get(check_id)?;
        Some(name_of(check.service_id()).unwrap_or_default())
    };
    // These IDs have an effect whichever service the check names.
    let is_of_node = |check_id: &str| [SERF_HEALTH, NODE_MAINTENANCE].contains(&check_id);
    match change {
        Change::SetNode { id } => {
            writes_node(node) && state.node_by_id(id).is_none_or(|former| writes_node(&former.node.node))
        }
        Change::RemoveNode => writes_node(node),
        Change::SetService(service) => {
            let id = if service.id.is_empty() { &service.service } else { &service.id };
            [Some(service.service.as_str()), name_of(id), service.destination()]
                .into_iter()
                .flatten()
                .all(writes_service)
        }
        Change::RemoveService { id, name } => writes_node(node) || writes_owner(name_of(id).unwrap_or(name)),
        Change::SetCheck { check, service } => {
            let id = if check.check_id.is_empty() { &check.name } else { &check.check_id };
            let owner = if check.service_id.is_empty() { "" } else { name_of(&check.service_id).unwrap_or(service) };
            let maintained = id.strip_prefix(SERVICE_MAINTENANCE).filter(|id| *id != check.service_id);
            let others = [owner_of(id), is_of_node(id).then_some(""), maintained.map(|id| name_of(id).unwrap_or(""))];
            writes_owner(owner) && (writes_node(node) || others.into_iter().flatten().all(writes_owner))
        }
        Change::RemoveCheck { id, service } => {
            writes_node(node) || !is_of_node(id) && writes_owner(owner_of(id).unwrap_or(service))
        }
    }
}

//! What a board may write to the catalog, whatever its token allows (channel.md §4). The leader decides it, so it also
//! holds for calls that older servers forward, and for a board's token outside the channel.

pub(crate) mod node_id;
pub(crate) mod outputs;
pub(crate) mod quota;
pub(crate) mod site;

use agent_base::model::{
    CRITICAL, DeregisterRequest, NODE_MAINTENANCE, PASSING, RegisterRequest, SERF_HEALTH, WARNING,
};
use agent_health::{NodeKind, SERVER_SERVICE};
use agent_rpc::{
    RpcError,
    authorizer::{Access, Authorizer, Resource},
};
use agent_store::state::State;

use crate::{channel::is_key, watched::writes::is_their_check};

/// Whether this is the token of a board. One that may write all nodes is not: machines may share it, and limits on single
/// nodes would not restrain it.
pub(crate) fn is_board_token(state: &State, secret: &str, may: &dyn Authorizer) -> bool {
    is_key(state, secret) && !may.allows(Access::Write, Resource::Node(""))
}

/// Whether this registers a service or check of a machine, which may have a board's token. Such a request only has the
/// node's fields in case the catalog has lost the node.
pub(crate) fn is_entry_of_machine(request: &RegisterRequest) -> bool {
    let has_entries = request.service.is_some() || request.checks.as_ref().is_some_and(|checks| !checks.is_empty());
    request.skip_node_update && has_entries && forbidden_meta(request).is_some()
}

/// Returns a key of the node's metadata that marks it as something other than a board.
fn forbidden_meta(request: &RegisterRequest) -> Option<&str> {
    let mut meta = request.node_meta.iter().flatten();
    meta.find(|(key, value)| NodeKind::is_marked_by(key, value)).map(|(key, _)| key.as_str())
}

/// Refuses what only the leader, machines and gateways write.
pub(crate) fn check_registration(request: &RegisterRequest) -> Result<(), RpcError> {
    if let Some(key) = forbidden_meta(request) {
        return Err(RpcError::endpoint(format!("a board cannot have this node metadata: {key}")));
    }
    let mut names = request.service.iter().flat_map(|service| [&service.id, &service.service]);
    if names.any(|name| name.eq_ignore_ascii_case(SERVER_SERVICE)) {
        return Err(RpcError::endpoint("a board cannot have the service of servers"));
    }
    for check in request.check.iter().chain(request.checks.iter().flatten()) {
        // Only the leader says whether a board is alive, and a maintenance would hide that.
        let id = if check.check_id.is_empty() { &check.name } else { &check.check_id };
        if [SERF_HEALTH, NODE_MAINTENANCE].contains(&id.as_str()) || is_their_check(check) {
            return Err(denied());
        }
        // Lists would show the check as one of that service.
        if check.service_id.is_empty() && !check.service_name.is_empty() {
            return Err(RpcError::endpoint("a check with a ServiceName needs a ServiceID"));
        }
        // The store keeps earlier statuses, which the quota does not count.
        if !["", PASSING, WARNING, CRITICAL].contains(&check.status.as_str()) {
            return Err(RpcError::endpoint("the status of a check must be passing, warning or critical"));
        }
    }
    Ok(())
}

/// A board removes only services and checks. Its node goes when it leaves.
pub(crate) fn check_removal(request: &DeregisterRequest) -> Result<(), RpcError> {
    let is_node = request.service_id.is_empty() && request.check_id.is_empty();
    if is_node || request.check_id == SERF_HEALTH { Err(denied()) } else { Ok(()) }
}

pub(crate) fn denied() -> RpcError {
    RpcError::endpoint("Permission denied")
}

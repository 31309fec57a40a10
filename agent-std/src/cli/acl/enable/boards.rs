//! Tells boards from agents. They have the gossip tags of a client without ACLs, but get their tokens in another way.

use agent_embedded::report::BOARD;

use super::Member;
use crate::cli::{
    acl::{api::Api, object_type::POLICY, show::text},
    device::board_acls::policy_name,
    members::printable,
};

/// Removes the members that have registered as boards, or that `device provision -cluster` has made a policy for.
pub(super) fn leave_out(api: &Api, members: &mut Vec<Member>) -> Result<(), String> {
    if members.iter().all(Member::checks_tokens) {
        return Ok(());
    }
    let nodes = api.list("/v1/catalog/nodes", &[]).map_err(|error| format!("Error reading the catalog: {error}"))?;
    let policies = api.list(POLICY.all, &[]).map_err(|error| format!("Error reading the policies: {error}"))?;
    members.retain(|member| {
        let is_board = nodes.iter().any(|node| text(node, "Node") == member.name && node["Meta"].get(BOARD).is_some());
        let policy = policy_name(&member.name);
        member.checks_tokens() || !is_board && policies.iter().all(|known| text(known, "Name") != policy)
    });
    Ok(())
}

/// Names the boards that have no token of `device provision -cluster`. They call the servers directly, so no agent lists
/// their requests.
pub(super) fn refusals(api: &Api) -> Result<Option<String>, String> {
    let nodes = api.list("/v1/catalog/nodes", &[]).map_err(|error| format!("Error reading the catalog: {error}"))?;
    let policies = api.list(POLICY.all, &[]).map_err(|error| format!("Error reading the policies: {error}"))?;
    let boards = nodes.iter().filter(|node| node["Meta"].get(BOARD).is_some()).map(|node| text(node, "Node"));
    let names: Vec<&str> =
        boards.filter(|name| policies.iter().all(|known| text(known, "Name") != policy_name(name))).collect();
    Ok((!names.is_empty()).then(|| {
        format!(
            "These boards will be refused, unless they have a token with the rules of `device policy`: {}\n",
            printable(&names.join(", "))
        )
    }))
}

//! Tells boards from agents. They have the gossip tags of a client without ACLs, but get their tokens in another way.

use agent_base::{board_token::policy_name, model::NodeInfo};
use agent_health::NodeKind;
use serde::Deserialize as _;
use serde_json::Value;

use super::Member;
use crate::cli::{
    acl::object_type::POLICY,
    client::{Client, text},
    members::printable,
};

/// Returns the kind of a row of `/v1/catalog/nodes`. It has no services, so a server counts as a client.
pub(in crate::cli) fn kind_of(row: &Value) -> NodeKind {
    NodeKind::of(&(&NodeInfo::deserialize(row).unwrap_or_default()).into())
}

/// Removes the members that have registered as boards, or that `device provision -cluster` has made a policy for.
pub(super) fn leave_out(client: &Client, members: &mut Vec<Member>) -> Result<(), String> {
    if members.iter().all(Member::checks_tokens) {
        return Ok(());
    }
    let nodes = client
        .list::<Value>("/v1/catalog/nodes", &[])
        .map_err(|error| format!("Error reading the catalog: {error}"))?;
    let policies =
        client.list::<Value>(POLICY.all, &[]).map_err(|error| format!("Error reading the policies: {error}"))?;
    members.retain(|member| {
        let policy = policy_name(&member.name);
        match nodes.iter().find(|node| text(node, "Node") == member.name).map(kind_of) {
            _ if member.checks_tokens() => true,
            Some(NodeKind::Board) => false,
            Some(kind) if kind.is_machine() => true,
            _ => policies.iter().all(|known| text(known, "Name") != policy),
        }
    });
    Ok(())
}

/// Names the boards that have no token of `device provision -cluster`. They call the servers directly, so no agent lists
/// their requests.
pub(super) fn refusals(client: &Client) -> Result<Option<String>, String> {
    let nodes = client
        .list::<Value>("/v1/catalog/nodes", &[])
        .map_err(|error| format!("Error reading the catalog: {error}"))?;
    let policies =
        client.list::<Value>(POLICY.all, &[]).map_err(|error| format!("Error reading the policies: {error}"))?;
    let boards = nodes.iter().filter(|node| kind_of(node) == NodeKind::Board).map(|node| text(node, "Node"));
    let names: Vec<&str> =
        boards.filter(|name| policies.iter().all(|known| text(known, "Name") != policy_name(name))).collect();
    Ok((!names.is_empty()).then(|| {
        format!(
            "These boards will be refused, unless they have a token with the rules of `device policy`: {}\n",
            printable(&names.join(", "))
        )
    }))
}

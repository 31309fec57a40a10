//! A remote board keeps the node ID with which it has first connected. Otherwise it could take the ID of a machine or a
//! board that has left or is being replaced, and would keep that one out.
//!
//! While it has a node, its ID is there. When it leaves, the leader writes the ID to a key.

use agent_base::{
    member::MemberInfo,
    model::{ByteString, DirEntry, Node, SERF_HEALTH, TxnKvOp, TxnNodeOp, TxnOp},
    name_case::same,
};
use agent_core::wire::crc;
use agent_health::{
    Awaited,
    remote::{RemoteRecord, id_key},
};
use agent_rpc::RpcError;
use agent_store::state::{State, command::Command};

/// Checks that a board may give its node this ID. `device replace` and `device remove` let it choose again.
pub(crate) fn check(state: &State, node: &str, id: &str) -> Result<(), RpcError> {
    let former = match state.node(node) {
        Some(entry) => entry.node.id.as_bytes(),
        None => state.kv(&id_key(node)).1.and_then(|entry| entry.value.as_ref()).map_or(&[][..], |value| &value.0),
    };
    if former.is_empty() || former.eq_ignore_ascii_case(id.as_bytes()) || is_derived(node, id) {
        return Ok(());
    }
    Err(RpcError::endpoint("the board had another node ID: provision it with -replace"))
}

/// Whether the node is that of a gossip member. It gets its ID from gossip, where any member can claim any ID.
pub(crate) fn is_from_gossip(state: &State, node: &str, members: &[MemberInfo]) -> bool {
    let check = state.node(node).and_then(|entry| entry.checks.get(SERF_HEALTH));
    check.is_some_and(|check| RemoteRecord::of(&**check).is_none() && Awaited::of(&**check).is_none())
        && members.iter().any(|member| same(&member.name, node))
}

/// Returns the command that removes the node of a board that leaves, and keeps its ID.
pub(crate) fn leave(node: &Node) -> Command {
    let dir_ent =
        DirEntry { key: id_key(&node.node), value: Some(ByteString(node.id.clone().into())), ..DirEntry::default() };
    let node = Node { node: node.node.clone(), ..Node::default() };
    Command::Txn(vec![
        TxnOp { kv: Some(TxnKvOp { verb: "set".into(), dir_ent }), ..TxnOp::default() },
        TxnOp { node: Some(TxnNodeOp { verb: "delete".into(), node }), ..TxnOp::default() },
    ])
}

/// Whether firmware derives this ID from the name and some MAC address. No board with another name has such an ID, so a
/// spare may take over with the same settings.
fn is_derived(name: &str, id: &str) -> bool {
    id.starts_with(&format!("{:08x}-6f72-8000-8000-", crc::checksum(name.as_bytes())))
}

#[cfg(test)]
mod tests {
    use agent_embedded::{identity::Identity, provision::Settings};

    use super::*;

    #[test]
    fn the_ids_that_firmware_derives_belong_to_its_name() {
        let settings = Settings { node_name: "Oven", ..Settings::default() };
        let identity = Identity::new(&settings, [2, 0, 0, 0xab, 0, 7], [10, 0, 0, 1].into()).unwrap();
        let tags = identity.tags();
        let id = identity.config(&tags, &[]).node_id;
        assert!(is_derived("Oven", id), "{id}");
        assert!(!is_derived("pump", id), "{id}");
    }
}

//! With ACLs, gossip does not overrule what a token has written to the catalog.
//!
//! Everybody with the gossip key can join under any name, ID and address. So a member only decides whether its node is
//! alive. It neither takes over a node that has no agent, nor moves one that an agent has registered: only a token
//! does that.

use agent_base::{member::MemberInfo, model::SERF_HEALTH};
use agent_store::state::{NodeEntry, State};

use super::{CONSUL, LOG, Leader};

/// Why a live member does not get the node that it claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// A node without an agent, such as an MQTT device, has its name.
    Name,
    /// Such a node has its ID.
    Id,
    /// An agent has registered its node with another address.
    Address,
}

impl Conflict {
    /// Returns the conflict of a live member in a cluster with ACLs.
    pub fn of(member: &MemberInfo, state: &State) -> Option<Self> {
        let node = state.node(&member.name);
        match member.tag("role") {
            // A live server has proved its record.
            Some(CONSUL) => None,
            _ if node.is_some_and(has_no_agent) => Some(Conflict::Name),
            _ if state.node_by_id(member.tag("id").unwrap_or_default()).is_some_and(has_no_agent) => Some(Conflict::Id),
            _ => node
                .filter(|entry| is_from_agent(entry) && entry.node.address != member.address.ip().to_string())
                .map(|_| Conflict::Address),
        }
    }

    /// Says what is wrong with `member`, and what to do.
    pub fn text(self, member: &MemberInfo) -> String {
        let (claim, remedy) = match self {
            Conflict::Name => (
                "has the name of a node that was registered without an agent",
                "Rename the member, or give it a token that may write this node",
            ),
            Conflict::Id => (
                "has the node ID of a node that was registered without an agent",
                "Give the member another ID, or deregister that node",
            ),
            Conflict::Address => (
                "has the name of a node that is registered with another address",
                "If the agent has moved, it needs a token that may write this node",
            ),
        };
        format!(
            "the gossip member at {} {claim}, and is ignored. {remedy}. If it is not yours, rotate the gossip key",
            { member.address }
        )
    }
}

/// Whether the node was registered through the catalog API or by a gateway, and has never been a member.
fn has_no_agent(entry: &NodeEntry) -> bool {
    // An agent may register before the leader has heard of it in gossip.
    !entry.checks.contains(SERF_HEALTH) && !is_from_agent(entry)
}

/// Whether an agent has written the node. The leader's own record of a member has no tagged addresses.
fn is_from_agent(entry: &NodeEntry) -> bool {
    let (node, Some(meta)) = (&entry.node, &entry.node.meta) else { return false };
    // The agents of machines add this key. Boards send an empty map of addresses, which other callers omit.
    let is_board = node.tagged_addresses.as_ref().is_some_and(|addresses| addresses.is_empty());
    !node.id.is_empty() && (meta.contains_key("consul-network-segment") || is_board)
}

impl Leader {
    /// Returns the conflict of a live member. It is reconciled again until the conflict ends.
    pub(super) fn conflict(&self, member: &MemberInfo) -> Option<Conflict> {
        let conflict = self.server.acls().and_then(|_| Conflict::of(member, &self.server.store().state()));
        match conflict {
            Some(conflict) if self.conflicts().insert(member.name.clone()) => {
                log::warn!(target: LOG, "member is not registered: member={} error=\"{}\"", member.name, {
                    conflict.text(member)
                });
            }
            Some(_) => {}
            None => drop(self.conflicts().remove(&member.name)),
        }
        conflict
    }

    /// Handles a member that has failed or is gone. Returns whether the node with its name is not its own.
    pub(super) fn leaves_foreign_node(&self, member: &MemberInfo) -> bool {
        self.conflicts().remove(&member.name);
        self.server.acls().is_some() && self.server.store().state().node(&member.name).is_some_and(has_no_agent)
    }
}

//! With ACLs, gossip does not overrule what a token has written to the catalog.
//!
//! Everybody with the gossip key can join under any name, ID and address. So a member only decides whether its node is
//! alive. It neither takes over a node that has no agent, nor moves one that an agent has registered: only a token
//! does that.

use std::time::Duration;

use agent_base::{
    member::MemberInfo,
    model::{Map, RegisterRequest, SERF_HEALTH},
    name_case,
};
use agent_core::pool::MemberStatus;
use agent_health::{Awaited, NodeKind};
use agent_rpc::RpcError;
use agent_store::state::{NodeEntry, State};

use super::{LOG, Leader};
use crate::{remote, watched::is_watched};

/// Node metadata of a board that gossip has at another address. The board finds a difference at its next sync, and writes
/// its node again, even if it has nothing else to register.
const MOVED: &str = "lictor-moved";
/// A board that gossips again gets its node when its heartbeat is overdue by this time, before `status` calls it late.
const HANDOVER: Duration = Duration::from_secs(10);

/// Why a live member does not get the node that it claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// A node without an agent, such as an MQTT device, has its name.
    Name,
    /// Such a node has its ID.
    Id,
    /// An agent has registered its node with another address.
    Address,
    /// Another board, which is remote and alive, has its name or ID.
    Remote,
    /// A watched host has its name. This conflict also exists without ACLs.
    Watched,
}

impl Conflict {
    /// Returns the conflict of a live member in a cluster without ACLs.
    pub fn without_acls(member: &MemberInfo, state: &State) -> Option<Self> {
        state.node(&member.name).is_some_and(is_watched).then_some(Conflict::Watched)
    }

    /// Returns the conflict of a live member in a cluster with ACLs.
    pub fn of(member: &MemberInfo, state: &State) -> Option<Self> {
        let (node, id) = (state.node(&member.name), member.tag("id").unwrap_or_default());
        let is_remote = |entry: &NodeEntry| remote::live_record(entry).is_some();
        match node {
            Some(entry) if is_watched(entry) => Some(Conflict::Watched),
            // A live server has proved its record.
            _ if member.is_server() => None,
            // The board is being converted, see `is_still_remote`.
            Some(entry) if is_remote(entry) && entry.node.id.eq_ignore_ascii_case(id) => None,
            _ if node.into_iter().chain(state.node_by_id(id)).any(is_remote) => Some(Conflict::Remote),
            Some(entry) if has_no_agent(entry) => Some(Conflict::Name),
            _ if state.node_by_id(id).is_some_and(has_no_agent) => Some(Conflict::Id),
            _ => node
                .filter(|entry| is_from_agent(entry) && entry.node.address != member.address.ip().to_string())
                .map(|_| Conflict::Address),
        }
    }

    /// Says what is wrong with `member`, and what to do.
    pub fn text(self, member: &MemberInfo) -> String {
        let text = match self {
            Conflict::Name => {
                "has the name of a node that was registered without an agent, and is ignored. Rename it. With a token that \
                 may write this node, it would take the node over and remove its services"
            }
            Conflict::Id => {
                "has the node ID of a node that was registered without an agent, and is ignored. Give it another ID, or \
                 deregister that node"
            }
            Conflict::Remote => {
                "has the name or node ID of a remote board, and is ignored. Provision one of them again"
            }
            Conflict::Watched => {
                "has the name of a watched host, and is ignored. Rename it, or remove that host with `lictor services \
                 deregister`, and register it with another -id"
            }
            Conflict::Address => {
                "is not at the address that a token has registered for its node. Either two agents use this name, or it \
                 has moved and has not registered yet, for which its token needs node:write"
            }
        };
        format!("the gossip member at {} {text}", member.address)
    }
}

/// Whether the node was registered through the catalog API or by a gateway, and has never been a member.
fn has_no_agent(entry: &NodeEntry) -> bool {
    // An agent may register before the leader has heard of it in gossip.
    !entry.checks.contains(SERF_HEALTH) && !is_from_agent(entry)
}

/// Whether an agent has written the node. The leader's own record of a member has no tagged addresses.
fn is_from_agent(entry: &NodeEntry) -> bool {
    NodeKind::is_from_agent(&entry.into())
}

/// Whether a map is there, but empty. Boards send their tagged addresses like that, and other callers omit them.
fn is_empty(map: Option<&Map<String>>) -> bool {
    map.is_some_and(Map::is_empty)
}

/// Returns a board's registration of a service or check as one that also moves its node, if that has another address.
/// A board does not compare its address with the catalog, so it would never write the new one by itself.
pub(crate) fn with_new_address(request: &RegisterRequest, state: &State) -> Option<RegisterRequest> {
    let node = &state.node(&request.node)?.node;
    let is_board = is_empty(request.tagged_addresses.as_ref()) && node.tagged_addresses.iter().all(Map::is_empty);
    let has_moved = !request.address.is_empty() && request.address != node.address;
    (request.skip_node_update && is_board && !request.id.is_empty() && has_moved).then(|| RegisterRequest {
        skip_node_update: false,
        id: node.id.clone(),
        node_meta: Some(node.meta.clone().unwrap_or_default()),
        ..request.clone()
    })
}

impl Leader {
    /// Returns the conflict of a live member. It is reconciled again until the conflict ends.
    pub(super) fn conflict(&self, member: &MemberInfo) -> Option<Conflict> {
        let find = if self.server.acls().is_some() { Conflict::of } else { Conflict::without_acls };
        let conflict = find(member, &self.server.store().state());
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

    /// Whether heartbeats still arrive for the node of a live member. They have a token, so they win. The member is
    /// reconciled again until it has failed or they end.
    pub(super) fn is_still_remote(&self, member: &MemberInfo) -> bool {
        let (state, name) = (self.server.store().state(), name_case::fold(&member.name));
        let Some(entry) = state.node(&name).filter(|entry| remote::live_record(entry).is_some()) else { return false };
        // Only the board's own registration moves its node.
        let is_remote = !member.is_server()
            && (entry.node.address != member.address.ip().to_string()
                || self.server.shared.with_deadlines(|all| all.overdue(&name)) < HANDOVER);
        if is_remote {
            self.conflicts().insert(member.name.clone());
        }
        is_remote
    }

    /// Whether a live member may be a board that was replaced, which still has the gossip key. Only the spare has a token
    /// to write the node's ID. The member is reconciled again until it has done so, or has failed.
    pub(super) fn may_be_replaced(&self, member: &MemberInfo) -> bool {
        let state = self.server.store().state();
        let check =
            state.node(&member.name).filter(|it| it.node.id.is_empty()).and_then(|it| it.checks.get(SERF_HEALTH));
        let awaited = check.and_then(|check| Awaited::of(&**check));
        // A board that was just removed is leaving for some seconds, and would take the node with it.
        let is_awaited = awaited.is_some_and(|kind| kind == Awaited::Spare || member.status == MemberStatus::Leaving);
        if is_awaited {
            self.conflicts().insert(member.name.clone());
        }
        is_awaited
    }

    /// Handles [`Conflict::Address`]. No member is at the node's address, so DNS must not return it.
    pub(super) async fn await_new_address(&self, member: &MemberInfo) -> Result<(), RpcError> {
        let state = self.server.store().state();
        let Some(entry) = state.node(&member.name) else { return Ok(()) };
        let (node, mut meta) = (&entry.node, entry.node.meta.clone().unwrap_or_default());
        if is_empty(node.tagged_addresses.as_ref()) && meta.insert(MOVED.into(), "true".into()).is_none() {
            let marked = RegisterRequest {
                id: node.id.clone(),
                node: node.node.clone(),
                address: node.address.clone(),
                tagged_addresses: node.tagged_addresses.clone(),
                node_meta: Some(meta),
                ..RegisterRequest::default()
            };
            self.register(marked).await?;
        }
        self.mark_critical(entry, member).await
    }

    /// Handles a member that has failed or is gone. Returns whether the node with its name is not its own.
    pub(super) fn leaves_foreign_node(&self, member: &MemberInfo) -> bool {
        self.conflicts().remove(&member.name);
        let state = self.server.store().state();
        remote::is_remote(&state, &member.name)
            || state.node(&member.name).is_some_and(is_watched)
            || self.server.acls().is_some() && state.node(&member.name).is_some_and(has_no_agent)
    }
}

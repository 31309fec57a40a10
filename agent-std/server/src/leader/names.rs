//! Handles members that change their names, and members whose names differ only in letter case.
//!
//! For gossip, such members have different names. For the catalog, for DNS and for users, the names are the same.
//! There, the node with its services and locks belongs to the first member, until that has failed or left.

use agent_base::{
    member::MemberInfo,
    model::{CRITICAL, DeregisterRequest, Node, SERF_HEALTH, TxnCheckOp, TxnNodeOp, TxnOp, TxnServiceOp},
};
use agent_core::pool::MemberStatus;
use agent_rpc::RpcError;
use agent_store::state::{NodeEntry, command::Command};

use super::{LOG, Leader};

fn lives(member: &MemberInfo) -> bool {
    matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving)
}

impl Leader {
    /// Whether the node with a live member's name belongs to another member, whose name differs only in letter case. If
    /// so, this logs a warning, and the server refuses changes of the node by `member`.
    pub(super) fn has_name_conflict(&self, member: &MemberInfo) -> bool {
        let state = self.server.store().state();
        let entry = state.node(&member.name).filter(|entry| entry.node.node != member.name);
        let first = entry.and_then(|entry| self.first_of(entry, member));
        self.server.set_name_conflict(&member.name, first.is_some());
        if let Some(first) = &first {
            log::warn!(
                target: LOG,
                "member {} at {} is not registered: its name differs only in letter case from that of {first}; give \
                 the agent at {} another node name",
                member.name,
                member.address,
                member.address.ip()
            );
        }
        first.is_some()
    }

    /// Returns the member that has `entry`, unless that is `member` itself with another letter case in its name.
    fn first_of(&self, entry: &NodeEntry, member: &MemberInfo) -> Option<String> {
        let holder = (self.members)().into_iter().find(|other| other.name == entry.node.node);
        match holder {
            Some(holder) if lives(&holder) && holder.address != member.address => {
                Some(format!("{} at {}", holder.name, holder.address))
            }
            Some(_) => None,
            // After a start, gossip may have found the second member before the first one.
            None => {
                let is_same = entry.node.id.eq_ignore_ascii_case(member.tag("id").unwrap_or_default());
                let was_alive = entry.checks.get(SERF_HEALTH).is_some_and(|check| check.status() != CRITICAL);
                let waits = !is_same && was_alive && !self.is_settled();
                waits.then(|| format!("{} at {}", entry.node.node, entry.node.address))
            }
        }
    }

    /// Whether the node of a member that is gone belongs to another live member now, whose name differs only in letter
    /// case.
    pub(super) fn lives_as_another(&self, entry: &NodeEntry, member: &MemberInfo) -> bool {
        let name = &entry.node.node;
        *name != member.name && (self.members)().iter().any(|other| other.name == *name && lives(other))
    }

    /// Gives the node of a live member its new name, and preserves its services and checks. Otherwise, they would be
    /// missing until the old name has failed and the agent has registered them again. The node's sessions end.
    pub(super) async fn rename(&self, member: &MemberInfo) -> Result<(), RpcError> {
        let state = self.server.store().state();
        let former = state.node_by_id(member.tag("id").unwrap_or_default());
        let Some(former) = former.filter(|former| !former.node.node.eq_ignore_ascii_case(&member.name)) else {
            return Ok(());
        };
        if state.node(&member.name).is_some() || !self.was(former, member) {
            return Ok(());
        }
        let (old, node) = (former.node.node.clone(), member.name.clone());
        if self.server.acls().is_some() && !member.is_server() {
            // Only a token may put services on the new name. The agent can do that as soon as its ID is free.
            log::info!(target: LOG, "member {old} is called {node} now: its agent has to register its services again");
            let request = DeregisterRequest { node: old, ..DeregisterRequest::default() };
            return self.server.propose(Command::Deregister(request)).await.map(drop);
        }
        log::info!(target: LOG, "member {old} is called {node} now: its services go with it");
        let named = Node { node: node.clone(), ..(*former.node).clone() };
        let on_node =
            |verb: &str, node| TxnOp { node: Some(TxnNodeOp { verb: verb.into(), node }), ..TxnOp::default() };
        let services = former.services.iter().map(|service| TxnOp {
            service: Some(TxnServiceOp { verb: "set".into(), node: node.clone(), service: service.to_model() }),
            ..TxnOp::default()
        });
        let checks = former.checks.iter().map(|check| {
            let mut check = check.to_stored_model();
            check.node.clone_from(&node);
            TxnOp { check: Some(TxnCheckOp { verb: "set".into(), check }), ..TxnOp::default() }
        });
        let first = [on_node("delete", (*former.node).clone()), on_node("set", named)];
        let ops = first.into_iter().chain(services).chain(checks).collect();
        let refused = match self.propose_of_any_size(Command::Txn(ops)).await {
            Err(RpcError::Endpoint(why)) => Some(why),
            outcome => outcome?.txn.and_then(|reply| reply.errors).map(|errors| format!("{errors:?}")),
        };
        if let Some(why) = refused {
            log::warn!(target: LOG, "{old} keeps its name until it has failed: {why}");
        }
        Ok(())
    }

    /// Whether `former` is the same agent as `member`, which has the same ID. That is true if both have the same
    /// address, or if the member is this server itself.
    fn was(&self, former: &NodeEntry, member: &MemberInfo) -> bool {
        let holder = (self.members)().into_iter().find(|other| other.name == former.node.node);
        match holder {
            _ if member.name == self.own_name => true,
            Some(holder) => holder.address == member.address,
            None => former.node.address == member.address.ip().to_string(),
        }
    }

    /// Registers the member that was refused because `gone` had the same ID, if there is one.
    pub(super) async fn register_refused_member(&self, gone: &MemberInfo) -> Result<(), RpcError> {
        let id = gone.tag("id").unwrap_or_default().to_ascii_lowercase();
        if !self.refused().remove(&id) {
            return Ok(());
        }
        let is_heir = |member: &MemberInfo| {
            member.name != gone.name && lives(member) && member.tag("id").unwrap_or_default().eq_ignore_ascii_case(&id)
        };
        match (self.members)().iter().find(|member| is_heir(member)) {
            Some(heir) if self.is_ours(heir) => Box::pin(self.alive(heir)).await,
            _ => Ok(()),
        }
    }
}

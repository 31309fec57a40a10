//! Keeps dead boards in the catalog, if `lictor.keep_dead_boards` is set.
//!
//! Gossip forgets a failed member after `reconnect_timeout`, and when all servers restart. Nobody attends a board, so its
//! failure must stay visible until an operator removes it.

use std::time::Duration;

use agent_base::{
    member::MemberInfo,
    model::{CRITICAL, RegisterRequest, SERF_HEALTH},
};
use agent_core::pool::MemberStatus;
use agent_health::NodeKind;
use agent_rpc::RpcError;

use super::{LOG, Leader, UNREACHABLE, forgotten, is_cut_off, serf_health};

/// How long a server that has started may take to rejoin the boards of its last run. Gossip takes about as long to
/// detect a failure. Without this wait, each restart would take live boards out of DNS.
pub(super) const REJOIN_TIME: Duration = Duration::from_secs(10);

impl Leader {
    /// Whether this node stays in the catalog when gossip has forgotten it.
    pub(super) fn keeps(&self, node: &str) -> bool {
        self.server.shared.config.keep_dead_boards
            && self
                .server
                .store()
                .state()
                .node(node)
                .is_some_and(|entry| NodeKind::of(&entry.into()) == NodeKind::Board)
    }

    /// Handles a member that gossip has just forgotten. After `force-leave`, its status is `Left`.
    pub(super) async fn reaped(&self, member: &MemberInfo) -> Result<(), RpcError> {
        if self.leaves_foreign_node(member) || member.status == MemberStatus::Left || !self.keeps(&member.name) {
            return self.remove(member, "reaped").await;
        }
        self.server.set_name_conflict(&member.name, false);
        self.unregistered().remove(&member.name);
        self.mark_dead(&member.name).await?;
        self.register_refused_member(member).await
    }

    /// Marks the boards that gossip does not know as critical. Unlike a removal, that is undone as soon as one returns,
    /// so it does not wait until gossip has settled.
    pub(super) async fn mark_dead_boards(&self, members: &[MemberInfo]) -> Result<(), RpcError> {
        if self.began.elapsed() < REJOIN_TIME { Ok(()) } else { self.mark_absent_boards(members).await }
    }

    /// The same without the wait for [`REJOIN_TIME`]. After a restore, the catalog may be days old.
    pub(super) async fn mark_absent_boards(&self, members: &[MemberInfo]) -> Result<(), RpcError> {
        if !self.server.shared.config.keep_dead_boards
            || is_cut_off(&self.server.consensus().configuration().0, members)
        {
            return Ok(());
        }
        for name in forgotten(&self.server.store().state(), members) {
            if self.keeps(&name) {
                self.mark_dead(&name).await?;
            }
        }
        Ok(())
    }

    /// Marks a board as critical, unless it has come back in the meantime.
    async fn mark_dead(&self, name: &str) -> Result<(), RpcError> {
        let state = self.server.store().state();
        let Some(entry) = state.node(name) else { return Ok(()) };
        if entry.checks.get(SERF_HEALTH).is_some_and(|check| check.status() == CRITICAL)
            || crate::remote::record(entry).is_some()
            || (self.members)().iter().any(|member| member.name.eq_ignore_ascii_case(name))
        {
            return Ok(());
        }
        let node = &entry.node;
        log::info!(target: LOG, "board is not a member, marking health critical: member={}", node.node);
        self.register(RegisterRequest {
            id: node.id.clone(),
            node: node.node.clone(),
            address: node.address.clone(),
            check: Some(serf_health(&node.node, CRITICAL, UNREACHABLE)),
            skip_node_update: true,
            ..RegisterRequest::default()
        })
        .await
    }
}

//! Nodes that are in the catalog, but that gossip does not know.
//!
//! Gossip forgets a failed member after `reconnect_timeout`, and also when the servers restart. So that is no reason to remove
//! its node. The node is marked as failed, and leaves the catalog when the history shows that it has failed for long enough.

use std::{collections::HashSet, time::Duration};

use agent_base::{
    member::MemberInfo,
    model::{CRITICAL, RegisterRequest, SERF_HEALTH},
    sync::lock,
};
use agent_core::pool::MemberStatus;
use agent_health::NodeKind;
use agent_rpc::RpcError;
use agent_store::state::{NodeEntry, State, history::Scope};

use super::{LOG, Leader, UNREACHABLE, is_awaited, is_cut_off, serf_health};
use crate::remote;

/// How long a server that has started may take to rejoin the members of its last run. Gossip takes about as long to
/// detect a failure. Without this wait, each restart would take live nodes out of DNS.
pub(super) const REJOIN_TIME: Duration = Duration::from_secs(10);
/// The gossip tag with the `advertise_reconnect_timeout` of a Consul client.
const OWN_TIMEOUT: &str = "rc_tm";

impl Leader {
    /// Handles a member that gossip has just forgotten. After `force-leave`, its status is `Left`.
    pub(super) async fn reaped(&self, member: &MemberInfo) -> Result<(), RpcError> {
        let has_own_timeout = member.tag(OWN_TIMEOUT).is_some() && !self.keeps(&member.name);
        if self.leaves_foreign_node(member) || member.status == MemberStatus::Left || has_own_timeout {
            return self.remove(member, "reaped").await;
        }
        self.server.set_name_conflict(&member.name, false);
        self.unregistered().remove(&member.name);
        if self.is_ours(member) {
            self.mark_failed(&member.name).await?;
        }
        self.register_refused_member(member).await
    }

    /// Counts the waits of [`Leader::reconcile_forgotten`] that are over. They begin again if gossip is cut off.
    pub(super) fn ended_waits(&self) -> u8 {
        u8::from(self.gossiping_for() >= REJOIN_TIME) + u8::from(self.is_settled())
    }

    /// Marks the nodes that gossip does not know as failed, and removes those whose time is over.
    pub(super) async fn reconcile_forgotten(&self, members: &[MemberInfo]) -> Result<(), RpcError> {
        if self.gossiping_for() < REJOIN_TIME {
            return Ok(());
        }
        let state = self.server.store().state();
        for entry in forgotten(&state, members) {
            let name = &entry.node.node;
            // A failure ends sessions, and the return of their node does not bring their locks back.
            if *name == self.own_name || (entry.has_sessions() && !self.is_settled()) {
                continue;
            }
            if self.is_settled() && self.has_timed_out(name, &state) && !self.keeps(name) {
                self.forget(name, "reaped").await?;
            } else {
                self.mark_failed(name).await?;
            }
        }
        Ok(())
    }

    /// Follows a restore, whose catalog may be days old, or from another cluster. Its absent boards have failed. Its servers that
    /// this cluster lacks were replaced, unless they had failed already, or the catalog had them until now. Only this moment can tell
    /// those from servers that fail later.
    pub(super) async fn reconcile_restored(&self, members: &[MemberInfo]) -> Result<(), RpcError> {
        let (servers, _) = self.server.consensus().configuration();
        let before = std::mem::take(&mut *lock(&self.server.shared.servers_before_restore));
        let is_ours = |entry: &NodeEntry| {
            before.contains(&entry.node.node)
                || servers.iter().any(|own| own.id.eq_ignore_ascii_case(&entry.node.id) || own.name == entry.node.node)
        };
        let state = self.server.store().state();
        let absent = forgotten(&state, members);
        let is_replaced = |entry: &NodeEntry| kind(entry) == NodeKind::Server && !is_ours(entry) && !has_failed(entry);
        for entry in absent.iter().filter(|entry| is_replaced(entry)) {
            self.forget(&entry.node.node, "replaced").await?;
        }
        if is_cut_off(&servers, members) {
            return Ok(());
        }
        for entry in absent.iter().filter(|entry| kind(entry) == NodeKind::Board) {
            self.mark_failed(&entry.node.node).await?;
        }
        Ok(())
    }

    /// Whether a failed node stays until it is replaced or removed.
    fn keeps(&self, name: &str) -> bool {
        match self.server.store().state().node(name).map(kind) {
            Some(NodeKind::Server) => true,
            Some(NodeKind::Board) => self.server.shared.config.keep_dead_boards,
            _ => false,
        }
    }

    /// Whether a node has failed for `reconnect_timeout`. Only recorded time counts, so that neither a wrong clock nor a long
    /// power cut removes a node before its alert.
    fn has_timed_out(&self, name: &str, state: &State) -> bool {
        let history = state.history();
        let Some(record) = history.record(Scope::Node, name) else { return false };
        let Some(failure) = record.open.iter().find(|entry| entry.check == SERF_HEALTH) else { return false };
        let failed_for = history.timeline().recorded(failure.start..self.server.recorded_until(state));
        failed_for >= self.server.shared.config.reconnect_timeout
    }

    /// Marks a node as failed, unless it has come back in the meantime.
    async fn mark_failed(&self, name: &str) -> Result<(), RpcError> {
        let state = self.server.store().state();
        let Some(entry) = state.node(name) else { return Ok(()) };
        if has_failed(entry)
            || remote::record(entry).is_some()
            || (self.members)().iter().any(|member| member.name.eq_ignore_ascii_case(name))
        {
            return Ok(());
        }
        let node = &entry.node;
        log::info!(target: LOG, "node is not a member, marking health critical: member={}", node.node);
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

/// Returns the nodes that gossip should know, but does not. Nodes without serfHealth have never been in gossip, and remote
/// and awaited boards need not be.
pub(super) fn forgotten<'a>(state: &'a State, members: &[MemberInfo]) -> Vec<&'a NodeEntry> {
    // There may be thousands of both, so do not compare each node with each member.
    let known: HashSet<String> = members.iter().map(|member| member.name.to_ascii_lowercase()).collect();
    let gossips = |entry: &&NodeEntry| entry.checks.contains(SERF_HEALTH) && remote::record(entry).is_none();
    let nodes = state.nodes().filter(gossips).filter(|entry| !is_awaited(entry));
    nodes.filter(|entry| !known.contains(&entry.node.node.to_ascii_lowercase())).collect()
}

fn has_failed(entry: &NodeEntry) -> bool {
    entry.checks.get(SERF_HEALTH).is_some_and(|check| check.status() == CRITICAL)
}

fn kind(entry: &NodeEntry) -> NodeKind {
    NodeKind::of(&entry.into())
}

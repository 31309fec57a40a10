//! Removes a dead server from the catalog when a new server has taken its place.
//!
//! The loss of its vote is no reason for that: autopilot takes it from one of five servers at once. Nor is the return of
//! another server that was dead too.

use agent_base::{
    clock::{StoredTime, UnixTime},
    model::{CRITICAL, DeregisterRequest, SERF_HEALTH},
};
use agent_core::agent::{Command as AgentCommand, CommandError};
use agent_health::NodeKind;
use agent_server::server::Server;
use agent_store::{
    raft::{self, Suffrage},
    state::{State, command::Command, history::Scope},
};

use crate::{
    driver::{AgentKind, CommandFailed, Handle},
    wan::Wan,
};

/// A server that has failed, and is no longer in Raft's configuration.
struct Dead {
    name: String,
    address: String,
    /// When the catalog has marked it as failed.
    failed_at: StoredTime,
}

/// A server that has just been promoted.
struct Promoted {
    address: String,
    /// When it first joined. Only the history knows that of a server that has left and returned.
    joined_at: StoredTime,
}

/// Removes the dead servers that were replaced between the configurations `before` and `now`. `expected` is `bootstrap_expect`.
pub(super) async fn remove(
    server: &Server,
    pools: &(Handle<AgentKind>, Option<Wan>),
    before: &raft::Servers,
    now: &raft::Servers,
    expected: usize,
) {
    let state = server.store().state();
    let promoted = promoted(&state, before, now);
    if promoted.is_empty() {
        return;
    }
    let replaced = choose(dead(&state, now), &promoted, now.iter().count() >= expected);
    drop(state);
    for node in replaced {
        log::info!("server {node} has failed and is replaced: it counts as left");
        force_leave(pools, &node).await;
        // Gossip may have forgotten it, and then nothing else removes its node.
        let request = DeregisterRequest { node: node.clone(), ..DeregisterRequest::default() };
        if let Err(error) = server.propose(Command::Deregister(request)).await {
            log::warn!("{node} stays in the catalog: {error}");
        }
    }
}

fn promoted(state: &State, before: &raft::Servers, now: &raft::Servers) -> Vec<Promoted> {
    let had_no_vote = |id: &str| before.by_id(id).is_some_and(|former| former.suffrage == Suffrage::NonVoter);
    let servers = now.iter().filter(|server| server.suffrage != Suffrage::NonVoter && had_no_vote(&server.id));
    let nodes = servers.filter_map(|server| state.node(&server.name));
    // A node that has no record yet has just joined.
    let joined_at =
        |name| state.history().record(Scope::Node, name).map_or(StoredTime(u64::MAX), |record| record.since);
    nodes.map(|it| Promoted { address: it.node.address.clone(), joined_at: joined_at(&it.node.node) }).collect()
}

fn dead(state: &State, servers: &raft::Servers) -> Vec<Dead> {
    let mut dead = Vec::new();
    for (entry, _) in state.instances("consul").1 {
        let node = &entry.node;
        let is_in_raft = servers.iter().any(|it| it.id.eq_ignore_ascii_case(&node.id) || it.name == node.node);
        if !is_in_raft
            && NodeKind::of(&entry.into()) == NodeKind::Server
            && let Some(check) = entry.checks.get(SERF_HEALTH)
            && check.status() == CRITICAL
        {
            let failed_at = state.history().stored(UnixTime(entry.status_since(SERF_HEALTH)));
            dead.push(Dead { name: node.node.clone(), address: node.address.clone(), failed_at });
        }
    }
    dead
}

/// Returns the names of the replaced servers. A server replaces the one whose address it has. Otherwise, it must be clear which
/// one is meant: the cluster `is_complete` again, and each dead server has a new one that has joined after its failure.
fn choose(dead: Vec<Dead>, promoted: &[Promoted], is_complete: bool) -> Vec<String> {
    let (mut replaced, others): (Vec<_>, Vec<_>) =
        dead.into_iter().partition(|old| promoted.iter().any(|new| new.address == old.address));
    let is_successor = |new: &&Promoted| {
        replaced.iter().all(|old| old.address != new.address) && others.iter().all(|old| old.failed_at < new.joined_at)
    };
    if is_complete && promoted.iter().filter(is_successor).count() >= others.len() {
        replaced.extend(others);
    }
    replaced.into_iter().map(|server| server.name).collect()
}

/// Marks a failed member as left in both pools.
async fn force_leave((lan, wan): &(Handle<AgentKind>, Option<Wan>), name: &str) {
    let node = name.to_owned();
    let left = lan.finish(move |agent, now| agent.command(now, AgentCommand::ForceLeave { node: &node, prune: false }));
    match left.await {
        Ok(_) | Err(CommandFailed::Refused(CommandError::Unknown)) => {}
        Err(error) => log::warn!("{name}: {error}"),
    }
    if let Some(wan) = wan
        && let Err(error) = wan.force_leave(name, false).await
    {
        log::warn!("{name} in the WAN pool: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_server_or_one_at_the_same_address_replaces_a_dead_one() {
        let replaced_by = |promoted: &[(&str, u64)], is_complete| {
            let dead = |name: &str, at| Dead { name: name.into(), address: name.into(), failed_at: StoredTime(at) };
            let new = |&(address, at): &(&str, u64)| Promoted { address: address.into(), joined_at: StoredTime(at) };
            choose(vec![dead("a", 10), dead("b", 20)], &Vec::from_iter(promoted.iter().map(new)), is_complete).concat()
        };
        assert_eq!(replaced_by(&[("new", 30), ("other", 31)], true), "ab");
        assert_eq!(replaced_by(&[("new", 30), ("other", 31)], false), "");
        assert_eq!(replaced_by(&[("new", 30)], true), "");
        assert_eq!(replaced_by(&[("new", 30), ("returned", 5)], true), "");
        assert_eq!(replaced_by(&[("b", 19)], false), "b");
        assert_eq!(replaced_by(&[("b", 30), ("new", 30)], true), "ba");
    }
}

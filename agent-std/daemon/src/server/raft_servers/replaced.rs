//! Removes a dead server from the catalog when a new server has taken its place.
//!
//! The loss of its vote is no reason for that: autopilot takes it from one of five servers at once. Nor is the return of
//! another server that was dead too.

use agent_base::model::{CRITICAL, DeregisterRequest, SERF_HEALTH};
use agent_core::agent::{Command as AgentCommand, CommandError};
use agent_health::NodeKind;
use agent_server::server::Server;
use agent_store::{
    raft::{self, Suffrage},
    state::{State, command::Command},
};

use crate::{
    driver::{AgentKind, CommandFailed, Handle},
    wan::Wan,
};

/// A server that has failed, and is no longer in Raft's configuration.
struct Dead {
    name: String,
    address: String,
    /// The index at which the catalog has marked it as failed.
    failed_at: u64,
}

/// A server that has just been promoted.
struct Promoted {
    address: String,
    /// The index at which the catalog has created its node.
    joined_at: u64,
}

/// Removes one dead server for each new one that was promoted between the configurations `before` and `now`.
pub(super) async fn remove(
    server: &Server,
    pools: &(Handle<AgentKind>, Option<Wan>),
    before: &raft::Servers,
    now: &raft::Servers,
) {
    let state = server.store().state();
    let promoted = promoted(&state, before, now);
    if promoted.is_empty() {
        return;
    }
    let replaced = choose(dead(&state, now), &promoted);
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
    nodes.map(|entry| Promoted { address: entry.node.address.clone(), joined_at: entry.node.create_index }).collect()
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
            dead.push(Dead { name: node.node.clone(), address: node.address.clone(), failed_at: check.modify_index });
        }
    }
    dead
}

/// Returns the names of the replaced servers. A server replaces the one whose address it has, or else the first one that had
/// failed before it joined.
fn choose(mut dead: Vec<Dead>, promoted: &[Promoted]) -> Vec<String> {
    dead.sort_by_key(|server| server.failed_at);
    let mut replaced = Vec::new();
    for new in promoted {
        let at_its_address = dead.iter().position(|old| old.address == new.address);
        if let Some(position) = at_its_address.or_else(|| dead.iter().position(|old| old.failed_at < new.joined_at)) {
            replaced.push(dead.remove(position).name);
        }
    }
    replaced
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
        let replaced_by = |promoted: &[(&str, u64)]| {
            let dead = |name: &str, failed_at| Dead { name: name.into(), address: name.into(), failed_at };
            let new = |&(address, joined_at): &(&str, u64)| Promoted { address: address.into(), joined_at };
            choose(vec![dead("b", 20), dead("a", 10)], &Vec::from_iter(promoted.iter().map(new))).concat()
        };
        assert_eq!(replaced_by(&[("returned", 5)]), "");
        assert_eq!(replaced_by(&[("new", 30)]), "a");
        assert_eq!(replaced_by(&[("new", 15), ("other", 16)]), "a");
        assert_eq!(replaced_by(&[("new", 30), ("other", 31)]), "ab");
        assert_eq!(replaced_by(&[("b", 19)]), "b");
    }
}

//! Brings the parts of a gossip pool together again after a network partition that has outlasted `reconnect_timeout`.
//!
//! Each part has forgotten the members of the other. `retry_join` only helps an agent that is alone or knows no server,
//! so a part with a server would stay apart. But its raft configuration still has the other servers.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use agent_base::member::MemberInfo;
use agent_config::Settings;
use agent_store::raft::{self, Raft};
use tokio::time::sleep;

use crate::{
    driver::{AgentKind, Handle},
    join, members,
};

/// Shortest and longest time between two rounds. Within these limits, it is `retry_interval`.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Joins the servers of the raft configuration that gossip does not know. Runs until the future is dropped.
pub(super) async fn join(config: Arc<Settings>, raft: Raft, handle: Handle<AgentKind>) {
    let (mut gossip, mut has_joined) = (GossipAddresses::default(), false);
    loop {
        sleep(config.retry_interval.clamp(INTERVAL.0, INTERVAL.1)).await;
        // The member table would also have the servers that only answer calls.
        let Ok(known) = members::all(&handle).await else { return };
        // A server that has left, and was started without an address to join, stays out.
        has_joined |= known.len() > 1;
        let missing = gossip.of_forgotten(&raft.servers(), &known);
        if missing.is_empty() || !has_joined {
            continue;
        }
        // The servers may have other addresses by now.
        let others = config.retry_join.iter().filter(|seed| !missing.contains(seed) && !is_member(seed, &known));
        for seed in missing.iter().chain(others) {
            match join::within_timeout(&handle, seed).await {
                Ok(()) => log::debug!("(LAN) joined {seed}, because a server is not in the pool"),
                Err(why) => log::debug!("(LAN) couldn't join: address={seed} error=\"{why}\""),
            }
        }
    }
}

/// Whether a seed is the address of a member. This is unknown for a host name.
fn is_member(seed: &str, members: &[MemberInfo]) -> bool {
    members.iter().any(|member| seed.parse() == Ok(member.address) || seed.parse() == Ok(member.address.ip()))
}

/// Where gossip last saw each server, by node ID.
#[derive(Default)]
struct GossipAddresses(HashMap<String, SocketAddr>);

impl GossipAddresses {
    /// Returns the addresses to join for the servers that are not among `members`.
    fn of_forgotten(&mut self, servers: &raft::Servers, members: &[MemberInfo]) -> Vec<String> {
        self.0.retain(|id, _| servers.by_id(id).is_some());
        let mut missing = Vec::new();
        for server in servers.iter() {
            let is_it = |member: &&MemberInfo| member.tag("id").is_some_and(|id| id.eq_ignore_ascii_case(&server.id));
            if let Some(member) = members.iter().find(is_it) {
                self.0.insert(server.id.clone(), member.address);
                continue;
            }
            // The configuration only has the port for RPC. Without a port, a join uses this server's own.
            let last = self.0.get(&server.id).filter(|last| last.ip() == server.address.ip());
            missing.push(last.map_or_else(|| server.address.ip().to_string(), SocketAddr::to_string));
        }
        missing
    }
}

#[cfg(test)]
mod tests {
    use agent_core::pool::MemberStatus;

    use super::*;

    #[test]
    fn only_forgotten_servers_are_joined_where_they_were_last_seen() {
        let server = |host: u8| {
            let (id, address) = (format!("id-{host}"), ([10, 0, 0, host], 8300).into());
            raft::Server { name: id.clone(), id, address, suffrage: raft::Suffrage::Voter }
        };
        let member = |host: u8, status| MemberInfo {
            name: format!("s{host}"),
            address: ([10, 0, 0, host], 9000).into(),
            status,
            tags: vec![("id".into(), format!("id-{host}"))],
            vsn: [1, 5, 2, 2, 5, 4],
        };
        let (servers, mut gossip) = (raft::Servers::new([1, 2, 3].map(server)), GossipAddresses::default());
        let members = [member(1, MemberStatus::Alive), member(2, MemberStatus::Failed)];
        assert_eq!(gossip.of_forgotten(&servers, &members), ["10.0.0.3"]);
        let mut missing = gossip.of_forgotten(&servers, &members[..1]);
        missing.sort();
        assert_eq!(missing, ["10.0.0.2:9000", "10.0.0.3"]);
    }
}

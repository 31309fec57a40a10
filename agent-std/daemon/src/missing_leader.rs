//! Says why a cluster has no leader: how many of its servers are here, and what to check.

use std::{fmt, sync::Arc, time::Duration};

use agent_config::Settings;
use agent_store::raft::{Raft, Suffrage};

use crate::members::Members;

/// Time between two log lines.
const INTERVAL: Duration = Duration::from_secs(10);

/// The servers of a datacenter, as gossip knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundServers {
    /// The number of servers that the cluster should have. 0 if it is unknown.
    pub expected: usize,
    /// The names of the servers that are alive.
    pub alive: Vec<String>,
    /// The names of the servers that have failed.
    pub failed: Vec<String>,
    /// The gossip port.
    pub port: u16,
}

impl fmt::Display for FoundServers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FoundServers { expected, alive, failed, port } = self;
        let (count, names) = (alive.len(), alive.join(", "));
        if count == 0 {
            write!(f, "no server is alive")?;
        } else if count < *expected {
            write!(f, "{count} of {expected} expected servers found: {names}")?;
        } else {
            write!(f, "{count} {} found: {names}", if count == 1 { "server" } else { "servers" })?;
        }
        if !failed.is_empty() {
            return write!(f, ". No answer: {}. Start them again, or check the network to them", failed.join(", "));
        }
        if count > 1 && count >= *expected {
            return write!(f, ". If they elect no leader soon, check that they reach each other at port 8300");
        }
        write!(f, ". Check retry_join on every server, and that they reach each other at port {port}, by TCP and UDP")
    }
}

/// Logs why there is no leader, every 10 seconds while there is none.
pub(super) async fn log(config: Arc<Settings>, raft: Raft, members: Members) {
    let mut was_missing = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let is_missing = raft.status().leader.is_none();
        // An election may be under way at the first look.
        if is_missing && was_missing {
            log::warn!(target: "agent.server", "No cluster leader: {}", found(&config, &raft, &members));
        }
        was_missing = is_missing;
    }
}

/// Returns the servers that this one sees.
pub(super) fn found(config: &Settings, raft: &Raft, members: &Members) -> FoundServers {
    let alive: Vec<String> = members.servers(&config.datacenter).into_iter().map(|member| member.name).collect();
    let known = raft.servers();
    let voters: Vec<_> = known.iter().filter(|server| server.suffrage == Suffrage::Voter).collect();
    let expected = if voters.is_empty() { usize::from(config.bootstrap_expect) } else { voters.len() };
    let failed = voters.iter().filter(|server| !alive.contains(&server.name)).map(|server| server.name.clone());
    FoundServers { expected, failed: failed.collect(), port: config.ports.serf_lan.unwrap_or(8301), alive }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_counts_servers_and_says_what_to_check() {
        let found = |expected, alive: &[&str], failed: &[&str]| {
            let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
            FoundServers { expected, alive: names(alive), failed: names(failed), port: 8301 }.to_string()
        };
        let hint = "Check retry_join on every server, and that they reach each other at port 8301, by TCP and UDP";
        assert_eq!(found(3, &["s1"], &[]), format!("1 of 3 expected servers found: s1. {hint}"));
        assert_eq!(found(0, &["s1"], &[]), format!("1 server found: s1. {hint}"));
        assert!(
            found(3, &["s1"], &["s2", "s3"]).starts_with("1 of 3 expected servers found: s1. No answer: s2, s3. Start")
        );
        assert!(found(3, &["s1", "s2", "s3"], &[]).contains("found: s1, s2, s3. If they elect no leader soon"));
        assert!(found(0, &[], &[]).starts_with("no server is alive. Check retry_join"));
    }
}

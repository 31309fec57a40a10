//! Finds the servers that `bootstrap_expect` waits for, and decides which of them begins the cluster.

use agent_config::{Settings, secret::Secret};
use agent_rpc::Pool;
use agent_store::raft::{self, Suffrage};
use tokio::time::Instant;

use super::raft_servers::{COMPARE_INTERVAL, cluster_of};
use crate::members::{Members, rpc_address};

/// The servers that `bootstrap_expect` waits for.
#[derive(Default)]
pub(super) struct ExpectedServers {
    /// The servers that were found last, sorted by node ID.
    seen: Vec<raft::Server>,
    since: Option<Instant>,
}

impl ExpectedServers {
    /// Returns the servers of the first configuration if this server is the one that begins the cluster. This happens
    /// once there are as many servers as expected and none of them belongs to a cluster.
    pub async fn first_configuration(
        &mut self,
        config: &Settings,
        own: &raft::Server,
        members: &Members,
        pool: &Pool,
    ) -> Option<Vec<raft::Server>> {
        let wanted = usize::from(config.bootstrap_expect);
        if wanted < 2 {
            return None;
        }
        let (mut found, mut others) = (Vec::new(), Vec::new());
        for member in members.servers(&config.datacenter) {
            let (Some(id), Some(address)) = (member.tag("id"), rpc_address(&member)) else { continue };
            if id != own.id {
                others.push((member.name.clone(), address));
            }
            if member.tag("expect").and_then(|expect| expect.parse().ok()) != Some(wanted) {
                continue;
            }
            let (id, name) = (id.to_owned(), member.name.clone());
            found.push(raft::Server { id, name, address, suffrage: Suffrage::Voter });
        }
        if !self.begins(own, found, wanted, Instant::now()) {
            return None;
        }
        // Also ask servers that have no `bootstrap_expect`. One of them may have begun a cluster by itself, with the
        // setting `bootstrap`.
        for (name, address) in others {
            // A server that belongs to no cluster has no tokens, so ours would be of no use.
            match cluster_of(pool, &config.datacenter, &Secret::default(), address).await {
                Some(theirs) if theirs.is_empty() => continue,
                Some(_) => log::info!("{name} belongs to a cluster already: waiting to be added by its leader"),
                None => log::warn!("{name} has not reported whether it belongs to a cluster: waiting for its answer"),
            }
            return None;
        }
        Some(self.seen.clone())
    }

    /// Whether `own` begins a cluster with `found`. Only one server may do so, because there must be only one first
    /// configuration, even if there are more servers than expected. It is the server with the lowest node ID, once no
    /// server has come or gone between two checks. Its first raft messages make the others members of the cluster.
    fn begins(&mut self, own: &raft::Server, mut found: Vec<raft::Server>, wanted: usize, now: Instant) -> bool {
        found.sort_by(|a, b| a.id.cmp(&b.id));
        let first = found.first().filter(|_| found.len() >= wanted);
        if self.seen != found || self.since.is_none() {
            if let Some(first) = first {
                log::info!(
                    "{} servers are here, {wanted} were expected: {} bootstraps a cluster, unless there is one",
                    found.len(),
                    first.name
                );
            }
            self.since = Some(now);
        }
        let begins = first.is_some_and(|first| first.id == own.id);
        self.seen = found;
        begins && self.since.is_some_and(|since| now.duration_since(since) >= COMPARE_INTERVAL / 2)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, atomic::Ordering};

    use agent_core::pool::MemberStatus;

    use tokio::{net::TcpListener, task::JoinSet};

    use super::*;

    fn server(number: u8) -> raft::Server {
        let address = ([10, 0, 0, number], 8300).into();
        raft::Server { id: format!("id-{number}"), name: format!("s{number}"), address, suffrage: Suffrage::Voter }
    }

    #[test]
    fn only_one_server_begins_if_there_are_more_than_expected() {
        let mut now = Instant::now();
        let mut all: Vec<_> = (1..=5).map(|_| ExpectedServers::default()).collect();
        // All these servers look at the same time and see each other, in any order. Returns those that begin a cluster,
        // and with how many servers.
        let mut look = |seen: &[u8]| -> Vec<(u8, usize)> {
            now += COMPARE_INTERVAL;
            let begins = |number: &u8| {
                let (expected, found) = (&mut all[usize::from(*number) - 1], seen.iter().map(|n| server(*n)));
                expected.begins(&server(*number), found.collect(), 3, now).then_some((*number, expected.seen.len()))
            };
            seen.iter().filter_map(begins).collect()
        };
        assert_eq!(look(&[5, 4]), []);
        assert_eq!(look(&[5, 4]), [], "three are expected");
        assert_eq!(look(&[5, 4, 3]), [], "seen once");
        assert_eq!(look(&[5, 4, 3, 1, 2]), [], "two more came");
        assert_eq!(look(&[2, 5, 4, 3, 1]), [(1, 5)]);
    }

    #[tokio::test]
    async fn no_cluster_begins_beside_an_existing_one() {
        let (mut tasks, mut servers) = (JoinSet::new(), Vec::new());
        let member = |id: &str, port: u16, expect: Option<&str>| {
            let port = port.to_string();
            let tags = [("role", "consul"), ("dc", "dc1"), ("id", id), ("port", port.as_str())];
            agent_base::member::MemberInfo {
                name: id.into(),
                address: ([127, 0, 0, 1], 8301).into(),
                tags: tags
                    .into_iter()
                    .chain(expect.map(|expect| ("expect", expect)))
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .collect(),
                status: MemberStatus::Alive,
                vsn: [1, 5, 2, 2, 5, 4],
            }
        };
        let mut all = vec![member("id-1", 8300, Some("2"))];
        for (id, expect) in [("id-2", Some("2")), ("id-3", None)] {
            let (mut server, consensus) = agent_server::fake_consensus::server();
            if expect.is_some() {
                // ACLs deny everything to requests without a token, and a new cluster has no tokens.
                server =
                    agent_server::fake_consensus::guarded_by(&server, Arc::new(agent_server::fake_consensus::Mine));
            }
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            all.push(member(id, listener.local_addr().unwrap().port(), expect));
            tasks.spawn(agent_server::listener::serve(
                listener,
                server,
                agent_config::RpcLimits::default(),
                <_>::default(),
            ));
            consensus.has_begun.store(false, Ordering::Relaxed);
            servers.push(consensus);
        }
        let raw = agent_config::load::Loaded::from_json(serde_json::json!({"node_name": "id-1"})).unwrap();
        let mut config = Settings::resolve(raw, true).unwrap();
        config.bootstrap_expect = 2;
        let (own, members, pool) = (server(1), Members::of(all), Pool::default());
        let mut expected = ExpectedServers::default();
        assert!(expected.first_configuration(&config, &own, &members, &pool).await.is_none(), "seen once");
        expected.since = expected.since.map(|since| since - COMPARE_INTERVAL);
        for (has_begun, first) in [(true, None), (false, Some(2))] {
            servers[1].has_begun.store(has_begun, Ordering::Relaxed);
            let found = expected.first_configuration(&config, &own, &members, &pool).await;
            assert_eq!(found.map(|servers| servers.len()), first);
        }
    }
}

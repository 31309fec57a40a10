//! The health of the servers, as the leader sees it, and the removal of dead servers. Consul calls this autopilot.

use std::{collections::HashMap, time::Duration};

use agent_base::{
    go_duration,
    member::MemberInfo,
    model::{AutopilotConfig, Empty, GoTime, Nanos, RaftStats, ServerHealth, ServerHealthReply},
    msgpack,
};
use agent_core::pool::MemberStatus;
use agent_rpc::RpcError;
use agent_store::raft::{self, Suffrage};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::server::Server;

/// Timeout for an answer, as in Consul. A server that does not answer in time is not healthy.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks every server in raft's configuration. `settled` says that gossip has had time to find all members. From then
/// on, a server that is not a member has failed.
pub(super) async fn look(server: &Server, members: &[MemberInfo], settled: bool) -> ServerHealthReply {
    let before = server.server_health();
    let (servers, _) = server.consensus().configuration();
    let (view, mut config) = (server.consensus().view(), server.store().state().autopilot());
    // Consul's leaders send a message every 50 ms, but ours are silent between heartbeats. So the threshold is
    // increased by the time between heartbeats.
    let Nanos(threshold) = &mut config.last_contact_threshold;
    *threshold = threshold.saturating_add(Nanos::from(server.consensus().heartbeat()).0);
    let mut answers = JoinSet::new();
    for raft_server in servers {
        let (pool, is_leader) = (server.pool().clone(), view.leader == Some(raft_server.address));
        answers.spawn(async move {
            let stats = match is_leader {
                true => None,
                false => Some(stats(&pool, &raft_server).await),
            };
            (raft_server, stats)
        });
    }
    let mut rows = Vec::new();
    while let Some(answer) = answers.join_next().await {
        let Ok((raft_server, stats)) = answer else { continue };
        let stats = stats.unwrap_or_else(|| {
            Some(RaftStats { last_contact: "0".into(), last_index: view.last_index, last_term: view.last_term })
        });
        let member = member_of(&raft_server, members);
        let is_leader = view.leader == Some(raft_server.address);
        let mut row = judge(raft_server, member, stats, is_leader, view.last_index, &config);
        if member.is_none() && settled {
            row.serf_status = FAILED;
        }
        let known = before.servers.iter().flatten().find(|known| known.id == row.id && known.healthy == row.healthy);
        row.stable_since = known.map_or_else(GoTime::now, |known| known.stable_since);
        rows.push(row);
    }
    rows.sort_by(|a, b| a.id.cmp(&b.id));
    summed(rows)
}

/// Finds a server among the members. One that has changed its name is also listed under its old name, as left.
pub(crate) fn member_of<'m>(server: &raft::Server, members: &'m [MemberInfo]) -> Option<&'m MemberInfo> {
    let same = members.iter().filter(|member| member.tag("id").unwrap_or_default().eq_ignore_ascii_case(&server.id));
    same.min_by_key(|member| match member.status {
        MemberStatus::Alive => 0,
        MemberStatus::Leaving | MemberStatus::Failed => 1,
        MemberStatus::Left => 2,
    })
}

async fn stats(pool: &agent_rpc::Pool, server: &raft::Server) -> Option<RaftStats> {
    let ask = async {
        let args = msgpack::to_vec(&Empty {})?;
        let reply = pool.call(server.address, "Status.RaftStats", &args).await?;
        Ok::<RaftStats, RpcError>(msgpack::from_slice(&reply)?)
    };
    timeout(ANSWER_TIMEOUT, ask).await.ok()?.ok()
}

/// Returns the row for one server. The caller sets the time of the last change.
fn judge(
    server: raft::Server,
    member: Option<&MemberInfo>,
    stats: Option<RaftStats>,
    leader: bool,
    leader_index: u64,
    config: &AutopilotConfig,
) -> ServerHealth {
    let serf_status = member.map_or(0, |member| match member.status {
        MemberStatus::Alive => 1,
        MemberStatus::Leaving => 2,
        MemberStatus::Left => 3,
        MemberStatus::Failed => 4,
    });
    let contact = stats.as_ref().and_then(|stats| match stats.last_contact.as_str() {
        "0" => Some(Nanos(0)),
        text => go_duration::parse_duration(text).ok(),
    });
    let (last_index, last_term) = stats.map_or((0, 0), |stats| (stats.last_index, stats.last_term));
    let healthy = serf_status == 1
        && contact.is_some_and(|contact| contact <= config.last_contact_threshold)
        && last_index.saturating_add(config.max_trailing_logs) >= leader_index;
    let build = member.map_or("", |member| member.tag("build").unwrap_or_default());
    ServerHealth {
        id: server.id,
        name: server.name,
        address: server.address.to_string(),
        serf_status,
        version: build.split(':').next().unwrap_or_default().to_owned(),
        leader,
        last_contact: contact.unwrap_or(Nanos(-1)),
        last_term,
        last_index,
        healthy,
        voter: server.suffrage == Suffrage::Voter,
        stable_since: GoTime::default(),
    }
}

fn summed(rows: Vec<ServerHealth>) -> ServerHealthReply {
    let voters = rows.iter().filter(|row| row.voter).count() as i64;
    let healthy = rows.iter().filter(|row| row.voter && row.healthy).count() as i64;
    let quorum = voters / 2 + 1;
    ServerHealthReply {
        healthy: !rows.is_empty() && rows.iter().all(|row| row.healthy),
        failure_tolerance: (healthy - quorum).max(0),
        servers: Some(rows),
    }
}

/// Serf's status of a failed member.
const FAILED: i64 = 4;

/// Returns the failed servers that must be removed. As in Consul, voters are removed only if so few have failed that
/// the others can continue without them. So a cluster of three servers keeps a failed one until a new server can take
/// its place, see [`succession`].
pub(super) fn dead(health: &ServerHealthReply, config: &AutopilotConfig) -> Vec<String> {
    let rows = health.servers.as_deref().unwrap_or_default();
    let failed = |voter| rows.iter().filter(move |row| row.serf_status == FAILED && row.voter == voter);
    let (voters, dead) = (rows.iter().filter(|row| row.voter).count(), failed(true).count());
    let few = dead < voters / 2 && (voters - dead) as u64 >= config.min_quorum;
    let gone = failed(false).chain(failed(true).filter(|_| few));
    if config.cleanup_dead_servers { gone.map(|row| row.id.clone()).collect() } else { Vec::new() }
}

/// Returns failed voters, each with a non-voter that takes its place and has been healthy for long enough. They must be
/// replaced in a single step. Otherwise, there would be more voters than before for a moment, and the failed ones would
/// still be among them.
pub fn succession(health: &ServerHealthReply, stable: &[String], config: &AutopilotConfig) -> Vec<(String, String)> {
    let rows = || health.servers.iter().flatten().filter(|_| config.cleanup_dead_servers);
    let failed = rows().filter(|row| row.voter && row.serf_status == FAILED);
    let ready = rows().filter(|row| !row.voter && stable.contains(&row.id));
    failed.zip(ready).map(|(failed, ready)| (failed.id.clone(), ready.id.clone())).collect()
}

/// Since when servers have been healthy. The times are from a monotonic clock. They are forgotten when the leadership
/// ends.
#[derive(Debug, Default)]
pub struct Stability {
    since: HashMap<String, Instant>,
}

impl Stability {
    /// Updates the times after a health check. Returns the IDs of servers that have been healthy for `span`.
    pub fn update(&mut self, health: &ServerHealthReply, now: Instant, span: Duration) -> Vec<String> {
        let healthy = || health.servers.iter().flatten().filter(|row| row.healthy).map(|row| &row.id);
        self.since.retain(|id, _| healthy().any(|healthy| healthy == id));
        for id in healthy() {
            self.since.entry(id.clone()).or_insert(now);
        }
        let stable = self.since.iter().filter(|(_, since)| now.duration_since(**since) >= span);
        stable.map(|(id, _)| id.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(id: &str, serf_status: i64, healthy: bool) -> ServerHealth {
        ServerHealth { id: id.into(), serf_status, healthy, voter: true, ..ServerHealth::default() }
    }

    fn server(contact: &str, index: u64, status: MemberStatus) -> ServerHealth {
        judged(contact, index, status, &AutopilotConfig::default())
    }

    fn judged(contact: &str, index: u64, status: MemberStatus, config: &AutopilotConfig) -> ServerHealth {
        let address = ([127, 0, 0, 1], 8300).into();
        let raft = raft::Server { id: "a".into(), name: "s".into(), address, suffrage: Suffrage::Voter };
        let tags = vec![("id".to_owned(), "A".to_owned()), ("build".to_owned(), "1.8.7:x".to_owned())];
        let member = MemberInfo { name: "s".into(), address, status, tags, vsn: [0; 6] };
        let stats = RaftStats { last_contact: contact.into(), last_index: index, last_term: 2 };
        judge(raft, Some(&member), Some(stats), false, 1000, config)
    }

    #[test]
    fn a_server_is_healthy_while_it_is_alive_in_contact_and_not_behind() {
        let good = server("5ms", 900, MemberStatus::Alive);
        assert!(good.healthy && good.version == "1.8.7", "{good:?}");
        assert!(server("0", 750, MemberStatus::Alive).healthy);
        for bad in [
            server("201ms", 900, MemberStatus::Alive),
            server("never", 900, MemberStatus::Alive),
            server("5ms", 749, MemberStatus::Alive),
            server("5ms", 900, MemberStatus::Failed),
        ] {
            assert!(!bad.healthy, "{bad:?}");
        }
        let unlimited = AutopilotConfig { max_trailing_logs: u64::MAX, ..AutopilotConfig::default() };
        assert!(judged("0", 1, MemberStatus::Alive, &unlimited).healthy);
    }

    #[test]
    fn the_failure_tolerance_counts_expendable_voters() {
        let three = |healthy: [bool; 3]| summed(healthy.iter().map(|&healthy| row("a", 1, healthy)).collect());
        let of = |reply: ServerHealthReply| (reply.healthy, reply.failure_tolerance);
        assert_eq!(of(three([true; 3])), (true, 1));
        assert_eq!(of(three([true, true, false])), (false, 0));
        assert_eq!(of(summed(vec![row("a", 1, true)])), (true, 0));
        assert_eq!(of(summed(Vec::new())), (false, 0));
    }

    #[test]
    fn a_server_is_stable_after_it_was_healthy_for_long_enough() {
        let mut stability = Stability::default();
        let (begin, span) = (Instant::now(), Duration::from_secs(10));
        let mut at = |seconds, healthy| {
            let rows = vec![row("a", 1, true), row("b", 1, healthy)];
            let mut stable = stability.update(&summed(rows), begin + Duration::from_secs(seconds), span);
            stable.sort();
            stable.join(" ")
        };
        assert_eq!(at(0, true), "");
        assert_eq!(at(9, false), "");
        assert_eq!(at(11, true), "a");
        assert_eq!(at(20, true), "a");
        assert_eq!(at(21, true), "a b");
    }

    #[test]
    fn failed_voters_are_replaced_by_stable_non_voters() {
        let voters = [row("a", 1, true), row("b", 4, false), row("c", 4, false)];
        let others = [row("d", 1, true), row("e", 1, true)].map(|row| ServerHealth { voter: false, ..row });
        let health = ServerHealthReply { servers: Some([&voters[..], &others].concat()), ..<_>::default() };
        let of = |stable: &[&str], cleanup_dead_servers| {
            let stable: Vec<String> = stable.iter().map(|id| (*id).to_owned()).collect();
            let config = AutopilotConfig { cleanup_dead_servers, ..AutopilotConfig::default() };
            succession(&health, &stable, &config).into_iter().map(|(gone, comes)| gone + &comes).collect::<Vec<_>>()
        };
        assert_eq!(of(&["a", "d", "e"], true), ["bd", "ce"]);
        assert_eq!(of(&["a", "e"], true), ["be"]);
        assert!(of(&["a"], true).is_empty() && of(&["d"], false).is_empty());
    }

    #[test]
    fn dead_servers_are_removed_if_enough_others_are_left() {
        let config = AutopilotConfig::default();
        let of = |dead_count: usize, alive: usize, config: &AutopilotConfig| {
            let rows = (0..dead_count + alive).map(|n| row(&n.to_string(), if n < dead_count { 4 } else { 1 }, true));
            dead(&ServerHealthReply { servers: Some(rows.collect()), ..ServerHealthReply::default() }, config).len()
        };
        assert_eq!((of(1, 2, &config), of(1, 3, &config), of(2, 3, &config), of(0, 3, &config)), (0, 1, 0, 0));
        assert_eq!(of(1, 3, &AutopilotConfig { min_quorum: 4, ..config.clone() }), 0);
        assert_eq!(of(1, 3, &AutopilotConfig { cleanup_dead_servers: false, ..config }), 0);
    }
}

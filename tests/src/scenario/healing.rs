//! A cluster that nobody attends heals when a fault has ended.

use std::time::Duration;

use serde_json::json;

use super::steps::wait_for_rows;
use crate::{
    Result,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT, Status},
    http::{Client, list, text},
    wait::{self, check},
};

/// A server and a client are cut off for longer than `reconnect_timeout`. Afterwards all are members again, and the
/// catalog knows whether the client lives.
pub fn a_long_partition_ends() -> Result<()> {
    let settings = json!({
        "reconnect_timeout": "2s",
        "gossip_lan": { "probe_interval": "300ms", "probe_timeout": "150ms", "suspicion_mult": 2 },
    });
    let cluster = Cluster::plain().servers(3).clients(1).cuttable().settings(settings).start()?;
    let agents: Vec<&Agent> = cluster.agents().collect();
    let all_alive = || agents.iter().try_for_each(|agent| cluster.sees(&agent.name, Status::Alive));
    wait::until("all members", SETTLE_TIMEOUT, all_alive)?;
    cluster.cut(&[3, 4]);
    wait::until("both parts to forget the other", SETTLE_TIMEOUT, || {
        agents.iter().try_for_each(|agent| {
            let members = agent.http.get("/v1/agent/members")?;
            let names: Vec<&str> = list(&members).iter().map(|member| text(member, "Name")).collect();
            let others = if agent.host <= 2 { &agents[2..] } else { &agents[..2] };
            // A server that autopilot has removed stays in the list as one that has left.
            let has_left = |other: &Agent| agent.sees(&other.name, Status::Left).is_ok();
            let is_gone = |other: &Agent| !names.contains(&other.name.as_str()) || has_left(other);
            check(others.iter().copied().all(is_gone), || format!("{} knows {names:?}", agent.name))
        })
    })?;
    cluster.heal();
    wait::until("all members again", SETTLE_TIMEOUT, all_alive)?;
    cluster.node(&cluster.clients[0].name).wait_for_check("serfHealth", "passing")?;
    wait_for_rows(cluster.server(), "/v1/status/peers", 3)
}

/// The leader is killed and started again behind a proxy, whose port never refuses a connection. The others do not wait
/// for an election timeout.
pub fn a_restarted_leader_is_replaced() -> Result<()> {
    let slow_elections = json!({ "performance": { "raft_multiplier": 10 } });
    let mut cluster = Cluster::plain().servers(3).cuttable().settings(slow_elections).start()?;
    cluster.request("PUT", "/v1/kv/a", "1")?;
    let leader = cluster.leader()?;
    cluster.servers[leader].kill()?;
    cluster.servers[leader].restart()?;
    let follower = &cluster.servers[(leader + 1) % 3];
    wait::until("a write", SETTLE_TIMEOUT, || follower.http.put("/v1/kv/a", "2"))?;
    let has_noticed = |server: &Agent| server.log().contains("the leader's process has ended");
    check(cluster.agents().any(has_noticed), || follower.log())
}

/// A leader is cut off. While it still believes that it leads, it does not answer a read with `max_stale` itself.
pub fn a_cut_off_leader_obeys_max_stale() -> Result<()> {
    let slow_elections = json!({ "performance": { "raft_multiplier": 5 } });
    let cluster = Cluster::plain().servers(3).cuttable().settings(slow_elections).start()?;
    cluster.request("PUT", "/v1/kv/a", "1")?;
    let leader = &cluster.servers[cluster.leader()?];
    let age = || -> Result<(u64, bool)> {
        let answer = leader.http.send("GET", "/v1/kv/a?stale", "", "")?;
        let header = |name: &str| answer.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        Ok((header("X-Consul-LastContact").parse()?, header("X-Consul-KnownLeader") == "true"))
    };
    wait::until("an age of 0", SETTLE_TIMEOUT, || check(age()? == (0, true), String::new))?;
    leader.http.get("/v1/kv/a?max_stale=1ms")?;
    cluster.proxy().part(&[leader.host]);
    wait::until("the age of a leader", SETTLE_TIMEOUT, || {
        let (millis, leads) = age()?;
        check(leads && millis > 1000, || format!("{millis} ms, and it leads: {leads}"))
    })?;
    let impatient = Client::with_limit(leader.http.address(), Duration::from_secs(1));
    let answer = impatient.get("/v1/kv/a?max_stale=1s");
    check(answer.is_err(), || format!("it has answered {answer:?}"))
}

/// The leader's clock is a year ahead during one write. The next write has the right time.
pub fn a_wrong_clock_leaves_no_wrong_times() -> Result<()> {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let server = Cluster::plain().clocks().start_server()?;
    let written = |ahead: i64| -> Result<String> {
        server.set_clock(ahead)?;
        let path = format!("/v1/kv/at/{ahead}");
        server.http.put(&path, "1")?;
        Ok(text(&server.http.get(&path)?[0], "ModifyTime").to_owned())
    };
    let (wrong, right) = (written(YEAR_MS)?, written(0)?);
    check(!right.is_empty() && right < wrong, || format!("{right} after {wrong}"))
}

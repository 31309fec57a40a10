//! A cluster that nobody attends heals when a fault has ended.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    Result,
    clock::Clock,
    cluster::{Agent, Own, Role, SETTLE_TIMEOUT, Status},
    http::{list, text},
    ports::Network,
    proxy::Proxy,
    subject::Program::Lictor,
    wait::{self, check},
};

/// A server and a client are cut off for longer than `reconnect_timeout`. Afterwards all are members again, and the
/// catalog knows whether the client lives.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn a_long_partition_ends() -> Result<()> {
    let settings = json!({
        "reconnect_timeout": "2s",
        "gossip_lan": { "probe_interval": "300ms", "probe_timeout": "150ms", "suspicion_mult": 2 },
    });
    let (agents, proxy) = behind_proxy(4, &settings)?;
    let (first, client) = (&agents[0], &agents[3]);
    let all_alive = || agents.iter().try_for_each(|agent| first.sees(&agent.name, Status::Alive));
    wait::until("all members", SETTLE_TIMEOUT, all_alive)?;
    proxy.part_gossip_too(&[3, 4]);
    wait::until("both parts to forget the other", SETTLE_TIMEOUT, || {
        agents.iter().try_for_each(|agent| {
            let members = agent.http.get("/v1/agent/members")?;
            let names: Vec<&str> = list(&members).iter().map(|member| text(member, "Name")).collect();
            let others = if agent.host <= 2 { &agents[2..] } else { &agents[..2] };
            // A server that autopilot has removed stays in the list as one that has left.
            let has_left = |other: &Agent| agent.sees(&other.name, Status::Left).is_ok();
            let is_gone = |other: &Agent| !names.contains(&other.name.as_str()) || has_left(other);
            check(others.iter().all(is_gone), || format!("{} knows {names:?}", agent.name))
        })
    })?;
    proxy.heal();
    wait::until("all members again", SETTLE_TIMEOUT, all_alive)?;
    wait::until("the client's check", SETTLE_TIMEOUT, || first.shows_check(&client.name, "serfHealth", "passing"))?;
    wait::until("all servers", SETTLE_TIMEOUT, || {
        let peers = first.http.get("/v1/status/peers")?;
        check(list(&peers).len() == 3, || peers.to_string())
    })
}

/// The leader is killed and started again behind a proxy, whose port never refuses a connection. The others do not wait
/// for an election timeout.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn a_restarted_leader_is_replaced() -> Result<()> {
    let (mut servers, _proxy) = behind_proxy(3, &json!({ "performance": { "raft_multiplier": 10 } }))?;
    servers[0].http.put("/v1/kv/a", "1")?;
    let leader = leader(&servers)?;
    servers[leader].kill()?;
    servers[leader].restart()?;
    let follower = &servers[(leader + 1) % 3];
    wait::until("a write", SETTLE_TIMEOUT, || follower.http.put("/v1/kv/a", "2"))?;
    let has_noticed = |server: &Agent| server.log().contains("the leader's process has ended");
    check(servers.iter().any(has_noticed), || follower.log())
}

/// A leader is cut off. While it still believes that it leads, it does not answer a read with `max_stale` itself.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn a_cut_off_leader_obeys_max_stale() -> Result<()> {
    let (servers, proxy) = behind_proxy(3, &json!({ "performance": { "raft_multiplier": 5 } }))?;
    servers[0].http.put("/v1/kv/a", "1")?;
    let leader = &servers[leader(&servers)?];
    let age = || -> Result<(u64, bool)> {
        let answer = leader.http.send("GET", "/v1/kv/a?stale", "", "")?;
        let header = |name: &str| answer.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        Ok((header("X-Consul-LastContact").parse()?, header("X-Consul-KnownLeader") == "true"))
    };
    wait::until("an age of 0", SETTLE_TIMEOUT, || check(age()? == (0, true), String::new))?;
    leader.http.get("/v1/kv/a?max_stale=1ms")?;
    proxy.part(&[leader.host]);
    wait::until("the age of a leader", SETTLE_TIMEOUT, || {
        let (millis, leads) = age()?;
        check(leads && millis > 1000, || format!("{millis} ms, and it leads: {leads}"))
    })?;
    let impatient = crate::http::Client::with_limit(leader.http.address(), Duration::from_secs(1));
    let answer = impatient.get("/v1/kv/a?max_stale=1s");
    check(answer.is_err(), || format!("it has answered {answer:?}"))
}

/// The leader's clock is a year ahead during one write. The next write has the right time.
///
/// # Errors
///
/// When it has not.
pub fn a_wrong_clock_leaves_no_wrong_times() -> Result<()> {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let own = Own { clock: Some(Clock::new()?), ..Own::default() };
    let mut server = Agent::start_by(own, Network::free()?, 1, Lictor, Role::Server(1), &json!({}))?;
    server.ready()?;
    let written = |ahead: i64| -> Result<String> {
        server.set_clock(ahead)?;
        let path = format!("/v1/kv/at/{ahead}");
        server.http.put(&path, "1")?;
        Ok(text(&server.http.get(&path)?[0], "ModifyTime").to_owned())
    };
    let (wrong, right) = (written(YEAR_MS)?, written(0)?);
    check(!right.is_empty() && right < wrong, || format!("{right} after {wrong}"))
}

/// Starts three servers, and clients as the further hosts, in a network that can be cut.
fn behind_proxy(hosts: u8, more: &Value) -> Result<(Vec<Agent>, Proxy)> {
    let network = Network::free()?;
    let (proxy, ports) = (Proxy::new(network), network.ports);
    (1..=hosts).try_for_each(|host| proxy.add(host))?;
    let mut agents = Vec::new();
    for host in 1..=hosts {
        let mut settings = more.clone();
        settings["advertise_addr"] = proxy.address(host).to_string().into();
        settings["retry_join"] = (1..=3).map(|server| proxy.address(server).to_string()).collect();
        settings["ports"] = json!({
            "http": ports.http, "dns": ports.dns, "server": ports.server, "serf_lan": ports.serf_lan, "serf_wan": -1,
        });
        let role = if host <= 3 { Role::Server(3) } else { Role::Client(3) };
        agents.push(Agent::start(network, host, Lictor, role, &settings)?);
    }
    agents.iter_mut().try_for_each(Agent::ready)?;
    Ok((agents, proxy))
}

/// Returns the position of the server that says that it leads.
fn leader(servers: &[Agent]) -> Result<usize> {
    let leads =
        |server: &Agent| server.http.get("/v1/agent/self").is_ok_and(|own| own["Stats"]["consul"]["leader"] == "true");
    wait::until("a leader", SETTLE_TIMEOUT, || Ok(servers.iter().position(leads).ok_or("no server leads")?))
}

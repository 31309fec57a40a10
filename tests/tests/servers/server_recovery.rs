//! A cluster recovers after it has lost its quorum for ever, and heals by itself when a fault has ended.

use std::{fs, time::Duration};

use agent_tests::{
    Result,
    cli::has,
    cluster::{Agent, Cluster, Role, SETTLE_TIMEOUT, Status},
    http::{Client, list, text},
    scenario::steps::{answers, kill_and_start, voters, wait_for_answer, wait_for_rows},
    subject::Program,
    wait,
};
use serde_json::json;

/// Number of keys that are written before the loss.
const KEYS: usize = 60;
const RAFT: &str = "/v1/operator/raft/configuration";

/// How the operator recovers the server that is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// `operator raft recover`
    Command,
    /// `raft/peers.json` with objects.
    Objects,
    /// `raft/peers.json` with addresses.
    Addresses,
}

/// Two of three servers are lost for ever. The third one has all its data and accepts writes, and a new server
/// joins it.
fn one_of_three_is_left(way: Way) -> Result<()> {
    // The state is in a snapshot and in the log that follows it.
    let settings = json!({ "raft_snapshot_threshold": 40, "raft_trailing_logs": 10 });
    let mut cluster = Cluster::plain().servers(3).settings(settings).start()?;
    for n in 0..KEYS {
        cluster.request("PUT", &format!("/v1/kv/kept/{n}?flags={n}"), "x")?;
    }
    let mut survivor = cluster.servers.remove((cluster.leader()? + 1) % 3);
    wait::until("everything at the survivor", SETTLE_TIMEOUT, || holds(&survivor, "stale"))?;
    cluster.servers.iter_mut().try_for_each(Agent::kill)?;
    // The server answers neither reads nor writes any more.
    let answer = survivor.http.ask("/v1/kv/kept/1?consistent");
    wait::check(answer.is_err() || answer.is_ok_and(|answer| answer.status == 500), || "a quorum of one".into())?;

    let id = fs::read_to_string(survivor.data("node-id"))?;
    let address = survivor.rpc().to_string();
    has(&recover(&survivor, &["-dry-run"])?, "is in use by another process")?;
    survivor.kill()?;
    has(&fs::read_to_string(survivor.data("raft/peers.info"))?, "operator raft recover")?;
    let before = files(&survivor)?;
    let plan = recover(&survivor, &["-dry-run"])?;
    [&format!("{KEYS} keys"), "Voters after", "Nothing was changed"].iter().try_for_each(|part| has(&plan, part))?;
    cluster.servers.iter().try_for_each(|lost| has(&plan, &lost.name))?;
    wait::check(files(&survivor)? == before, || "the dry run changed files".into())?;

    let peers = survivor.data("raft/peers.json");
    match way {
        Way::Command => has(&recover(&survivor, &[])?, "Done")?,
        Way::Objects => fs::write(&peers, json!([{ "id": id.trim(), "address": address }]).to_string())?,
        Way::Addresses => fs::write(&peers, json!([address]).to_string())?,
    }
    survivor.restart()?;
    survivor.ready()?;
    wait::check(!peers.exists(), || "peers.json is still there".into())?;
    holds(&survivor, "consistent")?;
    answers(&survivor, RAFT, |raft| matches!(list(&raft["Servers"]), [only] if text(only, "Address") == address))?;
    survivor.http.put("/v1/kv/after", "x")?;

    // A new server takes the place of a lost one.
    let join = json!({ "retry_join": [survivor.address()] });
    let mut fresh = cluster.start_agent(Program::Lictor, Role::Server(3), &join)?;
    let servers = wait::until("the new server in the configuration", SETTLE_TIMEOUT, || {
        let now = survivor.http.get(RAFT)?;
        wait::check(list(&now["Servers"]).len() == 2, || now.to_string()).map(|()| now)
    })?;
    // It must be healthy for 10 s before it gets a vote.
    wait::check(voters(&servers) == 1, || servers.to_string())?;
    fresh.ready()?;
    wait::until("everything at the new server", SETTLE_TIMEOUT, || holds(&fresh, "stale"))?;
    wait_for_answer(&survivor, RAFT, |raft| voters(raft) == 2)?;
    // The recovered state survives a restart.
    kill_and_start(&mut survivor)?;
    holds(&survivor, "consistent")
}

#[test]
fn one_of_three_goes_on_by_command() {
    one_of_three_is_left(Way::Command).unwrap();
}

#[test]
fn one_of_three_goes_on_with_peers_json() {
    one_of_three_is_left(Way::Objects).unwrap();
}

#[test]
fn one_of_three_goes_on_with_peers_json_of_addresses() {
    one_of_three_is_left(Way::Addresses).unwrap();
}

/// An invalid file stops the start and changes nothing. The message names the file.
#[test]
fn a_bad_peers_json_stops_the_start() -> Result<()> {
    let mut server = Cluster::plain().start_server()?;
    server.http.put("/v1/kv/kept/0", "x")?;
    let peers = server.data("raft/peers.json");
    for (content, what) in [
        ("{", "peers.json: "),
        ("[]", "it names no server"),
        (r#"["127.9.9.9:1"]"#, "knows none at 127.9.9.9:1"),
        (r#"[{"id": "00000000-0000-4000-8000-000000000009", "address": "127.9.9.9:1"}]"#, "does not have this server"),
    ] {
        server.kill()?;
        fs::write(&peers, content)?;
        server.restart()?;
        server.ended()?;
        has(&server.log(), what)?;
        wait::check(peers.exists(), || format!("{content}: the file is gone"))?;
    }
    fs::remove_file(&peers)?;
    // If the server started with an empty state beside the log of a real Consul server, all data would seem to be
    // lost.
    let (own, aside, foreign) = (server.data("raft"), server.data("aside"), server.data("raft/raft.db"));
    fs::rename(&own, &aside)?;
    fs::create_dir(&own)?;
    fs::write(&foreign, "")?;
    server.restart()?;
    server.ended()?;
    has(&server.log(), "raft.db is a Consul server's")?;
    fs::remove_dir_all(&own)?;
    fs::rename(&aside, &own)?;
    server.restart()?;
    server.ready()?;
    server.http.get("/v1/kv/kept/0?consistent").map(drop)
}

fn holds(server: &Agent, mode: &str) -> Result<()> {
    let rows = server.http.get(&format!("/v1/kv/kept/?recurse&{mode}"))?;
    let mut flags: Vec<u64> = list(&rows).iter().filter_map(|row| row["Flags"].as_u64()).collect();
    flags.sort_unstable();
    wait::check(flags == (0..KEYS as u64).collect::<Vec<_>>(), || format!("{} has {flags:?}", server.name))
}

/// Both outputs of `operator raft recover` on a server's data.
fn recover(server: &Agent, flags: &[&str]) -> Result<String> {
    let data = format!("-data-dir={}", server.data("").display());
    Ok(server.cli().outcome(&[&["operator", "raft", "recover", &data], flags].concat())?.text())
}

/// All files in its raft directory.
fn files(server: &Agent) -> Result<Vec<(String, Vec<u8>)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(server.data("raft"))? {
        let entry = entry?;
        files.push((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?));
    }
    files.sort();
    Ok(files)
}

/// A server and a client are cut off for longer than `reconnect_timeout`. Afterwards all are members again, and the
/// catalog knows whether the client lives.
#[test]
fn a_long_partition_ends() -> Result<()> {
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
            wait::check(others.iter().copied().all(is_gone), || format!("{} knows {names:?}", agent.name))
        })
    })?;
    cluster.heal();
    wait::until("all members again", SETTLE_TIMEOUT, all_alive)?;
    cluster.node(&cluster.clients[0].name).wait_for_check("serfHealth", "passing")?;
    wait_for_rows(cluster.server(), "/v1/status/peers", 3)
}

/// The leader is killed and started again behind a proxy, whose port never refuses a connection. The others do not wait
/// for an election timeout.
#[test]
fn a_restarted_leader_is_replaced() -> Result<()> {
    let slow_elections = json!({ "performance": { "raft_multiplier": 10 } });
    let mut cluster = Cluster::plain().servers(3).cuttable().settings(slow_elections).start()?;
    cluster.request("PUT", "/v1/kv/a", "1")?;
    let leader = cluster.leader()?;
    cluster.servers[leader].kill()?;
    cluster.servers[leader].restart()?;
    let follower = &cluster.servers[(leader + 1) % 3];
    wait::until("a write", SETTLE_TIMEOUT, || follower.http.put("/v1/kv/a", "2"))?;
    let has_noticed = |server: &Agent| server.log().contains("the leader's process has ended");
    wait::check(cluster.agents().any(has_noticed), || follower.log())
}

/// A leader is cut off. While it still believes that it leads, it does not answer a read with `max_stale` itself.
#[test]
fn a_cut_off_leader_obeys_max_stale() -> Result<()> {
    let slow_elections = json!({ "performance": { "raft_multiplier": 5 } });
    let cluster = Cluster::plain().servers(3).cuttable().settings(slow_elections).start()?;
    cluster.request("PUT", "/v1/kv/a", "1")?;
    let leader = &cluster.servers[cluster.leader()?];
    let age = || -> Result<(u64, bool)> {
        let answer = leader.http.send("GET", "/v1/kv/a?stale", "", "")?;
        let header = |name: &str| answer.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        Ok((header("X-Consul-LastContact").parse()?, header("X-Consul-KnownLeader") == "true"))
    };
    wait::until("an age of 0", SETTLE_TIMEOUT, || wait::check(age()? == (0, true), String::new))?;
    leader.http.get("/v1/kv/a?max_stale=1ms")?;
    cluster.proxy().part(&[leader.host]);
    wait::until("the age of a leader", SETTLE_TIMEOUT, || {
        let (millis, leads) = age()?;
        wait::check(leads && millis > 1000, || format!("{millis} ms, and it leads: {leads}"))
    })?;
    let impatient = Client::with_limit(leader.http.address(), Duration::from_secs(1));
    let answer = impatient.get("/v1/kv/a?max_stale=1s");
    wait::check(answer.is_err(), || format!("it has answered {answer:?}"))
}

/// The leader's clock is a year ahead during one write. The next write has the right time.
#[test]
fn a_wrong_clock_leaves_no_wrong_times() -> Result<()> {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let server = Cluster::plain().clocks().start_server()?;
    let written = |ahead: i64| -> Result<String> {
        server.set_clock(ahead)?;
        let path = format!("/v1/kv/at/{ahead}");
        server.http.put(&path, "1")?;
        Ok(text(&server.http.get(&path)?[0], "ModifyTime").to_owned())
    };
    let (wrong, right) = (written(YEAR_MS)?, written(0)?);
    wait::check(!right.is_empty() && right < wrong, || format!("{right} after {wrong}"))
}

//! Tests planned changes of servers, failures, and mistakes of operators.

use std::{net::TcpStream, time::Duration};

use agent_tests::{
    Result,
    cli::{has, is_refused},
    cluster::{Agent, Cluster, Role, SETTLE_TIMEOUT, START_TIMEOUT, Status},
    http::{list, text},
    scenario::{
        mesh_authority,
        steps::{answers, confirms_leave, wait_for_answer, wait_for_rows},
    },
    subject::Program,
    wait, watch_time,
};
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use serde_json::{Value, json};

/// Makes elections slow. If there is a new leader before an election can be over, it got the leadership from the old
/// one.
const MULTIPLIER: u64 = 8;
/// Shorter than the shortest election timeout with that multiplier.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(7);

/// A leader that is told to stop transfers the leadership first. The next leader announces itself to a real client.
#[test]
fn a_leader_that_stops_hands_over() -> Result<()> {
    let settings = json!({"performance": {"raft_multiplier": MULTIPLIER}});
    let mut cluster = Cluster::plain().servers(3).client(Program::Consul).server_settings(settings).start()?;
    let client = &cluster.clients[0];
    cluster.servers.iter().try_for_each(|server| server.node(&client.name).wait_for_status(Status::Alive))?;
    let mut stopping = cluster.servers.remove(cluster.leader()?);
    let address = stopping.rpc().to_string();
    stopping.terminate()?;
    let is_another = |leader: &Value| leader.as_str().is_some_and(|leader| !leader.is_empty() && leader != address);
    wait::until("the next leader", HANDOVER_TIMEOUT, || {
        cluster.servers.iter().try_for_each(|server| answers(server, "/v1/status/leader", is_another))
    })?;
    client.wait_for_log(&format!("New leader elected: payload={}", cluster.servers[cluster.leader()?].name))?;
    cluster.request("PUT", "/v1/kv/after", "x").map(drop)
}

/// A leader finishes its leave in time although its only peer has just failed, which the WAN pool does not know yet.
#[test]
#[ignore = "long"]
fn a_server_leaves_in_time_after_its_only_peer_has_failed() -> Result<()> {
    let mut cluster = Cluster::plain().servers(2).settings(json!({"leave_on_terminate": true})).start()?;
    // A leader has all the waits of a follower, and also tries to hand its leadership over.
    let mut leaving = cluster.servers.remove(cluster.leader()?);
    let failing = &mut cluster.servers[0];
    wait_for_rows(&leaving, "/v1/agent/members?wan=1", 2)?;
    failing.kill()?;
    leaving.node(&failing.name).wait_for_status(Status::Failed)?;
    let status = leaving.terminate()?;
    wait::check(status.success(), || format!("the leave ended with {status}"))
}

/// If one of three servers has failed and another one leaves, the latter warns, and its advice brings a leader back.
#[test]
#[ignore = "long"]
fn a_leave_that_costs_the_majority_names_the_remedy() -> Result<()> {
    let mut cluster = Cluster::plain().servers(3).encrypted().start()?;
    let survivor = cluster.servers.remove(cluster.leader()?);
    let [failing, leaving] = &mut cluster.servers[..] else { unreachable!("two servers are left") };
    failing.kill()?;
    leaving.cli().run("leave")?;
    leaving.ended()?;
    has(&leaving.log(), "start those that have failed")?;
    failing.restart()?;
    wait::until("a write", START_TIMEOUT, || survivor.http.put("/v1/kv/after", "x").map(drop))
}

/// A server confirms its leave although no member gossips it back. The command `leave` fails if a signal then ends the
/// agent before it has left.
#[test]
fn an_interrupted_leave_is_reported_as_failed() -> Result<()> {
    let mut cluster = Cluster::plain().servers(2).start()?;
    let [failing, leaving] = &mut cluster.servers[..] else { unreachable!("there are two servers") };
    // Without its peer, the server waits for its removal as long as it may, so the signal has time to arrive.
    failing.kill()?;
    let process = Pid::from_raw(leaving.id().try_into()?).ok_or("no process")?;
    let rpc = leaving.rpc();
    wait::check(!confirms_leave(rpc)?, || "it confirms a leave that has not begun".to_owned())?;
    let answer = std::thread::scope(|scope| -> Result<_> {
        let command = scope.spawn(|| leaving.cli().run("leave"));
        wait::until("the start of the leave", SETTLE_TIMEOUT, || {
            wait::check(confirms_leave(rpc)?, || "it does not confirm its leave".to_owned())
        })?;
        kill_process(process, Signal::TERM)?;
        Ok(command.join().map_err(|_| "the command's thread has panicked")?)
    })?;
    is_refused(answer, "a signal has interrupted the leave")?;
    let status = leaving.ended()?;
    wait::check(status.code() == Some(1), || format!("the agent ended with {status}"))
}

/// Servers of different clusters log each other's names when they meet, and every cluster stays as it is.
#[test]
fn servers_of_different_clusters_are_named() -> Result<()> {
    let mut cluster = Cluster::plain().servers(3).start()?;
    // These two form their own clusters. If they started earlier, the three servers would have no cluster yet and
    // would be added to one of them.
    let leader = cluster.leader()?;
    for _ in 0..2 {
        cluster.servers.push(cluster.start_agent(Program::Lictor, Role::Server(1), &json!({}))?);
    }
    cluster.ready()?;
    let servers = &cluster.servers;
    for (own, others) in [(leader, [3, 4]), (3, [leader, 4]), (4, [leader, 3])] {
        wait::until("the names of the others", START_TIMEOUT, || {
            let log = servers[own].log();
            let line = |other: usize| {
                log.lines().any(|line| line.contains("not joined") && line.contains(&servers[other].name))
            };
            wait::check(others.into_iter().all(line), || format!("{} has not named them", servers[own].name))
        })?;
        let is_told = |member: &Value| member["Name"] == servers[own].name && member["Tags"]["split"] == "1";
        wait_for_answer(&servers[0], "/v1/agent/members", |members| list(members).iter().any(is_told))?;
    }
    for (server, size) in servers.iter().zip([3, 3, 3, 1, 1]) {
        answers(server, "/v1/status/peers", |peers| list(peers).len() == size)?;
        server.http.put("/v1/kv/own", "x")?;
    }
    Ok(())
}

/// A server that starts again as a client is no longer a server for anybody. Otherwise, the next failure could cost the
/// majority.
#[test]
fn a_server_that_becomes_a_client_loses_its_vote() -> Result<()> {
    let mut cluster = Cluster::plain().servers(3).start()?;
    let mut client = cluster.servers.remove((cluster.leader()? + 1) % 3);
    client.terminate()?;
    client.set(&json!({"server": false, "bootstrap_expect": 0}))?;
    client.restart()?;
    client.ready()?;
    wait_for_rows(&client, "/v1/status/peers", 2)?;
    wait_for_rows(&client, "/v1/catalog/service/consul", 2)?;
    client.http.put("/v1/kv/after", "x").map(drop)
}

/// A client that is moved from Consul keeps what was set over HTTP.
#[test]
fn a_client_that_moves_from_consul_keeps_its_registrations() -> Result<()> {
    let mut cluster = Cluster::plain().client(Program::Consul).start()?;
    let (server, client) = (&cluster.servers[0], &mut cluster.clients[0]);
    let service = json!({"Name": "web", "Port": 80, "Check": {"CheckID": "alive", "TTL": "1h"}});
    client.http.put("/v1/agent/service/register", &service.to_string())?;
    client.http.put("/v1/agent/check/pass/alive", "")?;
    client.http.put("/v1/agent/maintenance?enable=true&reason=disks", "")?;
    client.terminate()?;
    wait_for_rows(server, "/v1/catalog/service/web", 0)?;
    client.restart_as(Program::Lictor)?;
    client.ready()?;
    server.node(&client.name).wait_for_check("alive", "passing")?;
    server.node(&client.name).wait_for_check("_node_maintenance", "critical")?;
    server.shows_service(&client.name, "web").map(drop)
}

/// A new server replaces one that has failed for ever, in one step. A server that comes back without its data
/// replaces itself, even at another address. A server with `bootstrap_expect` 0 forms no cluster, and gets a vote
/// after it has joined the others.
#[test]
fn failed_servers_have_successors() -> Result<()> {
    let mut cluster = Cluster::plain().servers(3).start()?;
    let waits = json!({ "bootstrap_expect": 0, "retry_join": [] });
    let waiting = cluster.start_agent(Program::Lictor, Role::Server(3), &waits)?;
    let autopilot = json!({"CleanupDeadServers": true, "LastContactThreshold": "1s", "MaxTrailingLogs": 250,
        "ServerStabilizationTime": "1s"});
    cluster.server().http.put("/v1/operator/autopilot/configuration", &autopilot.to_string())?;
    cluster.request("PUT", "/v1/kv/kept", "x")?;

    let mut lost = cluster.servers.remove((cluster.leader()? + 1) % 3);
    lost.kill()?;
    // Wait until the failure is known. Before that the lost server keeps its place, and the new one would get an
    // additional place.
    cluster.servers.iter().try_for_each(|server| server.node(&lost.name).wait_for_status(Status::Failed))?;
    let join = json!({ "retry_join": [cluster.server().address()] });
    cluster.servers.push(cluster.start_agent(Program::Lictor, Role::Server(3), &join)?);
    votes_of(&cluster.servers)?;
    let told = cluster.servers.iter().any(|server| server.log().contains(&format!("{} has failed", lost.name)));
    wait::check(told, || "the new server got its vote in another way".into())?;
    // The new server may never have heard of the lost one.
    cluster.servers[..2].iter().try_for_each(|server| server.node(&lost.name).wait_for_status(Status::Left))?;
    let is_gone = |nodes: &Value| list(nodes).iter().all(|node| text(node, "Node") != lost.name);
    wait_for_answer(cluster.server(), "/v1/catalog/nodes", is_gone)?;

    let back = (cluster.leader()? + 1) % 3;
    let before = node_id(&cluster.servers[back])?;
    lose(&mut cluster.servers[back], "")?;
    cluster.servers[back].ready()?;
    wait::check(node_id(&cluster.servers[back])? != before, || "the same node id without data".into())?;
    votes_of(&cluster.servers)?;
    wait_for_rows(&cluster.servers[back], "/v1/kv/kept?stale", 1)?;
    cluster.servers[back].http.put("/v1/kv/after", "x")?;

    let mut moved = cluster.servers.remove(back);
    moved.kill()?;
    let settings = json!({ "retry_join": [cluster.server().address()], "node_name": moved.name });
    cluster.servers.insert(back, cluster.start_agent(Program::Lictor, Role::Server(3), &settings)?);
    // The name belongs to the old server until that has been dead for half a minute.
    let address = cluster.servers[back].address().to_string();
    let has_moved = |row: &Value| row["Name"] == moved.name && row["Addr"] == address && row["Status"] == 1;
    wait::until("its name at the new place", 2 * START_TIMEOUT, || {
        answers(cluster.server(), "/v1/agent/members", |members| list(members).iter().any(has_moved))
    })?;
    votes_of(&cluster.servers)?;

    // Now the log is lost, but not the node id, so the others still rely on the entries that this server had.
    let gone = (cluster.leader()? + 1) % 3;
    lose(&mut cluster.servers[gone], "raft")?;
    wait_for_rows(&cluster.servers[gone], "/v1/kv/kept?stale", 1)?;
    votes_of(&cluster.servers)?;

    // All servers lose power at once. They must find each other, whichever starts first.
    cluster.servers.iter_mut().try_for_each(Agent::kill)?;
    cluster.servers.iter_mut().try_for_each(Agent::restart)?;
    cluster.ready()?;
    cluster.servers[back].http.get("/v1/kv/after?consistent")?;

    // The other servers have had several leaders by now.
    answers(&waiting, "/v1/status/leader", |leader| leader == "")?;
    waiting.http.put(&format!("/v1/agent/join/{}", cluster.server().gossip()), "")?;
    cluster.servers.push(waiting);
    votes_of(&cluster.servers)
}

/// Kills a server, and starts it again without this folder of its data.
fn lose(server: &mut Agent, folder: &str) -> Result<()> {
    server.kill()?;
    std::fs::remove_dir_all(server.data(folder))?;
    server.restart()
}

/// Services and checks follow the configuration files after a reload. An alias check follows the service that it
/// stands for.
fn definitions_follow_the_files(kind: Program) -> Result<()> {
    let mut definitions = json!({
        "services": [
            {"name": "web", "port": 80, "check": {"id": "web-up", "ttl": "600s", "status": "passing"}},
            {"name": "front", "check": {"id": "as-web", "alias_service": "web"}},
        ],
        "checks": [{"id": "spare", "name": "spare", "ttl": "600s", "status": "passing"}],
    });
    let server = Cluster::plain().program(kind).settings(definitions.clone()).start_server()?;
    let alias =
        |status: &str| wait_for_answer(&server, "/v1/agent/checks", |checks| checks["as-web"]["Status"] == status);
    alias("passing")?;
    server.http.put("/v1/agent/check/fail/web-up?note=no", "")?;
    alias("critical")?;

    server.http.put("/v1/agent/service/register", r#"{"Name": "by-hand"}"#)?;
    definitions["services"][0]["name"] = "db".into();
    definitions["checks"] = json!([]);
    server.set(&definitions)?;
    server.http.put("/v1/agent/reload", "")?;
    let (services, checks) = (server.http.get("/v1/agent/services")?, server.http.get("/v1/agent/checks")?);
    let names = |all: &Value| all.as_object().map(|all| all.keys().cloned().collect::<Vec<_>>().join(" "));
    let now = (names(&services), names(&checks));
    wait::check(now == (Some("by-hand db front".into()), Some("as-web web-up".into())), || {
        format!("{services} {checks}")
    })?;

    std::fs::write(server.path("zz-test.json"), "{")?;
    let refused = server.http.try_put("/v1/agent/reload", "")?;
    wait::check(refused.status == 500 && refused.body.contains("zz-test.json"), || format!("{refused:?}"))?;
    wait::check(server.http.get("/v1/agent/services")? == services, || "a bad file changed something".into())
}

#[test]
fn a_reload_reads_the_definitions_again() {
    definitions_follow_the_files(Program::Lictor).unwrap();
}

#[test]
fn a_reload_of_consuls_does_the_same() {
    definitions_follow_the_files(Program::Consul).unwrap();
}

/// Waits until these servers have a vote and no other server is in raft's configuration.
fn votes_of(servers: &[Agent]) -> Result<()> {
    wait::until("the votes of these servers", START_TIMEOUT, || {
        let mut wanted = servers.iter().map(node_id).collect::<Result<Vec<_>>>()?;
        let now = servers[0].http.get("/v1/operator/raft/configuration")?;
        let rows = list(&now["Servers"]);
        let mut voters: Vec<String> =
            rows.iter().filter(|row| row["Voter"] == true).map(|row| text(row, "ID").to_owned()).collect();
        wanted.sort();
        voters.sort();
        wait::check(rows.len() == voters.len() && voters == wanted, || now.to_string())
    })
}

fn node_id(server: &Agent) -> Result<String> {
    Ok(std::fs::read_to_string(server.data("node-id"))?.trim().to_owned())
}

/// Clients keep their connections until a server has no file descriptors left. Its log has one line about that, and it
/// serves others as soon as it can.
#[test]
fn a_server_without_free_descriptors_says_so_once() -> Result<()> {
    /// Connections that are accepted, and those that are not.
    const ACCEPTED: u64 = 5;
    const OPEN: usize = 30;
    let server = Cluster::plain().start_server()?;
    let id = i32::try_from(server.id())?;
    let used = std::fs::read_dir(format!("/proc/{id}/fd"))?.count() as u64;
    let limit = Rlimit { current: Some(used + ACCEPTED), maximum: Some(used + ACCEPTED) };
    prlimit(Pid::from_raw(id), Resource::Nofile, limit)?;
    let ports = [server.http.address(), server.dns(), server.gossip()];
    let open = ports.iter().cycle().take(OPEN).map(TcpStream::connect).collect::<std::io::Result<Vec<_>>>()?;
    let lines = || server.log().lines().filter(|line| line.contains("cannot be accepted")).count();
    server.wait_for_log("cannot be accepted")?;
    wait::holds("a single line", watch_time(Duration::from_secs(2), Duration::from_secs(30)), || {
        wait::check(lines() == 1, || format!("{} lines", lines()))
    })?;
    drop(open);
    wait::until("an answer", SETTLE_TIMEOUT, || server.http.get("/v1/status/leader").map(drop))
}

#[test]
fn the_mesh_waits_for_all_servers() {
    mesh_authority::waits_for_all_servers().unwrap();
}

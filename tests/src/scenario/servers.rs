//! Tests planned changes of servers, failures, and mistakes of operators.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use serde_json::{Value, json};

use crate::{
    Result,
    channel::{is_complete, pack},
    cluster::{Agent, Role, SETTLE_TIMEOUT, START_TIMEOUT, Status},
    hostile::message,
    http::{list, text},
    ports::Network,
    subject::Program,
    wait, watch_time,
};

/// Makes elections slow. If there is a new leader before an election can be over, it got the leadership from the old
/// one.
const MULTIPLIER: u64 = 8;
/// Shorter than the shortest election timeout with that multiplier.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(7);

/// A leader that is told to stop transfers the leadership first. The next leader announces itself to a real client.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn leader_stops(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let settings = json!({"performance": {"raft_multiplier": MULTIPLIER}});
    let mut servers = Vec::new();
    for host in 1..=3 {
        servers.push(Agent::start(network, host, kind, Role::Server(3), &settings)?);
    }
    for server in &mut servers {
        server.ready()?;
    }
    let client = Agent::start(network, 4, Program::Consul, Role::Client(3), &json!({}))?;
    for server in &servers {
        wait::until("the client in the pool", SETTLE_TIMEOUT, || server.sees(&client.name, Status::Alive))?;
    }
    let leader = super::rpc::leader(&servers)?;
    let mut stopping = servers.remove(leader);
    let address = servers[0].http.get("/v1/status/leader")?;
    stopping.terminate()?;
    wait::until("the next leader", HANDOVER_TIMEOUT, || {
        for server in &servers {
            let now = server.http.get("/v1/status/leader")?;
            let other = now != address && now.as_str().is_some_and(|now| !now.is_empty());
            wait::check(other, || format!("{} follows {now}", server.name))?;
        }
        Ok(())
    })?;
    let next = &servers[super::rpc::leader(&servers)?].name;
    wait::until("the client to hear of the next leader", SETTLE_TIMEOUT, || {
        let heard = client.log().contains(&format!("New leader elected: payload={next}"));
        wait::check(heard, || format!("it has not heard of {next}"))
    })?;
    servers[0].http.put("/v1/kv/after", "x").map(drop)
}

/// A leader finishes its leave in time although its only peer has just failed, which the WAN pool does not know yet.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn last_server_leaves(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let start = |host| Agent::start(network, host, kind, Role::Server(2), &json!({"leave_on_terminate": true}));
    let (mut failing, mut leaving) = (start(1)?, start(2)?);
    failing.ready()?;
    leaving.ready()?;
    // A leader has all the waits of a follower, and also tries to hand its leadership over.
    if failing.http.get("/v1/agent/self")?["Stats"]["consul"]["leader"] == "true" {
        std::mem::swap(&mut failing, &mut leaving);
    }
    wait::until("both servers in the WAN pool", SETTLE_TIMEOUT, || {
        let members = leaving.http.get("/v1/agent/members?wan=1")?;
        wait::check(list(&members).len() == 2, || members.to_string())
    })?;
    failing.kill()?;
    wait::until("the failure", SETTLE_TIMEOUT, || leaving.sees(&failing.name, Status::Failed))?;
    let status = leaving.terminate()?;
    wait::check(status.success(), || format!("the leave ended with {status}"))
}

/// If one of three servers has failed and another one leaves, the latter warns, and its advice brings a leader back.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn leave_costs_the_majority(kind: Program) -> Result<()> {
    let mut servers = super::rpc::servers(kind, Network::free()?)?;
    let survivor = servers.remove(super::rpc::leader(&servers)?);
    let (mut failing, mut leaving) = (servers.remove(0), servers.remove(0));
    failing.kill()?;
    leaving.cli().run("leave")?;
    leaving.ended()?;
    wait::check(leaving.log().contains("start those that have failed"), || leaving.log())?;
    failing.restart()?;
    wait::until("a write", START_TIMEOUT, || survivor.http.put("/v1/kv/after", "x").map(drop))
}

/// A server confirms its leave although no member gossips it back. The command `leave` fails if a signal then ends the
/// agent before it has left.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn leave_is_interrupted(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let start = |host| Agent::start(network, host, kind, Role::Server(2), &json!({}));
    let (mut failing, mut leaving) = (start(1)?, start(2)?);
    failing.ready()?;
    leaving.ready()?;
    // Without its peer, the server waits for its removal as long as it may, so the signal has time to arrive.
    failing.kill()?;
    let process = Pid::from_raw(leaving.id().try_into()?).ok_or("no process")?;
    let rpc = SocketAddr::new(leaving.gossip().ip(), network.ports.server);
    wait::check(!confirms_leave(rpc)?, || "it confirms a leave that has not begun".to_owned())?;
    let answer = std::thread::scope(|scope| -> Result<_> {
        let command = scope.spawn(|| leaving.cli().run("leave").map_err(|error| error.to_string()));
        wait::until("the start of the leave", SETTLE_TIMEOUT, || {
            wait::check(confirms_leave(rpc)?, || "it does not confirm its leave".to_owned())
        })?;
        kill_process(process, Signal::TERM)?;
        Ok(command.join().map_err(|_| "the command's thread has panicked")?)
    })?;
    let names_cause = answer.as_ref().is_err_and(|error| error.contains("a signal has interrupted the leave"));
    wait::check(names_cause, || format!("the command ended with {answer:?}"))?;
    let status = leaving.ended()?;
    wait::check(status.code() == Some(1), || format!("the agent ended with {status}"))
}

/// Asks a server whether it is leaving, as the other servers do.
fn confirms_leave(rpc: SocketAddr) -> Result<bool> {
    /// The first byte of a connection for plain calls.
    const PLAIN_RPC: u8 = 0;
    /// The field `Leaves` with the value true, in MessagePack.
    const LEAVES: &[u8] = b"\xa6Leaves\xc3";
    let mut stream = TcpStream::connect(rpc)?;
    stream.set_read_timeout(Some(SETTLE_TIMEOUT))?;
    stream.write_all(&[PLAIN_RPC])?;
    for part in [json!({"ServiceMethod": "Status.Member", "Seq": 1}), json!({})] {
        stream.write_all(&message(|w| pack(w, &part)))?;
    }
    let (mut reply, mut byte) = (Vec::new(), [0]);
    while !is_complete(&reply) {
        stream.read_exact(&mut byte)?;
        reply.extend(byte);
    }
    Ok(reply.windows(LEAVES.len()).any(|field| field == LEAVES))
}

/// Servers of different clusters log each other's names when they meet, and every cluster stays as it is.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn clusters_stay_apart(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let join = json!({"retry_join": [network.address(1).to_string()]});
    let start = |host, size| Agent::start(network, host, kind, Role::Server(size), &join);
    let mut servers = (1..=3).map(|host| start(host, 3)).collect::<Result<Vec<_>>>()?;
    servers.iter_mut().try_for_each(Agent::ready)?;
    // These two form their own clusters. If they started earlier, the three servers would have no cluster yet and
    // would be added to one of them.
    let leader = super::rpc::leader(&servers)?;
    for host in 4..=5 {
        servers.push(start(host, 1)?);
    }
    servers[3..].iter_mut().try_for_each(Agent::ready)?;
    for (own, others) in [(leader, [3, 4]), (3, [leader, 4]), (4, [leader, 3])] {
        wait::until("the names of the others", START_TIMEOUT, || {
            let log = servers[own].log();
            let line = |other: usize| {
                log.lines().any(|line| line.contains("not joined") && line.contains(&servers[other].name))
            };
            wait::check(others.into_iter().all(line), || format!("{} has not named them", servers[own].name))
        })?;
        wait::until("the split in `status`", START_TIMEOUT, || {
            let members = servers[0].http.get("/v1/agent/members")?;
            let is_told = |member: &Value| member["Name"] == servers[own].name && member["Tags"]["split"] == "1";
            wait::check(list(&members).iter().any(is_told), || format!("the members are {members}"))
        })?;
    }
    for (server, size) in servers.iter().zip([3, 3, 3, 1, 1]) {
        let peers = server.http.get("/v1/status/peers")?;
        wait::check(list(&peers).len() == size, || format!("{} is in a cluster of {peers}", server.name))?;
        server.http.put("/v1/kv/own", "x")?;
    }
    Ok(())
}

/// A server that starts again as a client is no longer a server for anybody. Otherwise, the next failure could cost the
/// majority.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn server_becomes_client(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let start = |host| Agent::start(network, host, kind, Role::Server(3), &json!({}));
    let mut servers = (1..=3).map(start).collect::<Result<Vec<_>>>()?;
    servers.iter_mut().try_for_each(Agent::ready)?;
    let leader = super::rpc::leader(&servers)?;
    let mut client = servers.remove((leader + 1) % 3);
    client.terminate()?;
    client.set(&json!({"server": false, "bootstrap_expect": 0}))?;
    client.restart()?;
    client.ready()?;
    for path in ["/v1/status/peers", "/v1/catalog/service/consul"] {
        wait::until("two servers", SETTLE_TIMEOUT, || {
            let left = client.http.get(path)?;
            wait::check(list(&left).len() == 2, || format!("{path}: {left}"))
        })?;
    }
    client.http.put("/v1/kv/after", "x").map(drop)
}

/// A client that is moved from Consul keeps what was set over HTTP.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn client_moves_from_consul(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let mut server = Agent::start(network, 1, kind, Role::Server(1), &json!({}))?;
    server.ready()?;
    let mut client = Agent::start(network, 2, Program::Consul, Role::Client(1), &json!({}))?;
    client.ready()?;
    let service = json!({"Name": "web", "Port": 80, "Check": {"CheckID": "alive", "TTL": "1h"}});
    client.http.put("/v1/agent/service/register", &service.to_string())?;
    client.http.put("/v1/agent/check/pass/alive", "")?;
    client.http.put("/v1/agent/maintenance?enable=true&reason=disks", "")?;
    client.terminate()?;
    wait::until("the end of the old one", SETTLE_TIMEOUT, || {
        let left = server.http.get("/v1/catalog/service/web")?;
        wait::check(list(&left).is_empty(), || left.to_string())
    })?;
    client.restart_as(kind)?;
    client.ready()?;
    for (check, status) in [("alive", "passing"), ("_node_maintenance", "critical")] {
        wait::until(check, SETTLE_TIMEOUT, || server.shows_check(&client.name, check, status))?;
    }
    server.shows_service(&client.name, "web").map(drop)
}

/// A new server replaces one that has failed for ever, in one step. A server that comes back without its data
/// replaces itself, even at another address. A server with `bootstrap_expect` 0 forms no cluster, and gets a vote
/// after it has joined the others.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn failed_servers_are_succeeded(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let waits = json!({ "bootstrap_expect": 0, "retry_join": [] });
    let waiting = Agent::start(network, 6, kind, Role::Server(3), &waits)?;
    let mut servers = Vec::new();
    for host in 1..=3 {
        servers.push(Agent::start(network, host, kind, Role::Server(3), &json!({}))?);
    }
    for server in &mut servers {
        server.ready()?;
    }
    let autopilot = json!({"CleanupDeadServers": true, "LastContactThreshold": "1s", "MaxTrailingLogs": 250,
        "ServerStabilizationTime": "1s"});
    servers[0].http.put("/v1/operator/autopilot/configuration", &autopilot.to_string())?;
    servers[0].http.put("/v1/kv/kept", "x")?;

    let leader = super::rpc::leader(&servers)?;
    let mut lost = servers.remove((leader + 1) % 3);
    lost.kill()?;
    // Wait until the failure is known. Before that the lost server keeps its place, and the new one would get an
    // additional place.
    for server in &servers {
        wait::until("the failure", START_TIMEOUT, || server.sees(&lost.name, Status::Failed))?;
    }
    let join = json!({ "retry_join": [network.address(servers[0].host).to_string()] });
    servers.push(Agent::start(network, 4, kind, Role::Server(3), &join)?);
    votes_of(&servers)?;
    let told = servers.iter().any(|server| server.log().contains(&format!("{} has failed", lost.name)));
    wait::check(told, || "the new server got its vote in another way".into())?;
    // The new server may never have heard of the lost one.
    for server in &servers[..2] {
        wait::until("the end of the lost server", START_TIMEOUT, || server.sees(&lost.name, Status::Left))?;
    }
    wait::until("the end of its node", START_TIMEOUT, || {
        let nodes = servers[0].http.get("/v1/catalog/nodes")?;
        wait::check(list(&nodes).iter().all(|node| text(node, "Node") != lost.name), || nodes.to_string())
    })?;

    let leader = super::rpc::leader(&servers)?;
    let back = (leader + 1) % 3;
    let before = node_id(&servers[back])?;
    servers[back].kill()?;
    std::fs::remove_dir_all(servers[back].data(""))?;
    servers[back].restart()?;
    servers[back].ready()?;
    wait::check(node_id(&servers[back])? != before, || "the same node id without data".into())?;
    votes_of(&servers)?;
    wait::until("the key at the server that had lost it", START_TIMEOUT, || {
        servers[back].http.get("/v1/kv/kept?stale")
    })?;
    servers[back].http.put("/v1/kv/after", "x")?;

    let mut moved = servers.remove(back);
    moved.kill()?;
    let settings = json!({ "retry_join": [network.address(servers[0].host).to_string()], "node_name": moved.name });
    servers.insert(back, Agent::start(network, 5, kind, Role::Server(3), &settings)?);
    // The name belongs to the old server until that has been dead for half a minute.
    let address = network.address(5).to_string();
    wait::until("its name at the new place", 2 * START_TIMEOUT, || {
        let members = servers[0].http.get("/v1/agent/members")?;
        let moved = |row: &Value| row["Name"] == moved.name && row["Addr"] == address && row["Status"] == 1;
        wait::check(list(&members).iter().any(moved), || members.to_string())
    })?;
    votes_of(&servers)?;

    // Now the log is lost, but not the node id, so the others still rely on the entries that this server had.
    let gone = (super::rpc::leader(&servers)? + 1) % 3;
    servers[gone].kill()?;
    std::fs::remove_dir_all(servers[gone].data("raft"))?;
    servers[gone].restart()?;
    wait::until("the key at the server without a log", START_TIMEOUT, || {
        let kept = servers[gone].http.get("/v1/kv/kept?stale")?;
        wait::check(list(&kept).len() == 1, || kept.to_string())
    })?;
    votes_of(&servers)?;

    // All servers lose power at once. They must find each other, whichever starts first.
    servers.iter_mut().try_for_each(Agent::kill)?;
    servers.iter_mut().try_for_each(Agent::restart)?;
    servers.iter_mut().try_for_each(Agent::ready)?;
    servers[back].http.get("/v1/kv/after?consistent")?;

    // The other servers have had several leaders by now.
    let leader = waiting.http.get("/v1/status/leader")?;
    wait::check(leader == "", || format!("{} has begun a cluster: {leader}", waiting.name))?;
    waiting.http.put(&format!("/v1/agent/join/{}", servers[0].gossip()), "")?;
    servers.push(waiting);
    votes_of(&servers)
}

/// Services and checks follow the configuration files after a reload. An alias check follows the service that it
/// stands for.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn definitions_follow_the_files(kind: Program) -> Result<()> {
    let definitions = json!({
        "services": [
            {"name": "web", "port": 80, "check": {"id": "web-up", "ttl": "600s", "status": "passing"}},
            {"name": "front", "check": {"id": "as-web", "alias_service": "web"}},
        ],
        "checks": [{"id": "spare", "name": "spare", "ttl": "600s", "status": "passing"}],
    });
    let mut server = Agent::start(Network::free()?, 1, kind, Role::Server(1), &definitions)?;
    server.ready()?;
    let alias = |status: &str| {
        wait::until("the alias check", SETTLE_TIMEOUT, || {
            let checks = server.http.get("/v1/agent/checks")?;
            wait::check(text(&checks["as-web"], "Status") == status, || checks.to_string())
        })
    };
    alias("passing")?;
    server.http.put("/v1/agent/check/fail/web-up?note=no", "")?;
    alias("critical")?;

    server.http.put("/v1/agent/service/register", r#"{"Name": "by-hand"}"#)?;
    let file = server.path("zz-test.json");
    let mut config: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    config["services"][0]["name"] = "db".into();
    config["checks"] = json!([]);
    std::fs::write(&file, config.to_string())?;
    server.http.put("/v1/agent/reload", "")?;
    let (services, checks) = (server.http.get("/v1/agent/services")?, server.http.get("/v1/agent/checks")?);
    let names = |all: &Value| all.as_object().map(|all| all.keys().cloned().collect::<Vec<_>>().join(" "));
    let now = (names(&services), names(&checks));
    wait::check(now == (Some("by-hand db front".into()), Some("as-web web-up".into())), || {
        format!("{services} {checks}")
    })?;

    std::fs::write(&file, "{")?;
    let refused = server.http.try_put("/v1/agent/reload", "")?;
    wait::check(refused.status == 500 && refused.body.contains("agent.json"), || format!("{refused:?}"))?;
    wait::check(server.http.get("/v1/agent/services")? == services, || "a bad file changed something".into())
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
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn descriptors_run_out(kind: Program) -> Result<()> {
    /// Connections that are accepted, and those that are not.
    const ACCEPTED: u64 = 5;
    const OPEN: usize = 30;
    let mut server = Agent::start(Network::free()?, 1, kind, Role::Server(1), &json!({}))?;
    server.ready()?;
    let id = i32::try_from(server.id())?;
    let used = std::fs::read_dir(format!("/proc/{id}/fd"))?.count() as u64;
    let limit = Rlimit { current: Some(used + ACCEPTED), maximum: Some(used + ACCEPTED) };
    prlimit(Pid::from_raw(id), Resource::Nofile, limit)?;
    let ports = [server.http.address(), server.dns(), server.gossip()];
    let open = ports.iter().cycle().take(OPEN).map(TcpStream::connect).collect::<std::io::Result<Vec<_>>>()?;
    let lines = || server.log().lines().filter(|line| line.contains("cannot be accepted")).count();
    wait::until("a line in the log", SETTLE_TIMEOUT, || wait::check(lines() > 0, || server.log()))?;
    wait::holds("a single line", watch_time(Duration::from_secs(2), Duration::from_secs(30)), || {
        wait::check(lines() == 1, || format!("{} lines", lines()))
    })?;
    drop(open);
    wait::until("an answer", SETTLE_TIMEOUT, || server.http.get("/v1/status/leader").map(drop))
}

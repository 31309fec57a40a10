//! A client joins a cluster of real Consul agents and behaves like one of them.

use std::{net::TcpListener, time::Duration};

use serde_json::{Value, json};

use super::steps::{answers, wait_for_rows};
use crate::{
    Result,
    cli::has,
    cluster::{Agent, Cluster, KEY, Role, SETTLE_TIMEOUT, Status},
    http::{list, text},
    subject::Program,
    wait, watch_time,
};

/// The last anti-entropy sync of a node may register it again after its leave. Then the node only disappears when the
/// leader compares the catalog with the members, once a minute (seen with Consul 1.8.7).
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);

/// Starts a cluster of a real server and a real client, and the agent under test, which joins them.
fn join(kind: Program, settings: Value) -> Result<(Cluster, Agent)> {
    let cluster = Cluster::plain().program(Program::Consul).clients(1).settings(settings).start()?;
    let mut subject = cluster.start_agent(kind, Role::Client(1), &json!({}))?;
    subject.ready()?;
    is_alive(&cluster, &subject)?;
    Ok((cluster, subject))
}

/// Waits until both real agents see the subject with this status.
fn all_see(cluster: &Cluster, subject: &Agent, status: Status) -> Result<()> {
    wait::until("the subject's status", SETTLE_TIMEOUT, || {
        cluster.agents().try_for_each(|agent| agent.sees(&subject.name, status))
    })
}

/// Waits until both real agents see the subject alive, and the catalog agrees.
fn is_alive(cluster: &Cluster, subject: &Agent) -> Result<()> {
    all_see(cluster, subject, Status::Alive)?;
    cluster.node(&subject.name).wait_for_check("serfHealth", "passing")
}

/// Waits until the subject sees both real agents alive.
fn sees_all(cluster: &Cluster, subject: &Agent) -> Result<()> {
    wait::until("the subject's own view", SETTLE_TIMEOUT, || {
        cluster.agents().try_for_each(|agent| subject.sees(&agent.name, Status::Alive))
    })
}

/// The agent joins, and from then on no real agent ever suspects it.
pub fn stays_alive(kind: Program, encrypted: bool) -> Result<()> {
    let settings = if encrypted { json!({ "encrypt": KEY }) } else { json!({}) };
    let (cluster, subject) = join(kind, settings)?;
    sees_all(&cluster, &subject)?;
    let span = watch_time(Duration::from_secs(12), Duration::from_secs(180));
    in_good_standing(cluster.server(), &cluster.clients[0], &subject.name, span)
}

/// The agent's services and checks appear in the catalog, follow all changes, and disappear.
pub fn services_follow(kind: Program) -> Result<()> {
    let (cluster, subject) = join(kind, json!({}))?;
    let node = cluster.node(&subject.name);
    let door = TcpListener::bind((subject.address(), 0))?;
    let address = door.local_addr()?;
    let service = json!({
        "Name": "thermo", "Port": 9000, "Tags": ["celsius"],
        "Checks": [
            { "CheckID": "temperature", "Name": "temperature", "TTL": "600s" },
            { "CheckID": "door", "Name": "door", "TCP": address.to_string(), "Interval": "1s", "Timeout": "1s" },
        ],
    });
    subject.http.put("/v1/agent/service/register", &service.to_string())?;

    let row = node.wait_for_service("thermo")?;
    let as_registered = row["ServicePort"] == 9000 && row["ServiceTags"] == json!(["celsius"]);
    wait::check(as_registered, || format!("the catalog has {row}"))?;
    node.wait_for_check("temperature", "critical")?;
    node.wait_for_check("door", "passing")?;

    subject.http.put("/v1/agent/check/pass/temperature?note=21+C", "")?;
    node.wait_for_check("temperature", "passing")?;
    let temperature = node.check("temperature")?;
    wait::check(temperature["Output"] == "21 C", || format!("the catalog has {temperature}"))?;
    cluster.server().wait_for_dns("thermo.service.consul", &[subject.ipv4()])?;
    subject.http.put("/v1/agent/check/warn/temperature", "")?;
    node.wait_for_check("temperature", "warning")?;
    subject.http.put("/v1/agent/check/fail/temperature", "")?;
    node.wait_for_check("temperature", "critical")?;

    drop(door);
    node.wait_for_check("door", "critical")?;
    let _door = TcpListener::bind(address)?;
    node.wait_for_check("door", "passing")?;

    subject.http.put("/v1/agent/service/deregister/thermo", "")?;
    wait_for_rows(cluster.server(), "/v1/catalog/service/thermo", 0)?;
    wait_for_rows(cluster.server(), "/v1/health/checks/thermo", 0)
}

/// SIGTERM makes a client leave. All agents then show it as `left`, and the catalog does not have it any more.
pub fn leaves(kind: Program) -> Result<()> {
    let (cluster, mut subject) = join(kind, json!({ "encrypt": KEY }))?;
    let status = subject.terminate()?;
    wait::check(status.success(), || format!("a graceful leave ended with {status}"))?;
    all_see(&cluster, &subject, Status::Left)?;
    wait::until("the node's end in the catalog", RECONCILE_INTERVAL + SETTLE_TIMEOUT, || {
        answers(cluster.server(), "/v1/catalog/nodes", |nodes| {
            list(nodes).iter().all(|node| text(node, "Node") != subject.name)
        })
    })?;
    // No agent may have declared it failed before it had left.
    let log = cluster.server().log();
    let failed = log.lines().find(|line| line.contains(&format!("EventMemberFailed: {}", subject.name)));
    wait::check(failed.is_none(), || format!("the server logged {failed:?}"))
}

/// When the agent is killed, it becomes `failed`. When it is started again, it is alive again, although its incarnation
/// is low.
pub fn fails_and_returns(kind: Program) -> Result<()> {
    let (cluster, mut subject) = join(kind, json!({}))?;
    subject.kill()?;
    all_see(&cluster, &subject, Status::Failed)?;
    cluster.node(&subject.name).wait_for_check("serfHealth", "critical")?;
    subject.restart()?;
    subject.ready()?;
    is_alive(&cluster, &subject)
}

/// When the agent hangs, it becomes `failed`. When it continues with its old state, it refutes its own death.
pub fn refutes(kind: Program) -> Result<()> {
    let (cluster, mut subject) = join(kind, json!({}))?;
    subject.pause()?;
    all_see(&cluster, &subject, Status::Failed)?;
    subject.resume()?;
    is_alive(&cluster, &subject)?;
    // It must not go on believing that the others are dead.
    sees_all(&cluster, &subject)
}

/// Checks for `span` that both agents see `name` alive and passing, and that neither of them suspects it or any other
/// member.
pub fn in_good_standing(server: &Agent, client: &Agent, name: &str, span: Duration) -> Result<()> {
    let before = health_index(server, name)?;
    wait::holds("the subject's good standing", span, || {
        server.sees(name, Status::Alive)?;
        client.sees(name, Status::Alive)?;
        server.shows_check(name, "serfHealth", "passing")
    })?;
    // These checks could miss a short failure, but the index of the health check and the logs do not.
    let after = health_index(server, name)?;
    wait::check(before == after, || format!("serfHealth changed: index {before} became {after}"))?;
    for agent in [server, client] {
        let log = agent.log();
        let doubts = ["EventMemberFailed: ", "memberlist: Suspect ", "Refuting a suspect message"];
        let doubt = log.lines().find(|line| doubts.iter().any(|doubt| line.contains(doubt)));
        wait::check(doubt.is_none(), || format!("{} logged {doubt:?}", agent.name))?;
    }
    Ok(())
}

/// The index at which the catalog last changed `node`'s serfHealth.
fn health_index(server: &Agent, node: &str) -> Result<u64> {
    let check = server.node(node).check("serfHealth")?;
    check["ModifyIndex"].as_u64().ok_or_else(|| format!("no index in {check}").into())
}

/// After a crash, the agent finds the cluster again without a seed. After a leave it does so only if its configuration
/// allows that.
pub fn finds_back(kind: Program, rejoin: bool) -> Result<()> {
    let cluster = Cluster::plain().program(Program::Consul).start()?;
    let server = cluster.server();
    let settings = json!({ "retry_join": [], "rejoin_after_leave": rejoin });
    let mut subject = cluster.start_agent(kind, Role::Client(1), &settings)?;
    wait::until("the subject to join", SETTLE_TIMEOUT, || {
        subject.http.put(&format!("/v1/agent/join/{}", server.gossip()), "")
    })?;
    server.node(&subject.name).wait_for_status(Status::Alive)?;
    let data = subject.data("serf/local.snapshot");
    wait::until("the member on its disk", SETTLE_TIMEOUT, || {
        if kind == Program::Consul {
            // Consul flushes this file with a new line, and only if half a second has passed. An event adds a line.
            server.http.put("/v1/event/fire/flush", "")?;
        }
        has(&std::fs::read_to_string(&data)?, &format!("alive: {} ", server.name))
    })?;
    subject.kill()?;
    server.node(&subject.name).wait_for_status(Status::Failed)?;
    subject.restart()?;
    server.node(&subject.name).wait_for_status(Status::Alive)?;
    subject.terminate()?;
    server.node(&subject.name).wait_for_status(Status::Left)?;
    subject.restart()?;
    if rejoin {
        return server.node(&subject.name).wait_for_status(Status::Alive);
    }
    subject.node(&subject.name).wait_for_status(Status::Alive)?;
    wait::holds("staying away after a leave", Duration::from_secs(5), || server.sees(&subject.name, Status::Left))
}

//! A client joins a cluster of real Consul agents and behaves like one of them.

use std::{net::TcpListener, time::Duration};

use serde_json::{Value, json};

use super::KEY;
use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    dns::{self, Record, RecordType},
    http::{list, text},
    ports::Network,
    subject::Program,
    wait, watch_time,
};

/// The last anti-entropy sync of a node may register it again after its leave. Then the node only disappears when the
/// leader compares the catalog with the members, once a minute (seen with Consul 1.8.7).
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);

/// A real server, a real client, and the agent under test.
struct Trio {
    server: Agent,
    client: Agent,
    subject: Agent,
}

impl Trio {
    fn start(kind: Program, settings: &Value) -> Result<Self> {
        let network = Network::free()?;
        let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), settings)?;
        let mut client = Agent::start(network, 2, Program::Consul, Role::Client(1), settings)?;
        let mut subject = Agent::start(network, 3, kind, Role::Client(1), settings)?;
        server.ready()?;
        client.ready()?;
        subject.ready()?;
        let trio = Trio { server, client, subject };
        trio.subject_is(Status::Alive)?;
        trio.check_is("serfHealth", "passing")?;
        Ok(trio)
    }

    /// Waits until both real agents see the subject with this status.
    fn subject_is(&self, status: Status) -> Result<()> {
        wait::until("the subject's status", SETTLE_TIMEOUT, || {
            self.server.sees(&self.subject.name, status)?;
            self.client.sees(&self.subject.name, status)
        })
    }

    /// Waits until the server's catalog has the subject's check with this status.
    fn check_is(&self, check: &str, status: &str) -> Result<()> {
        wait::until("the subject's check", SETTLE_TIMEOUT, || {
            self.server.shows_check(&self.subject.name, check, status)
        })
    }
}

/// The agent joins, and from then on no real agent ever suspects it.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn stays_alive(kind: Program, encrypted: bool) -> Result<()> {
    let settings = if encrypted { json!({ "encrypt": KEY }) } else { json!({}) };
    let trio = Trio::start(kind, &settings)?;
    let name = &trio.subject.name;
    wait::until("the subject's own view", SETTLE_TIMEOUT, || {
        trio.subject.sees(&trio.server.name, Status::Alive)?;
        trio.subject.sees(&trio.client.name, Status::Alive)
    })?;
    let span = watch_time(Duration::from_secs(12), Duration::from_secs(180));
    in_good_standing(&trio.server, &trio.client, name, span)
}

/// The agent's services and checks appear in the catalog, follow all changes, and disappear.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn services_follow(kind: Program) -> Result<()> {
    let trio = Trio::start(kind, &json!({}))?;
    let Trio { server, subject, .. } = &trio;
    let door = TcpListener::bind((subject.network.address(3), 0))?;
    let address = door.local_addr()?;
    let service = json!({
        "Name": "thermo", "Port": 9000, "Tags": ["celsius"],
        "Checks": [
            { "CheckID": "temperature", "Name": "temperature", "TTL": "600s" },
            { "CheckID": "door", "Name": "door", "TCP": address.to_string(), "Interval": "1s", "Timeout": "1s" },
        ],
    });
    subject.http.put("/v1/agent/service/register", &service.to_string())?;

    let row = wait::until("the service", SETTLE_TIMEOUT, || server.shows_service(&subject.name, "thermo"))?;
    let as_registered = row["ServicePort"] == 9000 && row["ServiceTags"] == json!(["celsius"]);
    wait::check(as_registered, || format!("the catalog has {row}"))?;
    trio.check_is("temperature", "critical")?;
    trio.check_is("door", "passing")?;

    subject.http.put("/v1/agent/check/pass/temperature?note=21+C", "")?;
    trio.check_is("temperature", "passing")?;
    let checks = server.http.get(&format!("/v1/health/node/{}", subject.name))?;
    let note = list(&checks).iter().find(|check| text(check, "CheckID") == "temperature").map(|c| text(c, "Output"));
    wait::check(note == Some("21 C"), || format!("the note in the catalog is {note:?}"))?;
    wait::until("the service's name", SETTLE_TIMEOUT, || {
        let found = dns::ask(server.dns(), "thermo.service.consul", RecordType::A)?;
        let is_right = matches!(found.records[..], [Record::A(address)] if address == subject.network.address(3));
        wait::check(is_right, || format!("{found:?}"))
    })?;
    subject.http.put("/v1/agent/check/warn/temperature", "")?;
    trio.check_is("temperature", "warning")?;
    subject.http.put("/v1/agent/check/fail/temperature", "")?;
    trio.check_is("temperature", "critical")?;

    drop(door);
    trio.check_is("door", "critical")?;
    let _door = TcpListener::bind(address)?;
    trio.check_is("door", "passing")?;

    subject.http.put("/v1/agent/service/deregister/thermo", "")?;
    wait::until("the service's end", SETTLE_TIMEOUT, || {
        let rows = server.http.get("/v1/catalog/service/thermo")?;
        let checks = server.http.get("/v1/health/checks/thermo")?;
        wait::check(list(&rows).is_empty() && list(&checks).is_empty(), || format!("{rows} {checks}"))
    })
}

/// SIGTERM makes a client leave. All agents then show it as `left`, and the catalog does not have it any more.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn leaves(kind: Program) -> Result<()> {
    let mut trio = Trio::start(kind, &json!({ "encrypt": KEY }))?;
    let status = trio.subject.terminate()?;
    wait::check(status.success(), || format!("a graceful leave ended with {status}"))?;
    trio.subject_is(Status::Left)?;
    wait::until("the node's end in the catalog", RECONCILE_INTERVAL + SETTLE_TIMEOUT, || {
        let nodes = trio.server.http.get("/v1/catalog/nodes")?;
        let gone = list(&nodes).iter().all(|node| text(node, "Node") != trio.subject.name);
        wait::check(gone, || nodes.to_string())
    })?;
    // No agent may have declared it failed before it had left.
    let log = trio.server.log();
    let failed = log.lines().find(|line| line.contains(&format!("EventMemberFailed: {}", trio.subject.name)));
    wait::check(failed.is_none(), || format!("the server logged {failed:?}"))
}

/// When the agent is killed, it becomes `failed`. When it is started again, it is alive again, although its incarnation
/// is low.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn fails_and_returns(kind: Program) -> Result<()> {
    let mut trio = Trio::start(kind, &json!({}))?;
    trio.subject.kill()?;
    trio.subject_is(Status::Failed)?;
    trio.check_is("serfHealth", "critical")?;
    trio.subject.restart()?;
    trio.subject.ready()?;
    trio.subject_is(Status::Alive)?;
    trio.check_is("serfHealth", "passing")
}

/// When the agent hangs, it becomes `failed`. When it continues with its old state, it refutes its own death.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn refutes(kind: Program) -> Result<()> {
    let mut trio = Trio::start(kind, &json!({}))?;
    trio.subject.pause()?;
    trio.subject_is(Status::Failed)?;
    trio.subject.resume()?;
    trio.subject_is(Status::Alive)?;
    trio.check_is("serfHealth", "passing")?;
    // It must not go on believing that the others are dead.
    wait::until("the subject's own view", SETTLE_TIMEOUT, || {
        trio.subject.sees(&trio.server.name, Status::Alive)?;
        trio.subject.sees(&trio.client.name, Status::Alive)
    })
}

/// Checks for `span` that both agents see `name` alive and passing, and that neither of them suspects it or any other
/// member.
///
/// # Errors
///
/// When something is not as expected. The message says what.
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
    let checks = server.http.get(&format!("/v1/health/node/{node}"))?;
    let row = list(&checks).iter().find(|check| text(check, "CheckID") == "serfHealth");
    row.and_then(|row| row["ModifyIndex"].as_u64()).ok_or_else(|| format!("no serfHealth in {checks}").into())
}

/// After a crash, the agent finds the cluster again without a seed. After a leave it does so only if its configuration
/// allows that.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn finds_back(kind: Program, rejoin: bool) -> Result<()> {
    let network = Network::free()?;
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &json!({}))?;
    let settings = json!({ "retry_join": [], "rejoin_after_leave": rejoin });
    let mut subject = Agent::start(network, 2, kind, Role::Client(1), &settings)?;
    server.ready()?;
    wait::until("the subject to join", SETTLE_TIMEOUT, || {
        subject.http.put(&format!("/v1/agent/join/{}", server.gossip()), "")
    })?;
    wait::until("the subject in the pool", SETTLE_TIMEOUT, || server.sees(&subject.name, Status::Alive))?;
    let data = subject.data("serf/local.snapshot");
    wait::until("the member on its disk", SETTLE_TIMEOUT, || {
        let text = std::fs::read_to_string(&data)?;
        wait::check(text.contains(&format!("alive: {} ", server.name)), || text)
    })?;
    subject.kill()?;
    wait::until("the subject's failure", SETTLE_TIMEOUT, || server.sees(&subject.name, Status::Failed))?;
    subject.restart()?;
    wait::until("the subject's return", SETTLE_TIMEOUT, || server.sees(&subject.name, Status::Alive))?;
    subject.terminate()?;
    wait::until("the subject's leave", SETTLE_TIMEOUT, || server.sees(&subject.name, Status::Left))?;
    subject.restart()?;
    if rejoin {
        return wait::until("its return after the leave", SETTLE_TIMEOUT, || server.sees(&subject.name, Status::Alive));
    }
    wait::until("its API", SETTLE_TIMEOUT, || subject.sees(&subject.name, Status::Alive))?;
    wait::holds("staying away after a leave", Duration::from_secs(5), || server.sees(&subject.name, Status::Left))
}

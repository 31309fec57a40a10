//! Measures the processor time of a server for one read over HTTP, and of a server and a client for one DNS question.

use std::{
    net::{SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

use serde_json::json;

use super::{SIDES, cluster, in_turns, load, proc::Usage, table::Table};
use crate::{
    Result,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    dns::{self, RecordType},
    faults::side_by_side,
    subject::Program,
    wait,
};

/// HTTP connections that each have one open request.
const CONNECTIONS: usize = 16;
/// Sockets that ask DNS questions.
const SOCKETS: usize = 8;
/// Open questions of each socket. Together they are fewer than a socket's buffer holds.
const OPEN: u16 = 12;
/// After this, the open questions of a socket count as lost and are asked again.
const LOST: Duration = Duration::from_millis(500);

/// Number of keys.
const KEYS: usize = 5000;

/// Reads over HTTP: name of the figure and path. `NUMBER` stands for each key in turn.
const READS: [(&str, &str); 5] = [
    ("GET of a key, each request another", "/v1/kv/key/NUMBER"),
    ("GET of a key, stale", "/v1/kv/key/NUMBER?stale"),
    ("GET of a key, consistent", "/v1/kv/key/NUMBER?consistent"),
    ("healthy instances of a service with 10", "/v1/health/service/ten?passing"),
    ("names of all services", "/v1/catalog/services"),
];

/// The service with ten instances.
const TEN: &str = "ten.service.consul";

/// DNS questions to the server: name of the figure, name and type.
const QUESTIONS: [(&str, &str, RecordType); 4] = [
    ("DNS: address of a node", "node-1.node.consul", RecordType::A),
    ("DNS: SRV of a service with 10 instances", TEN, RecordType::Srv),
    ("DNS: SRV of a service with 100 instances, cut to 512 bytes", "hundred.service.consul", RecordType::Srv),
    ("DNS: a name that does not exist", "nobody.service.consul", RecordType::A),
];

/// Runs each load for `span` on each side.
///
/// # Errors
///
/// When a cluster does not come up or refuses a request.
pub fn run(table: &mut Table, span: Duration) -> Result<()> {
    let [ours, theirs] = SIDES.map(start);
    in_turns(&[ours?, theirs?], span, |side, cluster, _, span| {
        let (server, client) = (cluster.server(), &cluster.clients[0]);
        for (name, path) in READS {
            let paths: Vec<String> = (0..KEYS).map(|key| path.replace("NUMBER", &key.to_string())).collect();
            let before = Usage::of(server.id())?.cpu;
            let times = load::during(span, server.http.address(), CONNECTIONS, |connection, thread, number| {
                connection.request("GET", &paths[(number * CONNECTIONS + thread) % KEYS], "")
            })?;
            table.put(name, "µs", side, (Usage::of(server.id())?.cpu - before) / times.len() as f64 * 1e6);
        }
        let through_client = ("DNS through a client: SRV of a service with 10 instances", TEN, RecordType::Srv);
        let asked = QUESTIONS.map(|question| (server, question)).into_iter().chain([(client, through_client)]);
        for (agent, (figure, name, kind)) in asked {
            let before = Usage::of(agent.id())?.cpu;
            let answers = questions(agent.dns(), name, kind, span)?;
            table.put(figure, "µs", side, (Usage::of(agent.id())?.cpu - before) / answers as f64 * 1e6);
        }
        Ok(())
    })
}

/// Starts a server with what is read, and a client.
fn start(side: Program) -> Result<Cluster> {
    let cluster = cluster(side).clients(1).start()?;
    fill(cluster.server())?;
    let client = &cluster.clients[0];
    wait::until("DNS of the client", SETTLE_TIMEOUT, || {
        wait::check(!dns::ask(client.dns(), TEN, RecordType::Srv)?.records.is_empty(), || "no instances".to_owned())
    })?;
    Ok(cluster)
}

/// Writes the keys, a service with ten instances and one with a hundred.
fn fill(server: &Agent) -> Result<()> {
    load::each(KEYS, server.http.address(), |connection, key| {
        connection.request("PUT", &format!("/v1/kv/key/{key}"), "v".repeat(100))
    })?;
    for number in 1..=100 {
        for service in if number <= 10 { &["ten", "hundred"][..] } else { &["hundred"] } {
            let registration = json!({
                "Node": format!("node-{number}"), "Address": format!("10.0.0.{number}"),
                "Service": { "Service": service, "Port": 80, "Tags": ["a", "b"] },
                "Check": { "CheckID": service, "Name": "up", "Status": "passing", "ServiceID": service },
            });
            server.http.put("/v1/catalog/register", &registration.to_string())?;
        }
    }
    Ok(())
}

/// Asks the same question again and again for `span`. Returns the number of answers.
fn questions(server: SocketAddr, name: &str, kind: RecordType, span: Duration) -> Result<usize> {
    let one = || -> Result<usize> {
        let socket = UdpSocket::bind((server.ip(), 0))?;
        socket.connect(server)?;
        socket.set_read_timeout(Some(LOST))?;
        let all = (0..OPEN).map(|id| dns::question(id, name, kind, false)).collect::<Result<Vec<_>>>()?;
        let ask_all = || all.iter().try_for_each(|question| socket.send(question).map(|_| ()));
        let (deadline, mut answers, mut buffer) = (Instant::now() + span, 0, [0; 512]);
        ask_all()?;
        while Instant::now() < deadline {
            match socket.recv(&mut buffer) {
                Ok(length) => {
                    let id = buffer.first_chunk().map(|id| u16::from_be_bytes(*id)).filter(|_| length > 2);
                    let question = id.and_then(|id| all.get(usize::from(id))).ok_or("a damaged answer")?;
                    answers += 1;
                    socket.send(question)?;
                }
                Err(error) if matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut) => {
                    ask_all()?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(answers)
    };
    Ok(side_by_side(&[(); SOCKETS], SOCKETS, |()| one())?.into_iter().sum())
}

//! The RPC port without TLS, and the gossip port between datacenters.

use agent_core::wire::msgpack::Reader;
use agent_tests::{
    hostile::{Attacker, Victim, captured, unhex},
    http::text,
};

use super::*;

const PLAIN: u8 = 0;
const RAFT: u8 = 1;
const YAMUX: u8 = 4;
const SNAPSHOT: u8 = 5;

/// The calls that were captured from Consul, without those that wait or change who the servers are.
fn calls() -> Result<Vec<Vec<u8>>> {
    let mut calls = Vec::new();
    for call in captured("rpc")? {
        let hex = text(&call, "request_hex");
        let waits = call["request_decoded"]["args"]["MinQueryIndex"].as_u64().is_some_and(|index| index > 0);
        if hex.is_empty() || waits || text(&call, "method").starts_with("Operator.RaftRemove") {
            continue;
        }
        calls.push(unhex(hex)?);
    }
    Ok(calls)
}

/// Whether a reply has no error.
fn is_success(reply: &[u8]) -> Option<bool> {
    let mut reader = Reader::new(reply);
    reader.map().ok()?;
    (reader.text().ok()? == "Error").then_some(reader.text().ok()?.is_empty())
}

#[test]
fn calls_streams_and_snapshots() -> Result<()> {
    isolated(|| {
        // A damaged call may become a blocking query.
        let settings = json!({"connect": {"enabled": true}, "max_query_time": "10ms"});
        let agent = server(settings)?;
        survived(&agent, send_calls(&agent))
    })
}

fn send_calls(agent: &Agent) -> Result<()> {
    let (port, calls) = (agent.rpc(), calls()?);
    let (mut damage, mut reactions) = (Damage::new(), BTreeSet::new());
    for _ in 0..count(1500) {
        let call = damage.pick(&calls).clone();
        let reply = exchange(port, &[&[PLAIN], &damage.of(&[call])[..]].concat())?;
        reactions.extend(is_success(&reply).map(|is_success| if is_success { "answered" } else { "refused" }));
    }
    for _ in 0..count(300) {
        let call = damage.pick(&calls);
        let frame = |kind: u8, flags: u8, stream: u8, length: usize| {
            [[0, kind, 0, flags], [0, 0, 0, stream], (length as u32).to_be_bytes()].concat()
        };
        // A ping, and a stream that is opened, gets a call, and is closed.
        let frames =
            [frame(2, 1, 0, 7), frame(1, 1, 1, 0), frame(0, 0, 1, call.len()), call.clone(), frame(1, 4, 1, 0)];
        let mut frames = Vec::from(frames);
        let at = damage.below(frames.len());
        frames[at] = damage.of(&frames[at..=at]);
        let answer = exchange(port, &[&[YAMUX], &frames.concat()[..]].concat())?;
        reactions.extend(answer.starts_with(&frame(2, 2, 0, 7)).then_some("ping answered"));
        // Only the addresses of servers are heard here.
        exchange(port, &[&[RAFT], &frames.concat()[..]].concat())?;
    }
    let archive = agent.http.get_bytes("/v1/snapshot")?;
    let restore = b"\x82\xaaDatacenter\xa3dc1\xa2Op\x01".to_vec();
    for _ in 0..count(40) {
        let mut parts = [restore.clone(), archive.clone()];
        let at = damage.below(2);
        parts[at] = damage.of(&parts[at..=at]);
        let reply = exchange(port, &[&[SNAPSHOT], &parts.concat()[..]].concat())?;
        reactions.extend((!reply.is_empty()).then_some("snapshot answered"));
    }
    shown(&reactions, &["answered", "refused", "ping answered", "snapshot answered"])
}

/// `hostile_load` does the same on the LAN port, with more messages.
#[test]
fn gossip_between_datacenters() -> Result<()> {
    isolated(|| {
        let agent = server(json!({}))?;
        let door = SocketAddr::new(agent.address(), agent.network.ports.serf_wan);
        let victim = Victim { name: format!("{}.dc1", agent.name), door, key: None, burst: 64, datacenter: "dc9" };
        // After each burst, it waits for the answer to a ping.
        let attack = Attacker::new(Damage::new().below(256) as u8, door.ip(), "dc9")?.attack(&victim, count(1000));
        survived(&agent, attack.map(drop))
    })
}

//! Multicast DNS: the agent's announcement, its search for others, and its look-ups of `.local` names.

use std::{fs, net::UdpSocket};

use agent_embedded::mdns::{Announcement, QUESTION};
use agent_tests::http::text;

use super::{
    dns::{A, PTR, RESPONSE, Record, SRV, TXT, damaged, host_records, message, name, record},
    *,
};

const AGENT: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 1);
const STRANGER: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 2);
const GROUP: (Ipv4Addr, u16) = (Ipv4Addr::new(224, 0, 0, 251), 5353);
const SERVICE: &str = "_consul._tcp.local";
const NODE_ID: &str = "00000001-0000-0000-0000-000000000000";
const ANY: u16 = 255;
/// Messages that are sent at once. A socket has room for them.
const BURST: usize = 25;

/// Another device in the agent's network.
struct Device {
    /// On port 5353, in the group.
    member: UdpSocket,
    /// On other ports, so that they get answers directly: to damaged questions, and to whole ones.
    asker: UdpSocket,
    honest: UdpSocket,
    damage: Damage,
}

fn beside_agent(mut settings: Value, test: impl FnOnce(&Agent, Device) -> Result<()> + Send) -> Result<()> {
    let switch = Switch::new()?;
    let (here, there) = (switch.host(AGENT)?, switch.host(STRANGER)?);
    there.command("ip").args(["route", "add", "224.0.0.0/4", "dev", "eth0"]).status()?;
    let device = there.inside(|| {
        let (member, asker) = (UdpSocket::bind(("0.0.0.0", GROUP.1))?, UdpSocket::bind((STRANGER, 0))?);
        member.join_multicast_v4(&GROUP.0, &STRANGER)?;
        member.set_read_timeout(Some(TIMEOUT))?;
        asker.set_nonblocking(true)?;
        let honest = UdpSocket::bind((STRANGER, 0))?;
        honest.set_read_timeout(Some(Duration::from_secs(1)))?;
        for socket in [&member, &asker, &honest] {
            socket.set_multicast_loop_v4(false)?;
        }
        Ok(Device { member, asker, honest, damage: Damage::new() })
    })?;
    settings["bind_addr"] = json!(AGENT);
    settings["node_id"] = NODE_ID.into();
    here.inside(|| {
        let agent = Agent::start(Network::free()?, 1, Program::Lictor, Role::Client(0), &settings)?;
        wait::until("the agent", TIMEOUT, || agent.http.get("/v1/agent/members"))?;
        survived(&agent, test(&agent, device))
    })
}

/// The announcement of an agent that gossips at `address`.
fn announcement(instance: &str, host: &str, address: [u8; 4], port: u16) -> Vec<Record> {
    let instance = format!("{instance}.{SERVICE}");
    vec![
        record(SERVICE, PTR, &name(&instance)),
        record(&instance, SRV, &[&[0; 4][..], &port.to_be_bytes(), &name(host)].concat()),
        record(&instance, TXT, b"\x06dc=dc1\x08wan=8302"),
        record(host, A, &address),
    ]
}

/// Waits until the agent has read everything on port 5353.
fn is_read(agent: &Agent) -> Result<()> {
    no_panic(&agent.log())?;
    let sockets = fs::read_to_string(format!("/proc/{}/net/udp", agent.id()))?;
    let waits = |line: &&str| line.contains(":14E9 ") && !line.contains(" 00000000:00000000 ");
    sockets.lines().find(waits).map_or(Ok(()), |line| Err(line.into()))
}

#[test]
fn messages_to_an_announced_agent() -> Result<()> {
    beside_agent(json!({"lictor": {"announce": true}}), |agent, Device { member, asker, honest, mut damage }| {
        // Returns when a whole question is answered, and how many damaged ones were answered before it.
        let answers = || -> Result<usize> {
            let mut answer = [0; 9000];
            wait::until("an answer or a panic", TIMEOUT, || {
                if no_panic(&agent.log()).is_ok() {
                    honest.send_to(QUESTION, GROUP)?;
                    let length = honest.recv(&mut answer)?;
                    Announcement::read(&answer[..length]).ok_or("it is no announcement")?;
                }
                Ok(())
            })?;
            no_panic(&agent.log())?;
            Ok(std::iter::from_fn(|| asker.recv(&mut answer).ok()).count())
        };
        answers()?;
        let host = format!("{NODE_ID}.local");
        let instance = format!("{}.{SERVICE}", agent.name);
        let questions = [record(SERVICE, PTR, &[]), record(&instance, ANY, &[]), record(&host, A, &[])];
        let others = [announcement("other", "other.local", [127, 0, 0, 9], 9), host_records("other.local")].concat();
        let mut answered = 0;
        for _ in 0..count(60) {
            for _ in 0..BURST {
                member.send_to(&damaged(&mut damage, RESPONSE, &[], &others), GROUP)?;
                asker.send_to(&damaged(&mut damage, 0, &questions, &others), GROUP)?;
            }
            answered += answers()?;
        }
        wait::check(answered >= count(60), || format!("only {answered} damaged questions were answered"))?;
        // Records with the agent's own names make it choose others, during which it does not answer.
        let own = [announcement(&agent.name, &host, [127, 0, 0, 9], 9), host_records(&host)].concat();
        for _ in 0..count(20) {
            for _ in 0..BURST {
                member.send_to(&damaged(&mut damage, RESPONSE, &[], &own), GROUP)?;
                member.send_to(&damaged(&mut damage, 0, &questions, &own), GROUP)?;
            }
            wait::until("the agent to read", TIMEOUT, || is_read(agent))?;
        }
        answers().map(drop)
    })
}

#[test]
fn answers_to_a_search_for_agents() -> Result<()> {
    beside_agent(json!({"retry_join": ["mdns"]}), |agent, Device { member, mut damage, .. }| {
        let seed = Mock::start(|_, _| Ok(()))?;
        let whole = announcement("whole", "whole.local", [127, 0, 0, 1], seed.address.port());
        let others = [announcement("other", "other.local", [127, 0, 0, 9], 9), host_records("other.local")].concat();
        for _ in 0..count(1) {
            // The search has begun when its question arrives.
            member.recv(&mut [0; 9000])?;
            for _ in 0..12 {
                for _ in 0..2 * BURST {
                    member.send_to(&damaged(&mut damage, RESPONSE, &[], &others), GROUP)?;
                }
                wait::until("the agent to read", TIMEOUT, || is_read(agent))?;
            }
            let before = seed.served();
            wait::until("the agent to join", TIMEOUT, || {
                member.send_to(&message(0, RESPONSE, &[], &whole), GROUP)?;
                wait::check(seed.served() > before, || "it has not connected".to_owned())
            })?;
        }
        Ok(())
    })
}

#[test]
fn answers_to_look_ups_of_local_names() -> Result<()> {
    beside_agent(json!({}), |agent, Device { member, mut damage, .. }| {
        let mut query = [0; 9000];
        let others = host_records("other.local");
        let hosts = Vec::from_iter((0..count(20)).map(|number| format!("host{number}.local")));
        for some in hosts.chunks(20) {
            for host in some {
                let check = json!({"Name": host, "TCP": format!("{host}:9"), "Interval": "1s"});
                agent.http.put("/v1/agent/check/register", &check.to_string())?;
            }
            let mut unanswered = some.to_vec();
            while !unanswered.is_empty() {
                let (_, from) = member.recv_from(&mut query)?;
                let asked = unanswered.iter().position(|host| query[12..].starts_with(&name(host)));
                let Some(host) = asked.filter(|_| from.port() != GROUP.1).map(|at| unanswered.remove(at)) else {
                    continue;
                };
                let questions = [record(&host, A, &[])];
                let mut replies = Vec::from_iter((0..50).map(|_| damaged(&mut damage, RESPONSE, &questions, &others)));
                replies.push(message(0, RESPONSE, &[], &[record(&host, A, &[127, 0, 0, 8])]));
                for reply in replies {
                    member.send_to(&[&query[..2], reply.get(2..).unwrap_or_default()].concat(), from)?;
                }
            }
            // Only the last reply has this address, so the others were read before it.
            wait::until("an address from the last reply", TIMEOUT, || {
                let checks = agent.http.get("/v1/agent/checks")?;
                let found = some.iter().filter(|host| text(&checks[host], "Output").contains("127.0.0.8:9")).count();
                wait::check(found > some.len() / 2, || checks.to_string())
            })?;
            for host in some {
                agent.http.put(&format!("/v1/agent/check/deregister/{host}"), "")?;
            }
        }
        Ok(())
    })
}

//! DNS queries, and the replies of recursors.

use std::net::UdpSocket;

use agent_tests::dns::{RecordType, question};

use super::*;

pub const A: u16 = 1;
pub const PTR: u16 = 12;
pub const TXT: u16 = 16;
pub const SRV: u16 = 33;
/// The flags of an authoritative response.
pub const RESPONSE: u16 = 0x8400;
const NO_ERROR: u8 = 0;
const FORMAT_ERROR: u8 = 1;
const NO_SUCH_NAME: u8 = 3;

/// A record, or without data a question.
#[derive(Clone)]
pub struct Record {
    pub owner: Vec<u8>,
    pub kind: u16,
    pub data: Vec<u8>,
}

pub fn name(text: &str) -> Vec<u8> {
    text.split('.').chain([""]).flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat()).collect()
}

pub fn record(owner: &str, kind: u16, data: &[u8]) -> Record {
    Record { owner: name(owner), kind, data: data.to_vec() }
}

/// Writes a message. The records of a query are authorities, as in a probe of multicast DNS.
pub fn message(id: u16, flags: u16, questions: &[Record], records: &[Record]) -> Vec<u8> {
    let (answers, authorities) = if flags == RESPONSE { (records.len(), 0) } else { (0, records.len()) };
    let header = [id, flags, questions.len() as u16, answers as u16, authorities as u16, 0];
    let mut bytes = header.map(u16::to_be_bytes).concat();
    for Record { owner, kind, .. } in questions {
        bytes.extend([owner, &kind.to_be_bytes()[..], &[0, 1]].concat());
    }
    for Record { owner, kind, data } in records {
        let length = (data.len() as u16).to_be_bytes();
        bytes.extend([owner, &kind.to_be_bytes()[..], &[0, 1, 0, 0, 0, 120], &length, data].concat());
    }
    bytes
}

/// Records of the types that have parsers of their own, for the host `owner`.
pub fn host_records(owner: &str) -> Vec<Record> {
    let host = name(owner);
    [
        (A, vec![127, 0, 0, 9]),
        (5, host.clone()),
        (6, [&host[..], &host, &[1; 20]].concat()),
        (PTR, vec![0xc0, 12]),
        (13, b"\x03arm\x05linux".to_vec()),
        (15, [&[0, 10], &host[..]].concat()),
        (TXT, b"\x06dc=dc9\x04flag".to_vec()),
        (28, [&[0xfe, 0x80][..], &[0; 13], &[9]].concat()),
        (SRV, [&[0, 0, 0, 0, 0, 9], &host[..]].concat()),
        (41, vec![0, 8, 0, 7, 0, 1, 24, 0, 10, 0, 0]),
        (47, [&host[..], &[0, 4, 0x40, 0, 0, 8]].concat()),
        (65, b"\0\x01\0\0\x01\0\x03\x02h2\0\x04\0\x04\x7f\0\0\x09".to_vec()),
        (257, b"\0\x05issueca.test; a=b".to_vec()),
    ]
    .map(|(kind, data)| record(owner, kind, &data))
    .into()
}

/// Damages a message as a whole, or one field of its last record. Then all lengths are right, and nothing follows the field.
pub fn damaged(damage: &mut Damage, flags: u16, questions: &[Record], records: &[Record]) -> Vec<u8> {
    let mut records = Vec::from_iter((0..=damage.below(4)).map(|_| damage.pick(records).clone()));
    let last = records.last_mut().unwrap();
    match damage.below(6) {
        0 => last.data.truncate(damage.below(last.data.len())),
        1 => last.data.clear(),
        2 => last.data = damage.of(std::slice::from_ref(&last.data)),
        3 => last.owner = damage.of(std::slice::from_ref(&last.owner)),
        _ => return damage.of(&[message(0, flags, questions, &records)]),
    }
    message(0, flags, questions, &records)
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&(message.len() as u16).to_be_bytes(), message].concat()
}

fn socket(to: SocketAddr) -> Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect(to)?;
    Ok(socket)
}

#[test]
fn queries() -> Result<()> {
    isolated(|| {
        let agent = server(json!({"services": [{"name": "web", "tags": ["v1"], "port": 80}]}))?;
        survived(&agent, send_queries(agent.dns()))
    })
}

fn send_queries(port: SocketAddr) -> Result<()> {
    const LAST: u16 = 0x5a5a;
    let names = [
        "v1.web.service.dc1.consul",
        "_web._v1.service.consul",
        "lictor-1.node.consul",
        "7f000001.addr.dc1.consul",
        "geo.query.consul",
        "web.connect.consul",
        "1.0.0.127.in-addr.arpa",
    ];
    let mut queries = Vec::new();
    for (name, kind) in names.into_iter().flat_map(|name| [(name, RecordType::A), (name, RecordType::Srv)]) {
        let edns = question(1, name, kind, true)?;
        let subnet = [&edns[..edns.len() - 2], &[0, 11, 0, 8, 0, 7, 0, 1, 24, 0, 10, 0, 0]].concat();
        queries.extend([question(1, name, kind, false)?, edns, subnet]);
    }
    let (mut damage, socket, mut reply) = (Damage::new(), socket(port)?, [0; 4096]);
    let (mut by_udp, mut by_tcp) = (BTreeSet::new(), BTreeSet::new());
    for _ in 0..count(200) {
        for _ in 0..20 {
            socket.send(&damage.of(&queries))?;
        }
        socket.send(&question(LAST, "consul.service.consul", RecordType::A, false)?)?;
        while socket.recv(&mut reply)? < 12 || reply[..2] != LAST.to_be_bytes() {
            by_udp.insert(reply[3] & 15);
        }
        let query = damage.of(&queries);
        let stream = if damage.below(4) == 0 { damage.of(&[framed(&query)]) } else { framed(&query) };
        by_tcp.extend(exchange(port, &stream)?.get(5).map(|flags| flags & 15));
    }
    [by_udp, by_tcp].iter().try_for_each(|codes| shown(codes, &[NO_ERROR, FORMAT_ERROR, NO_SUCH_NAME]))
}

/// The damaged and the whole reply of a recursor to a query without EDNS.
fn replies(query: &[u8], damage: &mut Damage) -> [Vec<u8>; 2] {
    let (owner, kind) = query[12..].split_at(query.len() - 16);
    let asked = [Record { owner: owner.to_vec(), kind: u16::from_be_bytes([kind[0], kind[1]]), data: Vec::new() }];
    let records = host_records("db.example");
    let whole = message(0, RESPONSE, &asked, &[record("db.example", A, &[127, 0, 0, 8])]);
    [damaged(damage, RESPONSE, &asked, &records), whole]
        .map(|reply| [&query[..2], reply.get(2..).unwrap_or_default()].concat())
}

#[test]
fn replies_of_recursors() -> Result<()> {
    isolated(|| {
        let by_tcp = Mock::start(|mut stream, damage| {
            let mut length = [0; 2];
            stream.read_exact(&mut length)?;
            let mut query = vec![0; u16::from_be_bytes(length).into()];
            stream.read_exact(&mut query)?;
            finish(stream, &replies(&query, damage).map(|reply| framed(&reply)).concat());
            Ok(())
        })?;
        let by_udp = UdpSocket::bind(by_tcp.address)?;
        by_udp.set_read_timeout(Some(TIMEOUT))?;
        let settings = json!({"recursors": [by_tcp.address], "services": [{"name": "db", "address": "db.example"}]});
        let agent = server(settings)?;
        agent.node(&agent.name).wait_for_service("db")?;
        survived(&agent, ask_recursor(agent.dns(), &by_udp, &by_tcp))
    })
}

fn ask_recursor(port: SocketAddr, by_udp: &UdpSocket, by_tcp: &Mock) -> Result<()> {
    let (mut damage, client, mut buffer) = (Damage::new(), socket(port)?, [0; 4096]);
    let mut reactions = BTreeSet::new();
    for round in 0..count(600) {
        // The agent passes on the reply for the first name, and reads the records for the second.
        let name = ["db.example", "db.service.consul"][round % 2];
        let query = question(1, name, RecordType::A, false)?;
        client.send(&query)?;
        let (length, agent) = by_udp.recv_from(&mut buffer)?;
        // The whole reply ends the wait if the agent ignores the other.
        for reply in replies(&buffer[..length], &mut damage) {
            by_udp.send_to(&reply, agent)?;
        }
        let length = client.recv(&mut buffer)?;
        let has = |last| buffer[..length].windows(4).any(|address| address == [127, 0, 0, last]);
        reactions.insert((name, [8, 9].into_iter().find(|last| has(*last))));
        if round % 4 == 0 {
            exchange(port, &framed(&query))?;
        }
    }
    wait::check(by_tcp.served() >= count(100), || format!("only {} replies over TCP", by_tcp.served()))?;
    let wanted = [Some(8), Some(9), None].map(|last| [("db.example", last), ("db.service.consul", last)]);
    shown(&reactions, wanted.as_flattened())
}

//! The gateway's DNS server: it knows one name (RFC 1035 §4.1), and one agent by multicast DNS (RFC 6762 §6.7).

use std::net::{Ipv4Addr, SocketAddrV4};

/// Bytes of the header: id, flags, and four counts.
const HEADER: usize = 12;
/// How long the answers are valid, in seconds.
const TTL: u8 = 1;

/// Answers `question`. For an `A` question about `name` the answer is the address, and otherwise that there is no
/// such name.
pub(super) fn answer(question: &[u8], name: &str, address: Ipv4Addr) -> Option<Vec<u8>> {
    let wanted: Vec<u8> =
        name.split('.').flat_map(|label| [&[label.len() as u8][..], label.as_bytes()].concat()).collect();
    // The root's empty label, then the type A and the class IN.
    let known = question.get(HEADER..)?.starts_with(&[&wanted[..], &[0, 0, 1, 0, 1]].concat());
    // Copy the question without what follows. A resolver appends only options there.
    let end = HEADER + question[HEADER..].iter().position(|&byte| byte == 0)? + 5;
    let flags = if known { [0x81, 0x80] } else { [0x81, 0x83] };
    let counts = [0, 1, 0, u8::from(known), 0, 0, 0, 0];
    let mut out = [&question[..2], &flags, &counts, question.get(HEADER..end)?].concat();
    if known {
        // The name is a pointer to the question.
        out.extend([0xc0, HEADER as u8, 0, 1, 0, 1, 0, 0, 0, TTL, 0, 4]);
        out.extend(address.octets());
    }
    Some(out)
}

/// The question for agents, as labels with their lengths.
const AGENTS: &[u8] = b"\x07_consul\x04_tcp\x05local\0";

/// Answers `question` as an agent with this gossip address does that announces itself, if it asks for agents.
pub(super) fn announcement(question: &[u8], agent: SocketAddrV4) -> Option<Vec<u8>> {
    question.get(HEADER..)?.starts_with(AGENTS).then_some(())?;
    let instance = b"\x05north\xc0\x0c";
    let host = b"\x05north\x05local\0";
    let record =
        |name: &[u8], kind: u8, data: &[u8]| [name, &[0, kind, 0, 1, 0, 0, 0, TTL, 0, data.len() as u8], data].concat();
    let port = agent.port().to_be_bytes();
    let records = [
        record(b"\xc0\x0c", 12, instance),
        record(instance, 33, &[&[0; 4], &port[..], host].concat()),
        record(instance, 16, b"\0"),
        record(host, 1, &agent.ip().octets()),
    ];
    let header = [&question[..2], &[0x84, 0, 0, 1, 0, 1, 0, 0, 0, 3]].concat();
    Some([&header, &question[HEADER..HEADER + AGENTS.len() + 4], &records.concat()].concat())
}

//! Asks an agent DNS questions. It has its own decoder, because the agent's decoder is what is tested.

use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use crate::{Result, wait};

/// Types of records the tests ask for (RFC 1035 §3.2.2, RFC 2782).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum RecordType {
    /// IPv4 address.
    A = 1,
    /// Service location.
    Srv = 33,
}

/// The content of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Record {
    /// IPv4 address.
    A(Ipv4Addr),
    /// Port and host name of a service.
    Srv(u16, String),
    /// Another type, by number.
    Other(u16),
}

/// An answer: its code (0: no error, 3: no such name) and the records of its answer section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// RCODE.
    pub code: u8,
    /// Answer section, in order of arrival.
    pub records: Vec<Record>,
}

/// Asks `server` for `name`, without a dot at its end.
///
/// # Errors
///
/// When there is no answer within 3 s or it cannot be read.
pub fn ask(server: SocketAddr, name: &str, kind: RecordType) -> Result<Answer> {
    ask_within(server, name, kind, Duration::from_secs(3))
}

/// Works like [`ask`] with another timeout, for a server that may not run yet.
///
/// # Errors
///
/// When there is no answer within `limit` or it cannot be read.
pub fn ask_within(server: SocketAddr, name: &str, kind: RecordType, limit: Duration) -> Result<Answer> {
    let message = exchange(server, name, kind, limit, false)?;
    parse(&message).ok_or_else(|| format!("DNS {name} at {server}: cannot read {message:02x?}").into())
}

/// Checks that `server` answers `name` with exactly these addresses, in any order.
pub fn resolves(server: SocketAddr, name: &str, addresses: &[Ipv4Addr]) -> Result<()> {
    let mut found = ask(server, name, RecordType::A)?.records;
    let mut wanted = Vec::from_iter(addresses.iter().copied().map(Record::A));
    found.sort();
    wanted.sort();
    wait::check(found == wanted, || format!("{server} answers {name} with {found:?}"))
}

/// Asks for addresses with EDNS. Also returns whether the answer is marked stale (RFC 8914, code 3).
///
/// # Errors
///
/// As [`ask`].
pub fn ask_marked(server: SocketAddr, name: &str) -> Result<(Answer, bool)> {
    let message = exchange(server, name, RecordType::A, Duration::from_secs(4), true)?;
    let answer = parse(&message).ok_or_else(|| format!("DNS {name} at {server}: cannot read {message:02x?}"))?;
    // The EDNS record is the last one, and this is its only option.
    Ok((answer, message.ends_with(&[0, 6, 0, 15, 0, 2, 0, 3])))
}

/// A question as it is sent over UDP, with this ID.
///
/// # Errors
///
/// When a part of the name is too long.
pub fn question(id: u16, name: &str, kind: RecordType, edns: bool) -> Result<Vec<u8>> {
    let mut question = Vec::from(id.to_be_bytes());
    // Recursion desired, one question.
    question.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(edns)]);
    for label in name.split('.') {
        question.push(u8::try_from(label.len())?);
        question.extend(label.bytes());
    }
    question.push(0);
    question.extend((kind as u16).to_be_bytes());
    question.extend([0, 1]);
    if edns {
        // The EDNS record: the root name, type OPT, at most 1,232 bytes for the answer, and no options.
        question.extend([0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
    }
    Ok(question)
}

/// The ID of an answer, and the name and type of the question that it repeats.
pub fn repeated_question(message: &[u8]) -> Option<(u16, String, u16)> {
    let end = skip_name(message, 12)?;
    Some((number(message, 0)?, name(message, 12)?, number(message, end)?))
}

fn exchange(server: SocketAddr, name: &str, kind: RecordType, limit: Duration, edns: bool) -> Result<Vec<u8>> {
    const ID: u16 = 0x4c69;
    let question = question(ID, name, kind, edns)?;
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_read_timeout(Some(limit))?;
    socket.connect(server)?;
    socket.send(&question)?;
    let mut buffer = [0; 4096];
    let length = socket.recv(&mut buffer).map_err(|error| format!("DNS {name} at {server}: {error}"))?;
    let message = &buffer[..length];
    if number(message, 0) != Some(ID) {
        return Err("an answer to another question".into());
    }
    Ok(message.to_vec())
}

/// Reads an answer. Returns `None` if it is damaged.
pub fn parse(message: &[u8]) -> Option<Answer> {
    let code = message.get(3)? & 15;
    let count = number(message, 6)?;
    // Skip our question.
    let mut at = skip_name(message, 12)? + 4;
    let mut records = Vec::new();
    for _ in 0..count {
        at = skip_name(message, at)?;
        let (kind, length) = (number(message, at)?, number(message, at + 8)?);
        let data = at + 10;
        records.push(match kind {
            1 => Record::A(Ipv4Addr::from(<[u8; 4]>::try_from(message.get(data..data + 4)?).ok()?)),
            33 => Record::Srv(number(message, data + 4)?, name(message, data + 6)?),
            other => Record::Other(other),
        });
        at = data + usize::from(length);
    }
    Some(Answer { code, records })
}

fn number(message: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(message.get(at..at + 2)?.try_into().ok()?))
}

/// The offset behind the name at `at`.
fn skip_name(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            length if length >= 0xc0 => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

/// The name at `at`, its pointers followed, without a dot at its end.
fn name(message: &[u8], mut at: usize) -> Option<String> {
    let mut labels = Vec::new();
    // A name has at most 127 labels; more steps are a loop of pointers.
    for _ in 0..256 {
        match *message.get(at)? {
            0 => return Some(labels.join(".")),
            length if length >= 0xc0 => at = usize::from(number(message, at)? & 0x3fff),
            length => {
                let end = at + 1 + usize::from(length);
                labels.push(String::from_utf8_lossy(message.get(at + 1..end)?).into_owned());
                at = end;
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compressed_service_record_is_read_and_every_cut_is_refused() {
        let mut message = vec![0x4c, 0x69, 0x85, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
        message.extend(b"\x03web\x06consul\x00\x00\x21\x00\x01");
        message.extend(b"\xc0\x0c\x00\x21\x00\x01\x00\x00\x00\x00\x00\x0b\x00\x01\x00\x01\x1f\x90\x02n1\xc0\x10");
        let answer = parse(&message).unwrap();
        assert_eq!(answer, Answer { code: 0, records: vec![Record::Srv(8080, "n1.consul".into())] });
        for cut in 0..message.len() {
            assert_eq!(parse(&message[..cut]), None, "{cut}");
        }
    }
}

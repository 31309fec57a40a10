//! Resolves names outside our zones: the configured recursors are asked in turn (dns.md §8).

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use agent_base::{dial, log_seldom};
use agent_core::{checks::Health, dns::Transport};
use hickory_proto::{
    op::{Header, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, Record, RecordType},
    serialize::binary::{BinDecodable as _, BinDecoder},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use super::{HostAddress, Row, Settings, rng};

/// "Recursion available", in the fourth byte of a message.
const RA: u8 = 0x80;

/// The first answer of a recursor, over the same transport as the query. `None`: no recursor has one.
pub(super) async fn ask(settings: &Settings, query: &[u8], via: Transport) -> Option<Vec<u8>> {
    let mut rng = rng();
    for &recursor in &settings.recursors {
        // Use a new random ID. The client's may be known to others, who could forge a reply.
        let id = (rng.next_u32() as u16).to_be_bytes();
        let mut forwarded = query.to_vec();
        forwarded.get_mut(..2)?.copy_from_slice(&id);
        let exchange = async {
            match via {
                Transport::Udp => by_udp(recursor, &forwarded).await,
                Transport::Tcp => by_tcp(recursor, &forwarded).await,
            }
        };
        match timeout(settings.rules.recursor_timeout, exchange).await {
            Ok(Ok(mut reply)) => {
                let code = Head::of(&reply)?.header.metadata.response_code;
                if is_answer(code) {
                    // Clients get the recursor's own bytes, whatever kinds of records they contain.
                    reply[..2].copy_from_slice(&query[..2]);
                    reply[3] |= RA;
                    return Some(reply);
                }
                let code = code.low();
                log::debug!(target: "agent.dns", "recurse failed for question: recursor={recursor} rcode={code}");
            }
            Ok(Err(error)) => failed(recursor, &error),
            Err(_) => failed(recursor, &"it did not answer in time"),
        }
    }
    if !settings.recursors.is_empty() {
        log_seldom!(error, target: "agent.dns", "all resolvers failed for question from client");
    }
    None
}

/// Logs a failure in Consul's words. Any client can cause it with each question.
fn failed(recursor: SocketAddr, why: &dyn std::fmt::Display) {
    log_seldom!(error, target: "agent.dns", "recurse failed: recursor={recursor} error=\"{why}\"");
}

/// The addresses of host `name`: IPv6 if `query` asks for AAAA records, otherwise IPv4. `None`: no recursor knows
/// any.
pub(super) async fn addresses(settings: &Settings, name: &str, query: &[u8]) -> Option<Vec<Row>> {
    let is_v6 = Head::of(query)?.question?.query_type == RecordType::AAAA;
    let name = Name::from_labels(name.split('.').map(str::as_bytes)).ok()?;
    let mut question = Message::new(0, MessageType::Query, OpCode::Query);
    question.metadata.recursion_desired = true;
    question.add_query(Query::query(name, if is_v6 { RecordType::AAAA } else { RecordType::A }));
    let question = question.to_vec().ok()?;
    let mut reply = ask(settings, &question, Transport::Udp).await?;
    // If not all addresses fit into a datagram, get them over TCP (RFC 7766). Keep some of the time that the caller
    // waits: if there is no answer over TCP, some addresses are better than none.
    if Head::of(&reply)?.header.metadata.truncation
        && let Ok(Some(whole)) =
            timeout(settings.rules.recursor_timeout / 2, ask(settings, &question, Transport::Tcp)).await
    {
        reply = whole;
    }
    let found = addresses_in(&reply)?;
    let row = |ip| Row { address: HostAddress::Ip(ip), health: Health::Passing, ..Row::default() };
    (!found.is_empty()).then(|| found.into_iter().map(row).collect())
}

/// The addresses in the answers of a reply. `None`: the reply is malformed.
fn addresses_in(reply: &[u8]) -> Option<Vec<IpAddr>> {
    let Head { header, mut rest, .. } = Head::of(reply)?;
    let mut found = Vec::new();
    for _ in 0..header.counts.answers {
        found.extend(Record::read(&mut rest).ok()?.data.ip_addr());
    }
    Some(found)
}

/// The beginning of a message.
struct Head<'a> {
    header: Header,
    /// Its first question.
    question: Option<Query>,
    /// Its records.
    rest: BinDecoder<'a>,
}

impl<'a> Head<'a> {
    /// `None`: the message is malformed.
    fn of(message: &'a [u8]) -> Option<Self> {
        let mut rest = BinDecoder::new(message);
        let header = Header::read(&mut rest).ok()?;
        let mut question = None;
        // Servers that refuse a query may count its question without repeating it.
        for _ in 0..if rest.is_empty() { 0 } else { header.counts.queries } {
            question.get_or_insert(Query::read(&mut rest).ok()?);
        }
        Some(Head { header, question, rest })
    }
}

/// Whether a reply with this code goes to the client. Otherwise the next recursor is asked.
fn is_answer(code: ResponseCode) -> bool {
    matches!(code, ResponseCode::NoError | ResponseCode::NXDomain)
}

/// Asks over UDP. Every query has its own port, which makes replies hard to forge.
async fn by_udp(recursor: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = dial::udp_to(recursor).await?;
    socket.send(query).await?;
    let mut buf = vec![0; usize::from(u16::MAX)];
    loop {
        let len = socket.recv(&mut buf).await?;
        if is_reply(query, &buf[..len]) {
            buf.truncate(len);
            return Ok(buf);
        }
    }
}

async fn by_tcp(recursor: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = dial::tcp_to(recursor, None).await?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], query].concat()).await?;
    let length = stream.read_u16().await?;
    let mut reply = vec![0; usize::from(length)];
    stream.read_exact(&mut reply).await?;
    if !is_reply(query, &reply) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not a reply to the query"));
    }
    Ok(reply)
}

/// Whether `reply` has the reply flag and the ID and question of `query`. Names are compared without regard to case.
fn is_reply(query: &[u8], reply: &[u8]) -> bool {
    let (Some(query), Some(reply)) = (Head::of(query), Head::of(reply)) else { return false };
    let said = reply.header.metadata;
    // A server that refuses or does not understand a query may answer with the header alone. An answer that clients get
    // must have the question.
    let is_bare = reply.question.is_none() && !is_answer(said.response_code);
    let is_ours = said.id == query.header.metadata.id && said.message_type == MessageType::Response;
    is_ours && (is_bare || query.question == reply.question)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const QR: u8 = 0x80;
    const NO_ERROR: u8 = 0;
    const NX_DOMAIN: u8 = 3;

    #[test]
    fn a_reply_has_the_question_in_any_case() {
        let message =
            |flags: u8, letter: u8, rtype: u8| [7, 7, flags, 0, 0, 1, 0, 0, 0, 0, 0, 0, 1, letter, 0, 0, rtype, 0, 1];
        let query = message(1, b'a', 1);
        assert!(is_reply(&query, &message(QR, b'A', 1)));
        assert!(!is_reply(&query, &message(QR, b'b', 1)), "another name");
        assert!(!is_reply(&query, &message(QR, b'a', 28)), "another type");
    }

    #[test]
    fn a_refusal_may_lack_the_question() {
        let query = [7, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 1, b'a', 0, 0, 1, 0, 1];
        let bare = |flags: u8, code: u8| [7, 7, flags, code, 0, 0, 0, 0, 0, 0, 0, 0];
        assert!(is_reply(&query, &bare(QR, 5)) && is_reply(&query, &bare(QR, 1)));
        assert!(!is_reply(&query, &bare(QR, NO_ERROR)) && !is_reply(&query, &bare(QR, NX_DOMAIN)));
        assert!(!is_reply(&query, &bare(0, 5)), "a query");
        assert!(!is_reply(&[&[8, 8], &query[2..]].concat(), &bare(QR, 5)), "another query");
    }

    proptest! {
        #[test]
        fn any_reply_is_survived(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = addresses_in(&bytes);
            let _ = is_reply(&bytes, &bytes);
        }
    }
}

//! One query to one DNS server: over UDP, and over TCP if the response is truncated (RFC 7766).
//!
//! Each query has a random port and ID, and a response must come from the server and repeat the question (RFC 5452 §9).

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
};

use hickory_proto::{
    op::{Edns, Header, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Record, RecordType},
    serialize::binary::{BinDecodable as _, BinDecoder},
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};

use super::resolv_conf::Config;
use crate::{
    dial::{TIMED_OUT, aliases, tcp_to, udp_to},
    text::io_error_text,
};

/// In bytes. Without EDNS the limit is 512, but some servers send more.
const MAX_DATAGRAM: usize = 4096;
/// The size in bytes that EDNS offers. With its headers, it fits the minimum MTU of IPv6, so it needs no fragments.
const EDNS_PAYLOAD: u16 = 1232;

/// The addresses of one family. There are none if the server does not know the name, or only the other family.
pub(super) type Answer = Result<Vec<IpAddr>, Failure>;

/// Why a server has given no answer. The more helpful kind comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Failure {
    Server(SocketAddr, String),
    Timeout,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Server(server, why) => write!(f, "DNS is not available ({server}: {why})"),
            Failure::Timeout => f.write_str(TIMED_OUT),
        }
    }
}

/// Sends `query`, and waits for its response. The caller limits the wait.
pub(super) async fn ask(server: SocketAddr, query: Query, config: &Config) -> Answer {
    let failed = |why: String| Failure::Server(server, why);
    let mut payload = config.uses_edns.then_some(EDNS_PAYLOAD);
    loop {
        let request = Request::new(query.clone(), payload).map_err(failed)?;
        let response = request.send(server, config.uses_tcp).await.map_err(|error| failed(io_error_text(&error)))?;
        match response.code {
            // The server does not know EDNS (RFC 6891 §7, RFC 2671 §5.3).
            ResponseCode::FormErr | ResponseCode::NotImp if payload.is_some() => payload = None,
            _ => return response.answer.map_err(failed),
        }
    }
}

struct Request {
    id: u16,
    query: Query,
    bytes: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
struct Response {
    code: ResponseCode,
    is_truncated: bool,
    answer: Result<Vec<IpAddr>, String>,
}

impl Request {
    fn new(query: Query, edns_payload: Option<u16>) -> Result<Self, String> {
        let id = rand::random();
        let mut message = Message::new(id, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(query.clone());
        if let Some(payload) = edns_payload {
            let mut edns = Edns::new();
            edns.set_max_payload(payload);
            message.set_edns(edns);
        }
        Ok(Request { id, query, bytes: message.to_vec().map_err(|error| error.to_string())? })
    }

    async fn send(&self, server: SocketAddr, only_tcp: bool) -> io::Result<Response> {
        if only_tcp {
            return self.by_tcp(server).await;
        }
        let response = self.by_udp(server).await?;
        if !response.is_truncated {
            return Ok(response);
        }
        match self.by_tcp(server).await {
            // Some routers have no DNS over TCP, and some addresses are better than none.
            Err(_) if response.answer.as_ref().is_ok_and(|found| !found.is_empty()) => Ok(response),
            whole => whole,
        }
    }

    async fn by_udp(&self, server: SocketAddr) -> io::Result<Response> {
        let socket = udp_to(server).await?;
        socket.send(&self.bytes).await?;
        let mut buffer = vec![0; MAX_DATAGRAM];
        loop {
            let len = tokio::select! {
                received = socket.recv(&mut buffer) => received?,
                // Linux reports a closed port only in this way.
                _ = socket.ready(Interest::ERROR) => {
                    return Err(socket.take_error()?.unwrap_or_else(|| io::ErrorKind::ConnectionRefused.into()));
                }
            };
            if let Some(response) = self.read(&buffer[..len]) {
                return Ok(response);
            }
        }
    }

    async fn by_tcp(&self, server: SocketAddr) -> io::Result<Response> {
        let mut stream = tcp_to(server, None).await?;
        let len = u16::try_from(self.bytes.len()).map_err(io::Error::other)?;
        stream.write_all(&[&len.to_be_bytes()[..], &self.bytes].concat()).await?;
        let len = stream.read_u16().await?;
        let mut message = Vec::new();
        stream.take(len.into()).read_to_end(&mut message).await?;
        self.read(&message).ok_or_else(|| io::Error::other("invalid response"))
    }

    /// Returns `None` if `message` is no response to this request.
    fn read(&self, message: &[u8]) -> Option<Response> {
        let mut rest = BinDecoder::new(message);
        let Header { metadata, counts } = Header::read(&mut rest).ok()?;
        if metadata.id != self.id || metadata.message_type != MessageType::Response {
            return None;
        }
        let is_error = !matches!(metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
        // A server may refuse a query without repeating the question.
        let is_bare_error = is_error && (rest.is_empty() || counts.queries == 0);
        if !is_bare_error && (counts.queries != 1 || Query::read(&mut rest).ok()? != self.query) {
            return None;
        }
        let records = Vec::from_iter((0..counts.answers).map_while(|_| Record::read(&mut rest).ok()));
        let found = self.addresses(&records);
        let answer = match metadata.response_code {
            ResponseCode::NXDomain => Ok(Vec::new()),
            code if is_error => Err(code.to_str().to_lowercase()),
            _ if !found.is_empty() => Ok(found),
            _ if records.len() < counts.answers.into() => Err("invalid response".to_owned()),
            _ if records.is_empty() && !metadata.authoritative && !metadata.recursion_available => {
                Err("the server offers no recursion".to_owned())
            }
            _ => Ok(found),
        };
        Some(Response { code: metadata.response_code, is_truncated: metadata.truncation, answer })
    }

    /// Returns the addresses of the name, or of the end of its chain of aliases. Those of other names do not count.
    fn addresses(&self, records: &[Record]) -> Vec<IpAddr> {
        let name = aliases::follow(&self.query.name, records);
        let own = records.iter().filter(|record| record.name == *name).filter_map(|record| record.data.ip_addr());
        own.filter(|ip| ip.is_ipv4() == (self.query.query_type == RecordType::A)).collect()
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::Name;
    use proptest::prelude::*;
    use tokio::net::UdpSocket;

    use super::*;

    /// With the ID 7: the address of `nas.lan`, the alias `www.lan` for it, and the address of `tv.lan`.
    const RESPONSE: &[u8] = b"\0\x07\x81\x80\0\x01\0\x03\0\0\0\0\x03WWW\x03lan\0\0\x01\0\x01\
        \x03nas\xc0\x10\0\x01\0\x01\0\0\0\0\0\x04\x0a\0\0\x01\
        \xc0\x0c\0\x05\0\x01\0\0\0\0\0\x02\xc0\x19\
        \x02tv\xc0\x10\0\x01\0\x01\0\0\0\0\0\x04\x0a\0\0\x02";
    /// The length of its header and question.
    const QUESTION_END: usize = 25;

    fn query() -> Query {
        Query::query(Name::from_ascii("www.lan.").unwrap(), RecordType::A)
    }

    fn read(message: &[u8]) -> Option<Result<Vec<IpAddr>, String>> {
        Request { id: 7, query: query(), bytes: Vec::new() }.read(message).map(|response| response.answer)
    }

    fn with(changes: &[(usize, u8)]) -> Vec<u8> {
        let mut message = RESPONSE.to_vec();
        for &(at, byte) in changes {
            message[at] = byte;
        }
        message
    }

    #[test]
    fn only_the_addresses_at_the_end_of_the_aliases_count() {
        assert_eq!(read(RESPONSE), Some(Ok(vec![[10, 0, 0, 1].into()])));
        assert_eq!(read(&with(&[(7, 1)])), Some(Ok(Vec::new())));
    }

    #[test]
    fn responses_to_other_queries_are_ignored() {
        for (change, what) in
            [((1, 8), "ID"), ((2, 1), "query"), ((5, 0), "count"), ((13, b'x'), "name"), ((22, 28), "type")]
        {
            assert_eq!(read(&with(&[change])), None, "{what}");
        }
        assert_eq!(read(&with(&[(3, 0x83)])[..12]), None, "only an error may lack the question");
    }

    #[test]
    fn errors_differ_from_unknown_names() {
        let error = |why: &str| Some(Err(why.to_owned()));
        assert_eq!(read(&with(&[(3, 0x83)])), Some(Ok(Vec::new())));
        assert_eq!(read(&with(&[(7, 0)])), Some(Ok(Vec::new())));
        assert_eq!(read(&with(&[(3, 0x82)])), error("server failure"));
        assert_eq!(read(&with(&[(3, 0x85)])[..12]), error("query refused"));
        assert_eq!(read(&with(&[(3, 0), (7, 0)])), error("the server offers no recursion"));
        assert_eq!(read(&RESPONSE[..QUESTION_END + 5]), error("invalid response"));
    }

    #[tokio::test]
    async fn a_forged_response_hides_no_real_one() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let stranger = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let respond = async {
            let mut request = [0; 512];
            let (_, client) = server.recv_from(&mut request).await.unwrap();
            let (high, low) = (request[0], request[1]);
            stranger.send_to(&with(&[(0, high), (1, low), (3, 0x83)]), client).await.unwrap();
            server.send_to(&with(&[(0, !high), (1, low), (3, 0x83)]), client).await.unwrap();
            server.send_to(&with(&[(0, high), (1, low)]), client).await.unwrap();
        };
        let config = Config::read(&mut io::empty(), "pi").unwrap();
        let (answer, ()) = tokio::join!(ask(server.local_addr().unwrap(), query(), &config), respond);
        assert_eq!(answer, Ok(vec![[10, 0, 0, 1].into()]));
    }

    #[tokio::test]
    async fn edns_is_offered_and_left_out_once_after_a_format_error() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap();
        let config = Config::read(&mut "options edns0".as_bytes(), "pi").unwrap();
        let format_error = &b"\0\0\x81\x81\0\0\0\0\0\0\0\0"[..];
        for (second, is_found) in [(RESPONSE, true), (format_error, false)] {
            let respond = async {
                for (payload, response) in [(Some(1232), format_error), (None, second)] {
                    let mut request = [0; 512];
                    let (len, client) = server.recv_from(&mut request).await.unwrap();
                    let edns = Message::from_vec(&request[..len]).unwrap().edns;
                    assert_eq!(edns.map(|edns| edns.max_payload()), payload);
                    server.send_to(&[&request[..2], &response[2..]].concat(), client).await.unwrap();
                }
            };
            let both = async { tokio::join!(ask(address, query(), &config), respond) };
            let (answer, ()) = tokio::time::timeout(crate::dial::TIMEOUT, both).await.unwrap();
            assert_eq!(answer.is_ok(), is_found, "{answer:?}");
        }
    }

    proptest! {
        #[test]
        fn damaged_responses_cause_no_panic(
            changes in prop::collection::vec((0..RESPONSE.len(), any::<u8>()), 1..4),
            len in QUESTION_END..=2 * RESPONSE.len(),
        ) {
            let mut message = with(&changes);
            message.truncate(len);
            prop_assert!(read(&message).and_then(Result::ok).unwrap_or_default().len() <= 3);
        }
    }
}

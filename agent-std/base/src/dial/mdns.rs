//! Queries the addresses of `NAME.local` by multicast DNS (RFC 6762), on all network interfaces.
//!
//! Sockets exist only during a query. The crate `mdns-sd`, which announces agents, would keep a thread and port 5353
//! in every agent and command.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use hickory_proto::{
    op::{Header, Message, MessageType, OpCode, Query},
    rr::{Name, Record, RecordType},
    serialize::binary::{BinDecodable as _, BinDecoder},
};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::{
    net::UdpSocket,
    time::{Instant, sleep, timeout_at},
};

use crate::os::{InterfaceAddress, MULTICAST, POINT_TO_POINT, UP, interface_addresses};

pub(super) const NO_ANSWER: &str = "no such host (no answer by multicast DNS)";

const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
const PORT: u16 = 5353;
/// Maximum size of a message in bytes (RFC 6762 §17).
const MAX_MESSAGE: usize = 9000;
/// Wi-Fi does not retransmit multicast, so a query is sent three times.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long an IPv4 address may follow an IPv6 address in another response (as in RFC 8305 §3).
const RESOLUTION_DELAY: Duration = Duration::from_millis(50);
/// We do not see announcements of new addresses, so this is the TTL for one-shot queries (RFC 6762 §6.7).
const CACHE_TTL: Duration = Duration::from_secs(10);

/// The time and the addresses of recent responses, by name.
static CACHE: Mutex<BTreeMap<String, (Instant, Vec<SocketAddr>)>> = Mutex::new(BTreeMap::new());

/// Returns the result of a recent [`query`].
pub(super) fn cached(host: &str) -> Option<Vec<SocketAddr>> {
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    cache.retain(|_, (received, _)| received.elapsed() < CACHE_TTL);
    cache.get(host).map(|(_, found)| found.clone())
}

/// Returns at least one address of `host`, IPv4 first and with the port 0, or why there is none.
pub(super) async fn query(host: &str) -> Result<Vec<SocketAddr>, String> {
    let name = Name::from_labels(host.split_terminator('.').map(str::as_bytes)).map_err(|_| "invalid host name")?;
    let mut interfaces = interface_addresses().map_err(|error| format!("listing network interfaces: {error}"))?;
    interfaces.retain(|interface| interface.flags & (UP | MULTICAST | POINT_TO_POINT) == UP | MULTICAST);
    interfaces.dedup_by_key(|interface| (interface.index, interface.ip.is_ipv4()));
    if interfaces.is_empty() {
        return Err("no such host (no network interface for multicast DNS)".to_owned());
    }
    let mut found = tokio::select! {
        Ok(found) = Mode::OneShot.exchange(&name, &interfaces) => found,
        Ok(found) = Mode::Group.exchange(&name, &interfaces) => found,
        Ok(found) = Mode::OneShotV6.exchange(&name, &interfaces) => found,
        () = sleep(TIMEOUT) => return Err(NO_ANSWER.to_owned()),
    };
    found.sort_unstable();
    found.dedup();
    CACHE.lock().unwrap_or_else(PoisonError::into_inner).insert(host.to_owned(), (Instant::now(), found.clone()));
    Ok(found)
}

/// How a query is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// From a random port, which gets a unicast response (RFC 6762 §5.1).
    OneShot,
    /// From port 5353, which gets a multicast response. Stateful firewalls drop the unicast one, and some small devices
    /// send none. The socket is bound to the group's address, so it takes no datagrams away from Avahi.
    Group,
    /// For hosts without IPv4.
    OneShotV6,
}

impl Mode {
    /// Repeats the query until it is answered.
    async fn exchange(self, name: &Name, interfaces: &[InterfaceAddress]) -> io::Result<Vec<SocketAddr>> {
        let (delay_ms, local, id): (_, SocketAddr, _) = match self {
            Mode::OneShot => (0, (Ipv4Addr::UNSPECIFIED, 0).into(), Some(rand::random())),
            Mode::Group => (250, (GROUP_V4, PORT).into(), None),
            // A response over IPv6 may lack the IPv4 address, so the others get two attempts first.
            Mode::OneShotV6 => (1500, (Ipv6Addr::UNSPECIFIED, 0).into(), Some(rand::random())),
        };
        sleep(Duration::from_millis(delay_ms)).await;
        let socket = Socket::new(Domain::for_address(local), Type::DGRAM, None)?;
        socket.set_reuse_address(self == Mode::Group)?;
        socket.set_nonblocking(true)?;
        socket.bind(&local.into())?;
        let socket = UdpSocket::from_std(socket.into())?;

        let mut query = Message::new(id.unwrap_or(0), MessageType::Query, OpCode::Query);
        query.add_queries([RecordType::A, RecordType::AAAA].map(|kind| Query::query(name.clone(), kind)));
        let query = query.to_vec().map_err(io::Error::other)?;
        let (mut buffer, mut found) = (vec![0; MAX_MESSAGE], Vec::new());
        while found.is_empty() {
            for interface in interfaces.iter().filter(|interface| interface.ip.is_ipv4() == local.is_ipv4()) {
                // The host may be behind another interface.
                let _ = self.send(&socket, &query, interface).await;
            }
            let mut until = Instant::now() + RETRY_INTERVAL;
            while !found.iter().any(SocketAddr::is_ipv4)
                && let Ok(received) = timeout_at(until, socket.recv_from(&mut buffer)).await
            {
                let (len, from) = received?;
                found.extend(addresses(&buffer[..len], from, name, id).unwrap_or_default());
                if !found.is_empty() {
                    until = until.min(Instant::now() + RESOLUTION_DELAY);
                }
            }
        }
        Ok(found)
    }

    async fn send(self, socket: &UdpSocket, query: &[u8], interface: &InterfaceAddress) -> io::Result<usize> {
        // Some responders ignore any other hop limit than 255 (RFC 6762 §11).
        let group: SocketAddr = match interface.ip {
            IpAddr::V4(ip) => {
                if self == Mode::Group {
                    // This fails if an earlier attempt has joined.
                    let _ = socket.join_multicast_v4(GROUP_V4, ip);
                }
                socket.set_multicast_ttl_v4(255)?;
                SockRef::from(socket).set_multicast_if_v4(&ip)?;
                (GROUP_V4, PORT).into()
            }
            IpAddr::V6(_) => {
                SockRef::from(socket).set_multicast_hops_v6(255)?;
                SocketAddrV6::new(GROUP_V6, PORT, 0, interface.index).into()
            }
        };
        socket.send_to(query, group).await
    }
}

/// Returns the addresses of `name` in a message, or `None` if it is no response to our query. A unicast response could
/// come from another network, so it must repeat the random `id`.
fn addresses(message: &[u8], from: SocketAddr, name: &Name, id: Option<u16>) -> Option<Vec<SocketAddr>> {
    let mut rest = BinDecoder::new(message);
    let Header { metadata, counts } = Header::read(&mut rest).ok()?;
    if from.port() != PORT || metadata.message_type != MessageType::Response || id.is_some_and(|id| id != metadata.id) {
        return None;
    }
    for _ in 0..counts.queries {
        Query::read(&mut rest).ok()?;
    }
    // Addresses are also in the additional section. A TTL of zero withdraws one (RFC 6762 §10.1).
    let records = std::iter::from_fn(|| Record::read(&mut rest).ok()).filter(|it| it.name == *name && it.ttl > 0);
    let address = |record: Record| match record.data.ip_addr()? {
        // It needs its interface, which only a response over IPv6 shows.
        IpAddr::V6(ip) if ip.is_unicast_link_local() => match from {
            SocketAddr::V6(from) if from.scope_id() != 0 => Some(SocketAddrV6::new(ip, 0, 0, from.scope_id()).into()),
            _ => None,
        },
        ip => Some(SocketAddr::new(ip, 0)),
    };
    Some(records.filter_map(address).collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// With the ID 7: an address with the cache-flush bit, a withdrawn one, that of another host, and a link-local one.
    const RESPONSE: &[u8] = b"\0\x07\x84\0\0\0\0\x03\0\0\0\x01\
        \x02PI\x05local\0\0\x01\x80\x01\0\0\0\x78\0\x04\x0a\0\0\x01\
        \xc0\x0c\0\x01\0\x01\0\0\0\0\0\x04\x0a\0\0\x02\
        \x02tv\xc0\x0f\0\x01\0\x01\0\0\0\x78\0\x04\x0a\0\0\x03\
        \xc0\x0c\0\x1c\x80\x01\0\0\0\x78\0\x10\xfe\x80\0\0\0\0\0\0\0\0\0\0\0\0\0\x01";

    fn read(message: &[u8], from: &str, id: Option<u16>) -> Vec<String> {
        let found = addresses(message, from.parse().unwrap(), &Name::from_ascii("pi.local.").unwrap(), id);
        found.unwrap_or_default().iter().map(SocketAddr::to_string).collect()
    }

    #[test]
    fn only_usable_addresses_of_the_name_count() {
        assert_eq!(read(RESPONSE, "10.0.0.1:5353", None), ["10.0.0.1:0"]);
        assert_eq!(read(RESPONSE, "[fe80::1%3]:5353", Some(7)), ["10.0.0.1:0", "[fe80::1%3]:0"]);
    }

    #[test]
    fn only_responses_to_our_query_count() {
        assert!(read(RESPONSE, "10.0.0.1:5353", Some(8)).is_empty());
        assert!(read(RESPONSE, "10.0.0.1:53", Some(7)).is_empty());
        let query = [b"\0\0\0", &RESPONSE[3..]].concat();
        assert!(read(&query, "10.0.0.1:5353", None).is_empty());
    }

    proptest! {
        #[test]
        fn damaged_responses_cause_no_panic(at in 0..RESPONSE.len(), byte: u8, len in 0..=RESPONSE.len()) {
            let mut message = RESPONSE.to_vec();
            message[at] = byte;
            prop_assert!(read(&message[..len], "10.0.0.1:5353", None).len() <= 4);
        }
    }
}

//! Queries the addresses of `NAME.local` by multicast DNS (RFC 6762), on all network interfaces.
//!
//! Sockets exist only during a query. The crate `mdns-sd`, which announces agents, would keep a thread and port 5353
//! in every agent and command.

mod recent;

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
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

use self::recent::Recent;
use super::{Found, aliases, share_of};
use crate::os::{InterfaceAddress, MULTICAST, POINT_TO_POINT, UP, interface_addresses};

const NO_ANSWER: &str = "no such host (no answer by multicast DNS)";
const NO_ANSWER_WITHOUT_PORT: &str = "no such host (no answer by multicast DNS; a firewall may drop it, because another \
    program does not share port 5353: see Avahi's disallow-other-stacks)";

const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
const PORT: u16 = 5353;
/// Maximum size of a message in bytes (RFC 6762 §17).
const MAX_MESSAGE: usize = 9000;
/// Maximum number of addresses of one name. A machine has one for each of its container networks.
const MAX_ADDRESSES: usize = 256;
/// Wi-Fi does not retransmit multicast, so a query is sent three times. For a name that has just failed, it is sent once.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
/// The query from port 5353 is only needed if the first one gets no response.
const GROUP_DELAY: Duration = Duration::from_millis(250);
/// A response over IPv6 may lack the IPv4 address, so IPv4 gets two attempts first.
const IPV6_DELAY: Duration = Duration::from_millis(1500);
/// How long further responses may follow the first: for other interfaces, or the other family (as in RFC 8305 §3).
const RESOLUTION_DELAY: Duration = Duration::from_millis(50);

static RECENT: Recent = Recent::new();

/// Starts a query for `host`, unless there is a recent one. Its addresses have IPv4 first. The caller waits until `deadline`.
pub(super) fn query(host: &str, deadline: Instant) -> recent::Query {
    RECENT.query(host, |is_retry| look_up(host.to_owned(), is_retry, share_of(deadline, 2).min(IPV6_DELAY)))
}

async fn look_up(host: String, is_retry: bool, ipv6_delay: Duration) -> Found {
    let mut name = Name::from_labels(host.split_terminator('.').map(str::as_bytes)).map_err(|_| "invalid host name")?;
    let mut interfaces = interface_addresses().map_err(|error| format!("listing network interfaces: {error}"))?;
    let own = interfaces.clone();
    interfaces.retain(|interface| interface.flags & (UP | MULTICAST | POINT_TO_POINT) == UP | MULTICAST);
    interfaces.dedup_by_key(|interface| (interface.index, interface.ip.is_ipv4()));
    if interfaces.is_empty() {
        return Err("no such host (no network interface for multicast DNS)".to_owned());
    }
    let has_ipv4 = interfaces.iter().any(|interface| interface.ip.is_ipv4());
    let ipv6_delay = if has_ipv4 { ipv6_delay } else { Duration::ZERO };
    for _ in 0..aliases::MAX_CHAIN {
        let Heard { mut addresses, alias_of } =
            Question { name, interfaces: &interfaces, own: &own, is_retry }.ask(ipv6_delay).await?;
        match alias_of {
            Some(target) if addresses.is_empty() => name = target,
            _ => {
                addresses.sort_unstable();
                return Ok(addresses);
            }
        }
    }
    Err("no such host (its aliases in multicast DNS form a loop)".to_owned())
}

struct Question<'a> {
    name: Name,
    interfaces: &'a [InterfaceAddress],
    /// All addresses of this machine.
    own: &'a [InterfaceAddress],
    is_retry: bool,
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

impl Question<'_> {
    /// Returns addresses or an alias, from the first mode that is answered.
    async fn ask(&self, ipv6_delay: Duration) -> Result<Heard, &'static str> {
        let mut failure = NO_ANSWER;
        let group = async {
            let heard = self.exchange(Mode::Group, GROUP_DELAY).await;
            if heard.as_ref().is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
                failure = NO_ANSWER_WITHOUT_PORT;
            }
            heard
        };
        tokio::select! {
            Ok(heard) = self.exchange(Mode::OneShot, Duration::ZERO) => Ok(heard),
            Ok(heard) = group => Ok(heard),
            Ok(heard) = self.exchange(Mode::OneShotV6, ipv6_delay) => Ok(heard),
            () = sleep(TIMEOUT) => Err(failure),
        }
    }

    /// Waits for `delay`, and then repeats the query until it is answered.
    async fn exchange(&self, mode: Mode, delay: Duration) -> io::Result<Heard> {
        let (local, id): (SocketAddr, _) = match mode {
            Mode::OneShot => ((Ipv4Addr::UNSPECIFIED, 0).into(), Some(rand::random())),
            Mode::Group => ((GROUP_V4, PORT).into(), None),
            Mode::OneShotV6 => ((Ipv6Addr::UNSPECIFIED, 0).into(), Some(rand::random())),
        };
        sleep(delay).await;
        let socket = Socket::new(Domain::for_address(local), Type::DGRAM, None)?;
        socket.set_reuse_address(mode == Mode::Group)?;
        socket.set_nonblocking(true)?;
        socket.bind(&local.into())?;
        let _memberships = (mode == Mode::Group).then(|| join_group(&socket, self.interfaces));
        let socket = UdpSocket::from_std(socket.into())?;

        let mut query = Message::new(id.unwrap_or(0), MessageType::Query, OpCode::Query);
        query.add_queries([RecordType::A, RecordType::AAAA].map(|kind| Query::query(self.name.clone(), kind)));
        let query = query.to_vec().map_err(io::Error::other)?;
        let mut buffer = vec![0; MAX_MESSAGE];
        let mut heard = Heard::default();
        while heard.is_empty() {
            for interface in self.interfaces.iter().filter(|interface| interface.ip.is_ipv4() == local.is_ipv4()) {
                // The host may be behind another interface.
                let _ = send(&socket, &query, interface).await;
            }
            let mut until = Instant::now() + if self.is_retry { 2 * TIMEOUT } else { RETRY_INTERVAL };
            while let Ok(received) = timeout_at(until, socket.recv_from(&mut buffer)).await {
                let (len, from) = received?;
                let mut records = records(&buffer[..len], from, id).unwrap_or_default();
                records.retain(|record| !record.data.ip_addr().is_some_and(|ip| leads_back(ip, from.ip(), self.own)));
                heard.add(&records, from, &self.name);
                if !heard.is_empty() {
                    until = until.min(Instant::now() + RESOLUTION_DELAY);
                }
            }
        }
        Ok(heard)
    }
}

/// Lets `socket` receive from the group on all interfaces, while the returned sockets are open. Linux allows a socket only
/// 20 memberships, but gives it the datagrams of those of others, too.
fn join_group(socket: &Socket, interfaces: &[InterfaceAddress]) -> Vec<Socket> {
    let mut others = Vec::new();
    for interface in interfaces {
        if let IpAddr::V4(ip) = interface.ip
            && others.last().unwrap_or(socket).join_multicast_v4(&GROUP_V4, &ip).is_err()
            && let Ok(other) = Socket::new(Domain::IPV4, Type::DGRAM, None)
            && other.join_multicast_v4(&GROUP_V4, &ip).is_ok()
        {
            others.push(other);
        }
    }
    others
}

async fn send(socket: &UdpSocket, query: &[u8], interface: &InterfaceAddress) -> io::Result<usize> {
    // Some responders ignore any other hop limit than 255 (RFC 6762 §11).
    let group: SocketAddr = match interface.ip {
        IpAddr::V4(ip) => {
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

/// Returns the records of a message, or `None` if it is no response to our query. A unicast response could come from
/// another network, so it must repeat the random `id`.
fn records(message: &[u8], from: SocketAddr, id: Option<u16>) -> Option<Vec<Record>> {
    let mut rest = BinDecoder::new(message);
    let Header { metadata, counts } = Header::read(&mut rest).ok()?;
    if from.port() != PORT || metadata.message_type != MessageType::Response || id.is_some_and(|id| id != metadata.id) {
        return None;
    }
    for _ in 0..counts.queries {
        Query::read(&mut rest).ok()?;
    }
    // Addresses are also in the additional section. A TTL of zero withdraws a record (RFC 6762 §10.1).
    Some(std::iter::from_fn(|| Record::read(&mut rest).ok()).filter(|record| record.ttl > 0).collect())
}

/// Whether an address from another host would lead to this machine instead, such as that of a Docker bridge which both have.
/// A neighbour may only name our address in the network that we share.
fn leads_back(address: IpAddr, sender: IpAddr, own: &[InterfaceAddress]) -> bool {
    let is_shared = |ours: &InterfaceAddress| match (ours.ip, sender) {
        (IpAddr::V4(ip), IpAddr::V4(sender)) => (ip.to_bits() ^ sender.to_bits()).leading_zeros() >= ours.prefix.into(),
        _ => false,
    };
    let is_from_here = own.iter().any(|ours| ours.ip == sender);
    !is_from_here && own.iter().any(|ours| ours.ip == address && !is_shared(ours))
}

/// What the responses so far say about a name.
#[derive(Default)]
struct Heard {
    addresses: Vec<SocketAddr>,
    /// The name at the end of its aliases.
    alias_of: Option<Name>,
}

impl Heard {
    fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.alias_of.is_none()
    }

    fn add(&mut self, records: &[Record], from: SocketAddr, name: &Name) {
        let target = aliases::follow(name, records);
        // A neighbour must not speak for a name in unicast DNS.
        if !target.iter().next_back().is_some_and(|domain| domain.eq_ignore_ascii_case(b"local")) {
            return;
        }
        if target != name {
            self.alias_of = Some(target.clone());
        }
        let address = |record: &Record| match record.data.ip_addr()? {
            // It needs its interface, which only a response over IPv6 shows.
            IpAddr::V6(ip) if ip.is_unicast_link_local() => match from {
                SocketAddr::V6(from) if from.scope_id() != 0 => {
                    Some(SocketAddrV6::new(ip, 0, 0, from.scope_id()).into())
                }
                _ => None,
            },
            ip => Some(SocketAddr::new(ip, 0)),
        };
        for address in records.iter().filter(|record| record.name == *target).filter_map(address) {
            if self.addresses.len() < MAX_ADDRESSES && !self.addresses.contains(&address) {
                self.addresses.push(address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// With the ID 7: an address with the cache-flush bit, a withdrawn one, that of another host, and a link-local one.
    /// Then aliases: `www` for `pi`, `wiki` for `nas`, and `bank` for a name outside of `.local`.
    const RESPONSE: &[u8] = b"\0\x07\x84\0\0\0\0\x03\0\0\0\x04\
        \x02PI\x05local\0\0\x01\x80\x01\0\0\0\x78\0\x04\x0a\0\0\x01\
        \xc0\x0c\0\x01\0\x01\0\0\0\0\0\x04\x0a\0\0\x02\
        \x02tv\xc0\x0f\0\x01\0\x01\0\0\0\x78\0\x04\x0a\0\0\x03\
        \xc0\x0c\0\x1c\x80\x01\0\0\0\x78\0\x10\xfe\x80\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\
        \x03www\xc0\x0f\0\x05\0\x01\0\0\0\x78\0\x02\xc0\x0c\
        \x04wiki\xc0\x0f\0\x05\0\x01\0\0\0\x78\0\x06\x03nas\xc0\x0f\
        \x04bank\xc0\x0f\0\x05\0\x01\0\0\0\x78\0\x06\x04test\0";

    fn hear(message: &[u8], from: &str, id: Option<u16>, host: &str) -> Heard {
        let from = from.parse().unwrap();
        let mut heard = Heard::default();
        heard.add(&records(message, from, id).unwrap_or_default(), from, &Name::from_ascii(host).unwrap());
        heard
    }

    fn read(message: &[u8], from: &str, id: Option<u16>) -> Vec<String> {
        hear(message, from, id, "pi.local.").addresses.iter().map(SocketAddr::to_string).collect()
    }

    #[test]
    fn only_usable_addresses_of_the_name_count() {
        assert_eq!(read(RESPONSE, "10.0.0.1:5353", None), ["10.0.0.1:0"]);
        assert_eq!(read(RESPONSE, "[fe80::1%3]:5353", Some(7)), ["10.0.0.1:0", "[fe80::1%3]:0"]);
    }

    #[test]
    fn a_neighbours_bridge_is_not_taken_for_ours() {
        let own = ["10.0.0.1", "172.17.0.1"].map(|ip| InterfaceAddress {
            name: String::new(),
            index: 1,
            flags: UP,
            ip: ip.parse().unwrap(),
            prefix: 24,
        });
        let is_dropped =
            |address: &str, sender: &str| leads_back(address.parse().unwrap(), sender.parse().unwrap(), &own);
        assert!(is_dropped("172.17.0.1", "10.0.0.5"));
        assert!(!is_dropped("172.17.0.1", "10.0.0.1"));
        assert!(!is_dropped("10.0.0.1", "10.0.0.5"));
        assert!(!is_dropped("172.18.0.1", "10.0.0.5"));
    }

    #[test]
    fn only_responses_to_our_query_count() {
        assert!(read(RESPONSE, "10.0.0.1:5353", Some(8)).is_empty());
        assert!(read(RESPONSE, "10.0.0.1:53", Some(7)).is_empty());
        let query = [b"\0\0\0", &RESPONSE[3..]].concat();
        assert!(read(&query, "10.0.0.1:5353", None).is_empty());
    }

    #[test]
    fn aliases_are_followed_within_local() {
        let hear = |host| hear(RESPONSE, "10.0.0.1:5353", None, host);
        assert_eq!(hear("www.local.").addresses, ["10.0.0.1:0".parse().unwrap()]);
        assert_eq!(hear("wiki.local.").alias_of, Name::from_ascii("nas.local.").ok());
        assert!(hear("bank.local.").is_empty());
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

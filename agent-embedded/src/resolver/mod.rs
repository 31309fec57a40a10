//! Looks up the IPv4 address of a host name. It does no I/O, so every driver can use it.
//!
//! The DNS clients of smoltcp and lwIP wait for a dead server until a connection has timed out, return only one address, and
//! know no search domains. This one sends a query to the next server after a second, or at once after an error, and takes the
//! first address that any of them returns, however late.
//!
//! | name | queries |
//! |---|---|
//! | `boards.example.com` | to each DNS server |
//! | `pi.local` | first by multicast DNS (RFC 6762 §5.1), then as above |
//! | `pi` | to each DNS server with each search domain, and then without one |

mod message;
mod search;
#[cfg(test)]
mod tests;

use core::net::{Ipv4Addr, SocketAddrV4};

use agent_core::{
    agent::{LOOK_UP_TIMEOUT, Purpose, StreamId, Ticket},
    time::{Duration, Instant},
};

pub use message::Query;
pub use search::SearchDomains;

/// Bytes of the longest reply, without EDNS (RFC 1035 §2.3.4).
pub const REPLY: usize = 512;

/// Time until the next query, if the last one has no reply. One more passes before those without a reply are repeated.
const NEXT: Duration = Duration::from_secs(1);
const MULTICAST: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(224, 0, 0, 251), 5353);
const PORT: u16 = 53;
/// Each form of the name has a query for multicast DNS, and one for each DNS server.
const PER_FORM: u8 = 4;
/// Number of queries. The last form is the name itself, and the others have a search domain.
const QUERIES: u8 = 32;
/// The name itself by multicast DNS.
const MULTICAST_QUERY: u8 = QUERIES - PER_FORM;

/// Timeout for connecting to a server whose address was looked up. It is that of the agent for a seed with an address.
const DIAL: Duration = Duration::from_secs(10);

/// What an address is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// [`Output::Resolve`](agent_core::agent::Output::Resolve) for a seed of a gossiping board.
    Seed(Ticket),
    /// The connection of a remote board to its server.
    Server {
        /// Its stream.
        id: StreamId,
        /// The server's port.
        port: u16,
    },
    /// The connection of a check.
    Check {
        /// Its stream.
        id: StreamId,
        /// The port to connect to.
        port: u16,
    },
}

impl Need {
    /// That of an [`Output::Connect`](agent_core::agent::Output::Connect) with a host name.
    pub fn of(id: StreamId, port: u16, purpose: Purpose<'_>) -> Self {
        if matches!(purpose, Purpose::Check { .. }) { Need::Check { id, port } } else { Need::Server { id, port } }
    }

    /// The stream that waits for the address.
    pub fn stream(self) -> Option<StreamId> {
        match self {
            Need::Seed(_) => None,
            Need::Server { id, .. } | Need::Check { id, .. } => Some(id),
        }
    }

    /// When the driver gives up a connection that it begins `now`. The agent ends that of a check by itself.
    pub fn deadline(self, now: Instant) -> Instant {
        if matches!(self, Need::Server { .. }) { now + DIAL } else { Instant::END }
    }
}

/// Whom to ask, as DHCP or the settings say. This is `lictor_name_servers` in C.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
#[non_exhaustive]
pub struct NameServers {
    /// The DNS servers. Unused places have zeros.
    pub addresses: [[u8; 4]; PER_FORM as usize - 1],
    /// The domains for names without a dot.
    pub search: SearchDomains,
}

impl NameServers {
    /// None at all. Only multicast DNS works then.
    pub const NONE: Self = NameServers { addresses: [[0; 4]; _], search: SearchDomains::NONE };
}

/// One look-up. Several may share a socket. Its methods need the same name each time.
#[derive(Clone, Copy, Debug)]
pub struct LookUp {
    /// A bit for each query that may still find the address.
    open: u32,
    lowest: Ipv4Addr,
    /// The ID of the first query. The others count on from it.
    id: u16,
    /// The query to send next.
    next: u8,
    due: Instant,
    until: Instant,
}

/// What the driver has to do after [`LookUp::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Send the query to this server, from a port of the driver's choice.
    Send(SocketAddrV4),
    /// Nothing, until [`LookUp::due`].
    Wait,
    /// Give up: no server has an address, or none has answered within [`LOOK_UP_TIMEOUT`].
    Fail,
}

impl LookUp {
    /// Begins a look-up. `id` must be random. Of several addresses, it finds the lowest one that is not below `lowest`, or else
    /// the lowest of all. If `lowest` is 0.0.0.0, it finds the first one in the reply.
    pub fn new(now: Instant, id: u16, lowest: Ipv4Addr) -> Self {
        LookUp { open: u32::MAX, lowest, id, next: 0, due: now, until: now + LOOK_UP_TIMEOUT }
    }

    /// The argument of [`LookUp::new`], for a driver that leaves the look-up to an operating system.
    pub fn lowest(&self) -> Ipv4Addr {
        self.lowest
    }

    /// When [`LookUp::poll`] has something to do.
    pub fn due(&self) -> Instant {
        self.due
    }

    /// Writes the next query to `query`, if one is due.
    pub fn poll(&mut self, now: Instant, name: &str, servers: &NameServers, query: &mut Query) -> Step {
        while now >= self.due {
            if self.open == 0 || now >= self.until {
                return Step::Fail;
            }
            if self.next == QUERIES {
                self.next = 0;
                self.due = now + NEXT;
                break;
            }
            let number = self.next;
            self.next += 1;
            if self.open & 1 << number != 0
                && let Some(server) = self.write(number, name, servers, query)
            {
                self.due = now + NEXT;
                return Step::Send(server);
            }
            self.open &= !(1 << number);
        }
        Step::Wait
    }

    /// Takes any datagram that has arrived at the socket. Returns the address, if it has one for this look-up.
    pub fn on_reply(
        &mut self,
        name: &str,
        servers: &NameServers,
        from: SocketAddrV4,
        reply: &[u8],
    ) -> Option<Ipv4Addr> {
        let id = message::id_of_reply(reply)?;
        // Not all responders of multicast DNS repeat the ID, and each sends from its own address.
        let is_multicast = from.port() == MULTICAST.port();
        let number = if is_multicast { MULTICAST_QUERY } else { u8::try_from(id.wrapping_sub(self.id)).ok()? };
        let mut query = Query::EMPTY;
        let server = self.write(number, name, servers, &mut query)?;
        if !is_multicast && from != server {
            return None;
        }
        let found = message::address(reply, &query, self.lowest);
        if found.is_none() && !is_multicast && self.open & 1 << number != 0 {
            self.open &= !(1 << number);
            self.due = Instant::ZERO;
        }
        found
    }

    /// Writes the query with this number, and returns its server. `None`: this name has no such query.
    fn write(&self, number: u8, name: &str, servers: &NameServers, query: &mut Query) -> Option<SocketAddrV4> {
        let name = name.as_bytes();
        let server = match usize::from(number % PER_FORM).checked_sub(1) {
            Some(place) => SocketAddrV4::new(servers.addresses[place].into(), PORT),
            None if is_local(name) => MULTICAST,
            None => return None,
        };
        if number >= QUERIES || server.ip().is_unspecified() {
            return None;
        }
        query.begin(self.id.wrapping_add(number.into()), server != MULTICAST);
        query.push_labels(name)?;
        if number < MULTICAST_QUERY {
            if name.contains(&b'.') {
                return None;
            }
            servers.search.push_to(query, number / PER_FORM)?;
        }
        query.finish().map(|()| server)
    }
}

/// Whether the name belongs to multicast DNS.
fn is_local(name: &[u8]) -> bool {
    let name = name.strip_suffix(b".").unwrap_or(name);
    name.last_chunk::<6>().is_some_and(|end| end.eq_ignore_ascii_case(b".local"))
}

/// Returns the better one of two addresses, as [`LookUp::new`] says. `chosen` comes earlier in the reply.
pub(crate) fn choose(lowest: Ipv4Addr, chosen: Ipv4Addr, other: Ipv4Addr) -> Ipv4Addr {
    let distance = |address: Ipv4Addr| address.to_bits().wrapping_sub(lowest.to_bits());
    if !lowest.is_unspecified() && distance(other) < distance(chosen) { other } else { chosen }
}

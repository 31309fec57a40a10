//! Service discovery for the application itself. It uses the look-ups that answer DNS queries.

use core::{cell::Cell, net::SocketAddrV4, ops::ControlFlow, task::Poll};

use heapless::Vec;

use super::{AgentDirectory, AnswerState, INSTANCES, PATIENCE, key_of};
use crate::{
    agent::{Agent, turns::Caller},
    dns::{Address, Directory as _, Found, Lookup, serve_stale},
    memory::least,
    net,
    time::Instant,
};

/// Services whose addresses a [`Finder`] remembers.
const SERVICES: usize = 4;

/// A healthy instance of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// Its address and port.
    pub address: SocketAddrV4,
    /// Whether no server has answered, so that it was only healthy when one last did.
    pub is_stale: bool,
}

/// Why no instance was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FindError {
    /// The servers know no healthy instance that the token may read.
    NotFound,
    /// No server answers, and no instance is known from before.
    NoServer,
    /// The servers refuse the token.
    Refused,
    /// The healthy instances only have host names or IPv6 addresses.
    NoAddress,
    /// The name is empty, or has more than 63 characters or some that no DNS name has.
    InvalidName,
    /// The agent has no memory for look-ups: `queries` is 0.
    NoMemory,
}

impl FindError {
    /// The error as text, for logs without formatting.
    pub const fn as_str(self) -> &'static str {
        match self {
            FindError::NotFound => "the service has no healthy instance that the token may read",
            FindError::NoServer => "no server answers",
            FindError::Refused => "the servers refuse the token",
            FindError::NoAddress => "no healthy instance has an IPv4 address",
            FindError::InvalidName => "that is no name of a service",
            FindError::NoMemory => "the agent has no memory for look-ups: set `queries`",
        }
    }
}

impl core::fmt::Display for FindError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl core::error::Error for FindError {}

type Addresses = Vec<SocketAddrV4, INSTANCES>;

/// What a [`Finder`] remembers of a service.
#[derive(Debug)]
struct Known {
    /// A hash of its name and of the token.
    key: u32,
    addresses: Addresses,
    /// The address that was returned last.
    last: SocketAddrV4,
}

/// Finds instances of services, and returns them in turn. It remembers up to three addresses for each of the last four services,
/// because DNS queries may displace them from the agent's own memory. It takes about 130 bytes.
#[derive(Debug, Default)]
pub struct Finder {
    /// The service that was used last comes last.
    known: Vec<Known, SERVICES>,
}

impl Finder {
    /// One that knows nothing.
    pub const fn new() -> Self {
        Finder { known: Vec::new() }
    }

    /// Looks for a healthy instance of `service`. Each result is another instance than the last one, if there are several.
    ///
    /// While this returns `Pending`, drive the agent and call it again with the same `since`, which is the time of the first
    /// call. It is ready after 5 s at the latest. Finish one search before the next one begins. Call it many times
    /// per second: when it is the search's turn, other calls to servers wait for it for up to 1 s.
    ///
    /// # Errors
    /// [`FindError`] says why there is none.
    pub fn poll(
        &mut self,
        agent: &mut Agent<'_>,
        now: Instant,
        service: &str,
        since: Instant,
    ) -> Poll<Result<Endpoint, FindError>> {
        let Some(lookup) = Lookup::of_service(service) else { return Poll::Ready(Err(FindError::InvalidName)) };
        let key = key_of(&lookup, agent.node.default_token) as u32;
        let at = self.known.iter().position(|known| known.key == key);
        let patience = if at.is_some() { serve_stale::PATIENCE } else { PATIENCE };
        let found = core::task::ready!(agent.find(now, &lookup, now.saturating_since(since) >= patience));
        agent.turns.on_search_over();
        let known = at.map(|at| self.known.remove(at));
        let last = known.as_ref().map(|known| known.last);
        let (addresses, is_stale) = match (found, known) {
            (Err(FindError::NoServer), Some(known)) => (known.addresses, true),
            (found, _) => found?,
        };
        // Servers shuffle their answers, so the turns follow the order of the addresses.
        let next = last.and_then(|last| least(addresses.len(), &|at| distance(last, addresses[at])));
        let address = *addresses.get(next.unwrap_or(0)).ok_or(FindError::NotFound)?;
        if self.known.is_full() {
            self.known.remove(0);
        }
        // There is room.
        let _ = self.known.push(Known { key, addresses, last: address });
        Poll::Ready(Ok(Endpoint { address, is_stale }))
    }
}

/// How many addresses with a port lie between `from` and `to`, counted upwards and around the end.
fn distance(from: SocketAddrV4, to: SocketAddrV4) -> u64 {
    let number = |address: SocketAddrV4| u64::from(address.ip().to_bits()) << 16 | u64::from(address.port());
    number(to).wrapping_sub(number(from) + 1) % (1 << 48)
}

impl Agent<'_> {
    /// Returns the addresses of the healthy instances, at least one, and whether they are stale. Asks a server if necessary.
    fn find(&mut self, now: Instant, lookup: &Lookup, impatient: bool) -> Poll<Result<(Addresses, bool), FindError>> {
        if self.dns.look_ups.is_empty() {
            return Poll::Ready(Err(FindError::NoMemory));
        }
        self.settle(now);
        let (key, online) = (key_of(lookup, self.node.default_token), self.config.sync && self.has_server());
        let answer = self.dns.slot(key).map_or(AnswerState::Nothing, |slot| slot.fresh(self.now));
        let directory = AgentDirectory {
            now: self.now,
            config: self.config,
            meta: &[],
            token: self.node.default_token,
            pool: &self.pool,
            local: &self.local,
            tables: &self.dns,
            online,
            impatient,
            stale: Cell::new(false),
        };
        let (mut addresses, mut is_any_healthy) = (Addresses::new(), false);
        let found = directory.find(lookup, &mut |instance| {
            if self.config.dns.takes(instance.health) {
                is_any_healthy = true;
                if let Address::Ip(ip) = instance.reach() {
                    // Three are enough.
                    let _ = net::v4(ip).map(|ip| addresses.push(SocketAddrV4::new(ip, instance.port)));
                }
            }
            ControlFlow::Continue(())
        });
        let is_stale = !online || answer != AnswerState::Known;
        Poll::Ready(match answer {
            AnswerState::Refused => Err(FindError::Refused),
            AnswerState::Nothing | AnswerState::Pending if found == Found::Ask && !impatient => {
                if answer == AnswerState::Nothing {
                    // The application may have abandoned its last search.
                    self.turns.on_search_over();
                    self.look_up(Caller::Search, lookup, key);
                }
                self.turns.on_search_pending(self.now);
                return Poll::Pending;
            }
            _ if !addresses.is_empty() => Ok((addresses, is_stale)),
            _ if is_any_healthy => Err(FindError::NoAddress),
            _ if is_stale => Err(FindError::NoServer),
            _ => Err(FindError::NotFound),
        })
    }
}

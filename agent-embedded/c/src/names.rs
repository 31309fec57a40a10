//! Host names that wait for their address: those of seeds, and those of checks' targets.
//!
//! If the port names its DNS servers, `agent_embedded::resolver` looks up all names at the same time. Otherwise the port looks up
//! one after the other.

use core::{ffi::CStr, mem::MaybeUninit, task::Poll};

use agent_core::{
    agent::StreamId,
    net::{self, IpAddr, Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};
use agent_embedded::resolver::{LookUp, NameServers, Need, Query, Step};
use heapless::Vec;

use crate::{
    error::Error,
    port::{self, Address, Socket},
};

/// Bytes of the longest host name.
pub const HOST: usize = 127;
/// Time between two looks for an answer.
const POLL: Duration = Duration::from_millis(50);
/// How long a port without an answer is called.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A name that is looked up.
pub struct Wanted {
    pub need: Need,
    look_up: LookUp,
    /// When the port is given up. [`Instant::END`] until it is called for the first time.
    until: Instant,
    /// It ends with zeros.
    name: [u8; HOST + 1],
}

impl Wanted {
    pub fn name(&self) -> &str {
        self.c_name().to_str().unwrap_or_default()
    }

    fn c_name(&self) -> &CStr {
        // SAFETY: `ask` never writes the last byte, which is a zero.
        unsafe { CStr::from_ptr(self.name.as_ptr().cast()) }
    }
}

/// The look-ups: that of a server, and those of two checks.
#[derive(Default)]
pub struct Names {
    due: Instant,
    /// It is open while the library looks up names itself.
    socket: Option<Socket>,
    waiting: Vec<Wanted, 3>,
}

/// The place of a look-up that has ended, and its result.
type Ended = (usize, Option<Ipv4Addr>);

impl Names {
    /// Returns the only list, empty. It is not in the lent memory, because `LICTOR_MEMORY` of released headers has no room for it.
    ///
    /// # Safety
    /// No earlier result of this function is used any more.
    pub unsafe fn take() -> &'static mut Names {
        static mut NAMES: MaybeUninit<Names> = MaybeUninit::uninit();
        let names = &raw mut NAMES;
        // SAFETY: the caller's promise.
        unsafe { &mut *names }.write(Names::default())
    }

    /// Queues a name; `false` when it is too long or too many wait.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn ask(&mut self, host: &str, need: Need, look_up: LookUp) -> bool {
        let mut name = [0; HOST + 1];
        let Some(place) = name[..HOST].get_mut(..host.len()) else { return false };
        place.copy_from_slice(host.as_bytes());
        self.waiting.push(Wanted { need, look_up, until: Instant::END, name }).is_ok()
    }

    /// The agent has closed the stream `closed`.
    pub fn forget(&mut self, closed: StreamId) {
        if let Some(at) = self.waiting.iter().position(|wanted| wanted.need.stream() == Some(closed)) {
            self.remove(at);
        }
    }

    /// When [`Names::step`] has something to do.
    pub fn due(&self) -> Instant {
        if self.waiting.is_empty() { Instant::END } else { self.due }
    }

    /// Calls the port, which may block. So the lock must not be held. `room` takes a datagram.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn step(&mut self, now: Instant, room: &mut [u8]) -> Poll<(Wanted, Option<Ipv4Addr>)> {
        self.due = now + POLL;
        let servers = port::name_servers();
        if servers.is_some() && self.socket.is_none() {
            self.socket = Socket::bind(Address::default());
        }
        let ended = match (&servers, &self.socket) {
            (Some(servers), Some(socket)) => ask_servers(&mut self.waiting, now, servers, socket, room),
            _ => self.waiting.first_mut().and_then(|first| ask_port(first, now)),
        };
        ended.map_or(Poll::Pending, |(at, found)| Poll::Ready((self.remove(at), found)))
    }

    fn remove(&mut self, at: usize) -> Wanted {
        if self.waiting.len() == 1 {
            self.socket = None;
        }
        self.waiting.remove(at)
    }
}

fn ask_servers(
    all: &mut [Wanted],
    now: Instant,
    servers: &NameServers,
    socket: &Socket,
    room: &mut [u8],
) -> Option<Ended> {
    let reply = socket.receive_from(room);
    let reply = reply.and_then(|(len, from)| Some((net::v4(from.ip())?, from.port(), room.get(..len)?)));
    for (at, wanted) in all.iter_mut().enumerate() {
        let (name, mut look_up) = (wanted.name(), wanted.look_up);
        // A check of the board's own service may have this name, which DNS servers need not know (RFC 6761 §6.3).
        if name == "localhost" {
            return Some((at, Some(Ipv4Addr::LOCALHOST)));
        }
        if let Some((ip, port, reply)) = reply
            && let Some(found) = look_up.on_reply(name, servers, core::net::SocketAddrV4::new(ip, port), reply)
        {
            return Some((at, Some(found)));
        }
        let mut query = Query::EMPTY;
        match look_up.poll(now, name, servers, &mut query) {
            Step::Send(to) => socket.send_to(query.as_bytes(), SocketAddr::new(IpAddr::V4(*to.ip()), to.port())),
            Step::Fail => return Some((at, None)),
            _ => {}
        }
        wanted.look_up = look_up;
    }
    None
}

fn ask_port(first: &mut Wanted, now: Instant) -> Option<Ended> {
    first.until = first.until.min(now + TIMEOUT);
    match port::resolve(first.c_name(), first.look_up.lowest()) {
        Err(Error::Again) if now < first.until => None,
        found => Some((0, found.ok())),
    }
}

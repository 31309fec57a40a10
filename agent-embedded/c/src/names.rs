//! Host names that wait for their address: those of seeds, and those of checks' targets.

use core::{ffi::CStr, task::Poll};

use agent_core::{
    agent::{StreamId, Ticket},
    net::IpAddr,
    time::{Duration, Instant},
};
use heapless::Vec;

use crate::{error::Error, port};

/// Bytes of the longest host name.
pub const HOST: usize = 127;
/// Time between two calls of a port that has no answer yet.
const POLL: Duration = Duration::from_millis(50);
/// How long such a port is called.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What an address is needed for.
#[derive(Clone, Copy)]
pub enum Need {
    Seed(Ticket),
    /// A connection to this port, which must be open by `until`.
    Stream {
        id: StreamId,
        port: u16,
        until: Instant,
    },
}

struct LookUp {
    /// It ends with zeros.
    name: [u8; HOST + 1],
    need: Need,
    /// `None` until the port is called for the first time.
    until: Option<Instant>,
}

/// The port looks up one name after the other.
#[derive(Default)]
pub struct Names {
    waiting: Vec<LookUp, 2>,
    due: Instant,
}

impl Names {
    /// Queues a name; `false` when it is too long or too many wait.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn ask(&mut self, host: &str, need: Need) -> bool {
        let mut name = [0; HOST + 1];
        let Some(place) = name[..HOST].get_mut(..host.len()) else { return false };
        place.copy_from_slice(host.as_bytes());
        self.waiting.push(LookUp { name, need, until: None }).is_ok()
    }

    /// The agent has closed the stream `closed`.
    pub fn forget(&mut self, closed: StreamId) {
        let is_it = |look_up: &LookUp| matches!(look_up.need, Need::Stream { id, .. } if id == closed);
        if let Some(at) = self.waiting.iter().position(is_it) {
            self.waiting.remove(at);
        }
    }

    /// When [`Names::step`] has something to do.
    pub fn due(&self) -> Instant {
        if self.waiting.is_empty() { Instant::END } else { self.due }
    }

    /// Calls the port, which may block. So the lock must not be held.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn step(&mut self, now: Instant) -> Poll<(Need, Option<IpAddr>)> {
        self.due = now + POLL;
        let Some(first) = self.waiting.first_mut() else { return Poll::Pending };
        let until = *first.until.get_or_insert(now + TIMEOUT);
        // SAFETY: `ask` never writes the last byte, which is a zero.
        let name = unsafe { CStr::from_ptr(first.name.as_ptr().cast()) };
        match port::resolve(name) {
            Err(Error::Again) if now < until => Poll::Pending,
            found => Poll::Ready((self.waiting.remove(0).need, found.ok())),
        }
    }
}

//! Changes of what the cluster knows about us: our tags and our address.

use super::{Pool, full};
use crate::{
    api::{CommandError, Outcome, Ticket},
    membership::{broadcast::Queue, members::Record, slot::MemberId},
    net::{NOWHERE, SocketAddr},
    time::{Duration, Instant},
    wire::{
        gossip::{Claim, DEAD},
        msgpack::Writer,
        tags::{self, MAX_META},
    },
};

/// 2 s: ten rounds of gossip. In this time, the message that we have left the old address spreads.
const SPREAD: Duration = Duration::from_secs(2);
/// 10 s: time between two announcements of our new address.
const ANNOUNCE: Duration = Duration::from_secs(10);

/// A change of our address.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moved {
    /// Our old address. Other members continue to announce it for a while.
    pub from: SocketAddr,
    /// When to announce the new address again.
    pub announce: Instant,
    until: Instant,
}

impl Moved {
    /// Our address has not changed.
    pub const NEVER: Moved = Moved { from: NOWHERE, announce: Instant::END, until: Instant::END };
}

impl Pool<'_> {
    /// Replaces our tags and announces them.
    ///
    /// # Errors
    /// `Invalid` if they take more than 512 bytes, `Full` if our own table has no room for them, `Leaving`.
    pub fn set_tags(&mut self, _now: Instant, tags: &[(&str, &str)]) -> Result<Ticket, CommandError> {
        if self.is_leaving() {
            return Err(CommandError::Leaving);
        }
        let mut meta = [0; MAX_META];
        let meta = encode_tags(tags, &mut meta).ok_or(CommandError::invalid("tags take more than 512 bytes"))?;
        if self.set_meta(meta) { Ok(self.finished(Outcome::Ok)) } else { Err(full("text")) }
    }

    /// Sets or removes one of our tags, and announces them if that is a change. Returns `false` if there is no room.
    #[inline(never)] // keeps this frame off the caller's stack
    pub(crate) fn set_tag(&mut self, key: &str, value: Option<&str>) -> bool {
        let known = self.members.meta(MemberId::SELF);
        if self.is_leaving() || tags::get(known, key) == value {
            return true;
        }
        let mut meta = [0; MAX_META];
        let mut writer = Writer::new(&mut meta);
        tags::emit_changed(&mut writer, known, key, value);
        writer.finish().is_some_and(|len| self.set_meta(&meta[..len]))
    }

    /// Replaces our encoded tags and announces them. Returns `false` if our own table has no room for them.
    fn set_meta(&mut self, meta: &[u8]) -> bool {
        let own = self.members.get(MemberId::SELF);
        let record = Record { name: self.config.name, address: own.address(), meta, vsn: own.vsn };
        if !self.members.update(MemberId::SELF, &record) {
            return false;
        }
        let own = self.members.get_mut(MemberId::SELF);
        own.raise(own.incarnation);
        self.announce_self();
        self.members.touch();
        true
    }

    /// Changes the address at which others reach us, and announces it.
    ///
    /// Other members do not accept a new address for a live member. So we first announce that we have left. When that
    /// has spread, we announce that we are back at the new address. A member that missed the first message does not
    /// accept the second one until we have been dead to it for
    /// [`Timing::dead_node_reclaim`](crate::config::Timing::dead_node_reclaim). So we repeat the second message for
    /// twice that time.
    ///
    /// # Errors
    /// `Invalid` for an address that nobody can reach, `Leaving`.
    pub fn set_address(&mut self, now: Instant, address: SocketAddr) -> Result<Ticket, CommandError> {
        if address.ip().is_unspecified() || address.port() == 0 {
            return Err(CommandError::invalid("the advertised address must be one that others can reach"));
        }
        if self.is_leaving() {
            return Err(CommandError::Leaving);
        }
        let from = self.own_address();
        if from != address {
            let own = self.members.get_mut(MemberId::SELF);
            let incarnation = own.incarnation;
            own.set_address(address);
            own.raise(incarnation);
            self.say_gone(incarnation);
            let until = now + self.config.timing.dead_node_reclaim.saturating_mul(2);
            self.moved = Moved { from, announce: now + SPREAD, until };
        }
        Ok(self.finished(Outcome::Ok))
    }

    /// Changes our address without an announcement, for an agent that does not gossip.
    pub(crate) fn store_address(&mut self, address: SocketAddr) {
        self.members.get_mut(MemberId::SELF).set_address(address);
    }

    /// The address at which others reach us.
    pub(crate) fn own_address(&self) -> SocketAddr {
        self.members.get(MemberId::SELF).address()
    }

    /// Announces our new address again when that is due.
    pub(super) fn on_move_time(&mut self, now: Instant) {
        if self.moved.announce <= now && !self.is_leaving() {
            self.moved.announce = if now < self.moved.until { now + ANNOUNCE } else { Instant::END };
            self.announce_self();
        }
    }

    /// Announces that we have left, for the given incarnation of ours.
    pub(super) fn say_gone(&mut self, incarnation: u32) {
        let claim = Claim { node: self.config.name, incarnation, from: self.config.name };
        self.broadcast(Queue::Member, MemberId::SELF, &|w| claim.emit(w, DEAD));
        self.members.touch();
    }
}

/// The encoded tags, or `None` if they are too long.
pub(super) fn encode_tags<'b>(list: &[(&str, &str)], out: &'b mut [u8; MAX_META]) -> Option<&'b [u8]> {
    let mut writer = Writer::new(out);
    tags::emit(&mut writer, list);
    let len = writer.finish()?;
    Some(&out[..len])
}

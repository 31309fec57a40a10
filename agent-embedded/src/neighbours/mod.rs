//! Keeps a neighbour that is switched off from delaying the traffic to all others.
//!
//! smoltcp sends one ARP request a second for all sockets together, and repeats it for as long as a packet waits. One
//! packet for a dead host therefore takes every request, and the stack cannot ask again for a neighbour that it has
//! forgotten, such as the router. That packet may be in any socket: the agent's, the firmware's, or that of DHCP or DNS. So
//! the remedy is below the stack, where all frames pass:
//!
//! - A request without an answer gets one from here, with a [placeholder](frame::placeholder) as the MAC address. The
//!   stack stops asking, and no socket waits.
//! - A frame for a placeholder is not sent. Now and then, a request is sent instead. Its answer replaces the placeholder.
//! - A connection to a dead neighbour is reset, so that its socket is free for the next one.
//! - The router is asked before the stack forgets it. The stack renews its entries only for packets that a neighbour sends
//!   from its own address.
//!
//! The stack also ignores a neighbour that announces a new MAC address, as a router does after a failover. It gets such an
//! announcement (RFC 5227 §2.3) as a reply to itself.

mod frame;
#[cfg(test)]
mod tests;

use heapless::Vec;

pub(crate) use self::frame::{ARP_LEN, OWN_LEN, ask_instead, checksum};
use self::frame::{Head, Station, Syn};

/// Tenths of a second, since the start or between two times. It wraps around after 109 minutes, when the stack has long
/// forgotten the neighbour and asks by itself.
pub(crate) type Tenths = u16;

/// A request counts as unanswered after this time. It is just shorter than the second after which the stack would repeat it.
const ANSWER: Tenths = 9;
/// A neighbour counts as dead after this time without an answer, as in Linux.
const DEAD: Tenths = 30;
/// The pause before a request is half of the time without an answer, up to this. After a long pause, two requests follow each
/// other, because a radio that dozes may miss the first one every time.
const LONGEST_PAUSE: Tenths = 290;
/// The router is asked again after this time, which is half of that for which the stack remembers it.
const REFRESH: Tenths = 300;
/// Number of silent neighbours that are remembered. The stack itself asks for any others, once a minute.
const SILENT: usize = 8;

/// What is known about the neighbours. Frames are passed to it, and it says what to send.
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub(crate) struct Neighbours {
    pub(crate) now: Tenths,
    is_refresh_due: bool,
    /// A connection to reset.
    refused: Option<Syn>,
    /// The sender of our latest frame.
    own: Station,
    /// The neighbour that has most recently sent us an ARP message. The next frame shows whether it is the router.
    latest: Known,
    router: Known,
    silent: Vec<Silent, SILENT, u8>,
    /// A bit for each neighbour whose MAC address the stack has ever learned, by the last byte of its IP address. The
    /// announcements of other hosts would displace these neighbours from the stack's cache.
    learned: [u8; 32],
}

/// A neighbour that has not answered yet.
struct Silent {
    ip: [u8; 4],
    /// Time of the first request, or of a later sign of life.
    since: Tenths,
    /// Time of the latest request.
    asked: Tenths,
    /// Whether the stack has got the placeholder since that request.
    is_replaced: bool,
    /// Whether that request is the first of two.
    is_first: bool,
}

#[derive(Clone, Copy)]
struct Known {
    station: Station,
    /// Time of its answer.
    since: Tenths,
}

impl Neighbours {
    pub(crate) const fn new() -> Self {
        const NOBODY: Known = Known { station: Station::NONE, since: 0 };
        Neighbours {
            now: 0,
            is_refresh_due: false,
            refused: None,
            own: Station::NONE,
            latest: NOBODY,
            router: NOBODY,
            silent: Vec::new(),
            learned: [0; 32],
        }
    }

    /// Notes the sender of a frame that has arrived. The announcement of a known neighbour becomes a reply.
    pub(crate) fn on_received(&mut self, bytes: &mut [u8]) {
        let Some(head) = Head::of(bytes) else { return };
        let sender = head.sender();
        let learned = &mut self.learned[usize::from(sender.ip[3] / 8)];
        let bit = 1 << (sender.ip[3] % 8);
        let is_answer = if !head.is_arp() {
            false
        } else if head.target() == self.own.ip {
            *learned |= bit;
            true
        } else if head.target() == sender.ip && *learned & bit != 0 {
            frame::write_arp(bytes, frame::REPLY, &sender, &self.own);
            true
        } else {
            false
        };
        if is_answer {
            self.latest = Known { station: sender, since: self.now };
        }
        match self.find(sender.ip) {
            // The stack has its MAC address now.
            Some(at) if is_answer => _ = self.silent.swap_remove(at),
            // Most hosts send broadcasts when they start. The next frame for it is a reason to ask.
            Some(at) => self.silent[at].since = self.now,
            None => {}
        }
    }

    /// Takes a frame of a socket, and returns how many of its bytes are to be sent. It may have become a request.
    pub(crate) fn on_send(&mut self, bytes: &mut [u8]) -> usize {
        let Some(head) = Head::of(bytes) else { return bytes.len() };
        self.own = head.sender();
        if let Some(ip) = head.behind_placeholder() {
            let is_due = self.on_undeliverable(ip, bytes);
            ask_instead(bytes);
            return if is_due { ARP_LEN } else { 0 };
        }
        let now = self.now;
        if !head.is_arp() {
            self.watch_router(head);
        } else if let Some(silent) = self.remember(head.target(), true) {
            // The stack's own request always gets a place, or the placeholder would never follow.
            silent.ask(now);
        }
        bytes.len()
    }

    /// Whether the stack is to receive a frame from here.
    pub(crate) fn has_frame(&mut self) -> bool {
        self.refused.is_some() || self.unanswered().is_some()
    }

    /// Writes that frame over zeros.
    pub(crate) fn take_frame(&mut self, bytes: &mut [u8; OWN_LEN]) {
        let own = self.own;
        if let Some(syn) = self.refused.take() {
            syn.write_reset(bytes, &own);
        } else if let Some(silent) = self.unanswered() {
            silent.is_replaced = true;
            frame::write_arp(bytes, frame::REPLY, &frame::placeholder(silent.ip), &own);
        }
    }

    /// Whether the router is to be asked now. The request is no broadcast.
    pub(crate) fn take_refresh(&mut self) -> bool {
        core::mem::take(&mut self.is_refresh_due)
    }

    /// Writes that request.
    pub(crate) fn write_refresh(&self, bytes: &mut [u8]) {
        frame::write_arp(bytes, frame::REQUEST, &self.own, &self.router.station);
    }

    /// Whether a frame must not wait until the stack runs for another reason. A placeholder can: a socket that needs one
    /// makes the stack run after a second.
    pub(crate) fn is_urgent(&self) -> bool {
        self.refused.is_some() || self.is_refresh_due
    }

    /// Whether the neighbour `ip` was asked for, and has not answered.
    pub(crate) fn is_silent(&self, ip: [u8; 4]) -> bool {
        self.find(ip).is_some()
    }

    /// Without a link, silence says nothing about a neighbour.
    pub(crate) fn on_link_down(&mut self) {
        self.silent.clear();
    }

    /// A frame cannot be sent, because the neighbour `ip` has not answered. Returns whether to ask for it now.
    fn on_undeliverable(&mut self, ip: [u8; 4], bytes: &[u8]) -> bool {
        let now = self.now;
        // If more neighbours are dead than there are places, they must not displace each other with a request each time.
        let Some(silent) = self.remember(ip, false) else { return false };
        // With this limit, the age does not wrap around.
        let age = now.wrapping_sub(silent.since).min(2 * LONGEST_PAUSE);
        silent.since = now.wrapping_sub(age);
        let waited = now.wrapping_sub(silent.asked);
        let pause = (age / 2).max(ANSWER);
        // Only a recent request counts. After an older one, the connection waits for the answer to the next.
        let is_dead = age >= DEAD && !silent.is_first && (ANSWER..pause.max(DEAD)).contains(&waited);
        let is_due = waited >= pause || (silent.is_first && waited >= ANSWER);
        if is_due {
            silent.ask(now);
        }
        if is_dead && let Some(syn) = Syn::of(bytes) {
            self.refused = Some(syn);
        }
        is_due
    }

    /// The router is the neighbour that gets packets for other addresses than its own.
    fn watch_router(&mut self, head: Head<'_>) {
        if head.is_for(&self.latest.station) && head.target() != self.latest.station.ip {
            self.router = self.latest;
            self.latest.station = Station::NONE;
        }
        if head.is_for(&self.router.station) && self.now.wrapping_sub(self.router.since) >= REFRESH {
            // Without an answer, the request is repeated after `DEAD`.
            self.router.since = self.now.wrapping_sub(REFRESH - DEAD);
            self.is_refresh_due = true;
        }
    }

    /// A neighbour for which the stack needs the placeholder. Each needs it once per request, so the first starves no other.
    fn unanswered(&mut self) -> Option<&mut Silent> {
        let now = self.now;
        self.silent.iter_mut().find(|silent| !silent.is_replaced && now.wrapping_sub(silent.asked) >= ANSWER)
    }

    fn find(&self, ip: [u8; 4]) -> Option<usize> {
        self.silent.iter().position(|silent| silent.ip == ip)
    }

    /// Finds or adds the neighbour `ip`. Unless it `is_urgent`, it only displaces one that is no longer asked for.
    fn remember(&mut self, ip: [u8; 4], is_urgent: bool) -> Option<&mut Silent> {
        let now = self.now;
        if let Some(at) = self.find(ip) {
            return self.silent.get_mut(at);
        }
        if self.silent.is_full() {
            let unused = self.silent.iter().position(|silent| now.wrapping_sub(silent.asked) > 2 * LONGEST_PAUSE);
            // Otherwise the latest one gives way, unless that is the router.
            let latest = SILENT - 1 - usize::from(self.find(self.router.station.ip) == Some(SILENT - 1));
            self.silent.swap_remove(unused.or(is_urgent.then_some(latest))?);
        }
        self.silent
            .push(Silent { ip, since: now, asked: now.wrapping_sub(ANSWER), is_replaced: true, is_first: false })
            .ok()?;
        self.silent.last_mut()
    }
}

impl Silent {
    fn ask(&mut self, now: Tenths) {
        self.is_first = now.wrapping_sub(self.asked) >= DEAD;
        self.asked = now;
        self.is_replaced = false;
    }
}

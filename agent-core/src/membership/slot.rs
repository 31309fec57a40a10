//! The record of one member in the table: its address, its state, and since when it has that state.

use super::suspicion::Suspicion;
use crate::{
    api::MemberStatus,
    memory::Span,
    net::{self, SocketAddr},
    serf::coordinate::RoundTrips,
    time::Instant,
};

/// The number of a member's slot in the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[cfg_attr(feature = "zeroed", derive(zerocopy::FromZeros))]
pub(crate) struct MemberId(pub u16);

impl MemberId {
    /// The local member.
    pub const SELF: MemberId = MemberId(0);
    /// Stands for no member. A table has at most 65,534 slots, so no slot has this number.
    pub const NOBODY: MemberId = MemberId(u16::MAX);
}

/// memberlist's state of a member. Serf has a status of its own, see [`MemberStatus`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "zeroed", derive(zerocopy::FromZeros))]
#[repr(u8)]
pub(crate) enum State {
    /// The slot is free.
    #[default]
    Free,
    /// The member answers probes.
    Alive,
    /// The member is suspected to be dead, and the suspicion timer runs.
    Suspect,
    /// The member was declared dead.
    Dead,
    /// The member left on its own.
    Left,
}

impl State {
    /// Dead or left.
    pub fn is_gone(self) -> bool {
        matches!(self, State::Dead | State::Left)
    }
}

/// Memory for one member. [`PoolRegions::members`](crate::pool::PoolRegions::members) says what happens when all are in
/// use.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "zeroed", derive(zerocopy::FromZeros))]
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub struct MemberSlot {
    pub(super) flags: u8,
    pub(super) name_len: u8,
    pub(crate) state: State,
    /// Serf's status as a number of [`MemberStatus`]; 0 in a free slot.
    pub(super) status: u8,
    pub(super) ip: [u8; net::LONGEST],
    pub(super) port: u16,
    pub(crate) incarnation: u32,
    pub(crate) text: Span,
    pub(crate) vsn: [u8; 6],
    /// The slot at this position of the probe order; see [`Members::in_ring`](super::members::Members::in_ring).
    pub(super) ring: u16,
    /// Hash of the node ID in the member's tags; 0 if there is none.
    pub(super) id_hash: u32,
    pub(crate) suspicion: Suspicion,
    /// The last round trips, for the median filter of coordinates.
    pub(crate) rtt: RoundTrips,
    /// When `state` last changed.
    pub(crate) changed: Instant,
    /// Lamport time of the last change of `status`.
    pub(crate) status_ltime: u64,
}

/// Flag: the address is an IPv6 address.
const V6: u8 = 1;
/// Flag: the member is a Consul server.
pub(super) const SERVER: u8 = 2;
/// Flag: the member answered the last probe only through other members.
const DETOUR: u8 = 4;
/// Flag: at least the last two probes were answered only through other members, and the application has been told.
const DETOUR_TOLD: u8 = 8;
/// Flag: there was no room for the member's tags.
pub(super) const TAGLESS: u8 = 16;
/// Flag: the push/pull that is being merged lists the member as left.
const LEFT_THERE: u8 = 32;
/// Flag: the member is to be removed as soon as it has left.
const PRUNED: u8 = 64;

// The memory budget of a device's table, see `docs/reference/rust-library.md`.
const _: () = assert!(size_of::<MemberSlot>() <= 104);

impl MemberSlot {
    /// A free slot; all zero bits.
    pub const EMPTY: MemberSlot = MemberSlot {
        text: Span::EMPTY,
        ip: [0; net::LONGEST],
        port: 0,
        vsn: [0; 6],
        incarnation: 0,
        ring: 0,
        id_hash: 0,
        name_len: 0,
        flags: 0,
        state: State::Free,
        status: 0,
        suspicion: Suspicion::EMPTY,
        rtt: [0; size_of::<RoundTrips>() / 4],
        changed: Instant::ZERO,
        status_ltime: 0,
    };

    pub(crate) fn address(&self) -> SocketAddr {
        let len = if self.flags & V6 == 0 { 4 } else { net::LONGEST };
        // `from_bytes` accepts both lengths, so the default is never used.
        SocketAddr::new(net::from_bytes(&self.ip[..len]).unwrap_or(net::NOWHERE.ip()), self.port)
    }

    /// Records that the member answered a probe, either `directly` or only through other members. Returns true for the
    /// second indirect answer in a row, because random packet loss hardly explains two. Later ones return false until a
    /// direct answer arrives.
    pub(crate) fn reached(&mut self, directly: bool) -> bool {
        let before = self.flags & (DETOUR | DETOUR_TOLD);
        let after = match (directly, before) {
            (true, _) => 0,
            (false, 0) => DETOUR,
            (false, _) => DETOUR_TOLD,
        };
        self.flags = self.flags & !(DETOUR | DETOUR_TOLD) | after;
        (before, after) == (DETOUR, DETOUR_TOLD)
    }

    pub(crate) fn set_address(&mut self, address: SocketAddr) {
        self.port = address.port();
        self.flags = self.flags & !V6 | if address.is_ipv6() { V6 } else { 0 };
        net::with_bytes(address.ip(), |bytes| self.ip[..bytes.len()].copy_from_slice(bytes));
    }

    pub(crate) fn has_left_there(&self) -> bool {
        self.flags & LEFT_THERE != 0
    }

    pub(crate) fn set_left_there(&mut self, left: bool) {
        self.flags = if left { self.flags | LEFT_THERE } else { self.flags & !LEFT_THERE };
    }

    pub(crate) fn is_server(&self) -> bool {
        self.flags & SERVER != 0
    }

    /// Whether we have no room for the member's tags. We must not pass on its record then, because it would be wrong.
    pub(crate) fn is_tagless(&self) -> bool {
        self.flags & TAGLESS != 0
    }

    /// Whether this is a live server.
    pub(super) fn serves(&self) -> bool {
        self.is_server() && matches!(self.state, State::Alive | State::Suspect)
    }

    /// Raises the incarnation, so that a live member can announce a change or refute an accusation with the incarnation
    /// `accused`.
    pub(crate) fn raise(&mut self, accused: u32) {
        let latest = if is_later(accused, self.incarnation) { accused } else { self.incarnation };
        self.incarnation = latest.wrapping_add(1).max(1);
    }

    /// Whether the member has been gone for so long that memberlist would have deleted it. An alive message with any
    /// incarnation brings it back, and push/pulls do not contain it.
    pub(crate) fn is_forgotten(&self) -> bool {
        self.state.is_gone() && self.incarnation == 0
    }

    pub(crate) fn status(&self) -> MemberStatus {
        match self.status {
            2 => MemberStatus::Leaving,
            3 => MemberStatus::Left,
            4 => MemberStatus::Failed,
            _ => MemberStatus::Alive,
        }
    }

    /// Sets the status and cancels a pending removal.
    pub(crate) fn set_status(&mut self, status: MemberStatus) {
        self.status = status as u8;
        self.flags &= !PRUNED;
    }

    pub(crate) fn is_pruned(&self) -> bool {
        self.flags & PRUNED != 0
    }

    pub(crate) fn prune(&mut self) {
        self.flags |= PRUNED;
    }
}

/// Whether incarnation `one` is later than `other`; 0 means that there is none. Incarnations wrap around like serial
/// numbers (RFC 1982), so that a member can refute any claim about it. If there were a highest incarnation, one
/// datagram with it would declare a live member dead for good.
#[cfg_attr(target_pointer_width = "32", inline(never))] // a call takes less code
pub(crate) fn is_later(one: u32, other: u32) -> bool {
    if other == 0 { one > 0 } else { (1..1 << 31).contains(&one.wrapping_sub(other)) }
}

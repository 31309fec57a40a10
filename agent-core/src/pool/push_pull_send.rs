//! Sends our state in push/pulls (gossip.md §6). All push/pulls in progress share one image of the state, so that its
//! counts and lengths stay correct while it is sent.

use super::{MemberStatus, Pool, leave::Leave, stats::count};
use crate::{
    membership::{
        members::Members,
        slot::{MemberId, State},
    },
    serf::recent_events::Recent,
    wire::{
        msgpack::Writer,
        push_pull::{Clocks, Header, Node, NodeState, emit_user_state},
    },
};

/// An encoded copy of our state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Image {
    start: usize,
    pub len: usize,
    users: u16,
    /// The revision of the member table when the image was built. 0: it was never built.
    revision: u32,
}

impl Image {
    pub const NONE: Image = Image { start: 0, len: 0, users: 0, revision: 0 };
}

impl Pool<'_> {
    /// Makes sure that there is an image of our state, and keeps it until [`Pool::drop_image`].
    ///
    /// An image cannot change while it is being sent. If another peer needs our state meanwhile, it gets the same
    /// image, and later changes by gossip.
    pub(super) fn hold_image(&mut self, join: bool) {
        let image = self.images[usize::from(join)];
        if image.users == 0 && image.revision != self.members.revision() {
            self.build_image(join);
        }
        self.images[usize::from(join)].users += 1;
    }

    pub(super) fn drop_image(&mut self, at: usize) {
        let slot = &mut self.streams[at];
        if core::mem::take(&mut slot.holds_image) {
            self.images[usize::from(slot.join)].users -= 1;
        }
    }

    pub(super) fn image_len(&self, join: bool) -> usize {
        self.images[usize::from(join)].len
    }

    /// Builds a new image. It is empty if not even our own record fits.
    pub(super) fn build_image(&mut self, join: bool) {
        let half = self.image.len() / 2;
        let base = if join { half } else { 0 };
        let room = &mut self.image[base..base + half];
        let clocks =
            Clocks { member: self.clock.time(), event: self.event_clock.time(), query: self.query_clock.time() };
        let (start, len, told) = write_image(&self.members, &self.recent, self.leave, clocks, join, room);
        if told < self.members.len() {
            count(&mut self.stats.images_cut);
        }
        let (start, len) = self.compress_image(base, half, start, len);
        self.images[usize::from(join)] =
            Image { start: base + start, len, users: 0, revision: self.members.revision() };
    }

    /// Compresses the image in place if there is enough memory. Consul's agents always compress.
    #[cfg(feature = "compress")]
    fn compress_image(&mut self, base: usize, half: usize, start: usize, len: usize) -> (usize, usize) {
        use crate::wire::{envelope, lzw};
        /// Maximum length of the header of compressed data.
        const HEAD: usize = 17;
        let end = start + len;
        let worth = len > 0 && self.deflate.len() >= lzw::DEFLATE_MEMORY;
        let Some(room) = half.checked_sub(end + HEAD).filter(|_| worth) else {
            return (start, len);
        };
        let (plain, free) = self.image[base..base + half].split_at_mut(end);
        let Some(packed) = lzw::deflate(&plain[start..], true, self.deflate, &mut free[HEAD..HEAD + room]) else {
            return (start, len);
        };
        let head_len =
            Writer::measure(|w| super::transmit::emit_compressed(w, &[])) + Writer::measure(|w| w.raw_head(packed)) - 1;
        let mut writer = Writer::new(&mut free[HEAD - head_len..HEAD]);
        writer.byte(envelope::COMPRESS);
        writer.map(2);
        writer.text("Algo");
        writer.uint(0);
        writer.text("Buf");
        writer.raw_head(packed);
        (end + HEAD - head_len, head_len + packed)
    }

    #[cfg(not(feature = "compress"))]
    fn compress_image(&mut self, _: usize, _: usize, start: usize, len: usize) -> (usize, usize) {
        (start, len)
    }
}

/// The bytes of an image.
pub(super) fn image_bytes<'i>(memory: &'i [u8], images: &[Image; 2], join: bool) -> &'i [u8] {
    let image = &images[usize::from(join)];
    memory.get(image.start..image.start + image.len).unwrap_or(&[])
}

/// Maximum length of the header of a state.
const HEADER: usize = 37;
/// Maximum length of the user state without names, times and events.
const USER_STATE: usize = 98;

/// The parts of a state that have an entry for each member.
const NODES: u8 = 1;
const LEFT: u8 = 2;
const STATUSES: u8 = 4;

/// Writes the parts of our state that are lists of members.
struct Telling<'p, 'm> {
    members: &'p Members<'m>,
    leave: Leave,
    /// Number of members in the lists.
    told: usize,
}

impl Telling<'_, '_> {
    /// Calls `tell` for the members in the lists, until it returns false. The local member and servers come first, then
    /// the others.
    fn each(&self, tell: &mut dyn FnMut(MemberId) -> bool) {
        let mut left = self.told;
        for &first in &[true, false] {
            for id in self.members.ids() {
                if (id == MemberId::SELF || self.members.get(id).is_server()) == first {
                    if left == 0 || !tell(id) {
                        return;
                    }
                    left -= 1;
                }
            }
        }
    }

    /// Writes the entries of one member in the lists `parts`. Returns the lists in which it has an entry.
    fn member(&self, w: &mut Writer<'_>, id: MemberId, parts: u8) -> u8 {
        let (slot, name) = (self.members.get(id), self.members.name(id));
        let (leaving, status_ltime) = match self.leave {
            _ if id != MemberId::SELF => (false, slot.status_ltime),
            Leave::No => (false, slot.status_ltime),
            // A push/pull can overtake our intent. A real agent would take "left" for a failure then. It would take the
            // time of the intent for that of a join, and ignore the intent itself.
            Leave::Intent => (false, slot.status_ltime.saturating_sub(1)),
            Leave::Dead | Leave::Telling | Leave::Lingering | Leave::Done => (true, slot.status_ltime),
        };
        let mut said = parts & STATUSES;
        // Leave out the node record of members that only the serf layer remembers, and of members whose tags we had no
        // room for: a peer would store them without tags.
        if parts & NODES != 0 && (id == MemberId::SELF || !(slot.is_forgotten() || slot.is_tagless())) {
            said |= NODES;
            let state = match slot.state {
                _ if leaving => NodeState::Left,
                State::Alive | State::Free => NodeState::Alive,
                State::Suspect => NodeState::Suspect,
                State::Dead => NodeState::Dead,
                State::Left => NodeState::Left,
            };
            Node { alive: self.members.alive(id), state }.emit(w);
        }
        if parts & LEFT != 0 && (leaving || slot.status() == MemberStatus::Left) {
            said |= LEFT;
            w.text(name);
        }
        if parts & STATUSES != 0 {
            w.text(name);
            w.uint(status_ltime);
        }
        said
    }

    /// Writes one of the lists.
    fn part(&self, w: &mut Writer<'_>, part: u8) {
        self.each(&mut |id| {
            self.member(w, id, part);
            true
        });
    }
}

/// Writes our state into `room`: ourselves, recent events, servers, then as many other members as fit. Returns where
/// the state starts, its length, and the number of members in it.
fn write_image(
    members: &Members<'_>,
    recent: &Recent<'_>,
    leave: Leave,
    clocks: Clocks,
    join: bool,
    room: &mut [u8],
) -> (usize, usize, usize) {
    let mut telling = Telling { members, leave, told: usize::MAX };
    // Add up the lengths first to find out how many members fit.
    let mut total = HEADER + USER_STATE;
    let (mut told, mut nodes, mut left, mut events) = (0, 0, 0, 0);
    telling.each(&mut |id| {
        let mut said = 0;
        total += Writer::measure(|w| said = telling.member(w, id, NODES | LEFT | STATUSES));
        if total > room.len() {
            return false;
        }
        if id == MemberId::SELF {
            let (bytes, times) = recent.measure(room.len() - total);
            (total, events) = (total + bytes, times);
        }
        told += 1;
        nodes += u32::from(said & NODES != 0);
        left += usize::from(said & LEFT != 0);
        true
    });
    if told == 0 {
        return (0, 0, 0);
    }
    telling.told = told;
    let mut writer = Writer::new(&mut room[HEADER..]);
    telling.part(&mut writer, NODES);
    let nodes_end = writer.len();
    let mut user = emit_user_state(&mut writer);
    let w = user.uint(clocks.event).value();
    w.array(events);
    recent.emit(w, events);
    let w = user.uint(clocks.member).value();
    w.array(left);
    telling.part(w, LEFT);
    let w = user.uint(clocks.query).value();
    w.map(told);
    telling.part(w, STATUSES);
    let body = writer.len();
    let header = Header { join, nodes, user_state_len: (body - nodes_end) as u32 };
    let start = HEADER - Writer::measure(|w| header.emit(w));
    header.emit(&mut Writer::new(&mut room[start..HEADER]));
    (start, HEADER - start + body, told)
}

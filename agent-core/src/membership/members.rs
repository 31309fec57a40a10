//! The member table: slots, the packed names and tags, and the probe order. The index by name is in `name_index.rs`.
//!
//! Slot 0 is the local member. When the table is full, a new member replaces the one that has been dead or left for
//! longest, servers last. If nobody is dead or left, a new server replaces a random live non-server, and other new
//! members are refused.
//!
//! A partial table should be a random sample of the cluster and not consist of its oldest members. So each push/pull
//! may replace one random member ([`Eviction::Displace`]). The protocol allows this, because no member has to know all
//! others (gossip.md §11).

mod name_index;
#[cfg(test)]
mod tests;

use super::slot::{MemberId, MemberSlot, SERVER, State, TAGLESS, is_later};
use crate::{
    api::{Member, MemberStatus},
    memory::{CompactingArena, Span, least},
    net::SocketAddr,
    rand::Rng,
    time::Instant,
    wire::{
        gossip::Alive,
        push_pull::{Node, NodeState},
        tags,
    },
};

/// What other members report about a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    pub name: &'a str,
    pub address: SocketAddr,
    pub meta: &'a [u8],
    pub vsn: [u8; 6],
}

impl Record<'_> {
    /// Whether this is a Consul server.
    pub fn is_server(&self) -> bool {
        tags::is_server(self.meta)
    }
}

/// Which member a new one may replace when the table is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Eviction {
    /// A dead or left member. If there is none and the new member is a server, a random live non-server.
    Gone,
    /// A dead or left member. If there is none, a random live non-server.
    Displace,
}

/// The member table.
#[derive(Debug)]
pub(crate) struct Members<'m> {
    slots: &'m mut [MemberSlot],
    /// See [`name_index`].
    index: &'m mut [u16],
    text: CompactingArena<'m>,
    hash_seed: u32,
    /// One past the last slot that was ever used.
    high: usize,
    used: usize,
    gone: usize,
    /// Live servers, including ourselves.
    servers: usize,
    /// Grows with every change that other members should hear of.
    revision: u32,
    /// Members removed to make room for others.
    pub evicted: u32,
    /// New members refused because there was no room.
    pub refused: u32,
}

impl<'m> Members<'m> {
    /// An empty table. The caller must insert the local member first. The length of `index` must be a power of two and
    /// at least twice that of `slots`.
    pub fn new(slots: &'m mut [MemberSlot], index: &'m mut [u16], text: &'m mut [u8], rng: &mut Rng) -> Self {
        // Clear only what was used. Zeroed memory that is never written to takes no physical memory.
        slots.iter_mut().filter(|slot| slot.state != State::Free).for_each(|slot| *slot = MemberSlot::EMPTY);
        index.iter_mut().filter(|bucket| **bucket != 0).for_each(|bucket| *bucket = 0);
        let text = CompactingArena::new(text);
        let hash_seed = rng.next_u32();
        Members {
            slots,
            index,
            text,
            hash_seed,
            high: 0,
            used: 0,
            gone: 0,
            servers: 0,
            revision: 1,
            evicted: 0,
            refused: 0,
        }
    }

    /// The revision of the table. As long as it stays the same, there is nothing new to tell other members.
    pub fn revision(&self) -> u32 {
        self.revision
    }

    /// Records a change that other members should hear of.
    pub fn touch(&mut self) {
        self.revision = self.revision.wrapping_add(1);
    }

    /// Number of members in any state, including ourselves.
    pub fn len(&self) -> usize {
        self.used
    }

    /// Number of members that are dead or left.
    pub fn gone(&self) -> usize {
        self.gone
    }

    /// Number of live servers, without ourselves.
    pub fn servers(&self) -> usize {
        self.servers - usize::from(self.get(MemberId::SELF).serves())
    }

    /// Whether a live server has this address.
    pub fn serves_at(&self, address: SocketAddr) -> bool {
        self.slots[..self.high].iter().any(|slot| slot.serves() && slot.address() == address)
    }

    /// Number of slots.
    pub fn capacity(&self) -> usize {
        self.slots.len()
    }

    /// Whether no slot is free.
    pub fn is_full(&self) -> bool {
        self.used == self.slots.len()
    }

    /// One past the last slot in use.
    pub fn high(&self) -> u16 {
        self.high as u16
    }

    // Used in sixty places, where a call takes less code than a bounds check and a multiplication.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub fn get(&self, id: MemberId) -> &MemberSlot {
        &self.slots[usize::from(id.0)]
    }

    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub fn get_mut(&mut self, id: MemberId) -> &mut MemberSlot {
        &mut self.slots[usize::from(id.0)]
    }

    pub fn name(&self, id: MemberId) -> &str {
        let slot = self.get(id);
        let bytes = self.text.get(slot.text).get(..usize::from(slot.name_len)).unwrap_or(&[]);
        core::str::from_utf8(bytes).unwrap_or("")
    }

    pub fn meta(&self, id: MemberId) -> &[u8] {
        let slot = self.get(id);
        self.text.get(slot.text).get(usize::from(slot.name_len)..).unwrap_or(&[])
    }

    pub fn view(&self, id: MemberId) -> Member<'_> {
        let slot = self.get(id);
        Member {
            name: self.name(id),
            address: slot.address(),
            meta: self.meta(id),
            status: slot.status(),
            incarnation: slot.incarnation,
            vsn: slot.vsn,
        }
    }

    /// The alive message that describes a member.
    pub fn alive(&self, id: MemberId) -> Alive<'_> {
        let Member { name: node, address, meta, incarnation, vsn, .. } = self.view(id);
        Alive { node, address, meta, incarnation, vsn: Some(vsn) }
    }

    /// Changes a member's state and updates the counts.
    pub fn set_state(&mut self, id: MemberId, state: State, now: Instant) {
        self.touch();
        self.count(id, -1);
        let slot = self.get_mut(id);
        slot.state = state;
        slot.changed = now;
        self.count(id, 1);
    }

    /// Adds a member to the counts (`by` is 1) or removes it from them (−1). Callers remove a member before they change
    /// its slot, and add it again afterwards.
    fn count(&mut self, id: MemberId, by: isize) {
        let slot = &self.slots[usize::from(id.0)];
        if slot.state != State::Free {
            self.used = self.used.wrapping_add_signed(by);
        }
        if slot.state.is_gone() {
            self.gone = self.gone.wrapping_add_signed(by);
        }
        if slot.serves() {
            self.servers = self.servers.wrapping_add_signed(by);
        }
    }

    /// All members in any state, ourselves first.
    pub fn ids(&self) -> impl Iterator<Item = MemberId> + use<'_, 'm> {
        let used = |&id: &MemberId| self.get(id).state != State::Free;
        (0..self.high as u16).map(MemberId).filter(used)
    }

    /// Whether a record from another member's table could change what we know about a member.
    pub fn is_news(&self, id: MemberId, node: &Node<'_>) -> bool {
        let slot = self.get(id);
        if id == MemberId::SELF {
            return true;
        }
        match node.state {
            NodeState::Alive => {
                is_later(node.alive.incarnation, slot.incarnation) || node.alive.address != slot.address()
            }
            NodeState::Suspect | NodeState::Dead | NodeState::Left => {
                !is_later(slot.incarnation, node.alive.incarnation) && !slot.state.is_gone()
            }
        }
    }

    /// Finds another live member with the same node ID as `id`. Dead members are ignored, because `id` may be the same
    /// agent after a restart under a new name.
    pub fn same_node_id(&self, id: MemberId) -> Option<MemberId> {
        let hash = self.get(id).id_hash;
        let tag = |id| tags::find(self.meta(id), "id");
        let same = |&other: &MemberId| {
            let slot = self.get(other);
            let lives = matches!(slot.state, State::Alive | State::Suspect);
            other != id && lives && slot.id_hash == hash && tag(other) == tag(id)
        };
        if hash == 0 { None } else { self.ids().find(same) }
    }

    /// Inserts a member that is not in the table yet. It is dead and has incarnation 0 until the caller changes that.
    /// `None`: there is no room.
    pub fn insert(&mut self, record: &Record<'_>, eviction: Eviction, now: Instant, rng: &mut Rng) -> Option<MemberId> {
        debug_assert!(self.find(record.name).is_none());
        let id = match self.free_slot() {
            Some(id) => id,
            None => match self.victim(eviction == Eviction::Displace || tags::is_server(record.meta), rng) {
                Some(victim) => {
                    self.remove(victim);
                    self.evicted = self.evicted.saturating_add(1);
                    victim
                }
                None => {
                    self.refused = self.refused.saturating_add(1);
                    return None;
                }
            },
        };
        if !self.write_text(id, record) {
            self.refused = self.refused.saturating_add(1);
            return None;
        }
        let slot = self.get_mut(id);
        slot.vsn = record.vsn;
        slot.set_address(record.address);
        slot.set_status(MemberStatus::Failed);
        self.set_state(id, State::Dead, now);
        self.link(id);
        // A reused slot is already part of the probe order. A new slot gets a random position in it (gossip.md §7.3
        // rule 3).
        if usize::from(id.0) == self.high {
            self.high += 1;
            self.get_mut(id).ring = id.0;
            self.mix(id.0.into(), rng);
        }
        Some(id)
    }

    /// Replaces the record of a member. Returns false if there is no room for the new text. The old record then stays,
    /// but may have lost its tags.
    pub fn update(&mut self, id: MemberId, record: &Record<'_>) -> bool {
        if self.meta(id) != record.meta && !self.write_text(id, record) {
            return false;
        }
        self.touch();
        let slot = self.get_mut(id);
        slot.vsn = record.vsn;
        slot.set_address(record.address);
        true
    }

    /// Removes a member.
    pub fn remove(&mut self, id: MemberId) {
        debug_assert!(id != MemberId::SELF);
        if self.get(id).state == State::Free {
            return;
        }
        self.unlink(id);
        self.text.free(self.get(id).text);
        self.count(id, -1);
        // The slot keeps its link in the probe order, which is a permutation of all slots up to `high`.
        let ring = self.get(id).ring;
        *self.get_mut(id) = MemberSlot { ring, ..MemberSlot::EMPTY };
    }

    /// The slot at position `at` of the probe order, which may be a free one. `None`: `at` is past the end.
    pub fn in_ring(&self, at: usize) -> Option<MemberId> {
        (at < self.high).then(|| MemberId(self.slots[at].ring))
    }

    /// Shuffles the probe order.
    pub fn shuffle(&mut self, rng: &mut Rng) {
        for at in (1..self.high).rev() {
            self.mix(at, rng);
        }
    }

    /// Swaps the position `at` of the probe order with a random one that is not after it.
    fn mix(&mut self, at: usize, rng: &mut Rng) {
        let other = rng.below(at + 1);
        let ring = self.slots[other].ring;
        self.slots[other].ring = core::mem::replace(&mut self.slots[at].ring, ring);
    }

    /// A random member other than ourselves that `wanted` accepts.
    pub fn random(&self, rng: &mut Rng, wanted: &mut dyn FnMut(MemberId, &MemberSlot) -> bool) -> Option<MemberId> {
        if self.high < 2 {
            return None;
        }
        let mut good = |at: usize| {
            let slot = &self.slots[at];
            at != 0 && slot.state != State::Free && wanted(MemberId(at as u16), slot)
        };
        // If many members are acceptable, a few random tries usually find one. If only a few are, the search after them
        // finds one.
        for _ in 0..8 {
            let at = rng.below(self.high);
            if good(at) {
                return Some(MemberId(at as u16));
            }
        }
        let start = rng.below(self.high);
        (0..self.high).map(|step| (start + step) % self.high).find(|&at| good(at)).map(|at| MemberId(at as u16))
    }

    fn free_slot(&self) -> Option<MemberId> {
        // `high` is one past the last slot ever used, so a slot below it can only be free after a removal.
        if self.used < self.high {
            let at = self.slots[..self.high].iter().position(|slot| slot.state == State::Free)?;
            return Some(MemberId(at as u16));
        }
        (self.high < self.slots.len()).then_some(MemberId(self.high as u16))
    }

    /// Chooses the member to remove from a full table: the one that has been dead or left for longest. Servers go last,
    /// because they may be all we know of the cluster. If there is none and `living` is set, chooses a random live
    /// non-server. Suspects stay, because a suspicion must run its course.
    fn victim(&self, living: bool, rng: &mut Rng) -> Option<MemberId> {
        let gone = least(self.high, &|at| match &self.slots[at] {
            slot if at == 0 || !slot.state.is_gone() => u64::MAX,
            slot => u64::from(slot.is_server()) << 63 | slot.changed.as_micros(),
        });
        match gone {
            Some(at) => Some(MemberId(at as u16)),
            None if living => self.random(rng, &mut |_, slot| !slot.is_server() && slot.state == State::Alive),
            None => None,
        }
    }

    /// Stores the name and tags of a member. If there is no room for the tags, a non-server is stored without them. If
    /// there is no room for its name either, the tags of non-servers are removed until there is. For a server or the
    /// local member, they are removed at once, so that its own tags are stored.
    fn write_text(&mut self, id: MemberId, record: &Record<'_>) -> bool {
        let Ok(name_len) = u8::try_from(record.name.len()) else { return false };
        let is_server = tags::is_server(record.meta);
        let mut meta = record.meta;
        let span = loop {
            let len = record.name.len() + meta.len();
            if let Some(span) = self.push_text(id, len) {
                break span;
            }
            if !is_server && id != MemberId::SELF && !meta.is_empty() {
                meta = &[];
            } else if !self.drop_tags(id, len) {
                return false;
            }
        };
        let (name, tags) = self.text.get_mut(span).split_at_mut(record.name.len());
        name.copy_from_slice(record.name.as_bytes());
        tags.copy_from_slice(meta);
        let id_hash = match tags::find(record.meta, "id") {
            "" => 0,
            node_id => self.hash(node_id).max(1),
        };
        self.count(id, -1);
        let slot = self.get_mut(id);
        let old = core::mem::replace(&mut slot.text, span);
        slot.id_hash = id_hash;
        slot.name_len = name_len;
        slot.flags &= !(SERVER | TAGLESS);
        slot.flags |= if is_server { SERVER } else { 0 } | if meta == record.meta { 0 } else { TAGLESS };
        self.count(id, 1);
        self.text.free(old);
        true
    }

    fn push_text(&mut self, id: MemberId, len: usize) -> Option<Span> {
        let slots = &mut *self.slots;
        self.text.push(id.0, len, &mut |owner, old, new| {
            // While a member's text is being replaced, the old and the new text both belong to it. Only the one that
            // the slot refers to needs an update.
            if let Some(slot) = slots.get_mut(usize::from(owner)).filter(|slot| slot.text == old) {
                slot.text = new;
            }
        })
    }

    /// Removes the tags of one non-server, or the old tags of `id` if that makes room for the `len` bytes that replace
    /// them. Returns false if there are none.
    fn drop_tags(&mut self, id: MemberId, len: usize) -> bool {
        let arena = &self.text;
        let mut others = self.slots.iter_mut().take(self.high).enumerate().skip(1);
        let has_tags = |(at, slot): &(usize, &mut MemberSlot)| {
            let tags = slot.text.len().saturating_sub(slot.name_len.into());
            let is_replaced = *at == usize::from(id.0) && arena.room_after(tags) >= len;
            tags >= CompactingArena::HOLE && (!slot.is_server() || is_replaced)
        };
        let Some((_, slot)) = others.find(has_tags) else { return false };
        slot.text = self.text.shorten(slot.text, slot.name_len.into());
        slot.flags |= TAGLESS;
        true
    }
}

//! An index for large tables of services and checks, so that a change costs the same however many entries there are.
//!
//! Linked lists find the slots with an ID and the checks of a service. A summary of each group of 64 slots lets a search
//! for flags or deadlines skip the group. Whoever may change a slot makes the summary of its group stale, and a stale
//! group is never skipped. So the index only proposes slots: the table still looks at each of them.

use zerocopy::FromZeros;

use super::{CHECK, Key, NEVER, Slot};
use crate::time::Instant;

/// Number of slots in a group, and number of groups.
const GROUP: usize = 64;
/// Number of lists of IDs. A list has four entries on average when the table is full.
const BUCKETS: usize = 1024;
/// A key after all others.
const END: Key = Key::MAX;

/// Memory for [`Agent::index_local`](crate::agent::Agent::index_local): 62 KiB. Allocate it with [`FromZeros`]. Only
/// the part that belongs to slots in use is written.
#[derive(FromZeros)]
pub struct LocalIndex {
    /// Whether an agent has used this memory.
    is_used: bool,
    /// For services and for checks: one bit for each group whose summary is stale.
    stale: [u64; 2],
    groups: [[Summary; GROUP]; 2],
    /// For services and for checks: the slots by the hash of their ID.
    by_id: [Lists<BUCKETS>; 2],
    /// The checks by [`Slot::service`].
    by_service: Lists<{ LocalIndex::SLOTS + 1 }>,
}

impl LocalIndex {
    /// The maximum number of slots for services, and the same for checks.
    pub const SLOTS: usize = GROUP * GROUP;
}

/// What the slots of a group contain.
#[derive(Clone, Copy, FromZeros)]
pub(super) struct Summary {
    /// All their [`Slot::marks`].
    pub marks: u16,
    /// The earliest time at which one of them has something to do.
    pub due: Instant,
}

/// Doubly linked lists of slots. A link is the index of a slot plus one, or 0 for none.
#[derive(FromZeros)]
struct Lists<const COUNT: usize> {
    first: [u16; COUNT],
    /// For each slot: the previous one and the next one.
    links: [[u16; 2]; LocalIndex::SLOTS],
}

impl<const COUNT: usize> Lists<COUNT> {
    fn insert(&mut self, list: usize, slot: usize) {
        let link = slot as u16 + 1;
        let next = core::mem::replace(&mut self.first[list], link);
        self.links[slot] = [0, next];
        if let Some(next) = usize::from(next).checked_sub(1) {
            self.links[next][0] = link;
        }
    }

    fn remove(&mut self, list: usize, slot: usize) {
        let [previous, next] = self.links[slot];
        match usize::from(previous).checked_sub(1) {
            Some(previous) => self.links[previous][1] = next,
            None => self.first[list] = next,
        }
        if let Some(next) = usize::from(next).checked_sub(1) {
            self.links[next][0] = previous;
        }
    }

    /// The key of the slot in `list` that follows `after`, or of its first one. [`END`] if there is none.
    fn next(&self, kind: Key, list: usize, after: Option<Key>) -> Key {
        let link = match after {
            Some(key) => self.links.get(place(key).1).map(|links| links[1]),
            None => self.first.get(list).copied(),
        };
        link.and_then(|link| link.checked_sub(1)).map_or(END, |slot| kind | slot)
    }
}

/// The table of a key, and its index there.
fn place(key: Key) -> (usize, usize) {
    (usize::from(key & CHECK != 0), usize::from(key & !CHECK))
}

/// The index of the tables, if the application has lent memory for one. Without it, every slot is proposed.
pub(super) struct Index<'m>(Option<&'m mut LocalIndex>);

impl<'m> Index<'m> {
    pub const NONE: Self = Index(None);

    /// An index of empty tables, which have at most [`LocalIndex::SLOTS`] slots each.
    pub fn new(memory: &'m mut LocalIndex) -> Self {
        if memory.is_used {
            memory.zero();
        }
        memory.is_used = true;
        Index(Some(memory))
    }

    /// Notes that the slot `key` may change.
    pub fn touch(&mut self, key: Key) {
        let (table, slot) = place(key);
        if let Some(index) = self.0.as_deref_mut().filter(|_| slot < LocalIndex::SLOTS) {
            index.stale[table] |= 1 << (slot / GROUP);
        }
    }

    /// Notes that the slot `key` gets another entry.
    pub fn replace(&mut self, key: Key, old: &Slot, new: &Slot) {
        let Some(index) = self.0.as_deref_mut() else { return };
        let (table, slot) = place(key);
        if old.flags != 0 {
            index.by_id[table].remove(old.hash as usize % BUCKETS, slot);
            if key & CHECK != 0 {
                index.by_service.remove(old.service.into(), slot);
            }
        }
        if new.flags != 0 {
            index.by_id[table].insert(new.hash as usize % BUCKETS, slot);
            if key & CHECK != 0 {
                index.by_service.insert(new.service.into(), slot);
            }
        }
    }

    /// Renews the stale summaries. `summarise` gets the keys of a group.
    pub fn refresh(&mut self, summarise: impl Fn(core::ops::Range<Key>) -> Summary) {
        let Some(index) = self.0.as_deref_mut() else { return };
        for (table, kind) in [0, CHECK].into_iter().enumerate() {
            while index.stale[table] != 0 {
                let group = index.stale[table].trailing_zeros() as usize;
                let first = kind + (group * GROUP) as Key;
                index.groups[table][group] = summarise(first..first + GROUP as Key);
                index.stale[table] &= !(1 << group);
            }
        }
    }

    /// Proposes the next slot of `kind` whose ID may have this hash.
    pub fn with_hash(&self, kind: Key, hash: u32, after: Option<Key>) -> Key {
        match &self.0 {
            Some(index) => index.by_id[place(kind).0].next(kind, hash as usize % BUCKETS, after),
            None => after.map_or(kind, |key| key + 1),
        }
    }

    /// Proposes the next check whose [`Slot::service`] may be `service`.
    pub fn of_service(&self, service: u16, after: Option<Key>) -> Key {
        match &self.0 {
            Some(index) => index.by_service.next(CHECK, service.into(), after),
            None => after.map_or(CHECK, |key| key + 1),
        }
    }

    /// Proposes the first slot from `key` on that may have one of these marks.
    pub fn with_marks(&self, key: Key, marks: u16) -> Key {
        self.skip(key, |group| group.marks & marks != 0)
    }

    /// Proposes the first check from `key` on that may have something to do at `now`.
    pub fn due_by(&self, key: Key, now: Instant) -> Key {
        self.skip(key, |group| group.due <= now)
    }

    /// The earliest time at which one of the first `checks` has something to do, if the summaries tell.
    pub fn earliest(&self, checks: usize) -> Option<Instant> {
        let index = self.0.as_deref().filter(|index| index.stale[1] == 0)?;
        let groups = index.groups[1].iter().take(checks.div_ceil(GROUP));
        Some(groups.map(|group| group.due).fold(NEVER, Instant::min))
    }

    fn skip(&self, key: Key, is_wanted: impl Fn(&Summary) -> bool) -> Key {
        let Some(index) = &self.0 else { return key };
        let (table, slot) = place(key);
        let may_have =
            |&group: &usize| index.stale[table] & (1 << group) != 0 || is_wanted(&index.groups[table][group]);
        (slot / GROUP..GROUP).find(may_have).map_or(END, |group| key.max((key & CHECK) + (group * GROUP) as Key))
    }
}

//! The slots of services and of checks.

use core::ops::Range;

use super::{CHECK, CheckSlot, Key, NEVER, SERVICE, SPARE, Slot, due::due_of, index::Index};
use crate::time::Instant;

/// Slots lent by the caller. Only slots that have ever been in use are read, so that a large table costs no time before
/// it fills. It costs no memory either if the system provides the caller's memory only when it is first touched.
pub(super) struct Slots<'m> {
    services: &'m mut [Slot],
    checks: &'m mut [CheckSlot],
    /// For services and for checks: how many slots, counted from the start, have ever been in use.
    high: [Key; 2],
    index: Index<'m>,
}

impl<'m> Slots<'m> {
    /// Tables without entries. The slots may have any content, which is overwritten before their first use.
    pub fn new(services: &'m mut [Slot], checks: &'m mut [CheckSlot]) -> Self {
        Slots { services, checks, high: [0; 2], index: Index::NONE }
    }

    /// Uses an index from now on. Returns false if a slot has been in use, or if there are too many.
    #[cfg(feature = "index")]
    pub fn use_index(&mut self, memory: &'m mut super::LocalIndex) -> bool {
        let fits = self.high == [0; 2] && self.services.len().max(self.checks.len()) <= super::LocalIndex::SLOTS;
        if fits {
            self.index = Index::new(memory);
        }
        fits
    }

    /// Lets later searches skip the slots that have changed since the last call.
    pub fn refresh(&mut self) {
        #[cfg(feature = "index")]
        self.index.refresh(|keys| {
            let table = usize::from(keys.start & CHECK != 0);
            let slots = usize::from(keys.start & !CHECK)..(keys.end & !CHECK).min(self.high[table]).into();
            let mut summary = super::index::Summary { marks: 0, due: NEVER };
            if table == 0 {
                self.services.get(slots).unwrap_or_default().iter().for_each(|slot| summary.marks |= slot.marks());
            } else {
                for check in self.checks.get(slots).unwrap_or_default() {
                    summary.marks |= check.slot.marks();
                    summary.due = summary.due.min(due_of(check));
                }
            }
            summary
        });
    }

    /// Keys of the slots of `kind`, which is [`SERVICE`] or [`CHECK`], that have been in use.
    pub fn keys(&self, kind: Key) -> Range<Key> {
        kind..kind + self.high[usize::from(kind != SERVICE)]
    }

    /// How many slots of `kind` there are.
    pub fn capacity(&self, kind: Key) -> usize {
        let len = if kind == SERVICE { self.services.len() } else { self.checks.len() };
        len.min(SPARE.into())
    }

    /// Takes the first slot of `kind` that has never been in use. Returns `None` if there is none left.
    pub fn grow(&mut self, kind: Key) -> Option<Key> {
        let key = self.keys(kind).end;
        let index = usize::from(key & !CHECK);
        if index >= self.capacity(kind) {
            return None;
        }
        match kind {
            SERVICE => self.services[index] = Slot::EMPTY,
            _ => self.checks[index] = CheckSlot::EMPTY,
        }
        self.high[usize::from(kind != SERVICE)] += 1;
        self.index.touch(key);
        Some(key)
    }

    pub fn get(&self, key: Key) -> Option<&Slot> {
        let index = usize::from(key & !CHECK);
        match key & CHECK {
            SERVICE => self.services.get(index),
            _ => self.checks.get(index).map(|check| &check.slot),
        }
    }

    /// A slot, to change its flags or its block. [`Slots::replace`] gives it another entry.
    pub fn get_mut(&mut self, key: Key) -> Option<&mut Slot> {
        self.index.touch(key);
        let index = usize::from(key & !CHECK);
        match key & CHECK {
            SERVICE => self.services.get_mut(index),
            _ => self.checks.get_mut(index).map(|check| &mut check.slot),
        }
    }

    /// Slots of checks that have been in use.
    pub fn checks(&self) -> &[CheckSlot] {
        self.checks.get(..self.high[1].into()).unwrap_or_default()
    }

    /// The check at `index`, if that slot has been in use.
    pub fn check_mut(&mut self, index: usize) -> Option<&mut CheckSlot> {
        let check = self.checks.get_mut(index).filter(|_| index < self.high[1].into())?;
        self.index.touch(CHECK | index as Key);
        Some(check)
    }

    /// Gives a slot another entry, or none.
    pub fn replace(&mut self, key: Key, new: Slot) {
        if let Some(slot) = self.get_mut(key) {
            let old = core::mem::replace(slot, new);
            self.index.replace(key, &old, &new);
        }
    }

    /// The slot `key`, if it has been in use.
    fn used(&self, key: Key) -> Option<&Slot> {
        self.get(key).filter(|_| key < self.keys(key & CHECK).end)
    }

    /// The first slot of `kind` whose ID has this hash, and that `is_wanted` accepts.
    pub fn with_hash(&self, kind: Key, hash: u32, is_wanted: &dyn Fn(&Slot) -> bool) -> Option<Key> {
        let mut after = None;
        loop {
            let key = self.index.with_hash(kind, hash, after);
            let slot = self.used(key)?;
            if slot.hash == hash && is_wanted(slot) {
                return Some(key);
            }
            after = Some(key);
        }
    }

    /// The next check, deleted or not, whose [`Slot::service`] is `service`. They come in no particular order. The check
    /// `after` must still have its slot.
    pub fn check_of(&self, service: u16, mut after: Option<Key>) -> Option<Key> {
        loop {
            let key = self.index.of_service(service, after);
            let slot = self.used(key)?;
            if slot.service == service && slot.flags != 0 {
                return Some(key);
            }
            after = Some(key);
        }
    }

    /// The first slot from `key` on, and of its kind, that has one of these [`Slot::marks`].
    pub fn marked(&self, mut key: Key, marks: u16) -> Option<Key> {
        loop {
            key = self.index.with_marks(key, marks);
            if self.used(key)?.marks() & marks != 0 {
                return Some(key);
            }
            key += 1;
        }
    }

    /// All slots from the key `from` on, and of its kind, that have one of these [`Slot::marks`].
    pub fn all_marked(&self, mut from: Key, marks: u16) -> impl Iterator<Item = Key> {
        core::iter::from_fn(move || self.marked(from, marks).inspect(|key| from = key + 1))
    }

    /// The first check that has something to do at `now`.
    pub fn first_due(&self, now: Instant) -> Option<usize> {
        let mut key = CHECK;
        loop {
            key = self.index.due_by(key, now);
            let index = usize::from(key & !CHECK);
            if due_of(self.checks().get(index)?) <= now {
                return Some(index);
            }
            key += 1;
        }
    }

    /// The earliest time at which a check has something to do, or [`NEVER`].
    pub fn earliest_due(&self) -> Instant {
        let known = self.index.earliest(self.high[1].into());
        known.unwrap_or_else(|| self.checks().iter().map(due_of).fold(NEVER, Instant::min))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fills_from_the_start_and_refuses_what_does_not_fit() {
        let dirty = Slot { at: 7, record: 7, hash: 7, flags: 7, service: 7 };
        let (mut services, mut checks) = ([dirty; 2], [CheckSlot { slot: dirty, ..CheckSlot::EMPTY }; 2]);
        let mut slots = Slots::new(&mut services, &mut checks);
        for kind in [SERVICE, CHECK] {
            assert!(slots.keys(kind).is_empty());
            for wanted in [kind, kind + 1] {
                assert_eq!(slots.grow(kind), Some(wanted));
                assert_eq!(slots.get(wanted).map(|slot| slot.at), Some(0), "what was there before is gone");
            }
            assert_eq!(slots.grow(kind), None);
            assert_eq!(slots.keys(kind).len(), slots.capacity(kind));
        }
    }
}

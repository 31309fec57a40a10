//! The flags by which anti-entropy knows what the catalog has of each entry, and what the call under way carries.

use super::{
    CHECK, Key, Local,
    slot::{alone, field, flag, token},
};
use crate::wire::rpc::{Digest, record_digest};

/// The msgpack value `true`.
const TRUE: &[u8] = &[0xc3];

impl Local<'_> {
    pub(super) fn flags_of(&self, key: Key) -> u16 {
        self.slots.get(key).map_or(0, |slot| slot.flags)
    }

    /// Changes the flags of a slot, unless it is free.
    pub(super) fn change(&mut self, key: Key, clear: u16, set: u16) {
        if let Some(slot) = self.slots.get_mut(key).filter(|slot| slot.flags != 0) {
            slot.flags = (slot.flags & !clear) | set;
        }
    }

    pub(super) fn clear_flags(&mut self, flags: u16) {
        self.change_flags(flags, flags, 0);
    }

    /// Changes the flags of all slots that have one of the flags `of`.
    pub(super) fn change_flags(&mut self, of: u16, clear: u16, set: u16) {
        for mut from in [0, CHECK] {
            while let Some(key) = self.slots.marked(from, of) {
                self.change(key, clear, set);
                from = key + 1;
            }
        }
    }

    /// The service of the check `key`, if it has one.
    fn owner(&self, key: Key) -> Option<Key> {
        self.slots.get(key)?.service.checked_sub(1)
    }

    /// Marks the service of the check `key` as missing in the catalog. Returns false if the servers deny that service,
    /// or if there is none.
    pub(super) fn renew_service(&mut self, key: Key) -> bool {
        let Some(service) = self.owner(key).filter(|&service| self.flags_of(service) & flag::DENIED == 0) else {
            return false;
        };
        self.change(service, flag::IN_SYNC | flag::SEEN, 0);
        true
    }

    /// Takes the digest of the record that the catalog has for the service or check `id`. `has_written`: this agent may
    /// have registered something since its start.
    pub(super) fn see(&mut self, kind: Key, id: &str, digest: Digest, has_written: bool) {
        let Some(key) = self.find(kind, id) else { return self.add_stray(kind, id) };
        let Some(slot) = self.slots.get(key) else { return };
        let record = self.record(slot);
        let ours = record_digest(record);
        let overrides = field(record, "EnableTagOverride").is_some_and(|value| value.rest().starts_with(TRUE));
        let same = match ours.apart == digest.apart {
            true => ours.fields == digest.fields,
            // Another client changed the tags, and may have left out other fields. This counts as in sync, because our
            // record would restore the old tags.
            false if overrides && slot.flags & flag::IN_SYNC != 0 => true,
            // Other tags may stay if overriding is enabled, and a deferred output may differ.
            false => (overrides || slot.flags & flag::DEFERRED != 0) && ours.fields == digest.fields,
        };
        // The catalog has a result from before the start, which may be a failure.
        #[cfg(feature = "ordering")]
        let same = same || self.is_presumed_healthy(key);
        // A follower's answer may be older than our last write, so it does not prove that a change needs no call.
        let must_be_sent = slot.flags & flag::STALE != 0 || (has_written && slot.marks() & flag::PENDING != 0);
        let same = same && slot.is_live() && !must_be_sent;
        if same {
            // For example, a denied check has the state again that the catalog has.
            self.changed |= slot.flags & flag::DENIED != 0;
            self.change(key, flag::DENIED, flag::SEEN | flag::IN_SYNC);
        } else {
            self.change(key, flag::IN_SYNC, flag::SEEN);
        }
    }

    #[cfg(feature = "ordering")]
    fn is_presumed_healthy(&self, key: Key) -> bool {
        key & CHECK != 0
            && self.slots.checks().get(usize::from(key & !CHECK)).is_some_and(|it| it.is_presumed_healthy())
    }

    /// Has the check in slot `index` sent, although its first result may equal its initial state. The catalog may have another.
    #[cfg(feature = "ordering")]
    pub(crate) fn send_first_result(&mut self, index: usize) {
        self.change(CHECK | index as Key, flag::IN_SYNC | flag::SENT, 0);
        self.touched();
    }

    /// Both reads are done: entries that they did not contain are not in the catalog.
    pub(super) fn forget_unseen(&mut self) {
        for &kind in &[0, CHECK] {
            for key in self.slots.keys(kind) {
                if self.flags_of(key) & flag::SEEN == 0 {
                    self.change(key, flag::IN_SYNC, 0);
                }
            }
        }
    }

    /// The first entry from `from` on that needs a call. Services come before checks.
    pub(super) fn next_pending(&self, from: Key) -> Option<Key> {
        if from < CHECK
            && let Some(service) = self.slots.marked(from, flag::PENDING)
        {
            return Some(service);
        }
        // The servers would refuse a check while they have no version of its service.
        let is_listed = |service| self.flags_of(service) & (flag::IN_SYNC | flag::SEEN) != 0;
        self.slots.all_marked(from.max(CHECK), flag::PENDING).find(|&check| self.owner(check).is_none_or(is_listed))
    }

    /// Marks the entries that a call for `key` carries. An entry that changes in the meantime loses its mark, so that
    /// the call's success does not count for it. A call for a service also carries those of its checks that have the
    /// same token and fit. Its other checks follow in calls of their own, because the catalog copies a service's name
    /// and tags into a check only when the check is registered.
    pub(super) fn mark_sent(&mut self, key: Key) {
        self.clear_flags(flag::SENT);
        let mut room = self.mark(key, self.record_limit);
        let mut after = None;
        while let Some(check) = self.slots.check_of(key + 1, after) {
            after = Some(check);
            // The catalog's result stays until the first run, which sends the check.
            #[cfg(feature = "ordering")]
            if self.is_presumed_healthy(check) && self.flags_of(check) & flag::SEEN != 0 {
                continue;
            }
            let Some(slot) = self.slots.get_mut(check).filter(|slot| slot.is_live()) else { continue };
            slot.flags = (slot.flags | flag::STALE) & !flag::IN_SYNC;
            if slot.flags & flag::HELD == 0 && self.token_of(check) == self.token_of(key) {
                room = self.mark(check, room);
            }
        }
        self.next_due = None;
    }

    /// Marks an entry as sent if there is `room` for its record. Returns the room that is left.
    fn mark(&mut self, key: Key, room: usize) -> usize {
        let Some(slot) = self.slots.get(key) else { return room };
        let len = alone(self.record(slot)).len();
        match (room.checked_sub(len), self.slots.get_mut(key)) {
            (Some(left), Some(slot)) => {
                slot.flags = (slot.flags | flag::SENT) & !flag::DEFERRED;
                left
            }
            _ => room,
        }
    }

    /// The token of an entry. A check without a token uses that of its service, unless it is a separate one: somebody
    /// else may have registered it, and must not write anything about the service in the name of its owner.
    pub(super) fn token_of(&self, key: Key) -> &str {
        let Some(slot) = self.slots.get(key) else { return "" };
        match (token(self.arena.get(slot.at)), slot.service.checked_sub(1)) {
            ("", Some(service)) if slot.flags & flag::SERVICE_TOKEN != 0 => self.token_of(service),
            (own, _) => own,
        }
    }

    /// Records of the checks that are marked as sent.
    pub(super) fn sent_checks(&self) -> impl Iterator<Item = &[u8]> {
        self.slots.all_marked(CHECK, flag::SENT).filter_map(|key| Some(alone(self.record(self.slots.get(key)?))))
    }

    /// How many entries are marked as sent.
    #[cfg(feature = "ordering")]
    pub(crate) fn count_sent(&self) -> usize {
        [0, CHECK].into_iter().map(|kind| self.slots.all_marked(kind, flag::SENT).count()).sum()
    }

    /// Whether an entry has changed since `call` began with this many `entries` marked as sent.
    #[cfg(feature = "ordering")]
    pub(crate) fn has_outdated(&self, call: super::sync::Call, entries: usize) -> bool {
        match call {
            super::sync::Call::Drop(key) => self.slots.get(key).is_some_and(|slot| slot.is_live()),
            _ => self.count_sent() < entries,
        }
    }

    /// The call under way is done. If its token lacked the right, its entries wait for the next full sync.
    pub(super) fn on_pushed(&mut self, denied: bool) {
        self.changed = true;
        let result = flag::IN_SYNC | if denied { flag::DENIED } else { 0 };
        self.change_flags(flag::SENT, flag::SENT | flag::STALE | flag::DENIED, result);
    }
}

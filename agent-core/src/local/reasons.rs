//! Says why a service is deregistered. Lictor's servers then know whether it was lost, or is no longer wanted.

use super::{
    CHECK, Key, Local, MAX_ID, SERVICE, Text, id_key,
    slot::{flag, text},
};
use crate::api::CommandError;

/// The flags of a deleted service. All bits are taken, so these are two that otherwise only checks have.
const REQUESTED: u16 = flag::TIMED;
const CRITICAL: u16 = flag::RUNNING;

impl Local<'_> {
    /// Removes a service, and notes that the owner has asked for that.
    pub(crate) fn deregister_on_request(&mut self, id: &str) -> Result<(), CommandError> {
        let key = self.find_live(SERVICE, id).ok_or(CommandError::Unknown)?;
        self.remove(key);
        self.change(key, 0, REQUESTED);
        Ok(())
    }

    /// Notes that a service has just been removed because it was critical for too long.
    pub(crate) fn note_critical(&mut self, key: Key) {
        self.change(key, 0, CRITICAL);
    }

    /// The IDs of the services that were critical for too long, and that the catalog has not removed yet.
    pub fn reaped_services(&self) -> impl Iterator<Item = &str> {
        self.removed_because(CRITICAL)
    }

    /// The IDs of the services that were deregistered on request, and that the catalog has not removed yet.
    pub fn retired_services(&self) -> impl Iterator<Item = &str> {
        self.removed_because(REQUESTED)
    }

    fn removed_because(&self, reason: u16) -> impl Iterator<Item = &str> {
        let slots = self.slots.keys(SERVICE).filter_map(|key| self.slots.get(key));
        slots.filter(move |slot| slot.flags & reason != 0).map(|slot| text(self.record(slot), id_key(SERVICE)))
    }

    /// Tells the servers that a service is no longer wanted, unless it is registered here.
    pub(crate) fn retire(&mut self, id: &str) {
        self.add_removal(id, REQUESTED);
        self.touched();
    }

    /// Takes one of the [`Local::reaped_services`] from before a restart, unless it is registered again.
    pub(crate) fn restore_reaped(&mut self, id: &str) {
        self.add_removal(id, CRITICAL);
    }

    /// Lets the node's token remove a deleted entry, with the same reason.
    pub(super) fn forget_token(&mut self, key: Key) {
        let Some(slot) = self.slots.get(key) else { return };
        let id = Text::<MAX_ID>::new(text(self.record(slot), id_key(key)));
        let reason = slot.flags & (REQUESTED | CRITICAL);
        self.free(key);
        if id.is_whole() && key & CHECK != 0 {
            self.add_stray(CHECK, id.as_str());
        } else if id.is_whole() {
            self.add_removal(id.as_str(), reason);
        }
    }

    /// Like [`Local::forget_token`], for an entry that the catalog lacks. A request would end the loss of any service with that ID,
    /// also one that the entry's token may not write.
    #[cfg(feature = "ordering")]
    pub(super) fn repeat_removal(&mut self, key: Key) {
        self.change(key, REQUESTED, 0);
        self.forget_token(key);
    }

    /// Whether a denied removal has a reason, and no other token to try. A read cannot tell whether the catalog still has the
    /// service, because the token may not see it.
    pub(super) fn must_keep_removal(&self, key: Key) -> bool {
        self.reason_of(key).is_some() && self.token_of(key).is_empty()
    }

    /// Has a service removed from the catalog, unless it is registered here.
    fn add_removal(&mut self, id: &str, reason: u16) {
        // An empty ID would remove the whole node.
        if id.is_empty() || self.find_live(SERVICE, id).is_some() {
            return;
        }
        if self.find(SERVICE, id).is_none() {
            self.add_stray(SERVICE, id);
        }
        if let Some(key) = self.find(SERVICE, id) {
            self.change(key, REQUESTED | CRITICAL, reason);
        }
    }

    /// Returns the key after the deleted checks that are next from `from` on, if a deleted service is still in the catalog. They may
    /// be its checks, and without them it would look healthy.
    pub(super) fn skip_removals_of_checks(&self, mut from: Key) -> Key {
        let is_deleted = |key: Key| self.flags_of(key) & (flag::DELETED | flag::HELD | flag::IN_SYNC) == flag::DELETED;
        let next_removal = |from| self.next_pending(from).filter(|key| key & CHECK != 0 && is_deleted(*key));
        if next_removal(from).is_some() && self.slots.keys(SERVICE).any(is_deleted) {
            while let Some(key) = next_removal(from) {
                from = key + 1;
            }
        }
        from
    }

    /// The field `Reason` for the removal of an entry. A service that only the catalog had has none.
    pub(super) fn reason_of(&self, key: Key) -> Option<&'static str> {
        if key & CHECK != 0 {
            return None;
        }
        match self.flags_of(key) & (REQUESTED | CRITICAL) {
            REQUESTED => Some("requested"),
            CRITICAL => Some("critical"),
            _ => None,
        }
    }
}

//! Slots that the firmware's SDK manages, with a boot loader that does not read our records.
//!
//! **The boot loader decides which slot is confirmed.** A cable or the project's own code can change that behind our back, and a
//! power cut can come between its write and ours. So each change first saves its [`Intent`], and each start compares that with what
//! has happened.

mod saved;
mod start;
#[cfg(test)]
mod tests;

use saved::{Intent, Saved};
pub(super) use start::Opened;

use super::storage::{BLOCK, Content, Entry, Place, Storage, Written};

/// The functions of the firmware, as `lictor_slots` in `lictor_ota.h` describes them. `false`: the flash has failed.
pub trait Sdk {
    /// Writes a chunk into the idle slot.
    fn write(&mut self, at: u32, chunk: &[u8]) -> bool;
    /// Reads from a slot.
    fn read(&mut self, slot: usize, at: u32, bytes: &mut [u8]) -> bool;
    /// Makes the next start a trial of the idle slot.
    fn try_idle(&mut self) -> bool;
    /// Makes the running slot the one that always starts.
    fn confirm(&mut self) -> bool;
    /// Replaces the saved bytes. A power cut leaves either the old or the new ones.
    fn save(&mut self, bytes: &[u8]) -> bool;
}

/// The [`Storage`] of firmware in C.
pub struct Managed<S> {
    sdk: S,
    saved: Saved,
    /// The next start is that of the other slot, because this one is on a trial of ours, or has prepared one.
    pub(super) is_leaving: bool,
    /// The last write has failed.
    is_unwritable: bool,
}

impl<S: Sdk> Managed<S> {
    /// Saves the record again if this firmware has not yet shown that it can do that while it runs. What a project does after its
    /// start may forbid writes, such as the second core of an RP2040.
    pub(super) fn prove(&mut self) {
        if let Saved { entry, intent: Intent::Prove, .. } = self.saved {
            self.store(&entry, Intent::None);
        }
    }

    /// Saves the record as it is.
    fn store_again(&mut self) -> bool {
        let Saved { entry, intent, .. } = self.saved;
        self.store(&entry, intent)
    }

    fn store(&mut self, entry: &Entry, intent: Intent) -> bool {
        let next = Saved { entry: *entry, intent, ..self.saved };
        let is_stored = self.sdk.save(&next.encode());
        self.is_unwritable = !is_stored;
        if is_stored {
            self.saved = next;
        }
        is_stored
    }

    /// Saves `entry` with `intent`, and then lets the boot loader `act`. If that fails, the entry is taken back.
    fn attempt(&mut self, entry: &Entry, intent: Intent, act: fn(&mut S) -> bool) -> bool {
        let before = self.saved;
        if !self.store(entry, intent) {
            return false;
        }
        let is_done = act(&mut self.sdk);
        if !is_done {
            // If this fails too, the next start finds the intent, as after a power cut.
            self.store(&before.entry, before.intent);
        }
        is_done
    }

    /// Reads the first `len` bytes of a slot.
    fn read_content(&mut self, slot: usize, len: u32) -> Option<Content> {
        let (mut content, mut block) = (Content::default(), [0; BLOCK]);
        while content.len < len {
            let part = &mut block[..BLOCK.min((len - content.len) as usize)];
            self.sdk.read(slot, content.len, part).then_some(())?;
            content.add(part);
        }
        Some(content)
    }
}

impl<S: Sdk> Storage for Managed<S> {
    const TAKES_SETTINGS: bool = false;

    fn write_other(&mut self, place: &Place, at: u32, chunk: &[u8]) -> bool {
        let content = &mut self.saved.contents[1 - place.slot];
        if at == 0 {
            *content = Content::default();
        }
        chunk.chunks(BLOCK).for_each(|block| content.add(block));
        self.is_unwritable = !self.sdk.write(at, chunk);
        !self.is_unwritable
    }

    fn read_other(&mut self, place: &Place, at: u32, bytes: &mut [u8]) -> bool {
        self.sdk.read(1 - place.slot, at, bytes)
    }

    fn save(&mut self, _: &Place, entry: &Entry) -> bool {
        self.store(entry, self.saved.intent)
    }

    fn try_other(&mut self, _: &Place, entry: &Entry) -> Written {
        self.is_leaving = self.attempt(entry, Intent::Try, S::try_idle);
        if self.is_leaving { Written::All } else { Written::Nothing }
    }

    /// A boot loader can only confirm the slot that runs. The other one starts on trial, and then confirms itself.
    fn confirm(&mut self, place: &Place, entry: &Entry) -> bool {
        if usize::from(entry.record.slot) != place.slot {
            self.is_leaving = self.attempt(entry, Intent::Return, S::try_idle);
            return self.is_leaving;
        }
        if !self.attempt(entry, Intent::Keep { old_key: self.saved.entry.record.key }, S::confirm) {
            self.is_unwritable = true;
            return false;
        }
        self.is_leaving = false;
        // If this fails, the next start makes up for it.
        self.store(entry, Intent::None);
        true
    }

    fn is_unwritable(&self) -> bool {
        self.is_unwritable
    }

    fn check_other(&mut self, place: &Place) -> Option<u32> {
        let other = 1 - place.slot;
        self.read_content(other, self.saved.contents[other].len).map(|content| content.sum)
    }

    /// Reading a whole slot right after a signature would take longer than other members wait for an answer.
    fn checksum_of_other(&mut self, place: &Place) -> Option<u32> {
        let content = self.saved.contents[1 - place.slot];
        (content.len > 0).then_some(content.sum)
    }
}

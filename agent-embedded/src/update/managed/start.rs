//! Makes the saved record agree with the boot loader, at each start.
//!
//! | this slot is the record's | on trial | intent | what has happened |
//! |---|---|---|---|
//! | yes | yes | return | we have come back from a bad release, and confirm that |
//! | yes | | any other | an ordinary start, or the end of a trial |
//! | no | yes | try | our trial |
//! | no | no | try | a trial that nothing would end, so we go back |
//! | no | | keep | the power has failed just before the confirmation, so the trial was rolled back |
//! | no | | return | the previous release was reset before it had confirmed itself, so the next crash loop tries it again |
//! | no | | any other | a cable, or the project's own update |

use super::{Intent, Managed, Saved, Sdk};
use crate::{
    fmt::log,
    update::{
        annex::{Probation, Spare},
        storage::{Content, Entry},
        updater::ManagedStart,
    },
};

/// The slots at the start.
pub(in crate::update) struct Opened<S> {
    pub storage: Managed<S>,
    pub entry: Entry,
    /// The board must restart at once, into the other slot.
    pub must_return: bool,
}

impl<S: Sdk> Opened<S> {
    /// `everyday_key` is that of the settings, or zeros.
    pub fn new(sdk: S, start: &ManagedStart<'_>, everyday_key: &[u8; 32]) -> Self {
        let found = Saved::decode(start.saved);
        if found.is_none() && start.saved.iter().any(|byte| ![0, 0xff].contains(byte)) {
            log!(warn, "the record of updates is damaged, and is ignored: a rotated signing key is lost");
        }
        let mut storage = Managed { sdk, saved: found.unwrap_or_default(), is_leaving: false, is_unwritable: false };
        storage.follow_settings(everyday_key);
        storage.follow_content(start);
        let must_return = storage.follow_boot_loader(start);
        if found != Some(storage.saved) && !must_return {
            // If this fails, the next start comes to the same result.
            storage.store_again();
        }
        Opened { entry: storage.saved.entry, storage, must_return }
    }
}

impl<S: Sdk> Managed<S> {
    /// Settings with another everyday key replace the one that a release has brought.
    fn follow_settings(&mut self, everyday_key: &[u8; 32]) {
        if let Some(key) = everyday_key.first_chunk().filter(|key| ![[0; 8], self.saved.settings_key].contains(key)) {
            self.saved.settings_key = *key;
            self.saved.entry.record.key = [0; 32];
        }
    }

    /// Forgets the release of the running slot if somebody else has written to it.
    fn follow_content(&mut self, &ManagedStart { slot, room, .. }: &ManagedStart<'_>) {
        let known = self.saved.contents[slot];
        if known.len > 0 && self.read_content(slot, known.len) == Some(known) {
            return;
        }
        let content = Content::until_blank(room, |at, block| self.sdk.read(slot, at, block));
        self.saved.contents[slot] = content.unwrap_or_default();
        self.saved.intent = Intent::Prove;
        self.forget_release(slot);
        self.settle_in(slot, Spare::Unknown);
    }

    /// Returns whether the board must restart into the other slot.
    fn follow_boot_loader(&mut self, &ManagedStart { slot, is_on_trial, .. }: &ManagedStart<'_>) -> bool {
        let is_recorded = usize::from(self.saved.entry.record.slot) == slot;
        match self.saved.intent {
            Intent::Return if is_recorded && is_on_trial => {
                if !self.sdk.confirm() {
                    log!(error, "the boot loader does not confirm the previous release");
                    return false;
                }
            }
            Intent::Prove if is_recorded => return false,
            _ if is_recorded => {}
            Intent::Try if is_on_trial => {
                self.is_leaving = true;
                // A release that cannot write this early could not end a crash loop later.
                let is_saved = self.store_again();
                if !is_saved {
                    log!(error, "this release cannot save the record of updates at its start: rolling back");
                }
                return !is_saved;
            }
            Intent::Try => {
                log!(
                    error,
                    "this release is not on trial: the boot loader cannot roll back, or the firmware confirms itself"
                );
                if self.return_from_trial() {
                    return true;
                }
                // With its number, the rollout would take the release for a confirmed one.
                self.forget_release(slot);
                self.settle_in(slot, Spare::Unknown);
            }
            Intent::Keep { old_key } => {
                self.saved.entry.record.key = old_key;
                self.settle_in(slot, Spare::Tried);
            }
            Intent::Return if self.saved.entry.annex.spare == Spare::CrashLoop => {
                self.settle_in(slot, Spare::Previous(self.saved.contents[1 - slot].sum));
            }
            Intent::None | Intent::Return | Intent::Prove => {
                if matches!(self.saved.entry.annex.spare, Spare::Tried | Spare::NoRollback) {
                    self.forget_release(slot);
                }
                self.settle_in(slot, Spare::Unknown);
            }
        }
        self.saved.intent = Intent::None;
        false
    }

    /// Does what the boot loader should have done at the next reset.
    fn return_from_trial(&mut self) -> bool {
        let mut entry = self.saved.entry;
        entry.annex.probation = Probation::Over;
        // Otherwise this is the previous release, which was started for a comparison.
        if entry.annex.spare == Spare::Tried {
            entry.annex.spare = Spare::NoRollback;
        }
        self.attempt(&entry, Intent::Return, S::try_idle)
    }

    fn forget_release(&mut self, slot: usize) {
        self.saved.entry.record.releases[slot] = 0;
        self.saved.entry.annex.images[slot] = None;
    }

    /// Makes `slot` the record's.
    fn settle_in(&mut self, slot: usize, spare: Spare) {
        let Entry { record, annex, .. } = &mut self.saved.entry;
        (record.slot, annex.spare, annex.probation) = (slot as u8, spare, Probation::Over);
    }
}

//! The start of firmware in C, whose SDK manages the slots, and its orders.

use core::time::Duration;

use super::{Phase, Step, Updater};
use crate::{
    report::Reset,
    update::{
        Layout, Refusal, SettingsOrder, Status,
        managed::{Managed, Opened, Sdk},
        settings_trial::update_keys,
        slots::Slots,
        storage::Storage as _,
    },
};

/// What the firmware knows at the start.
pub struct ManagedStart<'a> {
    /// The kind of board.
    pub board: &'static str,
    /// Bytes of a slot.
    pub room: u32,
    /// The slot that runs.
    pub slot: usize,
    /// Whether the boot loader starts the other slot after the next reset.
    pub is_on_trial: bool,
    pub reset: Reset,
    /// The word for crashes, as it was before this start.
    pub crash_register: u32,
    /// The page of settings, or nothing.
    pub settings: &'a [u8],
    /// What [`Sdk::save`] has stored last.
    pub saved: &'a [u8],
}

impl<S: Sdk> Updater<Managed<S>> {
    /// Reads the record and the settings. The number in a [`Step::Restart`] has no meaning for such a board.
    pub fn boot_managed(sdk: S, start: &ManagedStart<'_>) -> (Self, Step) {
        let keys = update_keys(start.settings);
        let Opened { storage, entry, must_return } = Opened::new(sdk, start, &keys[0]);
        let layout = Layout { slots: [0; 2], slot_len: start.room, records: [0; 2] };
        let mut updater = Updater::with_slots(Slots::with_entry(storage, layout, start.slot, entry), start.board, keys);
        updater.note_settings(start.settings);
        let must_restart = must_return
            || updater.note_start(start.reset, start.crash_register, updater.settings_format)
            // Nobody could confirm such a trial.
            || updater.is_on_trial() && !updater.has_keys();
        (updater, if must_restart { Step::Restart(None) } else { Step::Wait })
    }

    /// Like [`on_value`](Self::on_value). An order for settings is refused.
    pub fn on_managed_value(&mut self, now: Duration, value: Option<&[u8]>) -> Step {
        if matches!(self.phase, Phase::Listening) && !self.is_leaving() {
            self.slots.flash.prove();
        }
        let step = self.obey(now, value, |updater, order| match order {
            _ if updater.is_on_trial() => None,
            SettingsOrder::Try(parcel) => {
                updater.attempt = parcel.attempt;
                Some(updater.report(Status::SettingsRefused(Refusal::CableOnly)))
            }
            SettingsOrder::Keep(_) => None,
        });
        // The confirmation has failed, and the rollout need not wait for the end of the trial.
        if self.is_on_trial() && self.slots.flash.is_unwritable() { Step::Restart(None) } else { step }
    }

    /// Whether the next start is that of the other slot. If such a restart has to wait, the updater must not be called meanwhile.
    pub fn is_leaving(&self) -> bool {
        self.slots.flash.is_leaving
    }
}

//! What a board decides at its start: which settings count, and whether it must roll back at once.

use embedded_storage::nor_flash::NorFlash;

use super::{Step, Updater};
use crate::{
    fmt::log,
    provision::MAX_IMAGE,
    report::Reset,
    serial,
    update::{
        Layout, NewSettings, Panic, SettingsPages, choose_settings, crashes::Crashes, key_log::KeyLog,
        settings_trial::update_keys, storage::Storage,
    },
};

/// Where a chip has its settings, in bytes from the start of the flash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingsArea {
    /// It has a second sector, so `lictor device configure` can send new ones.
    TwoPages(SettingsPages),
    /// They are only written by cable.
    OnePage {
        /// The page with the settings.
        settings: u32,
        /// 1,920 erased bytes that flashing the firmware does not touch, for the key of `lictor device sign -next-key`.
        key_log: u32,
    },
}

/// What the chip knows at the start.
#[derive(Clone, Copy)]
pub struct Boot {
    /// The kind of board.
    pub board: &'static str,
    pub layout: Layout,
    pub area: SettingsArea,
    /// Whether the boot loader is Espressif's.
    pub has_otadata: bool,
    /// The slot that runs.
    pub slot: usize,
    pub reset: Reset,
    /// Where this release or the other one has panicked just before.
    pub panic: Option<Panic>,
    /// The register for trials, as the boot loader has left it. The driver must have cleared it.
    pub trial_register: u32,
    /// The register for crashes, as it was before this start.
    pub crash_register: u32,
}

/// Reads the settings for this start into `page`. Returns whether they are on trial.
#[inline(never)] // its buffer must not stay on the stack
pub(in crate::update) fn read_settings<F: NorFlash>(
    flash: &mut F,
    area: SettingsArea,
    trial_register: u32,
    page: &mut [u8; MAX_IMAGE],
) -> bool {
    let mut new = [0; NewSettings::MARKS[1] as usize + NewSettings::DONE.len()];
    let read = match area {
        SettingsArea::TwoPages(pages) => flash.read(pages.usual, page).and(flash.read(pages.new, &mut new)),
        SettingsArea::OnePage { settings, .. } => flash.read(settings, page),
    };
    if read.is_err() {
        log!(error, "the flash cannot be read");
    }
    let (image, is_on_trial) = choose_settings(&[], &new, trial_register);
    if (1..=MAX_IMAGE).contains(&image.len()) {
        page.fill(0xff);
        page[..image.len()].copy_from_slice(image);
    }
    is_on_trial
}

impl<F: Storage> Updater<F> {
    /// Counts this start. Returns whether it ends a crash loop, so that the board must restart. Its settings have this `format`.
    pub(super) fn note_start(&mut self, reset: Reset, crash_register: u32, format: u8) -> bool {
        self.reset = Some(reset);
        if !self.is_on_trial() {
            self.crashes = Crashes::at_start(crash_register, reset);
        }
        self.end_comparison(reset);
        if self.crashes.is_loop() {
            if self.slots.roll_back(format) {
                log!(error, "crash loop: rolling back to the previous release");
                return true;
            }
            log!(error, "crash loop, and the other slot has no whole release to roll back to");
        }
        false
    }
}

impl<F: NorFlash> Updater<F> {
    /// Reads the record, and the settings into `page`.
    pub fn boot(mut flash: F, boot: Boot, page: &mut [u8; MAX_IMAGE]) -> (Self, Step) {
        let tries_settings = read_settings(&mut flash, boot.area, boot.trial_register, page);
        let mut updater = Updater::new(flash, boot.board, boot.layout, boot.slot, [[0; 32]; 2]);
        updater.slots.has_otadata = boot.has_otadata;
        updater.panic = boot.panic;
        // This comes before the settings are decoded, which may be what crashes.
        if updater.note_start(boot.reset, boot.crash_register, crate::provision::format_of(page).unwrap_or_default()) {
            return (updater, Step::Restart(None));
        }
        updater.keys = update_keys(page);
        match boot.area {
            SettingsArea::TwoPages(pages) => updater.accept_settings(pages, tries_settings),
            SettingsArea::OnePage { key_log, .. } => {
                updater.key_log = Some(KeyLog(key_log));
                updater.note_settings(page);
                updater.save_key();
            }
        }
        // Nobody could confirm such a trial.
        let is_hopeless = updater.is_on_trial() && (serial::check(page).is_err() || !updater.has_keys());
        (updater, if is_hopeless { Step::Restart(None) } else { Step::Wait })
    }
}

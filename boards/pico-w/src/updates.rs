//! Updates over the network: what is particular to this chip.

use agent_embedded::update::{Firmware, Layout, SettingsPages, Updates, choose_settings};
use embassy_rp::{
    peripherals::{FLASH, WATCHDOG},
    watchdog::Watchdog,
};
use shared::{store, updates};

use crate::{FLASH_START, META, Storage};

/// The page with the settings for this start, and whether they have come from afar and are on trial. `register` is the one that
/// survives a reset. It must be changed afterwards.
pub fn settings(register: u32) -> (&'static [u8], bool) {
    let [_, usual] = store::pages();
    // SAFETY: the linker script keeps these bytes of flash free of everything else. Only the page that is not in use is
    // written, or that of a board that then restarts.
    let page = |start: u32| unsafe { &*(start as *const [u8; 4096]) };
    choose_settings(page(usual.start), page(FLASH_START + SettingsPages::RP2040.new), register)
}

/// Prepares updates with the keys in `page`, if this firmware was built with the boot loader and so runs from a slot. Call it once.
pub fn prepare(page: &[u8], tries_settings: bool) -> Option<Updates<Storage>> {
    // SAFETY: only reads the address of the vector table.
    let vectors = unsafe { (*cortex_m::peripheral::SCB::PTR).vtor.read() };
    let slot = Layout::RP2040.slots.iter().position(|slot| FLASH_START + slot == vectors)?;
    // SAFETY: all users of the flash are tasks of one executor, and none waits while it uses the flash.
    let flash = Storage::new_blocking(unsafe { FLASH::steal() });
    let keys = updates::keys(page);
    let firmware = Firmware { board: env!("CARGO_PKG_NAME"), meta: META, layout: Layout::RP2040, slot, keys, restart };
    Some(updates::prepare(firmware, flash).with_settings(SettingsPages::RP2040, tries_settings))
}

/// Restarts the chip. The boot loader reads `trial`.
fn restart(trial: Option<u32>) -> ! {
    if let Some(trial) = trial {
        // SAFETY: nothing else runs any more.
        Watchdog::new(unsafe { WATCHDOG::steal() }).set_scratch(0, trial);
    }
    crate::restart()
}

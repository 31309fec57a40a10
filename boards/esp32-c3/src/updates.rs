//! Updates over the network: what is particular to these chips.

use core::{cell::UnsafeCell, mem::MaybeUninit};

use agent_embedded::{
    provision::MAX_IMAGE,
    update::{Firmware, Layout, NewSettings, OTADATA, SettingsPages, Updates, choose_settings, end_otadata_trial},
};
use embedded_storage::nor_flash::ReadNorFlash;
use esp_bootloader_esp_idf::partitions::{self, DataPartitionSubType, PARTITION_TABLE_MAX_LEN, PartitionType};
use esp_hal::{peripherals::FLASH, system};
use esp_storage::FlashStorage;
use shared::updates;
use static_cell::ConstStaticCell;

use crate::META;

const LAYOUT: Layout = Layout::ESP32;
const PAGES: SettingsPages = SettingsPages::ESP32;

/// Says that the next start is a trial of new settings. This memory keeps its content unless the power is off.
#[unsafe(link_section = ".rtc_fast.persistent")]
static REGISTER: Register = Register(UnsafeCell::new(MaybeUninit::uninit()));

/// Makes every later start that of the confirmed release, and returns the slot that runs. Call it before anything that could fail.
/// `None`: the board was flashed with another table than `partitions.csv`, and cannot be updated.
#[inline(never)] // its buffers must not stay on the stack
pub fn end_trial() -> Option<usize> {
    let mut flash = flash();
    let mut bytes = [0; PARTITION_TABLE_MAX_LEN];
    let table = partitions::read_partition_table(&mut flash, &mut bytes).ok()?;
    let otadata = table.find_partition(PartitionType::Data(DataPartitionSubType::Ota)).ok()??;
    let running = table.booted_partition().ok()??.offset();
    let slot = LAYOUT.slots.iter().position(|slot| *slot == running).filter(|_| otadata.offset() == OTADATA)?;
    match end_otadata_trial(&mut flash, LAYOUT, slot) {
        Ok(false) => {}
        Ok(true) => system::software_reset(),
        Err(_) => defmt::error!("the flash cannot be written: the next start may be that of either release"),
    }
    Some(slot)
}

/// Reads the page with the settings for this start into RAM, and says whether they have come from afar and are on trial. Call it once.
pub fn settings(flash: &mut FlashStorage<'static>) -> (&'static [u8], bool) {
    const NEW: usize = NewSettings::MARKS[1] as usize + NewSettings::DONE.len();
    static BYTES: ConstStaticCell<([u8; MAX_IMAGE], [u8; NEW])> = ConstStaticCell::new(([0; MAX_IMAGE], [0; NEW]));
    let (usual, new) = BYTES.take();
    if flash.read(PAGES.usual, usual).and(flash.read(PAGES.new, new)).is_err() {
        defmt::error!("the flash cannot be read");
    }
    choose_settings(usual, new, REGISTER.replace(0))
}

/// Prepares updates with the keys in `page`. Call it once.
pub fn prepare(slot: usize, page: &[u8], tries_settings: bool) -> Updates<FlashStorage<'static>> {
    let keys = updates::keys(page);
    let firmware = Firmware { board: env!("CARGO_PKG_NAME"), meta: META, layout: LAYOUT, slot, keys, restart };
    updates::prepare(firmware, flash()).with_otadata().with_settings(PAGES, tries_settings)
}

/// Another driver for the flash.
fn flash() -> FlashStorage<'static> {
    // SAFETY: all users of the flash are tasks of one executor, and none waits while it uses the flash.
    FlashStorage::new(unsafe { FLASH::steal() })
}

/// Restarts the chip. [`settings`] reads `trial`.
fn restart(trial: Option<u32>) -> ! {
    REGISTER.replace(trial.unwrap_or(0));
    system::software_reset()
}

/// A word that the start of the program does not overwrite.
struct Register(UnsafeCell<MaybeUninit<u32>>);

// SAFETY: only tasks of one executor use it.
unsafe impl Sync for Register {}

impl Register {
    fn replace(&self, value: u32) -> u32 {
        // SAFETY: any content of the memory is a valid value, and nothing else uses it now.
        unsafe {
            let old = self.0.get().read_volatile().assume_init();
            self.0.get().write_volatile(MaybeUninit::new(value));
            old
        }
    }
}

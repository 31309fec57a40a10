//! Lictor on an ESP32-C3 or ESP32-C6 with at least 4 MB of flash: what [`Ota`](agent_embedded::update::Ota) needs from the chip.
//!
//! ```ignore
//! let esp = Esp32::start(); // the first line of `main`
//! let chip = esp_hal::init(Default::default());
//! let mut ota = Ota::start(esp, &PRODUCT, OTA.take());
//! ```
//!
//! The board must be flashed with Lictor's partition table. Get drivers for the flash from `Ota::flash`, and not from
//! `chip.FLASH`.
#![no_std]

use core::{cell::UnsafeCell, mem::MaybeUninit, ops::Range};

use agent_embedded::{
    report::Reset,
    update::{Chip, Layout, OTADATA, Register, SettingsArea, SettingsPages, end_otadata_trial},
};
use esp_bootloader_esp_idf::partitions::{self, DataPartitionSubType, PARTITION_TABLE_MAX_LEN, PartitionType};
use esp_hal::{peripherals::FLASH, rtc_cntl::SocResetReason, system};

/// The driver of the flash.
pub type Flash = esp_storage::FlashStorage<'static>;

/// Where the agent saves its state, in bytes from the start of the flash: the partition `keep`.
pub const STATE: Range<u32> = 0x3F_B000..0x3F_F000;
/// Where the settings are: the partition `settings`.
pub const SETTINGS: Range<u32> = SettingsPages::ESP32.usual..0x40_0000;

/// This memory keeps its content unless the power is off.
#[unsafe(link_section = ".rtc_fast.persistent")]
static REGISTERS: Registers = Registers(UnsafeCell::new(MaybeUninit::uninit()));

/// Words that the start of the program does not overwrite.
struct Registers(UnsafeCell<MaybeUninit<[u32; 2]>>);

// SAFETY: these chips have one core, and each access is a single aligned word.
unsafe impl Sync for Registers {}

impl Registers {
    fn word(&self, register: Register) -> *mut u32 {
        self.0.get().cast::<u32>().wrapping_add(register as usize % 2)
    }
}

/// The chip.
pub struct Esp32 {
    slot: Option<usize>,
}

impl Esp32 {
    /// Makes every later start that of the confirmed release. **It must be the first line of `main`**: Espressif's boot loader
    /// does not roll back by itself, so a release that crashes before this call starts for ever.
    pub fn start() -> Self {
        let mut chip = Esp32 { slot: None };
        chip.slot = end_trial(&mut chip.flash());
        chip
    }
}

/// Returns the slot that runs. `None`: the board was flashed with another partition table, and cannot be updated.
#[inline(never)] // its buffers must not stay on the stack
fn end_trial(flash: &mut Flash) -> Option<usize> {
    let mut bytes = [0; PARTITION_TABLE_MAX_LEN];
    let table = partitions::read_partition_table(flash, &mut bytes).ok()?;
    let otadata = table.find_partition(PartitionType::Data(DataPartitionSubType::Ota)).ok()??;
    let running = table.booted_partition().ok()??.offset();
    let slot = Esp32::LAYOUT.slots.iter().position(|slot| *slot == running).filter(|_| otadata.offset() == OTADATA)?;
    match end_otadata_trial(flash, Esp32::LAYOUT, slot) {
        Ok(false) => {}
        Ok(true) => Esp32::reset(),
        Err(_) => defmt::error!("the flash cannot be written: the next start may be that of either release"),
    }
    Some(slot)
}

impl Chip for Esp32 {
    type Flash = Flash;
    const LAYOUT: Layout = Layout::ESP32;
    const SETTINGS: SettingsArea = SettingsArea::TwoPages(SettingsPages::ESP32);
    const HAS_OTADATA: bool = true;

    fn flash(&mut self) -> Flash {
        // SAFETY: each operation of the driver is complete when it returns, and runs in a critical section.
        Flash::new(unsafe { FLASH::steal() })
    }

    fn running_slot(&mut self) -> Option<usize> {
        self.slot
    }

    fn reset_cause(&mut self) -> Reset {
        use SocResetReason::*;
        match system::reset_reason() {
            Some(ChipPowerOn) => Reset::PowerOn,
            Some(SysBrownOut) => Reset::BrownOut,
            Some(CoreSw | Cpu0Sw) => Reset::Software,
            Some(CoreMwdt0 | CoreMwdt1 | CoreRtcWdt | Cpu0Mwdt0 | Cpu0Mwdt1 | Cpu0RtcWdt | SysRtcWdt | SysSuperWdt) => {
                Reset::Watchdog
            }
            _ => Reset::Unknown,
        }
    }

    fn read(register: Register) -> u32 {
        // SAFETY: the word is in the static, and any content of the memory is a valid value.
        unsafe { REGISTERS.word(register).read_volatile() }
    }

    fn write(register: Register, value: u32) {
        // SAFETY: the word is in the static.
        unsafe { REGISTERS.word(register).write_volatile(value) }
    }

    fn reset() -> ! {
        system::software_reset()
    }
}

//! Lictor on an ESP32-C3 or ESP32-C6 with at least 4 MB of flash: what [`Ota`](agent_embedded::update::Ota) needs from the chip.
//!
//! ```ignore
//! let esp = Esp32::start(); // the first line of `main`
//! let chip = esp_hal::init(Default::default());
//! let mut watchdog = Rtc::new(chip.LPWR).rwdt;
//! agent_esp32::start_watchdog_with_alarm(&mut watchdog, 30);
//! let mut ota = Ota::start(esp, &PRODUCT, OTA.take());
//! agent_esp32::reset_radio(); // before `esp_radio::wifi::new`
//! ```
//!
//! The board must be flashed with Lictor's partition table. Get drivers for the flash from `Ota::flash`, and not from
//! `chip.FLASH`.
#![no_std]

mod crash;
#[cfg(feature = "wifi")]
mod station;
pub use crash::{paint_stack, start_watchdog_with_alarm};
#[cfg(feature = "wifi")]
pub use station::Station;

use core::{cell::UnsafeCell, mem::MaybeUninit, ops::Range};

use agent_embedded::{
    backtrace::{CrashMemory, Recorder},
    report::Reset,
    update::{Chip, Layout, OTADATA, Register, SettingsArea, SettingsPages, end_otadata_trial},
};
use esp_bootloader_esp_idf::partitions::{self, DataPartitionSubType, PARTITION_TABLE_MAX_LEN, PartitionType};
use esp_hal::{
    peripherals::FLASH,
    rtc_cntl::{Rwdt, RwdtStage, RwdtStageAction, SocResetReason},
    system,
    time::Duration,
};

/// The driver of the flash.
pub type Flash = esp_storage::FlashStorage<'static>;

/// Where the agent saves its state, in bytes from the start of the flash: the partition `keep`.
pub const STATE: Range<u32> = 0x3F_B000..0x3F_F000;
/// Where the settings are: the partition `settings`.
pub const SETTINGS: Range<u32> = SettingsPages::ESP32.usual..0x40_0000;

/// This memory keeps its content unless the power is off.
#[used]
#[unsafe(link_section = ".rtc_fast.persistent")]
static REGISTERS: Registers = Registers(UnsafeCell::new(MaybeUninit::uninit()), CrashMemory::new());

/// Words that the start of the program does not overwrite: those of [`Register`], the place of a panic, and the report of a crash.
/// All releases have them in this order.
#[repr(C)]
struct Registers(UnsafeCell<MaybeUninit<[u32; 7]>>, CrashMemory);

// SAFETY: these chips have one core, and any content is a valid value.
unsafe impl Sync for Registers {}

impl Registers {
    fn word(&self, register: Register) -> *mut u32 {
        self.0.get().cast::<u32>().wrapping_add(register as usize % 2)
    }

    fn panic(&self) -> *mut [u32; 5] {
        self.0.get().cast::<u32>().wrapping_add(2).cast()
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

/// Starts the watchdog, which resets the chip unless it is fed within `seconds`.
pub fn start_watchdog(rwdt: &mut Rwdt, seconds: u64) {
    let timeout = Duration::from_secs(seconds);
    rwdt.set_timeout(RwdtStage::Stage0, timeout);
    // This sets the actions of all stages: the first one resets the system, and the others are off.
    rwdt.enable();
    // After a system reset by this watchdog, an ESP32-C6 or its USB port may be gone until the power is cycled ("Troubleshooting"
    // in the documentation of esptool). So that reset is only the fallback for a core reset that has not helped.
    if cfg!(feature = "esp32c6") {
        rwdt.set_timeout(RwdtStage::Stage1, timeout);
        rwdt.set_stage_action(RwdtStage::Stage0, RwdtStageAction::ResetCore);
        rwdt.set_stage_action(RwdtStage::Stage1, RwdtStageAction::ResetSystem);
    }
}

/// Connects the built-in antenna of a Seeed Studio XIAO ESP32-C6. Without this, its radio only reaches a few metres.
#[cfg(feature = "esp32c6")]
pub fn use_xiao_antenna(power: esp_hal::peripherals::GPIO3<'static>, select: esp_hal::peripherals::GPIO14<'static>) {
    use esp_hal::gpio::{Level, Output, OutputConfig};
    // The antenna's switch has power while the first pin is low, and the second one is high for the U.FL socket. Both keep their
    // level without their drivers.
    Output::new(power, Level::Low, OutputConfig::default());
    Output::new(select, Level::Low, OutputConfig::default());
}

/// Resets the radio of an ESP32-C6, which keeps running through a software reset or a core reset. It does nothing on an ESP32-C3.
///
/// Call it before `esp_radio::wifi::new`, and before `software_reset` in a panic handler. A radio that is in use stops working.
pub fn reset_radio() {
    #[cfg(feature = "esp32c6")]
    for is_held in [true, false] {
        esp_hal::peripherals::MODEM_SYSCON::regs().modem_rst_conf().modify(|_, w| {
            w.rst_fe().bit(is_held);
            w.rst_wifibb().bit(is_held).rst_wifimac().bit(is_held);
            w.rst_btbb().bit(is_held).rst_btbb_apb().bit(is_held);
            w.rst_btmac().bit(is_held).rst_btmac_apb().bit(is_held);
            w.rst_zbmac().bit(is_held)
        });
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

    fn read_panic() -> [u32; 5] {
        // SAFETY: the words are in the static, and any content of the memory is a valid value.
        unsafe { REGISTERS.panic().read_volatile() }
    }

    fn write_panic(words: [u32; 5]) {
        // SAFETY: the words are in the static.
        unsafe { REGISTERS.panic().write_volatile(words) }
    }

    fn crash_recorder() -> Option<Recorder> {
        Some(crash::recorder(&REGISTERS.1))
    }

    fn reset() -> ! {
        // As in ESP-IDF. The radio's buffers may be in the RAM that the boot loader is about to use.
        reset_radio();
        system::software_reset()
    }
}

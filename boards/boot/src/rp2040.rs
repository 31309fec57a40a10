//! What is particular to the RP2040.

use agent_embedded::update::{Layout, Record};

use crate::reg;

/// Where the processor sees the flash.
pub const FLASH: u32 = 0x1000_0000;
/// Where the firmware's RAM begins.
pub const RAM: u32 = 0x2000_0000;
pub const LAYOUT: Layout = Layout::RP2040;

reg! {
    /// Controls the watchdog.
    CTRL = 0x4005_8000;
    /// The time until the watchdog resets the chip.
    LOAD = 0x4005_8004;
    /// Keeps its value in a reset, and loses it with the power.
    SCRATCH0 = 0x4005_800C;
    /// The watchdog's clock.
    TICK = 0x4005_802C;
    /// What the watchdog resets.
    PSM_WDSEL = 0x4001_0008;
}

/// The register that makes a start a trial.
pub fn token() -> reg::Reg {
    SCRATCH0
}

/// The bytes at the start of a page or slot of [`LAYOUT`].
pub fn read(offset: u32) -> [u8; Record::LEN] {
    // SAFETY: these bytes are in the flash, and nothing writes to them while the boot loader runs.
    unsafe { *((FLASH + offset) as *const [u8; Record::LEN]) }
}

/// Starts the watchdog, which resets the chip after at least 8 s.
pub fn start_watchdog() {
    // All but the oscillators.
    PSM_WDSEL.write(0x1_fffc);
    // One tick for each 12 cycles of the reference clock.
    TICK.write(1 << 9 | 12);
    LOAD.write(0xff_ffff);
    // The other bits pause it while a debugger has stopped the chip.
    CTRL.write(1 << 30 | 0b111 << 24);
}

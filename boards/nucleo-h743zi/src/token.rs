//! The register that makes the next start a trial. The boot loader uses this file too.

use crate::reg;

reg! {
    /// The first backup register of the real-time clock. It keeps its value in a reset.
    RTC_BKP0R = 0x5800_4050;
    /// Switches on the bus clocks of peripherals.
    RCC_APB4ENR = 0x5802_44F4;
    /// Controls the power.
    PWR_CR1 = 0x5802_4800;
}

/// In `RCC_APB4ENR`: the registers of the real-time clock can be used.
const RTCAPBEN: u32 = 1 << 16;
/// In `PWR_CR1`: they can also be written.
const DBP: u32 = 1 << 8;

/// Makes the register writable, and returns it.
pub fn token() -> reg::Reg {
    for (register, bit) in [(RCC_APB4ENR, RTCAPBEN), (PWR_CR1, DBP)] {
        register.write(register.read() | bit);
        // The write has taken effect when it can be read.
        while register.read() & bit == 0 {}
    }
    RTC_BKP0R
}

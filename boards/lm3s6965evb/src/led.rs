//! The board's status LED, at the pin PF0.

use shared::reg;

reg! {
    /// Port F, only pin 0: the address contains the mask.
    PIN = 0x4002_5000 + (1 << 2);
    /// Port F: outputs.
    DIR_F = 0x4002_5400;
    /// Port F: digital function.
    DEN_F = 0x4002_551C;
}

/// Switches the LED.
pub fn set(is_lit: bool) {
    DIR_F.write(DIR_F.read() | 1);
    DEN_F.write(DEN_F.read() | 1);
    PIN.write(is_lit.into());
}

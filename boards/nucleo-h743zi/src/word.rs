//! Reads a word of the flash that a power cut may have damaged. The boot loader uses this file too.
//!
//! The flash is written in words of 32 bytes, each with a checksum (ECC). Reading a word whose errors cannot be
//! corrected causes a bus fault (RM0433 §4).

use core::arch::asm;

use crate::reg;

/// Address at which the processor sees the flash.
pub const BASE: u32 = 0x0800_0000;
/// Bytes of a word.
pub const WORD: usize = 32;
/// Address at which the processor sees the second bank.
const SECOND: u32 = 0x0810_0000;

reg! {
    /// Errors of the first bank.
    SR1 = 0x5200_2010;
    /// Clears the errors of the first bank.
    CCR1 = 0x5200_2014;
    /// Errors of the second bank.
    SR2 = 0x5200_2110;
    /// Clears the errors of the second bank.
    CCR2 = 0x5200_2114;
    /// The processor's own configuration (ARMv7-M B3.2.8).
    SCB_CCR = 0xE000_ED14;
}

/// In `SR1`: errors that the checksum cannot correct.
const DAMAGED: u32 = 1 << 26;
/// In `CCR1`: all errors. embassy's driver would take old ones for its own.
const ERRORS: u32 = 0x17ee_0000;
/// In `SCB_CCR`: code that runs with `FAULTMASK` continues after a bus fault.
const BFHFNMIGN: u32 = 1 << 8;

/// The word at an address of the flash; `None` if it is damaged.
pub fn word(address: u32) -> Option<[u8; WORD]> {
    let (status, clear) = if address < SECOND { (SR1, CCR1) } else { (SR2, CCR2) };
    clear.write(ERRORS);
    let configuration = SCB_CCR.read();
    SCB_CCR.write(configuration | BFHFNMIGN);
    // SAFETY: masks interrupts and faults until they are enabled below, and waits until this has taken effect.
    unsafe { asm!("cpsid f", "dsb", "isb") };
    // Read the whole word at once: in a loop, the processor might speculate that it continues, and read the next word.
    // SAFETY: callers pass the address of a whole word of flash. Only the driver writes it, and it does not run now.
    let word = unsafe { (address as *const [u32; WORD / 4]).read_volatile() };
    // SAFETY: waits until a fault would have happened, and undoes the above. Nothing else sets this mask.
    unsafe { asm!("dsb", "isb", "cpsie f") };
    SCB_CCR.write(configuration);
    let is_damaged = status.read() & DAMAGED != 0;
    clear.write(ERRORS);
    let mut bytes = [0; WORD];
    bytes.copy_from_slice(word.map(u32::to_ne_bytes).as_flattened());
    (!is_damaged).then_some(bytes)
}

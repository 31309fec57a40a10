//! Starts the firmware in one of two slots of the flash, and never writes to the flash itself. It is for the RP2040, or with the
//! feature `stm32h743` for that chip.
//!
//! A slot starts because the register says that it is on trial, and only once. Otherwise it is the one that the newest
//! record confirms. If there is no program in it, the other slot starts.
#![no_std]
#![no_main]
#![allow(clippy::macro_metavars_in_unsafe, reason = "`reg!` only gets addresses from the chip's register map")]

use agent_embedded::update::TRIAL;

#[cfg_attr(not(feature = "stm32h743"), path = "rp2040.rs")]
#[cfg_attr(feature = "stm32h743", path = "stm32h743.rs")]
mod chip;
#[path = "../../shared/src/reg.rs"]
mod reg;

use chip::{FLASH, LAYOUT, RAM};

reg! {
    /// The address of the vector table.
    VTOR = 0xe000_ed08;
}

#[cortex_m_rt::entry]
fn main() -> ! {
    // With no program at all, wait until somebody writes one by cable.
    let Some(slot) = LAYOUT.choose_slot(take_trial(), FLASH, RAM, chip::read) else { wait() };
    let start = FLASH + LAYOUT.slots[slot];
    // The firmware feeds it from now on.
    chip::start_watchdog();
    VTOR.write(start);
    // SAFETY: the slot begins with a vector table, as `choose_slot` has seen.
    unsafe { cortex_m::asm::bootload(start as *const u32) }
}

/// The slot that is on trial in this start. The next start is no trial any more.
fn take_trial() -> Option<usize> {
    let token = chip::token();
    let slot = token.read().wrapping_sub(TRIAL);
    if slot > 1 {
        return None;
    }
    token.write(0);
    // If the register kept its value, a bad release would start for ever.
    (token.read() == 0).then_some(slot as usize)
}

fn wait() -> ! {
    loop {
        cortex_m::asm::wfi();
    }
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    wait()
}

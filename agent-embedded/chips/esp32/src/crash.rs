//! What backtraces and the depth of the stack need from the chip, and from the linker scripts of esp-hal.

use core::ops::Range;

use agent_embedded::{
    backtrace::{CrashMemory, Recorder},
    crash,
    vitals::PaintedStack,
};
use esp_hal::{
    interrupt::{self, InterruptHandler, Priority},
    peripherals::Interrupt,
    rtc_cntl::{Rwdt, RwdtStage, RwdtStageAction},
    time::Duration,
};

use crate::Esp32;

/// The RAM for data. The threads of the radio have their stacks on the heap.
const RAM: Range<u32> = if cfg!(feature = "esp32c6") { 0x4080_0000..0x4088_0000 } else { 0x3fc8_0000..0x3fce_0000 };
#[cfg(feature = "esp32c6")]
const WATCHDOG_INTERRUPT: Interrupt = Interrupt::LP_WDT;
#[cfg(not(feature = "esp32c6"))]
const WATCHDOG_INTERRUPT: Interrupt = Interrupt::RTC_CORE;
/// The time from the alarm to the reset. esp-hal halves each timeout, which the chip only doubles for the first stage.
const AFTER_ALARM: Duration = Duration::from_secs(2);

/// Does what [`start_watchdog`](crate::start_watchdog) does, and keeps the backtrace of a hang. For that, the watchdog's interrupt
/// comes after `seconds`, and its reset a second later. Code that hangs in a critical section is reset without a backtrace.
pub fn start_watchdog_with_alarm(rwdt: &mut Rwdt, seconds: u64) {
    let timeout = Duration::from_secs(seconds);
    rwdt.set_timeout(RwdtStage::Stage0, timeout);
    rwdt.set_timeout(RwdtStage::Stage1, AFTER_ALARM);
    rwdt.set_timeout(RwdtStage::Stage2, timeout);
    rwdt.enable();
    // `start_watchdog` says why an ESP32-C6 tries a core reset first.
    let first_reset = if cfg!(feature = "esp32c6") { RwdtStageAction::ResetCore } else { RwdtStageAction::ResetSystem };
    rwdt.set_stage_action(RwdtStage::Stage1, first_reset);
    rwdt.set_stage_action(RwdtStage::Stage2, RwdtStageAction::ResetSystem);
    // A core reset leaves the interrupt of the last alarm pending.
    rwdt.clear_interrupt();
    interrupt::bind_handler(WATCHDOG_INTERRUPT, InterruptHandler::new(on_alarm, Priority::max()));
    rwdt.listen();
}

extern "C" fn on_alarm() {
    crash::hung::<Esp32>()
}

/// Prepares the main stack for [`PaintedStack::deepest`]. Call it early in `main`, or in a task of its executor.
pub fn paint_stack() -> PaintedStack {
    unsafe extern "C" {
        // Addresses only.
        static mut __stack_chk_guard: u32;
        static mut _stack_start: u32;
    }
    // A write to the guard word is a fault.
    let stack = (&raw mut __stack_chk_guard).wrapping_add(1)..&raw mut _stack_start;
    let here = 0_u32;
    assert!(stack.contains(&(&raw const here).cast_mut()), "the main stack runs");
    // SAFETY: the linker script reserves this RAM for the stack.
    unsafe { PaintedStack::paint(stack) }
}

pub(crate) fn recorder(memory: &'static CrashMemory) -> Recorder {
    unsafe extern "C" {
        // Addresses only, from `riscv-rt`.
        static _default_start_trap: u8;
        static _continue_interrupt_trap: u8;
    }
    let entries = [&raw const _default_start_trap, &raw const _continue_interrupt_trap];
    // SAFETY: the section of the code is aligned and mapped, and the chip has this RAM.
    unsafe { Recorder::new(memory, code(), RAM) }.with_trap_entries(entries.map(|entry| entry.addr() as u32))
}

/// The whole words of `.text`, by the symbols that `log_ring!` also needs. It is empty if the firmware does not define them.
fn code() -> Range<u32> {
    let (start, end): (u32, u32);
    // SAFETY: it only computes addresses.
    unsafe {
        core::arch::asm!(
            ".weak __stext", "lui {0}, %hi(__stext)", "addi {0}, {0}, %lo(__stext)",
            ".weak __etext", "lui {1}, %hi(__etext)", "addi {1}, {1}, %lo(__etext)",
            out(reg) start, out(reg) end, options(pure, nomem, nostack),
        );
    }
    // With compressed instructions, the section may end in the middle of a word.
    start..end & !3
}

//! Crash reports and the depth of the stack, on chips without a HAL. Their firmware is built without frame pointers, which saves
//! flash, so a report has a scan of the stack.

use core::ops::Range;

use agent_embedded::{
    backtrace::{Cause, CrashMemory, Recorder, Registers},
    vitals::PaintedStack,
};

/// These boards have no OTA updates, so any address will do.
#[used]
#[unsafe(link_section = ".retained.crash")]
pub(crate) static MEMORY: CrashMemory = CrashMemory::new();

unsafe extern "C" {
    // Addresses only, from the run-time crates' linker scripts.
    static __stext: u8;
    static __etext: u8;
    #[cfg_attr(target_arch = "riscv32", link_name = "__estack")]
    static mut _stack_end: u32;
    static mut _stack_start: u32;
}

/// Keeps the report for the next start.
pub(crate) fn record(cause: Cause, at: Registers) {
    let code = (&raw const __stext).addr() as u32..(&raw const __etext).addr() as u32 & !3;
    let stack = stack().start.addr() as u32..stack().end.addr() as u32;
    // SAFETY: the linker scripts align these symbols, and they enclose the code and the stack.
    unsafe { Recorder::new(&MEMORY, code, stack) }.scan(cause, at);
}

/// Fills the unused stack with a pattern. Call it first in `main`, unless `cortex-m-rt` has done so.
pub fn paint_stack() {
    // SAFETY: the linker scripts reserve this RAM for the stack, and these boards have no other one.
    unsafe { PaintedStack::paint(stack()) };
}

/// The most bytes of the stack that were in use at a time.
pub fn deepest_stack() -> usize {
    // SAFETY: it is RAM.
    unsafe { PaintedStack::already_painted(stack()) }.deepest()
}

fn stack() -> Range<*mut u32> {
    &raw mut _stack_end..&raw mut _stack_start
}

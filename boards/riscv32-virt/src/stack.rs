//! Fills the unused stack with a pattern, so that tests see how deep it went. On Cortex-M, the run-time crate does
//! this.

/// The pattern in unused stack.
const PAINT: u32 = 0xCCCC_CCCC;
/// Bytes below the caller's frame that are left out, because this function uses them.
const OWN: usize = 256;

/// Fills everything that is free. Call it first, because earlier use of the stack is not seen.
#[inline(never)]
pub fn paint() {
    unsafe extern "C" {
        // An address only, from riscv-rt's linker script: the end of all statics.
        static __estack: u8;
    }
    let here = 0u32;
    let (end, start) = ((&raw const here).addr() - OWN, (&raw const __estack).addr());
    for at in (start.next_multiple_of(4)..end).step_by(4) {
        // SAFETY: nothing uses the RAM between the statics and the current stack frames.
        unsafe { core::ptr::with_exposed_provenance_mut::<u32>(at).write_volatile(PAINT) };
    }
}

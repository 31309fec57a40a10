//! Finds the callers of code that has crashed, and keeps them for `lictor device crashes`.
//!
//! Firmware with OTA updates only calls the handlers in `crash`. Other firmware makes a [`Recorder`], calls it in its handlers, and
//! passes its memory to `Link::report_crash` at the next start.
//!
//! - [`Recorder::walk`] follows the frame pointers. Rust has them on a Cortex-M, and on RISC-V with `-C force-frame-pointers`.
//! - [`Recorder::scan`] is for code without them. It keeps the words of the stack that look like return addresses, and their
//!   positions. `lictor device crashes` selects the true ones with the unwind tables of the ELF file. Build the firmware
//!   and `core` with `-C force-unwind-tables`. Otherwise a function that never returns does not save its return address, and a panic
//!   loses its callers.

#[allow(unsafe_code, reason = "it reads registers, the stack and the machine code")]
mod recorder;

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

use agent_core::crash::MAX_CALLERS;
pub use agent_core::crash::{Cause, Crash, CrashMemory};
pub use recorder::{Recorder, Registers, cortex_m_fault};

/// The release that runs, plus 1. It is 0 while that is unknown.
static RELEASE: AtomicU32 = AtomicU32::new(0);

/// Sets the release that later reports name. `Ota::start` does that.
pub fn set_release(release: u32) {
    RELEASE.store(release.wrapping_add(1), Relaxed);
}

/// The release of [`set_release`].
pub fn release() -> Option<u32> {
    RELEASE.load(Relaxed).checked_sub(1)
}

/// Adds the words of a stack for which `is_return_address` holds. `stack` begins at the stack pointer of the crashed code.
pub fn scan(crash: &mut Crash, stack: impl Iterator<Item = u32>, is_return_address: impl Fn(u32) -> bool) {
    let mut found = 0;
    for (depth, word) in (0..u16::MAX).zip(stack) {
        if found < MAX_CALLERS && is_return_address(word) {
            crash.set_candidate(found, word, depth);
            found += 1;
        }
    }
}

/// Whether two halfwords of Thumb code end with `bl` or `blx`, so that the address behind them can be a return address.
#[inline]
pub fn ends_with_thumb_call([first, second]: [u16; 2]) -> bool {
    let is_bl = first & 0xf800 == 0xf000 && second & 0xd000 == 0xd000;
    let is_blx = second & 0xff87 == 0x4780;
    is_bl || is_blx
}

/// What a function has saved at its frame pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Frame {
    /// The frame pointer of its caller.
    caller_fp: u32,
    return_address: u32,
    /// The stack pointer before the call.
    caller_sp: u32,
}

/// Follows the frame pointers from `fp` on. `read` returns a word of the RAM, or `None` for other addresses.
///
/// It ends at the first pointer that does not lead up the stack, so a damaged stack causes neither a fault nor an endless loop.
fn frames(mut fp: u32, read: impl Fn(u32) -> Option<u32>) -> impl Iterator<Item = Frame> {
    // On RISC-V, the frame pointer points behind the two saved words. In Thumb code, it points at them.
    const BEHIND: u32 = if cfg!(target_arch = "riscv32") { 8 } else { 0 };
    let mut below = 0;
    core::iter::from_fn(move || {
        if fp <= below {
            return None;
        }
        let at = fp.wrapping_sub(BEHIND);
        let frame = Frame { caller_fp: read(at)?, return_address: read(at + 4)?, caller_sp: at + 8 };
        (below, fp) = (fp, frame.caller_fp);
        Some(frame)
    })
}

#[cfg(test)]
mod tests {
    use agent_core::log_ring::Code;
    use proptest::prelude::*;

    use super::*;

    const RAM: u32 = 0x2000_0000;

    fn return_addresses(stack: &[u32], fp: u32) -> Vec<u32> {
        let read = |address: u32| stack.get(address.checked_sub(RAM)? as usize / 4).copied();
        frames(fp, read).map(|frame| frame.return_address).collect()
    }

    #[test]
    fn a_walk_ends_where_the_pointers_do_not_lead_up() {
        let mut stack = [RAM + 12, 0x101, 7, RAM + 20, 0x201, 0, 0x301];
        assert_eq!(return_addresses(&stack, RAM), [0x101, 0x201, 0x301]);
        for damaged in [RAM + 12, RAM, RAM + 24, u32::MAX] {
            stack[3] = damaged;
            assert_eq!(return_addresses(&stack, RAM), [0x101, 0x201], "{damaged:#x}");
        }
    }

    #[test]
    fn a_scan_keeps_the_first_candidates_with_their_depths() {
        let mut crash = Crash::new(Cause::Hang, Code::NONE, None, 0, 0);
        scan(&mut crash, (0..1000).map(|index| 0x100 + index), |word| word % 10 == 1);
        let found: Vec<_> = crash.callers().map(|caller| (caller.address, caller.depth)).collect();
        assert_eq!((found.len(), &found[..2]), (MAX_CALLERS, &[(261, 20), (271, 60)][..]));
    }

    proptest! {
        #[test]
        fn any_stack_has_an_end(stack in prop::collection::vec(RAM - 8..RAM + 264, 64), fp in RAM..RAM + 256) {
            prop_assert!(return_addresses(&stack, fp).len() <= 4 * stack.len());
        }
    }
}

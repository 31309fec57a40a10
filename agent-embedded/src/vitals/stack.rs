//! Measures how deep a stack has been.

use core::ops::Range;

/// The pattern in unused stack. The feature `paint-stack` of `cortex-m-rt` uses the same one.
const PAINT: u32 = 0xcccc_cccc;
/// Words below the frame of [`PaintedStack::paint`] that it leaves out, because the functions that it calls may use them.
const OWN_WORDS: usize = 64;

/// A stack whose unused part has a pattern.
#[derive(Clone, Debug)]
pub struct PaintedStack(Range<*mut u32>);

// SAFETY: it only reads the stack, with volatile reads of plain words.
unsafe impl Send for PaintedStack {}

impl PaintedStack {
    /// Fills the unused part of the stack that runs. Call it early, because earlier use is not seen.
    ///
    /// # Safety
    /// `stack` is the stack of the caller, and exists for ever. It grows downwards, and nothing else lies in it.
    #[inline(never)]
    pub unsafe fn paint(stack: Range<*mut u32>) -> Self {
        let here = 0_u32;
        let end = (&raw const here).wrapping_sub(OWN_WORDS).min(stack.end);
        let mut word = stack.start;
        while word.cast_const() < end {
            // SAFETY: the word is below all frames. An interrupt handler that uses it has returned when this code continues.
            unsafe { word.write_volatile(PAINT) };
            word = word.wrapping_add(1);
        }
        PaintedStack(stack)
    }

    /// For a stack that the start of the program has filled with 0xCCCCCCCC.
    ///
    /// # Safety
    /// `stack` is readable, and exists for ever.
    pub unsafe fn already_painted(stack: Range<*mut u32>) -> Self {
        PaintedStack(stack)
    }

    /// Does what [`PaintedStack::paint`] does, for firmware that is linked with the script of `cortex-m-rt`.
    ///
    /// # Safety
    /// The main stack runs, and no heap lies between the symbols `_stack_end` and `_stack_start`, as one at `heap_start()` does.
    #[cfg(all(target_arch = "arm", target_os = "none"))]
    pub unsafe fn paint_cortex_m_rt() -> Self {
        unsafe extern "C" {
            // Addresses only.
            static mut _stack_end: u32;
            static mut _stack_start: u32;
        }
        // SAFETY: the caller's promise.
        unsafe { PaintedStack::paint(&raw mut _stack_end..&raw mut _stack_start) }
    }

    /// Returns the most bytes that were in use at a time. It reads the unused part, which takes about a millisecond for 100 KB.
    pub fn deepest(&self) -> usize {
        let mut word = self.0.start;
        // SAFETY: the word is in the stack.
        while word < self.0.end && unsafe { word.read_volatile() } == PAINT {
            word = word.wrapping_add(1);
        }
        self.0.end.addr() - word.addr()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_untouched_buffer_does_not_hide_deeper_frames() {
        let deepest = |words: Vec<u32>| {
            // SAFETY: the words are leaked.
            unsafe { PaintedStack::already_painted(words.leak().as_mut_ptr_range()) }.deepest()
        };
        assert_eq!(deepest(vec![PAINT; 4]), 0);
        assert_eq!(deepest(vec![PAINT, 7, PAINT, PAINT, 9]), 16);
        assert_eq!(deepest(vec![1, 2]), 8);
    }
}

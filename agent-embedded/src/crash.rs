//! The handlers of panics, faults and hangs. They log for `lictor device logs`, and let the next start report the place and the
//! backtrace.
//!
//! Firmware with OTA updates calls `panicked`, `faulted`, and in the interrupt before its watchdog's reset `hung`:
//!
//! ```ignore
//! #[panic_handler]
//! fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
//!     agent_embedded::crash::panicked::<Chip>(info)
//! }
//!
//! #[cortex_m_rt::exception]
//! unsafe fn HardFault(frame: &cortex_m_rt::ExceptionFrame) -> ! {
//!     agent_embedded::crash::faulted::<Chip>(frame.pc(), frame.lr(), log_ring())
//! }
//! ```
//!
//! Other firmware calls a [`backtrace::Recorder`](crate::backtrace::Recorder), then [`log_panic`] or [`log_fault`], and
//! resets its chip.

use core::{
    fmt::{self, Write},
    panic::{Location, PanicInfo},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use agent_core::log_ring::{Kind, LogRing, MAX_CONTENT};
#[cfg(feature = "update")]
use embassy_sync::blocking_mutex::CriticalSectionMutex;
use heapless::String;

use crate::fmt::log;
#[cfg(feature = "update")]
use crate::{
    backtrace::{Cause, Recorder, Registers, cortex_m_fault},
    update::{Chip, Panic},
};

/// Bytes of a log line besides its text. defmt takes 16 for the line's index, the types of two arguments, the text's length
/// and a line number. The rest is for the firmware's timestamp.
const OVERHEAD: usize = 31;
/// The longest path or message in the log, in bytes. The ring cuts a longer line, and defmt cannot decode what is left.
const MAX_TEXT: usize = MAX_CONTENT - OVERHEAD;
/// Ends a message that was cut.
const CUT: &str = "...";

/// Whether a panic is being handled. Formatting its message may panic too.
static IS_NESTED: AtomicBool = AtomicBool::new(false);
/// Whether the firmware has stopped feeding its watchdog on purpose.
static IS_RESET_EXPECTED: AtomicBool = AtomicBool::new(false);

/// Logs a panic, keeps its place for [`Ota::last_panic`](crate::update::Ota::last_panic) and its backtrace, and restarts the
/// board. No other task or interrupt handler runs any more.
///
/// On RISC-V, a panic in the handler of an exception counts as that exception, because esp-hal turns faults into panics.
#[cfg(feature = "update")]
pub fn panicked<C: Chip>(info: &PanicInfo<'_>) -> ! {
    let here = Registers::here();
    CriticalSectionMutex::new(()).lock(|()| {
        // This comes first, because formatting the message may hang.
        if let Some(place) = info.location().filter(|_| !IS_NESTED.load(Relaxed)) {
            let recorder = C::crash_recorder();
            let (cause, at, place) = match recorder.as_ref().and_then(Recorder::risc_v_exception) {
                Some((cause, at)) => (cause, at, Panic::at_address(at.pc).encode()),
                None => {
                    let place = Panic::new(place.file(), place.line()).encode();
                    (Cause::Panic(place), here, place)
                }
            };
            C::write_panic(place);
            if let Some(recorder) = recorder {
                recorder.walk(cause, at);
            }
        }
        log_panic(info);
        C::reset()
    })
}

/// For a Cortex-M: does what [`log_fault`] does, and restarts the board. Its next start reports a panic at `address`, and the
/// backtrace.
#[cfg(feature = "update")]
pub fn faulted<C: Chip>(address: u32, caller: u32, ring: &LogRing) -> ! {
    C::write_panic(Panic::at_address(address).encode());
    if let Some(recorder) = C::crash_recorder() {
        let mut at = recorder.interrupted().unwrap_or_default();
        (at.pc, at.lr) = (address, caller);
        recorder.walk(cortex_m_fault(), at);
    }
    log_fault(address, caller, Some(ring));
    C::reset()
}

/// Keeps the backtrace of the code that hangs, and waits for the watchdog. Call it in an interrupt that comes at least half a
/// second before the watchdog's reset.
#[cfg(feature = "update")]
pub fn hung<C: Chip>() -> ! {
    if let Some(recorder) = C::crash_recorder()
        && let Some(at) = recorder.interrupted()
        && !is_watchdog_reset_expected()
    {
        recorder.walk(Cause::Hang, at);
        log!(error, "the watchdog was not fed: hanging at {:#x}", at.pc);
    }
    loop {
        core::hint::spin_loop();
    }
}

/// Declares that the firmware stops feeding its watchdog on purpose, for example because its radio hears nothing. That reset is
/// not reported as a hang. [`Guard`](crate::Guard) calls this.
pub fn expect_watchdog_reset() {
    IS_RESET_EXPECTED.store(true, Relaxed);
}

/// Takes [`expect_watchdog_reset`] back.
pub fn cancel_watchdog_reset() {
    IS_RESET_EXPECTED.store(false, Relaxed);
}

/// Whether [`expect_watchdog_reset`] is in force.
pub fn is_watchdog_reset_expected() -> bool {
    IS_RESET_EXPECTED.load(Relaxed)
}

/// Logs two errors: the place of a panic, and its message. Each has at most 224 bytes of text.
pub fn log_panic(info: &PanicInfo<'_>) {
    if let Some(place) = info.location() {
        log_place(place);
    }
    if !IS_NESTED.load(Relaxed) {
        IS_NESTED.store(true, Relaxed);
        log!(error, "{}", start_of(info.message()).as_str());
    }
}

/// Logs only the place of a panic. This saves the flash that the messages of all possible panics take.
pub fn log_place(place: &Location<'_>) {
    log!(error, "panic at {}:{}", end_of(place.file()), place.line());
}

/// Logs a fault of the processor at `address`. `caller` is its return address register.
///
/// With the firmware's `ring`, `lictor device logs` also shows the file and the line of `address`.
pub fn log_fault(address: u32, caller: u32, ring: Option<&LogRing>) {
    log!(error, "hard fault at {:#x}, called from {:#x}", address, caller);
    if let Some(ring) = ring {
        // `caller` may be stale, and would mislead.
        ring.write(Kind::Backtrace, &address.to_le_bytes());
    }
}

/// The end of a path, as far as it fits into a log line.
fn end_of(path: &str) -> &str {
    path.get(path.ceil_char_boundary(path.len().saturating_sub(MAX_TEXT))..).unwrap_or_default()
}

/// The start of a message, as far as it fits into a log line.
fn start_of(message: impl fmt::Display) -> String<MAX_TEXT> {
    let mut line = Line(String::new());
    if write!(line, "{message}").is_err() {
        line.0.truncate(line.0.floor_char_boundary(MAX_TEXT - CUT.len()));
        // There is room.
        let _ = line.0.push_str(CUT);
    }
    line.0
}

/// Unlike a `String`, it takes the start of a text that does not fit.
struct Line(String<MAX_TEXT>);

impl Write for Line {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|character| self.0.write_char(character))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_message_keeps_its_start() {
        let fitting = "x".repeat(MAX_TEXT);
        assert_eq!(start_of(&fitting), fitting.as_str());
        // As esp-hal reports an access fault.
        let registers = "ra: 1107296256, ".repeat(30);
        let line = start_of(format_args!("Exception 'Load access fault' mepc={:#010x}\n{registers}", 0x4200_1234));
        assert!(line.starts_with("Exception 'Load access fault' mepc=0x42001234\nra: 1107296256"), "{line}");
        assert_eq!(line.len(), MAX_TEXT);
        assert!(line.ends_with(CUT), "{line}");
        assert_eq!(start_of("é".repeat(200)), format!("{}...", "é".repeat(110)).as_str());
    }

    #[test]
    fn a_long_path_keeps_its_end() {
        assert_eq!(end_of("src/main.rs"), "src/main.rs");
        assert_eq!(end_of(&format!("{}/wifi/lib.rs", "x".repeat(300))), format!("{}/wifi/lib.rs", "x".repeat(212)));
        assert_eq!(end_of(&format!("{}/a.rs", "é".repeat(200))), format!("{}/a.rs", "é".repeat(109)));
    }
}

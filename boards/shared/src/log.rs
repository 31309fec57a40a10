//! Writes log lines, and ends the firmware after a panic or a fault.

#[cfg(feature = "bare")]
use agent_embedded::{
    backtrace::{Cause, Registers},
    crash,
};

/// `log!(info, "format", …)` writes a log line with defmt, or does nothing if the feature `log` is off. The compiler
/// sees the arguments as used in both cases. A crate that calls this macro needs its own feature `log`, which enables
/// defmt.
#[macro_export]
macro_rules! log {
    ($level:ident, $text:literal $(, $value:expr)* $(,)?) => {{
        #[cfg(feature = "log")]
        defmt::$level!($text $(, $value)*);
        #[cfg(not(feature = "log"))]
        { $(let _ = &$value;)* }
    }};
}
pub use log;

#[cfg(all(feature = "semihosting", not(feature = "logs")))]
use defmt_semihosting as _; // sends the log lines out of QEMU

#[cfg(feature = "logs")]
agent_embedded::log_ring! { bytes: 2048, section: ".retained.log", code: __stext..__etext, output: print }

/// Sends bytes of the log out of QEMU.
#[cfg(feature = "logs")]
fn print(bytes: &[u8]) {
    use semihosting::io::{Stdout, Write as _, stdout};

    /// Each call of `stdout` opens another file on the host.
    static mut STDOUT: Option<Stdout> = None;
    let place = &raw mut STDOUT;
    // SAFETY: only the logger calls this, in its critical section.
    let place = unsafe { &mut *place };
    if place.is_none() {
        *place = stdout().ok();
    }
    // There is nowhere to report a failure.
    let _ = place.as_mut().map(|stdout| stdout.write_all(bytes));
}

#[cfg(feature = "log")]
defmt::timestamp!("{=u64:us}", embassy_time::Instant::now().as_micros());

/// Keeps the report of a panic, and restarts the board with `reset`, because nobody may be near to press the reset button.
///
/// Only with `logs` do the report and the log have its file and line: those of all possible panics take 35 KB of flash.
///
/// Call it from the panic handler with interrupts off.
#[cfg(feature = "bare")]
pub fn panicked(_info: &core::panic::PanicInfo<'_>, reset: fn() -> !) -> ! {
    let here = Registers::here();
    #[cfg(feature = "logs")]
    if let Some(place) = _info.location() {
        let place = agent_embedded::update::Panic::new(place.file(), place.line());
        crate::crashes::record(Cause::Panic(place.encode()), here);
        crate::control::note_place(place);
        crash::log_panic(_info);
    }
    #[cfg(not(feature = "logs"))]
    {
        crate::crashes::record(Cause::Panic([0; 5]), here);
        log!(error, "panic at a place that `lictor device crashes` shows");
    }
    crate::control::note_panic();
    reset()
}

/// Does the same for a fault of the processor.
#[cfg(feature = "bare")]
pub fn faulted(cause: Cause, at: Registers, reset: fn() -> !) -> ! {
    crate::crashes::record(cause, at);
    #[cfg(feature = "logs")]
    {
        crate::control::note_place(agent_embedded::update::Panic::at_address(at.pc));
        crash::log_fault(at.pc, at.lr, Some(log_ring()));
    }
    #[cfg(not(feature = "logs"))]
    crash::log_fault(at.pc, at.lr, None);
    crate::control::note_panic();
    reset()
}

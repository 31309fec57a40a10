//! Writes log lines, and ends the firmware after a panic or a fault.

use agent_embedded::crash;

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

/// Restarts the board with `reset` after a panic, because nobody may be near to press the reset button. With the
/// feature `semihosting`, it logs where the panic was. Unless `logs` keeps that line for the next start, it then ends QEMU
/// with status 101 instead.
///
/// With `logs`, the log has the file and the line. Otherwise it has the address of the panic and those of its callers, for
/// `addr2line -e ELF`: files, lines and messages of all possible panics would take 35 KB of flash.
///
/// Call it from the panic handler with interrupts off.
pub fn panicked(_info: &core::panic::PanicInfo<'_>, reset: fn() -> !) -> ! {
    #[cfg(feature = "logs")]
    if let Some(place) = _info.location() {
        crate::control::note_place(agent_embedded::update::Panic::new(place.file(), place.line()));
        crash::log_panic(_info);
    }
    #[cfg(all(feature = "semihosting", not(feature = "logs")))]
    {
        let [a, b, c, d, e, f] = calls();
        log!(error, "panic at {=u32:#x} {=u32:#x} {=u32:#x} {=u32:#x} {=u32:#x} {=u32:#x}", a, b, c, d, e, f);
    }
    end(reset)
}

/// Logs where the processor faulted, then ends like [`panicked`].
pub fn faulted(at: u32, from: u32, reset: fn() -> !) -> ! {
    #[cfg(feature = "logs")]
    {
        crate::control::note_place(agent_embedded::update::Panic::at_address(at));
        crash::log_fault(at, from, Some(log_ring()));
    }
    #[cfg(not(feature = "logs"))]
    crash::log_fault(at, from, None);
    end(reset)
}

/// Return addresses, the latest first: words on the stack that point into the program. Some of them may be stale.
#[cfg(all(feature = "semihosting", not(feature = "logs")))]
fn calls() -> [u32; 6] {
    unsafe extern "C" {
        // Addresses only, from the run-time crates' linker scripts.
        static __stext: u8;
        static __etext: u8;
        static _stack_start: u8;
    }
    let [start, end, stack] = [&raw const __stext, &raw const __etext, &raw const _stack_start].map(|at| at as u32);
    let mut calls = [0; 6];
    let mut places = calls.iter_mut();
    let here = 0u32;
    for at in ((&raw const here) as u32..stack).step_by(4) {
        // SAFETY: an aligned word of the stack, which nothing else uses any more.
        let word = unsafe { core::ptr::read_volatile(at as *const u32) };
        // In Thumb code return addresses are odd, in RISC-V's they are even.
        if word & 1 == u32::from(cfg!(target_arch = "arm")) && (start..end).contains(&word) {
            let Some(place) = places.next() else { break };
            *place = word & !1;
        }
    }
    calls
}

#[cfg(all(feature = "semihosting", not(feature = "logs")))]
fn end(_reset: fn() -> !) -> ! {
    semihosting::process::exit(101)
}

#[cfg(any(not(feature = "semihosting"), feature = "logs"))]
fn end(reset: fn() -> !) -> ! {
    #[cfg(feature = "bare")]
    crate::control::note_panic();
    reset()
}

//! When a board's watchdog is fed.
//!
//! The application says every few seconds that the board works. A task of the board waits for that, and feeds the
//! watchdog. If either stops, the watchdog resets the board.

use core::sync::atomic::{AtomicBool, Ordering};

use agent_embedded::crash;
use embassy_futures::select::{Either, select};
use embassy_sync::{blocking_mutex::raw::CriticalSectionRawMutex, signal::Signal};
use embassy_time::Timer;

/// Seconds without feeding after which a watchdog must reset the board. The application reports every ten seconds.
pub const SECONDS: u32 = 30;

static WORKS: Signal<CriticalSectionRawMutex, ()> = Signal::new();
/// Whether the board has a watchdog.
static IS_THERE: AtomicBool = AtomicBool::new(false);

/// Returns when the watchdog may be fed.
pub async fn works() {
    IS_THERE.store(true, Ordering::Relaxed);
    WORKS.wait().await;
}

/// Runs `future`, and says all the time that the board works. It is for a board that waits for something from outside, such
/// as settings. Its watchdog can then run from the start, and covers drivers that hang.
pub async fn fed_while<R>(future: impl Future<Output = R>) -> R {
    let feeding = async {
        loop {
            feed();
            Timer::after_secs(u64::from(SECONDS) / 3).await;
        }
    };
    match select(future, feeding).await {
        Either::First(result) => result,
        Either::Second(never) => never,
    }
}

/// Says that the board works.
pub(crate) fn feed() {
    crash::cancel_watchdog_reset();
    WORKS.signal(());
}

/// Says that the board runs, but needs a restart. That is no hang.
pub(crate) fn starve() {
    crash::expect_watchdog_reset();
}

/// Whether a watchdog waits for [`works`].
#[cfg(feature = "words")]
pub(crate) fn is_there() -> bool {
    IS_THERE.load(Ordering::Relaxed)
}

#[cfg(all(feature = "bare", target_arch = "arm"))]
pub mod cmsdk {
    //! The watchdog of Arm's CMSDK, which Stellaris chips have too.
    //!
    //! It counts down twice. After the first time it interrupts, and after the second one it resets the board. The handler
    //! keeps the backtrace, and cuts the second time short. So only a hang that blocks that handler lasts twice as long.

    use agent_embedded::{
        backtrace::{Cause, Registers},
        crash,
    };

    use super::SECONDS;
    use crate::reg::Reg;

    /// Interrupt and reset are on.
    const ON: u32 = 0b11;
    /// The second count, about a millisecond.
    const LAST_CYCLES: u32 = 20_000;

    /// Starts the watchdog, and feeds it while the board works. Its registers begin at `BASE`, and it counts `HZ` cycles a
    /// second.
    ///
    /// # Safety
    /// There is such a watchdog at `BASE`.
    pub async unsafe fn guard<const BASE: usize, const HZ: u32>() -> ! {
        // SAFETY: the caller guarantees it.
        let write = |at, value| unsafe { Reg::new(BASE + at) }.write(value);
        write(0x0, SECONDS * HZ);
        write(0x8, ON);
        loop {
            super::works().await;
            // Ends the interrupt, and begins the count anew.
            write(0xC, 1);
        }
    }

    /// The entry of the watchdog's interrupt. It must be in the vector table itself, because it reads the stack pointer.
    ///
    /// # Safety
    /// There is such a watchdog at `BASE`, and the processor has just entered its interrupt.
    #[unsafe(naked)]
    pub unsafe extern "C" fn on_interrupt<const BASE: usize>() {
        core::arch::naked_asm!("mov r0, sp", "b {}", sym hung::<BASE>)
    }

    extern "C" fn hung<const BASE: usize>(frame: &[u32; 8]) -> ! {
        if !crash::is_watchdog_reset_expected() {
            crate::crashes::record(Cause::Hang, Registers::of_exception(frame));
        }
        // SAFETY: the caller of `on_interrupt` guarantees it.
        unsafe { Reg::new(BASE) }.write(LAST_CYCLES);
        crate::idle::halt()
    }
}

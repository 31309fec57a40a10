//! Gives a hang its backtrace. This chip's independent watchdog has no interrupt, so SysTick looks at when it was fed.

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

use agent_embedded::crash;
use cortex_m::peripheral::{SYST, syst::SystClkSource};
use embassy_time::Instant;
use shared::watchdog;

use crate::updates::Stm32;

/// Seconds without feeding after which the board hangs. The watchdog's clock may be 5 % too fast.
const ALARM_SECS: u32 = watchdog::SECONDS - 3;

/// The uptime at the last feeding, in seconds.
static FED_AT: AtomicU32 = AtomicU32::new(0);

/// Starts SysTick at its lowest rate, which is three interrupts a second. They interrupt both executors.
pub fn start(mut systick: SYST) {
    systick.set_clock_source(SystClkSource::External);
    systick.set_reload(0xff_ffff);
    systick.clear_current();
    systick.enable_interrupt();
    systick.enable_counter();
}

/// Call it whenever the watchdog is fed.
pub fn note_feeding() {
    FED_AT.store(uptime(), Relaxed);
}

#[cortex_m_rt::exception]
fn SysTick() {
    if uptime().wrapping_sub(FED_AT.load(Relaxed)) >= ALARM_SECS {
        crash::hung::<Stm32>()
    }
}

fn uptime() -> u32 {
    Instant::now().as_secs() as u32
}

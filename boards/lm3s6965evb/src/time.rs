//! embassy-time's driver: SysTick counts, timer 0 is the alarm.
//!
//! One tick is one core cycle, so that `now` needs no division. SysTick has 24 bits and wraps after 0.84 s. QEMU's
//! model of timer 0 cannot be read while it runs, hence two timers.
//!
//! SysTick does not interrupt, because that would be a fifth of all wake-ups. Its flag remembers one wrap, and the alarm
//! rings before the second.

use cortex_m::peripheral::{SYST, syst::SystClkSource};
use critical_section::CriticalSection;
use shared::{
    reg,
    time::{Clock, Countdown, Timers},
};

reg! {
    /// Timer 0: width.
    CFG = 0x4003_0000;
    /// Mode of half A, or of both as one.
    TAMR = 0x4003_0004;
    /// Enable.
    CTL = 0x4003_000C;
    /// Interrupt mask.
    IMR = 0x4003_0018;
    /// Interrupt clear.
    ICR = 0x4003_0024;
    /// Cycles to count.
    TAILR = 0x4003_0028;
    /// SysTick: control and status. Reading it clears [`COUNTFLAG`].
    SYST_CSR = 0xE000_E010;
}

/// SysTick has reached 0.
const COUNTFLAG: u32 = 1 << 16;
const ONE_SHOT: u32 = 1;
const TIMEOUT: u32 = 1;
/// SysTick's reload value, also the mask of its count.
const WRAP: u32 = 0x00FF_FFFF;

struct Chip(Countdown<WRAP>);

embassy_time_driver::time_driver_impl!(static CLOCK: Clock<Chip> = Clock::new(Chip(Countdown::new(0))));

/// Starts counting. Call once, after the core clock runs at its final speed.
pub fn start(mut systick: SYST) {
    systick.set_clock_source(SystClkSource::Core);
    systick.set_reload(WRAP);
    systick.clear_current();
    systick.enable_counter();
    CTL.write(0);
    CFG.write(0); // one 32-bit timer
    TAMR.write(ONE_SHOT);
    IMR.write(TIMEOUT);
    crate::TIMER0.enable();
    // This sets the first alarm.
    CLOCK.on_alarm();
}

impl Timers for Chip {
    fn now(&self, cs: CriticalSection<'_>) -> u64 {
        loop {
            let count = SYST::get_current();
            if SYST_CSR.read() & COUNTFLAG == 0 {
                return self.0.sum(cs, count);
            }
            self.0.end_round();
        }
    }

    fn ring(&self, _at: u64, wait: Option<u64>) {
        // The sum began with a round, so its low bits are the ticks of the current one.
        let round = critical_section::with(|cs| self.now(cs)) as u32 & WRAP;
        // Ring in the middle of the next round at the latest. No round is lost unless the interrupt is 0.42 s late.
        let latest = WRAP - round + WRAP / 2;
        CTL.write(0);
        ICR.write(TIMEOUT);
        TAILR.write(wait.map_or(latest, |wait| wait.min(latest.into()) as u32));
        CTL.write(1);
    }
}

/// The alarm's interrupt.
pub fn on_alarm() {
    CLOCK.on_alarm();
}

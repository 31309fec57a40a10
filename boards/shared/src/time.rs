//! embassy-time's driver, based on the timers of a chip.

use core::{
    cell::{Cell, RefCell},
    task::Waker,
};

use critical_section::{CriticalSection, Mutex};
use embassy_time_driver::Driver;
use embassy_time_queue_utils::Queue;

/// A chip's timers.
pub trait Timers: Send + Sync + 'static {
    /// Ticks since the start.
    fn now(&self, cs: CriticalSection<'_>) -> u64;

    /// Replaces the alarm. The new one must call [`Clock::on_alarm`] in `wait` ticks, which is at the tick `at`, or
    /// earlier. If `wait` is `None`, no alarm is needed.
    fn ring(&self, at: u64, wait: Option<u64>);
}

/// The clock of a board: `embassy_time_driver::time_driver_impl!(static CLOCK: Clock<Mine> = Clock::new(Mine::new()));`
pub struct Clock<T> {
    /// The chip's timers.
    pub timers: T,
    queue: Mutex<RefCell<Queue>>,
}

impl<T: Timers> Clock<T> {
    /// A clock without alarms.
    pub const fn new(timers: T) -> Self {
        Clock { timers, queue: Mutex::new(RefCell::new(Queue::new())) }
    }

    /// Call this in the alarm's interrupt.
    pub fn on_alarm(&self) {
        critical_section::with(|cs| self.rearm(cs));
    }

    /// Wakes the tasks that are due, and sets the alarm for the next one.
    fn rearm(&self, cs: CriticalSection<'_>) {
        let now = self.timers.now(cs);
        let next = self.queue.borrow_ref_mut(cs).next_expiration(now);
        // Never wait for zero ticks: the alarm would never ring.
        self.timers.ring(next, (next != u64::MAX).then(|| next.saturating_sub(now).max(1)));
    }
}

impl<T: Timers> Driver for Clock<T> {
    fn now(&self) -> u64 {
        critical_section::with(|cs| self.timers.now(cs))
    }

    fn schedule_wake(&self, at: u64, waker: &Waker) {
        critical_section::with(|cs| {
            let changed = self.queue.borrow_ref_mut(cs).schedule_wake(at, waker);
            if changed {
                self.rearm(cs);
            }
        });
    }
}

/// Adds up the ticks of a hardware counter that counts down from `WRAP` to 0 and then starts again. Each time that it has
/// reached 0, [`Countdown::end_round`] must be called before it does so again, for example by its interrupt.
pub struct Countdown<const WRAP: u32>(Mutex<Cell<Ticks>>);

#[derive(Clone, Copy)]
struct Ticks {
    /// Ticks of the current round, and of all rounds, when the counter was last read.
    round: u32,
    sum: u64,
    /// The counter was read after the last round, but before the interrupt.
    is_early: bool,
}

impl<const WRAP: u32> Countdown<WRAP> {
    /// For a counter whose value is `start` now.
    pub const fn new(start: u32) -> Self {
        let ticks = Ticks { round: start.wrapping_neg() & WRAP, sum: 0, is_early: false };
        Countdown(Mutex::new(Cell::new(ticks)))
    }

    /// Returns the number of ticks until now. `count` is the current value of the counter.
    pub fn sum(&self, cs: CriticalSection<'_>, count: u32) -> u64 {
        let ticks = self.0.borrow(cs).get();
        let round = count.wrapping_neg() & WRAP;
        let sum = ticks.sum + u64::from(round.wrapping_sub(ticks.round) & WRAP);
        self.0.borrow(cs).set(Ticks { round, sum, is_early: ticks.is_early || round < ticks.round });
        sum
    }

    /// Notes that the counter has reached 0. Without this, a round would be lost if nobody reads the counter during it.
    pub fn end_round(&self) {
        critical_section::with(|cs| {
            let Ticks { round, sum, is_early } = self.0.borrow(cs).get();
            let ticks = match is_early {
                true => Ticks { round, sum, is_early: false },
                false => Ticks { round: 0, sum: sum + u64::from(WRAP - round) + 1, is_early },
            };
            self.0.borrow(cs).set(ticks);
        });
    }
}

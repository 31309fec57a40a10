//! The current time by two clocks, for code that must notice when the time of day is set.

use std::time::Duration;

use tokio::time::Instant;

use crate::time::unix_millis;

/// The two clocks may differ by this many milliseconds between two readings, because they are not read at the same moment.
pub const TOLERANCE: u64 = 2000;

/// One reading of both clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// Monotonic, for timers and durations.
    pub elapsed: Duration,
    /// The time of day. It may be wrong, and may step in both directions.
    pub unix_millis: u64,
}

impl Now {
    /// The monotonic time since an `earlier` reading, in milliseconds.
    pub fn millis_since(self, earlier: Now) -> u64 {
        self.elapsed.saturating_sub(earlier.elapsed).as_millis() as u64
    }

    /// Whether the time of day was set since an `earlier` reading, or the machine was suspended.
    pub fn has_stepped_since(self, earlier: Now) -> bool {
        self.unix_millis.abs_diff(earlier.unix_millis + self.millis_since(earlier)) > TOLERANCE
    }
}

/// Reads the time. Simulations have their own.
pub type Clock<'a> = &'a (dyn Fn() -> Now + Sync);

/// Returns the clock of this machine. Its monotonic time begins now.
pub fn system() -> impl Fn() -> Now + Copy + Send + Sync {
    let start = Instant::now();
    move || Now { elapsed: start.elapsed(), unix_millis: unix_millis() }
}

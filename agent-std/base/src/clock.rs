//! The three kinds of time in the history and in alerts. Each has its own type, because a step of the clock moves only one.

use std::{
    ops::{Add, Sub},
    sync::Mutex,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{sync::lock, time::unix_millis};

/// The two clocks may differ by this much between two readings, because they are not read at the same moment.
pub const TOLERANCE: Duration = Duration::from_secs(2);

/// Defines a point in time, in milliseconds. Its arithmetic saturates, because a clock may show anything.
macro_rules! point_in_time {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// The earliest time.
            pub const ZERO: Self = Self(0);
            /// The latest time.
            pub const MAX: Self = Self(u64::MAX);

            /// The time that has passed since `earlier`, or zero if that is later.
            pub fn since(self, earlier: Self) -> Duration {
                Duration::from_millis(self.0.saturating_sub(earlier.0))
            }

            /// The time between both, in either direction.
            pub fn distance(self, other: Self) -> Duration {
                Duration::from_millis(self.0.abs_diff(other.0))
            }
        }

        impl Add<Duration> for $name {
            type Output = Self;

            fn add(self, duration: Duration) -> Self {
                Self(self.0.saturating_add(millis(duration)))
            }
        }

        impl Sub<Duration> for $name {
            type Output = Self;

            fn sub(self, duration: Duration) -> Self {
                Self(self.0.saturating_sub(millis(duration)))
            }
        }
    };
}

point_in_time! {
    /// The time of day, in milliseconds since 1970. It may be wrong, and may step in both directions.
    UnixTime
}

point_in_time! {
    /// The monotonic time of one [`Clock`], in milliseconds. It means nothing to another process.
    Elapsed
}

point_in_time! {
    /// The history's own time, in milliseconds. It never goes back, and the history's timeline says which [`UnixTime`] it is.
    StoredTime
}

impl UnixTime {
    /// 2025-01-01, before the first release. A clock that shows an earlier time is wrong.
    pub const EARLIEST: Self = Self(1_735_689_600_000);

    /// Reads the clock of this machine.
    pub fn now() -> Self {
        UnixTime(unix_millis())
    }
}

/// See [`behind`].
static BEHIND: Mutex<Option<UnixTime>> = Mutex::new(None);

/// If this machine's clock is known to be behind, returns the latest time that has certainly passed. Only agents know that.
pub fn behind() -> Option<UnixTime> {
    *lock(&BEHIND)
}

/// Replaces the result of [`behind`].
pub fn set_behind(passed: Option<UnixTime>) {
    *lock(&BEHIND) = passed;
}

/// Returns the whole milliseconds of a duration.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// One reading of both clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// For timers and durations.
    pub elapsed: Elapsed,
    /// For what users and other servers read.
    pub unix: UnixTime,
}

impl Now {
    /// Whether the time of day was set since an `earlier` reading, or the machine was suspended.
    pub fn has_stepped_since(self, earlier: Now) -> bool {
        self.unix.distance(earlier.unix + self.elapsed.since(earlier.elapsed)) > TOLERANCE
    }
}

/// Reads the time. Simulations have their own.
pub type Clock<'a> = &'a (dyn Fn() -> Now + Sync);

/// Returns the clock of this machine. Its monotonic time begins now.
pub fn system() -> impl Fn() -> Now + Copy + Send + Sync {
    let start = Instant::now();
    move || Now { elapsed: Elapsed::ZERO + start.elapsed(), unix: UnixTime::now() }
}

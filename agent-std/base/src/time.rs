//! Unix time. A clock that is set before 1970 counts as 1970.

use std::time::{Duration, SystemTime};

/// The time from 1970 until `time`.
pub fn unix(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// The time since 1970.
pub fn unix_now() -> Duration {
    unix(SystemTime::now())
}

/// The same in milliseconds, the unit of stored times.
pub fn unix_millis() -> u64 {
    u64::try_from(unix_now().as_millis()).unwrap_or(u64::MAX)
}

/// Formats a duration for people, rounded down to one unit: `45 s`, `12 min`, `3 h` or `5 days`.
pub fn span(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Like [`span`], with the rest in the next smaller unit: `2 h 59 min`.
pub fn precise_span(time: Duration) -> String {
    let (rest, unit) = match time.as_secs() {
        0..120 => (0, ""),
        seconds @ 120..7200 => (seconds % 60, "s"),
        seconds @ 7200..172_800 => (seconds / 60 % 60, "min"),
        seconds => (seconds / 3600 % 24, "h"),
    };
    if rest == 0 { span(time) } else { format!("{} {rest} {unit}", span(time)) }
}

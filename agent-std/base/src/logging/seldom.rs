//! Limits messages that anybody, or a full disk, can cause at any rate.

use std::{
    fmt,
    sync::Mutex,
    time::{Duration, Instant},
};

use crate::sync::lock;

/// The shortest time between two lines.
const INTERVAL: Duration = Duration::from_secs(60);

/// Writes a message like `log::warn!` or `log::error!`, but at most once a minute: then with the number of times that
/// it has occurred. The first argument is the level.
#[macro_export]
macro_rules! log_seldom {
    ($level:ident, target: $target:expr, $($text:tt)+) => {{
        static MESSAGE: $crate::logging::Seldom = $crate::logging::Seldom::new();
        if let Some(times) = MESSAGE.occurs() {
            log::$level!(target: $target, "{}{times}", format_args!($($text)+));
        }
    }};
    ($level:ident, $($text:tt)+) => {
        $crate::log_seldom!($level, target: module_path!(), $($text)+)
    };
}

/// One message of the log, which is written at most once a minute. [`log_seldom`](crate::log_seldom) has one for each
/// place that uses it.
#[derive(Debug, Default)]
pub struct Seldom(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    written: Option<Instant>,
    /// How often the message has occurred since then.
    times: u64,
}

/// How often a message has occurred since its last line. To be written at the end of the next one; it is empty if that
/// is only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times(u64);

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            1 => Ok(()),
            times => write!(f, " ({times} times since the last such line)"),
        }
    }
}

impl Seldom {
    /// A message that has not occurred yet.
    pub const fn new() -> Self {
        Seldom(Mutex::new(State { written: None, times: 0 }))
    }

    /// Counts the message. Returns `None` if it must not be written now.
    pub fn occurs(&self) -> Option<Times> {
        self.occurs_at(Instant::now())
    }

    fn occurs_at(&self, now: Instant) -> Option<Times> {
        let mut state = lock(&self.0);
        state.times += 1;
        if state.written.is_some_and(|written| now.duration_since(written) < INTERVAL) {
            return None;
        }
        state.written = Some(now);
        Some(Times(std::mem::take(&mut state.times)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_has_one_line_with_a_count() {
        let (message, start) = (Seldom::new(), Instant::now());
        let at = |seconds| message.occurs_at(start + Duration::from_secs(seconds)).map(|times| times.to_string());
        assert_eq!(at(0).as_deref(), Some(""));
        assert_eq!([at(1), at(30), at(59)], [None, None, None]);
        assert_eq!(at(60).as_deref(), Some(" (4 times since the last such line)"));
        assert_eq!(at(61), None);
        assert_eq!(at(200).as_deref(), Some(" (2 times since the last such line)"));
        assert_eq!(at(300).as_deref(), Some(""));
    }
}

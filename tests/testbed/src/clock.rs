//! A process's wall clock, set by a test while the process runs.
//!
//! The package `agent-clock` replaces a function of libc in that process. It changes only `CLOCK_REALTIME`, as a time
//! service or an operator does when they set the clock of a machine.

use std::process::Command;

use crate::{Result, preload::Preload};

/// The clock of one process, or of several.
#[derive(Debug)]
pub struct Clock {
    preload: Preload,
}

impl Clock {
    /// A clock that shows the system's time.
    ///
    /// # Errors
    ///
    /// When its library cannot be built.
    pub fn new() -> Result<Self> {
        let clock = Clock { preload: Preload::new("agent-clock", "libagent_clock.so", "LICTOR_TEST_CLOCK")? };
        clock.set(0)?;
        Ok(clock)
    }

    /// Sets the clock `millis` milliseconds ahead of the system's.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn set(&self, millis: i64) -> Result<()> {
        use std::os::unix::fs::FileExt as _;
        // Use one write, so that a reader sees either all of the old bytes or all of the new ones.
        Ok(self.preload.file().as_file().write_all_at(&millis.to_le_bytes(), 0)?)
    }

    /// Sets the environment of a process so that it uses this clock.
    pub fn apply(&self, command: &mut Command) {
        self.preload.apply(command);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_sees_the_clock_that_it_was_given() {
        let clock = Clock::new().unwrap();
        let seconds = |ahead| -> i64 {
            clock.set(ahead).unwrap();
            let mut date = Command::new("date");
            clock.apply(&mut date);
            String::from_utf8(date.arg("+%s").output().unwrap().stdout).unwrap().trim().parse().unwrap()
        };
        let now = seconds(0);
        assert!((now + 86_399..now + 86_500).contains(&seconds(86_400_000)));
        assert!((now - 3_601..now - 3_500).contains(&seconds(-3_600_000)));
    }
}

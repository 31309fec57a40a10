//! Work that goes on in a thread of its own, also while the test waits for something else.

use std::{
    sync::mpsc::{self, RecvTimeoutError, Sender},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crate::Result;

/// Repeats some work until that fails, or until this is dropped.
#[derive(Debug)]
pub struct Load {
    /// The thread, and the sender whose end stops it.
    running: Option<(JoinHandle<Result<()>>, Sender<()>)>,
}

impl Load {
    /// Calls `work` once per `interval`, with the number of that round. After a delay, it catches up.
    pub fn start(what: &str, interval: Duration, mut work: impl FnMut(usize) -> Result<()> + Send + 'static) -> Self {
        let what = what.to_owned();
        let (sender, receiver) = mpsc::channel();
        let thread = thread::spawn(move || {
            let start = Instant::now();
            let mut due = start;
            for number in 0.. {
                work(number)
                    .map_err(|error| format!("{what}, round {number}, after {:.0?}: {error}", start.elapsed()))?;
                due += interval;
                if receiver.recv_timeout(due.saturating_duration_since(Instant::now()))
                    != Err(RecvTimeoutError::Timeout)
                {
                    break;
                }
            }
            Ok(())
        });
        Load { running: Some((thread, sender)) }
    }

    /// Returns the error with which the work has ended, if it has.
    pub fn check(&mut self) -> Result<()> {
        match &self.running {
            Some((thread, _)) if !thread.is_finished() => Ok(()),
            _ => self.stop(),
        }
    }

    /// Waits for the end of the present round, and returns the error of the work, if it has had one.
    pub fn stop(&mut self) -> Result<()> {
        let (thread, sender) = self.running.take().ok_or("the load has ended before")?;
        drop(sender);
        thread.join().map_err(|_| "the load has panicked")?
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cli::is_refused, wait};

    #[test]
    fn a_failed_round_is_reported_and_never_passes_later() {
        let mut load = Load::start("sums", Duration::ZERO, |number| wait::check(number < 3, || "too many".into()));
        wait::until("the error", Duration::from_secs(60), || is_refused(load.check(), "sums, round 3")).unwrap();
        assert!(load.check().is_err());
        Load::start("nothing", Duration::from_secs(3600), |_| Ok(())).stop().unwrap();
    }
}

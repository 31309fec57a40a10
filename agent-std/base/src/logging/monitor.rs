//! Lets a caller follow the log: first the last lines, then new ones.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};

use log::{Level, LevelFilter};
use tokio::sync::broadcast::{self, error::RecvError};

use super::{LOGGER, Line};
use crate::sync::lock;

/// Number of lines that are stored for later followers.
const KEPT: usize = 512;
/// Number of lines that a slow follower may be behind.
const BEHIND: usize = 1024;

/// Follows the log: first the last 512 lines, then new ones. New lines have all levels up to `level`, even if the
/// agent itself logs fewer.
pub fn monitor(level: LevelFilter) -> Monitor {
    let mut known = LOGGER.listeners.lock();
    known.levels.push(level);
    let live = known.live.get_or_insert_with(|| broadcast::channel(BEHIND).0).subscribe();
    let kept = known.kept.clone();
    drop(known);
    LOGGER.set_level(LOGGER.level());
    Monitor { level, kept, live }
}

/// A follower of the log. Drop it to stop.
pub struct Monitor {
    level: LevelFilter,
    kept: VecDeque<Arc<Line>>,
    live: broadcast::Receiver<Arc<Line>>,
}

impl Monitor {
    /// Waits for the next line. Cancel safe. If the follower was too slow, it gets a line with the number of missing
    /// lines.
    pub async fn next(&mut self) -> Arc<Line> {
        loop {
            let line = match self.kept.pop_front() {
                Some(line) => line,
                None => match self.live.recv().await {
                    Ok(line) => line,
                    Err(RecvError::Lagged(count)) => {
                        let text =
                            format!("Log lines are missing here, they came faster than they were read: count={count}");
                        return Arc::new(Line::new(Level::Warn, "agent", text));
                    }
                    // The channel never closes, because the log exists as long as the process.
                    Err(RecvError::Closed) => std::future::pending().await,
                },
            };
            if line.level <= self.level {
                return line;
            }
        }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        let mut known = LOGGER.listeners.lock();
        if let Some(at) = known.levels.iter().position(|level| *level == self.level) {
            known.levels.swap_remove(at);
        }
        drop(known);
        LOGGER.set_level(LOGGER.level());
    }
}

/// The logger's data for all followers.
pub(super) struct Listeners(Mutex<Known>);

struct Known {
    kept: VecDeque<Arc<Line>>,
    live: Option<broadcast::Sender<Arc<Line>>>,
    /// The level that each follower wants.
    levels: Vec<LevelFilter>,
}

impl Listeners {
    pub(super) const fn new() -> Self {
        Listeners(Mutex::new(Known { kept: VecDeque::new(), live: None, levels: Vec::new() }))
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        lock(&self.0)
    }

    /// The highest level that a follower wants.
    pub(super) fn level(&self) -> LevelFilter {
        self.lock().levels.iter().copied().max().unwrap_or(LevelFilter::Off)
    }

    /// Passes a new line to the followers. With `keep` it is also stored for later ones, because the agent's own
    /// level includes it.
    pub(super) fn tell(&self, line: Arc<Line>, keep: bool) {
        let mut known = self.lock();
        if keep {
            if known.kept.len() == KEPT {
                known.kept.pop_front();
            }
            known.kept.push_back(line.clone());
        }
        if let Some(live) = &known.live {
            // There may be no follower at the moment.
            let _ = live.send(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_lines_come_first() {
        let tell =
            |text: &str, level| LOGGER.listeners.tell(Arc::new(Line::new(level, "monitor-test", text.into())), true);
        tell("before", Level::Info);
        tell("too much", Level::Trace);
        let mut monitor = monitor(LevelFilter::Info);
        tell("after", Level::Info);
        // Other tests log, too.
        let mut heard = Vec::new();
        while heard.len() < 2 {
            let line = monitor.next().await;
            if line.module == "monitor-test" {
                heard.push(line.message.clone());
            }
        }
        assert_eq!(heard, ["before", "after"]);
        assert!(LOGGER.listeners.level() >= LevelFilter::Info);
    }
}

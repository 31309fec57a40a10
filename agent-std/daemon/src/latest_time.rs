//! Notices a clock that is behind, without another machine to compare it with. A Raspberry Pi has no battery for its clock.
//!
//! The file `latest-time` has a recent reading of the clock, as Unix seconds. A start before that time means that the clock is
//! wrong. A step while the agent runs is trusted, because that is how a clock is corrected.

use std::{fs, path::PathBuf, time::Duration};

use agent_base::{
    clock::{self, UnixTime},
    model::GoTime,
    whole_file,
};
use agent_health::Announced;
use agent_rpc::tls::Security;
use tokio::{task::spawn_blocking, time::sleep};

use crate::announcer::Announcer;

/// The file in `data_dir`.
const FILE: &str = "latest-time";
/// The file and the clock may differ by this much. `fake-hwclock` also saves the time only once an hour.
const TOLERANCE: Duration = Duration::from_secs(3600);
/// Time between two readings of the clock. Each one wakes an idle agent, but the file misses a correction until the next.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Keeps the file, [`clock::behind`] and the tag of `announcer` up to date. It never ends by itself.
pub(super) async fn follow(data_dir: PathBuf, security: Security, announcer: Option<Announcer>) {
    let mut file = TimeFile::open(data_dir.join(FILE));
    loop {
        let certified = security.current().certificate_start().unwrap_or_default();
        let behind = file.check(UnixTime::now(), certified.max(UnixTime::EARLIEST)).await;
        if let (None, Some(time)) = (clock::behind(), behind) {
            let time = GoTime::from_unix(time.since(UnixTime::ZERO));
            log::warn!("this machine's clock is behind: it is at least {time}. Set it, for example with NTP");
        }
        clock::set_behind(behind);
        if let Some(announcer) = &announcer {
            announcer.set(problem()).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns what to announce if the clock is behind.
pub(super) fn problem() -> Option<Announced> {
    let seconds = clock::behind()?.since(UnixTime::ZERO).as_secs();
    Some(Announced::ClockBehind(GoTime::from_unix(Duration::from_secs(seconds))))
}

struct TimeFile {
    path: PathBuf,
    stored: UnixTime,
    /// Whether the clock has reached the stored time since the start.
    has_caught_up: bool,
}

impl TimeFile {
    fn open(path: PathBuf) -> Self {
        let seconds = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
        TimeFile { path, stored: UnixTime::ZERO + Duration::from_secs(seconds.unwrap_or(0)), has_caught_up: false }
    }

    /// If the clock is behind, returns the latest time that is known to have passed. `earliest` is another such time.
    async fn check(&mut self, now: UnixTime, earliest: UnixTime) -> Option<UnixTime> {
        // Deleting the file says that its time was the wrong one.
        self.has_caught_up = self.has_caught_up || now + TOLERANCE >= self.stored || !self.path.exists();
        if !self.has_caught_up || now + TOLERANCE < earliest {
            return Some(self.stored.max(earliest));
        }
        if now.distance(self.stored) >= TOLERANCE {
            let (path, text) = (self.path.clone(), format!("{}\n", now.since(UnixTime::ZERO).as_secs()));
            // A full disk is reported elsewhere, and the next check tries again.
            if let Ok(Ok(())) = spawn_blocking(move || whole_file::write(&path, text.as_bytes())).await {
                self.stored = now;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first format of the file. Never change this text.
    const FIXTURE: &str = "1800000000\n";
    const TODAY: UnixTime = UnixTime(1_800_000_000_000);
    const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

    #[tokio::test]
    async fn a_start_in_the_past_is_noticed_until_the_clock_is_set() {
        let folder = tempfile::tempdir().unwrap();
        let start = || TimeFile::open(folder.path().join(FILE));
        assert_eq!(start().check(UnixTime::ZERO, UnixTime::EARLIEST).await, Some(UnixTime::EARLIEST));
        fs::write(folder.path().join(FILE), FIXTURE).unwrap();
        for wrong in [TODAY - WEEK, UnixTime::ZERO, TODAY - WEEK] {
            assert_eq!(start().check(wrong, UnixTime::EARLIEST).await, Some(TODAY));
        }
        let mut file = start();
        assert_eq!(file.check(TODAY - WEEK, UnixTime::EARLIEST).await, Some(TODAY));
        assert_eq!(file.check(TODAY, UnixTime::EARLIEST).await, None);
    }

    #[tokio::test]
    async fn a_time_from_a_clock_that_was_ahead_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let start = || TimeFile::open(folder.path().join(FILE));
        let mut file = start();
        for now in [TODAY + WEEK, TODAY] {
            assert_eq!(file.check(now, UnixTime::EARLIEST).await, None);
        }
        assert_eq!(fs::read_to_string(&file.path).unwrap(), FIXTURE);

        // The clock is corrected while the agent is stopped.
        file.check(TODAY + WEEK, UnixTime::EARLIEST).await;
        let mut file = start();
        assert_eq!(file.check(TODAY, UnixTime::EARLIEST).await, Some(TODAY + WEEK));
        fs::remove_file(&file.path).unwrap();
        assert_eq!(file.check(TODAY, UnixTime::EARLIEST).await, None);
    }
}

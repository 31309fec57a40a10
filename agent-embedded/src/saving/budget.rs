//! Limits how often flash is written, with a token bucket that fills slowly.

use agent_core::time::{Duration, Instant};

/// Maximum number of writes in quick succession, after half a day without any.
pub const BURST: u8 = 24;
/// Writes per day if there is always something to write.
pub const PER_DAY: u8 = 48;
/// Time after which one more write is allowed.
const REFILL: Duration = Duration::from_secs(24 * 3600 / PER_DAY as u64);
/// If fewer writes than this are left, the caller should write higher counters than the current ones, so that it needs
/// fewer writes.
const SCARCE: u8 = 4;

/// The token bucket.
pub struct Budget {
    left: u8,
    /// When the last token was added.
    since: Instant,
}

impl Budget {
    /// A full bucket.
    pub fn full(now: Instant) -> Self {
        Budget { left: BURST, since: now }
    }

    /// Takes a token. Returns whether few are left, or `None` if there was none.
    pub fn take(&mut self, now: Instant) -> Option<bool> {
        while self.left < BURST && now >= self.since + REFILL {
            self.left += 1;
            self.since += REFILL;
        }
        if self.left == BURST {
            self.since = now;
        }
        self.left = self.left.checked_sub(1)?;
        Some(self.left < SCARCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_allows_the_burst_and_the_daily_writes() {
        let mut budget = Budget::full(Instant::ZERO);
        let day = |from: u64, budget: &mut Budget| {
            let seconds = from..from + 24 * 3600;
            seconds.filter(|second| budget.take(Instant::ZERO + Duration::from_secs(*second)).is_some()).count()
        };
        assert_eq!(day(0, &mut budget), usize::from(BURST + PER_DAY) - 1, "the last token comes with the next day");
        assert_eq!(day(24 * 3600, &mut budget), usize::from(PER_DAY));
    }

    #[test]
    fn scarce_writes_are_reported_and_the_bucket_fills_in_half_a_day() {
        let mut budget = Budget::full(Instant::ZERO);
        let mut taken = std::iter::from_fn(|| budget.take(Instant::ZERO)).collect::<std::vec::Vec<bool>>();
        assert_eq!(taken.iter().filter(|scarce| **scarce).count(), usize::from(SCARCE));
        taken.dedup();
        assert_eq!(taken, [false, true]);
        let later = Instant::ZERO + Duration::from_secs(30 * 24 * 3600);
        assert_eq!(std::iter::from_fn(|| budget.take(later)).count(), usize::from(BURST));
    }
}

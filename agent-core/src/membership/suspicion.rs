//! The suspicion timer (gossip.md §7.5): the more independent accusers, the sooner a suspect is declared dead.

use crate::{
    config::Timing,
    time::{Duration, Instant},
};

/// Maximum number of accusers that are stored: the first one, and those that confirm the suspicion and so shorten the
/// timer. With the multiplier 6 of the WAN profile, 6 − 2 = 4 confirmations are needed. With larger multipliers, 4 are
/// enough, too.
const ACCUSERS: usize = 5;

/// Number of pings that a suspect gets shortly before it is declared dead. With 30 % packet loss in each direction, one
/// suspect in fifteen answers none of them.
const LAST_PINGS: u8 = 4;

/// ln(c + 1), in thousandths, for c of 0 to 4.
const LN: [u32; ACCUSERS] = [0, 693, 1099, 1386, 1609];

/// The suspicion timer of one member. It starts when the member's state changes, and the member's slot stores that
/// time.
#[derive(Clone, Copy, Debug, Default)]
#[cfg_attr(feature = "zeroed", derive(zerocopy::FromZeros))]
pub struct Suspicion {
    /// Shortest timeout, in thousandths of the probe interval.
    min: u32,
    /// Number of confirmations that shorten the timer to its minimum. 0: the timer starts at its minimum.
    wanted: u8,
    /// Number of accusers so far, including the first one.
    count: u8,
    /// Number of last pings that have been sent to the suspect, see [`Suspicion::next`].
    last_pings: u8,
    /// Hashes of the accusers' names. If two names have the same hash, only a confirmation is lost.
    accusers: [u16; ACCUSERS],
}

impl Suspicion {
    /// All zero bits.
    pub const EMPTY: Suspicion = Suspicion { min: 0, wanted: 0, count: 0, last_pings: 0, accusers: [0; ACCUSERS] };

    /// Starts a timer in a pool of `n` members. `from` is the hash of the accuser's name.
    pub fn new(timing: &Timing, n: usize, from: u32) -> Self {
        let wanted = timing.suspicion_mult.saturating_sub(2).min(ACCUSERS as u8 - 1);
        let wanted = if n.saturating_sub(2) < usize::from(wanted) { 0 } else { wanted };
        let scale = log10_milli(n).max(1000);
        let mut suspicion = Suspicion {
            min: u32::from(timing.suspicion_mult) * scale,
            wanted,
            count: 1,
            last_pings: 0,
            accusers: [0; ACCUSERS],
        };
        suspicion.accusers[0] = from as u16;
        suspicion
    }

    /// Adds an accuser. Returns whether it counts as a new confirmation.
    pub fn confirm(&mut self, from: u32) -> bool {
        let known = usize::from(self.count);
        if self.count > self.wanted || self.accusers[..known].contains(&(from as u16)) {
            return false;
        }
        self.accusers[known] = from as u16;
        self.count += 1;
        true
    }

    /// When to act next on a suspicion that runs out at `end`: at the next last ping, or at `end`.
    ///
    /// Shortly before the end we ping the suspect itself a few times, with `step` between the pings. If we missed its
    /// refutation because of packet loss, its answer repeats it.
    pub fn next(&self, end: Instant, step: Duration) -> Instant {
        end - step.saturating_mul(LAST_PINGS.saturating_sub(self.last_pings).into())
    }

    /// Time between two of the last pings.
    pub(crate) fn ping_interval(timing: &Timing) -> Duration {
        timing.probe_timeout / 2
    }

    /// Time from the first of the last pings to the end of the suspicion.
    pub(crate) fn last_pings_time(timing: &Timing) -> Duration {
        Suspicion::ping_interval(timing).saturating_mul(LAST_PINGS.into())
    }

    /// Lets the suspicion run out `timeout` after its start, whoever confirms it.
    pub(crate) fn set_timeout(&mut self, timing: &Timing, timeout: Duration) {
        let thousandths = timeout.as_micros().saturating_mul(1000).div_ceil(timing.probe_interval.as_micros().max(1));
        (self.min, self.wanted) = (u32::try_from(thousandths).unwrap_or(u32::MAX), 0);
    }

    /// Counts one of the last pings.
    pub fn count_last_ping(&mut self) {
        self.last_pings = self.last_pings.saturating_add(1);
    }

    /// When a suspicion that started at `start` runs out.
    pub fn deadline(&self, timing: &Timing, start: Instant) -> Instant {
        let min = timing.probe_interval.saturating_mul(self.min.into()) / 1000;
        let max = min.saturating_mul(timing.suspicion_max_mult.into());
        let confirmations = usize::from(self.count.saturating_sub(1));
        let timeout = match usize::from(self.wanted) {
            0 => min,
            wanted => max - (max - min).saturating_mul(LN[confirmations].into()) / LN[wanted],
        };
        start + timeout.max(min)
    }
}

/// 10 to the power of 0.512, 0.256 … 0.001, as fixed-point numbers with 30 fractional bits.
const POWERS: [u32; 10] = [
    0xd00e_4d85,
    0x7364_a486,
    0x55ef_dc73,
    0x4a29_6880,
    0x44e4_ce5a,
    0x4266_dd96,
    0x4130_99ef,
    0x4097_996b,
    0x404b_a007,
    0x4025_c4df,
];

/// log₁₀ of `n` in thousandths, rounded down; 0 for 0 and 1. The result is exact up to a million, and at most one too
/// high beyond that.
///
/// It is computed with integers. `n` is divided by the highest power of ten that fits. Then the fraction is found bit
/// by bit: a bit is set if its power in [`POWERS`] still fits into the rest.
pub(crate) fn log10_milli(n: usize) -> u32 {
    let n = u32::try_from(n).unwrap_or(u32::MAX).max(1);
    let tens = n.ilog10();
    let left = (u64::from(n) << 28) / u64::from(10u32.pow(tens));
    let (mut reached, mut milli) = (1 << 28, 0);
    for power in POWERS {
        let next = (reached * u64::from(power)) >> 30;
        let fits = next <= left;
        milli = 2 * milli + u32::from(fits);
        if fits {
            reached = next;
        }
    }
    1000 * tens + milli
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(suspicion: &Suspicion) -> f64 {
        suspicion.deadline(&Timing::lan(), Instant::ZERO).as_micros() as f64 / 1e6
    }

    #[test]
    fn windows_of_the_lan_profile() {
        for (n, min, max) in [(10, 4.0, 24.0), (100, 8.0, 48.0), (1000, 12.0, 72.0)] {
            let mut suspicion = Suspicion::new(&Timing::lan(), n, 1);
            assert_eq!(seconds(&suspicion), max);
            assert!(!suspicion.confirm(1), "the first accuser does not confirm itself");
            assert!(suspicion.confirm(2));
            let between = seconds(&suspicion);
            assert!(min < between && between < max);
            assert!(suspicion.confirm(3));
            assert_eq!(seconds(&suspicion), min);
            assert!(!suspicion.confirm(4), "nothing more to shorten");
        }
    }

    #[test]
    fn large_multipliers_need_no_more_accusers_than_are_stored() {
        for mult in [7, 255] {
            let timing = Timing { suspicion_mult: mult, ..Timing::lan() };
            let mut suspicion = Suspicion::new(&timing, 1000, 1);
            assert_eq!(seconds(&suspicion), f64::from(mult) * 3.0 * 6.0);
            assert!((2..=5).all(|from| suspicion.confirm(from)));
            assert!(!suspicion.confirm(6));
            assert_eq!(seconds(&suspicion), f64::from(mult) * 3.0);
        }
    }

    #[test]
    fn four_last_pings_and_then_the_end() {
        let mut suspicion = Suspicion::new(&Timing::lan(), 3, 1);
        let step = Duration::from_millis(250);
        let at = Instant::from_micros;
        for time in [3_000_000, 3_250_000, 3_500_000, 3_750_000] {
            assert_eq!(suspicion.next(at(4_000_000), step), at(time));
            suspicion.count_last_ping();
        }
        assert_eq!(suspicion.next(suspicion.deadline(&Timing::lan(), at(0)), step), at(4_000_000));
    }

    #[test]
    fn a_pool_too_small_for_confirmations_uses_the_short_timer() {
        assert_eq!(seconds(&Suspicion::new(&Timing::lan(), 3, 1)), 4.0);
        assert_eq!(log10_milli(999), 2999);
        assert_eq!(log10_milli(1000), 3000);
        assert_eq!(log10_milli(0), 0);
    }

    #[test]
    fn the_logarithm_is_exact_to_a_million() {
        let expected = |n: u32| (f64::from(n).log10() * 1000.0).floor() as u32;
        for n in 1..=1_000_000 {
            assert_eq!(log10_milli(n as usize), expected(n), "{n}");
        }
        for n in (1_000_000..u32::MAX).step_by(1_000_003).chain([u32::MAX]) {
            assert!((0..=1).contains(&(log10_milli(n as usize) - expected(n))), "{n}");
        }
        for tens in 0..10 {
            assert_eq!(log10_milli(10usize.pow(tens)), 1000 * tens);
        }
    }
}

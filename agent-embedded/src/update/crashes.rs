//! Counts the crashes of a confirmed release in a word that a reset leaves as it is. The flash is not written for it, and a
//! power cut ends the count.
//!
//! While a confirmed release runs, the word is [`MARK`] plus the [`Crashes`]. It is 0 on trial, and 0, [`UPDATE`] or
//! [`REQUESTED`] before a planned restart.

use core::time::Duration;

use crate::report::Reset;

/// So many quick crashes in a row are a crash loop.
const LOOP: u8 = 5;
/// After this uptime, a crash is not a quick one.
const STABLE: Duration = Duration::from_secs(600);
/// After this uptime, all crashes are forgotten.
const FORGOTTEN: Duration = Duration::from_secs(24 * 3600);

const MARK: u32 = 0x4c6a_0000;
const OFFLINE: u32 = 1 << 7;
/// The word before a restart for an update or a rollback.
#[cfg(any(test, feature = "update"))]
pub(super) const UPDATE: u32 = 0x4c69_7570;
/// The word before a restart by `lictor device restart`.
#[cfg(any(test, feature = "update"))]
pub(super) const REQUESTED: u32 = 0x4c69_7271;

/// The crashes before this start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Crashes {
    /// All of them.
    pub count: u8,
    /// The last ones that were quick, up to [`LOOP`].
    quick: u8,
    /// The board has run for long, and reaches no server. Firmware then lets its watchdog restart it, in case the network
    /// chip hangs. That is no crash, or an outage of the site would make all boards report a bad release.
    is_offline: bool,
}

impl Crashes {
    /// Returns the crashes at a start that finds `word`.
    pub fn at_start(word: u32, reset: Reset) -> Self {
        // RAM and backup registers may survive a short power cut, so the word alone does not prove a crash.
        if word & !0xffff != MARK || !matches!(reset, Reset::Watchdog | Reset::Software) {
            return Crashes::default();
        }
        let new = u8::from(word & OFFLINE == 0 || reset == Reset::Software);
        let (count, quick) = ((word >> 8) as u8, (word & !OFFLINE) as u8);
        Crashes { count: count.saturating_add(new), quick: (quick + new).min(LOOP), is_offline: false }
    }

    /// Returns the word with which the next unplanned restart is counted.
    pub fn word(self) -> u32 {
        MARK | u32::from(self.count) << 8 | if self.is_offline { OFFLINE } else { 0 } | u32::from(self.quick)
    }

    pub fn is_loop(self) -> bool {
        self.quick >= LOOP
    }

    /// The uptime at which [`on_time`](Self::on_time) must be called next.
    pub fn deadline(self, now: Duration) -> Option<Duration> {
        (self.count > 0).then_some(if now < STABLE { STABLE } else { FORGOTTEN })
    }

    pub fn on_time(&mut self, now: Duration, has_server: bool) {
        if now >= STABLE {
            let count = if now < FORGOTTEN { self.count } else { 0 };
            *self = Crashes { count, quick: 0, is_offline: !has_server };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unplanned_restarts_count() {
        let count = |count, reset| Crashes::at_start(Crashes { count, ..Crashes::default() }.word(), reset).count;
        assert_eq!([Reset::Watchdog, Reset::Software].map(|reset| count(3, reset)), [4, 4]);
        assert_eq!([Reset::PowerOn, Reset::BrownOut, Reset::Pin, Reset::Unknown].map(|it| count(3, it)), [0; 4]);
        assert_eq!([0, UPDATE, REQUESTED].map(|word| Crashes::at_start(word, Reset::Software).count), [0; 3]);
        assert_eq!(count(255, Reset::Software), 255);
    }

    #[test]
    fn the_watchdog_does_not_count_during_an_outage() {
        let count = |uptime, reset| {
            let mut crashes = Crashes::default();
            crashes.on_time(uptime, false);
            Crashes::at_start(crashes.word(), reset).count
        };
        assert_eq!(count(STABLE, Reset::Watchdog), 0);
        assert_eq!([count(STABLE, Reset::Software), count(STABLE / 2, Reset::Watchdog)], [1, 1]);
    }
}

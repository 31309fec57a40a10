//! Counts the crashes of a confirmed release in a word that a reset leaves as it is. The flash is not written for it, and a
//! power cut ends the count.
//!
//! The word is [`MARK`] plus the count while a confirmed release runs. It is 0 on trial and before a planned restart.

use core::time::Duration;

use crate::report::Reset;

/// So many crashes in a row are a crash loop.
pub(super) const LOOP: u8 = 5;
/// After this uptime, the count begins anew.
pub(super) const STABLE: Duration = Duration::from_secs(600);

const MARK: u32 = 0x4c69_6300;

/// Returns the number of crashes in a row at a start that finds `word`.
pub(super) fn count(word: u32, reset: Reset) -> u8 {
    // RAM and backup registers may survive a short power cut, so the word alone does not prove a crash.
    let is_crash = word & !0xff == MARK && matches!(reset, Reset::Watchdog | Reset::Software);
    if is_crash { (word as u8).saturating_add(1) } else { 0 }
}

/// Returns the word with which the next unplanned restart is counted.
pub(super) fn armed(count: u8) -> u32 {
    MARK | u32::from(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unplanned_restarts_count() {
        assert_eq!([Reset::Watchdog, Reset::Software].map(|reset| count(armed(3), reset)), [4, 4]);
        assert_eq!([Reset::PowerOn, Reset::BrownOut, Reset::Pin, Reset::Unknown].map(|it| count(armed(3), it)), [0; 4]);
        assert_eq!(count(0, Reset::Software), 0);
        assert_eq!(count(armed(255), Reset::Software), 255);
    }
}

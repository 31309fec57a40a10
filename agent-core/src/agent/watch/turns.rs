//! Which of the watched keys is read next.
//!
//! Keys are read in turn, but one whose watch has just begun comes first. An OTA download begins a watch for each chunk, so
//! the other keys are read between two chunks, every [`SHARE`].

use super::{KEYS, State, Watch};
use crate::time::{Duration, Instant};

/// 5 s: for this long after its last answer, a key lets new keys go first. A shorter time would slow down a download on a link
/// with a long round trip.
pub(super) const SHARE: Duration = Duration::from_secs(5);

/// What is known about a key.
#[derive(Clone, Copy, Default)]
pub(super) struct Known {
    /// The index of the last answer. With 0, the server answers the next read at once.
    pub index: u64,
    /// The state that was reported last.
    pub told: Option<State>,
    /// A heartbeat will report the next change, so the key need not be read.
    pub is_current: bool,
    /// Its watch has begun, and its first read has not.
    pub is_new: bool,
    /// The answer to its last read was an error, so it is not read again before `overdue_at`.
    pub has_failed: bool,
    /// From this time on, it goes before new keys.
    pub overdue_at: Instant,
}

impl Known {
    /// A key whose watch begins.
    pub fn new(now: Instant) -> Self {
        Known { is_new: true, overdue_at: now + SHARE, ..Known::default() }
    }

    /// The earliest time for its next read.
    pub fn not_before(&self) -> Instant {
        if self.has_failed { self.overdue_at } else { Instant::ZERO }
    }
}

impl Watch<'_> {
    /// The keys that have to be read, beginning with the one after the last read.
    pub(super) fn wanted(&self) -> impl Iterator<Item = usize> {
        (1..=KEYS).map(|step| (self.turn + step) % KEYS).filter(|key| self.wants(*key))
    }

    /// A key that waits for its first read. No other read may block or pause then.
    pub(super) fn new_key(&self) -> Option<usize> {
        self.wanted().find(|key| self.known[*key].is_new)
    }

    /// The key of the next read.
    pub(super) fn next_turn(&self, now: Instant) -> usize {
        let new = self.new_key();
        let may_go = |known: &Known| now >= known.overdue_at || (new.is_none() && !known.has_failed);
        let first = self.wanted().find(|key| may_go(&self.known[*key]));
        first.or(new).unwrap_or(self.turn)
    }

    /// Whether a key is watched, and has to be read for that.
    fn wants(&self, key: usize) -> bool {
        let is_watched = [
            self.key_len > 0,
            !self.second.is_empty(),
            !self.updates.is_empty(),
            #[cfg(feature = "beside-updates")]
            !self.third.is_empty(),
        ][key];
        is_watched && !self.known[key].is_current
    }
}

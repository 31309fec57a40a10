//! The history's own time, and the time of day that belongs to it.
//!
//! Stored times never go back. They equal the leader's clock, unless that is behind what has been recorded. A step of the clock,
//! like a change of leader, begins a new *stretch* after a gap. When it happens, nobody can tell whether the old or the new time
//! is right, so nothing stored is changed or dropped because of it.
//!
//! Each stretch is shown at the time of day at which it was recorded. If stretches contradict each other, the present one
//! stays, and with it as much recorded time as possible. The others are moved between their neighbours:
//!
//! ```text
//! stored  ├── 9 days ──┤ · · · · · · a year · · · · · · ├3 s┤├── present ──>
//! shown   ├── 9 days ──┤├3 s┤├── present ──>
//! ```

use std::{ops::Range, time::Duration};

use agent_base::clock::{StoredTime, TOLERANCE, UnixTime, millis};
use serde::{Deserialize, Serialize};

use super::{MAX_AGE, spans};

/// From the stored time `from` on, the leader's clock is `by` milliseconds behind the stored times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Lag {
    pub from: StoredTime,
    pub by: u64,
}

/// The recorded times, and the gaps between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// Sorted, and without overlaps.
    gaps: Vec<Range<StoredTime>>,
    /// The times between the gaps. The last one has no end.
    stretches: Vec<Stretch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Stretch {
    stored: Range<StoredTime>,
    /// The Unix time at which its start is shown, in milliseconds. It may be before 1970.
    shown: i64,
}

impl Stretch {
    fn length(&self) -> u64 {
        millis(self.stored.end.since(self.stored.start))
    }
}

impl Timeline {
    /// `lags` are sorted, and each begins at the end of a gap.
    pub(super) fn new(mut gaps: Vec<Range<StoredTime>>, lags: &[Lag]) -> Self {
        gaps.retain(|gap| !gap.is_empty());
        gaps.sort_by_key(|gap| gap.start);
        gaps.dedup_by(|next, gap| {
            let overlaps = next.start <= gap.end;
            if overlaps {
                gap.end = gap.end.max(next.end);
            }
            overlaps
        });
        let ends = gaps.iter().skip(1).map(|gap| gap.start).chain([StoredTime::MAX]);
        let stretch = |(gap, end): (&Range<StoredTime>, StoredTime)| {
            let lag = lags[..lags.partition_point(|lag| lag.from < end)].last().map_or(0, |lag| lag.by);
            Stretch { stored: gap.end..end, shown: signed(gap.end.0) - signed(lag) }
        };
        let mut stretches: Vec<Stretch> = gaps.iter().zip(ends).map(stretch).collect();
        if !lags.is_empty() {
            settle(&mut stretches);
        }
        Timeline { gaps, stretches }
    }

    /// The stored times in which nothing was recorded, or of which the gaps are forgotten.
    pub fn gaps(&self) -> &[Range<StoredTime>] {
        &self.gaps
    }

    /// The Unix time at which a stored time is shown. It is never 0, which stands for an entry that goes on.
    pub fn shown(&self, stored: StoredTime) -> UnixTime {
        let next = self.stretches.partition_point(|stretch| stretch.stored.start <= stored);
        let Some(own) = self.stretches.get(next.saturating_sub(1)) else { return UnixTime(stored.0.max(1)) };
        let time = own.shown.saturating_add(signed(stored.0) - signed(own.stored.start.0));
        // A gap may be shown shorter than it is stored.
        let latest = self.stretches.get(next).map_or(i64::MAX, |next| next.shown);
        UnixTime(time.min(latest).max(1) as u64)
    }

    /// The stored time that is shown `length` before `now`.
    pub fn shown_before(&self, now: StoredTime, length: Duration) -> StoredTime {
        let Some(present) = self.stretches.last() else { return now - length };
        let time = present.shown + (signed(now.0) - signed(present.stored.start.0)) - signed(millis(length));
        let next = self.stretches.partition_point(|stretch| stretch.shown <= time);
        let own = &self.stretches[next.saturating_sub(1)];
        let stored = StoredTime(own.stored.start.0.saturating_add_signed(time - own.shown));
        stored.min(self.stretches.get(next).map_or(StoredTime::MAX, |next| next.stored.start))
    }

    /// How long this time is shown, with its gaps.
    pub fn length(&self, time: Range<StoredTime>) -> Duration {
        self.shown(time.end).since(self.shown(time.start))
    }

    /// How much of this time was recorded.
    pub fn recorded(&self, time: Range<StoredTime>) -> Duration {
        if time.is_empty() {
            return Duration::ZERO;
        }
        Duration::from_millis(spans::recorded(time, &self.gaps))
    }

    /// The time from which `length` was recorded until `now`, or zero. Gaps do not count, so a wrong clock makes nothing older.
    pub fn recorded_before(&self, now: StoredTime, mut length: Duration) -> StoredTime {
        for Stretch { stored, .. } in self.stretches.iter().rev() {
            let end = stored.end.min(now);
            let own = end.since(stored.start);
            if length <= own {
                return end - length;
            }
            length -= own;
        }
        StoredTime::ZERO
    }
}

fn signed(millis: u64) -> i64 {
    // No sum of a few times overflows, whatever is stored.
    millis.min(1 << 60) as i64
}

/// Moves stretches, so that none is shown before the end of an earlier one.
fn settle(stretches: &mut [Stretch]) {
    let Some(present) = stretches.last().map(|present| present.shown) else { return };
    // The offset of a stretch is its start without all that was recorded before. Right clocks never make it smaller.
    let mut recorded = 0_i64;
    let mut offsets = Vec::new();
    for stretch in &*stretches {
        offsets.push(stretch.shown - recorded);
        recorded = recorded.saturating_add(signed(stretch.length()));
    }
    // A stretch that would be too old to be shown has no say.
    let weight = |stretch: &Stretch| {
        let is_recent = stretch.shown + signed(stretch.length()) >= present - signed(millis(MAX_AGE));
        if is_recent { stretch.length().min(millis(MAX_AGE)) } else { 0 }
    };
    let is_kept = heaviest_chain(&offsets, &stretches.iter().map(weight).collect::<Vec<_>>());

    let mut placed = offsets.clone();
    let mut earliest = i64::MIN;
    for (offset, is_kept) in placed.iter_mut().zip(&is_kept) {
        if !is_kept {
            *offset = earliest.max(*offset);
        } else {
            earliest = *offset;
        }
    }
    let mut latest = i64::MAX;
    for (at, stretch) in stretches.iter_mut().enumerate().rev() {
        latest = latest.min(placed[at]);
        stretch.shown += latest - offsets[at];
    }
}

/// Selects the last offset, and earlier ones that never decrease, with the greatest sum of weights.
fn heaviest_chain(offsets: &[i64], weights: &[u64]) -> Vec<bool> {
    // For each offset: the weight of the best chain that ends with it, and the position before it in that chain.
    let mut chains: Vec<(u64, Option<usize>)> = Vec::new();
    for (at, offset) in offsets.iter().enumerate() {
        let fitting = (0..at).filter(|earlier| offsets[*earlier] <= offset + signed(millis(TOLERANCE)));
        let best = fitting.filter(|earlier| weights[*earlier] > 0).max_by_key(|earlier| chains[*earlier].0);
        chains.push((weights[at] + best.map_or(0, |best| chains[best].0), best));
    }
    let mut is_kept = vec![false; offsets.len()];
    for at in std::iter::successors(offsets.len().checked_sub(1), |at| chains[*at].1) {
        is_kept[at] = true;
    }
    is_kept
}

#[cfg(test)]
mod tests {
    use super::{super::DAY, *};

    const START: u64 = 20_000 * DAY;
    const HOUR: u64 = DAY / 24;

    fn stored(millis: Range<u64>) -> Range<StoredTime> {
        StoredTime(millis.start)..StoredTime(millis.end)
    }

    /// Takes the true start and the length of each stretch, and how far its clock was ahead. Returns by how much each is shown
    /// too late.
    fn errors(stretches: &[(u64, u64, i64)]) -> Vec<i64> {
        let mut gaps = Vec::new();
        let mut lags = Vec::new();
        let mut until = 0;
        for (start, length, ahead) in stretches {
            let clock = (START + start).saturating_add_signed(*ahead);
            let from = clock.max(until + 1);
            gaps.push(stored(until..from));
            lags.push(Lag { from: StoredTime(from), by: from - clock });
            until = from + length;
        }
        let timeline = Timeline::new(gaps, &lags);
        let error =
            |(lag, stretch): (&Lag, &(u64, u64, i64))| timeline.shown(lag.from).0 as i64 - (START + stretch.0) as i64;
        lags.iter().zip(stretches).map(error).collect()
    }

    #[test]
    fn a_wrong_clock_moves_only_its_own_time() {
        for ahead in [90_000, 2 * HOUR as i64, 365 * DAY as i64, -90_000, -60 * DAY as i64, -(START as i64)] {
            assert_eq!(errors(&[(0, DAY, 0), (DAY, 3000, ahead), (DAY + 3000, 10, 0)]), [0; 3], "{ahead}");
            // A power cut of three hours follows later.
            let errors = errors(&[(0, DAY, 0), (DAY, 3000, ahead), (DAY + 3000, DAY, 0), (2 * DAY + 3 * HOUR, 10, 0)]);
            assert_eq!([errors[0], errors[2], errors[3]], [0; 3], "{ahead}");
        }
    }

    #[test]
    fn many_short_stretches_outweigh_a_longer_one_with_a_wrong_clock() {
        let mut stretches: Vec<_> = (0..5).map(|hour| (hour * HOUR, HOUR - 5000, 0)).collect();
        stretches.extend([(5 * HOUR, 2 * HOUR, -(DAY as i64)), (7 * HOUR, 10, 0)]);
        assert_eq!(errors(&stretches), [0, 0, 0, 0, 0, -5000, 0]);
    }

    #[test]
    fn a_clock_that_was_always_ahead_is_corrected_for_the_past_too() {
        assert_eq!(errors(&[(0, DAY, 400 * DAY as i64), (DAY, 10, 0)]), [0, 0]);
    }

    #[test]
    fn gaps_make_nothing_older() {
        let timeline = Timeline::new([0..100, 200..9000].map(stored).into(), &[]);
        let recorded_before = |millis| timeline.recorded_before(StoredTime(9050), Duration::from_millis(millis)).0;
        let shown_before = |millis| timeline.shown_before(StoredTime(9050), Duration::from_millis(millis)).0;
        assert_eq!([10, 60, 150, 151].map(recorded_before), [9040, 190, 100, 0]);
        assert_eq!([10, 60, 8900].map(shown_before), [9040, 8990, 150]);
    }
}

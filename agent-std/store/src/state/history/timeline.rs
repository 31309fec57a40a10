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

use std::ops::Range;

use agent_base::clock::TOLERANCE;
use serde::{Deserialize, Serialize};

use super::MAX_AGE;

/// A gap of up to this many milliseconds is a change of leader, through which a problem most likely goes on.
pub const ELECTION: u64 = 15_000;

/// From the stored time `from` on, the leader's clock is `by` milliseconds behind the stored times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Lag {
    pub from: u64,
    pub by: u64,
}

/// The recorded times, and the gaps between them. All numbers are milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// Sorted, and without overlaps.
    gaps: Vec<Range<u64>>,
    /// The times between the gaps. The last one has no end.
    stretches: Vec<Stretch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Stretch {
    stored: Range<u64>,
    /// The Unix time at which its start is shown.
    shown: i64,
}

impl Stretch {
    fn length(&self) -> u64 {
        self.stored.end - self.stored.start
    }
}

impl Timeline {
    /// `lags` are sorted, and each begins at the end of a gap.
    pub(super) fn new(mut gaps: Vec<Range<u64>>, lags: &[Lag]) -> Self {
        gaps.retain(|gap| !gap.is_empty());
        gaps.sort_by_key(|gap| gap.start);
        gaps.dedup_by(|next, gap| {
            let overlaps = next.start <= gap.end;
            if overlaps {
                gap.end = gap.end.max(next.end);
            }
            overlaps
        });
        let ends = gaps.iter().skip(1).map(|gap| gap.start).chain([u64::MAX]);
        let stretch = |(gap, end): (&Range<u64>, u64)| {
            let lag = lags[..lags.partition_point(|lag| lag.from < end)].last().map_or(0, |lag| lag.by);
            Stretch { stored: gap.end..end, shown: signed(gap.end) - signed(lag) }
        };
        let mut stretches: Vec<Stretch> = gaps.iter().zip(ends).map(stretch).collect();
        if !lags.is_empty() {
            settle(&mut stretches);
        }
        Timeline { gaps, stretches }
    }

    /// The stored times in which nothing was recorded, or of which the gaps are forgotten.
    pub fn gaps(&self) -> &[Range<u64>] {
        &self.gaps
    }

    /// The Unix time at which a stored time is shown. It is never 0, which stands for an entry that goes on.
    pub fn shown(&self, stored: u64) -> u64 {
        let next = self.stretches.partition_point(|stretch| stretch.stored.start <= stored);
        let Some(own) = self.stretches.get(next.saturating_sub(1)) else { return stored.max(1) };
        let time = own.shown.saturating_add(signed(stored) - signed(own.stored.start));
        // A gap may be shown shorter than it is stored.
        let latest = self.stretches.get(next).map_or(i64::MAX, |next| next.shown);
        time.min(latest).max(1) as u64
    }

    /// The stored time that is shown `millis` before the stored time `now`.
    pub fn shown_before(&self, now: u64, millis: u64) -> u64 {
        let Some(present) = self.stretches.last() else { return now.saturating_sub(millis) };
        let time = present.shown + (signed(now) - signed(present.stored.start)) - signed(millis);
        let next = self.stretches.partition_point(|stretch| stretch.shown <= time);
        let own = &self.stretches[next.saturating_sub(1)];
        let stored = own.stored.start.saturating_add_signed(time - own.shown);
        stored.min(self.stretches.get(next).map_or(u64::MAX, |next| next.stored.start))
    }

    /// For how many milliseconds a problem is known to have lasted in this stored time. Gaps longer than an [`ELECTION`] do not
    /// count.
    pub fn lasted(&self, time: Range<u64>) -> u64 {
        let later = &self.gaps[self.gaps.partition_point(|gap| gap.end <= time.start)..];
        let long = later.iter().filter(|gap| gap.end - gap.start > ELECTION);
        let unknown: u64 = long.map(|gap| gap.end.min(time.end).saturating_sub(gap.start.max(time.start))).sum();
        time.end.saturating_sub(time.start) - unknown
    }

    /// The stored time from which `millis` were recorded until `now`, or 0. Gaps do not count, so a wrong clock makes nothing
    /// older.
    pub fn recorded_before(&self, now: u64, mut millis: u64) -> u64 {
        for Stretch { stored, .. } in self.stretches.iter().rev() {
            let end = stored.end.min(now);
            match millis.checked_sub(end.saturating_sub(stored.start)) {
                Some(left) if left > 0 => millis = left,
                _ => return end.saturating_sub(millis),
            }
        }
        0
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
        let is_recent = stretch.shown + signed(stretch.length()) >= present - signed(MAX_AGE);
        if is_recent { stretch.length().min(MAX_AGE) } else { 0 }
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
        let fitting = (0..at).filter(|earlier| offsets[*earlier] <= offset + signed(TOLERANCE));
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

    /// Takes the true start and the length of each stretch, and how far its clock was ahead. Returns by how much each is shown
    /// too late.
    fn errors(stretches: &[(u64, u64, i64)]) -> Vec<i64> {
        let mut gaps = Vec::new();
        let mut lags = Vec::new();
        let mut until = 0;
        for (start, length, ahead) in stretches {
            let clock = (START + start).saturating_add_signed(*ahead);
            let from = clock.max(until + 1);
            gaps.push(until..from);
            lags.push(Lag { from, by: from - clock });
            until = from + length;
        }
        let timeline = Timeline::new(gaps, &lags);
        let error =
            |(lag, stretch): (&Lag, &(u64, u64, i64))| timeline.shown(lag.from) as i64 - (START + stretch.0) as i64;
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
    fn a_problem_lasts_through_an_election_but_not_through_a_power_cut() {
        let timeline = Timeline::new(vec![0..1000, 2000..9000, 10_000..90_000], &[]);
        assert_eq!([1500..9500, 1500..50_000, 1500..91_000].map(|time| timeline.lasted(time)), [8000, 8500, 9500]);
    }

    #[test]
    fn gaps_make_nothing_older() {
        let timeline = Timeline::new(vec![0..100, 200..9000], &[]);
        assert_eq!([10, 60, 150, 151].map(|millis| timeline.recorded_before(9050, millis)), [9040, 190, 100, 0]);
        assert_eq!([10, 60, 8900].map(|millis| timeline.shown_before(9050, millis)), [9040, 8990, 150]);
    }
}

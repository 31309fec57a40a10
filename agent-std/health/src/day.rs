//! The last 24 hours of the overview: how many nodes had problems at which time.

use std::ops::Range;

use serde::Serialize;

use super::Severity;

/// Length of a slice in milliseconds. Slices begin at full quarters of an hour, so that a page need not move them.
const SLICE: u64 = 15 * 60 * 1000;
/// Number of slices in 24 hours. A node has one bit for each of them.
const SLICES: u32 = 96;

/// Numbers of nodes for each slice of the last 24 hours, the oldest first. A node counts once: with its worst status.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Day {
    /// End of the last slice, in Unix milliseconds.
    end: u64,
    /// When the history of the oldest node began, in Unix milliseconds. Earlier slices are empty.
    begin: u64,
    /// Length of a slice in milliseconds.
    slice: u64,
    critical: Vec<u32>,
    warning: Vec<u32>,
    /// Nodes without a known problem, whose history has a gap or has dropped entries.
    unknown: Vec<u32>,
    /// The slices with a gap.
    #[serde(skip)]
    gaps: u128,
}

impl Day {
    /// 24 hours without nodes. `gaps` are the times in which nothing was recorded. All times are Unix milliseconds.
    pub fn ending(now: u64, gaps: impl Iterator<Item = Range<u64>>) -> Self {
        let none = || vec![0; SLICES as usize];
        let end = (now / SLICE + 1) * SLICE;
        let day = Day { end, begin: now, slice: SLICE, critical: none(), warning: none(), unknown: none(), gaps: 0 };
        Day { gaps: gaps.fold(0, |slices, gap| slices | day.slices(gap)), ..day }
    }

    /// Adds a node with its `problems`. Its history covers the time `known`, but may lack entries in the time `dropped`.
    pub fn add(
        &mut self,
        known: Range<u64>,
        dropped: Range<u64>,
        problems: impl Iterator<Item = (Range<u64>, Severity)>,
    ) {
        self.begin = self.begin.min(known.start);
        // The time before the first record is a gap too, and may end in the node's first slice.
        let after_start = (known.start / SLICE + 1) * SLICE..known.end;
        let mut unknown = self.slices(dropped) | (self.gaps & self.slices(after_start));
        let mut critical = 0;
        let mut warning = 0;
        for (time, status) in problems {
            match status {
                Severity::Passing | Severity::Maintenance => {}
                Severity::Warning => warning |= self.slices(time),
                Severity::Critical => critical |= self.slices(time),
            }
        }
        warning &= !critical;
        unknown &= !(critical | warning);
        for (numbers, slices) in
            [(&mut self.critical, critical), (&mut self.warning, warning), (&mut self.unknown, unknown)]
        {
            if slices != 0 {
                numbers.iter_mut().enumerate().for_each(|(at, number)| *number += u32::from(slices >> at & 1 == 1));
            }
        }
    }

    /// One bit for each slice that overlaps with this time.
    fn slices(&self, Range { start: from, end: until }: Range<u64>) -> u128 {
        if from >= until {
            return 0;
        }
        let begin = self.end.saturating_sub(SLICE * u64::from(SLICES));
        let (from, until) = (from.clamp(begin, self.end) - begin, until.clamp(begin, self.end) - begin);
        let (first, end) = (from / SLICE, until.div_ceil(SLICE));
        if until == 0 || first >= end { 0 } else { ((1 << (end - first)) - 1) << first }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 4 * SLICE;
    /// The end of the day in these tests.
    const END: u64 = 1000 * HOUR;

    /// The slices that count the node as critical, with a warning and as unknown, as first and last number.
    fn counted(gap: Range<u64>, problems: &[(Range<u64>, Severity)]) -> [Option<(usize, usize)>; 3] {
        let mut day = Day::ending(END - 1, std::iter::once(gap));
        assert_eq!(day.end, END);
        day.add(END - 10 * HOUR + 1..u64::MAX, 0..0, problems.iter().cloned());
        [day.critical, day.warning, day.unknown].map(|numbers| {
            let first = numbers.iter().position(|number| *number > 0)?;
            Some((first, numbers.iter().rposition(|number| *number > 0)?))
        })
    }

    #[test]
    fn a_node_counts_once_with_its_worst_problem() {
        let both = [(END - 2 * HOUR..u64::MAX, Severity::Warning), (END - HOUR..u64::MAX, Severity::Critical)];
        assert_eq!(counted(0..0, &both), [Some((92, 95)), Some((88, 91)), None]);
        // A moment within a slice counts as the whole slice.
        let short = [(END - 2 * HOUR + 1..END - 2 * HOUR + 2, Severity::Critical)];
        assert_eq!(counted(0..0, &short), [Some((88, 88)), None, None]);
        assert_eq!(counted(0..0, &[(0..END - 24 * HOUR, Severity::Critical)]), [None; 3]);
        assert_eq!(counted(0..0, &[(0..u64::MAX, Severity::Maintenance)]), [None; 3]);
    }

    #[test]
    fn a_gap_is_unknown_while_the_node_has_a_history() {
        assert_eq!(counted(END - 2 * HOUR..END - HOUR, &[]), [None, None, Some((88, 91))]);
        assert_eq!(counted(0..END - 10 * HOUR + 1, &[]), [None; 3]);
    }
}

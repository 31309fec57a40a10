//! The times in which a node or service was not up. A list that is sorted by availability reads them for all nodes, and
//! decoding all entries instead would take ten times as long. They follow from the entries, and are not stored.

use std::ops::Range;

use agent_base::{clock::StoredTime, model::Effect};

/// All effects, each at the position of its number.
const EFFECTS: [Effect; 4] = [Effect::Up, Effect::Unknown, Effect::Down, Effect::Planned];

/// Stored times, sorted and without overlaps. Neighbours that touch have different effects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans(Vec<Span>);

/// It is packed, because a full history has up to a million.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, packed)]
struct Span {
    start: StoredTime,
    end: StoredTime,
    effect: Effect,
}

impl Span {
    fn time(self) -> Range<StoredTime> {
        self.start..self.end
    }
}

impl Spans {
    /// Adds times. Where they overlap, the greater effect decides.
    pub fn add(&mut self, times: impl IntoIterator<Item = (Range<StoredTime>, Effect)>) {
        let counts = |(time, effect): &(Range<StoredTime>, Effect)| *effect != Effect::Up && !time.is_empty();
        let mut times: Vec<_> = times.into_iter().filter(counts).collect();
        let Some(first) = times.iter().map(|(time, _)| time.start).min() else { return };
        let untouched = self.0.partition_point(|span| span.time().end < first);
        times.extend(self.0.drain(untouched..).map(|span| (span.time(), span.effect)));
        let edges = times.into_iter().flat_map(|(time, effect)| [(time.start, effect, 1), (time.end, effect, -1)]);
        let mut edges: Vec<_> = edges.collect();
        edges.sort_unstable();
        let mut active = [0; EFFECTS.len()];
        let mut last = StoredTime::ZERO;
        for (at, effect, step) in edges {
            if let Some(greatest) = active.iter().rposition(|count| *count > 0).filter(|_| last < at) {
                self.push(Span { start: last, end: at, effect: EFFECTS[greatest] });
            }
            active[effect as usize] += step;
            last = at;
        }
        self.0.shrink_to_fit();
    }

    /// Returns the milliseconds of `time` with each effect, by the effect's number. All of it has at least the effect `least`.
    /// `gaps` do not count. They are sorted, and have no overlaps.
    pub fn measure(&self, time: Range<StoredTime>, least: Effect, gaps: &[Range<StoredTime>]) -> [u64; EFFECTS.len()] {
        let mut sums = [0; EFFECTS.len()];
        if time.is_empty() {
            return sums;
        }
        let mut rest = recorded(time.clone(), gaps);
        let later = &self.0[self.0.partition_point(|span| span.time().end <= time.start)..];
        for span in later.iter().take_while(|span| span.time().start < time.end) {
            let length = recorded(time.start.max(span.start)..time.end.min(span.end), gaps);
            sums[least.max(span.effect) as usize] += length;
            rest -= length;
        }
        sums[least as usize] += rest;
        sums
    }

    fn push(&mut self, span: Span) {
        match self.0.last_mut() {
            Some(last) if last.time().end == span.time().start && last.effect == span.effect => last.end = span.end,
            _ => self.0.push(span),
        }
    }
}

/// Returns the milliseconds of `time` that are in none of the `gaps`.
pub(super) fn recorded(time: Range<StoredTime>, gaps: &[Range<StoredTime>]) -> u64 {
    let later = &gaps[gaps.partition_point(|gap| gap.end <= time.start)..];
    let within = later.iter().take_while(|gap| gap.start < time.end);
    let missing: u64 = within.map(|gap| gap.end.min(time.end).0 - gap.start.max(time.start).0).sum();
    time.end.0 - time.start.0 - missing
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const GAPS: [Range<StoredTime>; 3] = [stored(0..3), stored(20..24), stored(41..42)];

    const fn stored(millis: Range<u64>) -> Range<StoredTime> {
        StoredTime(millis.start)..StoredTime(millis.end)
    }

    proptest! {
        #[test]
        fn the_sums_are_those_of_each_millisecond(
            times in prop::collection::vec((0..60_u64, 0..15_u64, 0..4_usize), 0..12),
            (start, end, least) in (0..70_u64, 0..70_u64, 0..4_usize),
        ) {
            let times = Vec::from_iter(times.into_iter().map(|(at, length, effect)| (stored(at..at + length), EFFECTS[effect])));
            let mut at_once = Spans::default();
            at_once.add(times.clone());
            let mut one_by_one = Spans::default();
            times.iter().for_each(|time| one_by_one.add([time.clone()]));
            prop_assert_eq!(&one_by_one, &at_once);

            let mut expected = [0; 4];
            for at in (start..end).map(StoredTime).filter(|at| GAPS.iter().all(|gap| !gap.contains(at))) {
                let effects = times.iter().filter(|(time, _)| time.contains(&at)).map(|(_, effect)| *effect as usize);
                expected[effects.fold(least, usize::max)] += 1;
            }
            prop_assert_eq!(at_once.measure(stored(start..end), EFFECTS[least], &GAPS), expected);
        }
    }
}

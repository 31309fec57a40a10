//! The history of 0.2.0, whose stored times are the leader's clock even if that has gone back.

use std::sync::Arc;

use super::{HistoryTable, Record, Scope};

impl HistoryTable {
    /// Takes the time of a batch from such a leader. `gap_since` is set if nothing was recorded until `now`.
    pub(super) fn advance_format_1(&mut self, gap_since: Option<u64>, now: u64) {
        if let Some(start) = gap_since.map(|since| since.max(self.head.until)).filter(|start| *start < now) {
            self.add_gap(start..now);
        }
        let head = Arc::make_mut(&mut self.head);
        head.until = now;
        if !std::mem::take(&mut head.lags).is_empty() {
            self.update_timeline();
        }
    }

    /// Makes sure that no stored time is after the end of the recording.
    ///
    /// If that end lies in a gap, a clock was ahead and has returned. The gap then ends with the first thing that was recorded
    /// in it, and what was recorded under the wrong clock moves there. Otherwise the clock is behind, and the end moves.
    pub(super) fn migrate(&mut self) {
        let until = self.head.until;
        let times = || self.records().flat_map(Record::times);
        let Some(gap) = self.timeline.gaps().iter().skip(1).find(|gap| gap.contains(&until)) else {
            Arc::make_mut(&mut self.head).until = times().fold(until, u64::max);
            return;
        };
        let returned = times().filter(|time| *time > gap.start).fold(until, u64::min);
        let wrong = self.records.iter().filter(|(_, record)| record.times().any(|time| time > until));
        for key in wrong.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.edit(&key, |record| record.move_times(|time| if time > until { returned } else { time }));
            if key.0 == Scope::Cluster {
                self.update_timeline();
            }
        }
    }
}

//! The history of 0.2.0, whose stored times are the leader's clock even if that has gone back.

use std::{ops::Range, sync::Arc};

use agent_base::clock::{StoredTime, UnixTime};

use super::{HistoryTable, Record, Scope};

/// A clock that shows a time before 2020 is certainly wrong.
const YEAR_2020: StoredTime = StoredTime(1_577_836_800_000);

impl HistoryTable {
    /// Takes the time of a batch from such a leader. `gap_since` is set if nothing was recorded until `unix`.
    pub(super) fn advance_format_1(&mut self, gap_since: Option<StoredTime>, unix: UnixTime) {
        let now = StoredTime(unix.0);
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
    /// If that end and the present lie in one gap, a clock was ahead and has returned. The gap then ends with the first thing that was recorded
    /// in it, and what was recorded under the wrong clock moves there. Otherwise the clock is behind, and the end moves.
    pub(super) fn migrate(&mut self, unix: UnixTime) {
        let now = StoredTime(unix.0);
        let until = self.head.until;
        let times = || self.records().flat_map(Record::times);
        let has_returned = |gap: &&Range<StoredTime>| until > YEAR_2020 && gap.contains(&until) && now < gap.end;
        let Some(gap) = self.timeline.gaps().iter().find(has_returned) else {
            Arc::make_mut(&mut self.head).until = times().fold(until, StoredTime::max);
            return;
        };
        let returned = times().filter(|time| *time > gap.start).fold(until, StoredTime::min);
        let wrong = self.records.iter().filter(|(_, record)| record.times().any(|time| time > until));
        for key in wrong.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.edit(&key, |record| record.move_times(|time| if time > until { returned } else { time }));
            if key.0 == Scope::Cluster {
                self.update_timeline();
            }
        }
    }
}

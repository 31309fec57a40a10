//! Compares the history with the truth, tick by tick.

use std::{collections::BTreeSet, time::Duration};

use agent_base::clock::{StoredTime, TOLERANCE, UnixTime, millis};
use agent_store::state::history::{HistoryTable, Record, Scope};

use super::{
    super::{
        EPOCH, TICK,
        faults::Disturbance,
        workload::{SERVICES, name},
    },
    Observations, SECOND, Tick, is_down,
    services::{Was, hosts},
};

/// "A gap begins up to 3 s before a leader fails".
const GAP_BEFORE: usize = 3 * SECOND + 2;
/// A gap "ends within a second under the next one".
const GAP_AFTER: usize = SECOND + 1;
/// "If all servers are killed, it begins up to a minute before".
const GAP_BEFORE_KILL: usize = 60 * SECOND;
/// "A leader that is paused or without a quorum for up to 5 s leaves none".
const LONGEST_ABSENCE: usize = 5 * SECOND;

/// What the leaders have recorded of each tick.
pub struct Recording {
    /// Its stored time, unless it is in a gap.
    times: Vec<Option<StoredTime>>,
    /// Whether a leader has seen its changes. That includes the first tick of a gap.
    pub is_seen: Vec<bool>,
}

impl Observations {
    /// Finds the ticks of each stretch, and checks at which time it is shown.
    pub(super) fn recording(&self, table: &HistoryTable, now: StoredTime) -> Recording {
        let timeline = table.timeline();
        let ends = timeline.gaps().iter().skip(1).map(|gap| gap.start).chain([now]);
        let mut recording =
            Recording { times: vec![None; self.ticks.len()], is_seen: vec![false; self.ticks.len() + 1] };
        let mut wrong = 0;
        let mut moved = 0;
        for (start, end) in timeline.gaps().iter().map(|gap| gap.end).zip(ends) {
            let (time, is_clock_right) = self.stretches[&start];
            let length = millis(end.since(start));
            if !is_clock_right {
                wrong += length;
            } else if timeline.shown(start).distance(UnixTime(EPOCH + time)) > TOLERANCE {
                moved += length;
            }
            for offset in (0..length).step_by(TICK as usize) {
                let at = ((time + offset) / TICK) as usize;
                recording.times[at] = Some(start + Duration::from_millis(offset));
                recording.is_seen[at + 1] = true;
            }
        }
        for (time, _) in self.stretches.values() {
            recording.is_seen[(time / TICK) as usize] = true;
        }
        // "The present clock wins, and after it the clocks that have recorded for longest."
        assert!(moved <= wrong, "{wrong} ms with a wrong clock have moved {moved} ms with a right one");
        recording
    }

    pub(super) fn judge_history(&self, table: &HistoryTable, recording: &Recording) {
        self.judge_gaps(recording);
        for node in 0..SERVICES.len() {
            let truth = self.ticks.iter().map(|tick| if is_down(&tick.nodes[node]) { Was::Down } else { Was::Up });
            let record = table.record(Scope::Node, &name(node)).unwrap();
            self.judge_record(table, record, &Vec::from_iter(truth), recording, &[node]);
        }
        for service in BTreeSet::from(SERVICES) {
            let record = table.record(Scope::Service, service).unwrap();
            self.judge_record(table, record, &self.of_service(service, recording), recording, &hosts(service));
        }
    }

    /// Time is only unknown around a fault, and a long one is not counted.
    fn judge_gaps(&self, recording: &Recording) {
        let is_disturbed = |tick: &Tick| tick.disturbance.is_some() || !tick.has_leader;
        for (at, time) in recording.times.iter().enumerate().skip(GAP_AFTER + 1) {
            if time.is_some() {
                let has_leader = self.during(at..at + LONGEST_ABSENCE + 1).iter().any(|tick| tick.has_leader);
                assert!(has_leader, "tick {at} counts, although no server leads");
            } else if !self.during(at - GAP_AFTER..at + GAP_BEFORE).iter().any(is_disturbed) {
                let is_killed = self
                    .during(at..at + GAP_BEFORE_KILL)
                    .iter()
                    .any(|tick| tick.disturbance == Some(Disturbance::AllKilled));
                assert!(is_killed, "tick {at} is unknown without a cause\n{}", self.story(&[], at));
            }
        }
    }

    fn judge_record(
        &self,
        table: &HistoryTable,
        record: &Record,
        truth: &[Was],
        recording: &Recording,
        nodes: &[usize],
    ) {
        for (at, (was, time)) in truth.iter().zip(&recording.times).enumerate() {
            let Some(time) = *time else { continue };
            let [up, down, _] = record.spent(time..time + Duration::from_millis(TICK), table.timeline());
            let is_right = match was {
                Was::Up => up == TICK,
                Was::Down | Was::Lost(_) => down == TICK,
                Was::Unknown => up + down == 0,
                Was::DownOrUnknown => up == 0,
            };
            assert!(
                is_right || self.has_two_steps_near(at),
                "{} was {was:?} in tick {at}, not up for {up} and down for {down} ms\n{}",
                record.name,
                self.story(nodes, at)
            );
        }
    }

    /// The recorder reads the clock once a second, so it cannot date a change between two steps in that second.
    fn has_two_steps_near(&self, at: usize) -> bool {
        let near = self.during(at.saturating_sub(SECOND + 1)..at + SECOND + 1);
        near.windows(2).filter(|pair| pair[0].clock_error != pair[1].clock_error).count() >= 2
    }
}

//! Compares the history and the receiver's messages with what has happened. Nothing here calls the product's rules.
//!
//! Quotations are from `docs/reference/history.md` and `alerts.md`. Each allowance only holds for the time of its fault, and may be
//! narrower than the manual.

mod history;
mod messages;
mod services;

use std::{collections::BTreeMap, ops::Range, time::Duration};

use agent_base::clock::{StoredTime, UnixTime};
use agent_health::Severity;
use agent_store::state::State;

use super::{
    EPOCH, SERVERS, TICK,
    consensus::{ClockPast, Network},
    faults::Disturbance,
    workload::{Node, Outage, SERVICES, Workload},
};
use crate::alerts::alert::Message;

/// The ticks of a second.
const SECOND: usize = 1000 / TICK as usize;

/// The truth in one tick.
#[derive(Debug)]
struct Tick {
    nodes: [Node; SERVICES.len()],
    has_leader: bool,
    /// Whether a server believes that it leads, although it may be paused or cut off.
    has_elected: bool,
    /// How far the clock of the latest leader is ahead, in milliseconds.
    clock_error: i64,
    clock_past: ClockPast,
    disturbance: Option<Disturbance>,
    is_receiver_well: bool,
}

#[derive(Default)]
pub struct Observations {
    ticks: Vec<Tick>,
    /// By the stored start of each stretch: its true start, and whether its leader's clock was right.
    stretches: BTreeMap<StoredTime, (u64, bool)>,
    /// What the receiver has accepted, and when.
    pub messages: Vec<(u64, Message)>,
}

impl Observations {
    pub fn note_tick(
        &mut self,
        network: &Network,
        workload: &Workload,
        disturbance: Option<Disturbance>,
        is_receiver_well: bool,
    ) {
        let has_leader = network.leader().is_some();
        let former = self.ticks.last().map(|tick| (tick.clock_error, tick.clock_past)).unwrap_or_default();
        let of_leader = |id| (network.clock_error(id), network.clock_past(id));
        let (clock_error, clock_past) = network.elected().map_or(former, of_leader);
        self.ticks.push(Tick {
            nodes: workload.nodes,
            has_leader,
            has_elected: network.elected().is_some(),
            clock_error,
            clock_past,
            disturbance,
            is_receiver_well,
        });
    }

    /// Takes the leader's state after each of its passes.
    pub fn note_stretch(&mut self, state: &State, time: u64, is_clock_right: bool) {
        if let Some(gap) = state.history().timeline().gaps().last() {
            self.stretches.entry(gap.end).or_insert((time, is_clock_right));
        }
    }

    pub fn judge(&self, network: &Network, wave: &[Outage], after: Duration) {
        (0..SERVERS).for_each(|id| network.catch_up(id));
        let states = [0, 1, 2].map(|id| network.store(id).state());
        assert!(states.iter().all(|state| state.history() == states[0].history()), "the servers' histories differ");
        let table = states[0].history();
        let now = table.now(UnixTime(EPOCH + self.ticks.len() as u64 * TICK));
        let recording = self.recording(table, now);
        self.judge_history(table, &recording);
        self.judge_messages(&recording, wave, after.as_secs() as usize * SECOND);
    }

    /// Returns those of these ticks that exist.
    fn during(&self, ticks: Range<usize>) -> &[Tick] {
        &self.ticks[ticks.start.min(self.ticks.len())..ticks.end.min(self.ticks.len())]
    }

    fn has_wrong_clock(&self, ticks: Range<usize>) -> bool {
        self.during(ticks).iter().any(|tick| tick.clock_error != 0)
    }

    /// Says what has happened to some nodes shortly before and after a tick.
    fn story(&self, nodes: &[usize], around: usize) -> String {
        let mut story = String::new();
        let mut last = String::new();
        for (at, tick) in
            self.ticks.iter().enumerate().take(around + 15 * SECOND).skip(around.saturating_sub(15 * SECOND))
        {
            let Tick { has_leader, clock_error, disturbance, is_receiver_well, .. } = tick;
            let nodes = Vec::from_iter(nodes.iter().map(|node| tick.nodes[*node]));
            let line = format!(
                "{nodes:?} leader={has_leader} clock={clock_error} {disturbance:?} receiver={is_receiver_well}"
            );
            if line != last {
                story += &format!("{at} {line}\n");
                last = line;
            }
        }
        story
    }
}

fn is_down(node: &Node) -> bool {
    node.has_failed || node.disk == Severity::Critical
}

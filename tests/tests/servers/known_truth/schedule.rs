//! Draws the outages and faults of a run from its seed.

use std::{fmt, time::Duration};

use agent_core::rand::Rng;
use agent_tests::{
    faults::{self, Step, seconds},
    sim::model::seed_bytes,
};

use super::{
    SHORT_FAULTS,
    files::Restart,
    machines::Change,
    outages::{Ending, Plan, Target},
    truth::Time,
};

/// A user deregisters one service after it has failed almost as long as a lost one.
const LATE_RETIREMENT: Duration = Duration::from_secs(55);

pub struct Schedule {
    pub seed: u64,
    pub servers: u8,
    pub steps: Vec<Step>,
    /// What happens around the fault of each step.
    pub work: Vec<Work>,
    /// The restarts of the client whose services come from files, in order. Without any, that client is left out.
    pub restarts: Vec<(Time, Restart)>,
}

pub struct Work {
    pub change: Option<Change>,
    pub outages: Vec<Plan>,
    /// The server that dies for good, counted from the leader.
    pub death: Option<usize>,
}

impl Schedule {
    pub fn draw(seed: u64, servers: u8, count: usize) -> Self {
        let rng = &mut Rng::from_seed(&seed_bytes(seed, servers.into()));
        let mut work = Vec::new();
        let mut steps = faults::draw(rng, servers, count, |rng, step| work.push(Work::draw(rng, step)));
        // A loss takes at least a minute, so none begins in the last steps.
        for (number, work) in work.iter_mut().enumerate().filter(|(number, _)| number + SHORT_FAULTS <= count) {
            let ending = if number % 2 == 0 { Ending::Lost } else { Ending::LostAndBack };
            work.outages.push(Plan { target: Target::Service, delay: Duration::ZERO, ending });
        }
        let ending = Ending::Retired(LATE_RETIREMENT);
        work[0].outages.push(Plan { target: Target::Service, delay: Duration::ZERO, ending });
        // Drawn last, so that a seed has the same faults with and without them.
        work.iter_mut().zip(&steps).for_each(|(work, step)| work.add_watched_hosts(rng, step));
        let restarts = draw_restarts(rng, count);
        // With three servers, a dead one stays a voter. Autopilot only removes one of more.
        if servers > 3 {
            let first = rng.below(count);
            work[first].death = Some(rng.below(2));
            for Step { victims, .. } in &mut steps[first..] {
                victims.end = victims.end.min(victims.start + usize::from(servers) - 1);
            }
        }
        Schedule { seed, servers, steps, work, restarts }
    }

    /// Leaves out what 0.3.0 lacks, and the client with files, whose violations could stand in for those of its known bugs.
    pub fn for_0_3(mut self) -> Self {
        self.work.iter_mut().for_each(|work| work.outages.retain(|plan| plan.target != Target::WatchedHost));
        self.restarts.clear();
        self
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LICTOR_SEEDS={} (servers: {}, faults: {})", self.seed, self.servers, self.steps.len())
    }
}

impl Work {
    fn draw(rng: &mut Rng, step: &Step) -> Self {
        // One outage always begins just before the fault, so that its age must survive the fault.
        let delay = step.lead - seconds(rng, 1..2);
        let mut outages = vec![Plan { target: Target::ExternalCheck, delay, ending: Ending::OnceDue }];
        for target in [Target::ExternalCheck, Target::ClientCheck, Target::Service] {
            outages.push(draw_any_time(rng, step, target));
        }
        Work { outages, death: None, change: Change::ALL.get(rng.below(Change::ALL.len() + 1)).copied() }
    }

    /// One host fails just before the fault, and one at any time. Those of later steps must stay quiet meanwhile.
    fn add_watched_hosts(&mut self, rng: &mut Rng, step: &Step) {
        let target = Target::WatchedHost;
        self.outages.push(Plan { target, delay: step.lead - seconds(rng, 1..3), ending: Ending::OnceDue });
        self.outages.push(draw_any_time(rng, step, target));
    }
}

/// The first crash reveals a failure, and the second one must not hide it. A long schedule has more restarts later.
fn draw_restarts(rng: &mut Rng, faults: usize) -> Vec<(Time, Restart)> {
    let mut restarts = vec![
        (seconds(rng, 1..10), Restart::Crash),
        (seconds(rng, 25..45), Restart::Crash),
        (LATE_RETIREMENT, Restart::Retirement),
    ];
    if faults > SHORT_FAULTS {
        restarts.push((seconds(rng, 70..100), Restart::Orderly));
        restarts.push((seconds(rng, 110..150), Restart::Crash));
    }
    restarts
}

fn draw_any_time(rng: &mut Rng, step: &Step, target: Target) -> Plan {
    let delay = seconds(rng, 0..(step.lead + step.length).as_secs());
    Plan { target, delay, ending: draw_ending(rng, target) }
}

fn draw_ending(rng: &mut Rng, target: Target) -> Ending {
    match rng.below(8) {
        0 => Ending::Never,
        1 | 2 => Ending::After(seconds(rng, 0..4)),
        3 | 4 => Ending::After(seconds(rng, 7..16)),
        5 | 6 if target == Target::Service => Ending::Retired(seconds(rng, 2..16)),
        _ => Ending::OnceDue,
    }
}

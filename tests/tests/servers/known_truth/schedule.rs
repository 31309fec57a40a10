//! Draws the outages and faults of a run from its seed.

use std::{fmt, time::Duration};

use agent_core::rand::Rng;
use agent_tests::{
    faults::{self, Step, seconds},
    sim::model::seed_bytes,
};

use super::{
    SHORT_FAULTS,
    machines::Change,
    outages::{Ending, Plan, Target},
};

/// A user deregisters one service after it has failed almost as long as a lost one.
const LATE_RETIREMENT: Duration = Duration::from_secs(55);

pub struct Schedule {
    pub seed: u64,
    pub servers: u8,
    pub steps: Vec<Step>,
    /// What happens around the fault of each step.
    pub work: Vec<Work>,
}

pub struct Work {
    pub change: Option<Change>,
    pub outages: Vec<Plan>,
}

impl Schedule {
    pub fn draw(seed: u64, servers: u8, count: usize) -> Self {
        let rng = &mut Rng::from_seed(&seed_bytes(seed, servers.into()));
        let mut work = Vec::new();
        let steps = faults::draw(rng, servers, count, |rng, step| work.push(Work::draw(rng, step)));
        // A loss takes at least a minute, so none begins in the last steps.
        for (number, work) in work.iter_mut().enumerate().filter(|(number, _)| number + SHORT_FAULTS <= count) {
            let ending = if number % 2 == 0 { Ending::Lost } else { Ending::LostAndBack };
            work.outages.push(Plan { target: Target::Service, delay: Duration::ZERO, ending });
        }
        let ending = Ending::Retired(LATE_RETIREMENT);
        work[0].outages.push(Plan { target: Target::Service, delay: Duration::ZERO, ending });
        // Drawn last, so that a seed has the same faults with and without them.
        work.iter_mut().zip(&steps).for_each(|(work, step)| work.add_watched_hosts(rng, step));
        Schedule { seed, servers, steps, work }
    }

    pub fn without_watched_hosts(mut self) -> Self {
        self.work.iter_mut().for_each(|work| work.outages.retain(|plan| plan.target != Target::WatchedHost));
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
        Work { outages, change: Change::ALL.get(rng.below(Change::ALL.len() + 1)).copied() }
    }

    /// One host fails just before the fault, and one at any time. Those of later steps must stay quiet meanwhile.
    fn add_watched_hosts(&mut self, rng: &mut Rng, step: &Step) {
        let target = Target::WatchedHost;
        self.outages.push(Plan { target, delay: step.lead - seconds(rng, 1..3), ending: Ending::OnceDue });
        self.outages.push(draw_any_time(rng, step, target));
    }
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

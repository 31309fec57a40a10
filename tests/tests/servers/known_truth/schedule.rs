//! Draws the outages and faults of a run from its seed.

use std::{fmt, ops::Range, time::Duration};

use agent_core::rand::Rng;
use agent_tests::sim::model::seed_bytes;

use super::{
    SHORT_FAULTS,
    faults::Fault,
    machines::Change,
    workload::{Ending, Plan, Target},
};

/// Steps of a clock in seconds, up to a year.
const CLOCK_STEPS: [i64; 5] = [5, 40, 3600, 86_400, 365 * 86_400];
/// A user deregisters one service after it has failed almost as long as a lost one.
const LATE_RETIREMENT: Duration = Duration::from_secs(55);

pub struct Schedule {
    pub seed: u64,
    pub servers: u8,
    pub steps: Vec<Step>,
}

/// One fault, and the outages around it.
pub struct Step {
    /// Whether the step begins with the snapshot for a later restore.
    pub saves_snapshot: bool,
    pub change: Option<Change>,
    pub outages: Vec<Plan>,
    /// The time from the start of the step to its fault.
    pub lead: Duration,
    pub fault: Fault,
    /// The servers that the fault hits, counted from the leader.
    pub victims: Range<usize>,
    pub length: Duration,
    /// The error of a wrong clock, in seconds.
    pub clock_step: i64,
}

impl Schedule {
    pub fn draw(seed: u64, servers: u8, faults: usize) -> Self {
        let rng = &mut Rng::from_seed(&seed_bytes(seed, servers.into()));
        let mut deck = Fault::ALL.to_vec();
        let mut steps: Vec<Step> = Vec::new();
        for number in 0..faults {
            let fault = deck.swap_remove(rng.below(deck.len()));
            let mut step = Step::draw(rng, fault, servers.into());
            // A loss takes at least a minute, so none begins in the last steps.
            if number + SHORT_FAULTS <= faults {
                let ending = if number % 2 == 0 { Ending::Lost } else { Ending::LostAndBack };
                step.outages.push(Plan { target: Target::Service, delay: Duration::ZERO, ending });
            }
            if number == 0 {
                let ending = Ending::Retired(LATE_RETIREMENT);
                step.outages.push(Plan { target: Target::Service, delay: Duration::ZERO, ending });
            }
            steps.push(step);
            if fault == Fault::Restore {
                steps[number.saturating_sub(rng.below(3))].saves_snapshot = true;
            }
        }
        // Drawn last, so that a seed has the same faults with and without them.
        steps.iter_mut().for_each(|step| step.add_watched_hosts(rng));
        Schedule { seed, servers, steps }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LICTOR_SEEDS={} (servers: {}, faults: {})", self.seed, self.servers, self.steps.len())
    }
}

impl Step {
    fn draw(rng: &mut Rng, fault: Fault, servers: usize) -> Self {
        let lead = seconds(rng, 4..7);
        let length = match fault {
            // A reboot is longer than any election.
            Fault::PowerCut => seconds(rng, 16..22),
            Fault::Restore | Fault::RollingRestart => Duration::ZERO,
            _ => seconds(rng, 0..12),
        };
        let victims = match fault {
            Fault::PowerCut | Fault::Restore | Fault::RollingRestart => 0..servers,
            _ => {
                let first = pick(rng, &[0, 0, 1]);
                first..first + 1 + rng.below(servers)
            }
        };
        // One outage always begins just before the fault, so that its age must survive the fault.
        let delay = lead - seconds(rng, 1..2);
        let mut outages = vec![Plan { target: Target::ExternalCheck, delay, ending: Ending::OnceDue }];
        for target in [Target::ExternalCheck, Target::ClientCheck, Target::Service] {
            let delay = seconds(rng, 0..(lead + length).as_secs());
            outages.push(Plan { target, delay, ending: draw_ending(rng, target) });
        }
        let change = Change::ALL.get(rng.below(Change::ALL.len() + 1)).copied();
        let clock_step = pick(rng, &CLOCK_STEPS) * pick(rng, &[1, -1]);
        Step { saves_snapshot: false, change, outages, lead, fault, victims, length, clock_step }
    }

    /// One host fails just before the fault, and one at any time. Those of later steps must stay quiet meanwhile.
    fn add_watched_hosts(&mut self, rng: &mut Rng) {
        let target = Target::WatchedHost;
        self.outages.push(Plan { target, delay: self.lead - seconds(rng, 1..3), ending: Ending::OnceDue });
        let delay = seconds(rng, 0..(self.lead + self.length).as_secs());
        self.outages.push(Plan { target, delay, ending: draw_ending(rng, target) });
    }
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

fn seconds(rng: &mut Rng, range: Range<u64>) -> Duration {
    let millis = rng.next_u64() % ((range.end - range.start) * 1000);
    Duration::from_secs(range.start) + Duration::from_millis(millis)
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len())]
}

//! A fault with its victims and times, and how a seed draws them.

use std::{ops::Range, time::Duration};

use agent_core::rand::Rng;

/// Steps of a clock in seconds, up to a year.
const CLOCK_STEPS: [i64; 5] = [5, 40, 3600, 86_400, 365 * 86_400];

/// What happens to some servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Nothing.
    None,
    /// They crash, and start again.
    Kill,
    /// All of them are killed for as long as a reboot takes. The workload may switch more off.
    PowerCut,
    /// They hang.
    Pause,
    /// They and all other nodes cannot reach each other.
    CutOff,
    /// The same, but members still reach each other with gossip's TCP probes, so only Raft and RPC fail.
    CutOffFromRaft,
    /// They receive everything, but nothing that they send arrives.
    Mute,
    /// The operator restarts one after the other.
    RollingRestart,
    /// The operator restores the last snapshot.
    Restore,
    /// The operator makes room while the servers run.
    FullDisk,
    /// The operator stops the servers, makes room, and starts them.
    FullDiskAndRestart,
    /// Their clocks step, and step back.
    WrongClock,
    /// The servers are also killed, and start with the right time.
    WrongClockAndKill,
}

impl Fault {
    /// The faults of a cluster's bad days. The order decides what a seed draws.
    pub const USUAL: [Fault; 10] = [
        Fault::Kill,
        Fault::PowerCut,
        Fault::Pause,
        Fault::CutOff,
        Fault::RollingRestart,
        Fault::Restore,
        Fault::FullDisk,
        Fault::FullDiskAndRestart,
        Fault::WrongClock,
        Fault::WrongClockAndKill,
    ];
    /// The faults that can interrupt the leader, or the calls of agents.
    pub const INTERRUPTIONS: [Fault; 11] = [
        Fault::Kill,
        Fault::PowerCut,
        Fault::Pause,
        Fault::CutOff,
        Fault::CutOffFromRaft,
        Fault::Mute,
        Fault::RollingRestart,
        Fault::Restore,
        Fault::FullDisk,
        Fault::FullDiskAndRestart,
        Fault::WrongClockAndKill,
    ];
    /// The faults that fill disks.
    pub const DISKS: [Fault; 2] = [Fault::FullDisk, Fault::FullDiskAndRestart];
    /// The faults that step clocks.
    pub const CLOCKS: [Fault; 2] = [Fault::WrongClock, Fault::WrongClockAndKill];
}

/// One fault of a schedule.
#[derive(Clone, Debug)]
pub struct Step {
    /// Whether the step begins with the snapshot for a later restore.
    pub saves_snapshot: bool,
    /// The time from the start of the step to its fault.
    pub lead: Duration,
    /// What happens.
    pub fault: Fault,
    /// The servers that the fault hits, counted from the leader.
    pub victims: Range<usize>,
    /// The time until the fault is repaired.
    pub length: Duration,
    /// The error of a wrong clock, in seconds.
    pub clock_step: i64,
}

impl Step {
    /// A fault that begins at once, and only lasts as long as its workload needs it. A wrong clock is an hour ahead.
    pub fn new(fault: Fault, victims: Range<usize>) -> Self {
        Step { saves_snapshot: false, lead: Duration::ZERO, fault, victims, length: Duration::ZERO, clock_step: 3600 }
    }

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
        Step { lead, length, ..Step::new(fault, victims) }
    }
}

/// Draws `count` steps, with each of [`Fault::USUAL`] once before any is repeated. For each step, `plan` draws what the
/// workload does meanwhile.
pub fn draw(rng: &mut Rng, servers: u8, count: usize, mut plan: impl FnMut(&mut Rng, &Step)) -> Vec<Step> {
    let mut deck = Vec::new();
    let mut steps: Vec<Step> = Vec::new();
    for number in 0..count {
        if deck.is_empty() {
            deck = Fault::USUAL.to_vec();
        }
        let fault = deck.swap_remove(rng.below(deck.len()));
        let mut step = Step::draw(rng, fault, servers.into());
        plan(rng, &step);
        step.clock_step = pick(rng, &CLOCK_STEPS) * pick(rng, &[1, -1]);
        steps.push(step);
        if fault == Fault::Restore {
            steps[number.saturating_sub(rng.below(3))].saves_snapshot = true;
        }
    }
    steps
}

/// Draws a time within a range of seconds.
pub fn seconds(rng: &mut Rng, range: Range<u64>) -> Duration {
    let millis = rng.next_u64() % ((range.end - range.start) * 1000);
    Duration::from_secs(range.start) + Duration::from_millis(millis)
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len())]
}

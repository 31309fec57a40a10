//! What happens to the servers and to the receiver. Faults of the servers follow each other, and wrong clocks overlap with them.

use agent_base::model::Recorded;
use rand::{RngExt as _, seq::IndexedRandom as _};

use super::{EPOCH, FAULTS, SERVERS, Site, TICK};
use crate::alerts::simulation::receiver::Mood;

const DAY: i64 = 24 * 3600 * 1000;
/// How far a wrong clock is ahead, in milliseconds. The last one shows 1970.
const STEPS: [i64; 10] =
    [5000, -5000, 90_000, -90_000, DAY / 12, -DAY / 24, 365 * DAY, -60 * DAY, 4000 * DAY, -(EPOCH as i64)];

/// Time between two writes of the file `history-time`. Followers hear of the leader's passes a little late.
const SAVE_INTERVAL: u64 = 55_000;

/// A clock is wrong for at most this many seconds.
pub const LONGEST_WRONG_CLOCK: u64 = 20;

/// What leaves a gap in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    Election,
    ClockStep,
    Timeout,
    AllKilled,
}

/// What ends a fault.
enum Repair {
    Start(usize),
    Resume(usize),
    Reconnect,
    Clock(usize),
    Receiver,
}

pub struct Faults {
    /// Every fourth seed has right clocks, and every eighth one no fault at all.
    has_faults: bool,
    has_wrong_clocks: bool,
    repairs: Vec<(u64, Repair)>,
    election: Option<u64>,
    /// What each server has in its file `history-time`.
    files: [Recorded; SERVERS],
    disturbance: Option<Disturbance>,
}

impl Faults {
    pub fn new(seed: u64) -> Self {
        Faults {
            has_faults: !seed.is_multiple_of(8),
            has_wrong_clocks: !seed.is_multiple_of(4),
            repairs: Vec::new(),
            election: Some(0),
            files: Default::default(),
            disturbance: None,
        }
    }

    /// What has happened in this tick.
    pub fn disturbance(&self) -> Option<Disturbance> {
        self.disturbance
    }

    pub fn step(&mut self, site: &mut Site) {
        self.disturbance = site.network.has_timeout_pending().then_some(Disturbance::Timeout);
        if site.time.is_multiple_of(SAVE_INTERVAL) {
            (0..SERVERS).for_each(|id| self.save(site, id));
        }
        let due: Vec<_> = self.repairs.extract_if(.., |(at, _)| *at <= site.time).collect();
        for (_, repair) in due {
            match repair {
                Repair::Start(id) => {
                    site.start(id);
                    site.processes[id].iter().for_each(|process| process.server.note_recorded(self.files[id]));
                }
                Repair::Resume(id) => site.network.pause(id, false),
                Repair::Reconnect => site.network.cut_off(false),
                Repair::Clock(id) => self.set_clock(site, id, 0),
                Repair::Receiver => site.receiver.mood = Mood::Works,
            }
        }
        self.elect(site);
        if self.has_faults && FAULTS.contains(&site.time) && site.random.random_ratio(TICK as u32, 12_000) {
            self.begin_fault(site);
        }
    }

    fn elect(&mut self, site: &mut Site) {
        if self.election.is_none_or(|at| at > site.time) {
            return;
        }
        // A leader that has only paused for a moment goes on.
        if site.network.leader().is_some() {
            self.election = None;
            return;
        }
        let runs = |id: &usize| site.processes[*id].is_some() && !site.network.is_paused(*id);
        let running: Vec<usize> = (0..SERVERS).filter(runs).collect();
        if running.len() > SERVERS / 2 {
            site.network.elect(running.choose(&mut site.random).copied());
            self.disturbance = Some(Disturbance::Election);
            self.election = None;
        }
    }

    fn begin_fault(&mut self, site: &mut Site) {
        let now = site.time;
        let ticks = |site: &mut Site, most_seconds: u64| site.random.random_range(1..most_seconds * 10) * TICK;
        let is_whole =
            !self.repairs.iter().any(|(_, it)| matches!(it, Repair::Start(_) | Repair::Resume(_) | Repair::Reconnect));
        let leader = site.network.leader().filter(|_| is_whole);
        match (site.random.random_range(0..14), leader) {
            (0..3, _) if self.has_wrong_clocks && (0..SERVERS).all(|id| site.network.is_clock_right(id)) => {
                let other = site.random.random_range(0..SERVERS);
                let id = site.network.elected().filter(|_| site.random.random_bool(0.7)).unwrap_or(other);
                let ahead = *STEPS.choose(&mut site.random).unwrap();
                self.set_clock(site, id, ahead);
                self.repairs.push((now + ticks(site, LONGEST_WRONG_CLOCK), Repair::Clock(id)));
            }
            (3, _) if site.receiver.mood == Mood::Works => {
                site.receiver.mood = *[Mood::Down, Mood::ProgramFails, Mood::Slow].choose(&mut site.random).unwrap();
                self.repairs.push((now + ticks(site, 40), Repair::Receiver));
            }
            (4 | 5, Some(leader)) => {
                if site.random.random_bool(0.5) {
                    self.save(site, leader);
                }
                Faults::kill(site, leader);
                self.election = Some(now + ticks(site, 8));
                self.repairs.push((now + ticks(site, 30), Repair::Start(leader)));
            }
            (6 | 7, Some(leader)) => {
                site.network.pause(leader, true);
                self.election = Some(now + 1000 + ticks(site, 7));
                self.repairs.push((now + ticks(site, 60), Repair::Resume(leader)));
            }
            (8, Some(_)) => {
                site.network.cut_off(true);
                self.repairs.push((now + ticks(site, 20), Repair::Reconnect));
            }
            (9 | 12 | 13, Some(_)) => {
                if site.random.random_bool(0.3) {
                    (0..SERVERS).for_each(|id| self.save(site, id));
                } else {
                    self.disturbance = Some(Disturbance::AllKilled);
                }
                for id in 0..SERVERS {
                    Faults::kill(site, id);
                    self.repairs.push((now + ticks(site, 30), Repair::Start(id)));
                }
                self.election = Some(now);
            }
            (10, Some(_)) => {
                site.network.let_next_proposal_time_out(site.random.random_bool(0.5));
                self.disturbance.get_or_insert(Disturbance::Timeout);
            }
            (11, Some(leader)) => {
                site.network.elect(Some((leader + 1) % SERVERS));
                self.disturbance = Some(Disturbance::Election);
            }
            _ => {}
        }
    }

    fn set_clock(&mut self, site: &Site, id: usize, ahead: i64) {
        site.network.set_clock(id, ahead);
        if site.network.elected() == Some(id) {
            self.disturbance.get_or_insert(Disturbance::ClockStep);
        }
    }

    /// Writes the file `history-time`, as a server does now and then and when it is stopped in order.
    fn save(&mut self, site: &Site, id: usize) {
        if let Some(process) = &site.processes[id] {
            self.files[id] = process.server.recorded();
        }
    }

    fn kill(site: &mut Site, id: usize) {
        site.processes[id] = None;
        if site.network.elected() == Some(id) {
            site.network.elect(None);
        }
    }
}

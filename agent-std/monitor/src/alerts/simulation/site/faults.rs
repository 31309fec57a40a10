//! What happens to the servers and to the receiver. Faults of the servers follow each other, and wrong clocks overlap with them.

use agent_base::model::Recorded;
use rand::{RngExt as _, seq::IndexedRandom as _};

use super::{EPOCH, FAULTS, SERVERS, Site, TICK};
use crate::alerts::simulation::receiver::Mood;

const DAY: i64 = 24 * 3600 * 1000;
/// How far a wrong clock is ahead, in milliseconds. The last one shows 1970.
const STEPS: [i64; 10] =
    [5000, -5000, 90_000, -90_000, DAY / 12, -DAY / 24, 365 * DAY, -60 * DAY, 4000 * DAY, -(EPOCH as i64)];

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
    is_disturbed: bool,
}

impl Faults {
    pub fn new(seed: u64) -> Self {
        Faults {
            has_faults: !seed.is_multiple_of(8),
            has_wrong_clocks: !seed.is_multiple_of(4),
            repairs: Vec::new(),
            election: Some(0),
            files: Default::default(),
            is_disturbed: false,
        }
    }

    /// Whether something in this tick keeps the leader from recording without a gap, although there may be one.
    pub fn is_disturbed(&self) -> bool {
        self.is_disturbed
    }

    pub fn step(&mut self, site: &mut Site) {
        self.is_disturbed = site.network.has_timeout_pending();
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
            self.election = None;
        }
    }

    fn begin_fault(&mut self, site: &mut Site) {
        let now = site.time;
        let ticks = |site: &mut Site, most_seconds: u64| site.random.random_range(1..most_seconds * 10) * TICK;
        let is_whole =
            !self.repairs.iter().any(|(_, it)| matches!(it, Repair::Start(_) | Repair::Resume(_) | Repair::Reconnect));
        let leader = site.network.leader().filter(|_| is_whole);
        match (site.random.random_range(0..12), leader) {
            (0..3, _) if self.has_wrong_clocks && (0..SERVERS).all(|id| site.network.is_clock_right(id)) => {
                let other = site.random.random_range(0..SERVERS);
                let id = site.network.elected().filter(|_| site.random.random_bool(0.7)).unwrap_or(other);
                let ahead = *STEPS.choose(&mut site.random).unwrap();
                self.set_clock(site, id, ahead);
                self.repairs.push((now + ticks(site, 20), Repair::Clock(id)));
            }
            (3, _) if site.receiver.mood == Mood::Works => {
                site.receiver.mood = *[Mood::Down, Mood::ProgramFails, Mood::Slow].choose(&mut site.random).unwrap();
                self.repairs.push((now + ticks(site, 40), Repair::Receiver));
            }
            (4 | 5, Some(leader)) => {
                let is_orderly = site.random.random_bool(0.5);
                self.stop(site, leader, is_orderly);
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
            (9, Some(_)) => {
                for id in 0..SERVERS {
                    self.stop(site, id, true);
                    self.repairs.push((now + ticks(site, 30), Repair::Start(id)));
                }
                self.election = Some(now);
            }
            (10, Some(_)) => {
                site.network.let_next_proposal_time_out(site.random.random_bool(0.5));
                self.is_disturbed = true;
            }
            (11, Some(leader)) => {
                site.network.elect(Some((leader + 1) % SERVERS));
                self.is_disturbed = true;
            }
            _ => {}
        }
    }

    fn set_clock(&mut self, site: &Site, id: usize, ahead: i64) {
        site.network.set_clock(id, ahead);
        self.is_disturbed |= site.network.elected() == Some(id);
    }

    /// Only an orderly stop writes the file.
    fn stop(&mut self, site: &mut Site, id: usize, is_orderly: bool) {
        if let Some(process) = site.processes[id].take().filter(|_| is_orderly) {
            self.files[id] = process.server.recorded();
        }
        if site.network.elected() == Some(id) {
            site.network.elect(None);
        }
    }
}

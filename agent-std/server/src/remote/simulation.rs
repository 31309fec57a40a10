//! Runs the real [`Deadlines`] in virtual time. Raft, the catalog, the network and the boards are models; the boards follow
//! the retry rules of channel.md §7. `LICTOR_SEEDS` runs other seeds.

use std::time::Duration;

use agent_core::rand::Rng;

use super::{
    batch,
    deadlines::{Deadlines, Sender, TICK},
};

const STEP: Duration = Duration::from_millis(250);
const SERVERS: usize = 3;
const BOARDS: usize = 25;
/// Intervals in seconds, each with the timeout that the manual promises.
const INTERVALS: [(u32, u64); 5] = [(10, 70), (30, 90), (30, 90), (240, 510), (900, 1830)];

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Server {
    #[default]
    Up,
    /// Its connections are reset.
    Stopped,
    /// It hangs, or has lost power.
    Silent,
    /// Boards reach it, but other servers do not.
    Isolated,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Phase {
    #[default]
    Waits,
    Connects,
    /// Its heartbeat has not reached the leader yet.
    Sends {
        is_held: bool,
    },
    Held,
    /// Between a reply and the next heartbeat.
    Lingers,
}

#[derive(Default)]
struct Board {
    interval: u32,
    timeout: Duration,
    phase: Phase,
    /// When the phase began. While it waits: when that ends.
    since: Duration,
    /// This selects the server.
    failures: usize,
    /// When the current series of failures began.
    failing_since: Option<Duration>,
    /// Whether its connection carries nothing any more, unknown to the board.
    is_orphaned: bool,
    /// It has lost a held heartbeat, and none has arrived since.
    has_lost: bool,
    died: Option<Duration>,
    offline_until: Duration,
    /// It may turn critical, until its next heartbeat arrives.
    is_excused: bool,
    /// For how long the current leader has run since it heard the board.
    unheard: Duration,
}

#[derive(Default)]
struct World {
    now: Duration,
    servers: [Server; SERVERS],
    leader: Option<(usize, Deadlines)>,
    election_at: Duration,
    /// All servers are suspended, and the leader keeps its term.
    is_paused: bool,
    boards: Vec<Board>,
    passing: [bool; BOARDS],
    snapshot: [bool; BOARDS],
    /// Number of dead boards that were marked critical.
    detected: u32,
    /// Number of lost heartbeats that boards have survived.
    survived: u32,
}

impl World {
    fn lead(&mut self, server: usize) {
        let mut deadlines = Deadlines::new(self.now, false);
        let live = self.boards.iter().enumerate().filter(|(at, _)| self.passing[*at]);
        deadlines.adopt(live.map(|(at, board)| (at.to_string(), board.interval)));
        self.boards.iter_mut().for_each(|board| board.unheard = Duration::ZERO);
        self.leader = Some((server, deadlines));
    }

    /// Begins a fault of the servers, and one of a board.
    fn disturb(&mut self, rng: &mut Rng) {
        let server = rng.below(SERVERS);
        match rng.below(10) {
            0 => self.servers[server] = Server::Stopped,
            1 | 2 => self.servers[server] = Server::Silent,
            3 => self.servers[server] = Server::Isolated,
            4 => self.servers = [[Server::Stopped, Server::Silent, Server::Isolated][server]; SERVERS],
            5 => self.is_paused = true,
            6 => self.leader = None,
            7 => self.snapshot = self.passing,
            8 => {
                self.passing = self.snapshot;
                self.lead(self.leader.as_ref().map_or(server, |(leader, _)| *leader));
            }
            _ => self.boards.iter_mut().for_each(|board| board.is_orphaned = true),
        }
        let board = &mut self.boards[rng.below(BOARDS)];
        match rng.below(2) {
            _ if board.died.take().is_some() => (board.phase, board.is_excused) = (Phase::Waits, true),
            0 => board.died = Some(self.now),
            _ => (board.offline_until, board.is_excused) = (self.now + secs(1 + rng.below(200) as u64), true),
        }
    }

    fn run(&mut self, seconds: usize, rng: &mut Rng) -> Result<(), String> {
        let end = self.now + secs(seconds as u64);
        while self.now < end {
            self.now += STEP;
            let up: Vec<usize> = (0..SERVERS).filter(|at| self.servers[*at] == Server::Up).collect();
            self.leader.take_if(|(leader, _)| !up.contains(leader));
            if self.leader.is_some() || up.len() < 2 || self.is_paused {
                self.election_at = self.now + secs(rng.below(11) as u64);
            } else if self.now >= self.election_at {
                self.lead(up[rng.below(up.len())]);
            }
            (0..BOARDS).for_each(|at| self.step_board(at, rng));
            if self.now.subsec_nanos() == 0 && !self.is_paused {
                self.tick().map_err(|error| format!("at {:?}: {error}", self.now))?;
            }
        }
        Ok(())
    }

    fn step_board(&mut self, at: usize, rng: &mut Rng) {
        let (now, board) = (self.now, &mut self.boards[at]);
        let is_cut = self.is_paused || now < board.offline_until;
        let server = if is_cut { Server::Silent } else { self.servers[board.failures % SERVERS] };
        // The worst case: a connection never recovers from silence.
        board.is_orphaned = board.phase != Phase::Waits && (board.is_orphaned || server == Server::Silent);
        let (age, interval) = (now.saturating_sub(board.since), secs(board.interval.into()));
        let limit = match board.phase {
            Phase::Connects => secs(10),
            Phase::Sends { .. } if !board.is_orphaned => batch::TIMEOUT,
            Phase::Sends { is_held: false } => secs(15),
            _ => interval + secs(15),
        };
        board.phase = match (board.phase, &mut self.leader) {
            _ if board.died.is_some() || now < board.since => return,
            (Phase::Waits, _) => Phase::Connects,
            _ if age >= limit || server == Server::Stopped && !board.is_orphaned => return board.fail(now, rng),
            (Phase::Lingers, _) if age >= secs(1) => Phase::Sends { is_held: true },
            _ if board.is_orphaned => return,
            (Phase::Connects, _) if age >= secs(2) => Phase::Sends { is_held: false },
            (Phase::Held, _) if age >= interval || !self.passing[at] => Phase::Lingers,
            (Phase::Sends { is_held }, Some((_, deadlines))) if server == Server::Up => {
                deadlines.advance(now);
                deadlines.heard(&at.to_string(), board.interval, 0, Sender::default());
                self.survived += u32::from(board.has_lost && self.passing[at]);
                self.passing[at] = self.passing[at] || deadlines.may_write(&at.to_string(), false);
                (board.failing_since, board.has_lost, board.is_excused, board.unheard) = Default::default();
                if is_held {
                    // The interval counts from the arrival at the server.
                    board.phase = Phase::Held;
                    return;
                }
                Phase::Lingers
            }
            _ => return,
        };
        board.since = now;
    }

    /// The leader's look at its deadlines, and the checks of the promises.
    fn tick(&mut self) -> Result<(), String> {
        let Some((_, deadlines)) = &mut self.leader else { return Ok(()) };
        deadlines.advance(self.now);
        for (name, _) in Vec::from_iter(deadlines.expired()) {
            let at: usize = name.parse().unwrap();
            if self.boards[at].died.is_none() && !self.boards[at].is_excused {
                return Err(format!("the live board {at} turns critical"));
            }
            self.detected += u32::from(self.boards[at].died.is_some());
            self.passing[at] = false;
            deadlines.forget(&name);
        }
        for (at, board) in self.boards.iter_mut().enumerate().filter(|(at, _)| self.passing[*at]) {
            // The grace for so few boards is shorter than a tick.
            if board.unheard > board.timeout + TICK {
                return Err(format!("the silent board {at} stays passing"));
            }
            if board.unheard > secs(u64::from(board.interval) + 15) && !deadlines.late().any(|it| it == at.to_string())
            {
                return Err(format!("the silent board {at} is not shown as late"));
            }
            board.unheard += TICK;
        }
        Ok(())
    }
}

impl Board {
    fn fail(&mut self, now: Duration, rng: &mut Rng) {
        // A stated limit: after a lost heartbeat, there is only time for one more address.
        self.is_excused |= self.has_lost;
        self.has_lost |= self.is_orphaned && self.phase == Phase::Sends { is_held: true };
        self.failures += 1;
        let is_slow = now >= *self.failing_since.get_or_insert(now) + secs(60) && self.failures.is_multiple_of(SERVERS);
        let millis = if is_slow { 15_000 + rng.below(15_000) } else { 500 + rng.below(4500) };
        (self.phase, self.since) = (Phase::Waits, now + Duration::from_millis(millis as u64));
    }
}

fn simulate(seed: u32) -> Result<World, String> {
    let rng = &mut Rng::from_seed(&std::array::from_fn(|at| seed.to_le_bytes()[at % 4]));
    let mut world = World::default();
    for (interval, timeout) in INTERVALS.into_iter().cycle().take(BOARDS) {
        let (since, failures) = (secs(rng.below(30) as u64), rng.below(SERVERS));
        world.boards.push(Board { interval, timeout: secs(timeout), since, failures, ..Board::default() });
    }
    for _ in 0..25 {
        world.run(60 + rng.below(120), rng)?;
        world.disturb(rng);
        world.run(1 + rng.below(200), rng)?;
        (world.servers, world.is_paused) = Default::default();
    }
    world.run(1900, rng)?;
    match (0..BOARDS).find(|at| world.passing[*at] == world.boards[*at].died.is_some()) {
        Some(at) => Err(format!("board {at} has the wrong status in the end")),
        None => Ok(world),
    }
}

fn check(default: std::ops::Range<u32>) {
    let (mut detected, mut survived) = (0, 0);
    agent_seeds::each(default, |seed| {
        let world = simulate(seed).unwrap();
        detected += world.detected;
        survived += world.survived;
    });
    // A single seed may have no fault that matters.
    let is_replay = agent_seeds::given::<u32>().is_some();
    assert!(is_replay || (detected > 0 && survived > 0), "the faults have had no effect");
}

#[test]
fn live_boards_stay_passing_and_dead_ones_do_not() {
    check(0..10);
}

#[test]
#[ignore = "long"]
fn many_more_seeds() {
    check(10..300);
}

#[test]
fn a_new_leader_gives_a_large_fleet_time_to_reconnect() {
    let mut deadlines = Deadlines::new(secs(0), false);
    deadlines.adopt((0..10_000).map(|at| (at.to_string(), 30)));
    (1..290).for_each(|second| deadlines.advance(secs(second)));
    assert_eq!(deadlines.expired().count(), 0);
    deadlines.advance(secs(290));
    assert_eq!(deadlines.expired().count(), 10_000);
}

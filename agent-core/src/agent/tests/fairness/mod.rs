//! Everything takes turns: random entries change at random rates, over slow links and through failovers.
//!
//! `ledger.rs` has the bounds, `workload.rs` the changes, and `cluster.rs` the link and the servers.

mod cluster;
mod ledger;
mod workload;

use super::*;
use crate::agent::Memory as _;
use cluster::{Cluster, Fault, TOKEN};
use ledger::{Entry, Ledger};
use workload::Workload;

/// Time between two steps of the application. Firmware asks its [`Finder`] as often.
const TICK: Duration = Duration::from_millis(20);
/// Each run has two failovers, and this many round trips before, between and after them.
const ROUND_TRIPS: u64 = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Its core only syncs. The program makes all other calls on other connections.
    Machine,
    Gossiping,
    /// A gossiping board that polls its keys, as with TLS.
    OneConnection,
    Remote,
}

crate::lictor_memory! {
    struct BoardMemory { members: 8, services: 4, checks: 12, connections: 3, queries: 1, watch: WATCH_MIN }
}

struct Simulation {
    now: Instant,
    /// The agent's next deadline.
    deadline: Instant,
    agent: &'static mut Agent<'static>,
    cluster: Cluster,
    workload: Workload,
    ledger: Ledger,
}

fn create(kind: Kind, seed: [u8; 32]) -> &'static mut Agent<'static> {
    let (mut world, now) = (World::new(true), Instant::ZERO);
    let mut config = *world.agent.config;
    let memory = Box::leak(Box::new(BoardMemory::new())).lend();
    let agent = if kind == Kind::Remote {
        (config.token, config.pool.tags, config.pool.seeds) = (TOKEN, &[], &["10.0.0.9:8304"]);
        let place = Box::leak(Box::new(MaybeUninit::uninit()));
        let agent = Agent::new_remote_in(place, Box::leak(Box::new(config)), memory, seed, now, 900).unwrap();
        agent.use_channel(now, Box::leak(Box::new([ChannelSlot::EMPTY])));
        agent.add_entropy(now, &seed);
        agent
    } else {
        world.agent = Agent::new(Box::leak(Box::new(config)), memory, seed, now).unwrap();
        world.hear_of("s1", 9, &[("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("id", "s")]);
        Box::leak(Box::new(world.agent))
    };
    match kind {
        #[cfg(feature = "index")]
        Kind::Machine => agent.index_local(Box::leak(Box::new(zerocopy::FromZeros::new_zeroed()))).unwrap(),
        Kind::OneConnection => agent.poll_watched_keys(now),
        _ => {}
    }
    agent
}

impl Simulation {
    fn run(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.workload.step(self.now, self.agent, &mut self.cluster, &mut self.ledger);
            self.advance(self.now + TICK);
            self.ledger.assert_nothing_is_overdue(self.now);
            let problem = self.agent.sync_problem();
            assert!(matches!(problem, None | Some(SyncProblem::NoServer)), "{problem:?}");
        }
    }

    /// Lets time pass. The agent only runs for its inputs and its own deadlines.
    fn advance(&mut self, end: Instant) {
        for _ in 0..100 {
            self.cluster.step(self.now, self.agent, &mut self.ledger);
            self.pump();
            self.now = self.deadline.clamp(self.now, end);
            if self.deadline > end {
                return;
            }
            self.agent.handle_timeout(self.now);
        }
        panic!("time does not pass");
    }

    fn pump(&mut self) {
        let mut buf = [0; MAX_DATAGRAM];
        let is_remote = self.agent.is_remote();
        loop {
            match self.agent.poll_output(&mut buf) {
                Output::Wait { until, .. } => return self.deadline = until.unwrap_or(Instant::END),
                Output::Connect { id, to: Target::Address(to), purpose: Purpose::Check { .. }, .. } => {
                    self.workload.on_probe(self.now, id, to.port(), &mut self.ledger);
                }
                Output::Connect { id, purpose, .. } if is_remote || purpose == Purpose::Rpc => {
                    self.cluster.connect(self.now, id, is_remote);
                }
                Output::Connect { id, .. } => _ = self.agent.handle_stream(self.now, id, StreamInput::Failed),
                Output::Writable { id } => self.cluster.write(self.now, id, self.agent),
                Output::Close { id } => self.cluster.close(id),
                Output::Event(Event::Watched { key, value: Some(value), .. }) => {
                    let version = str::from_utf8(value).unwrap().parse().unwrap();
                    let key = key.parse().unwrap();
                    self.ledger.on_arrival(Entry::Key(key), version);
                    self.workload.on_value(self.now, self.agent, key);
                }
                _ => {}
            }
        }
    }
}

fn simulate(kind: Kind) {
    let seeds: u16 = if std::env::var_os("LICTOR_LONG").is_some() { 300 } else { 3 };
    agent_seeds::each(0..seeds, |number| {
        println!("{kind:?}, seed {number}");
        let mut seed = [kind as u8; 32];
        seed[..2].copy_from_slice(&number.to_le_bytes());
        let mut rng = Rng::from_seed(&seed);
        let round_trip = Duration::from_millis([120, 400, 1520][usize::from(number) % 3]);
        let agent = create(kind, seed);
        let mut simulation = Simulation {
            now: Instant::ZERO,
            deadline: Instant::ZERO,
            cluster: Cluster::new(round_trip),
            workload: Workload::new(kind, seed, agent),
            ledger: Ledger::new(kind, round_trip),
            agent,
        };
        let calm = round_trip.saturating_mul(ROUND_TRIPS);
        for _ in 0..2 {
            simulation.run(calm);
            let (fault, span) = (Fault::ALL[rng.below(Fault::ALL.len())], rng.up_to(secs(20)));
            println!("{fault:?} from {:?} for {span:?}", simulation.now);
            simulation.ledger.excuse_until(simulation.now + span + fault.recovery());
            simulation.cluster.fault = Some(fault);
            simulation.run(span);
            simulation.cluster.fault = None;
        }
        simulation.run(calm + secs(60));
    });
}

#[test]
fn everything_takes_turns_on_a_machine() {
    simulate(Kind::Machine);
}

#[test]
fn everything_takes_turns_on_a_gossiping_board() {
    simulate(Kind::Gossiping);
}

#[test]
fn everything_takes_turns_on_a_board_with_one_connection() {
    simulate(Kind::OneConnection);
}

#[test]
fn everything_takes_turns_on_a_remote_board() {
    simulate(Kind::Remote);
}

//! A seeded simulation of a site that knows the truth. Three servers run the real store, history, silences, tracker and outbox.
//!
//! Checks flap faster and slower than a pass, services come and go, and silences begin and end (`workload`). Servers crash, pause
//! and lose their quorum, and their clocks step by seconds or years (`faults`). Only Raft itself is replaced (`consensus`). At the
//! end, `verdict` compares what was recorded and sent with what has happened. `LICTOR_SEEDS=3,7` runs other seeds.

mod consensus;
mod faults;
mod handover;
mod verdict;
mod workload;

use std::{
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use agent_base::clock::{Elapsed, Now, UnixTime};
use agent_config::AlertFormat;
use agent_health::Finding;
use agent_rpc::authorizer::AllowAll;
use agent_server::{
    fake_consensus,
    server::{Server, ServerConfig},
};
use agent_store::state::Store;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use self::{
    consensus::{Network, SERVERS, Seat},
    faults::Faults,
    verdict::Observations,
    workload::Workload,
};
use super::{
    EPOCH,
    receiver::{Mood, Receiver},
};
use crate::{
    alerts::{cluster::ClusterAlerts, format::Style, outbox::Delivered},
    history::Recorder,
};

/// All times are milliseconds since the start, and multiples of this.
const TICK: u64 = 100;
/// Faults happen in this time.
const FAULTS: std::ops::Range<u64> = 60_000..360_000;
/// Everything recovers then. The last fault is over, and so is the last silence.
const RECOVERY: u64 = 450_000;

/// A server's process.
struct Process {
    server: Server,
    recorder: Recorder,
    alerts: ClusterAlerts,
    started: u64,
    /// When its history and its alerts take their next steps.
    next_pass: u64,
    next_step: u64,
    /// The result of the delivery that is under way, and when it arrives.
    sending: Option<(u64, Delivered)>,
}

struct Site {
    random: StdRng,
    time: u64,
    after: Duration,
    style: Style,
    network: Network,
    /// `None` while a server is down.
    processes: [Option<Process>; SERVERS],
    /// What gossip says about the servers.
    findings: Arc<Mutex<Vec<Finding>>>,
    receiver: Receiver,
    seen: Observations,
}

impl Site {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut site = Site {
            after: Duration::from_secs(random.random_range(3..10)),
            random,
            time: 0,
            style: Style { format: AlertFormat::Json, datacenter: "dc1".into(), ui: None },
            network: Network::default(),
            processes: Default::default(),
            findings: Arc::default(),
            receiver: Receiver::new(AlertFormat::Json),
            seen: Observations::default(),
        };
        (0..SERVERS).for_each(|id| site.start(id));
        site
    }

    /// Starts a server from a snapshot of its former store.
    fn start(&mut self, id: usize) {
        let mut snapshot = Vec::new();
        self.network.store(id).state().write_snapshot(&mut snapshot).unwrap();
        let store = Arc::new(Store::default());
        store.restore(&mut &snapshot[..]).unwrap();
        self.network.replace_store(id, Arc::clone(&store));
        let consensus = Arc::new(Seat { network: self.network.clone(), id });
        let config = fake_consensus::beside(&fake_consensus::server().0, Arc::new(AllowAll));
        let findings = Arc::clone(&self.findings);
        let findings = Arc::new(move || findings.lock().unwrap().clone());
        let server = Server::new(ServerConfig { store, consensus, findings, ..config });
        self.processes[id] = Some(Process {
            recorder: Recorder::new(server.clone()),
            alerts: ClusterAlerts::new(server.clone()),
            server,
            started: self.time,
            next_pass: self.time + self.random.random_range(0..10) * TICK,
            next_step: self.time + self.random.random_range(0..5) * TICK,
            sending: None,
        });
    }

    /// Lets a server do what its tasks do in this tick.
    async fn run(&mut self, id: usize) {
        let leader = self.network.leader().and_then(|leader| self.processes[leader].as_ref());
        let recorded = leader.map(|leader| leader.server.recorded());
        let Some(process) = self.processes[id].as_mut().filter(|_| !self.network.is_paused(id)) else { return };
        let now = Now { elapsed: Elapsed(self.time - process.started), unix: UnixTime(self.network.clock(id)) };
        let clock = || now;
        if let Some(recorded) = recorded.filter(|_| self.time.is_multiple_of(2000)) {
            process.server.note_recorded(recorded);
        }
        if self.time >= process.next_pass {
            process.next_pass = self.time + 1000;
            process.recorder.step(&clock).await;
            if self.network.leader() == Some(id) {
                self.seen.note_stretch(&process.server.store().state(), self.time, self.network.is_clock_right(id));
            }
        }
        if let Some((_, delivered)) = process.sending.take_if(|(at, _)| *at <= self.time) {
            process.alerts.outbox().into_iter().for_each(|outbox| outbox.finish(&delivered, &self.style, now));
            process.next_step = self.time;
        }
        if self.time >= process.next_step {
            process.next_step = self.time + 500;
            process.alerts.follow(self.style.format, self.after, &clock).await;
            if process.sending.is_none()
                && let Some(message) = process.alerts.next(&self.style, &clock).await
            {
                assert_eq!(self.network.leader(), Some(id), "a server that does not lead sends {message:?}");
                let (seconds, delivered) = self.receiver.take(&self.style, &message, self.time / 1000, now.unix);
                if delivered.is_ok() {
                    self.seen.messages.push((self.time, message));
                }
                process.sending = Some((self.time + seconds * 1000, delivered));
            }
        }
        // After a pause, its tasks may run before Raft has heard of the successor.
        self.network.catch_up(id);
    }
}

async fn simulate(seed: u64) {
    let mut site = Site::new(seed);
    let mut workload = Workload::new(&mut site.random);
    let mut faults = Faults::new(seed);
    // The end of an alert that has flapped waits for 20 times `after`, and then for others.
    let end = RECOVERY + 25 * site.after.as_millis() as u64 + 60_000;
    while site.time < end {
        site.network.set_time(EPOCH + site.time);
        faults.step(&mut site);
        workload.step(&mut site);
        site.seen.note_tick(&site.network, &workload, faults.disturbance(), site.receiver.mood == Mood::Works);
        for id in 0..SERVERS {
            site.run(id).await;
        }
        site.time += TICK;
    }
    site.seen.judge(&site.network, &workload.wave, site.after);
}

/// Returns whether a seed passes. If not, its message has been printed.
fn passes(seed: u64) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let run = std::panic::AssertUnwindSafe(|| runtime.block_on(simulate(seed)));
    std::panic::catch_unwind(run).inspect_err(|_| eprintln!("that was {}", agent_seeds::Replay(seed))).is_ok()
}

fn simulate_all(default: std::ops::Range<u64>) {
    let seeds = agent_seeds::or(default);
    let share = seeds.len().div_ceil(thread::available_parallelism().map_or(1, usize::from));
    let failed: Vec<u64> = thread::scope(|scope| {
        let failed_of = |part: &[u64]| part.iter().copied().filter(|seed| !passes(*seed)).collect::<Vec<_>>();
        let threads: Vec<_> = seeds.chunks(share).map(|part| scope.spawn(move || failed_of(part))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

#[test]
fn the_history_and_the_alerts_equal_what_has_happened() {
    simulate_all(0..8);
}

#[test]
#[ignore = "long"]
fn the_history_and_the_alerts_equal_what_has_happened_in_a_thousand_more_seeds() {
    simulate_all(8..1008);
}

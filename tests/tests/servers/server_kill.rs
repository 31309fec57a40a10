//! A single server is killed again and again while it writes. It always starts again, with all acknowledged writes.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use agent_core::rand::Rng;
use agent_tests::{
    Result,
    cluster::{Agent, Role, START_TIMEOUT},
    http::{list, text},
    ports::Network,
    repetitions, seeds,
    sim::model::seed_bytes,
    subject::Program,
    wait,
};
use serde_json::json;

/// Connections that write at once, so that several writes share a sync.
const WRITERS: usize = 8;
/// Keys of each writer. They are written again and again, so that a lost write is noticed, and also an old one that
/// comes back.
const KEYS: usize = 16;
/// Limit of acknowledged writes before a kill. It is a little above the interval of snapshots.
const MOST_WRITES: usize = 120;
/// Longest time from the last awaited write to the kill. If a process is killed while it starts, it is the longest
/// time from its start. A start takes about this long.
const MAX_KILL_DELAY: Duration = Duration::from_millis(200);

/// What one key must hold: at least the last acknowledged write, and at most the last one that was tried.
#[derive(Clone, Copy, Debug, Default)]
struct Bounds {
    acknowledged: u64,
    tried: u64,
}

/// The seed decides when the server is killed. `LICTOR_SEEDS` replays the plan of an earlier run, but not its timing on
/// the machine.
#[test]
fn a_killed_server_starts_again_and_has_lost_nothing() -> Result<()> {
    let seed = seeds::one(std::process::id().into());
    let kills = repetitions(8, 200);
    // Take snapshots so often that some kills interrupt one.
    let settings = json!({ "raft_snapshot_threshold": 100, "raft_trailing_logs": 20 });
    let mut server = Agent::start(Network::free()?, 1, Program::Lictor, Role::Server(1), &settings)?;
    let mut rng = Rng::from_seed(&seed_bytes(seed, 0));
    let mut known = BTreeMap::new();
    for kill in 1..=kills {
        let plan = Plan::draw(&mut rng);
        run(&mut server, &mut known, &plan)
            .map_err(|error| format!("seed {seed}, kill {kill} of {kills}, {plan:?}: {error}"))?;
    }
    server.ready()?;
    check(&server, &known).map_err(|error| format!("seed {seed}, after {kills} kills: {error}").into())
}

/// One run of the process, from its start to the next start.
fn run(server: &mut Agent, known: &mut BTreeMap<String, Bounds>, plan: &Plan) -> Result<()> {
    if plan.while_starting {
        pause(plan.delay);
        server.kill()?;
    } else {
        server.ready()?;
        check(server, known)?;
        write_and_kill(server, known, plan)?;
    }
    server.restart()
}

/// Checks that every key is there, with a write between the last acknowledged and the last tried one.
fn check(server: &Agent, known: &BTreeMap<String, Bounds>) -> Result<()> {
    if known.is_empty() {
        return Ok(());
    }
    let rows = server.http.get("/v1/kv/kill/?recurse&consistent")?;
    let found: BTreeMap<&str, u64> =
        list(&rows).iter().filter_map(|row| Some((text(row, "Key"), row["Flags"].as_u64()?))).collect();
    for (key, bounds) in known {
        let value = found.get(key.as_str()).copied().unwrap_or_default();
        let holds = (bounds.acknowledged..=bounds.tried).contains(&value);
        wait::check(holds, || format!("{key} holds write {value}, not within {bounds:?}"))?;
    }
    Ok(())
}

/// When one process is killed.
#[derive(Clone, Copy, Debug)]
struct Plan {
    /// Kill it before it is ready, which also interrupts the reading of the log.
    while_starting: bool,
    writes: usize,
    delay: Duration,
}

impl Plan {
    fn draw(rng: &mut Rng) -> Self {
        let micros = rng.below(MAX_KILL_DELAY.as_micros() as usize);
        Plan {
            while_starting: rng.below(4) == 0,
            writes: rng.below(MOST_WRITES),
            delay: Duration::from_micros(micros as u64),
        }
    }
}

/// Waits for `delay`, whatever the server does meanwhile.
fn pause(delay: Duration) {
    let end = Instant::now() + delay;
    while Instant::now() < end {
        thread::yield_now();
    }
}

/// Writes until the moment in the plan, and then kills the server.
fn write_and_kill(server: &mut Agent, known: &mut BTreeMap<String, Bounds>, plan: &Plan) -> Result<()> {
    let (stop, acknowledged, known) = (AtomicBool::new(false), AtomicUsize::new(0), Mutex::new(known));
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let client = server.http.clone();
            let (stop, acknowledged, known) = (&stop, &acknowledged, &known);
            scope.spawn(move || {
                for n in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let key = format!("kill/{writer}/{}", n % KEYS);
                    let value = change(known, &key, |bounds| {
                        bounds.tried += 1;
                        bounds.tried
                    });
                    // The value is in the flags, because they come back as a plain number.
                    let answer = client.put(&format!("/v1/kv/{key}?flags={value}"), "x");
                    if answer.is_ok_and(|answer| answer.body.trim() == "true") {
                        change(known, &key, |bounds| bounds.acknowledged = value);
                        acknowledged.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
        let written = wait::until("acknowledged writes", START_TIMEOUT, || {
            let count = acknowledged.load(Ordering::Relaxed);
            wait::check(count >= plan.writes, || format!("{count} of {}", plan.writes))
        });
        pause(plan.delay);
        let killed = server.kill();
        stop.store(true, Ordering::Relaxed);
        written.and(killed)
    })
}

fn change<T>(known: &Mutex<&mut BTreeMap<String, Bounds>>, key: &str, change: impl FnOnce(&mut Bounds) -> T) -> T {
    let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
    change(known.entry(key.to_owned()).or_default())
}

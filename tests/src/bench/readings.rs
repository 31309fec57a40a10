//! Measures what the readings of 1,000 boards cost the servers: Raft writes, and the memory for their plots. Consul has
//! nothing to compare.

mod board;

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use self::board::Board;
use super::{
    cluster,
    proc::Usage,
    remote::{last_index, provision},
    table::Table,
};
use crate::{
    Result, cluster::Cluster, faults::side_by_side, http::list, mesh::allow_many_connections, ports::Network,
    subject::Program, wait,
};

const BOARDS: usize = 1000;
/// Number of readings of each board.
const READINGS: usize = 6;
/// The mean time for which a board defers a changed output. Starts are spread over it, as in a fleet that has run for long.
const DEFERRAL: Duration = Duration::from_secs(300);
/// The memory is measured with this many times the boards, because that of two equal servers differs by a megabyte.
const SCALE: usize = 10;
/// A server takes a sample each minute.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(150);
/// Number of threads that register boards.
const REGISTRARS: usize = 8;

/// Measures the memory, and then counts the writes of both fleets at the same time. It takes 20 minutes.
///
/// # Errors
///
/// When a cluster does not come up, or lacks readings.
pub fn run(table: &mut Table) -> Result<()> {
    allow_many_connections()?;
    table.put("plots of 1,000 boards with six readings: a server's memory", "MB", Program::Lictor, memory()?);
    let [one, two] = thread::scope(|scope| {
        let fleets = [1, 2].map(|checks| scope.spawn(move || writes_per_second(checks)));
        fleets.map(|fleet| fleet.join().map_err(|_| "a fleet has panicked")?)
    });
    table.put("1,000 boards, six changing readings in one check: Raft writes", "1/s", Program::Lictor, one?);
    table.put("the same with three in each of two checks", "1/s", Program::Lictor, two?);
    Ok(())
}

/// Returns the megabytes for the plots of [`BOARDS`] boards. A plot has the memory for a whole day from its first point on.
///
/// Two servers have outputs of the same length, but those of the second one have no readings.
fn memory() -> Result<f64> {
    let (with, without) = (filled('=')?, filled(':')?);
    let last = format!("/v1/internal/ui/list/plots?node=board-{}", SCALE * BOARDS - 1);
    wait::until("a sample of all boards", SAMPLE_TIMEOUT, || {
        let found = with.get(&last)?;
        let sampled = list(&found["Plots"]).iter().filter(|plot| !list(&plot["Points"]).is_empty());
        wait::check(sampled.count() == READINGS, || found.to_string())
    })?;
    // The allocator returns the memory of a sample after some seconds, so the least of two minutes counts.
    let mut least = [f64::INFINITY; 2];
    for _ in 0..24 {
        sleep(Duration::from_secs(5));
        for (least, cluster) in least.iter_mut().zip([&with, &without]) {
            *least = least.min(Usage::of(cluster.server().id())?.anonymous);
        }
    }
    Ok((least[0] - least[1]) * f64::from(1 << 20) / 1e6 / SCALE as f64)
}

/// Starts a server, and registers boards whose outputs have `separator` between names and values.
fn filled(separator: char) -> Result<Cluster> {
    let cluster = cluster(Program::Lictor).servers(1).start()?;
    let output: String = (0..READINGS).map(|at| format!("sensor{at}{separator}21.5 ")).collect();
    let register = |number: &usize| -> Result<Value> {
        let check = json!({"CheckID": "sensors", "Status": "passing", "Output": output});
        let (name, meta) = (format!("board-{number}"), json!({"board": "pico-w"}));
        cluster.put(
            "/v1/catalog/register",
            &json!({"Node": name, "Address": "10.0.0.1", "NodeMeta": meta, "Check": check}),
        )
    };
    side_by_side(&Vec::from_iter(0..SCALE * BOARDS), REGISTRARS, register)?;
    Ok(cluster)
}

/// Runs boards that divide their readings among this many checks, and returns the Raft writes of their server.
fn writes_per_second(checks: usize) -> Result<f64> {
    let port = Network::free()?.ports.server;
    let settings = json!({"log_level": "warn", "lictor": {"board_port": port}});
    let cluster = Cluster::secure().servers(1).settings(settings).start()?;
    let tokens = provision(&cluster, BOARDS)?;
    let (server, is_over) = ((cluster.network.address(1), port).into(), &AtomicBool::new(false));
    thread::scope(|scope| {
        let started = tokens.into_iter().try_for_each(|(number, token)| {
            let board = Board { number, token, server, checks };
            let run = move || {
                sleep(DEFERRAL.mul_f64(number as f64 / BOARDS as f64));
                board.run(is_over).unwrap_or_else(|error| eprintln!("  board {number} has ended: {error}"));
            };
            thread::Builder::new().stack_size(256 << 10).spawn_scoped(scope, run).map(drop)
        });
        let result = started.map_err(Into::into).and_then(|()| count_writes(&cluster));
        is_over.store(true, Relaxed);
        result
    })
}

fn count_writes(cluster: &Cluster) -> Result<f64> {
    let has_all_readings = || -> Result<()> {
        let page = cluster.server().http.with_token(&cluster.token).get_bytes("/v1/health/metrics")?;
        let count = String::from_utf8(page)?.matches("\nlictor_reading{").count();
        wait::check(count == BOARDS * READINGS, || format!("the server has {count} readings"))
    };
    // No board syncs within half of the mean time after its start.
    sleep(DEFERRAL + DEFERRAL / 2);
    has_all_readings()?;
    let (began, first) = (Instant::now(), last_index(cluster)?);
    sleep(2 * DEFERRAL);
    let rate = (last_index(cluster)? - first) as f64 / began.elapsed().as_secs_f64();
    has_all_readings()?;
    Ok(rate)
}

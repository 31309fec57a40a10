//! Alerts, the history and `lictor status` agree with what has really failed, whatever happens to the servers.
//!
//! An *outage* is a failure of a node, check or service, which the cluster must report. A *fault* disturbs the servers
//! meanwhile. The test causes both, so it knows the truth. `LICTOR_SEEDS=3,7` or `10..20` runs other schedules.
//!
//! ```text
//! schedule   draws the outages and faults from a seed
//! cluster    the servers, two clients, a board and the receiver
//! run        plays a schedule, and probes the leader meanwhile
//! faults     disturbs the servers
//! workload   fails and recovers checks, services and watched hosts
//! machines   switches a client and the board off and on, and heats the board's sensor
//! subject    something that can fail, and its name in alerts, the history and `status`
//! truth      what the test has done and measured
//! inbox      the alerts that the receiver has got
//! margins    the delays that the manual permits
//! verdict    compares the inbox with the truth
//! ```

mod cluster;
mod faults;
mod inbox;
mod machines;
mod margins;
mod run;
mod schedule;
mod subject;
mod truth;
mod verdict;
mod workload;

use std::{ops::Range, sync::Mutex, thread};

use agent_tests::{disk::Disk, is_long, process, skip};

use cluster::Disks;
use schedule::Schedule;

/// The seeds of the short form, for one server and for three. Together, they have each kind of fault, in one variant.
const SHORT_SEEDS: [u64; 2] = [95, 222];
/// The number of faults for each seed, in the short and in the long form.
const SHORT_FAULTS: usize = 5;
const LONG_FAULTS: usize = 10;
/// With these seeds, the two tests have 300 faults in all.
const LONG_SEEDS: Range<u64> = 1..16;
/// The number of clusters that each test runs at a time.
const SIDE_BY_SIDE: usize = 5;

#[test]
fn a_single_server_reports_what_has_failed() {
    run_seeds(1, SHORT_SEEDS[0]);
}

#[test]
fn three_servers_report_what_has_failed() {
    run_seeds(3, SHORT_SEEDS[1]);
}

fn run_seeds(servers: u8, short_seed: u64) {
    // Each restart would print a log. A run that fails saves its logs instead.
    process::keep_quiet();
    let disks = available_disks();
    let (seeds, faults) =
        if is_long() { (LONG_SEEDS.collect(), LONG_FAULTS) } else { (vec![short_seed], SHORT_FAULTS) };
    let seeds = Mutex::new(given_seeds().unwrap_or(seeds).into_iter());
    let next_seed = || seeds.lock().unwrap().next();
    let failures = Mutex::new(Vec::new());
    let work = || {
        while let Some(seed) = next_seed() {
            let schedule = Schedule::draw(seed, servers, faults);
            if let Err(error) = run::play(&schedule, disks) {
                failures.lock().unwrap().push(format!("{schedule}:\n{error}"));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..SIDE_BY_SIDE {
            scope.spawn(work);
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

fn available_disks() -> Disks {
    if let Err(error) = Disk::new() {
        skip::step(&format!("full disks need a user namespace: {error}"));
        return Disks::Shared;
    }
    Disks::Own
}

pub(crate) fn given_seeds() -> Option<Vec<u64>> {
    let given = std::env::var("LICTOR_SEEDS").ok()?;
    let number = |text: &str| text.parse::<u64>().expect("LICTOR_SEEDS is like 3,7 or 10..20");
    Some(match given.split_once("..") {
        Some((first, end)) => (number(first)..number(end)).collect(),
        None => given.split(',').map(number).collect(),
    })
}

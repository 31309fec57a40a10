//! Alerts, the catalog and `lictor status` agree with what has really failed, whatever happens to the servers.
//!
//! An *outage* is a failure of a node, check or service, which the cluster must report. A *fault* disturbs the servers
//! meanwhile. The test causes both, so it knows the truth. `LICTOR_SEEDS=3,7` or `10..20` runs other schedules.
//!
//! ```text
//! schedule   draws the outages and faults from a seed
//! cluster    the servers, two clients and a board
//! run        the workload: plays the outages, and probes the leader meanwhile
//! faults     what the faults of the servers mean for the truth
//! outages    fails and recovers checks, services and watched hosts
//! machines   switches a client and the board off and on, heats the board's sensor, and kills a server for good
//! files      restarts a third client, whose services come from config files
//! subject    something that can fail, and its name in alerts and `status`
//! truth      what the test has done and measured
//! inbox      the alerts that the receiver has got
//! margins    the delays that the manual permits
//! verdict    compares the inbox with the truth
//! statuses   compares the catalog and `status` with the truth
//! ```

mod cluster;
mod faults;
mod files;
mod inbox;
mod machines;
mod margins;
mod outages;
mod run;
mod schedule;
mod statuses;
mod subject;
mod truth;
mod verdict;

use std::ops::Range;

use agent_tests::{cluster::Cluster, faults::side_by_side, is_long, process, released, seeds};

use schedule::Schedule;

/// The number of faults for each seed, in the short and in the long form.
const SHORT_FAULTS: usize = 5;
const LONG_FAULTS: usize = 10;
/// The short seeds for one server and for three have each kind of fault, in one variant. The long seeds have 350 faults in all.
const ONE: Size = Size { servers: 1, short_seed: 95, short_faults: SHORT_FAULTS, long_seeds: 1..16 };
const THREE: Size = Size { servers: 3, short_seed: 222, short_faults: SHORT_FAULTS, long_seeds: 1..16 };
const FIVE: Size = Size { servers: 5, short_seed: 11, short_faults: 2, long_seeds: 1..6 };
/// Numbers of servers and seeds with which 0.3.0 fails.
const OLD_SEEDS: [(u8, u64); 5] = [(1, 1), (1, 2), (3, 1), (3, 2), (3, 3)];
/// How it fails.
const OLD_BUGS: [&str; 5] =
    ["forgotten: node", "unreported loss:", "endless alert: disk", "unreported: ", "wrong duration:"];
/// The number of clusters that each test runs at a time.
const SIDE_BY_SIDE: usize = 5;

/// A size of cluster, and what it plays.
struct Size {
    servers: u8,
    short_seed: u64,
    short_faults: usize,
    long_seeds: Range<u64>,
}

#[test]
fn a_single_server_and_five_report_what_has_failed() {
    run_seeds(&[ONE, FIVE]);
}

#[test]
fn three_servers_report_what_has_failed() {
    run_seeds(&[THREE]);
}

/// The verdict must stay strict enough for the bugs that it has found in 0.3.0.
#[test]
#[ignore = "long"]
fn the_bugs_of_0_3_are_found() {
    process::keep_quiet();
    let old = released::V0_3.program().unwrap();
    let results = side_by_side(&OLD_SEEDS, SIDE_BY_SIDE, |(servers, seed)| {
        let schedule = Schedule::draw(*seed, *servers, LONG_FAULTS).for_0_3();
        run::play(schedule, Cluster::plain().release(&old))
    });
    let found = results.expect_err("0.3.0 has passed").to_string();
    println!("{found}");
    for bug in OLD_BUGS {
        assert!(found.contains(bug), "no violation begins with {bug:?}");
    }
}

fn run_seeds(sizes: &[Size]) {
    // Each restart would print a log. A run that fails saves its logs instead.
    process::keep_quiet();
    let mut runs = Vec::new();
    for size in sizes {
        let (default, faults) = if is_long() {
            (size.long_seeds.clone().collect(), LONG_FAULTS)
        } else {
            (vec![size.short_seed], size.short_faults)
        };
        runs.extend(seeds::given().unwrap_or(default).into_iter().map(|seed| (seed, size.servers, faults)));
    }
    let results = side_by_side(&runs, SIDE_BY_SIDE, |&(seed, servers, faults)| {
        let schedule = Schedule::draw(seed, servers, faults);
        let title = schedule.to_string();
        run::play(schedule, Cluster::plain()).map_err(|error| format!("{title}:\n{error}").into())
    });
    results.unwrap_or_else(|failures| panic!("{failures}"));
}

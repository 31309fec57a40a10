//! Simulation: three to five servers with the real store, a virtual network and clock, and faulty disks. One seed
//! determines everything.
//!
//! Each run loses, delays, repeats and reorders messages. It cuts servers off, kills them, cuts their power, pauses
//! them for longer than a lease and sets their clocks. Firewalls close the ports of servers that still run. It makes their disks slow, full, failing or wrong by one bit.
//! It adds, removes and replaces servers, one by one and several at once, and takes snapshots. Meanwhile clients use
//! keys, locks and sessions. `world` has the servers and the checks after every step, `machine` the store, `clients`
//! the clients, and `faults` everything that goes wrong.
//!
//! These are the checks:
//! - There is one leader per term.
//! - The entry, the answer and the state at an index are the same on every server.
//! - What clients were told about each key is linearizable, including default reads within a lease and after a pause.
//!   So no acknowledged write is lost, and only stale reads return old data.
//! - A stale read returns the data of the server that answers it.
//! - A flipped bit is found when the server starts.
//!
//! A failing run prints its seed.
//!
//! `cargo xtask sim --raft` runs many seeds through the test in this module. This is a unit test because the simulation
//! replaces the disk, the clock and the peers of a node, and the interfaces for that are private.

mod clients;
mod faults;
mod machine;
mod world;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use agent_base::number::AtomicU64;
use world::World;

use super::{
    config::LEASE,
    faulty_disk::Fault,
    node::{Node, Role, StateMachine},
    servers::Servers,
};

/// Runs the simulation with this seed. The counters of the result show how much has happened.
fn run(seed: u64) -> World {
    run_in(World::new(seed, 3 + seed % 3))
}

fn run_in(mut world: World) -> World {
    world.bootstrap();
    world.run(3000);
    for _ in 0..60 {
        let pause = 1 + world.random.below(600);
        world.run(pause);
        world.trouble();
    }
    world.settle();
    world
}

/// A leader that may answer reads, for tests of the driver.
pub(super) fn leader_within_its_lease() -> Node<impl StateMachine> {
    let mut world = World::new(1, 3);
    world.bootstrap();
    loop {
        world.run(1);
        let leader = world.leader().filter(|leader| world.node(*leader).lease().is_some());
        if let Some(node) = leader.and_then(|leader| world.hosts[leader].node.take()) {
            return node;
        }
    }
}

/// Sums over many runs.
#[derive(Default)]
struct Totals {
    runs: AtomicU64,
    acknowledged: AtomicU64,
    answered: AtomicU64,
    lease_reads: AtomicU64,
    late_leaders: AtomicU64,
    found: AtomicU64,
    joint_ended: AtomicU64,
    joint_restored: AtomicU64,
}

impl Totals {
    fn add(&self, world: &World) {
        for (total, one) in [
            (&self.runs, 1),
            (&self.acknowledged, world.acknowledged),
            (&self.answered, world.histories.answered() as u64),
            (&self.lease_reads, world.lease_reads),
            (&self.late_leaders, world.late_leaders),
            (&self.found, world.found),
            (&self.joint_ended, world.joint.ended),
            (&self.joint_restored, world.joint.restored),
        ] {
            total.fetch_add(one, Ordering::Relaxed);
        }
    }
}

/// Without `LICTOR_SEEDS`, this runs as many seeds from 1 on as fit into the time that it has in CI.
#[test]
fn every_seed_keeps_its_promises() {
    const TIME: Duration = Duration::from_secs(15);
    let given = agent_seeds::given::<u64>();
    let is_single = given.as_ref().is_some_and(|seeds| seeds.len() == 1);
    let (next, failed, totals, began) = (AtomicU64::new(0), AtomicU64::new(0), Totals::default(), Instant::now());
    let next_seed = || {
        let index = next.fetch_add(1, Ordering::Relaxed);
        match &given {
            Some(seeds) => seeds.get(index as usize).copied(),
            None => (index < 3 || began.elapsed() <= TIME).then_some(index + 1),
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    match catch_unwind(AssertUnwindSafe(|| run(seed))) {
                        Ok(world) => {
                            totals.add(&world);
                            if is_single {
                                println!("seed {seed}: trace {:016x}", world.trace.0);
                            }
                        }
                        Err(_) => {
                            failed.fetch_add(1, Ordering::Relaxed);
                            println!("FAILED, see above; replay: {} cargo xtask sim --raft", agent_seeds::Replay(seed));
                        }
                    }
                }
            });
        }
    });
    let Totals { runs, acknowledged, answered, lease_reads, late_leaders, found, joint_ended, joint_restored } = totals;
    println!(
        "{} seeds in {:.0} s: {} writes acknowledged, {} answers checked, {} of them reads within a lease, {} leaders paused beyond \
         theirs, {} flipped bits found, {} servers ended within a joint configuration and {} came up in one",
        runs.into_inner(),
        began.elapsed().as_secs_f32(),
        acknowledged.load(Ordering::Relaxed),
        answered.into_inner(),
        lease_reads.load(Ordering::Relaxed),
        late_leaders.load(Ordering::Relaxed),
        found.load(Ordering::Relaxed),
        joint_ended.load(Ordering::Relaxed),
        joint_restored.load(Ordering::Relaxed),
    );
    assert_eq!(failed.into_inner(), 0, "seeds failed");
    assert!(acknowledged.into_inner() > 0 && lease_reads.into_inner() > 0, "the runs did nothing");
    if next.into_inner() > 30 {
        assert!(late_leaders.into_inner() > 0, "no leader was ever paused beyond its lease");
        assert!(found.into_inner() > 0, "no flipped bit was ever found");
        assert!(joint_ended.into_inner() > 0, "no server ever ended within a joint configuration");
    }
}

#[test]
fn the_same_seed_replays_the_same_run() {
    assert_eq!(run(7).trace, run(7).trace);
    assert_ne!(run(7).trace, run(8).trace);
}

#[test]
fn an_idle_cluster_writes_nothing() {
    let mut world = World::new(3, 3);
    world.bootstrap();
    world.quiet = true;
    world.run(5000);
    let look = |world: &World| -> Vec<_> {
        let hosts = world.hosts.iter();
        hosts
            .map(|host| {
                (host.node.as_ref().expect("runs").status().last_log_index, host.disk.syncs(), host.disk.written())
            })
            .collect()
    };
    let before = look(&world);
    assert!(world.leader().is_some());
    world.run(600_000);
    assert_eq!(look(&world), before);
}

/// The follower that is cut off with the leader still gets its heartbeats.
#[test]
fn a_disconnected_leader_and_its_follower_know_how_stale_their_state_is() {
    let mut world = World::new(5, 5);
    let servers = Servers::new(world.hosts.iter().map(|host| host.server.clone()));
    for host in 0..5 {
        world.node(host).bootstrap(servers.clone()).expect("a healthy disk");
    }
    world.run(7000);
    let leader = world.leader().expect("elected by now");
    let follower = (leader + 1) % 5;
    (world.group[leader], world.group[follower]) = (1, 1);
    let cut = Duration::from_millis(world.now);
    // Until a heartbeat is overdue, the leader tells its followers nothing, and its messages may be delayed.
    let unnoticed = Duration::from_millis(300);
    for _ in 0..500 {
        world.run(10);
        let newest = world.node(leader).status().last_contact.expect("it has led");
        assert!(newest <= cut + LEASE, "{newest:?}, cut off at {cut:?}");
    }
    assert_ne!(world.node(leader).status().role, Role::Leader);
    let newest = world.node(follower).status().last_contact.expect("it has followed");
    assert!(newest <= cut + LEASE + unnoticed, "{newest:?}, cut off at {cut:?}");
}

#[test]
fn commands_have_the_right_time_when_the_clock_is_right_again() {
    const YEAR: u64 = 365 * 86_400_000;
    let mut world = World::new(5, 3);
    world.bootstrap();
    let mut time_with = |ahead| {
        world.hosts.iter_mut().for_each(|host| host.ahead = ahead);
        world.run(5000);
        world.reference.last_time().expect("clients have written")
    };
    let (wrong, right) = (time_with(YEAR), time_with(0));
    assert!(right + YEAR < wrong + 10_000, "{right} after {wrong}");
}

/// Ends the leader with `kill`, and returns the milliseconds from its last message until another one is elected.
fn without_leader(seed: u64, kill: impl Fn(&mut World, usize)) -> u64 {
    let mut world = World::new(seed, 3);
    world.bootstrap();
    world.run(7000);
    let leader = world.leader().expect("elected by now");
    kill(&mut world, leader);
    let mut heard = Duration::ZERO;
    while world.leader().is_none() {
        // Some of its messages arrive more than a second later.
        heard = world.hosts.iter().filter_map(|host| host.node.as_ref()?.status().last_contact).max().unwrap();
        world.run(1);
    }
    world.now - heard.as_millis() as u64
}

#[test]
fn a_leader_that_was_killed_is_replaced_when_its_lease_is_over() {
    let mut times: Vec<u64> = (1..=40).map(|seed| without_leader(seed, |world, at| world.stop(at, false))).collect();
    times.sort_unstable();
    // An election timeout takes at least a second. The votes are sometimes late, too.
    assert!(times[20] < 800 && times[32] < 1000, "{times:?}");
}

/// Without a pause, no server sees the closed port, as behind a proxy.
#[test]
fn a_leader_that_was_restarted_at_once_is_replaced_as_soon() {
    for pause in [0, 100] {
        let time = |seed| without_leader(seed, |world, leader| world.restart(leader, pause));
        let mut times: Vec<u64> = (1..=20).map(time).collect();
        times.sort_unstable();
        assert!(times[10] < 800, "after {pause} ms: {times:?}");
    }
}

/// Both followers stand for election before a message of the other arrives.
#[test]
fn followers_that_connect_slowly_do_not_wait_for_an_election_timeout() {
    let time = |seed| {
        without_leader(seed, |world, leader| {
            world.stop(leader, false);
            world.held_until = world.now + 800;
        })
    };
    let mut times: Vec<u64> = (1..=20).map(time).collect();
    times.sort_unstable();
    // After split votes, the election timeout would end at least a second later.
    assert!(times[14] < 1500, "{times:?}");
}

#[test]
fn a_port_that_was_closed_for_a_moment_causes_no_election() {
    let mut world = World::new(1, 3);
    world.bootstrap();
    world.run(7000);
    let leader = world.leader().expect("elected by now");
    let term = world.node(leader).status().term;
    world.hosts[leader].refuses_until = world.now + 200;
    world.run(5000);
    assert_eq!(world.leader(), Some(leader));
    assert_eq!(world.node(leader).status().term, term);
}

/// An operator changes `raft_multiplier` on one server after the other. Until all have the same value, some servers
/// start an election sooner than the leader would.
#[test]
fn the_lease_of_a_slow_leader_is_over_before_faster_servers_elect_another() {
    agent_seeds::each((4..=100).step_by(4), |seed| {
        let mut world = World::new(seed, 3);
        world.bootstrap();
        world.run(7000);
        let slow = world.leader().expect("elected by now");
        let until = |world: &mut World| world.node(slow).lease().map(|lease| lease.until);
        let before = until(&mut world);
        for _ in 0..5000 {
            if until(&mut world) != before {
                break;
            }
            world.run(1);
        }
        // The lease was just renewed. Cut the leader off now.
        world.group[slow] = 1;
        for _ in 0..4000 {
            world.run(1);
            let now = Duration::from_millis(world.now);
            let leased = until(&mut world).is_some_and(|until| now < until);
            assert!(!leased || world.leader() == Some(slow), "seed {seed}: another one leads within the lease");
        }
    });
}

/// This shows that the simulation can fail.
#[test]
fn the_checks_detect_leaders_that_ignore_their_lease() {
    let found = (1..100u64).any(|seed| {
        let mut careless = World::new(seed, 3);
        careless.careless = true;
        let panic = catch_unwind(AssertUnwindSafe(|| run_in(careless))).err();
        panic.and_then(|panic| panic.downcast::<String>().ok()).is_some_and(|text| text.contains("not linearizable"))
    });
    assert!(found);
}

/// This shows that the simulation can fail: if disks lie and the power is cut, an acknowledged command does get lost.
#[test]
fn the_checks_detect_disks_that_do_not_sync() {
    let lost = (1..40u64).any(|seed| {
        catch_unwind(|| {
            let mut world = World::new(seed, 3);
            world.bootstrap();
            world.run(3000);
            for host in &world.hosts {
                host.disk.set_fault(Some(Fault::SyncLies(0)));
            }
            world.run(1000);
            for number in 0..3 {
                world.stop(number, true);
            }
            world.settle();
        })
        .is_err()
    });
    assert!(lost);
}

//! Members are forgotten, and failed members are contacted again, at the times that the settings say (gossip.md §9.8).

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Runs until pool 0 has forgotten `node`, and returns how long that took.
fn until_forgotten(world: &mut World, node: &str, limit: Duration) -> Duration {
    let start = world.now;
    while world.statuses(0).contains_key(node) {
        assert!(world.now.saturating_since(start) < limit, "{node} is still there");
        world.run(SECOND);
    }
    world.now.saturating_since(start)
}

#[test]
fn left_and_failed_members_are_forgotten_after_their_timeouts() {
    let (tombstone, reconnect) = (Duration::from_secs(1800), Duration::from_secs(5400));
    let mut world = joined(4, |_, config| {
        (config.timing.tombstone_timeout, config.timing.reconnect_timeout) = (tombstone, reconnect);
    });
    world.pools[2].leave(world.now).unwrap();
    world.up[3] = false;
    world.run(Duration::from_secs(40));
    world.up[2] = false;
    assert_eq!((world.statuses(0)["node-2"], world.statuses(0)["node-3"]), (MemberStatus::Left, MemberStatus::Failed));
    let since = |world: &World, node: &str| {
        let id = world.pools[0].members.find(node).unwrap();
        world.now.saturating_since(world.pools[0].members.get(id).changed)
    };
    let sweep = world.pools[0].config.timing.reap_interval;
    for (node, limit) in [("node-2", tombstone), ("node-3", reconnect)] {
        let had = since(&world, node);
        let age = until_forgotten(&mut world, node, limit + sweep).as_micros() + had.as_micros();
        let (limit, sweep) = (limit.as_micros(), sweep.as_micros() + SECOND.as_micros());
        assert!((limit..=limit + sweep).contains(&age), "{node} was forgotten after {age} µs, not after {limit}");
    }
    let reaped = |node: &str| world.log.iter().filter(|told| **told == (0, format!("Reaped {node}"))).count();
    assert_eq!((reaped("node-2"), reaped("node-3")), (1, 1));
    assert_eq!(Timing::lan().tombstone_timeout, Duration::from_secs(24 * 3600), "serf's");
    assert_eq!(Timing::lan().reconnect_timeout, Duration::from_secs(72 * 3600), "Consul's");
}

/// A member with longer timeouts still lists the forgotten members in every push/pull.
#[test]
fn forgotten_members_do_not_return_by_push_pulls() {
    let mut world = joined(5, |at, config| {
        if at != 2 {
            let short = Duration::from_secs(600);
            (config.timing.tombstone_timeout, config.timing.reconnect_timeout) = (short, short);
        }
    });
    world.pools[3].leave(world.now).unwrap();
    world.up[4] = false;
    world.run(Duration::from_secs(40));
    world.up[3] = false;
    for node in ["node-3", "node-4"] {
        until_forgotten(&mut world, node, Duration::from_secs(900));
    }
    world.run(Duration::from_secs(30));
    world.log.clear();
    let merged = world.pools[0].stats().merged;
    world.run(Duration::from_secs(1800));
    assert_eq!(world.statuses(2).len(), 5, "it remembers both");
    assert!(world.pools[0].stats().merged > merged + 10, "and was heard");
    assert_eq!((world.statuses(0).len(), world.statuses(1).len()), (3, 3));
    assert!(world.log.is_empty(), "{:?}", world.log);
}

/// In newer versions of Consul, a client can set this time by the tag `rc_tm`. Plain serf pools ignore the tag.
#[test]
fn a_failed_client_is_forgotten_after_the_time_in_its_tag() {
    for consul in [true, false] {
        let mut world = joined(3, |at, config| {
            config.consul_rules = consul;
            config.timing.reconnect_timeout = Duration::from_secs(7200);
            if at == 2 {
                config.tags = Box::leak(Box::new([("role", "node"), ("dc", "dc1"), ("rc_tm", "1h0m0s")]));
            }
        });
        world.up[2] = false;
        let took = until_forgotten(&mut world, "node-2", Duration::from_secs(7400)).as_secs();
        let wished = if consul { 3600 } else { 7200 };
        assert!((wished..=wished + 100).contains(&took), "forgotten after {took} s, not after {wished}");
    }
}

#[test]
fn the_more_members_have_failed_the_more_often_they_are_tried() {
    // If one member has failed and one is alive, each round tries it. With five alive, every fifth round does.
    for (members, tries) in [(2, 80..=80), (6, 8..=26)] {
        let mut world = joined(members, |_, _| {});
        world.up[members - 1] = false;
        world.run(Duration::from_secs(60));
        assert_eq!(world.statuses(0)[&format!("node-{}", members - 1)], MemberStatus::Failed);
        let before = world.pools[0].stats().streams_failed;
        world.run(Duration::from_secs(80 * 30));
        // No other streams fail in this network.
        let tried = world.pools[0].stats().streams_failed - before;
        assert!(tries.contains(&tried), "{tried} tries in 80 rounds with {members} members");
    }
}

#[test]
fn a_member_that_returns_without_joining_is_found_in_the_next_round() {
    let mut world = joined(2, |_, _| {});
    world.up[1] = false;
    world.run(Duration::from_secs(200));
    world.pools[1] = World::start(config(1), 99, world.now);
    world.up[1] = true;
    let start = world.now;
    while !world.all_see(2, MemberStatus::Alive) {
        assert!(world.now.saturating_since(start) <= Duration::from_secs(31), "it is not found");
        world.run(SECOND);
    }
}

/// A member whose link was down may still count the others as alive, while they count it as failed.
#[test]
fn a_member_returns_soon_after_an_outage() {
    let mut world = joined(3, |_, config| config.timing.reconnect_interval = Duration::from_secs(3600));
    world.up[2] = false;
    world.run(Duration::from_secs(40));
    assert_eq!(world.statuses(0)["node-2"], MemberStatus::Failed);
    world.up[2] = true;
    world.pools[2].periodic.push_pull = world.now + Duration::from_secs(60);
    world.run(Duration::from_secs(10));
    assert!(world.all_see(3, MemberStatus::Alive), "{:?}", world.statuses(0));
}

#[test]
fn a_push_pull_that_finds_no_free_stream_is_repeated_soon() {
    let mut world = joined(3, |_, _| {});
    let now = world.now;
    let pool = &mut world.pools[2];
    while pool.dial_exchange(now, address(0), stream_slot::Role::Reconnect, true, None) {}
    pool.periodic.push_pull = now;
    pool.handle_timeout(now);
    assert!(pool.periodic.push_pull > now);
    assert!(pool.periodic.push_pull < now + SECOND);
}

/// If probes are as frequent as gossip rounds, pings and acks carry as much gossip, but mostly to the same members.
#[test]
fn a_query_reaches_all_where_probes_are_as_frequent_as_gossip() {
    for members in [3, 4, 6] {
        let mut world = joined(members, |at, config| {
            encrypted(at, config);
            config.servers_only = true;
            config.tags = Box::leak(Box::new([("role", "consul"), ("dc", "dc1")]));
            config.timing = Timing { gossip_nodes: 3, ..Timing::wan() };
            config.timing.probe_interval = config.timing.gossip_interval;
            config.timing.probe_timeout = Duration::from_millis(250);
        });
        world.run(Duration::from_secs(30));
        let mut missed = Vec::new();
        for round in 0..200 {
            world.log.clear();
            let asker = round % members;
            world.pools[asker].query(world.now, "_serf_ping", b"", Filters::NONE, true, 0).unwrap();
            world.run(Duration::from_secs(9) + Duration::from_millis(37 * round as u64 % 500));
            let mut heard: Vec<&str> = world.log.iter().filter_map(|(_, what)| what.strip_prefix("answer ")).collect();
            heard.sort_unstable();
            heard.dedup();
            if heard.len() < members {
                missed.push((round, heard.len()));
            }
        }
        assert!(missed.is_empty(), "{members} members: {missed:?}");
    }
}

#[test]
fn gossip_wakes_no_pool_without_other_live_members() {
    let mut world = joined(2, |_, _| {});
    world.pools[1].leave(world.now).unwrap();
    world.run(Duration::from_secs(20));
    world.up[1] = false;
    world.pools[0].set_tags(world.now, tags(0)).unwrap();
    world.run(SECOND);
    assert!(world.pools[0].queued() > 0);
    assert!(world.pools[0].next_deadline().why != crate::agent::Reason::Gossip);
}

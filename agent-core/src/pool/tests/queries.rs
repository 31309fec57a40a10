//! Events, queries and keys.

use super::*;

#[test]
fn an_event_reaches_all_members_once() {
    let mut world = joined(8, encrypted);
    world.pools[4].user_event(world.now, "deploy", b"v2", false).unwrap();
    world.run(Duration::from_secs(60));
    let heard: Vec<usize> = world.log.iter().filter(|(_, what)| what == "event deploy v2").map(|(at, _)| *at).collect();
    assert_eq!(heard.len(), 8, "{heard:?}");
    assert!(world.pools[0].user_event(world.now, "x", &[0; 600], false).is_err());
}

#[test]
fn a_new_member_gets_old_events_unless_it_ignores_them() {
    let mut world = World::new(4, encrypted);
    world.pools[1].join(world.now, "node-0", true).unwrap();
    world.run(Duration::from_secs(5));
    for number in 0..24u8 {
        world.pools[0].user_event(world.now, "old", &[b'0' + number], false).unwrap();
        world.run(Duration::from_millis(200));
    }
    world.run(Duration::from_secs(40));
    // The memory of the test has room for the last 16 events only.
    world.pools[2].join(world.now, "node-1", true).unwrap();
    world.pools[3].join(world.now, "node-1", false).unwrap();
    world.run(Duration::from_secs(120));
    let heard = |at: usize| -> Vec<&str> {
        let own = world.log.iter().filter(|(who, what)| *who == at && what.starts_with("event"));
        own.map(|(_, what)| what.as_str()).collect()
    };
    let numbers =
        |from: u8| -> Vec<String> { (from..24).map(|n| format!("event old {}", (b'0' + n) as char)).collect() };
    assert_eq!(heard(0), numbers(0));
    assert_eq!(heard(1).len(), 24);
    assert_eq!(heard(2), [""; 0], "it asked for no old ones, now or later");
    assert_eq!(heard(3), numbers(8));
    assert_eq!(world.pools[0].stats().events_dropped, 8);
}

#[test]
fn a_restart_with_persisted_clocks_delivers_only_missed_events() {
    let mut world = joined(3, |_, _| {});
    for number in [b"1", b"2"] {
        world.pools[0].user_event(world.now, "old", number, false).unwrap();
        world.run(Duration::from_secs(3));
    }
    let (member, event, query) = world.pools[2].clocks();
    world.up[2] = false;
    world.run(Duration::from_secs(30));
    world.pools[0].user_event(world.now, "missed", b"3", false).unwrap();
    world.log.clear();
    let mut config = config(2);
    config.clocks = Clocks { member: member - 1, event: event - 1, query: query - 1 };
    world.pools[2] = World::start(config, 99, world.now);
    world.up[2] = true;
    assert_eq!(world.pools[2].clocks().1, event);
    world.pools[2].join(world.now, "node-1", false).unwrap();
    world.run(Duration::from_secs(10));
    let heard: Vec<&str> = world
        .log
        .iter()
        .filter(|(at, what)| *at == 2 && what.starts_with("event"))
        .map(|(_, what)| &what[..])
        .collect();
    assert_eq!(heard, ["event missed 3"]);
}

#[test]
fn impossible_clocks_of_a_damaged_file_block_no_events() {
    let mut world = joined(2, |_, _| {});
    let mut config = config(2);
    config.clocks = Clocks { member: u64::MAX, event: u64::MAX, query: u64::MAX };
    world.pools.push(World::start(config, 99, world.now));
    world.up.push(true);
    world.pools[2].join(world.now, "node-1", false).unwrap();
    world.run(Duration::from_secs(10));
    world.pools[0].user_event(world.now, "new", b"1", false).unwrap();
    world.run(Duration::from_secs(5));
    assert!(world.log.iter().any(|(at, what)| *at == 2 && what == "event new 1"), "{:?}", world.log);
}

#[test]
fn a_seed_with_an_impossible_clock_blocks_no_events() {
    let mut world = World::new(3, |_, _| {});
    world.pools[1].event_clock = crate::serf::clock::Clock::showing(u64::MAX);
    world.pools[0].join(world.now, "node-1", true).unwrap();
    world.run(Duration::from_secs(5));
    world.pools[2].join(world.now, "node-0", true).unwrap();
    world.run(Duration::from_secs(5));
    world.pools[2].user_event(world.now, "new", b"1", false).unwrap();
    world.run(Duration::from_secs(5));
    assert!(world.log.iter().any(|(at, what)| *at == 0 && what == "event new 1"), "{:?}", world.log);
}

#[test]
fn each_member_answers_a_query_once() {
    let mut world = joined(6, encrypted);
    world.log.clear();
    world.pools[2].query(world.now, "_serf_ping", &[], Filters::NONE, true, 0).unwrap();
    world.run(Duration::from_secs(10));
    let mut log: Vec<String> = world.log.iter().map(|(at, what)| format!("{at} {what}")).collect();
    // We answer at once, the others when they receive the query. The query ends when no more answers can come.
    assert_eq!((log[0].as_str(), log[6].as_str()), ("2 answer node-2 ack", "2 finished Ok"), "{log:?}");
    log.sort();
    log.dedup();
    assert_eq!(log.len(), 7);
    assert!(world.pools[2].query(world.now, "q", &[0; 1100], Filters::NONE, false, 0).is_err());
    world.log.clear();
    for _ in 0..10 {
        world.pools[2].query(world.now, "q", &[], Filters::NONE, false, 0).unwrap();
    }
    // Agents do not answer queries with unknown names.
    world.run(Duration::from_secs(10));
    let ends = |how: &str| world.log.iter().filter(|(at, what)| *at == 2 && what == how).count();
    assert_eq!((ends("finished Failed(\"later queries took its place\")"), ends("finished Ok")), (2, 8));
    assert_eq!(world.log.len(), 10, "{:?}", world.log);
}

#[test]
fn applications_answer_queries_that_the_agent_cannot() {
    let mut world = joined(6, encrypted);
    world.log.clear();
    // Each answer is also relayed by two other members. So answers arrive more than once, but they are all the same.
    world.pools[2].query(world.now, "heat", b"room 7", Filters::NONE, false, 2).unwrap();
    world.run(Duration::from_millis(2000));
    let mut asked = std::mem::take(&mut world.asked);
    asked.sort_by_key(|(at, ..)| *at);
    let told: Vec<(usize, &str)> = asked.iter().map(|(at, _, text)| (*at, text.as_str())).collect();
    assert_eq!(told, (0..6).map(|at| (at, "heat room 7")).collect::<Vec<_>>());
    for &(at, query, _) in &asked[..4] {
        assert!(world.pools[at].answer(world.now, &query, &[0; 1024]).is_err());
        world.pools[at].answer(world.now, &query, format!("{}", 20 + at).as_bytes()).unwrap();
    }
    world.run(Duration::from_secs(10));
    let mut log: Vec<String> = world.log.iter().map(|(at, what)| format!("{at} {what}")).collect();
    assert_eq!(log.pop().unwrap(), "2 finished Ok");
    assert!(log.len() > 8, "relayed answers are missing: {log:?}");
    log.sort();
    log.dedup();
    assert_eq!(log, [0, 1, 2, 3].map(|at| format!("2 answer node-{at} {}", 20 + at)));
    let (at, query, _) = asked[5];
    assert_eq!(
        world.pools[at].answer(world.now, &query, b"25"),
        Err(CommandError::Invalid("response is past the deadline"))
    );
}

#[test]
fn answers_are_also_relayed_by_other_members() {
    let mut world = joined(8, encrypted);
    let heard = |world: &World, from: &str| {
        world.log.iter().filter(|(at, what)| *at == 2 && what.starts_with("answer") && what.contains(from)).count()
    };
    world.pools[2].query(world.now, "_serf_ping", &[], Filters::NONE, true, 3).unwrap();
    world.run(Duration::from_secs(5));
    // Each answer arrives directly, and through three of the seven other members. Only our own answer comes just once.
    for at in [0, 1, 3, 4, 5, 6, 7] {
        let name = format!("node-{at}");
        let times = heard(&world, &name);
        assert!((3..=4).contains(&times), "{name} was heard {times} times");
    }
    assert!(world.pools[2].query(world.now, "q", &[], Filters::NONE, false, 6).is_err());
}

#[test]
fn only_members_that_match_the_filters_answer() {
    let mut world = joined(5, |at, config| {
        let site: &'static str = ["north-1", "north-2", "south-1", "south-2", "north-3"][at];
        config.tags = Box::leak(Box::new([("role", "node"), ("dc", "dc1"), ("site", site)]));
    });
    let mut asked = |nodes: &[&str], tags: &[(&str, &str)]| {
        world.log.clear();
        let mut room = [0; 900];
        let filters = Filters::new(nodes, tags, &mut room).unwrap();
        world.pools[2].query(world.now, "q", b"", filters, true, 0).unwrap();
        world.run(Duration::from_secs(10));
        let acks = world.log.iter().filter_map(|(_, what)| what.strip_prefix("answer node-")?.strip_suffix(" ack"));
        let mut acks: Vec<usize> = acks.map(|node| node.parse().unwrap()).collect();
        acks.sort_unstable();
        acks
    };
    assert_eq!(asked(&[], &[]), [0, 1, 2, 3, 4]);
    assert_eq!(asked(&["node-3", "node-0", "nobody"], &[]), [0, 3]);
    assert_eq!(asked(&[], &[("site", "^north")]), [0, 1, 4]);
    assert_eq!(asked(&["node-0", "node-2"], &[("site", "^north"), ("role", "node")]), [0]);
    // Eight tag filters are evaluated. If there are more, the query is not answered.
    let many = [("site", "north"); 9];
    assert_eq!(asked(&[], &many[..8]), [0, 1, 4]);
    assert_eq!(asked(&[], &many), [0usize; 0]);
    assert!(world.pools.iter().all(|pool| pool.stats().filters_unknown == 1));
    assert_eq!(Filters::new(&["node-3"], &[], &mut [0; 8]), None);
}

fn key_query(world: &mut World, name: &str, key: &[u8]) {
    let mut payload = [0; 64];
    let mut w = Writer::new(&mut payload);
    crate::wire::serf::emit_key_request(&mut w, key);
    let len = w.len();
    world.pools[1].query(world.now, name, &payload[..len], Filters::NONE, false, 0).unwrap();
    world.run(Duration::from_secs(1));
}

#[test]
fn a_key_request_is_answered_after_the_keys_were_persisted() {
    let mut world = joined(2, encrypted);
    world.log.clear();
    let (old, new) = (Key::new(&[7; 32]).unwrap(), Key::new(&[9; 16]).unwrap());
    world.pools[0].hold_keys();
    let said = |world: &World| world.log.iter().filter(|(_, what)| what.starts_with("answer node-0")).count();
    assert_eq!(world.pools[0].keys_wanted(), None);

    key_query(&mut world, "_serf_install-key", new.as_bytes());
    assert_eq!(world.pools[0].keys_wanted().unwrap(), [old, new]);
    assert_eq!((world.pools[0].keys(), world.pools[1].keys(), said(&world)), (&[old][..], &[old, new][..], 0));
    // Another change is refused meanwhile.
    key_query(&mut world, "_serf_remove-key", new.as_bytes());
    assert_eq!((world.pools[0].keys_wanted().unwrap().as_slice(), said(&world)), (&[old, new][..], 1));
    assert!(world.log.iter().any(|(_, what)| what.contains("under way here")), "{:?}", world.log);
    world.pools[0].keys_kept(Ok(()));
    world.run(Duration::from_secs(1));
    assert_eq!((world.pools[0].keys(), world.pools[0].keys_wanted(), said(&world)), (&[old, new][..], None, 2));

    // The keys could not be written to disk. So the keyring stays the same, and the sender of the request is told why.
    key_query(&mut world, "_serf_install-key", &[8; 32]);
    world.pools[0].keys_kept(Err("no room on the disk"));
    world.run(Duration::from_secs(1));
    assert_eq!((world.pools[0].keys(), said(&world)), (&[old, new][..], 3));
    assert!(world.log.iter().any(|(_, what)| what.contains("no room on the disk")), "{:?}", world.log);
    // The application is not asked about a change that is not possible, or about a list of the keys.
    key_query(&mut world, "_serf_use-key", &[1; 32]);
    key_query(&mut world, "_serf_list-keys", &[]);
    assert_eq!((world.pools[0].keys_wanted(), said(&world)), (None, 5));
    world.pools[0].keys_kept(Ok(()));
    assert_eq!(world.pools[0].keys(), [old, new], "nothing waited");
}

#[cfg(feature = "watch")]
#[test]
fn frozen_keys_do_not_change() {
    let mut world = joined(2, encrypted);
    world.pools[0].freeze_keys();
    key_query(&mut world, "_serf_install-key", &[9; 16]);
    assert_eq!([0, 1].map(|pool| world.pools[pool].keys().len()), [1, 2]);
    assert!(world.log.iter().any(|(_, what)| what.contains("trying new settings")), "{:?}", world.log);
}

#[test]
fn keys_are_rotated_on_all_members() {
    let mut world = joined(4, encrypted);
    world.log.clear();
    let (old, new) = ([7; 32], [9; 16]);
    for (name, key) in [("_serf_install-key", &new[..]), ("_serf_use-key", &new), ("_serf_remove-key", &old)] {
        let mut payload = [0; 64];
        let mut w = Writer::new(&mut payload);
        crate::wire::serf::emit_key_request(&mut w, key);
        let len = w.len();
        world.pools[1].query(world.now, name, &payload[..len], Filters::NONE, false, 0).unwrap();
        world.run(Duration::from_secs(5));
    }
    assert!(world.pools.iter().all(|pool| pool.keys() == [Key::new(&new).unwrap()]));
    assert_eq!(world.log.iter().filter(|(_, what)| what == "keys").count(), 3 * 4);
    assert_eq!(world.log.iter().filter(|(at, what)| *at == 1 && what.starts_with("answer")).count(), 3 * 4);
    world.run(Duration::from_secs(60));
    assert!(world.all_see(4, MemberStatus::Alive));
}

/// Pings and acks carry gossip, but only to the member that is being probed. This must not use up the transmissions
/// that are meant for the others.
#[test]
fn a_query_reaches_all_however_often_members_probe() {
    let mut world = joined(3, |_, config| {
        config.timing = Timing { probe_interval: Duration::from_millis(100), ..Timing::wan() };
    });
    world.log.clear();
    let mut missed = 0;
    for round in 0..300 {
        // Send another event first, so that the next gossip round does not follow at once.
        world.pools[round % 3].user_event(world.now, "before", &[round as u8], false).unwrap();
        world.run(Duration::from_millis(round as u64 % 29 * 17));
        world.pools[round % 3].query(world.now, "_serf_ping", &[], Filters::NONE, true, 0).unwrap();
        world.run(Duration::from_millis(9_000 + round as u64 * 7));
        let answers = world.log.iter().filter(|(_, what)| what.starts_with("answer")).count();
        missed += 3 - answers;
        world.log.clear();
    }
    assert_eq!(missed, 0);
}

/// Events are coalesced in a plain serf pool, as serf's agent does it. Consul's agents coalesce nothing.
#[test]
fn of_coalesced_events_the_latest_is_delivered_after_a_quiet_second() {
    for serf in [true, false] {
        let mut world = joined(4, |_, config| config.consul_rules = !serf);
        world.log.clear();
        let heard = |world: &mut World| -> Vec<String> {
            let log = std::mem::take(&mut world.log);
            log.into_iter().filter(|(at, what)| *at == 3 && what.starts_with("event")).map(|(_, what)| what).collect()
        };
        for version in [b"1", b"2", b"3"] {
            world.pools[0].user_event(world.now, "deploy", version, true).unwrap();
            world.run(Duration::from_millis(300));
        }
        world.pools[0].user_event(world.now, "deploy", b"at once", false).unwrap();
        world.run(Duration::from_millis(300));
        let all = ["event deploy 1", "event deploy 2", "event deploy 3", "event deploy at once"];
        assert_eq!(heard(&mut world), if serf { &all[3..] } else { &all[..] });
        world.run(Duration::from_secs(1));
        assert_eq!(heard(&mut world), if serf { &all[2..3] } else { &[] });
        // If there is never a second without an event, the latest one is delivered every three seconds.
        for round in 0..20 {
            world.pools[1].user_event(world.now, "beat", &[b'a' + round], true).unwrap();
            world.run(Duration::from_millis(400));
        }
        world.run(Duration::from_secs(2));
        assert_eq!(heard(&mut world).len(), if serf { 3 } else { 20 });
    }
}

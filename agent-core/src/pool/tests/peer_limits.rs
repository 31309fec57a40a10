//! Tests of the limits on what a peer can claim or repeat, one per limit. Each limit has a counter that the application
//! can read.

use super::*;
use crate::wire::{
    coordinate::DIMENSIONS,
    envelope,
    gossip::{Ack, Alive, Claim, Message},
    serf::{FLAG_ACK, Intent, Query, UserEvent},
};

/// Gives a message to pool `at`, and handles everything that follows without letting time pass.
fn give(world: &mut World, at: usize, emit: &dyn Fn(&mut Writer<'_>)) {
    let mut bytes = vec![0; 4096];
    let mut w = Writer::new(&mut bytes);
    emit(&mut w);
    let len = w.finish().unwrap();
    world.pools[at].handle_datagram(world.now, address(9), &mut bytes[..len]);
    world.settle();
}

fn ghost(world: &mut World, name: &str, server: bool) {
    let mut meta = [0; MAX_META];
    let role = if server { "consul" } else { "node" };
    let meta = encode_tags(&[("role", role), ("dc", "dc1"), ("id", name)], &mut meta).unwrap();
    let alive = Alive { node: name, address: address(200), meta, incarnation: 1, vsn: Some([1, 5, 2, 2, 5, 4]) };
    give(world, 0, &|w| alive.emit(w));
}

#[test]
fn made_up_members_with_other_versions_block_no_join() {
    let mut world = World::new(2, |at, config| config.delegate_version = if at == 0 { 4 } else { 5 });
    let meta = &mut [0; MAX_META];
    let meta = encode_tags(&[("role", "node"), ("dc", "dc1"), ("id", "x")], meta).unwrap();
    // No pool supports the version of the first member. Only pool 0 supports that of the second one.
    for (node, delegate) in [("nobody", 9), ("few", 4)] {
        let vsn = Some([1, 5, 2, delegate, delegate, delegate]);
        give(&mut world, 0, &|w| Alive { node, address: address(200), meta, incarnation: 1, vsn }.emit(w));
    }
    assert_eq!(world.statuses(0).len(), 2, "{:?}", world.statuses(0));
    world.pools[1].join(world.now, "node-0", true).unwrap();
    world.run(Duration::from_secs(5));
    assert!(world.statuses(0).iter().any(|(name, _)| name == "node-1"), "{:?}", world.statuses(0));
    assert!(world.statuses(1).iter().any(|(name, _)| name == "node-0"), "{:?}", world.statuses(1));
}

#[test]
fn new_members_are_accepted_at_a_limited_rate_with_a_reserve_for_servers() {
    let mut world = World::new(1, |_, _| {});
    let mut number = 0;
    // Each member leaves at once, so that the table has room for the next one.
    let mut crowd = |world: &mut World, count: u32| {
        let before = world.pools[0].stats().newcomers_refused;
        for _ in 0..count {
            number += 1;
            let name = format!("ghost-{number}");
            ghost(world, &name, false);
            give(world, 0, &|w| Claim { node: &name, incarnation: 1, from: &name }.emit(w, gossip::DEAD));
        }
        count - (world.pools[0].stats().newcomers_refused - before)
    };
    // With 32 slots, the burst is 32 + 4 + 16. An eighth of it is reserved for servers.
    assert_eq!(crowd(&mut world, 300), 46);
    ghost(&mut world, "a-server", true);
    assert_eq!(world.statuses(0)["a-server"], MemberStatus::Alive);
    world.run(Duration::from_secs(1));
    assert!(crowd(&mut world, 300) <= 16, "16 a second");
    world.run(Duration::from_secs(60));
    assert_eq!(crowd(&mut world, 300), 46);
}

#[test]
fn a_whole_table_is_filled_at_once_when_a_cluster_starts() {
    let mut world = World::new(1, |_, _| {});
    (0..31).for_each(|number| ghost(&mut world, &format!("ghost-{number}"), false));
    assert_eq!((world.statuses(0).len(), world.pools[0].stats().newcomers_refused), (32, 0));
}

/// Sends pool 0 an ack with this payload to one of its pings, as if from node 1.
fn ack_with(world: &mut World, payload: &[u8]) {
    world.up[1] = false;
    for _ in 0..100 {
        world.strays.clear();
        world.run(Duration::from_millis(20));
        let asked = world.strays.iter().filter(|(to, _)| *to == address(1)).find_map(|(_, data)| {
            let mut seq = None;
            let mut scratch = vec![0; DATAGRAM_MIN];
            envelope::walk(data, &mut scratch, &mut |message| {
                if let Ok(Message::Ping(ping)) = gossip::parse(message) {
                    seq = Some(ping.seq);
                }
            })
            .unwrap();
            seq
        });
        if let Some(seq) = asked {
            return give(world, 0, &|w| Ack { seq, payload }.emit(w));
        }
    }
    panic!("no ping");
}

#[test]
fn invalid_coordinates_are_neither_stored_nor_used() {
    let mut world = joined(2, |_, _| {});
    world.run(Duration::from_secs(20));
    world.pools[0].keep_places(Box::leak(vec![None; 8].into_boxed_slice()));
    let own = *world.pools[0].coordinate();
    // These numbers are exact in 32 bits, the format that acks have.
    let good = Coordinate { height: 0.25, ..Coordinate::ORIGIN };
    let bad = [
        Coordinate { error: f64::NAN, ..good },
        Coordinate { error: -0.1, ..good },
        Coordinate { height: -1e-6, ..good },
        Coordinate { height: f64::INFINITY, ..good },
        Coordinate { adjustment: f64::NEG_INFINITY, ..good },
        Coordinate { vec: [f64::NAN; DIMENSIONS], ..good },
    ];
    for (counted, coordinate) in (1..).zip(bad) {
        let mut payload = [0; 256];
        let mut w = Writer::new(&mut payload);
        coordinate.emit(&mut w);
        let len = w.finish().unwrap();
        ack_with(&mut world, &payload[..len]);
        assert_eq!(world.pools[0].stats().coordinates_refused, counted, "{coordinate:?}");
        assert_eq!((world.pools[0].place("node-1"), *world.pools[0].coordinate()), (None, own));
        world.up[1] = true;
        world.pools[0].places.fill(None);
    }
    let mut payload = [0; 256];
    let mut w = Writer::new(&mut payload);
    good.emit(&mut w);
    let len = w.finish().unwrap();
    ack_with(&mut world, &payload[..len]);
    assert_eq!(world.pools[0].place("node-1"), Some(&good), "a good one is");
}

#[test]
fn messages_with_impossible_times_are_dropped_and_not_passed_on() {
    let mut world = joined(3, |_, _| {});
    world.run(Duration::from_secs(20));
    world.log.clear();
    let clocks = world.pools[0].clocks();
    for ltime in [1 << 33, (1 << 48) - 1, (1 << 62) - 1, u64::MAX] {
        let user = envelope::USER;
        give(&mut world, 0, &|w| {
            w.byte(user);
            Intent { ltime, node: "node-1", prune: true }.emit_leave(w);
        });
        give(&mut world, 0, &|w| {
            w.byte(user);
            Intent { ltime, node: "node-9", prune: false }.emit_join(w);
        });
        give(&mut world, 0, &|w| {
            w.byte(user);
            UserEvent { coalesce: false, ltime, name: "x", payload: b"" }.emit(w);
        });
        give(&mut world, 0, &|w| {
            w.byte(user);
            Query {
                address: address(1),
                filters: Filters::NONE,
                flags: FLAG_ACK,
                id: 1,
                ltime,
                name: "_serf_ping",
                payload: b"",
                relay_factor: 0,
                source_node: "node-1",
                timeout_ns: 1,
            }
            .emit(w);
        });
    }
    assert_eq!((world.pools[0].stats().times_refused, world.pools[0].queued()), (16, 0));
    world.run(Duration::from_secs(5));
    assert_eq!((world.pools[0].clocks(), world.log.len()), (clocks, 0), "{:?}", world.log);
    assert!(world.all_see(3, MemberStatus::Alive));
    // If a member can refute a leave intent, it does.
    give(&mut world, 0, &|w| {
        w.byte(envelope::USER);
        Intent { ltime: 1 << 31, node: "node-1", prune: false }.emit_leave(w);
    });
    world.run(Duration::from_secs(5));
    assert!(world.all_see(3, MemberStatus::Alive), "{:?}", world.statuses(0));
}

/// All messages that node 2 received before a restart arrive again after it. The node has persisted its clocks.
#[test]
fn messages_replayed_after_a_restart_are_ignored() {
    for change in [|_: usize, _: &mut PoolConfig<'static>| {}, encrypted] {
        let mut world = World::new(4, change);
        world.heard = Some(vec![]);
        for at in 1..4 {
            world.pools[at].join(world.now, "node-0", true).unwrap();
            world.run(Duration::from_secs(2));
        }
        for number in 0..5u8 {
            world.pools[0].user_event(world.now, "old", &[number], false).unwrap();
            world.pools[1].query(world.now, "_serf_ping", b"", Filters::NONE, true, 2).unwrap();
            world.run(Duration::from_secs(1));
        }
        // One node fails and returns, so that there are old accusations, too.
        world.up[3] = false;
        world.run(Duration::from_secs(40));
        world.up[3] = true;
        world.pools[3].join(world.now, "node-0", true).unwrap();
        world.run(Duration::from_secs(10));
        assert!(world.all_see(4, MemberStatus::Alive));

        let (member, event, query) = world.pools[2].clocks();
        let mut settings = config(2);
        change(2, &mut settings);
        settings.clocks = Clocks { member: member - 1, event: event - 1, query: query - 1 };
        world.pools[2] = World::start(settings, 99, world.now);
        world.pools[2].join(world.now, "node-0", false).unwrap();
        world.run(Duration::from_secs(10));
        world.log.clear();
        let heard = world.heard.take().unwrap();
        assert!(heard.len() > 100);
        for (from, data) in heard {
            world.pools[2].handle_datagram(world.now, from, &mut data.clone());
            world.run(Duration::from_millis(1));
        }
        world.run(Duration::from_secs(30));
        assert!(world.all_see(4, MemberStatus::Alive), "{:?}", world.statuses(2));
        assert!(world.log.is_empty(), "{:?}", world.log);
    }
}

#[test]
fn names_and_tags_longer_than_they_may_be_are_malformed() {
    let mut world = joined(2, |_, _| {});
    let (long, tags) = ("x".repeat(gossip::MAX_NAME + 1), vec![0xff; MAX_META + 1]);
    let vsn = Some([1, 5, 2, 2, 5, 4]);
    let before = world.pools[0].stats().malformed;
    give(&mut world, 0, &|w| Alive { node: &long, address: address(9), meta: b"", incarnation: 1, vsn }.emit(w));
    give(&mut world, 0, &|w| Alive { node: "tags", address: address(9), meta: &tags, incarnation: 1, vsn }.emit(w));
    give(&mut world, 0, &|w| Alive { node: "", address: address(9), meta: b"", incarnation: 1, vsn }.emit(w));
    give(&mut world, 0, &|w| Claim { node: &long, incarnation: 1, from: "x" }.emit(w, gossip::SUSPECT));
    assert_eq!(world.pools[0].stats().malformed - before, 4);
    assert_eq!(world.statuses(0).len(), 2);
}

/// A stream can claim more members than anybody could send. We do not wait for them, and do not reserve memory for
/// them.
#[test]
fn counts_that_a_stream_claims_reserve_no_memory() {
    let mut world = World::new(1, |_, _| {});
    let mut bytes = [0; 256];
    let mut w = Writer::new(&mut bytes);
    crate::wire::push_pull::Header { join: true, nodes: u32::MAX, user_state_len: u32::MAX }.emit(&mut w);
    let len = w.finish().unwrap();
    let (now, pool) = (world.now, &mut world.pools[0]);
    for _ in 0..20 {
        let id = pool.handle_accept(now, address(9)).unwrap();
        pool.handle_stream(now, id, StreamInput::Data(&bytes[..len]));
        pool.handle_stream(now, id, StreamInput::Eof);
        let mut buf = [0; MAX_DATAGRAM];
        while !matches!(pool.poll_output(&mut buf), Output::Wait { .. }) {}
    }
    assert_eq!((pool.stats().streams_failed, pool.stats().merged, pool.size()), (20, 0, 1));
}

/// Messages without encryption or with a wrong key are always dropped and counted. They are logged once a minute, for
/// all senders together.
#[cfg(feature = "events")]
#[test]
fn messages_without_our_keys_are_all_counted_and_logged_once_a_minute() {
    use crate::wire::crypt::{self, Key};

    let mut world = World::new(1, encrypted);
    let mut logged = std::collections::BTreeSet::new();
    for minute in 1..=3 {
        for from in 0..40 {
            let mut sealed = [0; 128];
            let key = Key::new(&[from; 16]).unwrap();
            let len = crypt::seal(&key, [from; crypt::NONCE], b"", &mut sealed, 60).unwrap();
            world.pools[0].handle_datagram(world.now, address(usize::from(from)), &mut sealed[..len]);
            world.pools[0].handle_datagram(world.now, address(usize::from(from)), &mut [0, 0x80]);
            world.run(Duration::from_secs(1));
            logged.extend(world.pools[0].last_reports.foreign_key);
        }
        assert_eq!((world.pools[0].stats().undecryptable, logged.len()), (80 * minute, minute as usize));
        world.run(Duration::from_secs(25));
    }
}

#[test]
fn a_flood_of_events_is_delivered_but_hardly_passed_on() {
    let mut world = joined(3, |_, _| {});
    world.run(Duration::from_secs(60));
    world.log.clear();
    // The burst is what is allowed in eight seconds, plus twice the 32 members of the table. An eighth of it is
    // reserved for intents.
    let (flood, burst) = (3000, 8 * 64 + 2 * 32);
    let passed = burst - burst / 8;
    for ltime in 0..flood {
        let event = UserEvent { coalesce: false, ltime: 100 + ltime, name: "flood", payload: b"" };
        give(&mut world, 0, &|w| {
            w.byte(envelope::USER);
            event.emit(w);
        });
    }
    assert_eq!(world.log.iter().filter(|(at, what)| *at == 0 && what == "event flood ").count(), flood as usize);
    assert_eq!(u64::from(world.pools[0].stats().not_passed_on), flood - passed);
    // An intent to leave is still passed on.
    let ltime = world.pools[0].clocks().0 + 1;
    give(&mut world, 0, &|w| {
        w.byte(envelope::USER);
        Intent { ltime, node: "node-1", prune: false }.emit_leave(w);
    });
    assert_eq!(u64::from(world.pools[0].stats().not_passed_on), flood - passed);
    assert_eq!(world.statuses(0)["node-1"], MemberStatus::Leaving);
    world.run(Duration::from_secs(5));
    assert!(world.all_see(3, MemberStatus::Alive), "and says itself that it is here: {:?}", world.statuses(2));
}

/// Some peers connect and send nothing, or start something that only a member can finish. They must not keep members
/// out.
#[test]
fn idle_connections_do_not_keep_members_out() {
    for (keyed, words) in [(false, &[][..]), (true, &[]), (true, &[envelope::ENCRYPT, 0, 1, 0, 0])] {
        let mut world = World::new(2, |at, config| {
            if keyed {
                encrypted(at, config);
            }
        });
        let mut refused = 0;
        for _ in 0..40 {
            let (now, pool) = (world.now, &mut world.pools[0]);
            match pool.handle_accept(now, address(9)) {
                Some(id) => drop(pool.handle_stream(now, id, StreamInput::Data(words))),
                None => refused += 1,
            }
            world.run(Duration::from_millis(20));
        }
        assert!(refused > 0 || world.pools[0].stats().streams_failed > 0, "there was room for all");
        world.run(Duration::from_millis(500));
        world.pools[1].join(world.now, "node-0", true).unwrap();
        world.run(Duration::from_secs(3));
        assert!(world.all_see(2, MemberStatus::Alive), "{keyed} {words:?}");
    }
}

/// Only one push/pull is read at a time. If its sender stops in the middle, the others do not have to wait for long.
#[test]
fn a_stalled_push_pull_makes_room_for_the_next() {
    let mut world = World::new(2, |_, _| {});
    let mut bytes = [0; 64];
    let mut w = Writer::new(&mut bytes);
    crate::wire::push_pull::Header { join: true, nodes: 5, user_state_len: 0 }.emit(&mut w);
    let len = w.finish().unwrap();
    let (now, pool) = (world.now, &mut world.pools[0]);
    let id = pool.handle_accept(now, address(9)).unwrap();
    pool.handle_stream(now, id, StreamInput::Data(&bytes[..len]));
    world.pools[1].join(world.now, "node-0", true).unwrap();
    world.run(Duration::from_secs(2));
    assert!(!world.all_see(2, MemberStatus::Alive), "nobody waited");
    world.run(Duration::from_secs(2));
    assert!(world.all_see(2, MemberStatus::Alive));
}

//! Messages that contain the address of a third party, which is no member. They must not make the pool flood that
//! address.

use super::*;
use crate::wire::{
    crypt,
    gossip::{IndirectPing, Ping},
    serf::{FLAG_ACK, Filters, Query, QueryResponse, Relay, emit_key_request},
};

/// The address of a third party that has sent nothing.
const INNOCENT: &str = "192.0.2.9:53";

fn innocent() -> SocketAddr {
    INNOCENT.parse().unwrap()
}

/// Five members. There is queued gossip that answers could carry.
fn busy(change: impl Fn(usize, &mut PoolConfig<'static>)) -> World {
    let mut world = joined(5, change);
    world.pools[0].user_event(world.now, "deploy", &[b'x'; 400], false).unwrap();
    world
}

/// Gives pool 0 a message from `from`, encrypted if the pool is. Returns the lengths of the datagrams that the third
/// party gets within `span`, and the length of the message.
fn throw(world: &mut World, from: SocketAddr, span: Duration, emit: &dyn Fn(&mut Writer<'_>)) -> (Vec<usize>, usize) {
    let mut bytes = vec![0; 2048];
    let mut w = Writer::new(&mut bytes[1 + crypt::NONCE..]);
    emit(&mut w);
    let len = w.finish().unwrap();
    let data = match world.pools[0].keyring.primary() {
        Some(key) => {
            // The nonce may be the same each time, because this is only a test.
            let sealed = crypt::seal(key, [3; crypt::NONCE], b"", &mut bytes, len).unwrap();
            &mut bytes[..sealed]
        }
        None => &mut bytes[1 + crypt::NONCE..1 + crypt::NONCE + len],
    };
    let thrown = data.len();
    world.strays.clear();
    world.pools[0].handle_datagram(world.now, from, data);
    world.run(span);
    (world.strays.iter().filter(|(to, _)| *to == innocent()).map(|(_, data)| data.len()).collect(), thrown)
}

#[test]
fn a_member_can_refute_every_claim_about_it() {
    let mut world = joined(5, |_, _| {});
    let from = address(2);
    let own = world.pools[1].local().tags().map(|(key, value)| (key.to_owned(), value.to_owned())).collect::<Vec<_>>();
    for incarnation in [1 << 31, u32::MAX, u32::MAX, 9, 1 << 31] {
        let claim = gossip::Claim { node: "node-1", incarnation, from: "node-2" };
        let mut meta = [0; MAX_META];
        let tags = [("role", "node"), ("dc", "dc1"), ("id", "a lie")];
        let meta = encode_tags(&tags, &mut meta).unwrap();
        let (address, vsn) = (address(1), Some([1, 5, 2, 2, 5, 4]));
        throw(&mut world, from, LATER, &|w| claim.emit(w, gossip::DEAD));
        throw(&mut world, from, LATER, &|w| claim.emit(w, gossip::SUSPECT));
        throw(&mut world, from, LATER, &|w| gossip::Alive { node: "node-1", address, meta, incarnation, vsn }.emit(w));
        for pool in &world.pools {
            let member = pool.member("node-1").unwrap();
            assert_eq!(member.status, MemberStatus::Alive, "incarnation {incarnation}");
            assert!(member.tags().eq(own.iter().map(|(key, value)| (&**key, &**value))), "incarnation {incarnation}");
        }
    }
}

const SOON: Duration = Duration::from_millis(100);
const LATER: Duration = Duration::from_secs(2);

#[test]
fn an_unknown_address_gets_a_bare_ack_and_a_member_also_gossip() {
    for change in [|_: usize, _: &mut PoolConfig<'static>| {}, encrypted] {
        let mut world = busy(change);
        let source = Some(innocent());
        let pings = [(source, "ghost"), (source, "node-1"), (source, ""), (None, "")];
        for (source, source_node) in pings {
            let ping = |w: &mut Writer<'_>| Ping { node: "node-0", seq: 7, source, source_node }.emit(w);
            let (got, thrown) = throw(&mut world, innocent(), SOON, &ping);
            assert_eq!(got.len(), 1, "one ack");
            assert!(got[0] < thrown && got[0] <= 14 + world.pools[0].body_start() + 16, "{got:?} for {thrown}");
        }
        // Even the answer to the shortest possible ping is not longer than the ping.
        let (got, thrown) = throw(&mut world, innocent(), SOON, &|w| {
            w.byte(gossip::PING);
            w.map(1);
            w.text("SeqNo");
            w.uint(7);
        });
        assert!(got.iter().sum::<usize>() <= thrown, "{got:?} for {thrown}");

        // The address really belongs to node 1. So the answer contains our coordinate and the event.
        let mut buf = [0; MAX_DATAGRAM];
        let mut bytes = [0; 256];
        let mut w = Writer::new(&mut bytes[13..]);
        Ping { node: "node-0", seq: 8, source: Some(address(1)), source_node: "node-1" }.emit(&mut w);
        let len = w.finish().unwrap();
        world.pools[0].user_event(world.now, "deploy", &[b'y'; 400], false).unwrap();
        let data = match world.pools[0].keyring.primary() {
            Some(key) => {
                let sealed = crypt::seal(key, [4; 12], b"", &mut bytes, len).unwrap();
                &mut bytes[..sealed]
            }
            None => &mut bytes[13..13 + len],
        };
        world.pools[0].handle_datagram(world.now, address(1), data);
        let full = loop {
            match world.pools[0].poll_output(&mut buf) {
                Output::Transmit { to, len, .. } if to == address(1) => break len,
                Output::Wait { .. } => panic!("no answer"),
                _ => {}
            }
        };
        assert!(full > 200, "{full} bytes for a member");
    }
}

#[test]
fn pings_for_others_are_never_longer_than_the_request() {
    for change in [|_: usize, _: &mut PoolConfig<'static>| {}, encrypted] {
        for (source, source_node) in [(Some(innocent()), "ghost"), (None, "")] {
            let mut world = busy(change);
            // The third party is the target, the requester, or both. It never answers, so there is also a nack.
            for (node, target) in [("nobody", innocent()), ("node-1", address(1)), ("node-1", innocent())] {
                let ask = |w: &mut Writer<'_>| {
                    IndirectPing { node, target, seq: 9, nack: true, source, source_node }.emit(w);
                };
                let (got, thrown) = throw(&mut world, innocent(), LATER, &ask);
                let sum: usize = got.iter().sum();
                let most = if world.pools[0].is_encrypted() { 2 * thrown } else { thrown };
                // Each packet is shorter than the request. Both together are not longer either, except for the 29 bytes
                // that encryption adds to each.
                assert!(!got.is_empty() && got.iter().all(|&len| len < thrown) && sum <= most, "{got:?} for {thrown}");
            }
        }
    }
}

fn query<'a>(name: &'a str, payload: &'a [u8], id: u32, source_node: &'a str, world: &World) -> Query<'a> {
    Query {
        address: innocent(),
        filters: Filters::NONE,
        flags: FLAG_ACK,
        id,
        ltime: world.pools[0].clocks().2 + 1,
        name,
        payload,
        relay_factor: 5,
        source_node,
        timeout_ns: 1 << 40,
    }
}

fn ask(world: &mut World, query: &Query<'_>) -> (Vec<usize>, usize) {
    throw(world, address(9), LATER, &|w| {
        w.byte(crate::wire::envelope::USER);
        query.emit(w);
    })
}

#[test]
fn answers_to_an_unknown_address_are_no_longer_than_the_query() {
    let mut world = busy(|_, _| {});
    let mut list = [0; 16];
    let mut w = Writer::new(&mut list);
    emit_key_request(&mut w, b"");
    let len = w.finish().unwrap();
    let questions =
        [("_serf_ping", &b""[..]), ("_serf_list-keys", &list[..len]), ("_serf_conflict", b"node-1"), ("x", b"")];
    for (id, (name, payload)) in (1..).zip(questions) {
        for source_node in ["ghost", "node-1"] {
            let forged = query(name, payload, id, source_node, &world);
            let (got, thrown) = ask(&mut world, &forged);
            assert!((1..=10).contains(&got.len()), "an ack and an answer of each of five: {got:?}");
            assert!(got.iter().sum::<usize>() <= 5 * thrown, "{name}: {got:?} for {thrown}");
            world.run(Duration::from_secs(5));
        }
    }
    // Now many forged queries arrive at once.
    let before: u32 = world.pools.iter().map(|pool| pool.stats().strangers_unanswered).sum();
    world.strays.clear();
    for id in 100..200 {
        let forged = query("_serf_ping", b"", id, "ghost", &world);
        let mut bytes = vec![0; 1024];
        let mut w = Writer::new(&mut bytes);
        w.byte(crate::wire::envelope::USER);
        forged.emit(&mut w);
        let len = w.finish().unwrap();
        world.pools[0].handle_datagram(world.now, address(9), &mut bytes[..len]);
        world.settle();
    }
    world.run(Duration::from_secs(1));
    let got = world.strays.iter().filter(|(to, _)| *to == innocent()).count();
    let (burst, per_second) = rate_limits::ANSWERS;
    assert!(got > 0 && got <= 5 * (burst + per_second) as usize, "{got} acks of 500");
    let after: u32 = world.pools.iter().map(|pool| pool.stats().strangers_unanswered).sum();
    assert!(after >= before + 90, "{after} counted");
}

#[test]
fn in_an_encrypted_pool_unknown_members_are_answered_in_full() {
    // The members do not know the sender of the request for the keys. They answer all the same.
    let mut world = busy(encrypted);
    let mut list = [0; 16];
    let mut w = Writer::new(&mut list);
    emit_key_request(&mut w, b"");
    let len = w.finish().unwrap();
    let mut asked = query("_serf_list-keys", &list[..len], 1, "unknown-to-all", &world);
    (asked.flags, asked.relay_factor) = (0, 0);
    let (got, _) = ask(&mut world, &asked);
    assert_eq!(got.len(), 5, "{got:?}");
    assert_eq!(world.pools.iter().map(|pool| pool.stats().strangers_unanswered).sum::<u32>(), 0);
}

#[test]
fn relays_go_to_members_only() {
    let relay = |to: SocketAddr, name: &'static str| {
        move |w: &mut Writer<'_>| {
            w.byte(crate::wire::envelope::USER);
            Relay { to, name, message: &[] }.emit(w);
            QueryResponse { flags: 0, from: "x", id: 1, ltime: 1, payload: &[b'x'; 900] }.emit(w);
        }
    };
    let mut world = busy(|_, _| {});
    for name in ["ghost", "node-1", ""] {
        let (got, _) = throw(&mut world, address(9), SOON, &relay(innocent(), name));
        assert_eq!(got, [0; 0]);
    }
    assert_eq!(world.pools[0].stats().strangers_unanswered, 3);
    let before = world.pools[1].stats().datagrams_in;
    throw(&mut world, address(9), Duration::ZERO, &relay(address(1), "node-1"));
    assert!(world.pools[1].stats().datagrams_in > before, "a member's answer is passed on");
    assert_eq!(world.pools[0].stats().strangers_unanswered, 3);
}

/// Serf counts an answer without an address as a vote against the member that asks. If that member gets no majority, it
/// exits.
#[test]
fn a_member_that_does_not_know_a_name_does_not_vote_on_it() {
    let mut world = busy(|_, _| {});
    for (id, name, is_known) in [(1, "node-1", true), (2, "nobody", false)] {
        let mut asked = query("_serf_conflict", name.as_bytes(), id, "ghost", &world);
        asked.flags = 0;
        let (got, _) = ask(&mut world, &asked);
        assert_eq!(!got.is_empty(), is_known, "{name}: {got:?}");
    }
}

#[test]
fn a_short_buffer_gets_all_gossip_that_fits() {
    let keys: &[_] = vec![crypt::Key::new(&[7; 32]).unwrap()].leak();
    // The events fill the buffer to every possible length.
    for len in 240..330 {
        let mut world = joined(2, |_, config| config.keys = keys);
        world.pools[0].deflate = &mut [];
        for len in [400, len] {
            world.pools[0].user_event(world.now, "e", &vec![1; len], false).unwrap();
        }
        world.pools[0].send(transmit::Packet::Ack { to: address(1), seq: 1, direct: false, known: true });
        let (_, sent) = world.pools[0].next_packet(&mut [0; 768]).expect("the ack is not lost");
        assert!(sent > len, "{sent}");
    }
}

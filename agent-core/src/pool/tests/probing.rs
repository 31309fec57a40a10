//! Lost probes, links that work in only one direction, and members that were stopped: whom they accuse, and what is
//! reported.

use super::*;
use crate::wire::gossip::IndirectPing;

#[test]
fn members_that_cannot_reach_each_other_stay_alive_through_others() {
    // All datagrams between 0 and 1 are lost. Indirect pings and TCP keep both alive.
    let mut world = joined(5, |_, _| {});
    world.log.clear();
    let end = world.now + Duration::from_secs(300);
    while world.now < end {
        world.settle_without(address(0), address(1));
        world.step(Duration::from_millis(50));
    }
    assert!(world.all_see(5, MemberStatus::Alive));
    assert!(!world.log.iter().any(|(_, what)| what.starts_with("Failed")), "{:?}", world.log);
    for (at, other) in [(0, "node-1 "), (1, "node-0 ")] {
        let told = troubles(&world, at);
        assert_eq!((told.len(), world.pools[at].stats().one_way), (1, 1), "{told:?}");
        assert!(told[0].contains(other), "{told:?}");
    }
    assert_eq!(world.pools[2].stats().one_way, 0);
}

#[test]
fn a_member_that_the_caller_suspects_refutes_that_if_it_is_alive() {
    let mut world = joined(5, |_, _| {});
    world.log.clear();
    world.up[2] = false;
    for name in ["node-0", "node-1", "node-2", "nobody"] {
        world.pools[0].suspect(world.now, name);
        world.settle();
    }
    assert_eq!([0, 1].map(|at| world.pools[at].stats().refuted), [0, 1]);
    world.run(Duration::from_secs(30));
    let statuses = world.statuses(0);
    assert_eq!([statuses["node-1"], statuses["node-2"]], [MemberStatus::Alive, MemberStatus::Failed]);
}

#[test]
fn a_suspended_agent_accuses_nobody_and_worsens_its_health_score() {
    let mut world = joined(6, |_, _| {});
    world.run(Duration::from_secs(20));
    // Datagrams that arrive meanwhile are lost, as if the queue of the socket was full. So no late ack helps the
    // member.
    world.up[0] = false;
    world.run(Duration::from_secs(9));
    world.up[0] = true;
    let before = world.pools[0].health_score();
    world.pools[0].handle_timeout(world.now);
    assert_eq!((world.pools[0].stats().late, world.pools[0].health_score()), (1, before + 1));
    world.run(Duration::from_secs(30));
    assert_eq!(world.pools[0].stats().suspected, 0, "it accused others of its own sleep");
    assert!(world.all_see(6, MemberStatus::Alive));
}

/// The lengths include outages that end just before a suspicion does.
#[test]
fn a_member_without_a_link_makes_nobody_fail_when_it_returns() {
    for tenths in (40..200).step_by(3).chain([600, 3000]) {
        let mut world = joined(3, |_, _| {});
        world.run(Duration::from_secs(5));
        world.log.clear();
        world.up[0] = false;
        for _ in 0..tenths {
            world.run(Duration::from_millis(100));
            // Its timers go on, but nothing that it sends arrives.
            let (cut, now) = (&mut world.pools[0], world.now);
            cut.handle_timeout(now);
            loop {
                match cut.poll_output(&mut [0; MAX_DATAGRAM]) {
                    Output::Connect { id, .. } => drop(cut.handle_stream(now, id, StreamInput::Failed)),
                    Output::Wait { .. } => break,
                    _ => {}
                }
            }
        }
        world.up[0] = true;
        world.run(Duration::from_secs(90));
        let is_wrong =
            |(at, what): &&(usize, String)| *at != 0 && what.starts_with("Failed") && !what.contains("node-0");
        assert_eq!(world.log.iter().find(is_wrong), None, "after {tenths} tenths of a second");
        assert!(world.all_see(3, MemberStatus::Alive), "after {tenths} tenths of a second");
    }
}

#[test]
fn a_lost_ping_is_repeated_and_full_relays_send_a_nack_at_once() {
    let mut world = joined(2, |_, _| {});
    world.run(Duration::from_secs(5));
    // Every second datagram from 0 to 1 is lost. Without repeated pings, half of the probes would fail.
    let suspected = world.pools[0].stats().suspected;
    let (end, mut lost) = (world.now + Duration::from_secs(60), 0);
    while world.now < end {
        while (0..2).any(|at| world.poll(at)) {}
        for (from, to, mut data) in std::mem::take(&mut world.datagrams) {
            if from == address(0) {
                lost += 1;
                if lost % 2 == 1 {
                    continue;
                }
            }
            let at = world.owner(to).unwrap();
            world.pools[at].handle_datagram(world.now, from, &mut data);
        }
        world.step(Duration::from_millis(50));
    }
    assert_eq!(world.pools[0].stats().suspected, suspected);
    assert_eq!(world.pools[0].stats().udp_broken, 0, "TCP was not needed");

    // Send one request more than there are slots.
    let slots = Memory::new(2).regions().relays.len();
    let mut refused = Vec::new();
    for seq in 0..=slots as u32 {
        let mut bytes = [0; 128];
        let mut writer = Writer::new(&mut bytes);
        let ask = IndirectPing { node: "x", target: address(9), seq, nack: true, source: None, source_node: "" };
        ask.emit(&mut writer);
        let len = writer.finish().unwrap();
        world.pools[0].handle_datagram(world.now, address(7), &mut bytes[..len]);
        while world.poll(0) {}
        for (_, to, data) in std::mem::take(&mut world.datagrams) {
            if to == address(7) {
                assert!(data.len() <= len, "an unknown address gets no more than it sent");
                refused.push(seq);
            }
        }
    }
    assert_eq!(refused, [slots as u32], "a nack at once for the last one only");
    assert_eq!(world.pools[0].stats().relays_refused, 1);
}

#[test]
fn an_accuser_that_missed_the_refutation_gets_it_with_the_ack() {
    let mut world = joined(4, |_, _| {});
    world.run(Duration::from_secs(5));
    let now = world.now;
    world.pools[1].refute(now, 1);
    world.run(Duration::from_secs(20));
    assert_eq!(world.pools[1].queued(), 0, "the refutation has been told as often as it may");
    let (mut bytes, own) = ([0; 256], world.pools[1].local().incarnation);
    let mut writer = Writer::new(&mut bytes);
    gossip::Claim { node: "node-1", incarnation: own - 1, from: "node-9" }.emit(&mut writer, gossip::SUSPECT);
    let len = writer.finish().unwrap();
    world.pools[1].handle_datagram(world.now, address(2), &mut bytes[..len]);
    assert_eq!((world.pools[1].queued(), world.pools[1].local().incarnation), (1, own), "said again, not anew");
}

#[test]
fn a_dead_member_worsens_no_health_score() {
    let mut world = joined(6, |_, _| {});
    world.run(Duration::from_secs(10));
    world.up[5] = false;
    let end = world.now + Duration::from_secs(20);
    while world.now < end {
        world.run(Duration::from_millis(100));
        assert!(world.pools[..5].iter().all(|pool| pool.health_score() == 0), "{:?}", world.log);
    }
    assert!(world.pools[..5].iter().any(|pool| pool.stats().suspected > 0), "somebody has probed it");
}

#[test]
fn a_bad_health_score_does_not_slow_down_probes() {
    let mut world = joined(4, |_, _| {});
    world.run(Duration::from_secs(10));
    world.pools[0].awareness.change(5);
    // Each ack improves the health score by one.
    world.run(Duration::from_secs(6));
    assert_eq!(world.pools[0].health_score(), 0);
}

#[test]
fn a_late_ack_does_not_count_as_a_late_timer() {
    let mut world = joined(2, |_, _| {});
    world.run(Duration::from_secs(10));
    // With this score, a probe waits for six seconds. Its first pings are lost, and a later one is answered.
    world.pools[0].awareness.change(5);
    let end = world.now + Duration::from_secs(3);
    while world.now < end {
        world.settle_without(address(0), address(1));
        world.step(Duration::from_millis(50));
    }
    assert_eq!(world.pools[0].stats().late, 0);
    world.run(Duration::from_secs(10));
    assert_eq!((world.pools[0].stats().late, world.pools[0].health_score()), (0, 0));
}

#[test]
fn a_removed_member_is_not_probed_any_more() {
    let mut world = joined(2, |_, _| {});
    world.run(Duration::from_secs(20));
    world.up[1] = false;
    // The first datagram that gets lost is a ping.
    while world.strays.is_empty() {
        world.run(Duration::from_millis(50));
    }
    world.strays.clear();
    let (now, pool) = (world.now, &mut world.pools[0]);
    let incarnation = pool.member("node-1").unwrap().incarnation;
    pool.on_dead(now, &gossip::Claim { node: "node-1", incarnation, from: "node-1" });
    pool.forget(pool.members.find("node-1").unwrap());
    world.run(Duration::from_secs(3));
    assert!(world.strays.is_empty(), "{:?}", world.strays);
}

#[test]
fn a_ping_without_an_address_gets_the_whole_answer() {
    let mut world = joined(2, |_, config| config.advertise_in_pings = false);
    world.pools[0].keep_places(Box::leak(vec![None; 8].into_boxed_slice()));
    world.run(Duration::from_secs(3));
    assert!(world.pools[0].place("node-1").is_some(), "an ack to somebody unknown has no coordinate");
}

//! What a server does with the verdicts of other members. Pool 0 is the server.

use super::*;

/// Returns a settled pool whose log is empty.
fn calm(count: usize) -> World {
    let mut world = joined(count, |_, _| {});
    world.run(Duration::from_secs(10));
    world.log.clear();
    world
}

/// Gives pool `at` a message of this `kind` about `node`.
fn accuse(world: &mut World, at: usize, kind: u8, node: &str, from: &str) {
    let (mut bytes, incarnation) = ([0; 128], world.pools[at].member(node).unwrap().incarnation);
    let mut writer = Writer::new(&mut bytes);
    gossip::Claim { node, incarnation, from }.emit(&mut writer, kind);
    let len = writer.finish().unwrap();
    world.pools[at].handle_datagram(world.now, address(99), &mut bytes[..len]);
}

fn failures(world: &World) -> Vec<&(usize, String)> {
    world.log.iter().filter(|(_, what)| what.starts_with("Failed")).collect()
}

#[test]
fn false_verdicts_make_nobody_fail_even_if_they_exceed_the_packet_queue() {
    let mut world = calm(31);
    for at in 1..31 {
        accuse(&mut world, 0, gossip::DEAD, &format!("node-{at}"), "isolated");
    }
    world.run(Duration::from_secs(60));
    assert!(failures(&world).is_empty(), "{:?}", world.log);
    assert_eq!(world.pools[0].stats().packets_dropped, 0);
    assert!(world.pools[1..].iter().all(|pool| pool.stats().refuted == 1));
}

#[test]
fn a_true_verdict_holds_after_a_second_however_often_it_is_repeated() {
    let mut world = calm(5);
    world.up[1] = false;
    for _ in 0..10 {
        assert_eq!(world.statuses(0)["node-1"], MemberStatus::Alive);
        accuse(&mut world, 0, gossip::DEAD, "node-1", "node-2");
        world.run(Duration::from_millis(100));
    }
    assert_eq!(world.statuses(0)["node-1"], MemberStatus::Failed);
    world.run(Duration::from_secs(1));
    assert!(world.all_see(1, MemberStatus::Failed));
}

#[test]
fn clients_believe_a_verdict_and_servers_a_leave_at_once() {
    let mut world = calm(4);
    accuse(&mut world, 3, gossip::DEAD, "node-1", "node-2");
    accuse(&mut world, 0, gossip::DEAD, "node-1", "node-1");
    assert_eq!([0, 3].map(|at| world.statuses(at)["node-1"]), [MemberStatus::Failed; 2]);
}

#[test]
fn an_ack_without_a_refutation_is_enough() {
    let mut world = calm(2);
    // In this state, a member answers pings and refutes nothing.
    world.pools[1].leave = leave::Leave::Done;
    for kind in [gossip::DEAD, gossip::SUSPECT] {
        accuse(&mut world, 0, kind, "node-1", "isolated");
        // A suspicion takes 4 s here. The next push/pull would tell the server of the leave.
        world.run(Duration::from_secs(6));
    }
    assert_eq!((failures(&world), world.pools[1].stats().refuted), (vec![], 0));
}

#[test]
fn late_confirmations_leave_time_for_the_last_pings() {
    let mut world = calm(5);
    // The suspect has not heard of this suspicion, which is older than the shortest timeout.
    let (id, began) = (world.pools[0].members.find("node-1").unwrap(), world.now - Duration::from_secs(10));
    accuse(&mut world, 0, gossip::SUSPECT, "node-1", "node-2");
    world.pools[0].members.get_mut(id).changed = began;
    for from in ["node-3", "node-4"] {
        accuse(&mut world, 0, gossip::SUSPECT, "node-1", from);
    }
    world.run(Duration::from_secs(30));
    assert!(failures(&world).is_empty(), "{:?}", world.log);
}

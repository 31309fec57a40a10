//! What all tables say about members that are killed, leave, return, move or change.

use super::*;
use crate::wire::serf::Intent;

#[test]
fn a_quiet_pool_stays_alive_for_an_hour() {
    let mut world = joined(6, encrypted);
    world.log.clear();
    world.run(Duration::from_secs(3600));
    assert!(world.log.is_empty(), "{:?}", world.log);
    assert!(world.all_see(6, MemberStatus::Alive));
    assert!(world.pools.iter().all(|pool| pool.stats().suspected == 0 && pool.queued() == 0));
}

#[test]
fn a_killed_member_fails_and_comes_back_with_a_higher_incarnation() {
    let mut world = joined(6, |_, _| {});
    world.up[3] = false;
    world.run(Duration::from_secs(30));
    assert!((0..6).filter(|&at| at != 3).all(|at| world.statuses(at)["node-3"] == MemberStatus::Failed));
    let failed = world.log.iter().filter(|(_, what)| what == "Failed node-3").count();
    assert_eq!(failed, 5);
    world.pools[3] = World::start(config(3), 99, world.now);
    world.up[3] = true;
    world.pools[3].join(world.now, "10.0.0.1", true).unwrap();
    world.run(Duration::from_secs(5));
    assert!(world.all_see(6, MemberStatus::Alive));
    assert!(world.pools[3].local().incarnation > 1);
}

#[test]
fn a_killed_member_with_a_persisted_incarnation_is_accepted_at_once() {
    let mut world = joined(6, |_, _| {});
    world.up[3] = false;
    world.run(Duration::from_secs(30));
    let remembered = world.pools[0].member("node-3").unwrap();
    assert_eq!(remembered.status, MemberStatus::Failed);
    let incarnation = remembered.incarnation + 1;
    world.pools[3] = World::start(PoolConfig { incarnation, ..config(3) }, 99, world.now);
    world.up[3] = true;
    world.pools[3].join(world.now, "10.0.0.1", true).unwrap();
    world.run(Duration::from_secs(5));
    assert!(world.all_see(6, MemberStatus::Alive));
    assert_eq!(world.pools[3].local().incarnation, incarnation, "nobody had to be answered");
}

/// Other members forget an agent some time after it has left. Then it can return like a new one.
#[test]
fn a_member_that_returns_long_after_it_left_is_accepted_at_once() {
    let mut world = joined(6, |_, _| {});
    let incarnation = world.pools[3].local().incarnation;
    world.pools[3].leave(world.now).unwrap();
    world.run(Duration::from_secs(10));
    world.up[3] = false;
    world.run(Duration::from_secs(60));
    assert!((0..6).filter(|&at| at != 3).all(|at| world.statuses(at)["node-3"] == MemberStatus::Left));
    world.log.clear();
    world.pools[3] = World::start(PoolConfig { incarnation, ..config(3) }, 99, world.now);
    world.up[3] = true;
    world.pools[3].join(world.now, "10.0.0.1", true).unwrap();
    world.run(Duration::from_secs(5));
    assert!(world.all_see(6, MemberStatus::Alive), "{:?}", world.statuses(0));
    assert_eq!(world.pools[3].local().incarnation, incarnation, "nobody had to be answered");
    world.run(Duration::from_secs(120));
    assert!(!world.log.iter().any(|(_, what)| what.starts_with("Failed")), "{:?}", world.log);
}

#[test]
fn a_member_that_leaves_is_left_not_failed() {
    let mut world = joined(6, encrypted);
    world.pools[2].leave(world.now).unwrap();
    world.run(Duration::from_secs(10));
    assert!(world.log.contains(&(2, "finished Ok".into())));
    world.up[2] = false;
    world.run(Duration::from_secs(60));
    assert!((0..6).filter(|&at| at != 2).all(|at| world.statuses(at)["node-2"] == MemberStatus::Left));
    assert!(!world.log.iter().any(|(_, what)| what.starts_with("Failed")), "{:?}", world.log);
}

/// After an outage of its own link, a member takes all others for dead until they have refuted that.
#[test]
fn a_member_that_leaves_while_it_takes_the_others_for_dead_is_left_not_failed() {
    let mut world = joined(3, encrypted);
    for node in ["node-0", "node-1"] {
        let incarnation = world.pools[2].member(node).unwrap().incarnation;
        world.pools[2].on_dead(world.now, &gossip::Claim { node, incarnation, from: "node-2" });
    }
    world.pools[2].leave(world.now).unwrap();
    world.run(Duration::from_secs(10));
    assert!(world.log.contains(&(2, "finished Ok".into())));
    assert!((0..2).all(|at| world.statuses(at)["node-2"] == MemberStatus::Left));
    assert!(!world.log.iter().any(|(_, what)| what == "Failed node-2"), "{:?}", world.log);
}

/// Both sides have stopped gossiping to each other by then, and no attempt to reconnect comes in time.
#[test]
fn a_member_that_leaves_right_after_a_long_outage_is_left_not_failed() {
    let mut world = joined(3, |_, config| config.timing.reconnect_interval = Duration::from_secs(3600));
    for side in [[true, true, false], [false, false, true]] {
        world.up = side.to_vec();
        world.run(Duration::from_secs(120));
    }
    assert_eq!(world.statuses(0)["node-2"], MemberStatus::Failed);
    assert_eq!(world.statuses(2)["node-0"], MemberStatus::Failed);
    world.up.fill(true);
    world.log.clear();
    world.pools[2].leave(world.now).unwrap();
    world.run(Duration::from_secs(10));
    assert!((0..2).all(|at| world.statuses(at)["node-2"] == MemberStatus::Left), "{:?}", world.log);
    assert!(!world.log.iter().any(|(_, what)| what == "Failed node-2"), "{:?}", world.log);
}

/// A push/pull is often due after an outage, and can overtake the intent.
#[test]
fn a_push_pull_at_the_start_of_a_leave_does_not_make_it_a_failure() {
    let mut world = joined(3, encrypted);
    world.pools[2].leave(world.now).unwrap();
    assert!(world.pools[0].dial_exchange(world.now, address(2), stream_slot::Role::PushPull, false, None));
    world.settle_without(address(0), address(2));
    assert_eq!(world.statuses(0)["node-2"], MemberStatus::Alive);
    world.run(Duration::from_millis(500));
    assert_eq!(world.statuses(0)["node-2"], MemberStatus::Leaving, "the intent is still news");
    world.run(Duration::from_secs(10));
    assert!((0..2).all(|at| world.statuses(at)["node-2"] == MemberStatus::Left));
    assert!(!world.log.iter().any(|(_, what)| what == "Failed node-2"), "{:?}", world.log);
}

/// After an outage, the intent can arrive before the member hears the rumour of its own failure.
#[test]
fn a_rumour_does_not_bring_back_a_member_that_is_leaving() {
    let mut world = joined(3, encrypted);
    let claim = gossip::Claim { node: "node-2", incarnation: world.pools[2].local().incarnation, from: "node-0" };
    world.pools[0].on_dead(world.now, &claim);
    world.pools[2].leave(world.now).unwrap();
    let intent =
        Intent { ltime: world.pools[2].members.get(MemberId::SELF).status_ltime, node: "node-2", prune: false };
    world.pools[0].on_intent(world.now, &intent, true, true);
    assert_eq!(world.statuses(0)["node-2"], MemberStatus::Left);
    world.log.clear();
    world.pools[2].on_suspect(world.now, &claim);
    world.run(Duration::from_secs(10));
    assert!((0..2).all(|at| world.statuses(at)["node-2"] == MemberStatus::Left));
    assert!(!world.log.iter().any(|(_, what)| what == "Joined node-2"), "{:?}", world.log);
}

#[test]
fn a_member_whose_peers_are_dead_finishes_its_leave_in_time() {
    for dead_for in [15, 120] {
        let mut world = joined(2, |_, _| {});
        world.up[0] = false;
        world.run(Duration::from_secs(dead_for));
        assert_eq!(world.statuses(1)["node-0"], MemberStatus::Failed);
        world.pools[1].leave(world.now).unwrap();
        world.run(Duration::from_secs(2));
        assert!(world.log.contains(&(1, "finished Ok".into())), "{dead_for} s: {:?}", world.log);
    }
}

/// If the table is full, as on a board, a new member takes the slot of one that has just failed.
#[test]
fn the_failure_of_a_member_is_not_reported_about_its_successor() {
    let mut world = World::new(1, |_, _| {});
    let own = Box::leak(Box::new(config(0)));
    world.pools[0] = Pool::new(own, Memory::new(2).regions(), &[1; 32], world.now).unwrap();
    let mut meta = [0; MAX_META];
    let meta = encode_tags(tags(1), &mut meta).unwrap();
    let alive = |node| gossip::Alive { node, address: address(1), meta, incarnation: 1, vsn: Some([1, 5, 2, 2, 5, 4]) };
    let (now, pool) = (world.now, &mut world.pools[0]);
    pool.on_alive(now, &alive("old"));
    world.settle();
    assert_eq!(world.log, [(0, "Joined old".to_owned())]);
    world.log.clear();
    let pool = &mut world.pools[0];
    pool.on_dead(now, &gossip::Claim { node: "old", incarnation: 1, from: "node-9" });
    pool.on_alive(now, &alive("new"));
    world.settle();
    assert_eq!(world.log, [(0, "Joined new".to_owned()), (0, "lagged".to_owned())]);
}

#[test]
fn force_leave_marks_failed_members_as_left_and_prune_removes_them() {
    let mut world = joined(5, |_, _| {});
    world.up[4] = false;
    world.run(Duration::from_secs(30));
    world.pools[1].force_leave(world.now, "node-4", false).unwrap();
    world.run(Duration::from_secs(3));
    assert!((0..4).all(|at| world.statuses(at)["node-4"] == MemberStatus::Left));
    world.pools[1].force_leave(world.now, "node-4", true).unwrap();
    world.run(Duration::from_secs(3));
    assert!((0..4).all(|at| !world.statuses(at).contains_key("node-4")));
    assert_eq!(world.pools[0].force_leave(world.now, "nobody", false), Err(CommandError::Unknown));
}

#[test]
fn prune_removes_a_member_whose_failure_is_not_detected_yet() {
    let mut world = joined(5, |_, _| {});
    world.up[4] = false;
    world.pools[1].force_leave(world.now, "node-4", true).unwrap();
    // node-3 is alive. It refutes the leave and stays.
    world.pools[1].force_leave(world.now, "node-3", true).unwrap();
    world.run(Duration::from_secs(30));
    assert!((0..4).all(|at| !world.statuses(at).contains_key("node-4")), "{:?}", world.statuses(0));
    assert!((0..4).all(|at| world.statuses(at)["node-3"] == MemberStatus::Alive), "{:?}", world.statuses(0));
}

#[test]
fn a_member_that_has_missed_a_forced_leave_refutes_it_after_a_push_pull() {
    let mut world = joined(2, |_, _| {});
    world.up[1] = false;
    world.pools[0].force_leave(world.now, "node-1", true).unwrap();
    world.run(Duration::from_secs(2));
    world.up[1] = true;
    assert_eq!(world.statuses(0)["node-1"], MemberStatus::Leaving);
    world.run(Duration::from_secs(65));
    assert_eq!(world.statuses(0)["node-1"], MemberStatus::Alive);
    world.up[1] = false;
    world.run(Duration::from_secs(30));
    assert_eq!(world.statuses(0)["node-1"], MemberStatus::Failed);
}

/// An old table lists a returned member as left, with a later time than the member could know.
#[test]
fn an_old_table_does_not_make_a_returned_member_leave() {
    let mut world = joined(4, |_, _| {});
    world.up[3] = false;
    world.run(Duration::from_secs(30));
    world.pools[1].force_leave(world.now, "node-3", false).unwrap();
    world.run(Duration::from_secs(3));
    assert!((0..3).all(|at| world.statuses(at)["node-3"] == MemberStatus::Left));
    // Node 2 is off while node 3 returns.
    world.up[2] = false;
    let id = world.pools[2].members.find("node-3").unwrap();
    world.pools[2].members.get_mut(id).status_ltime += 100;
    world.pools[3] = World::start(config(3), 99, world.now);
    world.up[3] = true;
    world.pools[3].join(world.now, "10.0.0.1", true).unwrap();
    world.run(Duration::from_secs(2));
    assert_eq!(world.statuses(0)["node-3"], MemberStatus::Alive);
    world.up[2] = true;
    world.pools[2].join(world.now, "10.0.0.1", true).unwrap();
    world.run(Duration::from_secs(2));
    assert!((0..4).all(|at| world.statuses(at)["node-3"] == MemberStatus::Alive), "{:?}", world.statuses(0));
}

/// The stage of a device is too small for the records of all members that it knows. It must still get the statuses that
/// follow them.
#[test]
fn a_small_stage_gets_every_status() {
    let mut world = joined(24, |_, _| {});
    let stage: &mut [u8] = Box::leak(vec![0; 1024].into_boxed_slice());
    world.pools[23].stage = stage;
    let id = world.pools[23].members.find("node-3").unwrap();
    let slot = world.pools[23].members.get_mut(id);
    slot.status_ltime = 0;
    slot.set_status(MemberStatus::Leaving);
    world.run(Duration::from_secs(120));
    assert_eq!(world.statuses(23)["node-3"], MemberStatus::Alive);
}

/// A state also says something about its receiver. Even with a small stage, a member that has returned must refute its
/// death at once and adopt the clocks.
#[test]
fn a_small_stage_gets_what_a_state_says_about_us() {
    let servers = |at: usize, config: &mut PoolConfig<'static>| {
        let id: &str = Box::leak(format!("{at}").into_boxed_str());
        config.tags =
            Box::leak(Box::new([("role", "consul"), ("dc", "dc1"), ("id", id), ("more", "0123456789abcdef")]));
    };
    let mut world = joined(12, servers);
    world.up[11] = false;
    // Node 11 is off for long enough to count as failed, but not for long enough to be forgotten.
    world.run(Duration::from_secs(25));
    world.pools[1].force_leave(world.now, "node-11", false).unwrap();
    world.run(Duration::from_secs(3));
    assert_eq!(world.statuses(0)["node-11"], MemberStatus::Left);
    world.pools[0].clock.witness(5_000);

    let mut config = config(11);
    servers(11, &mut config);
    world.pools[11] = World::start(config, 99, world.now);
    world.pools[11].stage = Box::leak(vec![0; 1024].into_boxed_slice());
    world.up[11] = true;
    world.pools[11].join(world.now, "10.0.0.1", true).unwrap();
    // No time passes, so there is no gossip. The node can only learn this from the push/pull.
    world.settle();
    let stats = world.pools[11].stats();
    assert_eq!((stats.merged, stats.refuted), (1, 1));
    assert!(stats.records_skipped > 0, "the stage must be full");
    assert!(world.pools[11].clock.time() > 5_000);
    world.run(Duration::from_secs(3));
    assert!((0..12).all(|at| world.statuses(at)["node-11"] == MemberStatus::Alive));
}

#[test]
fn new_tags_reach_all_members() {
    let mut world = joined(4, |_, _| {});
    world.pools[1].set_tags(world.now, &[("role", "node"), ("dc", "dc1"), ("id", "id-1"), ("new", "yes")]).unwrap();
    world.run(Duration::from_secs(3));
    for at in 0..4 {
        assert_eq!(world.pools[at].member("node-1").unwrap().tag("new"), Some("yes"));
    }
    assert!(world.log.contains(&(0, "Updated node-1".into())));
}

#[test]
fn a_member_that_moves_is_found_at_its_new_address() {
    let mut world = joined(5, |_, _| {});
    let home = SocketAddr::from(([10, 0, 1, 7], 8301));
    world.pools[1].set_address(world.now, home).unwrap();
    world.run(Duration::from_secs(8));
    for at in 0..5 {
        let member = world.pools[at].member("node-1").unwrap();
        assert_eq!((member.address, member.status), (home, MemberStatus::Alive), "in the table of {at}");
        assert_eq!(world.pools[at].stats().conflicts, 0, "conflicts of {at}");
    }
    assert_eq!(world.pools[1].stats().id_conflicts, 0);
}

#[test]
fn a_member_that_moved_while_it_was_dead_is_found() {
    let mut world = joined(5, |_, _| {});
    world.up[1] = false;
    world.run(Duration::from_secs(40));
    assert_eq!(world.pools[0].member("node-1").unwrap().status, MemberStatus::Failed);
    let home = SocketAddr::from(([10, 0, 1, 7], 8301));
    world.up[1] = true;
    world.pools[1].set_address(world.now, home).unwrap();
    world.run(Duration::from_secs(40));
    for at in 0..5 {
        let member = world.pools[at].member("node-1").unwrap();
        assert_eq!((member.address, member.status), (home, MemberStatus::Alive), "in the table of {at}");
    }
}

/// A member that has left in one state may not have left in the next one: it may have returned and failed.
#[test]
fn marks_for_left_members_are_removed_after_a_push_pull() {
    let mut world = joined(3, |_, _| {});
    world.pools[2].leave(world.now).unwrap();
    // This is enough time for more than two push/pulls.
    world.run(Duration::from_secs(130));
    assert_eq!(world.statuses(0)["node-2"], MemberStatus::Left);
    assert!(world.pools[0].stats().merged >= 3);
    assert!(world.pools[0].members.ids().all(|id| !world.pools[0].members.get(id).has_left_there()));
}

#[test]
fn unknown_members_that_left_take_no_room_from_live_ones() {
    let mut world = joined(24, |_, _| {});
    for at in 1..21 {
        world.pools[at].leave(world.now).unwrap();
    }
    world.run(Duration::from_secs(20));
    (1..21).for_each(|at| world.up[at] = false);
    world.pools.push(World::start(config(24), 99, world.now));
    world.up.push(true);
    world.pools[24].stage = Box::leak(vec![0; 1024].into_boxed_slice());
    world.pools[24].join(world.now, "10.0.0.1", true).unwrap();
    // No time passes, so there is no gossip. The node can only learn this from the push/pull.
    world.settle();
    let known: Vec<String> = world.statuses(24).into_keys().collect();
    assert_eq!(known, ["node-0", "node-21", "node-22", "node-23", "node-24"]);
}

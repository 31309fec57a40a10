//! What a restarted server learns from the pings of other members.

use super::*;

/// Long enough for each of four members to probe the others twice, and too short for a periodic push/pull.
const TWO_ROUNDS: Duration = Duration::from_secs(8);

/// A server and three clients. The state of the first client has room for `image` bytes.
fn cluster(image: usize) -> World {
    let mut world = World::new(4, |_, _| {});
    let regions = Memory::new(32).regions();
    let regions = PoolRegions { image: &mut regions.image[..image], ..regions };
    world.pools[1] = Pool::new(Box::leak(Box::new(config(1))), regions, &[9; 32], world.now).unwrap();
    for at in 1..4 {
        world.pools[at].join(world.now, "10.0.0.1", true).unwrap();
        world.run(Duration::from_millis(300));
    }
    world.run(Duration::from_secs(5));
    assert!(world.all_see(4, MemberStatus::Alive));
    world
}

fn restart_server(world: &mut World) {
    world.pools[0] = World::start(config(0), 20, world.now);
    world.run(TWO_ROUNDS);
}

#[test]
fn a_member_with_an_incomplete_state_reminds_a_server_of_itself() {
    let mut world = cluster(IMAGE_MIN);
    restart_server(&mut world);
    assert_eq!(world.statuses(0).get("node-1"), Some(&MemberStatus::Alive));
    assert_eq!(world.pools[0].stats().merged, 0, "there was no push/pull");
}

#[test]
fn a_member_with_a_complete_state_sends_no_reminders() {
    let mut world = cluster(4096);
    restart_server(&mut world);
    assert_eq!(world.statuses(0).len(), 1);
}

#[test]
fn only_a_member_that_has_answered_is_passed_on() {
    let mut world = cluster(IMAGE_MIN);
    world.up[3] = false;
    world.run(TWO_ROUNDS);
    let mut passed_on = std::collections::BTreeSet::new();
    for _ in 0..60 {
        world.run(Duration::from_secs(1));
        let pool = &world.pools[1];
        passed_on.extend(pool.last_answered().map(|id| pool.members.name(id).to_owned()));
    }
    assert_eq!(Vec::from_iter(passed_on), ["node-0", "node-2"]);
}

#[test]
fn there_are_no_reminders_during_a_leave_or_a_change_of_address() {
    let reminds = |pool: &Pool<'_>, name| pool.reminds(pool.members.find(name).unwrap());
    let mut world = cluster(IMAGE_MIN);
    assert!(reminds(&world.pools[1], "node-0") && !reminds(&world.pools[1], "node-2"));
    world.pools[1].set_address(world.now, address(7)).unwrap();
    assert!(!reminds(&world.pools[1], "node-0"));

    let mut world = cluster(IMAGE_MIN);
    world.pools[1].leave(world.now).unwrap();
    assert!(!reminds(&world.pools[1], "node-0"));
}

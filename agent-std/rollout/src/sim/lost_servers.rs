//! Boards that lose all servers soon after an update, because of the release or because of their site.

use super::*;

const FLEET: usize = 8;
const ALL_AT_ONCE: Limits = Limits { canary: FLEET, most: Most::Boards(FLEET), ..LIMITS };

/// A fleet that has just kept release 1 with this `fault`.
fn updated(fault: Fault) -> Operator {
    let mut operator = Operator { world: World::new(1, FLEET), keys: vec![FIRST_KEY], jobs: Vec::new() };
    operator.world.devices.iter_mut().for_each(|device| device.is_old = false);
    operator.world.wait(60);
    let payload = operator.release(Flaw { fault, every: 1, rest: 0 }, FIRST_KEY, None);
    assert!(operator.run(payload, ALL_AT_ONCE, 0));
    operator
}

/// Checks what the flash and the catalog have of all boards.
fn assert_all(world: &World, release: u32, lost_servers: Option<u32>, case: &str) {
    for (device, board) in world.devices.iter().zip(world.servers.catalog.values()) {
        let metadata = board.metadata.unwrap();
        let found = (board.is_member, device.confirmed(), metadata.release, metadata.lost_servers);
        assert_eq!(found, (true, release, release, lost_servers), "{}, {case}", device.name);
    }
}

#[test]
fn a_release_that_loses_its_servers_is_rolled_back_and_not_sent_again() {
    for after in [100, 1000, 3500] {
        let mut operator = updated(Fault::LosesServers(after));
        operator.world.wait(2 * (after + 360));
        assert_all(&operator.world, 0, Some(1), &format!("lost after {after} s"));
        assert!(!operator.run(Payload::Release(firmware::manifest(1, FIRST_KEY, None)), ALL_AT_ONCE, 0));
        assert!(operator.jobs[1].log.iter().any(|line| line.contains("release 1 lost all servers")));
        let good = operator.release(Flaw { fault: Fault::None, every: 1, rest: 0 }, FIRST_KEY, None);
        assert!(operator.run(good, ALL_AT_ONCE, 0));
        assert_all(&operator.world, 2, None, "repaired");
    }
}

/// Some of these outages end while the boards try their previous release.
#[test]
fn an_outage_of_the_site_downgrades_no_board() {
    let mut wins = 0;
    for seconds in (240..720).step_by(40).chain([7200]) {
        let world = &mut updated(Fault::None).world;
        for (is_outage, seconds) in [(true, seconds), (false, 120), (true, 1800), (false, 600)] {
            world.is_outage = is_outage;
            for _ in 0..seconds / world::TICK {
                world.tick();
                assert!(world.devices.iter().all(|device| device.confirmed() == 1), "an outage of {seconds} s");
            }
            wins += usize::from(is_outage && world.devices[0].life.as_ref().is_some_and(|life| life.release == 0));
        }
        assert_all(world, 1, None, &format!("an outage of {seconds} s"));
    }
    assert!(wins > 0, "no outage has ended during a comparison");
}

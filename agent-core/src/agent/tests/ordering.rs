//! Writes have numbers, and one that is held up is withdrawn if it is outdated.

use super::*;
use crate::api::Member;

#[test]
fn writes_are_numbered_in_their_order() {
    let mut world = World::board();
    world.agent.order_writes(7.try_into().unwrap(), |_| true);
    world.agent.command(world.now, Command::Register(&ServiceDef::new("shop", 80))).unwrap();
    world.run(secs(5));
    world.agent.command(world.now, Command::Deregister { id: "shop" }).unwrap();
    world.run(secs(5));
    let writes = world.server.calls.iter().filter(|(method, _)| method.to_lowercase().ends_with("register"));
    let numbers = Vec::from_iter(writes.map(|(_, args)| args["Sequence"].as_u64().unwrap()));
    assert!(numbers.len() == 2 && numbers.is_sorted_by(|first, next| first < next), "{numbers:?}");
    assert!(numbers.iter().all(|number| number >> 32 == 7));
}

/// The check `c` has failed, and the write of that is held up.
fn held_up_failure(compares_numbers: fn(&Member<'_>) -> bool) -> World {
    let mut world = World::board();
    world.agent.order_writes(7.try_into().unwrap(), compares_numbers);
    world.register(CheckKind::Ttl { ttl: secs(3600) });
    report(&mut world, Health::Passing);
    world.run(secs(5));
    world.server.calls.clear();
    world.server.is_cut_off = true;
    report(&mut world, Health::Critical);
    world
}

fn report(world: &mut World, health: Health) {
    world.agent.command(world.now, Command::UpdateTtl { id: "c", health, output: "why" }).unwrap();
    world.pump();
}

/// Ends the cut-off. Returns the writes that arrive, each as a status or as `removal`.
fn arriving_writes(world: &mut World) -> Vec<&str> {
    world.server.is_cut_off = false;
    world.wake_reads();
    world.run(secs(1));
    let writes = world.server.calls.iter().filter(|(method, _)| method.to_lowercase().ends_with("register"));
    writes.map(|(_, args)| args["Checks"][0]["Status"].as_str().unwrap_or("removal")).collect()
}

#[test]
fn a_failure_that_is_over_is_withdrawn() {
    for held_up in [0, 5] {
        let mut world = held_up_failure(|_| true);
        world.run(secs(held_up));
        report(&mut world, Health::Passing);
        world.run(secs(2));
        assert_eq!(arriving_writes(&mut world), ["passing"], "after {held_up} s");
        assert_eq!((world.dialled, world.agent.stats().calls_failed), (2, 0));
    }
}

#[test]
fn so_are_the_write_of_a_removed_check_and_a_removal_that_is_undone() {
    let mut world = held_up_failure(|_| true);
    world.agent.command(world.now, Command::DeregisterCheck { id: "c" }).unwrap();
    world.run(secs(2));
    world.register(CheckKind::Ttl { ttl: secs(3600) });
    report(&mut world, Health::Warning);
    world.run(secs(2));
    assert_eq!(arriving_writes(&mut world), ["warning"]);
    assert_eq!(world.dialled, 3);
}

#[test]
fn a_write_that_is_still_true_waits_for_its_answer() {
    let mut world = held_up_failure(|_| true);
    world.run(secs(10));
    assert_eq!(arriving_writes(&mut world), ["critical"]);
    assert_eq!(world.dialled, 1);
}

#[test]
fn servers_that_do_not_compare_numbers_get_one_write_after_the_other() {
    let mut world = held_up_failure(|_| false);
    report(&mut world, Health::Passing);
    world.run(secs(10));
    assert_eq!(arriving_writes(&mut world), ["critical", "passing"]);
    assert_eq!(world.dialled, 1);
}

#[test]
fn a_flapping_check_does_not_hide_a_silent_server() {
    let mut world = held_up_failure(|_| true);
    for health in [Health::Passing, Health::Critical].repeat(25) {
        report(&mut world, health);
        world.run(secs(1));
    }
    assert_eq!(world.agent.sync.problem(), Some(SyncProblem::NoServer));
    assert!(world.dialled < 10, "dialled {} times", world.dialled);
}

#[test]
fn a_removal_that_an_own_token_cannot_make_yet_is_repeated_with_that_of_the_node() {
    let mut world = World::board();
    let disk = CheckDef { id: "disk", token: "own", ..check(TTL) };
    let shop = ServiceDef { token: "own", ..ServiceDef::new("shop", 80) };
    for (register, remove, error) in [
        (Command::Register(&shop), Command::Deregister { id: "shop" }, "Unknown service 'shop'"),
        (Command::RegisterCheck(&disk), Command::DeregisterCheck { id: "disk" }, "Unknown check 'disk'"),
    ] {
        world.agent.command(world.now, register).unwrap();
        world.run(secs(2));
        world.server.errors.insert("Deregister", error.into());
        world.server.calls.clear();
        world.agent.command(world.now, remove).unwrap();
        world.run(secs(2));
        let removals = world.server.calls.iter().filter(|(method, _)| method.ends_with("Deregister"));
        let tokens = Vec::from_iter(removals.map(|(_, args)| args["Token"].as_str().unwrap_or_default()));
        assert_eq!(tokens, ["own", ""], "{error}");
        let repeated = world.server.calls.iter().rfind(|(method, _)| method.ends_with("Deregister")).unwrap();
        assert!(repeated.1["Reason"].is_null(), "it would end the loss of another service: {repeated:?}");
    }
}

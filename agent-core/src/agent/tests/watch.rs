//! The watched key of the key-value store.

use super::*;

#[test]
fn a_watched_key_is_reported_at_first_and_after_each_change() {
    let mut world = World::new(true);
    world.server.index = 5;
    world.meet_server();
    assert!(world.agent.command(world.now, Command::Watch { key: &"k".repeat(129) }).is_err());
    world.agent.command(world.now, Command::Watch { key: "a/b" }).unwrap();
    assert_eq!(["a/b", "a"].map(|key| world.agent.awaits_first_value(key)), [true, false]);
    world.run(secs(20));
    assert_eq!(std::mem::take(&mut world.watched), [(None, 0)]);
    assert!(!world.agent.awaits_first_value("a/b"));
    // The waiting read delays nothing, because all other calls use another connection.
    let web = ServiceDef { name: "web", port: 80, ..ServiceDef::default() };
    world.agent.command(world.now, Command::Register(&web)).unwrap();
    world.pump();
    assert_eq!((world.server.services["web"]["Port"].clone(), world.dialled), (80.into(), 2));

    world.store(Some("hello"), 9);
    world.run(secs(2));
    assert_eq!(std::mem::take(&mut world.watched), [(Some("hello".into()), 5)]);
    // The first value is longer than the memory, and the second one is empty.
    world.store(Some(&"x".repeat(1000)), 10);
    world.run(secs(2));
    world.store(Some(""), 11);
    world.run(secs(2));
    assert_eq!(std::mem::take(&mut world.watched), [(Some("x".repeat(384)), 1000), (Some("".into()), 0)]);
    // Another key in the store has changed. Nothing is reported.
    world.server.index = 12;
    world.wake_reads();
    world.run(secs(2));
    // The key was deleted.
    world.store(None, 13);
    world.run(secs(2));
    assert_eq!(std::mem::take(&mut world.watched), [(None, 0)]);
    assert_eq!(world.dialled, 2);
}

#[test]
fn a_watch_survives_servers_that_are_silent_or_restored_or_refuse() {
    let mut world = World::new(true);
    world.store(Some("one"), 100);
    world.meet_server();
    world.agent.command(world.now, Command::Watch { key: "a/b" }).unwrap();
    world.run(secs(5));
    assert_eq!(std::mem::take(&mut world.watched), [(Some("one".into()), 3)]);
    // The server does not answer in time. The next read asks for the current value at once.
    let dialled = world.dialled;
    world.run(secs(100));
    assert!(world.dialled > dialled, "a silent server must be given up");
    assert_eq!(world.watched, [], "the value is the same");
    // The server was restored from an old snapshot, so the index is lower. The agent must not wait for the old index.
    world.store(Some("old"), 3);
    world.run(secs(2));
    assert_eq!(std::mem::take(&mut world.watched), [(Some("old".into()), 3)]);
    let last = world.server.calls.iter().filter(|(method, _)| method == "KVS.Get").count();
    world.run(secs(20));
    let reads = world.server.calls.iter().filter(|(method, _)| method == "KVS.Get").count() - last;
    assert!(reads <= 1, "{reads} reads of one value");
    // The read is refused. It is not repeated at once.
    world.server.errors.insert("KVS.Get", "Permission denied".into());
    world.server.index = 4;
    world.wake_reads();
    let count = |world: &World| world.server.calls.iter().filter(|(method, _)| method == "KVS.Get").count();
    let before = count(&world);
    world.run(secs(14));
    assert_eq!(count(&world), before);
    world.run(secs(17));
    assert!((before + 1..before + 3).contains(&count(&world)));
    // The watch was ended. There are no more reads.
    world.server.errors.clear();
    world.agent.command(world.now, Command::Watch { key: "" }).unwrap();
    let before = count(&world);
    world.run(secs(200));
    assert_eq!((count(&world), world.watched.len()), (before, 0));
}

#[test]
fn two_keys_are_watched_in_turn() {
    let mut world = World::new(true);
    world.server.index = 5;
    world.meet_server();
    world.agent.watch_second(world.now, "c").unwrap();
    world.agent.command(world.now, Command::Watch { key: "a/b" }).unwrap();
    world.run(secs(5));
    assert_eq!(std::mem::take(&mut world.watched), [(None, 0), (None, 0)]);
    // Both have the same value in this store, and each is reported once.
    world.store(Some("hello"), 7);
    world.run(secs(5));
    assert_eq!(std::mem::take(&mut world.watched), [(Some("hello".into()), 5), (Some("hello".into()), 5)]);
    let reads = world.server.calls.iter().filter(|(method, _)| method == "KVS.Get");
    let keys: Vec<_> = reads.map(|(_, args)| args["Key"].as_str().unwrap().to_owned()).collect();
    assert!(keys.len() > 3 && keys.windows(2).all(|pair| pair[0] != pair[1]), "{keys:?}");
    assert_eq!(world.dialled, 2, "they share a connection");
    // The first watch ends, and the second one goes on.
    world.agent.command(world.now, Command::Watch { key: "" }).unwrap();
    world.store(Some("bye"), 8);
    world.run(secs(5));
    assert_eq!(std::mem::take(&mut world.watched), [(Some("bye".into()), 3)]);
}

#[test]
#[cfg(feature = "beside-updates")]
fn three_keys_are_watched_beside_that_of_updates() {
    let mut world = World::new(true);
    world.server.index = 5;
    world.meet_server();
    world.agent.command(world.now, Command::Watch { key: "a" }).unwrap();
    world.agent.watch_second(world.now, "b").unwrap();
    world.agent.watch_third(world.now, "c").unwrap();
    world.agent.watch_for_updates(world.now, "d").unwrap();
    world.run(secs(5));
    assert_eq!(std::mem::take(&mut world.watched), vec![(None, 0); 4]);
    world.store(Some("hello"), 7);
    world.run(secs(30));
    assert_eq!(world.watched, vec![(Some("hello".into()), 5); 4]);
}

#[test]
fn the_application_cannot_replace_the_watch_for_updates() {
    let mut world = World::new(true);
    world.server.index = 5;
    world.meet_server();
    world.agent.watch_for_updates(world.now, "d").unwrap();
    world.agent.watch_second(world.now, "c").unwrap();
    world.agent.command(world.now, Command::Watch { key: "a/b" }).unwrap();
    world.run(secs(5));
    let reads = world.server.calls.iter().filter(|(method, _)| method == "KVS.Get");
    let keys: Vec<_> = reads.map(|(_, args)| args["Key"].as_str().unwrap()).collect();
    assert_eq!(keys[..3], ["d", "a/b", "c"]);
    assert_eq!(std::mem::take(&mut world.watched).len(), 3);
    world.agent.command(world.now, Command::Watch { key: "" }).unwrap();
    world.store(Some("hello"), 7);
    world.run(secs(5));
    assert_eq!(world.watched.len(), 2);
    for (error, is_denied) in [("No cluster leader", false), ("Permission denied", true)] {
        world.server.errors.insert("KVS.Get", error.into());
        world.run(secs(120));
        assert_eq!(world.agent.are_updates_denied(), is_denied, "{error}");
    }
    world.server.errors.clear();
    world.run(secs(60));
    assert!(!world.agent.are_updates_denied());
}

#[test]
fn an_agent_with_one_connection_polls() {
    let mut world = World::new(true);
    world.agent.poll_watched_keys(world.now);
    world.agent.command(world.now, Command::Watch { key: "a/b" }).unwrap();
    world.store(Some("one"), 5);
    // It waits for a server.
    world.run(secs(3));
    world.meet_server();
    world.run(secs(2));
    assert_eq!(std::mem::take(&mut world.watched), [(Some("one".into()), 3)]);
    let reads = |world: &World| -> Vec<_> {
        world.server.calls.iter().filter(|(method, _)| method == "KVS.Get").map(|(_, args)| args.clone()).collect()
    };
    let before = reads(&world).len();
    world.run(secs(60));
    assert_eq!((reads(&world).len() - before, world.watched.len()), (6, 0), "the value is the same");
    // The value has the memory of the watch, and not that of other calls.
    world.store(Some(&"x".repeat(1000)), 6);
    world.run(secs(10));
    assert_eq!(std::mem::take(&mut world.watched), [(Some("x".repeat(384)), 1000)]);
    // Another key is read at once. The answer about a key that was given up meanwhile is not reported.
    world.agent.command(world.now, Command::Watch { key: "c" }).unwrap();
    world.agent.command(world.now, Command::Watch { key: "d" }).unwrap();
    world.pump();
    assert_eq!(std::mem::take(&mut world.watched).len(), 1);
    assert_eq!(reads(&world).last().unwrap()["Key"], "d");
    // A refusal is not the end of the key.
    world.server.errors.insert("KVS.Get", "Permission denied".into());
    world.run(secs(60));
    world.server.errors.clear();
    world.store(Some("two"), 7);
    world.run(secs(30));
    assert_eq!(world.watched, [(Some("two".into()), 3)]);
    assert!(reads(&world).iter().all(|args| args["MinQueryIndex"].as_u64().unwrap_or(0) == 0), "no read waits");
    assert_eq!(world.dialled, 1);
}

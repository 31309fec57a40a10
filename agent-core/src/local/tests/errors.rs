//! What anti-entropy does when a call fails or is refused.

use serde_json::json;

use super::*;

/// A read does not tell whether the catalog has the right address. So a refused registration is repeated once in each
/// full sync.
#[test]
fn a_new_address_is_sent_until_the_servers_take_it() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    server.take_methods();
    sync.on_moved(at(1), &mut local);
    assert_eq!(sync.next(at(1), &mut rng, 1, &mut local), Some(Call::Node));
    sync.on_reply(at(1), &mut rng, 1, Call::Node, "Permission denied", &mut local);
    assert_eq!(sync.next(at(1), &mut rng, 1, &mut local), None, "not at once");
    let mut due = at(1);
    for registers in [1, 0] {
        due = sync.due(&local, due);
        run(due, &mut sync, &mut local, &mut rng, &mut server);
        let methods = server.take_methods();
        assert_eq!(methods.iter().filter(|method| **method == "Register").count(), registers, "{methods:?}");
    }
}

/// An agent may lack the right to register its node. The leader registers the node in this case.
#[test]
fn a_refused_node_is_not_sent_again_if_the_catalog_is_right() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    assert!(call(at(0), &mut sync, &mut local, &mut rng, &mut server), "services");
    assert!(call(at(0), &mut sync, &mut local, &mut rng, &mut server), "checks");
    assert_eq!(sync.next(at(0), &mut rng, 1, &mut local), Some(Call::Node));
    sync.on_reply(at(0), &mut rng, 1, Call::Node, "Permission denied", &mut local);
    assert_eq!(sync.next(at(0), &mut rng, 1, &mut local), None);
    run(at(0), &mut Sync::new(at(0), FULL), &mut local, &mut rng, &mut server);
    server.take_methods();
    let due = sync.due(&local, at(1));
    run(due, &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.take_methods(), ["NodeServiceList", "NodeChecks"]);
}

#[test]
fn only_the_first_retry_is_quick_and_large_clusters_spread_it() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    let mut now = at(0);
    for _ in 0..2 {
        for millis in [1_500..=3_000, 15_000..=30_000, 15_000..=30_000] {
            sync.on_failure(now, &mut rng, 3, &mut local);
            let wait = sync.due(&local, now).saturating_since(now);
            assert!(millis.contains(&wait.as_millis()), "{wait:?}");
            now += wait;
        }
        run(now, &mut sync, &mut local, &mut rng, &mut server);
    }

    let mut per_second = [0; 14];
    for _ in 0..10_000 {
        let mut sync = Sync::new(now, FULL);
        sync.on_failure(now, &mut rng, 10_000, &mut local);
        per_second[sync.due(&local, now).saturating_since(now).as_millis() as usize / 1000] += 1;
    }
    assert!(per_second.iter().all(|&calls| calls < 1000), "{per_second:?}");
}

#[test]
fn errors_are_obeyed() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    // An old server: the other method is tried at once.
    server.errors.insert("NodeServiceList", "rpc: can't find method Catalog.NodeServiceList".into());
    // Denied: no more tries before the next full sync.
    server.errors.insert("Register", "rpc error making call: Permission denied".into());
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.take_methods(), ["NodeServiceList", "NodeServices", "NodeChecks", "Register", "Register"]);
    assert!(sync.due(&local, at(0)) >= at(60));
    // Any other refusal does not delay other entries, and is tried again after 15 to 30 s.
    server.errors.insert("Register", "failed inserting check".into());
    local.register_check(at(1), &mut rng, &CheckDef { id: "disk", ..TTL }).unwrap();
    local.deregister("web-1").unwrap();
    run(at(1), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.take_methods(), ["Deregister", "Register"]);
    let due = sync.due(&local, at(1));
    assert!(due >= at(16) && due <= at(31), "{due:?}");
    server.errors.clear();
    run(due, &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.take_methods(), ["Register"]);
    assert!(server.checks.contains_key("disk"));
    // No leader: everything waits.
    server.errors.insert("Register", "rpc error making call: No cluster leader".into());
    local.register(due, &mut rng, &web()).unwrap();
    run(due, &mut sync, &mut local, &mut rng, &mut server);
    assert!(sync.due(&local, due) >= due + Duration::from_millis(1500));
}

#[test]
fn what_the_servers_refuse_to_write_is_marked_until_the_catalog_has_it() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    let denied = |local: &Local<'_>| {
        (local.service("web-1").unwrap().is_denied(), local.checks().filter(|check| check.is_denied()).count())
    };
    assert_eq!(denied(&local), (false, 0));
    // The token has lost its right, and a check changes.
    server.errors.insert("Register", "rpc error making call: Permission denied".into());
    let id = local.checks().find(|check| check.service_id() == "web-1").unwrap().id().to_owned();
    let index = local.check_index(&id).unwrap();
    let before = local.check(&id).unwrap().health();
    let after = if before == Health::Critical { Health::Passing } else { Health::Critical };
    local.report(at(1), &mut rng, index, after, &Output::Parts(&["changed"]));
    run(at(1), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(denied(&local), (false, 1));
    // The next full sync is refused, too.
    let due = sync.due(&local, at(1));
    run(due, &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(denied(&local), (false, 1));
    server.errors.clear();
    local.changed = false;
    sync.on_tokens(due);
    run(due, &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!((denied(&local), local.changed), ((false, 0), true));
}

/// If our token may not remove entries that others have registered for our node, we must not retry without end.
#[test]
fn strays_that_may_not_be_removed_wait_for_the_next_full_sync() {
    let mut memory = Memory::new(2, 2, 4096);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    for id in ["a", "b", "c", "d"] {
        server.services.insert(id.into(), json!({"ID": id, "Service": id}));
    }
    server.errors.insert("Deregister", "Permission denied".into());
    local.register(at(0), &mut rng, &web()).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    assert!(sync.due(&local, at(0)) >= at(60), "{:?}", sync.due(&local, at(0)));
}

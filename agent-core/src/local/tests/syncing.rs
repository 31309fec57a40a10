//! What anti-entropy writes to the catalog, and when.

use std::collections::BTreeMap;

use serde_json::json;

use super::*;
use crate::local::{due::Due, sync::scale};

#[test]
fn a_full_sync_brings_the_catalog_to_our_state_and_then_rests() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    server.services.insert("consul".into(), json!({"ID": "consul", "Service": "consul"}));
    server.checks.insert("serfHealth".into(), json!({"CheckID": "serfHealth", "Status": "passing"}));
    server.services.insert("old".into(), json!({"ID": "old", "Service": "old"}));
    server.checks.insert("stale".into(), json!({"CheckID": "stale", "Name": "stale"}));
    local.register(at(0), &mut rng, &web()).unwrap();
    local.register_check(at(0), &mut rng, &CheckDef { id: "disk", ..TTL }).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.services.keys().map(String::as_str).collect::<Vec<_>>(), ["consul", "web-1"]);
    assert_eq!(server.checks.keys().map(String::as_str).collect::<Vec<_>>(), ["disk", "serfHealth", "service:web-1"]);
    assert_eq!(server.node["Meta"], json!({"rack": "7", "empty": ""}));
    assert!(local.service("web-1").unwrap().in_sync() && local.check("disk").unwrap().in_sync());
    let methods = server.take_methods();
    assert_eq!(methods[..3], ["NodeServiceList", "NodeChecks", "Register"]);
    // One call each for the two lists, the node, the service with its check, and the node's check, and two removals.
    assert_eq!(methods.len(), 7);

    // The next full sync comes after 1 to 2 minutes and finds nothing to write.
    let due = sync.due(&local, at(1));
    assert!(due >= at(60) && due <= at(120), "{due:?}");
    run(due, &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.take_methods(), ["NodeServiceList", "NodeChecks"]);

    // Another client changes our records, and the next full sync restores them.
    server.services.get_mut("web-1").unwrap()["Port"] = 1.into();
    server.checks.get_mut("disk").unwrap()["Status"] = "passing".into();
    let due = sync.due(&local, due);
    run(due, &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.take_methods(), ["NodeServiceList", "NodeChecks", "Register", "Register"]);
    assert_eq!(server.services["web-1"]["Port"], 8080);
    assert_eq!(server.checks["disk"]["Status"], "critical");
}

/// If the metadata changes during a call, that call contains the old metadata or none.
#[test]
fn new_metadata_is_sent_after_a_call_under_way() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    let index = local.check_index("service:web-1").unwrap();
    local.report(at(1), &mut rng, index, Health::Passing, &Output::Parts(&["fine"]));
    let call = sync.next(at(1), &mut rng, 1, &mut local).unwrap();
    assert!(matches!(call, Call::Push(_)), "{call:?}");
    sync.emit(&mut Writer::new(&mut [0; 2048]), call, &us(), &mut local);
    sync.on_moved(at(1), &mut local);
    sync.on_reply(at(1), &mut rng, 1, call, "", &mut local);
    assert_eq!(sync.next(at(1), &mut rng, 1, &mut local), None, "the round ends");
    assert_eq!(sync.next(at(1), &mut rng, 1, &mut local), Some(Call::Node));
    // The same during the registration of the node.
    sync.on_moved(at(1), &mut local);
    sync.on_reply(at(1), &mut rng, 1, Call::Node, "", &mut local);
    assert_eq!(sync.next(at(1), &mut rng, 1, &mut local), None, "the round ends");
    assert_eq!(sync.next(at(1), &mut rng, 1, &mut local), Some(Call::Node));
    sync.on_reply(at(1), &mut rng, 1, Call::Node, "", &mut local);
    assert_ne!(sync.next(at(1), &mut rng, 1, &mut local), Some(Call::Node));
}

#[test]
fn what_checks_say_may_be_discarded() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    let index = local.check_index("service:web-1").unwrap();
    for (discards, output) in [(false, "fine"), (true, ""), (false, "fine")] {
        local.discards_output = discards;
        let health = if discards { Health::Warning } else { Health::Passing };
        local.report(at(1), &mut rng, index, health, &Output::Parts(&["fine"]));
        run(at(1), &mut sync, &mut local, &mut rng, &mut server);
        assert_eq!(server.checks["service:web-1"]["Output"], output);
    }
}

#[test]
fn a_change_is_synced_at_once_but_output_alone_waits() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    server.take_methods();
    let index = local.check_index("service:web-1").unwrap();
    let report = |local: &mut Local<'_>, rng: &mut Rng, now, health, output: &str| {
        local.report(now, rng, index, health, &Output::Parts(&[output]));
    };
    report(&mut local, &mut rng, at(1), Health::Passing, "fine");
    run(at(1), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.take_methods(), ["Register"]);
    assert_eq!(server.checks["service:web-1"]["Output"], "fine");
    report(&mut local, &mut rng, at(2), Health::Passing, "fine");
    report(&mut local, &mut rng, at(2), Health::Passing, "finer");
    run(at(2), &mut sync, &mut local, &mut rng, &mut server);
    assert!(server.calls.is_empty());
    // A full sync meanwhile does not see a difference.
    let full = sync.due(&local, at(2));
    run(full, &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.take_methods(), ["NodeServiceList", "NodeChecks"]);
    // The new output is sent 2.5 to 7.5 minutes after the change.
    for slot in 0..8 {
        local.unschedule(slot);
    }
    let due = local.next_due();
    assert!(due >= at(152) && due <= at(452), "{due:?}");
    assert_eq!(local.due_check(due), Some(index));
    assert_eq!(local.due_work(index, due), Some(Due::Synced));
    run(due, &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.checks["service:web-1"]["Output"], "finer");
}

#[test]
fn the_catalog_learns_at_once_why_a_new_check_fails() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    let index = local.check_index("service:web-1").unwrap();
    assert_eq!(local.check_at(index).unwrap().health(), Health::Critical, "before its first run");
    for (now, output, known) in [(1, "refused", "refused"), (2, "timeout", "refused")] {
        local.report(at(now), &mut rng, index, Health::Critical, &Output::Parts(&[output]));
        run(at(now), &mut sync, &mut local, &mut rng, &mut server);
        assert_eq!(server.checks["service:web-1"]["Output"], known);
    }
}

/// For each check in the catalog: the name and the first tag of its service. The catalog copies them when the check is
/// registered.
fn copied(server: &Server) -> BTreeMap<&str, (&str, &str)> {
    let (mut services, mut checks) = (BTreeMap::new(), BTreeMap::new());
    for (_, args) in &server.calls {
        let service = &args["Service"];
        if let (Some(id), Some(name), Some(tag)) =
            (service["ID"].as_str(), service["Service"].as_str(), service["Tags"][0].as_str())
        {
            services.insert(id, (name, tag));
        }
        for check in args["Checks"].as_array().into_iter().flatten() {
            checks.insert(check["CheckID"].as_str().unwrap(), services[check["ServiceID"].as_str().unwrap()]);
        }
    }
    checks
}

#[test]
fn checks_follow_the_name_and_tags_of_their_service() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    let check = CheckDef { name: "alive", ..TTL };
    // A check with its own token is not sent in the same call as its service.
    let own = CheckDef { id: "own", service_id: "web-1", token: "of-own", ..TTL };
    local.register(at(0), &mut rng, &ServiceDef { checks: &[check], ..web() }).unwrap();
    local.register_check(at(0), &mut rng, &own).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(copied(&server), BTreeMap::from([("own", ("web", "v1")), ("service:web-1", ("web", "v1"))]));
    server.take_methods();

    local.register(at(2), &mut rng, &ServiceDef { name: "site", tags: &["v2"], checks: &[check], ..web() }).unwrap();
    run(at(2), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(copied(&server), BTreeMap::from([("own", ("site", "v2")), ("service:web-1", ("site", "v2"))]));
    assert_eq!(server.take_methods(), ["Register", "Register"]);

    // The connection fails after the service was sent. The full sync that follows finds no other difference.
    local.register(at(3), &mut rng, &ServiceDef { tags: &["v3"], checks: &[check], ..web() }).unwrap();
    assert!(call(at(3), &mut sync, &mut local, &mut rng, &mut server));
    sync.on_failure(at(3), &mut rng, 3, &mut local);
    sync.on_command(at(3));
    run(at(3), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(copied(&server), BTreeMap::from([("own", ("web", "v3")), ("service:web-1", ("web", "v3"))]));
    assert_eq!(server.take_methods(), ["Register", "Register", "NodeServiceList", "NodeChecks"]);

    // The agent starts again with other tags in its settings.
    let mut memory = Memory::new(8, 8, 8192);
    let (mut local, mut sync) = (memory.local(), Sync::new(at(4), FULL));
    local.register(at(4), &mut rng, &ServiceDef { tags: &["v4"], checks: &[check], ..web() }).unwrap();
    local.register_check(at(4), &mut rng, &own).unwrap();
    run(at(4), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(copied(&server), BTreeMap::from([("own", ("web", "v4")), ("service:web-1", ("web", "v4"))]));
}

#[test]
fn tags_that_others_chose_stay_whatever_else_they_wrote() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &ServiceDef { enable_tag_override: true, ..web() }).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    let theirs = json!({"ID": "web-1", "Service": "web", "Tags": ["canary"], "Port": 80});
    server.services.insert("web-1".into(), theirs.clone());
    let due = sync.due(&local, at(1));
    run(due, &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.services["web-1"], theirs);
}

#[test]
fn entries_registered_again_while_being_removed_stay() {
    let mut memory = Memory::new(1, 2, 2048);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    local.deregister("web-1").unwrap();
    let call = sync.next(at(1), &mut rng, 3, &mut local).unwrap();
    assert!(matches!(call, Call::Drop(_)));
    local.register(at(1), &mut rng, &web()).unwrap();
    sync.on_reply(at(1), &mut rng, 3, call, "", &mut local);
    assert!(local.service("web-1").is_some_and(|service| !service.in_sync()));
    // A new service may take the only slot from a deleted one. A full sync finds the deleted one again.
    local.deregister("web-1").unwrap();
    local.register(at(2), &mut rng, &ServiceDef { id: "api", ..web() }).unwrap();
    run(at(2), &mut sync, &mut local, &mut rng, &mut server);
    assert!(server.services.contains_key("api"));
    sync.on_command(at(3));
    for _ in 0..3 {
        run(at(3), &mut sync, &mut local, &mut rng, &mut server);
    }
    assert!(!server.services.contains_key("web-1"));
    assert!(sync.due(&local, at(3)) > at(3), "a stray without a slot is no reason to spin");
}

/// The catalog still has these checks, because the service returned before its removal was sent.
#[test]
fn checks_that_a_service_had_before_it_returned_are_removed_at_once() {
    let mut memory = Memory::new(2, 2, 4096);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    assert_eq!(server.checks.len(), 1);
    local.deregister("web-1").unwrap();
    local.register(at(1), &mut rng, &ServiceDef { checks: &[], ..web() }).unwrap();
    run(at(1), &mut sync, &mut local, &mut rng, &mut server);
    assert!(server.services.contains_key("web-1") && server.checks.is_empty(), "{:?}", server.checks);
}

#[test]
fn scale_grows_with_the_logarithm() {
    // rpc.md §7.
    for (members, want) in [(1, 1), (128, 1), (256, 2), (512, 3), (1024, 4), (4096, 6), (8192, 7)] {
        assert_eq!(scale(members), want, "{members}");
    }
}

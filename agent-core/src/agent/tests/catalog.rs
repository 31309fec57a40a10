//! Registrations reach the catalog, and calls go to a server that works.

use super::*;

#[test]
fn a_service_is_registered_and_kept_in_sync_on_one_connection() {
    let mut world = World::new(true);
    world.run(secs(5));
    assert_eq!(world.dialled, 0, "there is nobody to call");
    let checks = [check(TTL)];
    let web = ServiceDef { name: "web", port: 80, checks: &checks, ..ServiceDef::default() };
    world.agent.command(world.now, Command::Register(&web)).unwrap();
    world.meet_server();
    world.run(secs(5));
    assert_eq!(world.server.services["web"]["Port"], 80);
    assert_eq!(world.server.checks["service:web"]["Status"], "critical");
    assert!(world.agent.local().service("web").unwrap().in_sync());
    let update = Command::UpdateTtl { id: "service:web", health: Health::Passing, output: "fine" };
    world.agent.command(world.now, update).unwrap();
    world.pump();
    assert_eq!(world.server.checks["service:web"]["Status"], "passing");
    world.agent.command(world.now, Command::Deregister { id: "web" }).unwrap();
    world.pump();
    assert!(world.server.services.is_empty() && world.server.checks.is_empty());
    world.run(secs(300));
    assert_eq!(world.dialled, 1);
    let methods = world.server.take_methods();
    let count = |name: &str| methods.iter().filter(|method| *method == name).count();
    assert!((2..=7).contains(&count("NodeServiceList")), "{methods:?}");
    assert!((9..=21).contains(&count("Update")), "{methods:?}");
    assert!(world.agent.stats().calls > 10 && world.agent.stats().calls_failed == 0);
}

#[test]
fn a_lost_server_is_dialled_again() {
    let mut world = World::new(true);
    world.server_up = false;
    world.meet_server();
    world.run(secs(40));
    assert!((1..=4).contains(&world.dialled), "dialled {} times in 40 s", world.dialled);
    world.server_up = true;
    world.run(secs(31));
    let methods = world.server.take_methods();
    assert!(methods.contains(&"NodeServiceList".to_string()), "{methods:?} {:?}", world.agent.sync);
    // The server restarts between two calls. The next call uses a new connection at once.
    let dialled = world.dialled;
    let id = *world.open.keys().next().unwrap();
    world.agent.handle_stream(world.now, id, StreamInput::Eof);
    world.open.remove(&id);
    world.agent.command(world.now, Command::Sync).unwrap();
    world.pump();
    assert_eq!(world.server.take_methods()[..2], ["NodeServiceList", "NodeChecks"]);
    assert_eq!(world.dialled, dialled + 1);
    // The server sends invalid data. The connection is closed, and the call is repeated later.
    let id = *world.open.keys().next().unwrap();
    world.agent.handle_stream(world.now, id, StreamInput::Data(&[0xc1; 50]));
    world.pump();
    assert!(world.open.is_empty());
    world.run(secs(130));
    assert!(!world.open.is_empty());
}

#[test]
fn a_service_critical_for_too_long_is_deregistered() {
    let mut world = World::new(false);
    let checks = [CheckDef { deregister_critical_after: secs(60), ..check(TTL) }];
    let web = ServiceDef { name: "web", checks: &checks, ..ServiceDef::default() };
    world.agent.command(world.now, Command::Register(&web)).unwrap();
    world.run(secs(59));
    assert!(world.agent.local().service("web").is_some());
    world.run(secs(2));
    assert!(world.agent.local().service("web").is_none());
}

#[test]
fn a_new_leader_gets_waiting_registrations_soon() {
    for announced in [false, true] {
        let mut world = World::new(true);
        world.server.errors.insert("Register", "rpc error making call: No cluster leader".into());
        world.meet_server();
        while world.server.calls.iter().filter(|(method, _)| method == "Catalog.Register").count() < 2 {
            world.run(secs(1));
        }
        world.server.errors.clear();
        world.server.take_methods();
        if announced {
            let mut packet = [0; 128];
            let mut w = Writer::new(&mut packet);
            w.byte(crate::wire::envelope::USER);
            let event = crate::wire::serf::UserEvent { coalesce: false, ltime: 1, name: NEW_LEADER, payload: b"s1" };
            event.emit(&mut w);
            let len = w.finish().unwrap();
            world.agent.handle_datagram(world.now, Port::Gossip, SERVER, &mut packet[..len]);
        }
        // After its second failure, the agent waits for at least 5 s. At most 1 s of them is over.
        world.run(secs(3));
        assert_eq!(world.server.take_methods().contains(&"Register".into()), announced);
    }
}

#[cfg(feature = "mesh")]
#[test]
fn a_proxy_is_written_again_only_if_the_catalog_differs() {
    use serde_json::json;

    use crate::rpc::fake::pack;

    let mut world = World::new(true);
    let def = ServiceDef { name: "proxy", port: 80, ..ServiceDef::default() };
    let deep = (0..20).fold(json!(1), |inner, _| json!({ "a": inner }));
    let upstream = json!({ "DestinationName": "db", "Config": { "limits": { "most": 5 }, "deep": deep } });
    let fields = json!({ "Kind": "connect-proxy", "Proxy": { "Upstreams": [upstream] } });
    for wrong in [json!({ "ID": "other" }), json!([])] {
        assert!(world.agent.register_in_mesh(world.now, &def, &pack(&wrong)).is_err(), "{wrong}");
    }
    world.server.is_for_machine = true;
    world.agent.register_in_mesh(world.now, &def, &pack(&fields)).unwrap();
    world.meet_server();
    world.run(secs(5));
    let written = world.server.services["proxy"].clone();
    assert_eq!((&written["Kind"], &written["Proxy"]), (&fields["Kind"], &fields["Proxy"]));

    // Servers add empty fields.
    let stored = world.server.services.get_mut("proxy").unwrap();
    stored["Connect"] = json!({ "Native": false, "SidecarService": null });
    stored["Proxy"]["Upstreams"][0]["MeshGateway"] = json!({ "Mode": "" });
    world.server.take_methods();
    world.run(secs(300));
    let methods = world.server.take_methods();
    assert!(methods.iter().any(|it| it == "NodeServiceList") && methods.iter().all(|it| it != "Register"));

    for (path, value) in [("/Kind", json!("")), ("/Proxy/Upstreams/0/Config/limits/most", json!(6))] {
        *world.server.services.get_mut("proxy").unwrap().pointer_mut(path).unwrap() = value;
        world.run(secs(300));
        assert_eq!(world.server.services["proxy"], written, "{path}");
    }
}

#[cfg(feature = "watch")]
#[test]
fn extra_metadata_is_copied_and_never_blocks_the_registration() {
    let mut world = World::new(true);
    world.agent.set_meta(world.now, &[("rack", "9"), ("release", "0")]);
    world.meet_server();
    for number in 1..50 {
        let number = std::format!("{number}");
        world.agent.set_extra_meta(world.now, &[("release", &number)]).unwrap();
        world.run(secs(5));
        assert_eq!(world.server.node["Meta"], serde_json::json!({"rack": "9", "release": number}));
    }
    assert!(world.agent.set_extra_meta(world.now, &[("long", &"x".repeat(250))]).is_err());
    assert!(world.agent.set_extra_meta(world.now, &[("a\0b", "c")]).is_err());
    let is_refused = |len: usize| {
        world.agent.set_meta(world.now, Box::leak(Box::new([("long", &*"x".repeat(len).leak())])));
        world.agent.set_extra_meta(world.now, &[("release", "49")]).unwrap();
        world.agent.set_extra_meta(world.now, &[("more", &"x".repeat(240))]).is_err()
    };
    assert!((100..1280).step_by(100).any(is_refused));
    world.run(secs(5));
    assert_eq!(world.server.node["Meta"]["release"], "49");
}

#[test]
fn a_failover_is_no_rejection_and_makes_the_agent_choose_a_server_again() {
    for (error, problem) in [
        ("No cluster leader: raft is busy, try again", None),
        ("rpc error making call: raft apply failed: leadership lost while committing log", None),
        ("rpc error making call: node is not the leader", None),
        ("timed out enqueuing operation", None),
        ("rpc error getting client: failed to get conn", Some(SyncProblem::NoServer)),
    ] {
        let mut world = World::board();
        world.server.errors.insert("Register", error.into());
        world.register(TTL);
        world.run(secs(60));
        assert_eq!(world.agent.sync_problem(), problem, "{error}");
        assert!((6..=14).contains(&world.dialled), "{error}: {} connections", world.dialled);
        world.server.errors.clear();
        world.run(secs(10));
        assert!(world.server.checks.contains_key("c"), "{error}");
        assert_eq!(world.agent.sync_problem(), None, "{error}");
    }
}

#[test]
fn a_full_disk_is_no_rejection_and_keeps_the_connection() {
    for error in ["No cluster leader has disk space: the disk is full", "the disk of this server's data_dir is full"] {
        let mut world = World::board();
        world.server.errors.insert("Register", format!("rpc error making call: {error}"));
        world.register(TTL);
        world.run(secs(60));
        assert_eq!((world.agent.sync_problem(), world.dialled), (None, 1), "{error}");
        world.server.errors.clear();
        world.run(secs(10));
        assert!(world.server.checks.contains_key("c"), "{error}");
    }
}

#[test]
fn a_deleted_node_does_not_return_without_its_failing_check() {
    let mut world = World::board();
    world.register(TTL);
    world.run(secs(1));
    world.server.delete_node();
    world.agent.command(world.now, Command::Register(&ServiceDef::new("shop", 80))).unwrap();
    world.run(Duration::ZERO);
    assert_eq!(world.server.checks["c"]["Status"], "critical");
}

#[test]
fn new_metadata_brings_back_the_checks_of_a_deleted_node() {
    let mut world = World::board();
    world.register(TTL);
    world.run(secs(1));
    world.server.delete_node();
    world.agent.set_meta(world.now, &[("rack", "7")]);
    world.run(Duration::ZERO);
    assert_eq!(world.server.checks["c"]["Status"], "critical");
}

#[test]
fn only_the_repair_of_a_deleted_node_reads_from_the_leader() {
    let mut world = World::board();
    world.register(TTL);
    world.run(secs(1));
    // As after a restart, the agent finds the catalog up to date, and has no index until its first write.
    world.agent.sync = crate::local::sync::Sync::new(world.now, secs(60));
    world.server.calls.clear();
    world.run(secs(1));
    assert_eq!(world.server.take_methods(), ["NodeServiceList", "NodeChecks"]);
    let take_allow_stale = |world: &mut World| -> Vec<bool> {
        world.server.calls.drain(..).filter_map(|(_, args)| args["AllowStale"].as_bool()).collect()
    };
    for port in 80..83 {
        world.server.delete_node();
        world.agent.command(world.now, Command::Register(&ServiceDef::new("shop", port))).unwrap();
        world.run(Duration::ZERO);
        assert_eq!(world.server.checks["c"]["Status"], "critical");
        assert_eq!(take_allow_stale(&mut world), [false, false]);
    }
    world.run(secs(120));
    assert_eq!(take_allow_stale(&mut world), [true, true]);
}

#[test]
fn the_first_create_index_after_an_upgrade_of_the_servers_is_followed_by_one_read() {
    let mut world = World::new(true);
    world.server.canned.insert("Register", json!({}));
    world.meet_server();
    world.run(secs(5));
    world.server = Server::default();
    for (port, calls) in [(80, &["Register", "NodeServiceList", "NodeChecks"][..]), (81, &["Register"])] {
        world.agent.command(world.now, Command::Register(&ServiceDef::new("shop", port))).unwrap();
        world.run(Duration::ZERO);
        assert_eq!(world.server.take_methods(), calls);
    }
}

#[test]
fn a_restored_node_keeps_its_overridden_tags() {
    let mut world = World::board();
    let service = ServiceDef { tags: &["replica"], enable_tag_override: true, ..ServiceDef::new("db", 5432) };
    world.agent.command(world.now, Command::Register(&service)).unwrap();
    world.run(secs(1));
    world.server.create_index += 7;
    world.server.services.get_mut("db").unwrap()["Tags"] = json!(["primary"]);
    world.register(TTL);
    world.run(secs(1));
    assert_eq!(world.server.take_methods(), ["Register", "Register", "NodeServiceList", "NodeChecks"]);
    assert_eq!(world.server.services["db"]["Tags"], json!(["primary"]));
}

#[test]
fn denials_cause_at_most_one_full_sync_in_15_seconds() {
    let mut world = World::board();
    world.server.errors.insert("Register", "Permission denied".into());
    for port in 1..=40 {
        world.agent.command(world.now, Command::Register(&ServiceDef::new("shop", port))).unwrap();
        world.run(secs(1));
    }
    assert_eq!(world.server.take_methods().iter().filter(|method| *method == "NodeChecks").count(), 3);
}

#[cfg(feature = "ordering")]
#[test]
fn an_initial_status_does_not_replace_a_failure_from_before_the_start() {
    let mut world = World::new(true);
    let failure = serde_json::json!({"CheckID": "raid", "Name": "raid", "Status": "critical", "Output": "degraded"});
    world.server.checks.insert("raid".into(), failure);
    let rare = CheckKind::Host { interval: secs(1_000_000), timeout: secs(10), label: "script", key: 1 };
    let raid = CheckDef { name: "raid", status: Health::Passing, ..check(rare) };
    world.agent.command(world.now, Command::RegisterCheck(&raid)).unwrap();
    world.meet_server();
    world.run(secs(300));
    assert_eq!(world.server.checks["raid"]["Status"], "critical");

    world.agent.run_check_by(world.now, "raid", world.now);
    world.pump();
    let id = world.agent.check_id("raid").unwrap();
    world.agent.handle_check(world.now, id, Health::Passing, "");
    world.pump();
    assert_eq!(world.server.checks["raid"]["Status"], "passing");
}

#[test]
fn a_new_check_runs_soon_on_request_and_then_keeps_its_interval() {
    let mut world = World::board();
    let hourly = CheckKind::Host { interval: secs(3600), timeout: secs(1), label: "script", key: 1 };
    world.agent.command(world.now, Command::RegisterCheck(&CheckDef { name: "raid", ..check(hourly) })).unwrap();
    let has_run = |world: &World| world.agent.local().checks().all(|check| check.has_run());
    assert!(!has_run(&world));
    world.agent.run_new_checks_by(world.now, world.now + secs(5));
    world.run(secs(10));
    assert!(has_run(&world));
}

#[cfg(feature = "reasons")]
#[test]
fn a_removal_has_its_reason_also_after_an_outage_of_the_servers() {
    let mut world = World::board();
    let checks = [CheckDef { deregister_critical_after: secs(60), ..check(TTL) }];
    let failing = ServiceDef { name: "failing", checks: &checks, ..ServiceDef::default() };
    for service in [failing, ServiceDef::new("retired", 0)] {
        world.agent.command(world.now, Command::Register(&service)).unwrap();
    }
    world.run(secs(5));
    world.server.services.insert("stray".into(), serde_json::json!({"ID": "stray", "Service": "stray"}));
    world.server.errors.insert("Deregister", "No cluster leader".into());
    for id in ["earlier", "retired"] {
        world.agent.restore_reaped(id);
    }
    world.agent.command(world.now, Command::Deregister { id: "retired" }).unwrap();
    world.run(secs(300));
    assert_eq!(Vec::from_iter(world.agent.local().reaped_services()), ["failing", "earlier"]);
    let removes_check =
        |(method, args): &(String, serde_json::Value)| method == "Catalog.Deregister" && args["CheckID"].is_string();
    assert!(!world.server.calls.iter().any(removes_check), "a service would look healthy without its check");
    world.server.errors.clear();
    world.server.calls.clear();
    world.run(secs(300));
    assert_eq!(world.agent.local().reaped_services().count(), 0);

    let removals = world.server.calls.iter().filter(|(method, _)| method == "Catalog.Deregister");
    let mut reasons =
        Vec::from_iter(removals.filter_map(|(_, args)| Some((args["ServiceID"].as_str()?, args["Reason"].as_str()))));
    reasons.sort_unstable();
    assert_eq!(
        reasons,
        [("earlier", Some("critical")), ("failing", Some("critical")), ("retired", Some("requested")), ("stray", None)]
    );
}

#[cfg(feature = "reasons")]
#[test]
fn a_removal_keeps_its_reason_if_the_token_of_its_service_is_refused() {
    // The servers return in different steps of a sync.
    for outage in (0..300).step_by(10) {
        let mut world = World::board();
        let checks = [CheckDef { deregister_critical_after: secs(60), ..check(TTL) }];
        let web = ServiceDef { name: "web", token: "revoked", checks: &checks, ..ServiceDef::default() };
        world.agent.command(world.now, Command::Register(&web)).unwrap();
        world.server.errors.insert("Deregister", "No cluster leader".into());
        world.run(secs(outage));
        world.server.errors.insert("Deregister", "ACL not found".into());
        world.server.calls.clear();
        world.run(secs(300));
        let removals = world.server.calls.iter().filter(|(method, _)| method == "Catalog.Deregister");
        // The removal of the check has no reason, and must not come between them.
        let sent = removals.take(2).map(|(_, args)| (args["Token"] == "revoked", args["Reason"].as_str()));
        assert_eq!(Vec::from_iter(sent), [(true, Some("critical")), (false, Some("critical"))], "{outage}");

        // The node's token was refused too, and works again.
        assert_eq!(Vec::from_iter(world.agent.local().reaped_services()), ["web"], "{outage}");
        world.server.errors.clear();
        world.server.calls.clear();
        world.run(secs(300));
        let removal = world.server.calls.iter().find(|(method, _)| method == "Catalog.Deregister");
        assert_eq!(removal.unwrap().1["Reason"], "critical", "{outage}");
        assert_eq!(world.agent.local().pending_removals(), 0, "{outage}");
    }
}

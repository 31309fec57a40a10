use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use serde_json::json;

use super::{
    state::Output,
    sync::{Call, Identity, Sync, scale},
    *,
};
use crate::{
    api::CommandError,
    health::Health,
    rand::Rng,
    rpc::fake::Server,
    wire::{
        msgpack::Writer,
        rpc::{Reply, request},
    },
};

/// Time between two full syncs.
const FULL: Duration = Duration::from_secs(60);

struct Memory {
    services: Vec<ServiceSlot>,
    checks: Vec<CheckSlot>,
    text: Vec<u8>,
}

impl Memory {
    fn new(services: usize, checks: usize, text: usize) -> Self {
        Memory {
            services: vec![ServiceSlot::EMPTY; services],
            checks: vec![CheckSlot::EMPTY; checks],
            text: vec![0; text],
        }
    }

    fn local(&mut self) -> Local<'_> {
        let Memory { services, checks, text } = self;
        Local::new(LocalRegions { services, checks, text }, 1000, Duration::from_secs(300))
    }
}

const META: &[(&str, &str)] = &[("rack", "7"), ("empty", "")];

fn us() -> Identity<'static> {
    Identity {
        start: ("", ""),
        node: request::Node {
            id: "6f1e2d3c-0000-4000-8000-000000000001",
            name: "n1",
            address: "127.0.0.7".parse().unwrap(),
            tagged_addresses: &[("lan", "127.0.0.7")],
            meta: META,
        },
        datacenter: "dc1",
        token: "",
        default_token: "",
    }
}

fn web() -> ServiceDef<'static> {
    ServiceDef {
        id: "web-1",
        name: "web",
        tags: &["v1", "edge"],
        address: "10.0.0.1",
        port: 8080,
        meta: &[("k", "v")],
        tagged_addresses: &[("wan", "203.0.113.1", 80)],
        checks: &[TTL],
        ..ServiceDef::default()
    }
}

const TTL: CheckDef<'static> = CheckDef::ttl("", Duration::from_secs(30));

fn at(secs: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(secs)
}

/// Makes calls until there are none left to make.
fn run(now: Instant, sync: &mut Sync, local: &mut Local<'_>, rng: &mut Rng, server: &mut Server) {
    for _ in 0..100 {
        if !call(now, sync, local, rng, server) {
            return;
        }
    }
    panic!("the sync does not come to rest");
}

/// Makes the next call. Returns false if there is none.
fn call(now: Instant, sync: &mut Sync, local: &mut Local<'_>, rng: &mut Rng, server: &mut Server) -> bool {
    let Some(call) = sync.next(now, rng, 3, local) else { return false };
    let mut out = [0; 2048];
    let mut w = Writer::new(&mut out);
    request::header(&mut w, 1, sync.method(call));
    sync.emit(&mut w, call, &us(), local);
    let len = w.finish().unwrap();
    let (taken, bytes) = server.answer(&out[..len]).unwrap();
    assert_eq!(taken, len);
    let mut reply = Reply::new();
    reply.feed(&bytes, &mut |item| sync.on_item(item, &us(), local)).unwrap();
    assert!(reply.is_done());
    sync.on_reply(now, rng, 3, call, reply.error(), local);
    true
}

#[test]
fn a_registration_reads_as_it_was_given() {
    let mut memory = Memory::new(4, 4, 4096);
    let mut local = memory.local();
    let mut rng = Rng::from_seed(&[1; 32]);
    local.register(at(0), &mut rng, &web()).unwrap();
    let service = local.service("web-1").unwrap();
    assert_eq!((service.id(), service.name(), service.address(), service.port()), ("web-1", "web", "10.0.0.1", 8080));
    assert!(service.tags().eq(["v1", "edge"]));
    assert!(service.meta().eq([("k", "v")]));
    assert!(service.tagged_addresses().eq([("wan", "203.0.113.1", 80)]));
    assert_eq!((service.weights(), service.enable_tag_override()), ((1, 1), false));
    let check = local.check("service:web-1").unwrap();
    assert_eq!((check.name(), check.kind(), check.service_id()), ("Service 'web' check", "ttl", "web-1"));
    assert_eq!((check.service_name(), check.health(), check.output()), ("web", Health::Critical, ""));
    let two = ServiceDef { id: "", checks: &[TTL, TTL], ..web() };
    local.register(at(0), &mut rng, &two).unwrap();
    assert!(local.check("service:web:1").is_some() && local.check("service:web:2").is_some());
    local.deregister("web").unwrap();
    assert!(local.service("web").is_none() && local.check("service:web:1").is_none());
    assert_eq!(local.deregister("web"), Err(CommandError::Unknown));
}

#[test]
fn what_cannot_work_is_refused_and_changes_nothing() {
    let mut memory = Memory::new(2, 2, 900);
    let mut local = memory.local();
    let mut rng = Rng::from_seed(&[1; 32]);
    let long = "x".repeat(MAX_ID + 1);
    let invalid = [
        ServiceDef { name: "", ..web() },
        ServiceDef { id: "consul", ..web() },
        ServiceDef { address: "0.0.0.0", ..web() },
        ServiceDef { id: &long, ..web() },
        ServiceDef { checks: &[CheckDef { id: "serfHealth", ..TTL }], ..web() },
        ServiceDef { checks: &[CheckDef { kind: CheckKind::Ttl { ttl: Duration::ZERO }, ..TTL }], ..web() },
    ];
    for def in invalid {
        assert!(matches!(local.register(at(0), &mut rng, &def), Err(CommandError::Invalid(_))), "{def:?}");
    }
    let body = "x".repeat(800);
    let full = [
        (ServiceDef { checks: &[TTL, TTL, TTL], ..web() }, "checks"),
        (ServiceDef { meta: &[("a", &body), ("b", &body)], ..web() }, "a call's buffer"),
        (ServiceDef { meta: &[("a", &body)], checks: &[], ..web() }, "text"),
    ];
    for (def, region) in full {
        assert_eq!(local.register(at(0), &mut rng, &def), Err(CommandError::Full(region)));
    }
    let check = CheckDef { id: "c", service_id: "nosuch", ..TTL };
    assert_eq!(local.register_check(at(0), &mut rng, &check), Err(CommandError::Unknown));
    assert_eq!(local.services().count() + local.checks().count(), 0);
    let url = CheckKind::Http {
        url: "ftp://x/",
        method: "",
        headers: &[],
        body: "",
        tls_skip_verify: false,
        interval: Duration::from_secs(1),
        timeout: Duration::ZERO,
    };
    assert!(local.register_check(at(0), &mut rng, &CheckDef { id: "c", kind: url, ..TTL }).is_err());
}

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
    sync.on_moved(at(1), &mut local);
    sync.on_reply(at(1), &mut rng, 1, call, "", &mut local);
    assert_eq!(sync.next(at(1), &mut rng, 1, &mut local), Some(Call::Node));
    // The same during the registration of the node.
    sync.on_moved(at(1), &mut local);
    sync.on_reply(at(1), &mut rng, 1, Call::Node, "", &mut local);
    assert_eq!(sync.next(at(1), &mut rng, 1, &mut local), Some(Call::Node));
    sync.on_reply(at(1), &mut rng, 1, Call::Node, "", &mut local);
    assert_ne!(sync.next(at(1), &mut rng, 1, &mut local), Some(Call::Node));
}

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

/// Another client may remove a service from the catalog. If the state of its check changes then, both must be
/// registered again at once.
#[test]
fn a_check_brings_its_lost_service_back() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    let index = local.check_index("service:web-1").unwrap();
    local.report(at(1), &mut rng, index, Health::Warning, &Output::Parts(&["slow"]));
    // If the server refuses the service as well, nothing is repeated at once.
    let error = "failed inserting check: Missing service registration";
    for (kind, error) in [(CHECK, error), (0, "Permission denied")] {
        let call = sync.next(at(1), &mut rng, 1, &mut local).unwrap();
        assert!(matches!(call, Call::Push(key) if key & CHECK == kind), "{call:?}");
        sync.emit(&mut Writer::new(&mut [0; 2048]), call, &us(), &mut local);
        sync.on_reply(at(1), &mut rng, 1, call, error, &mut local);
    }
    assert_eq!(sync.next(at(1), &mut rng, 1, &mut local), None);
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
    assert_eq!(local.due_work(index, due), Some(super::due::Due::Synced));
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
    assert_eq!(server.take_methods(), ["Register", "NodeServiceList", "NodeChecks", "Register"]);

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
    assert!(sync.due(&local, due) >= due + Duration::from_secs(15));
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

/// The calls of a sync under way had the old tokens, so what was refused must be sent again.
#[test]
fn new_tokens_during_a_full_sync_start_another_one() {
    let mut memory = Memory::new(8, 8, 8192);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    server.errors.insert("Register", "Permission denied".into());
    // Two reads, and the registrations of the node and the service.
    for _ in 0..4 {
        assert!(call(at(0), &mut sync, &mut local, &mut rng, &mut server));
    }
    server.errors.clear();
    sync.on_tokens(at(0));
    assert!(!call(at(0), &mut sync, &mut local, &mut rng, &mut server), "this sync is over");
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    assert!(server.services.contains_key("web-1"));
    assert!(sync.due(&local, at(0)) >= at(60));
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

/// Calls about the node carry the node's token, calls about a service its own token or the default one.
#[test]
fn every_call_has_its_token() {
    let mut memory = Memory::new(2, 2, 4096);
    let mut local = memory.local();
    let (mut rng, sync) = (Rng::from_seed(&[1; 32]), Sync::new(at(0), FULL));
    local.register(at(0), &mut rng, &web()).unwrap();
    local.register(at(0), &mut rng, &ServiceDef { id: "b", token: "of-b", checks: &[], ..web() }).unwrap();
    let us = Identity { token: "of-node", default_token: "of-all", ..us() };
    for (call, wanted) in [
        (Call::Services, "of-node"),
        (Call::Node, "of-node"),
        (Call::Push(0), "of-all"),
        (Call::Push(1), "of-b"),
        (Call::Drop(0), "of-node"),
        (Call::Drop(1), "of-b"),
    ] {
        let mut out = [0; 2048];
        let mut w = Writer::new(&mut out);
        sync.emit(&mut w, call, &us, &mut local);
        let len = w.finish().unwrap();
        let has = |token: &&str| out[..len].windows(token.len()).any(|part| part == token.as_bytes());
        let found: Vec<&str> = ["of-node", "of-all", "of-b"].into_iter().filter(has).collect();
        assert_eq!(found, [wanted], "{call:?}");
    }
}

/// Whoever registers a check for the service of somebody else must not write it with the owner's token.
#[test]
fn separate_checks_do_not_use_the_token_of_their_service() {
    let mut memory = Memory::new(2, 4, 4096);
    let mut local = memory.local();
    let (mut rng, sync) = (Rng::from_seed(&[1; 32]), Sync::new(at(0), FULL));
    let us = Identity { token: "of-node", default_token: "of-all", ..us() };
    // The token, and the name of the strange check if the call is about it.
    let token_of = |local: &mut Local<'_>, call: Call| {
        let mut out = [0; 2048];
        let mut w = Writer::new(&mut out);
        sync.emit(&mut w, call, &us, local);
        let len = w.finish().unwrap();
        let has = |text: &&str| out[..len].windows(text.len()).any(|part| part == text.as_bytes());
        ["of-node", "of-all", "of-web", "strange"].into_iter().filter(has).collect::<Vec<_>>().join(" ")
    };
    let push = |local: &Local<'_>, id: &str| Call::Push(local.check_index(id).unwrap() as u16 | CHECK);
    let listed = CheckDef { id: "listed", ..TTL };
    let own = ServiceDef { id: "web-1", token: "of-web", checks: &[listed], ..web() };
    local.register(at(0), &mut rng, &own).unwrap();
    let strange = CheckDef { id: "strange", service_id: "web-1", ..TTL };
    local.register_separate_check(at(0), &mut rng, &strange).unwrap();
    let (first, second) = (push(&local, "listed"), push(&local, "strange"));
    assert_eq!([token_of(&mut local, first), token_of(&mut local, second)], ["of-web", "of-all strange"]);
    assert_eq!(token_of(&mut local, Call::Push(0)), "of-web", "this call does not carry the strange check either");

    // Replaced by somebody without a token, a check of the service loses its token. The owner can get it back.
    local.register_separate_check(at(0), &mut rng, &CheckDef { id: "listed", ..strange }).unwrap();
    assert_eq!(token_of(&mut local, first), "of-all");
    local.register_check(at(0), &mut rng, &CheckDef { id: "listed", ..strange }).unwrap();
    assert_eq!(token_of(&mut local, first), "of-web");
    // A check is removed with the token that has registered it.
    local.deregister_check("listed").unwrap();
    local.deregister_check("strange").unwrap();
    let drops = [first, second].map(|call| match call {
        Call::Push(key) => token_of(&mut local, Call::Drop(key)),
        other => panic!("{other:?}"),
    });
    assert_eq!(drops, ["of-web", "of-node strange"]);
}

/// The slot of a deleted entry has room for only one new entry.
#[test]
fn a_service_whose_checks_find_no_room_is_refused_whole() {
    let mut memory = Memory::new(2, 2, 4096);
    let mut local = memory.local();
    let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
    let [a, b, c] = ["a", "b", "c"].map(|id| CheckDef { id, ..TTL });
    for check in [&a, &b] {
        local.register_check(at(0), &mut rng, check).unwrap();
    }
    run(at(0), &mut sync, &mut local, &mut rng, &mut server);
    local.deregister_check("b").unwrap();
    let checks: &'static [CheckDef<'static>] = Box::leak(Box::new([b, c]));
    let refused = local.register(at(1), &mut rng, &ServiceDef { checks, ..web() });
    assert_eq!(refused, Err(CommandError::Full("checks")));
    assert!(local.service("web-1").is_none());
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

#[derive(Clone, Debug)]
enum Step {
    Register(u8, u8),
    Deregister(u8),
    Check(u8, u8),
    DropCheck(u8),
    Report(u8, u8, u8),
    Sync,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0u8..6, 0u8..4).prop_map(|(id, checks)| Step::Register(id, checks)),
        (0u8..6).prop_map(Step::Deregister),
        (0u8..8, 0u8..7).prop_map(|(id, service)| Step::Check(id, service)),
        (0u8..8).prop_map(Step::DropCheck),
        (0u8..8, 0u8..3, 0u8..90).prop_map(|(id, health, len)| Step::Report(id, health, len)),
        Just(Step::Sync),
    ]
}

proptest! {
    /// Any steps in any order with little memory: nothing panics, and full syncs make the catalog equal to our state.
    #[test]
    fn the_catalog_follows(steps in proptest::collection::vec(step(), 1..60)) {
        let mut memory = Memory::new(4, 6, 2500);
        let mut local = memory.local();
        let (mut rng, mut server, mut sync) = (Rng::from_seed(&[1; 32]), Server::default(), Sync::new(at(0), FULL));
        let mut now = at(0);
        for step in steps {
            now += Duration::from_secs(1);
            match step {
                Step::Register(id, checks) => {
                    let (id, checks) = (format!("s{id}"), vec![TTL; checks.into()]);
                    let _ = local.register(now, &mut rng, &ServiceDef { id: &id, checks: &checks, ..web() });
                }
                Step::Deregister(id) => drop(local.deregister(&format!("s{id}"))),
                Step::Check(id, service) => {
                    let service = if service == 6 { String::new() } else { format!("s{service}") };
                    let def = CheckDef { id: &format!("c{id}"), service_id: &service, ..TTL };
                    let _ = local.register_check(now, &mut rng, &def);
                }
                Step::DropCheck(id) => drop(local.deregister_check(&format!("c{id}"))),
                Step::Report(id, health, len) => {
                    if let Some(index) = local.check_index(&format!("c{id}")) {
                        let health = [Health::Passing, Health::Warning, Health::Critical][usize::from(health)];
                        let text = "é".repeat(len.into());
                        local.report(now, &mut rng, index, health, &Output::Parts(&[&text]));
                        let whole = text.starts_with(local.check_at(index).unwrap().output());
                        prop_assert!(whole);
                    }
                }
                Step::Sync => run(now, &mut sync, &mut local, &mut rng, &mut server),
            }
        }
        // In the worst case, every entry that found no slot needs a full sync.
        for _ in 0..30 {
            sync.on_command(now);
            run(now, &mut sync, &mut local, &mut rng, &mut server);
        }
        let ours: BTreeSet<String> = local.services().map(|service| service.id().to_string()).collect();
        prop_assert_eq!(ours, server.services.keys().cloned().collect::<BTreeSet<_>>());
        let ours: BTreeSet<(String, String)> =
            local.checks().map(|check| (check.id().to_string(), check.health().as_str().to_string())).collect();
        let theirs: BTreeSet<(String, String)> =
            server.checks.iter().map(|(id, check)| (id.clone(), check["Status"].as_str().unwrap().into())).collect();
        prop_assert_eq!(ours, theirs);
    }
}

/// The tables have several groups of the index, and fill up now and then.
#[cfg(feature = "index")]
#[test]
fn the_index_changes_no_result() {
    let mut index = <LocalIndex as zerocopy::FromZeros>::new_zeroed();
    for seed in 0..4 {
        let (mut plain, mut indexed) = (Memory::new(140, 200, 1 << 20), Memory::new(140, 200, 1 << 20));
        let mut sides = [plain.local(), indexed.local()]
            .map(|local| (local, Sync::new(at(0), FULL), Rng::from_seed(&[1; 32]), Server::default()));
        assert!(sides[1].0.use_index(&mut index));
        let mut choice = Rng::from_seed(&[seed; 32]);
        for second in 0..2000 {
            let (now, step, checks) = (at(second), choice.below(12), vec![TTL; choice.below(3)]);
            let (service, check) = (format!("s{}", choice.below(200)), format!("c{}", choice.below(100)));
            let seen = sides.each_mut().map(|(local, sync, rng, server)| {
                let result = match step {
                    0..5 => local.register(now, rng, &ServiceDef { id: &service, checks: &checks, ..web() }),
                    5 => local.deregister(&service),
                    6 => local.register_check(now, rng, &CheckDef { id: &check, service_id: &service, ..TTL }),
                    7 => local.register_check(now, rng, &CheckDef { id: &check, ..TTL }),
                    8 => local.deregister_check(&check),
                    9 => crate::checks::ttl::update(now, rng, local, &check, Health::Passing, &service),
                    _ => Ok(()),
                };
                let due = local.due_check(now).inspect(|&index| local.unschedule(index));
                while step > 9 && call(now, sync, local, rng, server) {}
                for owner in ["", &service] {
                    let found: BTreeSet<&str> = local.checks_of(owner).map(|check| check.id()).collect();
                    let all = local.checks().filter(|check| check.service_id() == owner);
                    assert_eq!(found, all.map(|check| check.id()).collect());
                }
                let in_sync = local.checks().filter(Check::in_sync).count();
                (result, due, local.next_due(), in_sync, server.services.len(), server.checks.len())
            });
            assert_eq!(seen[0], seen[1], "seed {seed}, second {second}");
        }
        assert_eq!(sides[0].3.services, sides[1].3.services);
        assert_eq!(sides[0].3.checks, sides[1].3.checks);
        assert!(sides[1].0.services().count() > 64);
    }
}

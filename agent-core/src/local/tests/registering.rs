//! Registrations as the local state keeps them, and those that it refuses.

use super::*;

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

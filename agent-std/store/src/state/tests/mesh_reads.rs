//! Tests of blocking reads for the proxies and native instances of a service.

use std::{
    pin::pin,
    task::{Context, Waker},
};

use super::*;
use crate::state::records::ServiceRecord;

/// An instance, with its node and the status of its checks.
type Instance = (Arc<Node>, NodeService, Vec<String>);

/// Returns what a read for `web` gets, after a comparison with a search through all nodes.
fn read(bench: &Bench) -> (u64, Vec<Instance>) {
    let state = bench.store.state();
    let shown = |(node, service): (&NodeEntry, &ServiceRecord)| {
        let checks = node.checks.iter().filter(|check| [service.id(), ""].contains(&check.service_id()));
        (node.node.clone(), service.to_model(), checks.map(|check| check.status().to_owned()).collect())
    };
    let serves =
        |it: &ServiceRecord| it.stands_for().eq_ignore_ascii_case("web") || it.is_native() && it.name() == "web";
    let all = state.nodes().flat_map(|node| node.services.iter().map(move |service| (node, &**service)));
    let (index, found) = state.mesh_instances("Web");
    let found: Vec<Instance> = found.into_iter().map(shown).collect();
    assert_eq!(found, all.filter(|(_, service)| serves(service)).map(shown).collect::<Vec<_>>());
    (index, found)
}

/// Registers a service. `role` is `native`, the destination of a proxy, or empty.
fn instance(on: &str, id: &str, name: &str, role: &str) -> RegisterRequest {
    let mut service = NodeService { id: id.into(), service: name.into(), ..<_>::default() };
    service.connect.native = role == "native";
    if !matches!(role, "native" | "") {
        (service.kind, service.proxy.destination_service_name) = (CONNECT_PROXY.into(), role.into());
    }
    RegisterRequest { service: Some(service), ..node(on, "") }
}

/// Applies a command, and returns whether it has woken the reads for `web`.
fn wakes(bench: &mut Bench, command: Command) -> bool {
    let bytes = command.encode().unwrap();
    bench.index += 1;
    let mut watch = bench.store.watch(vec![Interest::Topic(Topic::Mesh("web".into()))]);
    assert_eq!(Outcome::decode(&bench.store.apply(bench.index, 0, &bytes)).unwrap().error, "");
    pin!(watch.changed()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn other_services_wake_no_read() {
    let mut bench = Bench::default();
    assert!(wakes(&mut bench, register(instance("a", "1", "p", "web"))));
    let before = read(&bench);
    for other in [instance("a", "2", "web", ""), instance("a", "3", "q", "db"), instance("b", "1", "db", "native")] {
        assert!(!wakes(&mut bench, register(other)));
    }
    assert_eq!(read(&bench), before);
}

proptest! {
    #[test]
    fn each_change_wakes_the_reads_and_has_a_greater_index(
        steps in proptest::collection::vec(("[ab]", "[123]", "web|p|P|q", "web|WEB|db|native|", 0..7_u8), 0..30),
    ) {
        let mut bench = Bench::default();
        for (on, id, name, role, step) in steps {
            let gone = |service_id| DeregisterRequest { node: on.clone(), service_id, ..<_>::default() };
            let status = if step % 2 == 0 { "passing" } else { "warning" }.to_owned();
            let service_id = if step < 5 { id.clone() } else { String::new() };
            let check = HealthCheck { check_id: format!("c{service_id}"), service_id, status, ..<_>::default() };
            let command = match step {
                0 => Command::Deregister(gone(id)),
                1 if id == "1" => Command::Deregister(gone(String::new())),
                _ => register(RegisterRequest { check: (step > 2).then_some(check), ..instance(&on, &id, &name, &role) }),
            };
            let (before, is_woken, after) = (read(&bench), wakes(&mut bench, command), read(&bench));
            prop_assert!(after.1 == before.1 || is_woken && after.0 > before.0, "{before:?} became {after:?}");
        }
        let (before, mut snapshot) = (read(&bench), Vec::new());
        bench.store.state().write_snapshot(&mut snapshot).unwrap();
        bench.store.restore(&mut &snapshot[..]).unwrap();
        prop_assert_eq!(read(&bench), before);
    }
}

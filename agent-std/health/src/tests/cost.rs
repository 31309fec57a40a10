//! The work of the model grows with the number of checks, and not with its square. Work is the number of times that a
//! field of a check or service is read.

use std::cell::Cell;

use agent_base::{
    getters,
    listed::{ListedCheck, ListedService},
    model::{HealthCheck, ListingRequest, Map, NodeService},
};

use crate::*;

thread_local!(static READS: Cell<u64> = const { Cell::new(0) });

struct Counted<T>(T);

impl<T> Counted<T> {
    fn read(&self) -> &T {
        READS.set(READS.get() + 1);
        &self.0
    }
}

impl ListedCheck for Counted<HealthCheck> {
    getters! {
        self:
        id -> &str = self.read().id();
        node -> &str = self.read().node();
        name -> &str = self.read().name();
        status -> &str = self.read().status();
        service_id -> &str = self.read().service_id();
        service_name -> &str = self.read().service_name();
        output -> &str = self.read().output();
        notes -> &str = self.read().notes();
        kind -> &str = self.read().kind();
        modify_index -> u64 = self.read().modify_index();
    }
}

impl ListedService for Counted<NodeService> {
    getters! {
        self:
        id -> &str = self.read().id();
        name -> &str = self.read().name();
        address -> &str = self.read().address();
        port -> i64 = self.read().port();
        meta -> Option<&Map<String>> = self.read().meta();
    }

    fn any_tag<'a>(&'a self, test: &mut dyn FnMut(&'a str) -> bool) -> bool {
        self.read().any_tag(test)
    }
}

/// The ID, name and service of a check, and the ID and name of a service on the same node. `#` stands for their number.
type Shape = [&'static str; 5];

/// Returns the work for all that `status`, the web UI and alerts compute about one node with `count` failing checks.
fn work(shape: Shape, count: usize) -> u64 {
    let (mut checks, mut services) = (Vec::new(), Map::new());
    for number in 0..count {
        let [check_id, name, service_id, id, service] = shape.map(|text| text.replace('#', &number.to_string()));
        let service_name = if service_id.is_empty() { String::new() } else { service.clone() };
        let (node, status) = ("host".into(), "critical".into());
        checks.push(Counted(HealthCheck { node, check_id, name, status, service_id, service_name, ..<_>::default() }));
        services.insert(id.clone(), Counted(NodeService { id, service, ..<_>::default() }));
    }
    let nodes = [NodeView {
        id: "",
        name: "host",
        address: "",
        tagged_addresses: None,
        meta: None,
        services: services.values().map(|service| service as _).collect(),
        checks: checks.iter().map(|check| check as _).collect(),
    }];
    READS.set(0);
    let health = Health::new(&nodes, Finding::announced("host", [("acl_denied", "check:x")].into_iter(), true), false);
    let overview = Overview::new(&health, &ListingRequest { by: Some("auto".into()), ..<_>::default() });
    assert!(overview.problem_count > 1);
    for list in ["nodes", "services"] {
        let request = ListingRequest { list: list.into(), ..<_>::default() };
        Page::new(&health, &ListingQuery::new(&request).unwrap());
    }
    assert_eq!(health.symptoms().len(), count + 1);
    let absence = health.absence();
    assert!(checks.iter().all(|check| absence("host", &check.0.check_id) != Absence::Removed));
    READS.get()
}

#[test]
fn ten_times_the_failing_checks_take_at_most_fifteen_times_the_work() {
    for shape in [
        ["c#", "page", "web", "web", "web"],
        ["c#", "page", "web#", "web#", "web"],
        ["c#", "page", "web#", "web#", "web#"],
        ["_service_maintenance:web#", "", "web#", "web#", "web#"],
        // Checks of the node count for all its services.
        ["c#", "disk", "", "web#", "web"],
        ["c#", "disk", "", "web#", "web#"],
        ["c#", "disk #", "", "web#", "web#"],
    ] {
        let [small, large] = [1_000, 10_000].map(|count| work(shape, count));
        println!("{shape:?}: {small} and {large} reads");
        assert!(large <= 15 * small, "{shape:?}: {small} and {large} reads");
    }
}

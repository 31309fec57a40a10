//! Two datacenters are in one federation. With real servers on both sides, this tests the scenario itself.

use agent_tests::{
    scenario::federation::{federates, gives_up},
    subject::Program::{Consul, Lictor},
};

#[test]
#[ignore = "it only tests the scenario"]
fn consul_federates_with_consul() {
    federates((Consul, 1), (Consul, 1)).unwrap();
}

#[test]
fn lictor_joins_a_real_datacenter() {
    federates((Consul, 1), (Lictor, 3)).unwrap();
}

#[test]
fn a_real_server_joins_ours() {
    federates((Lictor, 1), (Consul, 1)).unwrap();
}

/// Repeats everything with three servers on both sides.
#[test]
#[ignore = "only with --long"]
fn larger_datacenters() {
    federates((Lictor, 3), (Consul, 3)).unwrap();
    federates((Lictor, 3), (Lictor, 3)).unwrap();
}

#[test]
#[ignore = "it only tests the scenario"]
fn consul_gives_up() {
    gives_up(Consul).unwrap();
}

#[test]
fn lictor_gives_up() {
    gives_up(Lictor).unwrap();
}

//! A client is among real agents. With the real Consul or Serf as the subject, this tests the scenarios themselves.

use agent_tests::{
    scenario::{clones, join, keys, member::Subject, pool},
    subject::Program,
};

#[test]
#[ignore = "it only tests the scenario"]
fn consul_stays_alive() {
    join::stays_alive(Program::Consul, true).unwrap();
}

#[test]
#[ignore = "it only tests the scenario"]
fn consul_services_follow() {
    join::services_follow(Program::Consul).unwrap();
}

#[test]
#[ignore = "it only tests the scenario"]
fn consul_leaves() {
    join::leaves(Program::Consul).unwrap();
}

#[test]
#[ignore = "it only tests the scenario"]
fn consul_fails_and_returns() {
    join::fails_and_returns(Program::Consul).unwrap();
}

#[test]
#[ignore = "it only tests the scenario"]
fn consul_refutes() {
    join::refutes(Program::Consul).unwrap();
}

#[test]
#[ignore = "it only tests the scenario"]
fn serf_joins_and_leaves() {
    pool::joins(Subject::Serf, true, true).unwrap();
}

#[test]
#[ignore = "it only tests the scenario"]
fn serf_hands_events_on() {
    pool::hands_events_on(Subject::Serf).unwrap();
}

#[test]
fn lictor_hands_events_on() {
    pool::hands_events_on(Subject::Lictor).unwrap();
}

#[test]
fn lictor_heeds_the_filters_of_queries() {
    pool::heeds_filters().unwrap();
}

#[test]
fn a_label_keeps_pools_apart() {
    pool::is_kept_apart_by_its_label().unwrap();
}

#[test]
fn lictor_relays_answers_and_coalesces_events() {
    pool::relays_and_coalesces().unwrap();
}

#[test]
fn clones_among_real_agents_are_told_apart() {
    clones::are_told_apart().unwrap();
}

#[test]
fn lictor_stays_alive_plain() {
    join::stays_alive(Program::Lictor, false).unwrap();
}

#[test]
fn lictor_stays_alive_encrypted() {
    join::stays_alive(Program::Lictor, true).unwrap();
}

#[test]
fn lictor_services_follow() {
    join::services_follow(Program::Lictor).unwrap();
}

#[test]
fn lictor_leaves() {
    join::leaves(Program::Lictor).unwrap();
}

#[test]
fn lictor_fails_and_returns() {
    join::fails_and_returns(Program::Lictor).unwrap();
}

#[test]
fn lictor_refutes() {
    join::refutes(Program::Lictor).unwrap();
}

#[test]
fn lictor_joins_a_serf_pool_and_leaves() {
    pool::joins(Subject::Lictor, true, true).unwrap();
}

#[test]
fn lictor_joins_a_plain_serf_pool_fails_and_returns() {
    pool::joins(Subject::Lictor, false, false).unwrap();
}

#[test]
fn a_real_server_rotates_keys() {
    keys::rotates(Program::Consul, Program::Lictor).unwrap();
}

#[test]
fn our_server_rotates_keys() {
    keys::rotates(Program::Lictor, Program::Consul).unwrap();
}

#[test]
#[ignore = "it only tests the scenario"]
fn consul_finds_back() {
    join::finds_back(Program::Consul, false).unwrap();
}

#[test]
fn lictor_finds_back_after_a_crash_only() {
    join::finds_back(Program::Lictor, false).unwrap();
}

#[test]
fn lictor_finds_back_after_a_leave_too() {
    join::finds_back(Program::Lictor, true).unwrap();
}

//! Servers are stopped on purpose, or started by mistake.

use agent_tests::{
    scenario::{mesh_authority, servers},
    subject::Program,
};

#[test]
fn a_leader_that_stops_hands_over() {
    servers::leader_stops().unwrap();
}

#[test]
#[ignore = "long"]
fn a_server_leaves_in_time_after_its_only_peer_has_failed() {
    servers::last_server_leaves().unwrap();
}

#[test]
#[ignore = "long"]
fn a_leave_that_costs_the_majority_names_the_remedy() {
    servers::leave_costs_the_majority().unwrap();
}

#[test]
fn an_interrupted_leave_is_reported_as_failed() {
    servers::leave_is_interrupted().unwrap();
}

#[test]
fn a_server_without_free_descriptors_says_so_once() {
    servers::descriptors_run_out().unwrap();
}

#[test]
fn servers_of_different_clusters_are_named() {
    servers::clusters_stay_apart().unwrap();
}

#[test]
fn failed_servers_have_successors() {
    servers::failed_servers_are_succeeded().unwrap();
}

#[test]
fn a_server_that_becomes_a_client_loses_its_vote() {
    servers::server_becomes_client().unwrap();
}

#[test]
fn a_client_that_moves_from_consul_keeps_its_registrations() {
    servers::client_moves_from_consul().unwrap();
}

#[test]
fn a_reload_reads_the_definitions_again() {
    servers::definitions_follow_the_files(Program::Lictor).unwrap();
}

#[test]
fn a_reload_of_consuls_does_the_same() {
    servers::definitions_follow_the_files(Program::Consul).unwrap();
}

#[test]
fn the_mesh_waits_for_all_servers() {
    mesh_authority::waits_for_all_servers().unwrap();
}

//! Three servers and a real client. With real servers, this tests the scenarios themselves.

use std::time::Duration;

use agent_tests::{
    scenario::{cli, mesh_answers, rpc, sidecars},
    subject::Program,
};

#[test]
fn consul_servers_serve_a_consul_client() {
    rpc::client_is_served(Program::Consul).unwrap();
}

#[test]
fn consul_servers_lose_nothing_with_their_leader() {
    rpc::leader_dies(Program::Consul).unwrap();
}

#[test]
fn lictor_servers_serve_a_consul_client() {
    rpc::client_is_served(Program::Lictor).unwrap();
}

#[test]
fn lictor_servers_lose_nothing_with_their_leader() {
    rpc::leader_dies(Program::Lictor).unwrap();
}

#[test]
fn a_consul_server_gets_the_sidecars_of_a_lictor_client() {
    sidecars::reach_the_catalog(Program::Consul, Program::Lictor).unwrap();
}

#[test]
fn a_lictor_server_gets_the_sidecars_of_a_lictor_client() {
    sidecars::reach_the_catalog(Program::Lictor, Program::Lictor).unwrap();
}

#[test]
fn the_real_command_line_works_through_a_consul_leaders_death() {
    cli::works_through_a_leaders_death(Program::Consul).unwrap();
}

#[test]
fn the_real_command_line_works_through_a_lictor_leaders_death() {
    cli::works_through_a_leaders_death(Program::Lictor).unwrap();
}

#[test]
fn idle_servers_write_nothing() {
    // Many periodic tasks that could write run every 30 s, so the test must take longer.
    cli::idle_servers_write_nothing(Program::Lictor, Duration::from_secs(35)).unwrap();
}

#[test]
fn the_mesh_answers_as_consul_does() {
    mesh_answers::match_the_recording(Program::Lictor, Program::Lictor).unwrap();
}

#[test]
fn the_mesh_answers_so_through_a_client_of_consul() {
    mesh_answers::match_the_recording(Program::Lictor, Program::Consul).unwrap();
}

#[test]
fn the_mesh_of_consuls_servers_answers_so_through_our_client() {
    mesh_answers::match_the_recording(Program::Consul, Program::Lictor).unwrap();
}

//! Tests that our servers restore snapshot archives of real Consul servers, and the other way round.

use agent_tests::{
    scenario::{mesh_authority, snapshot},
    subject::Program,
};

#[test]
fn lictor_restores_consuls_archive() {
    snapshot::restores(Program::Consul, Program::Lictor).unwrap();
}

#[test]
fn consul_restores_lictors_archive() {
    snapshot::restores(Program::Lictor, Program::Consul).unwrap();
}

#[test]
fn consul_refuses_bad_archives() {
    snapshot::refuses(Program::Consul).unwrap();
}

#[test]
fn lictor_refuses_bad_archives() {
    snapshot::refuses(Program::Lictor).unwrap();
}

#[test]
fn the_authority_of_consul_moves_to_lictor() {
    mesh_authority::moves(Program::Consul, Program::Lictor).unwrap();
}

#[test]
fn the_authority_of_lictor_moves_to_consul() {
    mesh_authority::moves(Program::Lictor, Program::Consul).unwrap();
}

#[test]
fn the_key_of_the_authority_stays_secret() {
    mesh_authority::keeps_its_key().unwrap();
}

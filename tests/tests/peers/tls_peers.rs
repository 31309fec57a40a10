//! Clusters with TLS. Our agents and Consul's work together, and a running cluster changes to TLS.

use agent_tests::{scenario::tls, subject::Program};

#[test]
fn a_consul_client_and_its_commands_are_served_in_secret() {
    tls::all_is_secret(Program::Lictor, Program::Consul).unwrap();
}

#[test]
fn a_consul_server_serves_our_client_in_secret() {
    tls::all_is_secret(Program::Consul, Program::Lictor).unwrap();
}

#[test]
fn our_server_gives_a_consul_client_its_certificate() {
    tls::clients_get_certificates(Program::Lictor, Program::Consul).unwrap();
}

#[test]
fn a_consul_server_gives_our_client_its_certificate() {
    tls::clients_get_certificates(Program::Consul, Program::Lictor).unwrap();
}

#[test]
fn our_server_gives_our_client_its_certificate() {
    tls::clients_get_certificates(Program::Lictor, Program::Lictor).unwrap();
}

#[test]
fn one_certificate_is_enough_for_all() {
    for (server, client) in [(Program::Lictor, Program::Lictor), (Program::Consul, Program::Lictor)] {
        tls::one_certificate_is_enough(server, client).unwrap();
    }
}

#[test]
fn our_servers_change_to_tls_while_they_serve() {
    tls::a_running_cluster_changes_over(Program::Lictor).unwrap();
}

//! Tests ACLs in clusters of complete agents.

use agent_tests::{
    scenario::{acls, logins, lost_rights, mesh_answers, provisioning, rights, setup_commands},
    subject::Program,
};

#[test]
fn acls_come_to_a_running_cluster() {
    acls::come_without_downtime(Program::Lictor).unwrap();
}

#[test]
fn acls_come_to_a_running_cluster_of_consuls() {
    acls::come_without_downtime(Program::Consul).unwrap();
}

#[test]
fn tokens_may_do_what_the_table_says() {
    rights::match_the_table(Program::Lictor).unwrap();
}

#[test]
fn tokens_of_consul_may_do_what_the_table_says() {
    rights::match_the_table(Program::Consul).unwrap();
}

#[test]
fn acls_know_machines_that_are_off_and_gateways() {
    acls::know_all_machines().unwrap();
}

#[test]
fn acl_enable_refuses_only_what_it_has_listed() {
    setup_commands::acls_refuse_only_what_was_listed().unwrap();
}

#[test]
fn a_secure_cluster_grows_and_begins_no_second_one() {
    setup_commands::a_secure_cluster_grows().unwrap();
}

#[test]
fn new_servers_that_deny_by_default_form_a_cluster() {
    acls::guard_a_new_cluster(Program::Lictor).unwrap();
}

#[test]
fn boards_and_gateways_get_their_rights_by_one_command() {
    provisioning::follows_the_manual().unwrap();
}

#[test]
fn lost_rights_end_soon() {
    lost_rights::end_soon(Program::Lictor).unwrap();
}

#[test]
fn lost_rights_end_soon_with_a_server_of_consul() {
    lost_rights::end_soon(Program::Consul).unwrap();
}

#[test]
fn logins_follow_the_keys_of_a_url() {
    logins::follow_published_keys(Program::Lictor).unwrap();
}

#[test]
fn logins_of_consul_follow_the_keys_of_a_url() {
    logins::follow_published_keys(Program::Consul).unwrap();
}

#[test]
fn foreign_tokens_cause_few_requests() {
    logins::bound_requests_for_keys().unwrap();
}

#[test]
fn tokens_may_do_in_the_mesh_what_consul_allows() {
    mesh_answers::match_the_rights(Program::Lictor, Program::Lictor).unwrap();
}

#[test]
fn tokens_may_do_the_same_in_the_mesh_through_a_client_of_consul() {
    mesh_answers::match_the_rights(Program::Lictor, Program::Consul).unwrap();
}

#[test]
fn tokens_may_do_the_same_in_the_mesh_of_consuls_servers() {
    mesh_answers::match_the_rights(Program::Consul, Program::Lictor).unwrap();
}

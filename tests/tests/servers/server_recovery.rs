//! A cluster recovers after it has lost its quorum for ever, and heals by itself when a fault has ended.

use agent_tests::scenario::{
    healing,
    recovery::{self, Way},
};

#[test]
fn one_of_three_goes_on_by_command() {
    recovery::one_of_three_is_left(Way::Command).unwrap();
}

#[test]
fn one_of_three_goes_on_with_peers_json() {
    recovery::one_of_three_is_left(Way::Objects).unwrap();
}

#[test]
fn one_of_three_goes_on_with_peers_json_of_addresses() {
    recovery::one_of_three_is_left(Way::Addresses).unwrap();
}

#[test]
fn a_bad_peers_json_stops_the_start() {
    recovery::bad_files_are_refused().unwrap();
}

#[test]
fn a_long_partition_ends() {
    healing::a_long_partition_ends().unwrap();
}

#[test]
fn a_restarted_leader_is_replaced() {
    healing::a_restarted_leader_is_replaced().unwrap();
}

#[test]
fn a_cut_off_leader_obeys_max_stale() {
    healing::a_cut_off_leader_obeys_max_stale().unwrap();
}

#[test]
fn a_wrong_clock_leaves_no_wrong_times() {
    healing::a_wrong_clock_leaves_no_wrong_times().unwrap();
}

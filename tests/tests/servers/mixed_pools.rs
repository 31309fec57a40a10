//! Real agents of all versions, ours and emulated boards in one pool.

use agent_tests::scenario::{
    mixed::{Crowd, Pool},
    mixed_consul::MixedCluster,
    rejoin,
};

/// Shows how real agents behave without ours. The pools with other members must behave in the same way.
#[test]
fn real_serf_agents_alone() {
    let mut pool = Pool::start(Crowd { old: 5, new: 5, ours: 0, boards: 0 }).unwrap();
    pool.churns().unwrap();
}

/// These run one after the other in one test, so that they share the pool.
#[test]
fn all_kinds_in_a_serf_pool() {
    let mut pool = Pool::start(Crowd { old: 10, new: 5, ours: 15, boards: 3 }).unwrap();
    pool.all_hear_all().unwrap();
    pool.rotates_keys().unwrap();
    pool.churns().unwrap();
    pool.note_stacks().unwrap();
}

/// These run one after the other in one test, so that they share the cluster.
#[test]
fn all_kinds_in_a_consul_cluster() {
    let mut cluster = MixedCluster::start().unwrap();
    cluster.lists_are_one().unwrap();
    cluster.all_hear_all().unwrap();
    cluster.rotates_keys().unwrap();
    cluster.churns().unwrap();
    cluster.note_stacks().unwrap();
}

#[test]
fn an_agent_that_joins_only_itself_says_so() {
    rejoin::warns_of_itself().unwrap();
}

#[test]
fn a_failed_real_member_is_found_again() {
    rejoin::reconnects().unwrap();
}

#[test]
fn clients_and_boards_find_servers_that_are_others_at_other_addresses() {
    rejoin::servers_are_others().unwrap();
}

//! Simulates clusters with packet loss, partitions, pauses and restarts. `cargo xtask sim` runs many more seeds.

use agent_tests::{
    seeds,
    sim::{
        churn::{self, Plan},
        net::Conditions,
    },
};

#[test]
#[ignore = "it needs minutes of processor time"]
fn two_hundred_survive_loss_partitions_and_restarts() {
    seeds::each([1], |seed| {
        let report = churn::run(seed, Plan { nodes: 200, conditions: Conditions::POOR, shaken: true }).unwrap();
        println!("{report:?}");
    });
}

#[test]
fn small_clusters_survive_every_seed() {
    seeds::each(1..=10, |seed| {
        churn::run(seed, Plan { nodes: 12, conditions: Conditions::POOR, shaken: true }).unwrap();
    });
}

#[test]
fn loss_alone_makes_nobody_fail() {
    seeds::each([2], |seed| {
        churn::run(seed, Plan { nodes: 50, conditions: Conditions::POOR, shaken: false }).unwrap();
    });
}

#[test]
fn two_runs_of_a_seed_are_one() {
    let run = |seed| churn::run(seed, Plan { nodes: 20, conditions: Conditions::POOR, shaken: true }).unwrap();
    assert_eq!(run(3), run(3));
    assert_ne!(run(3).trace, run(4).trace);
}

//! Tests that the answers to clients are linearizable, even while servers fail.

use agent_tests::{
    repetitions,
    scenario::linear::{self, KEYS},
    subject::Program,
};

/// `LICTOR_SEEDS` replays the plan of an earlier run. The long run checks at least 1,000 histories.
#[test]
fn histories_of_keys_are_linearizable() {
    let seed = agent_tests::seeds::one(std::process::id().into());
    let rounds = repetitions(7, 1000 / KEYS as u32 + 1);
    let summary = linear::histories(Program::Lictor, rounds, seed).unwrap();
    println!("{summary:?}");
    assert_eq!(summary.histories, rounds as usize * KEYS);
    assert!(summary.answered > summary.histories * 20, "the clients did next to nothing: {summary:?}");
}

#[test]
fn a_leader_that_was_paused_reads_nothing_old() {
    linear::paused_leader(Program::Lictor).unwrap();
}

//! Servers are killed while they write.

use agent_tests::{repetitions, scenario::kill, subject::Program};

/// `LICTOR_SEEDS` replays the plan of an earlier run.
#[test]
fn a_killed_server_starts_again_and_has_lost_nothing() {
    let seed = agent_tests::seeds::one(std::process::id().into());
    kill::server_is_killed(Program::Lictor, repetitions(8, 200), seed).unwrap();
}

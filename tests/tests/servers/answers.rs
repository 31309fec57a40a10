//! Tests that each client gets the answers to its own requests, and nothing that its token may not read.

use agent_tests::{
    answers::{http, names},
    repetitions,
    subject::Program,
};

/// `LICTOR_SEEDS` replays the requests of an earlier run.
fn seed() -> u64 {
    agent_tests::seeds::one(std::process::id().into())
}

#[test]
fn http_answers_belong_to_their_requests() {
    let steps = repetitions(1200, 100_000);
    let done = http::run(Program::Lictor, seed(), steps).unwrap();
    println!("{done:?}");
    assert!(done.shown > steps as usize / 2 && done.changes > steps as usize / 40, "the clients saw little: {done:?}");
}

#[test]
fn dns_answers_belong_to_their_questions() {
    let rounds = repetitions(300, 20_000);
    let shown = names::run(Program::Lictor, seed(), rounds).unwrap();
    assert!(shown > rounds as usize / 4, "the clients saw little: {shown} answers had a service");
}

//! Tests and steps that cannot run on this machine. None of them is reported as passed.
//!
//! Rust's test runner cannot skip a test that has begun. So such a test fails, and notes in the file `LICTOR_SKIPPED`
//! why. `cargo xtask test` names that file, and lists the test as skipped instead of failed.

use std::{fs::OpenOptions, io::Write as _};

/// Ends the test that calls it, because this machine lacks something that cannot be installed. If the calling thread
/// does not have the name of its test, the test counts as failed.
///
/// # Panics
/// Always.
pub fn test(why: &str) -> ! {
    if std::thread::current().name().is_some() {
        note("test", why);
    }
    panic!("this test cannot run here: {why}");
}

/// Notes that a test goes on without one of its steps, because this machine lacks something.
pub fn step(what: &str) {
    println!("skipped: {what}");
    note("step", what);
}

/// Notes that a test goes on without a command or a file of the manual, as it does on every machine.
pub fn in_manual(what: &str) {
    println!("skipped: {what}");
    note("manual", what);
}

/// Notes that a test does more with `--long`.
pub fn full_length() {
    note("long", "it runs in short form");
}

fn note(kind: &str, why: &str) {
    let Some(path) = std::env::var_os("LICTOR_SKIPPED") else { return };
    let thread = std::thread::current();
    let line = format!("{kind} {}: {}\n", thread.name().unwrap_or("without a name"), why.trim().replace('\n', "; "));
    let written =
        OpenOptions::new().create(true).append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
    written.expect("the file of skipped tests can be written");
}

//! Tests and steps that cannot run on this machine. None of them is reported as passed.
//!
//! Rust's test runner cannot skip a test that has begun. So such a test fails, and notes in the file `LICTOR_SKIPPED`
//! why. `cargo xtask test` names that file, and lists the test as skipped instead of failed.

use std::{fs::OpenOptions, io::Write as _};

/// Ends the test that calls it, because this machine lacks something that cannot be installed.
///
/// # Panics
/// Always.
pub fn test(why: &str) -> ! {
    note("test", why);
    panic!("this test cannot run here: {why}");
}

/// Notes that a test goes on without one of its steps.
pub fn step(what: &str) {
    println!("skipped: {what}");
    note("step", what);
}

fn note(kind: &str, why: &str) {
    let Some(path) = std::env::var_os("LICTOR_SKIPPED") else { return };
    let thread = std::thread::current();
    let line = format!("{kind} {}: {}\n", thread.name().unwrap_or("without a name"), why.trim().replace('\n', "; "));
    let written =
        OpenOptions::new().create(true).append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
    written.expect("the file of skipped tests can be written");
}

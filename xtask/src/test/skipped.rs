//! The tests and steps that a run has left out. They are listed at its end, so that nobody takes them for passed.

use std::{collections::BTreeSet, sync::Mutex};

use crate::shell::lock;

/// What cannot run on this machine, with the reason.
static IMPOSSIBLE: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
/// What only `--long` runs.
static LONG: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Notes that something cannot run on this machine. `what` includes the reason.
pub fn impossible(what: String) {
    lock(&IMPOSSIBLE).insert(what);
}

/// Returns `long`. Without it, notes that `what` is left out.
pub fn if_long(long: bool, what: &str) -> bool {
    if !long {
        lock(&LONG).insert(what.to_owned());
    }
    long
}

/// Lists everything that was left out.
pub fn print() {
    for (title, list) in [("skipped, only with --long:", &LONG), ("skipped, not possible here:", &IMPOSSIBLE)] {
        let list = lock(list);
        if !list.is_empty() {
            println!("\n{title}");
            list.iter().for_each(|what| println!("    {what}"));
        }
    }
}

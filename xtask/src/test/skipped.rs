//! The tests and steps that a run has left out. They are listed at its end, so that nobody takes them for passed.

use std::{collections::BTreeSet, fs::OpenOptions, io::Write as _, sync::Mutex};

use crate::shell::{Result, lock};

/// The variable with the file in which a program notes what it has left out: a line `WHAT: REASON` for each part.
pub const NOTES: &str = "LICTOR_SKIPPED";

/// What cannot run on this machine, with the reason.
static IMPOSSIBLE: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
/// What only `--long` runs.
static LONG: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Notes that something cannot run on this machine. `what` ends with a colon and the reason.
pub fn impossible(what: String) {
    lock(&IMPOSSIBLE).insert(what);
}

/// Notes that a quick run leaves out `what`.
pub fn only_long(what: String) {
    lock(&LONG).insert(what);
}

/// Tells the run that has started this program what was impossible, as `tests/testbed/src/skip.rs` does.
///
/// # Errors
/// When its file cannot be written.
pub fn hand_over() -> Result<()> {
    let Some(path) = std::env::var_os(NOTES) else {
        print();
        return Ok(());
    };
    let notes: String = lock(&IMPOSSIBLE).iter().map(|what| what.replace('\n', "; ") + "\n").collect();
    let file = OpenOptions::new().create(true).append(true).open(&path);
    let written = file.and_then(|mut file| file.write_all(notes.as_bytes()));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()).into())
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

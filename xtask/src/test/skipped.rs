//! The tests and steps that a run has left out. Its summary names them, so that nobody takes them for passed.

use std::{collections::BTreeSet, fs::OpenOptions, io::Write as _, sync::Mutex};

use crate::shell::{Result, lock};

/// The variable with the file in which a program notes what it has left out: a line `KIND WHAT: REASON` for each part.
/// `tests/testbed/src/skip.rs` writes it.
pub const NOTES: &str = "LICTOR_SKIPPED";

/// Why something was left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A whole test cannot run on this machine. Rust's test runner counts it as failed.
    Test,
    /// A lint, or a part of a test, cannot run on this machine.
    Step,
    /// A test does not follow this command or file of the manual, on any machine.
    Manual,
    /// Only `--long` runs it, or runs it at full length.
    Long,
}

/// Something that was left out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Skipped {
    pub kind: Kind,
    pub what: String,
    pub why: String,
}

static ALL: Mutex<BTreeSet<Skipped>> = Mutex::new(BTreeSet::new());

impl Skipped {
    /// Reads the file [`NOTES`]. A note that was repeated counts once.
    ///
    /// # Errors
    /// When a line is damaged.
    pub fn parse(notes: &str) -> Result<BTreeSet<Skipped>> {
        let parse = |line: &str| {
            let (kind, rest) = line.split_once(' ')?;
            let (what, why) = rest.split_once(": ")?;
            let kind = match kind {
                "test" => Kind::Test,
                "step" => Kind::Step,
                "manual" => Kind::Manual,
                "long" => Kind::Long,
                _ => return None,
            };
            Some(Skipped { kind, what: what.to_owned(), why: why.to_owned() })
        };
        notes.lines().map(|line| parse(line).ok_or_else(|| format!("the note {line:?} is damaged").into())).collect()
    }
}

/// Notes that this run leaves out `what`.
pub fn note(kind: Kind, what: &str, why: &str) {
    lock(&ALL).insert(Skipped { kind, what: what.to_owned(), why: why.replace('\n', "; ") });
}

/// Notes that a lint or another step cannot run on this machine.
pub fn impossible(what: &str, why: &str) {
    note(Kind::Step, what, why);
}

/// Everything that was left out.
pub fn all() -> Vec<Skipped> {
    lock(&ALL).iter().cloned().collect()
}

/// Tells the run that has started this program which steps were impossible.
///
/// # Errors
/// When its file cannot be written.
pub fn hand_over() -> Result<()> {
    let notes: String = all().iter().map(|Skipped { what, why, .. }| format!("step {what}: {why}\n")).collect();
    let Some(path) = std::env::var_os(NOTES) else {
        notes.lines().for_each(|note| println!("skipped {note}"));
        return Ok(());
    };
    let file = OpenOptions::new().create(true).append(true).open(&path);
    let written = file.and_then(|mut file| file.write_all(notes.as_bytes()));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()).into())
}

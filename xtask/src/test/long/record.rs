//! The file that records the version and the commit at which each long test last passed. Lines of 0.3.0 have no commit.
//!
//! ```text
//! soak passed 0.4.0@1234abcd
//! systems incomplete 0.4.0@1234abcd-dirty step the program for macOS
//! ```

use std::{
    collections::BTreeMap,
    fmt, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use crate::shell::{self, Result, root};

/// The file, relative to the root folder.
pub const FILE: &str = "tests/long.txt";

const HEADING: &str = "\
# The version and the commit at which each long test last passed. Only `cargo xtask test --long` and `--due` write this file.
# \"-dirty\" means that the checkout had other changes.
# \"incomplete\" means that nothing failed, but the parts at the end of the line could not run on that machine.
";

/// The path of [`FILE`].
pub fn path() -> PathBuf {
    root().join(FILE)
}

/// The commit that is checked out. It ends with `-dirty` if anything but [`FILE`] differs from it.
pub fn commit() -> String {
    let git = |args: &[&str]| shell::output(Command::new("git").args(args).current_dir(root()));
    let Some(commit) = git(&["rev-parse", "--short=8", "HEAD"]) else { return "unknown".to_owned() };
    match git(&["status", "--porcelain", "--", ".", &format!(":!{FILE}")]).as_deref() {
        Some("") => commit,
        _ => format!("{commit}-dirty"),
    }
}

/// What is known about a long test on one version.
#[derive(Debug, PartialEq, Eq)]
pub enum Standing<'a> {
    /// All of it has run, and passed.
    Passed,
    /// Nothing has failed, but these parts could not run.
    Incomplete(&'a str),
    /// It has not passed on this version.
    Due,
}

/// The content of the file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Record(BTreeMap<String, Line>);

#[derive(Debug, PartialEq, Eq)]
struct Line {
    version: String,
    commit: Option<String>,
    /// The parts that could not run.
    left_out: Option<String>,
}

impl Record {
    /// Reads the file. Without it, every test is due.
    ///
    /// # Errors
    /// When it cannot be read, or has a line that this program does not write.
    pub fn read(path: &Path) -> Result<Record> {
        match fs::read_to_string(path) {
            Ok(text) => Record::parse(&text).map_err(|error| format!("{}, {error}", path.display()).into()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Record::default()),
            Err(error) => Err(format!("cannot read {}: {error}", path.display()).into()),
        }
    }

    /// Changes the file. Runs that do so at the same time lose nothing of each other, and one that is killed leaves
    /// the file whole.
    ///
    /// # Errors
    /// When it cannot be read or written.
    pub fn update(path: &Path, change: impl FnOnce(&mut Record)) -> Result<()> {
        let unwritable = |error: io::Error| format!("cannot write {}: {error}", path.display());
        // The file itself is replaced, so it cannot carry the lock.
        let folder = fs::File::open(path.parent().unwrap_or(path)).map_err(unwritable)?;
        folder.lock().map_err(unwritable)?;
        let mut record = Record::read(path)?;
        change(&mut record);
        let new = path.with_extension("new");
        Ok(fs::write(&new, record.to_string()).and_then(|()| fs::rename(&new, path)).map_err(unwritable)?)
    }

    fn parse(text: &str) -> Result<Record> {
        let mut lines = BTreeMap::new();
        for (index, text) in text.lines().map(str::trim).enumerate() {
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let number = index + 1;
            let (name, version, left_out) = match text.splitn(4, ' ').collect::<Vec<_>>()[..] {
                [name, "passed", version] => (name, version, None),
                [name, "incomplete", version, parts] => (name, version, Some(parts.to_owned())),
                _ => {
                    return Err(
                        format!("line {number}: {text:?} is not `NAME passed VERSION@COMMIT`; delete it").into()
                    );
                }
            };
            let (version, commit) = match version.split_once('@') {
                Some((version, commit)) => (version, Some(commit.to_owned())),
                None => (version, None),
            };
            if lines.insert(name.to_owned(), Line { version: version.to_owned(), commit, left_out }).is_some() {
                return Err(format!("line {number}: {name} is listed twice; delete the older line").into());
            }
        }
        Ok(Record(lines))
    }

    /// What is known about the test `name` on `version`.
    pub fn standing(&self, name: &str, version: &str) -> Standing<'_> {
        match self.0.get(name).filter(|line| line.version == version) {
            Some(Line { left_out: None, .. }) => Standing::Passed,
            Some(Line { left_out: Some(parts), .. }) => Standing::Incomplete(parts),
            None => Standing::Due,
        }
    }

    /// Notes that the test `name` has ended without a failure, and without the parts `left_out`. A whole pass on the
    /// same version is only replaced by another one, because another machine may lack more.
    pub fn note_pass(&mut self, name: &str, version: &str, commit: &str, left_out: &[String]) {
        if left_out.is_empty() || self.standing(name, version) != Standing::Passed {
            let left_out = (!left_out.is_empty()).then(|| left_out.join("; "));
            let line = Line { version: version.to_owned(), commit: Some(commit.to_owned()), left_out };
            self.0.insert(name.to_owned(), line);
        }
    }

    /// Notes that the test `name` has failed on `version`. It is due again, even if it has passed before.
    pub fn note_failure(&mut self, name: &str, version: &str) {
        if self.standing(name, version) != Standing::Due {
            self.0.remove(name);
        }
    }

    /// The tests that have a line.
    #[cfg(test)]
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HEADING)?;
        for (name, Line { version, commit, left_out }) in &self.0 {
            let commit = commit.as_ref().map(|commit| format!("@{commit}")).unwrap_or_default();
            match left_out {
                None => writeln!(f, "{name} passed {version}{commit}")?,
                Some(parts) => writeln!(f, "{name} incomplete {version}{commit} {parts}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_version_makes_every_test_due() {
        let record = Record::parse("# comment\r\n\r\nsoak passed 0.3.0\r\nsystems incomplete 0.3.0 for macOS").unwrap();
        assert_eq!(record.standing("soak", "0.3.0"), Standing::Passed);
        assert_eq!(record.standing("systems", "0.3.0"), Standing::Incomplete("for macOS"));
        assert_eq!(record.standing("nucleo", "0.3.0"), Standing::Due);
        assert_eq!(record.standing("soak", "0.3.1"), Standing::Due);
        assert_eq!(record.standing("systems", "0.3.1"), Standing::Due);
        assert_eq!(Record::parse(&record.to_string()).unwrap(), record);
    }

    #[test]
    fn a_part_that_could_not_run_is_missing_until_it_passes() {
        let parts = ["test a".to_owned(), "step b".to_owned()];
        let mut record = Record::default();
        record.note_pass("esphome", "0.3.0", "1234abcd", &parts);
        assert_eq!(record.standing("esphome", "0.3.0"), Standing::Incomplete("test a; step b"));
        record.note_pass("esphome", "0.3.0", "1234abcd", &[]);
        record.note_pass("esphome", "0.3.0", "1234abcd", &parts);
        assert_eq!(record.standing("esphome", "0.3.0"), Standing::Passed);
        record.note_pass("esphome", "0.4.0", "1234abcd", &parts);
        assert_eq!(record.standing("esphome", "0.4.0"), Standing::Incomplete("test a; step b"));
    }

    #[test]
    fn a_line_has_the_commit_of_the_last_whole_pass() {
        let mut record = Record::parse("soak passed 0.4.0@aaaa").unwrap();
        assert_eq!(record.standing("soak", "0.4.0"), Standing::Passed);
        record.note_pass("soak", "0.4.0", "bbbb", &[]);
        record.note_pass("soak", "0.4.0", "cccc", &["test a".to_owned()]);
        assert!(record.to_string().ends_with("\nsoak passed 0.4.0@bbbb\n"), "{record}");
        assert_eq!(Record::parse(&record.to_string()).unwrap(), record);
    }

    #[test]
    fn a_failure_takes_back_only_a_pass_on_its_own_version() {
        let mut record = Record::parse("acls passed 0.2.0\nsoak passed 0.3.0").unwrap();
        record.note_failure("acls", "0.3.0");
        record.note_failure("soak", "0.3.0");
        assert_eq!(record.standing("acls", "0.2.0"), Standing::Passed);
        assert_eq!(record.standing("soak", "0.3.0"), Standing::Due);
    }

    #[test]
    fn a_damaged_line_is_named() {
        let error = |text| Record::parse(text).unwrap_err().to_string();
        assert!(error("soak passed 0.3.0\n<<<<<<< HEAD").starts_with("line 2: \"<<<<<<< HEAD\""));
        assert!(error("soak incomplete 0.3.0").starts_with("line 1"));
        assert!(error("soak passed 0.2.0\nsoak passed 0.3.0").contains("soak is listed twice"));
    }

    #[test]
    fn runs_at_the_same_time_lose_no_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = &folder.path().join("long.txt");
        std::thread::scope(|scope| {
            for number in 0..16 {
                let pass =
                    move |record: &mut Record| record.note_pass(&format!("test_{number}"), "0.3.0", "1234abcd", &[]);
                scope.spawn(move || Record::update(path, pass).unwrap());
            }
        });
        assert_eq!(Record::read(path).unwrap().names().count(), 16);
    }
}

//! The file that records the code on which each long test last passed: its version, its commit, and the digest of its
//! [product code](product). Older lines lack the last two.
//!
//! ```text
//! soak passed 0.5.0@1234abcd/0123456789abcdef
//! systems incomplete 0.5.0@1234abcd-dirty step the program for macOS
//! ```

use std::{
    collections::BTreeMap,
    fmt, fs, io,
    path::{Path, PathBuf},
};

use super::{
    checkout::{Checkout, DIRTY},
    product::{self, NoDigest},
};
use crate::shell::{Result, root};

/// The file, relative to the root folder.
pub const FILE: &str = "tests/long.txt";

const HEADING: &str = "\
# Where each long test last passed: VERSION@COMMIT/DIGEST of the product code.
# Only `cargo xtask test --long` and `--due` write this file.
# \"-dirty\" means that the checkout had other changes.
# \"incomplete\" means that nothing failed, but the parts at the end of the line could not run on that machine.
";

/// The path of [`FILE`].
pub fn path() -> PathBuf {
    root().join(FILE)
}

/// What is known about a long test on one checkout.
#[derive(Debug, PartialEq, Eq)]
pub enum Standing<'a> {
    /// All of it has run, and passed.
    Passed,
    /// Nothing has failed, but these parts could not run.
    Incomplete(&'a str),
    /// It must run, for this reason.
    Due(String),
}

impl Standing<'_> {
    /// Whether the test stops a release.
    pub fn is_due(&self) -> bool {
        matches!(self, Standing::Due(_))
    }
}

/// The content of the file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Record(BTreeMap<String, Line>);

#[derive(Debug, PartialEq, Eq)]
struct Line {
    version: String,
    commit: Option<String>,
    /// The digest of the product code.
    product: Option<String>,
    /// The parts that could not run.
    left_out: Option<String>,
}

impl Line {
    /// Why this pass says nothing about the product code of `checkout`.
    fn doubt(&self, checkout: &Checkout) -> Option<String> {
        let commit = self.commit.as_deref().unwrap_or("an unknown commit");
        match (&self.product, &checkout.product) {
            _ if commit.ends_with(DIRTY) => Some(format!("it passed with uncommitted changes, at {commit}")),
            (None, _) => Some(format!("the product code of its pass at {commit} is unknown")),
            (_, Err(NoDigest::Uncommitted)) => Some("`git status` shows changed or untracked product code".to_owned()),
            (_, Err(NoDigest::NoRepository)) => Some("git cannot list the product code of this checkout".to_owned()),
            (Some(then), Ok(now)) if then != now => {
                Some(format!("product code has changed since its pass at {commit}"))
            }
            (Some(_), Ok(_)) => None,
        }
    }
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
            let (version, product) = split(version, '/');
            let (version, commit) = split(version, '@');
            let line = Line { version: version.to_owned(), commit, product, left_out };
            if lines.insert(name.to_owned(), line).is_some() {
                return Err(format!("line {number}: {name} is listed twice; delete the older line").into());
            }
        }
        Ok(Record(lines))
    }

    /// What is known about the test `name` on `checkout`.
    pub fn standing(&self, name: &str, checkout: &Checkout) -> Standing<'_> {
        let Some(line) = self.0.get(name) else { return Standing::Due("no pass is recorded".to_owned()) };
        if line.version != checkout.version {
            return Standing::Due(format!("it last passed on {}", line.version));
        }
        if product::TESTS.contains(&name)
            && let Some(doubt) = line.doubt(checkout)
        {
            return Standing::Due(doubt);
        }
        line.left_out.as_deref().map_or(Standing::Passed, Standing::Incomplete)
    }

    /// Notes that the test `name` has ended without a failure, and without the parts `left_out`. A whole pass that still
    /// counts is only replaced by another one, because another machine may lack more.
    pub fn note_pass(&mut self, name: &str, checkout: &Checkout, left_out: &[String]) {
        if left_out.is_empty() || self.standing(name, checkout) != Standing::Passed {
            let line = Line {
                version: checkout.version.to_owned(),
                commit: Some(checkout.commit.clone()),
                product: checkout.product.clone().ok(),
                left_out: (!left_out.is_empty()).then(|| left_out.join("; ")),
            };
            self.0.insert(name.to_owned(), line);
        }
    }

    /// Notes that the test `name` has failed on `version`. It is due again, even if it has passed before.
    pub fn note_failure(&mut self, name: &str, version: &str) {
        if self.0.get(name).is_some_and(|line| line.version == version) {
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
        for (name, Line { version, commit, product, left_out }) in &self.0 {
            let commit = commit.as_ref().map(|commit| format!("@{commit}")).unwrap_or_default();
            let product = product.as_ref().map(|digest| format!("/{digest}")).unwrap_or_default();
            match left_out {
                None => writeln!(f, "{name} passed {version}{commit}{product}")?,
                Some(parts) => writeln!(f, "{name} incomplete {version}{commit}{product} {parts}")?,
            }
        }
        Ok(())
    }
}

/// Splits an optional end off `text`.
fn split(text: &str, separator: char) -> (&str, Option<String>) {
    match text.split_once(separator) {
        Some((start, end)) => (start, Some(end.to_owned())),
        None => (text, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(version: &'static str) -> Checkout {
        Checkout { version, commit: "aaaa".to_owned(), product: Ok("1111".to_owned()) }
    }

    fn due(reason: &str) -> Standing<'static> {
        Standing::Due(reason.to_owned())
    }

    #[test]
    fn a_change_of_product_code_makes_only_the_named_tests_due() {
        let record = Record::parse("package passed 0.5.0@aaaa/1111\nsoak passed 0.5.0@aaaa/1111").unwrap();
        let rebased = Checkout { commit: "bbbb".to_owned(), ..on("0.5.0") };
        assert_eq!(record.standing("package", &rebased), Standing::Passed);
        for (product, reason) in [
            (Ok("2222".to_owned()), "product code has changed since its pass at aaaa"),
            (Err(NoDigest::Uncommitted), "`git status` shows changed or untracked product code"),
            (Err(NoDigest::NoRepository), "git cannot list the product code of this checkout"),
        ] {
            let checkout = Checkout { product, ..on("0.5.0") };
            assert_eq!(record.standing("package", &checkout), due(reason));
            assert_eq!(record.standing("soak", &checkout), Standing::Passed);
        }
    }

    #[test]
    fn a_pass_on_uncertain_code_does_not_count_for_a_named_test() {
        for (place, reason) in [
            ("0.5.0@aaaa-dirty/1111", "it passed with uncommitted changes, at aaaa-dirty"),
            ("0.5.0@aaaa", "the product code of its pass at aaaa is unknown"),
            ("0.5.0", "the product code of its pass at an unknown commit is unknown"),
        ] {
            let record = Record::parse(&format!("package passed {place}\nsoak passed {place}")).unwrap();
            assert_eq!(record.standing("package", &on("0.5.0")), due(reason));
            assert_eq!(record.standing("soak", &on("0.5.0")), Standing::Passed);
            assert_eq!(Record::parse(&record.to_string()).unwrap(), record);
        }
    }

    #[test]
    fn a_pass_does_not_count_if_product_code_changed_during_the_test() {
        let (before, after) = (on("0.5.0"), Checkout { product: Ok("2222".to_owned()), ..on("0.5.0") });
        let mut record = Record::default();
        record.note_pass("package", &before.until(&after), &[]);
        assert!(record.standing("package", &before).is_due() && record.standing("package", &after).is_due());
        record.note_pass("package", &before.until(&before), &[]);
        assert_eq!(record.standing("package", &before), Standing::Passed);
    }

    #[test]
    fn a_whole_pass_on_other_product_code_hides_no_missing_part() {
        let mut record = Record::parse("package passed 0.5.0@0000/0000").unwrap();
        record.note_pass("package", &on("0.5.0"), &["test a".to_owned()]);
        assert_eq!(record.standing("package", &on("0.5.0")), Standing::Incomplete("test a"));
    }

    #[test]
    fn a_new_version_makes_every_test_due() {
        let record = Record::parse("# comment\r\n\r\nsoak passed 0.3.0\r\nsystems incomplete 0.3.0 for macOS").unwrap();
        assert_eq!(record.standing("soak", &on("0.3.0")), Standing::Passed);
        assert_eq!(record.standing("systems", &on("0.3.0")), Standing::Incomplete("for macOS"));
        assert_eq!(record.standing("nucleo", &on("0.3.0")), due("no pass is recorded"));
        assert_eq!(record.standing("soak", &on("0.3.1")), due("it last passed on 0.3.0"));
        assert_eq!(record.standing("systems", &on("0.3.1")), due("it last passed on 0.3.0"));
        assert_eq!(Record::parse(&record.to_string()).unwrap(), record);
    }

    #[test]
    fn a_part_that_could_not_run_is_missing_until_it_passes() {
        let parts = ["test a".to_owned(), "step b".to_owned()];
        let mut record = Record::default();
        record.note_pass("esphome", &on("0.3.0"), &parts);
        assert_eq!(record.standing("esphome", &on("0.3.0")), Standing::Incomplete("test a; step b"));
        record.note_pass("esphome", &on("0.3.0"), &[]);
        record.note_pass("esphome", &on("0.3.0"), &parts);
        assert_eq!(record.standing("esphome", &on("0.3.0")), Standing::Passed);
        record.note_pass("esphome", &on("0.4.0"), &parts);
        assert_eq!(record.standing("esphome", &on("0.4.0")), Standing::Incomplete("test a; step b"));
    }

    #[test]
    fn a_line_has_the_commit_of_the_last_whole_pass() {
        let mut record = Record::parse("soak passed 0.4.0@aaaa").unwrap();
        assert_eq!(record.standing("soak", &on("0.4.0")), Standing::Passed);
        record.note_pass("soak", &Checkout { commit: "bbbb".to_owned(), ..on("0.4.0") }, &[]);
        record.note_pass("soak", &Checkout { commit: "cccc".to_owned(), ..on("0.4.0") }, &["test a".to_owned()]);
        assert!(record.to_string().ends_with("\nsoak passed 0.4.0@bbbb/1111\n"), "{record}");
        assert_eq!(Record::parse(&record.to_string()).unwrap(), record);
    }

    #[test]
    fn a_failure_takes_back_only_a_pass_on_its_own_version() {
        let mut record = Record::parse("acls passed 0.2.0\nsoak passed 0.3.0").unwrap();
        record.note_failure("acls", "0.3.0");
        record.note_failure("soak", "0.3.0");
        assert_eq!(record.standing("acls", &on("0.2.0")), Standing::Passed);
        assert_eq!(record.standing("soak", &on("0.3.0")), due("no pass is recorded"));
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
                let pass = move |record: &mut Record| record.note_pass(&format!("test_{number}"), &on("0.3.0"), &[]);
                scope.spawn(move || Record::update(path, pass).unwrap());
            }
        });
        assert_eq!(Record::read(path).unwrap().names().count(), 16);
    }
}

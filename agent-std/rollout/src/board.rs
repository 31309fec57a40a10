//! What the catalog says about a board, and whether that is worse than before.

use std::collections::{BTreeMap, BTreeSet};

use agent_base::severity::Severity;
use agent_embedded::update::{Metadata, Panic};
use serde::{Deserialize, Serialize};

/// What to do about a board that reports that a server denies its reads.
pub const DENIED: &str = "a server denies its reads of updates: its token needs the rules that `lictor device policy -updates=BOARD NODE` prints";
/// The most characters of a check's output in a message.
const OUTPUT: usize = 200;

/// The boards of a rollout, by name.
pub type Boards = BTreeMap<String, Board>;

/// A board in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Board {
    /// `None`: it takes no updates.
    pub metadata: Option<Metadata>,
    /// Whether the other members reach it. If not, the rest is its last known state.
    pub is_member: bool,
    /// Whether it cannot decrypt its order, and the command has another token to try.
    pub has_other_token: bool,
    pub health: Health,
    /// Why it cannot register all that it has. Its checks may be out of date then.
    pub problem: Option<String>,
}

/// The services and checks of a board.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The IDs of its services.
    pub services: BTreeSet<String>,
    /// Its checks by their IDs, without `serfHealth`.
    pub checks: BTreeMap<String, Check>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    pub severity: Severity,
    /// The ID of its service. Empty for a check of the node.
    pub service: String,
    /// It is only shown, and never stored.
    #[serde(skip)]
    pub output: String,
}

/// What is worse on a board than before.
#[derive(Debug)]
pub(crate) struct Regression<'a> {
    /// It stays the same while the board does.
    pub what: String,
    /// The output of the check, if it is about one.
    output: &'a str,
    /// Whether that check is critical without an output, as all checks are from a start until their first result.
    pub lacks_result: bool,
}

impl From<String> for Regression<'_> {
    fn from(what: String) -> Self {
        Regression { what, output: "", lacks_result: false }
    }
}

impl Regression<'_> {
    /// The reason for a failure. A rollback overwrites the output, so it must be in there.
    pub fn with_output(self) -> String {
        let output = self.output.trim();
        let (start, end) = output.char_indices().nth(OUTPUT).map_or((output, ""), |(at, _)| (&output[..at], "…"));
        if output.is_empty() { self.what } else { format!("{} (output: {start:?}{end})", self.what) }
    }
}

/// The place of a panic, to be appended to what it has caused. It is empty without one.
pub fn panic_note(panic: Option<Panic>) -> String {
    panic.map(|place| format!(" (panic at {place})")).unwrap_or_default()
}

/// Returns the confirmed release that a board has rolled back from, and what that has done.
pub fn abandoned(metadata: &Metadata) -> Option<(u32, String)> {
    // With crashes, the panic is that of the release that runs.
    let note = panic_note(metadata.panic.filter(|_| metadata.crashes == 0));
    let crash_loop = metadata.crash_loop.map(|release| (release, format!("went into a crash loop{note}")));
    crash_loop.or(metadata.lost_servers.map(|release| (release, "lost all servers".to_owned())))
}

impl Board {
    /// Returns the first thing that is missing or worse than it was `before`, except for the `ignored` services and checks.
    pub fn worse_than(&self, before: &Board, ignored: &BTreeSet<String>) -> Option<String> {
        if !self.is_member {
            return Some("it does not answer".to_owned());
        }
        let problem = self.problem.clone().filter(|_| before.problem.is_none());
        problem.or_else(|| self.health.regression(&before.health, ignored).map(Regression::with_output))
    }

    /// The worst of its checks.
    pub fn severity(&self) -> Severity {
        let worst = self.health.checks.values().map(|check| check.severity).max().unwrap_or(Severity::Passing);
        if self.problem.is_some() { Severity::Critical } else { worst }
    }
}

impl Health {
    /// Returns the first thing that is missing or worse than it was `before`. Services and checks with an `ignored` ID do
    /// not count, nor do the checks of such services.
    pub(crate) fn regression(&self, before: &Health, ignored: &BTreeSet<String>) -> Option<Regression<'_>> {
        let counts = |(id, check): &(&String, &Check)| !ignored.contains(*id) && !ignored.contains(&check.service);
        if let Some(id) = before.services.difference(&self.services).find(|id| !ignored.contains(*id)) {
            return Some(format!("its service {id} is missing").into());
        }
        if let Some((id, _)) = before.checks.iter().filter(counts).find(|(id, _)| !self.checks.contains_key(*id)) {
            return Some(format!("its check {id} is missing").into());
        }
        let worse = self.checks.iter().filter(counts).filter_map(|(id, check)| {
            let status = check.severity.as_str();
            let what = match before.checks.get(id) {
                Some(old) => {
                    (check.severity > old.severity).then(|| format!("its check {id} is worse than before: {status}"))
                }
                None => (check.severity > Severity::Passing).then(|| format!("its new check {id} is {status}")),
            };
            let lacks_result = check.severity == Severity::Critical && check.output.is_empty();
            Some(Regression { what: what?, output: &check.output, lacks_result })
        });
        // A check that has failed says more than one without a result.
        worse.min_by_key(|regression| regression.lacks_result)
    }

    /// Adds what `other` has, and takes the better status of each check.
    pub(crate) fn raise(&mut self, other: &Health) {
        self.services.extend(other.services.iter().cloned());
        for (id, check) in &other.checks {
            let own = self.checks.entry(id.clone()).or_insert_with(|| check.clone());
            own.severity = own.severity.min(check.severity);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A service `thermo` with these checks.
    pub fn health(checks: &[(&str, Severity)]) -> Health {
        let check = |(id, severity): &(&str, Severity)| {
            ((*id).into(), Check { severity: *severity, service: "thermo".into(), output: String::new() })
        };
        Health { services: ["thermo".to_owned()].into(), checks: checks.iter().map(check).collect() }
    }

    #[test]
    fn all_that_a_board_had_must_be_there_and_no_worse() {
        use Severity::*;
        let before = health(&[("a", Passing), ("b", Warning)]);
        for (now, ignored, why) in [
            (health(&[("a", Passing), ("b", Warning), ("c", Passing)]), "", None),
            (health(&[("a", Passing), ("b", Passing)]), "", None),
            (health(&[("a", Warning), ("b", Passing)]), "b", Some("its check a is worse than before: warning")),
            (health(&[("a", Passing), ("b", Warning), ("c", Warning)]), "", Some("its new check c is warning")),
            (health(&[("a", Passing)]), "", Some("its check b is missing")),
            (health(&[("a", Passing)]), "b", None),
            (Health::default(), "a", Some("its service thermo is missing")),
            (Health::default(), "thermo", None),
        ] {
            assert_eq!(now.regression(&before, &[ignored.to_owned()].into()).map(|it| it.what).as_deref(), why);
        }
    }

    #[test]
    fn an_output_stays_text_and_short() {
        let shown = |output: &str| Regression { output, .."worse".to_owned().into() }.with_output();
        assert_eq!([" \n", "3.1 V\x1b[2J\n"].map(shown), ["worse", r#"worse (output: "3.1 V\u{1b}[2J")"#]);
        assert_eq!(shown(&"ä".repeat(999)), format!("worse (output: {:?}…)", "ä".repeat(200)));
    }
}

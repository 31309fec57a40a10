//! What the catalog says about a board, and whether that is worse than before.

use std::collections::{BTreeMap, BTreeSet};

use agent_base::severity::Severity;
use agent_embedded::update::Metadata;
use serde::{Deserialize, Serialize};

/// The boards of a rollout, by name.
pub type Boards = BTreeMap<String, Board>;

/// A board in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Board {
    /// `None`: it takes no updates.
    pub metadata: Option<Metadata>,
    /// Whether the other members reach it. If not, the rest is its last known state.
    pub is_member: bool,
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
}

impl Board {
    /// The worst of its checks.
    pub(crate) fn severity(&self) -> Severity {
        let worst = self.health.checks.values().map(|check| check.severity).max().unwrap_or(Severity::Passing);
        if self.problem.is_some() { Severity::Critical } else { worst }
    }
}

impl Health {
    /// Returns the first thing that is missing or worse than it was `before`. Services and checks with an `ignored` ID do
    /// not count, nor do the checks of such services.
    pub(crate) fn regression(&self, before: &Health, ignored: &BTreeSet<String>) -> Option<String> {
        let counts = |(id, check): &(&String, &Check)| !ignored.contains(*id) && !ignored.contains(&check.service);
        if let Some(id) = before.services.difference(&self.services).find(|id| !ignored.contains(*id)) {
            return Some(format!("its service {id} is missing"));
        }
        if let Some((id, _)) = before.checks.iter().filter(counts).find(|(id, _)| !self.checks.contains_key(*id)) {
            return Some(format!("its check {id} is missing"));
        }
        self.checks.iter().filter(counts).find_map(|(id, check)| {
            let status = check.severity.as_str();
            match before.checks.get(id) {
                Some(old) => {
                    (check.severity > old.severity).then(|| format!("its check {id} is worse than before: {status}"))
                }
                None => (check.severity > Severity::Passing).then(|| format!("its new check {id} is {status}")),
            }
        })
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
        let check =
            |(id, severity): &(&str, Severity)| ((*id).into(), Check { severity: *severity, service: "thermo".into() });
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
            assert_eq!(now.regression(&before, &[ignored.to_owned()].into()).as_deref(), why);
        }
    }
}

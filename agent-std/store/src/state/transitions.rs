//! The last changes of each check's status. They show how long something has been wrong.

use serde::{Deserialize, Serialize};

use super::{
    records::{CheckRecord, HasId as _},
    tables::{NodeEntry, State},
};

/// Number of changes stored for each check.
const KEPT: usize = 16;
/// Maximum number of bytes stored of a check's output. Flapping checks on 10,000 nodes must not take more memory than
/// the catalog itself.
const MAX_OUTPUT: usize = 512;

/// A change of a check's status. The first registration only counts as a change if it begins a
/// maintenance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Transition {
    /// Time of the change by the leader's clock, in Unix milliseconds.
    pub unix_millis: u64,
    /// Status before the change.
    pub from: String,
    /// Status after the change.
    pub to: String,
    /// The beginning of the check's output at that time.
    pub output: String,
}

impl State {
    /// When any check was last removed, in Unix milliseconds. A removed check has no date of its own, so this tells a new leader
    /// whether it was gone before the election. It is 0 after loading a snapshot, whose removals all precede that election.
    pub fn last_check_removal(&self) -> u64 {
        self.last_check_removal
    }
}

impl NodeEntry {
    /// The last changes of a check's status, oldest first.
    pub fn transitions(&self, check_id: &str) -> &[Transition] {
        self.transitions.get(check_id).map_or(&[], |all| &all[..])
    }

    /// Since when a check has its status, in Unix milliseconds. It is 0 if that is unknown.
    pub fn status_since(&self, check_id: &str) -> u64 {
        match self.transitions(check_id).last() {
            Some(change) => change.unix_millis,
            None => self.checks.get(check_id).map_or(0, |check| check.registered),
        }
    }

    /// Whether any check of the node has changed its status since it was registered.
    pub fn has_changed(&self) -> bool {
        !self.transitions.is_empty()
    }

    /// The periods in which a check had the same status, oldest first: when each began in Unix milliseconds, and the status.
    /// The status of the first one is `None` if the check has changed so often since that nobody knows it.
    pub fn periods<'a>(&'a self, check: &'a CheckRecord) -> impl Iterator<Item = (u64, Option<&'a str>)> {
        let known = self.transitions(check.id());
        let first = known.first().map_or(check.status(), |first| &first.from);
        let first = (check.registered, (known.len() < KEPT).then_some(first));
        std::iter::once(first).chain(known.iter().map(|change| (change.unix_millis, Some(&*change.to))))
    }

    /// The registration of a check as its first change, which has no status before. `None` if the time or the status is
    /// unknown.
    pub fn registration(&self, check: &CheckRecord) -> Option<Transition> {
        let (unix_millis, status) = self.periods(check).next()?;
        // The registration of a maintenance already is a change.
        let is_counted = self.transitions(check.id()).first().is_some_and(|first| first.unix_millis == unix_millis);
        let to = status.filter(|_| unix_millis > 0 && !is_counted)?.to_owned();
        Some(Transition { unix_millis, to, ..Transition::default() })
    }

    /// Records that the status of `check` was `from` until now.
    pub(super) fn note_transition(&mut self, from: &str, check: &CheckRecord, unix_millis: u64) {
        let known = self.transitions(check.id());
        let mut all = known[known.len().saturating_sub(KEPT - 1)..].to_vec();
        let end = check.output().floor_char_boundary(MAX_OUTPUT);
        all.push(Transition {
            unix_millis,
            from: from.to_owned(),
            to: check.status().to_owned(),
            output: check.output()[..end].to_owned(),
        });
        self.transitions.insert(check.id().into(), all.into());
    }
}

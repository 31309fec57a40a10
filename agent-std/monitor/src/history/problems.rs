//! The open entries of a node. They have limited room, and one more entry stands for the problems that do not fit.

use std::collections::{BTreeMap, BTreeSet};

use agent_base::{
    clock::StoredTime,
    model::{Effect, EntryType, SERF_HEALTH, StoredEntry},
};
use agent_health::Severity;
use agent_store::state::history::{Update, stored_id};

use super::changes::When;
use crate::observer::Selection;

/// The kind of the entry that stands for several problems.
pub const MORE: &str = "more";

/// A greater one is more important.
type Importance = (Effect, Severity);

/// The problems of one node that have no entry yet, by their importance and their check. No map or list in it is empty.
#[derive(Default)]
pub(super) struct Unlisted(BTreeMap<Importance, BTreeMap<String, Vec<StoredEntry>>>);

impl Unlisted {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes all present `problems` of some `checks`, and all that have no check. It ends their other entries in `update`.
    /// [`Unlisted::list`] must follow.
    pub fn replace(
        &mut self,
        checks: &Selection,
        problems: Vec<StoredEntry>,
        update: &mut Update,
        end_of: impl Fn(&StoredEntry) -> StoredTime,
    ) {
        let checks = match checks {
            Selection::All => Selection::All,
            Selection::Only(ids) => {
                Selection::Only(ids.iter().map(|id| stored_id(id).into()).chain(["".into()]).collect())
            }
        };
        self.remove(&checks);
        let is_replaced = |entry: &StoredEntry| checks.has(&entry.check) && entry.kind != MORE;

        let present: BTreeSet<_> = problems.iter().map(identity).collect();
        let has_ended = |entry: &mut StoredEntry| is_replaced(entry) && !present.contains(&identity(entry));
        let ended: Vec<StoredEntry> = update.open.extract_if(.., has_ended).collect();
        let mut covered_until = StoredTime::ZERO;
        for entry in ended {
            let time = end_of(&entry).max(entry.start);
            if entry.what == EntryType::Removed || entry.check == SERF_HEALTH {
                covered_until = covered_until.max(time);
            }
            end(update, entry, time);
        }

        let open: BTreeSet<_> = update.open.iter().filter(|entry| is_replaced(entry)).map(identity).collect();
        for mut problem in problems {
            if open.contains(&identity(&problem)) {
                continue;
            }
            // A failed node has explained its checks until now.
            if !problem.check.is_empty() {
                problem.start = problem.start.max(covered_until);
            }
            self.insert(problem);
        }
    }

    /// Opens entries for the most important problems, as long as all open entries fit into `room` bytes.
    pub fn list(&mut self, update: &mut Update, room: usize, when: When) {
        let mut more = update.open.extract_if(.., |entry| entry.kind == MORE).next();
        let mut size: usize = update.open.iter().map(StoredEntry::size).sum();
        // The room shrinks when the cluster grows.
        while size > room
            && let Some(least) = least_important(update)
        {
            size -= self.displace(update, least, when.now);
        }
        while let Some(next) = self.most_important() {
            if size + next.size() <= room {
                size += next.size();
                let next = self.pop_most_important();
                update.open.extend(next.map(|entry| StoredEntry { start: entry.start.max(when.earliest), ..entry }));
            } else if let Some(least) =
                least_important(update).filter(|at| importance(&update.open[*at]) < importance(next))
            {
                size -= self.displace(update, least, when.now);
            } else {
                break;
            }
        }

        let rest = self.most_important();
        if let Some(outdated) = more.take_if(|more| Some(importance(more)) != rest.map(importance)) {
            end(update, outdated, when.now);
        }
        update.open.extend(more.or_else(|| rest.map(|rest| entry_for_rest(rest, when))));
    }

    /// Ends the open entry at this position, although its problem goes on. Returns its size.
    fn displace(&mut self, update: &mut Update, at: usize, now: StoredTime) -> usize {
        let entry = update.open.remove(at);
        let size = entry.size();
        self.insert(StoredEntry { start: now, ..entry.clone() });
        end(update, entry, now);
        size
    }

    fn insert(&mut self, problem: StoredEntry) {
        let of_check = self.0.entry(importance(&problem)).or_default().entry(problem.check.clone()).or_default();
        if of_check.iter().all(|known| identity(known) != identity(&problem)) {
            of_check.reserve_exact(1);
            of_check.push(problem);
        }
    }

    fn remove(&mut self, checks: &Selection) {
        let Selection::Only(ids) = checks else { return self.0.clear() };
        self.0.retain(|_, by_check| {
            for id in ids {
                by_check.remove(&**id);
            }
            !by_check.is_empty()
        });
    }

    fn most_important(&self) -> Option<&StoredEntry> {
        self.0.values().next_back()?.values().next()?.first()
    }

    fn pop_most_important(&mut self) -> Option<StoredEntry> {
        let mut by_check = self.0.last_entry()?;
        let mut of_check = by_check.get_mut().first_entry()?;
        let problem = of_check.get_mut().remove(0);
        if of_check.get().is_empty() {
            of_check.remove();
        }
        if by_check.get().is_empty() {
            by_check.remove();
        }
        Some(problem)
    }
}

/// Adds an entry that has ended at `time`, unless it had no length.
pub(super) fn end(update: &mut Update, entry: StoredEntry, time: StoredTime) {
    if time > entry.start {
        update.ended.push(StoredEntry { end: time, ..entry });
    }
}

/// What tells problems apart. Outputs change too often for that.
pub(super) fn identity(entry: &StoredEntry) -> ([&str; 4], EntryType, Importance) {
    ([&entry.check, &entry.kind, &entry.node, &entry.service], entry.what, importance(entry))
}

fn importance(entry: &StoredEntry) -> Importance {
    (entry.effect, entry.status)
}

/// The position of the least important open entry.
fn least_important(update: &Update) -> Option<usize> {
    (0..update.open.len()).rev().min_by_key(|at| importance(&update.open[*at]))
}

/// Returns the entry that stands for all unlisted problems, of which `first` is the most important.
fn entry_for_rest(first: &StoredEntry, when: When) -> StoredEntry {
    StoredEntry {
        kind: MORE.to_owned(),
        status: first.status,
        effect: first.effect,
        name: "more problems".to_owned(),
        cause: "there were too many at once to record each".to_owned(),
        start: first.start.max(when.earliest),
        ..StoredEntry::default()
    }
}

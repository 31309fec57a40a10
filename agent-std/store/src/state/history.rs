//! The history of nodes and services, and the silences. The leader decides what to record, and writes it in batches.
//!
//! Older servers stop at an unknown kind of command or record. So the history travels as the field `History` of kinds that
//! they know, and that have no effect without their other fields, see [`Carrier`]. Such a server forgets it, and after its
//! upgrade has the history from some later time on. That is safe because an [`Update`] does not depend on earlier ones.

mod record;
#[cfg(test)]
mod tests;

use std::{ops::Range, sync::Arc};

use agent_base::{
    model::{Effect, EntryType, HistoryEntry, Silence},
    severity::Severity,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub use self::record::{BoardMarks, Record, Scope};
use super::{
    Refusal,
    tables::{Change, Name, State, fold},
    watch::Topic,
};

/// A day in milliseconds.
pub const DAY: u64 = 24 * 3600 * 1000;
/// How long an entry stays after its end, in milliseconds.
pub const MAX_AGE: u64 = 30 * DAY;
/// The memory that the nodes and services in the catalog share equally, in bytes. So none can push out another.
const LIVE_BYTES: usize = 36_000_000;
/// The smallest and the largest share, in bytes. The largest one holds about 1,500 outages.
const SHARE: (usize, usize) = (1500, 64_000);
/// The memory for those that were removed from the catalog, in bytes. The first to be removed are forgotten first.
const REMOVED_BYTES: usize = 4_000_000;
/// Maximum number of silences.
const MAX_SILENCES: usize = 1000;

/// The history of a datacenter. Cloning it is cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistoryTable {
    records: OrdMap<(Scope, Name), Arc<Record>>,
    head: Arc<Head>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Head {
    /// The index of the last change.
    index: u64,
    /// The Raft term of the last leader that has recorded.
    term: u64,
    /// Everything before this time is recorded, or is marked as a gap. In Unix milliseconds.
    until: u64,
    silences: Vec<Silence>,
}

/// A command that changes the history or a silence.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryChange {
    /// Replaces the silence with the same target. One whose time is over only removes that. The other fields are empty then.
    pub silence: Option<Silence>,
    /// The leader's Raft term.
    pub term: u64,
    /// [`State::restored_index`] of the state that the updates were derived from. After another restore, they are ignored.
    pub restored: u64,
    /// If nothing was recorded until now: the last time at which a leader is known to have recorded.
    pub gap_since: Option<u64>,
    pub updates: Vec<Update>,
}

/// News of one node or service, or of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Update {
    pub scope: Scope,
    pub name: String,
    /// Replaces the entries that go on.
    pub open: Vec<HistoryEntry>,
    /// Entries to add.
    pub ended: Vec<HistoryEntry>,
    /// Replaces the record's marks.
    pub board: Option<Box<BoardMarks>>,
}

/// A command or record that older versions and Consul read as an empty one of their own kinds.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Carrier<T> {
    /// Consul refuses an index without a name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    pub history: Option<T>,
}

/// One record of a snapshot or archive. Exactly one field is set.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Part {
    head: Option<Arc<Head>>,
    record: Option<Arc<Record>>,
}

impl HistoryTable {
    /// The index of the last change.
    pub fn index(&self) -> u64 {
        self.head.index
    }

    /// The Raft term of the last leader that has recorded.
    pub fn term(&self) -> u64 {
        self.head.term
    }

    /// Returns the gap that goes on if nobody has recorded after this time, in Unix milliseconds.
    pub fn open_gap(&self, since: u64) -> HistoryEntry<&'static str> {
        let (what, status, effect) = (EntryType::Unknown, Severity::Warning, Effect::Unknown);
        let (name, cause) = ("no data", "the cluster had no leader, or one that did not record");
        HistoryEntry { what, status, effect, name, cause, start: since.max(self.head.until), ..<_>::default() }
    }

    /// The record of a node or service. That of the cluster has an empty name.
    pub fn record(&self, scope: Scope, name: &str) -> Option<&Record> {
        self.records.get(&(scope, fold(name))).map(|record| &**record)
    }

    /// All records.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.values().map(|record| &**record)
    }

    /// The silences that have not ended at this time, in Unix milliseconds.
    pub fn silences(&self, now: u64) -> Vec<Silence> {
        self.head.silences.iter().filter(|silence| silence.until > now).cloned().collect()
    }

    /// The memory that each record may take now, in bytes.
    pub fn share(&self) -> usize {
        let live = self.records().filter(|record| record.removed_since().is_none()).count();
        (LIVE_BYTES / live.max(1)).clamp(SHARE.0, SHARE.1)
    }

    /// The times in which nothing was recorded, or of which the gaps are forgotten.
    pub fn gaps(&self) -> Vec<Range<u64>> {
        self.record(Scope::Cluster, "").map_or_else(Vec::new, Record::gaps)
    }

    /// Returns the records for a snapshot or archive.
    pub(super) fn parts(&self) -> impl Iterator<Item = Part> {
        let head = (self.head.index > 0).then(|| Part { head: Some(Arc::clone(&self.head)), record: None });
        head.into_iter().chain(self.records.values().map(|it| Part { head: None, record: Some(Arc::clone(it)) }))
    }

    /// Loads one of [`HistoryTable::parts`].
    pub(super) fn load(&mut self, Part { head, record }: Part) {
        self.head = head.unwrap_or_else(|| Arc::clone(&self.head));
        self.records.extend(record.map(|record| ((record.scope, fold(&record.name)), record)));
    }

    /// Continues the history of an archive in place of `former`. What has happened since the backup is unknown.
    pub(super) fn resume(&mut self, former: &HistoryTable, now: u64) {
        self.add_gap(HistoryEntry { cause: "a backup of the earlier state was restored", ..self.open_gap(0) }, now);
        Arc::make_mut(&mut self.head).term = former.term();
    }

    fn add_gap(&mut self, gap: HistoryEntry<&str>, now: u64) {
        if self.head.until > 0 && gap.start < now {
            self.record_mut(Scope::Cluster, "", gap.start).append([HistoryEntry { end: now, ..gap }]);
            Arc::make_mut(&mut self.head).until = now;
        }
    }

    fn record_mut(&mut self, scope: Scope, name: &str, now: u64) -> &mut Record {
        let record = self.records.entry((scope, fold(name)));
        Arc::make_mut(record.or_insert_with(|| Arc::new(Record::new(scope, name, now))))
    }

    /// Applies the limits of age and size.
    fn trim(&mut self, now: u64) {
        let (share, cutoff) = (self.share(), now.saturating_sub(MAX_AGE));
        let share_of = |record: &Record| if record.scope == Scope::Cluster { SHARE.1 } else { share };
        let due = self.records.iter().filter(|(_, record)| record.exceeds(share_of(record), cutoff));
        let due: Vec<_> = due.map(|(key, _)| key.clone()).collect();
        let gaps = if due.is_empty() { Vec::new() } else { self.gaps() };
        for key in due {
            if let Some(record) = self.records.get_mut(&key).map(Arc::make_mut) {
                record.trim(share_of(record), cutoff..now, &gaps);
            }
        }
        let removed = self.records.iter().filter_map(|(key, it)| Some((it.removed_since()?, key.clone(), it.size())));
        let (mut removed, mut total) = (removed.collect::<Vec<_>>(), 0);
        removed.sort_unstable();
        for (since, key, size) in removed.into_iter().rev() {
            total += size;
            if total > REMOVED_BYTES || since < cutoff {
                self.records.remove(&key);
            }
        }
    }
}

impl State {
    /// The history and the silences.
    pub fn history(&self) -> &HistoryTable {
        &self.history
    }

    /// Returns a copy for a backup that knows that a leader has recorded until this time, in Unix milliseconds. Otherwise
    /// all the time since the last change would be unknown after a restore.
    pub fn recorded_until(&self, until: u64) -> State {
        let mut state = self.clone();
        let head = Arc::make_mut(&mut state.history.head);
        head.until = head.until.max(until);
        state
    }
}

impl Change {
    /// Applies a batch of the leader, or changes a silence.
    pub fn history(&mut self, change: HistoryChange) -> Result<(), Refusal> {
        let (table, now) = (&mut self.state.history, self.unix_millis);
        if let Some(silence) = change.silence {
            let mut all = table.silences(now);
            all.retain(|known| !known.has_target_of(&silence));
            all.extend((silence.until > now).then_some(Silence { since: now, ..silence }));
            if all.len() > MAX_SILENCES {
                return Err(Refusal(format!("there are {MAX_SILENCES} silences already: end some of them first")));
            }
            Arc::make_mut(&mut table.head).silences = all;
        } else if change.restored == self.state.indexes.restored {
            if let Some(since) = change.gap_since {
                table.add_gap(table.open_gap(since), now);
            }
            table.record_mut(Scope::Cluster, "", now);
            for Update { scope, name, open, ended, board } in change.updates {
                let record = table.record_mut(scope, &name, now);
                record.append(ended.iter().map(HistoryEntry::as_ref));
                (record.open, record.board) = (open, board);
            }
            table.trim(now);
            let head = Arc::make_mut(&mut table.head);
            (head.term, head.until) = (change.term, now);
        }
        Arc::make_mut(&mut table.head).index = self.index;
        self.touch(Topic::History);
        Ok(())
    }
}

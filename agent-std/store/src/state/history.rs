//! The history of nodes and services, and the silences. The leader decides what to record, and writes it in batches.
//!
//! Older servers stop at an unknown kind of command or record. So the history travels as the field `History` of kinds that
//! they know, and that have no effect without their other fields, see `Carrier`. Such a server forgets it, and after its
//! upgrade has the history from some later time on. That is safe because an [`Update`] does not depend on earlier ones.

pub mod causes;
pub mod crashes;
mod format_1;
mod limits;
mod losses;
mod record;
mod spans;
#[cfg(test)]
mod tests;
mod texts;
mod timeline;

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use agent_base::{
    clock::{StoredTime, UnixTime},
    model::{Effect, EntryType, Recorded, RemovalReason, Silence, StoredEntry, is_zero},
    severity::Severity,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::{limits::Summary, losses::Loss, timeline::Lag};
pub use self::{
    losses::MAX_LOST,
    record::{BoardMarks, Record, Scope},
    texts::{shorten, stored_id},
    timeline::Timeline,
};
use super::{
    Refusal,
    tables::{Change, Name, State, fold},
    watch::Topic,
};

/// A day in milliseconds.
pub const DAY: u64 = 24 * 3600 * 1000;
/// How long an entry is shown after its end.
pub const MAX_AGE: Duration = Duration::from_millis(30 * DAY);
/// The cause of the gap that ends with a restore. It is stored.
pub const RESTORED: &str = "a backup of the earlier state was restored";
/// The format in which stored times never go back, see [`Timeline`]. Format 1 has no number.
pub const FORMAT: u8 = 2;
/// Maximum number of silences.
const MAX_SILENCES: usize = 1000;
/// A silence that has ended is kept for this much recorded time, because the clock may be ahead.
const SILENCE_KEPT: Duration = Duration::from_millis(DAY);

/// The scope of a record, and its name in lower case.
type Key = (Scope, Name);

/// The history of a datacenter. Cloning it is cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistoryTable {
    records: OrdMap<Key, Arc<Record>>,
    head: Arc<Head>,
    summary: Summary,
    /// It follows from the gaps in the cluster's record, and from [`Head::lags`].
    timeline: Arc<Timeline>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Head {
    /// The index of the last change.
    index: u64,
    /// The Raft term of the last leader that has recorded. 0 after a restore.
    term: u64,
    /// Everything before this stored time is recorded, or is marked as a gap.
    until: StoredTime,
    silences: Arc<Vec<Silence>>,
    /// That of the last batch.
    format: u8,
    /// Empty as long as no leader's clock has been behind the history.
    lags: Vec<Lag>,
    /// Whether nothing was recorded since a restore.
    is_restored: bool,
    /// See [`HistoryTable::restored_at`].
    #[serde(skip_serializing_if = "is_zero")]
    restored_at: StoredTime,
    /// When the limits were last applied to all records, and the bytes that were left.
    swept: StoredTime,
    swept_bytes: u64,
    /// By the names of their services in lower case.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    losses: BTreeMap<Name, Arc<Loss>>,
    /// The lost services that were retired, with the index of that command, until a batch has recorded the end of their loss.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    retired: BTreeMap<Name, u64>,
    /// The services that the last restore has brought back, and why they had been removed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    former_removals: Arc<BTreeMap<Name, RemovalReason>>,
}

/// A command that changes the history or a silence.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryChange {
    /// Replaces the silence with the same target. One whose time is over only removes that. The other fields are empty then.
    pub silence: Option<Silence>,
    /// [`FORMAT`], or 0 from a leader of 0.2.0.
    pub format: u8,
    /// The leader's Raft term.
    pub term: u64,
    /// [`State::restored_index`] of the state that the updates were derived from. After another restore, they are ignored.
    pub restored: u64,
    /// Begins a new stretch at the time of this command: the last stored time until which a leader is known to have recorded.
    pub gap_since: Option<StoredTime>,
    /// The least [`HistoryTable::lag`] after that gap. If it stays as it was, the gap is stored with its true length. Servers before
    /// 0.4 always take 0.
    #[serde(skip_serializing_if = "is_zero")]
    pub lag: u64,
    /// The stored time of the pass that has found the updates.
    pub until: StoredTime,
    pub updates: Vec<Update>,
    /// With this batch, the [`HistoryTable::new_losses`] up to this index are recorded. A leader before 0.4 sends none, and
    /// finds all losses by itself.
    pub losses_until: Option<u64>,
}

/// News of one node or service, or of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Update {
    pub scope: Scope,
    pub name: String,
    /// When recording began, if it has no record yet. 0 means the time of the batch.
    #[serde(skip_serializing_if = "is_zero")]
    pub since: StoredTime,
    /// Replaces the entries that go on.
    pub open: Vec<StoredEntry>,
    /// Entries to add.
    pub ended: Vec<StoredEntry>,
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

    /// The Raft term of the last leader that has recorded, or 0 if none has since a restore.
    pub fn term(&self) -> u64 {
        self.head.term
    }

    /// Whether the last leader that has recorded is of 0.2.0.
    pub fn is_format_1(&self) -> bool {
        self.head.format < FORMAT
    }

    /// The stored time until which the last batch has recorded.
    pub fn until(&self) -> StoredTime {
        self.head.until
    }

    /// The stored time of the last restore, or 0. All that is earlier comes from the backup.
    pub fn restored_at(&self) -> StoredTime {
        self.head.restored_at
    }

    /// By how many milliseconds the leader's clock is behind the stored times.
    pub fn lag(&self) -> u64 {
        self.head.lags.last().map_or(0, |lag| lag.by)
    }

    /// Converts a time of the present leader's clock.
    pub fn stored(&self, unix: UnixTime) -> StoredTime {
        StoredTime(unix.0.saturating_add(self.lag()))
    }

    /// The stored time of the present, if the leader's clock shows `unix`.
    pub fn now(&self, unix: UnixTime) -> StoredTime {
        let now = self.stored(unix);
        if self.is_format_1() { now } else { now.max(self.head.until) }
    }

    /// The recorded times, and when they are shown.
    pub fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Returns the history as it will be when a new leader, whose clock shows `unix`, has written its gap from `since` on.
    pub fn with_gap(&self, since: StoredTime, unix: UnixTime) -> Self {
        let mut table = self.clone();
        table.begin_stretch(since, unix, self.lag());
        Arc::make_mut(&mut table.head).format = FORMAT;
        table
    }

    /// Returns the gap that goes on if nobody has recorded after this stored time.
    pub fn open_gap(&self, start: StoredTime) -> StoredEntry<&'static str> {
        let cause = match self.head.is_restored {
            true => RESTORED,
            false => "the cluster had no leader, or one that did not record",
        };
        StoredEntry {
            what: EntryType::Unknown,
            status: Severity::Warning,
            effect: Effect::Unknown,
            name: "no data",
            cause,
            start,
            ..StoredEntry::default()
        }
    }

    /// The record of a node or service. That of the cluster has an empty name.
    pub fn record(&self, scope: Scope, name: &str) -> Option<&Record> {
        self.records.get(&(scope, fold(name))).map(|record| &**record)
    }

    /// All records.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.values().map(|record| &**record)
    }

    /// The records of the boards that have had more than one unplanned restart.
    pub fn restarted_boards(&self) -> impl Iterator<Item = &Record> {
        self.summary.restarted.iter().filter_map(|name| self.record(Scope::Node, name))
    }

    /// Whether any node or service is down.
    pub fn is_anything_down(&self) -> bool {
        self.summary.down > 0
    }

    /// The records with a [`Record::lost_instance`].
    pub fn lost_services(&self) -> impl Iterator<Item = &Record> {
        self.summary.lost.iter().filter_map(|name| self.record(Scope::Service, name))
    }

    /// The silences that have not ended at this time, in Unix milliseconds.
    pub fn silences(&self, now: u64) -> Vec<Silence> {
        self.head.silences.iter().filter(|silence| silence.until > now).cloned().collect()
    }

    /// All stored silences. Some may have ended. Each change of them creates a new list.
    pub fn stored_silences(&self) -> &Arc<Vec<Silence>> {
        &self.head.silences
    }

    /// Returns the records for a snapshot or archive.
    pub(super) fn parts(&self) -> impl Iterator<Item = Part> {
        let head = (self.head.index > 0).then(|| Part { head: Some(Arc::clone(&self.head)), record: None });
        head.into_iter().chain(self.records.values().map(|it| Part { head: None, record: Some(Arc::clone(it)) }))
    }

    /// Loads one of [`HistoryTable::parts`].
    pub(super) fn load(&mut self, Part { head, record }: Part) {
        let changes_timeline = head.is_some() || record.as_ref().is_some_and(|record| record.scope == Scope::Cluster);
        if let Some(head) = head {
            self.head = head;
        }
        if let Some(mut record) = record {
            Arc::make_mut(&mut record).loaded();
            self.insert((record.scope, fold(&record.name)), record);
        }
        if changes_timeline {
            self.update_timeline();
        }
    }

    /// This history is from an archive. What has happened since the backup becomes a gap with the next batch.
    pub(super) fn mark_restored(&mut self, unix: UnixTime) {
        let now = self.now(unix);
        let head = Arc::make_mut(&mut self.head);
        head.restored_at = now;
        head.term = 0;
        head.is_restored = true;
    }

    /// Applies a batch of the leader. `unix` is the time of its log entry.
    fn apply(&mut self, change: HistoryChange, unix: UnixTime) {
        let gap_since = change.gap_since.or(self.head.is_restored.then_some(StoredTime::ZERO));
        match gap_since {
            _ if change.format < FORMAT => self.advance_format_1(gap_since, unix),
            Some(since) => self.begin_stretch(since, unix, change.lag),
            // Its leader was paused, and another one has recorded since.
            None if change.term != self.head.term => return,
            None => Arc::make_mut(&mut self.head).until = self.head.until.max(change.until),
        }
        let head = Arc::make_mut(&mut self.head);
        head.term = change.term;
        head.format = change.format;
        head.is_restored = false;
        self.forget_recorded_losses(change.losses_until);

        let mut changed = vec![self.create(Scope::Cluster, "", self.head.until)];
        for Update { scope, name, since, open, ended, board } in change.updates {
            let key = self.create(scope, &name, if since > StoredTime::ZERO { since } else { self.head.until });
            self.edit(&key, |record| {
                record.append(ended.iter().map(StoredEntry::as_ref));
                record.open = open;
                record.board = board;
            });
            changed.push(key);
        }
        self.apply_limits(changed);
    }

    /// Continues at the leader's time `unix`, after a gap from the stored time `since` on.
    fn begin_stretch(&mut self, since: StoredTime, unix: UnixTime, least_lag: u64) {
        if self.is_format_1() {
            self.migrate(unix);
        }
        let start = since.max(self.head.until);
        // Even a clock that has gone back leaves a gap, which separates the stretches.
        let end = StoredTime(unix.0.saturating_add(least_lag).max(start.0 + 1));
        let lag = Lag { from: end, by: end.0 - unix.0 };
        if lag.by != self.lag() {
            Arc::make_mut(&mut self.head).lags.push(lag);
        }
        self.add_gap(start..end);
        let head = Arc::make_mut(&mut self.head);
        head.until = end;
        // The restore may have been dated with a greater lag, or by a clock that was ahead.
        head.restored_at = head.restored_at.min(end);
    }

    /// The time before the first batch needs no entry.
    fn add_gap(&mut self, time: Range<StoredTime>) {
        if self.head.until > StoredTime::ZERO {
            let gap = StoredEntry { end: time.end, ..self.open_gap(time.start) };
            let key = self.create(Scope::Cluster, "", time.start);
            self.edit(&key, |record| record.append([gap]));
            self.limit_gaps(&key);
            self.update_timeline();
        }
    }

    fn update_timeline(&mut self) {
        let gaps = self.record(Scope::Cluster, "").map_or_else(Vec::new, Record::gaps);
        self.timeline = Arc::new(Timeline::new(gaps, &self.head.lags));
    }

    /// Creates a record unless it exists, and returns its key.
    fn create(&mut self, scope: Scope, name: &str, since: StoredTime) -> Key {
        let key = (scope, fold(name));
        if !self.records.contains_key(&key) {
            self.insert(key.clone(), Arc::new(Record::new(scope, name, since)));
            if scope == Scope::Cluster {
                self.update_timeline();
            }
        }
        key
    }

    fn insert(&mut self, key: Key, record: Arc<Record>) {
        if let Some(former) = self.records.get(&key) {
            self.summary.remove(&key, former);
        }
        self.summary.add(&key, &record);
        self.records.insert(key, record);
    }

    fn edit(&mut self, key: &Key, change: impl FnOnce(&mut Record)) {
        if let Some(record) = self.records.get_mut(key).map(Arc::make_mut) {
            self.summary.remove(key, record);
            change(record);
            self.summary.add(key, record);
        }
    }

    /// Replaces or removes the silence with the same target. `now` is in Unix milliseconds.
    fn set_silence(&mut self, silence: Silence, now: u64) -> Result<(), Refusal> {
        let mut all = Vec::clone(&self.head.silences);
        all.retain(|known| !known.has_target_of(&silence));
        all.extend((silence.until > now).then_some(Silence { since: now, ..silence }));
        let long_ago = self.timeline.shown(self.timeline.recorded_before(self.head.until, SILENCE_KEPT)).0.min(now);
        let ended_before = if all.len() > MAX_SILENCES { now } else { long_ago };
        all.retain(|known| known.until > ended_before);
        if all.len() > MAX_SILENCES {
            return Err(Refusal(format!("there are {MAX_SILENCES} silences already: end some of them first")));
        }
        Arc::make_mut(&mut self.head).silences = Arc::new(all);
        Ok(())
    }
}

impl State {
    /// The history and the silences.
    pub fn history(&self) -> &HistoryTable {
        &self.history
    }

    /// The stored time until which the history is complete. `known` counts if it is about the present stretch.
    pub fn recorded_until(&self, known: Recorded) -> StoredTime {
        let is_current = known.term == self.history.term() && known.restored == self.restored_index();
        self.history.until().max(if is_current && known.term > 0 { known.until } else { StoredTime::ZERO })
    }

    /// Returns a copy for a backup, with the result of [`State::recorded_until`]. Otherwise all the time since the last change
    /// would be unknown after a restore.
    pub fn with_recorded_until(&self, until: StoredTime) -> State {
        let mut state = self.clone();
        Arc::make_mut(&mut state.history.head).until = until;
        state
    }
}

impl Change {
    /// Applies a batch of the leader, or changes a silence.
    pub fn history(&mut self, mut change: HistoryChange) -> Result<(), Refusal> {
        let table = &mut self.state.history;
        if let Some(silence) = change.silence.take() {
            table.set_silence(silence, self.unix_millis)?;
        } else if change.restored == self.state.indexes.restored {
            table.apply(change, UnixTime(self.unix_millis));
        }
        Arc::make_mut(&mut table.head).index = self.index;
        self.touch(Topic::History);
        Ok(())
    }
}

//! Keeps the history within its limits of age and size. A batch only reads the records that it changes, unless a limit is due.
//!
//! Every server must drop the same entries, so sizes are constants and never depend on the processor or on `size_of`.

use std::{sync::Arc, time::Duration};

use agent_base::{
    clock::StoredTime,
    model::{EntryType, StoredEntry},
};
use imbl::OrdSet;

use super::{HistoryTable, Key, MAX_AGE, Record, Scope};
use crate::state::tables::Name;

/// The memory of the nodes and services in the catalog, in bytes. When it is full, each is cut to an equal share. So none can
/// push out another.
pub(super) const LIVE_BYTES: u64 = 36_000_000;
/// The smallest share, in bytes.
const MIN_SHARE: usize = 1500;
/// The memory of one record, in bytes. It holds about 1,500 outages.
pub(super) const MAX_RECORD: usize = 64_000;
/// Maximum number of gaps. Releases up to 0.3.0 have stored about 770.
pub(super) const MAX_GAPS: usize = 800;
/// The memory of the cluster's record, in bytes. Its gaps take about 85 bytes each, and are never dropped to make room.
const MAX_CLUSTER_RECORD: usize = MAX_RECORD + 100 * MAX_GAPS;
/// The memory for those that were removed from the catalog, in bytes. The first to be removed are forgotten first.
pub(super) const REMOVED_BYTES: u64 = 4_000_000;
/// The longest time between two searches for old entries while batches arrive.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);

/// What would otherwise need a pass over all records. It follows from them, and is not stored.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Summary {
    live: u64,
    live_bytes: u64,
    removed_bytes: u64,
    /// The number of nodes and services that are down.
    pub down: u64,
    /// The boards that have had unplanned restarts.
    pub restarted: OrdSet<Name>,
    /// See [`Record::lost_instance`].
    pub lost: OrdSet<Name>,
}

impl Summary {
    pub fn add(&mut self, (_, name): &Key, record: &Record) {
        if record.removed_since().is_some() {
            self.removed_bytes += record.size() as u64;
            return;
        }
        self.live += 1;
        self.down += u64::from(record.is_down());
        self.live_bytes += record.size() as u64;
        if let Some(set) = self.set_of(record) {
            set.insert(Arc::clone(name));
        }
    }

    pub fn remove(&mut self, (_, name): &Key, record: &Record) {
        if record.removed_since().is_some() {
            self.removed_bytes -= record.size() as u64;
            return;
        }
        self.live -= 1;
        self.down -= u64::from(record.is_down());
        self.live_bytes -= record.size() as u64;
        if let Some(set) = self.set_of(record) {
            set.remove(name);
        }
    }

    fn set_of(&mut self, record: &Record) -> Option<&mut OrdSet<Name>> {
        match record.scope {
            Scope::Node if record.board.as_ref().is_some_and(|marks| marks.restarts.len() > 1) => {
                Some(&mut self.restarted)
            }
            Scope::Service if record.lost_instance().is_some() => Some(&mut self.lost),
            _ => None,
        }
    }
}

impl HistoryTable {
    /// The memory that each record keeps when the history is full, in bytes.
    pub fn share(&self) -> usize {
        (LIVE_BYTES / self.summary.live.max(1)).clamp(MIN_SHARE as u64, MAX_RECORD as u64) as usize
    }

    /// Applies the limits after a batch that has changed these records.
    pub(super) fn apply_limits(&mut self, changed: Vec<Key>) {
        let now = self.head.until;
        let cutoff = self.timeline.recorded_before(now, MAX_AGE);
        for key in changed {
            let bytes = share_of(&key, MAX_RECORD);
            self.trim(key, bytes, cutoff);
        }
        // Open entries cannot be dropped, so a sweep may leave more than the limit.
        let is_full = self.summary.live_bytes > LIVE_BYTES.max(self.head.swept_bytes * 17 / 16);
        if is_full || self.summary.removed_bytes > REMOVED_BYTES || now.distance(self.head.swept) >= SWEEP_INTERVAL {
            self.sweep(if is_full { self.share() } else { MAX_RECORD }, cutoff);
        }
    }

    /// Joins the two closest gaps if there are too many. `key` is the key of the cluster's record.
    pub(super) fn limit_gaps(&mut self, key: &Key) {
        let Some(record) = self.records.get(key) else { return };
        let gaps: Vec<_> = record.entries().filter(|entry| entry.what == EntryType::Unknown).collect();
        if gaps.len() <= MAX_GAPS {
            return;
        }
        let Some([first, second]) = gaps.windows(2).min_by_key(|pair| pair[1].start.since(pair[0].end)) else { return };
        let joined =
            StoredEntry { start: first.start.min(second.start), end: first.end.max(second.end), ..*second }.owned();
        self.edit(key, |record| record.cover_gaps(joined.as_ref()));
        // Of the lags that begin in a gap, only the last one applies to any time.
        let lags = &mut Arc::make_mut(&mut self.head).lags;
        let first = lags.partition_point(|lag| lag.from <= joined.start);
        let last = lags.partition_point(|lag| lag.from <= joined.end).saturating_sub(1);
        lags.drain(first..last.max(first));
    }

    fn sweep(&mut self, share: usize, cutoff: StoredTime) {
        let due = self.records.iter().filter(|(key, record)| record.exceeds(share_of(key, share), cutoff));
        for key in due.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let share = share_of(&key, share);
            self.trim(key, share, cutoff);
        }

        let removed = self.records.iter().filter_map(|(key, record)| Some((record.removed_since()?, key.clone())));
        let mut removed: Vec<_> = removed.collect();
        removed.sort_unstable();
        let room = if self.summary.removed_bytes > REMOVED_BYTES { REMOVED_BYTES * 15 / 16 } else { REMOVED_BYTES };
        for (since, key) in removed {
            if since >= cutoff && self.summary.removed_bytes <= room {
                break;
            }
            if let Some(record) = self.records.remove(&key) {
                self.summary.remove(&key, &record);
            }
        }

        let begin = self.timeline.gaps().first().map_or(StoredTime::ZERO, |gap| gap.end).max(cutoff);
        let head = Arc::make_mut(&mut self.head);
        let outdated = head.lags.partition_point(|lag| lag.from <= begin).saturating_sub(1);
        head.lags.drain(..outdated);
        head.swept = head.until;
        head.swept_bytes = self.summary.live_bytes;
        self.update_timeline();
    }

    fn trim(&mut self, key: Key, bytes: usize, cutoff: StoredTime) {
        if self.records.get(&key).is_some_and(|record| record.exceeds(bytes, cutoff)) {
            let kept = cutoff..self.head.until;
            let timeline = Arc::clone(&self.timeline);
            self.edit(&key, |record| record.trim(bytes, kept, timeline.gaps()));
            if key.0 == Scope::Cluster {
                self.update_timeline();
            }
        }
    }
}

/// The memory of a record in bytes, if nodes and services have this `share`.
fn share_of((scope, _): &Key, share: usize) -> usize {
    if *scope == Scope::Cluster { MAX_CLUSTER_RECORD } else { share }
}

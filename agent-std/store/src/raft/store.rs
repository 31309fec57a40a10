//! The storage that the consensus library reads: the log's entries in memory, and the numbers that belong to them.
//!
//! Entries since the older of the two stored snapshots stay in memory, and `log` has the same ones on disk. Copies of
//! an entry share its body, so returning entries copies no payload.

use std::{cell::Cell, collections::VecDeque};

use agent_base::spool;
use raft::{
    GetEntriesContext, RaftState, Storage, StorageError,
    eraftpb::{ConfState, Entry, HardState, Snapshot},
};

use super::{codec::HardRecord, snapshot::Meta};

/// Entries above this size are stored in files, and not in memory. Only pieces of a restored archive are that large,
/// because a command with Consul's longest KV value is smaller. They are needed until the log is compacted, which takes
/// long on a quiet server.
const LARGE: usize = 640 << 10;

/// The library's view of what is stored.
pub(super) struct Store {
    hard: HardState,
    /// Configuration at the snapshot that the state machine was restored from.
    conf: ConfState,
    /// Index and term of the entry before the first one here.
    base: (u64, u64),
    entries: VecDeque<Entry>,
    /// Bytes of the entries after the newest snapshot.
    fresh: usize,
    /// The newest snapshot on disk.
    snapshot: Option<Meta>,
    /// Whether a server asked for a newer snapshot than the newest one.
    wanted: Cell<bool>,
}

impl Store {
    pub(super) fn new(
        hard: HardState,
        conf: ConfState,
        base: (u64, u64),
        entries: Vec<Entry>,
        snapshot: Option<Meta>,
    ) -> Self {
        let entries = entries.into();
        let mut store = Self { hard, conf, base, entries, fresh: 0, snapshot, wanted: Cell::new(false) };
        store.count_fresh();
        store
    }

    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let keep = first.index.saturating_sub(self.base.0 + 1) as usize;
        for gone in self.entries.drain(keep.min(self.entries.len())..) {
            self.fresh = self.fresh.saturating_sub(size(&gone));
        }
        debug_assert_eq!(self.last() + 1, first.index);
        self.fresh += entries.iter().map(size).sum::<usize>();
        self.entries.extend(entries.iter().cloned().map(spool_if_large));
    }

    pub(super) fn set_hard(&mut self, hard: HardState) {
        self.hard = hard;
    }

    pub(super) fn hard_record(&self) -> HardRecord {
        HardRecord::from_library(&self.hard)
    }

    pub(super) fn hard_mut(&mut self) -> &mut HardState {
        &mut self.hard
    }

    /// Replaces everything with a snapshot.
    pub(super) fn reset(&mut self, meta: Meta) {
        self.entries.clear();
        self.fresh = 0;
        self.base = (meta.index, meta.term);
        self.hard.commit = meta.index;
        self.hard.term = self.hard.term.max(meta.term);
        self.conf = meta.servers().conf_state();
        self.snapshot = Some(meta);
    }

    /// Notes that this server has stored a new snapshot of its own.
    pub(super) fn set_snapshot(&mut self, meta: Meta) {
        self.snapshot = Some(meta);
        self.count_fresh();
    }

    fn count_fresh(&mut self) {
        self.fresh = self.fresh_entries().map(size).sum();
    }

    /// The entries after the newest snapshot, from the last one.
    fn fresh_entries(&self) -> impl Iterator<Item = &Entry> {
        let newest = self.snapshot.as_ref().map_or(0, |meta| meta.index);
        self.entries.iter().rev().take_while(move |entry| entry.index > newest)
    }

    /// Returns the index before the entries to keep. These are the last `count` entries up to `index`, or fewer if they
    /// would have more than `bytes` bytes.
    pub(super) fn before_last(&self, index: u64, count: u64, bytes: usize) -> u64 {
        let mut room = bytes;
        let upto = self.entries.iter().rev().skip_while(|entry| entry.index > index);
        let kept = upto.take(count as usize).take_while(|entry| match room.checked_sub(size(entry)) {
            Some(left) => {
                room = left;
                true
            }
            None => false,
        });
        index - kept.count() as u64
    }

    /// Removes entries up to `index`, which must have been applied.
    pub(super) fn compact(&mut self, index: u64) {
        let longest = self.entries.len();
        while let Some(first) = self.entries.front()
            && first.index <= index
        {
            self.base = (first.index, first.term);
            self.entries.pop_front();
        }
        // Otherwise the ring would go on through all of its unused capacity, and touch ever more memory. The
        // next round needs about as much as this one. If it did not fit, the ring would be copied, and exist twice.
        self.entries.shrink_to(longest + longest / 8);
    }

    pub(super) fn newest_snapshot(&self) -> Option<&Meta> {
        self.snapshot.as_ref()
    }

    /// Whether a newer snapshot was asked for. Clears the request.
    pub(super) fn take_wanted(&self) -> bool {
        self.wanted.take()
    }

    pub(super) fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    pub(super) fn first(&self) -> u64 {
        self.base.0 + 1
    }

    /// Bytes of the entries after the newest snapshot.
    pub(super) fn fresh_bytes(&self) -> usize {
        self.fresh
    }

    /// Like [`Store::fresh_bytes`], without the entries that are stored in files. This looks at each entry.
    pub(super) fn fresh_bytes_in_memory(&self) -> usize {
        self.fresh_entries().filter(|entry| entry.data.len() <= LARGE).map(size).sum()
    }

    #[cfg(test)]
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }
}

/// Moves the body of an entry from memory to a file if it is large.
pub(super) fn spool_if_large(mut entry: Entry) -> Entry {
    if entry.data.len() > LARGE {
        entry.data = spool::keep(&entry.data);
    }
    entry
}

fn size(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + 64
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), self.conf.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        let max = max.into().unwrap_or(u64::MAX);
        let from = (low - self.base.0 - 1) as usize;
        let mut bytes = 0;
        let wanted = self.entries.iter().skip(from).take((high - low) as usize);
        let within = wanted.enumerate().take_while(|(position, entry)| {
            bytes += size(entry) as u64;
            *position == 0 || bytes <= max
        });
        Ok(within.map(|(_, entry)| entry.clone()).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.0 {
            return Ok(self.base.1);
        }
        if index < self.base.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let entry = self.entries.get((index - self.base.0 - 1) as usize);
        entry.map(|entry| entry.term).ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        // A server refuses a snapshot from before it was added, because the snapshot's configuration lacks the server.
        let fits = |meta: &&Meta| meta.index >= request_index && meta.has(to);
        let Some(meta) = self.snapshot.as_ref().filter(fits) else {
            self.wanted.set(true);
            return Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        };
        Ok(library_snapshot(meta))
    }
}

/// The library's form of a snapshot. Its state stays in the file.
pub(super) fn library_snapshot(meta: &Meta) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = meta.index;
    metadata.term = meta.term;
    metadata.set_conf_state(meta.servers().conf_state());
    snapshot
}

//! Loads a node from its directory: the newest valid snapshot, and the log after it. Also creates the first
//! configuration of a cluster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use raft::{
    INVALID_ID, RawNode, StateRole,
    eraftpb::{Entry, HardState},
};

use super::{Drawn, Node, Reads, StateMachine, ready::SNAPSHOT_PAUSE};
use crate::raft::{
    codec::HardRecord,
    config::{Config, ELECTION_TICKS, HEARTBEAT_TICKS},
    disk::{Disk, StorageError},
    log::{Batch, Log},
    servers::Servers,
    snapshot::{Meta, Snapshots},
    store::Store,
};

/// Maximum size of the entries in an append message, in bytes. A larger entry is sent in a message of its own.
pub(super) const MAX_APPEND_BYTES: u64 = 1 << 20;
/// Maximum number of append messages in flight to a follower.
const MAX_INFLIGHT: usize = 64;
/// Maximum size of all uncommitted proposals, in bytes. New proposals beyond this limit are refused.
const MAX_UNCOMMITTED_BYTES: u64 = 32 << 20;
/// Number of committed bytes that are applied before messages are handled again.
const MAX_APPLY_BYTES: u64 = 8 << 20;

impl<S: StateMachine> Node<S> {
    /// Opens the directory, and restores the state machine from the newest snapshot. The first calls of
    /// [`Node::process`] apply the entries after it.
    pub(in crate::raft) fn open(config: Config, disk: Arc<dyn Disk>, mut machine: S) -> Result<Self, StorageError> {
        let id = config.server.raft_id();
        let snapshots = Snapshots::new(disk.clone(), id);
        snapshots.sweep()?;
        let (mut log, loaded) = Log::open(disk, id)?;
        let found = newest_good(&snapshots, &mut machine)?;
        let (newest, older) = (found.newest, found.older);
        let last_term = loaded.entries.last().map(|entry| entry.term);
        let store = assemble(loaded.hard, loaded.entries, newest.as_ref(), older.as_ref())?;
        // The server may have crashed after it stored a leader's snapshot, and before it reset the log. Reset the log
        // now. Otherwise the next entry would leave a gap, or it would follow invalid entries, and the next start would
        // drop it together with them.
        let is_short = loaded.next.is_some_and(|next| next != store.last() + 1);
        let is_void = last_term.is_some_and(|term| raft::Storage::term(&store, store.last()) != Ok(term));
        if is_short || is_void {
            let hard = Some(store.hard_record());
            log.write(&Batch { reset: Some(store.last()), entries: &[], hard })?;
        }
        // We cannot do this earlier. Only now is it certain that the log replaces the damaged snapshots.
        if let Some(restored) = &newest {
            snapshots.set_damaged_aside(restored.index)?;
        }

        let servers = newest.as_ref().map(Meta::servers).unwrap_or_default();
        let applied = newest.as_ref().map_or((0, 0), |meta| (meta.index, meta.term));
        let applied_millis = newest.as_ref().map_or(0, |meta| meta.unix_millis);
        let raw = library_node(id, applied.0, store)?;
        let drawn = Drawn { term: 0, role: StateRole::Follower, leader: INVALID_ID, timeout: 0 };
        let random = config.seed ^ id;
        let mut node = Self {
            config,
            id,
            raw,
            log,
            snapshots,
            machine,
            servers,
            configuration_index: applied.0,
            applied,
            applied_millis,
            now: Duration::ZERO,
            unix_millis: 0,
            ticks: 0,
            heard: BTreeMap::new(),
            random,
            drawn,
            proposals: BTreeMap::new(),
            replacing: Vec::new(),
            reads: Reads::default(),
            lease: None,
            handover_term: 0,
            handovers: Vec::new(),
            ended_leader: None,
            has_announced_restart: false,
            has_lost_entries: false,
            lost: (0, 0),
            last_contact: None,
            answers: BTreeMap::new(),
            leader_age: Duration::ZERO,
            has_room: true,
            fresh: true,
            begins: false,
            writing: false,
            snapshot_after: Duration::ZERO,
            snapshot_pause: SNAPSHOT_PAUSE,
            received: None,
            older_snapshot: older.map_or(0, |meta| meta.index),
        };
        node.draw(true);
        Ok(node)
    }

    /// Gives a new cluster its first configuration. Call this on one server, which adds the others when it leads, or on
    /// all servers with the same list. It does nothing on a server that already belongs to a cluster or knows a leader.
    pub(in crate::raft) fn bootstrap(&mut self, servers: Servers) -> Result<(), StorageError> {
        if !self.is_empty() || self.raw.raft.leader_id != INVALID_ID {
            return Ok(());
        }
        // Write a snapshot of the empty state at index 1. It is the same on all servers, so that servers that are added
        // later get it, too.
        let meta = Meta::new(1, 1, 0, &servers);
        self.snapshots.write(&meta, self.machine.snapshot())?;
        // A server may have voted even though it is empty.
        let known = self.raw.store().hard_record();
        let hard = HardRecord { term: known.term.max(1), vote: known.vote, commit: 1 };
        self.log.write(&Batch { reset: Some(1), entries: &[], hard: Some(hard) })?;
        let store = assemble(hard.to_library(), Vec::new(), Some(&meta), None)?;
        self.raw = library_node(self.id, 1, store)?;
        self.servers = servers;
        self.configuration_index = 1;
        self.applied = (1, 1);
        self.draw(true);
        (self.fresh, self.begins) = (true, true);
        Ok(())
    }

    /// Whether the server was never bootstrapped, and has never received a leader's log.
    pub(in crate::raft) fn is_empty(&self) -> bool {
        self.servers.is_empty() && self.raw.store().last() == 0
    }
}

pub(in crate::raft) struct StoredSnapshots {
    pub(in crate::raft) newest: Option<Meta>,
    pub(in crate::raft) older: Option<Meta>,
}

/// Restores the newest valid snapshot. If the newest one is damaged, logs an error and uses the one before it. The
/// raft log still has all entries since that snapshot.
pub(in crate::raft) fn newest_good<S: StateMachine>(
    snapshots: &Snapshots,
    machine: &mut S,
) -> Result<StoredSnapshots, StorageError> {
    let names = snapshots.names()?;
    let mut damage = None;
    for (position, name) in names.iter().enumerate() {
        match snapshots.verify(name) {
            Ok(meta) => {
                restore(snapshots, name, machine)?;
                let older = names.get(position + 1).and_then(|name| snapshots.verify(name).ok());
                return Ok(StoredSnapshots { newest: Some(meta), older });
            }
            Err(error @ StorageError::Corrupt { .. }) => {
                log::error!("{error}. Trying the snapshot before it");
                damage.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    match damage {
        Some(error) => Err(error),
        None => Ok(StoredSnapshots { newest: None, older: None }),
    }
}

pub(super) fn restore<S: StateMachine>(snapshots: &Snapshots, name: &str, machine: &mut S) -> Result<(), StorageError> {
    let (meta, mut reader) = snapshots.open(name)?;
    machine.restore(&mut reader).map_err(|error| StorageError::Restore { index: meta.index, reason: error.0 })
}

/// Combines the log with the snapshots.
pub(in crate::raft) fn assemble(
    mut hard: HardState,
    mut entries: Vec<Entry>,
    newest: Option<&Meta>,
    older: Option<&Meta>,
) -> Result<Store, StorageError> {
    let (index, term) = newest.map_or((0, 0), |meta| (meta.index, meta.term));
    let first = entries.first().map_or(index + 1, |entry| entry.index);
    if first > index + 1 {
        return Err(StorageError::corrupt("log", 0, "entries between the snapshot and the log are missing"));
    }
    let last = first + entries.len() as u64 - 1;
    let at_snapshot = index.checked_sub(first).and_then(|position| entries.get(position as usize));
    // The snapshot came from the leader, and the server crashed before it reset the log. The old entries are invalid.
    if last < index || at_snapshot.is_some_and(|entry| entry.term != term) {
        entries.clear();
    }
    // The entries before the snapshot are for slow followers. Raft also needs the index and term of the entry before
    // the first of them.
    let base = older.map(|meta| (meta.index, meta.term)).filter(|(older, _)| *older + 1 >= first && *older <= index);
    let mut base = base.unwrap_or((index, term));
    if entries.is_empty() {
        base = (index, term);
    }
    entries.retain(|entry| entry.index > base.0);
    hard.term = hard.term.max(term);
    hard.commit = hard.commit.max(index);
    if hard.commit > base.0 + entries.len() as u64 {
        return Err(StorageError::corrupt("log", 0, "decided entries are missing"));
    }
    let conf = newest.map(|meta| meta.servers().conf_state()).unwrap_or_default();
    Ok(Store::new(hard, conf, base, entries, newest.cloned()))
}

fn library_node(id: u64, applied: u64, store: Store) -> Result<RawNode<Store>, StorageError> {
    let config = raft::Config {
        id,
        applied,
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        max_size_per_msg: MAX_APPEND_BYTES,
        max_inflight_msgs: MAX_INFLIGHT,
        max_uncommitted_size: MAX_UNCOMMITTED_BYTES,
        max_committed_size_per_ready: MAX_APPLY_BYTES,
        check_quorum: true,
        pre_vote: true,
        ..raft::Config::default()
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&config, store, &logger).map_err(|error| StorageError::Library(error.to_string()))
}

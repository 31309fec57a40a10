//! Recovers a cluster that has permanently lost its quorum, from one server's directory and a new configuration.
//!
//! A [`Survivor`] reads the newest snapshot and the log of a stopped server, and applies every entry, committed or
//! not. Nobody can know whether the lost servers had committed the last entries, and it is better to keep a write
//! that a client was told about than to lose it. [`Survivor::recover`] then writes one snapshot with the whole state
//! and the new configuration, as Consul does. The rename of that snapshot's file completes the recovery. If the power
//! fails before that, the directory is as before.

use std::{collections::BTreeMap, io, sync::Arc};

use raft::{
    GetEntriesContext, Storage as _, StorageError as LibraryError,
    eraftpb::{Entry, EntryType},
};

use super::{
    codec::{self, Body},
    disk::{Disk, DiskFile, StorageError},
    log::{Batch, Log},
    node::{StateMachine, assemble, newest_good},
    servers::{Server, Servers, raft_id},
    snapshot::{Meta, Snapshots},
};

/// Number of terms that a recovery skips. The terms of two servers in a cluster are never that far apart, so the new
/// entries are newer than all that another server still has from before.
const NEW_TERMS: u64 = 1 << 20;

/// Why a cluster cannot be recovered with a server.
#[derive(Debug, thiserror::Error)]
pub enum SurvivorError {
    /// Its directory cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// It was never part of a cluster.
    #[error("there is nothing to recover here: this server never belonged to a cluster")]
    Empty,
    /// The new configuration is invalid.
    #[error("{0}")]
    Configuration(String),
}

/// The data of one stopped server.
pub struct Survivor<S> {
    id: u64,
    log: Log,
    snapshots: Snapshots,
    machine: S,
    found: RecoveredData,
    hard: codec::HardRecord,
    unix_millis: u64,
}

/// What a directory holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredData {
    /// Index and term of the snapshot that was restored.
    pub snapshot: (u64, u64),
    /// Index and term of the last entry. Everything up to it is kept.
    pub last: (u64, u64),
    /// The last entry that this server knows to be committed. Later ones may have been committed, too.
    pub known_decided: u64,
    /// The newest term this server has heard of.
    pub term: u64,
    /// The servers as of the last entry.
    pub servers: Servers,
}

impl<S: StateMachine> Survivor<S> {
    /// Reads the directory of the server with this node id. Pass a [`ReadOnly`] to leave the directory unchanged.
    ///
    /// # Errors
    /// The directory is damaged, empty or another server's.
    pub fn open(node_id: &str, disk: Arc<dyn Disk>, machine: S) -> Result<Self, SurvivorError> {
        Self::open_of(raft_id(node_id), disk, machine)
    }

    /// Works like [`Survivor::open`], but takes the raft id.
    pub(super) fn open_of(id: u64, disk: Arc<dyn Disk>, mut machine: S) -> Result<Self, SurvivorError> {
        let snapshots = Snapshots::new(disk.clone(), id);
        let (log, loaded) = Log::open(disk, id)?;
        let found = newest_good(&snapshots, &mut machine)?;
        let newest = found.newest.ok_or(SurvivorError::Empty)?;
        let store = assemble(loaded.hard, loaded.entries, Some(&newest), found.older.as_ref())?;
        let (known_decided, hard) = (store.hard_record().commit, store.hard_record());
        let mut survivor = Self {
            id,
            log,
            snapshots,
            machine,
            hard,
            unix_millis: newest.unix_millis,
            found: RecoveredData {
                snapshot: (newest.index, newest.term),
                last: (newest.index, newest.term),
                known_decided,
                term: hard.term,
                servers: newest.servers(),
            },
        };
        let entries = match store.entries(newest.index + 1, store.last() + 1, None, GetEntriesContext::empty(false)) {
            Ok(entries) => entries,
            Err(raft::Error::Store(LibraryError::Unavailable)) => Vec::new(),
            Err(error) => return Err(StorageError::Library(error.to_string()).into()),
        };
        entries.iter().try_for_each(|entry| survivor.carry_out(entry))?;
        Ok(survivor)
    }

    fn carry_out(&mut self, entry: &Entry) -> Result<(), StorageError> {
        self.found.last = (entry.index, entry.term);
        let change = entry.get_entry_type() != EntryType::EntryNormal;
        let bytes = if change { &entry.context } else { &entry.data };
        if bytes.is_empty() {
            return Ok(());
        }
        let unknown = |what: &str| StorageError::Entry { index: entry.index, what: what.to_owned() };
        let (time, body) = codec::parse_body(bytes).map_err(|error| unknown(error.0))?;
        self.unix_millis = time;
        match body {
            Body::Command(command) => {
                let answer = self.machine.apply(entry.index, self.unix_millis, &command);
                answer.map_err(|error| unknown(&error.0))?;
            }
            Body::Change(change) => self.found.servers.apply(&change),
        }
        Ok(())
    }

    /// What the directory holds.
    pub fn found(&self) -> &RecoveredData {
        &self.found
    }

    /// Makes `servers` the new cluster. They must not be running. If a lost server comes back with its old data, the
    /// new cluster ignores it.
    ///
    /// # Errors
    /// The configuration has no voter, lacks this server or has an address twice, or the disk fails. Nothing is lost
    /// then, and the caller can try again.
    pub fn recover(self, servers: &Servers) -> Result<(), SurvivorError> {
        check(servers, self.id).map_err(SurvivorError::Configuration)?;
        let index = self.found.last.0;
        let before = &self.found.servers;
        // An operator may repeat a recovery because a later step has failed. The recovery then keeps its id,
        // because other servers may have that already.
        let again = servers.clone().since(before.recovery());
        let is_done = before.recovery().index == index && again == *before;
        let servers = if is_done { again } else { servers.clone().recovered(before, index) };
        self.begin_anew(&servers)
    }

    /// Creates a cluster whose only member is `server`, with all data from here, in the empty directory `disk`. The old
    /// directory stays unchanged.
    ///
    /// # Errors
    /// When the new directory cannot be written.
    pub(super) fn move_to(self, server: Server, disk: Arc<dyn Disk>) -> Result<(), SurvivorError> {
        let id = server.raft_id();
        let servers = Servers::new([server]).recovered(&self.found.servers, self.found.last.0);
        let (log, _) = Log::open(disk.clone(), id)?;
        Self { id, log, snapshots: Snapshots::new(disk, id), ..self }.begin_anew(&servers)
    }

    fn begin_anew(mut self, servers: &Servers) -> Result<(), SurvivorError> {
        let (index, term) = self.found.last;
        let meta = Meta::new(index, term, self.unix_millis, servers);
        self.snapshots.write(&meta, self.machine.snapshot())?;
        let hard = codec::HardRecord { commit: index, term: self.hard.term.max(term) + NEW_TERMS, vote: 0 };
        self.log.write(&Batch { reset: Some(index), entries: &[], hard: Some(hard) })?;
        self.snapshots.prune()?;
        Ok(())
    }
}

/// Checks that a server can continue with this configuration.
fn check(servers: &Servers, own: u64) -> Result<(), String> {
    if servers.voters() == 0 {
        return Err("the new configuration has no voter: without one there is no leader".into());
    }
    if servers.by_raft_id(own).is_none() {
        return Err("the new configuration does not have this server; recover a server that it has".into());
    }
    let mut addresses = BTreeMap::new();
    for Server { id, address, .. } in servers.iter() {
        if let Some(other) = addresses.insert(*address, id) {
            return Err(format!("the new configuration has {address} twice, for {other} and {id}"));
        }
    }
    Ok(())
}

/// A disk that is never changed. Calls that would change it succeed and do nothing.
pub struct ReadOnly<D>(pub D);

struct ReadOnlyFile(Option<Box<dyn DiskFile>>);

impl<D: Disk> Disk for ReadOnly<D> {
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(ReadOnlyFile(Some(self.0.open(name)?))))
    }

    fn create(&self, _: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(ReadOnlyFile(None)))
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn room(&self) -> io::Result<u64> {
        self.0.room()
    }
}

impl DiskFile for ReadOnlyFile {
    fn len(&self) -> io::Result<u64> {
        self.0.as_ref().map_or(Ok(0), |file| file.len())
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.0.as_ref().map_or(Ok(0), |file| file.read_at(buf, at))
    }

    fn write_at(&mut self, _: &[u8], _: u64) -> io::Result<()> {
        Ok(())
    }

    fn truncate(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

//! The replicated store: tables that are built from the raft log, and that can be read while they change.
//!
//! [`Machine`] applies one committed command at a time and creates the next [`State`]. The result depends only on the
//! log: even the time comes from the log entry. A refused command ([`Refusal`]) changes nothing, and no command can
//! cause a panic. A [`State`] never changes, so readers can keep one as long as they like ([`Store::state`]). This is
//! cheap, because successive states share most of their memory. A write wakes only the blocking reads that it concerns
//! ([`Store::watch`]).
//!
//! - Tables: `tables` defines them, `records` has the compact form of services and checks, `instances` finds services
//!   by name, and `transitions` has earlier statuses of checks. `history` keeps the problems of 30 days.
//! - Writes: `catalog`, `kv`, `session`, `coordinate`, `query`, `config_entry`, `autopilot`, `acl`,
//!   `authority`, `intention` and `txn`.
//! - Reads: `read`, `watch` and `journal`. `size` measures what a node adds to their answers.
//! - Formats: `command` is the content of the log, `persist` the snapshot, and `consul` the content of Consul's
//!   archives. `restore` replaces the state with an archive. `persist` and `command` also read the formats of earlier
//!   versions, so no stored file has to be upgraded.

mod acl;
mod authority;
mod autopilot;
mod catalog;
pub mod command;
mod config_entry;
mod consul;
mod coordinate;
pub mod history;
mod instances;
mod intention;
mod journal;
mod kv;
mod listed;
mod load;
mod machine;
mod outputs;
mod query;
mod read;
mod read_ahead;
mod records;
mod restore;
mod session;
mod size;
mod snapshot_format;
mod tables;
mod transitions;
mod txn;
mod watch;

use std::sync::{Arc, Mutex, RwLock};

pub use acl::{AclChange, AclGone, AclTables, Labelled, Named, acl_topic};
use agent_base::{
    long_work,
    model::{DirEntry, TxnOp, TxnReply},
    sync::{lock, read_lock, write_lock},
};
pub use authority::AuthorityChange;
use bytes::Bytes;
use command::{Command, CommandError, Outcome};
pub use consul::{ArchiveStateError, Idle};
pub use journal::{CatalogStep, NodeChange, NodeKey, NodePart, NodeVersion, Nodes};
pub use load::Detail;
pub use machine::Machine;
pub use records::{CheckRecord, HasId, ServiceRecord};
pub use restore::{ArchiveEdit, RestorePiece};
pub use size::RECORD_SIZE;
pub use snapshot_format::RestoreError;
use tables::Change;
pub use tables::{NodeEntry, State};
pub use transitions::Transition;
use watch::Concerned;
pub use watch::{Interest, Topic, Watch};

/// Why a write was refused, in Consul's words. The write has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

impl Refusal {
    pub fn new(text: impl Into<String>) -> Self {
        Refusal(text.into())
    }
}

/// A change of more keys, nodes, services and checks than this leaves so much memory to free that another thread does
/// it.
const FREED_HERE: usize = 1000;

/// Frees a state on another thread, because raft's own thread also sends the leader's heartbeats.
fn free(old: Arc<State>) {
    // Without another thread, it is freed here.
    let _ = std::thread::Builder::new().name("free".into()).spawn(move || drop(old));
}

/// The store. It has one writer, the raft log, and any number of readers.
#[derive(Default)]
pub struct Store {
    state: RwLock<Arc<State>>,
    watches: watch::Watches,
    /// Held by the writer, so that there is only one at a time. Readers never take it.
    writing: Mutex<()>,
    lock_delays: session::LockDelays,
    /// The archive that is being restored.
    ahead: read_ahead::ReadAhead,
    journal: Mutex<journal::Journal>,
}

impl Store {
    /// The current state.
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&read_lock(&self.state))
    }

    /// Applies the command of the log entry at `index`. `unix_millis` is the time at which the entry was made, by the
    /// leader's clock. Returns its result, and the blocking reads that the caller must wake.
    ///
    /// # Errors
    /// [`CommandError::Unknown`]. A damaged command is refused instead, because every server does the same with it.
    fn carry_out(&self, index: u64, unix_millis: u64, command: &Bytes) -> Result<(Outcome, Concerned), CommandError> {
        match Command::decode_shared(command) {
            Ok(decoded) => self.run(index, unix_millis, decoded, command.len()),
            Err(error @ CommandError::Unknown { .. }) => Err(error),
            Err(error) => Ok((Outcome::refused(format!("log entry {index}: {error}")), Concerned::default())),
        }
    }

    /// Applies a command that this program knows, and wakes the blocking reads.
    #[cfg(any(test, feature = "testing"))]
    pub fn apply(&self, index: u64, unix_millis: u64, command: &[u8]) -> Vec<u8> {
        let command = Bytes::copy_from_slice(command);
        let (outcome, concerned) = self.carry_out(index, unix_millis, &command).expect("a command that is known");
        concerned.wake();
        outcome.encode()
    }

    fn run(
        &self,
        index: u64,
        unix_millis: u64,
        command: Command,
        bytes: usize,
    ) -> Result<(Outcome, Concerned), CommandError> {
        let _writing = lock(&self.writing);
        let state = self.state();
        let mut change = Change::new(&state, index + state.indexes.offset, unix_millis);
        let mut everything = false;
        let outcome = match command {
            Command::Acl(acls) => Outcome::of(change.acl(*acls)),
            Command::Authority(authority) => Outcome::of(change.authority(*authority)),
            Command::Authorities(all) => Outcome::of(change.authorities(*all)),
            Command::Intention(request) => match request.replacement {
                Some(all) => Outcome::of_bool(Ok(change.replace_intentions(all))),
                None => {
                    let intention = request.intention.unwrap_or_default();
                    Outcome::of_text(change.intention(&request.op, intention, request.renews_entry))
                }
            },
            Command::Register(request) => Outcome::of(change.register(*request)),
            Command::Deregister(request) => {
                change.deregister(&request);
                Outcome::default()
            }
            Command::Kvs(request) => Outcome::of_bool(change.kvs(&request.op, request.dir_ent)),
            Command::Session(request) => Outcome::of_text(change.session(&request.op, request.session)),
            Command::Coordinates(updates) => {
                change.coordinates(updates);
                Outcome::default()
            }
            Command::Txn(ops) => Outcome { txn: Some(change.txn(ops, &|_| true)), ..Outcome::default() },
            Command::Query(request) => Outcome::of_text(change.query(&request.op, request.query)),
            Command::ConfigEntry(change_of) => Outcome::of_bool(change.config_entry(&change_of.op, change_of.entry)),
            Command::Autopilot(request) => Outcome::of_bool(Ok(change.autopilot(request.config, request.cas))),
            Command::History(history) => Outcome::of(change.history(*history)),
            Command::Restore(piece) => {
                let done = change.restore(piece, &self.ahead)?;
                everything = done == Ok(true);
                Outcome::of_bool(done)
            }
        };
        let failed = outcome.txn.as_ref().is_some_and(|reply| reply.errors.is_some());
        if !outcome.error.is_empty() || failed {
            return Ok((outcome, Concerned::default()));
        }
        self.lock_delays.begin(std::mem::take(&mut change.released));
        let touched = std::mem::take(&mut change.touched);
        let new = Arc::new(change.state);
        let mut journal = self.journal();
        if everything {
            journal.end();
        }
        let nodes = touched.iter().filter_map(|topic| if let Topic::Node(key) = topic { Some(key) } else { None });
        journal.add(&new, nodes, change.parts, unix_millis, bytes);
        // The old state is freed after this line, when readers can go on.
        let old = std::mem::replace(&mut *write_lock(&self.state), new);
        drop(journal);
        if everything || touched.len() > FREED_HERE || !change.deleted_trees.is_empty() {
            drop(state);
            free(old);
        }
        Ok((outcome, if everything { self.watches.all() } else { self.watches.of(touched, &change.deleted_trees) }))
    }

    /// Waits until this server has read the first `count` pieces of the restore with this id. Then the last piece does
    /// not stop it for long.
    pub async fn has_read(&self, id: &str, count: u64) {
        self.ahead.has_read(id, count).await;
    }

    /// Waits until the restore with this id has replaced the state.
    pub async fn restored(&self, id: &str) {
        loop {
            // A restore wakes all blocking reads, whatever their topic is.
            let mut watch = self.watch(vec![Interest::Topic(Topic::Nodes)]);
            if *self.state().restored_by == *id {
                return;
            }
            watch.changed().await;
        }
    }

    /// Returns whether a key cannot be locked yet because the session that held it has just ended. The leader checks
    /// this before it proposes a lock.
    pub fn is_delayed(&self, key: &str) -> bool {
        self.lock_delays.has(key)
    }

    /// Runs a transaction that only reads. Trees only show the entries that `shows` accepts: each operation could
    /// collect all keys, also for a caller who may see none of them.
    pub fn txn_read(&self, ops: Vec<TxnOp>, shows: impl Fn(&DirEntry) -> bool) -> TxnReply {
        Change::new(&self.state(), 0, 0).txn(ops, &shows)
    }

    /// Must be awaited before a read of everything in `interests`, so that others go on if it takes long.
    pub async fn give_way(&self, interests: &[Interest]) {
        self.give_way_with(interests, Detail::Full).await;
    }

    /// Like [`Store::give_way`], for an answer that may leave out the checks.
    pub async fn give_way_with(&self, interests: &[Interest], detail: Detail) {
        let load = {
            let state = self.state();
            interests.iter().map(|interest| state.load(interest, detail)).sum::<usize>()
        };
        if load >= long_work::LONG {
            long_work::begins().await;
        }
    }

    /// Subscribes to changes that concern `interests`. Subscribe first and read [`Store::state`] afterwards, so that no
    /// change is missed.
    pub fn watch(&self, interests: Vec<Interest>) -> Watch<'_> {
        self.watches.watch(interests)
    }

    /// Number of waiting reads, if each of them has one interest.
    #[cfg(any(test, feature = "testing"))]
    pub fn waiting_reads(&self) -> usize {
        self.watches.readers()
    }

    /// Replaces the whole state with a snapshot that [`State::write_snapshot`] wrote, and wakes all blocking reads.
    /// After an error the state is unchanged.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be read, is damaged, or was written by a later version.
    pub fn restore(&self, from: &mut dyn std::io::Read) -> Result<(), RestoreError> {
        let _writing = lock(&self.writing);
        let state = snapshot_format::read(from)?;
        self.end_journal();
        *write_lock(&self.state) = Arc::new(state);
        self.watches.all().wake();
        Ok(())
    }
}

#[cfg(test)]
mod mesh_tests;
#[cfg(test)]
mod tests;

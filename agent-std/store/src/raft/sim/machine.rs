//! The real store, with a check that every server gives the same answer to the same command.

use std::{
    collections::BTreeMap,
    io::Read,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;

use crate::{
    raft::{
        node::{CommandAnswer, RestoreError, StateMachine, UnknownCommand},
        snapshot::SnapshotSource,
    },
    state::{Machine, State, Store},
};

/// The result of each command on the first server that applied it.
#[derive(Clone, Default)]
pub(super) struct Reference(Arc<Mutex<BTreeMap<u64, Applied>>>);

struct Applied {
    unix_millis: u64,
    command: Vec<u8>,
    answer: Vec<u8>,
    state: Arc<State>,
}

impl Reference {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Applied>> {
        self.0.lock().expect("a run ends with the first panic")
    }

    /// The time of the last command, in Unix milliseconds.
    pub(super) fn last_time(&self) -> Option<u64> {
        self.lock().last_key_value().map(|(_, applied)| applied.unix_millis)
    }

    /// The state after the entry at `index`.
    pub(super) fn state(&self, index: u64) -> Arc<State> {
        let applied = self.lock();
        applied.range(..=index).next_back().map(|(_, applied)| Arc::clone(&applied.state)).unwrap_or_default()
    }
}

/// The store of one server.
pub(super) struct Watched {
    store: Arc<Store>,
    machine: Machine,
    reference: Reference,
}

impl Watched {
    pub(super) fn new(reference: &Reference) -> Self {
        let store = Arc::new(Store::default());
        Self { machine: Machine::new(store.clone()), store, reference: reference.clone() }
    }

    pub(super) fn state(&self) -> Arc<State> {
        self.store.state()
    }
}

impl StateMachine for Watched {
    fn apply(&mut self, index: u64, unix_millis: u64, command: &Bytes) -> Result<CommandAnswer, UnknownCommand> {
        let answer = self.machine.apply(index, unix_millis, command)?.into_bytes();
        let mut reference = self.reference.lock();
        if let Some(known) = reference.get(&index) {
            assert_eq!(known.command, *command, "entry {index} is another command here");
            assert_eq!(known.unix_millis, unix_millis, "entry {index} has another time here");
            assert_eq!(known.answer, answer, "entry {index} is answered otherwise here");
        } else {
            if let Some((last, _)) = reference.last_key_value() {
                assert!(*last < index, "entry {index} was none where {last} was carried out");
            }
            let state = self.state();
            reference.insert(index, Applied { unix_millis, command: command.to_vec(), answer: answer.clone(), state });
        }
        Ok(answer.into())
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.machine.snapshot()
    }

    fn restore(&mut self, reader: &mut dyn Read) -> Result<(), RestoreError> {
        self.machine.restore(reader)
    }
}

/// The whole content of a state, for comparisons.
pub(super) fn content(state: &State) -> Vec<u8> {
    let mut out = Vec::new();
    state.write_snapshot(&mut out).expect("memory takes it");
    out
}

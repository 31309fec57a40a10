//! The updates of one pass, and their batches for Raft.

use std::collections::BTreeMap;

use agent_base::{
    clock::StoredTime,
    model::{Recorded, StoredEntry},
};
use agent_store::state::{
    State,
    history::{FORMAT, HistoryChange, HistoryTable, Scope, Update},
};

use crate::observer::{NodeKey, key_of};

/// A batch ends when it has this many bytes. That is about 1,000 failed nodes.
const BATCH_BYTES: usize = 400_000;
/// The size of an update without its entries, at most.
const UPDATE_BYTES: usize = 120;
/// The same for the marks of a board.
const MARKS_BYTES: usize = 300;
/// An update with more ended entries is split, so that it fits into a batch.
const MAX_ENDED: usize = 400;

/// The stored history, and on top of it what one pass has changed.
pub(super) struct Drafts<'a> {
    state: &'a State,
    table: &'a HistoryTable,
    updates: BTreeMap<(Scope, NodeKey), Update>,
}

impl<'a> Drafts<'a> {
    pub fn new(state: &'a State) -> Self {
        Drafts { state, table: state.history(), updates: BTreeMap::new() }
    }

    pub fn state(&self) -> &'a State {
        self.state
    }

    pub fn table(&self) -> &'a HistoryTable {
        self.table
    }

    /// Whether a node or service has a record, or gets one.
    pub fn exists(&self, scope: Scope, name: &str) -> bool {
        self.table.record(scope, name).is_some() || self.updates.contains_key(&(scope, key_of(name)))
    }

    /// Returns the update of a record. If there is none, recording begins `now`.
    pub fn of(&mut self, scope: Scope, name: &str, now: StoredTime) -> &mut Update {
        self.updates.entry((scope, key_of(name))).or_insert_with(|| match self.table.record(scope, name) {
            Some(record) => Update {
                scope,
                name: record.name.clone(),
                open: record.open.clone(),
                board: record.board.clone(),
                ..Update::default()
            },
            None => Update { scope, name: name.to_owned(), since: now, ..Update::default() },
        })
    }

    /// Returns the updates that change something.
    pub fn finish(self) -> Vec<Update> {
        let is_news = |update: &Update| match self.table.record(update.scope, &update.name) {
            Some(record) => record.open != update.open || record.board != update.board || !update.ended.is_empty(),
            None => true,
        };
        self.updates.into_values().filter(is_news).collect()
    }
}

/// Returns the commands of a pass that has read `table`, and has `recorded` everything until its time.
pub(super) fn commands(updates: Vec<Update>, table: &HistoryTable, recorded: Recorded) -> Vec<HistoryChange> {
    let Recorded { term, restored, until } = recorded;
    let command = |updates| HistoryChange {
        format: FORMAT,
        term,
        restored,
        until,
        updates,
        losses_until: Some(0),
        ..<_>::default()
    };
    let mut commands: Vec<HistoryChange> = batches(updates).into_iter().map(command).collect();
    if commands.is_empty() && table.new_losses().next().is_some() {
        commands.push(command(Vec::new()));
    }
    if let Some(last) = commands.last_mut() {
        last.losses_until = Some(table.index());
    }
    commands
}

/// Divides updates into batches.
fn batches(updates: Vec<Update>) -> Vec<Vec<Update>> {
    let mut all: Vec<Vec<Update>> = Vec::new();
    let mut bytes = BATCH_BYTES;
    for update in updates.into_iter().flat_map(split) {
        let entries: usize = update.open.iter().chain(&update.ended).map(StoredEntry::size).sum();
        let size = UPDATE_BYTES + update.name.len() + entries + if update.board.is_some() { MARKS_BYTES } else { 0 };
        bytes += size;
        match all.last_mut() {
            Some(batch) if bytes <= BATCH_BYTES => batch.push(update),
            _ => {
                all.push(vec![update]);
                bytes = size;
            }
        }
    }
    all
}

fn split(mut update: Update) -> Vec<Update> {
    if update.ended.len() <= MAX_ENDED {
        return vec![update];
    }
    let ended = std::mem::take(&mut update.ended);
    ended.chunks(MAX_ENDED).map(|part| Update { ended: part.to_vec(), ..update.clone() }).collect()
}

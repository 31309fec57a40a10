//! Two ways to follow the catalog at a cost that depends on what changes, and not on its size.
//!
//! [`Nodes`] compares two states. The journal has each single change with its time, so the history also sees what begins and
//! ends between two of its passes. It is only in the memory of the server that has asked for it.

use std::sync::{Arc, MutexGuard};

use agent_base::{model::StoredEntry, sync::lock};
use imbl::{OrdMap, ordmap::DiffItem};

use super::{
    Store,
    tables::{Name, NodeEntry, State},
};

/// The journal is lost if it keeps more than about this many bytes alive.
const MAX_BYTES: usize = 64_000_000;
/// What one version of a node does not share with the next, in bytes, besides the texts of its command.
const NODE_BYTES: usize = 1000;

/// One version of all nodes. Cloning it is cheap.
#[derive(Clone, Debug, Default)]
pub struct Nodes(OrdMap<Name, Arc<NodeEntry>>);

/// The name of a node in lower case.
pub type NodeKey = Arc<str>;

/// A node and its new version. `None`: it was removed.
pub type NodeVersion = (NodeKey, Option<Arc<NodeEntry>>);

impl Nodes {
    /// Moves on to the nodes of `state`, and returns those that differ.
    pub fn advance(&mut self, state: &State) -> Vec<NodeVersion> {
        let version = |item: DiffItem<'_, '_, Name, Arc<NodeEntry>>| match item {
            DiffItem::Add(key, entry) | DiffItem::Update { new: (key, entry), .. } => {
                (Arc::clone(key), Some(Arc::clone(entry)))
            }
            DiffItem::Remove(key, _) => (Arc::clone(key), None),
        };
        let changed = self.0.diff(&state.nodes).map(version).collect();
        self.0 = state.nodes.clone();
        changed
    }
}

/// A version of a node only equals itself. Every change creates a new one.
impl PartialEq for NodeEntry {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

/// What one command has done to the catalog.
#[derive(Debug)]
pub struct CatalogStep {
    /// The time of its log entry.
    pub unix_millis: u64,
    pub nodes: Vec<NodeChange>,
}

/// What one command has done to a node.
#[derive(Debug)]
pub struct NodeChange {
    pub key: NodeKey,
    /// The new version. `None`: the node was removed.
    pub entry: Option<Arc<NodeEntry>>,
    /// What was written or removed, besides the node's own fields. A part may be listed twice.
    pub parts: Vec<NodePart>,
}

/// What a command has changed on a node.
#[derive(Debug)]
pub enum NodePart {
    /// The instance with this ID.
    Service(Arc<str>),
    /// The check with this ID.
    Check(Arc<str>),
    /// A service has lost its last instance there.
    Loss(Box<StoredEntry>),
    /// The loss of the service with this name has ended, because its last instance was removed there on request.
    EndOfLoss(Arc<str>),
}

#[derive(Default)]
pub(super) struct Journal {
    /// `None` if nobody follows, or if some steps are missing.
    steps: Option<Vec<CatalogStep>>,
    bytes: usize,
}

impl Journal {
    /// Notes that a command of `bytes` has changed the nodes with these sorted keys and these `parts`, and has
    /// resulted in `state`.
    pub fn add<'a>(
        &mut self,
        state: &State,
        keys: impl Iterator<Item = &'a Name>,
        parts: Vec<(Name, NodePart)>,
        unix_millis: u64,
        bytes: usize,
    ) {
        let Some(steps) = &mut self.steps else { return };
        let change =
            |key: &Name| NodeChange { key: Arc::clone(key), entry: state.nodes.get(key).cloned(), parts: Vec::new() };
        let mut nodes: Vec<NodeChange> = keys.map(change).collect();
        if nodes.is_empty() {
            return;
        }
        for (key, part) in parts {
            if let Ok(at) = nodes.binary_search_by(|node| node.key.cmp(&key)) {
                nodes[at].parts.push(part);
            }
        }
        self.bytes += bytes + nodes.len() * NODE_BYTES;
        steps.push(CatalogStep { unix_millis, nodes });
        if self.bytes > MAX_BYTES {
            self.end();
        }
    }

    pub fn end(&mut self) {
        *self = Journal::default();
    }
}

impl Store {
    /// Begins an empty journal, and returns the state that its first step will change.
    pub fn begin_journal(&self) -> Arc<State> {
        let mut journal = self.journal();
        *journal = Journal { steps: Some(Vec::new()), bytes: 0 };
        self.state()
    }

    /// Empties the journal, and returns its steps and the state after them. `None`: it has ended, because of a restore or
    /// because it was not emptied in time.
    pub fn take_journal(&self) -> Option<(Vec<CatalogStep>, Arc<State>)> {
        let mut journal = self.journal();
        journal.bytes = 0;
        Some((std::mem::take(journal.steps.as_mut()?), self.state()))
    }

    /// Stops the journal.
    pub fn end_journal(&self) {
        self.journal().end();
    }

    /// The writer holds this lock while it replaces the state.
    pub(super) fn journal(&self) -> MutexGuard<'_, Journal> {
        lock(&self.journal)
    }
}

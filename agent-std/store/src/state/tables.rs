//! The tables and their indexes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use agent_base::{
    config_entry::ConfigEntry,
    model::{AutopilotConfig, CaConfiguration, Coordinate, DirEntry, Node, PreparedQuery, Session},
};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{
    acl::AclTables,
    config_entry::EntryKey,
    consul::OpaqueRecord,
    history::HistoryTable,
    instances::ServiceEntry,
    intention::Intentions,
    journal::NodePart,
    records::{ById, CheckRecord, ServiceRecord},
    transitions::Transition,
    watch::Topic,
};
use crate::authority::Authority;

/// Shared text. Changing a map copies some of its entries, and this must not copy the names.
pub(super) type Name = Arc<str>;

/// Converts a name to the lower-case form that the tables use as a key. The case of nodes' and services' names does not
/// matter.
pub(super) fn fold(name: &str) -> Name {
    (*agent_base::name_case::fold(name)).into()
}

/// The raft index of the last change of each table. These indexes never go back, except when a snapshot is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Indexes {
    pub nodes: u64,
    pub services: u64,
    pub checks: u64,
    /// When a service last lost its last instance, or the last one for a destination in the mesh. Reads of services that
    /// do not exist return this index.
    pub extinction: u64,
    pub kv: u64,
    pub sessions: u64,
    pub coordinates: u64,
    pub queries: u64,
    pub config_entries: u64,
    pub authorities: u64,
    pub intentions: u64,
    pub acl_tokens: u64,
    pub acl_policies: u64,
    pub acl_roles: u64,
    pub acl_auth_methods: u64,
    pub acl_binding_rules: u64,
    /// When ACLs were last bootstrapped; 0 if never.
    pub acl_bootstrap: u64,
    /// The newest deletion whose tombstone has been removed.
    pub forgotten: u64,
    /// When expired tombstones were last removed, by the leader's clock in Unix milliseconds.
    pub swept_millis: u64,
    /// This number is added to raft's index. Without it, the indexes would go back after the restore of an archive with
    /// greater indexes.
    pub offset: u64,
    /// The index at which an archive was last restored; 0 if never.
    pub restored: u64,
}

/// A node and everything on it.
#[derive(Clone, Debug)]
pub struct NodeEntry {
    /// The node itself.
    pub node: Arc<Node>,
    /// The name of the node, shared with its checks.
    pub(super) name: Name,
    /// Services, ordered by id.
    pub services: OrdSet<ById<ServiceRecord>>,
    /// Checks, ordered by id.
    pub checks: OrdSet<ById<CheckRecord>>,
    /// Coordinates by network segment. There is rarely more than one.
    pub(super) coordinates: Vec<(Name, Arc<Coordinate>)>,
    /// Earlier changes of the checks' status, by check id.
    pub(super) transitions: OrdMap<Name, Arc<[Transition]>>,
    /// Sessions that end with the node.
    pub(super) sessions: OrdSet<Name>,
}

impl NodeEntry {
    /// Creates a node without services and checks. `key` is its name in lower case.
    pub(super) fn new(key: &Name, node: Node) -> Self {
        let name = if node.node == **key { Arc::clone(key) } else { node.node.as_str().into() };
        NodeEntry {
            node: Arc::new(node),
            name,
            services: OrdSet::new(),
            checks: OrdSet::new(),
            coordinates: Vec::new(),
            transitions: OrdMap::new(),
            sessions: OrdSet::new(),
        }
    }

    /// Whether any session ends with this node.
    pub fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }

    /// The node's coordinate in a network segment.
    pub fn coordinate(&self, segment: &str) -> Option<&Coordinate> {
        self.coordinates.iter().find(|(own, _)| **own == *segment).map(|(_, coordinate)| &**coordinate)
    }

    pub(super) fn set_coordinate(&mut self, segment: &str, coordinate: Coordinate) {
        let coordinate = Arc::new(coordinate);
        match self.coordinates.binary_search_by(|(own, _)| (**own).cmp(segment)) {
            Ok(at) => self.coordinates[at].1 = coordinate,
            Err(at) => self.coordinates.insert(at, (segment.into(), coordinate)),
        }
    }
}

/// A deletion of keys. It has the raft index and the time by the leader's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tombstone {
    pub index: u64,
    pub unix_millis: u64,
}

/// The whole state after one log entry. Cloning it is cheap.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub(super) indexes: Indexes,
    pub(super) nodes: OrdMap<Name, Arc<NodeEntry>>,
    /// Keys of the nodes, by node id in lower case.
    pub(super) node_ids: OrdMap<Name, Name>,
    pub(super) services: OrdMap<Name, Arc<ServiceEntry>>,
    /// For each destination in the mesh, the keys of the services that have proxies or native instances for it.
    pub(super) mesh: OrdMap<Name, OrdSet<Name>>,
    pub(super) kv: OrdMap<Name, Arc<DirEntry>>,
    pub(super) tombstones: OrdMap<Name, Tombstone>,
    pub(super) sessions: OrdMap<Name, Arc<Session>>,
    /// Locked keys, by the id of the session that holds them.
    pub(super) held: OrdMap<Name, OrdSet<Name>>,
    /// Prepared queries by id.
    pub(super) queries: OrdMap<Name, Arc<PreparedQuery>>,
    /// Configuration entries by kind and name.
    pub(super) config_entries: OrdMap<EntryKey, Arc<ConfigEntry>>,
    /// `None` means the defaults.
    pub(super) autopilot: Option<Arc<AutopilotConfig>>,
    /// The ACL tables.
    pub(super) acl: AclTables,
    /// The authorities that sign certificates. The first one does so now.
    pub(super) authorities: Arc<[Arc<Authority>]>,
    /// Their configuration. `None` means the defaults.
    pub(super) ca_configuration: Option<Arc<CaConfiguration>>,
    pub(super) intentions: Intentions,
    pub(super) history: HistoryTable,
    /// See [`State::last_check_removal`].
    pub(super) last_check_removal: u64,
    /// Records from Consul's archives that this program does not use. Only another archive replaces them.
    pub(super) opaque: Arc<[OpaqueRecord]>,
    /// Id of the restore that created this state. It is not part of snapshots, because only the caller that waits for
    /// the restore needs it.
    pub(super) restored_by: Name,
    /// Pieces of an archive that is being restored.
    pub(super) staged: Option<Arc<Staged>>,
}

/// The pieces of an archive that have arrived so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Staged {
    /// Id of the restore.
    pub id: String,
    /// The pieces are stored in files, because they should not take memory before they are used.
    pub pieces: Vec<Bytes>,
}

/// The next state while a command creates it, and the topics that the command touches.
pub(super) struct Change {
    pub state: State,
    pub index: u64,
    pub unix_millis: u64,
    pub touched: BTreeSet<Topic>,
    /// The services and checks that were written or removed, with the keys of their nodes.
    pub parts: Vec<(Name, NodePart)>,
    /// Prefixes below which all keys were deleted. There may have been a million.
    pub deleted_trees: Vec<Name>,
    /// Keys that were locked by sessions that have ended, and how long these keys cannot be locked again.
    pub released: Vec<(Name, Duration)>,
}

impl Change {
    pub fn new(state: &State, index: u64, unix_millis: u64) -> Self {
        let (touched, deleted_trees, released) = (BTreeSet::new(), Vec::new(), Vec::new());
        Change { state: state.clone(), index, unix_millis, touched, parts: Vec::new(), deleted_trees, released }
    }

    pub fn touch(&mut self, topic: Topic) {
        self.touched.insert(topic);
    }

    /// Changes a node's entry, if there is one.
    pub fn with_node<T>(&mut self, node: &str, change: impl FnOnce(&mut NodeEntry) -> T) -> Option<T> {
        self.state.nodes.get_mut(node).map(|entry| change(Arc::make_mut(entry)))
    }
}

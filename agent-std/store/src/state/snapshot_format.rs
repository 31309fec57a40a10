//! The format of the store's snapshot.
//!
//! | bytes | meaning |
//! |---|---|
//! | 4 | `LCTS` |
//! | 1 | format version |
//! | records | kind 1 byte, length 4 bytes big-endian, body in msgpack |
//! | 1 + 4 + 4 | kind 0, length 4, CRC-32 (IEEE) of everything before this record |
//!
//! Kinds are append-only. A snapshot with an unknown kind of record is refused, because ignoring the record would
//! silently lose its content.

use std::{
    io::{self, Read, Write},
    sync::Arc,
};

use agent_base::{
    model::{AutopilotConfig, DirEntry, HealthCheck, Node, NodeCoordinate, NodeService, PreparedQuery, Session},
    msgpack, spool,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    RestorePiece,
    consul::{self, OpaqueRecord},
    history::Carrier,
    records::{ById, CheckRecord, ServiceRecord},
    tables::{Indexes, Name, NodeEntry, State, Tombstone, fold},
    transitions::Transition,
};

const MAGIC: &[u8; 4] = b"LCTS";
const VERSION: u8 = 1;

// Append-only.
const END: u8 = 0;
const INDEXES: u8 = 1;
const NODE: u8 = 2;
const SERVICE_INDEX: u8 = 3;
const KEY: u8 = 4;
const TOMBSTONE: u8 = 5;
const SESSION: u8 = 6;
const LOCK_DELAY: u8 = 7;
const QUERY: u8 = 8;
const AUTOPILOT: u8 = 9;
const STAGED: u8 = 10;
const OPAQUE: u8 = 11;
const CONFIG_ENTRY: u8 = 12;
const ACL_POLICY: u8 = 13;
const ACL_ROLE: u8 = 14;
const ACL_TOKEN: u8 = 15;
const ACL_AUTH_METHOD: u8 = 16;
const ACL_BINDING_RULE: u8 = 17;
const AUTHORITY: u8 = 18;
const INTENTION: u8 = 19;
const CA_CONFIGURATION: u8 = 20;

/// A snapshot cannot be restored. The store has not changed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// Reading failed, or the snapshot ends early.
    #[error("reading the snapshot: {0}")]
    Io(#[from] io::Error),
    /// The data is not a snapshot of this program.
    #[error("not a snapshot of this program's store")]
    Magic,
    /// A later version wrote the snapshot.
    #[error(
        "snapshot of format {version}, record kind {kind}: written by a later version of this program, upgrade this server"
    )]
    Unknown {
        /// Its format version.
        version: u8,
        /// The first unknown kind of record, or 0 if the format version is unknown.
        kind: u8,
    },
    /// The checksum differs.
    #[error("the snapshot is damaged: its checksum differs")]
    Checksum,
    /// A record cannot be decoded.
    #[error("the snapshot is damaged: {0}")]
    Record(#[from] msgpack::Error),
}

/// A node and everything on it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeRecord {
    pub node: Node,
    pub services: Vec<NodeService>,
    pub checks: Vec<HealthCheck>,
    pub coordinates: Vec<NodeCoordinate>,
    /// Earlier changes of status, by check id.
    pub transitions: Vec<(String, Vec<Transition>)>,
    /// When each of `checks` was registered, in Unix milliseconds. Earlier versions did not store it.
    pub registered: Vec<u64>,
}

impl State {
    /// Writes the whole state. Later commands can be applied meanwhile, because this state does not change.
    ///
    /// # Errors
    /// Fails if `to` cannot be written.
    pub fn write_snapshot(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut out = Records { to, crc: crc32fast::Hasher::new() };
        out.bytes(MAGIC)?;
        out.bytes(&[VERSION])?;
        // Older versions read these as empty indexes, so the real ones must follow.
        for part in self.history.parts() {
            out.record(INDEXES, &Carrier { key: String::new(), history: Some(part) })?;
        }
        out.record(INDEXES, &self.indexes)?;
        for entry in self.nodes() {
            let record = NodeRecord {
                node: (*entry.node).clone(),
                services: entry.services.iter().map(|service| service.to_model()).collect(),
                checks: entry.checks.iter().map(|check| check.to_stored_model()).collect(),
                coordinates: entry.coordinates().collect(),
                transitions: entry.transitions.iter().map(|(id, all)| (id.to_string(), all.to_vec())).collect(),
                registered: entry.checks.iter().map(|check| check.registered).collect(),
            };
            out.record(NODE, &record)?;
        }
        for (name, entry) in &self.services {
            out.record(SERVICE_INDEX, &(&**name, entry.index))?;
        }
        self.kv.values().try_for_each(|entry| out.record(KEY, &**entry))?;
        self.tombstones.iter().try_for_each(|(key, tombstone)| out.record(TOMBSTONE, &(&**key, tombstone)))?;
        self.sessions.values().try_for_each(|session| out.record(SESSION, &**session))?;
        self.queries.values().try_for_each(|query| out.record(QUERY, &**query))?;
        self.autopilot.iter().try_for_each(|config| out.record(AUTOPILOT, &**config))?;
        if !self.opaque.is_empty() {
            out.record(OPAQUE, &&*self.opaque)?;
        }
        self.config_entries.values().try_for_each(|entry| out.record(CONFIG_ENTRY, &**entry))?;
        self.acl.policies.iter().try_for_each(|policy| out.record(ACL_POLICY, &**policy))?;
        self.acl.roles.iter().try_for_each(|role| out.record(ACL_ROLE, &**role))?;
        self.acl.tokens().try_for_each(|token| out.record(ACL_TOKEN, &**token))?;
        self.acl.auth_methods().try_for_each(|method| out.record(ACL_AUTH_METHOD, &**method))?;
        self.acl.binding_rules().try_for_each(|rule| out.record(ACL_BINDING_RULE, &**rule))?;
        self.authorities.iter().try_for_each(|authority| out.record(AUTHORITY, &**authority))?;
        self.ca_configuration.iter().try_for_each(|config| out.record(CA_CONFIGURATION, &**config))?;
        self.intentions.iter().try_for_each(|intention| out.record(INTENTION, &**intention))?;
        let staged = self.staged.iter().flat_map(|staged| staged.pieces.iter().map(|bytes| (&staged.id, bytes)));
        for (number, (id, bytes)) in staged.enumerate() {
            let piece = RestorePiece { id: id.clone(), number: number as u64, last: false, octets: bytes.clone() };
            out.record(STAGED, &piece)?;
        }
        let crc = out.crc.clone().finalize();
        out.head(END, 4)?;
        out.bytes(&crc.to_be_bytes())
    }
}

struct Records<'a> {
    to: &'a mut dyn Write,
    crc: crc32fast::Hasher,
}

impl Records<'_> {
    fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.crc.update(bytes);
        self.to.write_all(bytes)
    }

    fn head(&mut self, kind: u8, len: usize) -> io::Result<()> {
        let len = u32::try_from(len).map_err(|_| io::Error::other("a record of the snapshot exceeds 4 GiB"))?;
        self.bytes(&[kind])?;
        self.bytes(&len.to_be_bytes())
    }

    fn record<T: Serialize>(&mut self, kind: u8, record: &T) -> io::Result<()> {
        let mut body = Vec::new();
        msgpack::append_sparse(&mut body, record).map_err(io::Error::other)?;
        self.head(kind, body.len())?;
        self.bytes(&body)
    }
}

/// Reads a snapshot that [`State::write_snapshot`] wrote.
pub(super) fn read(from: &mut dyn Read) -> Result<State, RestoreError> {
    let mut crc = crc32fast::Hasher::new();
    let mut head = [0; 5];
    from.read_exact(&mut head)?;
    crc.update(&head);
    let [magic @ .., version] = &head;
    if magic != MAGIC {
        return Err(RestoreError::Magic);
    }
    let version = *version;
    if version != VERSION {
        return Err(RestoreError::Unknown { version, kind: 0 });
    }
    let mut state = State::default();
    let mut body = Vec::new();
    loop {
        from.read_exact(&mut head)?;
        let [kind, len @ ..] = head;
        let len = u64::from(u32::from_be_bytes(len));
        body.clear();
        // The buffer only grows as bytes are read, so a wrong length does not allocate memory.
        if from.take(len).read_to_end(&mut body)? as u64 != len {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        if kind == END {
            let sum = crc.finalize().to_be_bytes();
            return if body == sum { Ok(state) } else { Err(RestoreError::Checksum) };
        }
        crc.update(&head);
        crc.update(&body);
        take(&mut state, kind, &body)?;
    }
}

fn take(state: &mut State, kind: u8, body: &[u8]) -> Result<(), RestoreError> {
    fn body_of<T: DeserializeOwned>(body: &[u8]) -> Result<T, RestoreError> {
        Ok(msgpack::from_slice(body)?)
    }
    match kind {
        INDEXES => match body_of::<Carrier<_>>(body)?.history {
            Some(part) => state.history.load(part),
            None => state.indexes = body_of::<Indexes>(body)?,
        },
        NODE => state.load_node(body_of(body)?),
        SERVICE_INDEX => {
            let (name, index): (String, u64) = body_of(body)?;
            state.load_service_index(&name, index);
        }
        KEY => state.load_key(body_of(body)?),
        TOMBSTONE => {
            let (key, tombstone): (String, Tombstone) = body_of(body)?;
            state.tombstones.insert(key.into(), tombstone);
        }
        SESSION => state.load_session(body_of(body)?),
        // Earlier versions stored lock delays. Now every server measures them itself.
        LOCK_DELAY => {}
        QUERY => {
            let query: PreparedQuery = body_of(body)?;
            state.queries.insert(query.id.as_str().into(), Arc::new(query));
        }
        AUTOPILOT => state.autopilot = Some(Arc::new(body_of::<AutopilotConfig>(body)?)),
        OPAQUE => {
            // Earlier versions also stored configuration entries, ACLs and intentions without decoding them.
            let mut opaque = Vec::new();
            for record in body_of::<Vec<OpaqueRecord>>(body)? {
                let (kind, value) = (record.kind, &record.value.0);
                if kind == consul::INTENTION {
                    state.load_intention(msgpack::from_record(value)?);
                } else if !state.load_config_record(kind, value) && !state.load_acl_record(kind, value)? {
                    opaque.push(record);
                }
            }
            state.opaque = opaque.into();
            state.close_bootstrap();
        }
        CONFIG_ENTRY => state.load_config_entry(body_of(body)?),
        ACL_POLICY => state.load_policy(body_of(body)?),
        ACL_ROLE => state.load_role(body_of(body)?),
        ACL_TOKEN => state.load_token(body_of(body)?),
        ACL_AUTH_METHOD => state.load_auth_method(body_of(body)?),
        ACL_BINDING_RULE => state.load_binding_rule(body_of(body)?),
        AUTHORITY => state.load_authority(body_of(body)?),
        INTENTION => state.load_intention(body_of(body)?),
        CA_CONFIGURATION => state.ca_configuration = Some(Arc::new(body_of(body)?)),
        STAGED => {
            let piece: RestorePiece<&[u8]> = msgpack::from_slice(body)?;
            let staged = Arc::make_mut(state.staged.get_or_insert_default());
            staged.id = piece.id;
            staged.pieces.push(spool::keep(piece.octets));
        }
        kind => return Err(RestoreError::Unknown { version: VERSION, kind }),
    }
    Ok(())
}

/// Loading of single records into empty tables. A record must come after all records that it refers to.
impl State {
    /// Loads a node and everything on it.
    pub(super) fn load_node(&mut self, record: NodeRecord) {
        let key = self.load_bare_node(record.node);
        record.services.iter().for_each(|service| self.load_service(&key, service));
        let times = record.registered.into_iter().chain(std::iter::repeat(0));
        record.checks.iter().zip(times).for_each(|(check, registered)| self.load_check(&key, check, registered));
        let Some(entry) = self.nodes.get_mut(&key).map(Arc::make_mut) else { return };
        for NodeCoordinate { segment, coord, .. } in record.coordinates {
            if let Some(coordinate) = coord {
                entry.set_coordinate(&segment, coordinate);
            }
        }
        entry.transitions = record.transitions.into_iter().map(|(id, all)| (Name::from(id), Arc::from(all))).collect();
    }

    /// Loads a node without services and checks, unless it already exists. Returns its key.
    pub(super) fn load_bare_node(&mut self, node: Node) -> Name {
        let key = fold(&node.node);
        if let Some((known, _)) = self.nodes.get_key_value(&key) {
            return Arc::clone(known);
        }
        if !node.id.is_empty() {
            self.node_ids.insert(fold(&node.id), Arc::clone(&key));
        }
        self.nodes.insert(Arc::clone(&key), Arc::new(NodeEntry::new(&key, node)));
        key
    }

    /// Loads a service of node `key`.
    pub(super) fn load_service(&mut self, key: &Name, service: &NodeService) {
        let Some(entry) = self.nodes.get_mut(key) else { return };
        let service = ById::new(ServiceRecord::new(service));
        if let Some(known) = Arc::make_mut(entry).services.insert(service.clone()) {
            self.leave_instance(key, &known);
        }
        self.enter_instance(key, &service);
    }

    /// Loads a check of node `key`. `registered` is when it was registered, in Unix milliseconds, or 0 if nobody knows.
    pub(super) fn load_check(&mut self, key: &Name, check: &HealthCheck, registered: u64) {
        let Some(entry) = self.nodes.get_mut(key).map(Arc::make_mut) else { return };
        let service = entry.services.get(&*check.service_id).map(|service| &**service);
        // The case of the node's name may have changed since the check was registered.
        let is_same = check.node.is_empty() || *check.node == *entry.name;
        let node = if is_same { Arc::clone(&entry.name) } else { check.node.as_str().into() };
        let mut check = CheckRecord::stored(check, &node, service);
        check.registered = registered;
        entry.checks.insert(ById::new(check));
    }

    /// Sets the index of a service.
    pub(super) fn load_service_index(&mut self, name: &str, index: u64) {
        if let Some(entry) = self.services.get_mut(name) {
            Arc::make_mut(entry).index = index;
        }
    }

    /// Loads a key.
    pub(super) fn load_key(&mut self, entry: DirEntry) {
        let key: Name = entry.key.as_str().into();
        if !entry.session.is_empty() {
            let mut keys = self.held.get(entry.session.as_str()).cloned().unwrap_or_default();
            keys.insert(Arc::clone(&key));
            self.held.insert(entry.session.as_str().into(), keys);
        }
        self.kv.insert(key, Arc::new(entry));
    }

    /// Loads a session.
    pub(super) fn load_session(&mut self, session: Session) {
        let id: Name = session.id.as_str().into();
        if let Some(entry) = self.nodes.get_mut(&fold(&session.node)) {
            Arc::make_mut(entry).sessions.insert(Arc::clone(&id));
        }
        self.sessions.insert(id, Arc::new(session));
    }
}

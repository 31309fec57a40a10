//! Reads and writes `state.bin`, the content of Consul's snapshot archives.
//!
//! The file begins with a msgpack map `{LastIndex}`. Records follow, each with one byte for its kind and one msgpack
//! value. Kinds, values and their order were derived from archives of Consul 1.8.7. Some of those archives are in
//! `vectors/snapshot`.
//!
//! | kind | value | here |
//! |---|---|---|
//! | 0 | registration: a node alone, or with one service or one check | nodes, services, checks |
//! | 2 | key | keys |
//! | 3 | session | sessions |
//! | 5 | key of a tombstone, with its index | tombstones |
//! | 6 | list of coordinates | coordinates |
//! | 7 | prepared query | prepared queries |
//! | 9 | autopilot's configuration | the same |
//! | 16 | index of a table or service | indexes; the history, in a field that Consul ignores |
//! | 22 | configuration entry, as a request to write it | configuration entries or intentions; unknown kinds: see [`OpaqueRecord`] |
//! | 17, 19, 23, 25, 27 | ACL token, policy, role, binding rule, auth method | the same |
//! | 11 | mark of the first ACL token, from before Consul 1.4 | index of the ACL bootstrap |
//! | 12 | intention | intentions |
//! | 13, 14, 15 | root, key and configuration of the certificate authority | the same, see `authority` |
//! | others up to 43 | federation, ACLs from before 1.4, records of newer versions | only counted by name |
//!
//! Lock delays are not part of the format. After a restore, keys can be locked at once.

mod authority;
mod later;
mod load;

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use agent_base::{
    model::{ByteString, ConfigEntryRequest, DirEntry, HealthCheck, Map, Node, NodeCoordinate, NodeService},
    msgpack,
};
use serde::{Deserialize, Serialize};

use super::{acl, history::Carrier, tables::State};

const REGISTRATION: u8 = 0;
const KEY: u8 = 2;
const SESSION: u8 = 3;
const TOMBSTONE: u8 = 5;
const COORDINATES: u8 = 6;
const QUERY: u8 = 7;
const AUTOPILOT: u8 = 9;
pub(super) const INTENTION: u8 = 12;
const INDEX: u8 = 16;
const CONFIG_ENTRY: u8 = 22;
/// The name of the indexes that carry the history.
const HISTORY: &str = "lictor-history";

/// Number of records by name.
pub type Counts = BTreeMap<String, u64>;

/// Records of an archive that have no effect here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Idle {
    /// Records and fields that were left out.
    pub not_held: Counts,
    /// Records that are stored as they are, and are saved again.
    pub kept: Counts,
}

impl Idle {
    /// The name in [`Idle::kept`] of the configuration entries with intentions that cannot be decoded.
    pub const NEWER_INTENTIONS: &str = "intentions of Consul 1.9 or later";
}

/// A record that is stored without being decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OpaqueRecord {
    /// Consul's number for the kind of record.
    pub kind: u8,
    /// The msgpack value, unchanged.
    pub value: ByteString,
}

/// The content of an archive cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveStateError {
    /// Reading failed.
    #[error("reading state.bin: {0}")]
    Io(#[from] io::Error),
    /// The file ends in the middle of a record.
    #[error("state.bin ends early, at byte {at}")]
    Short {
        /// Number of bytes read.
        at: u64,
    },
    /// A record cannot be decoded.
    #[error("state.bin: record at byte {at}, of kind {kind}: {error}")]
    Record {
        /// Position of the record in bytes.
        at: u64,
        /// Kind of the record.
        kind: u8,
        /// What is wrong.
        error: msgpack::Error,
    },
    /// A record is invalid, or does not fit the records before it.
    #[error("state.bin: record at byte {at}, of kind {kind}: {what}")]
    Content {
        /// Position of the record in bytes.
        at: u64,
        /// Kind of the record.
        kind: u8,
        /// What is wrong.
        what: String,
    },
    /// A record has an unknown kind. The archive is from a later version, or is not from Consul.
    #[error("state.bin: record at byte {at} has kind {kind}, which lictor does not know; nothing is restored")]
    Kind {
        /// Position of the record in bytes.
        at: u64,
        /// Kind of the record.
        kind: u8,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Header {
    last_index: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Registration {
    datacenter: String,
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    tagged_addresses: Option<Map<String>>,
    node_meta: Option<Map<String>>,
    service: Option<NodeService>,
    check: Option<HealthCheck>,
    /// Name of the cluster that the node was imported from. Only newer versions of Consul write it.
    #[serde(skip_serializing_if = "String::is_empty")]
    peer_name: String,
    create_index: u64,
    modify_index: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct IndexRecord {
    key: String,
    value: u64,
}

impl Registration {
    fn of(node: &Node) -> Self {
        Registration {
            datacenter: node.datacenter.clone(),
            id: node.id.clone(),
            node: node.node.clone(),
            address: node.address.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            node_meta: node.meta.clone(),
            create_index: node.create_index,
            modify_index: node.modify_index,
            ..Registration::default()
        }
    }

    fn into_node(self) -> Node {
        Node {
            id: self.id,
            node: self.node,
            address: self.address,
            datacenter: self.datacenter,
            tagged_addresses: self.tagged_addresses,
            meta: self.node_meta,
            create_index: self.create_index,
            modify_index: self.modify_index,
        }
    }
}

struct Records<'a>(&'a mut dyn Write);

impl Records<'_> {
    fn put<T: Serialize + ?Sized>(&mut self, kind: u8, value: &T) -> io::Result<()> {
        let mut bytes = vec![kind];
        msgpack::append(&mut bytes, value).map_err(io::Error::other)?;
        self.0.write_all(&bytes)
    }

    fn index(&mut self, key: impl Into<String>, value: u64) -> io::Result<()> {
        let record = IndexRecord { key: key.into(), value };
        if value > 0 { self.put(INDEX, &record) } else { Ok(()) }
    }
}

impl State {
    /// Writes the whole state in Consul's format. The same state always gives the same bytes.
    ///
    /// # Errors
    /// Fails if `to` cannot be written.
    pub fn write_consul(&self, last_index: u64, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&msgpack::to_vec(&Header { last_index }).map_err(io::Error::other)?)?;
        let mut out = Records(to);
        for entry in self.nodes() {
            out.put(REGISTRATION, &Registration::of(&entry.node))?;
            for service in &entry.services {
                let service = Some(service.to_model());
                out.put(REGISTRATION, &Registration { service, ..Registration::of(&entry.node) })?;
            }
            for check in &entry.checks {
                // Consul compares these names exactly, but the case of the node's name may have changed since the check
                // was registered.
                let check = Some(HealthCheck { node: entry.node.node.clone(), ..check.to_stored_model() });
                out.put(REGISTRATION, &Registration { check, ..Registration::of(&entry.node) })?;
            }
        }
        let coordinates: Vec<NodeCoordinate> = self.coordinates().1.collect();
        if !coordinates.is_empty() {
            out.put(COORDINATES, &coordinates)?;
        }
        self.sessions.values().try_for_each(|session| out.put(SESSION, &**session))?;
        self.kv.values().try_for_each(|entry| out.put(KEY, &**entry))?;
        // Deleting all keys at once leaves a tombstone without a name, and Consul refuses such tombstones.
        for (key, tombstone) in self.tombstones.iter().filter(|(key, _)| !key.is_empty()) {
            let entry = DirEntry { key: key.to_string(), modify_index: tombstone.index, ..DirEntry::default() };
            out.put(TOMBSTONE, &entry)?;
        }
        self.queries.values().try_for_each(|query| out.put(QUERY, &**query))?;
        self.autopilot.iter().try_for_each(|config| out.put(AUTOPILOT, &**config))?;
        for entry in self.config_entries.values() {
            let entry = (**entry).clone();
            out.put(CONFIG_ENTRY, &ConfigEntryRequest { op: "upsert".into(), entry, ..ConfigEntryRequest::default() })?;
        }
        self.acl.policies.iter().try_for_each(|policy| out.put(acl::POLICY, &**policy))?;
        self.acl.roles.iter().try_for_each(|role| out.put(acl::ROLE, &**role))?;
        self.acl.tokens().try_for_each(|token| out.put(acl::TOKEN, &**token))?;
        self.acl.auth_methods().try_for_each(|method| out.put(acl::AUTH_METHOD, &**method))?;
        self.acl.binding_rules().try_for_each(|rule| out.put(acl::BINDING_RULE, &**rule))?;
        self.intentions.iter().try_for_each(|intention| out.put(INTENTION, &**intention))?;
        authority::write(self, &mut out)?;
        for OpaqueRecord { kind, value } in self.opaque.iter() {
            out.0.write_all(&[&[*kind], &value.0[..]].concat())?;
        }
        for part in self.history.parts() {
            let mut bytes = vec![INDEX];
            let record = Carrier { key: HISTORY.to_owned(), history: Some(part) };
            msgpack::append_sparse(&mut bytes, &record).map_err(io::Error::other)?;
            out.0.write_all(&bytes)?;
        }
        let tables = &self.indexes;
        out.index("acl-auth-methods", tables.acl_auth_methods)?;
        out.index("acl-binding-rules", tables.acl_binding_rules)?;
        out.index("acl-policies", tables.acl_policies)?;
        out.index("acl-roles", tables.acl_roles)?;
        out.index("acl-token-bootstrap", tables.acl_bootstrap)?;
        out.index("acl-tokens", tables.acl_tokens)?;
        out.index("checks", tables.checks)?;
        out.index("config-entries", tables.config_entries)?;
        out.index("connect-intentions", tables.intentions)?;
        out.index("coordinates", tables.coordinates)?;
        out.index("kvs", tables.kv)?;
        out.index("nodes", tables.nodes)?;
        out.index("prepared-queries", tables.queries)?;
        for (name, entry) in &self.services {
            out.index(format!("service.{name}"), entry.index)?;
        }
        out.index("service_kind.typical", tables.services)?;
        out.index("service_last_extinction", tables.extinction)?;
        out.index("services", tables.services)?;
        out.index("sessions", tables.sessions)?;
        let buried = self.tombstones.values().map(|tombstone| tombstone.index).max();
        out.index("tombstones", buried.unwrap_or(0))
    }
}

#[cfg(test)]
mod later_tests;
#[cfg(test)]
mod tests;

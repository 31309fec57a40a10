//! Reads `state.bin`, the file in an archive that contains the state.

use std::{
    io::{self, Read},
    sync::Arc,
    time::Duration,
};

use agent_base::{
    config_entry::{ConfigEntry, SERVICE_INTENTIONS},
    model::{
        AutopilotConfig, ByteString, ConfigEntryRequest, DirEntry, GoTime, NodeCoordinate, PreparedQuery, Session,
    },
    msgpack::{self, Boundary},
};
use serde::de::DeserializeOwned;

use super::{
    AUTOPILOT, ArchiveStateError, CONFIG_ENTRY, COORDINATES, Header, INDEX, INTENTION, Idle, IndexRecord, KEY,
    OpaqueRecord, QUERY, REGISTRATION, Registration, SESSION, TOMBSTONE, authority, later::count,
};
use crate::state::{
    acl,
    history::Carrier,
    records::HasId as _,
    tables::{NodeEntry, State, Tombstone, fold},
};

/// Kinds of records that Consul has and this store does not, with names to show to the operator.
const NOT_HELD: [(u8, &str); 24] = [
    (1, "deregistration"),
    (4, "legacy ACL"),
    (8, "transaction"),
    (10, "network area"),
    (18, "ACL token deletion"),
    (20, "ACL policy deletion"),
    (21, "Connect CA leaf index"),
    (24, "ACL role deletion"),
    (26, "ACL binding rule deletion"),
    (28, "ACL auth method deletion"),
    (30, "federation state"),
    (31, "system metadata"),
    (32, "virtual address of a service"),
    (33, "free virtual address"),
    (34, "name of a service by kind"),
    (35, "cluster peering"),
    (36, "cluster peering deletion"),
    (37, "cluster peering end"),
    (38, "certificates of a peer"),
    (39, "deletion of a peer's certificates"),
    (40, "cluster peering secret"),
    (41, "log checkpoint"),
    (42, "resource"),
    (43, "virtual address change"),
];
/// Pieces of a command that was too long for one entry of Consul's raft log. The record is empty unless such a command
/// was being written when the archive was saved.
const CHUNKING: u8 = 29;

/// Maximum size of a record in bytes. The largest records are values of keys and batches of coordinates. Consul limits
/// values to 512 KiB by default, but operators can raise that limit.
const MAX_RECORD: usize = 64 << 20;
/// Number of bytes read at once.
const READ: usize = 64 << 10;

impl State {
    /// Reads what Consul or [`State::write_consul`] wrote. The lifetime of tombstones starts at `unix_millis`.
    ///
    /// # Errors
    /// Fails if the data is not the state of a Consul server, or contradicts itself.
    pub fn read_consul(from: &mut dyn Read, unix_millis: u64) -> Result<(Self, Idle), ArchiveStateError> {
        let mut values = Values { from, buffer: Vec::new(), used: 0, at: 0 };
        let header = values.value(0)?;
        msgpack::from_record::<Header>(header).map_err(|error| ArchiveStateError::Record { at: 0, kind: 0, error })?;
        let mut loading = Loading { unix_millis, ..Loading::default() };
        loop {
            let at = values.at;
            let Some(kind) = values.kind()? else { break };
            let value = values.value(kind)?;
            loading.take(at, kind, value)?;
        }
        Ok(loading.finish())
    }

    /// Loads a record that an earlier release has stored without decoding it, if it is a configuration entry of a known
    /// kind. Returns whether it is. Intentions stay without effect, because an upgrade must not change who may connect.
    pub(in crate::state) fn load_config_record(&mut self, kind: u8, value: &[u8]) -> bool {
        let request = (kind == CONFIG_ENTRY).then(|| msgpack::from_record::<ConfigEntryRequest>(value).ok()).flatten();
        let Some(request) = request.filter(|request| request.entry.kind() != SERVICE_INTENTIONS) else { return false };
        self.load_config_entry(request.entry);
        true
    }
}

/// Returns the kind of a configuration entry that cannot be decoded. It is the first value in the record's byte string.
fn entry_kind(value: &[u8]) -> Option<String> {
    let ByteString(bytes) = msgpack::from_record(value).ok()?;
    let len = Boundary::default().find(&bytes).ok()??;
    msgpack::from_record(bytes.get(..len)?).ok()
}

/// Reads msgpack values one after the other, each with its kind in front.
struct Values<'a> {
    from: &'a mut dyn Read,
    buffer: Vec<u8>,
    /// Number of bytes in the buffer that are already consumed.
    used: usize,
    /// Number of bytes consumed since the beginning of the file.
    at: u64,
}

impl Values<'_> {
    /// Reads more of the file into the buffer. Returns `false` at its end.
    fn fill(&mut self) -> io::Result<bool> {
        self.buffer.drain(..std::mem::take(&mut self.used));
        Ok(self.from.take(READ as u64).read_to_end(&mut self.buffer)? > 0)
    }

    fn kind(&mut self) -> io::Result<Option<u8>> {
        if self.used == self.buffer.len() && !self.fill()? {
            return Ok(None);
        }
        let kind = self.buffer.get(self.used).copied();
        self.used += 1;
        self.at += 1;
        Ok(kind)
    }

    fn value(&mut self, kind: u8) -> Result<&[u8], ArchiveStateError> {
        let mut boundary = Boundary::default();
        loop {
            let rest = self.buffer.get(self.used..).unwrap_or_default();
            let record = |error: msgpack::Error| ArchiveStateError::Record { at: self.at, kind, error };
            if let Some(len) = boundary.find(rest).map_err(|error| record(error.into()))? {
                let begin = self.used;
                self.used += len;
                self.at += len as u64;
                return Ok(&self.buffer[begin..begin + len]);
            }
            if rest.len() > MAX_RECORD {
                return Err(ArchiveStateError::Content { at: self.at, kind, what: "longer than 64 MiB".into() });
            }
            if !self.fill()? {
                return Err(ArchiveStateError::Short { at: self.at });
            }
        }
    }
}

/// The state while its records are being read.
#[derive(Default)]
struct Loading {
    state: State,
    sessions: Vec<Session>,
    services: Vec<(String, u64)>,
    authority: authority::Found,
    idle: Idle,
    opaque: Vec<OpaqueRecord>,
    intentions: Vec<ConfigEntry>,
    unix_millis: u64,
}

impl Loading {
    fn take(&mut self, at: u64, kind: u8, value: &[u8]) -> Result<(), ArchiveStateError> {
        fn body<T: DeserializeOwned>(at: u64, kind: u8, value: &[u8]) -> Result<T, ArchiveStateError> {
            msgpack::from_record(value).map_err(|error| ArchiveStateError::Record { at, kind, error })
        }
        /// Like `body`, and notes the fields that are lost. `what` is the record in messages.
        fn noting<T: DeserializeOwned>(
            idle: &mut Idle,
            what: &str,
            (at, kind, value): (u64, u8, &[u8]),
        ) -> Result<T, ArchiveStateError> {
            let decoded = msgpack::from_record_noting(value, |field, value| idle.skip(what, field, value));
            decoded.map_err(|error| ArchiveStateError::Record { at, kind, error })
        }
        let (idle, record) = (&mut self.idle, (at, kind, value));
        let wrong = |what: String| ArchiveStateError::Content { at, kind, what };
        match kind {
            REGISTRATION => match noting::<Registration>(idle, "a node or check", record)? {
                own if own.peer_name.is_empty() => self.register(own).map_err(wrong)?,
                // The node belongs to another cluster. It is left out, because one of our nodes may have the same name.
                _ => count(&mut idle.not_held, "registration of another cluster"),
            },
            KEY => {
                let entry: DirEntry = noting(idle, "a key", record)?;
                if entry.key.is_empty() {
                    return Err(wrong("a key without a name".into()));
                }
                self.state.load_key(entry);
            }
            SESSION => self.sessions.push(noting(idle, "a session", record)?),
            TOMBSTONE => {
                let entry: DirEntry = body(at, kind, value)?;
                let tombstone = Tombstone { index: entry.modify_index, unix_millis: self.unix_millis };
                self.state.tombstones.insert(entry.key.into(), tombstone);
            }
            COORDINATES => {
                for coordinate in body::<Vec<NodeCoordinate>>(at, kind, value)? {
                    // Consul may still have coordinates of nodes that no longer exist. They are useless and left out.
                    let node = self.state.nodes.get_mut(&fold(&coordinate.node));
                    if let (Some(node), Some(position)) = (node, coordinate.coord) {
                        Arc::make_mut(node).set_coordinate(&coordinate.segment, position);
                    }
                }
            }
            QUERY => {
                let query: PreparedQuery = noting(idle, "a prepared query", record)?;
                self.state.queries.insert(query.id.as_str().into(), query.into());
            }
            AUTOPILOT => self.state.autopilot = Some(noting::<AutopilotConfig>(idle, "autopilot", record)?.into()),
            INTENTION => self.state.load_intention(noting(idle, "an intention", record)?),
            acl::TOKEN => self.state.load_token(noting(idle, "a token", record)?),
            acl::POLICY => self.state.load_policy(noting(idle, "a policy", record)?),
            acl::ROLE => self.state.load_role(noting(idle, "a role", record)?),
            acl::BINDING_RULE => self.state.load_binding_rule(noting(idle, "a binding rule", record)?),
            acl::AUTH_METHOD => self.state.load_auth_method(noting(idle, "an auth method", record)?),
            authority::ROOT => self.authority.roots.push(body(at, kind, value)?),
            authority::KEY => self.authority.keys.push(body(at, kind, value)?),
            authority::CONFIGURATION => self.authority.configuration = Some(body(at, kind, value)?),
            INDEX => match body::<Carrier<_>>(at, kind, value)?.history {
                Some(part) => self.state.history.load(part),
                None => self.index(body(at, kind, value)?),
            },
            CHUNKING if value != CHUNKS_OF_NOTHING => {
                return Err(wrong("an entry of many pieces was under way; save the archive once more".into()));
            }
            CHUNKING => {}
            CONFIG_ENTRY => self.config_entry(value),
            _ if self.state.load_acl_record(kind, value).map_err(|error| ArchiveStateError::Record {
                at,
                kind,
                error,
            })? => {}
            _ => {
                let known = NOT_HELD.iter().find(|(known, _)| *known == kind);
                let (_, name) = known.ok_or(ArchiveStateError::Kind { at, kind })?;
                count(&mut self.idle.not_held, name);
            }
        }
        Ok(())
    }

    fn config_entry(&mut self, value: &[u8]) {
        let Ok(ConfigEntryRequest { entry, .. }) = msgpack::from_record(value) else {
            // It is stored without being decoded, so that an archive for Consul contains it again.
            let has_intentions =
                value.windows(SERVICE_INTENTIONS.len()).any(|part| part == SERVICE_INTENTIONS.as_bytes());
            let name = match entry_kind(value) {
                _ if has_intentions => Idle::NEWER_INTENTIONS.to_owned(),
                Some(kind) => format!("configuration entry of the kind {kind}"),
                None => "configuration entry of a later version".to_owned(),
            };
            self.opaque.push(OpaqueRecord { kind: CONFIG_ENTRY, value: ByteString(value.to_vec()) });
            return count(&mut self.idle.kept, &name);
        };
        for field in ConfigEntryRequest::left_out(value) {
            self.idle.skip_given(&format!("an entry of the kind {}", entry.kind()), &field);
        }
        match entry.kind() {
            SERVICE_INTENTIONS => self.intentions.push(entry),
            _ => self.state.load_config_entry(entry),
        }
    }

    fn register(&mut self, mut registration: Registration) -> Result<(), String> {
        if registration.node.is_empty() {
            return Err("a node without a name".into());
        }
        let (service, check) = (registration.service.take(), registration.check.take());
        // Store the registration at once. Collecting the whole catalog first would take several times the memory of the
        // tables.
        let key = self.state.load_bare_node(registration.into_node());
        if let Some(service) = service {
            self.state.load_service(&key, &service);
        }
        if let Some(mut check) = check {
            let has = |entry: &&Arc<NodeEntry>| entry.services.contains(check.service_id.as_str());
            let entry = self.state.nodes.get(&key);
            if !check.service_id.is_empty() && entry.filter(has).is_none() {
                // Consul ignores the case of the service id here.
                let mut services = entry.into_iter().flat_map(|entry| &entry.services);
                let owner = services.find(|service| service.id().eq_ignore_ascii_case(&check.service_id));
                let unknown = || format!("check {:?} of an unknown service {:?}", check.check_id, check.service_id);
                check.service_id = owner.ok_or_else(unknown)?.id().to_string();
            }
            self.state.load_check(&key, &check, 0);
        }
        Ok(())
    }

    fn index(&mut self, IndexRecord { key, value }: IndexRecord) {
        let tables = &mut self.state.indexes;
        match key.as_str() {
            "acl-auth-methods" => tables.acl_auth_methods = value,
            "acl-binding-rules" => tables.acl_binding_rules = value,
            "acl-policies" => tables.acl_policies = value,
            "acl-roles" => tables.acl_roles = value,
            "acl-token-bootstrap" => tables.acl_bootstrap = value,
            "acl-tokens" => tables.acl_tokens = value,
            "checks" => tables.checks = value,
            "config-entries" => tables.config_entries = value,
            "connect-intentions" => tables.intentions = tables.intentions.max(value),
            "coordinates" => tables.coordinates = value,
            // Readers of keys see one index for both tables.
            "kvs" | "tombstones" => tables.kv = tables.kv.max(value),
            "nodes" => tables.nodes = value,
            "prepared-queries" => tables.queries = value,
            "service_last_extinction" => tables.extinction = value,
            "services" => tables.services = value,
            "sessions" => tables.sessions = value,
            _ => {
                if let Some(name) = key.strip_prefix("service.") {
                    self.services.push((name.to_lowercase(), value));
                }
            }
        }
    }

    fn finish(mut self) -> (State, Idle) {
        for session in self.sessions {
            self.state.load_session(session);
        }
        for (name, index) in self.services {
            self.state.load_service_index(&name, index);
        }
        let now = GoTime::from_unix(Duration::from_millis(self.unix_millis));
        if let Err(name) = self.authority.load(&mut self.state, now) {
            count(&mut self.idle.not_held, name);
        }
        self.state.load_intention_entries(&self.intentions, &mut self.idle);
        self.idle.note_later(&self.state);
        self.state.opaque = self.opaque.into();
        self.state.close_bootstrap();
        (self.state, self.idle)
    }
}

/// The content of an empty [`CHUNKING`] record: `{ChunkMap: {}}`.
const CHUNKS_OF_NOTHING: &[u8] = b"\x81\xa8ChunkMap\x80";

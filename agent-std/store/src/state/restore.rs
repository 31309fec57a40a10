//! Replaces the whole state with an archive. This goes through the raft log, so that all servers do it at the same
//! entry or none does.
//!
//! The leader sends a whole snapshot ([`State::write_snapshot`], compressed with gzip) in pieces that fit into one
//! command each. The pieces stay in the files of their log entries, and are listed beside the tables, which do not
//! change until the last piece has arrived. If a restore stops half way, the leader discards its pieces. Each server
//! also reads the pieces while they arrive ([`ReadAhead`]), so that the last one does not stop it for long.

use std::{io::Read, sync::Arc};

use agent_base::{
    clock::UnixTime,
    model::{DirEntry, HealthCheck, Node, Session},
};
use bytes::Bytes;
use flate2::read::GzDecoder;
use serde::{Deserialize, Serialize};

use super::{
    Refusal, RestoreError,
    command::CommandError,
    kv::with_prefix,
    read_ahead::ReadAhead,
    snapshot_format,
    tables::{Change, NodeEntry, Staged, State, fold},
};

/// One piece of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestorePiece<B: Default = Bytes> {
    /// Id of the restore.
    pub id: String,
    /// Number of the piece, from 0.
    pub number: u64,
    /// Whether this is the last piece.
    pub last: bool,
    /// Content of the piece.
    pub octets: B,
}

impl RestorePiece {
    /// Returns the piece that discards all earlier ones. Older servers do that too, because it looks like a new restore.
    pub fn discarding() -> Self {
        RestorePiece::default()
    }
}

/// What the leader changes in the state of an archive before the restore.
#[derive(Debug)]
pub enum ArchiveEdit<'a> {
    /// Takes a live node, and its check with this ID. Its services and other checks are only taken if the archive lacks the node.
    KeepNode(&'a NodeEntry, &'a str),
    /// Adds a live node with its services and checks under this other name.
    CopyNode(&'a NodeEntry, String),
    /// Takes a live key with the session that holds it, unless the archive lacks what that session depends on.
    KeepLock(&'a DirEntry, &'a Session),
    /// Replaces a check.
    SetCheck(Box<HealthCheck>),
    /// Removes the node with this name.
    RemoveNode(String),
}

impl Change {
    fn copy_node(&mut self, live: &NodeEntry, name: &str) -> Result<(), Refusal> {
        let key = fold(name);
        self.put_node(Node { node: name.to_owned(), ..(*live.node).clone() })?;
        live.services.iter().try_for_each(|service| self.put_service(&key, service.to_model()))?;
        live.checks.iter().try_for_each(|check| self.put_check(&key, check.to_stored_model()))
    }

    fn keep_node(&mut self, live: &NodeEntry, check_id: &str) -> Result<(), Refusal> {
        let key = fold(&live.node.node);
        if self.state.nodes.contains_key(&key) {
            self.put_node((*live.node).clone())?;
        } else {
            self.copy_node(live, &live.node.node)?;
        }
        // With the same indexes and times, whoever writes this node sees no change.
        self.with_node(&key, |entry| {
            entry.node = Arc::clone(&live.node);
            entry.checks.remove(check_id);
            entry.checks.extend(live.checks.get(check_id).cloned());
            entry.transitions.remove(check_id);
            if let Some((id, transitions)) = live.transitions.get_key_value(check_id) {
                entry.transitions.insert(Arc::clone(id), Arc::clone(transitions));
            }
        });
        Ok(())
    }

    fn keep_lock(&mut self, live: &DirEntry, session: &Session) {
        if self.state.sessions.contains_key(session.id.as_str()) || self.session("create", session.clone()).is_ok() {
            self.kv_put(live.clone());
        }
    }

    /// Stores a piece. After the last one, the tables of the archive replace the current ones, and the result is
    /// `true`.
    ///
    /// # Errors
    /// [`CommandError::Unknown`]. Newer servers can read the archive, so refusing it here would leave this server with
    /// different tables.
    pub fn restore(&mut self, piece: RestorePiece, ahead: &ReadAhead) -> Result<Result<bool, Refusal>, CommandError> {
        if piece == RestorePiece::discarding() {
            ahead.discard();
            self.state.staged = None;
            return Ok(Ok(false));
        }
        let mut staged = match &self.state.staged {
            Some(staged) if piece.number > 0 && staged.id == piece.id => (**staged).clone(),
            _ => Staged { id: piece.id, pieces: Vec::new() },
        };
        if staged.pieces.len() as u64 != piece.number {
            return Ok(Err(Refusal::new("the restore was interrupted by another one; start it again")));
        }
        staged.pieces.push(piece.octets.clone());
        if !piece.last {
            ahead.add(&staged.id, piece.number, piece.octets);
            self.state.staged = Some(Arc::new(staged));
            return Ok(Ok(false));
        }
        let whole = || {
            let reader = GzDecoder::new(Pieces { pieces: &staged.pieces, at: 0 });
            snapshot_format::read(&mut std::io::BufReader::new(reader))
        };
        let mut state = match ahead.finish(&staged.id, piece.number, piece.octets).map_or_else(whole, Ok) {
            Ok(state) => state,
            Err(RestoreError::Unknown { version, kind }) => return Err(CommandError::Unknown { version, kind }),
            Err(error) => return Ok(Err(Refusal(format!("the archive cannot be restored: {error}")))),
        };
        let raft_index = self.index.saturating_sub(self.state.indexes.offset);
        // The new index is greater than all that clients have seen before, and than all in the archive. So every
        // blocking read returns.
        let index = self.index.max(state.newest_index().saturating_add(1));
        state.indexes.offset = index - raft_index;
        state.indexes.restored = index;
        state.restored_by = staged.id.into();
        state.history.mark_restored(UnixTime(self.unix_millis));
        self.keep_removals(&mut state);
        self.keep_authorities(&mut state);
        self.state = state;
        Ok(Ok(true))
    }
}

impl State {
    /// Returns the state of an archive with the keys below `prefix` that the `live` state has. It loses each token for
    /// whose secret `key_of` returns one of those keys.
    #[must_use]
    pub fn with_revocations(self, live: &State, prefix: &str, key_of: impl Fn(&str) -> String) -> State {
        let mut revocations = with_prefix(&live.kv, prefix).peekable();
        if revocations.peek().is_none() {
            return self;
        }
        let mut change = Change::new(&self, self.newest_index(), 0);
        for (_, entry) in revocations.filter(|(key, _)| !self.kv.contains_key(*key)) {
            change.kv_put(DirEntry { session: String::new(), ..DirEntry::clone(entry) });
        }
        // A key must not take the last management token away.
        for token in self.acl.tokens().filter(|token| !self.acl.manages(token)) {
            if live.kv.contains_key(key_of(&token.secret_id).as_str()) {
                change.state.acl.remove_token(&token.secret_id);
            }
        }
        change.state
    }

    /// Returns the state of an archive with these changes, at the time `unix_millis`.
    ///
    /// # Errors
    /// The catalog's rules refuse one of them.
    pub fn with_edits(self, edits: Vec<ArchiveEdit<'_>>, unix_millis: u64) -> Result<State, Refusal> {
        if edits.is_empty() {
            return Ok(self);
        }
        let mut change = Change::new(&self, self.newest_index(), unix_millis);
        for edit in edits {
            match edit {
                ArchiveEdit::KeepNode(live, check_id) => change.keep_node(live, check_id)?,
                ArchiveEdit::CopyNode(live, name) => change.copy_node(live, &name)?,
                ArchiveEdit::KeepLock(live, session) => change.keep_lock(live, session),
                ArchiveEdit::SetCheck(check) => change.put_check(&fold(&check.node), *check)?,
                ArchiveEdit::RemoveNode(name) => _ = change.remove_node(&fold(&name)),
            }
        }
        Ok(change.state)
    }

    /// Whether a restore has begun, and is not complete.
    pub fn has_restore_pieces(&self) -> bool {
        self.staged.is_some()
    }

    /// The index at which an archive was last restored, or 0 if there was none.
    pub fn restored_index(&self) -> u64 {
        self.indexes.restored
    }

    /// The index of an archive of this state. `raft_index` is the index of the last applied raft entry. The result is
    /// at least as great as every index in the tables.
    pub fn archive_index(&self, raft_index: u64) -> u64 {
        self.newest_index().max(raft_index + self.indexes.offset)
    }

    /// The greatest index in any table.
    pub(super) fn newest_index(&self) -> u64 {
        let tables = self.indexes;
        let nodes = self.nodes.values().map(|entry| entry.node.modify_index);
        let services = self.services.values().map(|entry| entry.index);
        let keys = self.kv.values().map(|entry| entry.modify_index);
        let sessions = self.sessions.values().map(|session| session.modify_index);
        let queries = self.queries.values().map(|query| query.modify_index);
        let config_entries = self.config_entries.values().map(|entry| entry.modify_index());
        [
            tables.nodes,
            tables.services,
            tables.checks,
            tables.extinction,
            tables.kv,
            tables.sessions,
            tables.coordinates,
            tables.queries,
            tables.config_entries,
            tables.intentions,
            self.authorities_index(),
            tables.acl_tokens,
            tables.acl_policies,
            tables.acl_roles,
            tables.acl_auth_methods,
            tables.acl_binding_rules,
            tables.restored,
            self.history.index(),
            self.autopilot.as_ref().map_or(0, |config| config.modify_index),
        ]
        .into_iter()
        .chain(nodes)
        .chain(services)
        .chain(keys)
        .chain(sessions)
        .chain(queries)
        .chain(config_entries)
        .max()
        .unwrap_or(0)
    }
}

/// Reads the pieces as one stream.
struct Pieces<'a> {
    pieces: &'a [Bytes],
    at: usize,
}

impl Read for Pieces<'_> {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        while let Some((first, rest)) = self.pieces.split_first() {
            let left = first.get(self.at..).unwrap_or_default();
            if left.is_empty() {
                (self.pieces, self.at) = (rest, 0);
                continue;
            }
            let count = left.len().min(out.len());
            out[..count].copy_from_slice(&left[..count]);
            self.at += count;
            return Ok(count);
        }
        Ok(0)
    }
}

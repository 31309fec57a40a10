//! Reads records together with what the cluster has for them.

use std::collections::{BTreeMap, BTreeSet};

use agent_base::{
    model::{AclPolicy, AclToken, DirEntry},
    url::escape_path,
};
use agent_embedded::update::KeyId;
use agent_health::remote::REVOKED_KEYS;

use super::{
    Record, State,
    access::Access,
    key_id,
    revision::{KEYS, Revision, Stamp},
    store::Store,
    take_over::Additions,
};
use crate::cli::{
    client::{Client, ClientError},
    device::{
        cable::emulated::Emulator,
        cluster::{
            board_acls::{self, BoardAcls},
            cluster_settings::Defaults,
            nodes::Nodes,
        },
        error::Error,
        ota::{key::PublicKey, rotations::Rotations},
    },
};

/// The records of a cluster, and its lists at one moment.
pub struct Registry {
    pub access: Access,
    pub acls: BoardAcls,
    pub nodes: Nodes,
    pub(super) store: Option<Store>,
    /// The key IDs below [`REVOKED_KEYS`], by the names of their boards in lower case.
    pub(super) revoked: BTreeMap<String, BTreeSet<String>>,
    /// The IDs of the roles, by their names in lower case.
    pub(super) roles: BTreeMap<String, String>,
    /// What boards take from the cluster, once it was needed.
    pub(super) defaults: Option<Defaults>,
    /// The releases that have replaced a key, once they were needed.
    pub(super) rotations: Option<Rotations>,
    /// The key that the command signs with. A board may report it although its record lacks it.
    pub given_key: Option<PublicKey>,
}

/// A record, and what the cluster has for it.
pub struct Board {
    pub record: Record,
    pub standing: Standing,
    /// An update key that the board reports, and that is known nowhere.
    pub unknown_key: Option<KeyId>,
    /// The record as its file has it.
    pub(super) stored: Record,
    /// The tokens that the cluster has under its name, the newest first.
    pub tokens: Vec<AclToken>,
    pub(super) policy: Option<AclPolicy>,
    pub(super) stamp: Stamp,
    /// Whether the cluster had all changes of the record when both were read.
    pub(super) was_current: bool,
    /// The index of the stamp's key, or 0 if there is none. `None`: the user's token may not read it.
    pub(super) stamp_index: Option<u64>,
}

/// Whether the cluster may be made to match a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Clear,
    /// The cluster has lost the token. The user must say that the board is still wanted.
    Lost,
    /// The cluster follows another record. The user must choose.
    Conflict,
}

impl Registry {
    /// Opens it for reading.
    pub fn read(access: &Access) -> Result<Self, Error> {
        Registry::new(access, access.directory.as_deref().map(Store::open).transpose()?)
    }

    /// Opens it for writing. Other commands wait until it is dropped.
    pub fn lock(access: &Access) -> Result<Self, Error> {
        let registry = Registry::new(access, access.directory.as_deref().map(Store::lock).transpose()?)?;
        registry.note_revocations()?;
        Ok(registry)
    }

    /// Copies the revocations of the web UI into the records, which outlast the servers' disks.
    fn note_revocations(&self) -> Result<(), Error> {
        let Some(store) = &self.store else { return Ok(()) };
        // A damaged record is reported by the commands for its board.
        for mut record in self.revoked.keys().filter_map(|name| store.read(name).ok()) {
            let revoked: Vec<String> = record
                .secrets()
                .filter(|secret| self.is_revoked(&record, secret))
                .map(|secret| key_id(secret))
                .collect();
            if !revoked.is_empty() {
                record.revoked.extend(revoked);
                store.write(&record)?;
            }
        }
        Ok(())
    }

    fn new(access: &Access, store: Option<Store>) -> Result<Self, Error> {
        let client = &access.client;
        Ok(Registry {
            acls: board_acls::read(client)?,
            nodes: Nodes::read(client)?,
            revoked: read_revoked(client)?,
            roles: board_acls::roles(client)?,
            access: access.clone(),
            store,
            defaults: None,
            rotations: None,
            given_key: None,
        })
    }

    /// Reads the cluster's lists again.
    pub fn refresh(&mut self) -> Result<(), Error> {
        let fresh = Registry::new(&self.access, None)?;
        *self = Registry { store: self.store.take(), ..fresh };
        Ok(())
    }

    /// Returns a board, with the changes that were made without its record. Nothing is written.
    pub fn board(&mut self, name: &str) -> Result<Board, Error> {
        let mut board = self.board_without_image(name)?;
        if board.record.current_settings().is_none()
            && let Some(image) = self.own_image(name)
        {
            match self.take_over(&mut board, &image, &Additions::default()) {
                // `device restore` reports such an image, and no command overwrites it without a copy.
                Err(Error::DoubtfulImage { .. } | Error::Invalid { .. }) => {}
                taken => taken?,
            }
        }
        self.follow_keys(&mut board)?;
        Ok(board)
    }

    /// Like [`Registry::board`], but ignores an image that `device setup` of version 0.3.0 has left.
    pub(super) fn board_without_image(&self, name: &str) -> Result<Board, Error> {
        let client = &self.access.client;
        let stored = match &self.store {
            Some(store) => store.read(name)?,
            None => Record { name: name.to_owned(), ..Record::default() },
        };
        let (stamp, stamp_index) = read_stamp(client, &stored)?;
        let mut board = Board {
            record: stored.clone(),
            standing: Standing::Clear,
            unknown_key: None,
            tokens: board_acls::read_tokens(&self.acls, client, name)?,
            policy: board_acls::read_policy(&self.acls, client, name)?,
            stored,
            stamp,
            stamp_index,
            was_current: false,
        };
        if board.stored.state == State::Absent
            && let Some(node) = self.nodes.found(name).node
        {
            node.clone_into(&mut board.record.name);
        }
        // A token whose policy was renamed or exchanged is only found by its secret.
        for secret in board.stored.secrets() {
            if !board.has_token(secret) && !self.is_revoked(&board.stored, secret) {
                board.tokens.extend(board_acls::find_token(&self.acls, client, name, secret)?);
            }
        }
        board.follow(&self.revoked_of(name));
        // A real board that has registered is in service, even if the command that added it was killed.
        if board.record.state == State::Adding
            && board.was_current
            && self.nodes.has_registered(name)
            && !self.is_emulated(name)
        {
            board.record.state = State::InService;
        }
        if board.was_current {
            board.record.follow_start(&self.nodes);
        }
        Ok(board)
    }

    /// Returns the key IDs that the cluster knows as revoked for this name.
    pub(super) fn revoked_of(&self, name: &str) -> BTreeSet<String> {
        self.revoked.get(&name.to_ascii_lowercase()).cloned().unwrap_or_default()
    }

    /// Whether the directory has an emulator with this name.
    pub(super) fn is_emulated(&self, name: &str) -> bool {
        self.access.directory.as_deref().is_some_and(|cluster| Emulator::new(cluster, name).exists())
    }

    /// Refuses a board to which another command is delivering settings.
    pub(super) fn check_idle(&self, name: &str) -> Result<(), Error> {
        if self.store.as_ref().is_some_and(|store| store.is_reserved(name)) {
            Err(Error::Busy(name.to_owned()))
        } else {
            Ok(())
        }
    }

    /// Returns what boards take from the cluster. It fails if the directory is not this cluster's.
    pub fn defaults(&mut self) -> Result<&mut Defaults, Error> {
        let defaults = match (self.defaults.take(), &self.access.directory) {
            (Some(known), _) => known,
            (None, Some(directory)) => Defaults::read(&self.access.client, directory)?,
            (None, None) => return Err(Error::NoDirectory),
        };
        Ok(self.defaults.insert(defaults))
    }
}

impl Board {
    /// Revokes all its tokens, and marks it as removed. Returns whether its file does not say so yet.
    pub fn remove(&mut self) -> bool {
        let may_have_other_token = self.record.is_rotating() || self.standing == Standing::Conflict;
        self.revoke_all_but(None);
        if may_have_other_token {
            self.record.token = None;
        }
        self.record.state = State::Removed;
        self.stored.state != State::Removed
    }

    /// Makes `secret` its only token.
    pub(super) fn keep_only(&mut self, secret: &str) {
        self.revoke_all_but(Some(secret));
        self.record.token = Some(secret.to_owned());
        self.record.rotated = None;
    }

    /// Notes that the board runs with this token. Returns whether that ends a rotation.
    pub fn confirm(&mut self, secret: &str) -> bool {
        let ends_rotation = self.record.rotated.as_deref() == Some(secret);
        if ends_rotation {
            self.keep_only(secret);
        }
        ends_rotation
    }

    /// Whether the cluster lacks a token that must work.
    pub fn lacks_token(&self) -> bool {
        self.record.secrets().any(|secret| !self.has_token(secret))
    }

    /// Whether the cluster has a token with this secret.
    pub(super) fn has_token(&self, secret: &str) -> bool {
        self.tokens.iter().any(|token| token.secret_id == secret)
    }

    /// Returns the tokens in the cluster that are not revoked.
    pub(super) fn valid_tokens(&self) -> impl Iterator<Item = &AclToken> {
        self.tokens.iter().filter(|token| !self.record.is_revoked(&token.secret_id))
    }

    /// Returns the secrets in the record and in the cluster.
    pub(super) fn all_secrets(&self) -> Vec<String> {
        self.record.secrets().chain(self.tokens.iter().map(|token| &token.secret_id)).cloned().collect()
    }

    fn revoke_all_but(&mut self, kept: Option<&str>) {
        for secret in self.all_secrets().iter().filter(|secret| Some(secret.as_str()) != kept) {
            self.record.revoke(secret);
        }
        self.standing = Standing::Clear;
    }
}

/// Returns the names of the boards that have a stamp, in lower case. They may be from any copy of the directory.
pub(super) fn stamped_names(client: &Client) -> Result<Vec<String>, Error> {
    let keys: Vec<String> = match client.list(&format!("/v1/kv/{KEYS}"), &[("keys", "")]) {
        Err(ClientError::Status { status: 403 | 404, .. }) => Vec::new(),
        keys => keys.map_err(Error::request("reading", KEYS))?,
    };
    Ok(keys.iter().filter_map(|key| key.strip_prefix(KEYS)).map(str::to_owned).collect())
}

fn stamp_path(name: &str) -> String {
    format!("/v1/kv/{KEYS}{}", escape_path(&name.to_ascii_lowercase()))
}

pub(super) fn read_stamp(client: &Client, record: &Record) -> Result<(Stamp, Option<u64>), Error> {
    let entries: Option<Vec<DirEntry>> = match client.find(&stamp_path(&record.name), &[]) {
        // For a token that only manages ACLs, the cluster counts as behind, with the same hardware.
        Err(ClientError::BareStatus(403)) => {
            let revision = Revision { changes: Vec::new(), ..record.revision.clone() };
            return Ok((Stamp { revision, site: None }, None));
        }
        found => found.map_err(Error::request("reading", KEYS))?,
    };
    let entry = entries.into_iter().flatten().next().unwrap_or_default();
    // A damaged key is written again, like a missing one.
    let stamp = entry.value.and_then(|value| serde_json::from_slice(&value.0).ok());
    Ok((stamp.unwrap_or_default(), Some(entry.modify_index)))
}

fn read_revoked(client: &Client) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    let keys: Vec<DirEntry> = match client.list(&format!("/v1/kv/{REVOKED_KEYS}"), &[("recurse", "")]) {
        // A token that only manages ACLs may not list keys.
        Err(ClientError::Status { status: 403 | 404, .. }) => Vec::new(),
        keys => keys.map_err(Error::request("reading", REVOKED_KEYS))?,
    };
    let mut revoked: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for entry in keys {
        let name = String::from_utf8_lossy(&entry.value.unwrap_or_default().0).to_ascii_lowercase();
        revoked.entry(name).or_default().extend(entry.key.strip_prefix(REVOKED_KEYS).map(str::to_owned));
    }
    Ok(revoked)
}

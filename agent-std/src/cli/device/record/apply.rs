//! Writes a record, and makes the cluster match it. Every step can be repeated, and the stamp comes last.

use agent_base::{
    model::{AclToken, ByteString},
    site::{self, META},
};
use agent_health::{NodeKind, remote::REVOKED_KEYS};
use serde_json::json;

use super::{
    pending::Stage,
    registry::{Board, Registry, Standing},
    revision::{KEYS, Stamp},
};
use crate::cli::{
    client::ClientError,
    device::{cluster::board_acls, error::Error, image::site::check_servers},
};

impl Registry {
    /// Writes the record, and changes the cluster.
    pub fn save(&mut self, board: &mut Board) -> Result<(), Error> {
        if board.standing == Standing::Conflict {
            self.save_revocations(board)?;
            return Err(Error::Conflict(board.record.name.clone()));
        }
        self.write_record(board)?;
        if !board.record.is_admitted() || board.is_applied() {
            return self.save_revocations(board);
        }
        // A successor gets its token before the old one goes, so that one of them works at any moment.
        if board.valid_tokens().count() < board.tokens.len() {
            self.write_acls(board)?;
        }
        self.save_revocations(board)?;
        // Any other board gets its node first, because it connects as soon as it has a token.
        self.write_node(board)?;
        self.write_acls(board)?;
        self.write_stamp(board)
    }

    /// Like [`Registry::save_revocations`], for a record that has only followed the cluster. That must not count as behind.
    pub(super) fn save_followed(&mut self, board: &mut Board) -> Result<(), Error> {
        self.save_revocations(board)?;
        if board.was_current && board.record.is_admitted() { self.write_stamp(board) } else { Ok(()) }
    }

    /// Writes the record, and deletes the revoked tokens. That needs nobody's consent.
    pub fn save_revocations(&mut self, board: &mut Board) -> Result<(), Error> {
        self.write_record(board)?;
        let client = &self.access.client;
        let name = &board.record.name;
        for id in &board.record.revoked {
            if self.revoked.entry(name.to_ascii_lowercase()).or_default().insert(id.clone()) {
                match client.put(&format!("/v1/kv/{REVOKED_KEYS}{id}"), &[], name.clone()) {
                    // A missing right must not save the token. The record has the revocation too.
                    Ok(_) | Err(ClientError::Status { status: 403, .. }) => {}
                    Err(error) => return Err(Error::request("revoking a token of", name)(error)),
                }
            }
        }
        for token in board.tokens.extract_if(.., |token| board.record.is_revoked(&token.secret_id)) {
            client
                .delete(&board_acls::token_path(&token.accessor_id), &[])
                .map_err(Error::request("deleting the old token of", name))?;
        }
        Ok(())
    }

    /// Deletes the node of a board that is gone, unless something else has its name by now.
    pub(super) fn delete_node(&self, name: &str) -> Result<(), Error> {
        match self.owner(name, true) {
            Ok(_) => Ok(self.nodes.remove(&self.access.client, name)?),
            Err(Error::NotABoard { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Deletes the policy of a board that is gone.
    pub(super) fn delete_policy(&self, board: &mut Board) -> Result<(), Error> {
        let Some(policy) = board.policy.take() else { return Ok(()) };
        let deleted = self.access.client.delete(&board_acls::policy_path(&policy.id), &[]);
        deleted.map(drop).map_err(Error::request("deleting the policy of", &board.record.name))
    }

    /// Returns what has this name, if that can be a board. See [`Nodes::owner`](crate::cli::device::cluster::nodes::Nodes::owner).
    pub(super) fn owner(&self, name: &str, has_token: bool) -> Result<Option<NodeKind>, Error> {
        let owner = match self.nodes.owner(&self.access.client, name, has_token)? {
            Some(NodeKind::Watched) => "a watched host",
            Some(kind) if kind.is_machine() => "a machine",
            Some(kind) if kind.is_device() => "a sleeping device",
            kind => return Ok(kind),
        };
        Err(Error::NotABoard { name: name.to_owned(), owner })
    }

    /// Checks that the servers would confine the board to its site.
    pub(super) fn check_site(&self, board: &Board) -> Result<(), Error> {
        let Some(site) = &board.record.site else { return Ok(()) };
        check_servers(&self.nodes.members).map_err(|why| Error::SiteUnsupported {
            name: board.record.name.clone(),
            site: site.clone(),
            why,
        })
    }

    /// Whether any site has a role.
    pub(super) fn has_sites(&self) -> bool {
        self.roles.keys().any(|role| site::of_role(role).is_some())
    }

    pub(super) fn write_record(&self, board: &mut Board) -> Result<(), Error> {
        let Some(store) = &self.store else { return Ok(()) };
        let Board { record, stored, .. } = board;
        if record.is_admitted() {
            record.revoked.append(&mut self.revoked_of(&record.name));
        }
        if record == stored {
            return Ok(());
        }
        let has_other_rights =
            !record.secrets().eq(stored.secrets()) || record.site != stored.site || record.rules != stored.rules;
        if record.is_admitted() && has_other_rights {
            record.revision.advance();
        }
        record.note_replaced(stored);
        store.write(record)?;
        stored.clone_from(record);
        Ok(())
    }

    fn write_node(&self, board: &Board) -> Result<(), Error> {
        let Registry { nodes, access, .. } = self;
        let record = &board.record;
        let name = &record.name;
        let has_new_hardware = record.revision.hardware != board.stamp.revision.hardware;
        // A board that is admitted again right after its removal is still a member, but is about to be pruned.
        let is_pruned = board.tokens.is_empty() && nodes.is_stray(name) && nodes.is_departing(name);
        // A member without a node may be dead already, and the leader would never register it.
        let is_unlisted = !nodes.has_node(name) || nodes.is_new(name) || is_pruned;
        if nodes.can_expect() && (has_new_hardware || is_unlisted && record.settings.is_some()) {
            let awaited = record.pending.as_ref().filter(|pending| pending.stage == Stage::AWAITED);
            let settings = awaited.map(|pending| &pending.settings).or(record.settings.as_ref());
            let mut meta = settings.map(|settings| settings.node_meta.clone()).unwrap_or_default();
            // The leader only removes a label when the board joins. Until then, it would pass for a site.
            if self.has_sites() {
                meta.remove(META);
            }
            meta.extend(record.site.clone().map(|site| (META.to_owned(), site)));
            nodes.expect(&access.client, name, meta).map_err(Error::request("registering the node", name))
        } else if has_new_hardware {
            self.delete_node(name)
        } else if record.site.is_some()
            || board.stamp.site.is_some()
            || board.tokens.iter().flat_map(board_acls::sites).next().is_some()
        {
            nodes.move_to(&access.client, name, record.site.as_deref()).map_err(Error::request("moving the node", name))
        } else {
            Ok(())
        }
    }

    fn write_acls(&mut self, board: &mut Board) -> Result<(), Error> {
        let client = &self.access.client;
        let roles = board_acls::roles_for(client, &mut self.roles, board.record.site.as_deref())?;
        let policy = board_acls::write_policy(client, &board.record.name, board.policy.clone(), &board.record.rules)?;
        board.policy = Some(policy.clone());
        let record = &board.record;
        let mut tokens: Vec<AclToken> = board.tokens.iter().rev().cloned().collect();
        if board.standing == Standing::Clear {
            // A rotation keeps the rights that the user has chosen for the old token.
            let rights = board.valid_tokens().next().map(board_acls::rights_of).unwrap_or_default();
            let missing = record.secrets().filter(|secret| !board.has_token(secret));
            tokens.extend(missing.map(|secret| AclToken { secret_id: secret.clone(), ..rights.clone() }));
        }
        for token in tokens.iter_mut().filter(|token| !record.is_revoked(&token.secret_id)) {
            let mut wanted = board_acls::linked(token, &policy.id, &roles);
            wanted.description = board.description_of(token);
            if wanted != *token {
                *token = board_acls::write_token(client, &record.name, &wanted)?;
            }
        }
        tokens.reverse();
        board.tokens = tokens;
        Ok(())
    }

    fn write_stamp(&self, board: &mut Board) -> Result<(), Error> {
        let stamp = Stamp { revision: board.record.revision.clone(), site: board.record.site.clone() };
        // With a stamp, a lost token would count as deleted on purpose.
        if self.store.is_none() || board.standing == Standing::Lost || stamp == board.stamp {
            return Ok(());
        }
        if let Some(index) = board.stamp_index {
            let key = format!("{KEYS}{}", board.record.name.to_ascii_lowercase());
            let value = ByteString(json!(stamp).to_string().into());
            let write = json!([{"KV": {"Verb": "cas", "Key": key, "Value": value, "Index": index}}]);
            board.stamp_index = match self.access.client.put_object("/v1/txn", &write) {
                Ok(answer) => answer["Results"][0]["KV"]["ModifyIndex"].as_u64(),
                Err(ClientError::Status { status: 403 | 409, .. }) if self.stamp_index(board)? == Some(index) => None,
                Err(ClientError::Status { status: 409, .. }) => return Err(Error::Conflict(board.record.name.clone())),
                Err(error) => return Err(Error::request("writing", &key)(error)),
            };
        }
        board.stamp = stamp;
        Ok(())
    }

    /// If the index is unchanged after a refused write, the user's token may only read the key.
    fn stamp_index(&self, board: &Board) -> Result<Option<u64>, Error> {
        super::registry::read_stamp(&self.access.client, &board.record).map(|(_, index)| index)
    }
}

impl Board {
    /// Whether the cluster matches the record of an admitted board.
    pub fn is_applied(&self) -> bool {
        self.record.revision == self.stamp.revision && self.has_its_rights()
    }

    /// Whether the tokens and the policy match the record of an admitted board.
    pub fn has_its_rights(&self) -> bool {
        let record = &self.record;
        let is_right = |token: &AclToken| {
            board_acls::is_linked(token, record.site.as_deref()) && token.description == self.description_of(token)
        };
        let has_rules = self.policy.as_ref().is_some_and(|policy| policy.rules == record.rules);
        has_rules && !self.lacks_token() && self.valid_tokens().all(is_right)
    }

    /// Whether a token has only other rights than the board's policy, so that its rules have no effect.
    pub fn ignores_rules(&self) -> bool {
        let Some(policy) = &self.policy else { return false };
        self.valid_tokens().any(|token| token.policies.iter().flatten().all(|link| link.id != policy.id))
    }

    /// The description marks a rotation for commands without the record. Otherwise the user may change it.
    fn description_of(&self, token: &AclToken) -> String {
        if self.record.rotated.as_ref() == Some(&token.secret_id) {
            board_acls::unconfirmed_description(&self.record.name)
        } else if token.description.is_empty()
            || board_acls::is_unconfirmed(token) && self.record.admits(&token.secret_id)
        {
            board_acls::description(&self.record.name)
        } else {
            token.description.clone()
        }
    }
}

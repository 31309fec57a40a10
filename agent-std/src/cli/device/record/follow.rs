//! Brings a record up to date with what was done without it: in the web UI, with `acl` commands, by an older version, or on
//! another computer. There is no I/O here.

use std::collections::BTreeSet;

use super::{
    State, key_id,
    registry::{Board, Standing},
    revision::{Cluster, Revision},
};
use crate::cli::device::cluster::board_acls;

impl Board {
    /// `revoked` are the key IDs that the cluster knows as revoked for this name.
    pub(super) fn follow(&mut self, revoked: &BTreeSet<String>) {
        let mut may_have_other_token = self.record.rotated.is_some();
        if !self.record.is_rotating() {
            self.record.rotated = None;
        }
        for secret in self.all_secrets().iter().filter(|secret| revoked.contains(&key_id(secret))) {
            self.record.revoke(secret);
        }
        match self.record.revision.compare(&self.stamp.revision) {
            Cluster::Behind if self.was_removed() => self.follow_acls(),
            Cluster::Behind => {}
            Cluster::Same => self.follow_acls(),
            Cluster::Diverged if self.record.is_admitted() => {
                self.standing = Standing::Conflict;
                return;
            }
            Cluster::Ahead | Cluster::Diverged => {
                may_have_other_token = true;
                self.follow_stamp(revoked);
                self.follow_acls();
            }
        }
        let record = &mut self.record;
        if record.valid_token().is_none() && record.is_rotating() {
            record.token = record.rotated.take();
        }
        // `device restore -force` must not guess which of several tokens was the last one.
        may_have_other_token |= !revoked.is_subset(&record.revoked);
        if !record.is_admitted() && may_have_other_token {
            record.token = None;
        }
        if record.state != State::Absent && !record.is_admitted() && self.tokens.is_empty() && self.policy.is_none() {
            record.state = State::Removed;
        }
        if self.record.secrets().next().is_some_and(|secret| !self.has_token(secret)) {
            self.standing = Standing::Lost;
        }
    }

    /// Whether the cluster has had this hardware, and has revoked its token and deleted its policy since. That also ends a
    /// rotation whose command was killed before it had created the new token.
    fn was_removed(&self) -> bool {
        let theirs = &self.stamp.revision;
        let has_had_it = !theirs.changes.is_empty() && theirs.hardware == self.record.revision.hardware;
        has_had_it && self.record.valid_token().is_none() && self.tokens.is_empty() && self.policy.is_none()
    }

    fn follow_stamp(&mut self, revoked: &BTreeSet<String>) {
        let theirs = &self.stamp.revision;
        if theirs.forced.as_ref().is_some_and(|change| !self.record.revision.changes.contains(change)) {
            for id in self.tokens.iter().map(|token| key_id(&token.secret_id)).filter(|id| !revoked.contains(id)) {
                self.record.revoked.remove(&id);
                self.record.state = State::InService;
            }
        }
        let own = &mut self.record.revision;
        if own.settings != theirs.settings {
            self.record.has_outdated_settings = true;
            self.record.pending = None;
        }
        if own.hardware != theirs.hardware {
            self.record.hardware = None;
        }
        own.merge(theirs);
        *own = Revision { changes: own.changes.clone(), ..theirs.clone() };
        self.record.site.clone_from(&self.stamp.site);
    }

    /// The cluster has had everything in the record, so whatever differs now was changed on purpose.
    fn follow_acls(&mut self) {
        self.was_current = true;
        for secret in self.all_secrets() {
            if !self.has_token(&secret) {
                self.record.revoke(&secret);
            }
        }
        let valid: Vec<_> = self.valid_tokens().cloned().collect();
        let record = &mut self.record;
        if !record.is_admitted()
            && let Some(token) = valid.iter().find(|token| !board_acls::is_unconfirmed(token)).or(valid.first())
        {
            // An older version leaves no stamp when it replaces a board, or adds another one under this name.
            if record.revision == self.stored.revision {
                record.has_outdated_settings = true;
                record.pending = None;
                if record.state == State::Removed {
                    *record = record.successor(&record.name);
                }
            }
            record.token = Some(token.secret_id.clone());
            record.state = State::InService;
        }
        if record.rotated.is_none() {
            let next = valid.iter().find(|token| board_acls::is_unconfirmed(token) && !record.admits(&token.secret_id));
            record.rotated = next.map(|token| token.secret_id.clone());
        }
        let mut sites: BTreeSet<String> = valid.iter().flat_map(board_acls::sites).collect();
        // A deleted role must not widen what the board sees.
        if !sites.is_empty() && record.site.as_ref().is_none_or(|own| !sites.contains(own)) {
            record.site = sites.pop_first();
        }
        if let Some(policy) = &self.policy {
            record.rules.clone_from(&policy.rules);
        }
    }
}

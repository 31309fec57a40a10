//! The steps of a change that comes with an image.
//!
//! ```text
//! plan ─▶ begin ─▶ (the image is delivered) ─▶ commit
//!           └────────── on failure ──────────▶ revert
//! ```
//!
//! Only `commit` revokes a token that existed before, or moves one to another site. So a command that fails or is
//! killed locks no board out. The settings are [pending](super::pending) until the board has confirmed them.

use agent_core::agent::START_KEY;

use super::{
    Record, State,
    pending::{Draft, Pending, Stage},
    registry::{Board, Registry, Standing},
};
use crate::cli::{
    context::Context,
    device::{
        cluster::{board_acls, remote},
        error::Error,
        image::site::Wanted,
    },
};

/// What the user wants to do to a board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    Add,
    Set,
    Rotate,
    Replace,
    /// Replace it even if it is a remote board that is connected.
    ReplaceLive,
}

impl Intent {
    /// Whether other hardware takes the place of a board.
    pub fn is_replacement(self) -> bool {
        matches!(self, Intent::Replace | Intent::ReplaceLive)
    }
}

/// A planned change.
pub struct Change {
    pub board: Board,
    pub before: Record,
    pub planned: Record,
    pub intent: Intent,
    /// The token in the image.
    pub secret: String,
    pub image: Vec<u8>,
    /// The [hash](super::values::short_hash) of the image.
    pub hash: String,
    /// Whether the image includes the settings that were pending.
    pub has_pending: bool,
    /// Its settings together with the pending ones that it leaves out.
    pub with_earlier: Option<Draft>,
}

/// What has become of the image of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It is in a file.
    Written,
    /// It is in the flash of the board, which has not joined.
    Flashed,
    /// The board runs with it.
    Confirmed,
}

impl Change {
    /// Whether the board has confirmed all that the image has.
    pub fn is_needless(&self) -> bool {
        let Change { before, planned, .. } = self;
        let has_doubts = before.state != State::InService || before.pending.is_some() || planned.is_rotating();
        let has_same_rights = planned.site == before.site && planned.rules == before.rules;
        !has_doubts && has_same_rights && planned.has_settings_of(before) && planned.seeds == before.seeds
    }

    /// Notes that the board has rolled the image back, or has refused it. A reversal then discards its settings, also if they
    /// were pending before. `has_other_token`: the board is certain not to have the image's token, so that goes too.
    pub fn reject(&mut self, has_other_token: bool) {
        if has_other_token {
            self.before.rotated.take_if(|rotated| *rotated == self.secret);
        }
        let is_discarded = self.before.is_discarded_with(&self.hash);
        // The board may run with an earlier file, and have rejected only what this image adds.
        let is_rejected = |pending: &mut Pending| {
            let has_them_alone = pending.values() == self.planned.values();
            is_discarded || has_them_alone || self.has_pending && pending.stage == Stage::Sent
        };
        self.before.pending.take_if(is_rejected);
    }

    fn pending(&self, stage: Stage) -> Option<Pending> {
        let Record { settings, wifi_passwords, seeds, .. } = self.planned.clone();
        let (image, with_earlier) = (self.hash.clone(), self.with_earlier.clone());
        Some(Pending { settings: settings?, wifi_passwords, seeds, image, stage, with_earlier })
    }

    /// For a repeated addition of the same hardware, whose node and member need not make room for it.
    pub fn keep_hardware(&mut self) {
        self.planned.revision.hardware.clone_from(&self.before.revision.hardware);
    }
}

impl Registry {
    /// Writes what the board needs as soon as it has the image. New hardware needs nothing before the commit.
    pub fn begin(&mut self, change: &mut Change) -> Result<(), Error> {
        let pending = change.pending(Stage::Sent);
        let Change { board, before, planned, intent, .. } = change;
        match intent {
            Intent::Add => {
                board.record.clone_from(planned);
                if !planned.has_settings_of(before) {
                    board.record.revision.settings = Some(board.record.revision.advance());
                }
            }
            Intent::Set | Intent::Rotate => {
                let Record { rotated, rules, .. } = planned.clone();
                board.record = Record { rotated, rules, pending, ..before.clone() };
            }
            Intent::Replace | Intent::ReplaceLive if before.state == State::Absent => return Ok(()),
            Intent::Replace | Intent::ReplaceLive => return self.save_followed(board),
        }
        self.save(board)
    }

    /// Runs a slow `delivery`, during which other commands can change other boards, or remove these. Call [`Registry::resume`]
    /// for each board afterwards.
    pub fn during<T>(&mut self, names: &[&str], delivery: impl FnOnce() -> T) -> Result<T, Error> {
        let reservation = self.store.as_mut().map(|store| store.reserve(names)).transpose()?;
        let result = delivery();
        let fresh = Registry::lock(&self.access).map_err(Error::unfinished(&names.join(", ")))?;
        *self = Registry { given_key: self.given_key, ..fresh };
        drop(reservation);
        Ok(result)
    }

    /// Reads the board of a change again, after [`Registry::during`].
    pub fn resume(&mut self, change: &mut Change) -> Result<(), Error> {
        let name = &change.planned.name;
        change.board = self.board(name).map_err(Error::unfinished(name))?;
        Ok(())
    }

    /// Ends a change whose image was delivered.
    pub fn commit(&mut self, context: &mut Context<'_>, change: &mut Change, delivery: Delivery) -> Result<(), Error> {
        let pending = change.pending(Stage::Written);
        let Change { board, before, planned, intent, secret, .. } = change;
        let name = board.record.name.clone();
        let is_wanted = if intent.is_replacement() {
            let was_removed = board.record.state == State::Removed && before.state != State::Removed;
            !was_removed && board.record.revision.hardware == before.revision.hardware
        } else {
            board.record.admits(secret)
        };
        if !is_wanted {
            self.save_followed(board)?;
            return Err(Error::Superseded(name));
        }
        if planned.site != before.site {
            board.record.site.clone_from(&planned.site);
        }
        let may_run = intent.is_replacement()
            && (self.nodes.is_alive(&name) || remote::is_live(&self.access.client, &name).unwrap_or(true));
        let had_other_rights =
            board.valid_tokens().any(|token| board_acls::has_rights_besides(token, board.policy.as_ref()));
        if intent.is_replacement() {
            board.keep_only(secret);
            board.record.change_rules(before, planned);
            // A running board with a token that was made by hand may get the image over the air, which needs its node.
            if before.state != State::Absent || !may_run {
                board.record.revision.hardware = Some(board.record.revision.advance());
            }
        }
        if delivery == Delivery::Confirmed {
            board.confirm(secret);
        }
        if delivery != Delivery::Written {
            board.record.hardware.clone_from(&planned.hardware);
        }
        if *intent != Intent::Add {
            board.record.pending = pending;
            self.note_delivery(&mut board.record, before, *intent, delivery);
        }
        // It stays unknown which settings the board has got from an interrupted command of version 0.4.0.
        if board.record.state != State::Changing || board.record.pending.is_none() {
            board.record.state = State::InService;
        }
        self.save(board).map_err(Error::unfinished(&name))?;
        if board.standing == Standing::Lost {
            return Err(Error::Lost(name));
        }

        if before.valid_token().is_some_and(|old| board.record.is_revoked(old)) {
            context.say(&format!("Deleted the old token of {name}"));
        }
        if had_other_rights && intent.is_replacement() {
            context.complain(&format!(
                "Warning: the old token of {name} was given other rights by hand. The new one has only the board's policy"
            ));
        } else if board.ignores_rules() && planned.rules != before.rules {
            context.complain(&format!("Warning: {}", Error::OtherPolicies(name.clone())));
        }
        if board.record.is_rotating() {
            context.say(&format!(
                "The old token of {name} holds until `device configure` or `device rotate` has delivered the new one"
            ));
        }
        if intent.is_replacement() && before.state == State::Absent {
            context.complain(&format!(
                "Warning: no old token of {name} was found. If it has one that was made by hand, delete that yourself"
            ));
        }
        if intent.is_replacement() {
            self.warn_of_similar_token(context, &name);
        }
        if may_run && !self.is_emulated(&name) {
            context.complain(&format!(
                "Warning: the old {name} may still run. Switch it off, because the new one has its name"
            ));
        }
        Ok(())
    }

    /// Moves the pending settings of a board on, as far as their `delivery` shows.
    fn note_delivery(&self, record: &mut Record, before: &Record, intent: Intent, delivery: Delivery) {
        let has_never_joined = self.nodes.is_new(&record.name);
        let awaits_spare = before.pending.as_ref().is_some_and(|pending| pending.stage == Stage::AWAITED);
        let changed = record.changed_by_image();
        match delivery {
            Delivery::Confirmed => return record.confirm_pending(),
            _ if has_never_joined || awaits_spare || intent.is_replacement() => record.install_pending(None),
            Delivery::Flashed => {
                let start = self.nodes.meta(&record.name, START_KEY).unwrap_or_default();
                record.install_pending(Some(start.to_owned()));
            }
            Delivery::Written => return,
        }
        // Nothing is confirmed that the image could displace. But a conversion drops the heartbeat and the seeds, and `device
        // provision` converts a board whose -remote was forgotten.
        let is_conversion = changed.iter().any(|name| name == "remote");
        if record.current_settings().is_none() || has_never_joined && !is_conversion {
            record.confirm_newest();
        }
    }

    /// Takes back changes that have begun, and whose images no board runs with. Returns the error for the user.
    pub fn revert(&mut self, changes: &[Change], cause: Error) -> Error {
        match self.refresh().and_then(|()| changes.iter().try_for_each(|change| self.take_back(change))) {
            Ok(()) => cause,
            Err(reversal) => Error::NotReverted { cause: cause.into(), reversal: reversal.into() },
        }
    }

    /// Warns if a revocation has left a token that may be the board's.
    pub fn warn_of_similar_token(&self, context: &mut Context<'_>, name: &str) {
        // The record may have found that token by its secret, and deleted it since the list was read.
        let is_gone = || board_acls::read(&self.access.client).is_ok_and(|acls| !acls.has_similar_token(name));
        if self.acls.has_similar_token(name) && !is_gone() {
            context.complain(&format!(
                "Warning: a token with the description \"board {name}\" still works, because it was given other \
                 policies by hand. If it is this board's, delete it with `acl token delete`"
            ));
        }
    }

    /// Says what has become of a board's site.
    pub fn report_site(&self, context: &mut Context<'_>, before: &Record, record: &Record, wanted: &Wanted) {
        let name = &record.name;
        let former = if before.is_admitted() { before.site.as_ref() } else { None };
        match (former, &record.site) {
            (Some(former), Some(site)) if former != site => {
                context.say(&format!("{name} has moved from the site {former} to {site}"))
            }
            (_, Some(site)) => context.say(&format!("{name} is bound to the site {site}")),
            (Some(former), None) => context.say(&format!("{name} has left the site {former}, and sees all sites")),
            (None, None) if self.has_sites() && *wanted != Wanted::NoSite => {
                context.complain(&format!("Warning: {name} has no site, so it sees all sites"));
            }
            (None, None) => {}
        }
    }

    /// Takes back one change, for a registry that is up to date. What others have changed in the meantime stays.
    pub fn take_back(&mut self, Change { before, planned, intent, secret, hash, .. }: &Change) -> Result<(), Error> {
        let mut board = self.board(&before.name)?;
        let record = &mut board.record;
        // The change has never reached the record, or the board was removed since.
        if !record.admits(secret) {
            return Ok(());
        }
        if !before.admits(secret) {
            record.revoke(secret);
        }
        if *intent == Intent::Add && !before.is_admitted() {
            return self.discard(board, before);
        }
        if record.is_pending(hash) {
            record.pending.clone_from(&before.pending);
        } else if *intent == Intent::Add && record.has_settings_of(planned) {
            record.copy_settings(before);
            record.revision.settings.clone_from(&before.revision.settings);
            record.revision.advance();
        }
        record.change_rules(planned, before);
        record.state = before.state;
        self.save(&mut board)
    }

    /// Removes a board that was never added, and puts back the record that its name had `before`.
    fn discard(&mut self, mut board: Board, before: &Record) -> Result<(), Error> {
        let Record { revoked, revision, .. } = board.record;
        board.record = Record { revoked, revision, state: State::Removed, ..before.clone() };
        self.save_revocations(&mut board)?;
        // Another computer may have added a board with this name at the same time.
        if board.tokens.is_empty() {
            self.delete_node(&before.name)?;
            self.delete_policy(&mut board)?;
        }
        if before.state == State::Absent {
            board.record = before.clone();
        }
        self.write_record(&mut board)
    }
}

impl Record {
    fn has_settings_of(&self, other: &Record) -> bool {
        self.current_settings() == other.current_settings() && self.wifi_passwords == other.wifi_passwords
    }

    fn copy_settings(&mut self, from: &Record) {
        self.settings.clone_from(&from.settings);
        self.wifi_passwords.clone_from(&from.wifi_passwords);
        self.seeds.clone_from(&from.seeds);
        self.has_outdated_settings = from.has_outdated_settings;
        self.hardware.clone_from(&from.hardware);
    }

    /// Changes the rules, unless somebody has edited them in the meantime.
    fn change_rules(&mut self, from: &Record, to: &Record) {
        if self.rules == from.rules {
            self.rules.clone_from(&to.rules);
        }
    }
}

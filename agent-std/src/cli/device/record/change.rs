//! The steps of a change that comes with an image.
//!
//! ```text
//! plan ──▶ save ─▶ (the image is delivered) ─▶ commit
//!           └────────── on failure ──────────▶ revert
//! ```
//!
//! Only `commit` revokes a token that existed before, so a command that fails or is killed locks no board out.

use super::{
    Record, State,
    registry::{Board, Registry, Standing},
};
use crate::cli::{
    context::Context,
    device::{cable::emulated::Emulator, cluster::remote, error::Error, image::site::Wanted},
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
    pub intent: Intent,
    /// The token in the image.
    pub secret: String,
    pub image: Vec<u8>,
}

impl Registry {
    /// Runs a slow `delivery`, during which other commands can change other boards, or remove this one.
    pub fn during<T>(&mut self, change: &mut Change, delivery: impl FnOnce() -> T) -> Result<T, Error> {
        let name = change.board.record.name.clone();
        let reservation = self.store.as_mut().map(|store| store.reserve(&name)).transpose()?;
        let result = delivery();
        *self = Registry::lock(&self.access)?;
        drop(reservation);
        change.board = self.board(&name)?;
        Ok(result)
    }

    /// Ends a change whose image was delivered.
    pub fn commit(&mut self, context: &mut Context<'_>, change: &mut Change) -> Result<(), Error> {
        let Change { board, before, intent, secret, .. } = change;
        let name = board.record.name.clone();
        if !board.record.admits(secret) {
            self.save_followed(board)?;
            return Err(
                format!("{name} was removed or replaced while this command ran, so its new settings are void").into()
            );
        }
        if board.standing == Standing::Lost {
            board.standing = Standing::Clear;
        }
        let may_run = intent.is_replacement()
            && (self.nodes.is_alive(&name) || remote::is_live(&self.access.client, &name).unwrap_or(true));
        if intent.is_replacement() {
            board.keep_only(secret);
            // A running board with a token that was made by hand may get the image over the air, which needs its node.
            if before.token.is_some() || !may_run {
                board.record.revision.hardware = Some(board.record.revision.advance());
            }
        }
        board.record.state = State::InService;
        self.save(board)?;

        if before.valid_token().is_some_and(|old| board.record.is_revoked(old)) {
            context.say(&format!("Deleted the old token of {name}"));
        }
        if board.record.is_rotating() {
            context.say(&format!(
                "The old token of {name} holds until `device configure` or `device rotate` has delivered the new one"
            ));
        }
        if intent.is_replacement() && before.token.is_none() {
            context.complain(&format!(
                "Warning: no old token of {name} was found. If it has one that was made by hand, delete that yourself"
            ));
        }
        let is_emulated =
            self.access.directory.as_deref().is_some_and(|cluster| Emulator::new(cluster, &name).exists());
        if may_run && !is_emulated {
            context.complain(&format!(
                "Warning: the old {name} may still run. Switch it off, because the new one has its name"
            ));
        }
        Ok(())
    }

    /// Takes back changes that have begun, and whose images no board runs with. Returns the error for the user.
    pub fn revert(&mut self, changes: &[Change], cause: Error) -> Error {
        match self.refresh().and_then(|()| changes.iter().try_for_each(|change| self.revert_one(change))) {
            Ok(()) => cause,
            Err(reversal) => Error::Unfinished { cause: cause.into(), reversal: reversal.into() },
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

    fn revert_one(&mut self, Change { before, intent, secret, .. }: &Change) -> Result<(), Error> {
        let mut board = self.board(&before.name)?;
        // The change has never reached the record, or the board was removed or changed elsewhere since.
        if !board.record.admits(secret) || board.record.revision != board.stored.revision {
            return self.save_followed(&mut board);
        }
        let Record { revoked, revision, .. } = board.record;
        board.record = Record { revoked, revision, ..before.clone() };
        board.record.revision.settings.clone_from(&before.revision.settings);
        board.record.revision.advance();
        if !before.admits(secret) {
            board.record.revoke(secret);
        }
        if before.is_admitted() {
            return self.save(&mut board);
        }
        if *intent != Intent::Add || board.valid_tokens().next().is_some() {
            return self.save_revocations(&mut board);
        }
        board.record.state = State::Removed;
        self.save_revocations(&mut board)?;
        self.delete_node(&before.name)?;
        self.delete_policy(&mut board)?;
        if before.state == State::Absent {
            board.record = before.clone();
        }
        self.write_record(&mut board)
    }
}

//! Makes the cluster match the records after a restore.

use std::collections::BTreeMap;

use agent_base::board_token::policy_name;
use agent_health::remote::REVOKED_KEYS;

use super::{
    State,
    access::Access,
    key_id,
    registry::{Board, Registry, Standing, stamped_names},
    store::Store,
    take_over::{Additions, Image},
};
use crate::cli::{
    client::text,
    cluster::folder,
    context::Context,
    device::{
        cable::emulated::Emulator,
        cluster::{
            board_acls::{self, BoardAcls},
            policy::{self, Needs},
        },
        error::Error,
        image::site::{Recorded, Wanted},
    },
    own_server::home::cluster_directory,
};

/// What may be done for a board.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consent {
    /// Delete its revoked tokens, and what else is left of a removed board.
    #[default]
    Revoke,
    /// Also correct its site and its rules.
    Correct,
    /// Also create its missing tokens.
    Admit,
    /// Also overrule a revocation, and another computer's record.
    Force,
}

/// What the user has said about one board.
#[derive(Default)]
pub struct Selection {
    pub consent: Consent,
    pub images: Vec<Image>,
    /// Whether an argument is about this board alone.
    pub is_named: bool,
}

/// What is to be restored.
#[derive(Default)]
pub struct Restore {
    /// By the names in lower case.
    pub boards: BTreeMap<String, Selection>,
    pub additions: Additions,
    pub is_dry: bool,
}

/// What has become of the boards.
#[derive(Default)]
pub struct Report {
    pub restored: usize,
    pub unchanged: usize,
    pub skipped_images: usize,
    /// The boards whose tokens are missing, and need [`Consent::Admit`].
    pub waiting: Vec<String>,
    pub failures: Vec<Error>,
}

impl Restore {
    /// Selects all boards of the cluster directory.
    pub fn of_all(access: &Access, consent: Consent) -> Result<Self, Error> {
        let names = access.directory.as_deref().map(|path| Store::open(path)?.names()).transpose()?;
        let boards = names.into_iter().flatten().map(|name| (name, Selection { consent, ..Selection::default() }));
        Ok(Restore { boards: boards.collect(), ..Restore::default() })
    }

    /// Selects a board, with at least this consent.
    pub fn select(&mut self, name: &str, consent: Consent) -> &mut Selection {
        let selection = self.boards.entry(name.to_ascii_lowercase()).or_default();
        selection.consent = selection.consent.max(consent);
        selection
    }

    /// Restores the boards. One that fails does not stop the others.
    pub fn run(&self, context: &mut Context<'_>, access: &Access, report: &mut Report) -> Result<(), Error> {
        if self.boards.is_empty() {
            return Ok(());
        }
        let mut registry = if self.is_dry { Registry::read(access)? } else { Registry::lock(access)? };
        registry.defaults()?;
        for (name, selection) in &self.boards {
            let done = registry.board_without_image(name).and_then(|mut board| {
                self.revoke(context, &mut registry, &mut board, selection)?;
                if selection.consent > Consent::Revoke {
                    report.skipped_images += self.read_images(context, &mut registry, &mut board, selection)?;
                    self.admit(context, &mut registry, &mut board, selection, report)?;
                }
                Ok(())
            });
            report.failures.extend(done.err());
        }
        Ok(())
    }

    fn revoke(
        &self,
        context: &mut Context<'_>,
        registry: &mut Registry,
        board: &mut Board,
        selection: &Selection,
    ) -> Result<(), Error> {
        if selection.consent == Consent::Force {
            return Ok(());
        }
        let name = board.record.name.clone();
        if board.stored.token.is_some() && board.stored.state != State::Removed && board.record.state == State::Removed
        {
            let argument = if board.record.token.is_some() { &name } else { "IMAGE" };
            context.say(&format!(
                "{name} was removed in the web UI or elsewhere. `device restore -force {argument}` undoes that"
            ));
        }
        let valid = board.valid_tokens().count();
        let has_revoked = valid < board.tokens.len();
        let is_removed = board.record.state == State::Removed && valid == 0;
        // A removal deletes the policy last.
        let has_remnants = is_removed && board.policy.is_some();
        if !self.is_dry && !board.record.revoked.is_empty() {
            registry.save_followed(board)?;
        }
        // The web UI cannot stop an emulator, whose node returns while it gossips.
        let emulator = registry.access.directory.as_deref().map(|directory| Emulator::new(directory, &name));
        let running = emulator.filter(|emulator| is_removed && emulator.is_running());
        if let Some(emulator) = &running {
            if !self.is_dry {
                emulator.stop()?;
            }
            let done = self.verb("Stopped", "Would stop");
            context
                .say(&format!("{done} the emulator of {name}. If you admit it again, `device start {name}` starts it"));
        }
        if !self.is_dry && (has_remnants || running.is_some()) {
            registry.delete_node(&name)?;
            registry.delete_policy(board)?;
        }
        if has_remnants {
            context.say(&format!("{} {name} again", self.verb("Removed", "Would remove")));
        } else if has_revoked {
            context.say(&format!("{} the old token of {name} again", self.verb("Deleted", "Would delete")));
        }
        Ok(())
    }

    /// Takes from the images what the record lacks. Returns how many of them are of no use.
    fn read_images(
        &self,
        context: &mut Context<'_>,
        registry: &mut Registry,
        board: &mut Board,
        selection: &Selection,
    ) -> Result<usize, Error> {
        let name = board.record.name.clone();
        let is_forced = selection.consent == Consent::Force;
        let mut images = selection.images.clone();
        if images.is_empty() && board.record.settings.is_none() {
            // The user has not named this image, so it must not choose the token that returns.
            let is_usable = |image: &Image| !is_forced || board.record.token.as_ref() == Some(&image.secret);
            images.extend(registry.own_image(&name).filter(is_usable));
        }
        let predecessors: Vec<String> = images.iter().filter_map(Image::predecessor).collect();
        images.retain(|image| !predecessors.contains(&image.secret));
        let count = images.len();
        let has_current = images.iter().any(|image| !image.is_copy());
        for image in images.extract_if(.., |image| !is_forced && registry.is_revoked(&board.record, &image.secret)) {
            context.say(&format!("Skipped {}: this token of {name} was deleted on purpose", image.path));
        }
        for image in images.extract_if(.., |image| has_current && image.is_copy()) {
            context.say(&format!("Skipped {}: {name} has a newer image", image.path));
        }
        let skipped = count - images.len();
        if !is_forced && board.record.current_settings().is_some() {
            images.retain(|image| !board.record.admits(&image.secret));
        }
        let Some(image) = images.first() else { return Ok(skipped) };
        if let Some(other) = images
            .iter()
            .find(|other| other.secret != image.secret || other.site != image.site || other.settings != image.settings)
        {
            return Err(Error::invalid(
                &image.path,
                format!("{} is another image of {name}. Pass only the one that the board has", other.path),
            ));
        }
        let assumes_service = board.record.rules.is_empty() && self.additions.needs.services.is_empty();
        if is_forced {
            let current = board.record.valid_token().filter(|own| **own != image.secret).cloned();
            registry.take_token(board, image, current, &self.additions)?;
        } else {
            registry.take_over(board, image, &self.additions)?;
        }
        if assumes_service {
            context.say(&format!(
                "{name} has no record, so it may register the service {}. `device set -service` allows others",
                policy::STOCK_SERVICE
            ));
        }
        let site = &board.record.site;
        let is_chosen = self.additions.site != Wanted::Unchanged && self.additions.site.or(None) == *site;
        if !is_chosen && image.site != site.clone().map_or(Recorded::NoSite, Recorded::Site) {
            context.complain(&format!(
                "Warning: {name} is {}, which its image does not say. If it was moved after the snapshot, repeat that \
                 with `device set`",
                board.record.place()
            ));
        }
        Ok(skipped)
    }

    fn admit(
        &self,
        context: &mut Context<'_>,
        registry: &mut Registry,
        board: &mut Board,
        selection: &Selection,
        report: &mut Report,
    ) -> Result<(), Error> {
        let name = board.record.name.clone();
        if selection.consent == Consent::Force {
            self.overrule(registry, board)?;
        }
        if !board.record.is_admitted() {
            let is_asked_for = selection.is_named && selection.images.is_empty();
            match board.record.state {
                State::Removed if is_asked_for => return Err(Error::Removed(name)),
                State::Absent if is_asked_for => return Err(Error::NoBoard(name)),
                _ if is_asked_for => return Err(Error::NoToken(name)),
                State::Removed => {}
                _ if board.policy.is_some() => context.complain(&format!("Warning: {}", Error::NoToken(name))),
                _ => {}
            }
            return Ok(());
        }
        if board.standing == Standing::Conflict {
            return Err(Error::Conflict(name));
        }
        if board.lacks_token() && selection.consent < Consent::Admit {
            report.waiting.push(name);
            // The tokens that it has must not keep the snapshot's site meanwhile.
            if !self.is_dry && !board.tokens.is_empty() {
                board.standing = Standing::Lost;
                registry.save(board)?;
            }
            return Ok(());
        }
        if selection.is_named {
            board.record.allow(self.additions.needs.clone(), Needs::default(), Needs::default());
        } else if !self.additions.needs.is_empty() && board.stored.state != State::Absent {
            context
                .complain(&format!("Warning: {name} keeps the rules in its record. `device set -service` adds others"));
        }
        if !board.is_applied() {
            registry.owner(&name, true)?;
            registry.check_site(board)?;
        }
        // If the snapshot lacks a board that has only ever had one token, the member with its name is that board.
        if board.stamp.revision.changes.is_empty()
            && board.record.revoked.is_empty()
            && registry.nodes.is_stray(&name)
            && !registry.nodes.is_departing(&name)
        {
            board.stamp.revision.hardware.clone_from(&board.record.revision.hardware);
        }
        let was_right = board.has_its_rights();
        if !self.is_dry {
            board.standing = Standing::Clear;
            registry.save(board)?;
        }
        if was_right {
            report.unchanged += 1;
        } else {
            report.restored += 1;
            context.say(&format!("{} {name}, {}", self.verb("Restored", "Would restore"), board.record.place()));
            if board.ignores_rules() {
                context.complain(&format!(
                    "Warning: the token of {name} has only the rights that it was given by hand. If it needs its policy \
                     too, run `acl token update` with -append-policy-name={}", policy_name(&name)
                ));
            }
        }
        if board.record.is_rotating() {
            context.say(&format!("Both tokens of {name} hold until `device rotate {name}` has succeeded"));
        }
        Ok(())
    }

    /// Makes the record newer than whatever the cluster says.
    fn overrule(&self, registry: &mut Registry, board: &mut Board) -> Result<(), Error> {
        let record = &mut board.record;
        if record.token.is_none() {
            return Err(Error::UnknownToken(record.name.clone()));
        }
        for id in record.token.iter().chain(&record.rotated).map(|secret| key_id(secret)) {
            if registry.revoked.entry(record.name.to_ascii_lowercase()).or_default().remove(&id) && !self.is_dry {
                let deleted = registry.access.client.delete(&format!("/v1/kv/{REVOKED_KEYS}{id}"), &[]);
                deleted.map_err(Error::request("deleting the revocation of", &record.name))?;
            }
            record.revoked.remove(&id);
            record.state = State::InService;
        }
        record.revision.merge(&board.stamp.revision);
        record.revision.forced = Some(record.revision.advance());
        board.standing = Standing::Clear;
        Ok(())
    }

    fn verb(&self, done: &'static str, dry: &'static str) -> &'static str {
        if self.is_dry { dry } else { done }
    }
}

/// The boards whose records are in another copy of the cluster directory, each with the accessor IDs of its tokens.
#[derive(Default)]
pub struct ForeignBoards(Vec<(String, Vec<String>)>);

impl ForeignBoards {
    /// `own` has the boards of this directory.
    fn read(access: &Access, own: &Restore) -> Result<Self, Error> {
        let mut names = if access.directory.is_some() { stamped_names(&access.client)? } else { Vec::new() };
        names.retain(|name| !own.boards.contains_key(name));
        if names.is_empty() {
            return Ok(ForeignBoards::default());
        }
        let acls = board_acls::read(&access.client)?;
        Ok(ForeignBoards(names.into_iter().map(|name| (name.clone(), accessors(&acls, &name))).collect()))
    }

    /// Names those whose tokens a restore has taken away. If the tokens cannot be read, that may be all of them.
    pub fn name_locked_out(&self, context: &mut Context<'_>, access: &Access) {
        if self.0.is_empty() {
            return;
        }
        let acls = board_acls::read(&access.client).ok();
        let is_locked_out = |(name, before): &&(String, Vec<String>)| {
            let now = acls.as_ref().map(|acls| accessors(acls, name)).unwrap_or_default();
            before.iter().any(|accessor| !now.contains(accessor))
        };
        let names: Vec<&str> = self.0.iter().filter(is_locked_out).map(|(name, _)| name.as_str()).collect();
        if !names.is_empty() {
            context.complain(&format!(
                "Warning: the snapshot lacks the tokens of these boards, whose records are in another copy of the cluster \
                 directory. Run `{} device restore` there: {}",
                context.product.command(),
                names.join(", ")
            ));
        }
    }
}

fn accessors(acls: &BoardAcls, name: &str) -> Vec<String> {
    acls.tokens_of(name).iter().map(|token| text(token, "AccessorID").to_owned()).collect()
}

/// Writes into the records what only the cluster knows, before a snapshot replaces that. Returns the boards without one.
pub fn before_snapshot(context: &mut Context<'_>, access: &Access) -> ForeignBoards {
    let (mut failures, mut foreign) = (Vec::new(), ForeignBoards::default());
    let opened = Restore::of_all(access, Consent::Revoke).and_then(|all| {
        foreign = ForeignBoards::read(access, &all)?;
        if all.boards.is_empty() {
            return Ok(());
        }
        let mut registry = Registry::lock(access)?;
        for name in all.boards.keys() {
            failures.extend(registry.board(name).and_then(|mut board| registry.save_followed(&mut board)).err());
        }
        Ok(())
    });
    for error in failures.into_iter().chain(opened.err()) {
        context.complain(&format!("Warning: the records of boards may lack changes that were made elsewhere. {error}"));
    }
    foreign
}

/// Does what needs no consent after a snapshot was restored, and names the rest.
pub fn after_snapshot(context: &mut Context<'_>, access: &Access) {
    let command = context.product.command();
    let nearby = cluster_directory(context, folder::DEFAULT);
    if access.directory.is_none()
        && Store::open(&nearby).and_then(|store| store.names()).is_ok_and(|all| !all.is_empty())
    {
        context.complain(&format!(
            "Warning: if this is the cluster of the directory {}, run `{command} device restore`. Until then, removed \
             boards may be admitted again",
            nearby.display()
        ));
    }
    let mut report = Report::default();
    let done = Restore::of_all(access, Consent::Correct).and_then(|all| all.run(context, access, &mut report));
    report.failures.extend(done.err());
    for error in report.failures {
        context.complain(&format!(
            "Warning: boards may be as in the snapshot until `{command} device restore` succeeds. {error}"
        ));
    }
    if !report.waiting.is_empty() {
        context.complain(&format!(
            "Warning: the snapshot lacks the tokens of these boards. `{command} device restore` brings them back: {}",
            report.waiting.join(", ")
        ));
    }
}

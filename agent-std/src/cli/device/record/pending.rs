//! Settings that a board has not confirmed. A change starts from the confirmed ones, unless the user names these.
//!
//! ```text
//!                   ┌──────────────────▶ the user has flashed them ──▶ confirmed
//!            ┌─▶ Written ─────▶ Sent ──▶ the board keeps them ───────▶ confirmed
//! a change ──┤                   └─────▶ it rolls back ──────────────▶ discarded
//!            └─▶ Installed ────────────▶ it registers another start ─▶ confirmed
//! ```

use std::path::Path;

use agent_core::agent::START_KEY;
use serde::{Deserialize, Serialize};

use super::{
    Record, State,
    edit::Edit,
    registry::{Board, Registry},
    store::Store,
    take_over::Image,
    values::{Values, short_hash},
    wifi::Passwords,
};
use crate::cli::device::{cluster::nodes::Nodes, error::Error, image::settings::Input};

/// The settings of one image. This is a stored format. It has secrets, so it has no `Debug`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pending {
    pub settings: Input,
    #[serde(rename = "wifi_password")]
    pub wifi_passwords: Passwords,
    /// The seeds in the image.
    pub seeds: Vec<String>,
    /// The [hash](super::values::short_hash) of the image.
    pub image: String,
    pub stage: Stage,
    /// These settings together with earlier pending ones that the image leaves out, so that the user can still ask for those.
    pub with_earlier: Option<Draft>,
}

/// Settings without an image. This is a stored format.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Draft {
    pub settings: Input,
    #[serde(rename = "wifi_password")]
    pub wifi_passwords: Passwords,
}

/// The settings that a later image has replaced before the board first joined. It may have been flashed with them all the same.
/// This is a stored format.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Displaced {
    pub draft: Draft,
    seeds: Vec<String>,
    /// The hash of the later image. If the board rejects that, these settings count again.
    by: String,
}

/// How far an image has got.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// It is in a file. Only the user can tell whether a board was flashed with that.
    Written,
    /// A command is delivering it, or has ended without a result.
    Sent,
    /// The board can only join with it: it is in the flash, or has the only valid token. Any start but `last_start` confirms it.
    Installed { last_start: Option<String> },
}

impl Stage {
    /// The stage of an image for hardware that has never joined.
    pub const AWAITED: Stage = Stage::Installed { last_start: None };
}

impl Pending {
    /// Returns all that is pending, also from earlier images.
    pub fn values(&self) -> Values {
        self.with_earlier.as_ref().map_or_else(|| self.image_values(), Draft::values)
    }

    fn image_values(&self) -> Values {
        Values::new(&self.settings, &self.wifi_passwords)
    }
}

impl Draft {
    fn values(&self) -> Values {
        Values::new(&self.settings, &self.wifi_passwords)
    }
}

impl Record {
    /// Returns the names of the pending values that differ from the confirmed ones.
    pub fn pending_names(&self) -> Vec<String> {
        self.pending.as_ref().map(|pending| pending.values().differences(&self.values())).unwrap_or_default()
    }

    /// Returns the names of the values that the pending image changes.
    pub fn changed_by_image(&self) -> Vec<String> {
        self.pending.as_ref().map(|pending| pending.image_values().differences(&self.values())).unwrap_or_default()
    }

    /// Returns the names of the pending values that a change to the `planned` record leaves out, and the settings that it
    /// would have with them. `None`: it leaves nothing out.
    pub(super) fn left_out(&self, edit: &Edit, planned: &Record) -> Option<(Vec<String>, Draft)> {
        let mut base = self.clone();
        base.start_from_pending();
        let earlier = base.settings?;
        let settings = edit.apply(&earlier).unwrap_or_else(|_| earlier.clone());
        let passwords = edit.passwords(&earlier, &base.wifi_passwords, &settings).unwrap_or(base.wifi_passwords);
        let draft = Draft { settings, wifi_passwords: passwords };
        let mut names = self.pending_names();
        let differences = draft.values().differences(&planned.values());
        names.retain(|name| differences.contains(name));
        (!names.is_empty()).then_some((names, draft))
    }

    /// Whether the pending settings are those of the image with this hash.
    pub fn is_pending(&self, image: &str) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.image == image)
    }

    /// Whether a rollback of the image with this hash discards the pending settings. If it only repeats the confirmed ones,
    /// the rollback says nothing about those that it leaves out.
    pub(super) fn is_discarded_with(&self, image: &str) -> bool {
        let leaves_all_out = self.changed_by_image().is_empty() && !self.pending_names().is_empty();
        self.is_pending(image) && !leaves_all_out
    }

    /// Makes the pending settings the confirmed ones. Other copies of the directory learn by the revision that theirs are
    /// outdated.
    pub fn confirm_pending(&mut self) {
        let was_installed = matches!(self.pending, Some(Pending { stage: Stage::Installed { .. }, .. }));
        if !was_installed {
            self.announce_pending();
        }
        self.take_pending();
    }

    /// Confirms an image for a board that has never joined, and remembers what that displaces.
    pub(super) fn confirm_newest(&mut self) {
        let image = self.pending.as_ref().filter(|_| !self.changed_by_image().is_empty()).map(|it| it.image.clone());
        let displaced = image.zip(self.current_settings().cloned()).map(|(by, settings)| {
            let draft = Draft { settings, wifi_passwords: self.wifi_passwords.clone() };
            Displaced { draft, seeds: self.seeds.clone(), by }
        });
        let displaced = displaced.or(self.displaced.take());
        self.confirm_pending();
        self.displaced = displaced;
    }

    /// Returns to the settings that a rejected image has displaced, if there are any. That is a guess, so those of the image
    /// stay pending.
    pub fn return_to_displaced(&mut self, image: &Image) -> bool {
        let Some(settings) = self.current_settings().cloned() else { return false };
        let Some(Displaced { draft, seeds, by }) = self.displaced.take_if(|it| it.by == image.hash) else {
            return false;
        };
        self.pending = Some(Pending {
            settings,
            wifi_passwords: self.wifi_passwords.clone(),
            seeds: self.seeds.clone(),
            image: by,
            stage: Stage::Written,
            with_earlier: None,
        });
        self.take_draft(draft, seeds);
        self.revision.settings = Some(self.revision.advance());
        true
    }

    /// Confirms installed settings if the board has registered a start since.
    pub(super) fn follow_start(&mut self, nodes: &Nodes) {
        let Some(Pending { stage: Stage::Installed { last_start }, .. }) = &self.pending else { return };
        let start = nodes.meta(&self.name, START_KEY).unwrap_or_default();
        if nodes.has_registered(&self.name) && last_start.as_deref() != Some(start) {
            self.confirm_pending();
        }
    }

    /// Notes that the pending settings are [`Stage::Installed`].
    pub(super) fn install_pending(&mut self, last_start: Option<String>) {
        self.announce_pending();
        if let Some(pending) = &mut self.pending {
            pending.stage = Stage::Installed { last_start };
        }
    }

    /// Replaces the settings by all that is pending, as the base of a change.
    pub fn start_from_pending(&mut self) {
        let Some(Pending { settings, wifi_passwords, seeds, with_earlier, .. }) = self.pending.take() else { return };
        self.take_draft(with_earlier.unwrap_or(Draft { settings, wifi_passwords }), seeds);
    }

    /// Replaces the settings by those of the pending image, if there is one.
    fn take_pending(&mut self) {
        let Some(Pending { settings, wifi_passwords, seeds, .. }) = self.pending.take() else { return };
        self.take_draft(Draft { settings, wifi_passwords }, seeds);
    }

    fn take_draft(&mut self, draft: Draft, seeds: Vec<String>) {
        self.settings = Some(draft.settings);
        self.wifi_passwords = draft.wifi_passwords;
        self.seeds = seeds;
        self.has_outdated_settings = false;
        self.displaced = None;
    }

    fn announce_pending(&mut self) {
        if self.pending.is_some() && (self.has_outdated_settings || !self.changed_by_image().is_empty()) {
            self.revision.settings = Some(self.revision.advance());
        }
    }
}

impl Registry {
    /// Notes that a board has kept an image from a file.
    pub fn confirm_image(&mut self, record: &mut Record, image: &Image) -> Result<(), Error> {
        if record.is_pending(&image.hash) {
            record.confirm_pending();
        } else if record.current_settings().is_some() && self.is_current(record, image)? {
            record.pending = None;
            record.seeds.clone_from(&image.seeds);
        } else {
            self.take_settings(record, image)?;
        }
        record.displaced = None;
        if record.state == State::Changing {
            record.state = State::InService;
        }
        Ok(())
    }
}

impl Board {
    /// Notes that it has rolled back an image from a file. `has_other_token`: it is certain not to have the image's token.
    pub fn reject_image(&mut self, image: &Image, has_other_token: bool) {
        let record = &mut self.record;
        if record.is_discarded_with(&image.hash) {
            record.pending = None;
        }
        let earlier = record.pending_names();
        if let Some(pending) = &mut record.pending {
            let rejected = Values::new(&image.settings, &image.wifi_passwords);
            // An image also has the cluster's defaults, so only the values that the earlier file was about are compared.
            pending
                .with_earlier
                .take_if(|draft| earlier.iter().all(|name| draft.values().get(name) == rejected.get(name)));
        }
        if has_other_token && record.rotated.as_ref() == Some(&image.secret) {
            record.revoke(&image.secret);
        }
    }
}

/// Notes that a board has kept an image, without a request to the cluster. A rollout takes long, and may be killed
/// before it ends its changes.
pub fn note_kept(directory: &Path, name: &str, image: &[u8]) -> Result<(), Error> {
    Store::lock(directory)?.change(name, |record| {
        if record.is_pending(&short_hash(image)) {
            record.confirm_pending();
        }
    })
}

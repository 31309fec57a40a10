//! Settings that a board has not confirmed. A change starts from the confirmed ones, unless the user names these.
//!
//! ```text
//!            ┌─▶ Written ─────▶ Sent ──▶ the board keeps them ───────▶ confirmed
//! a change ──┤                   └─────▶ it rolls back ──────────────▶ discarded
//!            └─▶ Installed ────────────▶ it registers another start ─▶ confirmed
//! ```

use std::path::Path;

use agent_core::agent::START_KEY;
use serde::{Deserialize, Serialize};

use super::{
    Record, State,
    registry::{Board, Registry},
    store::Store,
    take_over::Image,
    values::{Values, short_hash},
};
use crate::cli::device::{cluster::nodes::Nodes, error::Error, image::settings::Input};

/// The settings of one image. This is a stored format. It has secrets, so it has no `Debug`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pending {
    pub settings: Input,
    pub wifi_password: String,
    /// The seeds in the image.
    pub seeds: Vec<String>,
    /// The [hash](super::values::short_hash) of the image.
    pub image: String,
    pub stage: Stage,
}

/// How far an image has got.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// It is in a file. Nothing tells whether a board was flashed with that.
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
    pub fn values(&self) -> Values {
        Values::new(&self.settings, &self.wifi_password)
    }
}

impl Record {
    /// Returns the names of the pending values that differ from the confirmed ones.
    pub fn pending_names(&self) -> Vec<String> {
        self.pending.as_ref().map(|pending| pending.values().differences(&self.values())).unwrap_or_default()
    }

    /// Whether the pending settings are those of the image with this hash.
    pub fn is_pending(&self, image: &str) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.image == image)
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

    /// Replaces the settings by the pending ones, if there are any.
    pub fn take_pending(&mut self) {
        let Some(Pending { settings, wifi_password, seeds, .. }) = self.pending.take() else { return };
        self.settings = Some(settings);
        self.wifi_password = wifi_password;
        self.seeds = seeds;
        self.has_outdated_settings = false;
    }

    fn announce_pending(&mut self) {
        if self.pending.is_some() && (self.has_outdated_settings || !self.pending_names().is_empty()) {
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
        if record.is_pending(&image.hash) {
            record.pending = None;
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

//! The record of a board: the one place that says what it is. `docs/decisions.md` has the design.
//!
//! ```text
//!                      ┌── follow ◀──┐
//! store ◀─▶ Record ◀───┤             ├─▶ cluster
//!           ▲    │     └──▶ apply ───┘
//!   take_over    └─▶ change ─▶ image
//! ```

pub(crate) mod access;
mod apply;
pub(crate) mod change;
pub(crate) mod edit;
mod follow;
pub(crate) mod keys;
pub(crate) mod output;
pub(crate) mod pending;
mod plan;
pub(crate) mod registry;
pub(crate) mod restore;
mod revision;
pub(crate) mod seeds;
pub(crate) mod store;
pub(crate) mod take_over;
pub(crate) mod values;
pub(crate) mod wifi;

use std::collections::BTreeSet;

use agent_base::text::hex;
use agent_core::wire::channel::Keys;
use serde::{Deserialize, Serialize};

use self::{
    pending::{Displaced, Pending},
    revision::Revision,
    wifi::Passwords,
};
use super::{cable::model::Kind, image::settings::Input};

/// The content of `board.json`. This is a stored format. It has secrets, so it has no `Debug`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    format: u32,
    pub name: String,
    pub state: State,
    pub site: Option<String>,
    /// The text of its policy.
    pub rules: String,
    /// What the board has confirmed, or its newest image until it has first joined. An image also gets the cluster's current
    /// gossip keys, and its seeds if there are none here. `None`: another computer or an older version has made them.
    pub settings: Option<Input>,
    #[serde(rename = "wifi_password")]
    pub wifi_passwords: Passwords,
    /// The seeds that the board has got with these settings. They are empty if that is unknown.
    #[serde(default)]
    pub seeds: Vec<String>,
    /// The settings of a later image, which the board has not confirmed.
    #[serde(default)]
    pub pending: Option<Pending>,
    #[serde(default)]
    displaced: Option<Displaced>,
    /// The digests of the [values](values::Values) that later commands have replaced.
    #[serde(default)]
    replaced: BTreeSet<String>,
    /// Whether another computer has changed the settings since.
    pub has_outdated_settings: bool,
    /// What it was flashed as. An emulator has this in its own directory.
    pub hardware: Option<Kind>,
    /// The secret of its token. A revoked one stays for `device restore -force`, if the board cannot have another one.
    token: Option<String>,
    /// The next token of the same hardware, until that has confirmed it.
    rotated: Option<String>,
    /// The key IDs of the tokens that must never work again.
    revoked: BTreeSet<String>,
    revision: Revision,
}

/// Where a board is in its life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// No board with this name is known.
    #[default]
    Absent,
    /// The command that adds it has not ended. Repeating it keeps the token.
    Adding,
    /// It is unknown whether the board has got these settings. Only format 1 has this, which had no pending settings.
    Changing,
    InService,
    Removed,
}

impl Record {
    /// Returns the secrets of the tokens that must work, the current one first.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        self.token.iter().chain(&self.rotated).filter(|secret| !self.is_revoked(secret))
    }

    /// Whether a token with this secret must work.
    pub fn admits(&self, secret: &str) -> bool {
        self.secrets().any(|own| own == secret)
    }

    /// Whether any token must work.
    pub fn is_admitted(&self) -> bool {
        self.secrets().next().is_some()
    }

    /// Whether the token with this secret must never work again.
    pub fn is_revoked(&self, secret: &str) -> bool {
        self.revoked.contains(&key_id(secret))
    }

    /// Whether a rotation has begun, and the board has not confirmed its new token.
    pub fn is_rotating(&self) -> bool {
        self.rotated.as_ref().is_some_and(|secret| !self.is_revoked(secret))
    }

    /// Returns the settings, unless they are unknown or outdated.
    pub fn current_settings(&self) -> Option<&Input> {
        if self.has_outdated_settings { None } else { self.settings.as_ref() }
    }

    /// Returns the site in words that follow the board's name.
    pub fn place(&self) -> String {
        self.site.as_ref().map_or("without a site".to_owned(), |site| format!("at the site {site}"))
    }

    fn valid_token(&self) -> Option<&String> {
        self.token.as_ref().filter(|secret| !self.is_revoked(secret))
    }

    fn revoke(&mut self, secret: &str) {
        self.revoked.insert(key_id(secret));
        self.rotated.take_if(|own| own == secret);
    }

    /// Returns the record of a new board with this name. Only the past of the name stays.
    fn successor(&self, name: &str) -> Record {
        Record {
            format: self.format,
            name: name.to_owned(),
            replaced: self.replaced.clone(),
            revoked: self.revoked.clone(),
            revision: self.revision.clone(),
            ..Record::default()
        }
    }
}

/// Returns the key ID of a token in hexadecimal digits. It is no secret (channel.md §1).
fn key_id(secret: &str) -> String {
    hex(&Keys::of(secret).id())
}

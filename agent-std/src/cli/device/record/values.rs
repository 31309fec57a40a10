//! The settings of a board as single values. They show what a change is about, and whether a table is older than a change.

use std::collections::{BTreeMap, BTreeSet};

use agent_base::text::hex;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use super::{Record, edit::Edit, keys::KEY};
use crate::cli::device::image::{settings::Input, site::Wanted};

/// The name of the only secret value.
pub const PASSWORD: &str = "wifi_password";
const SITE: &str = "site";
pub const WIFI: &str = "wifi";
/// Stands for all sites in the replaced values. No site can have this name.
const ANY_SITE: &str = "*";

/// Texts by names such as `wifi` or `node_meta.room`. They include the password, so there is no `Debug`.
#[derive(Default, PartialEq)]
pub struct Values(BTreeMap<String, String>);

impl Values {
    pub fn new(settings: &Input, wifi_password: &str) -> Self {
        let mut values = json!(settings).as_object().map(Values::of_fields).unwrap_or_default();
        values.0.insert(PASSWORD.to_owned(), wifi_password.to_owned());
        values
    }

    fn of_fields(fields: &Map<String, Value>) -> Self {
        let mut values = BTreeMap::new();
        for (field, value) in fields.iter().filter(|(field, _)| *field != "name") {
            match value {
                Value::Object(parts) => {
                    values.extend(parts.iter().map(|(key, part)| (format!("{field}.{key}"), plain(part))));
                }
                value => drop(values.insert(field.clone(), plain(value))),
            }
        }
        Values(values)
    }

    /// Returns a value. One that is not set is empty.
    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Returns the names of the values that differ in `other`.
    pub fn differences(&self, other: &Values) -> Vec<String> {
        let names: BTreeSet<&String> = self.0.keys().chain(other.0.keys()).collect();
        names.into_iter().filter(|name| self.get(name) != other.get(name)).cloned().collect()
    }

    fn digests(&self) -> BTreeSet<String> {
        self.0.iter().map(|(name, value)| digest(name, value)).collect()
    }
}

impl Record {
    /// Returns the values of its settings.
    pub fn values(&self) -> Values {
        self.settings.as_ref().map(|settings| Values::new(settings, &self.wifi_password)).unwrap_or_default()
    }

    /// Removes from the row of a table what a later command has replaced, and returns the names of that. The row consists of
    /// the fields of `edit`, and of the cells `password` and `site`.
    pub fn drop_replaced(
        &self,
        edit: &mut Edit,
        password: &mut Option<String>,
        site: &mut Option<String>,
    ) -> Vec<String> {
        let row = Values::of_fields(&edit.fields);
        let mut dropped = Vec::new();
        for (name, value) in &row.0 {
            if self.is_outdated(name, value) && edit.flag_for(name).is_none() {
                edit.remove_field(name);
                dropped.push(name.clone());
            }
        }
        // Another network may have the password of a former one.
        let stays_in_network = ["", self.values().get(WIFI)].contains(&edit.wifi.as_deref().unwrap_or(row.get(WIFI)));
        let is_of_former_network = dropped.iter().any(|name| name == WIFI);
        let is_former =
            |cell: &mut String| is_of_former_network || stays_in_network && self.is_outdated(PASSWORD, cell);
        if edit.wifi_password.is_none() && password.take_if(is_former).is_some() {
            dropped.push(PASSWORD.to_owned());
        }
        let is_former = |cell: &mut String| {
            let cell = cell.to_ascii_lowercase();
            Some(&cell) != self.site.as_ref() && (self.was_replaced(SITE, &cell) || self.was_replaced(SITE, ANY_SITE))
        };
        // The command with the table may be just as old, and a site takes effect without an image.
        if edit.site != Wanted::Unchanged && self.was_replaced(SITE, &edit.site.or(None).unwrap_or_default()) {
            (edit.site, *site) = (Wanted::Unchanged, None);
            dropped.push(SITE.to_owned());
        } else if edit.site == Wanted::Unchanged && site.take_if(is_former).is_some() {
            dropped.push(SITE.to_owned());
        }
        dropped
    }

    /// Notes what this record no longer has of its `stored` version.
    pub(super) fn note_replaced(&mut self, stored: &Record) {
        let present = self.digests();
        self.replaced.extend(stored.digests());
        // Pending values count too, but only once the board has confirmed another change of that setting.
        if let Some(pending) = &self.pending {
            let (confirmed, offered) = (self.values(), pending.values());
            for name in offered.differences(&confirmed) {
                let value = offered.get(&name);
                self.replaced.extend([digest(&name, value), offer_digest(&name, value, confirmed.get(&name))]);
            }
        }
        self.replaced.retain(|digest| !present.contains(digest));
    }

    /// For a record of format 1, which does not say from which sites its board has moved.
    pub(super) fn distrust_site_cells(&mut self) {
        self.replaced.insert(digest(SITE, ANY_SITE));
    }

    fn digests(&self) -> BTreeSet<String> {
        let mut values = self.values();
        if self.site.is_some() || self.is_admitted() {
            values.0.insert(SITE.to_owned(), self.site.clone().unwrap_or_default());
        }
        let keys = self.update_keys().into_iter().filter_map(|key| Some(digest(KEY, &key.id()?.to_string())));
        values.digests().into_iter().chain(keys).collect()
    }

    /// Whether a value is from before the confirmed one. If it was only pending beside that, a table may try it again.
    fn is_outdated(&self, name: &str, value: &str) -> bool {
        self.was_replaced(name, value) && !self.replaced.contains(&offer_digest(name, value, self.values().get(name)))
    }

    /// Whether the board has had this value, and a later command has replaced it.
    pub(super) fn was_replaced(&self, name: &str, value: &str) -> bool {
        self.replaced.contains(&digest(name, value))
    }
}

/// Returns a JSON value as users read it.
pub fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        Value::Array(list) => list.iter().map(plain).collect::<Vec<_>>().join(","),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| format!("{name}={}", plain(value))).collect::<Vec<_>>().join(" ")
        }
        other => other.to_string(),
    }
}

/// Returns what identifies an image, or a value. This is a stored format.
pub fn short_hash(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes)[..8])
}

fn digest(name: &str, value: &str) -> String {
    short_hash(format!("{name}={value}").as_bytes())
}

/// Stands for a value that was pending while the board had the `confirmed` one.
fn offer_digest(name: &str, value: &str, confirmed: &str) -> String {
    digest(name, &format!("{value}\n{confirmed}"))
}

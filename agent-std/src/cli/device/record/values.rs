//! The settings of a board as single values. They show what a change is about, and whether a table is older than a change.

use std::collections::{BTreeMap, BTreeSet};

use agent_base::text::hex;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use super::{Record, edit::Edit, keys::KEY, wifi::Passwords};
use crate::cli::device::image::{settings::Input, site::Wanted};

/// The names of the only secret values: the passwords of the first and the second Wi-Fi network.
pub const PASSWORDS: [&str; 2] = ["wifi_password", "second_wifi_password"];
/// The names of the values with those networks.
const NETWORKS: [&str; 2] = ["wifi", "second_wifi"];
const SITE: &str = "site";
/// Stands for all sites in the replaced values. No site can have this name.
const ANY_SITE: &str = "*";

/// Texts by names such as `wifi` or `node_meta.room`. They include the passwords, so there is no `Debug`.
#[derive(Default, PartialEq)]
pub struct Values(BTreeMap<String, String>);

impl Values {
    pub fn new(settings: &Input, passwords: &Passwords) -> Self {
        let mut values = json!(settings).as_object().map(Values::of_fields).unwrap_or_default();
        values.0.insert(PASSWORDS[0].to_owned(), passwords.first.clone());
        values.0.insert(PASSWORDS[1].to_owned(), passwords.second.clone());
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
        self.settings.as_ref().map(|settings| Values::new(settings, &self.wifi_passwords)).unwrap_or_default()
    }

    /// Removes from the row of a table what a later command has replaced, and returns the names of that. The row consists of
    /// the fields of `edit`, and of the cells `passwords` and `site`.
    pub fn drop_replaced(
        &self,
        edit: &mut Edit,
        passwords: &mut [Option<String>; 2],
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
        for (index, flag) in [&edit.wifi_password, &edit.second_wifi_password].into_iter().enumerate() {
            let (network, password) = (NETWORKS[index], PASSWORDS[index]);
            // Another network may have the password of a former one.
            let named = edit.flag_for(network).unwrap_or_else(|| row.get(network).to_owned());
            let stays_in_network = named.is_empty() || named == self.values().get(network);
            let is_of_former_network = dropped.iter().any(|name| name == network);
            let is_former =
                |cell: &mut String| is_of_former_network || stays_in_network && self.is_outdated(password, cell);
            if flag.is_none() && passwords[index].take_if(is_former).is_some() {
                dropped.push(password.to_owned());
            }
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

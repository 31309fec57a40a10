//! What the user has named about a board. Everything else stays as it is.

use serde_json::{Map, Value, json};

use super::{Record, State, take_over::Image};
use crate::cli::{
    context::Context,
    device::{
        cluster::{policy::Needs, signing_key},
        error::Error,
        image::{
            node_meta,
            settings::Input,
            site::{self, Wanted},
        },
    },
};

/// The value of `-update-key` for a board without one.
const NO_KEY: &str = "none";

/// The changes, in the order in which they are applied.
#[derive(Clone, Default)]
pub struct Edit {
    /// Where the settings come from, for messages: a file, perhaps with a line.
    pub origin: Option<String>,
    /// Whether the change starts from the pending settings.
    pub has_pending: bool,
    /// An image of the board, whose settings replace all others.
    pub image: Option<Image>,
    /// The name of a Wi-Fi network to remove.
    pub remove_wifi: Option<String>,
    /// Fields that get their defaults, or `node_meta.KEY`.
    pub unset: Vec<String>,
    /// The fields of a JSON file, or of a table's row. An object only changes the keys that it has, unless it is empty.
    pub fields: Map<String, Value>,
    pub remote: Option<bool>,
    pub heartbeat: Option<String>,
    pub advertise: Option<String>,
    pub wifi: Option<String>,
    pub wifi_password: Option<String>,
    pub second_wifi: Option<String>,
    pub second_wifi_password: Option<String>,
    /// Public keys, or [`NO_KEY`], or the word for the cluster's key.
    pub update_keys: Vec<String>,
    pub node_meta: Vec<(String, String)>,
    /// Whether metadata that is not named makes room for the named keys. Scripts for 0.3.0 rely on that.
    pub may_drop_meta: bool,
    pub site: Wanted,
    /// What the firmware needs besides the rules that it has.
    pub needs: Needs,
}

impl Edit {
    /// Reads the fields of a JSON file.
    pub fn read_fields(&mut self, origin: &str, text: &str) -> Result<(), Error> {
        self.origin = Some(origin.to_owned());
        // Parsing the text gives errors their line.
        Input::parse(text).map_err(|why| self.invalid(why))?;
        self.fields = serde_json::from_str(text).map_err(|why| self.invalid(why))?;
        if let Some(meta) = self.fields.remove("meta") {
            self.fields.insert("node_meta".to_owned(), meta);
        }
        Ok(())
    }

    /// Whether anything is named that the board itself must get.
    pub fn names_settings(&self) -> bool {
        let texts = [&self.origin, &self.heartbeat, &self.advertise, &self.remove_wifi];
        let has_lists = !self.unset.is_empty() || !self.update_keys.is_empty() || !self.node_meta.is_empty();
        texts.iter().any(|text| text.is_some())
            || has_lists
            || self.names_wifi()
            || self.remote.is_some()
            || self.has_pending
    }

    /// Whether it says which update keys the board is to have.
    pub fn names_keys(&self) -> bool {
        let is_unset = self.unset.iter().any(|name| name.replace('-', "_") == "update_keys");
        !self.update_keys.is_empty() || self.fields.contains_key("update_keys") || self.image.is_some() || is_unset
    }

    /// Whether one of its update keys is the word for the cluster's.
    pub fn has_cluster_key(&self) -> bool {
        self.update_keys.iter().any(|key| key == signing_key::WORD)
    }

    /// Returns the value that a flag gives the setting with this name, such as `wifi` or `node_meta.room`.
    pub fn flag_for(&self, name: &str) -> Option<String> {
        match name {
            "wifi" => self.wifi.clone(),
            "second_wifi" => self.second_wifi.clone(),
            "remote" => self.remote.map(|is_remote| is_remote.to_string()),
            "heartbeat" => self.heartbeat.clone(),
            "update_keys" => (!self.update_keys.is_empty()).then(|| self.update_keys.join(",")),
            _ => {
                let key = name.strip_prefix("node_meta.")?;
                self.node_meta.iter().rfind(|(own, _)| own == key).map(|(_, value)| value.clone())
            }
        }
    }

    /// Removes a field, or a key of one, such as `node_meta.room`.
    pub fn remove_field(&mut self, name: &str) {
        let Some((field, key)) = name.split_once('.') else { return drop(self.fields.remove(name)) };
        remove(self.fields.get_mut(field), key);
        // An empty object would clear the setting.
        if self.fields.get(field) == Some(&json!({})) {
            self.fields.remove(field);
        }
    }

    /// Whether anything is named that only the servers must know.
    pub fn names_rights(&self) -> bool {
        self.site != Wanted::Unchanged || !self.needs.is_empty()
    }

    /// Returns whether the board is to be remote, if that is named.
    pub fn mode(&self) -> Option<bool> {
        let by_unset = self.unset.iter().any(|name| name == "remote").then_some(false);
        self.remote.or_else(|| self.fields.get("remote")?.as_bool()).or(by_unset)
    }

    /// Refuses to change a board whose present settings are unknown, unless it names others to start from.
    pub fn check_base(&self, record: &Record) -> Result<(), Error> {
        let names_base = self.image.is_some() || self.has_pending && record.pending.is_some();
        if record.state == State::Absent || record.current_settings().is_some() || names_base {
            return Ok(());
        }
        Err(Error::UnknownSettings(record.name.clone()))
    }

    /// Refuses what only one board can have.
    pub fn check_shared(&self) -> Result<(), Error> {
        let has_address = self.fields.get("network").is_some_and(|network| network.get("address").is_some());
        let own = ["name", "node_id", "advertise"].into_iter().find(|field| self.fields.contains_key(*field));
        match own.or(has_address.then_some("network.address")) {
            _ if self.image.is_some() => Err(self.invalid("an image is for one board")),
            Some(field) => Err(self.invalid(format!("several boards cannot share {field}"))),
            None => Ok(()),
        }
    }

    /// Returns what concerns one board of several. It may be on Ethernet, and an earlier run may have removed a key or a network.
    pub fn for_one_of_many(&self, context: &mut Context<'_>, record: &Record) -> Edit {
        let mut edit = self.clone();
        let Some(settings) = record.current_settings() else { return edit };
        if settings.wifi.is_empty() && edit.names_wifi() {
            context.say(&format!("{} has no Wi-Fi network, and gets none", record.name));
            (edit.wifi, edit.wifi_password) = (None, None);
            (edit.second_wifi, edit.second_wifi_password) = (None, None);
        }
        let mut base = record.clone();
        if self.has_pending {
            base.start_from_pending();
        }
        if let Some(network) = edit.remove_wifi.take_if(|network| base.password_of(network).is_none()) {
            context.say(&format!("{} has no Wi-Fi network {network:?} to remove", record.name));
        }
        let pending = if self.has_pending { record.pending_names() } else { Vec::new() };
        edit.unset.retain(|name| {
            let Some(key) = name.strip_prefix("node_meta.").or(name.strip_prefix("node-meta.")) else { return true };
            let has_key = settings.node_meta.contains_key(key) || pending.contains(&format!("node_meta.{key}"));
            if !has_key {
                context.say(&format!("{} has no {name} to remove", record.name));
            }
            has_key
        });
        edit
    }

    /// Returns the changed settings.
    pub fn apply(&self, before: &Input) -> Result<Input, Error> {
        let mut before = before.clone();
        if let Some(is_remote) = self.mode() {
            before.convert(is_remote);
        }
        if let Some(network) = &self.remove_wifi {
            before.remove_network(network)?;
        }
        let mut fields = json!(before);
        for name in &self.unset {
            let removed = match name.split_once('.') {
                Some((object, key)) => remove(fields.get_mut(object.replace('-', "_")), key),
                None => remove(Some(&mut fields), &name.replace('-', "_")),
            };
            if removed.is_none() || name == "name" {
                return Err(
                    format!("-unset={name}: there is no such setting to remove. `device show` lists them. For the site, use -no-site, and for a rule, `acl policy update`").into()
                );
            }
        }
        for (name, value) in &self.fields {
            match (&mut fields[name], value) {
                (Value::Object(present), Value::Object(named)) if !named.is_empty() => present.extend(named.clone()),
                (present, _) => *present = value.clone(),
            }
        }
        let mut after: Input = serde_json::from_value(fields).map_err(|why| self.invalid(why))?;
        after.remote = self.remote.unwrap_or(after.remote);
        after.heartbeat = self.heartbeat.clone().or(after.heartbeat);
        after.advertise = self.advertise.clone().or(after.advertise);
        after.wifi = self.wifi.clone().unwrap_or(after.wifi);
        after.second_wifi = self.second_wifi.clone().unwrap_or(after.second_wifi);
        if self.update_keys == [NO_KEY] {
            after.update_keys.clear();
        } else if !self.update_keys.is_empty() {
            after.update_keys.clone_from(&self.update_keys);
        }
        after.node_meta.extend(self.node_meta.iter().cloned());
        if self.may_drop_meta && node_meta::encode(&after.node_meta).is_err() {
            after.node_meta.retain(|key, _| self.names_meta(key));
        }
        site::check_label(&after.node_meta).map_err(|why| self.invalid(why))?;
        Ok(after)
    }

    fn names_meta(&self, key: &str) -> bool {
        let is_field = self.fields.get("node_meta").is_some_and(|meta| meta.get(key).is_some());
        is_field || self.node_meta.iter().any(|(named, _)| named == key)
    }

    /// Returns the keys of the `changed` settings that its objects have left out, such as `network.dns`.
    pub fn kept_keys(&self, changed: &Input) -> Vec<String> {
        let alone = Edit { unset: Vec::new(), remove_wifi: None, ..self.clone() };
        let Ok(named) = alone.apply(&Input::default()) else { return Vec::new() };
        let (named, changed) = (json!(named), json!(changed));
        let mut kept = Vec::new();
        for field in self.fields.keys() {
            for (key, value) in changed[field].as_object().into_iter().flatten() {
                if named[field][key] != *value {
                    kept.push(format!("{field}.{key}"));
                }
            }
        }
        kept
    }

    /// Returns the error for settings that cannot be used.
    pub fn invalid(&self, why: impl ToString) -> Error {
        Error::invalid(self.origin.as_deref().unwrap_or("the settings"), why)
    }
}

fn remove(object: Option<&mut Value>, key: &str) -> Option<Value> {
    object?.as_object_mut()?.remove(key)
}

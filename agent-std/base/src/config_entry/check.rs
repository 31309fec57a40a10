//! Corrects entries like Consul, and checks their names and metadata, with the same messages. Whether routes,
//! splits, subsets and listeners make sense is not checked, because only the proxies of a service mesh would use them.

use serde_json::{Value, json};

use super::{ConfigEntry, PROXY_DEFAULTS, SERVICE_INTENTIONS, text};
use crate::text::several;

/// The only name that the settings for all proxies can have.
const GLOBAL: &str = "global";
/// Maximum number of pairs in an entry's metadata.
const MAX_META: usize = 64;
const MAX_META_KEY: usize = 128;
const MAX_META_VALUE: usize = 512;

type Checked = Result<(), String>;

fn refuse<T>(why: impl Into<String>) -> Result<T, String> {
    Err(why.into())
}

impl ConfigEntry {
    /// Corrects what Consul corrects, and refuses a wrong name and too much metadata.
    ///
    /// # Errors
    /// Consul's message about the first problem.
    pub fn checked(mut self) -> Result<Self, String> {
        if self.kind() == PROXY_DEFAULTS {
            // Consul 1.8.7 replaces any other name with this one, and then overwrites the existing entry. Later
            // versions refuse other names, as we do.
            if !["", GLOBAL].contains(&self.name()) {
                return refuse(format!("invalid name ({:?}), only {GLOBAL:?} is supported", self.name()));
            }
            self.0.insert("Name".into(), GLOBAL.into());
        }
        if self.name().is_empty() {
            return refuse("Name is required");
        }
        meta(self.get("Meta"))?;
        match self.kind() {
            "service-defaults" => lower(self.0.get_mut("Protocol")),
            "service-router" => self.correct_routes(),
            "service-splitter" => self.correct_splits(),
            "ingress-gateway" => self.correct_listeners(),
            SERVICE_INTENTIONS => self.check_intentions()?,
            _ => {}
        }
        Ok(self)
    }

    fn items(&mut self, field: &str) -> impl Iterator<Item = &mut Value> {
        self.0.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
    }

    fn correct_routes(&mut self) {
        for route in self.items("Routes") {
            let Some(methods) = route.pointer_mut("/Match/HTTP/Methods") else { continue };
            for method in methods.as_array_mut().into_iter().flatten() {
                *method = text(method).to_uppercase().into();
            }
        }
    }

    fn correct_splits(&mut self) {
        for split in self.items("Splits") {
            // The smallest share is 0.01 %, so weights are rounded to that.
            let share = (split["Weight"].as_f64().unwrap_or(0.0) * 100.0).round() as i64;
            split["Weight"] = if share % 100 == 0 { json!(share / 100) } else { json!(share as f64 / 100.0) };
        }
    }

    fn correct_listeners(&mut self) {
        for listener in self.items("Listeners") {
            if listener["Protocol"].is_null() {
                listener["Protocol"] = "tcp".into();
            }
            lower(listener.get_mut("Protocol"));
        }
    }
}

fn lower(value: Option<&mut Value>) {
    if let Some(value) = value {
        *value = text(value).to_lowercase().into();
    }
}

fn meta(meta: &Value) -> Checked {
    let Value::Object(meta) = meta else { return Ok(()) };
    if meta.len() > MAX_META {
        return refuse(several(&[format!("Meta exceeds maximum element count {MAX_META}")]));
    }
    let long = meta.iter().filter_map(|(key, value)| {
        if key.len() > MAX_META_KEY {
            Some(format!("Meta key {key:?} exceeds maximum length {MAX_META_KEY}"))
        } else if text(value).len() > MAX_META_VALUE {
            Some(format!("Meta value for key {key:?} exceeds maximum length {MAX_META_VALUE}"))
        } else {
            None
        }
    });
    let long: Vec<String> = long.collect();
    if long.is_empty() { Ok(()) } else { refuse(several(&long)) }
}

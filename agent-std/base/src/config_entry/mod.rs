//! Configuration entries (`/v1/config`), which the servers store for all agents. Most of them are for a service mesh.
//!
//! Here, entries are only data that is checked, stored and returned. So an entry is a JSON object, and a table
//! (`kinds`) describes its fields. This is simpler than a struct for each of Consul's thirty types. The object only has
//! fields that are not zero, because readers add the others themselves.
//!
//! `read` reads what users write, and [`ConfigEntry::checked`] corrects it as Consul does.

mod check;
mod intentions;
mod kinds;
mod read;

use kinds::{Field, Shape};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::Error as _,
    ser::{SerializeMap as _, SerializeSeq as _},
};
use serde_json::{Map, Value};

use crate::{go_duration::format_duration, model::Nanos, text::several};
pub use intentions::Converted;
pub use read::MAX_DEPTH;

/// The kind for the settings of all proxies. There is only one entry of this kind.
pub const PROXY_DEFAULTS: &str = "proxy-defaults";
/// The kind for all intentions of one destination.
pub const SERVICE_INTENTIONS: &str = "service-intentions";

/// An entry: `Kind`, `Name`, `CreateIndex`, `ModifyIndex`, and the fields of its kind.
///
/// JSON has the same form as in Consul. The msgpack for peers, the log and snapshots only has the fields that are
/// stored.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigEntry(Map<String, Value>);

/// Lictor does not have this kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid config entry kind: {0}")]
pub struct UnknownKind(pub String);

/// Refuses unknown kinds.
///
/// # Errors
/// Contains the name of the kind.
pub fn check_kind(kind: &str) -> Result<(), UnknownKind> {
    kinds::fields(kind).map(drop).ok_or_else(|| UnknownKind(kind.to_owned()))
}

impl ConfigEntry {
    /// Creates an entry that only has a kind and a name.
    pub fn named(kind: &str, name: &str) -> Self {
        ConfigEntry(
            [("Kind", kind), ("Name", name)].map(|(key, text)| (key.to_owned(), text.into())).into_iter().collect(),
        )
    }

    /// Reads an entry that a user wrote.
    ///
    /// # Errors
    /// Consul's messages for an unknown kind, wrong types, and unknown fields that are not empty.
    pub fn from_user(value: Value) -> Result<Self, String> {
        let (entry, problems) = Self::read(value)?;
        if !problems.unknown.is_empty() {
            let keys: Vec<String> = problems.unknown.iter().map(|key| format!("invalid config key {key:?}")).collect();
            return Err(several(&keys));
        }
        Ok(entry)
    }

    /// Reads an entry that a peer sent. Unknown fields come from a later version, and are left out.
    ///
    /// # Errors
    /// The same as for [`ConfigEntry::from_user`], except for unknown fields.
    pub fn from_peer(value: Value) -> Result<Self, String> {
        Self::read(value).map(|(entry, _)| entry)
    }

    /// Returns the names of the fields that [`ConfigEntry::from_peer`] leaves out, unless they are empty.
    pub fn left_out(value: Value) -> Vec<String> {
        Self::read(value).map(|(_, problems)| problems.left_out).unwrap_or_default()
    }

    fn read(value: Value) -> Result<(Self, read::Problems), String> {
        let kind = match &value {
            Value::Object(map) => map.get("Kind").or_else(|| map.get("kind")),
            Value::Null => None,
            other => return Err(format!("'' expected a map, got '{}'", read::type_name(other))),
        };
        let kind = kind.ok_or("Payload does not contain a kind/Kind key at the top level")?;
        let kind = kind.as_str().ok_or("Kind value in payload is not a string")?;
        let fields = kinds::fields(kind).ok_or_else(|| UnknownKind(kind.to_owned()).to_string())?;
        let mut problems = read::Problems::default();
        let entry = ConfigEntry(read::block(fields, "", value, &mut problems));
        if !problems.types.is_empty() {
            let lines: Vec<String> = problems.types.iter().map(|why| format!("* {why}")).collect();
            return Err(format!("{} error(s) decoding:\n\n{}", lines.len(), lines.join("\n")));
        }
        Ok((entry, problems))
    }

    /// Kind of the entry.
    pub fn kind(&self) -> &str {
        text(self.get("Kind"))
    }

    /// Name, which is unique among the entries of a kind. The case does not matter.
    pub fn name(&self) -> &str {
        text(self.get("Name"))
    }

    /// Returns a field, or null if it is zero.
    pub fn get(&self, field: &str) -> &Value {
        self.0.get(field).unwrap_or(&Value::Null)
    }

    /// Returns only the fields that are set. Older agents refuse the empty blocks that the entry's JSON adds.
    pub fn fields(&self) -> &Map<String, Value> {
        &self.0
    }

    /// Raft index of its creation.
    pub fn create_index(&self) -> u64 {
        self.get("CreateIndex").as_u64().unwrap_or(0)
    }

    /// Raft index of its last change.
    pub fn modify_index(&self) -> u64 {
        self.get("ModifyIndex").as_u64().unwrap_or(0)
    }

    /// Returns the entry with these indexes.
    pub fn at(mut self, create_index: u64, modify_index: u64) -> Self {
        self.0.insert("CreateIndex".into(), create_index.into());
        self.0.insert("ModifyIndex".into(), modify_index.into());
        self
    }
}

/// Returns a text, or an empty one if the value is not a text.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns a list, or an empty one if the value is not a list.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

impl Serialize for ConfigEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match kinds::fields(self.kind()) {
            Some(fields) if serializer.is_human_readable() => {
                Shown { fields, map: Some(&self.0) }.serialize(serializer)
            }
            _ => self.0.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ConfigEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return ConfigEntry::from_user(Value::deserialize(deserializer)?).map_err(D::Error::custom);
        }
        Map::deserialize(deserializer).map(ConfigEntry)
    }
}

/// A block in the form of Consul's JSON.
struct Shown<'a> {
    fields: &'static [Field],
    map: Option<&'a Map<String, Value>>,
}

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_map(None)?;
        for Field { name, shape, always, .. } in self.fields {
            let value = self.map.and_then(|map| map.get(*name)).unwrap_or(&Value::Null);
            if *always || !value.is_null() || matches!(shape, Shape::Block(_)) {
                out.serialize_entry(name, &ShownValue(shape, value))?;
            }
        }
        out.end()
    }
}

struct ShownValue<'a>(&'a Shape, &'a Value);

impl Serialize for ShownValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.0, self.1) {
            (Shape::Block(fields) | Shape::Pointer(fields), value) => {
                Shown { fields, map: value.as_object() }.serialize(serializer)
            }
            (Shape::Blocks(fields), Value::Object(map)) => {
                let blocks = map.iter().map(|(name, block)| (name, Shown { fields, map: block.as_object() }));
                serializer.collect_map(blocks)
            }
            (Shape::List(shape), Value::Array(items)) => {
                let mut out = serializer.serialize_seq(Some(items.len()))?;
                items.iter().try_for_each(|item| out.serialize_element(&ShownValue(shape, item)))?;
                out.end()
            }
            (Shape::Span, value) => serializer.serialize_str(&format_duration(Nanos(value.as_i64().unwrap_or(0)))),
            (Shape::Text, Value::Null) => serializer.serialize_str(""),
            (Shape::Bool, Value::Null) => serializer.serialize_bool(false),
            (Shape::Int | Shape::Count | Shape::Float, Value::Null) => serializer.serialize_u8(0),
            (_, value) => value.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests;

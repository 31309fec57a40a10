//! The administrator's record of a device, which `lictor device add` writes into the key-value store.

use std::borrow::Cow;

use agent_base::{model::ByteString, site};
use agent_embedded::sleeping::{Key, MAX_NAME, MAX_TEXT};
pub use agent_health::device::KEYS;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// Maximum number of services of a device.
pub const MAX_SERVICES: usize = 8;

/// The record of a device, written as JSON.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The key that only the device and the gateways know.
    #[serde(serialize_with = "write_key", deserialize_with = "read_key")]
    pub key: Key,
    /// The services that the device has.
    #[serde(default)]
    pub services: Vec<Service>,
    /// What the gateway answers to each report, for the firmware.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub settings: String,
    /// Its site. If this is empty, the gateway's setting counts. Gateways before 0.3 ignore it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub site: String,
}

/// Reply to `KVS.List`, as far as gateways need it. It borrows all texts, like [`NodeRows`](crate::catalog::NodeRows).
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct RecordRows<'a> {
    pub index: u64,
    #[serde(borrow)]
    pub entries: Option<Vec<RecordRow<'a>>>,
}

/// A key with its value, which should be a [`Record`].
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct RecordRow<'a> {
    #[serde(borrow)]
    pub key: Cow<'a, str>,
    pub value: Option<&'a [u8]>,
    pub modify_index: u64,
}

/// A service of a device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Its name, which is also its ID.
    pub name: String,
    /// Its port, or 0 if it has none.
    #[serde(default, skip_serializing_if = "agent_base::model::is_zero")]
    pub port: u16,
    /// Its tags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
}

impl Record {
    /// Reads a record.
    ///
    /// # Errors
    /// What is wrong. The text does not contain the key.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        let mut record: Record = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        record.check()?;
        // The parser leaves room for more of them, and a gateway has thousands of records.
        record.services.shrink_to_fit();
        Ok(record)
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// Which limit is exceeded.
    pub fn check(&self) -> Result<(), String> {
        if self.services.len() > MAX_SERVICES {
            return Err(format!("a device has at most {MAX_SERVICES} services, not {}", self.services.len()));
        }
        if self.services.iter().any(|service| service.name.is_empty()) {
            return Err("a service needs a name".to_owned());
        }
        if !self.site.is_empty() {
            site::parse(&self.site).map_err(|why| why.to_string())?;
        }
        if self.settings.len() > MAX_TEXT {
            return Err(format!("the settings have {} bytes: use at most {MAX_TEXT}", self.settings.len()));
        }
        Ok(())
    }
}

/// Whether a device may have this name: a label of DNS in lower case.
pub fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    (1..=MAX_NAME).contains(&name.len())
        && name.bytes().all(is_allowed)
        && !name.starts_with('-')
        && !name.ends_with('-')
}

fn write_key<S: Serializer>(key: &Key, to: S) -> Result<S::Ok, S::Error> {
    ByteString(key.to_vec()).serialize(to)
}

fn read_key<'de, D: Deserializer<'de>>(from: D) -> Result<Key, D::Error> {
    // The decoder's own error would quote a part of the key.
    let ByteString(bytes) = ByteString::deserialize(from).map_err(|_| D::Error::custom("the key is not base64"))?;
    bytes.try_into().map_err(|_| D::Error::custom("the key does not have 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_short_json() {
        let text = r#"{"key":"AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=","services":[{"name":"thermo","port":80,"tags":["indoor"]},{"name":"lamp"}],"settings":"led=off"}"#;
        let record = Record::parse(text.as_bytes()).ok().unwrap();
        assert_eq!(record.key, core::array::from_fn(|index| index as u8));
        assert_eq!(record.services[1], Service { name: "lamp".to_owned(), port: 0, tags: Vec::new() });
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
    }

    #[test]
    fn a_record_keeps_its_site() {
        // Never rewrite this text.
        let text = r#"{"key":"AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=","services":[],"site":"acme"}"#;
        assert_eq!(serde_json::to_string(&Record::parse(text.as_bytes()).ok().unwrap()).unwrap(), text);
    }

    #[test]
    fn wrong_records_are_explained_without_their_key() {
        let key = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
        for (text, why) in [
            ("{}".to_owned(), "missing field `key`"),
            (r#"{"key": "c2VjcmV0"}"#.to_owned(), "does not have 32 bytes"),
            (r#"{"key": "secret!"}"#.to_owned(), "not base64"),
            (format!(r#"{{"key": "{key}", "services": [{{"name": ""}}]}}"#), "needs a name"),
            (format!(r#"{{"key": "{key}", "settings": "{}"}}"#, "x".repeat(201)), "at most 200"),
            (format!(r#"{{"key": "{key}", "services": [{}]}}"#, [r#"{"name": "a"}"#; 9].join(",")), "at most 8"),
        ] {
            let error = Record::parse(text.as_bytes()).err().unwrap();
            assert!(error.contains(why) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn names_are_labels_of_dns() {
        for name in ["a", "kitchen-2", &"x".repeat(63)] {
            assert!(is_name(name), "{name}");
        }
        for name in ["", "-a", "a-", "Kitchen", "a.b", "küche", "a b", &"x".repeat(64)] {
            assert!(!is_name(name), "{name}");
        }
    }
}

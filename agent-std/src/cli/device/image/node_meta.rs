//! Checks and encodes the node metadata in a board's settings.

use std::collections::BTreeMap;

use agent_embedded::provision::NodeMeta;
use agent_health::device;
use serde::{Deserialize, Deserializer, de::Error};
use serde_json::Value;

/// Keys that firmware and gateways write. Servers and commands act on them.
const RESERVED: [&str; 22] = [
    "board",
    "firmware",
    "release",
    "update",
    "settings_format",
    "secured_by",
    "crashes",
    "crash_loop",
    "lost_servers",
    "panic",
    "reads",
    "seeds",
    "attempt",
    "reset",
    "update_keys",
    "image",
    "settings_attempt",
    device::DEVICE,
    device::IDENTIFIER,
    device::BROKER,
    device::GATEWAY,
    device::WITHIN,
];

/// Reads a JSON object. As in an agent's config file, a number or a boolean becomes text.
pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    let wrong = || D::Error::custom("node_meta must be an object with text values, as in {\"room\": \"attic\"}");
    let Value::Object(pairs) = Value::deserialize(input)? else { return Err(wrong()) };
    let pair = |(key, value)| match value {
        Value::String(text) => Ok((key, text)),
        Value::Number(_) | Value::Bool(_) => Ok((key, value.to_string())),
        _ => Err(wrong()),
    };
    pairs.into_iter().map(pair).collect()
}

/// Reads the value of a flag `-node-meta`.
///
/// # Errors
/// It has neither a colon nor an equals sign.
pub fn flag(text: &str) -> Result<(String, String), String> {
    let (key, value) =
        text.split_once([':', '=']).ok_or_else(|| format!("-node-meta={text}: write key:value, as in room:attic"))?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Returns the record with which the registrations of the settings begin. It is empty without pairs.
///
/// # Errors
/// A key is invalid or reserved, or the pairs exceed a limit.
pub fn encode(meta: &BTreeMap<String, String>) -> Result<Vec<u8>, String> {
    if let Some(key) = meta.keys().find(|key| RESERVED.contains(&key.as_str()) || key.starts_with("lictor-")) {
        return Err(format!("node_meta: the key {key:?} is reserved for Lictor: choose another one"));
    }
    let pairs: Vec<_> = meta.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let mut record = [0; u8::MAX as usize];
    let Some(free) = NodeMeta::encode(&pairs, &mut record).map(|rest| rest.len()) else {
        let bytes: usize = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
        return Err(format!(
            "node_meta: a board has room for {} keys, and {} bytes of keys and values, not for {} and {bytes}",
            NodeMeta::MAX_PAIRS,
            NodeMeta::MAX_TEXT,
            pairs.len()
        ));
    };
    agent_config::meta::check(meta).map_err(|why| format!("node_meta: {why}"))?;
    Ok(record[..record.len() - free].to_vec())
}

#[cfg(test)]
mod tests {
    use agent_embedded::update::Metadata;

    use super::*;

    #[test]
    fn all_keys_of_ota_updates_are_reserved() {
        let all = Metadata::parse(|key| Some(if key == "update_keys" { "AAECAwQF" } else { "1" })).unwrap();
        assert!(all.all_pairs().len() > 10);
        for &(key, _) in all.all_pairs().iter() {
            let error = encode(&[(key.to_owned(), String::new())].into()).unwrap_err();
            assert!(error.contains("reserved"), "{error}");
        }
    }
}

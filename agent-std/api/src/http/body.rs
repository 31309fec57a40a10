//! Decodes JSON bodies like Go: names match in any case, unknown names are refused if the endpoint is strict, and
//! everything after the first value is ignored (http.md §1).

use agent_base::{go_json, model::is_empty_value};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::reply::HttpError;

/// In the `known` names of [`decode`], this stands for every name in an object. Users choose such names, so they are
/// not changed.
pub const ANY: &str = "*";
/// If an object in the `known` names of [`decode`] contains this name, unknown names at this place are ignored instead
/// of refused.
pub const OTHERS: &str = "…";

/// Fields of Consul's current client that Lictor does not support, each with the reason. Wherever they are unknown, they
/// are accepted if they are empty, and otherwise refused, even by endpoints that ignore other unknown names.
const UNSUPPORTED: [(&[&str], &str); 7] = [
    (&["AuthMethodNamespace", "Namespace", "NamespaceRules"], "namespaces are a Consul Enterprise feature"),
    (&["DestinationPartition", "Partition", "SourcePartition"], "partitions are a Consul Enterprise feature"),
    (&["Peer", "PeerName", "SamenessGroup", "SourcePeer", "SourceSamenessGroup"], "lictor has no cluster peering"),
    (&["ExposedPort", "JWT", "Permissions"], "it needs Envoy, which lictor does not configure"),
    (&["Locality"], "lictor stores it only for services"),
    (&["SessionName"], "lictor has no checks of sessions"),
    (&["TokenNameFormat"], "tokens have no names in lictor"),
];

/// Returns the first JSON value of a body.
///
/// # Errors
/// Go's error text if the body is not JSON.
pub fn value(bytes: &[u8]) -> Result<Value, HttpError> {
    first_value(bytes).map_err(failed)
}

/// Like [`value`], but the error is only Go's text.
///
/// # Errors
/// Go's error text if the body is not JSON.
pub fn first_value(bytes: &[u8]) -> Result<Value, String> {
    let read = |bytes| serde_json::Deserializer::from_slice(bytes).into_iter::<Value>().next();
    let mut found = read(bytes);
    // Most texts are Unicode, so the others are only looked for after an error.
    if let Some(Err(_)) = found
        && let Some(replaced) = go_json::with_replacements(bytes)
    {
        found = read(&replaced);
    }
    match found {
        None => Err("EOF".into()),
        Some(Ok(value)) => Ok(value),
        Some(Err(error)) if error.is_eof() => Err("unexpected EOF".into()),
        Some(Err(error)) => Err(go_json::sentence(bytes, &error)),
    }
}

/// Whether a body sets the field `name` to null. [`decode`] treats this like a missing field, but in Go it replaces the
/// field's default.
pub fn is_null(bytes: &[u8], name: &str) -> bool {
    let sets =
        |fields: &Map<String, Value>| fields.iter().any(|(key, it)| it.is_null() && key.eq_ignore_ascii_case(name));
    first_value(bytes).is_ok_and(|value| value.as_object().is_some_and(sets))
}

/// Decodes `bytes` into `T`. `known` contains all names in their right spelling. If it has an object for a name, or a
/// list with one object, the names inside that value are checked too. All other values are accepted as they are. With
/// `strict`, unknown names are refused.
///
/// # Errors
/// Go's error texts, with status 400.
pub fn decode<T: DeserializeOwned>(bytes: &[u8], known: &Value, strict: bool) -> Result<T, HttpError> {
    decode_bare(bytes, known, strict).map_err(failed)
}

/// Returns the usual error for a body that cannot be decoded.
pub fn failed(why: String) -> HttpError {
    HttpError::bad(format!("Request decode failed: {why}"))
}

/// Like [`decode`], for the endpoints whose error begins with other words.
///
/// # Errors
/// Only Go's text.
pub fn decode_bare<T: DeserializeOwned>(bytes: &[u8], known: &Value, strict: bool) -> Result<T, String> {
    let mut value = first_value(bytes)?;
    // Go accepts null for an object, and leaves all its fields at zero.
    if value.is_null() && known.is_object() {
        value = Value::Object(Map::new());
    }
    respell(&mut value, known, strict)?;
    serde_json::from_value(value).map_err(|error| error.to_string())
}

/// Corrects the spelling of names and removes nulls, which mean "not given" in Go. The error names a field.
fn respell(value: &mut Value, known: &Value, strict: bool) -> Result<(), String> {
    match (value, known) {
        (Value::Object(map), Value::Object(names)) if names.contains_key(ANY) => {
            map.values_mut().try_for_each(|inner| {
                // For null, Go keeps the name and leaves all fields of its object at zero.
                if inner.is_null() {
                    *inner = Value::Object(Map::new());
                }
                respell(inner, &names[ANY], strict)
            })
        }
        // Most clients use the right spelling. Then there is nothing to rename.
        (Value::Object(map), Value::Object(names))
            if map.iter().all(|(name, inner)| !inner.is_null() && names.contains_key(name)) =>
        {
            map.iter_mut().try_for_each(|(name, inner)| respell(inner, &names[name], strict))
        }
        (Value::Object(map), Value::Object(names)) => {
            let mut renamed = Map::new();
            for (name, mut inner) in std::mem::take(map) {
                match names.iter().find(|(known, _)| known.eq_ignore_ascii_case(&name)) {
                    Some((_, _)) if inner.is_null() => {}
                    Some((right, below)) => {
                        respell(&mut inner, below, strict)?;
                        renamed.insert(right.clone(), inner);
                    }
                    None => unknown(&name, &inner, strict && !names.contains_key(OTHERS))?,
                }
            }
            *map = renamed;
            Ok(())
        }
        (Value::Array(items), Value::Array(known)) if !known.is_empty() => {
            items.iter_mut().try_for_each(|item| respell(item, &known[0], strict))
        }
        _ => Ok(()),
    }
}

/// Decides whether a field with an unknown name can be left out.
fn unknown(name: &str, value: &Value, strict: bool) -> Result<(), String> {
    let is_it = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    match UNSUPPORTED.iter().find(|(names, _)| is_it(names)) {
        Some((_, why)) if !is_empty_value(name, value) => Err(format!("json: unknown field {name:?}: {why}")),
        None if strict => Err(format!("json: unknown field {name:?}")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn gos_rules() {
        let known = json!({"Node": 0, "Check": {"Name": 0}, "Checks": [{"Name": 0}], "Meta": 0});
        let decode = |text: &str| decode::<Value>(text.as_bytes(), &known, true).map_err(|error| error.text);
        assert_eq!(
            decode(r#"{"node": "n", "CHECK": {"name": "c"}, "checks": [{"nAme": 1}], "Meta": {"x": 1}} rest"#),
            Ok(json!({"Node": "n", "Check": {"Name": "c"}, "Checks": [{"Name": 1}], "Meta": {"x": 1}}))
        );
        let known = json!({"Named": {ANY: {"Port": 0}}});
        let named = |text: &str| super::decode::<Value>(text.as_bytes(), &known, true).map_err(|error| error.text);
        let wanted = json!({"Named": {"Lan": {"Port": 1}, "*": {}, "port": {}}});
        assert_eq!(named(r#"{"named": {"Lan": {"port": 1}, "*": {}, "port": null}}"#), Ok(wanted));
        assert_eq!(
            named(r#"{"Named": {"Lan": {"x": 1}}}"#),
            Err("Request decode failed: json: unknown field \"x\"".into())
        );
        assert_eq!(super::first_value(b"{\"K\xf6ln\": \"\xe4\"} \xf6"), Ok(json!({"K\u{fffd}ln": "\u{fffd}"})));
        assert_eq!(decode(""), Err("Request decode failed: EOF".into()));
        assert_eq!(decode("{"), Err("Request decode failed: unexpected EOF".into()));
        assert_eq!(decode(r#"{"Nod": 1}"#), Err("Request decode failed: json: unknown field \"Nod\"".into()));
        assert_eq!(decode(r#"{"Check": {"x": 1}}"#), Err("Request decode failed: json: unknown field \"x\"".into()));
        assert_eq!(decode(r#"{"Node": null}"#), Ok(json!({})));
        let known = json!({"Check": {"Name": 0, OTHERS: 0}});
        let lax = |text: &str| super::decode::<Value>(text.as_bytes(), &known, true).map_err(|error| error.text);
        assert_eq!(lax(r#"{"check": {"name": "c", "New": {"a": 1}}}"#), Ok(json!({"Check": {"Name": "c"}})));
        assert!(lax(r#"{"check": {}, "New": 1}"#).is_err());
    }
}

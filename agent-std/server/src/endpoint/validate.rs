//! Validation that Consul lacks. It refuses oversized or malformed names, ids, keys and metadata before they are
//! replicated. Otherwise every server would store them, and every client would have to handle them. Proxies and
//! gateways are checked as Consul does it.

use std::collections::BTreeSet;

use super::*;

/// Maximum length of a name, an id or an address, in bytes. DNS can only show 63 of them.
const MAX_NAME: usize = 1024;
/// Maximum length of a key, in bytes. A longer one does not fit into any URL.
const MAX_KEY: usize = 64 << 10;
/// Length of a UUID as text, and where its hyphens are.
const UUID_LEN: usize = 36;
const UUID_HYPHENS: [usize; 4] = [8, 13, 18, 23];
/// Maximum size of a node's metadata, in bytes, keys and values together. Agents allow 64 pairs of 128 and 512 bytes.
const MAX_META: usize = 64 << 10;

/// Checks a registration.
pub(super) fn registration(request: &RegisterRequest) -> Result<(), String> {
    node(&request.node, &request.address, request.node_meta.as_ref())?;
    request.service.iter().try_for_each(service)?;
    let checks = || request.check.iter().chain(request.checks.iter().flatten());
    checks().try_for_each(check)?;
    let mut ids = BTreeSet::new();
    match checks().find(|check| !ids.insert(&check.check_id)) {
        Some(check) => {
            Err(format!("check ID {:?} is in the registration twice: give each an ID of its own", check.check_id))
        }
        None => Ok(()),
    }
}

/// Checks the id of a node, which may be empty.
pub(super) fn node_id(id: &str) -> Result<(), String> {
    if id.is_empty() { Ok(()) } else { check_uuid(id).map_err(|what| format!("Bad node ID: {what}")) }
}

/// Checks an operation of a transaction.
pub(super) fn operation(op: &TxnOp) -> Result<(), String> {
    match op {
        TxnOp { kv: Some(op), .. } => key(&op.dir_ent.key),
        TxnOp { node: Some(TxnNodeOp { node: new, .. }), .. } => {
            node_id(&new.id)?;
            node(&new.node, &new.address, new.meta.as_ref())
        }
        TxnOp { service: Some(op), .. } => name("node name", &op.node).and_then(|()| service(&op.service)),
        TxnOp { check: Some(op), .. } => name("node name", &op.check.node).and_then(|()| check(&op.check)),
        _ => Ok(()),
    }
}

/// Checks a key before it is written. Longer keys may come from an archive. They can be read and deleted.
pub(super) fn key(key: &str) -> Result<(), String> {
    if key.len() > MAX_KEY {
        return Err(format!("key has {} bytes: use at most {MAX_KEY}", key.len()));
    }
    Ok(())
}

fn node(own: &str, address: &str, metadata: Option<&Map<String>>) -> Result<(), String> {
    name("node name", own)?;
    name("address", address)?;
    let bytes: usize = metadata.into_iter().flatten().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > MAX_META {
        return Err(format!("node metadata has {bytes} bytes: use at most {MAX_META}"));
    }
    Ok(())
}

fn service(service: &NodeService) -> Result<(), String> {
    name("service name", &service.service)?;
    name("service ID", &service.id)?;
    name("service address", &service.address)?;
    service.check_depth()?;
    service.check_mesh()?;
    // Consul's servers stop when they read a snapshot with service metadata that breaks these rules.
    service.meta.as_ref().map_or(Ok(()), agent_config::meta::check)
}

fn check(check: &HealthCheck) -> Result<(), String> {
    name("check ID", &check.check_id)?;
    name("check name", &check.name)
}

fn name(what: &str, text: &str) -> Result<(), String> {
    if text.len() > MAX_NAME {
        return Err(format!("{what} has {} bytes: use at most {MAX_NAME}", text.len()));
    }
    if text.chars().any(char::is_control) {
        return Err(format!("{what} {text:?} has control characters: leave them out"));
    }
    Ok(())
}

fn check_uuid(text: &str) -> Result<(), &'static str> {
    if text.len() != UUID_LEN {
        return Err("uuid string is wrong length");
    }
    let good = text
        .bytes()
        .enumerate()
        .all(|(at, byte)| if UUID_HYPHENS.contains(&at) { byte == b'-' } else { byte.is_ascii_hexdigit() });
    if good { Ok(()) } else { Err("uuid is improperly formatted") }
}

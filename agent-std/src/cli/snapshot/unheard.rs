//! Marks the sleeping devices as unknown that a restore brings to servers which did not have them, as after a lost disk.
//!
//! No gateway may know their last report, and the snapshot's `passing` could otherwise stand for a whole deadline.

use std::collections::BTreeSet;

use agent_base::{
    error_kind::ErrorKind,
    model::{HealthCheck, Node, PASSING, TxnReply, WARNING},
};
use agent_devices::{CHECK, DEVICE, KEYS, UDP};
use agent_health::device::DeviceOutput;
use agent_store::state::State;
use serde_json::json;

use crate::cli::client::{Client, ClientError};

const WHY: &str = "it has not reported since the restore";

/// Returns the passing checks of those devices in `snapshot`. Call it before the restore.
pub fn find(snapshot: &State, client: &Client) -> Vec<HealthCheck> {
    let mark = format!("{DEVICE}:{UDP}");
    // If the present devices cannot be read, none of them is known.
    let present: Vec<Node> = client.list("/v1/catalog/nodes", &[("node-meta", &mark)]).unwrap_or_default();
    let present: BTreeSet<&str> = present.iter().map(|node| node.node.as_str()).collect();
    let names = snapshot.keys_below(KEYS).filter_map(|entry| entry.key.strip_prefix(KEYS));
    let nodes = names.filter(|name| !present.contains(name)).filter_map(|name| snapshot.node(name));
    let devices = nodes
        .filter(|entry| entry.node.meta.as_ref().and_then(|meta| meta.get(DEVICE)).is_some_and(|kind| kind == UDP));
    let checks = devices.filter_map(|entry| entry.checks.get(CHECK));
    checks.filter(|check| check.status() == PASSING).map(|check| check.to_model()).collect()
}

/// Marks them after the restore, except those that have reported meanwhile.
///
/// # Errors
/// The servers refuse it, or do not answer.
pub fn mark(checks: &[HealthCheck], client: &Client) -> Result<(), ClientError> {
    for check in checks {
        let unknown = json!({
            "Node": check.node, "CheckID": CHECK, "Name": check.name, "ModifyIndex": check.modify_index,
            "Status": WARNING, "Output": DeviceOutput::Unknown(WHY).to_string(),
        });
        match client.put_object("/v1/txn", &json!([{"Check": {"Verb": "cas", "Check": unknown}}])) {
            Ok(_) => {}
            Err(ClientError::Status { status: 409, body, .. }) if has_changed(&body) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether the `body` of a failed transaction says that the check has another index by now.
fn has_changed(body: &str) -> bool {
    let errors = serde_json::from_str::<TxnReply>(body).ok().and_then(|reply| reply.errors).unwrap_or_default();
    errors.iter().any(|error| ErrorKind::of(&error.what) == ErrorKind::StaleIndex)
}

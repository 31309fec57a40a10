//! Corrects the states of devices after a restore, where no gateway can.
//!
//! - Servers that did not have a sleeping device, as after a lost disk, have no gateway that knows its last report. It becomes
//!   unknown, because the snapshot's `passing` could otherwise stand for a whole deadline.
//! - A gateway of a broker starts over if the snapshot lacks its session, and a last will comes only once. So an MQTT device keeps
//!   the state that it had before the restore.

use std::collections::BTreeMap;

use agent_base::{
    error_kind::ErrorKind,
    model::{HealthCheck, Node, PASSING, TxnReply, WARNING},
};
use agent_devices::{CHECK, DEVICE, IDENTIFIER, MQTT, UDP};
use agent_health::device::DeviceOutput;
use agent_store::state::{CheckRecord, State};
use serde_json::{Value, json};

use crate::cli::client::{Client, ClientError};

const UNHEARD: &str = "it has not reported since the restore";

/// Returns one transaction for each such device in `snapshot`. Call it before the restore.
///
/// # Errors
/// The present devices cannot be read.
pub fn corrections(snapshot: &State, client: &Client) -> Result<Vec<Value>, ClientError> {
    let saved = |kind| {
        let nodes = snapshot.nodes().filter(move |entry| meta(&entry.node, DEVICE) == Some(kind));
        nodes.filter_map(|entry| Some((&entry.node, entry.checks.get(CHECK)?)))
    };
    let mut transactions = Vec::new();
    if saved(UDP).chain(saved(MQTT)).next().is_none() {
        return Ok(transactions);
    }

    let sleeping = present(client, UDP)?;
    for (node, check) in saved(UDP) {
        if check.status() == PASSING && !sleeping.contains_key(&node.node) {
            transactions.push(json!([replace_check(check, WARNING, &DeviceOutput::Unknown(UNHEARD).to_string())]));
        }
    }

    let behind_brokers = present(client, MQTT)?;
    for (saved_node, saved_check) in saved(MQTT) {
        let Some((node, check)) = behind_brokers.get(&saved_node.node) else { continue };
        if check.status == saved_check.status() || meta(node, IDENTIFIER) != meta(saved_node, IDENTIFIER) {
            continue;
        }
        // The metadata names the retained messages that are older than the last will.
        let node = json!({"Node": node.node, "Address": node.address, "Meta": node.meta, "ModifyIndex": saved_node.modify_index});
        let replace_node = json!({"Node": {"Verb": "cas", "Node": node}});
        transactions.push(json!([replace_node, replace_check(saved_check, &check.status, &check.output)]));
    }
    Ok(transactions)
}

/// Applies them after the restore, except to devices that a gateway has written meanwhile.
///
/// # Errors
/// The servers refuse it, or do not answer.
pub fn apply(transactions: &[Value], client: &Client) -> Result<(), ClientError> {
    let mut result = Ok(());
    for transaction in transactions {
        match client.put_object("/v1/txn", transaction) {
            Ok(_) => {}
            Err(ClientError::Status { status: 409, body, .. }) if has_changed(&body) => {}
            // Only this device is refused.
            Err(error @ ClientError::Status { status: 409, .. }) => result = Err(error),
            Err(error) => return Err(error),
        }
    }
    result
}

/// Returns the nodes and checks of the servers' devices of a kind, by their names.
fn present(client: &Client, kind: &str) -> Result<BTreeMap<String, (Node, HealthCheck)>, ClientError> {
    let mark = format!("{DEVICE}:{kind}");
    let nodes: Vec<Node> = client.whole_list("/v1/catalog/nodes", &[("node-meta", &mark)])?;
    let checks: Vec<HealthCheck> = client.whole_list("/v1/health/state/any", &[("node-meta", &mark)])?;
    let mut nodes: BTreeMap<String, Node> = nodes.into_iter().map(|node| (node.node.clone(), node)).collect();
    let checks = checks.into_iter().filter(|check| check.check_id == CHECK);
    Ok(checks.filter_map(|check| Some((check.node.clone(), (nodes.remove(&check.node)?, check)))).collect())
}

fn meta<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.meta.as_ref()?.get(key).map(String::as_str)
}

/// Returns the operation that changes a check if it is still as in the snapshot.
fn replace_check(saved: &CheckRecord, status: &str, output: &str) -> Value {
    let check = json!({
        "Node": saved.node(), "CheckID": CHECK, "Name": saved.name(), "ModifyIndex": saved.modify_index,
        "Status": status, "Output": output,
    });
    json!({"Check": {"Verb": "cas", "Check": check}})
}

/// Whether the `body` of a failed transaction says that the node or check has another index by now.
fn has_changed(body: &str) -> bool {
    let errors = serde_json::from_str::<TxnReply>(body).ok().and_then(|reply| reply.errors).unwrap_or_default();
    errors.iter().any(|error| ErrorKind::of(&error.what) == ErrorKind::StaleIndex)
}

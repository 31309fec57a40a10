//! Reads and changes the records and nodes of devices that sleep, for `device add`, `rotate` and `remove`.

use agent_base::{
    error_kind::ErrorKind,
    model::{ByteString, DirEntry, NodeInfo, NodeServices},
};
use agent_devices::{KEYS, Record, is_name};
use agent_embedded::sleeping::Key;
use agent_health::NodeKind;
use clap::ArgMatches;
use serde_json::{Value, json};

use crate::cli::{
    client::{Client, ClientError},
    context::{Failure, single},
    flags,
};

/// How often a change is tried if a gateway changes the node at the same moment.
const TRIES: usize = 5;

/// A device as the cluster knows it.
pub struct Known {
    /// The record with its `ModifyIndex`.
    pub record: Option<(u64, Record)>,
    /// The node with its services, if the device has reported.
    pub node: Option<NodeServices>,
}

impl Known {
    /// Whether the node belongs to something else, such as an agent.
    pub fn is_foreign(&self) -> bool {
        self.node.clone().is_some_and(|found| !NodeKind::of(&(&NodeInfo::from(found)).into()).is_device())
    }
}

/// Returns the name in the arguments.
///
/// # Errors
/// There is none, or it cannot be the name of a device.
pub fn name(matches: &ArgMatches) -> Result<String, Failure> {
    let name = single(&flags::values(matches, "args"), "Missing NAME argument")?;
    check_name(&name)?;
    Ok(name)
}

/// Checks that gateways accept reports with this name.
///
/// # Errors
/// They do not.
pub fn check_name(name: &str) -> Result<(), String> {
    match is_name(name) {
        true => Ok(()),
        false => Err(format!(
            "{name:?} cannot be the name of a device: use 1 to 63 lower-case letters, digits and dashes, as in DNS"
        )),
    }
}

/// Whether a sleeping device with this name was added.
///
/// # Errors
/// A request has failed, or the record is damaged.
pub fn exists(client: &Client, name: &str) -> Result<bool, String> {
    Ok(is_name(name) && read(client, name)?.record.is_some())
}

/// Returns a random key.
///
/// # Errors
/// The system has no random data.
pub fn new_key() -> Result<Key, String> {
    let mut key = Key::default();
    getrandom::fill(&mut key).map_err(|error| format!("Error generating a key: {error}"))?;
    Ok(key)
}

/// Returns the operation that stores a record, unless it has changed since it had this `index`.
pub fn store(name: &str, record: &Record, index: u64) -> Value {
    let value = ByteString(serde_json::to_vec(record).expect("a record has no map"));
    json!({"KV": {"Verb": "cas", "Key": format!("{KEYS}{name}"), "Value": value, "Index": index}})
}

/// Changes a device: `change` returns the operations of a transaction. They must fail if the device was changed since it was
/// read, and are then made again.
///
/// # Errors
/// What `change` says, or why the cluster does not carry them out. Nothing was changed then.
pub fn change(
    client: &Client,
    name: &str,
    mut change: impl FnMut(Known) -> Result<Value, String>,
) -> Result<(), String> {
    let mut last = String::new();
    for _ in 0..TRIES {
        let operations = change(read(client, name)?)?;
        match client.put("/v1/txn", &[], operations.to_string()) {
            Ok(_) => return Ok(()),
            Err(ClientError::Status { status: 409, body }) if is_stale(&body) => last = body,
            Err(error) => return Err(format!("Error changing device {name}: {error}")),
        }
    }
    Err(format!("Error changing device {name}: another client is changing it at the same time: {last}"))
}

fn read(client: &Client, name: &str) -> Result<Known, String> {
    let failed = |error: ClientError| match error {
        ClientError::BareStatus(403) => format!(
            "Error reading device {name}: {error}. The token needs key:read for {KEYS}{name}, and node:write for {name}"
        ),
        error => format!("Error reading device {name}: {error}"),
    };
    let entries: Option<Vec<DirEntry>> = client.find(&format!("/v1/kv/{KEYS}{name}"), &[]).map_err(failed)?;
    let record = entries.into_iter().flatten().next().map(|entry| {
        let record = Record::parse(&entry.value.unwrap_or_default().0);
        Ok::<_, String>((entry.modify_index, record.map_err(|why| format!("Error in {KEYS}{name}: {why}"))?))
    });
    let node: Option<NodeServices> = client.get(&format!("/v1/catalog/node/{name}"), &[]).map_err(failed)?;
    // This route also finds a node whose ID begins with the name.
    let node = node.filter(|found| found.node.as_ref().is_some_and(|node| node.node.eq_ignore_ascii_case(name)));
    Ok(Known { record: record.transpose()?, node })
}

/// Whether a transaction has failed because somebody else has changed the same key or node. `body` is its answer.
fn is_stale(body: &str) -> bool {
    let answer: Value = serde_json::from_str(body).unwrap_or_default();
    let mut errors = answer["Errors"].as_array().into_iter().flatten().filter_map(|error| error["What"].as_str());
    errors.any(|what| ErrorKind::of(what) == ErrorKind::StaleIndex)
}

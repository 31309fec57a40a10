//! The part of `device list` that shows announcements on MQTT brokers that cannot be used. The gateways store them in keys.

use agent_base::model::NodeInfo;
use agent_devices::{BROKER, LOCKS, SERVICE, UNUSABLE, Unusable, UnusableList};
use serde::Serialize;

use super::brokers;
use crate::cli::{
    client::{Client, ClientError},
    context::{Context, Outcome},
    device::ota::orders::Pair,
    health::Snapshot,
    table::{columns, row},
};

/// A row of the table.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    broker: String,
    #[serde(flatten)]
    announcement: Unusable,
}

/// Prints only these announcements.
pub(crate) fn run(context: &mut Context<'_>, client: &Client, snapshot: &Snapshot, wants_json: bool) -> Outcome {
    let keys = keys(client)?;
    let (rows, outdated) = (rows(context, &keys)?, brokers::outdated(snapshot, &keys));
    if wants_json {
        context.say(&serde_json::to_string_pretty(&rows).map_err(|error| error.to_string())?);
    } else if !rows.is_empty() {
        context.say(&table(&rows));
    }
    warn(context, &outdated);
    if keys.iter().all(|key| key.session.is_empty()) {
        context.complain("No gateway reads an MQTT broker, so it is unknown which announcements cannot be used.");
    } else if rows.is_empty() && !outdated.is_empty() {
        context.complain("It is unknown which MQTT announcements cannot be used.");
    } else if rows.is_empty() && !wants_json {
        context.complain("No gateway has found an MQTT announcement that cannot be used.");
    }
    Ok(())
}

/// Prints them below the list of devices. The JSON of that list only has nodes, so there they are only counted.
pub(crate) fn append(context: &mut Context<'_>, client: &Client, snapshot: &Snapshot, wants_json: bool) {
    let may_have_broker = |node: &NodeInfo| {
        node.meta.as_ref().is_some_and(|meta| meta.contains_key(BROKER))
            || node.services.iter().flatten().any(|service| service.service == SERVICE)
    };
    let keys = keys(client);
    let outdated = brokers::outdated(snapshot, keys.as_deref().unwrap_or_default());
    match keys.and_then(|keys| rows(context, &keys)) {
        Ok(rows) if rows.is_empty() => {}
        Ok(rows) if wants_json => {
            context.complain(&format!("MQTT announcements that cannot be used: {}. -unusable lists them.", rows.len()));
        }
        Ok(rows) => context.say(&format!("\nThese MQTT announcements cannot be used:\n{}", table(&rows))),
        Err(why) if snapshot.nodes.iter().any(may_have_broker) => context.complain(&why),
        Err(_) => {}
    }
    warn(context, &[brokers::indistinct(&snapshot.nodes), outdated].concat());
}

fn warn(context: &mut Context<'_>, lines: &[String]) {
    lines.iter().for_each(|line| context.complain(&format!("Warning: {line}.")));
}

fn failed(error: ClientError) -> String {
    match error {
        ClientError::BareStatus(403) => format!(
            "ACLs hide from this token whether a gateway reads each MQTT broker, and which announcements cannot be used. It needs key:read for the prefix {LOCKS}."
        ),
        error => format!("Error reading the MQTT announcements that cannot be used: {error}"),
    }
}

/// Reads the locks and lists of all brokers.
fn keys(client: &Client) -> Result<Vec<Pair>, String> {
    let path = format!("/v1/kv/{LOCKS}");
    let pairs = client.find::<Vec<Pair>>(&path, &[("recurse", ""), ("stale", "")]).map_err(failed)?.unwrap_or_default();
    if pairs.is_empty() {
        // The servers leave out of a list what the token may not read, but refuse a single key.
        client.find::<Vec<Pair>>(&format!("{path}{}", &UNUSABLE[1..]), &[("stale", "")]).map_err(failed)?;
    }
    Ok(pairs)
}

/// Returns the lists of the brokers that a gateway reads.
fn rows(context: &mut Context<'_>, keys: &[Pair]) -> Result<Vec<Row>, String> {
    let mut rows = Vec::new();
    for pair in keys.iter().filter(|pair| !pair.session.is_empty()) {
        let Some(broker) = pair.key.strip_prefix(LOCKS).and_then(|rest| rest.strip_suffix(UNUSABLE)) else { continue };
        let list: UnusableList = serde_json::from_slice(&pair.bytes()).map_err(|error| failed(error.into()))?;
        if list.omitted > 0 {
            context.complain(&format!("At least {} more announcements on {broker:?} cannot be used.", list.omitted));
        }
        rows.extend(list.announcements.into_iter().map(|announcement| Row { broker: broker.to_owned(), announcement }));
    }
    Ok(rows)
}

fn table(rows: &[Row]) -> String {
    let cells =
        rows.iter().map(|Row { broker, announcement }| row([broker, &announcement.topic, &announcement.reason]));
    columns(&std::iter::once(row(["Broker", "Topic", "Reason"])).chain(cells).collect::<Vec<_>>())
}

//! Devices as they are in the catalog, and the transactions that change them.
//!
//! A device's node has no check `serfHealth`: the leader removes nodes with that check if they are no members.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use agent_base::{
    model::{self, DirEntry, HealthCheck, Map, Node, NodeService, TxnCheckOp, TxnKvOp, TxnNodeOp, TxnOp, TxnServiceOp},
    site,
    text::is_unprintable,
};
use agent_embedded::sleeping::Status;
pub use agent_health::device::{BROKER, CHECK, DEVICE, DeviceOutput, GATEWAY, IDENTIFIER, MQTT, Silence, UDP, WITHIN};
use serde::Deserialize;

use crate::{
    device::NEVER,
    record::{KEYS, Service},
};

/// Node metadata: the name that the owner has given such a device. It is missing if the device announces none, and so
/// are the next three.
pub const DISPLAY_NAME: &str = "display_name";
/// Node metadata: who has made the device.
pub const MANUFACTURER: &str = "manufacturer";
/// Node metadata: its model.
pub const MODEL: &str = "model";
/// Node metadata: the room or area in which it is.
pub const AREA: &str = "area";
/// Node metadata: topics whose retained message says that the device is available, but is older than its last will.
const STALE: &str = "stale_topics";
/// Node metadata: changes at each start of that gateway. So the node's index changes whenever a gateway takes it over.
const START: &str = "start";
/// Node metadata: when a gateway last wrote a datagram that had news or may have followed a report to another gateway, in Unix seconds. So
/// the node's index changes with each such report, and a gateway can tell whether its delayed report is newer.
const CHANGED_AT: &str = "changed_at";
/// Node metadata: how many seconds old that report was then. It is missing if the report was written at once.
const REPORT_DELAY: &str = "report_delay";

/// The longest value of [`About`] in characters. Node metadata may have 512 bytes.
const MAX_ABOUT: usize = 128;

/// What a device behind a broker says about itself. What it does not say is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct About {
    /// See [`DISPLAY_NAME`].
    pub name: Box<str>,
    pub manufacturer: Box<str>,
    pub model: Box<str>,
    pub area: Box<str>,
}

/// A device's node with its check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// `ModifyIndex` of the node. 0 if there is none yet.
    pub index: u64,
    /// The address from which the device has reported.
    pub address: Arc<str>,
    /// See [`GATEWAY`], or [`BROKER`] for a device behind one.
    pub gateway: Arc<str>,
    /// See [`START`].
    pub start: Arc<str>,
    /// See [`CHANGED_AT`]. `None` for a device behind a broker, and if a gateway before 0.4 has written the node.
    pub changed_at: Option<u64>,
    /// See [`REPORT_DELAY`].
    pub report_delay: u64,
    /// See [`IDENTIFIER`].
    pub id: Arc<str>,
    /// `None` if the node has none of this metadata.
    pub about: Option<Arc<About>>,
    /// See [`STALE`].
    pub stale: Arc<str>,
    /// See [`site::META`].
    pub site: Arc<str>,
    /// See [`WITHIN`]. [`NEVER`] if there is none.
    pub within: u32,
    /// Status of the check.
    pub status: Status,
    /// Output of the check.
    pub output: Arc<str>,
}

/// A change of the catalog. All of it is applied, or nothing.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// The device.
    pub name: Box<str>,
    /// The new content. Its `index` is the one that the node must still have.
    pub entry: Entry,
    /// Remove the node instead.
    pub is_removal: bool,
    /// The services to register, and the index that the device's record must still have. `None` leaves the services
    /// alone.
    pub record: Option<(u64, Vec<Service>)>,
}

impl About {
    /// Takes the fields in their order. Control characters could change the terminal of somebody who lists the device.
    pub fn new(fields: [&str; 4]) -> Self {
        let [name, manufacturer, model, area] = fields.map(|text| {
            let plain = text.trim().chars().map(|c| if is_unprintable(c) { ' ' } else { c });
            plain.take(MAX_ABOUT).collect::<String>().trim().into()
        });
        About { name, manufacturer, model, area }
    }

    /// Returns the keys of the metadata with their values.
    pub fn pairs(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let About { name, manufacturer, model, area } = self;
        [(DISPLAY_NAME, &**name), (MANUFACTURER, manufacturer), (MODEL, model), (AREA, area)].into_iter()
    }

    /// Whether the metadata would have none of it.
    pub fn is_empty(&self) -> bool {
        self.pairs().all(|(_, value)| value.is_empty())
    }
}

impl Entry {
    /// Whether the check already says that the device has broken its promise.
    pub fn is_late(&self) -> bool {
        self.status == Status::Critical && DeviceOutput::is_late(&self.output)
    }
}

impl Change {
    /// Returns the operations of the transaction. The first one changes the node. `common` is the metadata that all
    /// devices of this kind have.
    pub fn operations(&self, common: &Map<String>) -> Vec<TxnOp> {
        let Change { name, entry, is_removal, record } = self;
        let mut meta = common.clone();
        let gateway = if common.get(DEVICE).is_some_and(|kind| kind == MQTT) { BROKER } else { GATEWAY };
        let own = [
            (gateway, &entry.gateway),
            (START, &entry.start),
            (IDENTIFIER, &entry.id),
            (STALE, &entry.stale),
            (site::META, &entry.site),
        ];
        let about = entry.about.iter().flat_map(|about| about.pairs());
        let own =
            own.into_iter().map(|(key, value)| (key, &**value)).chain(about).filter(|(_, value)| !value.is_empty());
        meta.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
        if entry.within != NEVER {
            meta.insert(WITHIN.to_owned(), entry.within.to_string());
        }
        if let Some(date) = entry.changed_at {
            meta.insert(CHANGED_AT.to_owned(), date.to_string());
        }
        if entry.report_delay > 0 {
            meta.insert(REPORT_DELAY.to_owned(), entry.report_delay.to_string());
        }
        let node = Node {
            node: name.to_string(),
            address: entry.address.to_string(),
            meta: Some(meta),
            modify_index: entry.index,
            ..Node::default()
        };
        let verb = if *is_removal { "delete-cas" } else { "cas" };
        let mut operations = vec![TxnOp { node: Some(TxnNodeOp { verb: verb.to_owned(), node }), ..TxnOp::default() }];
        if *is_removal {
            return operations;
        }
        if let Some((index, services)) = record {
            let dir_ent = DirEntry { key: format!("{KEYS}{name}"), modify_index: *index, ..DirEntry::default() };
            let check = TxnKvOp { verb: "check-index".to_owned(), dir_ent };
            operations.push(TxnOp { kv: Some(check), ..TxnOp::default() });
            operations.extend(services.iter().map(|service| of_service(name, service)));
        }
        let check = HealthCheck {
            node: name.to_string(),
            check_id: CHECK.to_owned(),
            name: "Device".to_owned(),
            status: status_text(entry.status).to_owned(),
            output: entry.output.to_string(),
            ..HealthCheck::default()
        };
        operations.push(TxnOp { check: Some(TxnCheckOp { verb: "set".to_owned(), check }), ..TxnOp::default() });
        operations
    }
}

fn of_service(node: &str, service: &Service) -> TxnOp {
    let Service { name, port, tags } = service;
    let service = NodeService {
        id: name.clone(),
        service: name.clone(),
        port: (*port).into(),
        tags: Some(tags.clone()),
        ..NodeService::default()
    };
    let set = TxnServiceOp { verb: "set".to_owned(), node: node.to_owned(), service };
    TxnOp { service: Some(set), ..TxnOp::default() }
}

/// Reply to `Catalog.ListNodes`, as far as gateways need it. It borrows all texts: copies of those of 10,000 nodes
/// would leave holes of some megabytes in the memory.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct NodeRows<'a> {
    #[serde(borrow)]
    nodes: Option<Vec<NodeRow<'a>>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NodeRow<'a> {
    #[serde(borrow)]
    node: Cow<'a, str>,
    #[serde(borrow)]
    address: Cow<'a, str>,
    #[serde(borrow)]
    meta: MetaRow<'a>,
    modify_index: u64,
}

/// The metadata of a device: see [`GATEWAY`], [`BROKER`], [`IDENTIFIER`], [`START`], [`CHANGED_AT`], [`REPORT_DELAY`],
/// [`WITHIN`], [`STALE`] and [`About`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct MetaRow<'a> {
    #[serde(borrow)]
    gateway: Cow<'a, str>,
    #[serde(borrow)]
    broker: Cow<'a, str>,
    #[serde(borrow)]
    identifier: Cow<'a, str>,
    #[serde(borrow)]
    start: Cow<'a, str>,
    #[serde(borrow)]
    changed_at: Cow<'a, str>,
    #[serde(borrow)]
    report_delay: Cow<'a, str>,
    #[serde(borrow)]
    within: Cow<'a, str>,
    #[serde(borrow)]
    display_name: Cow<'a, str>,
    #[serde(borrow)]
    manufacturer: Cow<'a, str>,
    #[serde(borrow)]
    model: Cow<'a, str>,
    #[serde(borrow)]
    area: Cow<'a, str>,
    #[serde(borrow)]
    stale_topics: Cow<'a, str>,
    #[serde(borrow)]
    site: Cow<'a, str>,
}

/// Reply to `Health.ChecksInState`, as far as gateways need it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct CheckRows<'a> {
    #[serde(borrow)]
    health_checks: Option<Vec<CheckRow<'a>>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CheckRow<'a> {
    #[serde(borrow)]
    node: Cow<'a, str>,
    #[serde(borrow, rename = "CheckID")]
    check_id: Cow<'a, str>,
    #[serde(borrow)]
    status: Cow<'a, str>,
    #[serde(borrow)]
    output: Cow<'a, str>,
}

/// Combines nodes that have the metadata of a device with their checks. Leaves out members of the cluster that have
/// taken the name of a device.
pub(crate) fn entries(nodes: NodeRows<'_>, checks: CheckRows<'_>) -> BTreeMap<String, Entry> {
    let (mut members, mut of_devices) = (HashSet::new(), HashMap::new());
    for check in checks.health_checks.unwrap_or_default() {
        match &*check.check_id {
            model::SERF_HEALTH => drop(members.insert(check.node)),
            CHECK => drop(of_devices.insert(check.node, (check.status, check.output))),
            _ => {}
        }
    }
    let nodes = nodes.nodes.unwrap_or_default().into_iter().filter(|node| !members.contains(&node.node));
    // Many devices have the same gateway, and those behind a broker or a router the same address.
    let mut known = HashSet::<Arc<str>>::new();
    let mut share = |text: &str| {
        let text = known.get(text).cloned().unwrap_or_else(|| text.into());
        known.insert(text.clone());
        text
    };
    let devices = nodes.map(|NodeRow { node, address, meta, modify_index }| {
        // Without its check, the device is written again at its next report.
        let (status, output) = of_devices.remove(&node).unwrap_or_default();
        let about = About::new([&meta.display_name, &meta.manufacturer, &meta.model, &meta.area]);
        let entry = Entry {
            index: modify_index,
            address: share(&address),
            gateway: share(if meta.broker.is_empty() { &meta.gateway } else { &meta.broker }),
            start: share(&meta.start),
            changed_at: meta.changed_at.parse().ok(),
            report_delay: meta.report_delay.parse().unwrap_or(0),
            id: share(&meta.identifier),
            about: (!about.is_empty()).then(|| Arc::new(about)),
            stale: share(&meta.stale_topics),
            site: share(&meta.site),
            within: meta.within.parse().unwrap_or(NEVER),
            status: status_of(&status),
            output: output.into(),
        };
        (node.into_owned(), entry)
    });
    devices.collect()
}

fn status_of(text: &str) -> Status {
    match text {
        model::PASSING => Status::Passing,
        model::WARNING => Status::Warning,
        _ => Status::Critical,
    }
}

/// Returns the word for a status in the catalog.
pub(crate) fn status_text(status: Status) -> &'static str {
    match status {
        Status::Passing => model::PASSING,
        Status::Warning => model::WARNING,
        Status::Critical => model::CRITICAL,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes as gateways have written them: of the first release, and since nodes have identifiers. Never rewrite these
    /// texts.
    const NODES: &str = r#"{"Nodes": [
        {"Node": "kitchen", "Address": "10.0.0.4", "ModifyIndex": 7,
         "Meta": {"device": "udp", "gateway": "gw-a", "start": "56050098", "within": "300"}},
        {"Node": "lamp", "Address": "10.0.0.9", "ModifyIndex": 8, "Meta": {"device": "mqtt", "broker": "mq:1883"}},
        {"Node": "soil", "Address": "10.0.0.9", "ModifyIndex": 9,
         "Meta": {"device": "mqtt", "broker": "mq:1883", "identifier": "0x02", "within": "7200"}}
    ]}"#;

    /// A node since devices describe themselves. Never rewrite this text.
    const DESCRIBED: &str = r#"{"Nodes": [
        {"Node": "datchik-1", "Address": "10.0.0.7", "ModifyIndex": 10,
         "Meta": {"device": "mqtt", "broker": "mq:1883", "identifier": "0x03", "display_name": "Датчик 1",
                  "manufacturer": "Aqara", "model": "T1", "area": "Hall", "stale_topics": "a/status+b/status"}}
    ]}"#;

    /// A node with a site. Never rewrite this text.
    const AT_SITE: &str = r#"{"Nodes": [
        {"Node": "door", "Address": "10.0.0.4", "ModifyIndex": 11,
         "Meta": {"device": "udp", "gateway": "gw-a", "start": "56050098", "within": "300", "site": "acme"}}
    ]}"#;

    /// A node with the date of its report. Never rewrite this text.
    const DATED: &str = r#"{"Nodes": [
        {"Node": "door", "Address": "10.0.0.4", "ModifyIndex": 12,
         "Meta": {"device": "udp", "gateway": "gw-a", "start": "56050098", "within": "300", "changed_at": "1798761600"}}
    ]}"#;

    /// A node whose report was written late. Never rewrite this text.
    const DELAYED: &str = r#"{"Nodes": [
        {"Node": "door", "Address": "10.0.0.4", "ModifyIndex": 13,
         "Meta": {"device": "udp", "gateway": "gw-a", "start": "56050098", "within": "300", "changed_at": "1798761600",
                  "report_delay": "42"}}
    ]}"#;

    #[test]
    fn nodes_of_all_releases_are_read_and_written_as_they_were() {
        [NODES, DESCRIBED, AT_SITE, DATED, DELAYED].into_iter().for_each(read_and_write);
    }

    fn read_and_write(nodes: &str) {
        let all: serde_json::Value = serde_json::from_str(nodes).unwrap();
        let entries = entries(serde_json::from_str(nodes).unwrap(), CheckRows::default());
        for (row, (name, entry)) in all["Nodes"].as_array().unwrap().iter().zip(entries) {
            let common = Map::from([(DEVICE.to_owned(), row["Meta"]["device"].as_str().unwrap().to_owned())]);
            let change = Change { name: name.into(), entry, is_removal: false, record: None };
            let written = change.operations(&common).remove(0).node.unwrap().node;
            assert_eq!(serde_json::to_value(written.meta).unwrap(), row["Meta"]);
            assert_eq!((written.node, written.modify_index), (row["Node"].as_str().unwrap().to_owned(), index(row)));
        }
    }

    fn index(row: &serde_json::Value) -> u64 {
        row["ModifyIndex"].as_u64().unwrap()
    }
}

//! Devices that sleep, or that are behind an MQTT broker, as gateways write them into the catalog.

use std::collections::BTreeMap;

use agent_base::{
    listed::NodeView,
    model::{Map, is_zero},
};
use serde::Serialize;

use super::reported;

/// Node metadata: how the device reports. Other nodes do not have it.
pub const DEVICE: &str = "device";
/// Node metadata: the broker of a device behind one, as `HOST:PORT`. The gateway that reads it looks after the node.
pub const BROKER: &str = "broker";
/// Node metadata: the node of the gateway that has heard the device last.
pub const GATEWAY: &str = "gateway";
/// Node metadata: the device's promise in seconds.
pub const WITHIN: &str = "within";
/// ID of the check.
pub const CHECK: &str = "device";
/// The output of the check of a device that has broken its promise begins with this, and with the time of its last report.
pub const LATE: &str = "no report since ";
/// The output of a passing MQTT device begins with this if other devices share all its availability topics.
pub const ONLY_SHARED: &str = "online, but only by ";

/// Node metadata in which an MQTT device describes itself.
pub(crate) const ABOUT: [&str; 4] = ["display_name", "manufacturer", "model", "area"];

/// What the web UI shows about a device.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Row<'a> {
    address: &'a str,
    /// The gateway or the broker.
    gateway: &'a str,
    /// In how many seconds it promised to report again. 0 if it made no promise.
    #[serde(skip_serializing_if = "is_zero")]
    within: u32,
    /// When it has last reported, if it is late.
    #[serde(skip_serializing_if = "str::is_empty")]
    last: &'a str,
    report: BTreeMap<&'a str, &'a str>,
    /// The metadata of [`ABOUT`] that it has.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    about: BTreeMap<&'static str, &'a str>,
}

impl<'a> Row<'a> {
    pub fn new(node: &NodeView<'a>) -> Self {
        let meta = |key: &str| node.meta.and_then(|meta: &Map<String>| meta.get(key)).map_or("", String::as_str);
        let output = node.checks.iter().find(|check| check.id() == CHECK).map_or("", |check| check.output());
        let last = output.strip_prefix(LATE).and_then(|rest| rest.split(',').next()).unwrap_or_default();
        Row {
            address: node.address,
            gateway: if meta(BROKER).is_empty() { meta(GATEWAY) } else { meta(BROKER) },
            within: meta(WITHIN).parse().unwrap_or_default(),
            last,
            report: reported(output).collect(),
            about: ABOUT.into_iter().map(|key| (key, meta(key))).filter(|(_, value)| !value.is_empty()).collect(),
        }
    }
}

//! Devices that sleep, or that are behind an MQTT broker, as gateways write them into the catalog.

use std::{collections::BTreeMap, fmt};

use agent_base::{
    listed::NodeView,
    model::{CRITICAL, Map, is_zero},
};
use serde::Serialize;

use super::reported;

/// The keys with the records of sleeping devices begin with this. The name follows.
pub const KEYS: &str = "lictor/devices/";
/// The keys that decide which gateway reads a broker begin with this. `HOST:PORT` follows.
pub const LOCKS: &str = "lictor/mqtt/";
/// Node metadata: how the device reports. Other nodes may have it as a label, so ask [`NodeKind`](crate::NodeKind).
pub const DEVICE: &str = "device";
/// The value of [`DEVICE`] for devices that report by datagrams.
pub const UDP: &str = "udp";
/// The value of [`DEVICE`] for devices behind an MQTT broker.
pub const MQTT: &str = "mqtt";
/// Node metadata: by what such a device tells itself apart from all others. Gateways of the first release did not write
/// it.
pub const IDENTIFIER: &str = "identifier";
/// Node metadata: the broker of a device behind one, as `HOST:PORT`. The gateway that reads it looks after the node.
pub const BROKER: &str = "broker";
/// Node metadata: the node of the gateway that has heard the device last.
pub const GATEWAY: &str = "gateway";
/// Node metadata: the device's promise in seconds.
pub const WITHIN: &str = "within";
/// ID of the check.
pub const CHECK: &str = "device";

/// Node metadata in which an MQTT device describes itself.
pub(crate) const ABOUT: [&str; 4] = ["display_name", "manufacturer", "model", "area"];

/// The output of a device's check. It is the only place in the catalog that says why a device has its status, and gateways
/// of all versions read each other's. So the beginnings of these texts never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceOutput<'a> {
    /// The device has missed its deadline.
    Late(Silence<'a>),
    /// The deadline has passed, but the gateway could not have received a report.
    Unheard(Silence<'a>),
    /// Why nobody knows whether the device works.
    Unknown(&'a str),
    /// An MQTT device is available, but other devices share all its availability topics. This names them.
    OnlyShared(&'a str),
    /// Early gateways made the devices of an unreachable broker critical, with this whole text.
    BrokerLost(&'a str),
    /// What the device or its availability topics report.
    Report(&'a str),
}

/// A missed deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Silence<'a> {
    /// The time of the last report, in RFC 3339.
    pub since: &'a str,
    /// The deadline in seconds.
    pub within: u32,
    /// The output before the deadline, if there was one.
    pub before: Option<&'a str>,
}

const LATE: &str = "no report since ";
const DEADLINE: &str = ", promised within ";
const BEFORE: &str = " Before: ";
const UNKNOWN: &str = "unknown: ";
const ONLY_SHARED: &str = "online, but only by ";
const BROKER_LOST: [&str; 2] = ["the MQTT broker ", "no gateway reads the MQTT broker "];

impl<'a> DeviceOutput<'a> {
    /// Reads an output. Any text that gateways do not write themselves is a [`DeviceOutput::Report`].
    pub fn parse(output: &'a str) -> Self {
        if let Some(why) = output.strip_prefix(UNKNOWN) {
            Silence::parse(why).map_or(Self::Unknown(why), Self::Unheard)
        } else if let Some(topics) = output.strip_prefix(ONLY_SHARED) {
            Self::OnlyShared(topics)
        } else if BROKER_LOST.iter().any(|start| output.starts_with(start)) {
            Self::BrokerLost(output)
        } else {
            Silence::parse(output).map_or(Self::Report(output), Self::Late)
        }
    }

    /// Whether an output says that the device has missed its deadline.
    pub fn is_late(output: &str) -> bool {
        matches!(DeviceOutput::parse(output), DeviceOutput::Late(_))
    }
}

impl<'a> Silence<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (since, rest) = text.strip_prefix(LATE)?.split_once(DEADLINE)?;
        let (within, rest) = rest.split_once(" s.")?;
        Some(Silence { since, within: within.parse().ok()?, before: rest.strip_prefix(BEFORE) })
    }
}

impl fmt::Display for DeviceOutput<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Late(Silence { since, within, before }) => {
                write!(f, "{LATE}{since}{DEADLINE}{within} s.")?;
                before.map_or(Ok(()), |before| write!(f, "{BEFORE}{before}"))
            }
            Self::Unheard(silence) => write!(f, "{UNKNOWN}{}", Self::Late(silence)),
            Self::Unknown(why) => write!(f, "{UNKNOWN}{why}"),
            Self::OnlyShared(topics) => write!(f, "{ONLY_SHARED}{topics}"),
            Self::BrokerLost(text) | Self::Report(text) => f.write_str(text),
        }
    }
}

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
    /// Whether its last report is known to be within its deadline.
    #[serde(skip_serializing_if = "is_zero")]
    on_time: bool,
    report: BTreeMap<&'a str, &'a str>,
    /// The metadata of [`ABOUT`] that it has.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    about: BTreeMap<&'static str, &'a str>,
}

impl<'a> Row<'a> {
    pub fn new(node: &NodeView<'a>) -> Self {
        let meta = |key: &str| node.meta.and_then(|meta: &Map<String>| meta.get(key)).map_or("", String::as_str);
        let check = node.checks.iter().find(|check| check.id() == CHECK);
        let output = check.map_or("", |check| check.output());
        // A broker also reports that a device is offline.
        let is_offline = !meta(BROKER).is_empty() && check.is_some_and(|check| check.status() == CRITICAL);
        let (last, on_time) = match DeviceOutput::parse(output) {
            DeviceOutput::Late(silence) => (silence.since, false),
            DeviceOutput::Report(_) | DeviceOutput::OnlyShared(_) => ("", !is_offline),
            DeviceOutput::Unheard(_) | DeviceOutput::Unknown(_) | DeviceOutput::BrokerLost(_) => ("", false),
        };
        Row {
            address: node.address,
            gateway: if meta(BROKER).is_empty() { meta(GATEWAY) } else { meta(BROKER) },
            within: meta(WITHIN).parse().unwrap_or_default(),
            last,
            on_time,
            report: reported(output).collect(),
            about: ABOUT.into_iter().map(|key| (key, meta(key))).filter(|(_, value)| !value.is_empty()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_outputs_are_read_and_written_unchanged() {
        use DeviceOutput::*;
        let silence = |before| Silence { since: "2027-01-15T08:00:00Z", within: 60, before };
        let late = "no report since 2027-01-15T08:00:00Z, promised within 60 s.";
        let [lost, abandoned] =
            ["the MQTT broker mq:1883 cannot be reached: timeout", "no gateway reads the MQTT broker mq:1883 any more"];
        for (text, output) in [
            (late, Late(silence(None))),
            (&format!("{late} Before: "), Late(silence(Some("")))),
            (&format!("unknown: {late} Before: battery=80"), Unheard(silence(Some("battery=80")))),
            (&format!("unknown: {lost}"), Unknown(lost)),
            ("online, but only by lwt, which other devices share", OnlyShared("lwt, which other devices share")),
            (lost, BrokerLost(lost)),
            (abandoned, BrokerLost(abandoned)),
            // Words of a device decide nothing.
            ("pump/state: lost the MQTT broker today", Report("pump/state: lost the MQTT broker today")),
            ("no report since breakfast", Report("no report since breakfast")),
        ] {
            assert_eq!((DeviceOutput::parse(text), output.to_string().as_str()), (output, text));
        }
    }
}

//! The IP address of ESPHome devices. It is not in their announcements, but on a topic of its own.

use std::{collections::BTreeMap, net::IpAddr};

use serde_json::{Map, Value};

use super::{
    entity::{DeviceInfo, Entity, is_reachable},
    subscriptions::Subscriptions,
    topic,
};

/// Begins that topic. The device's host name follows, which is also the `NODE_ID` of its announcements.
pub(super) const PREFIX: &str = "esphome/discover/";

/// Returns the topic for a device that may run ESPHome, whose identifier is its MAC address.
pub(super) fn address_topic(node_id: &str, device: &DeviceInfo) -> Option<String> {
    let is_mac = device.id.len() == 12 && device.id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_mac
        .then(|| format!("{PREFIX}{node_id}"))
        .filter(|topic| topic::check(topic).is_ok() && !topic::has_wildcard(topic))
}

/// Returns the addresses that were last published for these entities.
pub(super) fn addresses<'a>(entities: impl Iterator<Item = &'a Entity>, topics: &Subscriptions) -> Vec<IpAddr> {
    let by_topic: BTreeMap<_, _> =
        entities.filter_map(|it| Some((it.address_topic.as_deref()?, &*it.device))).collect();
    by_topic.into_iter().filter_map(|(topic, device)| address(topics.last(topic)?.1, device)).collect()
}

/// Reads a message on that topic. It may be from other hardware that had the same host name.
fn address(payload: &[u8], device: &DeviceInfo) -> Option<IpAddr> {
    let root: Map<String, Value> = serde_json::from_slice(payload).ok()?;
    root.get("mac")?.as_str().filter(|mac| mac.eq_ignore_ascii_case(&device.id))?;
    // A device with IPv6 has several addresses.
    ["ip", "ip1", "ip2", "ip3", "ip4"]
        .iter()
        .filter_map(|key| root.get(*key)?.as_str()?.parse().ok())
        .find(is_reachable)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::catalog::About;

    #[test]
    fn invalid_messages_and_host_names_give_no_address() {
        let (id, about) = ("a0b1c2d3e4f5", About::default());
        let device =
            DeviceInfo { id: id.into(), identifiers: Vec::new(), connections: Vec::new(), about, address: None };
        let of = |ip: Value| address(json!({"mac": id, "ip": ip}).to_string().as_bytes(), &device);
        assert_eq!(of("10.0.0.5".into()), Some([10, 0, 0, 5].into()));
        for ip in [json!(5), json!(null), json!("lamp.local"), json!("0.0.0.0"), json!("127.0.0.1")] {
            assert_eq!(of(ip), None);
        }
        for payload in [&b""[..], b"{", b"[]", b"\xff", br#"{"ip": "10.0.0.5"}"#, br#"{"ip": "10.0.0.5", "mac": 1}"#] {
            assert_eq!(address(payload, &device), None, "{payload:?}");
        }
        for name in ["+", "#", "a\0", &"a".repeat(2000)] {
            assert_eq!(address_topic(name, &device), None, "{name:?}");
        }
    }
}

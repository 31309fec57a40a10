//! Tasmota's own format of announcements, and its messages about deep sleep.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use serde_json::{Map, Value};

use super::{
    availability::{Mode, Rule, Source},
    discovery::{connection, identifier},
    entity::{Announcement, DeviceInfo, Entity, is_reachable, promise},
    topic,
};
use crate::catalog::About;

/// Begins the topics of its announcements.
pub(super) const PREFIX: &str = "tasmota/discovery/";
/// A device's clock may have any time zone.
const CLOCK_ERROR: Duration = Duration::from_secs(24 * 60 * 60);

/// Reads an announcement. The whole device is one entity.
///
/// # Errors
/// Why it describes no device.
pub(super) fn parse(payload: &[u8]) -> Result<Announcement, String> {
    let root: Map<String, Value> =
        serde_json::from_slice(payload).map_err(|error| format!("it is not a JSON object: {error}"))?;
    let word = |key: &str| root.get(key).and_then(Value::as_str).filter(|word| !word.is_empty());
    let part = |key: &str| word(key).filter(|word| word.len() <= topic::MAX_TOPIC);
    let id = identifier(word("mac").ok_or("it has no `mac`")?.to_owned())?;
    let (own, full) = (part("t").ok_or("it has no `t`")?, part("ft").ok_or("it has no `ft`")?);
    let prefix = root.get("tp").and_then(|prefixes| prefixes.get(2)?.as_str()).ok_or("it has no `tp`")?;
    let mut full = full.to_owned();
    let values =
        [("%prefix%", prefix), ("%topic%", own), ("%id%", &id), ("%hostname%", word("hn").unwrap_or_default())];
    for (name, value) in values {
        if full.len().max(value.len()) > topic::MAX_TOPIC {
            return Err("its topic is too long".to_owned());
        }
        full = full.replace(name, value);
    }
    let topic = |name: &str| {
        // The firmware does the same.
        let topic = format!("{full}/{name}").replace("///", "/").replace("//", "/");
        let checked = if topic::has_wildcard(&topic) { Err("has a wildcard") } else { topic::check(&topic) };
        checked.map(|()| topic).map_err(|why| format!("its topic {why}"))
    };
    let source = Source {
        topic: topic("LWT")?,
        template: None,
        is_unsupported: false,
        available: word("onln").unwrap_or("Online").to_owned(),
        not_available: word("ofln").unwrap_or("Offline").to_owned(),
    };
    let device = DeviceInfo {
        identifiers: vec![id.clone()],
        connections: vec![connection("mac", &id)],
        id,
        about: About::new(
            [word("dn").or(word("hn")), Some("Tasmota"), word("md"), None].map(Option::unwrap_or_default),
        ),
        address: word("ip").and_then(|ip| ip.parse().ok()).filter(is_reachable),
    };
    let entity = Entity {
        device: Arc::new(device),
        unique_id: None,
        is_enabled: true,
        rule: Some(Arc::new(Rule { mode: Mode::Latest, sources: vec![Arc::new(source)] })),
        state: Some(topic("STATE")?),
        expire_after: None,
        sleep: Some(topic("DEEPSLEEP")?),
        address_topic: None,
        more_states: Vec::new(),
    };
    Ok(Announcement { entities: [(String::new(), Ok(entity))].into(), defects: Vec::new() })
}

/// Reads how long a device sleeps, and returns within how many seconds it promises to be back.
pub(super) fn sleep(payload: &[u8]) -> Option<u32> {
    let message: Value = serde_json::from_slice(payload).ok()?;
    let times = message.get("DeepSleep")?;
    let time = |name: &str| times.get(name).and_then(Value::as_u64);
    let seconds = time("Wakeup")?.checked_sub(time("DeepSleep")?)?;
    // Its clock is wrong by up to a tenth while it sleeps, and it needs some time to connect.
    Some(promise(seconds.saturating_mul(5) / 4))
}

/// Returns when a sleep began, if the device should have woken up long before `date`.
pub(super) fn overdue_since(payload: &[u8], date: SystemTime) -> Option<SystemTime> {
    let message: Value = serde_json::from_slice(payload).ok()?;
    let since = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(message["DeepSleep"]["DeepSleep"].as_u64()?))?;
    let within = Duration::from_secs(sleep(payload)?.into());
    date.duration_since(since).is_ok_and(|age| age > within + CLOCK_ERROR).then_some(since)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sleep_with_invalid_times_is_not_overdue() {
        let date = SystemTime::UNIX_EPOCH + 10 * CLOCK_ERROR;
        let of = |times: Value| overdue_since(json!({"DeepSleep": times}).to_string().as_bytes(), date);
        assert_eq!(of(json!({"DeepSleep": 0, "Wakeup": 60})), Some(SystemTime::UNIX_EPOCH));
        for [start, end] in [[json!(u64::MAX), json!(u64::MAX)], [json!(-1), json!(60)], [json!(60), json!("later")]] {
            assert_eq!(of(json!({"DeepSleep": start, "Wakeup": end})), None);
        }
        assert_eq!((of(json!([])), overdue_since(b"[", date)), (None, None));
    }

    #[test]
    fn announcements_and_sleeps() {
        let mut config = json!({
            "ip": "192.168.7.40", "dn": "Door", "fn": ["Door", null], "hn": "tasmota-D3E4F5-1", "mac": "A0B1C2D3E4F5",
            "md": "Generic", "ty": 0, "if": 0, "ofln": "Offline", "onln": "Online", "state": ["OFF", "ON"], "sw": "14.4.1",
            "t": "tasmota_D3E4F5", "ft": "%prefix%/%topic%/", "tp": ["cmnd", "stat", "tele"], "dslp": 1, "ver": 1,
        });
        let entity = |config: &Value| parse(config.to_string().as_bytes()).unwrap().entities[""].clone().unwrap();
        let door = entity(&config);
        assert_eq!(door.device.id, "A0B1C2D3E4F5");
        assert_eq!(door.device.about, About::new(["Door", "Tasmota", "Generic", ""]));
        assert_eq!(door.device.address, Some([192, 168, 7, 40].into()));
        assert_eq!(door.topics().collect::<Vec<_>>(), ["tele/tasmota_D3E4F5/DEEPSLEEP", "tele/tasmota_D3E4F5/LWT"]);
        config["ft"] = "home//%prefix%/%id%".into();
        assert_eq!(entity(&config).topics().last(), Some("home/tele/A0B1C2D3E4F5/LWT"));
        assert!(parse(b"{\"mac\": \"A0B1C2D3E4F5\"}").is_err());
        let asleep = r#"{"DeepSleep":{"Time":"2026-12-22T02:35:00","DeepSleep":1766370000,"Wakeup":1766370300}}"#;
        assert_eq!(sleep(asleep.as_bytes()), Some(375));
        assert_eq!(sleep(br#"{"DeepSleep":{"DeepSleep":1766370300,"Wakeup":1766370000}}"#), None);
    }
}

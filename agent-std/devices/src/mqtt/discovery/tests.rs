//! What is read besides availability, which `mqtt/tests/recorded.rs` compares with Home Assistant.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::{PROMISE, catalog::About, mqtt::tasmota};

fn parsed(platform: &str, value: &Value) -> Result<Announcement, String> {
    parse(platform, value.to_string().as_bytes()).map(Option::unwrap)
}

fn device(described: Value) -> Arc<DeviceInfo> {
    parsed("light", &json!({"dev": described})).unwrap().entities[""].clone().unwrap().device
}

#[test]
fn devices_describe_themselves() {
    let lamp = device(json!({"ids": [7, "b"], "name": "La\u{1b}mp ", "mf": "IKEA", "mdl_id": "E27", "sa": "Hall"}));
    assert_eq!(lamp.id, "7");
    assert_eq!(lamp.about, About::new(["La mp", "IKEA", "E27", "Hall"]));
    let relay = device(json!({"connections": [["mac", "02-5B-26-A8-DC-12"]]}));
    assert_eq!(relay.id, "02-5B-26-A8-DC-12");
    assert_eq!(relay.connections, ["mac:025b26a8dc12"]);
}

#[test]
fn only_a_reachable_ip_address_is_the_devices_own() {
    for (key, value, address) in [
        ("cu", json!("http://192.0.2.78/"), Some("192.0.2.78")),
        ("configuration_url", json!("https://admin:p@ss@192.0.2.78:8443?a=1"), Some("192.0.2.78")),
        ("cu", json!("http://[2001:db8::7]/#/x"), Some("2001:db8::7")),
        ("cu", json!("http://[2001:db8::7]:81"), Some("2001:db8::7")),
        ("cns", json!([["mac", "02:5b:26:a8:dc:12"], ["ip", "192.0.2.9"]]), Some("192.0.2.9")),
        ("cns", json!([["ip", "0.0.0.0"]]), None),
        ("cu", json!("http://127.0.0.1:8080"), None),
        ("cu", json!("https://example.com/192.0.2.78"), None),
    ] {
        let found = device(json!({"ids": "a", key: value})).address;
        assert_eq!(found.map(|address| address.to_string()).as_deref(), address, "{value}");
    }
}

#[test]
fn what_cannot_be_used_is_explained() {
    let with = |key: &str, value: Value| json!({"dev": {"ids": "a"}, "stat_t": "s", key: value});
    let many: Object = (0..=MAX_ENTITIES).map(|number| (number.to_string(), json!({}))).collect();
    for (platform, value, why) in [
        ("light", json!([]), "not a JSON object"),
        ("light", json!({"name": "garden", "state_topic": "a"}), "names no device"),
        ("light", json!({"device": {"name": "garden"}}), "no identifier"),
        ("light", json!({"device": {"ids": "a".repeat(513)}}), "more than 512 bytes"),
        ("light", with("avty_t", json!("a\u{0}")), "`availability_topic` has a control character"),
        ("light", with("avty", json!(["a"])), "not an object"),
        ("light", with("avty", json!(vec![json!({"t": "a"}); 17])), "more than 16 topics"),
        ("light", with("avty", json!({"t": "a", "val_tpl": " ".repeat(5000)})), "more than 4096 bytes"),
        ("light", with("avty_mode", json!("ALL")), "not all, any or latest"),
        ("sensor", with("exp_aft", json!("soon")), "not a number of seconds"),
        ("device", with("avty_t", json!("a")), "no object `components`"),
        ("device", with("cmps", many.into()), "more than 1000 components"),
    ] {
        let error = parsed(platform, &value).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

/// Home Assistant refuses this message, and earlier releases have read it.
#[test]
fn components_also_inherit_the_base_topic() {
    let cellar = json!({"~": "cellar/", "dev": {"ids": "a"}, "avty_t": "~lwt", "cmps": {
        "a": {"p": "sensor", "stat_t": "~a", "exp_aft": 4_000_000_000_u64}, "gone": {"p": "sensor"},
    }});
    let entities = parsed("device", &cellar).unwrap().entities;
    assert_eq!(entities.keys().collect::<Vec<_>>(), ["a"]);
    let sensor = entities["a"].as_ref().unwrap();
    assert_eq!(sensor.topics().collect::<Vec<_>>(), ["cellar/lwt", "cellar/a"]);
    assert_eq!(sensor.expire_after, Some(*PROMISE.end()));
}

proptest! {
    #[test]
    fn any_payload_is_survived(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(parse("sensor", &bytes).is_err());
        prop_assert!(tasmota::parse(&bytes).is_err());
        prop_assert_eq!(tasmota::sleep(&bytes), None);
    }

    #[test]
    fn any_values_are_survived(values in proptest::collection::vec(proptest::option::weighted(0.3, value()), 13)) {
        let keys = ["~", "dev", "avty", "avty_t", "avty_mode", "exp_aft", "stat_t", "cmps", "cdevs", "mac", "t", "ft", "tp"];
        let mut root = json!({"dev": {"ids": "a"}, "mac": "a", "t": "a", "ft": "%topic%", "tp": ["a", "b", "c"]});
        for (key, value) in keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))) {
            root[key] = value;
        }
        let all = [parsed("sensor", &root), parsed("device", &root), tasmota::parse(root.to_string().as_bytes())];
        for entity in all.into_iter().flatten().flat_map(|found| found.entities.into_values().flatten()) {
            prop_assert!(!entity.device.id.is_empty());
            prop_assert!(entity.topics().all(rumqttc::valid_filter));
            prop_assert!(entity.expire_after.is_none_or(|seconds| PROMISE.contains(&seconds)));
        }
    }
}

/// A value of JSON that has some of the keys.
fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "[~a/+#é%]{0,4}".prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        let keys = vec!["ids", "t", "p", "name", "exp_aft", "stat_t", "avty", "val_tpl", "cns", "cu", "cdev", "cmps"];
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            proptest::collection::vec((proptest::sample::select(keys), inner), 0..4)
                .prop_map(|pairs| pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()),
        ]
    })
}

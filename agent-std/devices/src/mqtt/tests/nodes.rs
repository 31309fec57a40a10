//! Each device has one node, and keeps it.

use std::collections::BTreeMap;

use agent_embedded::sleeping::Status::{Critical, Passing};
use proptest::prelude::*;
use serde_json::json;

use super::{LAMP, bench::Bench, entity};
use crate::catalog::Entry;

fn names(bench: &Bench) -> Vec<&str> {
    bench.catalog.keys().map(String::as_str).collect()
}

#[test]
#[cfg(feature = "templates")]
fn nodes_of_earlier_releases_keep_their_names() {
    for (node, id) in [("1", "0x01"), ("1-0x01", "0x01"), ("1", ""), ("datchik-1", "0x01")] {
        let mut bench = Bench::new();
        bench.write(LAMP, entity("Датчик 1", "0x01"));
        bench.write("0x01/status", "online");
        bench.pass(2);
        let mut entry = bench.catalog.remove("datchik-1").unwrap();
        entry.about = None;
        entry.id = id.into();
        bench.catalog.insert(node.to_owned(), entry);
        for _ in 0..2 {
            bench.take_over();
            assert_eq!(names(&bench), [node]);
            assert_eq!(
                bench.catalog[node].about.as_deref(),
                Some(&crate::catalog::About::new(["Датчик 1", "", "", ""]))
            );
        }
    }
}

#[test]
fn a_device_that_is_not_announced_any_more_keeps_its_node() {
    let mut bench = Bench::new();
    bench.tell(LAMP, &entity("Smoke", "a").to_string(), false);
    bench.write("a/status", "offline");
    bench.pass(2);
    bench.take_over();
    bench.pass_overdue();
    bench.write("homeassistant/light/b/config", entity("Smoke", "b"));
    bench.write("b/status", "online");
    bench.pass(2);
    assert_eq!(names(&bench), ["smoke", "smoke-b"]);
    assert_eq!(bench.status("smoke-b"), Some(Passing));
}

#[test]
fn a_device_keeps_its_node_whichever_identifier_comes_first() {
    let mut bench = Bench::new();
    let devices = [json!({"ids": "x", "cns": [["mac", "AA:BB"]], "name": "Plug"}), json!({"cns": [["mac", "aabb"]]})];
    for (key, device) in ["b", "a"].into_iter().zip(devices) {
        bench.write(&format!("homeassistant/switch/{key}/config"), json!({"avty_t": "plug", "dev": device}));
    }
    bench.write("plug", "online");
    bench.pass(2);
    assert_eq!(names(&bench), ["plug"]);
    bench.take_over();
    assert_eq!(names(&bench), ["plug"]);
}

#[test]
fn an_esphome_device_has_the_address_that_it_publishes() {
    const MAC: &str = "a0b1c2d3e4f5";
    let start = |bench: &mut Bench, name: &str, published| {
        bench.write(&format!("esphome/discover/{name}"), published);
        bench.write(&format!("{name}/status"), "online");
        let config = json!({"avty_t": format!("{name}/status"), "dev": {"ids": MAC, "name": name}});
        bench.write(&format!("homeassistant/light/{name}/light/config"), config);
        bench.pass(3);
        bench.catalog[name].address.to_string()
    };
    let mut bench = Bench::new();
    assert_eq!(start(&mut bench, "hall", json!({"ip": "10.0.0.5", "mac": "000000000001"})), "10.0.0.9");
    assert_eq!(start(&mut bench, "hall", json!({"ip": "10.0.0.6", "mac": MAC})), "10.0.0.6");
    assert_eq!(start(&mut bench, "porch", json!({"ip": "fe80::1", "ip1": "10.0.0.7", "mac": MAC})), "10.0.0.7");
    for restart in [Bench::take_over, Bench::reconnect] {
        restart(&mut bench);
        assert_eq!((names(&bench), &*bench.catalog["porch"].address), (vec!["porch"], "10.0.0.7"));
    }
    // An address is no sign of life.
    bench.write("porch/status", "offline");
    bench.write("esphome/discover/porch", json!({"ip": "10.0.0.8", "mac": MAC}));
    bench.pass(5);
    assert_eq!((bench.status("porch"), &*bench.catalog["porch"].address), (Some(Critical), "10.0.0.8"));
}

#[test]
fn the_address_of_a_former_host_name_is_not_used() {
    for [old, new] in [["a", "b"], ["b", "a"]] {
        let mut bench = Bench::new();
        for (host, ip, status) in [(old, "10.0.0.5", "offline"), (new, "10.0.0.6", "online")] {
            bench.write(&format!("esphome/discover/{host}"), json!({"ip": ip, "mac": "a0b1c2d3e4f5"}));
            bench.write(&format!("{host}/status"), status);
            let config = json!({"avty_t": format!("{host}/status"), "dev": {"ids": "a0b1c2d3e4f5", "name": "Porch"}});
            bench.write(&format!("homeassistant/light/{host}/light/config"), config);
            bench.pass(3);
        }
        for status in ["online", "offline"] {
            bench.write(&format!("{new}/status"), status);
            bench.take_over();
            assert_eq!(&*bench.catalog["porch"].address, "10.0.0.6", "{new} {status}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn n_identifiers_are_n_nodes(devices in proptest::collection::btree_map("[aA_я]{1,3}(_smoke_detector_1)?", "(Smoke|Smoke a|я|)", 1..20)) {
        let mut bench = Bench::new();
        bench.foreign.push("smoke-a");
        for (number, (id, name)) in devices.iter().enumerate() {
            bench.write(&format!("homeassistant/light/{number}/config"), entity(name, id));
            bench.write(&format!("{id}/status"), "online");
        }
        bench.pass(10);
        let nodes = |bench: &Bench| -> BTreeMap<String, String> {
            bench.catalog.iter().map(|(node, entry)| (entry.id.to_string(), node.clone())).collect()
        };
        let before = nodes(&bench);
        prop_assert!(before.keys().eq(devices.keys()), "{before:?}");
        bench.take_over();
        prop_assert_eq!(bench.catalog.len(), devices.len());
        prop_assert_eq!(nodes(&bench), before);
    }
}

#[test]
fn misplaced_announcements_and_silent_devices_are_listed() {
    let mut bench = Bench::new();
    let listed = |bench: &Bench| -> Vec<String> {
        let list = bench.announced.unusable(bench.now, &bench.gateway);
        list.announcements.into_iter().map(|one| one.reason).collect()
    };
    for rest in
        ["config", "a/config", "light/a/b/c/config", "light/a/b/c/d/e/config", "light/a/Config", "light/a/b/config/"]
    {
        let topic = &format!("homeassistant/{rest}");
        assert!(bench.announced.filters().iter().any(|filter| rumqttc::matches(topic, filter)));
        bench.write(topic, super::entity("Lamp", "a"));
        assert_eq!(listed(&bench), ["its topic is not homeassistant/PLATFORM/[NODE_ID/]OBJECT_ID/config"]);
        bench.write(topic, "");
    }
    bench.write(super::LAMP, super::entity("Lamp", "a"));
    bench.pass(5);
    assert_eq!(listed(&bench), [""; 0]);
    bench.pass(10);
    assert_eq!(listed(&bench), ["the device \"Lamp\" has no node yet, because there was no message on a/status"]);
    bench.write("a/status", "online");
    bench.pass(2);
    assert_eq!(listed(&bench), [""; 0]);
    // A sensor is online, but has not sent its first state.
    let mut sensor = super::entity("Soil", "b");
    sensor["exp_aft"] = 600.into();
    bench.write("homeassistant/sensor/soil/config", sensor);
    bench.write("b/status", "online");
    bench.pass(15);
    assert_eq!(listed(&bench), ["the device \"Soil\" has no node yet, because there was no message on b/state"]);
    bench.write("b/state", 21);
    bench.pass(2);
    assert_eq!(listed(&bench), [""; 0]);
}

#[test]
fn an_announcement_may_begin_with_a_byte_order_mark() {
    let mut bench = Bench::new();
    bench.write(LAMP, format!("\u{feff}{}\r\n", entity("Lamp", "a")));
    bench.write("a/status", "online");
    bench.pass(2);
    assert_eq!(bench.status("lamp"), Some(Passing));
}

#[test]
fn new_hardware_gets_the_name_of_the_device_that_it_replaces() {
    for ([old, new], topic) in [(["a", "b"], LAMP), (["b", "a"], LAMP), (["a", "b"], "homeassistant/light/b/config")] {
        let mut bench = Bench::new();
        bench.write(LAMP, entity("Lamp", old));
        bench.write(&format!("{old}/status"), "offline");
        bench.pass(20);
        if topic != LAMP {
            bench.write(LAMP, "");
        }
        bench.write(topic, entity("Lamp", new));
        bench.write(&format!("{new}/status"), "online");
        bench.pass(3);
        assert_eq!(names(&bench), ["lamp"]);
        assert_eq!((&*bench.catalog["lamp"].id, bench.status("lamp")), (new, Some(Passing)));
    }
}

#[test]
fn a_device_does_not_overwrite_a_dead_one_to_which_a_restore_has_given_its_name() {
    for (said, status) in [("online", Passing), ("offline", Critical)] {
        for is_same_index in [true, false] {
            let mut bench = Bench::new();
            bench.write(LAMP, entity("Lamp", "b"));
            bench.write("b/status", said);
            bench.pass(20);
            let live = bench.catalog["lamp"].clone();
            let index = if is_same_index { live.index } else { 500 };
            bench.catalog.insert("lamp".to_owned(), Entry { id: "a".into(), status: Critical, index, ..live.clone() });
            bench.catalog.insert("lamp-2".to_owned(), Entry { index: 501, ..live });
            bench.pass(200);
            let nodes: Vec<_> = bench.catalog.iter().map(|(name, it)| (name.as_str(), &*it.id, it.status)).collect();
            assert_eq!(nodes, [("lamp", "a", Critical), ("lamp-2", "b", status)], "{is_same_index}");
        }
    }
}

#[test]
fn a_failure_is_written_again_if_a_restored_node_has_another_identifier_of_the_device() {
    let mut bench = Bench::new();
    bench.write(LAMP, json!({"avty_t": "lamp", "dev": {"ids": ["a", "m"], "name": "Lamp"}}));
    bench.write("lamp", "offline");
    bench.pass(20);
    let live = bench.catalog["lamp"].clone();
    assert_eq!((&*live.id, live.status), ("a", Critical));
    bench.catalog.insert("lamp".to_owned(), Entry { id: "m".into(), status: Passing, index: 500, ..live });
    bench.pass(70);
    assert_eq!((names(&bench), bench.status("lamp")), (vec!["lamp"], Some(Critical)));
}

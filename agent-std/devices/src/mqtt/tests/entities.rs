//! How the entities of a device are combined, and which announcements are listed as unusable.

use agent_embedded::sleeping::Status::{Critical, Passing, Warning};
use serde_json::{Value, json};

use super::{LAMP, bench::Bench, entity};

/// Announces an entity of the device `lamp` that needs all these topics.
fn announce(bench: &mut Bench, key: &str, topics: &[&str], more: Value) {
    let list: Vec<Value> = topics.iter().map(|topic| json!({"t": topic})).collect();
    let mut config = json!({"avty": list, "avty_mode": "all", "dev": {"ids": "lamp", "name": "Lamp"}});
    config.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
    bench.write(&format!("homeassistant/light/{key}/config"), config);
    topics.iter().for_each(|topic| bench.write(topic, "online"));
    bench.pass(2);
}

fn unusable(bench: &Bench) -> Vec<String> {
    let list = bench.announced.unusable(bench.now, &bench.gateway).announcements;
    list.iter().map(|one| format!("{}: {}", one.topic.trim_start_matches("homeassistant/"), one.reason)).collect()
}

#[test]
fn an_entity_of_the_bridge_is_no_sign_of_life() {
    for own in [&["bridge", "lamp"][..], &["lamp"]] {
        let mut bench = Bench::new();
        announce(&mut bench, "link", &["bridge"], Value::Null);
        announce(&mut bench, "light", own, Value::Null);
        if own.len() == 1 {
            announce(&mut bench, "other", &["bridge"], json!({"dev": {"ids": "other"}}));
        }
        bench.write("lamp", "offline");
        bench.pass(2);
        assert_eq!(bench.status("lamp"), Some(Critical));
        bench.write("lamp", "online");
        bench.write("bridge", "offline");
        bench.pass(2);
        assert_ne!(bench.status("lamp"), Some(Passing));
    }
}

#[test]
fn a_device_notices_when_others_share_its_topic() {
    let mut bench = Bench::new();
    announce(&mut bench, "light", &["lwt"], Value::Null);
    bench.write("homeassistant/light/other/config", json!({"avty_t": "lwt", "dev": {"ids": "other"}}));
    bench.pass(35);
    assert_eq!(&*bench.catalog["lamp"].output, "online, but only by lwt, which other devices share");
    bench.write("homeassistant/light/other/config", "");
    bench.pass(35);
    assert_eq!(&*bench.catalog["lamp"].output, "online");
}

#[test]
fn an_entity_with_an_extra_condition_does_not_make_its_device_critical() {
    let mut bench = Bench::new();
    ["a", "b", "c"].iter().for_each(|key| announce(&mut bench, key, &["bridge", "car"], Value::Null));
    announce(&mut bench, "charged", &["bridge", "car", "charging"], Value::Null);
    for (topic, status) in [("charging", Warning), ("car", Critical)] {
        bench.write(topic, "offline");
        bench.pass(2);
        assert_eq!(bench.status("lamp"), Some(status));
    }
}

#[test]
fn an_entity_that_is_added_under_another_name_hides_no_dead_device() {
    let made = json!({"ids": "lamp", "name": "Lamp", "mf": "Espressif"});
    for (own, device, added) in [
        (1, json!({"ids": "lamp", "name": "Lamp"}), "lamp"),
        (1, made, "Lamp sensor"),
        (3, json!({"ids": "lamp", "name": "Lamp"}), "Lamp sensor"),
    ] {
        let mut bench = Bench::new();
        (0..own).for_each(|key| announce(&mut bench, &key.to_string(), &["lamp"], json!({"dev": device})));
        announce(&mut bench, "extra", &["script"], json!({"dev": {"ids": "lamp", "name": added}}));
        bench.write("lamp", "offline");
        for _ in 0..2 {
            bench.pass(5);
            assert_eq!(bench.nodes().iter().map(|node| node.1).collect::<Vec<_>>(), [Warning], "{own} {added}");
            assert_eq!(unusable(&bench), [""; 0]);
            bench.take_over();
        }
    }
}

#[test]
fn the_next_gateway_completes_a_rename_that_was_refused() {
    let mut bench = Bench::new();
    announce(&mut bench, "old", &["old"], Value::Null);
    let before = bench.catalog.clone();
    announce(&mut bench, "new", &["new"], json!({"dev": {"ids": "lamp", "name": "Light"}}));
    bench.catalog = before;
    bench.take_over();
    assert_eq!((bench.nodes().len(), bench.status("light")), (1, Some(Passing)));
}

#[test]
fn entities_that_disagree_are_a_warning() {
    let mut bench = Bench::new();
    announce(&mut bench, "a", &["a"], Value::Null);
    announce(&mut bench, "b", &["b"], Value::Null);
    bench.write("b", "offline");
    bench.pass(2);
    assert_eq!(bench.status("lamp"), Some(Warning));
    assert_eq!(&*bench.catalog["lamp"].output, "1 of 2 entities are not available. b: offline");
}

#[test]
fn a_leftover_does_not_count() {
    let renamed = [Value::Null, json!({"dev": {"ids": "lamp", "name": "Light"}})];
    let moved = [json!({"uniq_id": "x"}), json!({"uniq_id": "x"})];
    for ([old, new], node) in [(renamed, "light"), (moved, "lamp")] {
        let mut bench = Bench::new();
        announce(&mut bench, "a-old", &["old"], old);
        announce(&mut bench, "new", &["new"], new);
        for _ in 0..2 {
            bench.write("new", "offline");
            bench.pass(2);
            bench.take_over();
            bench.pass_overdue();
            assert_eq!(bench.nodes().len(), 1);
            assert_eq!(bench.status(node), Some(Critical));
            bench.write("new", "online");
            assert_eq!(bench.status(node), Some(Passing));
            bench.take_over();
        }
    }
}

#[test]
fn a_leftover_stays_one_after_a_failover() {
    let renamed = [Value::Null, json!({"dev": {"ids": "lamp", "name": "Light"}})];
    let moved = [json!({"uniq_id": "x"}), json!({"uniq_id": "x"})];
    for ([old, new], node) in [(renamed, "light"), (moved, "lamp")] {
        for (key, last) in [("a-old", "offline"), ("z-old", "offline"), ("a-old", "online"), ("z-old", "online")] {
            let mut bench = Bench::new();
            announce(&mut bench, key, &["old"], old.clone());
            bench.write("old", last);
            announce(&mut bench, "new", &["new"], new.clone());
            let listed = unusable(&bench);
            assert_eq!(listed.len(), 1);
            let holds = |bench: &mut Bench, status| {
                bench.pass_overdue();
                assert_eq!((bench.nodes().len(), bench.status(node)), (1, Some(status)), "{key} {last}");
                assert_eq!(unusable(bench), listed);
            };
            for _ in 0..2 {
                bench.take_over();
                holds(&mut bench, Passing);
            }
            // Deleting its retained message is no sign of life.
            bench.write("old", "");
            holds(&mut bench, Passing);
            bench.kept.insert("old".to_owned(), last.to_owned());
            bench.kept.insert("new".to_owned(), "offline".to_owned());
            bench.take_over();
            holds(&mut bench, Critical);
            // The device goes back to its old topics.
            bench.write("old", "online");
            assert_eq!(bench.status(node), Some(Passing));
        }
    }
}

#[test]
fn a_late_last_will_does_not_undo_a_rename() {
    for restart in [|_: &mut Bench| {}, Bench::take_over, Bench::reconnect] {
        for is_online_first in [false, true] {
            let mut bench = Bench::new();
            announce(&mut bench, "old", &["old"], Value::Null);
            bench.pass(1000);
            if is_online_first {
                bench.write("new", "online");
            }
            let renamed = json!({"avty_t": "new", "dev": {"ids": "lamp", "name": "Light"}});
            bench.write("homeassistant/light/new/config", renamed);
            if !is_online_first {
                bench.write("new", "online");
            }
            bench.pass(5);
            let listed = unusable(&bench);
            restart(&mut bench);
            bench.pass(60);
            bench.write("old", "offline");
            bench.pass_overdue();
            assert_eq!((bench.nodes().len(), bench.status("light")), (1, Some(Passing)));
            assert_eq!(unusable(&bench), listed);
            bench.write("new", "offline");
            bench.pass(5);
            assert_eq!(bench.status("light"), Some(Critical));
        }
    }
}

#[test]
fn a_clone_that_fails_much_later_is_no_leftover() {
    let mut bench = Bench::new();
    announce(&mut bench, "a", &["a"], Value::Null);
    announce(&mut bench, "b", &["b"], json!({"dev": {"ids": "lamp", "name": "Light"}}));
    bench.pass(400);
    bench.write("a", "offline");
    bench.pass(5);
    assert_eq!(bench.status("light"), Some(Warning));
    bench.take_over();
    bench.pass_overdue();
    assert_eq!(bench.status("light"), Some(Warning));
}

#[test]
fn a_device_is_renamed_while_the_gateway_is_disconnected() {
    let mut bench = Bench::new();
    announce(&mut bench, "old", &["old"], Value::Null);
    let renamed = json!({"avty_t": "new", "dev": {"ids": "lamp", "name": "Light"}}).to_string();
    for (topic, payload) in [("homeassistant/light/new/config", &*renamed), ("new", "online"), ("old", "offline")] {
        bench.kept.insert(topic.to_owned(), payload.to_owned());
    }
    bench.reconnect();
    bench.pass_overdue();
    assert_eq!((bench.nodes().len(), bench.status("light")), (1, Some(Passing)));
}

#[test]
fn a_device_that_never_speaks_is_shown() {
    let mut bench = Bench::new();
    bench.write(LAMP, entity("Lamp", "a"));
    bench.write("homeassistant/sensor/soil/config", json!({"stat_t": "soil", "exp_aft": 600, "dev": {"ids": "soil"}}));
    bench.write("homeassistant/sensor/fast/config", json!({"stat_t": "fast", "exp_aft": 5, "dev": {"ids": "fast"}}));
    bench.pass(8);
    assert_eq!(bench.nodes(), [("fast", Critical, 5)]);
    bench.pass_overdue();
    assert_eq!(bench.status("lamp"), Some(Warning));
    assert_eq!(bench.status("soil"), Some(Warning));
    bench.take_over();
    assert_eq!(bench.status("soil"), Some(Warning));
    bench.pass(600);
    assert_eq!(bench.status("soil"), Some(Critical));
}

#[test]
fn what_cannot_be_used_is_listed_until_it_is_fixed() {
    let mut bench = Bench::new();
    bench.write(LAMP, entity("Lamp", "a"));
    bench.write("a/status", "online");
    bench.write(LAMP, "{");
    bench.write("homeassistant/button/b/config", json!({"dev": {"ids": "b", "name": "Bell"}}));
    let components = json!({"fine": {"p": "light", "avty_t": "c/+"}, "odd": {"p": "sensor", "exp_aft": 5}});
    bench.write("homeassistant/device/c/config", json!({"dev": {"ids": "c"}, "cmps": components}));
    bench.announced.take_oversized("homeassistant/device/d/config", 600_000);
    bench.announced.take_oversized("camera/picture", 600_000);
    bench.pass(2);
    assert_eq!(
        unusable(&bench),
        [
            "button/b/config: no entity of the device \"Bell\" has an availability topic or `expire_after`",
            "device/c/config: component odd: it has `expire_after`, but no `state_topic`",
            "device/c/config: the availability topic c/+ has a wildcard, and is never read",
            "device/d/config: it has 600000 bytes, which is more than a gateway reads",
            "light/lamp/config: it is not a JSON object: EOF while parsing an object at line 1 column 1",
        ]
    );
    assert_eq!(bench.status("lamp"), Some(Passing), "a broken update leaves the entity as it was");
    assert_eq!(bench.status("c"), Some(Warning));
    bench.write(LAMP, entity("Lamp", "a"));
    ["button/b", "device/c", "device/d"].iter().for_each(|one| bench.write(&format!("homeassistant/{one}/config"), ""));
    bench.pass(2);
    assert_eq!(unusable(&bench), [""; 0]);
}

#[test]
fn a_last_will_that_matches_neither_payload_is_listed() {
    let mut bench = Bench::new();
    announce(&mut bench, "light", &["lamp"], Value::Null);
    bench.write("lamp", "");
    assert_eq!(unusable(&bench), [""; 0]);
    bench.write("lamp", "Offline");
    bench.pass(5);
    let why = r#"may have failed, but a message is ignored: lamp says "Offline", and not "online" or "offline""#;
    assert_eq!(unusable(&bench), [format!("light/light/config: the device \"Lamp\" {why}")]);
    assert_eq!(bench.status("lamp"), Some(Passing));
    bench.write("lamp", "online");
    assert_eq!(unusable(&bench), [""; 0]);
}

#[test]
fn a_leftover_is_listed_until_it_is_deleted() {
    let renamed = [Value::Null, json!({"dev": {"ids": "lamp", "name": "Light"}})];
    let moved = [json!({"uniq_id": "x"}), json!({"uniq_id": "x"})];
    for ([old, new], why) in [(renamed, "gives its device another name"), (moved, "has the same `unique_id`")] {
        let mut bench = Bench::new();
        announce(&mut bench, "old", &["old"], old);
        announce(&mut bench, "new", &["new"], new);
        assert_eq!(
            unusable(&bench),
            [format!("light/old/config: it is a leftover: homeassistant/light/new/config {why}")]
        );
        bench.write("homeassistant/light/old/config", "");
        bench.pass(2);
        assert_eq!(unusable(&bench), [""; 0]);
    }
}

#[test]
fn a_message_of_the_bridge_makes_no_entity_a_leftover() {
    let mut bench = Bench::new();
    announce(&mut bench, "other", &["bridge"], json!({"dev": {"ids": "other"}}));
    announce(&mut bench, "light", &["lamp"], json!({"uniq_id": "x"}));
    announce(&mut bench, "link", &["bridge"], json!({"uniq_id": "x"}));
    bench.write("lamp", "offline");
    bench.write("bridge", "online");
    bench.pass(5);
    assert_eq!(bench.status("lamp"), Some(Critical));
}

#[test]
fn a_shared_connection_or_alias_hides_no_dead_device() {
    let apart = &[Critical, Passing][..];
    for (names, mac, alias, expected) in [
        (["x", "x"], "unknown", None, apart),
        (["x", "x"], "00:00:00:00:00:00", None, apart),
        (["a", "b"], "de:ad:be:ef:fe:ed", None, apart),
        (["x", "x"], "de:ad:be:ef:fe:ed", None, &[Warning]),
        (["a", "b"], "", Some("hub"), &[Warning]),
    ] {
        let mut bench = Bench::new();
        for (id, name) in ["a", "b"].into_iter().zip(names) {
            let device = json!({"ids": [id, alias.unwrap_or(id)], "name": name, "cns": [["mac", mac]]});
            announce(&mut bench, id, &[id], json!({"dev": device}));
        }
        bench.write("a", "offline");
        bench.write("b", "online");
        bench.pass(5);
        for _ in 0..2 {
            assert_eq!(bench.nodes().iter().map(|node| node.1).collect::<Vec<_>>(), expected, "{names:?} {mac}");
            bench.take_over();
        }
    }
}

#[test]
fn a_device_without_components_is_listed() {
    for components in [json!({}), json!({"a": {"p": "sensor"}})] {
        let mut bench = Bench::new();
        bench.write("homeassistant/device/a/config", json!({"dev": {"ids": "a"}, "cmps": components}));
        assert_eq!(unusable(&bench), ["device/a/config: it has no components, or only removes some"]);
    }
}

#[test]
fn an_entity_that_is_in_use_beside_its_successor_is_no_leftover() {
    let mut bench = Bench::new();
    announce(&mut bench, "a", &["a"], Value::Null);
    announce(&mut bench, "b", &["b"], json!({"dev": {"ids": "lamp", "name": "Light"}}));
    bench.write("a", "online");
    bench.write("a", "offline");
    bench.write("b", "online");
    bench.pass(5);
    assert_eq!(bench.status("light"), Some(Warning));
    assert_eq!(unusable(&bench), [""; 0]);
}

#[test]
fn a_dead_device_stays_listed_while_its_node_is_denied() {
    let mut bench = Bench::new();
    announce(&mut bench, "other", &["other"], json!({"dev": {"ids": "other"}}));
    announce(&mut bench, "light", &["lamp"], Value::Null);
    bench.denied = Some("lamp");
    bench.write("lamp", "offline");
    bench.pass(200);
    assert_eq!(unusable(&bench), ["light/light/config: the gateway's token may not write the node lamp"]);
    assert_eq!(bench.announced.refused_node(&bench.gateway), Some("lamp"));
    bench.denied = None;
    bench.pass(100);
    assert_eq!(bench.status("lamp"), Some(Critical));
    assert_eq!(unusable(&bench), [""; 0]);
}

#[test]
#[cfg(feature = "templates")]
fn a_message_that_needs_an_unsupported_function_makes_its_entity_unknown() {
    let mut bench = Bench::new();
    let template = "{{ 'online' if value == 'up' else states('x') }}";
    bench.write(LAMP, json!({"avty_t": "lamp", "avty_tpl": template, "dev": {"ids": "lamp"}}));
    for (message, status) in [("up", Passing), ("down", Warning), ("up", Passing)] {
        bench.write("lamp", message);
        bench.pass(5);
        assert_eq!(bench.status("lamp"), Some(status));
    }
}

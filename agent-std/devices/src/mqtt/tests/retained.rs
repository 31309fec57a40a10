//! Retained messages never make a dead device healthy.

use std::time::Duration;

use agent_embedded::sleeping::Status::{Critical, Passing, Warning};
use serde_json::json;

use super::{DOOR, DOOR_SLEEPS, LAMP, bench::Bench, entity, tasmota};

/// Restarts the gateway and the broker, and checks each time that the node is still critical.
fn stays_critical(bench: &mut Bench, node: &str) {
    for restart in [Bench::pass_overdue, Bench::take_over, Bench::reconnect, Bench::pass_overdue, Bench::take_over] {
        assert_eq!(bench.status(node), Some(Critical), "{:?}", bench.catalog);
        restart(bench);
    }
    assert_eq!(bench.status(node), Some(Critical), "{:?}", bench.catalog);
}

fn lamp() -> Bench {
    let mut bench = Bench::new();
    bench.write(LAMP, entity("Lamp", "a"));
    bench.write("a/status", "online");
    bench.pass(2);
    assert_eq!(bench.status("lamp"), Some(Passing));
    bench
}

#[test]
fn retained_messages_have_no_order() {
    for (will, other, is_retained) in [("a", "b", true), ("b", "a", true), ("a", "b", false)] {
        let mut bench = Bench::new();
        bench.write(LAMP, json!({"avty": [{"t": "a"}, {"t": "b"}], "dev": {"ids": "relay"}}));
        bench.write(other, "online");
        bench.pass(2);
        if is_retained {
            bench.write(will, "offline")
        } else {
            bench.tell(will, "offline", false)
        }
        bench.pass(2);
        stays_critical(&mut bench, "relay");
        bench.write(will, "online");
        assert_eq!(bench.status("relay"), Some(Passing));
    }
}

#[test]
fn a_device_that_has_died_without_a_gateway_does_not_stay_passing() {
    let mut bench = Bench::new();
    bench.write(LAMP, json!({"avty": [{"t": "a"}, {"t": "b"}], "dev": {"ids": "relay"}}));
    bench.write("b", "online");
    bench.pass(2);
    bench.kept.insert("a".to_owned(), "offline".to_owned());
    bench.take_over();
    bench.pass_overdue();
    assert_eq!(bench.status("relay"), Some(Warning));
    assert!(bench.catalog["relay"].output.starts_with("unknown: retained messages disagree"));
}

#[test]
fn a_last_will_that_is_not_retained_lasts() {
    let mut bench = lamp();
    bench.tell("a/status", "offline", false);
    bench.tell("a/state", "written by a bridge", false);
    bench.pass(2);
    assert_eq!(&*bench.catalog["lamp"].stale, "a/status");
    stays_critical(&mut bench, "lamp");
    bench.write(LAMP, entity("Light", "a"));
    bench.pass(2);
    stays_critical(&mut bench, "light");
    bench.write("a/status", "online");
    assert_eq!(bench.status("light"), Some(Passing));
    assert_eq!(&*bench.catalog["light"].stale, "");
}

#[test]
fn a_broker_that_has_crashed_revives_nothing() {
    let mut bench = lamp();
    let saved = bench.kept.clone();
    bench.write("a/status", "offline");
    bench.pass(2);
    bench.kept = saved;
    bench.reconnect();
    stays_critical(&mut bench, "lamp");
    // It may as well have come back just before the gateway did. Then it shows this with its next state.
    bench.tell("a/state", "on", false);
    assert_eq!(bench.status("lamp"), Some(Passing));
}

#[test]
fn devices_that_return_just_before_the_gateway_recover_with_a_sign_of_life() {
    for (sign, payload) in [("a/state", "1"), ("a/status", "online")] {
        let mut bench = Bench::new();
        bench.write(DOOR, tasmota());
        bench.write("homeassistant/sensor/bridge/config", json!({"avty_t": "bridge", "dev": {"ids": "bridge"}}));
        for id in ["a", "b", "dead"] {
            let topics = json!([{"t": "bridge"}, {"t": format!("{id}/status")}]);
            let config =
                json!({"avty": topics, "avty_mode": "all", "stat_t": format!("{id}/state"), "dev": {"ids": id}});
            bench.write(&format!("homeassistant/sensor/{id}/config"), config);
            bench.write(&format!("{id}/status"), if id == "dead" { "offline" } else { "online" });
        }
        bench.write("bridge", "offline");
        bench.write("tele/door/LWT", "Offline");
        bench.pass(5);
        bench.kept.insert("bridge".to_owned(), "online".to_owned());
        bench.kept.insert("tele/door/LWT".to_owned(), "Online".to_owned());
        bench.reconnect();
        let statuses = |bench: &Bench| ["a", "b", "bridge", "dead", "door"].map(|node| bench.catalog[node].status);
        assert_eq!(statuses(&bench), [Critical; 5]);
        assert!(bench.catalog["door"].output.ends_with("but only a live message proves it"));
        bench.tell(sign, payload, false);
        assert_eq!(statuses(&bench), [Passing, Passing, Passing, Critical, Critical], "{sign}");
        bench.tell("tele/door/STATE", "{}", false);
        assert_eq!(bench.status("door"), Some(Passing));
    }
}

#[test]
fn a_device_with_two_bridges_revives_neither() {
    let mut bench = Bench::new();
    bench.write("homeassistant/sensor/hub/config", json!({"avty_t": "hub", "dev": {"ids": "hub"}}));
    let tag =
        json!({"avty": [{"t": "hub"}, {"t": "other"}], "avty_mode": "any", "stat_t": "tag", "dev": {"ids": "tag"}});
    bench.write("homeassistant/sensor/tag/config", tag);
    bench.write("hub", "online");
    bench.pass(2);
    bench.tell("hub", "offline", false);
    bench.pass(5);
    bench.take_over();
    bench.tell("tag", "1", false);
    bench.write("other", "online");
    stays_critical(&mut bench, "hub");
}

#[test]
fn a_device_that_has_come_back_without_a_gateway_is_passing() {
    let mut bench = lamp();
    bench.write("a/status", "offline");
    bench.pass(2);
    bench.kept.insert("a/status".to_owned(), "online".to_owned());
    bench.take_over();
    assert_eq!(bench.status("lamp"), Some(Passing));
}

#[test]
fn a_crash_of_the_broker_revives_no_device_whose_failure_is_not_stored_yet() {
    for seconds in [5, 100] {
        let mut bench = lamp();
        let saved = bench.kept.clone();
        bench.denied = Some("lamp");
        bench.write("a/status", "offline");
        bench.pass(seconds);
        bench.kept = saved;
        bench.reconnect();
        bench.denied = None;
        bench.pass_overdue();
        stays_critical(&mut bench, "lamp");
    }
}

#[test]
fn a_power_cut_of_broker_and_gateway_revives_nothing() {
    for has_crashed in [false, true] {
        let mut bench = lamp();
        bench.broker_start = Some(Duration::ZERO);
        bench.take_over();
        let saved = bench.kept.clone();
        bench.write("a/status", "offline");
        bench.pass(5);
        // Without a crash, the device has written this.
        bench.kept = saved;
        if has_crashed {
            bench.broker_start = Some(bench.now);
        }
        bench.take_over();
        if has_crashed {
            stays_critical(&mut bench, "lamp");
            bench.tell("a/state", "on", false);
        }
        assert_eq!(bench.status("lamp"), Some(Passing));
    }
}

#[test]
fn a_broker_that_has_forgotten_a_last_will_revives_nothing() {
    let mut bench = lamp();
    bench.write("a/status", "offline");
    bench.pass(2);
    bench.kept.remove("a/status");
    stays_critical(&mut bench, "lamp");
}

#[test]
fn an_earlier_sleep_revives_nothing() {
    let mut bench = Bench::new();
    bench.write(DOOR, tasmota());
    bench.write("tele/door/DEEPSLEEP", DOOR_SLEEPS);
    bench.write("tele/door/LWT", "Online");
    bench.pass(2);
    bench.write("tele/door/LWT", "Offline");
    bench.pass(2);
    stays_critical(&mut bench, "door");
}

#[test]
fn a_retained_online_does_not_end_a_live_sleep() {
    for is_sleep_repeated in [false, true] {
        let mut bench = Bench::new();
        bench.write(DOOR, tasmota());
        bench.write("tele/door/LWT", "Online");
        bench.pass(2);
        bench.kept.remove("tele/door/LWT");
        bench.reconnect();
        // The door goes to sleep while the broker answers the subscriptions.
        bench.write("tele/door/DEEPSLEEP", DOOR_SLEEPS);
        if is_sleep_repeated {
            bench.tell("tele/door/DEEPSLEEP", DOOR_SLEEPS, true);
        }
        bench.tell("tele/door/LWT", "Online", true);
        bench.write("tele/door/LWT", "Offline");
        bench.pass(250);
        assert_eq!(bench.nodes(), [("door", Passing, 300)]);
        bench.pass(60);
        assert_eq!(bench.status("door"), Some(Critical), "it has not woken up");
    }
}

#[test]
fn a_reconnection_between_a_sleep_and_its_last_will_is_no_failure() {
    for (seconds_awake, status) in [(0, Passing), (10, Critical)] {
        let mut bench = Bench::new();
        bench.write(DOOR, tasmota());
        bench.write("tele/door/LWT", "Online");
        bench.pass(2);
        bench.kept.remove("tele/door/LWT");
        bench.kept.insert("tele/door/DEEPSLEEP".to_owned(), DOOR_SLEEPS.to_owned());
        bench.reconnect();
        bench.tell("tele/door/LWT", "Online", true);
        bench.pass(seconds_awake);
        bench.write("tele/door/LWT", "Offline");
        bench.pass(100);
        assert_eq!(bench.status("door"), Some(status), "after {seconds_awake} s");
        bench.pass(210);
        assert_eq!(bench.status("door"), Some(Critical), "it has not woken up");
    }
}

#[test]
fn a_sleep_from_before_an_outage_stays_unknown_until_it_is_over() {
    for wakes_up in [false, true] {
        let mut bench = Bench::new();
        bench.write(DOOR, tasmota());
        bench.write("tele/door/DEEPSLEEP", DOOR_SLEEPS);
        bench.write("tele/door/LWT", "Offline");
        bench.pass(2);
        bench.gateway.give_up(bench.now, "the broker cannot be reached", |_| true);
        bench.take_over();
        bench.pass_overdue();
        assert_eq!(&*bench.catalog["door"].output, "unknown: it has not woken up since the outage");
        if wakes_up {
            bench.write("tele/door/LWT", "Online");
            bench.write("tele/door/DEEPSLEEP", DOOR_SLEEPS);
            bench.write("tele/door/LWT", "Offline");
        }
        bench.pass(200);
        assert_eq!(bench.status("door"), Some(if wakes_up { Passing } else { Critical }));
    }
}

#[test]
fn a_sleep_that_is_long_over_makes_no_new_device_healthy() {
    for (hours, status) in [(14, Passing), (25, Critical)] {
        let mut bench = Bench::new();
        bench.start += Duration::from_secs(1_766_370_000 + hours * 3600);
        bench.write("tele/door/DEEPSLEEP", DOOR_SLEEPS);
        bench.write("tele/door/LWT", "Offline");
        bench.write(DOOR, tasmota());
        bench.pass(3);
        assert_eq!(bench.status("door"), Some(status));
        if status == Critical {
            stays_critical(&mut bench, "door");
        }
        bench.write("tele/door/LWT", "Online");
        bench.write("tele/door/DEEPSLEEP", DOOR_SLEEPS);
        bench.write("tele/door/LWT", "Offline");
        bench.take_over();
        assert_eq!(bench.status("door"), Some(Passing));
    }
}

#[test]
fn only_a_state_revives_a_sensor_that_has_expired() {
    let mut bench = Bench::new();
    let config = json!({"stat_t": "+/+/ble/a", "exp_aft": 60, "avty_t": "bridge", "dev": {"ids": "soil"}});
    bench.write("homeassistant/sensor/soil/config", config);
    bench.write("bridge", "online");
    bench.write("home/hall/ble/a", 21);
    bench.pass(2);
    assert_eq!(bench.status("soil"), Some(Passing));
    // It expires while its bridge is away, and then while it is there.
    for outage in [100, 5] {
        bench.write("bridge", "offline");
        bench.pass(outage);
        bench.write("bridge", "online");
        stays_critical(&mut bench, "soil");
        bench.write("home/attic/ble/a", 22);
        assert_eq!(bench.status("soil"), Some(Passing));
        bench.pass(61);
    }
}

#[test]
fn an_expired_sensor_moves_with_its_broker() {
    let mut bench = Bench::new();
    bench.write("homeassistant/sensor/gas/config", json!({"stat_t": "gas", "exp_aft": 20, "dev": {"ids": "gas"}}));
    bench.write("gas", 1);
    bench.pass(30);
    bench.take_over_as("broker:8883");
    assert_eq!(&*bench.catalog["gas"].gateway, "broker:8883");
    stays_critical(&mut bench, "gas");
}

#[test]
fn a_reconnect_just_after_the_timeout_revives_nothing() {
    let mut bench = Bench::new();
    bench.write("homeassistant/sensor/gas/config", json!({"stat_t": "gas", "exp_aft": 20, "dev": {"ids": "gas"}}));
    bench.write("gas", 1);
    bench.pass(2);
    // The broker repeats the retained state late within the timeout.
    bench.pass(15);
    bench.tell("gas", "1", true);
    bench.pass(5);
    assert_eq!(bench.status("gas"), Some(Critical));
    bench.reconnect();
    stays_critical(&mut bench, "gas");
}

#[test]
#[cfg(feature = "templates")]
fn a_heartbeat_that_has_stopped_is_critical() {
    let mut bench = Bench::new();
    let template = "{{ 'online' if now() - (value | int(0) | as_datetime) < timedelta(minutes=10) else 'offline' }}";
    bench.write(LAMP, json!({"avty_t": "beat", "avty_tpl": template, "dev": {"ids": "host"}}));
    bench.write("beat", 0);
    bench.pass(595);
    assert_eq!(bench.status("host"), Some(Passing));
    bench.pass(11);
    stays_critical(&mut bench, "host");
    bench.write("beat", bench.now.as_secs());
    assert_eq!(bench.status("host"), Some(Passing));
}

#[test]
fn a_broker_that_restarts_again_and_again_hides_no_failure() {
    let mut bench = lamp();
    bench.write("a/status", "offline");
    for _ in 0..3 {
        bench.reconnect();
        bench.pass(50);
    }
    assert_eq!(bench.status("lamp"), Some(Critical));
    // Once it was back, it has time to reconnect again.
    bench.write("a/status", "online");
    bench.write("a/status", "offline");
    bench.reconnect();
    bench.pass(50);
    assert_eq!(bench.status("lamp"), Some(Passing));
}

#[test]
fn an_announcement_that_is_deleted_and_repeated_revives_nothing() {
    let mut bench = lamp();
    bench.tell("a/status", "offline", false);
    bench.pass(2);
    bench.write(LAMP, "");
    bench.pass(2);
    assert_eq!(bench.status("lamp"), None);
    bench.write(LAMP, entity("Lamp", "a"));
    bench.pass(2);
    stays_critical(&mut bench, "lamp");
    bench.write("a/status", "online");
    assert_eq!(bench.status("lamp"), Some(Passing));
}

#[test]
fn an_earlier_message_of_a_bridge_does_not_overrule_a_retained_last_will() {
    let mut bench = Bench::new();
    bench.write("homeassistant/light/other/config", json!({"avty_t": "bridge", "dev": {"ids": "other"}}));
    bench.write("bridge", "online");
    bench.write("own", "offline");
    bench.write(LAMP, json!({"avty": [{"t": "bridge"}, {"t": "own"}], "dev": {"ids": "relay"}}));
    bench.pass(2);
    assert_eq!(bench.status("relay"), Some(Warning));
    assert!(bench.catalog["relay"].output.starts_with("unknown: retained messages disagree"));
    bench.write("own", "online");
    assert_eq!(bench.status("relay"), Some(Passing));
}

#[test]
#[cfg(feature = "templates")]
fn an_unreadable_message_or_result_does_not_prolong_a_heartbeat() {
    for (last, otherwise) in [("offline", "else 'offline'"), ("", "else 'offline'"), ("0", "")] {
        let mut bench = Bench::new();
        let template =
            "{{ 'online' if (now() - as_datetime(value | int)).total_seconds() < 60 ELSE }}".replace("ELSE", otherwise);
        bench.write(LAMP, json!({"avty_t": "beat", "avty_tpl": template, "dev": {"ids": "host"}}));
        bench.write("beat", 0);
        bench.pass(5);
        bench.write("beat", last);
        bench.pass(50);
        assert_eq!(bench.status("host"), Some(Passing));
        bench.pass(11);
        stays_critical(&mut bench, "host");
        bench.write("beat", bench.now.as_secs());
        assert_eq!(bench.status("host"), Some(Passing));
    }
}

#[test]
fn the_cause_of_an_unknown_status_is_updated() {
    let mut bench = lamp();
    bench.gateway.give_up(bench.now, "the broker cannot be reached", |_| true);
    bench.kept.remove("a/status");
    bench.reconnect();
    bench.pass_overdue();
    assert_eq!(&*bench.catalog["lamp"].output, "unknown: a/status says nothing");
}

#[test]
fn a_node_that_was_hidden_from_the_gateway_is_not_revived() {
    for (is_retained, is_hidden_at_start) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut bench = lamp();
        let part = json!({"avty": [{"t": "hub"}, {"t": "part"}], "dev": {"ids": "part"}});
        bench.write("homeassistant/sensor/part/config", part);
        bench.write("hub", "online");
        if is_retained {
            bench.write("part", "online");
        }
        bench.pass(2);
        bench.tell("part", "offline", false);
        bench.pass(5);
        bench.denied = is_hidden_at_start.then_some("part");
        bench.take_over();
        bench.denied = Some("part");
        bench.pass(200);
        bench.denied = None;
        stays_critical(&mut bench, "part");
        bench.tell("part", "online", false);
        assert_eq!(bench.status("part"), Some(Passing));
    }
}

#[test]
fn a_hidden_node_is_not_overwritten_as_if_it_were_new() {
    let mut bench = Bench::new();
    bench.write("homeassistant/sensor/gas/config", json!({"stat_t": "gas", "exp_aft": 20, "dev": {"ids": "gas"}}));
    bench.write("gas", 1);
    bench.pass(30);
    bench.denied = Some("gas");
    bench.pass(35);
    bench.denied = None;
    bench.reconnect();
    stays_critical(&mut bench, "gas");

    // Another device has the name of a hidden node.
    let mut bench = lamp();
    bench.kept.remove(LAMP);
    bench.denied = Some("lamp");
    bench.take_over();
    bench.write("homeassistant/light/b/config", entity("Lamp", "b"));
    bench.write("b/status", "online");
    bench.pass(30);
    bench.denied = None;
    bench.pass(70);
    assert_eq!((&*bench.catalog["lamp"].id, bench.status("lamp-b")), ("a", Some(Passing)));
}

#[test]
fn a_removal_that_is_refused_is_reported_and_repeated() {
    for is_removed_by_hand in [false, true] {
        let mut bench = lamp();
        bench.denied = Some("lamp");
        bench.write(LAMP, "");
        bench.pass(200);
        assert_eq!(bench.announced.refused_node(&bench.gateway), Some("lamp"));
        bench.catalog.retain(|_, _| !is_removed_by_hand);
        bench.denied = None;
        bench.pass(15);
        assert_eq!((bench.status("lamp"), bench.announced.refused_node(&bench.gateway)), (None, None));
        assert_eq!(bench.gateway.node("lamp"), None);
    }
}

#[test]
fn a_node_that_was_hidden_while_its_device_was_renamed_or_deleted_is_removed() {
    let mut renamed = entity("Porch", "a");
    renamed["avty_t"] = "porch".into();
    for (topic, payload, nodes) in
        [(LAMP, String::new(), &[][..]), ("homeassistant/light/z/config", renamed.to_string(), &["porch"])]
    {
        for restarts_first in [false, true] {
            let mut bench = lamp();
            bench.pass_overdue();
            bench.denied = Some("lamp");
            bench.pass(70);
            bench.write(topic, &payload);
            bench.write("porch", "online");
            bench.pass(200);
            bench.denied = None;
            if restarts_first && !nodes.is_empty() {
                bench.take_over();
            }
            for _ in 0..2 {
                bench.pass(70);
                assert_eq!(Vec::from_iter(bench.catalog.keys()), nodes);
                bench.take_over();
            }
        }
    }
}

#[test]
fn a_node_that_lost_its_device_while_it_was_hidden_becomes_unknown() {
    let mut bench = lamp();
    bench.denied = Some("lamp");
    bench.kept.remove(LAMP);
    bench.take_over();
    bench.pass(200);
    assert_eq!(bench.status("lamp"), Some(Passing));
    bench.denied = None;
    bench.pass(70);
    assert_eq!(&*bench.catalog["lamp"].output, "unknown: it is not announced any more");
}

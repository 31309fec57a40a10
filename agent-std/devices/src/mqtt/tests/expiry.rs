//! Devices that have both a sensor with `expire_after` and entities without it.

use agent_embedded::sleeping::Status::{Critical, Passing};
use serde_json::{Value, json};

use super::bench::Bench;

/// Announces a tag reader whose tag expires after 10 seconds, and reads a tag.
fn announce(bench: &mut Bench, name: &str, has_last_will: bool, other: Value) {
    for (entity, mut config) in [("tag", json!({"stat_t": format!("{name}/tag"), "exp_aft": 10})), ("other", other)] {
        config["dev"] = json!({"ids": name});
        if has_last_will {
            config["avty_t"] = "status".into();
        }
        bench.write(&format!("homeassistant/sensor/{name}/{entity}/config"), config);
    }
    bench.write("status", "online");
    bench.write(&format!("{name}/tag"), 7);
    bench.pass(2);
}

fn stays_passing(bench: &mut Bench, seconds: u64) {
    for second in 0..seconds {
        bench.pass(1);
        assert_eq!(bench.status("reader"), Some(Passing), "after {second} s: {}", bench.catalog["reader"].output);
    }
}

#[test]
fn a_device_is_passing_while_it_publishes_other_states() {
    for has_last_will in [false, true] {
        let mut bench = Bench::new();
        announce(&mut bench, "reader", has_last_will, json!({"stat_t": "signal"}));
        let events: [fn(&mut Bench); 5] =
            [|_| (), |bench| bench.write("reader/tag", 8), Bench::reconnect, Bench::take_over, |_| ()];
        for event in events {
            bench.write("signal", -60);
            event(&mut bench);
            stays_passing(&mut bench, 300);
        }
        bench.pass(610);
        assert_eq!(bench.status("reader"), Some(Critical));
        bench.take_over();
        bench.pass_overdue();
        assert_eq!(bench.status("reader"), Some(Critical), "a retained state revives nothing");
        bench.write("signal", -61);
        stays_passing(&mut bench, 30);
        bench.write("status", "offline");
        bench.pass(3);
        assert_eq!(bench.status("reader"), Some(if has_last_will { Critical } else { Passing }));
    }
}

#[test]
fn the_short_timeout_returns_when_only_the_sensor_publishes() {
    let mut bench = Bench::new();
    announce(&mut bench, "reader", true, json!({"stat_t": "version"}));
    bench.write("version", 1);
    for _ in 0..200 {
        bench.write("reader/tag", 7);
        stays_passing(&mut bench, 5);
    }
    bench.pass(10);
    assert_eq!(bench.status("reader"), Some(Critical));
}

#[test]
fn states_that_others_may_have_published_are_no_sign_of_life() {
    for (other, payload) in [
        (json!({"stat_t": "shared"}), "1"),
        (json!({"stat_t": "deleted"}), ""),
        (json!({"stat_t": "status"}), "online"),
        (json!({"stat_t": "will", "dev_cla": "connectivity"}), "OFF"),
    ] {
        let mut bench = Bench::new();
        announce(&mut bench, "neighbour", false, json!({"stat_t": "shared"}));
        announce(&mut bench, "reader", true, other.clone());
        bench.write(other["stat_t"].as_str().unwrap(), payload);
        bench.pass(15);
        assert_eq!(bench.status("reader"), Some(Critical), "{other}");
    }
}

#[test]
fn entities_without_a_state_topic_are_a_sign_of_life_too() {
    for (platform, key) in
        [("climate", "curr_temp_t"), ("cover", "position_topic"), ("device_tracker", "json_attr_t"), ("tag", "topic")]
    {
        let mut bench = Bench::new();
        bench.write(
            &format!("homeassistant/{platform}/reader/c/config"),
            json!({key: "live", "dev": {"ids": "reader"}}),
        );
        announce(&mut bench, "reader", false, json!({"stat_t": "silent"}));
        bench.write("live", 1);
        stays_passing(&mut bench, 60);
    }
}

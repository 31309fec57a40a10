//! Tests what becomes of the messages of a broker: nodes in the catalog. The clock and the catalog are simulated.

mod bench;
mod disturbances;
mod entities;
mod expiry;
mod nodes;
#[cfg(feature = "templates")]
mod recorded;
mod retained;

use std::{collections::HashSet, future::ready, sync::Arc, time::Duration};

use agent_base::{BoxFuture, model::TxnRequest, msgpack};
use agent_config::{Broker, Settings, load::Loaded};
use agent_embedded::sleeping::Status;
use agent_rpc::{Caller, Reply, Rpc, RpcError, acl::own_tokens::OwnTokens, tls::Security};
use proptest::prelude::*;
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use self::bench::{Bench, PLACE};
use super::{
    Reader,
    announced::{Announced, Message},
    cluster, place,
};
use crate::{device::NEVER, run::Parts};

/// The broker as the settings of another gateway have it.
const OTHER_PLACE: &str = "broker:1883";

const LAMP: &str = "homeassistant/light/lamp/config";
const DOOR: &str = "tasmota/discovery/A0B1C2D3E4F5/config";
const DOOR_SLEEPS: &str = r#"{"DeepSleep":{"DeepSleep":1766370000,"Wakeup":1766370240}}"#;

/// An entity of a device with the availability topic `ID/status`.
fn entity(name: &str, id: &str) -> Value {
    json!({"avty_t": format!("{id}/status"), "stat_t": format!("{id}/state"), "dev": {"ids": id, "name": name}})
}

fn tasmota() -> Value {
    json!({"ip": "192.168.7.40", "dn": "Door", "mac": "A0B1C2D3E4F5", "ofln": "Offline", "onln": "Online",
        "t": "door", "ft": "%prefix%/%topic%/", "tp": ["cmnd", "stat", "tele"]})
}

#[test]
fn a_device_appears_fails_and_is_removed() {
    let mut bench = Bench::new();
    bench.write("0x01/status", "online");
    bench.write(LAMP, entity("Kitchen Lamp", "0x01"));
    bench.pass(2);
    assert_eq!(bench.nodes(), [("kitchen-lamp", Status::Passing, NEVER)]);
    assert_eq!(&*bench.catalog["kitchen-lamp"].address, "10.0.0.9");
    bench.pass(1000);
    assert_eq!(bench.writes, 1, "a healthy device costs nothing");
    bench.write("0x01/status", "offline");
    bench.pass(2);
    assert_eq!(bench.nodes(), [("kitchen-lamp", Status::Critical, NEVER)]);
    assert_eq!(&*bench.catalog["kitchen-lamp"].output, "0x01/status: offline");
    bench.write("0x01/status", "online");
    assert_eq!(bench.nodes(), [("kitchen-lamp", Status::Passing, NEVER)]);
    // It gets another name.
    bench.write(LAMP, entity("Küche", "0x01"));
    bench.pass(2);
    assert_eq!(bench.nodes(), [("kuche", Status::Passing, NEVER)]);
    bench.write(LAMP, "");
    bench.pass(2);
    assert_eq!(bench.nodes(), []);
}

#[test]
fn a_promise_is_kept_by_states_and_by_nothing_else() {
    let mut bench = Bench::new();
    let config = |id: &str| {
        let mut config = entity("Meter", id);
        config["exp_aft"] = 60.into();
        config
    };
    bench.write("homeassistant/sensor/meter/a/config", config("0x02"));
    bench.write("0x02/status", "online");
    bench.pass(50);
    assert_eq!(bench.nodes(), [], "nobody has heard it");
    bench.write("0x02/state", 21);
    for _ in 0..5 {
        bench.pass(50);
        bench.write("0x02/state", 22);
        assert_eq!(bench.nodes(), [("meter", Status::Passing, 60)]);
    }
    assert_eq!(bench.writes, 1);
    bench.pass(50);
    bench.write("homeassistant/sensor/meter/a/config", config("0x02"));
    bench.write("0x02/status", "online");
    bench.pass(5);
    bench.write("0x02/status", "online");
    bench.pass(61);
    assert_eq!(bench.nodes(), [("meter", Status::Critical, 60)]);
    assert!(bench.catalog["meter"].output.starts_with("no report since"));
    // The next gateway finds its last state, which is old.
    bench.take_over();
    assert_eq!(bench.nodes(), [("meter", Status::Critical, 60)]);
    bench.write("0x02/state", 23);
    assert_eq!(bench.nodes(), [("meter", Status::Passing, 60)]);
}

#[test]
fn a_dead_device_is_found_although_its_node_was_hidden_for_a_moment() {
    let mut bench = Bench::new();
    let mut config = entity("Meter", "0x02");
    config["exp_aft"] = 600.into();
    bench.write("homeassistant/sensor/meter/a/config", config);
    bench.write("0x02/status", "online");
    bench.pass(2);
    bench.write("0x02/state", 21);
    bench.pass(2);
    // It dies, and the next gateway never hears it. For a minute, its token may read nothing.
    bench.kept.remove("0x02/state");
    bench.take_over();
    bench.pass(200);
    assert_eq!(bench.nodes(), [("meter", Status::Passing, 600)]);
    let hidden = std::mem::take(&mut bench.catalog);
    bench.pass(60);
    bench.catalog = hidden;
    bench.pass(60 + 600 + 5);
    assert_eq!(bench.nodes(), [("meter", Status::Critical, 600)]);
}

/// mosquitto writes all last wills when it is stopped, and keeps them.
#[test]
fn a_broker_that_is_stopped_makes_no_device_critical() {
    let mut bench = Bench::new();
    for id in ["0x01", "0x02"] {
        bench.write(&format!("homeassistant/light/{id}/config"), entity(&format!("Lamp {id}"), id));
        bench.write(&format!("{id}/status"), "online");
    }
    bench.pass(2);
    let writes = bench.writes;
    for id in ["0x01", "0x02"] {
        bench.write(&format!("{id}/status"), "offline");
    }
    bench.reconnect();
    bench.pass(60);
    bench.write("0x01/status", "online");
    assert_eq!(bench.writes, writes, "nothing has changed");
    // The other one does not come back.
    bench.pass(60);
    assert_eq!(bench.nodes(), [("lamp-0x01", Status::Passing, NEVER), ("lamp-0x02", Status::Critical, NEVER)]);
    // That one is off when another gateway takes over.
    bench.kept.insert("0x01/status".to_owned(), "offline".to_owned());
    bench.take_over();
    assert_eq!(bench.nodes()[0].1, Status::Critical);
}

#[test]
fn a_device_is_removed_while_others_become_unknown() {
    for seconds in 113..120 {
        let mut bench = Bench::new();
        bench.write(LAMP, entity("Lamp", "0x01"));
        bench.write("0x01/status", "online");
        bench.take_over();
        bench.pass(seconds);
        bench.write(LAMP, "");
        bench.pass(5);
        assert_eq!(bench.nodes(), [], "after {seconds} s");
    }
}

#[test]
fn deep_sleep_is_no_failure() {
    let mut bench = Bench::new();
    bench.write(DOOR, tasmota());
    bench.write("tele/door/LWT", "Online");
    bench.pass(2);
    assert_eq!(bench.nodes(), [("door", Status::Passing, NEVER)]);
    assert_eq!(&*bench.catalog["door"].address, "192.168.7.40");
    let sleep = |bench: &mut Bench| {
        bench.write("tele/door/DEEPSLEEP", DOOR_SLEEPS);
        bench.write("tele/door/LWT", "Offline");
        bench.pass(250);
        assert_eq!(bench.nodes(), [("door", Status::Passing, 300)]);
    };
    sleep(&mut bench);
    let writes = bench.writes;
    // It stays awake for longer than it has promised, and then sleeps again.
    bench.write("tele/door/LWT", "Online");
    bench.pass(1000);
    sleep(&mut bench);
    // It has announced itself again, just before it went to sleep.
    bench.write("tele/door/LWT", "Online");
    bench.write("tele/door/DEEPSLEEP", DOOR_SLEEPS);
    bench.write(DOOR, tasmota());
    bench.pass(2);
    bench.write("tele/door/LWT", "Offline");
    bench.pass(2);
    bench.take_over();
    assert_eq!((bench.nodes().as_slice(), bench.writes), ([("door", Status::Passing, 300)].as_slice(), writes));
    // It goes to sleep while the broker cannot be reached.
    bench.write("tele/door/LWT", "Online");
    bench.kept.insert("tele/door/DEEPSLEEP".to_owned(), DOOR_SLEEPS.to_owned());
    bench.kept.insert("tele/door/LWT".to_owned(), "Offline".to_owned());
    bench.reconnect();
    assert_eq!(bench.nodes(), [("door", Status::Passing, 300)]);
    bench.pass(300);
    assert_eq!(bench.nodes(), [("door", Status::Critical, 300)]);
    // A failure while it is awake is one.
    bench.write("tele/door/LWT", "Online");
    assert_eq!(bench.nodes(), [("door", Status::Passing, 300)]);
    bench.write("tele/door/LWT", "Offline");
    bench.pass(2);
    assert_eq!(bench.nodes(), [("door", Status::Critical, NEVER)]);
}

#[test]
fn names_that_are_taken_get_a_suffix_and_keep_it() {
    let mut bench = Bench::new();
    bench.foreign.push("server");
    for (number, id) in ["0xbb01", "0xaa02"].into_iter().enumerate() {
        bench.write(&format!("homeassistant/light/{id}/config"), entity("Lamp", id));
        bench.write(&format!("{id}/status"), if number == 0 { "online" } else { "offline" });
        bench.pass(2);
    }
    bench.write("homeassistant/light/c/config", entity("Server", "0xcc03"));
    bench.write("0xcc03/status", "online");
    bench.pass(5);
    let nodes = [
        ("lamp", Status::Passing, NEVER),
        ("lamp-aa02", Status::Critical, NEVER),
        ("server-cc03", Status::Passing, NEVER),
    ];
    assert_eq!(bench.nodes(), nodes);
    let writes = bench.writes;
    bench.take_over();
    bench.pass(100);
    assert_eq!(
        (bench.nodes().as_slice(), bench.writes),
        (nodes.as_slice(), writes),
        "the next gateway changes nothing"
    );
}

#[test]
fn a_bridge_speaks_for_its_devices() {
    let mut bench = Bench::new();
    let state = |state: &str| json!({"state": state});
    for id in ["a", "b"] {
        let source = |topic: String| json!({"topic": topic, "value_template": "{{ value_json.state }}"});
        let availability = [source("bridge/state".to_owned()), source(format!("{id}/availability"))];
        let device = json!({"identifiers": [id], "name": id});
        let config = json!({"availability": availability, "availability_mode": "all", "device": device});
        bench.write(&format!("homeassistant/light/{id}/config"), config);
        bench.write(&format!("{id}/availability"), state("online"));
    }
    bench.write("bridge/state", state("online"));
    bench.write("b/availability", state("offline"));
    bench.pass(2);
    assert_eq!(bench.nodes(), [("a", Status::Passing, NEVER), ("b", Status::Critical, NEVER)]);
    bench.write("bridge/state", state("offline"));
    bench.pass(2);
    assert_eq!(&*bench.catalog["a"].output, "bridge/state: offline");
    bench.write("bridge/state", state("online"));
    assert_eq!(bench.nodes(), [("a", Status::Passing, NEVER), ("b", Status::Critical, NEVER)]);
    // The bridge says nothing else about this one.
    let config =
        json!({"avty_t": "bridge/state", "avty_tpl": "{{ value_json.state }}", "dev": {"ids": "c", "name": "c"}});
    bench.write("homeassistant/light/c/config", config);
    bench.pass(2);
    assert_eq!(bench.nodes()[2], ("c", Status::Passing, NEVER));
    assert_eq!(&*bench.catalog["c"].output, "online, but only by bridge/state, which other devices share");
    assert_eq!(&*bench.catalog["a"].output, "online");
}

#[test]
fn what_a_broker_has_forgotten_is_unknown() {
    let mut bench = Bench::new();
    let soil = json!({"stat_t": "soil/t", "exp_aft": 7200, "dev": {"ids": "0x02", "name": "Soil"}});
    bench.write("homeassistant/sensor/soil/config", soil);
    bench.write(LAMP, entity("Lamp", "0x01"));
    bench.write("0x01/status", "online");
    bench.tell("soil/t", "21", false);
    let all = [("lamp", Status::Passing, NEVER), ("soil", Status::Passing, 7200)];
    bench.pass(2);
    assert_eq!(bench.nodes(), all);
    let writes = bench.writes;
    for _ in 0..10 {
        bench.reconnect();
        bench.take_over();
    }
    bench.pass(200);
    assert_eq!((bench.nodes().as_slice(), bench.writes), (all.as_slice(), writes), "restarts change nothing");
    // The broker has stored nothing. The sensor is still within its promise.
    bench.kept.clear();
    bench.reconnect();
    bench.pass(110);
    assert_eq!(bench.nodes(), all);
    bench.pass(10);
    assert_eq!(bench.nodes(), [("lamp", Status::Warning, NEVER), ("soil", Status::Passing, 7200)]);
    bench.write("0x01/status", "online");
    assert_eq!(bench.nodes(), all);
    bench.pass(7200);
    assert_eq!(bench.nodes()[1], ("soil", Status::Critical, 7200));
    // A new gateway does not even know the announcement.
    bench.kept.clear();
    bench.take_over();
    bench.pass(100);
    assert_eq!(bench.nodes()[0], ("lamp", Status::Passing, NEVER));
    bench.pass(20);
    assert_eq!(bench.nodes()[0], ("lamp", Status::Warning, NEVER));
    bench.catalog.clear();
    bench.pass(200);
    assert_eq!(bench.nodes(), []);
    bench.write(LAMP, entity("Lamp", "0x01"));
    bench.write("0x01/status", "online");
    bench.pass(2);
    assert_eq!(bench.nodes(), [("lamp", Status::Passing, NEVER)]);
}

#[test]
fn what_cannot_be_read_is_not_healthy() {
    let mut bench = Bench::new();
    let own = "{{'true' if value_json.value else 'false'}}";
    for (id, template) in [("node5", own), ("node6", own), ("node7", "{{ states('node7') }}")] {
        let source = |topic: &str, template: &str| json!({"topic": topic, "value_template": template, "payload_available": "true", "payload_not_available": "false"});
        let availability = [source(&format!("zw/{id}/status"), template), source("zw/driver/status", "{{ value }}")];
        let device = json!({"ids": [id], "name": id});
        let config = json!({"availability": availability, "availability_mode": "all", "dev": device});
        bench.write(&format!("homeassistant/light/{id}/dimmer/config"), config);
    }
    bench.write("zw/driver/status", "true");
    bench.pass(5);
    assert_eq!(bench.nodes(), [], "their own topics say nothing yet");
    for (id, value) in [("node5", true), ("node6", false), ("node7", true)] {
        bench.write(&format!("zw/{id}/status"), json!({"value": value}));
    }
    bench.pass(2);
    let found =
        [("node5", Status::Passing, NEVER), ("node6", Status::Critical, NEVER), ("node7", Status::Warning, NEVER)];
    assert_eq!(bench.nodes(), found);
    assert!(bench.catalog["node7"].output.starts_with("unknown: zw/node7/status: its template"));
}

#[test]
fn a_device_keeps_its_node_whoever_reads_the_broker() {
    let mut bench = Bench::new();
    bench.write(LAMP, entity("Lamp", "0x01"));
    bench.write("0x01/status", "online");
    bench.pass(2);
    // The first release has written neither the identifier nor, perhaps, this address.
    for place in [PLACE, OTHER_PLACE] {
        let lamp = bench.catalog.get_mut("lamp").unwrap();
        (lamp.id, lamp.gateway) = ("".into(), place.into());
        bench.take_over();
        assert_eq!(bench.nodes(), [("lamp", Status::Passing, NEVER)]);
        assert_eq!((&*bench.catalog["lamp"].id, &*bench.catalog["lamp"].gateway), ("0x01", PLACE));
    }
    // Another gateway that reads the same broker leaves the node alone as long as the first one works.
    let writes = bench.writes;
    bench.readers.insert(PLACE.to_owned());
    bench.take_over_as(OTHER_PLACE);
    bench.write("0x01/status", "offline");
    bench.pass(200);
    assert_eq!((bench.nodes(), bench.writes), (vec![("lamp", Status::Passing, NEVER)], writes));
    bench.readers.clear();
    bench.pass(70);
    assert_eq!(bench.nodes(), [("lamp", Status::Critical, NEVER)]);
    assert_eq!(&*bench.catalog["lamp"].gateway, OTHER_PLACE);
    // Its owner gives it another name while no gateway works.
    bench.kept.insert(LAMP.to_owned(), entity("Küche", "0x01").to_string());
    bench.take_over();
    assert_eq!(bench.nodes(), [("kuche", Status::Critical, NEVER)]);
}

/// The CPU time of this thread. Unlike the clock, it does not count the time in which other programs run.
#[cfg(target_os = "linux")]
fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
    // Fields 14 and 15 of proc_pid_stat(5), in ticks of 10 ms. The name before them may have blanks.
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
    Duration::from_millis(10) * fields.skip(11).take(2).map(|ticks| ticks.parse::<u32>().unwrap()).sum::<u32>()
}

/// The agent answers nobody while it works on the messages of a broker, so a bridge that goes must not cost much.
#[cfg(target_os = "linux")]
#[test]
fn thousands_of_devices_are_deleted_at_once() {
    // Ten times the devices cost ten times as much, and a hundred times if each deletion visits all of them.
    let [few, many] = [1000, 10_000].map(time_to_add_and_delete);
    assert!(!many.is_zero() && many < 30 * few, "{few:?} and {many:?}");
}

#[cfg(target_os = "linux")]
fn time_to_add_and_delete(devices: usize) -> Duration {
    let mut announced = Announced::new("ha");
    let bench = Bench::new();
    let topics: Vec<String> = (0..devices).map(|number| format!("ha/sensor/d{number}/config")).collect();
    let mut now = Duration::ZERO;
    let start = cpu_time();
    for has_gone in [false, true] {
        for (number, topic) in topics.iter().enumerate() {
            let about = json!({"dev": {"ids": number}, "avty": [{"t": "bridge/state"}, {"t": format!("d/{number}")}]});
            let payload = if has_gone { String::new() } else { about.to_string() };
            announced.take(now, Message { topic, payload: payload.as_bytes(), is_kept: false });
        }
        announced.take(now, Message { topic: "bridge/state", payload: b"online", is_kept: false });
        now += Duration::from_secs(2);
        let reports = announced.reports(now, &bench.gateway);
        assert_eq!((reports.len(), announced.len()), (devices, if has_gone { 0 } else { devices }));
    }
    cpu_time() - start
}

#[test]
fn devices_are_unknown_if_no_gateway_reads_their_broker() {
    let mut bench = Bench::new();
    bench.write(LAMP, entity("Lamp", "0x01"));
    bench.write("0x01/status", "online");
    bench.pass(2);
    let kept = std::mem::take(&mut bench.kept);
    bench.readers.insert(PLACE.to_owned());
    bench.take_over_as("");
    bench.pass(300);
    assert_eq!(bench.nodes(), [("lamp", Status::Passing, NEVER)], "another gateway reads it");
    bench.readers.clear();
    bench.pass(200);
    assert_eq!(bench.nodes(), [("lamp", Status::Warning, NEVER)]);
    assert_eq!(&*bench.catalog["lamp"].output, "unknown: no gateway reads the MQTT broker 10.0.0.9:1883 any more");
    bench.kept = kept;
    bench.take_over();
    assert_eq!(bench.nodes(), [("lamp", Status::Passing, NEVER)]);
}

#[test]
fn a_loopback_address_is_another_broker_on_each_machine() {
    let of = |url: &str, own: [u8; 4]| place(&Broker::parse(url, "").unwrap(), own.into());
    assert_eq!(of("mqtt://127.0.0.1", [10, 0, 0, 1]), "10.0.0.1:1883");
    assert_eq!(of("mqtt://localhost:1884", [10, 0, 0, 2]), "10.0.0.2:1884");
    assert_eq!(of("mqtt://127.0.0.1", [127, 0, 0, 1]), "127.0.0.1:1883");
    assert_eq!(of("mqtts://broker", [10, 0, 0, 1]), "broker:8883");
}

proptest! {
    /// Devices come, go, sleep and fail in any order. In the end, the catalog has what their last messages say.
    #[test]
    fn the_last_messages_count(events in proptest::collection::vec((0..3_usize, 0..6_u8, 0..90_u64), 1..40)) {
        let mut bench = Bench::new();
        let mut online = [None; 3];
        let mut is_announced = [false; 3];
        for (device, event, seconds) in events {
            let id = format!("0x0{device}");
            let config = format!("homeassistant/light/{id}/config");
            match event {
                0 => {
                    bench.write(&config, "");
                    is_announced[device] = false;
                }
                1 | 2 => {
                    bench.write(&config, entity("Lamp", &id));
                    is_announced[device] = true;
                }
                3 => bench.take_over(),
                _ => {
                    bench.write(&format!("{id}/status"), if event == 4 { "online" } else { "offline" });
                    online[device] = Some(event == 4);
                }
            }
            bench.pass(seconds);
        }
        // A device that has never spoken gets its node late.
        bench.pass(125);
        let mut wanted: Vec<_> = (0..3).filter(|device| is_announced[*device]).map(|device| online[device]).collect();
        let is_online = |status: Status| (status != Status::Warning).then_some(status == Status::Passing);
        let mut found: Vec<_> = bench.nodes().iter().map(|(_, status, _)| is_online(*status)).collect();
        wanted.sort_unstable();
        found.sort_unstable();
        prop_assert_eq!(found, wanted, "{:?}", bench.nodes());
    }
}

/// Servers whose catalog has one device of the broker, which passes.
struct Servers(mpsc::UnboundedSender<TxnRequest>);

impl Caller for Servers {
    fn call(&self, method: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
        let meta = json!({"device": "mqtt", "broker": "127.0.0.1:1"});
        let answer = match method {
            "Catalog.ListNodes" => {
                json!({"Nodes": [{"Node": "lamp", "Address": "::1", "Meta": meta, "ModifyIndex": 7}]})
            }
            "Health.ChecksInState" => {
                json!({"HealthChecks": [{"Node": "lamp", "CheckID": "device", "Status": "passing", "Output": "online"}]})
            }
            "KVS.Get" => json!({"Entries": [{"Key": "lictor/mqtt/127.0.0.1:1", "Session": "s", "Value": "gw"}]}),
            "Txn.Apply" => {
                self.0.send(msgpack::from_request(&args).unwrap()).unwrap();
                json!({"Results": []})
            }
            _ => panic!("{method}"),
        };
        Box::pin(ready(Ok(msgpack::to_vec(&answer).unwrap().into())))
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_broker_its_devices_are_critical_after_a_minute() {
    let (written, mut changes) = mpsc::unbounded_channel();
    let settings = json!({"data_dir": "/tmp", "advertise_addr": "127.0.0.1"});
    let settings = Settings::resolve(Loaded::from_json(settings).unwrap(), false).unwrap();
    let parts = Parts {
        site: String::new(),
        node_name: "gw".to_owned(),
        datacenter: "dc1".to_owned(),
        address: [127, 0, 0, 1].into(),
        check_update_interval: Duration::from_secs(300),
        rpc: Rpc::new(Servers(written)),
        tokens: Arc::new(OwnTokens::new(&settings)),
        stats: Arc::default(),
        powerless: Arc::new(HashSet::new),
        is_powerless: watch::Sender::new(false),
    };
    let cluster = cluster(&parts, "127.0.0.1:1", Some("s".to_owned()));
    // Nobody listens on this port.
    let broker = Broker::parse("mqtt://lictor:xyzzy@127.0.0.1:1", "").unwrap();
    let (start, problems) = (Instant::now(), watch::Sender::default());
    Reader::new(&parts, &cluster, "127.0.0.1:1").read(&broker, &Security::default(), &problems).await;
    assert!((60..70).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
    let change = changes.recv().await.unwrap().ops.unwrap();
    let fence =
        change.last().and_then(|operation| operation.kv.as_ref()).expect("only a failure is written without the lock");
    assert_eq!((fence.verb.as_str(), fence.dir_ent.session.as_str()), ("check-session", "s"));
    let check = change.into_iter().find_map(|operation| operation.check).unwrap().check;
    assert_eq!((check.node.as_str(), check.status.as_str()), ("lamp", "warning"));
    assert!(check.output.starts_with("unknown: the MQTT broker 127.0.0.1:1 cannot be reached: "), "{}", check.output);
    assert!(!check.output.contains("xyzzy"));
    assert!(problems.borrow().is_lost);
}

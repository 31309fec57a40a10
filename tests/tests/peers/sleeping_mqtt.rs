//! Devices behind a real MQTT broker: they announce themselves as ESPHome, Zigbee2MQTT and Tasmota do, and two gateways
//! take turns in reading them.

use std::{
    fs,
    net::SocketAddr,
    time::{Duration, UNIX_EPOCH},
};

use agent_tests::{
    Result,
    cli::{Cli, has, output},
    cluster::{Cluster, SETTLE_TIMEOUT},
    devices::Broker,
    http::{list, text},
    process::Process,
    subject::Program,
    wait,
};
use rustix::process::Signal;
use serde_json::{Value, json};

/// How long the broker is away. Its devices stay as they are for a minute.
const OUTAGE: Duration = Duration::from_secs(3);
/// How long the servers are away: the 15 s of a gateway's session, and time for its next renewal to fail.
const SERVER_OUTAGE: Duration = Duration::from_secs(25);

/// Starts a broker on the next host of the cluster's network.
fn start_broker(cluster: &Cluster) -> Result<Broker> {
    Broker::start((cluster.network.address(cluster.next_host()), cluster.network.ports.serf_wan).into(), "")
}

/// The settings of a gateway that reads this broker.
fn gateway_of(url: &str) -> Value {
    json!({"lictor": {"devices": {"port": -1, "mqtt": url}}})
}

/// Checks that the devices are exactly these nodes, with these statuses of their checks.
fn has_devices(cluster: &Cluster, wanted: &[(&str, &str)]) -> Result<()> {
    let checks = cluster.get("/v1/health/state/any")?;
    let of_devices = list(&checks).iter().filter(|check| text(check, "CheckID") == "device");
    let mut found: Vec<_> = of_devices.map(|check| (text(check, "Node"), text(check, "Status"))).collect();
    found.sort();
    wait::check(found == wanted, || format!("{found:?}"))
}

fn shows(cluster: &Cluster, what: &str, wanted: &[(&str, &str)]) -> Result<()> {
    wait::until(what, SETTLE_TIMEOUT, || has_devices(cluster, wanted))
}

/// Returns the name of the gateway that reads the broker.
fn reader(cluster: &Cluster, broker: &Broker) -> Result<String> {
    let answer = cluster.server().http.get_bytes(&format!("/v1/kv/lictor/mqtt/{}?raw", broker.address()))?;
    Ok(String::from_utf8(answer)?)
}

/// An entity as ESPHome announces it.
fn esphome(id: &str, name: &str) -> Value {
    json!({
        "name": "Light", "stat_t": format!("{id}/light/state"), "avty_t": format!("{id}/status"),
        "dev": {"ids": id, "name": name, "mf": "Espressif", "cns": [["mac", id]]},
    })
}

#[test]
fn devices_behind_a_broker_are_nodes() -> Result<()> {
    let mut cluster = Cluster::plain().start()?;
    let mut broker = start_broker(&cluster)?;
    for _ in 0..2 {
        cluster.add_client(Program::Lictor, &gateway_of(&broker.url()))?;
    }

    // The lamp stays connected, and the broker has its last will.
    broker.write("homeassistant/light/a0b1c2d3e4f5/light/config", esphome("a0b1c2d3e4f5", "Kitchen Lamp"))?;
    broker.write("a0b1c2d3e4f5/status", "online")?;
    let mut lamp = broker.command("mosquitto_sub");
    lamp.args(["-t", "a0b1c2d3e4f5/status", "--will-topic", "a0b1c2d3e4f5/status", "--will-payload", "offline"]);
    lamp.arg("--will-retain");
    let mut lamp = Process::start("lamp", lamp, &broker.folder().join("lamp"))?;
    // Another device has the name of the server.
    broker.write("homeassistant/light/0xc0de/light/config", esphome("0xc0de", "Lictor 1"))?;
    broker.write("0xc0de/status", "online")?;
    let state = "{{ value_json.state }}";
    let plug = json!({
        "availability": [{"topic": "zigbee2mqtt/bridge/state", "value_template": state},
                         {"topic": "zigbee2mqtt/plug/availability", "value_template": state}],
        "availability_mode": "all", "state_topic": "zigbee2mqtt/plug",
        "device": {"identifiers": ["zigbee2mqtt_0x00158d0001a2b3c4"], "name": "plug"},
    });
    broker.write("homeassistant/switch/0x00158d0001a2b3c4/switch/config", plug)?;
    broker.write("zigbee2mqtt/bridge/state", r#"{"state":"online"}"#)?;
    broker.write("zigbee2mqtt/plug/availability", r#"{"state":"online"}"#)?;
    let door = json!({
        "ip": "192.168.7.40", "dn": "Door", "hn": "door-1", "mac": "A0B1C2D3E4F6", "ofln": "Offline", "onln": "Online",
        "t": "door", "ft": "%prefix%/%topic%/", "tp": ["cmnd", "stat", "tele"], "dslp": 1, "ver": 1,
    });
    broker.write("tasmota/discovery/A0B1C2D3E4F6/config", door)?;
    broker.write("tele/door/LWT", "Online")?;
    let (passing, critical) = ("passing", "critical");
    let all = [("door", passing), ("kitchen-lamp", passing), ("lictor-1-c0de", passing), ("plug", passing)];
    shows(&cluster, "all devices", &all)?;
    let node = cluster.get("/v1/catalog/node/door")?;
    assert_eq!(text(&node["Node"], "Address"), "192.168.7.40");
    let node = cluster.get("/v1/catalog/node/plug")?;
    let id = "zigbee2mqtt_0x00158d0001a2b3c4";
    assert_eq!(
        node["Node"]["Meta"],
        json!({"device": "mqtt", "broker": broker.address().to_string(), "identifier": id, "display_name": "plug"})
    );

    lamp.wait_for_log("online", SETTLE_TIMEOUT)?;
    lamp.signal(Signal::KILL)?;
    let now = [("door", passing), ("kitchen-lamp", critical), ("lictor-1-c0de", passing), ("plug", passing)];
    shows(&cluster, "the lamp's last will", &now)?;

    // The broker restarts, and nothing happens.
    broker.stop()?;
    wait::holds("health without the broker", OUTAGE, || has_devices(&cluster, &now))?;
    broker.restart()?;

    // The door sleeps, and a meter falls silent.
    // If the gateway has not reconnected yet, it gets a retained message, and checks its date.
    let since = UNIX_EPOCH.elapsed()?.as_secs();
    let sleep = json!({"DeepSleep": {"DeepSleep": since, "Wakeup": since + 3600}});
    broker.write("tele/door/DEEPSLEEP", sleep)?;
    broker.write("tele/door/LWT", "Offline")?;
    let meter = json!({"~": "meter", "stat_t": "~/state", "exp_aft": 5, "dev": {"ids": ["m-1"], "name": "Meter"}});
    broker.write("homeassistant/sensor/meter/config", meter)?;
    broker.write("meter/state", 21.5)?;
    let rest = [("door", passing), ("kitchen-lamp", critical), ("lictor-1-c0de", passing), ("meter", critical)];
    shows(&cluster, "sleep and silence", &[&rest[..], &[("plug", passing)]].concat())?;
    broker.write("homeassistant/switch/0x00158d0001a2b3c4/switch/config", "")?;
    shows(&cluster, "that the plug is removed", &rest)?;

    cluster.run("snapshot save before.snap")?;

    // Another gateway takes over, and finds everything as it is.
    let first = reader(&cluster, &broker)?;
    let index = cluster.clients.iter().position(|gateway| gateway.name == first).expect("a gateway reads the broker");
    cluster.clients[index].kill()?;
    wait::until("another reader", SETTLE_TIMEOUT, || {
        let name = reader(&cluster, &broker)?;
        wait::check(name != first, || name)
    })?;
    broker.write("a0b1c2d3e4f5/status", "online")?;
    let now = [("door", passing), ("kitchen-lamp", passing), ("lictor-1-c0de", passing), ("meter", critical)];
    shows(&cluster, "the lamp", &now)?;

    // A restore changes neither the states nor the reader, so a last will right after it counts.
    cluster.run("snapshot restore before.snap")?;
    assert_ne!(reader(&cluster, &broker)?, first);
    has_devices(&cluster, &now)?;
    broker.send("0xc0de/status", "offline")?;
    let now = [("door", passing), ("kitchen-lamp", passing), ("lictor-1-c0de", critical), ("meter", critical)];
    shows(&cluster, "a last will that is not retained", &now)?;

    for agent in cluster.agents() {
        assert!(!agent.log().contains(Broker::PASSWORD), "{} logs the password", agent.name);
    }
    let own = cluster.clients[1 - index].http.get("/v1/agent/self")?.to_string();
    assert!(!own.contains(Broker::PASSWORD) && own.contains("mqtt_devices"), "{own}");
    Ok(())
}

/// Lets the broker also listen on `address`, with a certificate of its own authority.
fn add_tls(broker: &mut Broker, address: SocketAddr) -> Result<()> {
    let (ip, port) = (address.ip(), address.port());
    broker.stop()?;
    let cli = Cli::new(&Program::Lictor.program()?, broker.folder());
    cli.run("tls ca create")?;
    cli.run(&format!("tls cert create -server -additional-ipaddress={ip}"))?;
    let place = broker.folder().display();
    let more = format!(
        "listener {port} {ip}\ncafile {place}/consul-agent-ca.pem\ncertfile {place}/dc1-server-consul-0.pem\n\
         keyfile {place}/dc1-server-consul-0-key.pem\n"
    );
    let settings = broker.folder().join("settings");
    fs::write(&settings, fs::read_to_string(&settings)? + &more)?;
    broker.restart()
}

#[test]
fn devices_keep_their_nodes_when_the_address_of_the_broker_changes() -> Result<()> {
    let mut cluster = Cluster::plain().start()?;
    let mut broker = start_broker(&cluster)?;
    let secure = SocketAddr::new(broker.address().ip(), cluster.network.ports.server);
    add_tls(&mut broker, secure)?;
    cluster.add_client(Program::Lictor, &gateway_of(&broker.url()))?;
    broker.write("homeassistant/light/lamp/config", esphome("0x01", "Lamp"))?;
    broker.write("0x01/status", "online")?;
    broker.write("tank/status", "online")?;
    // The broker does not keep the tank's announcement.
    let config = json!({"avty_t": "tank/status", "dev": {"ids": ["tank1"], "name": "Tank"}});
    let announce = || broker.send("homeassistant/sensor/tank/config", &config);
    wait::until("both devices", SETTLE_TIMEOUT, || {
        announce()?;
        has_devices(&cluster, &[("lamp", "passing"), ("tank", "passing")])
    })?;
    assert_eq!(cluster.node("tank").meta("identifier")?, "tank1");

    // The tank repeats its announcement once, when Home Assistant starts.
    let mut ear = broker.command("mosquitto_sub");
    ear.args(["-i", "tanks-ear", "-C", "1", "-t", "homeassistant/status"]);
    let mut ear = Process::start("tank", ear, &broker.folder().join("tank"))?;
    wait::until("the tank's ear", SETTLE_TIMEOUT, || has(&broker.log(), "as tanks-ear"))?;
    // The owner of the broker turns TLS on.
    let gateway = &mut cluster.clients[0];
    gateway.terminate()?;
    gateway.set(&gateway_of(&format!("mqtts://{}:{}@{secure}", Broker::USER, Broker::PASSWORD)))?;
    gateway.set(&json!({"ca_file": broker.folder().join("consul-agent-ca.pem")}))?;
    gateway.restart()?;
    gateway.ready()?;
    ear.wait(SETTLE_TIMEOUT)?;
    announce()?;
    for device in ["lamp", "tank"] {
        cluster.node(device).wait_for_meta(&[("broker", &secure.to_string())])?;
    }
    broker.write("0x01/status", "offline")?;
    broker.write("tank/status", "offline")?;
    shows(&cluster, "that both are off", &[("lamp", "critical"), ("tank", "critical")])
}

/// The gateway has only the rights that `acl enable` gives it, and the command talks to another machine.
#[test]
fn a_secure_cluster_lists_the_announcements_that_cannot_be_used() -> Result<()> {
    let mut cluster = Cluster::secure().start()?;
    let broker = start_broker(&cluster)?;
    let device =
        json!({"ids": "m1", "name": "Датчик 1", "mf": "Maker", "mdl": "M", "sa": "Cellar", "cu": "http://192.0.2.7"});
    broker.write("homeassistant/sensor/meter/config", json!({"avty_t": "meter", "dev": device}))?;
    broker.write("meter", "online")?;
    broker.write("homeassistant/sensor/garden/config", json!({"stat_t": "garden"}))?;
    let huge = broker.folder().join("huge");
    fs::write(&huge, vec![b' '; 600_000])?;
    output(broker.command("mosquitto_pub").args(["-r", "-t", "homeassistant/device/huge/config", "-f"]).arg(huge))?;
    let settings = json!({"lictor": {"devices": {"port": 0, "mqtt": broker.url()}}});
    cluster.add_gateway(&settings)?;

    cluster.node("datchik-1").wait_for_check("device", "passing")?;
    let node = &cluster.get("/v1/catalog/node/datchik-1")?["Node"];
    assert_eq!(text(node, "Address"), "192.0.2.7");
    let about = ["display_name", "manufacturer", "model", "area"].map(|key| text(&node["Meta"], key));
    assert_eq!(about, ["Датчик 1", "Maker", "M", "Cellar"]);
    let lists = |cluster: &Cluster, wanted: &[&str]| {
        wait::until("the announcements that cannot be used", SETTLE_TIMEOUT, || {
            let rows = cluster.manager().json("device list -unusable -format=json")?;
            let topics: Vec<&str> = list(&rows).iter().map(|row| text(row, "Topic")).collect();
            wait::check(topics == wanted, || rows.to_string())
        })
    };
    let both = ["homeassistant/device/huge/config", "homeassistant/sensor/garden/config"];
    lists(&cluster, &both)?;
    has(&cluster.manage("device list")?, "homeassistant/sensor/garden/config  it names no device")?;
    has(&cluster.run("device list")?, "It needs key:read for the prefix lictor/mqtt/")?;

    // The list follows the broker across restarts of the server and of the gateway.
    cluster.restart()?;
    broker.write(both[0], "")?;
    lists(&cluster, &both[1..])?;
    cluster.clients[0].terminate()?;
    let warning = "Warning: no gateway reads the MQTT broker";
    wait::until("the warning about the gateway", SETTLE_TIMEOUT, || has(&cluster.manage("device list")?, warning))?;
    broker.write(both[0], "{")?;
    // The gateway replaces a stored list that it cannot read.
    cluster.manage(&["kv", "put", &format!("lictor/mqtt/{}/unusable", broker.address()), "{"])?;
    cluster.clients[0].restart()?;
    lists(&cluster, &both)?;
    both.iter().try_for_each(|topic| broker.write(topic, ""))?;
    lists(&cluster, &[])?;

    // A leftover stays one when the gateway restarts, although retained messages have no order.
    let leftover = "homeassistant/sensor/old/config";
    broker.write("old", "offline")?;
    let former = json!({"ids": "m1", "name": "Old", "mf": "Maker", "mdl": "M"});
    broker.write(leftover, json!({"avty_t": "old", "dev": former}))?;
    broker.write("homeassistant/sensor/meter/config", json!({"avty_t": "meter", "dev": device}))?;
    lists(&cluster, &[leftover])?;
    cluster.clients[0].terminate()?;
    broker.write(both[0], "{")?;
    cluster.clients[0].restart()?;
    lists(&cluster, &[both[0], leftover])?;
    [both[0], leftover].iter().try_for_each(|topic| broker.write(topic, ""))?;
    lists(&cluster, &[])?;

    // A last will that is not retained arrives while the servers are away for longer than the gateway's session lasts.
    cluster.servers[0].terminate()?;
    std::thread::sleep(SERVER_OUTAGE);
    broker.send("meter", "offline")?;
    cluster.servers[0].restart()?;
    cluster.node("datchik-1").wait_for_check("device", "critical")?;
    broker.write("meter", "online")?;
    cluster.node("datchik-1").wait_for_check("device", "passing")?;

    // The meter dies, and the gateway may not write that.
    let tokens = cluster.get("/v1/acl/tokens")?;
    let token = list(&tokens).iter().find(|token| token["Policies"][0]["Name"] == "agent-client-1").unwrap();
    let id = format!("-id={}", text(token, "AccessorID"));
    let deny = r#"-rules=node "datchik-1" { policy = "read" }"#;
    cluster.manage(&["acl", "policy", "create", "-name=read-only", deny])?;
    cluster.manage(&["acl", "token", "update", &id, "-append-policy-name=read-only"])?;
    let shows_refusal = |is_wanted: bool| {
        wait::until("the refusal in the status", SETTLE_TIMEOUT, || {
            let status = cluster.manage("status")?;
            wait::check(status.contains("node:datchik-1") == is_wanted, || status)
        })
    };
    broker.write("meter", "offline")?;
    shows_refusal(true)?;
    has(&cluster.manage("device list")?, "Warning: client-1: its `agent` token may not write node:datchik-1")?;
    cluster.manage("acl policy delete -name=read-only")?;
    shows_refusal(false)?;
    cluster.node("datchik-1").wait_for_check("device", "critical")?;

    // The lock needs a session.
    let deny = r#"-rules=session "client-1" { policy = "deny" }"#;
    cluster.manage(&["acl", "policy", "create", "-name=no-session", deny])?;
    cluster.manage(&["acl", "token", "update", &id, "-append-policy-name=no-session"])?;
    cluster.clients[0].terminate()?;
    cluster.clients[0].restart()?;
    let refusal = "may not write session:client-1";
    wait::until("the refused session in the status", SETTLE_TIMEOUT, || has(&cluster.manage("status")?, refusal))
}

//! Devices behind a real MQTT broker: they announce themselves as ESPHome, Zigbee2MQTT and Tasmota do, and two gateways
//! take turns in reading them.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
    process::Command,
    time::{Duration, UNIX_EPOCH},
};

use agent_tests::{
    Result,
    cluster::Cluster,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    devices::Broker,
    http::{list, text},
    ports::Network,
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

/// Returns the devices' nodes with the status of their checks.
fn devices(agent: &Agent) -> Result<Vec<(String, String)>> {
    let checks = agent.http.get("/v1/health/state/any")?;
    let of_devices = list(&checks).iter().filter(|check| text(check, "CheckID") == "device");
    let mut found: Vec<_> =
        of_devices.map(|check| (text(check, "Node").to_owned(), text(check, "Status").to_owned())).collect();
    found.sort();
    Ok(found)
}

fn shows(agent: &Agent, what: &str, wanted: &[(&str, &str)]) -> Result<()> {
    wait::until(what, SETTLE_TIMEOUT, || {
        let found = devices(agent)?;
        let is_right = found.iter().map(|(node, status)| (node.as_str(), status.as_str())).eq(wanted.iter().copied());
        wait::check(is_right, || format!("{found:?}"))
    })
}

/// Returns the name of the gateway that reads the broker.
fn reader(agent: &Agent, broker: &Broker) -> Result<String> {
    let answer = agent.http.get_bytes(&format!("/v1/kv/lictor/mqtt/{}?raw", broker.address()))?;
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
fn devices_behind_a_broker_are_nodes() {
    let network = Network::free().unwrap();
    // Clients do not use this port.
    let mut broker = Broker::start((network.address(4), network.ports.serf_wan).into(), "").unwrap();
    let settings = json!({"lictor": {"devices": {"port": -1, "mqtt": broker.url()}}});
    let mut server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &json!({})).unwrap();
    let mut gateways: Vec<Agent> =
        (2..=3).map(|host| Agent::start(network, host, Program::Lictor, Role::Client(1), &settings).unwrap()).collect();
    server.ready().unwrap();

    // The lamp stays connected, and the broker has its last will.
    broker.write("homeassistant/light/a0b1c2d3e4f5/light/config", esphome("a0b1c2d3e4f5", "Kitchen Lamp")).unwrap();
    broker.write("a0b1c2d3e4f5/status", "online").unwrap();
    let mut lamp = broker.command("mosquitto_sub");
    lamp.args(["-t", "a0b1c2d3e4f5/status", "--will-topic", "a0b1c2d3e4f5/status", "--will-payload", "offline"]);
    lamp.arg("--will-retain");
    let mut lamp = Process::start("lamp", lamp, &broker.folder().join("lamp")).unwrap();
    // Another device has the name of the server.
    broker.write("homeassistant/light/0xc0de/light/config", esphome("0xc0de", "Lictor 1")).unwrap();
    broker.write("0xc0de/status", "online").unwrap();
    let state = "{{ value_json.state }}";
    let plug = json!({
        "availability": [{"topic": "zigbee2mqtt/bridge/state", "value_template": state},
                         {"topic": "zigbee2mqtt/plug/availability", "value_template": state}],
        "availability_mode": "all", "state_topic": "zigbee2mqtt/plug",
        "device": {"identifiers": ["zigbee2mqtt_0x00158d0001a2b3c4"], "name": "plug"},
    });
    broker.write("homeassistant/switch/0x00158d0001a2b3c4/switch/config", plug).unwrap();
    broker.write("zigbee2mqtt/bridge/state", r#"{"state":"online"}"#).unwrap();
    broker.write("zigbee2mqtt/plug/availability", r#"{"state":"online"}"#).unwrap();
    let door = json!({
        "ip": "192.168.7.40", "dn": "Door", "hn": "door-1", "mac": "A0B1C2D3E4F6", "ofln": "Offline", "onln": "Online",
        "t": "door", "ft": "%prefix%/%topic%/", "tp": ["cmnd", "stat", "tele"], "dslp": 1, "ver": 1,
    });
    broker.write("tasmota/discovery/A0B1C2D3E4F6/config", door).unwrap();
    broker.write("tele/door/LWT", "Online").unwrap();
    let (passing, critical) = ("passing", "critical");
    let all = [("door", passing), ("kitchen-lamp", passing), ("lictor-1-c0de", passing), ("plug", passing)];
    shows(&server, "all devices", &all).unwrap();
    let node = server.http.get("/v1/catalog/node/door").unwrap();
    assert_eq!(text(&node["Node"], "Address"), "192.168.7.40");
    let node = server.http.get("/v1/catalog/node/plug").unwrap();
    let id = "zigbee2mqtt_0x00158d0001a2b3c4";
    assert_eq!(
        node["Node"]["Meta"],
        json!({"device": "mqtt", "broker": broker.address().to_string(), "identifier": id, "display_name": "plug"})
    );

    wait::until("the lamp's connection", SETTLE_TIMEOUT, || {
        let log = lamp.log();
        wait::check(log.contains("online"), || log)
    })
    .unwrap();
    lamp.signal(Signal::KILL).unwrap();
    let now = [("door", passing), ("kitchen-lamp", critical), ("lictor-1-c0de", passing), ("plug", passing)];
    shows(&server, "the lamp's last will", &now).unwrap();

    // The broker restarts, and nothing happens.
    broker.stop().unwrap();
    wait::holds("health without the broker", OUTAGE, || {
        let found = devices(&server)?;
        let is_same = found.iter().map(|(node, status)| (node.as_str(), status.as_str())).eq(now);
        wait::check(is_same, || format!("{found:?}"))
    })
    .unwrap();
    broker.restart().unwrap();

    // The door sleeps, and a meter falls silent.
    // If the gateway has not reconnected yet, it gets a retained message, and checks its date.
    let since = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let sleep = json!({"DeepSleep": {"DeepSleep": since, "Wakeup": since + 3600}});
    broker.write("tele/door/DEEPSLEEP", sleep).unwrap();
    broker.write("tele/door/LWT", "Offline").unwrap();
    let meter = json!({"~": "meter", "stat_t": "~/state", "exp_aft": 5, "dev": {"ids": ["m-1"], "name": "Meter"}});
    broker.write("homeassistant/sensor/meter/config", meter).unwrap();
    broker.write("meter/state", 21.5).unwrap();
    let rest = [("door", passing), ("kitchen-lamp", critical), ("lictor-1-c0de", passing), ("meter", critical)];
    shows(&server, "sleep and silence", &[&rest[..], &[("plug", passing)]].concat()).unwrap();
    broker.write("homeassistant/switch/0x00158d0001a2b3c4/switch/config", "").unwrap();
    shows(&server, "that the plug is removed", &rest).unwrap();

    let snapshot = broker.folder().join("snapshot").display().to_string();
    let snapshots = |verb: &str| {
        let address = format!("-http-addr={}", server.http.address());
        let output = Command::new(Program::Lictor.program()?).args(["snapshot", verb, &address, &snapshot]).output()?;
        wait::check(output.status.success(), || String::from_utf8_lossy(&output.stderr).into_owned())
    };
    snapshots("save").unwrap();

    // Another gateway takes over, and finds everything as it is.
    let first = reader(&server, &broker).unwrap();
    let index = gateways.iter().position(|gateway| gateway.name == first).expect("a gateway reads the broker");
    gateways[index].kill().unwrap();
    wait::until("another reader", SETTLE_TIMEOUT, || {
        let name = reader(&server, &broker)?;
        wait::check(name != first, || name)
    })
    .unwrap();
    broker.write("a0b1c2d3e4f5/status", "online").unwrap();
    let now = [("door", passing), ("kitchen-lamp", passing), ("lictor-1-c0de", passing), ("meter", critical)];
    shows(&server, "the lamp", &now).unwrap();

    // A restore changes neither the states nor the reader, so a last will right after it counts.
    snapshots("restore").unwrap();
    assert_ne!(reader(&server, &broker).unwrap(), first);
    assert!(devices(&server).unwrap().iter().map(|(node, status)| (node.as_str(), status.as_str())).eq(now));
    assert!(broker.command("mosquitto_pub").args(["-t", "0xc0de/status", "-m", "offline"]).status().unwrap().success());
    let now = [("door", passing), ("kitchen-lamp", passing), ("lictor-1-c0de", critical), ("meter", critical)];
    shows(&server, "a last will that is not retained", &now).unwrap();

    for agent in gateways.iter().chain([&server]) {
        assert!(!agent.log().contains(Broker::PASSWORD), "{} logs the password", agent.name);
    }
    let own = gateways[1 - index].http.get("/v1/agent/self").unwrap().to_string();
    assert!(!own.contains(Broker::PASSWORD) && own.contains("mqtt_devices"), "{own}");
}

/// Lets the broker also listen on `port`, with a certificate of its own authority.
fn add_tls(settings: &Path, address: IpAddr, port: u16) -> Result<()> {
    let folder = settings.parent().ok_or("a file is in a folder")?;
    let ip = format!("-additional-ipaddress={address}");
    for args in [&["tls", "ca", "create"][..], &["tls", "cert", "create", "-server", &ip]] {
        let output = Command::new(Program::Lictor.program()?).args(args).current_dir(folder).output()?;
        wait::check(output.status.success(), || String::from_utf8_lossy(&output.stderr).into_owned())?;
    }
    let place = folder.display();
    let more = format!(
        "listener {port} {address}\ncafile {place}/consul-agent-ca.pem\ncertfile {place}/dc1-server-consul-0.pem\n\
         keyfile {place}/dc1-server-consul-0-key.pem\n"
    );
    Ok(fs::write(settings, fs::read_to_string(settings)? + &more)?)
}

#[test]
fn devices_keep_their_nodes_when_the_address_of_the_broker_changes() {
    let network = Network::free().unwrap();
    let port = network.ports.serf_wan;
    let mut broker = Broker::start((network.address(4), port).into(), "").unwrap();
    broker.stop().unwrap();
    let secure = SocketAddr::from((network.address(4), network.ports.server));
    add_tls(&broker.folder().join("settings"), secure.ip(), secure.port()).unwrap();
    broker.restart().unwrap();
    let server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &json!({})).unwrap();
    let of = |url: &str| json!({"lictor": {"devices": {"port": -1, "mqtt": url}}});
    let mut gateway = Agent::start(network, 2, Program::Lictor, Role::Client(1), &of(&broker.url())).unwrap();
    gateway.ready().unwrap();
    broker.write("homeassistant/light/lamp/config", esphome("0x01", "Lamp")).unwrap();
    broker.write("0x01/status", "online").unwrap();
    broker.write("tank/status", "online").unwrap();
    // The broker does not keep the tank's announcement.
    let announce = || -> Result<()> {
        let config = json!({"avty_t": "tank/status", "dev": {"ids": ["tank1"], "name": "Tank"}}).to_string();
        let args = ["-t", "homeassistant/sensor/tank/config", "-m", &config];
        let sent = broker.command("mosquitto_pub").args(args).output()?;
        wait::check(sent.status.success(), || String::from_utf8_lossy(&sent.stderr).into_owned())
    };
    let both = [("lamp", "passing"), ("tank", "passing")];
    wait::until("the tank", SETTLE_TIMEOUT, || {
        announce()?;
        let found = devices(&server)?;
        wait::check(found.len() == both.len(), || format!("{found:?}"))
    })
    .unwrap();
    shows(&server, "both devices", &both).unwrap();
    let meta = |node: &str| server.http.get(&format!("/v1/catalog/node/{node}")).unwrap()["Node"]["Meta"].clone();
    assert_eq!(meta("tank")["identifier"], "tank1");

    // The tank repeats its announcement once, when Home Assistant starts.
    let mut ear = broker.command("mosquitto_sub");
    ear.args(["-i", "tanks-ear", "-C", "1", "-t", "homeassistant/status"]);
    let mut ear = Process::start("tank", ear, &broker.folder().join("tank")).unwrap();
    wait::until("the tank's ear", SETTLE_TIMEOUT, || {
        let log = broker.log();
        wait::check(log.contains("as tanks-ear"), || log)
    })
    .unwrap();
    // The owner of the broker turns TLS on.
    gateway.terminate().unwrap();
    gateway.set(&of(&format!("mqtts://{}:{}@{secure}", Broker::USER, Broker::PASSWORD))).unwrap();
    gateway.set(&json!({"ca_file": broker.folder().join("consul-agent-ca.pem")})).unwrap();
    gateway.restart().unwrap();
    gateway.ready().unwrap();
    ear.wait(SETTLE_TIMEOUT).unwrap();
    announce().unwrap();
    wait::until("the new address", SETTLE_TIMEOUT, || {
        let found = [meta("lamp"), meta("tank")];
        wait::check(found.iter().all(|meta| meta["broker"] == secure.to_string()), || format!("{found:?}"))
    })
    .unwrap();
    broker.write("0x01/status", "offline").unwrap();
    broker.write("tank/status", "offline").unwrap();
    shows(&server, "that both are off", &[("lamp", "critical"), ("tank", "critical")]).unwrap();
}

/// The gateway has only the rights that `acl enable` gives it, and the command talks to another machine.
#[test]
fn a_secure_cluster_lists_the_announcements_that_cannot_be_used() {
    let mut cluster = Cluster::secure().start().unwrap();
    let network = cluster.network;
    let broker = Broker::start((network.address(2), network.ports.serf_wan).into(), "").unwrap();
    let device =
        json!({"ids": "m1", "name": "Датчик 1", "mf": "Maker", "mdl": "M", "sa": "Cellar", "cu": "http://192.0.2.7"});
    broker.write("homeassistant/sensor/meter/config", json!({"avty_t": "meter", "dev": device})).unwrap();
    broker.write("meter", "online").unwrap();
    broker.write("homeassistant/sensor/garden/config", json!({"stat_t": "garden"})).unwrap();
    let huge = broker.folder().join("huge");
    fs::write(&huge, vec![b' '; 600_000]).unwrap();
    let mut publish = broker.command("mosquitto_pub");
    assert!(publish.args(["-r", "-t", "homeassistant/device/huge/config", "-f"]).arg(huge).status().unwrap().success());
    let settings = json!({"lictor": {"devices": {"port": 0, "mqtt": broker.url()}}});
    cluster.add_gateway(&settings).unwrap();

    wait::until("the meter", SETTLE_TIMEOUT, || cluster.shows_check("datchik-1", "device", "passing")).unwrap();
    let node = &cluster.get("/v1/catalog/node/datchik-1").unwrap()["Node"];
    assert_eq!(text(node, "Address"), "192.0.2.7");
    let about = ["display_name", "manufacturer", "model", "area"].map(|key| text(&node["Meta"], key));
    assert_eq!(about, ["Датчик 1", "Maker", "M", "Cellar"]);
    let lists = |cluster: &Cluster, wanted: &[&str]| {
        wait::until("the announcements that cannot be used", SETTLE_TIMEOUT, || {
            let rows: Value =
                serde_json::from_str(&cluster.manage(&["device", "list", "-unusable", "-format=json"])?)?;
            let topics: Vec<&str> = list(&rows).iter().map(|row| text(row, "Topic")).collect();
            wait::check(topics == wanted, || rows.to_string())
        })
    };
    let both = ["homeassistant/device/huge/config", "homeassistant/sensor/garden/config"];
    lists(&cluster, &both).unwrap();
    let listed = cluster.manage(&["device", "list"]).unwrap();
    assert!(listed.contains("homeassistant/sensor/garden/config  it names no device"), "{listed}");
    let listed = cluster.run(&["device", "list"]).unwrap();
    assert!(listed.contains("It needs key:read for the prefix lictor/mqtt/"), "{listed}");

    // The list follows the broker across restarts of the server and of the gateway.
    cluster.restart().unwrap();
    broker.write(both[0], "").unwrap();
    lists(&cluster, &both[1..]).unwrap();
    cluster.clients[0].terminate().unwrap();
    wait::until("the warning about the gateway", SETTLE_TIMEOUT, || {
        let listed = cluster.manage(&["device", "list"])?;
        wait::check(listed.contains("Warning: no gateway reads the MQTT broker"), || listed)
    })
    .unwrap();
    broker.write(both[0], "{").unwrap();
    // The gateway replaces a stored list that it cannot read.
    cluster.manage(&["kv", "put", &format!("lictor/mqtt/{}/unusable", broker.address()), "{"]).unwrap();
    cluster.clients[0].restart().unwrap();
    lists(&cluster, &both).unwrap();
    both.iter().for_each(|topic| broker.write(topic, "").unwrap());
    lists(&cluster, &[]).unwrap();

    // A leftover stays one when the gateway restarts, although retained messages have no order.
    let leftover = "homeassistant/sensor/old/config";
    broker.write("old", "offline").unwrap();
    let former = json!({"ids": "m1", "name": "Old", "mf": "Maker", "mdl": "M"});
    broker.write(leftover, json!({"avty_t": "old", "dev": former})).unwrap();
    broker.write("homeassistant/sensor/meter/config", json!({"avty_t": "meter", "dev": device})).unwrap();
    lists(&cluster, &[leftover]).unwrap();
    cluster.clients[0].terminate().unwrap();
    broker.write(both[0], "{").unwrap();
    cluster.clients[0].restart().unwrap();
    lists(&cluster, &[both[0], leftover]).unwrap();
    [both[0], leftover].iter().for_each(|topic| broker.write(topic, "").unwrap());
    lists(&cluster, &[]).unwrap();

    // A last will that is not retained arrives while the servers are away for longer than the gateway's session lasts.
    cluster.servers[0].terminate().unwrap();
    std::thread::sleep(SERVER_OUTAGE);
    assert!(broker.command("mosquitto_pub").args(["-t", "meter", "-m", "offline"]).status().unwrap().success());
    cluster.servers[0].restart().unwrap();
    wait::until("the last will", SETTLE_TIMEOUT, || cluster.shows_check("datchik-1", "device", "critical")).unwrap();
    broker.write("meter", "online").unwrap();
    wait::until("the meter", SETTLE_TIMEOUT, || cluster.shows_check("datchik-1", "device", "passing")).unwrap();

    // The meter dies, and the gateway may not write that.
    let tokens = cluster.get("/v1/acl/tokens").unwrap();
    let token = list(&tokens).iter().find(|token| token["Policies"][0]["Name"] == "agent-client-1").unwrap();
    let id = format!("-id={}", text(token, "AccessorID"));
    let deny = r#"-rules=node "datchik-1" { policy = "read" }"#;
    cluster.manage(&["acl", "policy", "create", "-name=read-only", deny]).unwrap();
    cluster.manage(&["acl", "token", "update", &id, "-append-policy-name=read-only"]).unwrap();
    let shows_refusal = |is_wanted: bool| {
        wait::until("the refusal in the status", SETTLE_TIMEOUT, || {
            let status = cluster.manage(&["status"])?;
            wait::check(status.contains("node:datchik-1") == is_wanted, || status)
        })
    };
    broker.write("meter", "offline").unwrap();
    shows_refusal(true).unwrap();
    let listed = cluster.manage(&["device", "list"]).unwrap();
    assert!(listed.contains("Warning: client-1: its `agent` token may not write node:datchik-1"), "{listed}");
    cluster.manage(&["acl", "policy", "delete", "-name=read-only"]).unwrap();
    shows_refusal(false).unwrap();
    wait::until("the dead meter", SETTLE_TIMEOUT, || cluster.shows_check("datchik-1", "device", "critical")).unwrap();

    // The lock needs a session.
    let deny = r#"-rules=session "client-1" { policy = "deny" }"#;
    cluster.manage(&["acl", "policy", "create", "-name=no-session", deny]).unwrap();
    cluster.manage(&["acl", "token", "update", &id, "-append-policy-name=no-session"]).unwrap();
    cluster.clients[0].terminate().unwrap();
    cluster.clients[0].restart().unwrap();
    wait::until("the refused session in the status", SETTLE_TIMEOUT, || {
        let status = cluster.manage(&["status"])?;
        wait::check(status.contains("may not write session:client-1"), || status)
    })
    .unwrap();
}

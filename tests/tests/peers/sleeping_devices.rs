//! Devices that sleep, in a cluster of real Consul servers with two gateways of ours.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use agent_embedded::sleeping::{Device, Key, MAX_DATAGRAM, Memory, Report, Status, report};
use agent_tests::{
    Result,
    cli::output,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    devices::{Firmware, Sleeper, Socket},
    http::{list, text},
    ports::Network,
    subject::Program,
    wait,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

const DEVICES: usize = 50;
/// The promise of all devices in seconds. It is longer than an election.
const WITHIN: u32 = 20;
/// Longer than the promise, so that each device reports during each fault.
const FAULT: Duration = Duration::from_secs(25);

/// Returns the devices whose check has this status, as `agent` reads it.
fn devices(agent: &Agent, status: &str) -> Result<BTreeSet<String>> {
    let checks = agent.http.get(&format!("/v1/health/state/{status}?stale"))?;
    let of_devices = list(&checks).iter().filter(|check| text(check, "CheckID") == "device");
    Ok(of_devices.map(|check| text(check, "Node").to_owned()).collect())
}

/// Waits until exactly these devices have this status.
fn wait_for_devices(agent: &Agent, status: &str, wanted: &BTreeSet<String>) -> Result<()> {
    wait::until(&format!("the {status} devices"), SETTLE_TIMEOUT, || {
        let found = devices(agent, status)?;
        wait::check(found == *wanted, || format!("{found:?}"))
    })
}

/// Returns how many changes each gateway has written.
fn written(cluster: &Cluster) -> Result<Vec<Value>> {
    let count = |gateway: &Agent| Ok(gateway.http.get("/v1/agent/self")?["Stats"]["devices"]["written"].take());
    cluster.clients.iter().map(count).collect()
}

/// The settings of the gateway on this host. Clients do not use its port for anything else.
fn gateway(network: Network, host: u8) -> Value {
    json!({"lictor": {"devices": {"address": network.address(host), "port": network.ports.serf_wan}}})
}

/// The address at which a gateway hears devices.
fn address_of(gateway: &Agent) -> SocketAddr {
    (gateway.address(), gateway.network.ports.serf_wan).into()
}

/// Runs `device add` with these arguments, and returns the key.
fn add_device(agent: &Agent, args: &str) -> Result<Key> {
    let key = output(&mut agent.cli().command(&format!("device add {args}")))?;
    Ok(STANDARD.decode(key.trim())?.as_slice().try_into()?)
}

#[test]
fn devices_stay_healthy_while_gateways_and_leaders_fail() -> Result<()> {
    // An election must be over long before `WITHIN`.
    let settings = json!({"performance": {"raft_multiplier": 1}});
    let mut cluster = Cluster::plain().program(Program::Consul).servers(3).server_settings(settings).start()?;
    for host in 4..=5 {
        cluster.add_client(Program::Lictor, &gateway(cluster.network, host))?;
    }

    let key = add_device(&cluster.clients[0], "-service=thermo:80 device-0")?;
    let record = json!({"key": STANDARD.encode(key), "services": [{"name": "thermo", "port": 80}]}).to_string();
    for number in 1..DEVICES {
        cluster.clients[0].http.put(&format!("/v1/kv/lictor/devices/device-{number}"), &record)?;
    }
    let addresses = Vec::from_iter(cluster.clients.iter().map(address_of));
    let name = |number: usize| format!("device-{number}");
    let mut sleepers: Vec<Sleeper> = (0..DEVICES)
        .map(|number| Sleeper::start(name(number), key, addresses.clone(), WITHIN, Firmware::Current))
        .collect();
    let all: BTreeSet<String> = (0..DEVICES).map(name).collect();
    wait_for_devices(cluster.server(), "passing", &all)?;

    let stay_healthy = |agent: &Agent, what: &str| {
        wait::holds(what, FAULT, || {
            let found = devices(agent, "critical")?;
            wait::check(found.is_empty(), || format!("critical: {found:?}"))
        })
    };
    // The catalog can show a device before its gateway has counted the write.
    let before = wait::until("the end of the first writes", SETTLE_TIMEOUT, || {
        let first = written(&cluster)?;
        let is_same = || wait::check(written(&cluster)? == first, || format!("{first:?}"));
        wait::holds("the counts", Duration::from_secs(2), is_same)?;
        Ok(first)
    })?;
    stay_healthy(cluster.server(), "health while devices sleep")?;
    assert_eq!(written(&cluster)?, before, "healthy devices cost nothing");

    for gateway in &mut cluster.clients {
        gateway.kill()?;
        stay_healthy(&cluster.servers[0], &format!("health without {}", gateway.name))?;
        gateway.restart()?;
        gateway.ready()?;
    }

    let leader = cluster.leader()?;
    cluster.servers[leader].kill()?;
    stay_healthy(cluster.server(), "health after the leader's death")?;

    // Empty batteries are noticed.
    sleepers.drain(..5).for_each(Sleeper::stop);
    let gone: BTreeSet<String> = (0..5).map(name).collect();
    wait_for_devices(cluster.server(), "critical", &gone)?;
    cluster.clients[0].cli().run("device remove device-0")?;
    assert_eq!(cluster.get("/v1/catalog/node/device-0")?, Value::Null);
    let listed = output(&mut cluster.clients[0].cli().command("device list"))?;
    assert!(listed.contains("device-1 ") && !listed.contains("device-0 "), "{listed}");
    sleepers.into_iter().for_each(Sleeper::stop);
    Ok(())
}

/// With ACLs that deny by default, gateways with the rights that `device policy` prints know of each other, so none of them
/// misses the reports that another one hears.
#[test]
fn gateways_need_no_more_rights_than_their_policies() -> Result<()> {
    let mut cluster = Cluster::plain().acls().start()?;
    for host in 2..=4 {
        let name = format!("lictor-{host}");
        let rules = output(&mut cluster.command(&["device", "policy", "-gateway", "-service=thermo", &name]))?;
        let mut settings = gateway(cluster.network, host);
        settings["acl"]["tokens"]["agent"] = cluster.create_token(&name, &rules)?.into();
        cluster.add_client(Program::Lictor, &settings)?;
    }
    wait::until("all gateways", SETTLE_TIMEOUT, || {
        let found = cluster.get("/v1/catalog/service/device-gateway")?;
        wait::check(list(&found).len() == 3, || found.to_string())
    })?;

    let key = add_device(cluster.server(), "-service=thermo:80 kitchen")?;
    let mut socket =
        Socket { socket: UdpSocket::bind("127.0.0.1:0")?, gateways: vec![address_of(&cluster.clients[0])] };
    let (mut memory, mut buffer) = (Memory::default(), [0; MAX_DATAGRAM]);
    let device = Device { name: "kitchen", key: &key };
    let said = Report { status: Status::Passing, within: 5, text: "battery=83" };
    let mut reports_and_passes = || {
        report(&device, &mut memory, &mut socket, &said, &mut buffer);
        let found = cluster.get("/v1/health/service/thermo?passing=1")?;
        wait::check(list(&found).len() == 1, || found.to_string())
    };
    wait::until("the device", SETTLE_TIMEOUT, &mut reports_and_passes)?;
    wait::holds("its health", Duration::from_secs(15), reports_and_passes)?;
    let changes = cluster.get("/v1/health/transitions?node=kitchen")?;
    assert!(list(&changes).iter().all(|change| change["To"] != "critical"), "{changes}");
    Ok(())
}

#[test]
fn a_restore_does_not_make_a_dead_device_healthy() -> Result<()> {
    let mut cluster = Cluster::plain().start()?;
    let address = address_of(cluster.add_client(Program::Lictor, &gateway(cluster.network, 2))?);
    let key = add_device(cluster.server(), "door")?;
    let sleeper = Sleeper::start("door".to_owned(), key, vec![address], 5, Firmware::Current);
    let door = BTreeSet::from(["door".to_owned()]);
    wait_for_devices(cluster.server(), "passing", &door)?;
    cluster.run("snapshot save healthy.snap")?;
    sleeper.stop();
    wait_for_devices(cluster.server(), "critical", &door)?;

    cluster.run("snapshot restore healthy.snap")?;
    let found = devices(cluster.server(), "critical")?;
    wait::check(found.contains("door"), || format!("{found:?}"))
}

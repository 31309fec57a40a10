//! Devices that sleep, in a cluster of real Consul servers with two gateways of ours.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use agent_embedded::sleeping::{Device, Key, MAX_DATAGRAM, Memory, Report, Status, report};
use agent_tests::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    devices::{Firmware, Sleeper, Socket, lictor},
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

/// Returns how many changes a gateway has written.
fn written(gateway: &Agent) -> Result<Value> {
    Ok(gateway.http.get("/v1/agent/self")?["Stats"]["devices"]["written"].clone())
}

#[test]
fn devices_stay_healthy_while_gateways_and_leaders_fail() {
    let network = Network::free().unwrap();
    // Clients do not use this port.
    let port = network.ports.serf_wan;
    // An election must be over long before `WITHIN`.
    let settings = json!({"performance": {"raft_multiplier": 1}});
    let mut servers: Vec<Agent> =
        (1..=3).map(|host| Agent::start(network, host, Program::Consul, Role::Server(3), &settings).unwrap()).collect();
    let mut gateways: Vec<Agent> = (4..=5)
        .map(|host| {
            let devices = json!({"address": network.address(host).to_string(), "port": port});
            let settings = json!({"lictor": {"devices": devices}});
            Agent::start(network, host, Program::Lictor, Role::Client(3), &settings).unwrap()
        })
        .collect();
    servers.iter_mut().chain(&mut gateways).for_each(|agent| agent.ready().unwrap());

    let key = lictor(&gateways[0], &["device", "add", "-service=thermo:80", "device-0"]).unwrap();
    let record = json!({"key": key.trim(), "services": [{"name": "thermo", "port": 80}]}).to_string();
    for number in 1..DEVICES {
        gateways[0].http.put(&format!("/v1/kv/lictor/devices/device-{number}"), &record).unwrap();
    }
    let key: Key = STANDARD.decode(key.trim()).unwrap().try_into().unwrap();
    let addresses: Vec<SocketAddr> = (4..=5).map(|host| (network.address(host), port).into()).collect();
    let name = |number: usize| format!("device-{number}");
    let mut sleepers: Vec<Sleeper> = (0..DEVICES)
        .map(|number| Sleeper::start(name(number), key, addresses.clone(), WITHIN, Firmware::Current))
        .collect();
    let all: BTreeSet<String> = (0..DEVICES).map(name).collect();
    wait::until("all devices", SETTLE_TIMEOUT, || {
        let found = devices(&servers[0], "passing")?;
        wait::check(found == all, || format!("{found:?}"))
    })
    .unwrap();

    let stay_healthy = |agent: &Agent, what: &str| {
        wait::holds(what, FAULT, || {
            let found = devices(agent, "critical")?;
            wait::check(found.is_empty(), || format!("critical: {found:?}"))
        })
        .unwrap();
    };
    // The catalog can show a device before its gateway has counted the write.
    let before = wait::until("the end of the first writes", SETTLE_TIMEOUT, || {
        let counts = || -> Result<[Value; 2]> { Ok([written(&gateways[0])?, written(&gateways[1])?]) };
        let first = counts()?;
        wait::holds("the counts", Duration::from_secs(2), || wait::check(counts()? == first, || format!("{first:?}")))?;
        Ok(first)
    })
    .unwrap();
    stay_healthy(&servers[0], "health while devices sleep");
    assert_eq!(
        [written(&gateways[0]).unwrap(), written(&gateways[1]).unwrap()],
        before,
        "healthy devices cost nothing"
    );

    gateways[0].kill().unwrap();
    stay_healthy(&servers[0], "health without a gateway");
    gateways[0].restart().unwrap();
    gateways[0].ready().unwrap();
    gateways[1].kill().unwrap();
    stay_healthy(&servers[0], "health without the other gateway");
    gateways[1].restart().unwrap();
    gateways[1].ready().unwrap();

    let leader = gateways[0].http.get("/v1/status/leader").unwrap();
    let leads = |host: u8| leader.as_str().unwrap().starts_with(&format!("{}:", network.address(host)));
    let index = (1..=3).position(leads).unwrap();
    servers[index].kill().unwrap();
    let server = &servers[(index + 1) % 3];
    stay_healthy(server, "health after the leader's death");

    // Empty batteries are noticed.
    sleepers.drain(..5).for_each(Sleeper::stop);
    let gone: BTreeSet<String> = (0..5).map(name).collect();
    wait::until("five critical devices", SETTLE_TIMEOUT, || {
        let found = devices(server, "critical")?;
        wait::check(found == gone, || format!("{found:?}"))
    })
    .unwrap();
    lictor(&gateways[0], &["device", "remove", "device-0"]).unwrap();
    assert_eq!(server.http.get("/v1/catalog/node/device-0").unwrap(), Value::Null);
    let listed = lictor(&gateways[0], &["device", "list"]).unwrap();
    assert!(listed.contains("device-1 ") && !listed.contains("device-0 "), "{listed}");
    sleepers.into_iter().for_each(Sleeper::stop);
}

/// The secret of the token that may do everything.
const MANAGER: &str = "11111111-2222-3333-4444-555555555555";

/// With ACLs that deny by default, gateways with the rights that `device policy` prints know of each other, so none of them
/// misses the reports that another one hears.
#[test]
fn gateways_need_no_more_rights_than_their_policies() {
    let network = Network::free().unwrap();
    let acl = |agent: &str| {
        let tokens = json!({"agent": agent, "master": MANAGER});
        json!({"enabled": true, "default_policy": "deny", "tokens": tokens})
    };
    let mut server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &json!({"acl": acl(MANAGER)})).unwrap();
    server.ready().unwrap();
    let manage = |args: &[&str]| lictor(&server, &[args, &[&format!("-token={MANAGER}")]].concat());
    let mut gateways = Vec::new();
    for host in 2..=4 {
        let name = format!("lictor-{host}");
        let rules = lictor(&server, &["device", "policy", "-gateway", "-service=thermo", &name]).unwrap();
        let policy = ["acl", "policy", "create", &format!("-name={name}"), &format!("-rules={rules}")];
        wait::until("the ACLs", SETTLE_TIMEOUT, || manage(&policy)).unwrap();
        let token = manage(&["acl", "token", "create", &format!("-policy-name={name}")]).unwrap();
        let secret = token.lines().find_map(|line| line.strip_prefix("SecretID:")).unwrap().trim();
        let devices = json!({"address": network.address(host).to_string(), "port": network.ports.serf_wan});
        let settings = json!({"acl": acl(secret), "lictor": {"devices": devices}});
        gateways.push(Agent::start(network, host, Program::Lictor, Role::Client(1), &settings).unwrap());
    }
    gateways.iter_mut().for_each(|gateway| gateway.ready().unwrap());
    let get = |path: &str| -> Result<Value> {
        let sign = if path.contains('?') { '&' } else { '?' };
        server.http.get(&format!("{path}{sign}token={MANAGER}"))
    };
    wait::until("all gateways", SETTLE_TIMEOUT, || {
        let found = get("/v1/catalog/service/device-gateway")?;
        wait::check(list(&found).len() == 3, || found.to_string())
    })
    .unwrap();

    let key =
        lictor(&server, &["device", "add", &format!("-token={MANAGER}"), "-service=thermo:80", "kitchen"]).unwrap();
    let key: Key = STANDARD.decode(key.trim()).unwrap().try_into().unwrap();
    let gateway = SocketAddr::from((network.address(2), network.ports.serf_wan));
    let mut socket = Socket { socket: UdpSocket::bind("127.0.0.1:0").unwrap(), gateways: vec![gateway] };
    let (mut memory, mut buffer) = (Memory::default(), [0; MAX_DATAGRAM]);
    let device = Device { name: "kitchen", key: &key };
    let said = Report { status: Status::Passing, within: 5, text: "battery=83" };
    wait::until("the device", SETTLE_TIMEOUT, || {
        report(&device, &mut memory, &mut socket, &said, &mut buffer);
        let found = get("/v1/health/service/thermo?passing=1")?;
        wait::check(list(&found).len() == 1, || found.to_string())
    })
    .unwrap();
    wait::holds("its health", Duration::from_secs(15), || {
        report(&device, &mut memory, &mut socket, &said, &mut buffer);
        let found = get("/v1/health/service/thermo?passing=1")?;
        wait::check(list(&found).len() == 1, || found.to_string())
    })
    .unwrap();
    let changes = get("/v1/health/transitions?node=kitchen").unwrap();
    assert!(list(&changes).iter().all(|change| change["To"] != "critical"), "{changes}");
}

#[test]
fn a_restore_does_not_make_a_dead_device_healthy() -> Result<()> {
    let network = Network::free()?;
    let (address, port) = (network.address(2), network.ports.serf_wan);
    let settings = json!({"lictor": {"devices": {"address": address.to_string(), "port": port}}});
    let mut server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &json!({}))?;
    let mut gateway = Agent::start(network, 2, Program::Lictor, Role::Client(1), &settings)?;
    server.ready()?;
    gateway.ready()?;
    let key = STANDARD.decode(lictor(&server, &["device", "add", "door"])?.trim())?;
    let key = Key::try_from(key.as_slice())?;
    let becomes = |status: &str, timeout| {
        wait::until(status, timeout, || {
            let found = devices(&server, status)?;
            wait::check(found.contains("door"), || format!("{found:?}"))
        })
    };
    let folder = tempfile::tempdir()?;
    let snapshot = folder.path().join("healthy.snap").display().to_string();
    let sleeper = Sleeper::start("door".to_owned(), key, vec![(address, port).into()], 5, Firmware::Current);
    becomes("passing", SETTLE_TIMEOUT)?;
    lictor(&server, &["snapshot", "save", &snapshot])?;
    sleeper.stop();
    becomes("critical", SETTLE_TIMEOUT)?;

    lictor(&server, &["snapshot", "restore", &snapshot])?;
    let found = devices(&server, "critical")?;
    wait::check(found.contains("door"), || format!("{found:?}"))
}

//! Devices that sleep and devices behind an MQTT broker, in a cluster whose ACLs deny by default. No healthy device is ever
//! critical, and the dead ones are found.
//!
//! With real Consul servers, everything fails in random order: the broker, gateways, the leader, the rights of gateways, and
//! devices. Our servers meet all usual faults of the driver. With `LICTOR_LONG`, each test takes up to ten minutes and has 200
//! devices. Otherwise, only one thing fails, and there are 40 devices.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use agent_core::rand::Rng;
use agent_embedded::sleeping::Key;
use agent_tests::{
    Result,
    cluster::{Agent, Builder, Cluster, SETTLE_TIMEOUT},
    devices::{Broker, Firmware, Kind, Sleeper, Thing},
    faults::{self, Event, Fault, Load, Step, Workload},
    http::{Client, list, text},
    repetitions, seeds,
    sim::model::seed_bytes,
    subject::Program,
    wait, watch_time,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

const SERVERS: u8 = 3;
const GATEWAYS: std::ops::RangeInclusive<u8> = 4..=6;
/// The promise of devices that sleep, in seconds. It is longer than an election.
const WITHIN: u32 = 15;
/// A device that is dead is unknown after two promises at the latest, and critical after three: one of them begins when another gateway
/// takes over. A broker that was stopped says for two minutes that all its devices are offline.
const LIMIT: Duration = Duration::from_secs(180);
/// How long the broker, a gateway or a server is away.
const OUTAGE: Duration = Duration::from_secs(8);
/// A server that needs longer for a read is paused or has no leader.
const LOOK_TIMEOUT: Duration = Duration::from_secs(3);

/// How a device is in truth.
struct Truth {
    is_dead: bool,
    /// How often it died or came back.
    changes: u32,
    /// The catalog has shown it as it is since then.
    is_shown: bool,
}

type Truths = Arc<Mutex<BTreeMap<String, Truth>>>;

fn lock(truths: &Truths) -> MutexGuard<'_, BTreeMap<String, Truth>> {
    truths.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the status and the output of all devices, as the leader has them.
fn shown(servers: &[Client]) -> Result<BTreeMap<String, (String, String)>> {
    let mut why = "there is no server".into();
    for server in servers {
        match server.get("/v1/health/state/any?consistent") {
            Ok(checks) => {
                let of_devices = list(&checks).iter().filter(|check| text(check, "CheckID") == "device");
                let row = |check| {
                    let [name, status, output] =
                        ["Node", "Status", "Output"].map(|field| text(check, field).to_owned());
                    (name, (status, output))
                };
                return Ok(of_devices.map(row).collect());
            }
            Err(error) => why = error,
        }
    }
    Err(why)
}

/// Fails if a device that the catalog has shown as it is, is shown wrongly now.
fn look(servers: &[Client], truths: &Truths) -> Result<()> {
    let before: BTreeMap<String, u32> =
        lock(truths).iter().map(|(name, truth)| (name.clone(), truth.changes)).collect();
    // Without a leader, there is nothing to see.
    let Ok(shown) = shown(servers) else { return Ok(()) };
    for (name, truth) in &mut *lock(truths) {
        if before.get(name) != Some(&truth.changes) {
            continue;
        }
        let found = shown.get(name);
        let status = found.map_or("", |(status, _)| status);
        let is_wrong = if truth.is_dead { status == "passing" } else { status != "passing" && status != "warning" };
        if is_wrong && truth.is_shown {
            let truth = if truth.is_dead { "dead" } else { "healthy" };
            return Err(format!("{name} is {truth}, not {found:?}").into());
        }
        truth.is_shown |= (status == "passing") != truth.is_dead && found.is_some();
    }
    Ok(())
}

enum Device {
    Sleeper(Sleeper),
    Thing(Thing),
}

/// The workload.
struct Devices {
    /// Compares the catalog with the truth all the time, except during a restore.
    watcher: Option<Load>,
    /// Its clients are the gateways.
    cluster: Cluster,
    broker: Broker,
    key: Key,
    /// The devices by their names. The dead ones are `None`.
    devices: BTreeMap<String, Option<Device>>,
    truths: Truths,
    random: Rng,
    start: Instant,
}

/// What fails beside real Consul servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    /// The broker ends in order, and starts again.
    BrokerStops,
    BrokerCrashes,
    GatewayCrashes,
    GatewayStops,
    /// All of them at once, for longer than devices try again soon.
    GatewaysCrash,
    LeaderCrashes,
    /// The policy of a gateway allows nothing.
    RightsAreLost,
    /// The token of a gateway is deleted.
    TokenIsRefused,
}

const OUTAGES: [Outage; 8] = [
    Outage::TokenIsRefused,
    Outage::GatewayCrashes,
    Outage::BrokerCrashes,
    Outage::RightsAreLost,
    Outage::LeaderCrashes,
    Outage::GatewaysCrash,
    Outage::GatewayStops,
    Outage::BrokerStops,
];

/// The secret of a gateway's token.
fn secret(host: u8) -> String {
    format!("aaaaaaaa-2222-3333-4444-55555555555{host}")
}

impl Devices {
    fn start(builder: Builder<'_>, random: Rng) -> Result<Self> {
        // An election must be over long before `WITHIN`.
        let timing = json!({"performance": {"raft_multiplier": 1}});
        let mut cluster = builder.servers(SERVERS).acls().server_settings(timing).start()?;
        let network = cluster.network;
        // Neither clients nor the broker's host use this port otherwise.
        let port = network.ports.serf_wan;
        let broker =
            Broker::start((network.address(7), port).into(), "autosave_on_changes true\nautosave_interval 1\n")?;
        for host in GATEWAYS {
            wait::until("the ACLs", SETTLE_TIMEOUT, || set_rights(&cluster, host, true))?;
            add_token(&cluster, host)?;
            let devices = json!({"address": network.address(host), "port": port, "mqtt": broker.url()});
            let settings = json!({"acl": {"tokens": {"agent": secret(host)}}, "lictor": {"devices": devices}});
            cluster.add_client(Program::Lictor, &settings)?;
        }
        let add =
            cluster.manager().with_program(Program::Lictor)?.outcome("device add -service=thermo:80 sleeper-0")?;
        let key = add.success()?.out;
        let record = json!({"key": key.trim(), "services": [{"name": "thermo", "port": 80}]});
        let mut devices = Devices {
            watcher: None,
            cluster,
            broker,
            key: STANDARD.decode(key.trim())?.try_into().map_err(|_| "a key has 32 bytes")?,
            devices: BTreeMap::new(),
            truths: Truths::default(),
            random,
            start: Instant::now(),
        };
        devices.watch();
        for number in 0..repetitions(40, 200) as usize / 2 {
            devices.cluster.put(&format!("/v1/kv/lictor/devices/sleeper-{number}"), &record)?;
            devices.revive(&format!("sleeper-{number}"));
            devices.revive(&format!("{}-{number}", ["lamp", "meter", "door"][number % 3]));
        }
        devices.shows_all("all devices")?;
        devices.log("all devices are there");
        Ok(devices)
    }

    fn servers(&self) -> Vec<Client> {
        let clients = self.cluster.servers.iter().map(|server| Client::with_limit(server.http.address(), LOOK_TIMEOUT));
        clients.map(|client| client.with_token(&self.cluster.token)).collect()
    }

    fn watch(&mut self) {
        let (servers, truths) = (self.servers(), self.truths.clone());
        self.watcher = Some(Load::start("the watcher", Self::TICK, move |_| look(&servers, &truths)));
    }

    /// Waits until no dead device is healthy, and no healthy one is critical.
    fn finds_the_dead(&mut self, what: &str) -> Result<()> {
        self.wait(what, |is_dead, status| is_dead == (status != "passing") || !is_dead && status == "warning")
    }

    /// Waits until all devices are shown as they are.
    fn shows_all(&mut self, what: &str) -> Result<()> {
        self.wait(what, |is_dead, status| status == if is_dead { "critical" } else { "passing" })
    }

    fn wait(&mut self, what: &str, is_right: impl Fn(bool, &str) -> bool) -> Result<()> {
        let servers = self.servers();
        self.wait_until(what, LIMIT, |devices| {
            let shown = shown(&servers)?;
            let mut wrong = Vec::new();
            for (name, truth) in &*lock(&devices.truths) {
                let found = shown.get(name);
                if !found.is_some_and(|(status, _)| is_right(truth.is_dead, status)) {
                    wrong.push(format!("{name} is {}, not {found:?}", if truth.is_dead { "dead" } else { "healthy" }));
                }
            }
            wait::check(wrong.is_empty(), || format!("{} are wrong: {wrong:#?}", wrong.len()))
        })
    }

    fn log(&self, what: &str) {
        println!("{:6.1} s: {what}", self.start.elapsed().as_secs_f32());
    }

    /// Starts a device.
    fn revive(&mut self, name: &str) {
        let number: usize = name.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or_default();
        let network = self.cluster.network;
        let thing = |kind| Device::Thing(Thing::start(kind, name, self.broker.address()));
        let device = match name.split('-').next() {
            Some("lamp") => thing(Kind::Lamp),
            Some("meter") => thing(Kind::Meter),
            Some("door") => thing(Kind::Door),
            _ => {
                let gateways = GATEWAYS.map(|host| (network.address(host), network.ports.serf_wan).into()).collect();
                let firmware = if number.is_multiple_of(2) { Firmware::First } else { Firmware::Current };
                Device::Sleeper(Sleeper::start(name.to_owned(), self.key, gateways, WITHIN, firmware))
            }
        };
        self.devices.insert(name.to_owned(), Some(device));
        self.tell(name, false);
    }

    fn tell(&self, name: &str, is_dead: bool) {
        let mut truths = lock(&self.truths);
        let changes = truths.get(name).map_or(0, |truth| truth.changes + 1);
        truths.insert(name.to_owned(), Truth { is_dead, changes, is_shown: false });
    }

    /// The dead devices come back, and some others die.
    fn change_devices(&mut self) {
        let (alive, dead): (Vec<_>, Vec<_>) = self.devices.iter().partition(|(_, device)| device.is_some());
        let [alive, dead] =
            [alive, dead].map(|some| some.into_iter().map(|(name, _)| name.clone()).collect::<Vec<_>>());
        dead.iter().for_each(|name| self.revive(name));
        let mut stopped = Vec::new();
        for _ in 0..self.devices.len() / 10 {
            let name = &alive[self.random.below(alive.len())];
            let Some(device) = self.devices.get_mut(name).and_then(Option::take) else { continue };
            self.tell(name, true);
            stopped.push(thread::spawn(move || match device {
                Device::Sleeper(sleeper) => sleeper.stop(),
                Device::Thing(thing) => thing.stop(),
            }));
        }
        stopped.into_iter().for_each(|stopped| stopped.join().expect("a device stops"));
    }

    /// Something fails while devices die, and is repaired.
    fn fail(&mut self, fault: Outage) -> Result<()> {
        let index = self.random.below(GATEWAYS.len());
        let host = GATEWAYS.start() + index as u8;
        self.log(&format!("{fault:?} {host}"));
        match fault {
            Outage::BrokerStops | Outage::BrokerCrashes => {
                // A broker cannot say that devices fail while it is away.
                self.change_devices();
                self.finds_the_dead("the dead before the broker fails")?;
                if fault == Outage::BrokerStops {
                    self.broker.stop()?
                } else {
                    self.broker.kill()?
                }
                self.pass(OUTAGE)?;
                self.broker.restart()?;
                wait::until("all devices at the broker", SETTLE_TIMEOUT, || {
                    let things = self.devices.iter().filter_map(|(name, device)| match device {
                        Some(Device::Thing(thing)) => Some((name, thing)),
                        _ => None,
                    });
                    let missing: Vec<_> =
                        things.filter(|(_, thing)| !thing.is_connected()).map(|(name, _)| name).collect();
                    wait::check(missing.is_empty(), || format!("{missing:?} are missing"))
                })?;
            }
            Outage::GatewayCrashes | Outage::GatewayStops => {
                let gateway = &mut self.cluster.clients[index];
                match fault {
                    Outage::GatewayStops => gateway.terminate().map(|_| ())?,
                    _ => gateway.kill()?,
                }
                self.change_devices();
                self.finds_the_dead("the dead while a gateway is away")?;
                self.cluster.clients[index].restart()?;
            }
            Outage::GatewaysCrash => {
                self.cluster.clients.iter_mut().try_for_each(Agent::kill)?;
                self.pass(OUTAGE)?;
                self.change_devices();
                self.cluster.clients.iter_mut().try_for_each(Agent::restart)?;
            }
            Outage::LeaderCrashes => faults::play(self, &[Step::new(Fault::Kill, 0..1)])?,
            Outage::RightsAreLost => {
                set_rights(&self.cluster, host, false)?;
                self.change_devices();
                self.finds_the_dead("the dead while a gateway has no rights")?;
                set_rights(&self.cluster, host, true)?;
            }
            Outage::TokenIsRefused => {
                self.cluster.request("DELETE", &format!("/v1/acl/token/{}", accessor(host)), "")?;
                self.change_devices();
                self.finds_the_dead("the dead while the token of a gateway is refused")?;
                add_token(&self.cluster, host)?;
            }
        }
        self.log("repaired");
        self.shows_all(&format!("everything as it is after {fault:?} {host}"))
    }
}

impl Workload for Devices {
    const TICK: Duration = Duration::from_millis(300);

    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn tick(&mut self) -> Result<()> {
        self.watcher.as_mut().map_or(Ok(()), Load::check)
    }

    fn note(&mut self, event: Event<'_>) -> Result<()> {
        self.log(&format!("{event:?}"));
        // A restore shows the devices as they were, until they report again.
        if let (Event::Begins(Fault::Restore, _), Some(watcher)) = (event, &mut self.watcher) {
            watcher.stop()?;
            self.watcher = None;
        }
        Ok(())
    }

    fn during(&mut self, step: &Step, length: Duration) -> Result<()> {
        self.change_devices();
        self.pass(length)?;
        let has_majority = step.victims.len() <= usize::from(SERVERS) / 2;
        if has_majority && step.fault == Fault::Kill {
            self.finds_the_dead("the dead with two servers")?;
        }
        Ok(())
    }

    fn after(&mut self, step: &Step) -> Result<()> {
        self.shows_all(&format!("everything as it is after {step:?}"))?;
        if self.watcher.is_none() {
            self.watch();
        }
        Ok(())
    }
}

/// Gives the policy of a gateway the rules that `device policy` prints, or none.
fn set_rights(cluster: &Cluster, host: u8, has_rights: bool) -> Result<()> {
    let name = format!("lictor-{host}");
    let print = cluster
        .cli()
        .with_program(Program::Lictor)?
        .outcome(&format!("device policy -gateway -service=thermo {name}"))?;
    let rules = if has_rights { print.success()?.out } else { String::new() };
    let known = cluster.get("/v1/acl/policies")?;
    let id = list(&known).iter().find(|policy| policy["Name"] == name).map(|policy| text(policy, "ID"));
    let path = id.map_or("/v1/acl/policy".to_owned(), |id| format!("/v1/acl/policy/{id}"));
    cluster.put(&path, &json!({"Name": name, "Rules": rules})).map(drop)
}

/// The public part of a gateway's token.
fn accessor(host: u8) -> String {
    format!("bbbbbbbb-2222-3333-4444-55555555555{host}")
}

fn add_token(cluster: &Cluster, host: u8) -> Result<()> {
    let token = json!({"AccessorID": accessor(host), "SecretID": secret(host), "Policies": [{"Name": format!("lictor-{host}")}]});
    cluster.put("/v1/acl/token", &token).map(drop)
}

#[test]
fn no_device_is_shown_wrongly_while_everything_fails() -> Result<()> {
    let random = Rng::from_seed(&seed_bytes(seeds::one(1), 0));
    let mut devices = Devices::start(Cluster::plain().program(Program::Consul), random)?;
    let time = watch_time(Duration::from_secs(20), Duration::from_secs(600));
    let mut outages = Vec::new();
    while devices.start.elapsed() < time {
        if outages.is_empty() {
            outages = OUTAGES.to_vec();
        }
        let outage = outages.remove(devices.random.below(outages.len()));
        devices.fail(outage)?;
    }
    Ok(())
}

#[test]
fn no_device_is_shown_wrongly_while_our_servers_fail() -> Result<()> {
    let mut random = Rng::from_seed(&seed_bytes(seeds::one(1), 1));
    let mut steps = faults::draw(&mut random, SERVERS, repetitions(1, 10) as usize, |_, _| ());
    let mut builder = Cluster::plain().cuttable().clocks();
    if faults::can_fill_disks(&mut steps) {
        builder = builder.disks();
    }
    faults::play(&mut Devices::start(builder, random)?, &steps)
}

//! Devices that sleep and devices behind an MQTT broker, in a cluster of real Consul servers whose ACLs deny by default. Everything
//! fails in random order: the broker, gateways, servers, the rights of gateways, and devices. No healthy device is ever critical, and
//! the dead ones are found.
//!
//! This takes ten minutes and has 200 devices with `LICTOR_LONG`. Otherwise, only one thing fails, and there are 40 devices.
//! `LICTOR_SIM_SEED` gives another order.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use agent_core::rand::Rng;
use agent_embedded::sleeping::Key;
use agent_tests::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    devices::{Broker, Firmware, Kind, Sleeper, Thing, lictor},
    http::{Client, list, text},
    ports::Network,
    repetitions,
    subject::Program,
    wait, watch_time,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

/// The secret of the token that may do everything.
const MANAGER: &str = "11111111-2222-3333-4444-555555555555";
const GATEWAYS: std::ops::RangeInclusive<u8> = 4..=6;
/// The promise of devices that sleep, in seconds. It is longer than an election.
const WITHIN: u32 = 15;
/// A device that is dead is unknown after two promises at the latest, and critical after three: one of them begins when another gateway
/// takes over. A broker that was stopped says for two minutes that all its devices are offline.
const LIMIT: Duration = Duration::from_secs(180);
/// How long the broker, a gateway or a server is away.
const OUTAGE: Duration = Duration::from_secs(8);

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

/// Compares the catalog with the truth all the time.
struct Watcher {
    servers: Vec<Client>,
    truths: Truths,
    /// What was wrong first.
    wrong: Arc<Mutex<Option<String>>>,
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// Returns the status and the output of all devices, as the leader has them.
fn shown(servers: &[Client]) -> Result<BTreeMap<String, (String, String)>> {
    let mut why = "there is no server".into();
    for server in servers {
        match server.get(&format!("/v1/health/state/any?token={MANAGER}")) {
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

impl Watcher {
    fn start(servers: Vec<Client>, truths: Truths) -> Self {
        let (wrong, ends) = (Arc::new(Mutex::new(None)), Arc::new(AtomicBool::new(false)));
        let parts = (servers.clone(), truths.clone(), wrong.clone(), ends.clone());
        let thread = thread::spawn(move || {
            let (servers, truths, wrong, ends) = parts;
            while !ends.load(Relaxed) {
                if let Some(fault) = look(&servers, &truths) {
                    wrong.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(fault);
                }
                thread::sleep(Duration::from_millis(300));
            }
        });
        Watcher { servers, truths, wrong, ends, thread: Some(thread) }
    }

    /// Fails if a device was ever shown wrongly.
    fn check(&self) -> Result<()> {
        let wrong = self.wrong.lock().unwrap_or_else(PoisonError::into_inner);
        wrong.as_ref().map_or(Ok(()), |wrong| Err(wrong.clone().into()))
    }

    /// Waits until no dead device is healthy, and no healthy one is critical.
    fn finds_the_dead(&self, what: &str) -> Result<()> {
        self.wait(what, |is_dead, status| is_dead == (status != "passing") || !is_dead && status == "warning")
    }

    /// Waits until all devices are shown as they are.
    fn shows_all(&self, what: &str) -> Result<()> {
        self.wait(what, |is_dead, status| status == if is_dead { "critical" } else { "passing" })
    }

    fn wait(&self, what: &str, is_right: impl Fn(bool, &str) -> bool) -> Result<()> {
        let end = Instant::now() + LIMIT;
        wait::until(what, LIMIT, || {
            if let Err(error) = self.check() {
                // Nothing that comes later counts any more.
                return Ok(Err(error));
            }
            let shown = shown(&self.servers)?;
            let mut wrong = Vec::new();
            for (name, truth) in &*lock(&self.truths) {
                let found = shown.get(name);
                if !found.is_some_and(|(status, _)| is_right(truth.is_dead, status)) {
                    wrong.push(format!("{name} is {}, not {found:?}", if truth.is_dead { "dead" } else { "healthy" }));
                }
            }
            let rest = end.saturating_duration_since(Instant::now());
            wait::check(wrong.is_empty(), || format!("{} are wrong with {rest:?} left: {wrong:#?}", wrong.len()))?;
            Ok(Ok(()))
        })?
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.ends.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Looks once, and returns what is wrong.
fn look(servers: &[Client], truths: &Truths) -> Option<String> {
    let before: BTreeMap<String, u32> =
        lock(truths).iter().map(|(name, truth)| (name.clone(), truth.changes)).collect();
    // Without a leader, there is nothing to see.
    let shown = shown(servers).ok()?;
    for (name, truth) in &mut *lock(truths) {
        if before.get(name) != Some(&truth.changes) {
            continue;
        }
        let found = shown.get(name);
        let status = found.map_or("", |(status, _)| status);
        let is_wrong = if truth.is_dead { status == "passing" } else { status != "passing" && status != "warning" };
        if is_wrong && truth.is_shown {
            let truth = if truth.is_dead { "dead" } else { "healthy" };
            return Some(format!("{name} is {truth}, not {found:?}"));
        }
        truth.is_shown |= (status == "passing") != truth.is_dead && found.is_some();
    }
    None
}

enum Device {
    Sleeper(Sleeper),
    Thing(Thing),
}

struct World {
    network: Network,
    servers: Vec<Agent>,
    gateways: Vec<Agent>,
    broker: Broker,
    key: Key,
    /// The devices by their names. The dead ones are `None`.
    devices: BTreeMap<String, Option<Device>>,
    truths: Truths,
    watcher: Watcher,
    random: Rng,
    start: Instant,
}

/// What fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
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

const FAULTS: [Fault; 8] = [
    Fault::TokenIsRefused,
    Fault::GatewayCrashes,
    Fault::BrokerCrashes,
    Fault::RightsAreLost,
    Fault::LeaderCrashes,
    Fault::GatewaysCrash,
    Fault::GatewayStops,
    Fault::BrokerStops,
];

/// The secret of a gateway's token.
fn secret(host: u8) -> String {
    format!("aaaaaaaa-2222-3333-4444-55555555555{host}")
}

impl World {
    fn start(count: usize, seed: u64) -> Result<Self> {
        let network = Network::free(7)?;
        // Neither clients nor the broker's host use this port otherwise.
        let port = network.ports.serf_wan;
        let acl = |agent: &str| {
            let tokens = json!({"agent": agent, "master": MANAGER});
            json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}})
        };
        let mut settings = acl(MANAGER);
        // An election must be over long before `WITHIN`.
        settings["performance"] = json!({"raft_multiplier": 1});
        let server = |host| Agent::start(network, host, Program::Consul, Role::Server(3), &settings);
        let mut servers: Vec<Agent> = (1..=3).map(server).collect::<Result<_>>()?;
        servers.iter_mut().try_for_each(Agent::ready)?;
        let broker =
            Broker::start((network.address(7), port).into(), "autosave_on_changes true\nautosave_interval 1\n")?;
        let mut gateways = Vec::new();
        for host in GATEWAYS {
            let name = format!("lictor-{host}");
            wait::until("the ACLs", SETTLE_TIMEOUT, || set_policy(&servers[0], &name, &rules(&servers[0], &name)?))?;
            add_token(&servers[0], host)?;
            let devices = json!({"address": network.address(host).to_string(), "port": port, "mqtt": broker.url()});
            let mut settings = acl(&secret(host));
            settings["lictor"] = json!({ "devices": devices });
            gateways.push(Agent::start(network, host, Program::Lictor, Role::Client(3), &settings)?);
        }
        gateways.iter_mut().try_for_each(Agent::ready)?;
        let key =
            lictor(&servers[0], &["device", "add", &format!("-token={MANAGER}"), "-service=thermo:80", "sleeper-0"])?;
        let record = json!({"key": key.trim(), "services": [{"name": "thermo", "port": 80}]}).to_string();
        let truths = Truths::default();
        let watcher = Watcher::start(servers.iter().map(|server| server.http.clone()).collect(), truths.clone());
        let mut bytes = [3; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        let mut world = World {
            network,
            servers,
            gateways,
            broker,
            key: STANDARD.decode(key.trim())?.try_into().map_err(|_| "a key has 32 bytes")?,
            devices: BTreeMap::new(),
            truths,
            watcher,
            random: Rng::from_seed(&bytes),
            start: Instant::now(),
        };
        for number in 0..count / 2 {
            let path = format!("/v1/kv/lictor/devices/sleeper-{number}?token={MANAGER}");
            world.servers[0].http.put(&path, &record)?;
            world.revive(&format!("sleeper-{number}"));
            world.revive(&format!("{}-{number}", ["lamp", "meter", "door"][number % 3]));
        }
        world.watcher.shows_all("all devices")?;
        Ok(world)
    }

    fn log(&self, what: &str) {
        println!("{:6.1} s: {what}", self.start.elapsed().as_secs_f32());
    }

    /// Starts a device.
    fn revive(&mut self, name: &str) {
        let number: usize = name.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or_default();
        let port = self.network.ports.serf_wan;
        let thing = |kind| Device::Thing(Thing::start(kind, name, self.broker.address()));
        let device = match name.split('-').next() {
            Some("lamp") => thing(Kind::Lamp),
            Some("meter") => thing(Kind::Meter),
            Some("door") => thing(Kind::Door),
            _ => {
                let gateways: Vec<SocketAddr> =
                    GATEWAYS.map(|host| (self.network.address(host), port).into()).collect();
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

    /// A server that runs.
    fn server(&mut self) -> &Agent {
        let running = self.servers.iter_mut().position(|server| !server.check_ended().unwrap_or(true));
        &self.servers[running.expect("a server runs")]
    }

    /// Something fails while devices die, and is repaired.
    fn fail(&mut self, fault: Fault) -> Result<()> {
        let index = self.random.below(self.gateways.len());
        let host = GATEWAYS.start() + index as u8;
        self.log(&format!("{fault:?} {host}"));
        match fault {
            Fault::BrokerStops | Fault::BrokerCrashes => {
                // A broker cannot say that devices fail while it is away.
                self.change_devices();
                self.watcher.finds_the_dead("the dead before the broker fails")?;
                if fault == Fault::BrokerStops {
                    self.broker.stop()?
                } else {
                    self.broker.kill()?
                }
                thread::sleep(OUTAGE);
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
            Fault::GatewayCrashes | Fault::GatewayStops => {
                let gateway = &mut self.gateways[index];
                match fault {
                    Fault::GatewayStops => gateway.terminate().map(|_| ())?,
                    _ => gateway.kill()?,
                }
                self.change_devices();
                self.watcher.finds_the_dead("the dead while a gateway is away")?;
                self.gateways[index].restart()?;
            }
            Fault::GatewaysCrash => {
                self.gateways.iter_mut().try_for_each(Agent::kill)?;
                thread::sleep(OUTAGE);
                self.change_devices();
                self.gateways.iter_mut().try_for_each(Agent::restart)?;
            }
            Fault::LeaderCrashes => {
                let leader = self.server().http.get("/v1/status/leader")?;
                let address = |server: &Agent| format!("{}:", server.network.address(server.host));
                let leads = |server: &Agent| leader.as_str().is_some_and(|leader| leader.starts_with(&address(server)));
                let index = self.servers.iter().position(leads).ok_or("a server leads")?;
                self.servers[index].kill()?;
                self.change_devices();
                self.watcher.finds_the_dead("the dead with two servers")?;
                self.servers[index].restart()?;
            }
            Fault::RightsAreLost => {
                let name = format!("lictor-{host}");
                set_policy(self.server(), &name, "")?;
                self.change_devices();
                self.watcher.finds_the_dead("the dead while a gateway has no rights")?;
                let server = self.server();
                set_policy(server, &name, &rules(server, &name)?)?;
            }
            Fault::TokenIsRefused => {
                let path = format!("/v1/acl/token/{}?token={MANAGER}", accessor(host));
                self.server().http.delete(&path)?;
                self.change_devices();
                self.watcher.finds_the_dead("the dead while the token of a gateway is refused")?;
                add_token(self.server(), host)?;
            }
        }
        self.log("repaired");
        self.watcher.shows_all(&format!("everything as it is after {fault:?} {host}"))
    }
}

/// The rules that `device policy` prints for this gateway.
fn rules(server: &Agent, name: &str) -> Result<String> {
    lictor(server, &["device", "policy", "-gateway", "-service=thermo", name])
}

/// Creates or changes the policy of a gateway.
fn set_policy(server: &Agent, name: &str, rules: &str) -> Result<()> {
    let known = server.http.get(&format!("/v1/acl/policies?token={MANAGER}"))?;
    let id = list(&known).iter().find(|policy| text(policy, "Name") == name).map(|policy| text(policy, "ID"));
    let policy = json!({"Name": name, "Rules": rules});
    let path = id.map_or("/v1/acl/policy".to_owned(), |id| format!("/v1/acl/policy/{id}"));
    server.http.put(&format!("{path}?token={MANAGER}"), &policy.to_string()).map(drop)
}

/// The public part of a gateway's token.
fn accessor(host: u8) -> String {
    format!("bbbbbbbb-2222-3333-4444-55555555555{host}")
}

fn add_token(server: &Agent, host: u8) -> Result<()> {
    let token = json!({"AccessorID": accessor(host), "SecretID": secret(host), "Policies": [{"Name": format!("lictor-{host}")}]});
    server.http.put(&format!("/v1/acl/token?token={MANAGER}"), &token.to_string()).map(drop)
}

#[test]
fn no_device_is_shown_wrongly_while_everything_fails() {
    let seed = std::env::var("LICTOR_SIM_SEED").ok().map_or(1, |seed| seed.parse().unwrap());
    let mut world = World::start(repetitions(40, 200) as usize, seed).unwrap();
    world.log("all devices are there");
    let time = watch_time(Duration::from_secs(20), Duration::from_secs(600));
    let mut faults = Vec::new();
    while world.start.elapsed() < time {
        if faults.is_empty() {
            faults = FAULTS.to_vec();
        }
        let fault = faults.remove(world.random.below(faults.len()));
        world.fail(fault).unwrap();
    }
    world.log("all is well");
}

//! A whole site, made by the commands of the manual, whose test knows the truth.
//!
//! ```text
//! faults ─┬─> Site: servers, a client, boards, a sleeping device, lamps, the mesh ─> what users see ─┬─> equal?
//!         └─> Truth: what is wrong, and why ────────────────────────────────────────────────────────┘
//! ```
//!
//! A new feature adds its faults to [`Fault`]: how to cause and repair each in `faults.rs`, and its consequences in
//! `truth.rs`.

mod faults;
mod history;
mod observe;
mod truth;

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use agent_embedded::{provision::Settings, sleeping::Key};
use serde_json::{Value, json};

pub use self::faults::{Fault, Step, plan};
use self::{history::Episodes, truth::Truth};
use crate::{
    Result,
    devices::{Broker, Firmware, Kind, Sleeper, Thing},
    ether::{Port, Switch},
    gateway::Gateway,
    http::text,
    mesh::{self, Echo},
    qemu::{self, Board, LM3S6965EVB, MPS2_AN386},
    receiver::Receiver,
    secure_cluster::{SecureCluster, Server},
};

const SERVERS: [&str; 3] = ["server-1", "server-2", "server-3"];
/// The gateway of all devices. It also runs the services `web` and `shop` with their proxies.
const CLIENT: &str = "client-1";
const BOARDS: [&str; 3] = ["oven", "fridge", REMOTE];
/// The board that sends heartbeats instead of gossip.
const REMOTE: &str = "pump";
const LAMPS: [&str; 2] = ["lamp-1", "lamp-2"];
/// A node without an agent.
const RACK: &str = "rack";
/// The number of its checks, which [`Fault::RackDown`] makes critical. They are named `outlet 0` and so on.
pub const OUTLETS: usize = 500;
/// The sleeping device, and its service.
const DOOR: &str = "door";
/// Its deadline in seconds.
const DOOR_WITHIN: u32 = 15;
/// How long the site may take to show a step. Lamps without a gateway are unknown after three minutes, and a board notices
/// a new right at its next sync.
const STEP_TIMEOUT: Duration = Duration::from_secs(360);
/// Time between two looks. Each runs several commands.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// A running site.
pub struct Site {
    boards: Vec<SiteBoard>,
    lamps: [Option<Thing>; 2],
    door: Option<Sleeper>,
    door_key: Key,
    /// The program behind `shop`.
    shop: Option<Echo>,
    /// The accessor of its token.
    shop_token: String,
    /// Where `shop` listens, where the two sidecars do, and where `web` calls `shop`.
    addresses: [SocketAddr; 4],
    /// The servers that a fault has killed, by their index.
    killed: Vec<usize>,
    active: Vec<Fault>,
    /// What has been wrong since the site was healthy for the first time.
    episodes: Episodes,
    receiver: Receiver,
    broker: Broker,
    cluster: SecureCluster,
    router: Gateway,
    switch: Switch,
}

struct SiteBoard {
    board: Board,
    port: Port,
    /// The secret of its token.
    token: String,
}

impl Site {
    /// Sets the site up, and waits until all of it is healthy.
    ///
    /// # Errors
    /// A command fails, or something stays unhealthy.
    pub fn start(seed: u64) -> Result<Self> {
        let receiver = Receiver::start()?;
        let settings = json!({"connect": {"enabled": true}});
        let mut cluster = SecureCluster::create(3, &[], &settings)?;
        cluster.enable_acls()?;
        let ip = cluster.network.address(4);
        let [broker, addresses @ ..] = <[SocketAddr; 5]>::try_from(mesh::free_addresses(ip, 5)?).map_err(|_| "five")?;
        let broker = Broker::start(broker, "")?;
        let devices = json!({"address": ip, "port": cluster.network.ports.serf_wan, "mqtt": broker.url()});
        let settings = json!({"lictor": {"devices": devices, "proxies": true}});
        cluster.add_clients(1, &[&format!("-gateway={CLIENT}")], &settings)?;

        let switch = Switch::new(seed);
        let router = Gateway::new(&switch, &cluster.network)?;
        let mut boards = Vec::new();
        for ((number, name), model) in (1..).zip(BOARDS).zip([&LM3S6965EVB, &MPS2_AN386, &LM3S6965EVB]) {
            let flags: &[&str] = if name == REMOTE { &["-remote", "-heartbeat=10s"] } else { &[] };
            let (image, (port, cable)) = (cluster.provision(name, flags)?, switch.plug()?);
            let board = Board::start_with_page(model, number, qemu::Network::Cable(cable), &image);
            boards.push(SiteBoard { board, port, token: Settings::decode(&image)?.token.to_owned() });
        }
        cluster.manage(&["device", "add", "-service=door:80", "-out=door.key", DOOR])?;
        let door_key = fs::read(cluster.path("door.key"))?.try_into().map_err(|_| "a key has 32 bytes")?;
        cluster.manage(&["intention", "create", "-allow", "web", "shop"])?;
        let mut site = Site {
            boards,
            lamps: LAMPS.map(|name| Some(Thing::start(Kind::Lamp, name, broker.address()))),
            door: None,
            door_key,
            shop: Some(Echo::at(addresses[0])?),
            shop_token: String::new(),
            addresses,
            killed: Vec::new(),
            active: Vec::new(),
            episodes: Episodes::begin(),
            receiver,
            broker,
            cluster,
            router,
            switch,
        };
        site.start_door();
        site.apply(Step::Repair(Fault::RackDown))?;
        site.define("web")?;
        site.shop_token = site.define("shop")?;
        site.settle(&Truth::of(&[], &[]))?;

        site.send_alerts_to(json!({"url": site.receiver.url("/")}))?;
        site.settle(&Truth::of(&[], &[]))?;
        site.episodes = Episodes::begin();
        Ok(site)
    }

    /// Gives all servers this block `notify`. [`Site::take`] only works with the site's own receiver.
    ///
    /// # Errors
    /// A reload fails.
    pub fn send_alerts_to(&self, mut notify: Value) -> Result<()> {
        notify["after"] = "10s".into();
        for server in &self.cluster.servers {
            fs::write(server.path("notify.json"), json!({"lictor": {"notify": notify}}).to_string())?;
            self.command(server, &["reload"])?;
        }
        Ok(())
    }

    /// Takes a step, and waits until everything that users see agrees with the truth. Returns how long that took.
    ///
    /// # Errors
    /// What differs in the end, or an alert about something that was healthy before and after the step.
    pub fn take(&mut self, step: Step) -> Result<Duration> {
        let (start, seen) = (Instant::now(), self.receiver.messages().len());
        let before = Truth::of(&self.active, &self.killed);
        match step {
            Step::Break(fault) => self.active.push(fault),
            Step::Repair(fault) => self.active.retain(|active| *active != fault),
        }
        let began = history::now();
        self.apply(step)?;
        let truth = Truth::of(&self.active, &self.killed);
        self.settle(&truth)?;
        self.episodes.note(step, began, &truth);
        observe::no_false_alarm(&self.receiver.messages()[seen..], [&before, &truth])?;
        Ok(start.elapsed())
    }

    fn settle(&self, truth: &Truth) -> Result<()> {
        let start = Instant::now();
        loop {
            match self.compare(truth) {
                Err(_) if start.elapsed() < STEP_TIMEOUT => thread::sleep(LOOK_INTERVAL),
                compared => return compared,
            }
        }
    }

    fn client(&self) -> &Server {
        &self.cluster.clients[0]
    }

    /// Runs a command at an agent, with the management token. Returns its exit code and its standard output.
    fn run(&self, agent: &Server, args: &[&str]) -> Result<(i32, String, String)> {
        let mut command = self.cluster.command(args)?;
        command.env("CONSUL_HTTP_TOKEN", &self.cluster.token).env("CONSUL_HTTP_ADDR", agent.http.address().to_string());
        let output = command.output()?;
        Ok((output.status.code().unwrap_or(-1), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
    }

    /// Like [`Site::run`], for a command that must succeed.
    fn command(&self, agent: &Server, args: &[&str]) -> Result<String> {
        match self.run(agent, args)? {
            (0, out, _) => Ok(out),
            (code, out, err) => Err(format!("{args:?} at {} ends with {code}: {out}{err}", agent.name).into()),
        }
    }

    /// Returns the first server that runs.
    fn server(&self) -> &Server {
        let running = (0..SERVERS.len()).find(|index| !self.killed.contains(index));
        &self.cluster.servers[running.unwrap_or(0)]
    }

    fn start_door(&mut self) {
        let gateway = (self.cluster.network.address(4), self.cluster.network.ports.serf_wan).into();
        self.door = Some(Sleeper::start(DOOR.to_owned(), self.door_key, vec![gateway], DOOR_WITHIN, Firmware::Current));
    }

    /// Creates a token for `web` or `shop`, writes the service's file, and reloads the client. Returns the accessor.
    fn define(&self, name: &str) -> Result<String> {
        let identity = format!("-service-identity={name}");
        let token = self.command(self.server(), &["acl", "token", "create", &identity, "-format=json"])?;
        let token: Value = serde_json::from_str(&token)?;
        let [shop, of_shop, of_web, upstream] = self.addresses;
        let tcp = |name: &str, to: SocketAddr| json!({"name": name, "tcp": to, "interval": "1s", "timeout": "20s"});
        let public = if name == "shop" { of_shop } else { of_web };
        let mut service = json!({
            "name": name, "address": shop.ip(), "token": token["SecretID"],
            "connect": {"sidecar_service": {
                "port": public.port(), "checks": [tcp("proxy", public), {"name": "alias", "alias_service": name}],
                "proxy": {"local_service_address": shop.ip(), "config": {"local_connect_timeout_ms": 20_000}},
            }},
        });
        if name == "shop" {
            (service["port"], service["check"]) = (shop.port().into(), tcp("port", shop));
        } else {
            service["connect"]["sidecar_service"]["proxy"]["upstreams"] = json!([
                {"destination_name": "shop", "local_bind_address": upstream.ip(), "local_bind_port": upstream.port()}
            ]);
        }
        let file = BTreeMap::from([("service", service)]);
        fs::write(self.client().path(&format!("{name}.json")), serde_json::to_string(&file)?)?;
        self.command(self.client(), &["reload"])?;
        Ok(text(&token, "AccessorID").to_owned())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.lamps.iter_mut().filter_map(Option::take).for_each(Thing::stop);
        self.door.take().into_iter().for_each(Sleeper::stop);
    }
}

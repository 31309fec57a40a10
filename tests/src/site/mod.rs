//! A whole site, made by the commands of the manual, whose test knows the truth.
//!
//! ```text
//! faults ─┬─> Site: servers, a client, boards, a sleeping device, lamps, the mesh ─> what users see ─┬─> equal?
//!         └─> Truth: what is wrong, and why ────────────────────────────────────────────────────────┘
//! ```
//!
//! A new feature adds its faults to [`Fault`]: how to cause and repair each in `faults.rs`, and its consequences in
//! `truth.rs`. The site is a [`Workload`]: while the driver has killed servers, it goes on with its own faults.

mod faults;
mod history;
mod observe;
mod truth;

use std::{
    collections::{BTreeMap, VecDeque},
    fs,
    net::SocketAddr,
    time::{Duration, Instant},
};

use agent_embedded::sleeping::Key;
use serde_json::json;

pub use self::faults::{Fault, Step, plan};
use self::{history::Episodes, truth::Truth};
use crate::{
    Result,
    cluster::{Agent, Cluster},
    devices::{Broker, Firmware, Kind, Sleeper, Thing},
    faults::{self as driver, Workload},
    http::text,
    mesh::{self, Echo},
    qemu::{Board, LM3S6965EVB, MPS2_AN386},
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
/// The setting `notify.after`.
pub const AFTER: &str = "10s";

/// A running site.
pub struct Site {
    /// Its servers and its client.
    pub cluster: Cluster,
    boards: Vec<Board>,
    lamps: [Option<Thing>; 2],
    door: Option<Sleeper>,
    door_key: Key,
    /// The program behind `shop`.
    shop: Option<Echo>,
    /// The accessor of its token.
    shop_token: String,
    /// Where `shop` listens, where the two sidecars do, and where `web` calls `shop`.
    addresses: [SocketAddr; 4],
    /// The steps that are still to be taken.
    pending: VecDeque<Step>,
    active: Vec<Fault>,
    /// The truth after the last step, and the number of messages until then.
    shown: Truth,
    seen_messages: usize,
    /// The longest time that a step has needed to be shown everywhere.
    slowest: Duration,
    /// What has been wrong since the site was healthy for the first time.
    episodes: Episodes,
    broker: Broker,
}

impl Site {
    /// Sets the site up, and waits until all of it is healthy.
    ///
    /// # Errors
    /// A command fails, or something stays unhealthy.
    pub fn start() -> Result<Self> {
        let mesh = json!({"connect": {"enabled": true}});
        let mut cluster = Cluster::secure().servers(3).server_settings(mesh).router().start()?;
        let ip = cluster.network.address(4);
        let [broker, addresses @ ..] = <[SocketAddr; 5]>::try_from(mesh::free_addresses(ip, 5)?).map_err(|_| "five")?;
        let broker = Broker::start(broker, "")?;
        let devices = json!({"address": ip, "port": cluster.network.ports.serf_wan, "mqtt": broker.url()});
        cluster.add_gateway(&json!({"lictor": {"devices": devices, "proxies": true}}))?;
        let boards = vec![
            cluster.add_board(&LM3S6965EVB, BOARDS[0])?,
            cluster.add_board(&MPS2_AN386, BOARDS[1])?,
            cluster.add_board_with_flags(&LM3S6965EVB, REMOTE, &["-remote", "-heartbeat=10s"])?,
        ];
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
            pending: VecDeque::new(),
            active: Vec::new(),
            shown: Truth::of(&[], &[]),
            seen_messages: 0,
            slowest: Duration::ZERO,
            episodes: Episodes::begin(),
            broker,
            cluster,
        };
        site.start_door();
        site.apply(Step::Repair(Fault::RackDown))?;
        site.define("web")?;
        site.shop_token = site.define("shop")?;
        site.settle()?;

        site.cluster.enable_alerts(AFTER)?;
        site.settle()?;
        site.episodes = Episodes::begin();
        Ok(site)
    }

    /// Takes the steps. After each, it waits until everything that users see agrees with the truth. Returns the longest
    /// such wait.
    ///
    /// # Errors
    /// What differs in the end, or an alert about something that was healthy before and after a step.
    pub fn play(&mut self, steps: &[Step]) -> Result<Duration> {
        self.pending.extend(steps);
        self.take_steps()?;
        Ok(self.slowest)
    }

    /// Takes steps until there are no more, or until the driver has to repair the servers.
    fn take_steps(&mut self) -> Result<()> {
        while let Some(&step) = self.pending.front() {
            match (step, step.fault().killed_servers()) {
                (Step::Break(_), Some(victims)) => {
                    driver::play(self, &[driver::Step::new(driver::Fault::Kill, victims)])?
                }
                (Step::Repair(_), Some(_)) => break,
                (_, None) => self.take_next(|site| site.apply(step))?,
            }
        }
        Ok(())
    }

    /// Runs `action` as the next step, and compares what users see after it with the truth.
    fn take_next(&mut self, action: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let step = self.pending.pop_front().ok_or("a fault is never repaired")?;
        let start = Instant::now();
        let began = history::now();
        match step {
            Step::Break(fault) => self.active.push(fault),
            Step::Repair(fault) => self.active.retain(|active| *active != fault),
        }
        let after = action(self).and_then(|()| self.settle()).map_err(|error| format!("{step:?}: {error}"))?;
        self.episodes.note(step, began, &after);
        let messages = self.cluster.receiver.messages();
        observe::no_false_alarm(&messages[self.seen_messages..], [&self.shown, &after])?;
        self.seen_messages = messages.len();
        self.shown = after;
        println!("{step:?} was shown everywhere after {:.0?}", start.elapsed());
        self.slowest = self.slowest.max(start.elapsed());
        Ok(())
    }

    /// Waits until users see the truth, and returns that.
    fn settle(&mut self) -> Result<Truth> {
        let killed = Vec::from_iter((0..SERVERS.len()).filter(|at| !self.cluster.servers[*at].is_running()));
        let truth = Truth::of(&self.active, &killed);
        self.wait_until("the truth", STEP_TIMEOUT, |site| site.compare(&truth))?;
        Ok(truth)
    }

    fn client(&self) -> &Agent {
        &self.cluster.clients[0]
    }

    fn start_door(&mut self) {
        let gateway = (self.cluster.network.address(4), self.cluster.network.ports.serf_wan).into();
        self.door = Some(Sleeper::start(DOOR.to_owned(), self.door_key, vec![gateway], DOOR_WITHIN, Firmware::Current));
    }

    /// Creates a token for `web` or `shop`, writes the service's file, and reloads the client. Returns the accessor.
    fn define(&self, name: &str) -> Result<String> {
        let token = self.cluster.manager().json(&format!("acl token create -service-identity={name} -format=json"))?;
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
        self.client().cli().run("reload")?;
        Ok(text(&token, "AccessorID").to_owned())
    }
}

impl Workload for Site {
    /// Each look runs several commands.
    const TICK: Duration = Duration::from_secs(1);

    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn during(&mut self, _: &driver::Step, _: Duration) -> Result<()> {
        self.take_next(|_| Ok(()))?;
        self.take_steps()
    }

    /// The step of the repair begins before the driver waits for a leader, so that its limit includes the election.
    fn note(&mut self, event: driver::Event<'_>) -> Result<()> {
        match event {
            driver::Event::Ends(..) => self.take_next(|_| Ok(())),
            _ => Ok(()),
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.lamps.iter_mut().filter_map(Option::take).for_each(Thing::stop);
        self.door.take().into_iter().for_each(Sleeper::stop);
    }
}

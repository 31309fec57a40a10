//! Measures three servers with TLS and ACLs that hold thousands of remote boards. Consul has nothing to compare.
//!
//! Each board is a thread with its own policy, token and channel to the board port. It makes the calls of the stock
//! firmware: heartbeats with two keys, its registration, and a sync every 20 to 40 minutes. It retries as channel.md §7 says.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use agent_core::rand::Rng;
use agent_embedded::{provision::Settings, report::Sparing};
use serde_json::{Value, json};

use super::proc::Usage;
use crate::{
    Result,
    channel::{self, Channel, HEARTBEAT},
    cluster::Cluster,
    faults::side_by_side,
    http::{list, text},
    mesh::allow_many_connections,
    ports::Network,
    wait,
};

/// The default heartbeat interval in seconds, and that of `low_bandwidth`.
const INTERVALS: [usize; 2] = [30, 240];
/// The mean time between two syncs, in seconds.
const SYNC_SECS: usize = 1800;
/// What the vitals add to the output of the check `board`.
const VITALS: &str = " rssi=-60 heap=141000 stack=10100 battery=100";
/// Time limit for all boards to be heard. It is longer than the leader's grace for 10,000.
const PATIENCE: Duration = Duration::from_secs(400);
/// Number of threads that create tokens.
const PROVISIONERS: usize = 16;
/// Number of boards at each site.
const SITE_SIZE: usize = 20;
/// Number of calls from which the median time of a `find()` is taken.
const FINDS: usize = 2000;

/// What the boards share with the measurement.
#[derive(Default)]
struct Fleet {
    servers: Vec<SocketAddr>,
    is_over: AtomicBool,
    /// The number of the current roll call, and how many boards have had a held heartbeat answered that they sent in it.
    roll_call: AtomicUsize,
    present: AtomicUsize,
    failures: AtomicUsize,
    /// The most IP bytes of an idle heartbeat, and of a sync that finds no difference.
    heartbeat_bytes: AtomicUsize,
    sync_bytes: AtomicUsize,
    /// The IP bytes of a new output of the check `board`, without the heartbeat that it interrupts.
    output_bytes: AtomicUsize,
}

/// Runs `boards` boards, watches the idle servers for `span`, and prints a table.
///
/// # Errors
///
/// When the cluster does not come up, or not all boards connect.
pub fn run(boards: usize, span: Duration) -> Result<()> {
    allow_many_connections()?;
    let port = Network::free()?.ports.server;
    let settings = json!({"log_level": "warn", "lictor": {"board_port": port}});
    let mut cluster = Cluster::secure().servers(3).settings(settings).start()?;
    let [_, empty] = usage(&cluster)?;
    let tokens = provision(&cluster, boards)?;
    let [_, provisioned] = usage(&cluster)?;
    let servers = (1..=3).map(|host| (cluster.network.address(host), port).into()).collect();
    let fleet = &Fleet { servers, ..Fleet::default() };
    thread::scope(|scope| {
        let started = tokens.into_iter().try_for_each(|(number, token)| {
            let thread = thread::Builder::new().stack_size(256 << 10);
            thread.spawn_scoped(scope, move || Board::new(fleet, number, token).run()).map(drop)
        });
        let result =
            started.map_err(Into::into).and_then(|()| measure(&mut cluster, fleet, boards, span, [empty, provisioned]));
        fleet.is_over.store(true, Relaxed);
        // That ends the held heartbeats.
        drop(cluster);
        result
    })
}

fn measure(cluster: &mut Cluster, fleet: &Fleet, boards: usize, span: Duration, before: [f64; 2]) -> Result<()> {
    let roll_call = |after: &str| {
        eprintln!("  waiting for {boards} boards after {after}");
        fleet.present.store(0, Relaxed);
        fleet.roll_call.fetch_add(1, Relaxed);
        wait::until("all boards", PATIENCE, || {
            let present = fleet.present.load(Relaxed);
            wait::check(present == boards, || format!("{present} are there"))
        })
    };
    roll_call("their start")?;
    let (index, failures) = (last_index(cluster)?, fleet.failures.load(Relaxed));
    let (since, [cpu_before, _]) = (Instant::now(), usage(cluster)?);
    let coordinates = coordinate_writes(cluster, span)?;
    let [cpu, memory] = usage(cluster)?;
    let cpu = (cpu - cpu_before) / since.elapsed().as_secs_f64() * 100.0;
    let writes = last_index(cluster)? - index;
    wait::check(fleet.failures.load(Relaxed) == failures, || "idle boards have lost their connections".to_owned())?;
    let [all, connected] = before.map(|before| (memory - before) / boards as f64 / 1e3);

    let [at_site, of_own_site, without_site] = find_times(cluster, boards)?.map(|time| time.as_secs_f64() * 1e3);

    // A check that has been critical in between has another index.
    let mut indexes = passing(cluster)?;
    let mut critical = |cluster: &Cluster| -> Result<usize> {
        let former = std::mem::replace(&mut indexes, passing(cluster)?);
        Ok(boards - indexes.iter().filter(|(node, index)| former.get(*node) == Some(index)).count())
    };
    let leader = cluster.leader()?;
    cluster.servers[leader].kill()?;
    roll_call("the leader was killed")?;
    cluster.servers[leader].restart()?;
    cluster.ready()?;
    let after_kill = critical(cluster)?;
    cluster.restart()?;
    roll_call("a restart of all servers")?;
    let after_restart = critical(cluster)?;

    let (heartbeat, sync) = (fleet.heartbeat_bytes.load(Relaxed), fleet.sync_bytes.load(Relaxed));
    let [usual, low] = INTERVALS.map(|secs| (86_400 / secs * heartbeat + 86_400 / SYNC_SECS * sync) as f64 / 1e6);
    // Vitals that always change are sent after each pause, and each sync reads them back.
    let (output, changes) = (fleet.output_bytes.load(Relaxed), 86_400_000_000 / Sparing::PAUSE.as_micros() as usize);
    let with_vitals = 1.0 + (changes * (heartbeat + output) + 86_400 / SYNC_SECS * VITALS.len()) as f64 / 1e6 / low;
    let sites = boards.div_ceil(SITE_SIZE);
    println!(
        "| {boards} remote boards at {sites} sites, on three servers | measured |\n\
         | --- | --- |\n\
         | boards wrongly critical when the leader is killed; when all servers restart | {after_kill}; {after_restart} |\n\
         | Raft writes while idle, in {span:?}; those for the servers' own coordinates | {writes}; {coordinates} |\n\
         | servers' CPU time, together | {cpu:.1} % of a core |\n\
         | servers' memory per board, together; without its stored policy and token | {all:.1} KB; {connected:.1} KB |\n\
         | `find()` of a service that all boards have; that only its own site has; by a board without a site | \
         {at_site:.2} ms; {of_own_site:.2} ms; {without_site:.2} ms |\n\
         | a board's IP traffic per day; with `low_bandwidth` | {usual:.2} MB; {low:.2} MB |\n\
         | the latter with vitals that always change, divided by it | {with_vitals:.2} |\n\n\
         Memory is private memory, without the kernel's sockets. Traffic is computed from {heartbeat} bytes per heartbeat, \
         {sync} per sync and {output} per new output: the measured records, each with 40 bytes of headers and an acknowledgement of 40.\n"
    );
    Ok(())
}

/// Returns the median times of a `find()`: at the first site for a service of all boards, there for one that only this site has,
/// and without a site for a service of all boards.
fn find_times(cluster: &Cluster, boards: usize) -> Result<[Duration; 3]> {
    for number in 0..SITE_SIZE.min(boards) {
        let instance =
            json!({"Node": format!("board-{number}"), "SkipNodeUpdate": true, "Service": {"Service": "local"}});
        cluster.put("/v1/catalog/register", &instance)?;
    }
    let median = |name: &str, flags: &[&str], service: &str| -> Result<Duration> {
        let token = Settings::decode(&cluster.provision(name, flags)?)?.token.to_owned();
        // The board port allows only 20 calls per second.
        let mut channel = Channel::open((cluster.network.address(1), cluster.network.ports.server).into(), &token)?;
        let args = json!({"Token": token, "AllowStale": true, "Limit": 3, "Query": {"Service": {"Service": service}}});
        let mut times = Vec::new();
        for _ in 0..FINDS {
            let began = Instant::now();
            channel.call("PreparedQuery.ExecuteRemote", &args)??;
            times.push(began.elapsed());
        }
        let has_instance = channel.last_reply.windows("board-".len()).any(|part| part == b"board-");
        wait::check(has_instance, || format!("{name} has not found {service}"))?;
        times.sort();
        Ok(times[FINDS / 2])
    };
    Ok([
        median("first-finder", &["-site=site-0"], "thermo")?,
        median("second-finder", &["-site=site-0"], "local")?,
        median("third-finder", &[], "thermo")?,
    ])
}

/// Returns the seconds of CPU time and the bytes of private memory of all servers.
fn usage(cluster: &Cluster) -> Result<[f64; 2]> {
    cluster.servers.iter().try_fold([0.0; 2], |[cpu, memory], server| {
        Usage::of(server.id()).map(|it| [cpu + it.cpu, memory + it.private * f64::from(1 << 20)])
    })
}

/// Waits for `span`, and counts the writes of network coordinates. Those of new servers still change, with or without boards.
fn coordinate_writes(cluster: &Cluster, span: Duration) -> Result<usize> {
    let index = || cluster.servers[0].http.ask("/v1/coordinate/nodes").map(|answer| answer.index);
    let (since, mut indexes) = (Instant::now(), vec![index()?]);
    while since.elapsed() < span {
        // The leader writes them at most every 5 s.
        sleep(Duration::from_secs(4));
        indexes.push(index()?);
    }
    indexes.dedup();
    Ok(indexes.len() - 1)
}

pub(super) fn last_index(cluster: &Cluster) -> Result<u64> {
    Ok(text(&cluster.get("/v1/agent/self")?["Stats"]["raft"], "last_log_index").parse()?)
}

/// Returns the passing boards, each with the index of its check `serfHealth`.
fn passing(cluster: &Cluster) -> Result<BTreeMap<String, Value>> {
    let checks = cluster.get("/v1/health/state/passing?filter=Type%3D%3Dremote")?;
    Ok(list(&checks).iter().map(|check| (text(check, "Node").to_owned(), check["ModifyIndex"].clone())).collect())
}

/// Creates what `device provision -cluster` does. Returns the number and token of each board.
pub(super) fn provision(cluster: &Cluster, boards: usize) -> Result<Vec<(usize, String)>> {
    eprintln!("  creating {boards} policies and tokens");
    // This creates the role.
    cluster.provision("first", &[])?;
    let rules = cluster.run(&["device", "policy", "-updates=pico-w", "NAME"])?;
    let rules = rules.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n");
    let role = |site: usize| json!({ "Name": format!("lictor-site-site-{site}") });
    for site in 0..boards.div_ceil(SITE_SIZE) {
        cluster.put("/v1/acl/role", &role(site))?;
    }
    let create = |number: usize| -> Result<_> {
        let name = format!("board-{number}");
        let (policy, about) = (format!("lictor-board-{name}"), format!("board {name}"));
        let body = json!({"Name": policy, "Description": about, "Rules": rules.replace("NAME", &name)});
        let id = cluster.put("/v1/acl/policy", &body)?["ID"].take();
        let roles = json!([{"Name": "lictor-board"}, role(number / SITE_SIZE)]);
        let body = json!({"Description": about, "Policies": [{"ID": id}], "Roles": roles});
        Ok((number, text(&cluster.put("/v1/acl/token", &body)?, "SecretID").to_owned()))
    };
    side_by_side(&Vec::from_iter(0..boards), PROVISIONERS, |number| create(*number))
}

struct Board<'a> {
    fleet: &'a Fleet,
    name: String,
    token: String,
    heartbeat: Value,
    rng: Rng,
    is_registered: bool,
    sync_at: Instant,
    /// When the current series of failures began.
    failing_since: Option<Instant>,
    /// The last roll call that it has answered.
    roll_call: usize,
}

impl<'a> Board<'a> {
    fn new(fleet: &'a Fleet, number: usize, token: String) -> Self {
        let mut rng = Rng::from_seed(&std::array::from_fn(|at| number.to_le_bytes()[at % 4]));
        let (name, id) = (format!("board-{number}"), format!("00000000-0000-4000-8000-{number:012}"));
        let mut heartbeat = channel::heartbeat(&name, &id, [127, 0, 0, 1].into(), INTERVALS[0]);
        heartbeat["Keys"] =
            json!([{"Index": 0, "Key": "thermo/message"}, {"Index": 0, "Key": format!("lictor/updates/{name}")}]);
        // As in a fleet that has run for long, syncs are evenly spread.
        let sync_at = Instant::now() + random(&mut rng, 0, SYNC_SECS * 1000);
        Board { fleet, name, token, heartbeat, rng, is_registered: false, sync_at, failing_since: None, roll_call: 0 }
    }

    fn run(mut self) {
        let (servers, first) = (&self.fleet.servers, self.rng.below(self.fleet.servers.len()));
        sleep(random(&mut self.rng, 0, INTERVALS[0] * 1000));
        for turn in first.. {
            let Err(error) = self.connect(servers[turn % servers.len()]);
            if self.fleet.is_over.load(Relaxed) {
                return;
            }
            if self.fleet.failures.fetch_add(1, Relaxed) == 0 {
                eprintln!("  the first connection has ended: {error}");
            }
            let failing = self.failing_since.get_or_insert_with(Instant::now).elapsed();
            let is_slow = failing >= Duration::from_secs(60) && turn % servers.len() == first;
            sleep(if is_slow { random(&mut self.rng, 15_000, 30_000) } else { random(&mut self.rng, 500, 5000) });
        }
    }

    fn connect(&mut self, server: SocketAddr) -> Result<std::convert::Infallible> {
        let channel = &mut Channel::open(server, &self.token)?;
        let mut changed = channel.call(HEARTBEAT, &self.heartbeat)??;
        self.failing_since = None;
        let mut args = self.heartbeat.clone();
        args["Wait"] = true.into();
        loop {
            wait::check(changed <= 1, || "a key has changed".to_owned())?;
            if changed == 1 || !self.is_registered {
                self.register(channel)?;
            }
            let (roll_call, bytes) = (self.fleet.roll_call.load(Relaxed), channel.ip_bytes);
            let is_repeated = args == json!({});
            channel.send(HEARTBEAT, &std::mem::replace(&mut args, json!({})))?;
            // Even a small fleet measures one sync.
            if is_repeated && self.fleet.sync_bytes.compare_exchange(0, 1, Relaxed, Relaxed).is_ok() {
                self.sync_at = Instant::now();
            }
            let until_sync = self.sync_at.saturating_duration_since(Instant::now());
            let syncs = until_sync.as_secs() < INTERVALS[0] as u64;
            if syncs {
                sleep(until_sync);
                channel.interrupt()?;
            }
            changed = channel.receive()??;
            if syncs {
                self.read_node(channel)?;
                self.sync_at = Instant::now() + random(&mut self.rng, 1_200_000, 2_400_000);
            }
            if is_repeated {
                let most = if syncs { &self.fleet.sync_bytes } else { &self.fleet.heartbeat_bytes };
                most.fetch_max(channel.ip_bytes - bytes, Relaxed);
            }
            if std::mem::replace(&mut self.roll_call, roll_call) != roll_call {
                self.fleet.present.fetch_add(1, Relaxed);
            }
        }
    }

    fn call(&self, channel: &mut Channel, method: &str, mut args: Value) -> Result<()> {
        (args["Datacenter"], args["Node"], args["Token"]) = (json!("dc1"), json!(self.name), json!(self.token));
        channel.call(method, &args)??;
        Ok(())
    }

    fn read_node(&self, channel: &mut Channel) -> Result<()> {
        let args = json!({"AllowStale": true, "MaxStaleDuration": 2_000_000_000});
        self.call(channel, "Catalog.NodeServiceList", args.clone())?;
        self.call(channel, "Health.NodeChecks", args)
    }

    fn register(&mut self, channel: &mut Channel) -> Result<()> {
        self.read_node(channel)?;
        let check = |id, service, output: &str| json!({"CheckID": id, "Name": id, "ServiceID": service, "Status": "passing", "Type": "ttl", "Output": output});
        let report = "reset=power-on uptime=3d writes=2 rssi=-60 sent=20k received=20k";
        let node = json!({
            "ID": self.heartbeat["ID"], "Address": self.heartbeat["Address"], "TaggedAddresses": {},
            "NodeMeta": {"board": "pico-w", "firmware": "0.2.0", "release": "1", "update_keys": "AAECAwQF ////////"},
            "Service": {"ID": "thermo", "Service": "thermo", "Port": 80},
            "Checks": [check("service:thermo", "thermo", "21 °C"), check("board", "", report)],
        });
        if self.fleet.output_bytes.compare_exchange(0, 1, Relaxed, Relaxed).is_ok() {
            let (mut alone, bytes) = (node.clone(), channel.ip_bytes);
            alone["Service"] = Value::Null;
            alone["Checks"] = json!([check("board", "", &format!("{report}{VITALS}"))]);
            self.call(channel, "Catalog.Register", alone)?;
            self.fleet.output_bytes.store(channel.ip_bytes - bytes, Relaxed);
        }
        self.call(channel, "Catalog.Register", node)?;
        self.is_registered = true;
        Ok(())
    }
}

fn random(rng: &mut Rng, least_millis: usize, most_millis: usize) -> Duration {
    Duration::from_millis((least_millis + rng.below(most_millis - least_millis)) as u64)
}

//! Three servers and two clients with ACLs, TLS and the mesh run for 30 minutes, while services, checks, sessions, keys,
//! watches and sidecars come and go. Every request succeeds, and no agent's memory grows in the second half.
//!
//! All limits have their defaults. Some memory grows by design until it reaches one, and the load is chosen so that
//! this happens in the first half:
//!
//! | memory | limit | reached after |
//! | --- | --- | --- |
//! | raft's log | two snapshots of 16,384 entries | 7 minutes |
//! | the agent's cache, on `server-1` | 1,024 answers | 3 minutes |
//! | counters of reads by service name | 4,096 | 6 minutes |
//! | certificates of services, on `client-1` | 4,096 | 12 minutes |
//! | tombstones of keys | 15 minutes | 16 minutes |
//! | the history of removed services | 4 MB | it is filled beforehand: the load would take more than an hour |
//!
//! `client-2` fills no cache, so it shows the smallest leaks. Raft's log shrinks at each snapshot, so the test compares
//! peaks: that of the second half with that of the second quarter. A peak at the start could hide a leak.

use std::{
    collections::VecDeque,
    fmt::Write as _,
    fs,
    io::Write as _,
    net::{SocketAddr, TcpStream},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use agent_tests::{
    Result,
    cluster::{Agent, Cluster},
    dns::{self, RecordType},
    faults::{Load, Workload},
    http::{Client, list, text},
    keep_figures,
    mesh::{self, Echo},
    wait,
};
use serde_json::{Value, json};

/// The default length. In a shorter run, memory has not reached its limits yet, so only the requests are checked.
const MINUTES: u64 = 30;
/// Maximum growth of an agent's private memory in the second half, in percent.
const MAX_GROWTH: f64 = 5.0;
/// Number of entries at which raft's log is longest.
const FULL_LOG: u64 = 2 * 16_384;
/// Time between two rounds of an agent. A round writes about 12 entries to raft's log.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two plain writes of each client. With them, the log gets about 80 entries per second.
const WRITE_INTERVAL: Duration = Duration::from_millis(40);
/// Time between two requests about services that nobody has asked for before.
const NEW_NAME_INTERVAL: Duration = Duration::from_millis(170);
/// Number of rounds for which a service stays registered.
const LIFETIME: usize = 4;
/// Number of names of services with sidecars, and of repeated IDs.
const NAMES: usize = 16;
/// Everything here takes a second at most. The limit is higher, because the machine may also be compiling.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);
/// The rights of the load. It has no management token.
const RULES: &str = r#"
    service_prefix "" { policy = "write" }
    node_prefix "" { policy = "read" }
    agent_prefix "" { policy = "read" }
    session_prefix "" { policy = "write" }
    key_prefix "soak/" { policy = "write" }"#;

/// `LICTOR_MINUTES` sets another length.
#[test]
fn memory_follows_what_is_stored() {
    let minutes =
        std::env::var("LICTOR_MINUTES").map_or(MINUTES, |minutes| minutes.parse().expect("a number of minutes"));
    soak(minutes).unwrap();
}

fn soak(minutes: u64) -> Result<()> {
    let settings = json!({"connect": {"enabled": true}, "lictor": {"proxies": true}});
    let cluster = Cluster::secure().servers(3).clients(2).settings(settings).start()?;
    let token = cluster.create_token("soak", RULES)?;
    let intention = json!({"SourceName": "*", "DestinationName": "echo", "Action": "allow"});
    cluster.request("POST", "/v1/connect/intentions", &intention.to_string())?;
    fill_history_of_removed_services(&cluster)?;
    let users = cluster.agents().map(|agent| User::at(agent, &token).map(Arc::new)).collect::<Result<Vec<_>>>()?;
    users[3].register_with_sidecar("echo", "echo", users[3].addresses[2 * NAMES], None)?;

    let length = Duration::from_mins(minutes);
    let mut soak = Soak { cluster, loads: start_loads(&users), start: Instant::now(), samples: Vec::new() };
    soak.pass(length)?;
    soak.loads.iter_mut().try_for_each(Load::stop)?;
    evaluate(&soak.cluster, &soak.samples, length)
}

fn start_loads(users: &[Arc<User>]) -> Vec<Load> {
    let (server, client) = (users[0].clone(), users[3].clone());
    let mut loads = vec![Load::start("new names", NEW_NAME_INTERVAL, move |number| {
        server.get(&format!("/v1/health/service/unknown-{number}?cached"))?;
        server.get(&format!("/v1/health/service/unknown-{number}"))?;
        client.get(&format!("/v1/agent/connect/ca/leaf/unknown-{number}")).map(drop)
    })];
    for client in &users[3..] {
        let client = client.clone();
        loads.push(Load::start("writes", WRITE_INTERVAL, move |number| {
            client.send("PUT", &format!("/v1/kv/soak/{}", number % NAMES), &json!(number)).map(drop)
        }));
    }
    for user in users {
        let user = user.clone();
        let mut live = VecDeque::new();
        loads.push(Load::start(&user.name.clone(), ROUND_INTERVAL, move |number| user.round(number, &mut live)));
    }
    loads
}

/// It meets no fault, because no request may fail.
struct Soak {
    loads: Vec<Load>,
    cluster: Cluster,
    start: Instant,
    samples: Vec<Sample>,
}

impl Workload for Soak {
    const TICK: Duration = Duration::from_secs(1);

    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn tick(&mut self) -> Result<()> {
        self.loads.iter_mut().try_for_each(Load::check)?;
        let memory = self.cluster.agents().map(|agent| private_mib(agent.id())).collect::<Result<_>>()?;
        let index = text(&self.cluster.get("/v1/agent/self")?["Stats"]["raft"], "last_log_index").parse()?;
        self.samples.push(Sample { time: self.start.elapsed(), memory, index });
        Ok(())
    }
}

/// Registers and removes services until the history forgets the first one.
fn fill_history_of_removed_services(cluster: &Cluster) -> Result<()> {
    /// They have about twice as many services as the history keeps.
    const NODES: usize = 300;
    const SERVICES_PER_NODE: usize = 50;
    let history = |node: usize| format!("/v1/health/history?service=retired-{node}-0");
    for number in 0..NODES {
        let node = format!("retired-{number}");
        let mut operations = vec![json!({"Node": {"Verb": "set", "Node": {"Node": node, "Address": "127.0.0.1"}}})];
        for position in 0..SERVICES_PER_NODE {
            let service = json!({"ID": format!("{node}-{position}"), "Service": format!("{node}-{position}")});
            operations.push(json!({"Service": {"Verb": "set", "Node": node, "Service": service}}));
        }
        cluster.put("/v1/txn", &json!(operations))?;
        cluster.put("/v1/catalog/deregister", &json!({"Node": node}))?;
        if number % 10 == 0 {
            wait::until("the history of a removed service", STEP_TIMEOUT, || cluster.get(&history(number)))?;
            if cluster.server().api().ask(&history(0))?.status == 404 {
                return Ok(());
            }
        }
    }
    Err(format!("the history has forgotten none of {} removed services", NODES * SERVICES_PER_NODE).into())
}

/// The programs that use one agent.
struct User {
    name: String,
    http: Client,
    dns: SocketAddr,
    token: String,
    /// The program behind all its services.
    echo: Echo,
    /// For the listeners of its sidecars.
    addresses: Vec<SocketAddr>,
}

/// What a round leaves for [`LIFETIME`] rounds.
struct Live {
    /// The ID of a service with a sidecar.
    meshed: String,
    /// Where this sidecar takes calls to `echo`.
    upstream: SocketAddr,
    /// The name and ID of a service without one.
    plain: String,
    /// A watch whose client goes away without an answer.
    _abandoned: TcpStream,
}

impl User {
    fn at(agent: &Agent, token: &str) -> Result<Self> {
        let user = User {
            name: agent.name.clone(),
            http: Client::with_limit(agent.http.address(), STEP_TIMEOUT),
            dns: agent.dns(),
            token: token.to_owned(),
            echo: Echo::start(agent.address())?,
            addresses: mesh::free_addresses(agent.address(), 2 * NAMES + 1)?,
        };
        wait::until("the new token", STEP_TIMEOUT, || user.get("/v1/agent/connect/ca/leaf/echo"))?;
        Ok(user)
    }

    /// Even rounds use IDs and keys that are new, and odd rounds repeat earlier ones.
    fn round(&self, number: usize, live: &mut VecDeque<Live>) -> Result<()> {
        let slot = number % NAMES;
        let id = format!("{}-{}", self.name, if number.is_multiple_of(2) { number } else { slot });
        let (name, meshed, plain) = (format!("app-{slot}"), format!("app-{id}"), format!("job-{id}"));
        let upstream = self.addresses[NAMES + slot];
        self.register_with_sidecar(&name, &meshed, self.addresses[slot], Some(upstream))?;
        self.get(&format!("/v1/health/service/{name}?cached"))?;
        self.register_watched(&plain)?;
        self.lock_watched(&format!("/v1/kv/soak/{id}"))?;

        let mut abandoned = TcpStream::connect(self.http.address())?;
        let head = format!("Host: {}\r\nX-Consul-Token: {}", self.http.address(), self.token);
        write!(abandoned, "GET /v1/kv/soak/never-{id}?index={}&wait=10m HTTP/1.1\r\n{head}\r\n\r\n", i64::MAX)?;
        live.push_back(Live { meshed, upstream, plain, _abandoned: abandoned });

        if live.len() > LIFETIME
            && let Some(old) = live.pop_front()
        {
            let call = wait::until("the sidecar to listen", STEP_TIMEOUT, || Ok(TcpStream::connect(old.upstream)?))?;
            call.set_read_timeout(Some(STEP_TIMEOUT))?;
            mesh::echoes(&call).map_err(|error| format!("{} calls echo: {error}", old.meshed))?;
            let found = dns::ask_within(self.dns, "echo.service.consul", RecordType::Srv, STEP_TIMEOUT)?;
            wait::check(found.records.len() == 1, || format!("DNS: {found:?}"))?;
            for id in [old.meshed, old.plain] {
                self.send("PUT", &format!("/v1/agent/service/deregister/{id}"), &Value::Null)?;
            }
        }
        Ok(())
    }

    fn register_with_sidecar(&self, name: &str, id: &str, public: SocketAddr, to: Option<SocketAddr>) -> Result<()> {
        let upstreams =
            to.map(|to| json!([{"DestinationName": "echo", "LocalBindAddress": to.ip(), "LocalBindPort": to.port()}]));
        let check = json!({"TCP": self.echo.address, "Interval": "1s", "Timeout": "20s", "Status": "passing"});
        let service = json!({
            "Name": name, "ID": id, "Address": public.ip(), "Port": self.echo.address.port(),
            "Connect": {"SidecarService": {
                "Port": public.port(), "Check": check,
                "Proxy": {
                    "LocalServiceAddress": public.ip(), "Config": {"local_connect_timeout_ms": 20_000},
                    "Upstreams": upstreams,
                },
            }},
        });
        self.send("PUT", "/v1/agent/service/register", &service).map(drop)
    }

    /// Registers a service with a check, and watches it until the check passes in the catalog.
    fn register_watched(&self, name: &str) -> Result<()> {
        let service = json!({"Name": name, "Port": 80, "Meta": {"job": name}, "Check": {"TTL": "10m"}});
        self.watch(
            &format!("/v1/health/service/{name}?passing"),
            |found| list(found).len() == 1,
            || {
                self.send("PUT", "/v1/agent/service/register", &service)?;
                self.send("PUT", &format!("/v1/agent/check/pass/service:{name}?note={name}"), &Value::Null).map(drop)
            },
        )
    }

    /// Locks a key with a new session while it is watched. Then it ends the session, which deletes the key.
    fn lock_watched(&self, key: &str) -> Result<()> {
        let session = json!({"TTL": "60s", "Behavior": "delete", "LockDelay": "0s"});
        let (_, session) = self.send("PUT", "/v1/session/create", &session)?;
        let id = text(&session, "ID");
        self.send("PUT", key, &json!("free"))?;
        self.watch(
            &format!("{key}?consistent"),
            |found| found[0]["Session"] == id,
            || {
                let (_, locked) = self.send("PUT", &format!("{key}?acquire={id}"), &json!("held"))?;
                wait::check(locked == true, || format!("{key} was not locked"))
            },
        )?;
        self.send("PUT", &format!("/v1/session/renew/{id}"), &Value::Null)?;
        self.send("PUT", &format!("/v1/session/destroy/{id}"), &Value::Null).map(drop)
    }

    /// Runs `change`, and follows `path` with blocking reads until it `shows` the result.
    fn watch(
        &self,
        path: &str,
        shows: impl Fn(&Value) -> bool,
        change: impl FnOnce() -> Result<()> + Send,
    ) -> Result<()> {
        let (mut index, mut found) = self.send("GET", path, &Value::Null)?;
        let start = Instant::now();
        thread::scope(|scope| {
            let change = scope.spawn(change);
            while !shows(&found) && start.elapsed() < STEP_TIMEOUT {
                (index, found) = self.send("GET", &format!("{path}&index={index}&wait=10s"), &Value::Null)?;
            }
            change.join().map_err(|_| "a change has panicked")??;
            wait::check(shows(&found), || format!("the watch of {path} has only seen {found}"))
        })
    }

    fn get(&self, path: &str) -> Result<Value> {
        Ok(self.send("GET", path, &Value::Null)?.1)
    }

    /// Sends a request, whose status must be 200. Returns the index and the body of the answer.
    fn send(&self, method: &str, path: &str, body: &Value) -> Result<(u64, Value)> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut answer = self.http.send(method, path, &self.token, &body)?;
        let body = answer.body_mut().read_to_string()?;
        wait::check(answer.status() == 200, || format!("{method} {path}: status {}: {body}", answer.status()))?;
        let index = answer.headers().get("X-Consul-Index").and_then(|index| index.to_str().ok()?.parse().ok());
        Ok((index.unwrap_or(0), if body.is_empty() { Value::Null } else { serde_json::from_str(&body)? }))
    }
}

/// One measurement.
struct Sample {
    time: Duration,
    /// The private memory of each agent, in MiB.
    memory: Vec<f64>,
    /// The last index of raft's log.
    index: u64,
}

/// Returns the heap and stacks of a process, also if they are swapped out. Pages of the program's file do not count,
/// because they are only private while no other agent uses them.
fn private_mib(process: u32) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let kib = |key: &str| -> Result<f64> {
        let line = status.lines().find_map(|line| line.strip_prefix(key));
        Ok(line.ok_or_else(|| format!("process {process} has ended"))?.trim_end_matches("kB").trim().parse()?)
    };
    Ok((kib("RssAnon:")? + kib("VmSwap:")?) / 1024.0)
}

/// Prints the figures, and checks them.
fn evaluate(cluster: &Cluster, samples: &[Sample], length: Duration) -> Result<()> {
    let entries = |until| samples.iter().take_while(|sample| sample.time <= until).last().map_or(0, |last| last.index);
    let mut figures = format!(
        "Soak: {} minutes without a failed request, {} raft entries. Peak of private memory in each quarter, in MiB:\n",
        length.as_secs() / 60,
        entries(length)
    );
    let mut growing = Vec::new();
    for (position, agent) in cluster.agents().enumerate() {
        let peaks = [0, 1, 2, 3].map(|quarter| {
            let span = length * quarter / 4..length * (quarter + 1) / 4;
            let within = samples.iter().filter(|sample| span.contains(&sample.time));
            within.map(|sample| sample.memory[position]).fold(0.0, f64::max)
        });
        let growth = 100.0 * (peaks[2].max(peaks[3]) / peaks[1] - 1.0);
        let files = fs::read_dir(format!("/proc/{}/fd", agent.id()))?.count();
        writeln!(figures, "{}: {peaks:6.2?}, {growth:+.1} % in the second half, {files} open files", agent.name)?;
        if growth > MAX_GROWTH {
            growing.push(&agent.name);
        }
    }
    if length.as_secs() < 60 * MINUTES {
        return keep_figures(
            "soak",
            &format!("{figures}Memory is only checked in a run of {MINUTES} minutes or more."),
        );
    }
    keep_figures("soak", &figures)?;
    let written = entries(length / 2);
    wait::check(written > FULL_LOG, || format!("this machine is too slow: only {written} entries in the first half"))?;
    wait::check(growing.is_empty(), || format!("memory has grown by more than {MAX_GROWTH} %: {growing:?}"))
}

//! The hostile board. It knows no limit of the servers but that of its connections, and finds the others by trying.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    mem::take,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread::{self, sleep},
    time::Duration,
};

use agent_core::rand::Rng;
use serde_json::{Value, json};

use crate::{
    Result,
    channel::{self, Channel, HEARTBEAT},
    wait,
};

pub const NAME: &str = "pump";
pub const SERVICE: &str = "thermo";
const ID: &str = "00000000-0000-4000-8000-000000000001";
/// The channels that a server allows for one token. Each sends its next call at once, so they also use all of its rate.
const CHANNELS: usize = 4;
/// The longest heartbeat interval in seconds.
const INTERVAL: usize = 900;
/// Pause after a connection was refused.
const RETRY: Duration = Duration::from_millis(50);
/// The number of checks in a registration of about 1 KiB.
pub const MANY_CHECKS: usize = 20;
/// Maximum time in which the board replaces its node.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(120);
/// It takes seconds for each long output of `a` and `b`.
const FILTER: &str = r#"Output matches "(?:[ab]{1,100}a){60}[cd]""#;

/// A way to make the node larger. Answers copy a service's tags into its checks, and the node's checks into each instance.
#[derive(Clone, Copy)]
enum Growth {
    /// An instance with so many tags.
    Instance,
    /// So many checks of the first instance.
    Checks,
    /// A check of the node with an output of so many bytes.
    Output,
}

/// Each way with the size that is tried first, which is more than a request can have.
const GROWTHS: [(Growth, usize); 3] = [(Growth::Instance, 8192), (Growth::Output, 30_000), (Growth::Checks, 512)];

/// What the board tries.
#[derive(Clone, Copy)]
pub enum Attack {
    /// It grows its node, mostly with tags, and sends the largest requests.
    Large,
    /// It keeps that node, and only sends requests that count as a single call.
    Small,
    /// It replaces the node with one that has this many checks, or as many as are accepted, and changes their statuses.
    Checks(usize),
}

pub struct Board {
    ports: Vec<SocketAddr>,
    token: String,
    is_over: AtomicBool,
    attack: Mutex<Attack>,
    /// The number of checks for [`Attack::Checks`]. It is 0 until all are registered.
    checks: AtomicUsize,
    /// The registrations that make up its node.
    accepted: Mutex<Vec<Value>>,
    /// How many calls of each kind were answered, and how many were refused.
    calls: Mutex<BTreeMap<&'static str, [usize; 2]>>,
    /// The IP bytes of the largest call with its answer.
    largest: Mutex<usize>,
}

/// How far the node has grown.
struct Progress {
    sizes: [usize; GROWTHS.len()],
    turn: usize,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a registration with this field, which leaves the node as it is.
fn registration(field: &str, value: Value) -> Value {
    json!({"Node": NAME, "ID": ID, "SkipNodeUpdate": true, field: value})
}

/// Returns a check for [`Attack::Checks`].
fn small_check(id: usize, status: &str) -> Value {
    json!({"CheckID": id.to_string(), "ServiceID": "s", "Status": status})
}

/// Returns the arguments of a look-up of the board's service.
fn look_up(tags: usize, limit: usize) -> Value {
    let tags = Value::from_iter((0..tags).map(|tag| format!("{tag:x}")));
    json!({"AllowStale": true, "Limit": limit, "Query": {"Service": {"Service": SERVICE, "Tags": tags}}})
}

impl Board {
    pub fn new(ports: Vec<SocketAddr>, token: String) -> Self {
        Board {
            ports,
            token,
            is_over: AtomicBool::default(),
            attack: Mutex::new(Attack::Large),
            checks: AtomicUsize::default(),
            accepted: Mutex::default(),
            calls: Mutex::default(),
            largest: Mutex::default(),
        }
    }

    /// Starts a thread for each channel. The first one makes the node grow.
    pub fn start(board: &Arc<Self>) {
        for number in 0..CHANNELS * board.ports.len() {
            let board = Arc::clone(board);
            thread::spawn(move || {
                // A real board has its own processor. On Linux, this only concerns the calling thread.
                let _ = rustix::process::nice(19);
                let mut rng = Rng::from_seed(&[number as u8; 32]);
                let mut progress = (number == 0).then(|| Progress { sizes: GROWTHS.map(|(_, size)| size), turn: 0 });
                while !board.is_over.load(Relaxed) {
                    match Channel::open(board.ports[number % board.ports.len()], &board.token) {
                        Ok(mut channel) => drop(board.use_channel(&mut channel, &mut rng, progress.as_mut())),
                        Err(_) => sleep(RETRY),
                    }
                }
            });
        }
    }

    /// Changes the attack, and waits until the node is ready for it.
    pub fn switch_to(&self, attack: Attack) -> Result<()> {
        *lock(&self.attack) = attack;
        self.checks.store(0, Relaxed);
        wait::until("the board's checks", REBUILD_TIMEOUT, || {
            let is_ready = !matches!(attack, Attack::Checks(_)) || self.checks.load(Relaxed) > 0;
            wait::check(is_ready, || "they are not registered".to_owned())
        })?;
        lock(&self.calls).clear();
        Ok(())
    }

    /// Lets the threads end with their connections. Nobody waits for that, because one may still read a huge answer.
    pub fn stop(&self) {
        self.is_over.store(true, Relaxed);
    }

    pub fn has_registered(&self) -> bool {
        !lock(&self.accepted).is_empty()
    }

    /// Says what the board has achieved in the `span` since the last summary.
    pub fn summary(&self, span: Duration) -> String {
        let (calls, accepted) = (take(&mut *lock(&self.calls)), lock(&self.accepted));
        let rate = calls.values().flatten().sum::<usize>() as f64 / span.as_secs_f64();
        let kinds = calls.iter().map(|(kind, [answered, refused])| format!("{kind} {answered} and {refused}"));
        let instances = accepted.iter().filter(|request| request.get("Service").is_some()).count();
        let items =
            |pointer| accepted.iter().filter_map(|it| it.pointer(pointer)?.as_array()).map(Vec::len).sum::<usize>();
        format!(
            "The board made {rate:.0} calls per second. Answered and refused: {}.\n\
             Its node had {instances} instances with {} tags, and {} checks. The largest call with its answer took {} IP bytes.\n",
            Vec::from_iter(kinds).join("; "),
            items("/Service/Tags"),
            items("/Checks"),
            take(&mut *lock(&self.largest)),
        )
    }

    /// Makes calls until the connection ends.
    fn use_channel(
        &self,
        channel: &mut Channel,
        rng: &mut Rng,
        mut progress: Option<&mut Progress>,
    ) -> Result<Infallible> {
        self.heartbeat(channel, rng)?;
        loop {
            // In this order, the 0 after a switch is never seen with the attack before it.
            let checks = self.checks.load(Relaxed);
            let attack = *lock(&self.attack);
            match (attack, &mut progress, checks) {
                (Attack::Large, Some(progress), _) => self.grow(channel, rng, progress)?,
                (Attack::Large, None, _) => self.disturb(channel, rng)?,
                (Attack::Small, ..) => self.disturb_briefly(channel, rng)?,
                (Attack::Checks(most), Some(_), 0) => self.fill_with_checks(channel, most)?,
                (Attack::Checks(_), None, 0) => sleep(RETRY),
                (Attack::Checks(_), _, checks) => self.change_checks(channel, rng, checks)?,
            }
        }
    }

    /// Each heartbeat claims a restart.
    fn heartbeat(&self, channel: &mut Channel, rng: &mut Rng) -> Result<()> {
        let mut heartbeat = channel::heartbeat(NAME, ID, [127, 0, 0, 1].into(), INTERVAL);
        heartbeat["Boot"] = rng.next_u32().into();
        self.call(channel, "heartbeats", HEARTBEAT, heartbeat).map(drop)
    }

    /// Returns whether the call was answered without an error.
    fn call(&self, channel: &mut Channel, kind: &'static str, method: &str, mut args: Value) -> Result<bool> {
        args["Datacenter"] = "dc1".into();
        args["Token"] = self.token.as_str().into();
        let before = channel.ip_bytes;
        let answer = channel.call(method, &args);
        let is_answered = matches!(answer, Ok(Ok(_)));
        lock(&self.calls).entry(kind).or_default()[usize::from(!is_answered)] += 1;
        let mut largest = lock(&self.largest);
        *largest = (channel.ip_bytes - before).max(*largest);
        answer.map(|_| is_answered)
    }

    /// Tries to add to the node. After a refusal it tries half the size, and after the smallest one the largest again.
    fn grow(&self, channel: &mut Channel, rng: &mut Rng, progress: &mut Progress) -> Result<()> {
        // The other ways need the first instance.
        let at = if self.has_registered() { progress.turn % GROWTHS.len() } else { 0 };
        let ((growth, largest), size) = (GROWTHS[at], progress.sizes[at]);
        let number = lock(&self.accepted).len();
        let check = |id: String, service: &str, output: String| json!({"CheckID": id, "ServiceID": service, "Status": "passing", "Output": output});
        let mut request = json!({"Node": NAME, "ID": ID, "Address": "127.0.0.1", "SkipNodeUpdate": true});
        match growth {
            Growth::Instance => {
                let tags = Value::from_iter((0..size).map(|tag| format!("{tag:x}")));
                request["Service"] = json!({"ID": format!("s{number}"), "Service": SERVICE, "Port": 80, "Tags": tags});
            }
            Growth::Checks => {
                request["Checks"] = (0..size).map(|id| check(format!("{number}-{id}"), "s0", String::new())).collect();
            }
            Growth::Output => {
                let output = (0..size).map(|_| ['a', 'b'][rng.below(2)]).collect();
                request["Checks"] = json!([check(number.to_string(), "", output)]);
            }
        }
        progress.turn += 1;
        let answer = self.call(channel, "new registrations", "Catalog.Register", request.clone());
        if matches!(answer, Ok(true)) {
            lock(&self.accepted).push(request);
        } else {
            progress.sizes[at] = if size > 1 { size / 2 } else { largest };
        }
        answer.map(drop)
    }

    /// Makes one expensive or forbidden call.
    fn disturb(&self, channel: &mut Channel, rng: &mut Rng) -> Result<()> {
        let own = json!({"Node": NAME, "AllowStale": rng.below(2) == 0});
        let with = |field: &str, value: Value| {
            let mut args = own.clone();
            args[field] = value;
            args
        };
        let (kind, method, args) = match rng.below(16) {
            0 => return self.heartbeat(channel, rng),
            1 => ("filters", "Health.NodeChecks", with("Filter", FILTER.into())),
            2 => ("unknown fields", "Health.NodeChecks", with("Unknown", vec![json!({"a": [0]}); 3000].into())),
            3 => ("look-ups with many tags", "PreparedQuery.ExecuteRemote", look_up(4000, 8)),
            4 => ("reads of all instances", "Health.ServiceNodes", json!({"ServiceName": SERVICE, "AllowStale": true})),
            // Only its own instances have the tag. The limit 0 means all.
            5..8 => ("look-ups", "PreparedQuery.ExecuteRemote", look_up(1, [0, 8, 8, 1000][rng.below(4)])),
            8..10 => ("reads of its checks", "Health.NodeChecks", own),
            10 => ("reads of its services", "Catalog.NodeServiceList", own),
            _ => match self.changed_registration(rng) {
                Some(request) => ("changed registrations", "Catalog.Register", request),
                None => ("reads of its checks", "Health.NodeChecks", own),
            },
        };
        self.call(channel, kind, method, args).map(drop)
    }

    /// Makes one small call that is accepted, and has a large answer or changes the large node.
    fn disturb_briefly(&self, channel: &mut Channel, rng: &mut Rng) -> Result<()> {
        let own = json!({"Node": NAME, "AllowStale": rng.below(2) == 0});
        let (kind, method, args) = match rng.below(8) {
            0 => return self.heartbeat(channel, rng),
            1 => ("look-ups", "PreparedQuery.ExecuteRemote", look_up(1, 8)),
            2 => ("reads of its checks", "Health.NodeChecks", own),
            3 => ("reads of its services", "Catalog.NodeServiceList", own),
            _ => {
                let address = format!("127.0.0.{}", 1 + rng.below(9));
                ("changes of its node", "Catalog.Register", json!({"Node": NAME, "ID": ID, "Address": address}))
            }
        };
        self.call(channel, kind, method, args).map(drop)
    }

    /// Removes all that it has registered, and then registers one instance with up to `most` checks.
    fn fill_with_checks(&self, channel: &mut Channel, most: usize) -> Result<()> {
        let before = take(&mut *lock(&self.accepted));
        for request in &before {
            // The checks of a service go with it.
            let args = match request.get("Service") {
                Some(service) => json!({"Node": NAME, "ServiceID": service["ID"]}),
                None => json!({"Node": NAME, "CheckID": request["Checks"][0]["CheckID"]}),
            };
            self.call(channel, "removals", "Catalog.Deregister", args)?;
        }
        let mut request = registration("Service", json!({"ID": "s", "Service": SERVICE, "Port": 80}));
        while self.call(channel, "new registrations", "Catalog.Register", request.clone())? {
            let mut accepted = lock(&self.accepted);
            let first = accepted.len() * MANY_CHECKS;
            accepted.push(request);
            if first >= most {
                break;
            }
            request =
                registration("Checks", (first..first + MANY_CHECKS).map(|id| small_check(id, "passing")).collect());
        }
        self.checks.store(lock(&self.accepted).len().saturating_sub(1) * MANY_CHECKS, Relaxed);
        Ok(())
    }

    /// Mostly gives some of its `checks` random statuses.
    fn change_checks(&self, channel: &mut Channel, rng: &mut Rng, checks: usize) -> Result<()> {
        if rng.below(4) == 0 {
            return self.disturb_briefly(channel, rng);
        }
        let (first, count) = (rng.below(checks), [1, 2, MANY_CHECKS][rng.below(3)]);
        let change = |id| small_check(id % checks, ["passing", "warning", "critical"][rng.below(3)]);
        let request = registration("Checks", (first..first + count).map(change).collect());
        self.call(channel, "changes of checks", "Catalog.Register", request).map(drop)
    }

    /// Returns an accepted registration with other values of the same size, which all servers must store.
    fn changed_registration(&self, rng: &mut Rng) -> Option<Value> {
        let accepted = lock(&self.accepted);
        let mut request = accepted.get(rng.below(accepted.len()))?.clone();
        if let Some(service) = request.get_mut("Service") {
            service["Port"] = (1 + rng.below(100)).into();
        }
        for check in request.get_mut("Checks").and_then(Value::as_array_mut).into_iter().flatten() {
            check["Status"] = ["passing", "warning"][rng.below(2)].into();
        }
        Some(request)
    }
}

//! One remote board attacks three servers with TLS and ACLs, while other clients go on. Consul has nothing to compare.

mod board;

use std::{
    net::SocketAddr,
    sync::Arc,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use agent_embedded::provision::Settings;
use serde_json::json;

use super::{load::Connection, millis, proc::Usage};
use crate::{
    Result,
    cluster::{Cluster, SETTLE_TIMEOUT},
    dns::{self, RecordType},
    http::text,
    ports::Network,
    wait,
};
use board::{Attack, Board};

/// The most that a server may grow, in MiB.
const MAX_GROWTH: f64 = 50.0;
/// The most that the 99th percentile of other clients may grow, as a factor.
const MAX_SLOWDOWN: f64 = 2.0;
/// A client's pause between two requests.
const PAUSE: Duration = Duration::from_millis(10);
/// Time between two looks at the servers' memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// What other clients do, each at all servers in turn.
#[derive(Clone, Copy)]
enum Request {
    /// Its method and path.
    Http(&'static str, &'static str),
    Dns(&'static str),
}

const CLIENTS: [(&str, Request); 4] = [
    ("write a key", Request::Http("PUT", "/v1/kv/bench")),
    ("read a service's health", Request::Http("GET", "/v1/health/service/web")),
    ("DNS for another service", Request::Dns("web.service.consul")),
    ("DNS for the board's service", Request::Dns("thermo.service.consul")),
];

/// What one client has seen.
#[derive(Default)]
struct Times {
    /// Milliseconds of all requests, including those that have failed.
    all: Vec<f64>,
    /// The errors of those that have failed.
    failures: Vec<String>,
}

/// What happened during one span.
struct Observed {
    clients: Vec<Times>,
    /// The most anonymous memory of each server, in MiB. `None`: it has ended.
    peaks: Vec<Option<f64>>,
    /// The Raft term at its end.
    term: Option<u64>,
}

/// The cluster before the board starts.
struct Calm {
    clients: Vec<Times>,
    /// The anonymous memory of each server, in MiB.
    memory: Vec<Option<f64>>,
    term: Option<u64>,
}

/// Measures the cluster without the board for half of `span`, with its largest requests for `span`, and with each other attack
/// for a quarter of it. Prints a table for each attack.
///
/// # Errors
///
/// When the cluster does not come up, a request fails without the board, the board cannot register anything, or a limit is missed.
pub fn run(span: Duration) -> Result<()> {
    let port = Network::free()?.ports.server;
    let settings = json!({"log_level": "warn", "lictor": {"board_port": port}});
    let cluster = Cluster::secure().servers(3).settings(settings).start()?;
    let ports = (1..=3).map(|host| SocketAddr::new(cluster.network.address(host), port)).collect();
    let token = Settings::decode(&cluster.provision(board::NAME, &[])?)?.token.to_owned();
    let board = Arc::new(Board::new(ports, token));
    register_others(&cluster)?;

    eprintln!("  {:?} without the board", span / 2);
    let without = observe(&cluster, span / 2);
    if let Some(error) = without.first_failure() {
        return Err(format!("a request has failed without the board: {error}").into());
    }
    let calm = Calm { clients: without.clients, memory: memory(&cluster), term: without.term };
    let measure = |requests: &str, span: Duration| {
        eprintln!("  {span:?} with the board's {requests}");
        let with = observe(&cluster, span);
        let is_met = print_table(&format!("one hostile board with {requests} for {span:?}"), &calm, &with);
        println!("\n{}", board.summary(span));
        if let Some(error) = with.first_failure() {
            println!("A failed request: {error}\n");
        }
        is_met
    };
    Board::start(&board);
    let mut all_are_met = measure("large requests", span);
    wait::check(board.has_registered(), || "no registration of the board was accepted".to_owned())?;
    for (attack, name) in [
        (Attack::Small, "small requests"),
        (Attack::Checks(board::MANY_CHECKS), "changes of few checks"),
        (Attack::Checks(usize::MAX), "changes of the most checks"),
    ] {
        board.switch_to(attack)?;
        all_are_met &= measure(name, span / 4);
    }
    board.stop();
    wait::check(all_are_met, || "with the hostile board, a limit is missed".to_owned())
}

/// Returns whether all limits are met.
fn print_table(title: &str, calm: &Calm, with: &Observed) -> bool {
    let mut all_are_met = true;
    let mut row = |what: &str, value: String, limit: f64, is_met: bool| {
        println!("| {what} | {value} | {limit} | {} |", if is_met { "yes" } else { "NO" });
        all_are_met &= is_met;
    };
    println!("| {title} | measured | limit | met |\n| --- | --- | --- | --- |");
    for (number, (before, peak)) in (1..).zip(calm.memory.iter().zip(&with.peaks)) {
        let growth = before.zip(*peak).map(|(before, peak)| peak - before);
        let value = growth.map_or("it has ended".to_owned(), |growth| format!("{growth:.1}"));
        let is_met = growth.is_some_and(|growth| growth <= MAX_GROWTH);
        row(&format!("server-{number}: peak growth of anonymous memory (MiB)"), value, MAX_GROWTH, is_met);
    }
    let elections = calm.term.zip(with.term).map(|(first, last)| last - first);
    let value = elections.map_or("unknown: a server does not answer".to_owned(), |count| count.to_string());
    row("changes of leader (Raft terms)", value, 0.0, elections == Some(0));
    for ((what, _), (without, with)) in CLIENTS.iter().zip(calm.clients.iter().zip(&with.clients)) {
        let [before, after] = [without, with].map(Times::percentile_99);
        let value = format!("{:.2} ({after:.2} ms / {before:.2} ms)", after / before);
        row(&format!("{what}: 99th percentile, with / without"), value, MAX_SLOWDOWN, after <= before * MAX_SLOWDOWN);
    }
    let failures = with.clients.iter().map(|times| times.failures.len()).sum::<usize>();
    let requests = with.clients.iter().map(|times| times.all.len()).sum::<usize>();
    row(&format!("failed requests of other clients, of {requests}"), failures.to_string(), 0.0, failures == 0);
    all_are_met
}

/// Registers ten instances of the board's service and of another one, and waits until all servers have them in DNS.
fn register_others(cluster: &Cluster) -> Result<()> {
    for service in ["web", board::SERVICE] {
        for number in 1..=10 {
            let node = json!({
                "Node": format!("{service}-{number}"), "Address": format!("127.0.9.{number}"),
                "Service": {"Service": service, "Port": 80},
                "Check": {"Name": "up", "ServiceID": service, "Status": "passing"},
            });
            cluster.put("/v1/catalog/register", &node)?;
        }
    }
    let is_known = |server| wait::until("DNS", SETTLE_TIMEOUT, || resolve(server, "thermo.service.consul"));
    cluster.servers.iter().map(|server| server.dns()).try_for_each(is_known)
}

fn resolve(server: SocketAddr, name: &str) -> Result<()> {
    let answer = dns::ask(server, name, RecordType::A)?;
    wait::check(!answer.records.is_empty(), || format!("{name}: {answer:?}"))
}

fn memory(cluster: &Cluster) -> Vec<Option<f64>> {
    cluster.servers.iter().map(|server| Some(Usage::of(server.id()).ok()?.anonymous)).collect()
}

/// Returns the highest Raft term, if all servers answer. Every election raises it.
fn term(cluster: &Cluster) -> Option<u64> {
    cluster.servers.iter().try_fold(0, |highest, server| {
        let own = server.api().get("/v1/agent/self").ok()?;
        Some(text(&own["Stats"]["raft"], "term").parse::<u64>().ok()?.max(highest))
    })
}

fn observe(cluster: &Cluster, span: Duration) -> Observed {
    let end = Instant::now() + span;
    thread::scope(|scope| {
        let clients = CLIENTS.map(|(_, request)| scope.spawn(move || ask_until(cluster, request, end)));
        let mut peaks = memory(cluster);
        while Instant::now() < end {
            sleep(SAMPLE_INTERVAL);
            for (peak, now) in peaks.iter_mut().zip(memory(cluster)) {
                *peak = peak.zip(now).map(|(peak, now)| peak.max(now));
            }
        }
        let clients = clients.map(|client| client.join().expect("a client does not panic")).into();
        Observed { clients, peaks, term: term(cluster) }
    })
}

fn ask_until(cluster: &Cluster, request: Request, end: Instant) -> Times {
    let mut connections = Vec::from_iter(cluster.servers.iter().map(|_| None));
    let mut times = Times::default();
    while Instant::now() < end {
        let at = times.all.len() % connections.len();
        let (server, since) = (&cluster.servers[at], Instant::now());
        let result = match request {
            Request::Dns(name) => resolve(server.dns(), name),
            Request::Http(method, path) => {
                // A connection is only used again after a success.
                let open = connections[at].take().map_or_else(|| Connection::open(server.http.address()), Ok);
                open.and_then(|mut connection| {
                    let body = if method == "PUT" { times.all.len().to_string() } else { String::new() };
                    connection.request(method, &format!("{path}?token={}", cluster.token), body)?;
                    connections[at] = Some(connection);
                    Ok(())
                })
            }
        };
        times.all.push(millis(since));
        times.failures.extend(result.err().map(|error| error.to_string()));
        sleep(PAUSE);
    }
    times
}

impl Observed {
    fn first_failure(&self) -> Option<&String> {
        self.clients.iter().find_map(|times| times.failures.first())
    }
}

impl Times {
    fn percentile_99(&self) -> f64 {
        let mut sorted = self.all.clone();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() * 99 / 100).copied().unwrap_or(f64::NAN)
    }
}

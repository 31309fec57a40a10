//! Clients use keys, locks and sessions of three servers, while these are killed, paused, cut off and given wrong
//! clocks. There must be an order of all calls that explains every answer.
//!
//! Every round has its own keys, and every key has its own history. Default and consistent reads are part of it.
//! Stale reads promise nothing that could be checked here.
#![allow(clippy::disallowed_types, reason = "tests do not run on MIPS or armel")]

use std::{
    collections::HashMap,
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use agent_core::rand::Rng;
use agent_linear::{Answer, Call, Op, Row};
use serde_json::{Value, json};

use crate::{
    Result,
    cluster::{Cluster, START_TIMEOUT},
    faults::{self, Fault, Step, Workload},
    http::{self, Client, list, text},
    sim::model::seed_bytes,
    subject::Program,
    wait,
};

/// Number of servers.
const SERVERS: u8 = 3;
/// Number of clients. Each one makes one call at a time.
const CLIENTS: usize = 5;
/// Keys per round: few enough that clients compete for them, and enough for several histories.
pub const KEYS: usize = 8;
/// Timeout of a call, which is shorter than an election.
const CALL_TIMEOUT: Duration = Duration::from_millis(1200);
/// Longest pause of a client between two calls.
const MAX_PAUSE: Duration = Duration::from_millis(12);
/// The longest fault. It lasts longer than an election and a lease.
const MAX_FAULT: Duration = Duration::from_millis(3500);
/// Number of answers before a fault begins, and after it has ended.
const CALM: usize = 100;
/// The node that sessions belong to.
const NODE: &str = "outside";
/// A day in milliseconds.
const DAY: usize = 86_400_000;

/// The totals of all rounds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    /// Histories checked.
    pub histories: usize,
    /// Calls in them that were answered.
    pub answered: usize,
    /// Calls whose result is unknown.
    pub lost: usize,
}

/// Runs `rounds` rounds. The seed decides on the faults and their times, but not on the timing of the machine.
///
/// # Errors
///
/// When a history is not linearizable, or when the cluster does not come back.
pub fn histories(kind: Program, rounds: u32, seed: u64) -> Result<Summary> {
    let settings = json!({
        // Take snapshots so often that some are sent to servers that were away.
        "raft_snapshot_threshold": 200,
        "raft_trailing_logs": 50,
        // The pauses and partitions must outlast an election timeout.
        "performance": { "raft_multiplier": 1 },
    });
    let mut cluster = Cluster::plain().program(kind).servers(SERVERS).settings(settings).cuttable().clocks().start()?;
    cluster.put("/v1/catalog/register", &json!({ "Node": NODE, "Address": "127.0.0.1" }))?;
    let mut rng = Rng::from_seed(&seed_bytes(seed, 0));
    let mut summary = Summary::default();
    for round in 1..=rounds {
        let step = draw_step(&mut rng);
        let clock = draw_clock(&mut rng);
        let book = Book::new(round);
        let played = Round { cluster: &mut cluster, book: &book, clock }.play(&step, round, seed);
        let checked = played.and_then(|()| check(&cluster, book, &mut summary));
        checked
            .map_err(|error| format!("seed {seed}, round {round} of {rounds}, {step:?}, clock {clock:?}: {error}"))?;
    }
    Ok(summary)
}

/// Draws the fault of a round. It mostly hits the leader.
fn draw_step(rng: &mut Rng) -> Step {
    let fault = match rng.below(9) {
        0 => Fault::None,
        1 | 2 => Fault::Kill,
        3..=5 => Fault::Pause,
        6 => Fault::CutOff,
        7 => Fault::CutOffFromRaft,
        _ => Fault::Mute,
    };
    let victim = if rng.below(4) > 0 { 0 } else { rng.below(usize::from(SERVERS)) };
    let length = Duration::from_millis(rng.below(MAX_FAULT.as_millis() as usize) as u64);
    Step { length, ..Step::new(fault, victim..victim + 1) }
}

/// In every other round, one server also gets a wrong clock, which it keeps. Returns its position and the milliseconds.
fn draw_clock(rng: &mut Rng) -> Option<(usize, i64)> {
    let ahead = rng.below(2 * DAY) as i64 - DAY as i64;
    (rng.below(2) == 0).then_some((rng.below(usize::from(SERVERS)), ahead))
}

/// The clients work without a fault, then with it, and then without it again.
struct Round<'a> {
    cluster: &'a mut Cluster,
    book: &'a Book,
    clock: Option<(usize, i64)>,
}

impl Round<'_> {
    fn play(&mut self, step: &Step, round: u32, seed: u64) -> Result<()> {
        let servers = self.cluster.servers.iter().map(|server| Client::with_limit(server.http.address(), CALL_TIMEOUT));
        let clients: Vec<Client> = servers.collect();
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            for client in 0..CLIENTS {
                let (book, servers, stop) = (self.book, &clients, &stop);
                let rng = Rng::from_seed(&seed_bytes(seed, u64::from(round) << 8 | client as u64));
                scope.spawn(move || {
                    User { number: client as u64, rng, servers, book, session: None, seen: HashMap::new() }.run(stop)
                });
            }
            let result = faults::play(self, std::slice::from_ref(step));
            stop.store(true, Ordering::Relaxed);
            result
        })
    }
}

impl Workload for Round<'_> {
    fn cluster(&mut self) -> &mut Cluster {
        self.cluster
    }

    fn before(&mut self, _: usize, _: &Step) -> Result<()> {
        self.book.more(CALM)?;
        self.clock.map_or(Ok(()), |(at, ahead)| self.cluster.servers[at].set_clock(ahead))
    }

    fn after(&mut self, _: &Step) -> Result<()> {
        self.book.more(CALM)?;
        self.cluster.ready()
    }
}

/// Reads every key at every server once more, and checks the histories of a round.
fn check(cluster: &Cluster, book: Book, summary: &mut Summary) -> Result<()> {
    for server in &cluster.servers {
        for key in 0..KEYS {
            let call = book.begin(key, CLIENTS as u64, Op::Get);
            let answer = server.http.ask(&format!("{}?consistent", book.path(key)))?;
            book.answer(call, Answer::Found(book.row(&answer)?));
        }
    }
    let keys = book.histories.into_inner().unwrap_or_else(PoisonError::into_inner);
    for (key, calls) in keys.iter().enumerate() {
        let calls: Vec<Call> = calls.iter().flatten().copied().collect();
        agent_linear::check(&calls).map_err(|violation| format!("key {key}: {violation}"))?;
        let answered = calls.iter().filter(|call| call.answer.is_some()).count();
        summary.histories += 1;
        summary.answered += answered;
        summary.lost += calls.len() - answered;
    }
    Ok(())
}

/// The calls of all clients, and their answers.
struct Book {
    round: u32,
    began: Instant,
    histories: Mutex<[Vec<Option<Call>>; KEYS]>,
    /// Counter for the numbers of values and sessions.
    numbers: AtomicU64,
    sessions: Mutex<HashMap<String, u64>>,
    answered: AtomicUsize,
}

type Place = (usize, usize);

impl Book {
    fn new(round: u32) -> Self {
        Book {
            round,
            began: Instant::now(),
            histories: Mutex::default(),
            numbers: AtomicU64::new(1),
            sessions: Mutex::default(),
            answered: AtomicUsize::new(0),
        }
    }

    fn path(&self, key: usize) -> String {
        format!("/v1/kv/linear/{}/{key}", self.round)
    }

    fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }

    fn begin(&self, key: usize, client: u64, op: Op) -> Place {
        let mut histories = self.histories.lock().unwrap_or_else(PoisonError::into_inner);
        histories[key].push(Some(Call { client, op, from: self.now(), answer: None }));
        (key, histories[key].len() - 1)
    }

    fn answer(&self, (key, place): Place, answer: Answer) {
        let now = self.now();
        let mut histories = self.histories.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(call) = &mut histories[key][place] {
            call.answer = Some((now, answer));
            self.answered.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Removes a call that was not carried out and never will be, or that does not matter.
    fn forget(&self, (key, place): Place) {
        self.histories.lock().unwrap_or_else(PoisonError::into_inner)[key][place] = None;
    }

    /// Waits for `count` more answers.
    fn more(&self, count: usize) -> Result<()> {
        let wanted = self.answered.load(Ordering::Relaxed) + count;
        wait::until("answers", START_TIMEOUT, || {
            let now = self.answered.load(Ordering::Relaxed);
            wait::check(now >= wanted, || format!("{now} of {wanted}"))
        })
    }

    fn row(&self, answer: &http::Answer) -> Result<Option<Row>> {
        if answer.status == 404 {
            return Ok(None);
        }
        let rows: Value = serde_json::from_str(&answer.body)?;
        let row = list(&rows).first().ok_or("no row")?;
        let session = text(row, "Session");
        let sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        let session = if session.is_empty() { None } else { Some(*sessions.get(session).ok_or("an unknown session")?) };
        let number = |field: &str| row[field].as_u64().ok_or_else(|| format!("no {field}"));
        Ok(Some(Row { value: number("Flags")?, index: number("ModifyIndex")?, session }))
    }
}

/// One client.
struct User<'a> {
    number: u64,
    rng: Rng,
    servers: &'a [Client],
    book: &'a Book,
    session: Option<(String, u64)>,
    /// The index of each key at its last read.
    seen: HashMap<usize, u64>,
}

/// The result of a write.
enum End {
    Answered(http::Answer),
    Not,
    Unknown,
}

impl User<'_> {
    fn run(mut self, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            let server = &self.servers[self.rng.below(self.servers.len())];
            let key = self.rng.below(KEYS);
            match (self.rng.below(5), &self.session) {
                (0 | 1, _) => self.read(server, key),
                (_, None) => self.open_session(server),
                (_, Some((id, session))) => {
                    let (id, session) = (id.clone(), *session);
                    self.write(server, key, &id, session);
                }
            }
            thread::sleep(Duration::from_micros(self.rng.below(MAX_PAUSE.as_micros() as usize) as u64));
        }
    }

    fn read(&mut self, server: &Client, key: usize) {
        let mode = if self.rng.below(3) == 0 { "?consistent" } else { "" };
        let call = self.book.begin(key, self.number, Op::Get);
        let answer = server.ask(&format!("{}{mode}", self.book.path(key)));
        let row = answer
            .ok()
            .filter(|answer| matches!(answer.status, 200 | 404))
            .and_then(|answer| self.book.row(&answer).ok());
        match row {
            Some(row) => {
                self.seen.extend(row.map(|row| (key, row.index)));
                self.book.answer(call, Answer::Found(row));
            }
            None => self.book.forget(call),
        }
    }

    fn open_session(&mut self, server: &Client) {
        let body = json!({"Node": NODE, "LockDelay": "0s", "NodeChecks": [], "Checks": []}).to_string();
        let End::Answered(answer) = end(server.try_put("/v1/session/create", &body)) else { return };
        let Ok(answer) = serde_json::from_str::<Value>(&answer.body) else { return };
        let (id, number) = (text(&answer, "ID").to_owned(), self.book.number());
        self.book.sessions.lock().unwrap_or_else(PoisonError::into_inner).insert(id.clone(), number);
        self.session = Some((id, number));
    }

    fn write(&mut self, server: &Client, key: usize, id: &str, session: u64) {
        let (path, value) = (self.book.path(key), self.book.number());
        let seen = self.seen.get(&key).copied().unwrap_or_default();
        let (op, query) = match self.rng.below(16) {
            0..=3 => (Op::Set(value), String::new()),
            4..=7 => (Op::Cas { index: seen, value }, format!("&cas={seen}")),
            8 => (Op::Cas { index: 0, value }, "&cas=0".into()),
            9 => (Op::Delete, String::new()),
            10..=12 => (Op::Acquire { session, value }, format!("&acquire={id}")),
            13 | 14 => (Op::Release { session, value }, format!("&release={id}")),
            _ => return self.end_session(server, id, session),
        };
        let call = self.book.begin(key, self.number, op);
        let answer = match op {
            Op::Delete => server.try_delete(&path),
            _ => server.try_put(&format!("{path}?flags={value}{query}"), "x"),
        };
        match end(answer) {
            End::Answered(answer) if matches!(op, Op::Set(_) | Op::Delete) => {
                debug_assert_eq!(answer.body.trim(), "true");
                self.book.answer(call, Answer::Done);
            }
            End::Answered(answer) => self.book.answer(call, Answer::Did(answer.body.trim() == "true")),
            End::Not => self.book.forget(call),
            End::Unknown => {}
        }
    }

    fn end_session(&mut self, server: &Client, id: &str, session: u64) {
        self.session = None;
        let calls: Vec<Place> = (0..KEYS).map(|key| self.book.begin(key, self.number, Op::End(session))).collect();
        match end(server.try_put(&format!("/v1/session/destroy/{id}"), "")) {
            End::Answered(_) => calls.into_iter().for_each(|call| self.book.answer(call, Answer::Done)),
            End::Not => calls.into_iter().for_each(|call| self.book.forget(call)),
            End::Unknown => {}
        }
    }
}

/// Classifies an answer. The errors in `NOT` occur before anything is proposed. After any other error, the result is
/// unknown.
fn end(answer: Result<http::Answer>) -> End {
    const NOT: [&str; 5] =
        ["No cluster leader", "rpc error getting client", "raft is busy", "invalid session", "Connection refused"];
    let text = match answer {
        Ok(answer) if answer.status == 200 => return End::Answered(answer),
        Ok(answer) => answer.body,
        Err(error) => error.to_string(),
    };
    if NOT.iter().any(|not| text.contains(not)) { End::Not } else { End::Unknown }
}

/// A leader is paused, and continues after a write by another leader. It must answer the requests that arrived during
/// its pause with the new leader's state, or with an error.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn paused_leader(kind: Program) -> Result<()> {
    /// Number of requests that arrive during the pause.
    const ASKED: usize = 30;
    let mut cluster = Cluster::plain().program(kind).servers(SERVERS).start()?;
    let mut paused = cluster.servers.remove(cluster.leader()?);
    paused.http.put("/v1/kv/value", "old")?;
    // This read ensures that the leader has a lease when it is paused.
    let before = paused.http.ask("/v1/kv/value?raw")?;
    wait::check(before.body == "old", || format!("{before:?}"))?;
    paused.pause()?;
    wait::until("a write by another leader", START_TIMEOUT, || cluster.server().http.put("/v1/kv/value", "new"))?;
    let asked = (0..ASKED)
        .map(|_| {
            let mut stream = TcpStream::connect(paused.http.address())?;
            stream.write_all(b"GET /v1/kv/value?raw HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")?;
            stream.set_read_timeout(Some(START_TIMEOUT))?;
            Ok(stream)
        })
        .collect::<Result<Vec<_>>>()?;
    paused.resume()?;
    let mut new = 0;
    for mut stream in asked {
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or("no answer")?;
        let status = head.split(' ').nth(1).unwrap_or_default();
        wait::check(status == "500" || body.ends_with("new"), || format!("it answers {answer}"))?;
        new += usize::from(status == "200");
    }
    println!("{new} of {ASKED} were answered by the new leader's state");
    wait::until("the paused server's return", START_TIMEOUT, || {
        let answer = paused.http.ask("/v1/kv/value?raw")?;
        wait::check(answer.body == "new", || format!("{answer:?}"))
    })
}

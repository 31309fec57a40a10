//! Damaged real messages on every socket where an agent hears a peer without a secret. `docs/tested.md` has the list.
//!
//! Each test shows by the agent's reactions that its messages were parsed, and that nothing has panicked. It runs in a network
//! without a route, because a damaged message may name any address. `LICTOR_SEEDS=SEED` chooses other damage.

mod answers;
mod boards;
mod dns;
mod http;
mod http2;
mod mdns;
mod mqtt;
mod rpc;
mod tls;

use std::{
    collections::BTreeSet,
    fmt::Debug,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use agent_core::rand::Rng;
use agent_tests::{
    Result,
    cluster::{Agent, Cluster, Role},
    faults::Load,
    hostile::spoil,
    hosts::Switch,
    ports::Network,
    repetitions,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// Reactions take milliseconds. The limit is higher, because the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Makes damaged copies of messages.
struct Damage(Rng);

impl Damage {
    fn new() -> Self {
        let seed: u64 = agent_tests::seeds::one(1);
        Damage(Rng::from_seed(&std::array::from_fn(|at| seed.to_le_bytes()[at % 8])))
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound)
    }

    fn pick<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len())]
    }

    /// Damages one of the messages. Half of the copies keep their length, so that parsers get beyond the framing.
    fn of(&mut self, messages: &[Vec<u8>]) -> Vec<u8> {
        if self.below(2) == 0 {
            return spoil(messages, &mut self.0);
        }
        let mut bytes = self.pick(messages).clone();
        for _ in 0..=self.below(2) {
            let at = self.below(bytes.len());
            let near = [bytes[at].wrapping_add(1), bytes[at].wrapping_sub(1), bytes[at] ^ 1 << self.below(8)];
            bytes[at] = if self.below(2) == 0 { *self.pick(&near) } else { *self.pick(&[0, 0x7f, 0x80, 0xc0, 0xff]) };
        }
        bytes
    }

    /// Like [`Damage::of`] for one message. It may also put in a value that parsers of text find difficult.
    fn of_text(&mut self, text: &str) -> Vec<u8> {
        const WORDS: [&str; 10] =
            ["", "0", "-1", "18446744073709551615", "9223372036854775807", "1e999", "null", "é\u{1f600}", "%", "[[]]"];
        let words: Vec<&str> = text.split_inclusive(|c: char| !c.is_alphanumeric()).collect();
        if self.below(2) == 0 {
            return self.of(&[text.into()]);
        }
        let at = self.below(words.len());
        let end = words[at].trim_start_matches(char::is_alphanumeric);
        [&words[..at], &[*self.pick(&WORDS), end], &words[at + 1..]].concat().concat().into()
    }
}

/// The number of messages: `short` in CI, and many more with `--long`.
fn count(short: u32) -> usize {
    repetitions(short, 30 * short) as usize
}

/// Runs a test in a network of its own. Its threads and programs are there, too.
fn isolated(test: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    Switch::new()?.host(Ipv4Addr::new(10, 9, 0, 1))?.inside(test)
}

/// Starts a server that is a cluster by itself.
fn server(settings: Value) -> Result<Agent> {
    Cluster::plain().settings(settings).settings(json!({"log_level": "info"})).start_server()
}

/// Fails if a log has a panic. A release ends there, while a debug build only loses a task or a thread.
fn no_panic(log: &str) -> Result<()> {
    match log.find("panicked at") {
        Some(at) => Err(log[at..].lines().take(3).collect::<Vec<_>>().join("\n").into()),
        None => Ok(()),
    }
}

/// Returns the result of a test, unless the agent has panicked or does not answer any more.
fn survived(agent: &Agent, result: Result<()>) -> Result<()> {
    let answer = agent.api().get("/v1/agent/members");
    no_panic(&agent.log())?;
    answer?;
    result
}

/// Checks that the agent has shown all of these reactions.
fn shown<T: Ord + Debug>(reactions: &BTreeSet<T>, wanted: &[T]) -> Result<()> {
    wait::check(wanted.iter().all(|it| reactions.contains(it)), || format!("{reactions:?} lacks one of {wanted:?}"))
}

fn connect(address: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Sends the last bytes of a connection, and returns what arrives until its end. The agent may reset it at any time.
fn finish(mut stream: &TcpStream, bytes: &[u8]) -> Vec<u8> {
    let mut answer = Vec::new();
    let _ = stream.write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write));
    let _ = stream.read_to_end(&mut answer);
    answer
}

/// Sends bytes on a new connection, and returns the answer.
fn exchange(address: SocketAddr, bytes: &[u8]) -> Result<Vec<u8>> {
    Ok(finish(&connect(address)?, bytes))
}

/// A server to which the agent connects. It serves one connection after the other.
struct Mock {
    address: SocketAddr,
    served: Arc<AtomicUsize>,
    _load: Load,
}

impl Mock {
    /// Connections for which `serve` fails do not count as served.
    fn start(mut serve: impl FnMut(&TcpStream, &mut Damage) -> Result<()> + Send + 'static) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let served = Arc::<AtomicUsize>::default();
        let counter = served.clone();
        let mut damage = Damage::new();
        let load = Load::start("the mock", Duration::from_millis(1), move |_| {
            let Ok((stream, _)) = listener.accept() else { return Ok(()) };
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            stream.set_nodelay(true)?;
            counter.fetch_add(usize::from(serve(&stream, &mut damage).is_ok()), Relaxed);
            Ok(())
        });
        Ok(Mock { address, served, _load: load })
    }

    fn served(&self) -> usize {
        self.served.load(Relaxed)
    }
}

//! Tools for the tests of the agent: a driver that cuts every stream into small pieces, and a fake server.

mod catalog;
#[cfg(feature = "channel")]
mod channel;
mod checks;
mod control;
mod dns;
#[cfg(feature = "watch")]
mod download;
#[cfg(all(feature = "channel", feature = "tcp", feature = "watch"))]
mod fairness;
#[cfg(feature = "ordering")]
mod ordering;
#[cfg(all(feature = "channel", feature = "watch"))]
mod remote;
#[cfg(feature = "watch")]
mod watch;

use std::collections::BTreeMap;

use serde_json::json;

use super::*;
use crate::{
    config::PoolConfig,
    dns::Rules,
    local::{CheckDef, CheckKind, ServiceDef},
    pool::MAX_DATAGRAM,
    rpc::fake::Server,
    serf::NEW_LEADER,
    time::Duration,
    wire::{
        gossip::{Alive, Claim, DEAD},
        msgpack::Writer,
        tags,
    },
};

crate::lictor_memory! {
    struct Memory { members: 8, services: 4, checks: 8, connections: 3, queries: 2, watch: WATCH_MIN }
}

/// What the other side of a check's connection does.
enum Peer {
    Refuses,
    Silent,
    Says(&'static str),
    /// Sends one of these answers to each request, and nothing after the last one.
    Tells(Vec<String>),
}

struct World {
    now: Instant,
    agent: Agent<'static>,
    server: Server,
    server_up: bool,
    /// The latest incarnation that was sent by gossip.
    incarnation: u32,
    peer: Peer,
    /// For each open stream: whether it is for a server, and what the agent has sent.
    open: BTreeMap<StreamId, (bool, Vec<u8>)>,
    dialled: usize,
    asked: Vec<(CheckId, u32)>,
    answers: Vec<(SocketAddr, Vec<u8>)>,
    requests: Vec<String>,
    /// The reported values of the watched keys, and their lengths in bytes.
    watched: Vec<(Option<String>, u32)>,
    /// The keys of these values.
    watched_keys: Vec<String>,
    /// Replies arrive in pieces of this many bytes.
    piece: usize,
}

const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(core::net::Ipv4Addr::new(10, 0, 0, 9)), 8301);

impl World {
    fn new(sync: bool) -> Self {
        let mut pool = PoolConfig::lan("n1", "10.0.0.1:8301".parse().unwrap(), &[("role", "node"), ("dc", "dc1")]);
        pool.consul_rules = false;
        // The fake server answers calls, not pings.
        pool.timing.probe_interval = secs(100_000);
        let config = Config {
            pool,
            node_id: "6f1e2d3c-0000-4000-8000-000000000001",
            datacenter: "dc1",
            domain: "consul",
            token: "",
            meta: &[],
            tagged_addresses: &[],
            check_update_interval: Duration::from_secs(300),
            sync_interval: Duration::from_secs(60),
            sync,
            dns: Rules::new("consul", "dc1"),
        };
        let (config, memory) = (Box::leak(Box::new(config)), Box::leak(Box::new(Memory::new())));
        World {
            now: Instant::ZERO,
            agent: Agent::new(config, memory.regions(), [7; 32], Instant::ZERO).unwrap(),
            server: Server::default(),
            server_up: true,
            incarnation: 0,
            peer: Peer::Refuses,
            open: BTreeMap::new(),
            dialled: 0,
            asked: vec![],
            answers: vec![],
            requests: vec![],
            watched: vec![],
            watched_keys: vec![],
            piece: 5,
        }
    }

    /// Announces a server by gossip.
    fn meet_server(&mut self) {
        self.meet("s1", 9, &[("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("id", "s")]);
    }

    /// Announces by gossip that a member is dead.
    fn lose(&mut self, node: &str) {
        let claim = Claim { node, incarnation: self.incarnation, from: "n9" };
        let mut packet = [0; 128];
        let mut w = Writer::new(&mut packet);
        claim.emit(&mut w, DEAD);
        let len = w.finish().unwrap();
        self.agent.handle_datagram(self.now, Port::Gossip, SERVER, &mut packet[..len]);
        self.pump();
    }

    /// Announces a member at 10.0.0.`host` by gossip.
    fn meet(&mut self, node: &str, host: u8, tags: &[(&str, &str)]) {
        self.hear_of(node, host, tags);
        self.pump();
    }

    /// Like [`World::meet`], but leaves the agent's outputs to the caller.
    fn hear_of(&mut self, node: &str, host: u8, tags: &[(&str, &str)]) {
        let mut meta = [0; 128];
        let mut w = Writer::new(&mut meta);
        tags::emit(&mut w, tags);
        let len = w.finish().unwrap();
        self.incarnation += 1;
        let (incarnation, address) = (self.incarnation, SocketAddr::from(([10, 0, 0, host], 8301)));
        let alive = Alive { node, address, meta: &meta[..len], incarnation, vsn: Some([1, 5, 2, 2, 5, 4]) };
        let mut packet = [0; 512];
        let mut w = Writer::new(&mut packet);
        alive.emit(&mut w);
        let len = w.finish().unwrap();
        self.agent.handle_datagram(self.now, Port::Gossip, SERVER, &mut packet[..len]);
    }

    fn feed(&mut self, id: StreamId, bytes: &[u8]) {
        for piece in bytes.chunks(self.piece) {
            assert_eq!(self.agent.handle_stream(self.now, id, StreamInput::Data(piece)), piece.len());
        }
    }

    /// Does everything that the agent asks for. Returns the time at which the agent wants to be woken up.
    fn pump(&mut self) -> Option<Instant> {
        let mut buf = [0; MAX_DATAGRAM];
        for _ in 0..10_000 {
            match self.agent.poll_output(&mut buf) {
                Output::Wait { until, .. } => return until,
                Output::Transmit { port: Port::Dns, to, len } => self.answers.push((to, buf[..len].to_vec())),
                Output::Connect { id, purpose: Purpose::Rpc, to, .. } => {
                    assert_eq!(to, Target::Address("10.0.0.9:8300".parse().unwrap()));
                    self.dialled += 1;
                    self.open.insert(id, (true, vec![]));
                    self.connected(id, self.server_up);
                }
                Output::Connect { id, purpose: Purpose::Check { .. }, .. } => {
                    self.open.insert(id, (false, vec![]));
                    self.connected(id, !matches!(self.peer, Peer::Refuses));
                }
                Output::Connect { id, .. } => {
                    self.agent.handle_stream(self.now, id, StreamInput::Failed);
                }
                Output::Writable { id } => self.write(id),
                Output::Close { id } => drop(self.open.remove(&id)),
                Output::RunCheck { id, check, .. } => self.asked.push((id, check.key)),
                Output::Event(Event::Watched { key, value, octets: len }) => {
                    assert!(["a/b", "c", "d"].contains(&key), "{key}");
                    self.watched_keys.push(key.into());
                    self.watched.push((value.map(|value| String::from_utf8(value.into()).unwrap()), len));
                }
                Output::Transmit { .. } | Output::Resume { .. } | Output::Resolve { .. } | Output::Event(_) => {}
            }
        }
        panic!("the agent never rests");
    }

    fn connected(&mut self, id: StreamId, well: bool) {
        if !well {
            self.open.remove(&id);
        }
        let input = if well { StreamInput::Open } else { StreamInput::Failed };
        self.agent.handle_stream(self.now, id, input);
    }

    fn write(&mut self, id: StreamId) {
        let mut piece = [0; 7];
        loop {
            let len = self.agent.fill_stream(self.now, id, &mut piece);
            let Some((is_rpc, sent)) = self.open.get_mut(&id) else { return };
            sent.extend_from_slice(&piece[..len]);
            if len == 0 {
                break;
            }
            let (is_rpc, bytes) = (*is_rpc, sent.clone());
            let reply = if is_rpc { self.server.answer(&bytes) } else { None };
            if let Some((taken, reply)) = reply {
                assert_eq!(taken, bytes.len());
                self.open.insert(id, (true, vec![]));
                self.feed(id, &reply);
                return;
            }
        }
        let Some((false, sent)) = self.open.get(&id) else { return };
        self.requests.push(String::from_utf8(sent.clone()).unwrap());
        let answer = match &mut self.peer {
            Peer::Says(text) => Some((*text).to_owned()),
            Peer::Tells(texts) if !texts.is_empty() => Some(texts.remove(0)),
            Peer::Refuses | Peer::Silent | Peer::Tells(_) => None,
        };
        if let Some(text) = answer {
            self.feed(id, text.as_bytes());
            self.agent.handle_stream(self.now, id, StreamInput::Eof);
        }
    }

    /// Changes the watched keys in the store of the server.
    #[cfg(feature = "watch")]
    fn store(&mut self, value: Option<&str>, index: u64) {
        (self.server.entry, self.server.index) = (value.map(|value| (value.into(), index)), index);
        self.wake_reads();
    }

    /// Makes the server answer waiting reads if there is something new.
    #[cfg(any(feature = "watch", feature = "ordering"))]
    fn wake_reads(&mut self) {
        for (id, (_, bytes)) in self.open.clone() {
            if let Some((_, reply)) = self.server.answer(&bytes) {
                self.open.insert(id, (true, vec![]));
                self.feed(id, &reply);
            }
        }
        self.pump();
    }

    /// Lets time pass.
    fn run(&mut self, span: Duration) {
        let end = self.now + span;
        for _ in 0..100_000 {
            match self.pump() {
                Some(next) if next <= end => {
                    self.now = self.now.max(next);
                    self.agent.handle_timeout(self.now);
                }
                _ => {
                    self.now = end;
                    self.agent.handle_timeout(end);
                    self.pump();
                    return;
                }
            }
        }
        panic!("time does not pass");
    }

    fn register(&mut self, kind: CheckKind<'static>) {
        let check = CheckDef { id: "c", ..check(kind) };
        self.agent.command(self.now, Command::RegisterCheck(&check)).unwrap();
    }

    fn check(&self) -> (Health, String) {
        let check = self.agent.local().check("c").unwrap();
        (check.health(), check.output().to_string())
    }
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn check(kind: CheckKind<'static>) -> CheckDef<'static> {
    CheckDef::new("", kind)
}

const TTL: CheckKind<'static> = CheckKind::Ttl { ttl: Duration::from_secs(30) };

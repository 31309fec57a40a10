//! Some pools, and a small network without losses between them.

use std::collections::BTreeMap;

use super::super::*;
use crate::{
    api::{StreamId, StreamInput, Target},
    membership::{BroadcastSlot, MemberSlot},
    net::SocketAddr,
    serf::{EventSlot, IntentSlot, SeenSlot},
    time::Duration,
    wire::crypt::Key,
};

/// Memory of one pool, allocated on the heap.
pub(super) struct Memory {
    members: Vec<MemberSlot>,
    index: Vec<u16>,
    bytes: [Vec<u8>; 9],
    broadcasts: Vec<BroadcastSlot>,
    queues: Queues,
    relays: Vec<RelaySlot>,
    seen: Vec<SeenSlot>,
    events: Vec<EventSlot>,
    intents: Vec<IntentSlot>,
    streams: Vec<StreamSlot>,
}

impl Memory {
    pub(super) fn new(members: usize) -> &'static mut Self {
        let sizes = [members * 256, 8192, 2048, INFLATE_MIN, DATAGRAM_MIN, members * 400, members * 700, DEFLATE, 4096];
        Box::leak(Box::new(Memory {
            members: vec![MemberSlot::EMPTY; members],
            index: vec![0; (2 * members).next_power_of_two()],
            bytes: sizes.map(|size| vec![0; size.max(2048)]),
            broadcasts: vec![BroadcastSlot::EMPTY; 64],
            queues: Queues::EMPTY,
            relays: vec![RelaySlot::EMPTY; 4],
            seen: vec![SeenSlot::EMPTY; 64],
            events: vec![EventSlot::EMPTY; 16],
            intents: vec![IntentSlot::EMPTY; 16],
            streams: vec![StreamSlot::EMPTY; 6],
        }))
    }

    /// Shortens the stage and the image to those of the smallest board.
    pub(super) fn of_a_board(members: usize) -> PoolRegions<'static> {
        let mut regions = Memory::new(members).regions();
        regions.stage = &mut regions.stage[..1024];
        regions.image = &mut regions.image[..IMAGE_MIN];
        regions
    }

    pub(super) fn regions(&mut self) -> PoolRegions<'_> {
        let [text, outbox, mail, inflate, datagram, stage, image, deflate, event_text] = &mut self.bytes;
        PoolRegions {
            members: &mut self.members,
            index: &mut self.index,
            text,
            broadcasts: &mut self.broadcasts,
            outbox,
            mail,
            queues: &mut self.queues,
            relays: &mut self.relays,
            seen: &mut self.seen,
            events: &mut self.events,
            event_text,
            intents: &mut self.intents,
            streams: &mut self.streams,
            inflate,
            datagram,
            stage,
            image,
            deflate,
        }
    }
}

/// One end of a TCP connection: the number of the pool, and its ID there.
pub(super) type End = (usize, StreamId);

pub(super) struct World {
    pub(super) now: Instant,
    pub(super) pools: Vec<Pool<'static>>,
    pub(super) up: Vec<bool>,
    pub(super) datagrams: Vec<(SocketAddr, SocketAddr, Vec<u8>)>,
    /// For each end of a connection, its other end.
    pub(super) links: BTreeMap<End, End>,
    pub(super) log: Vec<(usize, String)>,
    /// Queries that were reported: the number of the pool, the query, its name and payload.
    pub(super) asked: Vec<(usize, api::Asked, String)>,
    /// Datagrams to addresses that no pool has.
    pub(super) strays: Vec<(SocketAddr, Vec<u8>)>,
    /// If set, all datagrams that pool 2 received, and their senders.
    pub(super) heard: Option<Vec<(SocketAddr, Vec<u8>)>>,
}

pub(super) fn address(at: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, at as u8 + 1], 8301))
}

pub(super) fn tags(at: usize) -> &'static [(&'static str, &'static str)] {
    let id: &str = Box::leak(format!("id-{at}").into_boxed_str());
    let role = if at == 0 { "consul" } else { "node" };
    Box::leak(Box::new([("role", role), ("dc", "dc1"), ("id", id)]))
}

pub(super) fn config(at: usize) -> PoolConfig<'static> {
    let name: &str = Box::leak(format!("node-{at}").into_boxed_str());
    PoolConfig::lan(name, address(at), tags(at))
}

impl World {
    pub(super) fn new(count: usize, change: impl Fn(usize, &mut PoolConfig<'static>)) -> Self {
        let now = Instant::from_micros(1_000_000);
        let pools = (0..count).map(|at| {
            let mut config = config(at);
            change(at, &mut config);
            Self::start(config, at as u8, now)
        });
        World {
            now,
            pools: pools.collect(),
            up: vec![true; count],
            datagrams: vec![],
            links: BTreeMap::new(),
            log: vec![],
            asked: vec![],
            strays: vec![],
            heard: None,
        }
    }

    pub(super) fn start(config: PoolConfig<'static>, seed: u8, now: Instant) -> Pool<'static> {
        Pool::new(Box::leak(Box::new(config)), Memory::new(32).regions(), &[seed + 1; 32], now).unwrap()
    }

    pub(super) fn owner(&self, to: SocketAddr) -> Option<usize> {
        (0..self.pools.len()).find(|&at| self.pools[at].local().address == to && self.up[at])
    }

    /// Does everything that can be done without time passing.
    pub(super) fn settle(&mut self) {
        for _ in 0..10_000 {
            let mut busy = false;
            for at in 0..self.pools.len() {
                while self.up[at] && self.poll(at) {
                    busy = true;
                }
            }
            for (from, to, mut data) in std::mem::take(&mut self.datagrams) {
                busy = true;
                match self.owner(to) {
                    Some(at) => {
                        if let Some(heard) = self.heard.as_mut().filter(|_| at == 2) {
                            heard.push((from, data.clone()));
                        }
                        self.pools[at].handle_datagram(self.now, from, &mut data);
                    }
                    None => self.strays.push((to, data)),
                }
            }
            if !busy {
                return;
            }
        }
        panic!("the pools never rest");
    }

    /// Does one piece of work of pool `at`. Returns false if there was none.
    pub(super) fn poll(&mut self, at: usize) -> bool {
        let mut buf = [0; MAX_DATAGRAM];
        let now = self.now;
        match self.pools[at].poll_output(&mut buf) {
            Output::Wait { .. } => return false,
            Output::Transmit { to, len, .. } => {
                assert!(len <= 1472);
                self.datagrams.push((self.pools[at].local().address, to, buf[..len].to_vec()));
            }
            Output::Connect { id, to, .. } => {
                let Target::Address(to) = to else { panic!("gossip connects to addresses") };
                let (there, from) = (self.owner(to), self.pools[at].local().address);
                let accepted = there.and_then(|there| self.pools[there].handle_accept(now, from).map(|id| (there, id)));
                match accepted {
                    Some(other) => {
                        self.links.insert((at, id), other);
                        self.links.insert(other, (at, id));
                        self.pools[at].handle_stream(now, id, StreamInput::Open);
                    }
                    None => {
                        self.pools[at].handle_stream(now, id, StreamInput::Failed);
                    }
                }
            }
            Output::Writable { id } => loop {
                let mut piece = [0; 77];
                let len = self.pools[at].fill_stream(now, id, &mut piece);
                if len == 0 {
                    break;
                }
                if let Some(&(there, other)) = self.links.get(&(at, id)) {
                    let taken = self.pools[there].handle_stream(now, other, StreamInput::Data(&piece[..len]));
                    assert_eq!(taken, len, "nothing waits in a perfect network");
                }
            },
            Output::Resume { .. } => {}
            Output::Close { id } => {
                if let Some((there, other)) = self.links.remove(&(at, id)) {
                    self.links.remove(&(there, other));
                    self.pools[there].handle_stream(now, other, StreamInput::Eof);
                }
            }
            Output::Resolve { ticket, name } => {
                let found = name.strip_prefix("node-").and_then(|n| n.parse().ok()).map(|n| address(n).ip());
                let found: Vec<IpAddr> = found.into_iter().collect();
                self.pools[at].handle_resolved(now, ticket, &found);
            }
            Output::Event(api::Event::Member(event)) => {
                self.log.push((at, format!("{:?} {}", event.change, event.member.name)));
            }
            Output::Event(api::Event::User { name, payload, .. }) => {
                self.log.push((at, format!("event {name} {}", String::from_utf8_lossy(payload))));
            }
            Output::Event(api::Event::Finished { outcome, .. }) => self.log.push((at, format!("finished {outcome:?}"))),
            Output::Event(api::Event::Lagged) => self.log.push((at, "lagged".into())),
            Output::Event(api::Event::Answer { from, payload, .. }) => {
                let said = payload.map_or("ack".to_owned(), |bytes| String::from_utf8_lossy(bytes).into_owned());
                self.log.push((at, format!("answer {from} {said}")));
            }
            Output::Event(api::Event::Query { query, name, payload }) => {
                self.asked.push((at, query, format!("{name} {}", String::from_utf8_lossy(payload))));
            }
            #[cfg(not(feature = "events"))]
            Output::Event(api::Event::Trouble(_)) => panic!("trouble is counted and not told"),
            #[cfg(feature = "events")]
            Output::Event(api::Event::Trouble(trouble)) => self.log.push((at, format!("trouble {trouble}"))),
            Output::Event(api::Event::Keys) => self.log.push((at, "keys".into())),
            Output::Event(api::Event::Local | api::Event::Watched { .. }) | Output::RunCheck { .. } => {
                panic!("a pool has no checks and no calls")
            }
        }
        true
    }

    pub(super) fn run(&mut self, span: Duration) {
        let end = self.now + span;
        let mut still = 0;
        loop {
            self.settle();
            let next =
                (0..self.pools.len()).filter(|&at| self.up[at]).map(|at| self.pools[at].next_deadline().at).min();
            let Some(next) = next.filter(|&next| next <= end) else { break };
            // Several deadlines in a row may have the same time. But each one must be over once it was handled.
            still = if next > self.now { 0 } else { still + 1 };
            assert!(still < 50, "a deadline stays due");
            self.now = next.max(self.now);
            for at in 0..self.pools.len() {
                if self.up[at] {
                    self.pools[at].handle_timeout(self.now);
                }
            }
        }
        self.now = end;
    }

    pub(super) fn statuses(&self, at: usize) -> BTreeMap<String, MemberStatus> {
        self.pools[at].members().map(|member| (member.name.to_owned(), member.status)).collect()
    }

    pub(super) fn all_see(&self, count: usize, status: MemberStatus) -> bool {
        (0..self.pools.len())
            .filter(|&at| self.up[at])
            .all(|at| self.statuses(at).values().filter(|&&seen| seen == status).count() == count)
    }

    pub(super) fn step(&mut self, span: Duration) {
        self.now += span;
        for at in 0..self.pools.len() {
            self.pools[at].handle_timeout(self.now);
        }
    }

    pub(super) fn settle_without(&mut self, a: SocketAddr, b: SocketAddr) {
        loop {
            let mut busy = false;
            for at in 0..self.pools.len() {
                while self.poll(at) {
                    busy = true;
                }
            }
            for (from, to, mut data) in std::mem::take(&mut self.datagrams) {
                busy = true;
                if (from, to) == (a, b) || (from, to) == (b, a) {
                    continue;
                }
                if let Some(at) = self.owner(to) {
                    self.pools[at].handle_datagram(self.now, from, &mut data);
                }
            }
            if !busy {
                return;
            }
        }
    }
}

pub(super) fn joined(count: usize, change: impl Fn(usize, &mut PoolConfig<'static>)) -> World {
    let mut world = World::new(count, change);
    for at in 1..count {
        world.pools[at].join(world.now, "node-0", true).unwrap();
        world.run(Duration::from_millis(300));
    }
    world.run(Duration::from_secs(5));
    assert!(
        world.all_see(count, MemberStatus::Alive),
        "{:?}",
        (0..count).map(|at| world.statuses(at)).collect::<Vec<_>>()
    );
    world
}

pub(super) fn encrypted(_: usize, config: &mut PoolConfig<'static>) {
    config.keys = Box::leak(Box::new([Key::new(&[7; 32]).unwrap()]));
}

/// The problems that pool `at` has reported.
pub(super) fn troubles(world: &World, at: usize) -> Vec<&str> {
    let own = world.log.iter().filter(|(who, what)| *who == at && what.starts_with("trouble "));
    own.map(|(_, what)| what.as_str()).collect()
}

//! Clients of the HTTP API. They send packets of several requests, in pieces, through some connections at once.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use agent_core::rand::Rng;

use super::{
    Events, cluster,
    connection::{Connection, Reply},
    request::{Ask, Request},
    world::{self, World},
};
use crate::{
    Result,
    cluster::Agent,
    http::{list, text},
    sim::model::seed_bytes,
    subject::Program,
    wait,
};

/// All connections: the place of the agent, and the client's address in the network of the agents. Several clients have
/// the same address.
const LINES: [(usize, u8); 5] = [(0, 101), (0, 101), (0, 101), (0, 102), (1, 101)];
/// Numbers of requests in a packet.
const PACKETS: [usize; 4] = [1, 2, 2, 3];
/// How many packets may be repeated.
const KNOWN_PACKETS: usize = 6;
/// How old an answer of the agents' cache may be. The servers have confirmed it within the last 5 s, or have 2 s to do
/// so.
const CACHE_LAG: Duration = Duration::from_secs(7);
/// Number of keys and sessions that requests have written, above which they are removed.
const MOST_WRITTEN: usize = 300;
/// Steps between two looks at everything that was written.
const AUDIT: u32 = 50;
/// Data and rights change in the first of these steps, and then stay for the others. Agents may reuse an answer until
/// something changes.
const PHASE: (u32, u32) = (8, 40);

/// What a run has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    /// Requests whose answers were right.
    pub requests: usize,
    /// Those among them that showed a value.
    pub shown: usize,
    /// Changes of data and rights.
    pub changes: usize,
}

/// Requests that are sent together.
#[derive(Clone, Debug)]
struct Packet {
    requests: Vec<Request>,
    /// Where it is cut into pieces, each of which is sent on its own.
    cuts: Vec<usize>,
}

struct Run {
    agents: [Agent; 2],
    rng: Rng,
    /// The present state is the last one. Before it are those that cached answers may still show.
    worlds: Vec<(Instant, World)>,
    lines: [Option<Connection>; LINES.len()],
    packets: VecDeque<Packet>,
    /// Whether data and rights change now.
    changes: bool,
    /// The number of the next new thing.
    next: u32,
    /// Keys that requests have written, and whether they exist.
    own: BTreeMap<String, bool>,
    /// Sessions that requests have created, by name.
    sessions: BTreeMap<String, usize>,
    events: Events,
    summary: Summary,
}

/// Runs this many steps. In each one, some clients send a packet, and read the answers.
///
/// # Errors
///
/// When an answer is wrong. The message has the last requests.
pub fn run(kind: Program, seed: u64, steps: u32) -> Result<Summary> {
    let agents = cluster(kind)?;
    let world = World::create(&agents[0])?;
    let mut run = Run {
        agents,
        rng: Rng::from_seed(&seed_bytes(seed, 0)),
        next: world.items.len() as u32,
        worlds: vec![(Instant::now(), world)],
        lines: std::array::from_fn(|_| None),
        packets: VecDeque::new(),
        changes: true,
        own: BTreeMap::new(),
        sessions: BTreeMap::new(),
        events: Events::default(),
        summary: Summary::default(),
    };
    for step in 1..=steps {
        run.changes = step % PHASE.1 < PHASE.0;
        let done = run.step().and_then(|()| if step % AUDIT == 0 || step == steps { run.audit() } else { Ok(()) });
        done.map_err(|error| format!("seed {seed}, step {step}: {error}\nThe last events:{}", run.events.text()))?;
    }
    Ok(run.summary)
}

impl Run {
    fn step(&mut self) -> Result<()> {
        let old = self.worlds.iter().rposition(|(began, _)| began.elapsed() > CACHE_LAG).unwrap_or_default();
        self.worlds.drain(..old);
        let first = self.rng.below(LINES.len());
        let mut sending = Vec::new();
        for line in (first..=first + self.rng.below(3)).map(|line| line % LINES.len()) {
            let packet = self.packet();
            self.connect(line)?;
            let bytes: Vec<u8> = packet.requests.iter().flat_map(|request| request.bytes.clone()).collect();
            let ends = packet.cuts.iter().copied().chain([bytes.len()]);
            let mut from = 0;
            let pieces: VecDeque<_> = ends.map(|to| bytes[std::mem::replace(&mut from, to)..to].to_vec()).collect();
            sending.push((line, packet, pieces, None));
        }
        while sending.iter().any(|(_, _, pieces, _)| !pieces.is_empty()) {
            let place = self.rng.below(sending.len());
            let (line, _, pieces, began) = &mut sending[place];
            let Some(piece) = pieces.pop_front() else { continue };
            began.get_or_insert(self.worlds.len() - 1);
            self.events.note(format!("line {line} sends {:?}", String::from_utf8_lossy(&piece)));
            self.lines[*line].as_mut().ok_or("no connection")?.send(&piece)?;
            self.meanwhile()?;
        }
        for (line, packet, _, began) in sending {
            for request in &packet.requests {
                let answer = self.lines[line].as_mut().ok_or("no connection")?.answer(request.ask != Ask::Head);
                let answer = answer.map_err(|error| format!("line {line}, {:?}: {error}", request.ask))?;
                self.check(line, request, &answer, began.unwrap_or_default())?;
                if request.closes {
                    self.lines[line].take().ok_or("no connection")?.end()?;
                }
            }
            self.packets.push_back(packet);
            if self.packets.len() > KNOWN_PACKETS {
                self.packets.pop_front();
            }
        }
        Ok(())
    }

    /// A new packet, or an earlier one again.
    fn packet(&mut self) -> Packet {
        if self.rng.below(2) == 0 && !self.packets.is_empty() {
            // It is removed, so that no two connections write the same key at the same time.
            let place = self.rng.below(self.packets.len());
            if let Some(packet) = self.packets.remove(place) {
                return packet;
            }
        }
        // Behind a proxy, the requests of a connection have different tokens.
        let (is_proxy, owner) = (self.rng.below(3) == 0, self.rng.below(world::COUNT));
        let count = PACKETS[self.rng.below(PACKETS.len())];
        let (mut requests, mut written, mut bytes, mut seams) = (Vec::new(), None, 0, Vec::new());
        for n in 1..=count {
            let who = if is_proxy { self.rng.below(world::COUNT) } else { owner };
            let request = Request::draw(&mut self.rng, who, self.next, written.as_deref(), n == count);
            self.next += 1;
            if let Ask::Write(key) = &request.ask {
                written = Some(key.clone());
            }
            seams.extend([0].iter().chain(&request.seams).map(|seam| bytes + seam));
            bytes += request.bytes.len();
            requests.push(request);
        }
        let mut cuts: Vec<usize> = match self.rng.below(8) {
            0..=2 => Vec::new(),
            3..=5 => seams.into_iter().filter(|_| self.rng.below(3) > 0).collect(),
            _ => (0..=self.rng.below(3)).map(|_| self.rng.below(bytes)).collect(),
        };
        cuts.retain(|cut| (1..bytes).contains(cut));
        cuts.sort_unstable();
        cuts.dedup();
        Packet { requests, cuts }
    }

    /// Something else happens before the next piece is sent, so that the agent usually reads the last one on its own.
    fn meanwhile(&mut self) -> Result<()> {
        let server = &self.agents[0];
        match self.rng.below(8) {
            0 | 1 if self.changes => {
                let mut world = self.worlds[self.worlds.len() - 1].1.clone();
                let change = world.draw_change(&mut self.rng, self.next);
                self.next += 1;
                self.events.note(format!("{change:?}"));
                world.apply(&server.api(), &change)?;
                self.worlds.push((Instant::now(), world));
                self.summary.changes += 1;
            }
            2.. => drop(server.http.get("/v1/status/leader")?),
            // The next piece follows at once.
            _ => {}
        }
        Ok(())
    }

    /// Opens a connection, if there is none. Sometimes it replaces the old one, which must have no more answers.
    fn connect(&mut self, line: usize) -> Result<()> {
        if self.rng.below(2) == 0
            && let Some(mut old) = self.lines[line].take()
        {
            old.send(b"GET /v1/status/leader HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")?;
            let last = old.answer(true)?;
            wait::check(last.status == 200 && last.marks().is_empty(), || format!("line {line} ends with {last:?}"))?;
            old.end()?;
        }
        if self.lines[line].is_none() {
            let agent = &self.agents[LINES[line].0];
            let from = agent.network.address(LINES[line].1);
            self.lines[line] = Some(Connection::open(from, agent.http.address())?);
            self.events.note(format!("line {line} connects from {from} to {}", agent.name));
        }
        Ok(())
    }

    /// Checks an answer to a request that was sent when the state number `began` was the present one.
    fn check(&mut self, line: usize, request: &Request, reply: &Reply, began: usize) -> Result<()> {
        let began = if request.is_cached { 0 } else { began };
        let worlds: Vec<&World> = self.worlds[began..].iter().map(|(_, world)| world).collect();
        if !request.fits(reply, &worlds, &self.own) {
            let now = worlds[worlds.len() - 1];
            let text = format!(
                "on line {line}, token {} asked {:?} and received {reply:?}\nIt may read {:?} of {:?}",
                request.who, request.ask, now.rights[request.who], now.items
            );
            return Err(text.into());
        }
        self.summary.requests += 1;
        self.summary.shown += usize::from(!reply.marks().is_empty());
        if reply.status == 200 {
            match &request.ask {
                Ask::Write(key) => drop(self.own.insert(key.clone(), true)),
                Ask::Delete(key) => drop(self.own.insert(key.clone(), false)),
                Ask::Session(name) => *self.sessions.entry(name.clone()).or_default() += 1,
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that all acknowledged writes were carried out, and nothing else. Removes them if there are many, because
    /// clients read them again and again.
    fn audit(&mut self) -> Result<()> {
        let http = self.agents[0].api();
        let names = http.ask("/v1/kv/new/?keys")?;
        let found: Vec<String> = serde_json::from_str(&names.body).unwrap_or_default();
        let wanted: Vec<&String> = self.own.iter().filter(|(_, exists)| **exists).map(|(key, _)| key).collect();
        wait::check(found.iter().eq(wanted.iter().copied()), || format!("there are {found:?} instead of {wanted:?}"))?;
        let mut sessions = BTreeMap::new();
        for session in list(&http.get("/v1/session/list")?) {
            *sessions.entry(text(session, "Name").to_owned()).or_default() += 1;
        }
        wait::check(sessions == self.sessions, || format!("there are {sessions:?} instead of {:?}", self.sessions))?;
        if self.own.len() + self.sessions.len() > MOST_WRITTEN {
            http.delete("/v1/kv/new/?recurse")?;
            for session in list(&http.get("/v1/session/list")?) {
                http.put(&format!("/v1/session/destroy/{}", text(session, "ID")), "")?;
            }
            self.own.clear();
            self.sessions.clear();
        }
        Ok(())
    }
}

//! What the application, its operators and the writers of its keys do.

use super::*;
use crate::wire::gossip::Ping;

pub(super) const SERVICES: u16 = 3;
pub(super) const CHECKS: u16 = 6;
pub(super) const PROBES: u16 = 4;
pub(super) const KEYS: u16 = 3;
/// Longest time that the target of a TCP check takes to accept.
pub(super) const LONGEST_PROBE: Duration = Duration::from_secs(3);

/// An entry that changes.
struct Source {
    entry: Entry,
    /// The mean number of ticks between two changes.
    period: usize,
    version: u32,
}

pub(super) struct Workload {
    rng: Rng,
    sources: Vec<Source>,
    /// Checks whose output also changes with each tick.
    meters: Vec<u16>,
    /// Whether the key for OTA updates is watched anew at once, as for the chunks of a download.
    downloads: bool,
    finder: Finder,
    /// The service that is searched, and since when.
    search: Option<(String, Instant)>,
    /// The connections of TCP checks, and when they open.
    probes: Vec<(StreamId, Instant)>,
    ticks: u32,
}

impl Workload {
    pub fn new(kind: Kind, seed: [u8; 32], agent: &mut Agent<'static>) -> Self {
        let (mut rng, now) = (Rng::from_seed(&seed), Instant::ZERO);
        (0..SERVICES).for_each(|service| register(now, agent, service, 0));
        for check in 0..CHECKS {
            // A check with a token of its own is not sent with its service.
            let token = ["", "other"][rng.below(2)];
            let service_id = ["", "0", "1", "2"][rng.below(4)];
            let id = check.to_string();
            let def = CheckDef { service_id, token, ..CheckDef::ttl(&id, secs(100_000)) };
            agent.command(now, Command::RegisterCheck(&def)).unwrap();
        }
        let mut entries = vec![Entry::Metadata, Entry::FullSync];
        entries.extend((0..SERVICES).map(Entry::Service).chain((0..CHECKS).map(Entry::Check)));
        if kind != Kind::Machine {
            equip_board(agent, &mut rng);
            entries.extend((0..KEYS).map(Entry::Key).chain([Entry::Search, Entry::Request]));
        }
        if matches!(kind, Kind::Gossiping | Kind::OneConnection) {
            entries.push(Entry::Query);
        }
        let source = |entry| Source { entry, period: [2, 20, 500, 2000][rng.below(4)], version: 0 };
        Workload {
            sources: entries.into_iter().map(source).collect(),
            meters: (0..CHECKS).filter(|_| rng.below(3) == 0).collect(),
            downloads: rng.below(2) == 0,
            finder: Finder::new(),
            search: None,
            probes: vec![],
            ticks: 0,
            rng,
        }
    }

    pub fn step(&mut self, now: Instant, agent: &mut Agent<'static>, cluster: &mut Cluster, ledger: &mut Ledger) {
        self.ticks += 1;
        for Source { entry, period, version } in &mut self.sources {
            let is_changed = self.rng.below(*period) == 0;
            if is_changed {
                *version += 1;
                ledger.on_change(now, *entry, *version);
            }
            // DNS clients and the leader repeat their datagrams.
            let is_repeated = self.ticks.is_multiple_of(50) && ledger.is_waiting(*entry);
            match *entry {
                Entry::Check(check) if is_changed || self.meters.contains(&check) => {
                    let health = [Health::Critical, Health::Passing][*version as usize % 2];
                    let (id, output) = (&check.to_string(), &format!("{version} {}", self.ticks));
                    agent.command(now, Command::UpdateTtl { id, health, output }).unwrap();
                }
                Entry::Service(service) if is_changed => register(now, agent, service, *version),
                Entry::Metadata if is_changed => agent.set_extra_meta(now, &[("v", &version.to_string())]).unwrap(),
                Entry::FullSync if is_changed => _ = agent.command(now, Command::Sync).unwrap(),
                Entry::Key(key) if is_changed => {
                    cluster.keys[usize::from(key)] = *version;
                }
                Entry::Search if self.search.is_none() && ledger.is_waiting(*entry) => {
                    self.search = Some((format!("search-{version}"), now));
                }
                Entry::Query if is_changed || is_repeated => query(now, agent, *version),
                Entry::Request if is_changed || is_repeated => {
                    cluster.request = Some(*version);
                    wake(now, agent);
                }
                _ => {}
            }
        }
        if let Some((service, since)) = &self.search
            && self.finder.poll(agent, now, service, *since).is_ready()
        {
            self.search = None;
        }
        for (id, _) in self.probes.extract_if(.., |(_, opens_at)| *opens_at <= now) {
            agent.handle_stream(now, id, StreamInput::Open);
        }
    }

    /// The agent has reported a value of `key`.
    pub fn on_value(&self, now: Instant, agent: &mut Agent<'_>, key: u16) {
        if self.downloads && key == KEYS - 1 {
            agent.watch_for_updates(now, &key.to_string()).unwrap();
        }
    }

    /// The TCP check with this port has got a connection slot, and its next run begins to wait.
    pub fn on_probe(&mut self, now: Instant, id: StreamId, port: u16, ledger: &mut Ledger) {
        self.probes.push((id, now + LONGEST_PROBE / u32::from(port)));
        ledger.on_arrival(Entry::Probe(port), 0);
        ledger.on_change(now, Entry::Probe(port), 0);
    }
}

fn equip_board(agent: &mut Agent<'static>, rng: &mut Rng) {
    let now = Instant::ZERO;
    agent.report_start(now, true);
    agent.allow_identify(true);
    agent.command(now, Command::Watch { key: "0" }).unwrap();
    agent.watch_second(now, "1").unwrap();
    agent.watch_for_updates(now, "2").unwrap();
    for port in 1..=PROBES {
        let target = &format!("10.0.0.7:{port}");
        let kind = CheckKind::Tcp { target, interval: TICK + rng.up_to(secs(1)), timeout: secs(10) };
        agent.command(now, Command::RegisterCheck(&CheckDef::new(target, kind))).unwrap();
    }
}

fn register(now: Instant, agent: &mut Agent<'_>, service: u16, version: u32) {
    let (name, version) = (service.to_string(), version.to_string());
    agent.command(now, Command::Register(&ServiceDef { tags: &[&version], ..ServiceDef::new(&name, 80) })).unwrap();
}

fn query(now: Instant, agent: &mut Agent<'_>, version: u32) {
    let label = format!("query-{version}");
    let header = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, label.len() as u8];
    let mut packet = [&header, label.as_bytes(), b"\x07service\x06consul\0\0\x01\0\x01"].concat();
    agent.handle_datagram(now, Port::Dns, SERVER, &mut packet);
}

fn wake(now: Instant, agent: &mut Agent<'_>) {
    let mut packet = [0; 128];
    let mut w = Writer::new(&mut packet);
    Ping { node: "n1", seq: u32::MAX, source: None, source_node: "" }.emit(&mut w);
    let len = w.finish().unwrap();
    agent.handle_datagram(now, Port::Gossip, SERVER, &mut packet[..len]);
}

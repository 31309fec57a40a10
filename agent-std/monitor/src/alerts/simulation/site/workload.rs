//! What happens to the nodes, and the operator's silences. Each node has a check of its own, and at most one instance.

use std::collections::BTreeSet;

use agent_base::model::{DeregisterRequest, RemovalReason, SERF_HEALTH, Silence};
use agent_health::Severity;
use agent_store::state::{command::Command, history::HistoryChange};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

use super::{EPOCH, FAULTS, RECOVERY, Site, TICK};

const NODES: [&str; 6] = ["n0", "n1", "n2", "n3", "n4", "n5"];
/// The service of each node. Two of them share one.
pub const SERVICES: [&str; 6] = ["web", "web", "shop", "job", "pump", "lamp"];
/// This node is silenced all the time.
pub const ALWAYS_SILENCED: usize = 5;
/// The end of that silence, in Unix milliseconds.
pub const LONG_SILENCE_END: u64 = EPOCH + 100 * RECOVERY;
/// The service of this node fails during a silence at first, and is removed before that ends.
const LOST_IN_SILENCE: usize = 3;
const REMOVAL: u64 = 70_000;
/// An outage spreads for this long: one more node fails every second, once and for a short time.
const WAVE: u64 = 60_000;
/// The ID of the check of a node itself.
pub const DISK: &str = "disk";

/// What the catalog says about an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Instance {
    Absent,
    /// It is absent, because its agent has found it critical for too long.
    Reaped,
    /// Its check has no result yet.
    Waiting,
    Has(Severity),
}

/// What the catalog says about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node {
    pub has_failed: bool,
    pub disk: Severity,
    pub instance: Instance,
    /// Whether a silence covers the whole node, and its service.
    pub is_silenced: bool,
    pub is_service_silenced: bool,
}

#[derive(Clone, Copy)]
enum Part {
    Agent,
    Disk,
    Instance,
}

/// When a part of a node changes next, and the longest time between two of its changes.
struct Rhythm {
    node: usize,
    part: Part,
    next: u64,
    longest: u64,
}

/// The only outage of a node in the wave.
pub struct Outage {
    pub node: String,
    pub start: u64,
    pub end: Option<u64>,
}

pub struct Workload {
    pub wave: Vec<Outage>,
    wave_start: u64,
    pub nodes: [Node; SERVICES.len()],
    /// Each instance of a node has a new ID.
    generations: [u32; SERVICES.len()],
    rhythms: Vec<Rhythm>,
    /// Also those that have ended.
    silences: Vec<Silence>,
}

pub fn name(node: usize) -> String {
    NODES[node].to_owned()
}

impl Workload {
    pub fn new(random: &mut StdRng) -> Self {
        let mut rhythms = Vec::new();
        for node in 0..SERVICES.len() {
            let choices: [(Part, &[u64]); 3] = [
                (Part::Agent, &[60_000, 400_000, 400_000]),
                (Part::Disk, &[1500, 15_000, 40_000, 300_000]),
                (Part::Instance, &[1500, 15_000, 60_000, 150_000]),
            ];
            let rhythm =
                |(part, times): (Part, &[u64])| Rhythm { node, part, next: 0, longest: *times.choose(random).unwrap() };
            rhythms.extend(choices.map(rhythm));
        }
        let node = Node {
            has_failed: false,
            disk: Severity::Passing,
            instance: Instance::Absent,
            is_silenced: false,
            is_service_silenced: false,
        };
        Workload {
            wave: Vec::new(),
            wave_start: random.random_range(FAULTS.start..FAULTS.end - WAVE),
            nodes: [node; SERVICES.len()],
            generations: Default::default(),
            rhythms,
            silences: Vec::new(),
        }
    }

    /// Agents repeat their writes until there is a leader.
    pub fn step(&mut self, site: &mut Site) {
        if let Some(leader) = site.network.leader() {
            // A tick has one state of each service.
            let mut changed = BTreeSet::new();
            for at in 0..self.rhythms.len() {
                let Rhythm { node, next, .. } = self.rhythms[at];
                if next <= site.time && (site.time == 0 || changed.insert(SERVICES[node])) {
                    self.change(at, site);
                }
            }
            self.spread(site);
            if site.network.is_clock_right(leader) {
                self.silence(site);
            }
        }
        // "Silences end by the leader's clock", and "ended ones apply again while it is behind".
        let behind = site.network.elected().map_or(0, |leader| site.network.clock_error(leader).min(0));
        let now = (EPOCH + site.time).saturating_add_signed(behind);
        let silences = || self.silences.iter().filter(|silence| silence.until > now);
        for (number, node) in self.nodes.iter_mut().enumerate() {
            node.is_silenced = silences().any(|silence| silence.node == NODES[number]);
            node.is_service_silenced = node.is_silenced || silences().any(|it| it.service == SERVICES[number]);
        }
    }

    fn spread(&mut self, site: &Site) {
        let set = |node: &str, status: Severity| {
            let request = json!({"Node": node, "Check": {"CheckID": DISK, "Status": status, "Output": "result"}});
            site.network.write(Command::Register(serde_json::from_value(request).unwrap()));
        };
        for (number, outage) in self.wave.iter_mut().enumerate() {
            // Every third outage is too short for an alert.
            let length = if number % 3 == 0 { 1500 } else { site.after.as_millis() as u64 + 3000 };
            if outage.end.is_some() || site.time < outage.start + length {
                continue;
            }
            set(&outage.node, Severity::Passing);
            outage.end = Some(site.time);
        }
        if (self.wave_start..self.wave_start + WAVE).contains(&site.time) && site.time.is_multiple_of(1000) {
            let node = format!("w{}", self.wave.len());
            set(&node, Severity::Critical);
            self.wave.push(Outage { node, start: site.time, end: None });
        }
    }

    fn change(&mut self, at: usize, site: &mut Site) {
        let Rhythm { node, part, longest, .. } = self.rhythms[at];
        if node == LOST_IN_SILENCE && site.time < REMOVAL + 30_000 && self.lose_in_silence(at, site) {
            return;
        }
        let is_calm = site.time == 0 || site.time >= RECOVERY;
        let mut choose = |statuses: &[Severity]| {
            if is_calm { Severity::Passing } else { *statuses.choose(&mut site.random).unwrap() }
        };
        let status =
            choose(&[Severity::Passing, Severity::Passing, Severity::Critical, Severity::Critical, Severity::Warning]);
        let mut longest = longest;
        match part {
            Part::Agent => {
                self.nodes[node].has_failed = status == Severity::Critical && !self.nodes[node].has_failed;
                let status = if self.nodes[node].has_failed { Severity::Critical } else { Severity::Passing };
                register(site, node, json!({"Check": {"CheckID": SERF_HEALTH, "Status": status, "Output": "gossip"}}));
                longest = if self.nodes[node].has_failed { 30_000 } else { longest };
            }
            Part::Disk => {
                self.nodes[node].disk = status;
                register(site, node, json!({"Check": {"CheckID": DISK, "Status": status, "Output": "result"}}));
            }
            Part::Instance => {
                let instance = match self.nodes[node].instance {
                    Instance::Absent | Instance::Reaped if !is_calm && site.random.random_bool(0.5) => {
                        Instance::Waiting
                    }
                    Instance::Has(Severity::Critical) if !is_calm && site.random.random_bool(0.2) => Instance::Reaped,
                    Instance::Has(_) if !is_calm && site.random.random_bool(0.3) => Instance::Absent,
                    _ => Instance::Has(status),
                };
                self.set_instance(site, node, instance);
                longest = if instance == Instance::Waiting { longest.min(8000) } else { longest };
            }
        }
        // Some recoveries are only a moment, as in a restart loop.
        let is_moment = status == Severity::Passing && site.time > 0 && site.random.random_bool(0.3);
        let delay = site.random.random_range(1..=if is_moment { 5 } else { longest / TICK }) * TICK;
        self.rhythms[at].next = if site.time >= RECOVERY { u64::MAX } else { RECOVERY.min(site.time + delay) };
    }

    /// Takes the place of a random change, unless this is the first one of the node's agent or disk.
    fn lose_in_silence(&mut self, at: usize, site: &Site) -> bool {
        let is_first = site.time == 0;
        match self.rhythms[at].part {
            Part::Agent | Part::Disk if is_first => return false,
            Part::Agent | Part::Disk => self.rhythms[at].next = REMOVAL + 30_000,
            Part::Instance if is_first => {
                self.set_instance(site, LOST_IN_SILENCE, Instance::Has(Severity::Critical));
                let service = SERVICES[LOST_IN_SILENCE].to_owned();
                self.set_silence(site, Silence { service, until: EPOCH + REMOVAL + 20_000, ..Silence::default() });
                self.rhythms[at].next = REMOVAL;
            }
            Part::Instance => {
                self.set_instance(site, LOST_IN_SILENCE, Instance::Reaped);
                self.rhythms[at].next = REMOVAL + 60_000;
            }
        }
        true
    }

    fn set_instance(&mut self, site: &Site, node: usize, instance: Instance) {
        let id = format!("{}-{}", SERVICES[node], self.generations[node]);
        self.nodes[node].instance = instance;
        let (status, output) = match instance {
            Instance::Has(status) => (status, "result"),
            Instance::Waiting => (Severity::Critical, ""),
            Instance::Absent | Instance::Reaped => {
                let reason =
                    if instance == Instance::Reaped { RemovalReason::Critical } else { RemovalReason::Requested };
                self.generations[node] += 1;
                let request =
                    DeregisterRequest { node: name(node), service_id: id, reason, ..DeregisterRequest::default() };
                return site.network.write(Command::Deregister(request));
            }
        };
        let check = json!({"CheckID": id, "ServiceID": id, "Type": "ttl", "Status": status, "Output": output});
        register(site, node, json!({"Service": {"ID": id, "Service": SERVICES[node]}, "Check": check}));
    }

    fn silence(&mut self, site: &mut Site) {
        let now = EPOCH + site.time;
        let silence = if site.time == 0 {
            Silence { node: name(ALWAYS_SILENCED), until: LONG_SILENCE_END, ..Silence::default() }
        } else if site.time < FAULTS.end && site.random.random_ratio(TICK as u32, 20_000) {
            let node = site.random.random_range(0..ALWAYS_SILENCED);
            // One in five ends a silence instead.
            let until = if site.random.random_ratio(1, 5) { 0 } else { now + site.random.random_range(10..800) * TICK };
            match site.random.random_bool(0.3) {
                true => Silence { node: name(node), until, ..Silence::default() },
                false => Silence { service: SERVICES[node].to_owned(), until, ..Silence::default() },
            }
        } else {
            return;
        };
        self.set_silence(site, silence);
    }

    fn set_silence(&mut self, site: &Site, silence: Silence) {
        self.silences.retain(|known| !known.has_target_of(&silence));
        self.silences.push(silence.clone());
        let change = HistoryChange { silence: Some(silence), ..HistoryChange::default() };
        site.network.write(Command::History(Box::new(change)));
    }
}

fn register(site: &Site, node: usize, mut request: Value) {
    request["Node"] = name(node).into();
    request["SkipNodeUpdate"] = true.into();
    site.network.write(Command::Register(serde_json::from_value(request).unwrap()));
}

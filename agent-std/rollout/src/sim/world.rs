//! The boards, the servers, and what happens to them: power cuts, rotations of the gossip key, and restored snapshots.

use std::collections::BTreeMap;

use agent_embedded::core::rand::Rng;

use super::{
    device::{Around, Device},
    firmware::{self, EMERGENCY_KEY, FIRST_KEY, Fault},
};
use crate::{Baseline, Board, Boards, Severity};

/// Seconds of one step: the time between two looks of the command.
pub const TICK: u32 = 2;
/// Seconds until the other members notice that a board is gone.
const DETECTION: u32 = 10;
/// The most seconds until a board notices that the catalog was restored.
pub const ANTI_ENTROPY: u32 = 90;
/// Seconds until the session of a dead command expires.
const SESSION_TTL: u32 = 30;

/// What a snapshot has.
#[derive(Clone, Default)]
pub struct Servers {
    pub catalog: Boards,
    /// For each board.
    orders: Vec<Option<Vec<u8>>>,
    pub baselines: BTreeMap<String, Baseline>,
    /// The number of writes of commands. One that finds another number than it has left has lost its lock.
    pub writes: u64,
}

/// The steps of a rotation of the gossip key. The operator repeats each until all boards have confirmed it.
#[derive(Clone, Copy)]
enum Rotation {
    Install(u8),
    Use(u8),
    Remove(u8),
}

/// A fault of a release, on the boards whose number is `rest` modulo `every`.
#[derive(Clone, Copy, Debug)]
pub struct Flaw {
    pub fault: Fault,
    pub every: usize,
    pub rest: usize,
}

impl Flaw {
    pub fn on(self, board: usize) -> Fault {
        if board % self.every == self.rest { self.fault } else { Fault::None }
    }
}

pub struct World {
    pub now: u32,
    pub rng: Rng,
    pub devices: Vec<Device>,
    pub servers: Servers,
    /// Of each release.
    pub flaws: Vec<Flaw>,
    pub gossip: Vec<u8>,
    /// Whether things go wrong.
    pub is_rough: bool,
    /// Whether no board reaches a server.
    pub is_outage: bool,
    /// When a snapshot was last restored.
    pub restored: Option<u32>,
    /// When the orders of a dead command are deleted.
    pub expiry: Option<u32>,
    rotation: Option<Rotation>,
    snapshot: Option<Servers>,
    /// For each board: the version of its order, when it was last connected, and when its agent next compares the catalog.
    versions: Vec<u32>,
    heard: Vec<u32>,
    full_sync: Vec<Option<u32>>,
}

impl World {
    pub fn new(seed: u32, count: usize) -> Self {
        let mut rng = Rng::from_seed(&std::array::from_fn(|at| seed.to_le_bytes()[at % 4] ^ at as u8));
        let keys = [FIRST_KEY, EMERGENCY_KEY].map(|number| *firmware::key(number).pk);
        let device = |number| {
            let name = format!("b{number:03}");
            let settings = firmware::settings(&name, 0, Fault::None, &keys, &[1]);
            let severity = [Severity::Warning, Severity::Critical].get(rng.below(30)).copied();
            Device::new(name, &settings, severity.unwrap_or(Severity::Passing), rng.below(10) == 0)
        };
        let devices: Vec<Device> = (0..count).map(device).collect();
        let catalog = devices.iter().map(|device| (device.name.clone(), Board::default())).collect();
        World {
            now: 0,
            rng,
            devices,
            servers: Servers { catalog, orders: vec![None; count], ..Servers::default() },
            flaws: vec![Flaw { fault: Fault::None, every: 1, rest: 0 }],
            gossip: vec![1],
            is_rough: false,
            is_outage: false,
            restored: None,
            expiry: None,
            rotation: None,
            snapshot: None,
            versions: vec![0; count],
            heard: vec![0; count],
            full_sync: vec![None; count],
        }
    }

    fn below(&mut self, limit: u32) -> u32 {
        self.rng.below(limit as usize) as u32
    }

    /// Returns `true` about once in so many `seconds`, while things go wrong.
    pub fn happens(&mut self, seconds: u32) -> bool {
        self.is_rough && self.below(seconds / TICK) == 0
    }

    pub fn set_order(&mut self, board: usize, order: Option<Vec<u8>>) {
        if self.servers.orders[board].is_some() || order.is_some() {
            self.servers.orders[board] = order;
            self.versions[board] += 1;
        }
    }

    pub fn delete_orders(&mut self) {
        (0..self.devices.len()).for_each(|board| self.set_order(board, None));
    }

    /// Lets the session of a command expire.
    pub fn abandon_session(&mut self) {
        self.expiry = Some(self.now + SESSION_TTL);
    }

    pub fn wait(&mut self, seconds: u32) {
        (0..seconds / TICK).for_each(|_| self.tick());
    }

    pub fn is_rotating(&self) -> bool {
        self.rotation.is_some()
    }

    pub fn tick(&mut self) {
        self.now += TICK;
        if self.expiry.take_if(|at| *at <= self.now).is_some() {
            self.delete_orders();
        }
        self.cut_power();
        self.rotate();
        self.save_and_restore();
        let World { now, devices, servers, flaws, gossip, rng, .. } = self;
        for (number, (device, entry)) in devices.iter_mut().zip(servers.catalog.values_mut()).enumerate() {
            let order = (servers.orders[number].as_deref(), self.versions[number]);
            let fault_of = &|release| flaws[release as usize].on(number);
            device.tick(&Around { now: *now, order, gossip, is_outage: self.is_outage, fault_of });
            device.is_dirty |= self.full_sync[number].take_if(|at| at <= now).is_some();
            if device.is_connected {
                self.heard[number] = *now;
                // Its call may take a while.
                if device.is_dirty && rng.below(4) > 0 {
                    device.register(*now, entry);
                }
            }
            entry.is_member = *now - self.heard[number] < DETECTION;
        }
    }

    fn cut_power(&mut self) {
        let (now, board) = (self.now, self.rng.below(self.devices.len()));
        if self.happens(20) {
            let until = now + 2 + self.below(30);
            self.devices[board].cut_power(until);
        } else if self.happens(3000) {
            let until = now + self.below(1200);
            self.devices[board].cut_power(until);
        } else if self.happens(30) {
            self.devices[board].flash.0.borrow_mut().until_cut = Some(self.rng.below(16) as u32);
        } else if self.happens(5000) {
            self.devices.iter_mut().for_each(|device| device.cut_power(now + 6));
        }
        // A loose contact: the first board starts again and again.
        if self.is_rough && now % 1800 < 60 && now % 8 == 0 {
            self.devices[0].cut_power(now + 2);
        }
    }

    fn rotate(&mut self) {
        if self.rotation.is_none() && self.happens(900) {
            self.rotation = Some(Rotation::Install(self.gossip[0] + 1));
        }
        let Some(step) = self.rotation.filter(|_| self.rng.below(15) == 0) else { return };
        let change = |keys: &mut Vec<u8>| match step {
            Rotation::Install(key) => {
                keys.extend((!keys.contains(&key)).then_some(key));
                true
            }
            Rotation::Use(key) => keys.iter().position(|own| *own == key).map(|at| keys.swap(0, at)).is_some(),
            Rotation::Remove(key) => {
                let primary = keys[0];
                keys.retain(|own| *own != key || *own == primary);
                primary != key
            }
        };
        change(&mut self.gossip);
        if self.devices.iter_mut().map(|device| device.change_gossip(change)).filter(|is_done| !is_done).count() == 0 {
            self.rotation = match step {
                Rotation::Install(key) => Some(Rotation::Use(key)),
                Rotation::Use(key) => Some(Rotation::Remove(key - 1)),
                Rotation::Remove(_) => None,
            };
        }
    }

    fn save_and_restore(&mut self) {
        if self.happens(600) {
            self.snapshot = Some(self.servers.clone());
        }
        if self.happens(4000)
            && let Some(snapshot) = self.snapshot.clone()
        {
            self.servers = snapshot;
            self.restored = Some(self.now);
            self.versions.iter_mut().for_each(|version| *version += 1);
            self.full_sync
                .iter_mut()
                .for_each(|at| *at = Some(self.now + self.rng.below(ANTI_ENTROPY as usize) as u32));
            self.abandon_session();
        }
    }
}

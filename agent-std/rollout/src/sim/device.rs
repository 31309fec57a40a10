//! A simulated board. The choice of its slot and its [`Updater`] are the code that boards run. Its agent is a model.

use std::time::Duration;

use agent_embedded::{
    core::wire::crypt::Key,
    provision::MAX_IMAGE,
    report::Reset,
    update::{
        CHUNK, Metadata, Record, SettingsArea, StoreKey, TRIAL,
        updater::{Boot, Node, Step, Updater},
    },
};

use super::{
    firmware::{self, FLASH, Fault, IMAGE_LEN, KIND, RAM},
    flash::{Flash, LAYOUT, PAGES},
};
use crate::{Board, Check, Health, Severity};

/// Seconds from a start until the board is a member, until its checks pass, and for each chunk.
const JOIN: u32 = 4;
const FIRST_CHECK: u32 = 8;
const CHUNK_TIME: u32 = 12;

/// What a board sees of its surroundings.
pub struct Around<'a> {
    pub now: u32,
    /// Its order, and a number that changes with it.
    pub order: (Option<&'a [u8]>, u32),
    /// The servers' gossip keys, the primary one first.
    pub gossip: &'a [u8],
    /// Whether no board reaches a server.
    pub is_outage: bool,
    /// What is wrong with each release on this board.
    pub fault_of: &'a dyn Fn(u32) -> Fault,
}

/// One run of the firmware.
pub struct Life {
    pub updater: Updater<Flash>,
    pub since: u32,
    pub release: u32,
    /// The faults of its release and of its settings.
    pub faults: [Fault; 2],
    pub gossip: Vec<u8>,
    settings_gossip: Vec<u8>,
    is_listening: bool,
    /// The version of the order that it has read, and when it reads its key next.
    version: Option<u32>,
    read_at: u32,
}

pub struct Device {
    pub name: String,
    pub flash: Flash,
    pub life: Option<Life>,
    /// When it starts next, and why.
    pub start: (u32, Reset),
    /// The registers for trials and crashes.
    registers: [u32; 2],
    /// The gossip keys that it has saved, with those of the settings that they belong to.
    saved_gossip: Option<[Vec<u8>; 2]>,
    /// How its check is with good firmware.
    pub severity: Severity,
    /// Whether release 0 says only what older firmware says.
    pub is_old: bool,
    pub is_connected: bool,
    /// Whether the catalog may be out of date.
    pub is_dirty: bool,
    pub has_ever_crashed: bool,
}

impl Device {
    pub fn new(name: String, settings: &[u8], severity: Severity, is_old: bool) -> Self {
        let flash = Flash::erased();
        flash.put(LAYOUT.slots[0], &firmware::image(0, 0));
        flash.put(PAGES.usual, settings);
        Device {
            name,
            flash,
            life: None,
            start: (0, Reset::PowerOn),
            registers: [0; 2],
            saved_gossip: None,
            severity,
            is_old,
            is_connected: false,
            is_dirty: true,
            has_ever_crashed: false,
        }
    }

    /// The fault that it gets in place of this one. Older firmware does not report a dead seed, so no rollout can notice it.
    pub fn gets(&self, fault: Fault) -> Fault {
        if self.is_old && fault == Fault::DeadSeed { Fault::None } else { fault }
    }

    /// The release that it has confirmed.
    pub fn confirmed(&self) -> u32 {
        let [first, second] = LAYOUT.records.map(|page| self.flash.get(page));
        Record::newest([&first, &second]).map_or(0, |(_, record)| record.releases[usize::from(record.slot)])
    }

    /// Cuts the power until then. The word for crashes survives, as it may in RAM.
    pub fn cut_power(&mut self, until: u32) {
        self.registers[0] = 0;
        self.reset(until, Reset::PowerOn);
    }

    fn reset(&mut self, at: u32, cause: Reset) {
        self.life = None;
        self.is_connected = false;
        self.start = (at, cause);
    }

    fn boot(&mut self, around: &Around<'_>) {
        self.flash.0.borrow_mut().is_cut = false;
        let [trial_register, crash_register] = std::mem::take(&mut self.registers);
        let trial = trial_register.checked_sub(TRIAL).filter(|slot| *slot < 2).map(|slot| slot as usize);
        let slot = LAYOUT.choose_slot(trial, FLASH, RAM, |at| self.flash.get(at)).expect("a slot has a program");
        let image: [u8; IMAGE_LEN] = self.flash.get(LAYOUT.slots[slot]);
        let release = image[8].into();
        assert!(image[..] == firmware::image(release, slot), "{} starts half an image", self.name);
        let (area, reset, mut page) = (SettingsArea::TwoPages(PAGES), self.start.1, [0; MAX_IMAGE]);
        let boot = Boot {
            board: KIND,
            layout: LAYOUT,
            area,
            has_otadata: false,
            slot,
            reset,
            panic: None,
            trial_register,
            crash_register,
        };
        let (updater, step) = Updater::boot(self.flash.clone(), boot, &mut page);
        let (fault, _, settings_gossip) = firmware::read_settings(&page);
        let saved = self.saved_gossip.clone().filter(|[of, _]| *of == settings_gossip && !updater.tries_settings());
        let gossip = saved.map_or(settings_gossip.clone(), |[_, keys]| keys);
        let faults = [(around.fault_of)(release), fault];
        self.life = Some(Life {
            updater,
            since: around.now,
            release,
            faults,
            gossip,
            settings_gossip,
            is_listening: false,
            version: None,
            read_at: 0,
        });
        self.follow(step, around.now);
    }

    fn follow(&mut self, step: Step, now: u32) {
        self.is_dirty = true;
        let Some(life) = &mut self.life else { return };
        self.registers = [0, life.updater.crash_register()];
        match step {
            _ if self.flash.0.borrow().is_cut => self.cut_power(now + 10),
            Step::Wait => {}
            Step::Watch => {
                life.version = None;
                life.read_at = now + if matches!(life.updater.key(""), StoreKey::Order(_)) { 0 } else { CHUNK_TIME };
            }
            Step::Restart(trial) => {
                self.registers = [trial.unwrap_or(0), 0];
                self.reset(now + 1, Reset::Software);
            }
        }
    }

    pub fn tick(&mut self, around: &Around<'_>) {
        let now = around.now;
        if self.life.is_none() && now >= self.start.0 {
            self.boot(around);
        }
        let Some(life) = &mut self.life else { return };
        let seconds = now - life.since;
        let crash = match life.faults[0] {
            Fault::Hangs if seconds < 8 => return,
            Fault::Hangs => Some(Reset::Watchdog),
            Fault::Panics(after) if seconds >= after => Some(Reset::Software),
            Fault::PanicsAfterTrial if !life.updater.is_on_trial() => Some(Reset::Software),
            _ => None,
        };
        if let Some(cause) = crash {
            self.has_ever_crashed = true;
            return self.reset(now + 1, cause);
        }
        let has_keys = life.gossip.contains(&around.gossip[0]) && around.gossip.contains(&life.gossip[0]);
        let is_lost = around.is_outage || matches!(life.faults[0], Fault::LosesServers(after) if seconds >= after);
        self.is_connected = seconds >= JOIN && has_keys && !is_lost && !life.faults.contains(&Fault::NeverJoins);
        self.is_dirty |= seconds <= FIRST_CHECK + 2 || life.faults[0] == Fault::CheckFails(seconds);
        let uptime = Duration::from_secs(seconds.into());
        let step = if !std::mem::replace(&mut life.is_listening, true) {
            life.updater.listen(uptime)
        } else if life.updater.deadline().is_some_and(|deadline| uptime >= deadline) {
            life.updater.on_time(uptime, self.is_connected)
        } else if self.is_connected && now >= life.read_at && life.version != Some(around.order.1) {
            life.version = Some(around.order.1);
            let value = match life.updater.key("") {
                StoreKey::Chunk { release, image, index, .. } => {
                    firmware::image(release, image).chunks(CHUNK).nth(index).map(<[u8]>::to_vec)
                }
                _ => around.order.0.map(<[u8]>::to_vec),
            };
            let keys: Vec<Key> = life.gossip.iter().map(|key| Key::new(&[*key; 16]).unwrap()).collect();
            life.updater.on_value(uptime, value.as_deref(), Node { name: &self.name, gossip_keys: &keys })
        } else {
            return;
        };
        self.follow(step, now);
    }

    /// Changes and saves its gossip keys, as a request of `keyring` does. Returns whether it has confirmed that.
    pub fn change_gossip(&mut self, change: impl Fn(&mut Vec<u8>) -> bool) -> bool {
        let Some(life) = self.life.as_mut().filter(|life| self.is_connected && !life.updater.tries_settings()) else {
            return false;
        };
        let is_done = change(&mut life.gossip);
        self.saved_gossip = Some([life.settings_gossip.clone(), life.gossip.clone()]);
        is_done
    }

    /// Writes into the catalog what its agent would.
    pub fn register(&mut self, now: u32, entry: &mut Board) {
        let Some(life) = &mut self.life else { return };
        let mut metadata = life.updater.metadata();
        metadata.lacks_seed = life.updater.tries_settings() && life.faults[1] == Fault::DeadSeed;
        let pairs = metadata.all_pairs();
        let known = if self.is_old && life.release == 0 { ["release", "update"].as_slice() } else { &[] };
        let pairs = pairs.iter().filter(|(key, _)| known.is_empty() || known.contains(key));
        entry.metadata = Metadata::parse(|key| pairs.clone().find(|pair| pair.0 == key).map(|pair| pair.1.as_str()));
        entry.problem = life.faults.contains(&Fault::CannotRegister).then(|| "its token is refused".to_owned());
        self.is_dirty = false;
        if entry.problem.is_some() {
            return;
        }
        let seconds = now - life.since;
        let is_bad = seconds < FIRST_CHECK || matches!(life.faults[0], Fault::CheckFails(after) if seconds >= after);
        let check = Check {
            severity: if is_bad { Severity::Critical } else { self.severity },
            service: "thermo".into(),
            output: String::new(),
        };
        entry.health =
            Health { services: ["thermo".to_owned()].into(), checks: [("temperature".to_owned(), check)].into() };
        match life.faults[0] {
            Fault::LosesService => entry.health = Health::default(),
            Fault::LosesCheck => entry.health.checks.clear(),
            _ => {}
        }
    }
}

//! A seeded simulation of 200 boards that get releases and settings, of which most are bad. Boards lose their power, the command
//! is killed, gossip keys and update keys rotate, and snapshots are restored.
//!
//! `LICTOR_SEEDS` runs other seeds. `cargo xtask sim --rollouts` runs a thousand.

mod command;
mod device;
mod firmware;
mod flash;
mod lost_servers;
mod world;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use agent_embedded::update::KeyId;
use command::{Job, Payload};
use firmware::{EMERGENCY_KEY, FIRST_KEY, Fault, OF_RELEASES, OF_SETTINGS};
use world::{ANTI_ENTROPY, Flaw, World};

use crate::{Limits, Most};

const BOARDS: usize = 200;
/// The boards that get new settings.
const CONFIGURED: usize = 20;
const LIMITS: Limits =
    Limits { canary: 1, most: Most::Percent(10), watch: Duration::from_secs(60), pause: Duration::ZERO, tolerate: 0 };

/// The owner of the boards.
struct Operator {
    world: World,
    /// The everyday keys that boards may have, the newest last.
    keys: Vec<u8>,
    jobs: Vec<Job>,
}

impl Operator {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.world.rng.below(all.len())]
    }

    fn newest_key(&self) -> u8 {
        self.keys[self.keys.len() - 1]
    }

    fn release(&mut self, flaw: Flaw, signer: u8, next_key: Option<u8>) -> Payload {
        self.world.flaws.push(flaw);
        Payload::Release(firmware::manifest(self.world.flaws.len() as u32 - 1, signer, next_key))
    }

    /// Runs a command until it has ended, and perhaps once more, as a retry in CI does. Returns whether it has succeeded.
    fn run(&mut self, payload: Payload, limits: Limits, retries: u32) -> bool {
        self.jobs.push(Job { payload, limits, watched: Default::default(), log: Vec::new() });
        let job = self.jobs.last_mut().unwrap();
        let mut ended = (0..20).filter_map(|_| job.run(&mut self.world));
        ended.by_ref().take(1 + retries as usize).any(|summary| summary.is_success())
    }

    fn send_release(&mut self, fault: Fault) {
        let every = self.pick(&[1, 1, 7, 50]);
        let flaw = Flaw { fault, every, rest: self.world.rng.below(every) };
        let signer = self.newest_key();
        let next_key = self.pick(&[None, None, Some(signer + 1)]);
        self.keys.extend(next_key);
        let pause = Duration::from_secs(self.pick(&[0, 0, 150]));
        let limits = Limits { pause, tolerate: self.pick(&[0, 0, 0, 3]), most: Most::Percent(25), ..LIMITS };
        let (payload, retries) = (self.release(flaw, signer, next_key), self.pick(&[0, 1]));
        self.run(payload, limits, retries);
    }

    fn send_settings(&mut self) {
        let (fault, version, signer) =
            (self.pick(&[OF_SETTINGS, [Fault::None; 4]].concat()), self.jobs.len() + 1, self.newest_key());
        // The operator may forget the emergency key.
        let keys = [signer, EMERGENCY_KEY].map(|number| *firmware::key(number).pk);
        let keys = &keys[..self.pick(&[2, 2, 2, 1])];
        let image = |device: &device::Device| {
            firmware::settings(&device.name, version, device.gets(fault), keys, &self.world.gossip)
        };
        let images = self.world.devices[..CONFIGURED].iter().map(image).collect();
        let limits = Limits { watch: Duration::from_secs(30), most: Most::Boards(4), ..LIMITS };
        self.run(Payload::Settings { images, version, fault, signer }, limits, 1);
    }

    /// Lets everything calm down, and checks that no board is lost: each is a member, and takes a good release.
    fn repair(&mut self) {
        self.world.is_rough = false;
        self.world.devices.iter().for_each(|device| device.flash.0.borrow_mut().until_cut = None);
        // The longest power cut, or a trial and then a crash loop.
        self.world.wait(1300 + ANTI_ENTROPY);
        let (good, newest) = (Flaw { fault: Fault::None, every: 1, rest: 0 }, self.newest_key());
        for device in &mut self.world.devices {
            let Some(life) = &mut device.life else { continue };
            assert!(!life.updater.is_on_trial(), "{} is still on trial", device.name);
            assert_eq!(life.faults[1], Fault::None, "{} has kept bad settings", device.name);
            let metadata = life.updater.metadata();
            assert_eq!(metadata.emergency_key, KeyId::of(&firmware::key(EMERGENCY_KEY).pk), "{}", device.name);
            assert!(device.has_ever_crashed || metadata.crash_loop.is_none(), "{} only lost its power", device.name);
            assert_eq!(metadata.lost_servers, None, "{} has no such release", device.name);
        }
        // Boards that have missed a key get it by a release that their own key has signed.
        let limits = Limits { canary: 20, most: Most::Boards(BOARDS), ..LIMITS };
        let ids = |world: &World| -> Vec<_> {
            world.servers.catalog.values().map(|board| board.metadata.unwrap().everyday_key).collect()
        };
        let before = ids(&self.world);
        for key in self.keys.clone() {
            // Older firmware does not say which keys it has. So each is tried, and its refusals are failures.
            if before.contains(&KeyId::of(&firmware::key(key).pk)) || ids(&self.world).contains(&None) {
                let payload = self.release(good, key, Some(newest));
                self.run(payload, Limits { tolerate: BOARDS, ..limits }, 1);
            }
        }
        assert!(!self.world.is_rotating(), "a board never confirms the new gossip key");
        for device in &mut self.world.devices {
            let life = device.life.as_mut().filter(|_| device.is_connected);
            let life = life.unwrap_or_else(|| panic!("{} is lost", device.name));
            assert_eq!(life.faults, [Fault::None; 2], "{} is not repaired", device.name);
            assert_eq!(life.updater.metadata().everyday_key, KeyId::of(&firmware::key(newest).pk), "{}", device.name);
            assert!(life.release > 0, "{} has no release", device.name);
        }
    }
}

/// Returns whether all is right with this seed, and prints the output of the commands if not.
fn simulate(seed: u32) -> bool {
    let mut operator = Operator { world: World::new(seed, BOARDS), keys: vec![FIRST_KEY], jobs: Vec::new() };
    let ran = catch_unwind(AssertUnwindSafe(|| {
        operator.world.wait(60);
        operator.world.is_rough = true;
        if seed.is_multiple_of(4) {
            operator.send_release(Fault::None);
        }
        operator.send_release(OF_RELEASES[seed as usize % OF_RELEASES.len()]);
        operator.send_settings();
        if seed.is_multiple_of(3) {
            let fault = operator.pick(&OF_RELEASES);
            operator.send_release(fault);
        }
        operator.repair();
    }));
    if ran.is_err() {
        let log = operator.jobs.iter().flat_map(|job| &job.log).map(String::as_str).collect::<Vec<_>>();
        println!("{}\n{} has failed, with {:?}", log.join("\n"), agent_seeds::Replay(seed), &operator.world.flaws[1..]);
    }
    ran.is_ok()
}

#[test]
fn no_board_is_lost_and_no_bad_release_spreads() {
    let seeds = agent_seeds::or(0..OF_RELEASES.len() as u32);
    let next = AtomicUsize::new(0);
    let work = || {
        let seeds = std::iter::from_fn(|| seeds.get(next.fetch_add(1, Ordering::Relaxed)).copied());
        seeds.filter(|seed| !simulate(*seed)).collect::<Vec<_>>()
    };
    let failed: Vec<u32> = std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..std::thread::available_parallelism().unwrap().get()).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

//! Runs the real [`Rollout`] as the commands do, and compares what it does and says with the truth about the boards.

use std::{collections::BTreeSet, time::Duration};

use agent_embedded::{
    core::wire::crypt::{Key, NONCE},
    update::{MAX_ORDER, Manifest, Order, Parcel, SettingsOrder},
};

use super::{
    firmware::{self, Fault},
    flash::PAGES,
    world::{ANTI_ENTROPY, Flaw, World},
};
use crate::{Action, Boards, Goal, Limits, Plan, Rollout, Severity, Summary};

/// No run may take longer, in seconds.
const LIMIT: u32 = 8 * 3600;
/// Seconds after which the catalog shows what a connected board does.
const LAG: u32 = 30;

/// What a command sends.
pub enum Payload {
    Release([u8; Manifest::LEN]),
    /// For the first boards.
    Settings {
        images: Vec<Vec<u8>>,
        version: usize,
        fault: Fault,
        signer: u8,
    },
}

/// A release or settings, and what has become of them in all runs so far.
pub struct Job {
    pub payload: Payload,
    pub limits: Limits,
    /// The boards that were confirmed by runs that have stopped or were killed, unless a snapshot has made the servers forget.
    pub watched: BTreeSet<usize>,
    pub log: Vec<String>,
}

impl Job {
    fn goal(&self) -> Goal {
        match &self.payload {
            Payload::Release(bytes) => Goal::Release(Manifest::read(bytes).unwrap().release()),
            Payload::Settings { .. } => Goal::Settings,
        }
    }

    fn flaw(&self, world: &World) -> Flaw {
        match self.payload {
            Payload::Settings { fault, .. } => Flaw { fault, every: 1, rest: 0 },
            Payload::Release(_) => world.flaws[self.goal().release().unwrap() as usize],
        }
    }

    /// The fault on a board, unless the board is so sick that it does not show.
    fn fault_on(&self, world: &World, board: usize) -> Fault {
        match self.flaw(world).on(board) {
            Fault::CheckFails(_) if world.devices[board].severity == Severity::Critical => Fault::None,
            fault => world.devices[board].gets(fault),
        }
    }

    fn order(&self, world: &World, board: usize, attempt: u32, keep: bool) -> Vec<u8> {
        match &self.payload {
            Payload::Release(bytes) => {
                Order { keep, attempt, ticket: Manifest::read(bytes).unwrap() }.encode().to_vec()
            }
            Payload::Settings { .. } if keep => SettingsOrder::keep(attempt).to_vec(),
            Payload::Settings { images, signer, .. } => {
                let (mut order, gossip) = ([0; MAX_ORDER], Key::new(&[world.gossip[0]; 16]).unwrap());
                let sign = |bytes: &[u8]| *firmware::key(*signer).sk.sign(bytes, None);
                let name = &world.devices[board].name;
                let len = Parcel::encode(attempt, name, &images[board], (&gossip, [0; NONCE]), sign, &mut order);
                order[..len.unwrap()].to_vec()
            }
        }
    }

    /// Whether a board has kept the payload, according to its flash.
    fn is_kept_by(&self, world: &World, board: usize) -> bool {
        let device = &world.devices[board];
        match self.payload {
            Payload::Release(_) => Goal::Release(device.confirmed()) == self.goal(),
            Payload::Settings { version, .. } => {
                firmware::read_settings(&device.flash.get::<1024>(PAGES.usual)).1 == version
            }
        }
    }

    /// Runs the command once. `None`: it was killed, or has lost its lock.
    pub fn run(&mut self, world: &mut World) -> Option<Summary> {
        while world.expiry.is_some() {
            world.tick();
        }
        world.delete_orders();
        let (goal, start) = (self.goal(), world.now);
        let plan = Plan { goal, limits: self.limits, ignored: BTreeSet::new(), is_by_name: false, is_selection: false };
        let mut rollout = Rollout::new(plan);
        let selected = match &self.payload {
            Payload::Settings { images, .. } => Some(images.len()),
            Payload::Release(_) => None,
        };
        let select = |world: &World| -> Option<Boards> {
            selected
                .map(|count| world.servers.catalog.iter().take(count).map(|(a, b)| (a.clone(), b.clone())).collect())
        };
        // The operator's clock may be years off.
        let clock = 1_800_000_000 + start + [0, 0, 100_000_000][world.rng.below(3)];
        rollout.begin(clock, world.servers.baselines.clone(), select(world).as_ref().unwrap_or(&world.servers.catalog));
        // The group of each board, and the first group with a board that has tried something bad.
        let (mut groups, mut group, mut bad_group) = (vec![0; world.devices.len()], 0, None);
        let (mut writes, mut restored) = (world.servers.writes + 1, world.restored);
        world.servers.writes = writes;
        loop {
            assert!(world.now - start < LIMIT, "the command does not end");
            if std::mem::replace(&mut restored, world.restored) != restored {
                self.watched.clear();
            }
            if world.servers.writes != writes || world.happens(3000) {
                world.abandon_session();
                return None;
            }
            world.expiry = None;
            let now = Duration::from_secs((world.now - start).into());
            let selection = select(world);
            let actions = rollout.step(now, selection.as_ref().unwrap_or(&world.servers.catalog));
            for action in actions {
                if world.happens(6000) {
                    world.abandon_session();
                    return None;
                }
                let number = |name: &str| name[1..].parse::<usize>().unwrap();
                match action {
                    Action::Say(line) => {
                        group += usize::from(line.starts_with("Group "));
                        self.log.push(format!("{:5} {line}", world.now));
                        continue;
                    }
                    Action::Order(name, attempt, before) => {
                        groups[number(&name)] = group;
                        world.set_order(number(&name), Some(self.order(world, number(&name), attempt, false)));
                        world.servers.baselines.insert(name, before);
                    }
                    Action::Confirm(name, attempt) => {
                        let board = number(&name);
                        assert!(bad_group.is_none_or(|bad| groups[board] <= bad), "{name} is behind a bad group");
                        self.check_confirmation(world, board);
                        self.watched.insert(board);
                        world.set_order(board, Some(self.order(world, board, attempt, true)));
                    }
                    Action::Withdraw(name) => world.set_order(number(&name), None),
                    Action::Remember(name, Some(before)) => drop(world.servers.baselines.insert(name, before)),
                    Action::Remember(name, None) => {
                        self.watched.remove(&number(&name));
                        world.servers.baselines.remove(&name);
                    }
                }
                writes += 1;
                world.servers.writes = writes;
            }
            if rollout.is_over() {
                let summary = rollout.summary(selection.as_ref().unwrap_or(&world.servers.catalog));
                self.log.extend(summary.lines.iter().take(9).chain([&summary.last_line]).cloned());
                self.check_summary(world, &summary, selected.unwrap_or(world.devices.len()));
                world.delete_orders();
                return Some(summary);
            }
            world.tick();
            let tries_bad = |board: &usize| {
                let life = world.devices[*board].life.as_ref();
                groups[*board] == group
                    && life
                        .is_some_and(|life| life.updater.is_on_trial() && life.faults.contains(&self.flaw(world).fault))
                    && self.fault_on(world, *board).shows_on_trial()
            };
            if bad_group.is_none()
                && group > 0
                && self.limits.tolerate == 0
                && (0..groups.len()).any(|it| tries_bad(&it))
            {
                bad_group = Some(group);
            }
        }
    }

    fn check_confirmation(&self, world: &World, board: usize) {
        let fault = self.fault_on(world, board);
        assert!(!fault.shows_on_trial(), "b{board} keeps {fault:?}");
        for &other in self.watched.iter().filter(|_| self.limits.tolerate == 0) {
            let device = &world.devices[other];
            let Some(life) = device.life.as_ref().filter(|_| device.is_connected && self.is_kept_by(world, other))
            else {
                continue;
            };
            let is_bad =
                matches!(self.fault_on(world, other), Fault::CheckFails(after) if world.now - life.since > after + LAG);
            assert!(!is_bad, "b{board} keeps a release that has harmed b{other}");
        }
    }

    fn check_summary(&self, world: &World, summary: &Summary, total: usize) {
        let (done, failed, last_line) = (summary.done, summary.failed.len(), &summary.last_line);
        assert!(last_line.contains(&format!("{done} of {total}")), "{last_line}");
        assert_eq!(last_line.starts_with("All boards"), done == total, "{last_line}");
        let has_it = |board: &usize| self.is_kept_by(world, *board);
        // The catalog cannot know of a rollback that has just happened.
        let may_have_it =
            |board: &usize| has_it(board) || world.devices[*board].has_ever_crashed && world.devices[*board].is_dirty;
        if world.restored.is_none_or(|at| world.now > at + ANTI_ENTROPY + LAG) {
            assert!(done <= (0..total).filter(may_have_it).count(), "{last_line}");
            let is_seen = |board: &usize| world.devices[*board].is_connected && !world.devices[*board].is_dirty;
            let is_release = self.goal() != Goal::Settings;
            assert!(!is_release || done + failed >= (0..total).filter(has_it).filter(is_seen).count(), "{last_line}");
        }
    }
}

//! The state machine with a model of an SDK, whose power fails at every call.

use core::time::Duration;
use std::{string::ToString, vec::Vec};

use super::{Intent, Managed, Saved, Sdk};
use crate::{
    provision::{MAX_IMAGE, MoreSettings, Settings},
    report::Reset,
    update::{
        CHUNK, KeyId, Metadata, Order, Record, Status, StoreKey, Ticket,
        annex::{Annex, Spare},
        signature::tests::{image, public, sign},
        storage::{Content, Entry},
        updater::{ManagedStart, Step, Updater},
    },
};

const ROOM: usize = 3 * CHUNK;
const NOW: Duration = Duration::from_secs(1);

/// Where a board keeps the wish for a trial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum BootLoader {
    /// In a register that a power cut clears.
    #[default]
    Ours,
    /// In the flash.
    EspIdf,
    /// It makes the slot the confirmed one.
    WithoutRollback,
}

#[derive(Clone, Default)]
struct Board {
    boot_loader: BootLoader,
    slots: [Vec<u8>; 2],
    confirmed: usize,
    tries: bool,
    running: usize,
    saved: Vec<u8>,
    everyday_key: [u8; 32],
    /// The calls until the power fails.
    power: Option<usize>,
    crash_register: u32,
    /// The only slot whose firmware can save.
    saves_only_in: Option<usize>,
    refuses_confirmation: bool,
}

impl Board {
    fn new(boot_loader: BootLoader) -> Self {
        Board { boot_loader, slots: [firmware(0), Vec::new()], everyday_key: key(0), ..Board::default() }
    }

    fn has_power(&mut self) -> bool {
        self.power = self.power.map(|calls| calls.saturating_sub(1));
        self.power != Some(0)
    }

    fn start(&mut self, mut reset: Reset) -> (Updater<Managed<&mut Board>>, Step) {
        if self.power.take_if(|calls| *calls == 0).is_some() {
            reset = Reset::PowerOn;
            self.tries &= self.boot_loader != BootLoader::Ours;
        }
        self.running = self.confirmed ^ usize::from(core::mem::take(&mut self.tries));
        if self.boot_loader == BootLoader::WithoutRollback {
            self.confirmed = self.running;
        }
        assert_eq!(self.slots[self.running], firmware(self.version()), "the firmware that starts is whole");
        let (mut page, keys) = ([0; MAX_IMAGE], [public(self.everyday_key)]);
        let more = MoreSettings { update_keys: &keys, ..MoreSettings::default() };
        Settings { node_name: "a", ..Settings::default() }.encode_with(&more, &mut page).unwrap();
        let start = ManagedStart {
            board: "door",
            room: ROOM as u32,
            slot: self.running,
            is_on_trial: self.running != self.confirmed,
            reset,
            crash_register: self.crash_register,
            settings: &page,
            saved: &self.saved.clone(),
        };
        Updater::boot_managed(self, &start)
    }

    fn version(&self) -> u8 {
        self.slots[self.running][0]
    }

    /// Starts the board until it does not restart at once, and returns what it says.
    fn says(&mut self) -> Metadata {
        let mut starts = (0..4).filter_map(|_| {
            let (mut updater, step) = self.start(Reset::Software);
            let metadata = updater.metadata();
            (step == Step::Wait && self.power != Some(0)).then_some(metadata)
        });
        starts.next().expect("it does not restart for ever")
    }

    /// Gives one order for a healthy release, which is signed by the key before its own, and brings that. It ends when the board has
    /// answered.
    fn follow(&mut self, release: u8, attempt: u32) {
        let bytes = firmware(release);
        let ticket = sign(key(release - 1), "door", release.into(), public(key(release)), &[image(&bytes)]);
        for _ in 0..5 {
            let (mut updater, mut step) = self.start(Reset::Software);
            if step == Step::Wait {
                step = updater.listen(NOW);
            }
            while step == Step::Watch {
                let order =
                    Order { keep: updater.is_on_trial(), attempt, ticket: Ticket::read(&ticket).unwrap() }.encode();
                let value = match updater.key("a") {
                    StoreKey::Chunk { index, .. } => bytes.chunks(CHUNK).nth(index).unwrap(),
                    _ => &order,
                };
                step = updater.on_managed_value(NOW, Some(value));
            }
            if step == Step::Wait && self.power != Some(0) {
                return;
            }
        }
        panic!("it restarts for ever");
    }

    /// Lets every start of release 1 crash.
    fn crash_while_it_is_release_1(&mut self, starts: usize) {
        for _ in 0..starts {
            let (updater, step) = self.start(Reset::Watchdog);
            let word = if step == Step::Wait { updater.crash_register() } else { 0 };
            self.crash_register = if self.version() == 1 { word } else { 0 };
        }
    }

    fn flash_by_cable(&mut self, version: u8) {
        (self.slots[0], self.confirmed, self.tries) = (firmware(version), 0, false);
    }
}

impl Sdk for &mut Board {
    fn write(&mut self, at: u32, chunk: &[u8]) -> bool {
        let was_off = self.power == Some(0);
        let has_power = self.has_power();
        if !was_off {
            assert_eq!(self.running, self.confirmed, "the confirmed slot is never written");
            let slot = &mut self.slots[1 - self.running];
            slot.truncate(at as usize);
            slot.extend(&chunk[..if has_power { chunk.len() } else { chunk.len() / 2 }]);
        }
        has_power
    }

    fn read(&mut self, slot: usize, at: u32, bytes: &mut [u8]) -> bool {
        (at as usize..).zip(bytes).for_each(|(at, byte)| *byte = self.slots[slot].get(at).copied().unwrap_or(0xff));
        self.has_power()
    }

    fn try_idle(&mut self) -> bool {
        self.has_power().then(|| self.tries = true).is_some()
    }

    fn confirm(&mut self) -> bool {
        !self.refuses_confirmation && self.has_power().then(|| self.confirmed = self.running).is_some()
    }

    fn save(&mut self, bytes: &[u8]) -> bool {
        self.saves_only_in.is_none_or(|slot| slot == self.running)
            && self.has_power().then(|| self.saved = bytes.to_vec()).is_some()
    }
}

fn firmware(version: u8) -> Vec<u8> {
    vec![version; CHUNK + 300]
}

/// The private key that a release brings.
fn key(release: u8) -> [u8; 32] {
    [release + 1; 32]
}

/// A board that has kept release 1.
fn updated(boot_loader: BootLoader) -> Board {
    let mut board = Board::new(boot_loader);
    board.follow(1, 1);
    assert_eq!(board.says().release, 1);
    board
}

#[test]
fn after_a_power_cut_at_any_call_the_board_tells_the_truth_and_takes_the_release() {
    for (release, start) in
        [BootLoader::Ours, BootLoader::EspIdf].into_iter().flat_map(|it| [(1, Board::new(it)), (2, updated(it))])
    {
        for calls in 1.. {
            let mut board = Board { power: Some(calls), ..start.clone() };
            board.follow(release, 10);
            let is_uncut = board.power.take().is_some();
            let said = board.says();
            assert_eq!(said.release, u32::from(board.version()), "{calls}");
            assert_eq!(said.everyday_key, KeyId::of(&public(key(board.version()))), "{calls}");
            assert!(
                board.version() == release || said.status == Status::RolledBack(release.into()),
                "{calls}: {said:?}"
            );

            board.follow(release, 11);
            board.follow(release + 1, 12);
            assert_eq!((board.says().release, board.version()), (u32::from(release) + 1, release + 1), "{calls}");
            if is_uncut {
                break;
            }
        }
    }
}

#[test]
fn a_release_that_is_not_on_trial_never_counts_as_kept() {
    for calls in 1.. {
        let mut board = Board { power: Some(calls), ..Board::new(BootLoader::WithoutRollback) };
        board.follow(1, 10);
        let is_uncut = board.power.take().is_some();
        let said = board.says();
        assert_eq!((said.release, said.everyday_key), (0, KeyId::of(&public(key(0)))), "{calls}");
        if is_uncut {
            assert_eq!((board.version(), &*said.status.to_string()), (0, "1 refused: cannot roll back"));
            break;
        }
    }
}

#[test]
fn a_crash_loop_returns_to_the_previous_release_if_that_is_whole() {
    for (is_whole, version, crash_loop) in [(true, 0, Some(1)), (false, 1, None)] {
        let mut board = updated(BootLoader::EspIdf);
        board.slots[0][CHUNK] ^= u8::from(!is_whole);
        board.crash_while_it_is_release_1(6);
        assert_eq!(
            (board.says().crash_loop, board.says().release, board.version()),
            (crash_loop, version.into(), version)
        );
    }
}

#[test]
fn a_power_cut_at_any_call_only_delays_the_end_of_a_crash_loop() {
    for start in [BootLoader::Ours, BootLoader::EspIdf].map(updated) {
        for calls in 1.. {
            let mut board = Board { power: Some(calls), ..start.clone() };
            board.crash_while_it_is_release_1(7);
            let is_uncut = board.power.is_some_and(|left| left > 0);
            board.power.take_if(|_| is_uncut);
            board.crash_while_it_is_release_1(8);
            assert_eq!((board.says().crash_loop, board.version(), board.confirmed), (Some(1), 0, 0), "{calls}");
            if is_uncut {
                break;
            }
        }
    }
}

#[test]
fn a_release_that_cannot_save_at_its_start_ends_its_trial() {
    let mut board = Board { saves_only_in: Some(0), ..Board::new(BootLoader::Ours) };
    board.follow(1, 1);
    assert_eq!((board.says().status, board.version()), (Status::RolledBack(1), 0));

    let mut from_cable = Board { saves_only_in: Some(1), ..Board::new(BootLoader::Ours) };
    assert_eq!(from_cable.says().status, Status::Unwritable);
}

#[test]
fn firmware_that_can_only_write_at_its_start_says_so_after_every_start() {
    let mut board = Board::new(BootLoader::Ours);
    board.says();
    board.saves_only_in = Some(1);
    let after_first_read = |board: &mut Board| {
        let (mut updater, _) = board.start(Reset::PowerOn);
        assert_eq!(updater.on_managed_value(NOW, None), Step::Wait);
        updater.metadata().status
    };
    assert_eq!([after_first_read(&mut board), after_first_read(&mut board)], [Status::Unwritable; 2]);
    board.saves_only_in = None;
    assert_eq!(after_first_read(&mut board), Status::Idle);
}

#[test]
fn a_failed_confirmation_ends_the_trial_at_once() {
    let mut board = Board { refuses_confirmation: true, ..Board::new(BootLoader::Ours) };
    board.follow(1, 1);
    assert_eq!((board.version(), board.says().everyday_key), (0, KeyId::of(&public(key(0)))));
}

#[test]
fn a_release_that_loses_its_servers_is_compared_with_the_previous_one() {
    let mut board = updated(BootLoader::EspIdf);
    for _ in 0..2 {
        let (mut new, _) = board.start(Reset::Software);
        new.is_restart_delayed = true;
        assert_eq!(new.on_time(Duration::from_secs(300), false), Step::Wait);
        new.is_restart_delayed = false;
        assert!(matches!(new.on_time(Duration::from_secs(301), false), Step::Restart(_)));
        let (mut previous, _) = board.start(Reset::Software);
        assert!(previous.is_on_trial());
        assert_eq!(previous.on_managed_value(NOW, None), Step::Restart(None));
    }
    assert_eq!((board.says().lost_servers, board.version()), (Some(1), 0));
}

#[test]
fn firmware_from_a_cable_stays_and_so_does_a_rotated_key() {
    let mut board = updated(BootLoader::EspIdf);
    board.follow(2, 2);
    for version in [9, 2, 0] {
        board.flash_by_cable(version);
        let said = board.says();
        assert_eq!((said.release, said.status, board.version()), (0, Status::Idle, version));
        assert_eq!(said.everyday_key, KeyId::of(&public(key(2))));
    }
    board.everyday_key = key(7);
    assert_eq!(board.says().everyday_key, KeyId::of(&public(key(7))));
}

#[test]
fn a_trial_of_the_project_is_left_to_it() {
    let mut board = updated(BootLoader::EspIdf);
    (board.slots[0], board.tries) = (firmware(9), true);
    let said = board.says();
    assert_eq!((said.release, said.status, board.version(), board.confirmed), (0, Status::Idle, 9, 1));
    assert_eq!((board.says().release, board.version()), (1, 1));
}

/// Boards keep these bytes for years, so the file never changes.
#[test]
fn a_record_of_format_1_is_read() {
    let bytes = include_bytes!("format-1.bin");
    let record = Record { count: 5, slot: 1, releases: [16, 17], attempt: 1_799_000_000, key: [7; 32] };
    let saved = Saved {
        entry: Entry { record, annex: Annex { spare: Spare::NoRollback, ..Annex::default() }, formats: [8, 9] },
        intent: Intent::Keep { old_key: [6; 32] },
        contents: [Content { len: 4096, sum: 1 }, Content { len: 5000, sum: 2 }],
        settings_key: [5; 8],
    };
    assert_eq!((Saved::decode(bytes), &saved.encode()), (Some(saved), bytes));
    for at in 0..bytes.len() {
        let mut damaged = *bytes;
        damaged[at] ^= 1;
        assert_eq!(Saved::decode(&damaged), None, "byte {at}");
    }
}

//! The state machine with a model of the flash.

use std::{string::ToString, vec::Vec};

use agent_core::wire::crypt::NONCE;
use ed25519_compact::{KeyPair, Seed};

use super::*;
use crate::{
    flash_model::Model,
    provision::{MAX_IMAGE, MoreSettings, Settings},
    update::{
        MAX_ORDER, Parcel, Record, SETTINGS_TRIAL, SettingsArea, SettingsPages, TRIAL, Ticket,
        signature::tests::{image, public},
    },
};

type Flash = Model<32, 0x2000, 0x1_0000>;
const PAGES: SettingsPages = SettingsPages { usual: 0xC000, new: 0xE000 };
const LAYOUT: Layout = Layout { slots: [0x4000, 0x8000], slot_len: 0x4000, records: [0, 0x2000] };
const DAILY: [u8; 32] = [1; 32];
const EMERGENCY: [u8; 32] = [2; 32];
const NEXT: [u8; 32] = [3; 32];
const GOSSIP: [[u8; 16]; 3] = [[4; 16], [5; 16], [6; 16]];
/// Three chunks in two sectors. The last one is no whole number of words.
const IMAGE: [u8; 2 * CHUNK + 50] = [7; 2 * CHUNK + 50];
const NOW: Duration = Duration::from_secs(1);

/// Settings with these private update keys.
fn settings(name: &str, keys: &[[u8; 32]], gossip: &[[u8; 16]], require_channel: bool) -> Vec<u8> {
    let keys: Vec<_> = keys.iter().copied().map(public).collect();
    let more = MoreSettings { update_keys: &keys, require_channel, ..MoreSettings::default() };
    let mut settings = Settings { node_name: name, token: "secret", ..Settings::default() };
    settings.keys.extend(gossip.iter().map(|key| &key[..]));
    let mut page = [0; MAX_IMAGE];
    let len = settings.encode_with(&more, &mut page).unwrap();
    page[..len].to_vec()
}

fn with_keys(keys: &[[u8; 32]]) -> Vec<u8> {
    settings("a", keys, &GOSSIP[..1], false)
}

/// A board that was flashed by cable.
fn flashed(settings: &[u8]) -> Flash {
    let mut flash = Flash::new();
    flash.bytes[0x4000..0x5000].fill(1);
    flash.bytes[0xC000..][..settings.len()].copy_from_slice(settings);
    flash
}

fn new_board() -> Flash {
    flashed(&with_keys(&[DAILY, EMERGENCY]))
}

fn boot(flash: &mut Flash, slot: usize, trial_register: u32, crash_register: u32) -> (Updater<&mut Flash>, Step) {
    boot_after(Reset::Watchdog, flash, slot, [trial_register, crash_register])
}

fn boot_after(reset: Reset, flash: &mut Flash, slot: usize, registers: [u32; 2]) -> (Updater<&mut Flash>, Step) {
    let (area, [trial_register, crash_register]) = (SettingsArea::TwoPages(PAGES), registers);
    let panic = Some(Panic::new("main.rs", 9));
    let boot = Boot {
        board: "b",
        layout: LAYOUT,
        area,
        has_otadata: false,
        slot,
        reset,
        panic,
        trial_register,
        crash_register,
    };
    Updater::boot(flash, boot, &mut [0; MAX_IMAGE])
}

fn start(flash: &mut Flash, slot: usize) -> Updater<&mut Flash> {
    let (updater, step) = boot(flash, slot, 0, 0);
    assert_eq!(step, Step::Wait);
    updater
}

fn sign(key: [u8; 32], bytes: &[u8]) -> [u8; 64] {
    *KeyPair::from_seed(Seed::new(key)).sk.sign(bytes, None)
}

/// The orders to try and to keep a release that reads settings up to `format`. Their attempt is its number.
fn orders(key: [u8; 32], release: u32, format: u8, next_key: [u8; 32]) -> [OrderBytes; 2] {
    let signed = Ticket::encode_with_format("b", release, &next_key, &[image(&IMAGE)], format).unwrap();
    let ticket = [&signed[..], &sign(key, &signed)].concat();
    [false, true].map(|keep| Order { keep, attempt: release, ticket: Ticket::read(&ticket).unwrap() }.encode())
}

fn order(release: u32) -> OrderBytes {
    orders(DAILY, release, 7, [0; 32])[0]
}

fn parcel(key: [u8; 32], attempt: u32, image: &[u8]) -> Vec<u8> {
    let (mut order, gossip) = ([0; MAX_ORDER], Key::new(&GOSSIP[0]).unwrap());
    let len = Parcel::encode(attempt, "a", image, (&gossip, [3; NONCE]), |bytes| sign(key, bytes), &mut order).unwrap();
    order[..len].to_vec()
}

/// Passes a value to a board that has the first two gossip keys. An empty one stands for a missing key.
fn read(board: &mut Updater<&mut Flash>, value: &[u8]) -> Step {
    let gossip_keys = &[0, 1].map(|at| Key::new(&GOSSIP[at]).unwrap());
    board.on_value(NOW, (!value.is_empty()).then_some(value), Node { name: "a", gossip_keys })
}

fn download(board: &mut Updater<&mut Flash>) {
    IMAGE.chunks(CHUNK).for_each(|chunk| assert_eq!(read(board, chunk), Step::Watch));
}

fn says(board: &mut Updater<&mut Flash>) -> std::string::String {
    board.metadata().status.to_string()
}

fn begin_trial(flash: &mut Flash, from: usize, order: &[u8]) {
    let mut board = start(flash, from);
    assert_eq!(read(&mut board, order), Step::Watch);
    download(&mut board);
    assert_eq!(read(&mut board, order), Step::Restart(Some(TRIAL + 1 - from as u32)));
}

fn update(flash: &mut Flash, from: usize, [order, keep]: [OrderBytes; 2]) {
    begin_trial(flash, from, &order);
    let mut board = start(flash, 1 - from);
    assert_eq!([read(&mut board, &order), read(&mut board, &keep)], [Step::Wait, Step::Restart(None)]);
    assert!(!board.is_on_trial());
}

fn configure(flash: &mut Flash, slot: usize, key: [u8; 32], attempt: u32, image: &[u8]) {
    assert_eq!(read(&mut start(flash, slot), &parcel(key, attempt, image)), Step::Restart(Some(SETTINGS_TRIAL)));
    let (mut board, _) = boot(flash, slot, SETTINGS_TRIAL, 0);
    assert_eq!(says(&mut board), "settings trial");
    assert_eq!(read(&mut board, &SettingsOrder::keep(attempt)), Step::Restart(None));
}

/// Lets the release in `slot` crash until it rolls back. Returns how often it has started.
fn crash(flash: &mut Flash, slot: usize) -> Option<usize> {
    let mut register = 0;
    (1..20).find(|_| {
        let (board, step) = boot(flash, slot, 0, register);
        register = board.crash_register();
        step == Step::Restart(None)
    })
}

#[test]
fn a_release_is_loaded_tried_and_kept() {
    let (mut flash, [order, keep]) = (new_board(), orders(DAILY, 17, 7, [0; 32]));
    let mut board = start(&mut flash, 0);
    assert_eq!(board.key("a").to_string(), "lictor/updates/a");
    assert_eq!([read(&mut board, &order), read(&mut board, &IMAGE[..CHUNK])], [Step::Watch; 2]);
    assert_eq!(board.key("a").to_string(), "lictor/firmware/b/17/a/0001");
    assert_eq!(says(&mut board), "17 loading");
    update(&mut flash, 0, [order, keep]);
    assert_eq!(flash.bytes[0x8000..][..IMAGE.len()], IMAGE);
    let mut board = start(&mut flash, 1);
    assert_eq!(board.slots.record, Record { count: 2, slot: 1, releases: [0, 17], attempt: 17, key: [0; 32] });
    let Metadata { release, status, image, .. } = board.metadata();
    assert_eq!((release, status), (17, Status::Idle));
    assert_eq!(image, Some(crate::update::ImageId::of(Order::read(&order).unwrap().ticket)));
}

#[test]
fn a_trial_ends_with_its_order_or_its_time() {
    let mut flash = new_board();
    begin_trial(&mut flash, 0, &order(17));
    for value in [&[][..], &order(18), &SettingsOrder::keep(17)] {
        assert_eq!(read(&mut start(&mut flash, 1), value), Step::Restart(None));
    }
    let mut board = start(&mut flash, 1);
    assert_eq!(board.deadline(), Some(TRIAL_TIMEOUT));
    assert_eq!(board.on_time(TRIAL_TIMEOUT, true), Step::Restart(None));
    let mut board = start(&mut flash, 0);
    assert_eq!(read(&mut board, &[]), Step::Wait);
    assert_eq!(says(&mut board), "17 returned");
}

#[test]
fn a_release_that_finds_no_settings_or_no_key_is_rolled_back() {
    let mut flash = new_board();
    begin_trial(&mut flash, 0, &order(17));
    for page in [with_keys(&[]), vec![0; 99]] {
        flash.bytes[0xC000..][..page.len()].copy_from_slice(&page);
        assert_eq!([0, 1].map(|slot| boot(&mut flash, slot, 0, 0).1), [Step::Wait, Step::Restart(None)]);
    }
}

#[test]
fn an_order_that_is_withdrawn_during_a_second_download_is_not_tried() {
    let mut flash = new_board();
    let mut board = start(&mut flash, 0);
    assert_eq!(read(&mut board, &order(17)), Step::Watch);
    // The first chunk never arrives.
    board.is_denied = true;
    assert_eq!(board.on_time(board.deadline().unwrap(), true), Step::Watch);
    assert_eq!(read(&mut board, &order(17)), Step::Wait);
    board.is_denied = false;
    assert_eq!((says(&mut board).as_str(), board.metadata().is_denied), ("17 damaged", true));
    assert_eq!(board.on_time(board.deadline().unwrap(), true), Step::Watch);
    download(&mut board);
    assert_eq!(read(&mut board, &[]), Step::Wait);
    assert_eq!((says(&mut board).as_str(), board.deadline()), ("", None));
}

#[test]
fn a_wrong_hash_is_noticed() {
    let mut flash = new_board();
    let mut board = start(&mut flash, 0);
    for value in [&order(17)[..], &IMAGE[..CHUNK], &[8; CHUNK], &IMAGE[2 * CHUNK..]] {
        assert_eq!(read(&mut board, value), Step::Watch);
    }
    assert_eq!(read(&mut board, &order(17)), Step::Wait);
    assert_eq!(says(&mut board), "17 damaged");
}

#[test]
fn a_board_says_that_it_cannot_read_its_order() {
    let mut flash = new_board();
    let mut board = start(&mut flash, 0);
    assert_eq!(board.listen(NOW), Step::Watch);
    for has_server in [true, false, true, true] {
        assert_eq!(says(&mut board), "");
        assert_eq!(board.on_time(board.deadline().unwrap(), has_server), Step::Wait);
    }
    assert_eq!(says(&mut board), "cannot read its order");
    assert_eq!(read(&mut board, &[]), Step::Wait);
    assert_eq!(says(&mut board), "");
}

#[test]
fn a_crash_loop_is_rolled_back_once() {
    let mut flash = new_board();
    assert_eq!(crash(&mut flash, 0), None, "there is no other release");
    update(&mut flash, 0, orders(DAILY, 17, 7, [0; 32]));
    for words in 0..5 {
        let mut flash = flash.clone().cut_after(words);
        assert_eq!(crash(&mut flash, 1), None);
        flash.power_on();
        assert_eq!(crash(&mut flash, 1), Some(6), "a power cut after {words} words only delays it");
    }
    assert_eq!(crash(&mut flash, 1), Some(6));
    let mut board = start(&mut flash, 0);
    assert_eq!(board.slots.record.slot, 0);
    assert_eq!((board.metadata().release, board.metadata().crash_loop), (0, Some(17)));
    assert_eq!(crash(&mut flash, 0), None, "it never goes back to the bad release");
}

#[test]
fn slow_crashes_are_no_loop_and_count_for_a_day() {
    let mut flash = new_board();
    update(&mut flash, 0, orders(DAILY, 17, 7, [0; 32]));
    let mut register = Crashes::default().word();
    for count in 1..20 {
        let (mut board, step) = boot(&mut flash, 1, 0, register);
        assert_eq!([step, board.on_time(Duration::from_secs(660), true)], [Step::Wait; 2]);
        assert_eq!(board.metadata().crashes, count);
        register = board.crash_register();
    }
    let (mut board, _) = boot(&mut flash, 1, 0, register);
    while let Some(deadline) = board.deadline() {
        assert!(board.metadata().crashes == 20 && board.metadata().panic.is_some());
        assert_eq!(board.on_time(deadline, true), Step::Wait);
    }
    assert_eq!((board.now.as_secs(), board.metadata().crashes, board.metadata().panic), (24 * 3600, 0, None));
}

/// Runs a board that has a server for so many seconds. Returns when and how it restarts.
fn lose_servers(mut board: Updater<&mut Flash>, seconds: u64) -> Option<(u64, Option<u32>)> {
    while let Some(now) = board.deadline() {
        if let Step::Restart(trial) = board.on_time(now, now.as_secs() <= seconds) {
            return Some((now.as_secs(), trial));
        }
    }
    None
}

#[test]
fn a_release_that_loses_its_servers_is_rolled_back_after_two_comparisons() {
    let mut flash = new_board();
    update(&mut flash, 0, orders(DAILY, 17, 7, [0; 32]));
    for confirmed in [1, 0] {
        assert_eq!(lose_servers(start(&mut flash, 1), 90), Some((390, Some(TRIAL))));
        // A power cut only delays it.
        let (board, _) = boot_after(Reset::PowerOn, &mut flash, 1, [0; 2]);
        assert_eq!(lose_servers(board, 90), Some((390, Some(TRIAL))));
        let mut previous = start(&mut flash, 0);
        assert_eq!(says(&mut previous), "0 trial");
        assert_eq!(read(&mut previous, &order(18)), Step::Restart(None));
        assert_eq!(previous.slots.record.slot, confirmed);
    }
    let mut board = start(&mut flash, 0);
    assert_eq!((board.metadata().release, board.metadata().lost_servers, board.is_on_trial()), (0, Some(17), false));
    assert_eq!(lose_servers(board, 0), None);
}

#[test]
fn a_release_is_only_compared_once_and_soon_after_its_confirmation() {
    let mut updated = new_board();
    update(&mut updated, 0, orders(DAILY, 17, 7, [0; 32]));

    let mut flash = updated.clone();
    assert_eq!(lose_servers(start(&mut flash, 1), 0), Some((300, Some(TRIAL))));
    assert_eq!(lose_servers(start(&mut flash, 0), 0), Some((180, None)));
    assert_eq!(lose_servers(start(&mut flash, 1), 0), None, "the previous release was no better");

    let mut flash = updated.clone();
    assert_eq!([3600, 0].map(|seconds| lose_servers(start(&mut flash, 1), seconds)), [None; 2]);

    // Older firmware has loaded this release. It would not end a comparison.
    let mut flash = new_board();
    let record = Record { count: 1, releases: [0, 17], attempt: 17, ..Record::default() };
    flash.bytes[..Record::LEN].copy_from_slice(&record.encode());
    assert_eq!(read(&mut start(&mut flash, 1), &orders(DAILY, 17, 7, [0; 32])[1]), Step::Restart(None));
    assert_eq!(lose_servers(start(&mut flash, 1), 0), None);
}

#[test]
fn only_a_whole_confirmed_release_is_rolled_back_to() {
    let mut updated = new_board();
    update(&mut updated, 0, orders(DAILY, 17, 7, [0; 32]));

    let mut flash = updated.clone();
    flash.bytes[0x4800] ^= 1;
    assert_eq!(crash(&mut flash, 1), None, "a bit has changed");

    let mut flash = updated.clone();
    let mut board = start(&mut flash, 1);
    assert_eq!([read(&mut board, &order(18)), read(&mut board, &IMAGE[..CHUNK])], [Step::Watch; 2]);
    assert_eq!(crash(&mut flash, 1), None, "a download has overwritten a part");

    let mut flash = updated.clone();
    begin_trial(&mut flash, 1, &order(18));
    assert_eq!(crash(&mut flash, 1), None, "it was never confirmed");

    // The first slot has older firmware, and the cable brings settings that it cannot read.
    let mut flash = new_board();
    let record = Record { count: 1, releases: [16, 17], attempt: 17, ..Record::default() };
    flash.bytes[..Record::LEN].copy_from_slice(&record.encode());
    assert_eq!(read(&mut start(&mut flash, 1), &orders(DAILY, 17, 7, [0; 32])[1]), Step::Restart(None));
    assert_eq!(crash(&mut flash.clone(), 1), Some(6));
    let page = settings("a", &[DAILY], &[], true);
    flash.bytes[0xC000..][..page.len()].copy_from_slice(&page);
    assert_eq!(crash(&mut flash, 1), None);
}

#[test]
fn the_next_key_survives_the_cable_and_gives_way_to_new_settings() {
    let everyday = |flash: &mut Flash, slot| start(flash, slot).metadata().everyday_key;
    let id = |key| KeyId::of(&public(key));
    let mut flash = new_board();
    update(&mut flash, 0, orders(DAILY, 17, 7, public(NEXT)));
    // Settings that still name the replaced key do not bring it back.
    configure(&mut flash, 1, EMERGENCY, 1, &with_keys(&[DAILY, EMERGENCY]));
    assert_eq!(everyday(&mut flash, 1), id(NEXT));
    flash.bytes[..0x4000].fill(0xff);
    assert_eq!(everyday(&mut flash, 0), id(NEXT));

    let image = with_keys(&[[9; 32], EMERGENCY]);
    assert_eq!(read(&mut start(&mut flash, 0), &parcel(NEXT, 2, &image)), Step::Restart(Some(SETTINGS_TRIAL)));
    for words in 0.. {
        let mut flash = flash.clone().cut_after(words);
        let _ = read(&mut boot(&mut flash, 0, SETTINGS_TRIAL, 0).0, &SettingsOrder::keep(2));
        let was_cut = flash.is_off;
        flash.power_on();
        let key = everyday(&mut flash, 0);
        assert_eq!(key, id(if flash.bytes[0xC000..].starts_with(&image) { [9; 32] } else { NEXT }), "{words} words");
        if !was_cut {
            return assert_eq!(key, id([9; 32]));
        }
    }
}

#[test]
fn settings_that_would_lock_somebody_out_are_refused() {
    let answer = |key, image: Vec<u8>| {
        let mut flash = new_board();
        let mut board = start(&mut flash, 0);
        if read(&mut board, &parcel(key, 1, &image)) == Step::Wait { says(&mut board) } else { "tried".to_string() }
    };
    assert_eq!(answer(DAILY, with_keys(&[DAILY])), "settings refused: changes emergency key");
    assert_eq!(answer(DAILY, with_keys(&[DAILY, NEXT])), "settings refused: changes emergency key");
    assert_eq!(answer(EMERGENCY, with_keys(&[DAILY, NEXT])), "tried");
    assert_eq!(answer(EMERGENCY, with_keys(&[])), "settings refused: invalid");
    let gossip = |keys: &[[u8; 16]]| answer(DAILY, settings("a", &[DAILY, EMERGENCY], keys, false));
    assert_eq!(gossip(&[GOSSIP[0], GOSSIP[2]]), "settings refused: lacks a gossip key");
    assert_eq!(gossip(&[GOSSIP[1], GOSSIP[0]]), "settings refused: lacks a gossip key");
    assert_eq!([gossip(&GOSSIP[..1]), gossip(&GOSSIP)], ["tried"; 2]);
}

#[test]
fn a_trial_of_settings_ends_with_its_order() {
    for (name, first_step) in [("a", Step::Restart(None)), ("renamed", Step::Wait)] {
        let (mut flash, order) =
            (new_board(), parcel(DAILY, 4, &settings(name, &[DAILY, EMERGENCY], &GOSSIP[..1], false)));
        assert_eq!(read(&mut start(&mut flash, 0), &order), Step::Restart(Some(SETTINGS_TRIAL)));
        assert_eq!(read(&mut boot(&mut flash, 0, SETTINGS_TRIAL, 0).0, &[]), first_step);
        let (mut board, _) = boot(&mut flash, 0, SETTINGS_TRIAL, 0);
        assert_eq!([read(&mut board, &order), read(&mut board, &[])], [Step::Wait, Step::Restart(None)]);
        // The power has failed just before the confirmation.
        let mut board = start(&mut flash, 0);
        assert_eq!(read(&mut board, &SettingsOrder::keep(4)), Step::Wait);
        assert_eq!((says(&mut board).as_str(), board.metadata().settings_attempt), ("settings returned", Some(4)));
    }
}

#[test]
fn a_board_without_a_page_for_new_settings_says_so() {
    let mut flash = Flash::new();
    let mut board = Updater::new(&mut flash, "b", LAYOUT, 0, [public(DAILY), [0; 32]]);
    assert_eq!(read(&mut board, &parcel(DAILY, 7, b"image")), Step::Wait);
    assert_eq!(says(&mut board), "settings refused: it takes them by cable");
    assert_eq!(flash.work, 0);
}

#[test]
fn a_release_that_cannot_read_the_settings_is_not_loaded() {
    for (require_channel, protection, outcome) in
        [(false, Protection::Token, "17 loading"), (true, Protection::Channel, "17 refused: cannot read settings")]
    {
        let mut flash = flashed(&settings("a", &[DAILY], &[], require_channel));
        let mut board = start(&mut flash, 0);
        let _ = read(&mut board, &orders(DAILY, 17, 6, [0; 32])[0]);
        assert_eq!((says(&mut board).as_str(), board.metadata().protection), (outcome, Some(protection)));
        assert_eq!(read(&mut start(&mut flash, 0), &order(18)), Step::Watch);
    }
}

#[test]
fn settings_are_accepted_if_both_slots_read_them() {
    let accepted = |flash: &mut Flash, slot| start(flash, slot).metadata().settings_format.unwrap();
    let mut flash = new_board();
    assert_eq!(accepted(&mut flash, 0), FORMAT, "the other slot is erased");

    // Older firmware in the first slot has loaded this one, and written a record without formats.
    let record = Record { count: 1, slot: 1, releases: [0, 16], ..Record::default() };
    flash.bytes[..Record::LEN].copy_from_slice(&record.encode());
    flash.bytes[0x4000..0xC000].fill(1);
    assert_eq!(accepted(&mut flash, 1), 6);
    let mut board = start(&mut flash, 1);
    assert_eq!(
        read(&mut board, &parcel(DAILY, 1, &settings("a", &[DAILY, EMERGENCY], &GOSSIP[..1], true))),
        Step::Wait
    );
    assert_eq!(says(&mut board), "settings refused: other slot is too old");

    // The next release replaces the older firmware.
    update(&mut flash, 1, orders(DAILY, 17, FORMAT, [0; 32]));
    assert_eq!(flash.bytes[0x2000..][8..12], [1, FORMAT, FORMAT, 0], "boards keep these bytes for years");
    assert_eq!(accepted(&mut flash, 0), FORMAT);

    // A release with older firmware is loaded, and never tried.
    assert_eq!(read(&mut start(&mut flash, 0), &orders(DAILY, 18, 6, [0; 32])[0]), Step::Watch);
    assert_eq!(accepted(&mut flash, 0), 6);
}

#[cfg(feature = "channel")]
#[test]
fn a_board_becomes_remote_and_returns_to_gossip() {
    let gossiping = with_keys(&[DAILY]);
    let mut settings = Settings::decode(&gossiping).ok().unwrap();
    settings.keys.clear();
    settings.ports = crate::provision::Ports::remote(30).unwrap();
    let mut remote = [0; MAX_IMAGE];
    let len = settings.encode_with(&MoreSettings::decode(&gossiping).unwrap(), &mut remote).unwrap();
    let mut flash = flashed(&gossiping);
    configure(&mut flash, 0, DAILY, 1, &remote[..len]);

    let mut board = start(&mut flash, 0);
    assert_eq!(board.metadata().protection, Some(Protection::Remote));
    assert_eq!(read(&mut board, &parcel(DAILY, 2, &gossiping)), Step::Wait, "the gossip key no longer counts");
    let key = Key::new(&agent_core::wire::channel::Keys::of("secret").settings_key()).unwrap();
    let mut order = [0; MAX_ORDER];
    let len = Parcel::encode(3, "a", &gossiping, (&key, [3; NONCE]), |bytes| sign(DAILY, bytes), &mut order).unwrap();
    assert_eq!(read(&mut board, &order[..len]), Step::Restart(Some(SETTINGS_TRIAL)));
}

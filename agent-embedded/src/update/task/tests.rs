//! The task with a model of the flash. The tests give it what its agent would read from the store.

use core::{
    pin::{Pin, pin},
    task::{Context, Waker},
};
use std::{
    boxed::Box,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    vec::Vec,
};

use agent_core::wire::crypt::{Key, NONCE};
use ed25519_compact::{KeyPair, Seed};

use super::*;
use crate::{
    flash_model::Model,
    link::tests::idle,
    update::{
        MAX_ORDER, Record, Ticket,
        signature::tests::{image, public, sign},
    },
};

type Flash = Model<32, 0x2000, 0x1_0000>;
const PAGES: SettingsPages = SettingsPages { usual: 0xC000, new: 0xE000 };
const LAYOUT: Layout = Layout { slots: [0x4000, 0x8000], slot_len: 0x4000, records: [0, 0x2000] };
const KEY: [u8; 32] = [1; 32];
/// Three pieces in two sectors. The last one is no whole number of words.
const IMAGE: [u8; 2 * PIECE + 50] = [7; 2 * PIECE + 50];

fn updates(flash: &mut Flash, slot: usize) -> Updates<&mut Flash> {
    let restart = |register: Option<u32>| resume_unwind(Box::new(register));
    let firmware = Firmware { board: "b", meta: &[], layout: LAYOUT, slot, keys: [public(KEY), [0; 32]], restart };
    Updates::new(firmware, flash, Box::leak(Box::new(Notes::new())))
}

fn order(keep: bool) -> [u8; Order::LEN] {
    let ticket = sign(KEY, "b", 17, [0; 32], &[image(&IMAGE)]);
    Order { keep, attempt: 5, ticket: super::super::Ticket::read(&ticket).unwrap() }.encode()
}

/// An order, and then what the board reads to obey it.
fn download(order: &[u8]) -> Vec<Option<&[u8]>> {
    [order].into_iter().chain(IMAGE.chunks(PIECE)).map(Some).collect()
}

/// Runs the task until it has read these values of keys.
///
/// # Errors
/// The board has restarted, with this in its register.
fn read(updates: &mut Updates<&mut Flash>, values: &[Option<&[u8]>]) -> Result<(), Option<u32>> {
    // The agent never reads anything itself.
    let inbox = Inbox::new();
    let mut task = pin!(async { updates.obey(Box::leak(Box::new(idle(None))), &inbox).await });
    // The task yields a few times before it waits for the next value.
    fn settle(mut task: Pin<&mut impl Future>) {
        (0..20).for_each(|_| assert!(task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()));
    }
    let ran = catch_unwind(AssertUnwindSafe(|| {
        settle(task.as_mut());
        for &value in values {
            inbox.hear(&Event::Watched { key: KEYS, value, octets: value.map_or(0, <[u8]>::len) as u32 });
            settle(task.as_mut());
        }
    }));
    ran.map_err(|why| *why.downcast().unwrap_or_else(|why| resume_unwind(why)))
}

/// All that the board has said about updates, each text once.
fn said(updates: &Updates<&mut Flash>) -> Vec<&'static str> {
    updates.told.iter().flat_map(|list| *list).filter(|(name, _)| *name == UPDATE).map(|(_, text)| *text).collect()
}

#[test]
fn a_release_is_loaded_tried_and_kept() {
    let (mut flash, order, keep) = (Flash::new(), order(false), order(true));
    let values = [download(&order), vec![Some(&order[..])]].concat();
    assert_eq!(read(&mut updates(&mut flash, 0), &values), Err(Some(super::super::TRIAL + 1)));
    assert_eq!(flash.bytes[0x8000..][..IMAGE.len()], IMAGE);
    let mut new = updates(&mut flash, 1);
    assert!(new.is_on_trial());
    assert_eq!(read(&mut new, &[Some(&order), Some(&keep)]), Ok(()));
    assert_eq!(said(&new), ["17 trial"]);
    let record = Record { count: 2, slot: 1, releases: [0, 17], attempt: 5, key: [0; 32] };
    assert_eq!(updates(&mut flash, 1).slots.record, record);
}

#[test]
fn an_order_that_is_taken_back_during_a_second_download_is_not_tried() {
    let (mut flash, order) = (Flash::new(), order(false));
    let mut board = updates(&mut flash, 0);
    board.patience.again = [Duration::MIN; 3];
    // The first piece is missing at first. At the end, there is no order any more.
    let values = [&[Some(&order[..]), None], &download(&order)[1..], &[None]].concat();
    assert_eq!(read(&mut board, &values), Ok(()));
    assert_eq!(said(&board), ["17 loading", "17 damaged"]);
    assert_eq!(flash.bytes[0x8000..][..IMAGE.len()], IMAGE);
}

#[test]
fn a_piece_that_never_arrives_ends_the_download() {
    let mut flash = Flash::new();
    let mut board = updates(&mut flash, 0);
    board.patience.piece = Duration::MIN;
    assert_eq!(read(&mut board, &[Some(&order(false))]), Ok(()));
    assert_eq!(said(&board), ["17 loading", "17 damaged"]);
}

#[test]
fn a_board_without_a_page_for_new_settings_says_so() {
    let mut order = [0; MAX_ORDER];
    let gossip = (&Key::new(&[2; 32]).unwrap(), [3; NONCE]);
    let len = Parcel::encode(7, "board-1", b"image", gossip, |_| [0; 64], &mut order).unwrap();
    let mut flash = Flash::new();
    let mut board = updates(&mut flash, 0);
    assert_eq!(read(&mut board, &[Some(&order[..len])]), Ok(()));
    assert_eq!(said(&board), ["settings refused: it takes them by cable"]);
    assert_eq!(flash.work, 0);
}

#[test]
fn only_a_trial_is_abandoned() {
    let mut flash = Flash::new();
    assert!(updates(&mut flash, 0).slots.begin_trial(17, 5).is_some());
    let restarts =
        [0, 1].map(|slot| catch_unwind(AssertUnwindSafe(|| updates(&mut flash, slot).abandon_trial())).is_err());
    assert_eq!(restarts, [false, true]);
}

/// An order to try a release that reads settings up to `format`.
fn order_with_format(release: u32, format: u8) -> [u8; Order::LEN] {
    let signed = Ticket::encode_with_format("b", release, &[0; 32], &[image(&IMAGE)], format).unwrap();
    let ticket = [&signed[..], &*KeyPair::from_seed(Seed::new(KEY)).sk.sign(signed, None)].concat();
    Order { keep: false, attempt: release, ticket: Ticket::read(&ticket).unwrap() }.encode()
}

/// Settings with a token.
fn settings(require_channel: bool) -> Vec<u8> {
    let more = MoreSettings { update_keys: &[[1; 32]], require_channel, ..MoreSettings::default() };
    let mut page = [0; MAX_IMAGE];
    let len = Settings { token: "secret", ..Settings::default() }.encode_with(&more, &mut page).unwrap();
    page[..len].to_vec()
}

/// The value of a key in the newest metadata.
fn meta(updates: &Updates<&mut Flash>, key: &str) -> Option<&'static str> {
    updates.told.last()?.iter().find(|(name, _)| *name == key).map(|(_, value)| *value)
}

#[test]
fn a_release_that_cannot_read_the_settings_is_not_loaded() {
    for (require_channel, secured_by, outcome) in
        [(false, "token", "17 loading"), (true, "channel", "17 refused: cannot read settings")]
    {
        let (mut flash, page) = (Flash::new(), settings(require_channel));
        flash.bytes[0xC000..][..page.len()].copy_from_slice(&page);
        let mut board = updates(&mut flash, 0).with_settings(PAGES, false);
        assert_eq!(read(&mut board, &[Some(&order(false))]), Ok(()));
        assert_eq!((said(&board), meta(&board, SECURED_BY)), (vec![outcome], Some(secured_by)));
        let mut board = updates(&mut flash, 0).with_settings(PAGES, false);
        assert_eq!(read(&mut board, &[Some(&order_with_format(18, 7))]), Ok(()));
        assert_eq!(said(&board), ["18 loading"]);
    }
}

#[test]
fn settings_are_accepted_if_both_slots_read_them() {
    let accepted = |flash: &mut Flash, slot| {
        let mut board = updates(flash, slot);
        assert_eq!(read(&mut board, &[]), Ok(()));
        meta(&board, SETTINGS_FORMAT).unwrap()
    };
    let mut flash = Flash::new();
    assert_eq!(accepted(&mut flash, 0), "7", "the other slot is erased");

    // Older firmware in the first slot has loaded this one, and written a record without formats.
    let record = Record { count: 1, slot: 1, releases: [0, 16], ..Record::default() };
    flash.bytes[..Record::LEN].copy_from_slice(&record.encode());
    flash.bytes[0x4000..0xC000].fill(1);
    assert_eq!(accepted(&mut flash, 1), "6");

    // The next release replaces the older firmware.
    let order = order_with_format(17, 7);
    let values = [download(&order), vec![Some(&order[..])]].concat();
    assert_eq!(read(&mut updates(&mut flash, 1), &values), Err(Some(super::super::TRIAL)));
    assert_eq!(flash.bytes[0x2000..][8..12], [1, 7, 7, 0], "boards keep these bytes for years");
    assert!(updates(&mut flash, 0).slots.keep(None));
    assert_eq!(accepted(&mut flash, 0), "7");

    // A release with older firmware is loaded, and never tried.
    assert_eq!(read(&mut updates(&mut flash, 0), &download(&order_with_format(18, 6))), Ok(()));
    assert_eq!(accepted(&mut flash, 0), "6");
}

#[test]
fn settings_that_the_other_slot_cannot_read_are_refused() {
    let (pair, gossip) = (KeyPair::from_seed(Seed::new(KEY)), [Key::new(&[2; 32]).unwrap()]);
    let mut order = [0; MAX_ORDER];
    let sign = |bytes: &[u8]| *pair.sk.sign(bytes, None);
    let len = Parcel::encode(7, "a", &settings(true), (&gossip[0], [3; NONCE]), sign, &mut order).unwrap();
    let Some(SettingsOrder::Try(parcel)) = SettingsOrder::read(&order[..len]) else { panic!("it is one") };
    for (other_slot, wanted) in [(1, Judgement::Refused("other slot is too old")), (0xff, Judgement::Try)] {
        let mut flash = Flash::new();
        flash.bytes[0x8000..0xC000].fill(other_slot);
        let mut board = updates(&mut flash, 0).with_settings(PAGES, false);
        let (situation, max_format) = (board.situation(), board.max_format());
        let judged =
            board.settings.unwrap().judge(&mut board.slots.flash, parcel, "a", &gossip, &situation, max_format);
        assert_eq!(judged, wanted);
    }
}

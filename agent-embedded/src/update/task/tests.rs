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

use super::*;
use crate::{
    flash_model::Model,
    link::tests::idle,
    update::{
        MAX_ORDER, Record,
        signature::tests::{image, public, sign},
    },
};

type Flash = Model<32, 0x2000, 0xC000>;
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

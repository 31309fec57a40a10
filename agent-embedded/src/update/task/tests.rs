//! The task with an agent whose driver does not run. The tests give it what the agent would read from the store.

use core::{
    pin::pin,
    task::{Context, Waker},
};
use std::{
    boxed::Box,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use super::*;
use crate::{
    flash_model::Model,
    link::tests::idle,
    update::{
        Order, TRIAL, Ticket,
        signature::tests::{image, public, sign},
    },
};

type Flash = Model<32, 0x2000, 0xC000>;
const LAYOUT: Layout = Layout { slots: [0x4000, 0x8000], slot_len: 0x4000, records: [0, 0x2000] };
const KEY: [u8; 32] = [1; 32];
const IMAGE: [u8; CHUNK + 50] = [7; CHUNK + 50];

fn updates(flash: &mut Flash, slot: usize) -> Updates<&mut Flash> {
    let restart = |register: Option<u32>| resume_unwind(Box::new(register));
    let firmware = Firmware { board: "b", meta: &[], layout: LAYOUT, slot, keys: [public(KEY), [0; 32]], restart };
    Updates::new(firmware, flash, Box::leak(Box::new(Notes::new())))
}

/// Runs the task until it has heard these values, of which each is `more` bytes longer in the store.
///
/// # Errors
/// The board has restarted, with this in its register.
fn run(updates: Updates<&mut Flash>, values: &[&[u8]], more: usize) -> Result<(), Option<u32>> {
    let inbox = Inbox::new();
    let mut task = pin!(async { updates.run(Box::leak(Box::new(idle(None))), &inbox).await });
    let mut poll = || assert!(task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let ran = catch_unwind(AssertUnwindSafe(|| {
        poll();
        for (number, &value) in values.iter().enumerate() {
            let octets = (value.len() + if number == 1 { more } else { 0 }) as u32;
            inbox.hear(&Event::Watched { key: "lictor/of/the/firmware", value: None, octets: 0 });
            poll();
            let key = inbox.content.try_lock().unwrap().key.clone();
            inbox.hear(&Event::Watched { key: &key, value: Some(value), octets });
            poll();
        }
    }));
    ran.map_err(|why| *why.downcast().unwrap_or_else(|why| resume_unwind(why)))
}

#[test]
fn a_release_is_loaded_tried_and_kept() {
    let ticket = sign(KEY, "b", 17, [0; 32], &[image(&IMAGE)]);
    let [order, keep] =
        [false, true].map(|keep| Order { keep, attempt: 5, ticket: Ticket::read(&ticket).unwrap() }.encode());
    let values = [&order, &IMAGE[..CHUNK], &IMAGE[CHUNK..], &order];
    let mut flash = Flash::new();
    assert_eq!(run(updates(&mut flash, 0), &values[..2], 1), Ok(()));
    assert_eq!(flash.work, 0, "the chunk was too long");
    assert_eq!(run(updates(&mut flash, 0), &values, 0), Err(Some(TRIAL + 1)));
    let restarts =
        [0, 1].map(|slot| catch_unwind(AssertUnwindSafe(|| updates(&mut flash, slot).abandon_trial())).is_err());
    assert_eq!(restarts, [false, true], "only a trial is abandoned");
    assert_eq!(run(updates(&mut flash, 1), &[&order, &keep], 0), Ok(()));
    assert!(!updates(&mut flash, 1).is_on_trial());
}

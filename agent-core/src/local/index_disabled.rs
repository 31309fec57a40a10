//! Replaces `index.rs` without the feature `index`: every slot is proposed, which is fastest for the tables of a board.

use core::marker::PhantomData;

use super::{CHECK, Key, Slot};
use crate::time::Instant;

/// See `index.rs`.
pub(super) struct Index<'m>(PhantomData<&'m ()>);

impl Index<'_> {
    pub const NONE: Self = Index(PhantomData);

    pub fn touch(&mut self, _: Key) {}

    pub fn replace(&mut self, _: Key, _: &Slot, _: &Slot) {}

    pub fn with_hash(&self, kind: Key, _: u32, after: Option<Key>) -> Key {
        after.map_or(kind, |key| key + 1)
    }

    pub fn of_service(&self, _: u16, after: Option<Key>) -> Key {
        after.map_or(CHECK, |key| key + 1)
    }

    pub fn with_marks(&self, key: Key, _: u16) -> Key {
        key
    }

    pub fn due_by(&self, key: Key, _: Instant) -> Key {
        key
    }

    pub fn earliest(&self, _: usize) -> Option<Instant> {
        None
    }
}

//! What services and checks have in common: a slot that says where their record is and whether the catalog has it.
//!
//! The record is exactly the msgpack map that Catalog.Register carries (rpc.md §6). Anti-entropy and the HTTP API read
//! the same bytes, so nothing is stored twice.

use crate::wire::msgpack::Reader;

/// Slot flags, the same for services and checks where both have them.
pub(super) mod flag {
    /// The slot is taken.
    pub const USED: u16 = 1;
    /// To be removed from the catalog, then freed. Callers no longer see it.
    pub const DELETED: u16 = 2;
    /// The catalog has the current version.
    pub const IN_SYNC: u16 = 4;
    /// The catalog has some version of it: the last full sync has found it, or it was registered since.
    pub const SEEN: u16 = 8;
    /// Part of the call under way, and unchanged since, except for a deferred output.
    pub const SENT: u16 = 16;
    /// The server refused it. It is not sent again before the next retry.
    pub const HELD: u16 = 32;
    /// `due` is valid.
    pub const TIMED: u16 = 64;
    /// A run is under way.
    pub const RUNNING: u16 = 128;
    /// `defer` is valid.
    pub const DEFERRED: u16 = 256;
    /// The host must be asked to run it.
    pub const ASK: u16 = 512;
    /// The catalog's copy of the check may have an old name or old tags of its service. Reading the catalog does not
    /// show this.
    pub const STALE: u16 = 1024;
    /// The servers refused the current version, because its token lacks the right. The catalog has an old version or
    /// none.
    pub const DENIED: u16 = 2048;
    /// The check uses the token of its service if it has none of its own.
    pub const SERVICE_TOKEN: u16 = 4096;
    /// Only in [`Slot::marks`](super::Slot::marks): the slot is free.
    pub const FREE: u16 = 8192;
    /// Only in [`Slot::marks`](super::Slot::marks): a call has to register or remove the entry.
    pub const PENDING: u16 = 16384;
    /// Its run is due, and waits for a connection.
    pub const QUEUED: u16 = 32768;
    /// Flags that stay valid as long as the record does not change.
    pub const KNOWN: u16 = IN_SYNC | SEEN | SENT | HELD | DEFERRED | STALE | DENIED;
}

/// Where an entry's record is and whether the catalog has it. When all slots are taken, registering is refused.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "zeroed", derive(zerocopy::FromZeros))]
pub struct Slot {
    /// Offset of the block, which contains the token, what to run, and the record.
    pub(super) at: u32,
    /// Offset of the record inside the block.
    pub(super) record: u32,
    /// Hash of the id, so that a search reads few records.
    pub(super) hash: u32,
    pub(super) flags: u16,
    /// For a check, the index of its service plus one, or 0 if it is a check of the node.
    pub(super) service: u16,
}

const _: () = assert!(size_of::<Slot>() <= 16);

impl Slot {
    /// A free slot; all zero bits.
    pub const EMPTY: Self = Slot { at: 0, record: 0, hash: 0, flags: 0, service: 0 };

    /// Whether the slot has an entry that is not deleted.
    pub(super) fn is_live(&self) -> bool {
        self.flags & (flag::USED | flag::DELETED) == flag::USED
    }

    /// Its flags, with those that follow from them. Searches look for these.
    pub(super) fn marks(&self) -> u16 {
        match self.flags {
            0 => flag::FREE,
            flags if flags & (flag::IN_SYNC | flag::HELD) == 0 => flags | flag::PENDING,
            flags => flags,
        }
    }

    /// The record in this slot's block. Other bytes may follow it.
    pub(super) fn record_in<'a>(&self, block: &'a [u8]) -> &'a [u8] {
        block.get(self.record as usize..).unwrap_or_default()
    }
}

/// The value of `key` in the map `record`.
pub(super) fn field<'a>(record: &'a [u8], key: &str) -> Option<Reader<'a>> {
    let mut reader = Reader::new(record);
    for _ in 0..reader.map().ok()? {
        if reader.raw().ok()? == key.as_bytes() {
            return Some(reader);
        }
        reader.skip().ok()?;
    }
    None
}

/// The text under `key`; empty when there is none.
pub(super) fn text<'a>(record: &'a [u8], key: &str) -> &'a str {
    field(record, key).and_then(|mut value| value.text().ok()).unwrap_or("")
}

/// The number under `key`.
pub(super) fn number(record: &[u8], key: &str) -> Option<u16> {
    field(record, key)?.u16().ok()
}

/// The token that begins a block.
pub(super) fn token(block: &[u8]) -> &str {
    Reader::new(block).text().unwrap_or("")
}

/// The record without the bytes that follow it.
pub(super) fn alone(record: &[u8]) -> &[u8] {
    Reader::new(record).skip().unwrap_or_default()
}

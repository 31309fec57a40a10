//! What is below the state machine of updates: whoever stores the images and the records, and talks to the boot loader.

use super::{CHUNK, Layout, Record, annex::Annex};

/// Bytes that are read at once.
pub(super) const BLOCK: usize = 256;

/// All that a board stores about its slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub(super) record: Record,
    pub(super) annex: Annex,
    /// The newest format of settings that the release in each slot reads, or 0 if that is unknown.
    pub(super) formats: [u8; 2],
}

/// Which slots and records are meant. A driver of flash does not know that itself.
#[derive(Clone, Copy)]
pub struct Place {
    pub(super) layout: Layout,
    /// The slot that runs.
    pub(super) slot: usize,
    /// The page for the next record.
    pub(super) page: usize,
    /// Whether the boot loader is Espressif's.
    pub(super) has_otadata: bool,
}

/// How far a change has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The last entry still counts.
    Nothing,
    /// The new entry counts, but the boot loader does not follow it.
    Entry,
    All,
}

/// Two slots and their boot loader. Every [`NorFlash`](embedded_storage::nor_flash::NorFlash) is one, and so is
/// [`Managed`](super::managed::Managed) for firmware in C. A method that returns `false` has failed.
pub trait Storage {
    /// Whether new settings can come over the air.
    const TAKES_SETTINGS: bool;

    /// Writes the chunk that begins `at` bytes into the other slot. Chunks come in their order.
    fn write_other(&mut self, place: &Place, at: u32, chunk: &[u8]) -> bool;
    /// Reads from the other slot.
    fn read_other(&mut self, place: &Place, at: u32, bytes: &mut [u8]) -> bool;
    /// Replaces the entry. A power cut leaves either the old or the new one.
    fn save(&mut self, place: &Place, entry: &Entry) -> bool;
    /// Saves `entry`, and then prepares one start of the other slot.
    fn try_other(&mut self, place: &Place, entry: &Entry) -> Written;
    /// Saves `entry`, and makes its slot the one that always starts. After a failure, the last entry still counts.
    fn confirm(&mut self, place: &Place, entry: &Entry) -> bool;

    /// Whether the last write has failed, so that the board should say so without an order.
    fn is_unwritable(&self) -> bool {
        false
    }

    /// Reads the other slot, and returns its checksum. `None`: it is blank, or cannot be read.
    fn check_other(&mut self, place: &Place) -> Option<u32> {
        Content::until_blank(place.layout.slot_len, |at, block| self.read_other(place, at, block)).map(|it| it.sum)
    }

    /// The checksum that the other slot has while it is whole.
    fn checksum_of_other(&mut self, place: &Place) -> Option<u32> {
        self.check_other(place)
    }
}

/// Identifies the first bytes of a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub len: u32,
    pub sum: u32,
}

impl Content {
    /// Adds the next [`BLOCK`], of which only the last one may be shorter.
    pub fn add(&mut self, block: &[u8]) {
        self.len += block.len() as u32;
        self.sum = (self.sum.rotate_left(5) ^ agent_core::wire::crc::checksum(block)).wrapping_mul(0x9e37_79b1);
    }

    /// Reads a slot up to its first blank [`CHUNK`]. The length of an image that was written by cable, or by older firmware, is not
    /// known. `None`: the slot is blank, or cannot be read.
    pub fn until_blank(slot_len: u32, mut read: impl FnMut(u32, &mut [u8]) -> bool) -> Option<Self> {
        let (mut content, mut block) = (Content::default(), [0; BLOCK]);
        for chunk in (0..slot_len).step_by(CHUNK) {
            let mut is_blank = true;
            for at in (chunk..chunk + CHUNK as u32).step_by(BLOCK) {
                read(at, &mut block).then_some(())?;
                is_blank &= block == [0xff; BLOCK];
                content.add(&block);
            }
            if is_blank {
                return (chunk != 0).then_some(content);
            }
        }
        Some(content)
    }
}

impl Entry {
    /// Reads a record, and the annex behind it. `None`: the record is missing or damaged.
    pub(super) fn decode(record: &[u8; Record::LEN], annex: &[u8; Annex::LEN]) -> Option<Self> {
        let formats = [0, 1].map(|slot| record[Record::FORMATS + slot]);
        let record = Record::decode(record)?;
        Some(Entry { record, annex: Annex::decode(annex, record.count).unwrap_or_default(), formats })
    }

    /// Returns the bytes of the record and of the annex.
    pub(super) fn encode(&self) -> ([u8; Record::LEN], [u8; Annex::LEN]) {
        (self.record.encode_with(self.formats), self.annex.encode(self.record.count))
    }
}

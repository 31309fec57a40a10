//! What an update writes into the flash: the image in the other slot, and the records.

use agent_core::wire::crc;
use ed25519_compact::sha512;
use embedded_storage::nor_flash::NorFlash;

use super::{
    BASE_FORMAT, CHUNK, ImageId, Layout, Record, TRIAL,
    annex::{Annex, Probation, Spare},
    format, otadata,
};
use crate::fmt::log;

/// Bytes that are read at once.
const BLOCK: usize = 256;

/// The flash of a board with two slots. Methods that return `false` or `None` have logged why.
pub(super) struct Slots<F> {
    pub flash: F,
    layout: Layout,
    /// The slot that runs.
    slot: usize,
    /// The newest record.
    pub record: Record,
    /// What is behind it.
    pub annex: Annex,
    /// The page that it is in.
    page: usize,
    /// The newest format of settings that the release in each slot reads, or 0 if that is unknown.
    formats: [u8; 2],
    /// Whether the boot loader is Espressif's.
    pub has_otadata: bool,
}

impl<F: NorFlash> Slots<F> {
    /// Bytes that are erased at once.
    const SECTOR: u32 = CHUNK.next_multiple_of(F::ERASE_SIZE) as u32;

    /// Reads the newest record. `slot` is the one that runs.
    pub fn new(mut flash: F, layout: Layout, slot: usize) -> Self {
        let pages = layout.records.map(|page| {
            let mut bytes = [0; Record::LEN];
            // A page that cannot be read has no record.
            let _ = flash.read(page, &mut bytes);
            bytes
        });
        let newest = Record::newest([&pages[0], &pages[1]]);
        let mut formats = newest.map_or([0; 2], |(page, _)| [0, 1].map(|slot| pages[page][Record::FORMATS + slot]));
        formats[slot] = format::own();
        let (page, record) = newest.unwrap_or((1, Record::default()));
        let mut bytes = [0; Annex::LEN];
        // A page that cannot be read has no annex.
        let _ = flash.read(layout.records[page] + Annex::AT, &mut bytes);
        let annex = newest.and_then(|_| Annex::decode(&bytes, record.count)).unwrap_or_default();
        Slots { flash, layout, slot, record, annex, page, formats, has_otadata: false }
    }

    /// The newest format of settings that all firmware in the flash reads. An erased slot never starts.
    pub fn common_format(&mut self) -> u8 {
        let (own, other) = (self.formats[self.slot], 1 - self.slot);
        let mut start = [0; Record::LEN];
        let is_erased = self.flash.read(self.layout.slots[other], &mut start).is_ok() && start == [0xff; Record::LEN];
        if is_erased { own } else { own.min(self.formats[other].max(BASE_FORMAT)) }
    }

    /// Call this before a release that reads settings up to `format` is written to the other slot. The record must not
    /// promise more than that, also if the release is never tried, nor a whole release there. Returns whether it does not.
    pub fn begin_loading(&mut self, format: u8) -> bool {
        let other = 1 - self.slot;
        let before = self.formats[other];
        if before <= format && self.annex.spare == Spare::Unknown {
            return true;
        }
        self.formats[other] = before.min(format);
        let annex = Annex { spare: Spare::Unknown, probation: Probation::Over, ..self.annex };
        let is_written = self.write_record(self.record, annex);
        if !is_written {
            self.formats[other] = before;
        }
        is_written
    }

    /// Call this when that release is complete. The next record says so.
    pub fn end_loading(&mut self, format: u8) {
        self.formats[1 - self.slot] = format;
    }

    /// Writes the chunk that begins `at` bytes into the other slot, and adds what is in the flash then to `hash`. Chunks must
    /// come in their order, because the first one of a sector erases it.
    pub fn write_chunk(&mut self, at: u32, chunk: &[u8], hash: &mut sha512::Hash) -> bool {
        let address = self.layout.slots[1 - self.slot] + at;
        // Some chips only write whole words.
        let (words, rest) = chunk.split_at(chunk.len() - chunk.len() % F::WRITE_SIZE);
        let mut block = [0xff; BLOCK];
        block[..rest.len()].copy_from_slice(rest);
        let last = &block[..rest.len().next_multiple_of(F::WRITE_SIZE)];
        let is_written = (!at.is_multiple_of(Self::SECTOR)
            || self.flash.erase(address, address + Self::SECTOR).is_ok())
            && (words.is_empty() || self.flash.write(address, words).is_ok())
            && (last.is_empty() || self.flash.write(address + words.len() as u32, last).is_ok());
        let read_back = |(part, from): (&[u8], u32)| {
            self.flash.read(from, &mut block).map(|()| hash.update(&block[..part.len()])).is_ok()
        };
        written(is_written && chunk.chunks(BLOCK).zip((address..).step_by(BLOCK)).all(read_back))
    }

    /// Prepares the one start of the release in the other slot. Returns the value for the register that the boot loader reads.
    pub fn begin_trial(&mut self, release: u32, attempt: u32, probation: Probation) -> Option<u32> {
        let other = 1 - self.slot;
        let mut record = Record { attempt, ..self.record };
        record.releases[other] = release;
        let mut annex = Annex { spare: Spare::Tried, probation, ..self.annex };
        annex.images[other] = None;
        self.try_other(record, annex)
    }

    /// Prepares one start of the previous release, as [`begin_trial`](Self::begin_trial) does. `None`: also if the board
    /// could not [roll back](Self::roll_back) to it.
    pub fn begin_comparison(&mut self, format: u8, has_lost: bool) -> Option<u32> {
        let annex = Annex { probation: Probation::Comparing { has_lost }, ..self.annex };
        if self.has_previous(format) { self.try_other(self.record, annex) } else { None }
    }

    fn try_other(&mut self, record: Record, annex: Annex) -> Option<u32> {
        let other = 1 - self.slot;
        // The record comes first, so that a release never starts without its number.
        let is_ready = self.write_record(record, annex)
            && (!self.has_otadata || written(otadata::begin_trial(&mut self.flash, other).is_ok()));
        is_ready.then_some(TRIAL + other as u32)
    }

    /// Confirms the release that runs, which is `image`. Its `next_key` replaces the everyday key.
    pub fn keep(&mut self, next_key: Option<[u8; 32]>, image: Option<ImageId>) -> bool {
        let key = next_key.unwrap_or(self.record.key);
        // The other slot is still the confirmed one, so it is whole.
        let mut annex = Annex { spare: self.checksum_of_other().map_or(Spare::Unknown, Spare::Previous), ..self.annex };
        annex.images[self.slot] = image;
        if annex.probation == Probation::Offered {
            annex.probation = Probation::Running { has_lost: false };
        }
        self.confirm(Record { slot: self.slot as u8, key, ..self.record }, annex)
    }

    /// Confirms the other slot again, if it still has the previous release, and that reads settings of this `format`. Returns
    /// whether the next start is that of the other slot.
    pub fn roll_back(&mut self, format: u8) -> bool {
        let annex = Annex { spare: Spare::CrashLoop, probation: Probation::Over, ..self.annex };
        self.has_previous(format) && self.confirm(Record { slot: 1 - self.slot as u8, ..self.record }, annex)
    }

    /// Confirms the release that runs again, because it has won the comparison.
    pub fn keep_previous(&mut self) {
        let annex = Annex { spare: Spare::LostServers, probation: Probation::Over, ..self.annex };
        self.confirm(Record { slot: self.slot as u8, ..self.record }, annex);
    }

    /// Sets the state of the probation. If the flash is worn out, that only holds until the next start.
    pub fn set_probation(&mut self, probation: Probation) {
        self.annex.probation = probation;
        self.write_record(self.record, self.annex);
    }

    /// Whether the slot that runs is the confirmed one.
    pub fn is_confirmed(&self) -> bool {
        usize::from(self.record.slot) == self.slot
    }

    fn has_previous(&mut self, format: u8) -> bool {
        let Spare::Previous(checksum) = self.annex.spare else { return false };
        self.is_confirmed()
            && self.formats[1 - self.slot].max(BASE_FORMAT) >= format
            && self.checksum_of_other() == Some(checksum)
    }

    /// Sets the key that replaces the everyday key of the settings. Zeros stand for none.
    pub fn set_key(&mut self, key: [u8; 32]) -> bool {
        key == self.record.key || self.write_record(Record { key, ..self.record }, self.annex)
    }

    fn confirm(&mut self, record: Record, annex: Annex) -> bool {
        let is_confirmed = self.write_record(record, annex);
        if is_confirmed && self.has_otadata {
            // The record has decided. If this fails, the next start makes up for it.
            written(otadata::confirm(&mut self.flash, record.slot.into()).is_ok());
        }
        is_confirmed
    }

    /// A checksum of the other slot, up to its first blank [`CHUNK`]. The length of an image that was written by cable, or by
    /// older firmware, is not known.
    fn checksum_of_other(&mut self) -> Option<u32> {
        let start = self.layout.slots[1 - self.slot];
        let mut block = [0; BLOCK];
        let mut sum = 0_u32;
        for chunk in (start..start + self.layout.slot_len).step_by(CHUNK) {
            let mut is_blank = true;
            for at in (chunk..chunk + CHUNK as u32).step_by(BLOCK) {
                self.flash.read(at, &mut block).ok()?;
                is_blank &= block == [0xff; BLOCK];
                sum = (sum.rotate_left(5) ^ crc::checksum(&block)).wrapping_mul(0x9e37_79b1);
            }
            if is_blank {
                return (chunk != start).then_some(sum);
            }
        }
        Some(sum)
    }

    /// Writes a record into the page that does not have the newest one. Returns whether it is there.
    fn write_record(&mut self, record: Record, annex: Annex) -> bool {
        let record = Record { count: self.record.count + 1, ..record };
        let page = 1 - self.page;
        let at = self.layout.records[page];
        let mut bytes = [0; Record::LEN];
        // The record comes last, so that it never counts without its annex.
        let is_there = self.flash.erase(at, at + Self::SECTOR).is_ok()
            && self.flash.write(at + Annex::AT, &annex.encode(record.count)).is_ok()
            && self.flash.write(at, &record.encode_with(self.formats)).is_ok()
            && self.flash.read(at, &mut bytes).is_ok()
            && Record::decode(&bytes) == Some(record);
        if is_there {
            (self.record, self.annex, self.page) = (record, annex, page);
        }
        written(is_there)
    }
}

fn written(is_there: bool) -> bool {
    if !is_there {
        log!(error, "the flash cannot be written");
    }
    is_there
}

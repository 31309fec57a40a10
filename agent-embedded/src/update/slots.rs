//! What an update writes into the flash: the image in the other slot, and the records.

use ed25519_compact::sha512;
use embassy_futures::yield_now;
use embedded_storage::nor_flash::NorFlash;
use heapless::Vec;

use super::{BASE_FORMAT, Image, Layout, Record, TRIAL, format, otadata};
use crate::fmt::log;

/// Bytes of an image that one key has.
pub(super) const PIECE: usize = 4096;

/// The flash of a board with two slots. Methods that return `false` or `None` have logged why.
pub(super) struct Slots<F> {
    pub flash: F,
    layout: Layout,
    /// The slot that runs.
    slot: usize,
    /// The newest record.
    pub record: Record,
    /// The page that it is in.
    page: usize,
    /// The newest format of settings that the release in each slot reads, or 0 if that is unknown.
    formats: [u8; 2],
    /// Whether the boot loader is Espressif's.
    pub has_otadata: bool,
}

impl<F: NorFlash> Slots<F> {
    /// Bytes that are erased at once.
    const SECTOR: u32 = PIECE.next_multiple_of(F::ERASE_SIZE) as u32;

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
        Slots { flash, layout, slot, record, page, formats, has_otadata: false }
    }

    /// The newest format of settings that all firmware in the flash reads. An erased slot never starts.
    pub fn common_format(&mut self) -> u8 {
        let (own, other) = (self.formats[self.slot], 1 - self.slot);
        let mut start = [0; Record::LEN];
        let is_erased = self.flash.read(self.layout.slots[other], &mut start).is_ok() && start == [0xff; Record::LEN];
        if is_erased { own } else { own.min(self.formats[other].max(BASE_FORMAT)) }
    }

    /// Call this before a release that reads settings up to `format` is written to the other slot. The record must not
    /// promise more than that, also if the release is never tried. Returns whether it does not.
    pub fn begin_loading(&mut self, format: u8) -> bool {
        let other = &mut self.formats[1 - self.slot];
        let before = *other;
        if before <= format {
            return true;
        }
        *other = format;
        let is_written = self.write_record(self.record);
        if !is_written {
            self.formats[1 - self.slot] = before;
        }
        is_written
    }

    /// Call this when that release is complete. The next record says so.
    pub fn end_loading(&mut self, format: u8) {
        self.formats[1 - self.slot] = format;
    }

    /// Writes the piece that begins `at` bytes into the other slot. Pieces must come in their order, because the first one of a
    /// sector erases it.
    pub fn write_piece(&mut self, at: u32, piece: &mut Vec<u8, PIECE>) -> bool {
        // Some chips only write whole words.
        while !piece.len().is_multiple_of(F::WRITE_SIZE) && piece.push(0xff).is_ok() {}
        let address = self.layout.slots[1 - self.slot] + at;
        let is_blank = !at.is_multiple_of(Self::SECTOR) || self.flash.erase(address, address + Self::SECTOR).is_ok();
        written(is_blank && self.flash.write(address, piece).is_ok())
    }

    /// Whether the other slot has this image.
    pub async fn has(&mut self, image: Image) -> bool {
        let (start, len) = (self.layout.slots[1 - self.slot], image.len as usize);
        let mut hash = sha512::Hash::new();
        let mut bytes = [0; 256];
        for at in (0..len).step_by(bytes.len()) {
            if self.flash.read(start + at as u32, &mut bytes).is_err() {
                log!(error, "the flash cannot be read");
                return false;
            }
            hash.update(&bytes[..(len - at).min(256)]);
            if at % PIECE == 0 {
                yield_now().await;
            }
        }
        let is_right = hash.finalize().first_chunk() == Some(&image.hash);
        if !is_right {
            log!(error, "the image has another hash than its ticket says");
        }
        is_right
    }

    /// Prepares the one start of the release in the other slot. Returns the value for the register that the boot loader reads.
    pub fn begin_trial(&mut self, release: u32, attempt: u32) -> Option<u32> {
        let other = 1 - self.slot;
        let mut record = Record { attempt, ..self.record };
        record.releases[other] = release;
        // The record comes first, so that a release never starts without its number.
        let is_ready = self.write_record(record)
            && (!self.has_otadata || written(otadata::begin_trial(&mut self.flash, other).is_ok()));
        is_ready.then_some(TRIAL + other as u32)
    }

    /// Confirms the release that runs. Its `next_key` replaces the everyday key.
    pub fn keep(&mut self, next_key: Option<[u8; 32]>) -> bool {
        let key = next_key.unwrap_or(self.record.key);
        let is_kept = self.write_record(Record { slot: self.slot as u8, key, ..self.record });
        if is_kept && self.has_otadata {
            // The record has decided. If this fails, the next start makes up for it.
            written(otadata::confirm(&mut self.flash, self.slot).is_ok());
        }
        is_kept
    }

    /// Writes a record into the page that does not have the newest one. Returns whether it is there.
    fn write_record(&mut self, record: Record) -> bool {
        let record = Record { count: self.record.count + 1, ..record };
        let page = 1 - self.page;
        let at = self.layout.records[page];
        let mut bytes = [0; Record::LEN];
        let is_there = self.flash.erase(at, at + Self::SECTOR).is_ok()
            && self.flash.write(at, &record.encode_with(self.formats)).is_ok()
            && self.flash.read(at, &mut bytes).is_ok()
            && Record::decode(&bytes) == Some(record);
        if is_there {
            (self.record, self.page) = (record, page);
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

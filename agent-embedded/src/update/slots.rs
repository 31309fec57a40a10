//! What an update does to the slots: the image in the other one, and the records. A [`Storage`] writes them.

use ed25519_compact::sha512;
use embedded_storage::nor_flash::NorFlash;

use super::{
    BASE_FORMAT, ImageId, Layout, Record, TRIAL,
    annex::{Annex, Probation, Spare},
    flash, format,
    storage::{BLOCK, Entry, Place, Storage, Written},
};
use crate::fmt::log;

/// The flash of a board with two slots. Methods that return `false` or `None` have logged why.
pub(super) struct Slots<F> {
    pub flash: F,
    pub layout: Layout,
    /// The slot that runs.
    pub slot: usize,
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
    /// Reads the newest record. `slot` is the one that runs.
    pub fn new(mut flash: F, layout: Layout, slot: usize) -> Self {
        let (page, entry) = flash::load(&mut flash, layout).unwrap_or((1, Entry::default()));
        Slots { page, ..Slots::with_entry(flash, layout, slot, entry) }
    }
}

impl<F: Storage> Slots<F> {
    /// `entry` is the newest one in `flash`.
    pub fn with_entry(flash: F, layout: Layout, slot: usize, entry: Entry) -> Self {
        let Entry { record, annex, mut formats } = entry;
        formats[slot] = format::own();
        Slots { flash, layout, slot, record, annex, page: 0, formats, has_otadata: false }
    }

    /// The newest format of settings that all firmware in the flash reads. An erased slot never starts.
    pub fn common_format(&mut self) -> u8 {
        let (own, other) = (self.formats[self.slot], 1 - self.slot);
        let mut start = [0; Record::LEN];
        let is_erased = self.flash.read_other(&self.place(), 0, &mut start) && start == [0xff; Record::LEN];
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
    /// come in their order.
    pub fn write_chunk(&mut self, at: u32, chunk: &[u8], hash: &mut sha512::Hash) -> bool {
        let (place, mut block) = (self.place(), [0; BLOCK]);
        let is_written = self.flash.write_other(&place, at, chunk);
        let read_back = |(part, from): (&[u8], u32)| {
            let is_read = self.flash.read_other(&place, from, &mut block);
            hash.update(&block[..part.len()]);
            is_read
        };
        written(is_written && chunk.chunks(BLOCK).zip((at..).step_by(BLOCK)).all(read_back))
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
        let entry = self.next_entry(record, annex);
        let done = self.flash.try_other(&self.place(), &entry);
        if done != Written::Nothing {
            self.adopt(&entry);
        }
        written(done == Written::All).then_some(TRIAL + 1 - self.slot as u32)
    }

    /// Confirms the release that runs, which is `image`. Its `next_key` replaces the everyday key.
    pub fn keep(&mut self, next_key: Option<[u8; 32]>, image: Option<ImageId>) -> bool {
        let key = next_key.unwrap_or(self.record.key);
        // The other slot is still the confirmed one, so it is whole.
        let spare = self.flash.checksum_of_other(&self.place()).map_or(Spare::Unknown, Spare::Previous);
        let mut annex = Annex { spare, ..self.annex };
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
            && self.flash.check_other(&self.place()) == Some(checksum)
    }

    /// Sets the key that replaces the everyday key of the settings. Zeros stand for none.
    pub fn set_key(&mut self, key: [u8; 32]) -> bool {
        key == self.record.key || self.write_record(Record { key, ..self.record }, self.annex)
    }

    fn confirm(&mut self, record: Record, annex: Annex) -> bool {
        self.change(record, annex, F::confirm)
    }

    fn write_record(&mut self, record: Record, annex: Annex) -> bool {
        self.change(record, annex, F::save)
    }

    /// Stores the next record by `write`. Returns whether it is there.
    fn change(&mut self, record: Record, annex: Annex, write: fn(&mut F, &Place, &Entry) -> bool) -> bool {
        let (place, entry) = (self.place(), self.next_entry(record, annex));
        let is_there = write(&mut self.flash, &place, &entry);
        if is_there {
            self.adopt(&entry);
        }
        written(is_there)
    }

    fn next_entry(&self, record: Record, annex: Annex) -> Entry {
        Entry { record: Record { count: self.record.count + 1, ..record }, annex, formats: self.formats }
    }

    fn adopt(&mut self, entry: &Entry) {
        (self.record, self.annex, self.page) = (entry.record, entry.annex, 1 - self.page);
    }

    /// The next record goes into the page that does not have the newest one.
    fn place(&self) -> Place {
        Place { layout: self.layout, slot: self.slot, page: 1 - self.page, has_otadata: self.has_otadata }
    }
}

pub(super) fn written(is_there: bool) -> bool {
    if !is_there {
        log!(error, "the flash cannot be written");
    }
    is_there
}

//! Slots and records in a flash that the firmware writes itself, for our boot loader or for Espressif's.

use embedded_storage::nor_flash::NorFlash;

use super::{
    CHUNK, Layout, Record,
    annex::Annex,
    otadata,
    slots::written,
    storage::{BLOCK, Entry, Place, Storage, Written},
};

/// Returns the newest entry, and the page that it is in.
pub(super) fn load<F: NorFlash>(flash: &mut F, layout: Layout) -> Option<(usize, Entry)> {
    let records = layout.records.map(|page| {
        let mut bytes = [0; Record::LEN];
        // A page that cannot be read has no record.
        let _ = flash.read(page, &mut bytes);
        bytes
    });
    let (page, _) = Record::newest([&records[0], &records[1]])?;
    let mut annex = [0; Annex::LEN];
    // A page that cannot be read has no annex.
    let _ = flash.read(layout.records[page] + Annex::AT, &mut annex);
    Entry::decode(&records[page], &annex).map(|entry| (page, entry))
}

/// Bytes that are erased at once.
const fn sector<F: NorFlash>() -> u32 {
    CHUNK.next_multiple_of(F::ERASE_SIZE) as u32
}

impl<F: NorFlash> Storage for F {
    const TAKES_SETTINGS: bool = true;

    /// The first chunk of a sector erases it.
    fn write_other(&mut self, place: &Place, at: u32, chunk: &[u8]) -> bool {
        let address = place.layout.slots[1 - place.slot] + at;
        // Some chips only write whole words.
        let (words, rest) = chunk.split_at(chunk.len() - chunk.len() % F::WRITE_SIZE);
        let mut block = [0xff; BLOCK];
        block[..rest.len()].copy_from_slice(rest);
        let last = &block[..rest.len().next_multiple_of(F::WRITE_SIZE)];
        (!at.is_multiple_of(sector::<F>()) || self.erase(address, address + sector::<F>()).is_ok())
            && (words.is_empty() || self.write(address, words).is_ok())
            && (last.is_empty() || self.write(address + words.len() as u32, last).is_ok())
    }

    fn read_other(&mut self, place: &Place, at: u32, bytes: &mut [u8]) -> bool {
        self.read(place.layout.slots[1 - place.slot] + at, bytes).is_ok()
    }

    fn save(&mut self, place: &Place, entry: &Entry) -> bool {
        let at = place.layout.records[place.page];
        let (mut record, annex) = entry.encode();
        // The record comes last, so that it never counts without its annex.
        self.erase(at, at + sector::<F>()).is_ok()
            && self.write(at + Annex::AT, &annex).is_ok()
            && self.write(at, &record).is_ok()
            && self.read(at, &mut record).is_ok()
            && Record::decode(&record) == Some(entry.record)
    }

    /// For our boot loader, the driver writes a register afterwards.
    fn try_other(&mut self, place: &Place, entry: &Entry) -> Written {
        // The record comes first, so that a release never starts without its number.
        if !self.save(place, entry) {
            Written::Nothing
        } else if place.has_otadata && otadata::begin_trial(self, 1 - place.slot).is_err() {
            Written::Entry
        } else {
            Written::All
        }
    }

    fn confirm(&mut self, place: &Place, entry: &Entry) -> bool {
        let is_confirmed = self.save(place, entry);
        if is_confirmed && place.has_otadata {
            // The record has decided. If this fails, the next start makes up for it.
            written(otadata::confirm(self, entry.record.slot.into()).is_ok());
        }
        is_confirmed
    }
}

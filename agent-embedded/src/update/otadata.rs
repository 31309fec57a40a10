//! Tells Espressif's boot loader which slot starts.
//!
//! It reads the partition `otadata`, which has two sectors with one entry each. Numbers are little-endian.
//!
//! | offset | bytes | content |
//! |---|---|---|
//! | 0 | 4 | sequence number. Odd ones are for the first slot |
//! | 4 | 20 | a label, which is not used |
//! | 24 | 4 | state |
//! | 28 | 4 | checksum of the sequence number alone |
//!
//! It starts the slot of the highest number whose checksum is right and whose state is neither `Invalid` nor `Aborted`, or else the
//! first slot. The boot loader that espflash writes never returns to an older entry by itself. So a new image gives itself up as
//! soon as it starts, and its entry only becomes `Valid` when it is confirmed.
//!
//! As on other chips, the [`Record`] says which slot is confirmed, because it must change together with the key. `otadata` follows it.

use agent_core::wire::crc;
use embedded_storage::nor_flash::NorFlash;

use super::{Layout, Record};

/// Where the partition `otadata` of an ESP32 begins, in bytes from the start of the flash.
pub const OTADATA: u32 = 0xD000;
/// Bytes from the first entry to the second one.
const SECTOR: u32 = 4096;

/// States of an entry.
const NEW: u32 = 0;
const VALID: u32 = 2;
const INVALID: u32 = 3;
const ABORTED: u32 = 4;

/// Makes every later start of an ESP32 that of the confirmed release. Call it first in `main`: a release that crashes before this
/// call starts for ever. `slot` is the one that runs, 0 or 1.
///
/// Returns whether the board must restart now. That is so if the power has failed while the other slot was being confirmed.
///
/// # Errors
/// The flash cannot be read or written. The next start may then be that of either slot.
pub fn end_otadata_trial<F: NorFlash>(flash: &mut F, layout: Layout, slot: usize) -> Result<bool, F::Error> {
    let mut pages = [[0; Record::LEN]; 2];
    for (at, page) in layout.records.into_iter().zip(&mut pages) {
        flash.read(at, page)?;
    }
    let confirmed = Record::newest([&pages[0], &pages[1]]).map_or(0, |(_, record)| record.slot.into());
    // The old release does this too, if the boot loader has refused the new image.
    if let Some(entry) = selected(flash)?.filter(|entry| entry.state != VALID && entry.slot() != confirmed) {
        Entry { state: ABORTED, ..entry }.write(flash)?;
    }
    Ok(confirm(flash, confirmed)? && slot != confirmed)
}

/// Makes `slot` the one that starts next, on trial.
pub(super) fn begin_trial<F: NorFlash>(flash: &mut F, slot: usize) -> Result<(), F::Error> {
    select(flash, slot, NEW)
}

/// Makes `slot` the one that always starts. Returns whether it was not.
pub(super) fn confirm<F: NorFlash>(flash: &mut F, slot: usize) -> Result<bool, F::Error> {
    if selected(flash)?.map_or(slot == 0, |entry| (entry.slot(), entry.state) == (slot, VALID)) {
        return Ok(false);
    }
    select(flash, slot, VALID).map(|()| true)
}

/// Writes an entry beside the one that counts, so that a power cut leaves that one.
fn select<F: NorFlash>(flash: &mut F, slot: usize, state: u32) -> Result<(), F::Error> {
    let (sector, last) = selected(flash)?.map_or((1, 0), |entry| (1 - entry.sector, entry.number));
    let step = if last as usize % 2 == slot { 1 } else { 2 };
    Entry { sector, number: last.wrapping_add(step), state }.write(flash)
}

/// The entry by which the boot loader decides.
fn selected<F: NorFlash>(flash: &mut F) -> Result<Option<Entry>, F::Error> {
    // Of equal numbers, the first sector's counts.
    let entries = [Entry::read(flash, 1)?, Entry::read(flash, 0)?].into_iter().flatten();
    Ok(entries.filter(|entry| ![INVALID, ABORTED].contains(&entry.state)).max_by_key(|entry| entry.number))
}

#[derive(Clone, Copy)]
struct Entry {
    /// 0 or 1.
    sector: u32,
    number: u32,
    state: u32,
}

impl Entry {
    fn slot(self) -> usize {
        self.number.wrapping_sub(1) as usize % 2
    }

    /// `None`: the sector is blank or damaged.
    fn read<F: NorFlash>(flash: &mut F, sector: u32) -> Result<Option<Self>, F::Error> {
        let mut words = [[0; 4]; 8];
        flash.read(OTADATA + sector * SECTOR, words.as_flattened_mut())?;
        let [number, .., state, sum] = words.map(u32::from_le_bytes);
        Ok((number != u32::MAX && sum == checksum(number)).then_some(Entry { sector, number, state }))
    }

    /// Writes all of it at once. If the number were written before the state, a power cut could leave it with an older `Valid`.
    fn write<F: NorFlash>(self, flash: &mut F) -> Result<(), F::Error> {
        let mut words = [u32::MAX; 8];
        (words[0], words[6], words[7]) = (self.number, self.state, checksum(self.number));
        let at = OTADATA + self.sector * SECTOR;
        flash.erase(at, at + SECTOR)?;
        flash.write(at, words.map(u32::to_le_bytes).as_flattened())
    }
}

/// Espressif's CRC-32 begins with zeros where the usual one begins with ones. That is the same as inverting the first four bytes.
fn checksum(number: u32) -> u32 {
    crc::checksum(&(!number).to_le_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flash_model::Model;

    /// The checksums are those in the tests of the crate esp-bootloader-esp-idf 0.5.
    #[test]
    fn entries_have_the_bytes_that_the_boot_loader_reads() {
        let entry =
            |number, state, sum: [u8; 4]| [&[number, 0, 0, 0][..], &[0xff; 20], &[state, 0, 0, 0], &sum].concat();
        let mut model = Model::<4, 4096, 0x1_0000>::new();
        assert_eq!(confirm(&mut &mut model, 0), Ok(false), "without entries, the first slot starts");
        begin_trial(&mut &mut model, 1).unwrap();
        assert_eq!(model.bytes[0xE000..][..32], entry(2, 0, [116, 55, 246, 85]));
        assert_eq!(confirm(&mut &mut model, 0), Ok(true));
        assert_eq!(model.bytes[0xD000..][..32], entry(3, 2, [17, 80, 74, 237]));
        assert_eq!(checksum(1).to_le_bytes(), [154, 152, 67, 71]);
    }
}

//! A copy of the key that a release has brought, in a part of the flash that flashing by cable does not erase. The
//! [`Record`](super::Record) has the original, but the cable erases it, and the replaced key of the settings would count again.
//!
//! Entries are appended, and the last whole one counts.
//!
//! | offset | bytes | content |
//! |---|---|---|
//! | 0 | 4 | `lcky` |
//! | 4 | 24 | the first bytes of the everyday key of the settings |
//! | 28 | 32 | the key that replaces it |
//! | 60 | 4 | CRC-32 of all before it, little-endian |

use agent_core::wire::crc;
use embedded_storage::nor_flash::NorFlash;

use super::{NewSettings, SettingsPages};
use crate::fmt::log;

const MARK: [u8; 4] = *b"lcky";
const LEN: usize = 64;
const ENTRIES: u32 = 30;
/// Where the log is in the page for new settings: behind their marks.
const IN_PAGE: u32 = 2176;
const _: () = assert!(NewSettings::MARKS[1] + 32 <= IN_PAGE && IN_PAGE + ENTRIES * LEN as u32 <= 4096);

/// Where the log begins, in bytes from the start of the flash.
#[derive(Clone, Copy)]
pub(super) struct KeyLog(pub u32);

impl KeyLog {
    pub fn of(pages: SettingsPages) -> Self {
        KeyLog(pages.new + IN_PAGE)
    }

    /// Returns the key that replaces `old`.
    pub fn replacement<F: NorFlash>(self, flash: &mut F, old: &[u8; 32]) -> Option<[u8; 32]> {
        let key = |entry: &[u8; LEN]| entry[28..].first_chunk().copied().filter(|new| *entry == encode(old, new));
        self.entries(flash).filter_map(|(_, entry)| key(&entry)).last()
    }

    /// Notes that `new` replaces `old`, unless the log says so already.
    pub fn note<F: NorFlash>(self, flash: &mut F, old: &[u8; 32], new: &[u8; 32]) {
        if self.replacement(flash, old) == Some(*new) {
            return;
        }
        let free = self.entries(flash).find(|(_, entry)| *entry == [0xff; LEN]);
        if free.is_none_or(|(at, _)| flash.write(at, &encode(old, new)).is_err()) {
            log!(error, "the update key cannot be saved: after flashing by cable, that of the settings counts again");
        }
    }

    fn entries<F: NorFlash>(self, flash: &mut F) -> impl Iterator<Item = (u32, [u8; LEN])> {
        (0..ENTRIES).filter_map(move |number| {
            let (at, mut entry) = (self.0 + number * LEN as u32, [0; LEN]);
            flash.read(at, &mut entry).ok().map(|()| (at, entry))
        })
    }
}

fn encode(old: &[u8; 32], new: &[u8; 32]) -> [u8; LEN] {
    let mut entry = [0; LEN];
    entry[..4].copy_from_slice(&MARK);
    entry[4..28].copy_from_slice(&old[..24]);
    entry[28..60].copy_from_slice(new);
    let sum = crc::checksum(&entry[..60]);
    entry[60..].copy_from_slice(&sum.to_le_bytes());
    entry
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flash_model::Model;

    const LOG: KeyLog = KeyLog(0);

    /// Boards keep these bytes for years, so they never change.
    #[test]
    fn an_entry_has_its_bytes() {
        let mut flash = Model::<4, 4096, 4096>::new();
        LOG.note(&mut &mut flash, &[1; 32], &[2; 32]);
        LOG.note(&mut &mut flash, &[1; 32], &[2; 32]);
        assert_eq!(flash.bytes[..65], [&b"lcky"[..], &[1; 24], &[2; 32], &[0x50, 0xfc, 0xe6, 0xfc], &[0xff]].concat());
    }

    #[test]
    fn the_last_whole_entry_for_the_key_of_the_settings_counts() {
        let mut flash = Model::<4, 4096, 4096>::new();
        LOG.note(&mut &mut flash, &[1; 32], &[2; 32]);
        for words in 0..16 {
            let mut flash = flash.clone().cut_after(words);
            LOG.note(&mut &mut flash, &[1; 32], &[3; 32]);
            flash.power_on();
            assert_eq!(LOG.replacement(&mut &mut flash, &[1; 32]), Some([2; 32]));
            LOG.note(&mut &mut flash, &[1; 32], &[3; 32]);
            assert_eq!(LOG.replacement(&mut &mut flash, &[1; 32]), Some([3; 32]));
            assert_eq!(LOG.replacement(&mut &mut flash, &[4; 32]), None);
        }
    }
}

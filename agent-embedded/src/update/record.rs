//! What the firmware tells the boot loader: records in flash, and a register that a reset leaves as it is.

use agent_core::wire::crc;

/// The value of the register that makes the next start a trial of the first slot. One more is for the second slot. On an
/// RP2040, the register is `SCRATCH0` of the watchdog, and on an STM32 it is `RTC_BKP0R`.
pub const TRIAL: u32 = 0x4c69_7400;

/// Where a chip has its slots and records, in bytes from the start of the flash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Where each of the two slots begins.
    pub slots: [u32; 2],
    /// Bytes of a slot.
    pub slot_len: u32,
    /// Where each of the two pages for records begins.
    pub records: [u32; 2],
}

impl Layout {
    /// Boards with an RP2040 and at least 2 MB of flash.
    pub const RP2040: Layout = Layout { slots: [0x4000, 0xF_F000], slot_len: 1004 << 10, records: [0x2000, 0x3000] };
    /// Boards with an STM32H743 and 2 MB of flash. The boot loader and each record have a sector of 128 KB.
    pub const STM32H743: Layout =
        Layout { slots: [0x6_0000, 0xE_0000], slot_len: 512 << 10, records: [0x2_0000, 0x4_0000] };
    /// Boards with an ESP32 and at least 4 MB of flash: the partitions `ota_0`, `ota_1` and `update`.
    pub const ESP32: Layout =
        Layout { slots: [0x1_0000, 0x20_0000], slot_len: 1984 << 10, records: [0x3F_9000, 0x3F_A000] };

    /// What the boot loader of a Cortex-M decides: the slot to start, or `None` if neither has a program. It is the one on `trial`,
    /// else the confirmed one, else the other one.
    ///
    /// The processor sees the flash at the address `flash`, and programs have their stack in the megabyte from the address `ram`.
    /// `read` returns the bytes at an offset in the flash.
    pub fn choose_slot(
        &self,
        trial: Option<usize>,
        flash: u32,
        ram: u32,
        read: impl Fn(u32) -> [u8; Record::LEN],
    ) -> Option<usize> {
        let [first, second] = self.records.map(&read);
        let confirmed = Record::newest([&first, &second]).map_or(0, |(_, record)| usize::from(record.slot & 1));
        // A program begins with the address of its stack, and that of its first instruction.
        let is_program = |slot: &usize| {
            let Some(&start) = self.slots.get(*slot) else { return false };
            let [a, b, c, d, e, f, g, h, ..] = read(start);
            let (stack, entry) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
            stack.wrapping_sub(ram) < 1 << 20 && entry.wrapping_sub(flash + start) < self.slot_len
        };
        [trial.unwrap_or(confirmed), confirmed, 1 - confirmed].into_iter().find(is_program)
    }
}

/// Says which slot is confirmed. There are two pages for records. A new one goes into the page that does not have the
/// newest one, so that a power cut leaves one of them whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// One more than in the record before.
    pub count: u32,
    /// The confirmed slot, 0 or 1.
    pub slot: u8,
    /// The number of the release in each slot, or 0 if it was written by cable.
    pub releases: [u32; 2],
    /// The attempt of the last order that was tried.
    pub attempt: u32,
    /// The everyday key, if a confirmed release has replaced that of the settings. Otherwise, zeros.
    pub key: [u8; 32],
}

impl Record {
    /// Bytes of a record.
    pub const LEN: usize = 64;
    const MARK: [u8; 4] = *b"lcbt";
    /// Where the checksum is.
    const SUM: usize = Self::LEN - 4;

    /// Where a byte for each slot has the newest format of settings that its release reads, or 0 if that is unknown.
    pub(super) const FORMATS: usize = 9;

    /// Returns the bytes for the flash.
    pub fn encode(&self) -> [u8; Self::LEN] {
        self.encode_with([0; 2])
    }

    /// Returns the bytes for the flash, with the [formats](Self::FORMATS) of both slots.
    pub(super) fn encode_with(&self, formats: [u8; 2]) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[Self::FORMATS..][..2].copy_from_slice(&formats);
        bytes[..4].copy_from_slice(&Self::MARK);
        bytes[8] = self.slot;
        for (at, number) in [(4, self.count), (12, self.releases[0]), (16, self.releases[1]), (20, self.attempt)] {
            bytes[at..at + 4].copy_from_slice(&number.to_le_bytes());
        }
        bytes[24..56].copy_from_slice(&self.key);
        let sum = crc::checksum(&bytes[..Self::SUM]);
        bytes[Self::SUM..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Reads a record. Returns `None` if there is none, or if it is damaged.
    pub fn decode(bytes: &[u8; Self::LEN]) -> Option<Self> {
        let word = |at: usize| u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        let is_whole =
            bytes[..4] == Self::MARK && bytes[8] < 2 && word(Self::SUM) == crc::checksum(&bytes[..Self::SUM]);
        let mut key = [0; 32];
        key.copy_from_slice(&bytes[24..56]);
        is_whole.then_some(Record {
            count: word(4),
            slot: bytes[8],
            releases: [word(12), word(16)],
            attempt: word(20),
            key,
        })
    }

    /// Returns the record that counts, and the number of its page. `pages` are the first bytes of both pages.
    pub fn newest(pages: [&[u8; Self::LEN]; 2]) -> Option<(usize, Self)> {
        match pages.map(Self::decode) {
            [Some(first), Some(second)] if second.count > first.count => Some((1, second)),
            [Some(first), _] => Some((0, first)),
            [None, second] => second.map(|second| (1, second)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: Record = Record { count: 5, slot: 1, releases: [16, 17], attempt: 1_766_433_600, key: [0; 32] };

    /// Boards keep these bytes for years, so they never change.
    #[test]
    fn a_record_has_its_bytes() {
        let mut bytes = [0; Record::LEN];
        let start = b"lcbt\x05\0\0\0\x01\0\0\0\x10\0\0\0\x11\0\0\0\x40\xa3\x49\x69";
        bytes[..24].copy_from_slice(start);
        bytes[60..].copy_from_slice(&[0x4d, 0x3b, 0xe9, 0x73]);
        assert_eq!(RECORD.encode(), bytes);
        assert_eq!(Record::decode(&bytes), Some(RECORD));
    }

    #[test]
    fn a_slot_without_a_program_does_not_start() {
        const LAYOUT: Layout = Layout::STM32H743;
        let choose = |trial, slots: [[u32; 2]; 2]| {
            LAYOUT.choose_slot(trial, 0x0800_0000, 0x2400_0000, |at| {
                let mut bytes = RECORD.encode();
                if let Some(slot) = LAYOUT.slots.iter().position(|start| *start == at) {
                    bytes[..8].copy_from_slice(slots[slot].map(u32::to_le_bytes).as_flattened());
                }
                bytes
            })
        };
        let (first, second) = ([0x2408_0000, 0x0806_0299], [0x2408_0000, 0x080E_0299]);
        assert_eq!([None, Some(0), Some(2)].map(|trial| choose(trial, [first, second])), [Some(1), Some(0), Some(1)]);
        // It is blank, damaged, for the other slot, or for another chip.
        for wrong in [[u32::MAX; 2], [0; 2], first, [0x2004_0000, second[1]]] {
            assert_eq!(choose(Some(1), [first, wrong]), Some(0));
            assert_eq!(choose(None, [second, wrong]), None);
        }
    }

    #[test]
    fn the_newest_whole_record_counts() {
        let blank = [0xff; Record::LEN];
        let (old, new) = (RECORD.encode(), Record { count: 6, slot: 0, ..RECORD }.encode());
        let newest = |pages: [&[u8; Record::LEN]; 2]| Record::newest(pages).map(|(page, record)| (page, record.count));
        assert_eq!(newest([&blank, &blank]), None);
        assert_eq!(newest([&blank, &old]), Some((1, 5)));
        assert_eq!(newest([&new, &old]), Some((0, 6)));
        assert_eq!(newest([&old, &new]), Some((1, 6)));
        for at in 0..Record::LEN {
            let mut damaged = new;
            damaged[at] ^= 0x10;
            assert_eq!(newest([&damaged, &old]), Some((1, 5)), "byte {at}");
        }
    }
}

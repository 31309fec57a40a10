//! What the firmware notes behind a [`Record`], in the same page. The boot loader and older firmware ignore it. A record of older
//! firmware has none, because its page was erased for it. Numbers are little-endian.
//!
//! | offset in the page | bytes | content |
//! |---|---|---|
//! | 64 | 4 | `lcbx` |
//! | 68 | 4 | the count of its record |
//! | 72 | 4 + 4 | the [`ImageId`] of each slot, or 0 |
//! | 80 | 4 | the slot that is not confirmed: 0 unknown, 1 tried, 2 previous release, 3 crash loop, 4 lost its servers, 5 no rollback |
//! | 84 | 4 | for the previous release, its checksum |
//! | 88 | 4 | the [`Probation`]: 0 over, 1 offered, 2 running, 4 comparing; one more if the new release has lost once |
//! | 92 | 32 + 4 | zeros; CRC-32 of all before it |

use agent_core::wire::crc;

use super::{ImageId, Record};

/// What is in the slot that is not confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Spare {
    /// Nothing, a part of a download, or what older firmware has left.
    #[default]
    Unknown,
    /// A release that is on trial, or was rolled back from it.
    Tried,
    /// The release that was confirmed before, with this checksum.
    Previous(u32),
    /// A confirmed release that was rolled back because of a crash loop.
    CrashLoop,
    /// A confirmed release that was rolled back because it had lost all servers.
    LostServers,
    /// A release that has started without being on trial, and has gone back by itself. Only firmware in C has this.
    NoRollback,
}

/// Whether the newest release is compared with the previous one if it loses all servers. `has_lost`: that one has been better once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Probation {
    /// It is not. Older firmware writes this, because it would not know how to end a comparison.
    #[default]
    Over,
    /// The release is on trial, and the previous one knows comparisons.
    Offered,
    /// It is confirmed, and has not had a server for long yet.
    Running { has_lost: bool },
    /// The previous release is on trial.
    Comparing { has_lost: bool },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Annex {
    pub images: [Option<ImageId>; 2],
    pub spare: Spare,
    pub probation: Probation,
}

const MARK: u32 = u32::from_le_bytes(*b"lcbx");
const WORDS: usize = 16;

impl Annex {
    /// Where it is in the page.
    pub const AT: u32 = Record::LEN as u32;
    pub const LEN: usize = 4 * WORDS;

    pub fn encode(&self, count: u32) -> [u8; Self::LEN] {
        let [first, second] = self.images.map(|image| image.map_or(0, |id| id.0));
        let (spare, checksum) = match self.spare {
            Spare::Unknown => (0, 0),
            Spare::Tried => (1, 0),
            Spare::Previous(checksum) => (2, checksum),
            Spare::CrashLoop => (3, 0),
            Spare::LostServers => (4, 0),
            Spare::NoRollback => (5, 0),
        };
        let probation = match self.probation {
            Probation::Over => 0,
            Probation::Offered => 1,
            Probation::Running { has_lost } => 2 + u32::from(has_lost),
            Probation::Comparing { has_lost } => 4 + u32::from(has_lost),
        };
        let words = [MARK, count, first, second, spare, checksum, probation];
        let mut bytes = [0; Self::LEN];
        bytes[..28].copy_from_slice(words.map(u32::to_le_bytes).as_flattened());
        let sum = crc::checksum(&bytes[..Self::LEN - 4]);
        bytes[Self::LEN - 4..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Reads the annex of the record with this `count`. `None`: there is none, or it is damaged.
    pub fn decode(bytes: &[u8; Self::LEN], count: u32) -> Option<Self> {
        let words: [u32; WORDS] = core::array::from_fn(|at| u32::from_le_bytes(bytes.as_chunks().0[at]));
        let [mark, own_count, first, second, spare, checksum, probation, .., sum] = words;
        let spare = match spare {
            1 => Spare::Tried,
            2 => Spare::Previous(checksum),
            3 => Spare::CrashLoop,
            4 => Spare::LostServers,
            5 => Spare::NoRollback,
            _ => Spare::Unknown,
        };
        let probation = match probation {
            1 => Probation::Offered,
            2 | 3 => Probation::Running { has_lost: probation == 3 },
            4 | 5 => Probation::Comparing { has_lost: probation == 5 },
            _ => Probation::Over,
        };
        let images = [first, second].map(|id| (id != 0).then_some(ImageId(id)));
        ((mark, own_count, sum) == (MARK, count, crc::checksum(&bytes[..Self::LEN - 4]))).then_some(Annex {
            images,
            spare,
            probation,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Boards keep these bytes for years, so they never change.
    #[test]
    fn an_annex_has_its_bytes() {
        let annex = Annex { images: [None, Some(ImageId(0x0102_0304))], spare: Spare::Previous(9), ..Annex::default() };
        let mut bytes = [0; Annex::LEN];
        bytes[..24].copy_from_slice(b"lcbx\x05\0\0\0\0\0\0\0\x04\x03\x02\x01\x02\0\0\0\x09\0\0\0");
        bytes[60..].copy_from_slice(&[0x0b, 0x32, 0x61, 0x78]);
        assert_eq!(annex.encode(5), bytes);
        assert_eq!(Annex::decode(&bytes, 5), Some(annex));
        assert_eq!(Annex::decode(&bytes, 6), None);
        for at in 0..Annex::LEN {
            let mut damaged = bytes;
            damaged[at] ^= 1;
            assert_eq!(Annex::decode(&damaged, 5), None, "byte {at}");
        }
    }

    /// The same for the states of a probation.
    #[test]
    fn a_probation_has_its_numbers() {
        let [running, comparing] =
            [|has_lost| Probation::Running { has_lost }, |has_lost| Probation::Comparing { has_lost }];
        let all =
            [Probation::Over, Probation::Offered, running(false), running(true), comparing(false), comparing(true)];
        for (number, probation) in (0..).zip(all) {
            let annex = Annex { spare: Spare::LostServers, probation, ..Annex::default() };
            let bytes = annex.encode(5);
            assert_eq!(bytes[16..28], [4, 0, 0, 0, 0, 0, 0, 0, number, 0, 0, 0]);
            assert_eq!(Annex::decode(&bytes, 5), Some(annex));
        }
    }
}

//! The record that firmware in C saves for its updates, in format 1. Numbers are little-endian.
//!
//! | offset | bytes | content |
//! |---|---|---|
//! | 0 | 64 + 64 | a [`Record`] and its [`Annex`] |
//! | 128 | 4 | `lcsd` |
//! | 132 | 4 | the [`Intent`]: 0 none, 1 try, 2 keep, 3 return, 4 prove |
//! | 136 | 8 + 8 | length and checksum of the firmware in each slot |
//! | 152 | 8 | the first bytes of the everyday key of the settings, which the key of the record replaces |
//! | 160 | 32 | for the intent to keep, the record's key before that |
//! | 192 | 4 | CRC-32 of all before it |

use agent_core::wire::crc;

use crate::update::{
    Record,
    annex::Annex,
    storage::{Content, Entry},
};

const MARK: u32 = u32::from_le_bytes(*b"lcsd");
/// Where the parts begin.
const WORDS: usize = Record::LEN + Annex::LEN;
const SETTINGS_KEY: usize = 152;
const OLD_KEY: usize = 160;
const SUM: usize = 192;
const LEN: usize = SUM + 4;

/// What the boot loader was about to be told.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Intent {
    #[default]
    None,
    /// To start the slot that is not confirmed, once.
    Try,
    /// To confirm the record's slot, which runs.
    Keep { old_key: [u8; 32] },
    /// To start the record's slot, which then confirms itself.
    Return,
    /// Nothing. The firmware is from a cable, and has yet to show that it can save while it runs.
    Prove,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Saved {
    pub entry: Entry,
    pub intent: Intent,
    /// The firmware that the record's releases are about. A length of 0: it is unknown.
    pub contents: [Content; 2],
    pub settings_key: [u8; 8],
}

impl Saved {
    pub fn encode(&self) -> [u8; LEN] {
        let (intent, old_key) = match self.intent {
            Intent::None => (0, [0; 32]),
            Intent::Try => (1, [0; 32]),
            Intent::Keep { old_key } => (2, old_key),
            Intent::Return => (3, [0; 32]),
            Intent::Prove => (4, [0; 32]),
        };
        let ((record, annex), [first, second]) = (self.entry.encode(), self.contents);
        let words = [MARK, intent, first.len, first.sum, second.len, second.sum];
        let mut bytes = [0; LEN];
        bytes[..Record::LEN].copy_from_slice(&record);
        bytes[Record::LEN..WORDS].copy_from_slice(&annex);
        bytes[WORDS..SETTINGS_KEY].copy_from_slice(words.map(u32::to_le_bytes).as_flattened());
        bytes[SETTINGS_KEY..OLD_KEY].copy_from_slice(&self.settings_key);
        bytes[OLD_KEY..SUM].copy_from_slice(&old_key);
        let sum = crc::checksum(&bytes[..SUM]);
        bytes[SUM..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Reads the start of `bytes`. `None`: they are blank or damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; LEN] = bytes.first_chunk()?;
        let word = |at: usize| u32::from_le_bytes(bytes.as_chunks().0[at / 4]);
        if word(WORDS) != MARK || word(SUM) != crc::checksum(&bytes[..SUM]) {
            return None;
        }
        let intent = match word(WORDS + 4) {
            1 => Intent::Try,
            2 => Intent::Keep { old_key: *bytes[OLD_KEY..].first_chunk()? },
            3 => Intent::Return,
            4 => Intent::Prove,
            _ => Intent::None,
        };
        Some(Saved {
            entry: Entry::decode(bytes.first_chunk()?, bytes[Record::LEN..].first_chunk()?)?,
            intent,
            contents: [WORDS + 8, WORDS + 16].map(|at| Content { len: word(at), sum: word(at + 4) }),
            settings_key: *bytes[SETTINGS_KEY..].first_chunk()?,
        })
    }
}

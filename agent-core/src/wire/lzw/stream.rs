//! Decodes a stream, with the codes themselves as its table.
//!
//! Codes are numbered from the last clear. Entry 258 + k is the text of code number k, followed by the first byte of the
//! text of code number k + 1. Finding that byte means walking a chain of entries to its start, so it is cached: on hosts
//! for every code, and on boards for one in 16.

use super::{CLEAR, Codes, END, ENTRIES, FIRST_FREE, LzwError};

/// One of this many codes has its first byte cached.
const GROUP: usize = if cfg!(feature = "compress") { 1 } else { BOARD_GROUP };
pub(super) const BOARD_GROUP: usize = 16;
/// Bytes for all codes that define entries. Each is accessed as three bytes.
const CODES: usize = position(ENTRIES) / 8 + 3;
/// Bytes of memory that an [`Inflater`] needs.
pub const INFLATER_MEMORY: usize = memory_len(GROUP);

/// Bytes of output that are passed on at once.
const PIECE: usize = 128;
/// The work limit, in table lookups per byte of output. The states of clusters need less than 5, and long runs of one
/// pattern about 20. Only chains that were built to avoid the cache need more.
const MAX_LOOKUPS: usize = 32;
/// Lookups by which a stream may exceed that rate for a moment: about 0.1 s on a 20 MHz Cortex-M3.
const MAX_EXCESS: usize = 1 << 16;

pub(super) const fn memory_len(group: usize) -> usize {
    CODES + ENTRIES / group + 1
}

/// The bit at which code number `k` is stored. Codes keep their width of 9 to 12 bits.
const fn position(k: usize) -> usize {
    9 * k + k.saturating_sub(255) + k.saturating_sub(767) + k.saturating_sub(1791)
}

/// Where the first byte of code number `k` is cached, if it is. A hash picks the code of each group, because repetitive
/// data has chains with a regular step.
pub(super) fn cache_index(k: usize, group: usize) -> Option<usize> {
    let picked = ((k / group) as u32).wrapping_mul(0x9e37_79b1) >> 28;
    (k % group == picked as usize % group).then_some(CODES + k / group)
}

/// Decodes a stream as it arrives. The table is in memory that the caller lends with every call: at least
/// [`INFLATER_MEMORY`] bytes, which nothing else may change between the first call and the last.
#[derive(Clone, Copy, Debug)]
pub struct Inflater {
    codes: Codes,
    ended: bool,
    /// Lookups beyond [`MAX_LOOKUPS`] per byte of output.
    excess: usize,
}

impl Default for Inflater {
    fn default() -> Self {
        Inflater::new()
    }
}

impl Inflater {
    /// An inflater at the start of a stream.
    pub const fn new() -> Self {
        Inflater { codes: Codes::new(), ended: false, excess: 0 }
    }

    /// True once the end code has been read. Later bytes do not belong to the data.
    pub const fn ended(&self) -> bool {
        self.ended
    }

    /// Takes one byte of input; calls `sink` with pieces of output in order. Bytes after the end are ignored.
    ///
    /// # Errors
    /// `BadCode` for damaged data. `TooLong` if `memory` is too short, or the data exceeds the work limit.
    pub fn push(&mut self, memory: &mut [u8], byte: u8, sink: &mut dyn FnMut(&[u8])) -> Result<(), LzwError> {
        self.push_with::<GROUP>(memory, byte, sink)
    }

    pub(super) fn push_with<const GROUP: usize>(
        &mut self,
        memory: &mut [u8],
        byte: u8,
        sink: &mut dyn FnMut(&[u8]),
    ) -> Result<(), LzwError> {
        let memory = memory.get_mut(..memory_len(GROUP)).ok_or(LzwError::TooLong)?;
        if self.ended {
            return Ok(());
        }
        self.codes.push(byte);
        // A code is longer than a byte, so at most one is complete now.
        match self.codes.next() {
            None => {}
            Some(END) => self.ended = true,
            Some(code) if code > self.codes.hi() => return Err(LzwError::BadCode),
            Some(code) => {
                Table::<GROUP> { memory, excess: &mut self.excess }.expand(self.codes.count.into(), code, sink)?;
                self.codes.advance();
            }
        }
        Ok(())
    }
}

/// The codes since the last clear, followed by the cache. A code only refers to earlier ones, so every walk ends.
struct Table<'a, const GROUP: usize> {
    memory: &'a mut [u8],
    excess: &'a mut usize,
}

impl<const GROUP: usize> Table<'_, GROUP> {
    /// The code for the text of `entry` without its last byte.
    fn prefix(&mut self, entry: u16) -> u16 {
        *self.excess += 1;
        let at = position(usize::from(entry) - FIRST_FREE);
        let Some(&[a, b, c]) = self.memory.get(at / 8..at / 8 + 3) else { return 0 };
        let mask = u32::MAX >> (u32::from(entry) - 1).leading_zeros();
        (u32::from_le_bytes([a, b, c, 0]) >> (at % 8) & mask) as u16
    }

    fn first_byte(&mut self, mut code: u16) -> u8 {
        while code >= CLEAR {
            if let Some(index) = cache_index(usize::from(code) - FIRST_FREE, GROUP) {
                return self.memory[index];
            }
            code = self.prefix(code);
        }
        code as u8
    }

    /// Stores `code` as code number `k`, and writes its text.
    fn expand(&mut self, k: usize, code: u16, sink: &mut dyn FnMut(&[u8])) -> Result<(), LzwError> {
        let (mut first, mut len) = (code, 1);
        while first >= CLEAR {
            (first, len) = (self.prefix(first), len + 1);
        }
        if k <= ENTRIES {
            let at = position(k);
            let place = &mut self.memory[at / 8..at / 8 + 3];
            let bits = u32::from(place[0]) & ((1 << (at % 8)) - 1) | u32::from(code) << (at % 8);
            place.copy_from_slice(&bits.to_le_bytes()[..3]);
            if let Some(index) = cache_index(k, GROUP) {
                self.memory[index] = first as u8;
            }
        }
        // The chain leads from the last byte to the first, so it is walked once for each piece.
        let (mut piece, mut start) = ([first as u8; PIECE], 0);
        while start < len {
            let mut entry = code;
            for at in (start.max(1)..len).rev() {
                if let Some(byte) = piece.get_mut(at - start) {
                    // An entry ends with the byte with which the next one begins.
                    *byte = self.first_byte(entry + 1);
                }
                if *self.excess > MAX_EXCESS {
                    return Err(LzwError::TooLong);
                }
                entry = self.prefix(entry);
            }
            let piece = &piece[..PIECE.min(len - start)];
            *self.excess = self.excess.saturating_sub(MAX_LOOKUPS * piece.len());
            sink(piece);
            start += PIECE;
        }
        Ok(())
    }
}

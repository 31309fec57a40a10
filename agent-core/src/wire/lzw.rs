//! LZW as Go's `compress/lzw` writes it: least significant bit first, 8-bit literals, codes of 9 to 12 bits
//! (gossip.md §4).
//!
//! There are three functions for different amounts of memory:
//!
//! - [`inflate`] decodes a whole datagram. It needs only two bytes of table per code, because every table entry is a
//!   part of the output, which is still in memory.
//! - [`Inflater`] decodes a stream of any length in fixed memory, which is 5.6 KB on boards.
//! - [`deflate`] encodes, for servers and std clients (feature `compress`).

mod stream;
#[cfg(all(test, feature = "compress"))]
mod tests;

pub use stream::{INFLATER_MEMORY, Inflater};

use super::envelope::MAX_PLAIN;

/// The code that resets the table.
const CLEAR: u16 = 256;
/// The code that ends the data.
const END: u16 = 257;
/// First width of a code, in bits.
#[cfg(feature = "compress")]
const FIRST_WIDTH: u8 = 9;
/// Largest width of a code, in bits.
const MAX_WIDTH: u8 = 12;
/// No code.
#[cfg(feature = "compress")]
const NONE: u16 = 0xffff;
/// Codes that can be defined: 258 to 4095.
const ENTRIES: usize = (1 << MAX_WIDTH) - FIRST_FREE;
/// First code that can be defined.
const FIRST_FREE: usize = 258;

/// Why data cannot be decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LzwError {
    /// A code that is not defined yet.
    BadCode,
    /// The end code never came.
    CutShort,
    /// More output than there is room for, or a stream that takes too much work for its output.
    TooLong,
}

/// Reads the stream of codes: knows the current width and which code is defined next (gossip.md §4, "Reader"). All zero
/// bits at the start.
#[derive(Clone, Copy, Debug)]
struct Codes {
    bits: u32,
    available: u8,
    /// Codes since the last clear, counted up to the first one that defines nothing because the table is full.
    count: u16,
}

impl Codes {
    const fn new() -> Self {
        Codes { bits: 0, available: 0, count: 0 }
    }

    /// The highest code in use; the next entry gets this number.
    fn hi(&self) -> u16 {
        END + self.count.min(ENTRIES as u16)
    }

    fn push(&mut self, byte: u8) {
        self.bits |= u32::from(byte) << self.available;
        self.available += 8;
    }

    /// The next complete code. Codes that clear the table are handled here.
    fn next(&mut self) -> Option<u16> {
        loop {
            let width = (u16::BITS - self.hi().leading_zeros()) as u8;
            self.available = self.available.checked_sub(width)?;
            let code = (self.bits & ((1 << width) - 1)) as u16;
            self.bits >>= width;
            if code != CLEAR {
                return Some(code);
            }
            self.count = 0;
        }
    }

    fn advance(&mut self) {
        self.count += u16::from(self.count <= ENTRIES as u16);
    }
}

/// Bytes of table for `input` bytes of input: a `u16` for each of the codes, which have nine bits at least.
const fn table_len(input: usize) -> usize {
    2 * (8 * input / 9 + 1)
}

/// Bytes of scratch that [`inflate`] needs for its table, with `input` bytes of input. A datagram needs none: its table
/// (2.5 KB) is on the stack, which is far from its peak while a datagram is unpacked.
pub const fn inflate_table(input: usize) -> usize {
    if input <= MAX_PLAIN { 0 } else { table_len(input) }
}

/// Decodes all of `input` and returns the output. `scratch` must have room for the table (see [`inflate_table`]) and
/// for the output.
///
/// `table[k]` is the offset in the output at which the text of code number k begins. Entry 258 + k is that text and the
/// byte that follows it in the output. So no strings need to be stored.
#[inline(never)] // the table must be off the stack when the messages are handled
pub fn inflate<'s>(input: &[u8], scratch: &'s mut [u8]) -> Result<&'s [u8], LzwError> {
    let (table, out) = scratch.split_at_mut_checked(inflate_table(input.len())).ok_or(LzwError::TooLong)?;
    let table = if table.is_empty() { &mut [0; table_len(MAX_PLAIN)] } else { table };
    let mut codes = Codes::new();
    let mut len = 0;
    for &byte in input {
        codes.push(byte);
        while let Some(code) = codes.next() {
            // Entry 4095 ends where the text of code number 3838 begins, so no later offset is needed.
            let count = usize::from(codes.count);
            if count <= ENTRIES {
                let start = u16::try_from(len).map_err(|_| LzwError::TooLong)?;
                table.get_mut(2 * count..2 * count + 2).ok_or(LzwError::TooLong)?.copy_from_slice(&start.to_le_bytes());
            }
            if code < CLEAR {
                *out.get_mut(len).ok_or(LzwError::TooLong)? = code as u8;
                len += 1;
            } else if code == END {
                return Ok(&out[..len]);
            } else if code > codes.hi() {
                return Err(LzwError::BadCode);
            } else {
                let at = 2 * (usize::from(code) - FIRST_FREE);
                let Some(&[a, b, c, d]) = table.get(at..at + 4) else { return Err(LzwError::BadCode) };
                let from = usize::from(u16::from_le_bytes([a, b]));
                let size = usize::from(u16::from_le_bytes([c, d])) - from + 1;
                if len + size > out.len() {
                    return Err(LzwError::TooLong);
                }
                // Copy byte by byte: the last byte of an entry that was defined just now is the first one written here.
                for at in from..from + size {
                    out[len] = out[at];
                    len += 1;
                }
            }
            codes.advance();
        }
    }
    Err(LzwError::CutShort)
}

/// Bytes of scratch that [`deflate`] needs: a hash table of 2 × 4,096 entries of 4 bytes.
#[cfg(feature = "compress")]
pub const DEFLATE_MEMORY: usize = 4 * HASH;

#[cfg(feature = "compress")]
const HASH: usize = 2 << MAX_WIDTH;

/// Encodes `input` into `out`; `None` when it does not fit. `leading_clear` begins with a clear code, as newer Go does.
#[cfg(feature = "compress")]
pub fn deflate(input: &[u8], leading_clear: bool, memory: &mut [u8], out: &mut [u8]) -> Option<usize> {
    let mut bits = BitWriter { out, len: 0, bits: 0, available: 0 };
    let memory = memory.get_mut(..DEFLATE_MEMORY)?;
    memory.fill(0);
    let (mut width, mut hi) = (FIRST_WIDTH, END);
    if leading_clear || input.is_empty() {
        bits.put(CLEAR, width)?;
    }
    let mut pending = NONE;
    for &byte in input {
        if pending == NONE {
            pending = u16::from(byte);
            continue;
        }
        let key = (u32::from(pending) << 8) | u32::from(byte);
        let slot = match find(memory, key) {
            Ok(code) => {
                pending = code;
                continue;
            }
            Err(slot) => slot,
        };
        bits.put(pending, width)?;
        pending = u16::from(byte);
        match step(&mut width, &mut hi) {
            Step::Define => memory[slot..slot + 4].copy_from_slice(&((key << 12) | u32::from(hi)).to_le_bytes()),
            Step::Clear => {
                bits.put(CLEAR, width)?;
                (width, hi) = (FIRST_WIDTH, END);
                memory.fill(0);
            }
        }
    }
    if pending != NONE {
        bits.put(pending, width)?;
        if let Step::Clear = step(&mut width, &mut hi) {
            bits.put(CLEAR, width)?;
            width = FIRST_WIDTH;
        }
    }
    bits.put(END, width)?;
    bits.flush()
}

#[cfg(feature = "compress")]
enum Step {
    Define,
    Clear,
}

/// What happens after each emitted code (gossip.md §4, "Writer").
#[cfg(feature = "compress")]
fn step(width: &mut u8, hi: &mut u16) -> Step {
    *hi += 1;
    if *hi == 1 << *width {
        *width += 1;
    }
    if *hi == (1 << MAX_WIDTH) - 1 { Step::Clear } else { Step::Define }
}

/// The code of a key (prefix and byte), or the offset of a free entry for it. An entry has 32 bits: 20 for the key, and
/// 12 for the code.
#[cfg(feature = "compress")]
fn find(memory: &[u8], key: u32) -> Result<u16, usize> {
    let mut slot = (key.wrapping_mul(0x9e37_79b1) >> 19) as usize % HASH;
    loop {
        let at = 4 * slot;
        let entry = u32::from_le_bytes([memory[at], memory[at + 1], memory[at + 2], memory[at + 3]]);
        // A defined code is at least 258, so zero is free.
        if entry == 0 {
            return Err(at);
        }
        if entry >> 12 == key {
            return Ok((entry & 0xfff) as u16);
        }
        slot = (slot + 1) % HASH;
    }
}

#[cfg(feature = "compress")]
struct BitWriter<'a> {
    out: &'a mut [u8],
    len: usize,
    bits: u32,
    available: u8,
}

#[cfg(feature = "compress")]
impl BitWriter<'_> {
    fn put(&mut self, code: u16, width: u8) -> Option<()> {
        self.bits |= u32::from(code) << self.available;
        self.available += width;
        while self.available >= 8 {
            self.byte()?;
            self.available -= 8;
        }
        Some(())
    }

    fn byte(&mut self) -> Option<()> {
        *self.out.get_mut(self.len)? = self.bits as u8;
        self.bits >>= 8;
        self.len += 1;
        Some(())
    }

    fn flush(mut self) -> Option<usize> {
        if self.available > 0 {
            self.byte()?;
        }
        Some(self.len)
    }
}

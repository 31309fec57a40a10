//! A board's latest log lines, in RAM that a reset leaves as it is. `lictor device logs` reads them (channel.md §9).
//!
//! The ring contains records: one byte with the length of the content, one with the [`Kind`], and the content. A new record
//! overwrites the oldest ones. A position counts all bytes since the ring was empty.
//!
//! ```
//! use agent_core::log_ring::{Code, Kind, LogRing};
//!
//! // In firmware, this static is in a section that the start does not overwrite, such as `.uninit`.
//! static MEMORY: LogRing<[core::sync::atomic::AtomicU8; 1024]> = LogRing::new();
//! let ring: &LogRing = &MEMORY;
//! ring.resume(Code::NONE);
//! ring.begin(Kind::Warning);
//! ring.push(&1500_u32.to_le_bytes());
//! ring.push(b"the door is open");
//! ring.finish();
//! ```

use core::sync::atomic::{
    AtomicU8, AtomicU32,
    Ordering::{Acquire, Relaxed, Release},
    fence,
};

use crate::wire::{
    entries::{Entries, keys},
    msgpack::Writer,
};

/// The smallest ring, in bytes. The longest record fits into it.
pub const MIN_BYTES: usize = HEAD as usize + MAX_CONTENT;
/// The longest content of a record, in bytes. The rest of a longer line is cut off.
pub const MAX_CONTENT: usize = 255;

/// Bytes of a record before its content.
const HEAD: u32 = 2;
/// Bytes of the ring in one call to a server. The call's other fields fit into the rest of the smallest buffer.
const CHUNK: u32 = 320;
/// Marks memory that contains a ring of this format. It is combined with the size.
const MARK: u32 = 0x6c6f_6701;
/// The ring is emptied at this position, so that positions never wrap around.
const LAST_POSITION: u32 = 1 << 31;

/// What a record contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// An error: the time in milliseconds as four bytes, little endian, and then text.
    Error = 1,
    /// A warning, in the same form.
    Warning = 2,
    /// A normal event, in the same form.
    Info = 3,
    /// A frame of defmt, without its encoding for streams.
    Defmt = 4,
    /// Where the firmware has faulted, and perhaps its callers: addresses of four bytes, little endian.
    Backtrace = 5,
    /// The board was reset. The content is the [`Code`] that has written the records before this one.
    Reset = 6,
}

/// Identifies a firmware by its machine code, so that its log is only decoded with the right ELF file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Code(pub(crate) [u32; 3]);

impl Code {
    /// For firmware that only logs text.
    pub const NONE: Code = Code([0; 3]);

    /// The firmware that has `bytes` at `address`. They must be within one section of its ELF file, usually `.text`.
    pub fn of(address: u32, bytes: impl IntoIterator<Item = u8>) -> Self {
        // FNV-1a.
        let add = |(len, hash): (u32, u32), byte| (len + 1, (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        let (len, hash) = bytes.into_iter().fold((0, 0x811c_9dc5), add);
        Code([address, len, hash])
    }

    /// The address of the bytes that identify the firmware, and their number.
    pub const fn place(self) -> (u32, u32) {
        (self.0[0], self.0[1])
    }

    /// The hash of these bytes.
    pub const fn hash(self) -> u32 {
        self.0[2]
    }

    /// Reads the content of a [`Kind::Reset`]. `None`: it does not have 12 bytes.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (&[address, len, hash], []) = bytes.as_chunks() else { return None };
        Some(Code([address, len, hash].map(u32::from_le_bytes)))
    }
}

/// The ring. Any content of its memory is valid. Call [`LogRing::resume`] once after each start, before anything else.
///
/// Only one task or interrupt handler may write at a time. The agent reads without a lock.
#[repr(C)]
pub struct LogRing<B: ?Sized = [AtomicU8]> {
    mark: AtomicU32,
    /// Changes whenever positions begin at 0 again. 0: the agent has not chosen one yet.
    id: AtomicU32,
    /// The position of the oldest record.
    oldest: AtomicU32,
    /// The position after the newest complete record.
    end: AtomicU32,
    /// The position after the bytes of the record that is being written.
    cursor: AtomicU32,
    /// The firmware that writes.
    code: [AtomicU32; 3],
    bytes: B,
}

impl<const N: usize> LogRing<[AtomicU8; N]> {
    /// Memory for a ring of `N` bytes, at least [`MIN_BYTES`]. It takes 32 more. A reference to it converts to `&LogRing`.
    #[allow(clippy::new_without_default, reason = "a default value would lose its section")]
    pub const fn new() -> Self {
        const { assert!(N >= MIN_BYTES, "a log ring has at least 257 bytes") };
        LogRing {
            mark: AtomicU32::new(0),
            id: AtomicU32::new(0),
            oldest: AtomicU32::new(0),
            end: AtomicU32::new(0),
            cursor: AtomicU32::new(0),
            code: [const { AtomicU32::new(0) }; 3],
            bytes: [const { AtomicU8::new(0) }; N],
        }
    }
}

impl LogRing {
    /// Keeps the records from before the reset if they are intact, and otherwise empties the ring. `code` is the firmware
    /// that runs now.
    pub fn resume(&self, code: Code) {
        let mark = MARK ^ self.size();
        if self.mark.load(Relaxed) == mark && self.is_intact() {
            self.begin(Kind::Reset);
            self.code.iter().for_each(|word| self.push(&word.load(Relaxed).to_le_bytes()));
            self.finish();
        } else {
            self.empty(0);
            self.mark.store(mark, Relaxed);
        }
        self.code.iter().zip(code.0).for_each(|(place, word)| place.store(word, Relaxed));
    }

    /// Adds a record.
    pub fn write(&self, kind: Kind, content: &[u8]) {
        self.begin(kind);
        self.push(content);
        self.finish();
    }

    /// Begins a record, and drops one that was not finished.
    pub fn begin(&self, kind: Kind) {
        if self.end.load(Relaxed) >= LAST_POSITION {
            self.empty(self.id.load(Relaxed).wrapping_add(1));
        }
        self.cursor.store(self.end.load(Relaxed), Relaxed);
        self.append(0);
        self.append(kind as u8);
    }

    /// Appends to the record that has begun, up to [`MAX_CONTENT`] bytes.
    pub fn push(&self, content: &[u8]) {
        let room = self.begun().map_or(0, |len| MAX_CONTENT - usize::from(len));
        content.iter().take(room).for_each(|byte| self.append(*byte));
    }

    /// Completes the record that has begun. Only now can it be read.
    pub fn finish(&self) {
        if let Some(len) = self.begun() {
            self.set(self.end.load(Relaxed), len);
            self.end.store(self.cursor.load(Relaxed), Release);
        }
    }

    /// Gives a ring that was just emptied its ID.
    pub(crate) fn name(&self, id: u32) {
        if self.id.load(Relaxed) == 0 {
            self.id.store(id, Relaxed);
        }
    }

    /// Writes the field `Log` of `Board.Poll`: the bytes from position `from`, or from the oldest record if that is gone.
    pub(crate) fn emit(&self, w: &mut Writer<'_>, from: u32) {
        let (oldest, end) = (self.oldest.load(Acquire), self.end.load(Acquire));
        let from = if (oldest..=end).contains(&from) { from } else { oldest };
        let len = end.saturating_sub(from).min(CHUNK);
        let mut entries = Entries::new(w, keys!("Code", "Data", "End", "From", "Oldest", "Ring"));
        let code = entries.value();
        code.raw_head(size_of::<Code>());
        self.code.iter().for_each(|word| code.bytes(&word.load(Relaxed).to_le_bytes()));
        let data = entries.value();
        data.raw_head(len as usize);
        (from..from + len).for_each(|position| data.byte(self.get(position)));
        // Read again: it shows the server whether an interrupt handler has overwritten the bytes meanwhile.
        fence(Acquire);
        for number in [end, from, self.oldest.load(Relaxed), self.id.load(Relaxed)] {
            entries.uint(number.into());
        }
    }

    fn size(&self) -> u32 {
        self.bytes.len() as u32
    }

    fn slot(&self, position: u32) -> Option<&AtomicU8> {
        self.bytes.get(position.checked_rem(self.size())? as usize)
    }

    fn get(&self, position: u32) -> u8 {
        self.slot(position).map_or(0, |slot| slot.load(Relaxed))
    }

    fn set(&self, position: u32, byte: u8) {
        if let Some(slot) = self.slot(position) {
            slot.store(byte, Relaxed);
        }
    }

    /// The position of the record after the one at `position`.
    fn after(&self, position: u32) -> u32 {
        position.saturating_add(HEAD + u32::from(self.get(position)))
    }

    /// The length of the content so far. `None`: no record has begun.
    fn begun(&self) -> Option<u8> {
        self.cursor.load(Relaxed).wrapping_sub(self.end.load(Relaxed)).wrapping_sub(HEAD).try_into().ok()
    }

    fn append(&self, byte: u8) {
        let (cursor, oldest) = (self.cursor.load(Relaxed), self.oldest.load(Relaxed));
        if cursor.wrapping_sub(oldest) >= self.size() {
            self.oldest.store(self.after(oldest).min(self.end.load(Relaxed)), Relaxed);
            fence(Release);
        }
        self.set(cursor, byte);
        self.cursor.store(cursor.wrapping_add(1), Relaxed);
    }

    /// Whether the lengths of the records lead from the oldest one to the end.
    fn is_intact(&self) -> bool {
        let (mut position, end) = (self.oldest.load(Relaxed), self.end.load(Relaxed));
        if end.wrapping_sub(position) > self.size() {
            return false;
        }
        while position < end {
            position = self.after(position);
        }
        position == end
    }

    fn empty(&self, id: u32) {
        [&self.end, &self.oldest, &self.cursor].iter().for_each(|position| position.store(0, Relaxed));
        self.id.store(id, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wire::msgpack::Reader;

    type Memory = LogRing<[AtomicU8; 300]>;

    /// The position and the bytes that a server gets.
    fn read(ring: &LogRing, from: u32) -> (u32, Vec<u8>) {
        let mut out = [0; 512];
        ring.emit(&mut Writer::new(&mut out), from);
        let mut reader = Reader::new(&out);
        reader.map().unwrap();
        (0..3).for_each(|_| _ = reader.skip().unwrap());
        let data = reader.raw().unwrap().to_vec();
        (0..3).for_each(|_| _ = reader.skip().unwrap());
        (reader.u32().unwrap(), data)
    }

    #[test]
    fn finished_records_survive_a_reset() {
        let (ring, old): (&LogRing, _) = (&Memory::new(), Code::of(0x100, *b"a"));
        ring.resume(old);
        ring.write(Kind::Info, b"one");
        ring.begin(Kind::Error);
        ring.push(b"the reset comes here");
        ring.resume(Code::of(0x100, *b"b"));
        ring.write(Kind::Defmt, b"2");
        // Commands of later releases must read this format.
        let expected = b"\x03\x03one\x0c\x06\x00\x01\0\0\x01\0\0\0\x2c\x29\x0c\xe4\x01\x042";
        assert_eq!(read(ring, 0), (0, expected.to_vec()));
        assert_eq!(Code::parse(&expected[7..19]), Some(old));
        assert_eq!(read(ring, 19), (19, b"\x01\x042".to_vec()));
        assert_eq!(read(ring, 23).0, 0, "a position beyond the end is from another ring");
    }

    #[test]
    fn positions_never_wrap_around() {
        let ring: &LogRing = &Memory::new();
        ring.resume(Code::NONE);
        [&ring.oldest, &ring.end].iter().for_each(|position| position.store(LAST_POSITION, Relaxed));
        ring.name(7);
        ring.write(Kind::Info, b"a");
        assert_eq!((read(ring, 0), ring.id.load(Relaxed)), ((0, b"\x01\x03a".to_vec()), 8));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn keeps_the_newest_records_that_fit(lengths in prop::collection::vec(0..280_usize, 1..20)) {
            let ring: &LogRing = &Memory::new();
            ring.resume(Code::NONE);
            let mut records = Vec::new();
            for (nth, len) in lengths.into_iter().enumerate() {
                let content = vec![nth as u8; len];
                ring.write(Kind::Info, &content);
                let kept = &content[..len.min(MAX_CONTENT)];
                records.push([&[kept.len() as u8, 3], kept].concat());
            }
            while records.concat().len() > 300 {
                records.remove(0);
            }
            prop_assert_eq!(read(ring, 0).1, records.concat());
        }

        /// After a brown-out, some of the memory is as it was, and some is not.
        #[test]
        fn any_memory_becomes_a_ring(oldest: u32, len in 0..400_u32, bytes in prop::collection::vec(0..4_u8, 300)) {
            let ring: &LogRing = &Memory::new();
            ring.resume(Code::NONE);
            ring.oldest.store(oldest, Relaxed);
            ring.end.store(oldest.wrapping_add(len), Relaxed);
            ring.bytes.iter().zip(bytes).for_each(|(slot, byte)| slot.store(byte, Relaxed));
            ring.resume(Code::NONE);
            ring.write(Kind::Info, b"new");
            prop_assert!(ring.is_intact() && read(ring, 0).1.ends_with(b"\x03\x03new"));
        }
    }
}

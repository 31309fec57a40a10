//! The report of a crash. A board keeps it in RAM that a reset leaves as it is, until a server has stored it (channel.md §12).
//!
//! After a rollback, one release reads what another one has written, and servers store these words. So the format never changes.
//!
//! | word | content |
//! |---|---|
//! | 0 | the checksum of the words from 2 on |
//! | 1 | bits 0 to 7: how often it has happened. The others: its ID, or 0 until the agent has chosen one |
//! | 2 | bits 0 to 7: the format, 1. Bits 8 to 15: the kind of [`Cause`]. Bit 16: the callers are from a scan |
//! | 3 | the release, or 2³² − 1 |
//! | 4 to 6 | the [`Code`] |
//! | 7 to 11 | the values of the cause |
//! | 12, 13 | the program counter, and the return address register |
//! | 14 to 35 | return addresses, the innermost first. Unused ones are 0 |
//! | 36 to 46 | for a scan, 16 bits for each of these: the words between the stack pointer and it |

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

use crate::{log_ring::Code, wire::msgpack::Writer};

/// Maximum number of return addresses. Besides 16 callers, they have room for the frames of a panic handler, or for the stale
/// addresses that a scan finds.
pub const MAX_CALLERS: usize = 22;
/// The size of a report, in bytes.
pub const BYTES: usize = 4 * WORDS;

const CHECKSUM: usize = 0;
const ID_AND_COUNT: usize = 1;
const HEAD: usize = 2;
const RELEASE: usize = 3;
const CODE: usize = 4;
const VALUES: usize = 7;
const PC: usize = 12;
const LR: usize = 13;
const CALLERS: usize = 14;
const DEPTHS: usize = CALLERS + MAX_CALLERS;
const WORDS: usize = DEPTHS + MAX_CALLERS / 2;

const FORMAT: u8 = 1;
const IS_SCAN: u32 = 1 << 16;
const NO_RELEASE: u32 = u32::MAX;

/// Why firmware has crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    /// A kind that this version does not know.
    Unknown,
    /// A panic or a failed assertion, with the words of `agent_embedded::update::Panic`. They are 0 if it has no place.
    Panic([u32; 5]),
    /// The watchdog was about to reset the board.
    Hang,
    /// A fault of a Cortex-M. A Cortex-M0 has neither register, so both are 0 there.
    CortexM {
        /// Its register CFSR.
        status: u32,
        /// MMFAR or BFAR, if `status` says that one of them is valid.
        address: u32,
    },
    /// An exception of a RISC-V processor.
    RiscV {
        /// Its register `mcause`.
        cause: u32,
        /// Its register `mtval`.
        value: u32,
    },
}

/// A return address on the stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Caller {
    /// The address behind the call.
    pub address: u32,
    /// For a scan, the bytes between the stack pointer and this word.
    pub depth: u32,
}

/// The report of a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crash([u32; WORDS]);

impl Crash {
    /// A crash of the firmware `code` at the address `pc`, without callers. `lr` is the return address register, or 0.
    pub fn new(cause: Cause, code: Code, release: Option<u32>, pc: u32, lr: u32) -> Self {
        let (kind, values) = match cause {
            Cause::Unknown => (0, [0; 5]),
            Cause::Panic(place) => (1, place),
            Cause::Hang => (2, [0; 5]),
            Cause::CortexM { status, address } => (3, [status, address, 0, 0, 0]),
            Cause::RiscV { cause, value } => (4, [cause, value, 0, 0, 0]),
        };
        let mut words = [0; WORDS];
        words[ID_AND_COUNT] = 1;
        words[HEAD] = u32::from(FORMAT) | kind << 8;
        words[RELEASE] = release.unwrap_or(NO_RELEASE);
        words[CODE..VALUES].copy_from_slice(&code.0);
        words[VALUES..PC].copy_from_slice(&values);
        words[PC] = pc;
        words[LR] = lr;
        Crash(words)
    }

    /// Sets a caller that the frame pointers lead to. One beyond [`MAX_CALLERS`] is dropped.
    pub fn set_caller(&mut self, index: usize, address: u32) {
        if index < MAX_CALLERS {
            self.0[CALLERS + index] = address;
        }
    }

    /// Sets a word that looks like a return address, and lies `words` above the stack pointer. Call it once for each index.
    pub fn set_candidate(&mut self, index: usize, address: u32, words: u16) {
        if index < MAX_CALLERS {
            self.0[HEAD] |= IS_SCAN;
            self.0[CALLERS + index] = address;
            self.0[DEPTHS + index / 2] |= u32::from(words) << (index % 2 * 16);
        }
    }

    /// Reads a report. Missing bytes at its end count as zeros. `None`: it is damaged, or has another format.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut padded = [0; BYTES];
        padded.get_mut(..bytes.len())?.copy_from_slice(bytes);
        let (words, _) = padded.as_chunks();
        Some(Crash(core::array::from_fn(|index| u32::from_le_bytes(words[index])))).filter(Crash::is_intact)
    }

    /// The bytes that [`Crash::parse`] reads.
    pub fn to_bytes(&self) -> [u8; BYTES] {
        let mut words = self.0;
        words[CHECKSUM] = self.checksum();
        core::array::from_fn(|index| words[index / 4].to_le_bytes()[index % 4])
    }

    /// The same without its ID and its count. They are equal for crashes with the same firmware, cause and backtrace.
    pub fn content_bytes(&self) -> [u8; BYTES] {
        let mut content = self.clone();
        content.0[ID_AND_COUNT] = 1;
        content.to_bytes()
    }

    /// Tells it from the board's other reports. A board may send one again, also with a higher [count](Crash::count).
    pub fn id(&self) -> u32 {
        self.0[ID_AND_COUNT] >> 8
    }

    /// How often the firmware has crashed in this way before a server had the report, up to 255.
    pub fn count(&self) -> u8 {
        (self.0[ID_AND_COUNT] as u8).max(1)
    }

    /// Why the firmware has crashed.
    pub fn cause(&self) -> Cause {
        let values: [u32; 5] = core::array::from_fn(|index| self.0[VALUES + index]);
        match (self.0[HEAD] >> 8) as u8 {
            1 => Cause::Panic(values),
            2 => Cause::Hang,
            3 => Cause::CortexM { status: values[0], address: values[1] },
            4 => Cause::RiscV { cause: values[0], value: values[1] },
            _ => Cause::Unknown,
        }
    }

    /// The release that has crashed, which is 0 for firmware from a cable. `None`: the firmware does not know it.
    pub fn release(&self) -> Option<u32> {
        Some(self.0[RELEASE]).filter(|release| *release != NO_RELEASE)
    }

    /// Identifies the ELF file of the firmware that has crashed.
    pub fn code(&self) -> Code {
        Code(core::array::from_fn(|index| self.0[CODE + index]))
    }

    /// Where the processor was.
    pub fn pc(&self) -> u32 {
        self.0[PC]
    }

    /// Its return address register. That only is the first caller if the function had not saved it yet.
    pub fn lr(&self) -> u32 {
        self.0[LR]
    }

    /// Whether the callers are from a scan of the stack, which also finds those of calls that had returned.
    pub fn is_scan(&self) -> bool {
        self.0[HEAD] & IS_SCAN != 0
    }

    /// The return addresses, the innermost first.
    pub fn callers(&self) -> impl Iterator<Item = Caller> {
        let all = (0..MAX_CALLERS).map(|index| {
            let words = (self.0[DEPTHS + index / 2] >> (index % 2 * 16)) as u16;
            Caller { address: self.0[CALLERS + index], depth: 4 * u32::from(words) }
        });
        all.take_while(|caller| caller.address != 0)
    }

    /// FNV-1a over words. The rotation lets their high bits reach the low ones.
    fn checksum(&self) -> u32 {
        self.0[HEAD..].iter().fold(0x811c_9dc5, |sum: u32, word| (sum ^ word).wrapping_mul(0x0100_0193).rotate_left(13))
    }

    fn is_intact(&self) -> bool {
        self.0[HEAD] as u8 == FORMAT && self.0[CHECKSUM] == self.checksum()
    }
}

/// Room for one report, [`BYTES`] long. Any content is valid.
///
/// Keep it in a section that the start of the program does not overwrite. With OTA updates, all releases must have it at the same
/// address.
#[repr(C)]
pub struct CrashMemory([AtomicU32; WORDS]);

impl CrashMemory {
    /// Memory without a report.
    #[allow(clippy::new_without_default, reason = "a default value would lose its section")]
    pub const fn new() -> Self {
        CrashMemory([const { AtomicU32::new(0) }; WORDS])
    }

    /// Keeps a report. An earlier one that no server has yet stays instead, and counts this crash too if both are equal.
    pub fn keep(&self, crash: &Crash) {
        let earlier = self.load();
        if !earlier.is_intact() {
            for (place, word) in self.0.iter().zip(&crash.0) {
                place.store(*word, Relaxed);
            }
            self.0[CHECKSUM].store(crash.checksum(), Relaxed);
        } else if earlier.0[HEAD..] == crash.0[HEAD..] && earlier.count() < u8::MAX {
            self.0[ID_AND_COUNT].store(earlier.0[ID_AND_COUNT] + 1, Relaxed);
        }
    }

    /// The report that no server has yet.
    pub fn report(&self) -> Option<Crash> {
        Some(self.load()).filter(Crash::is_intact)
    }

    /// Gives a report without an ID one from `random`. Returns whether there is a report.
    pub(crate) fn prepare(&self, random: u32) -> bool {
        let crash = self.load();
        if crash.id() == 0 {
            self.0[ID_AND_COUNT].store(crash.0[ID_AND_COUNT] | (random | 1) << 8, Relaxed);
        }
        crash.is_intact()
    }

    /// Writes the value of the field `Crash` of `Board.Poll`.
    pub(crate) fn emit(&self, w: &mut Writer<'_>) {
        w.raw_head(BYTES);
        for word in &self.0 {
            w.bytes(&word.load(Relaxed).to_le_bytes());
        }
    }

    /// A server has stored the report.
    pub(crate) fn clear(&self) {
        self.0[HEAD].store(0, Relaxed);
    }

    fn load(&self) -> Crash {
        let mut crash = Crash([0; WORDS]);
        for (word, place) in crash.0.iter_mut().zip(&self.0) {
            *word = place.load(Relaxed);
        }
        crash
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn fault(pc: u32) -> Crash {
        let cause = Cause::CortexM { status: 0x8200, address: 4 };
        let mut crash = Crash::new(cause, Code::of(0x1000_4000, *b"code"), Some(17), pc, 0x1000_5001);
        crash.set_candidate(0, 0x1000_6001, 3);
        crash.set_candidate(1, 0x1000_7001, 500);
        crash
    }

    /// The file is never written again.
    #[test]
    fn format_1_is_read_and_written_unchanged() {
        let stored = include_bytes!("../vectors/crash-format-1.bin");
        let crash = Crash::parse(stored).unwrap();
        assert_eq!(crash.cause(), Cause::CortexM { status: 0x8200, address: 4 });
        assert_eq!((crash.release(), crash.code()), (Some(17), Code::of(0x1000_4000, *b"code")));
        assert_eq!((crash.pc(), crash.lr(), crash.id(), crash.count()), (0x1000_4abc, 0x1000_5001, 0, 1));
        let callers: Vec<_> = crash.callers().map(|caller| (caller.address, caller.depth)).collect();
        assert_eq!((crash.is_scan(), callers), (true, vec![(0x1000_6001, 12), (0x1000_7001, 2000)]));
        assert_eq!(fault(0x1000_4abc).to_bytes(), *stored);
    }

    #[test]
    fn each_cause_has_its_number() {
        let causes = [
            Cause::Unknown,
            Cause::Panic([1, 2, 3, 4, 5]),
            Cause::Hang,
            Cause::CortexM { status: 1, address: 2 },
            Cause::RiscV { cause: 5, value: 9 },
        ];
        for (number, cause) in (0..).zip(causes) {
            let bytes = Crash::new(cause, Code::NONE, None, 0, 0).to_bytes();
            let crash = Crash::parse(&bytes).unwrap();
            assert_eq!((bytes[9], crash.cause(), crash.release()), (number, cause, None));
        }
    }

    #[test]
    fn the_first_report_stays_until_it_is_cleared() {
        let memory = CrashMemory::new();
        assert!(memory.report().is_none() && !memory.prepare(7));
        memory.keep(&fault(100));
        assert!(memory.prepare(7));
        let mut other_caller = fault(100);
        other_caller.set_caller(1, 0x1000_8001);
        [fault(200), other_caller, fault(100)].iter().for_each(|crash| memory.keep(crash));
        assert!(memory.prepare(9));
        let report = memory.report().unwrap();
        assert_eq!((report.pc(), report.id(), report.count()), (100, 7, 2));

        (0..300).for_each(|_| memory.keep(&fault(100)));
        assert_eq!(memory.report().map(|report| (report.id(), report.count())), Some((7, 255)));

        memory.clear();
        assert_eq!(memory.report(), None);
        memory.keep(&fault(200));
        assert_eq!(memory.report().map(|report| (report.pc(), report.id(), report.count())), Some((200, 0, 1)));
    }

    proptest! {
        #[test]
        fn a_damaged_report_is_refused(index in 4 * HEAD..BYTES, change in 1..=u8::MAX) {
            let mut bytes = fault(100).to_bytes();
            bytes[index] ^= change;
            prop_assert_eq!(Crash::parse(&bytes), None);
        }

        #[test]
        fn random_bytes_are_no_report(bytes in prop::collection::vec(any::<u8>(), 0..2 * BYTES)) {
            prop_assert_eq!(Crash::parse(&bytes), None);
        }
    }
}

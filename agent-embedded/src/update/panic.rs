//! Where firmware has panicked.

use core::fmt;

use agent_core::wire::{crc, rpc::Text};

/// Bytes of a file's name, without `.rs`.
const NAME: usize = 16;

/// The file and the line of a panic. [`Display`](fmt::Display) writes them as `main.rs:83`.
///
/// `mod.rs` and `lib.rs` have the last folder before them that is not `src`, as in `wifi/mod.rs:919`. If that makes more than
/// 16 bytes without `.rs`, the name or the folder is cut, and then ends with `*`.
///
/// A fault of the processor has an address instead, such as `0x10004abc`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Panic {
    /// Printable ASCII, filled up with zeros.
    name: [u8; NAME],
    /// 0 if `name` is an address.
    line: u16,
}

impl Panic {
    /// The panic in `line` of the file with this `path`.
    pub fn new(path: &str, line: u32) -> Self {
        let mut parts = path.as_bytes().rsplit(|byte| matches!(byte, b'/' | b'\\'));
        let file = parts.next().unwrap_or_default();
        let file = file.strip_suffix(b".rs").unwrap_or(file);
        let mut name = [0; NAME];
        let mut len = 0;
        if matches!(file, b"mod" | b"lib")
            && let Some(folder) = parts.find(|folder| !matches!(*folder, b"" | b"src"))
        {
            len = copy_name(folder, &mut name[..NAME - "/mod".len()]);
            name[len] = b'/';
            len += 1;
        }
        copy_name(file, &mut name[len..]);
        Panic { name, line: line.try_into().unwrap_or(u16::MAX) }
    }

    /// The fault of the processor at this `address`.
    pub fn at_address(address: u32) -> Self {
        let mut name = *b"0x00000000\0\0\0\0\0\0";
        for (nth, digit) in name[2..10].iter_mut().rev().enumerate() {
            *digit = b"0123456789abcdef"[(address >> (4 * nth)) as usize & 15];
        }
        Panic { name, line: 0 }
    }

    /// Its text, without the code for formatting.
    pub fn text(&self) -> Text<28> {
        let mut text = Text::EMPTY;
        text.push(self.name.split(|byte| *byte == 0).next().unwrap_or_default());
        if !self.is_address() {
            text.push(b".rs:");
            text.push_number(self.line.into());
        }
        text
    }

    fn is_address(&self) -> bool {
        let [b'0', b'x', digits @ .., 0, _, _, _, _, _] = &self.name else { return false };
        self.line == 0 && digits.iter().all(u8::is_ascii_hexdigit)
    }

    /// Reads that text.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let Some((file, line)) = text.rsplit_once(':') else {
            return Some(Panic::new(text, 0)).filter(Panic::is_address);
        };
        Some(Panic::new(file, line.parse().ok()?))
    }

    /// The words that a chip keeps: the name, the line, and 16 bits of a CRC-32 of both. Numbers are little-endian.
    pub fn encode(&self) -> [u32; 5] {
        let mut bytes = [0; 20];
        bytes[..NAME].copy_from_slice(&self.name);
        bytes[NAME..18].copy_from_slice(&self.line.to_le_bytes());
        let sum = crc::checksum(&bytes[..18]) as u16;
        bytes[18..].copy_from_slice(&sum.to_le_bytes());
        core::array::from_fn(|at| u32::from_le_bytes(bytes.as_chunks().0[at]))
    }

    /// Reads these words. `None`: they have no panic, as after a power cut.
    pub fn decode(words: [u32; 5]) -> Option<Self> {
        let name = *words.map(u32::to_le_bytes).as_flattened().first_chunk()?;
        let panic = Panic { name, line: words[4] as u16 };
        (name[0] != 0 && name.is_ascii() && panic.encode() == words).then_some(panic)
    }
}

/// Copies as much of `name` as fits into `room`, and returns that length.
fn copy_name(name: &[u8], room: &mut [u8]) -> usize {
    for (place, byte) in room.iter_mut().zip(name) {
        *place = if byte.is_ascii_graphic() { *byte } else { b'?' };
    }
    if name.len() > room.len()
        && let Some(last) = room.last_mut()
    {
        *last = b'*';
    }
    name.len().min(room.len())
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text().as_str())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// After a rollback, one release reads what another one has written. So these words never change.
    #[test]
    fn a_panic_has_its_words() {
        let (panic, words) = (Panic::new("src/main.rs", 83), [0x6e69_616d, 0, 0, 0, 0x84e3_0053]);
        assert_eq!((panic.encode(), Panic::decode(words)), (words, Some(panic)));
        assert_eq!([[0; 5], [u32::MAX; 5], [0x6e69_616d, 0, 0, 0, 0x53]].map(Panic::decode), [None; 3]);
        assert_eq!(panic.to_string(), "main.rs:83");
        assert_eq!(Panic::new("C:\\a\\temperature_sensor.rs", 70_000).to_string(), "temperature_sen*.rs:65535");
    }

    #[test]
    fn common_names_keep_their_folder() {
        for (path, text) in [
            ("/crates/esp-radio-0.18.0/src/wifi/mod.rs", "wifi/mod.rs:9"),
            ("/crates/esp-hal-1.1.2/src/exception_handler/mod.rs", "exception_h*/mod.rs:9"),
            ("C:\\crates\\cyw43-0.7.0\\src\\lib.rs", "cyw43-0.7.0/lib.rs:9"),
            ("src/lib.rs", "lib.rs:9"),
            ("src/wifi/module.rs", "module.rs:9"),
        ] {
            let panic = Panic::new(path, 9);
            assert_eq!(panic.to_string(), text);
            assert_eq!(Panic::parse(text), Some(panic));
        }
    }

    /// These words never change either. Firmware before 0.3 shows them as `0x10004abc.rs:0`.
    #[test]
    fn a_fault_has_its_address() {
        let fault = Panic::at_address(0x1000_4abc);
        assert_eq!(fault.encode()[..4], [0x3031_7830, 0x6134_3030, 0x6362, 0]);
        assert_eq!(Panic::decode(fault.encode()), Some(fault));
        assert_eq!(fault.to_string(), "0x10004abc");
        assert_eq!(["0x10004abc", "0x10004abc.rs:0"].map(Panic::parse), [Some(fault); 2]);
        assert_eq!(["main", "0x1000", "0x10004abcd"].map(Panic::parse), [None; 3]);
    }

    proptest! {
        #[test]
        fn any_text_of_a_board_is_read(file in "(?s).{0,30}", line: u32) {
            let panic = Panic::parse(&format!("{file}:{line}")).unwrap();
            prop_assert!(panic.to_string().bytes().all(|byte| byte.is_ascii_graphic()));
            prop_assert_eq!(Panic::parse(&panic.to_string()), Some(panic));
        }
    }
}

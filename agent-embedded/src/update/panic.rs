//! Where firmware has panicked.

use core::fmt;

use agent_core::wire::{crc, rpc::Text};

/// Bytes of a file's name, without its folders and `.rs`.
const NAME: usize = 16;

/// The file and the line of a panic. [`Display`](fmt::Display) writes them as `main.rs:83`. A name of more than 16 bytes
/// is cut, and then ends with `*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Panic {
    /// Printable ASCII, filled up with zeros.
    name: [u8; NAME],
    line: u16,
}

impl Panic {
    /// The panic in `line` of the file with this `path`.
    pub fn new(path: &str, line: u32) -> Self {
        let file = path.as_bytes().rsplit(|byte| matches!(byte, b'/' | b'\\')).next().unwrap_or_default();
        let (file, mut name) = (file.strip_suffix(b".rs").unwrap_or(file), [0; NAME]);
        for (place, byte) in name.iter_mut().zip(file) {
            *place = if byte.is_ascii_graphic() { *byte } else { b'?' };
        }
        if file.len() > NAME {
            name[NAME - 1] = b'*';
        }
        Panic { name, line: line.try_into().unwrap_or(u16::MAX) }
    }

    /// Its text, without the code for formatting.
    pub fn text(&self) -> Text<28> {
        let mut text = Text::EMPTY;
        text.push(self.name.split(|byte| *byte == 0).next().unwrap_or_default());
        text.push(b".rs:");
        text.push_number(self.line.into());
        text
    }

    /// Reads that text.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (file, line) = text.rsplit_once(':')?;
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

    proptest! {
        #[test]
        fn any_text_of_a_board_is_read(file in "(?s).{0,30}", line: u32) {
            let panic = Panic::parse(&format!("{file}:{line}")).unwrap();
            prop_assert!(panic.to_string().bytes().all(|byte| byte.is_ascii_graphic()));
            prop_assert_eq!(Panic::parse(&panic.to_string()), Some(panic));
        }
    }
}

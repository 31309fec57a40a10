//! Node metadata in a board's settings, such as its room.
//!
//! [`Settings`](super::Settings) must keep its fields, so the metadata is the first record of its `registrations`. All
//! firmware passes those to its agent, and so none can overlook it. The record is the byte 2, a byte with the length of the
//! rest, and each key and value after a byte with its length.

/// The first byte of the record. Those of a [`Registration`](crate::registration::Registration) are 0 and 1.
const TAG: u8 = 2;

/// Iterates over the keys and values of the node metadata in a board's settings. Exists since format 8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeMeta<'a>(&'a [u8]);

impl<'a> NodeMeta<'a> {
    /// Maximum number of pairs. Each takes RAM on every board.
    pub const MAX_PAIRS: usize = 4;
    /// Maximum length of all keys and values together, in bytes. With the metadata of the firmware and of OTA updates, a
    /// registration then still fits into [`REQUEST_MIN`](agent_core::agent::REQUEST_MIN).
    pub const MAX_TEXT: usize = 80;

    /// Splits [`Settings::registrations`](super::Settings::registrations) into the metadata, and the services and checks.
    pub fn split(registrations: &'a [u8]) -> (Self, &'a [u8]) {
        let record = match registrations {
            [TAG, rest @ ..] => field(rest),
            _ => None,
        };
        record.map_or((NodeMeta(&[]), registrations), |(pairs, rest)| (NodeMeta(pairs), rest))
    }

    /// Writes the record to the start of `out`, and returns the rest of `out`, for services and checks. Without pairs,
    /// nothing is written. `None`: there is no room, or the pairs exceed a limit.
    pub fn encode<'o>(pairs: &[(&str, &str)], out: &'o mut [u8]) -> Option<&'o mut [u8]> {
        let texts = || pairs.iter().flat_map(|(key, value)| [key, value]);
        let len: usize = texts().map(|text| text.len()).sum();
        if pairs.len() > Self::MAX_PAIRS || len > Self::MAX_TEXT {
            return None;
        }
        if pairs.is_empty() {
            return Some(out);
        }
        let (head, mut out) = out.split_first_chunk_mut()?;
        *head = [TAG, (len + 2 * pairs.len()) as u8];
        for text in texts() {
            let (place, rest) = out.split_at_mut_checked(1 + text.len())?;
            place[0] = text.len() as u8;
            place[1..].copy_from_slice(text.as_bytes());
            out = rest;
        }
        Some(out)
    }

    /// Whether it consists of whole pairs, within the limits.
    pub(super) fn is_valid(mut self) -> bool {
        let len = self.0.len();
        let pairs = self.by_ref().count();
        self.0.is_empty() && pairs <= Self::MAX_PAIRS && len <= Self::MAX_TEXT + 2 * pairs
    }
}

impl<'a> Iterator for NodeMeta<'a> {
    type Item = (&'a str, &'a str);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, rest) = field(self.0)?;
        let (value, rest) = field(rest)?;
        let pair = (str::from_utf8(key).ok()?, str::from_utf8(value).ok()?);
        self.0 = rest;
        Some(pair)
    }
}

/// Splits off the bytes whose number is in the first byte.
fn field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first()?;
    rest.split_at_checked((*len).into())
}

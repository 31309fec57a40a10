//! Records: two bytes of length in big endian, and a Noise transport message (channel.md §3).

use noise_protocol::CipherState;

use super::{MAX_PLAINTEXT, noise::AesGcm};
use crate::wire::crypt::TAG;

/// Bytes of the length before a record.
const LENGTH: usize = 2;

/// A record has an impossible length or a wrong tag. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BadRecord {
    /// Its length is not between 17 and 528.
    Length,
    /// It was changed, repeated, reordered, or made with another key.
    Tag,
}

impl core::fmt::Display for BadRecord {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            BadRecord::Length => "a record has an invalid length",
            BadRecord::Tag => "a record fails authentication",
        })
    }
}

impl core::error::Error for BadRecord {}

/// Memory for one record that is being sent or received.
pub struct RecordBuffer {
    bytes: [u8; LENGTH + MAX_PLAINTEXT + TAG],
    len: usize,
}

impl RecordBuffer {
    /// An empty buffer.
    pub const EMPTY: Self = RecordBuffer { bytes: [0; LENGTH + MAX_PLAINTEXT + TAG], len: 0 };

    /// The record that [`Sealer::seal`] has written, or the part of a record that has arrived.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// Empties the buffer.
    pub fn clear(&mut self) {
        self.len = 0;
    }

    /// Moves bytes from `data` into the buffer until it has `len` of them. Returns whether it has.
    fn fill_to(&mut self, len: usize, data: &mut &[u8]) -> bool {
        let (taken, rest) = data.split_at(len.saturating_sub(self.len).min(data.len()));
        self.bytes[self.len..][..taken.len()].copy_from_slice(taken);
        (self.len, *data) = (self.len + taken.len(), rest);
        self.len >= len
    }
}

/// Encrypts the records of one direction.
pub struct Sealer(CipherState<AesGcm>);

impl Sealer {
    pub(super) fn new(cipher: CipherState<AesGcm>) -> Self {
        Sealer(cipher)
    }

    /// Replaces the content of `record` by a record with the first bytes of `plaintext`, and returns their number: at
    /// most [`MAX_PLAINTEXT`]. If `plaintext` is empty, so is the buffer.
    pub fn seal(&mut self, plaintext: &[u8], record: &mut RecordBuffer) -> usize {
        let taken = plaintext.len().min(MAX_PLAINTEXT);
        record.len = 0;
        if taken > 0 {
            let (length, body) = record.bytes.split_at_mut(LENGTH);
            length.copy_from_slice(&((taken + TAG) as u16).to_be_bytes());
            self.0.encrypt(&plaintext[..taken], &mut body[..taken + TAG]);
            record.len = LENGTH + taken + TAG;
        }
        taken
    }
}

/// Verifies and decrypts the records of one direction.
pub struct Opener(CipherState<AesGcm>);

impl Opener {
    pub(super) fn new(cipher: CipherState<AesGcm>) -> Self {
        Opener(cipher)
    }

    /// Moves bytes from `data` into `record`, up to the end of a record. Returns its plaintext once the tag is verified.
    /// `None`: `data` is empty, and the record is not complete yet.
    ///
    /// # Errors
    /// See [`BadRecord`]. Further calls with the same buffer fail, too.
    pub fn open<'r>(&mut self, record: &'r mut RecordBuffer, data: &mut &[u8]) -> Result<Option<&'r [u8]>, BadRecord> {
        if !record.fill_to(LENGTH, data) {
            return Ok(None);
        }
        let len = usize::from(u16::from_be_bytes([record.bytes[0], record.bytes[1]]));
        if !(TAG + 1..=TAG + MAX_PLAINTEXT).contains(&len) {
            return Err(BadRecord::Length);
        }
        if !record.fill_to(LENGTH + len, data) {
            return Ok(None);
        }
        let body = &mut record.bytes[LENGTH..];
        let len = self.0.decrypt_in_place(body, len).map_err(|()| BadRecord::Tag)?;
        record.len = 0;
        Ok(Some(&body[..len]))
    }
}

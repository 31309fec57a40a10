//! What a release begins with: its number, the board that it is for, what its images are, and a signature of all this.

use core::str::from_utf8;

use super::BASE_FORMAT;

/// The image of a release for one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// Its bytes.
    pub len: u32,
    /// The first 32 bytes of its SHA-512.
    pub hash: [u8; 32],
}

/// The ticket of a release. Its signature is right if [`Ticket::is_signed_by`] says so, and the key is one of the board's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket<'a>(&'a [u8; Ticket::LEN]);

impl<'a> Ticket<'a> {
    /// Bytes of a ticket.
    pub const LEN: usize = 200;
    /// Bytes that the signature covers.
    pub const SIGNED: usize = 136;
    /// The longest name of a kind of board.
    pub const NAME: usize = 20;
    const START: [u8; 5] = *b"lcup\x01";

    /// Returns the bytes to be signed. The signature follows them. There is one image if it runs in both slots, or one for
    /// each. Returns `None` if there is no image or there are more, or if the name is empty or too long.
    pub fn encode(board: &str, release: u32, next_key: &[u8; 32], images: &[Image]) -> Option<[u8; Ticket::SIGNED]> {
        if !(1..=Self::NAME).contains(&board.len()) || !(1..=2).contains(&images.len()) {
            return None;
        }
        let mut bytes = [0; Ticket::SIGNED];
        bytes[..5].copy_from_slice(&Self::START);
        bytes[5] = images.len() as u8;
        bytes[8..12].copy_from_slice(&release.to_le_bytes());
        bytes[12..12 + board.len()].copy_from_slice(board.as_bytes());
        bytes[32..64].copy_from_slice(next_key);
        for (place, image) in bytes[64..].chunks_exact_mut(36).zip(images) {
            place[..4].copy_from_slice(&image.len.to_le_bytes());
            place[4..].copy_from_slice(&image.hash);
        }
        Some(bytes)
    }

    /// Like [`encode`](Self::encode), for a release that reads settings up to the format `settings_format`. Older firmware
    /// ignores this number.
    pub fn encode_with_format(
        board: &str,
        release: u32,
        next_key: &[u8; 32],
        images: &[Image],
        settings_format: u8,
    ) -> Option<[u8; Ticket::SIGNED]> {
        let mut bytes = Self::encode(board, release, next_key, images)?;
        if settings_format > BASE_FORMAT {
            bytes[6] = settings_format;
        }
        Some(bytes)
    }

    /// Reads a ticket from the start of `bytes`. Returns `None` if there is none, or one of a later format.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let ticket = Ticket(bytes.first_chunk()?);
        let is_one = ticket.0[..5] == Self::START && (1..=2).contains(&ticket.0[5]) && !ticket.board().is_empty();
        is_one.then_some(ticket)
    }

    /// All of its bytes.
    pub fn bytes(self) -> &'a [u8; Ticket::LEN] {
        self.0
    }

    /// The number of the release.
    pub fn release(self) -> u32 {
        self.number(8)
    }

    /// The kind of board that it is for, such as `pico-w`. It is empty if it is no text.
    pub fn board(self) -> &'a str {
        let name = &self.0[12..12 + Self::NAME];
        let len = name.iter().position(|byte| *byte == 0).unwrap_or(Self::NAME);
        from_utf8(&name[..len]).unwrap_or_default()
    }

    /// The key that replaces the everyday key once the release is confirmed.
    pub fn next_key(self) -> Option<&'a [u8; 32]> {
        self.0[32..].first_chunk().filter(|key| **key != [0; 32])
    }

    /// The newest format of settings that the release reads: at least [`BASE_FORMAT`].
    pub fn settings_format(self) -> u8 {
        self.0[6].max(BASE_FORMAT)
    }

    /// How many images it has.
    pub fn images(self) -> usize {
        self.0[5].into()
    }

    /// The image for a slot, which is the first one if there is only one.
    pub fn image(self, slot: usize) -> Image {
        let at = 64 + 36 * slot.min(self.images() - 1);
        let mut hash = [0; 32];
        hash.copy_from_slice(&self.0[at + 4..at + 36]);
        Image { len: self.number(at), hash }
    }

    fn number(self, at: usize) -> u32 {
        u32::from_le_bytes([self.0[at], self.0[at + 1], self.0[at + 2], self.0[at + 3]])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IMAGES: [Image; 2] = [Image { len: 5, hash: [7; 32] }, Image { len: 6, hash: [9; 32] }];

    fn ticket(board: &str, next_key: [u8; 32], images: &[Image]) -> [u8; Ticket::LEN] {
        let mut bytes = [1; Ticket::LEN];
        bytes[..Ticket::SIGNED].copy_from_slice(&Ticket::encode(board, 17, &next_key, images).unwrap());
        bytes
    }

    #[test]
    fn a_ticket_says_what_was_encoded() {
        let bytes = ticket("pico-w", [0; 32], &IMAGES);
        let read = Ticket::read(&bytes).unwrap();
        assert_eq!((read.release(), read.board(), read.next_key(), read.images()), (17, "pico-w", None, 2));
        assert_eq!([read.image(0), read.image(1)], IMAGES);
        let bytes = ticket("a-name-of-twenty-let", [3; 32], &IMAGES[..1]);
        let read = Ticket::read(&bytes).unwrap();
        assert_eq!((read.board(), read.next_key()), ("a-name-of-twenty-let", Some(&[3; 32])));
        assert_eq!([read.image(0), read.image(1)], [IMAGES[0]; 2]);
    }

    #[test]
    fn the_format_of_settings_is_in_a_byte_that_was_zero() {
        let mut bytes = ticket("pico-w", [0; 32], &IMAGES);
        assert_eq!((bytes[6], Ticket::read(&bytes).unwrap().settings_format()), (0, 6));
        bytes[6] = 7;
        assert_eq!(Ticket::encode_with_format("pico-w", 17, &[0; 32], &IMAGES, 7).unwrap(), bytes[..Ticket::SIGNED]);
        assert_eq!(Ticket::read(&bytes).unwrap().settings_format(), 7);
    }

    #[test]
    fn other_bytes_are_no_ticket() {
        assert!(Ticket::encode("", 1, &[0; 32], &IMAGES).is_none());
        assert!(Ticket::encode("a-name-that-is-too-long", 1, &[0; 32], &IMAGES).is_none());
        assert!(Ticket::encode("pico-w", 1, &[0; 32], &[]).is_none());
        let bytes = ticket("pico-w", [0; 32], &IMAGES);
        assert!(Ticket::read(&bytes[..Ticket::LEN - 1]).is_none());
        for (at, byte) in [(0, b'L'), (4, 2), (5, 0), (5, 3), (12, 0), (13, 0xff)] {
            let mut bytes = bytes;
            bytes[at] = byte;
            assert!(Ticket::read(&bytes).is_none(), "byte {at}");
        }
    }
}

//! New settings from afar.
//!
//! The value of `lictor/updates/NODE` carries them. Numbers are little-endian.
//!
//! | offset | bytes | content |
//! |---|---|---|
//! | 0 | 1 | 3: try these settings |
//! | 1 | 64 | Ed25519 signature of all that follows |
//! | 65 | 4 + 1 | `lcst`; format: 1 |
//! | 70 | 4 | attempt: the time of the order, in seconds since 1970. It must grow |
//! | 74 | 1 + … | length of the node's name; the name |
//! | … | … | the image of the settings, encrypted with the gossip key as a message of gossip is |
//!
//! For a board that is remote now, the key is derived from its token instead (channel.md §1).
//!
//! The order to keep them has five bytes: 4, and the attempt.
//!
//! The board writes the decrypted image into a page of its own, and restarts with it. This page always has the last settings that
//! came from afar, so nobody can send older ones again.
//!
//! | offset | bytes | content |
//! |---|---|---|
//! | 0 | 12 | the header that all pages have, with the mark `lcst` |
//! | 12 | 4 | attempt |
//! | 16 | … | the image |
//! | 2048 | 32 | zeros once the settings are confirmed |
//! | 2080 | 32 | zeros once they are also in the usual page |

use agent_core::wire::crypt::{self, Key, NONCE, OVERHEAD};

use crate::{
    flash_page::{self, HEADER},
    provision::MAX_IMAGE,
};

/// The value of the register that makes the next start a trial of new settings. The boot loader ignores it.
pub const SETTINGS_TRIAL: u32 = super::TRIAL + 2;

const MARK: [u8; 4] = *b"lcst";
const FORMAT: u8 = 1;
const KIND: u8 = 1;
const TRY: u8 = 3;
const KEEP: u8 = 4;
/// Where the signed bytes begin.
const SIGNED: usize = 65;
/// Where the node's name begins.
const NAME: usize = SIGNED + 10;
/// The longest name of a node.
const MAX_NAME: usize = 128;
/// Bytes of the longest value.
pub const MAX_ORDER: usize = NAME + MAX_NAME + OVERHEAD + MAX_IMAGE;

/// An order about settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingsOrder<'a> {
    /// Try new ones.
    Try(Parcel<'a>),
    /// Keep those of this attempt.
    Keep(u32),
}

/// New settings on their way. There is no way to read them without the gossip key, or the token of a remote board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parcel<'a> {
    /// The time of the order, in seconds since 1970.
    pub attempt: u32,
    /// The node that they are for.
    pub node: &'a str,
    /// The whole value.
    bytes: &'a [u8],
}

impl<'a> SettingsOrder<'a> {
    /// Reads a value. Returns `None` if it is another one, or one of a later format.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let (what, rest) = bytes.split_first()?;
        match *what {
            KEEP => rest.try_into().ok().map(|attempt| SettingsOrder::Keep(u32::from_le_bytes(attempt))),
            TRY => {
                let [a, b, c, d, len] =
                    *bytes.get(SIGNED..)?.strip_prefix(&MARK)?.strip_prefix(&[FORMAT])?.first_chunk()?;
                let node = core::str::from_utf8(bytes.get(NAME..)?.get(..len.into())?).ok()?;
                Some(SettingsOrder::Try(Parcel { attempt: u32::from_le_bytes([a, b, c, d]), node, bytes }))
            }
            _ => None,
        }
    }

    /// Returns the value with which a board keeps its new settings.
    pub fn keep(attempt: u32) -> [u8; 5] {
        let [a, b, c, d] = attempt.to_le_bytes();
        [KEEP, a, b, c, d]
    }
}

impl<'a> Parcel<'a> {
    /// Writes settings for `node` into `out`, encrypted with `key`. `nonce` must be random. Returns the length; `sign` is called
    /// with what is to be signed. `None`: the name or the image is too long.
    pub fn encode(
        attempt: u32,
        node: &str,
        image: &[u8],
        (key, nonce): (&Key, [u8; NONCE]),
        sign: impl FnOnce(&[u8]) -> [u8; 64],
        out: &mut [u8; MAX_ORDER],
    ) -> Option<usize> {
        let len = u8::try_from(node.len()).ok().filter(|len| usize::from(*len) <= MAX_NAME)?;
        let sealed = NAME + node.len();
        out[SIGNED..NAME - 5].copy_from_slice(&[MARK[0], MARK[1], MARK[2], MARK[3], FORMAT]);
        out[NAME - 5..NAME - 1].copy_from_slice(&attempt.to_le_bytes());
        out[NAME - 1] = len;
        out[NAME..sealed].copy_from_slice(node.as_bytes());
        let text = sealed + 1 + NONCE;
        out.get_mut(text..text + image.len())?.copy_from_slice(image);
        let end = sealed + crypt::seal(key, nonce, &MARK, &mut out[sealed..], image.len())?;
        let signature = sign(&out[SIGNED..end]);
        out[0] = TRY;
        out[1..SIGNED].copy_from_slice(&signature);
        Some(end)
    }

    /// What is signed, and the signature.
    pub fn signed(self) -> (&'a [u8], &'a [u8; 64]) {
        // `read` has seen that there are so many bytes.
        let signature = self.bytes[1..].first_chunk().unwrap_or(&[0; 64]);
        (&self.bytes[SIGNED..], signature)
    }

    /// Decrypts the image with one of `keys` to the start of `out`, and returns its length. `None`: no key fits, or `out` is too
    /// small.
    pub fn open(self, keys: &[Key], out: &mut [u8]) -> Option<usize> {
        let sealed = &self.bytes[NAME + self.node.len()..];
        let place = out.get_mut(..sealed.len())?;
        place.copy_from_slice(sealed);
        let len = crypt::open(keys, &[&MARK], place)?.1.len();
        place.copy_within(1 + NONCE..1 + NONCE + len, 0);
        Some(len)
    }
}

/// The page with the last settings that came from afar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewSettings<'a> {
    /// The time of their order.
    pub attempt: u32,
    /// The image of the settings.
    pub image: &'a [u8],
    /// What has become of them.
    pub state: State,
}

/// What has become of new settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// They are on trial, or have returned from it.
    Tried,
    /// They are confirmed, but the usual page may still have the old ones, or be damaged.
    Kept,
    /// They are in the usual page.
    Copied,
}

impl<'a> NewSettings<'a> {
    /// Bytes before the image.
    pub const START: usize = HEADER + 4;
    /// Bytes of the longest content, and room to decrypt it.
    pub const MOST: usize = (Self::START + MAX_IMAGE + OVERHEAD).next_multiple_of(32);
    /// Where the marks for the last two states are.
    pub const MARKS: [u32; 2] = [2048, 2080];
    /// A mark.
    pub const DONE: [u8; 32] = [0; 32];

    /// Reads the page. Returns `None` if there are none, or if they are damaged.
    pub fn read(page: &'a [u8]) -> Option<Self> {
        let opened = flash_page::open(page, MARK).filter(|page| (page.version, page.kind) == (FORMAT, KIND))?;
        let (attempt, image) = opened.body().ok()?.split_first_chunk()?;
        // A power cut may have left a part of a mark.
        let is_marked = |at: u32| page.get(at as usize..at as usize + 32).is_some_and(|mark| mark == Self::DONE);
        let state = match Self::MARKS.map(is_marked) {
            [_, true] => State::Copied,
            [true, _] => State::Kept,
            _ => State::Tried,
        };
        Some(NewSettings { attempt: u32::from_le_bytes(*attempt), image, state })
    }

    /// Writes the page around an image of `len` bytes that is already at [`START`](Self::START). Returns the length of both.
    pub fn seal(attempt: u32, page: &mut [u8], len: usize) -> Option<usize> {
        page.get_mut(HEADER..Self::START)?.copy_from_slice(&attempt.to_le_bytes());
        flash_page::seal(page, MARK, FORMAT, KIND, 4 + len)
    }
}

/// Where a board has its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingsPages {
    /// The page with its settings, in bytes from the start of the flash.
    pub usual: u32,
    /// The page for settings from afar.
    pub new: u32,
}

impl SettingsPages {
    /// Boards with an RP2040 and 2 MB of flash.
    pub const RP2040: Self = SettingsPages { usual: 0x1F_F000, new: 0x1F_A000 };
    /// Boards with an ESP32 and at least 4 MB of flash: the partitions `settings` and `new_settings`.
    pub const ESP32: Self = SettingsPages { usual: 0x3F_F000, new: 0x3F_8000 };
}

/// Chooses the settings with which a board starts: returns their image, and whether they are on trial. `usual` is the page with its
/// settings, `new` the one for settings from afar, and `register` has the value that survives a reset, which must be cleared now.
pub fn choose_settings<'a>(usual: &'a [u8], new: &'a [u8], register: u32) -> (&'a [u8], bool) {
    match NewSettings::read(new) {
        Some(NewSettings { image, state: State::Tried, .. }) if register == SETTINGS_TRIAL => (image, true),
        Some(NewSettings { image, state: State::Kept, .. }) => (image, false),
        _ => (usual, false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> Key {
        Key::new(&[byte; 32]).unwrap()
    }

    fn value() -> ([u8; MAX_ORDER], usize) {
        let mut out = [0; MAX_ORDER];
        let len = Parcel::encode(7, "board-1", b"image", (&key(1), [2; NONCE]), |_| [9; 64], &mut out).unwrap();
        (out, len)
    }

    #[test]
    fn only_the_gossip_key_opens_settings() {
        let (bytes, len) = value();
        let Some(SettingsOrder::Try(parcel)) = SettingsOrder::read(&bytes[..len]) else { panic!("it is one") };
        assert_eq!((parcel.attempt, parcel.node, parcel.signed().1), (7, "board-1", &[9; 64]));
        assert_eq!(parcel.signed().0, &bytes[SIGNED..len]);
        let mut out = [0; 100];
        assert_eq!(parcel.open(&[key(3), key(1)], &mut out), Some(5));
        assert_eq!(out[..5], *b"image");
        assert_eq!(parcel.open(&[key(3)], &mut out), None);
        assert_eq!(parcel.open(&[key(1)], &mut out[..9]), None);
        assert_eq!(SettingsOrder::read(&SettingsOrder::keep(7)), Some(SettingsOrder::Keep(7)));
        let long = "x".repeat(MAX_NAME + 1);
        let mut out = [0; MAX_ORDER];
        assert_eq!(Parcel::encode(7, &long, b"", (&key(1), [2; NONCE]), |_| [9; 64], &mut out), None);
    }

    #[test]
    fn other_values_are_no_orders() {
        let (bytes, len) = value();
        for cut in 0..NAME + 7 {
            assert_eq!(SettingsOrder::read(&bytes[..cut]), None, "{cut} bytes");
        }
        for at in [0, 65, 69] {
            let mut bytes = bytes;
            bytes[at] ^= 1;
            assert!(!matches!(SettingsOrder::read(&bytes[..len]), Some(SettingsOrder::Try(_))), "byte {at}");
        }
    }

    /// Boards keep these bytes for years, so they never change.
    #[test]
    fn a_page_has_its_bytes() {
        let mut page = [0xff; 4096];
        page[NewSettings::START..][..5].copy_from_slice(b"image");
        let len = NewSettings::seal(0x0102_0304, &mut page, 5).unwrap();
        assert_eq!(page[..len], *b"lcst\xcc\x8a\xb5\xbe\x01\x01\x09\x00\x04\x03\x02\x01image");
        let new = NewSettings::read(&page).unwrap();
        assert_eq!((new.attempt, new.image, new.state), (0x0102_0304, &b"image"[..], State::Tried));
        let usual = b"usual";
        assert_eq!(choose_settings(usual, &page, SETTINGS_TRIAL), (&b"image"[..], true));
        // A power cut ends the trial.
        assert_eq!(choose_settings(usual, &page, 0), (&usual[..], false));
        page[2048..2080].fill(0);
        assert_eq!(choose_settings(usual, &page, 0), (&b"image"[..], false));
        page[2080..2112].fill(0);
        assert_eq!(choose_settings(usual, &page, SETTINGS_TRIAL), (&usual[..], false));
        page[16] ^= 1;
        assert_eq!(NewSettings::read(&page), None);
    }
}

//! Settings that came after [`Settings`](super::Settings), which must keep its fields.

use super::{ENCODED_WIFI, Error, VERSION_CHANNEL, VERSION_MORE, VERSION_SECOND_WIFI, Wifi, decode};

/// The most keys that can sign a board's updates.
pub const UPDATE_KEYS: usize = 2;
/// Bytes of the longest encoded form.
pub(super) const MOST: usize = 2 + 1 + UPDATE_KEYS * 32 + 1 + ENCODED_WIFI;

/// More settings of a board. They exist since format 6, and have their defaults in older pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MoreSettings<'a> {
    /// The country whose rules the radio follows, as two capital letters of ISO 3166-1; `None`: what the firmware
    /// chooses.
    pub country: Option<[u8; 2]>,
    /// Public Ed25519 keys that sign updates of the firmware: first the one for every day, then the one for emergencies.
    /// Empty: the board accepts no updates. At most [`UPDATE_KEYS`].
    pub update_keys: &'a [[u8; 32]],
    /// Whether the board only calls servers through the encrypted channel, or with TLS: never in plain text. Exists since
    /// format 7, which older firmware refuses.
    pub require_channel: bool,
    /// The Wi-Fi network to join if that of [`Settings`](super::Settings) leads to no server. Its name is empty if there is none.
    /// Exists since format 9, which older firmware refuses.
    pub second_wifi: Wifi<'a>,
}

impl<'a> MoreSettings<'a> {
    /// Reads these settings from the same page as [`Settings::decode`](super::Settings::decode). Borrows the keys from it.
    ///
    /// # Errors
    /// What is wrong with the page.
    pub fn decode(page: &'a [u8]) -> Result<Self, Error> {
        decode(page).map(|(_, more)| more)
    }

    /// Writes them to `out` as the format `version` has them, and returns what was written. `None`: they exceed a limit.
    pub(super) fn encode<'o>(&self, version: u8, out: &'o mut [u8; MOST]) -> Option<&'o [u8]> {
        if version < VERSION_MORE {
            return Some(&[]);
        }
        if self.update_keys.len() > UPDATE_KEYS {
            return None;
        }
        let keys = self.update_keys.as_flattened();
        let (start, rest) = out.split_first_chunk_mut()?;
        let [a, b] = self.country.unwrap_or_default();
        *start = [a, b, self.update_keys.len() as u8];
        rest.get_mut(..keys.len())?.copy_from_slice(keys);
        *rest.get_mut(keys.len())? = self.require_channel.into();
        let mut len = 3 + keys.len() + usize::from(version >= VERSION_CHANNEL);
        if version >= VERSION_SECOND_WIFI {
            len += self.second_wifi.encode(out.get_mut(len..)?)?;
        }
        out.get(..len)
    }
}

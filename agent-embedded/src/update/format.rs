//! Which format of settings a release reads. No release may start with settings that it cannot read.
//!
//! Firmware with updates contains a mark with its newest format. `device sign` copies the number into the [`Ticket`](super::Ticket),
//! and the board into its [`Record`](super::Record). Both have it in bytes that older firmware ignores and writes as zeros.

use crate::provision::FORMAT;

/// The format of settings that all firmware with updates reads, because it brought the update keys.
pub const BASE_FORMAT: u8 = 6;

/// The text before the number in the mark.
const PREFIX: &[u8; 28] = b"lictor reads settings up to ";

static MARK: [u8; PREFIX.len() + 1] = {
    let mut mark = [FORMAT; PREFIX.len() + 1];
    mark.split_at_mut(PREFIX.len()).0.copy_from_slice(PREFIX);
    mark
};

/// Returns the newest format of settings that the firmware in `image` reads. Without a mark, that is [`BASE_FORMAT`].
pub fn format_read_by(image: &[u8]) -> u8 {
    let mark = image.windows(MARK.len()).find_map(|bytes| bytes.strip_prefix(PREFIX)?.first().copied());
    mark.unwrap_or(BASE_FORMAT)
}

/// Returns the newest format that this firmware reads. The call keeps the mark in the image.
#[cfg(feature = "updater")]
pub(super) fn own() -> u8 {
    core::hint::black_box(&MARK)[PREFIX.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions of `device sign` must find the mark of this firmware, so its bytes never change.
    #[test]
    fn the_mark_is_found_in_an_image() {
        assert_eq!(format_read_by(b"code, lictor reads settings up to \x07, data"), 7);
        assert_eq!((format_read_by(&MARK), format_read_by(b"older firmware")), (FORMAT, BASE_FORMAT));
    }
}

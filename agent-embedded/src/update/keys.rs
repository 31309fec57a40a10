//! Where releases and orders are in the key-value store. Boards in the field read these keys, so they never change.

use core::fmt;

/// Bytes of an image in one key. The last chunk of an image may be shorter.
pub const CHUNK: usize = 4096;

/// A key of the key-value store, or a prefix of keys. [`Display`](fmt::Display) writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreKey<'a> {
    /// The prefix of all orders: `lictor/updates/`.
    Orders,
    /// The order for this node: `lictor/updates/NODE`.
    Order(&'a str),
    /// The lock of the command that gives orders: `lictor/updates/.lock`.
    Lock,
    /// The prefix of all firmware: `lictor/firmware/`.
    Firmware,
    /// The prefix of all releases for this kind of board: `lictor/firmware/KIND/`.
    Releases(&'a str),
    /// The prefix of one release for this kind of board: `lictor/firmware/KIND/17/`.
    Release(&'a str, u32),
    /// A part of an image: `lictor/firmware/KIND/17/a/0000`.
    Chunk {
        /// The kind of board.
        board: &'a str,
        /// The number of the release.
        release: u32,
        /// The image, 0 or 1.
        image: usize,
        /// The number of the chunk, from 0.
        index: usize,
    },
}

impl fmt::Display for StoreKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Orders => f.write_str("lictor/updates/"),
            Self::Order(node) => write!(f, "{}{node}", Self::Orders),
            Self::Lock => write!(f, "{}.lock", Self::Orders),
            Self::Firmware => f.write_str("lictor/firmware/"),
            Self::Releases(board) => write!(f, "{}{board}/", Self::Firmware),
            Self::Release(board, release) => write!(f, "{}{release}/", Self::Releases(board)),
            Self::Chunk { board, release, image, index } => {
                let image = if image == 0 { "a" } else { "b" };
                write!(f, "{}{image}/{index:04}", Self::Release(board, release))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_their_text() {
        let chunk = |image, index| StoreKey::Chunk { board: "pico-w", release: 17, image, index }.to_string();
        assert_eq!(chunk(0, 0), "lictor/firmware/pico-w/17/a/0000");
        assert_eq!(chunk(1, 129), "lictor/firmware/pico-w/17/b/0129");
        assert_eq!(StoreKey::Order("oven").to_string(), "lictor/updates/oven");
        assert_eq!(StoreKey::Lock.to_string(), "lictor/updates/.lock");
    }
}

//! The encrypted channel for the RPC of boards (channel.md): `Noise_NNpsk0_25519_AESGCM_SHA256`, keyed by an ACL token.
//!
//! ```text
//! board                                                           server
//!   ── 0x6c, version, key ID (16), handshake message (48) ──────────►
//!   ◄─ status; if it is 0: handshake message (48) ───────────────────
//!   ◄─ records: length (2), ciphertext (1 to 512), tag (16) ────────►
//! ```
//!
//! The records carry RPC without a multiplexer. This module has the bytes of both sides. Its cryptography needs the
//! feature `channel`. [`Agent::use_channel`](crate::agent::Agent::use_channel) makes an agent call through it.

#[cfg(feature = "channel")]
mod handshake;
#[cfg(feature = "channel")]
mod noise;
#[cfg(feature = "channel")]
mod record;
#[cfg(all(test, feature = "channel"))]
mod tests;

#[cfg(feature = "channel")]
pub use handshake::{Initiator, Keys, respond};
#[cfg(feature = "channel")]
pub(crate) use noise::hash;
#[cfg(feature = "channel")]
pub use record::{BadRecord, Opener, RecordBuffer, Sealer};

/// The ACL role that makes a token a key of the channel.
pub const ROLE: &str = "lictor-board";
/// The gossip tag of a server that accepts the channel. Its value is `1`.
pub const SERVER_TAG: &str = "ft_board";
/// The first byte of a connection. Neither Consul nor TLS uses it.
pub const FIRST_BYTE: u8 = 0x6c;
/// The version of the protocol, which is the second byte.
pub const VERSION: u8 = 1;
/// Bytes of a key ID.
pub const KEY_ID: usize = 16;
/// Bytes of a handshake message: an ephemeral public key and a tag.
pub const MESSAGE: usize = 48;
/// Bytes that a board sends first: [`FIRST_BYTE`], [`VERSION`], the key ID and a handshake message.
pub const HELLO: usize = 2 + KEY_ID + MESSAGE;
/// The status byte with which a server accepts a handshake. All other values are a [`Refusal`].
pub const ACCEPTED: u8 = 0;
/// Maximum number of bytes of plaintext in a record.
pub const MAX_PLAINTEXT: usize = 512;
/// Maximum length of a datacenter's name in bytes. The name is part of the handshake.
pub const MAX_DATACENTER: usize = 128;

/// Why a server refuses a handshake: its status byte. Nothing authenticates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u8)]
pub enum Refusal {
    /// The server does not know this version of the protocol.
    UnknownVersion = 1,
    /// The server does not accept the channel.
    NotEnabled = 2,
    /// No valid token with the role [`ROLE`] has this key.
    UnknownToken = 3,
    /// The server does not know the key, but its tokens may be out of date.
    NotReady = 4,
}

impl Refusal {
    /// Reads a status byte. `None`: [`ACCEPTED`]. Values of later versions count as [`Refusal::NotReady`].
    pub const fn parse(status: u8) -> Option<Self> {
        match status {
            ACCEPTED => None,
            1 => Some(Refusal::UnknownVersion),
            2 => Some(Refusal::NotEnabled),
            3 => Some(Refusal::UnknownToken),
            _ => Some(Refusal::NotReady),
        }
    }
}

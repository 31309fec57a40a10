//! Reads and writes the bytes that peers exchange. There is one module for each family of messages. They only convert
//! data: other modules decide what to send, and how to react to a message.
//!
//! `parse` turns bytes into a small borrowed value and never panics. `emit` writes a value into a [`msgpack::Writer`],
//! and [`msgpack::Writer::measure`] says how many bytes it will write. Lengths that a peer claims are checked against
//! the bytes that are there before anything is done with them.
//!
//! We encode values exactly as go-msgpack does, with sorted keys, and with the raw types for texts. We accept all that
//! real peers send: keys in any order, integers of any width, unknown keys, and nil instead of zero.

pub mod channel;
pub mod coordinate;
pub mod crc;
pub mod crypt;
pub mod dns;
pub(crate) mod entries;
pub mod envelope;
mod error;
pub mod fields;
pub mod gossip;
pub mod ip;
pub mod lzw;
pub mod msgpack;
mod msgpack_stream;
pub mod push_pull;
pub mod rpc;
pub mod serf;
pub mod tags;

#[doc(hidden)]
pub use error::ErrorKind as Flaw; // its old name
pub use error::{Error, ErrorKind};
pub use msgpack_stream::Scan;

//! Converts any serde type to and from msgpack, with the core's reader and writer. The output is exactly that of
//! go-msgpack (rpc.md §4).
//!
//! What we send: text and bytes always use the raw types, integers have their shortest form, and structs become maps.
//! In replies, structs have all their keys in bytewise order. In requests and in the log, they only have the fields
//! that are not zero. What we accept: keys in any order, integers of any width, str8 and bin, nil for zero, and unknown
//! keys.
//!
//! No existing crate does this. rmp-serde writes the type bin for bytes, and Go servers of that age cannot read it.
//!
//! [`Boundary`] finds the end of a value while its bytes are still arriving. The format does not begin with a length.

mod boundary;
mod de;
mod ser;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use boundary::Boundary;

/// The maximum nesting depth of everything that goes into the store. The deepest real message has 8 levels. Servers of
/// earlier versions read the same log and accept no more than this.
const MAX_DEPTH: u32 = 64;

/// The maximum nesting depth of everything that comes from the store. In a reply, a snapshot or the result of a
/// transaction, a service is nested up to 4 levels deeper than in its registration.
const MAX_OWN_DEPTH: u32 = MAX_DEPTH + 8;

/// The maximum number of list elements and map entries in one request. It bounds the memory that a short request can
/// claim: an empty health check has one byte on the wire and some 400 in memory.
const MAX_REQUEST_ITEMS: usize = 1 << 16;

/// An empty map. It follows the header of a failed call.
pub const EMPTY_MAP: [u8; 1] = [0x80];

/// Why a value cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not msgpack, or do not have the expected format.
    #[error("msgpack: {0}")]
    Wire(#[from] agent_core::wire::Error),
    /// The value is nested deeper than any real message.
    #[error("msgpack: nested too deep")]
    TooDeep,
    /// The request has too many list elements and map entries.
    #[error("msgpack: too many values in one message")]
    TooMany,
    /// The type refuses the value, for this reason.
    #[error("msgpack: {0}")]
    Shape(String),
}

impl serde::ser::Error for Error {
    fn custom<T: std::fmt::Display>(text: T) -> Self {
        Error::Shape(text.to_string())
    }
}

impl serde::de::Error for Error {
    fn custom<T: std::fmt::Display>(text: T) -> Self {
        Error::Shape(text.to_string())
    }
}

/// Encodes `value` as msgpack.
///
/// # Errors
/// The type cannot be encoded, e.g. an enum variant with several fields. This never happens for the types of
/// [`crate::model`].
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    append(&mut out, value)?;
    Ok(out)
}

/// Appends `value` as msgpack to `out`.
///
/// # Errors
/// As [`to_vec`]. `out` may contain a part of the value then.
pub fn append<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    value.serialize(&mut ser::Serializer::new(out))
}

/// Like [`append`], but leaves out fields that are zero, because readers use zero for missing fields. A registration
/// has a hundred fields, and only about ten of them are set. A type whose default is not zero must write the affected
/// fields as `Some`.
///
/// # Errors
/// As [`append`].
pub fn append_sparse<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    value.serialize(&mut ser::Serializer::sparse(out, MAX_OWN_DEPTH))
}

/// Like [`append_sparse`], for requests and for the log. Refuses values that are nested too deeply for [`from_request`]
/// and [`from_record`].
///
/// # Errors
/// As [`append`], or the value is nested too deeply.
pub fn append_request<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    value.serialize(&mut ser::Serializer::sparse(out, MAX_DEPTH))
}

/// Decodes the value at the beginning of `bytes` and ignores the rest. For replies and snapshots.
///
/// # Errors
/// The bytes are not a value of this type.
pub fn from_slice<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    T::deserialize(&mut de::Deserializer::new(bytes, usize::MAX, MAX_OWN_DEPTH))
}

/// Like [`from_slice`], for everything that goes into the store: log entries, and records of Consul's archives.
///
/// # Errors
/// As [`from_slice`], or the value is nested deeper than a request may be.
pub fn from_record<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    T::deserialize(&mut de::Deserializer::new(bytes, usize::MAX, MAX_DEPTH))
}

/// Like [`from_record`]. `ignored` gets the name and the encoded value of each field that the type does not have.
///
/// # Errors
/// As [`from_record`].
pub fn from_record_noting<T: DeserializeOwned>(bytes: &[u8], mut ignored: impl FnMut(&str, &[u8])) -> Result<T, Error> {
    let mut deserializer = de::Deserializer::new(bytes, usize::MAX, MAX_DEPTH);
    deserializer.ignored = Some(Vec::new());
    let value = T::deserialize(&mut deserializer)?;
    deserializer.ignored.into_iter().flatten().for_each(|(name, value)| ignored(name, value));
    Ok(value)
}

/// Like [`from_slice`], for requests, which any client may send. This also limits how much memory the value takes.
///
/// # Errors
/// The bytes are not a value of this type, or the value is too large.
pub fn from_request<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    T::deserialize(&mut de::Deserializer::new(bytes, MAX_REQUEST_ITEMS, MAX_DEPTH))
}

#[cfg(test)]
mod tests;

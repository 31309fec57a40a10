//! msgpack as Go's encoder writes it (gossip.md §3, rpc.md §4).
//!
//! [`Reader`] pulls values out of a slice; [`Writer`] appends values to a slice and keeps counting when it is full, so
//! that the same `emit` code measures and writes. Strings and byte strings share the *raw* family on the wire: we
//! write only fixraw, raw16 and raw32, and also read str8 and the bin family.

mod head;

pub(crate) use head::Head;
pub(super) use head::bytes_of_head;
pub use head::{Kind, kind_of};

use super::{Error, ErrorKind};

/// A reader at nil, which counts as zero, false or empty.
pub(super) const NIL: Reader<'static> = Reader::new(&[0xc0]);

/// Pulls msgpack values from the front of a slice.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    data: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// A reader at the start of `data`.
    pub const fn new(data: &'a [u8]) -> Self {
        Reader { data, at: 0 }
    }

    /// Bytes read so far.
    pub const fn position(&self) -> usize {
        self.at
    }

    /// The bytes not yet read.
    pub fn rest(&self) -> &'a [u8] {
        self.data.get(self.at..).unwrap_or(&[])
    }

    /// True when nothing is left.
    pub fn is_empty(&self) -> bool {
        self.at >= self.data.len()
    }

    /// An error at the current position.
    pub const fn error(&self, kind: ErrorKind) -> Error {
        Error::new(kind, self.at)
    }

    /// The kind of the next value, without reading it.
    pub fn peek(&self) -> Result<Kind, Error> {
        self.data.get(self.at).map(|&byte| kind_of(byte)).ok_or(self.error(ErrorKind::CutShort))
    }

    /// One byte.
    pub fn byte(&mut self) -> Result<u8, Error> {
        let byte = *self.data.get(self.at).ok_or(self.error(ErrorKind::CutShort))?;
        self.at += 1;
        Ok(byte)
    }

    /// Exactly `len` bytes.
    pub fn take(&mut self, len: usize) -> Result<&'a [u8], Error> {
        let taken = self.rest().get(..len).ok_or(self.error(ErrorKind::CutShort))?;
        self.at += len;
        Ok(taken)
    }

    fn head(&mut self) -> Result<Head, Error> {
        let start = *self;
        let first = self.byte()?;
        let rest = self.take(bytes_of_head(first).into())?;
        let rest = rest.iter().fold(0, |number, &byte| (number << 8) | u64::from(byte));
        Head::new(first, rest).ok_or(start.error(ErrorKind::BadHead))
    }

    /// Reads the head of a value that must be of this kind. Nil is accepted too, with the number 0.
    fn head_of(&mut self, kind: Kind) -> Result<Head, Error> {
        let start = *self;
        let head = self.head()?;
        if head.kind == kind || head.kind == Kind::Nil { Ok(head) } else { Err(start.error(ErrorKind::Shape)) }
    }

    /// How many values of at least `bytes` bytes each follow. If the remaining bytes cannot contain so many, the
    /// number is refused before any work is done.
    fn count(&mut self, kind: Kind, bytes: usize) -> Result<usize, Error> {
        let start = *self;
        let count = self.head_of(kind)?.value as usize;
        if count > self.rest().len() / bytes { Err(start.error(ErrorKind::TooMany)) } else { Ok(count) }
    }

    /// Entries of a map; nil counts as an empty map.
    pub fn map(&mut self) -> Result<usize, Error> {
        self.count(Kind::Map, 2)
    }

    /// Elements of a list; nil counts as an empty list.
    pub fn array(&mut self) -> Result<usize, Error> {
        self.count(Kind::Array, 1)
    }

    /// Number of elements in a list or entries in a map, which need not have arrived yet; nil has none.
    pub fn container(&mut self) -> Result<u32, Error> {
        match self.head()? {
            // The count in a head has at most 32 bits.
            Head { kind: Kind::Nil | Kind::Array | Kind::Map, value, .. } => Ok(value as u32),
            _ => Err(Error::new(ErrorKind::Shape, 0)),
        }
    }

    /// Text or bytes; nil counts as empty.
    pub fn raw(&mut self) -> Result<&'a [u8], Error> {
        let len = self.raw_head()?;
        self.take(len)
    }

    /// The length of text or bytes, which come next and need not have arrived yet.
    pub fn raw_head(&mut self) -> Result<usize, Error> {
        Ok(self.head_of(Kind::Raw)?.value as usize)
    }

    /// Text. Old Go peers refuse the bin family for text (gossip.md §3), so it is refused here too.
    pub fn text(&mut self) -> Result<&'a str, Error> {
        let start = *self;
        if matches!(self.data.get(self.at), Some(0xc4..=0xc6)) {
            return Err(start.error(ErrorKind::Shape));
        }
        core::str::from_utf8(self.raw()?).map_err(|_| start.error(ErrorKind::NotUtf8))
    }

    /// An integer that is not negative; nil counts as 0.
    pub fn uint(&mut self) -> Result<u64, Error> {
        let start = *self;
        let head = self.head_of(Kind::Int)?;
        if head.negative { Err(start.error(ErrorKind::OutOfRange)) } else { Ok(head.value) }
    }

    /// An integer; nil counts as 0.
    pub fn int(&mut self) -> Result<i64, Error> {
        let start = *self;
        let head = self.head_of(Kind::Int)?;
        let value = head.value as i64;
        if head.negative == (value < 0) { Ok(value) } else { Err(start.error(ErrorKind::OutOfRange)) }
    }

    /// A number that must fit `u32`.
    pub fn u32(&mut self) -> Result<u32, Error> {
        self.up_to(u32::MAX)
    }

    /// A number that must fit `u16`.
    pub fn u16(&mut self) -> Result<u16, Error> {
        Ok(self.up_to(u16::MAX.into())? as u16)
    }

    /// A number that must fit `u8`.
    pub fn u8(&mut self) -> Result<u8, Error> {
        Ok(self.up_to(u8::MAX.into())? as u8)
    }

    /// A number that must not be larger than `max`.
    pub fn up_to(&mut self, max: u32) -> Result<u32, Error> {
        let start = self.at;
        let value = self.uint()?;
        if value > max.into() { Err(Error::new(ErrorKind::OutOfRange, start)) } else { Ok(value as u32) }
    }

    /// True or false; 0, 1 and nil are read too, as Go does.
    pub fn bool(&mut self) -> Result<bool, Error> {
        let start = *self;
        match self.head()? {
            Head { kind: Kind::Nil | Kind::Bool | Kind::Int, value: value @ 0..=1, .. } => Ok(value == 1),
            _ => Err(start.error(ErrorKind::Shape)),
        }
    }

    /// A float; integers and nil are read too.
    pub fn float(&mut self) -> Result<f64, Error> {
        let is_short = self.data.get(self.at) == Some(&0xca);
        if self.peek()? != Kind::Float {
            return self.int().map(|number| number as f64);
        }
        let bits = self.head()?.value;
        Ok(if is_short { f64::from(f32::from_bits(bits as u32)) } else { f64::from_bits(bits) })
    }

    /// Skips one value of any shape and returns its bytes. However deeply it is nested, no stack is needed: a counter
    /// of the values still to come is enough.
    pub fn skip(&mut self) -> Result<&'a [u8], Error> {
        let start = self.at;
        let mut pending = 1u32;
        while pending > 0 {
            let head = self.head()?;
            self.take(head.bytes() as usize)?;
            pending = (pending - 1).saturating_add(head.values());
        }
        Ok(&self.data[start..self.at])
    }
}

/// Appends msgpack values to a slice. When the slice is full it goes on counting, so `len()` of a writer over an empty
/// slice measures an encoding.
#[derive(Debug)]
pub struct Writer<'a> {
    out: &'a mut [u8],
    len: usize,
}

impl<'a> Writer<'a> {
    /// A writer at the start of `out`.
    pub fn new(out: &'a mut [u8]) -> Self {
        Writer { out, len: 0 }
    }

    /// Number of bytes that `emit` writes, found by running it without room.
    pub fn measure(emit: impl FnOnce(&mut Writer<'_>)) -> usize {
        let mut writer = Writer { out: &mut [], len: 0 };
        emit(&mut writer);
        writer.len
    }

    /// Number of bytes written, including those that did not fit.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Number of bytes that still fit.
    pub(crate) fn room(&self) -> usize {
        self.out.len().saturating_sub(self.len)
    }

    /// True before the first byte.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// `Some(len)` when everything fitted.
    pub fn finish(self) -> Option<usize> {
        (self.len <= self.out.len()).then_some(self.len)
    }

    /// Bytes as they are, without a head.
    pub fn bytes(&mut self, bytes: &[u8]) {
        if let Some(room) = self.out.get_mut(self.len..).and_then(|rest| rest.get_mut(..bytes.len())) {
            room.copy_from_slice(bytes);
        }
        self.len = self.len.saturating_add(bytes.len());
    }

    /// The old name of [`Writer::bytes`].
    #[doc(hidden)]
    pub fn octets(&mut self, bytes: &[u8]) {
        self.bytes(bytes);
    }

    /// One byte as it is.
    pub fn byte(&mut self, byte: u8) {
        self.bytes(&[byte]);
    }

    /// Overwrites bytes that were written before, e.g. a count that is known only now. Does nothing if they are beyond
    /// the end.
    pub fn patch(&mut self, at: usize, bytes: &[u8]) {
        if at.saturating_add(bytes.len()) <= self.len
            && let Some(place) = self.out.get_mut(at..at + bytes.len())
        {
            place.copy_from_slice(bytes);
        }
    }

    /// Raises the number of entries of the short map that begins at the offset `at`. Returns false if there is none, or if
    /// its head cannot count more.
    #[cfg(feature = "ordering")]
    pub(crate) fn count_one_more(&mut self, at: usize) -> bool {
        let Some(head @ 0x80..=0x8e) = self.out.get_mut(at) else { return false };
        *head += 1;
        true
    }

    /// nil
    pub fn nil(&mut self) {
        self.byte(0xc0);
    }

    /// true or false
    pub fn bool(&mut self, value: bool) {
        self.byte(if value { 0xc3 } else { 0xc2 });
    }

    /// Head of a map with `entries` entries.
    pub fn map(&mut self, entries: usize) {
        self.counted(0x80, 15, 0xde, entries);
    }

    /// Head of a list with `elements` elements.
    pub fn array(&mut self, elements: usize) {
        self.counted(0x90, 15, 0xdc, elements);
    }

    /// Head of a raw value of `len` bytes, which the caller writes next.
    pub fn raw_head(&mut self, len: usize) {
        self.counted(0xa0, 31, 0xda, len);
    }

    /// A head with a count. Up to `max`, the count is part of the byte `short`. Otherwise it follows in 2 bytes after
    /// the byte `long`, or in 4 bytes after `long + 1`.
    fn counted(&mut self, short: u8, max: usize, long: u8, count: usize) {
        if count <= max {
            self.byte(short | count as u8);
        } else if let Ok(count) = u16::try_from(count) {
            self.head(long, &count.to_be_bytes());
        } else {
            self.head(long + 1, &(count as u32).to_be_bytes());
        }
    }

    /// Bytes in the raw family.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.raw_head(bytes.len());
        self.bytes(bytes);
    }

    /// Text in the raw family.
    pub fn text(&mut self, text: &str) {
        self.raw(text.as_bytes());
    }

    /// A number in its shortest unsigned form.
    pub fn uint(&mut self, value: u64) {
        let (byte, zeros) = match value {
            0..=0x7f => return self.byte(value as u8),
            0x80..=0xff => (0xcc, 7),
            0x100..=0xffff => (0xcd, 6),
            0x1_0000..=0xffff_ffff => (0xce, 4),
            _ => (0xcf, 0),
        };
        self.head(byte, &value.to_be_bytes()[zeros..]);
    }

    /// A number that may be negative; the others are written like [`Writer::uint`].
    pub fn int(&mut self, value: i64) {
        match value {
            0.. => self.uint(value as u64),
            -32..=-1 => self.byte(value as u8),
            -0x80..=-33 => self.head(0xd0, &[value as u8]),
            -0x8000..=-0x81 => self.head(0xd1, &(value as i16).to_be_bytes()),
            -0x8000_0000..=-0x8001 => self.head(0xd2, &(value as i32).to_be_bytes()),
            _ => self.head(0xd3, &value.to_be_bytes()),
        }
    }

    /// A 64 bit float.
    pub fn float(&mut self, value: f64) {
        self.head(0xcb, &value.to_bits().to_be_bytes());
    }

    /// A 32 bit float.
    pub fn single(&mut self, value: f32) {
        self.head(0xca, &value.to_bits().to_be_bytes());
    }

    fn head(&mut self, byte: u8, rest: &[u8]) {
        self.byte(byte);
        self.bytes(rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(emit: impl Fn(&mut Writer<'_>)) -> Vec<u8> {
        let len = Writer::measure(&emit);
        let mut out = vec![0; len];
        let mut writer = Writer::new(&mut out);
        emit(&mut writer);
        assert_eq!(writer.finish(), Some(len));
        out
    }

    #[test]
    fn integers_take_their_shortest_form_and_come_back() {
        for value in [0u64, 1, 127, 128, 255, 256, 65535, 65536, u32::MAX.into(), 1 << 32, u64::MAX] {
            let bytes = written(|w| w.uint(value));
            assert_eq!(Reader::new(&bytes).uint(), Ok(value));
        }
        for value in [0i64, -1, -32, -33, -128, -129, -32768, -32769, i32::MIN.into(), i64::MIN, i64::MAX] {
            let bytes = written(|w| w.int(value));
            assert_eq!(Reader::new(&bytes).int(), Ok(value));
        }
        // Newer peers write signed forms as soon as a value exceeds 127 (gossip.md §3).
        assert_eq!(Reader::new(&[0xd1, 0x01, 0x00]).uint(), Ok(256));
        assert!(Reader::new(&[0xd0, 0xff]).uint().is_err());
    }

    #[test]
    fn texts_are_written_in_the_old_raw_format() {
        assert_eq!(written(|w| w.text(&"x".repeat(36)))[..3], [0xda, 0, 36]);
        assert_eq!(written(|w| w.raw(b""))[..], [0xa0]);
        assert_eq!(Reader::new(&[0xd9, 1, b'a']).text(), Ok("a"));
        assert_eq!(Reader::new(&[0xc4, 1, b'a']).raw(), Ok(&b"a"[..]));
        assert!(Reader::new(&[0xc4, 1, b'a']).text().is_err());
    }

    #[test]
    fn skip_survives_deep_nesting_and_false_lengths() {
        let deep = vec![0x91; 100_000];
        assert!(Reader::new(&deep).skip().is_err());
        let mut closed = deep.clone();
        closed.push(0xc0);
        assert_eq!(Reader::new(&closed).skip().map(<[u8]>::len), Ok(closed.len()));
        assert!(Reader::new(&[0xdf, 0xff, 0xff, 0xff, 0xff]).map().is_err());
        assert!(Reader::new(&[0xdb, 0xff, 0xff, 0xff, 0xff]).raw().is_err());
        assert!(Reader::new(&[0xc1]).skip().is_err());
    }

    #[test]
    fn a_full_writer_continues_to_count() {
        let mut out = [0u8; 2];
        let mut writer = Writer::new(&mut out);
        writer.text("abc");
        assert_eq!(writer.len(), 4);
        assert_eq!(writer.finish(), None);
    }
}

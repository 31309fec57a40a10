//! Serf tags inside `Meta` (gossip.md §9.7): 0xFF, then a msgpack map of text to text; at most 512 bytes.

use super::msgpack::{Reader, Writer};

/// First byte of an encoded tag map.
const MAGIC: u8 = 0xff;

/// Largest `Meta`, in bytes.
pub const MAX_META: usize = 512;

/// The tag that marks a board. Its value is the version of Lictor in its firmware. Since 0.2.
pub const BOARD_VERSION: &str = "lictor";

/// The tags in `meta`, in wire order. Stops at the first malformed byte.
pub fn parse(meta: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    let (mut reader, mut left, mut role) = match meta.split_first() {
        Some((&MAGIC, map)) => {
            let mut reader = Reader::new(map);
            let left = reader.map().unwrap_or(0);
            (reader, left, None)
        }
        _ => (Reader::new(&[]), 0, core::str::from_utf8(meta).ok().filter(|text| !text.is_empty())),
    };
    core::iter::from_fn(move || {
        if let Some(role) = role.take() {
            return Some(("role", role));
        }
        left = left.checked_sub(1)?;
        Some((reader.text().ok()?, reader.text().ok()?))
    })
}

/// The value of the tag `key`.
pub fn get<'a>(meta: &'a [u8], key: &str) -> Option<&'a str> {
    parse(meta).find(|tag| tag.0 == key).map(|tag| tag.1)
}

/// The value of the tag `key`; empty if there is none.
pub fn find<'a>(meta: &'a [u8], key: &str) -> &'a str {
    get(meta, key).unwrap_or("")
}

/// Whether these are the tags of a Consul server.
pub fn is_server(meta: &[u8]) -> bool {
    find(meta, "role") == "consul"
}

/// Writes `tags` in the given order.
pub fn emit(writer: &mut Writer<'_>, tags: &[(&str, &str)]) {
    writer.byte(MAGIC);
    writer.map(tags.len());
    for (key, value) in tags {
        writer.text(key);
        writer.text(value);
    }
}

/// Writes the tags of `meta` with another value for `key`, or without that tag.
#[inline(never)] // takes less flash
pub(crate) fn emit_changed(writer: &mut Writer<'_>, meta: &[u8], key: &str, value: Option<&str>) {
    let all = || parse(meta).filter(|tag| tag.0 != key).chain(value.map(|value| (key, value)));
    writer.byte(MAGIC);
    writer.map(all().count());
    for (key, value) in all() {
        writer.text(key);
        writer.text(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_round_trip_and_old_role_is_read() {
        let tags = [("role", "node"), ("dc", "dc1")];
        let mut meta = vec![0; Writer::measure(|w| emit(w, &tags))];
        emit(&mut Writer::new(&mut meta), &tags);
        assert!(parse(&meta).eq(tags));
        assert!(parse(b"web").eq([("role", "web")]));
        assert_eq!(parse(&meta[..7]).count(), 0);
        assert_eq!(parse(b"").count(), 0);
    }
}

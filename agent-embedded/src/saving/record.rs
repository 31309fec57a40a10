//! The content of a record. It is encoded by hand, because a generic decoder would take too much flash for so few
//! fields.
//!
//! | bytes | meaning |
//! |---|---|
//! | 1 | format: 1. A record in another format is ignored |
//! | 4 each | incarnation; checksums of the settings' keys and of their cluster |
//! | 8 each | number of starts; Lamport times of members, events and queries |
//! | … | for each gossip key: its length (1 byte) and its bytes; after the last key a zero |
//! | … | for each server: its address (4 bytes) and its port (2 bytes) |
//!
//! Numbers are little endian. A sealed record has the header of `flash_page` before these bytes.

use core::net::SocketAddrV4;

use agent_core::wire::{crypt::Key, push_pull::Clocks};
use heapless::Vec;

use crate::{flash_page, identity::SavedState};

/// Bytes of the longest encoded record.
pub const BODY: usize = 220;
/// An encoded record.
pub type Body = Vec<u8, BODY>;
/// Bytes of the longest result of [`Record::seal`].
pub const SEALED: usize = flash_page::HEADER + BODY;

/// The magic bytes of a sealed record, the version of its header, and its kind.
const SEAL: ([u8; 4], u8, u8) = (*b"lcst", 1, 1);

/// A new field needs a new format number. Code that reads old formats must stay.
const FORMAT: u8 = 1;

/// Everything that is saved. The default is the record before the first start.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// The settings that the keys and servers belong to.
    pub(crate) settings: Sums,
    /// The saved state. Its incarnation is written ahead of the one in use, see [`super::AHEAD`].
    pub(crate) saved: SavedState,
}

/// Checksums of the settings. Keys and servers that belong to other settings are not used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sums {
    pub keys: u32,
    pub cluster: u32,
}

impl Record {
    /// Encodes the record with its length and a checksum, for storage that has neither. It contains gossip keys in plain
    /// text.
    pub fn seal<'o>(&self, out: &'o mut [u8; SEALED]) -> &'o [u8] {
        let (body, (mark, version, kind)) = (self.emit(), SEAL);
        out[flash_page::HEADER..][..body.len()].copy_from_slice(&body);
        // `out` has room for every record.
        let len = flash_page::seal(out, mark, version, kind, body.len()).unwrap_or(0);
        &out[..len]
    }

    /// Decodes the result of [`Record::seal`], and ignores bytes after it. `None`: it is damaged, or has another format.
    pub fn unseal(bytes: &[u8]) -> Option<Self> {
        let (mark, version, kind) = SEAL;
        let page = flash_page::open(bytes, mark).filter(|page| (page.version, page.kind) == (version, kind))?;
        Record::parse(page.body().ok()?)
    }

    /// Encodes the record. A test shows that the longest one fits. Parts of a longer one would be missing, and it could
    /// not be read.
    pub(crate) fn emit(&self) -> Body {
        let Record { settings, saved: SavedState { epoch, incarnation, clocks, keys, servers } } = self;
        let mut out = Body::new();
        let mut push = |bytes: &[u8]| {
            let _ = out.extend_from_slice(bytes);
        };
        push(&[FORMAT]);
        [*incarnation, settings.keys, settings.cluster].iter().for_each(|it| push(&it.to_le_bytes()));
        [*epoch, clocks.member, clocks.event, clocks.query].iter().for_each(|it| push(&it.to_le_bytes()));
        for key in keys {
            push(&[key.as_bytes().len() as u8]);
            push(key.as_bytes());
        }
        push(&[0]);
        for server in servers {
            push(&server.ip().octets());
            push(&server.port().to_le_bytes());
        }
        out
    }

    pub(crate) fn parse(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        if split(bytes)? != [FORMAT] {
            return None;
        }
        let [incarnation, keys, cluster] = [(); 3].map(|()| split(bytes).map_or(0, u32::from_le_bytes));
        let [epoch, member, event, query] = [(); 4].map(|()| split(bytes).map_or(0, u64::from_le_bytes));
        let (settings, clocks) = (Sums { keys, cluster }, Clocks { member, event, query });
        let mut saved = SavedState { epoch, incarnation, clocks, ..SavedState::default() };
        loop {
            let [len] = split(bytes)?;
            let (key, rest) = bytes.split_at_checked(len.into())?;
            *bytes = rest;
            if len == 0 {
                break;
            }
            saved.keys.push(Key::new(key)?).ok()?;
        }
        while let Some([a, b, c, d, port @ ..]) = split::<6>(bytes) {
            saved.servers.push(SocketAddrV4::new([a, b, c, d].into(), u16::from_le_bytes(port))).ok()?;
        }
        Some(Record { settings, saved })
    }
}

/// Takes the first `N` bytes.
fn split<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

#[cfg(test)]
mod tests {
    use core::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn format_1_stays() {
        // Boards in use have records in this format, so it must stay readable.
        let saved = SavedState {
            epoch: 300,
            incarnation: 513,
            clocks: Clocks { member: 9, event: 1 << 40, query: 0 },
            keys: [Key::new(&[b'a'; 16]).unwrap()].into(),
            servers: [SocketAddrV4::new(Ipv4Addr::LOCALHOST, 8301)].into(),
        };
        let record = Record { settings: Sums { keys: 5, cluster: 6 }, saved };
        let written = b"\x01\x01\x02\0\0\x05\0\0\0\x06\0\0\0\
            \x2c\x01\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\
            \x10aaaaaaaaaaaaaaaa\0\x7f\0\0\x01\x6d\x20";
        assert_eq!(record.emit(), written[..]);
        assert_eq!(Record::parse(written).unwrap().emit(), written[..]);

        // Firmware in C stores it with this header.
        let sealed = [&b"lcst\x01\x5f\xe9\x36\x01\x01\x45\x00"[..], written].concat();
        assert_eq!(record.seal(&mut [0; SEALED]), sealed);
        assert_eq!(Record::unseal(&[&sealed[..], &[0xff; 9]].concat()).unwrap().emit(), written[..]);
        for at in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert!(Record::unseal(&damaged).is_none(), "byte {at} is changed");
            assert!(Record::unseal(&sealed[..at]).is_none(), "it ends at byte {at}");
        }
    }

    #[test]
    fn the_longest_record_fits() {
        let keys = [1, 2, 3, 4].map(|byte| Key::new(&[byte; 32]).unwrap());
        let servers = [SocketAddrV4::new(Ipv4Addr::BROADCAST, u16::MAX); 3];
        let saved = SavedState { epoch: u64::MAX, keys: keys.into(), servers: servers.into(), ..SavedState::default() };
        let found = Record::parse(&Record { saved, ..Record::default() }.emit()).unwrap().saved;
        assert_eq!((found.keys[..].to_vec(), found.servers[..].to_vec()), (keys.to_vec(), servers.to_vec()));
    }

    proptest! {
        /// After a power cut, flash may contain anything. The checksum detects most of it; this test covers the rest.
        #[test]
        fn any_bytes_are_survived(bytes: std::vec::Vec<u8>, format in 0..3u8) {
            for bytes in [bytes.clone(), [&[format], &bytes[..]].concat()] {
                let _ = Record::parse(&bytes);
            }
        }
    }
}

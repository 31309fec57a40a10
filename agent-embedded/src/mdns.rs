//! The messages of multicast DNS (RFC 6762 and 6763) by which a board finds agents that announce themselves. `discover` sends
//! them.

use agent_core::net::Ipv4Addr;

/// The question for agents. Its number is 0, because not all who answer repeat another number. The first bit of its class asks
/// for an answer to us alone.
pub const QUESTION: &[u8] = b"\0\0\0\0\0\x01\0\0\0\0\0\0\x07_consul\x04_tcp\x05local\0\0\x0c\x80\x01";
/// What it asks for, as labels with their lengths.
const SERVICE: &[u8] = b"\x07_consul\x04_tcp\x05local\0";
/// Bytes of a message's header.
pub(crate) const HEADER: usize = 12;
/// Types of records.
const A: u16 = 1;
const TXT: u16 = 16;
const SRV: u16 = 33;

/// What an agent says about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement<'a> {
    /// Its address. `None`: that from which the answer came.
    pub address: Option<Ipv4Addr>,
    /// The port of LAN gossip.
    pub port: u16,
    /// Its datacenter. `None`: somebody else announces it, for example a file of Avahi.
    pub datacenter: Option<&'a [u8]>,
}

impl<'a> Announcement<'a> {
    /// Reads an answer to [`QUESTION`]. Returns `None` if it is anything else.
    pub fn read(message: &'a [u8]) -> Option<Self> {
        let half = |at: usize| Some(u16::from_be_bytes(*message.get(at..)?.first_chunk()?));
        // It must be an answer without an error.
        if half(2)? & 0x800f != 0x8000 {
            return None;
        }
        let mut at = HEADER;
        for _ in 0..half(4)? {
            at = end_of_name(message, at)? + 4;
        }
        let (mut address, mut port, mut datacenter) = (None, None, None);
        for _ in 0..half(6)?.saturating_add(half(8)?).saturating_add(half(10)?) {
            let (name, head) = (at, end_of_name(message, at)?);
            let data = head + 10;
            at = data + usize::from(half(head + 8)?);
            let content = message.get(data..at)?;
            match half(head)? {
                SRV if port.is_none() && is_instance(message, name) => port = half(data + 4),
                TXT if datacenter.is_none() => datacenter = property(content, b"dc="),
                A if address.is_none() => address = content.first_chunk::<4>().map(|bytes| Ipv4Addr::from(*bytes)),
                _ => {}
            }
        }
        Some(Announcement { address, port: port?, datacenter })
    }
}

/// The value in a TXT record that follows `name`, which ends with `=`.
fn property<'a>(mut texts: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    loop {
        let (&len, rest) = texts.split_first()?;
        let (text, rest) = rest.split_at_checked(len.into())?;
        if let Some(value) = text.strip_prefix(name) {
            return Some(value);
        }
        texts = rest;
    }
}

/// Where the name at `at` ends: after an empty label or a pointer.
pub(crate) fn end_of_name(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            len @ 1..64 => at += 1 + usize::from(len),
            192.. => return Some(at + 2),
            _ => return None,
        }
    }
}

/// Whether the name at `at` has one label before those of [`SERVICE`].
fn is_instance(message: &[u8], mut at: usize) -> bool {
    let mut wanted = SERVICE;
    let mut is_first = true;
    // A name has at most 127 labels. A damaged one may have pointers in a circle.
    for _ in 0..127 {
        let Some(&len) = message.get(at) else { return false };
        if len >= 192 {
            let Some(&low) = message.get(at + 1) else { return false };
            at = usize::from(len & 63) << 8 | usize::from(low);
            continue;
        }
        let end = at + 1 + usize::from(len);
        let Some(label) = message.get(at..end) else { return false };
        if !core::mem::take(&mut is_first) {
            let Some((head, rest)) = wanted.split_at_checked(label.len()) else { return false };
            if !head.eq_ignore_ascii_case(label) {
                return false;
            }
            wanted = rest;
        }
        if len == 0 {
            return wanted.is_empty();
        }
        at = end;
    }
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// What an agent answers, as RFC 6762 §6.7 describes it: the question again, and the records PTR, SRV, TXT
    /// and A. Names point to the one in the question.
    fn message() -> Vec<u8> {
        let instance = b"\x05north\xc0\x0c";
        let record = |name: &[u8], kind: u16, data: &[u8]| {
            let head = [0, 1, 0, 0, 0, 10, 0, data.len() as u8];
            [name, &kind.to_be_bytes(), &head, data].concat()
        };
        let mut bytes = QUESTION.to_vec();
        bytes[2..HEADER].copy_from_slice(&[0x84, 0, 0, 1, 0, 1, 0, 0, 0, 3]);
        bytes.extend(record(b"\xc0\x0c", 12, instance));
        bytes.extend(record(instance, SRV, b"\0\0\0\0\x20\x6d\x05north\x05local\0"));
        bytes.extend(record(instance, TXT, b"\x08wan=8302\x06dc=dc1"));
        bytes.extend(record(b"\x05north\x05local\0", A, &[10, 0, 0, 2]));
        bytes
    }

    #[test]
    fn an_agent_is_read_from_its_answer() {
        let mut bytes = message();
        let wanted = Announcement { address: Some([10, 0, 0, 2].into()), port: 8301, datacenter: Some(b"dc1") };
        assert_eq!(Announcement::read(&bytes), Some(wanted));
        assert_eq!(Announcement::read(QUESTION), None, "a question");
        bytes[HEADER + 3] = b'x';
        assert_eq!(Announcement::read(&bytes), None, "another service");
    }

    proptest! {
        #[test]
        fn any_bytes_are_survived(mut bytes in prop::collection::vec(any::<u8>(), 0..200), at in 0..80usize, byte: u8) {
            let mut damaged = message();
            damaged[at] = byte;
            Announcement::read(&damaged);
            bytes.splice(0..0, [0, 7, 0x84, 0]);
            Announcement::read(&bytes);
        }
    }
}

//! Writes a query for A records, and reads its reply (RFC 1035 §4.1).

use core::net::Ipv4Addr;

use heapless::Vec;

use crate::mdns::{HEADER, end_of_name};

/// The end of a question: the root label, the type A and the class IN.
const QUESTION_END: [u8; 5] = [0, 0, 1, 0, 1];

/// A DNS query.
pub struct Query(Vec<u8, { Query::MAX }, u8>);

impl Query {
    /// Bytes of the longest one. It has room for a name of 127 bytes, or for one label and a search domain.
    pub const MAX: usize = 180;
    /// Room for one.
    pub const EMPTY: Self = Query(Vec::new());

    /// The datagram to send.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Writes the header of a message with one question.
    pub(super) fn begin(&mut self, id: u16, wants_recursion: bool) {
        let [high, low] = id.to_be_bytes();
        self.0.clear();
        // The header is shorter than `MAX`.
        let _ = self.push(&[high, low, wants_recursion.into(), 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    }

    /// Appends the labels of a name with dots. `None`, here and below: the name is invalid or too long.
    pub(super) fn push_labels(&mut self, name: &[u8]) -> Option<()> {
        let name = name.strip_suffix(b".").unwrap_or(name);
        name.split(|byte| *byte == b'.').try_for_each(|label| self.push_label(label))
    }

    pub(super) fn push_label(&mut self, label: &[u8]) -> Option<()> {
        if !(1..64).contains(&label.len()) {
            return None;
        }
        self.push(&[label.len() as u8])?;
        self.push(label)
    }

    pub(super) fn finish(&mut self) -> Option<()> {
        self.push(&QUESTION_END)
    }

    #[inline(never)] // it has four callers
    fn push(&mut self, bytes: &[u8]) -> Option<()> {
        self.0.extend_from_slice(bytes).ok()
    }
}

/// The ID of a message. `None`: it is no reply.
pub(super) fn id_of_reply(message: &[u8]) -> Option<u16> {
    let [high, low, flags] = *message.first_chunk()?;
    (flags & 0x80 != 0).then_some(u16::from_be_bytes([high, low]))
}

/// Chooses an address among the answers of a reply to `query`. They may belong to an alias of its name. If the reply is
/// truncated, its whole records count.
pub(super) fn address(reply: &[u8], query: &Query, lowest: Ipv4Addr) -> Option<Ipv4Addr> {
    let [_, _, _, code, _, questions, _, answers, ..] = *reply.first_chunk::<HEADER>()?;
    // The first name is that of the question. A reply by multicast DNS may begin with its answer instead.
    let name = query.0.get(HEADER..query.0.len() - (QUESTION_END.len() - 1))?;
    if code & 15 != 0 || !reply.get(HEADER..HEADER + name.len())?.eq_ignore_ascii_case(name) {
        return None;
    }
    let mut at = if questions == 0 { HEADER } else { query.0.len() };
    let mut chosen = None;
    for _ in 0..answers {
        let Some((kind, data)) = record(reply, &mut at) else { break };
        // Filters such as Pi-hole answer with 0.0.0.0 for a name that they block.
        if let (1, &[a @ 1..=223, b, c, d]) = (kind, data) {
            let address = Ipv4Addr::new(a, b, c, d);
            chosen = Some(super::choose(lowest, chosen.unwrap_or(address), address));
        }
    }
    chosen
}

/// Reads the type and the data of the record at `at`, and moves on to the next one.
fn record<'a>(message: &'a [u8], at: &mut usize) -> Option<(u16, &'a [u8])> {
    let start = end_of_name(message, *at)?;
    let (head, rest) = message.get(start..)?.split_first_chunk::<10>()?;
    let data = rest.get(..u16::from_be_bytes([head[8], head[9]]).into())?;
    *at = start + head.len() + data.len();
    Some((u16::from_be_bytes([head[0], head[1]]), data))
}

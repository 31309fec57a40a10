//! Adds to the stack's DHCP client what a board needs in a foreign network. embassy-net has no settings for this, so
//! [`Paced`](crate::Paced) changes the messages on their way (RFC 2131 and 2132):
//!
//! - Requests also ask for the search domains, which are read from the reply.
//! - The stack ignores a list of routers. It gets one of them, and the next one if that does not answer ARP.
//! - The stack only sends to a router in its subnet. So it gets a shorter mask in place of one with 32 bits.
//! - A board that has lost all servers asks whether its lease still holds. The stack could only do that by dropping its address,
//!   which would end the firmware's own connections, and strand the board if the DHCP server is off. So the request is sent from
//!   here, and the stack takes the reply for that to a renewal.
//! - A new router may ignore that request. The next message is then a DISCOVER. An OFFER of the board's own address is accepted
//!   from here, and one of another address reaches the stack as a NAK.
//! - After a NAK, the stack begins again without a pause. So it does not get every NAK of a server that refuses its own offers.

#[cfg(test)]
mod tests;

use crate::{
    neighbours::{Neighbours, checksum},
    resolver::SearchDomains,
};

/// Offsets in a frame whose IP header has no options.
const IP: usize = 14;
const UDP: usize = 34;
const TRANSACTION: core::ops::Range<usize> = 46..50;
const OFFERED: usize = 58;
const CLIENT: core::ops::Range<usize> = 70..76;
const OPTIONS: usize = 282;
/// Bytes for the stack's longest message, with a host name of 32 bytes and the options that are added here.
const MESSAGE: usize = 360;
/// Bytes for such a message with the requested address and the server's ID.
pub(crate) const OWN_MESSAGE: usize = MESSAGE + 12;

/// The UDP ports of a message from the client, and of one to it.
const TO_SERVER: [u8; 4] = [0, 68, 0, 67];
const TO_CLIENT: [u8; 4] = [0, 67, 0, 68];

/// Options.
const PAD: u8 = 0;
const MASK: u8 = 1;
const ROUTERS: u8 = 3;
const REQUESTED_ADDRESS: u8 = 50;
const TYPE: u8 = 53;
const SERVER_ID: u8 = 54;
const PARAMETERS: u8 = 55;
const END: u8 = 255;
/// The parameters to ask for: subnet mask, routers, DNS servers, domain name and search list. Then the end of all options.
const OWN_PARAMETERS: [u8; 8] = [PARAMETERS, 5, MASK, ROUTERS, 6, 15, 119, END];

/// Types of messages.
const DISCOVER: u8 = 1;
const OFFER: u8 = 2;
const REQUEST: u8 = 3;
const ACK: u8 = 5;
const NAK: u8 = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The stack has sent no DHCP message. It may have a static address.
    Unused,
    /// The stack has no lease.
    Searching,
    Bound,
    /// The stack has a lease, and our REQUEST has no reply yet.
    Confirming,
    /// The same for our DISCOVER.
    Discovering,
    /// A server has answered that with the stack's address, and waits for our REQUEST.
    Offered,
}

/// What is known about the stack's lease.
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub(crate) struct Lease {
    state: State,
    /// The stack has got the last NAK since its last lease.
    was_refused: bool,
    address: [u8; 4],
    /// The one that the stack has got.
    router: [u8; 4],
    /// The one that has made the offer, in [`State::Offered`].
    server: [u8; 4],
    /// The length of `discover`.
    len: usize,
    /// The stack's last DISCOVER, with the transaction ID of its last message.
    discover: [u8; MESSAGE],
}

impl Lease {
    pub(crate) const fn new() -> Self {
        Lease {
            state: State::Unused,
            was_refused: false,
            address: [0; _],
            router: [0; _],
            server: [0; _],
            len: 0,
            discover: [0; _],
        }
    }

    /// Whether the stack waits for a lease.
    pub(crate) fn is_missing(&self) -> bool {
        self.state == State::Searching
    }

    /// Whether the stack has a lease that [`Lease::write_request`] can ask about.
    pub(crate) fn exists(&self) -> bool {
        !matches!(self.state, State::Unused | State::Searching)
    }

    /// Whether a server waits for the message of [`Lease::write_request`].
    pub(crate) fn has_offer(&self) -> bool {
        self.state == State::Offered
    }

    /// Takes a frame of the stack, which has the first `len` bytes of `buffer`. Returns its new length.
    pub(crate) fn on_send(&mut self, buffer: &mut [u8], len: usize) -> usize {
        let has_room = len + OWN_PARAMETERS.len() <= MESSAGE && len > OPTIONS;
        let Some(frame) = buffer.first_chunk_mut::<MESSAGE>().filter(|frame| has_room && has_ports(*frame, TO_SERVER))
        else {
            return len;
        };
        // The stack's list of parameters makes way for ours. Its last byte is the end of the options.
        if let Some(list) = find(&mut frame[..len], PARAMETERS) {
            list.fill(PAD);
        }
        frame[len - 1..][..OWN_PARAMETERS.len()].copy_from_slice(&OWN_PARAMETERS);
        let len = seal(frame, len - 1 + OWN_PARAMETERS.len());
        if matches!(find(frame, TYPE), Some([_, _, DISCOVER])) {
            self.state = State::Searching;
            self.discover = *frame;
            self.len = len;
        } else if self.exists() {
            // The stack renews its lease by itself.
            self.state = State::Bound;
        }
        self.discover[TRANSACTION].copy_from_slice(&frame[TRANSACTION]);
        len
    }

    /// Writes a message that asks about the lease, as a client does after a restart (RFC 2131 §3.2). Returns its length.
    pub(crate) fn write_request(&mut self, frame: &mut [u8; OWN_MESSAGE]) -> usize {
        frame[..MESSAGE].copy_from_slice(&self.discover);
        if self.state == State::Confirming {
            self.state = State::Discovering;
            return self.len;
        }
        let has_offer = self.has_offer();
        self.state = State::Confirming;
        if let Some([_, _, kind]) = find(frame, TYPE) {
            *kind = REQUEST;
        }
        let mut len = append(frame, self.len, REQUESTED_ADDRESS, self.address);
        if has_offer {
            len = append(frame, len, SERVER_ID, self.server);
        }
        seal(frame, len)
    }

    /// Takes a frame before the stack does. Returns the search domains, if it has a lease.
    pub(crate) fn on_received(&mut self, frame: &mut [u8], neighbours: &Neighbours) -> Option<SearchDomains> {
        let head = frame.first_chunk_mut::<OPTIONS>().filter(|head| has_ports(*head, TO_CLIENT))?;
        if head[TRANSACTION] != self.discover[TRANSACTION] || head[CLIENT] != self.discover[CLIENT] {
            return None;
        }
        // The message may change, so it loses its optional checksum.
        head[UDP + 6..UDP + 8].fill(0);
        let address = *head[OFFERED..].first_chunk()?;
        let [_, _, kind] = find(frame, TYPE)? else { return None };
        match (*kind, self.state) {
            (OFFER, State::Discovering) if address != self.address => *kind = NAK,
            (OFFER, State::Discovering) => {
                self.server = *find(frame, SERVER_ID)?.last_chunk()?;
                self.state = State::Offered;
            }
            (NAK, State::Searching) => {
                self.was_refused = !self.was_refused;
                if !self.was_refused {
                    // The stack ignores this, and repeats its request after some seconds.
                    *kind = OFFER;
                }
            }
            (ACK, _) => {
                self.state = State::Bound;
                self.was_refused = false;
                self.address = address;
                return Some(self.on_ack(frame, neighbours));
            }
            _ => {}
        }
        None
    }

    fn on_ack(&mut self, frame: &mut [u8], neighbours: &Neighbours) -> SearchDomains {
        if let Some([_, len, list @ ..]) = find(frame, ROUTERS)
            && list.len() >= 4
        {
            let routers = list.as_chunks::<4>().0;
            let current = routers.iter().position(|router| *router == self.router);
            let next = current.map_or(0, |at| at + usize::from(neighbours.is_silent(self.router)));
            self.router = *routers.get(next).unwrap_or(&routers[0]);
            *len = 4;
            list.fill(PAD);
            list[..4].copy_from_slice(&self.router);
            self.widen_mask(frame);
        }
        let mut search = SearchDomains::NONE;
        for option in SearchDomains::OPTIONS {
            if let Some([_, _, data @ ..]) = find(frame, option) {
                search = SearchDomains::new(option, data);
            }
        }
        search
    }

    /// If the subnet of an ACK has no other host, makes it include the router.
    fn widen_mask(&self, frame: &mut [u8]) {
        let [address, router] = [self.address, self.router].map(u32::from_be_bytes);
        let Some(option) = find(frame, MASK).and_then(|option| option.last_chunk_mut()) else { return };
        let mut mask = u32::from_be_bytes(*option);
        if router == 0 || mask != u32::MAX {
            return;
        }
        // The last address of a subnet is that for broadcasts.
        while mask != 0 && ((address ^ router) & mask != 0 || address.max(router) | mask == u32::MAX) {
            mask <<= 1;
        }
        *option = mask.to_be_bytes();
    }
}

/// Whether a frame has an IPv4 packet without options, and in it a UDP datagram with these ports.
fn has_ports(frame: &[u8], ports: [u8; 4]) -> bool {
    frame
        .first_chunk::<OPTIONS>()
        .is_some_and(|it| it[12..=IP] == [8, 0, 0x45] && it[IP + 9] == 17 && it[UDP..UDP + 4] == ports)
}

/// The option of a message with this `code`, from that code to the end of its data.
#[inline(never)] // it has many callers
fn find(frame: &mut [u8], code: u8) -> Option<&mut [u8]> {
    let mut at = OPTIONS;
    loop {
        let found = *frame.get(at).filter(|found| **found != END)?;
        let len = if found == PAD { 1 } else { 2 + usize::from(*frame.get(at + 1)?) };
        if found == code {
            return frame.get_mut(at..at + len);
        }
        at += len;
    }
}

/// Adds an option with an address to a frame of `len` bytes, and returns its new length.
fn append(frame: &mut [u8], len: usize, code: u8, [a, b, c, d]: [u8; 4]) -> usize {
    frame[len - 1..][..7].copy_from_slice(&[code, 4, a, b, c, d, END]);
    len + 6
}

/// Writes the headers' lengths and checksums for a frame of `len` bytes, and returns `len`.
fn seal(frame: &mut [u8], len: usize) -> usize {
    let Some(head) = frame.first_chunk_mut::<OPTIONS>() else { return len };
    head[IP + 2..IP + 4].copy_from_slice(&((len - IP) as u16).to_be_bytes());
    head[UDP + 4..UDP + 6].copy_from_slice(&((len - UDP) as u16).to_be_bytes());
    head[UDP + 6..UDP + 8].fill(0);
    head[IP + 10..IP + 12].fill(0);
    let sum = checksum(&head[IP..UDP]);
    head[IP + 10..IP + 12].copy_from_slice(&sum);
    len
}

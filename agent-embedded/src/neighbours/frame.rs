//! Reads and writes the few Ethernet frames that [`Neighbours`](super::Neighbours) needs: ARP (RFC 826), and the first
//! segment of a TCP connection with its reset (RFC 9293 §3.10.7.1).

/// The MAC address of all neighbours.
pub(super) const BROADCAST: [u8; 6] = [0xff; 6];
/// The first half of a placeholder: a locally administered address that no known system uses.
const PLACEHOLDER: [u8; 3] = [0xfe, b'L', b'i'];

const ETHERTYPE_IP: [u8; 2] = [8, 0];
const ETHERTYPE_ARP: [u8; 2] = [8, 6];
/// The operations of ARP.
pub(super) const REQUEST: u8 = 1;
pub(super) const REPLY: u8 = 2;
/// Bytes of a frame with an ARP message. One with UDP, TCP or ICMP has at least as many.
pub(crate) const ARP_LEN: usize = 42;
/// Bytes of the frames that are made for the stack: those of a TCP segment without options and data.
pub(crate) const OWN_LEN: usize = 54;
const TCP: u8 = 6;
const SYN: u8 = 0x02;
const RST_ACK: u8 = 0x14;

/// A machine on the link.
#[derive(Clone, Copy)]
pub(super) struct Station {
    pub(super) mac: [u8; 6],
    pub(super) ip: [u8; 4],
}

impl Station {
    pub(super) const NONE: Station = Station { mac: [0; 6], ip: [0; 4] };
}

/// The beginning of a frame with an ARP message or an IPv4 packet.
#[derive(Clone, Copy)]
pub(super) struct Head<'a>(&'a [u8; ARP_LEN]);

impl<'a> Head<'a> {
    /// `None` for any other frame.
    pub(super) fn of(frame: &'a [u8]) -> Option<Self> {
        frame.first_chunk().filter(|head| matches!(field(head, 12), ETHERTYPE_ARP | ETHERTYPE_IP)).map(Head)
    }

    pub(super) fn is_arp(self) -> bool {
        self.0[13] == ETHERTYPE_ARP[1]
    }

    /// Like the stack, it believes the ARP message. With VRRP, the Ethernet header has another address (RFC 5798 §8.1.2).
    pub(super) fn sender(self) -> Station {
        let (mac_at, ip_at) = if self.is_arp() { (22, 28) } else { (6, 26) };
        Station { mac: field(self.0, mac_at), ip: field(self.0, ip_at) }
    }

    /// The address that the message or the packet is for.
    pub(super) fn target(self) -> [u8; 4] {
        field(self.0, if self.is_arp() { 38 } else { 30 })
    }

    /// Whether it is sent to the MAC address of `station`.
    pub(super) fn is_for(self, station: &Station) -> bool {
        field(self.0, 0) == station.mac
    }

    /// The address of the neighbour, if this packet is for a placeholder. Its first byte is that of our own address.
    pub(super) fn behind_placeholder(self) -> Option<[u8; 4]> {
        let [_, b, c, d] = field(self.0, 2);
        (field(self.0, 0) == PLACEHOLDER).then_some([self.0[26], b, c, d])
    }
}

/// The first segment of a connection that the stack makes.
pub(super) struct Syn {
    to: [u8; 4],
    own_port: [u8; 2],
    port: [u8; 2],
    sequence: [u8; 4],
}

impl Syn {
    /// Reads a packet of the stack, whose IP header has no options.
    pub(super) fn of(frame: &[u8]) -> Option<Self> {
        let head = frame.first_chunk::<OWN_LEN>().filter(|head| head[23] == TCP && head[47] == SYN)?;
        Some(Syn { to: field(head, 30), own_port: field(head, 34), port: field(head, 36), sequence: field(head, 38) })
    }

    /// Writes the answer of a host that refuses the connection over zeros. It has no MAC address as its sender.
    pub(super) fn write_reset(&self, frame: &mut [u8; OWN_LEN], own: &Station) {
        const HEADER: u8 = 20;
        put(frame, 0, own.mac);
        put(frame, 12, ETHERTYPE_IP);
        // Version and header length, and total length.
        put(frame, 14, [0x45, 0, 0, 2 * HEADER]);
        put(frame, 26, self.to);
        put(frame, 30, own.ip);
        put(frame, 34, self.port);
        put(frame, 36, self.own_port);
        put(frame, 42, u32::from_be_bytes(self.sequence).wrapping_add(1).to_be_bytes());
        put(frame, 46, [(HEADER / 4) << 4, RST_ACK]);
        // TCP's checksum also covers the protocol, its length, and the addresses before its header.
        put(frame, 22, [0, TCP, 0, HEADER]);
        let sum = checksum(&frame[22..]);
        put(frame, 50, sum);
        // Time to live and protocol.
        put(frame, 22, [64, TCP, 0, 0]);
        let sum = checksum(&frame[14..34]);
        put(frame, 24, sum);
    }
}

/// The neighbour `ip` with a MAC address that stands for "no answer". It ends with the last three bytes of `ip`, because a
/// frame for the router names it nowhere else.
pub(super) fn placeholder(ip: [u8; 4]) -> Station {
    let [a, b, c] = PLACEHOLDER;
    Station { mac: [a, b, c, ip[1], ip[2], ip[3]], ip }
}

/// Replaces a frame for a placeholder with an ARP request for that neighbour. Leaves any other frame as it is.
pub(crate) fn ask_instead(frame: &mut [u8]) {
    let Some(head) = Head::of(frame) else { return };
    let Some(ip) = head.behind_placeholder() else { return };
    let own = head.sender();
    frame.fill(0);
    write_arp(frame, REQUEST, &own, &Station { mac: BROADCAST, ip });
}

/// Writes an ARP message to the beginning of `frame`, which must have room for it.
#[inline(never)] // it has four callers
pub(super) fn write_arp(frame: &mut [u8], operation: u8, from: &Station, to: &Station) {
    let Some(frame) = frame.first_chunk_mut::<ARP_LEN>() else { return };
    put(frame, 0, to.mac);
    put(frame, 6, from.mac);
    put(frame, 12, ETHERTYPE_ARP);
    // Ethernet and IPv4, and the lengths of their addresses.
    put(frame, 14, [0, 1, 8, 0, 6, 4, 0, operation]);
    put(frame, 22, from.mac);
    put(frame, 28, from.ip);
    put(frame, 32, to.mac);
    put(frame, 38, to.ip);
}

#[inline(always)] // the compiler then checks the bounds
fn put<const N: usize, const LEN: usize>(frame: &mut [u8; LEN], at: usize, bytes: [u8; N]) {
    frame[at..at + N].copy_from_slice(&bytes);
}

#[inline(always)] // as above
fn field<const N: usize, const LEN: usize>(head: &[u8; LEN], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&head[at..at + N]);
    field
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
pub(crate) fn checksum(bytes: &[u8]) -> [u8; 2] {
    let mut sum = 0_u16;
    for word in bytes.as_chunks().0 {
        let (low, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum = low + u16::from(carry);
    }
    (!sum).to_be_bytes()
}

//! Writes Ethernet frames.

use std::net::SocketAddrV4;

use smoltcp::{
    phy::ChecksumCapabilities,
    wire::{
        ArpPacket, ArpRepr, EthernetAddress, EthernetFrame, EthernetProtocol, IpAddress, IpProtocol, Ipv4Packet,
        Ipv4Repr, UdpPacket, UdpRepr,
    },
};

const ETHERNET: usize = 14;
const IP: usize = 20;
const UDP: usize = 8;

/// A frame with `payload`.
pub(super) fn ethernet(from: EthernetAddress, to: EthernetAddress, kind: EthernetProtocol, payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; ETHERNET + payload.len()];
    let mut frame = EthernetFrame::new_unchecked(&mut bytes);
    frame.set_src_addr(from);
    frame.set_dst_addr(to);
    frame.set_ethertype(kind);
    frame.payload_mut().copy_from_slice(payload);
    bytes
}

/// A frame with an ARP message.
pub(super) fn arp(from: EthernetAddress, to: EthernetAddress, message: &ArpRepr) -> Vec<u8> {
    let mut bytes = vec![0; message.buffer_len()];
    message.emit(&mut ArpPacket::new_unchecked(&mut bytes));
    ethernet(from, to, EthernetProtocol::Arp, &bytes)
}

/// A frame with a UDP datagram.
pub(super) fn udp(
    from_mac: EthernetAddress,
    to_mac: EthernetAddress,
    from: SocketAddrV4,
    to: SocketAddrV4,
    payload: &[u8],
) -> Vec<u8> {
    let sums = ChecksumCapabilities::default();
    let mut bytes = vec![0; IP + UDP + payload.len()];
    let ip = Ipv4Repr {
        src_addr: *from.ip(),
        dst_addr: *to.ip(),
        next_header: IpProtocol::Udp,
        payload_len: UDP + payload.len(),
        hop_limit: 64,
    };
    ip.emit(&mut Ipv4Packet::new_unchecked(&mut bytes), &sums);
    let udp = UdpRepr { src_port: from.port(), dst_port: to.port() };
    udp.emit(
        &mut UdpPacket::new_unchecked(&mut bytes[IP..]),
        &IpAddress::Ipv4(*from.ip()),
        &IpAddress::Ipv4(*to.ip()),
        payload.len(),
        |place| place.copy_from_slice(payload),
        &sums,
    );
    ethernet(from_mac, to_mac, EthernetProtocol::Ipv4, &bytes)
}

//! Network interfaces.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use nix::{
    ifaddrs::getifaddrs,
    net::if_::{InterfaceFlags, if_nametoindex},
    sys::socket::SockaddrStorage,
};

use crate::os::{BROADCAST, InterfaceAddress, LOOPBACK, MULTICAST, NO_CARRIER, POINT_TO_POINT, UP};

const FLAGS: [(InterfaceFlags, u8); 5] = [
    (InterfaceFlags::IFF_UP, UP),
    (InterfaceFlags::IFF_BROADCAST, BROADCAST),
    (InterfaceFlags::IFF_LOOPBACK, LOOPBACK),
    (InterfaceFlags::IFF_POINTOPOINT, POINT_TO_POINT),
    (InterfaceFlags::IFF_MULTICAST, MULTICAST),
];

/// All addresses of this machine.
///
/// # Errors
/// The system's error.
pub fn interface_addresses() -> io::Result<Vec<InterfaceAddress>> {
    let mut addresses = Vec::new();
    for found in getifaddrs()? {
        let (Some(ip), Some(mask)) = (found.address.as_ref().and_then(ip), found.netmask.as_ref().and_then(ip)) else {
            continue;
        };
        // If an address has a label, the name of the interface comes before the colon.
        let name = found.interface_name.split(':').next().unwrap_or_default();
        let prefix = match mask {
            IpAddr::V4(mask) => mask.to_bits().count_ones(),
            IpAddr::V6(mask) => mask.to_bits().count_ones(),
        };
        let mut flags = FLAGS.iter().filter(|(flag, _)| found.flags.contains(*flag)).map(|(_, bit)| bit).sum();
        if !found.flags.contains(InterfaceFlags::IFF_RUNNING) {
            flags |= NO_CARRIER;
        }
        addresses.push(InterfaceAddress {
            name: name.to_owned(),
            index: if_nametoindex(name).unwrap_or(u32::MAX),
            flags,
            ip,
            prefix: prefix as u8,
        });
    }
    Ok(addresses)
}

/// The system's number of an interface.
pub fn interface_number(name: &str) -> Option<u32> {
    if_nametoindex(name).ok()
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

/// Returns the name of the program that listens at an address. Only root sees the programs of other users.
pub fn program_at(address: SocketAddr) -> Option<String> {
    let all = listeners::get_all().ok()?.into_iter();
    all.filter(|listener| crate::bind::covers(listener.socket, address)).map(|listener| listener.process.name).min()
}

//! Network interfaces.

use std::io;

use if_addrs::{IfAddr, Interface, get_if_addrs};

use crate::os::{BROADCAST, InterfaceAddress, LOOPBACK, MULTICAST, POINT_TO_POINT, UP};

/// All addresses of this machine.
///
/// # Errors
/// The system's error.
pub fn interface_addresses() -> io::Result<Vec<InterfaceAddress>> {
    let address = |found: Interface| {
        let kind = if found.is_loopback() {
            LOOPBACK
        } else if found.is_p2p() {
            POINT_TO_POINT
        } else {
            BROADCAST
        };
        let prefix = match &found.addr {
            IfAddr::V4(address) => address.prefixlen,
            IfAddr::V6(address) => address.prefixlen,
        };
        InterfaceAddress {
            index: found.index.unwrap_or(u32::MAX),
            flags: kind | MULTICAST | if found.is_oper_up() { UP } else { 0 },
            ip: found.ip(),
            prefix,
            name: found.name,
        }
    };
    Ok(get_if_addrs()?.into_iter().map(address).collect())
}

/// The system's number of an interface.
pub fn interface_number(name: &str) -> Option<u32> {
    get_if_addrs().ok()?.into_iter().find(|found| found.name == name)?.index
}

/// Returns `None`: only `setup` needs the program that listens at an address, and it does not run on Windows.
pub fn program_at(_address: std::net::SocketAddr) -> Option<String> {
    None
}

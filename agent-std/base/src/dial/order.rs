//! Sorts the addresses of a name by preference (RFC 6724 §6), for callers that only use the first.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

/// Removes duplicates, and puts the best address first. Equal ones keep their order, which a DNS server may have chosen.
pub(super) fn sorted(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    sorted_with(addresses, source)
}

/// Whether this machine has a route to `address`.
pub fn has_route(address: SocketAddr) -> bool {
    source(address).is_some()
}

fn sorted_with(mut addresses: Vec<SocketAddr>, source: impl Fn(SocketAddr) -> Option<IpAddr>) -> Vec<SocketAddr> {
    let mut seen = BTreeSet::new();
    addresses.retain(|address| seen.insert(*address));
    // The rules 1, 5 and 6: there is a route, the source is of the same kind, and the precedence.
    addresses.sort_by_cached_key(|&address| {
        let source = source(address);
        let own = precedence(address.ip());
        Reverse((source.is_some(), source.map(precedence) == Some(own), own))
    });
    addresses
}

/// Returns the address from which this machine would reach `to`. Nothing is sent.
fn source(mut to: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    // Some systems refuse the port 0.
    to.set_port(9);
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The default policy table (RFC 6724 §2.1).
fn precedence(ip: IpAddr) -> u8 {
    let IpAddr::V6(ip) = ip.to_canonical() else { return 35 };
    match ip.segments() {
        _ if ip.is_loopback() => 50,
        [0x2002, ..] => 30,
        [0x2001, 0, ..] => 5,
        _ if ip.is_unique_local() => 3,
        // It is no source for a global address.
        _ if ip.is_unicast_link_local() => 2,
        _ => 40,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_comes_first_only_with_a_route_and_a_fitting_source() {
        let address = |ip: &str| SocketAddr::new(ip.parse().unwrap(), 0);
        let given = ["10.0.0.2", "fd00::1", "10.0.0.1", "2001:db8::1", "10.0.0.2"].map(address);
        for (own_ipv6, wanted) in [
            (Some("2001:db8::9"), ["2001:db8::1", "10.0.0.2", "10.0.0.1", "fd00::1"]),
            (Some("fd00::9"), ["10.0.0.2", "10.0.0.1", "fd00::1", "2001:db8::1"]),
            (Some("fe80::9"), ["10.0.0.2", "10.0.0.1", "2001:db8::1", "fd00::1"]),
            (None, ["10.0.0.2", "10.0.0.1", "2001:db8::1", "fd00::1"]),
        ] {
            let source = |to: SocketAddr| Some(address(if to.is_ipv4() { "10.0.0.9" } else { own_ipv6? }).ip());
            assert_eq!(sorted_with(given.to_vec(), source), wanted.map(address), "{own_ipv6:?}");
        }
    }
}

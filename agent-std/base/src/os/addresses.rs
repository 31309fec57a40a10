//! The addresses at which other hosts may reach this machine.

use std::{io, net::IpAddr};

use super::{InterfaceAddress, LOOPBACK, NO_CARRIER, POINT_TO_POINT, UP, default_route, interface_addresses};

/// Returns the IPv4 addresses that a server could choose.
///
/// # Errors
/// The system's error.
pub fn network_addresses() -> io::Result<Vec<InterfaceAddress>> {
    Ok(candidates(interface_addresses()?, default_route().as_deref()))
}

/// Returns this machine's address in its network, if there is only one to choose.
pub fn main_address() -> Option<IpAddr> {
    match network_addresses().ok()?.as_slice() {
        [only] => Some(only.ip),
        _ => None,
    }
}

/// Returns the addresses worth choosing. Those on the way to the internet win over bridges of containers, unless that
/// way is a VPN. Boards only have IPv4.
fn candidates(mut all: Vec<InterfaceAddress>, default_route: Option<&str>) -> Vec<InterfaceAddress> {
    all.retain(|one| {
        let is_routable = matches!(one.ip, IpAddr::V4(ip) if !ip.is_link_local() && !ip.is_loopback());
        is_routable && one.flags & UP != 0 && one.flags & (LOOPBACK | NO_CARRIER) == 0
    });
    let is_main = |one: &InterfaceAddress| Some(one.name.as_str()) == default_route && one.flags & POINT_TO_POINT == 0;
    if all.iter().any(is_main) {
        all.retain(is_main);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_network_wins_over_containers_and_a_vpn_makes_it_a_question() {
        let one = |name: &str, ip: &str, flags| InterfaceAddress {
            name: name.to_owned(),
            index: 1,
            flags,
            ip: ip.parse().unwrap(),
            prefix: 24,
        };
        let all = vec![
            one("lo", "127.0.0.1", UP | LOOPBACK),
            one("eth0", "192.168.1.10", UP),
            one("eth0", "fd00::1", UP),
            one("eth1", "169.254.3.4", UP),
            one("eth2", "10.1.1.1", 0),
            one("eth3", "10.2.2.2", UP | NO_CARRIER),
            one("docker0", "172.17.0.1", UP),
            one("wg0", "10.8.0.2", UP | POINT_TO_POINT),
        ];
        let chosen = |route| candidates(all.clone(), route).into_iter().map(|one| one.name).collect::<Vec<_>>();
        assert_eq!(chosen(Some("eth0")), ["eth0"]);
        assert_eq!(chosen(Some("wg0")), ["eth0", "docker0", "wg0"]);
        assert_eq!(chosen(Some("eth3")), chosen(None));
        assert_eq!(chosen(None), ["eth0", "docker0", "wg0"]);
    }
}

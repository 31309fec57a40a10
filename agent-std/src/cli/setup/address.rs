//! Chooses the address at which boards and other machines reach the server.

use std::{
    io,
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
};

use agent_base::{
    os::{self, InterfaceAddress, LOOPBACK, POINT_TO_POINT, UP},
    text::io_error_text,
};

use crate::cli::{context::Context, device::ask};

/// The ports on the server's address: RPC, and gossip within and between datacenters.
const OWN_PORTS: [u16; 3] = [8300, 8301, 8302];
/// The ports on 127.0.0.1: HTTP and DNS.
const LOCAL_PORTS: [u16; 2] = [8500, 8600];

/// Reads the flag `-bind`.
///
/// # Errors
/// It is not an address that others can use.
pub(super) fn parse(text: &str) -> Result<IpAddr, String> {
    let address = text.parse::<IpAddr>().ok().filter(|address| !address.is_unspecified() && !address.is_multicast());
    address.ok_or_else(|| format!("-bind={text}: give one IP address of this machine, without a port"))
}

/// Returns this machine's address in its network. Asks if that is not obvious.
///
/// # Errors
/// There is none, or there are several and nobody to ask.
pub(super) fn choose(context: &mut Context<'_>) -> Result<IpAddr, String> {
    let all = os::interface_addresses().map_err(|error| format!("Error listing this machine's addresses: {error}"))?;
    match candidates(all, os::default_route().as_deref()).as_slice() {
        [] => Err("This machine has no IPv4 address in a network. Connect it, or pass -bind=127.0.0.1 for a server \
                   that only emulated boards can join"
            .to_owned()),
        [one] => Ok(one.ip),
        several => {
            let names: Vec<String> = several.iter().map(|one| format!("{} ({})", one.ip, one.name)).collect();
            if !context.terminal.can_ask {
                return Err(format!(
                    "This machine has several addresses. Pass the one that your boards reach as -bind=ADDRESS: {}",
                    names.join(", ")
                ));
            }
            Ok(several[ask::choice(context, "Number of the address that your boards reach", &names)?].ip)
        }
    }
}

/// Checks that the address is still one of this machine.
///
/// # Errors
/// It is not.
pub(super) fn check_own(address: IpAddr) -> Result<(), String> {
    UdpSocket::bind((address, 0)).map(drop).map_err(|_| format!("{address} is not an address of this machine"))
}

/// Checks that a server could open its ports.
///
/// # Errors
/// The text names the first that is in use.
pub(super) fn check_ports(address: IpAddr) -> Result<(), String> {
    let local = LOCAL_PORTS.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    for socket in OWN_PORTS.map(|port| SocketAddr::new(address, port)).into_iter().chain(local) {
        TcpListener::bind(socket).map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => format!(
                "Another program uses {socket}, probably an agent such as `lictor agent -dev`, or the server of another \
                 user. Stop it, and repeat this command"
            ),
            _ => format!("Error opening {socket}: {}", io_error_text(&error)),
        })?;
    }
    Ok(())
}

/// Returns the addresses worth choosing. Those on the way to the internet win over bridges of containers, unless that
/// way is a VPN. Boards only have IPv4.
fn candidates(mut all: Vec<InterfaceAddress>, default_route: Option<&str>) -> Vec<InterfaceAddress> {
    all.retain(|one| {
        let is_routable = matches!(one.ip, IpAddr::V4(ip) if !ip.is_link_local() && !ip.is_loopback());
        is_routable && one.flags & UP != 0 && one.flags & LOOPBACK == 0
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
            one("docker0", "172.17.0.1", UP),
            one("wg0", "10.8.0.2", UP | POINT_TO_POINT),
        ];
        let chosen = |route| candidates(all.clone(), route).into_iter().map(|one| one.name).collect::<Vec<_>>();
        assert_eq!(chosen(Some("eth0")), ["eth0"]);
        assert_eq!(chosen(Some("wg0")), ["eth0", "docker0", "wg0"]);
        assert_eq!(chosen(None), ["eth0", "docker0", "wg0"]);
    }
}

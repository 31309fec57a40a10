//! Finds free loopback addresses and ports.
//!
//! Linux answers on all of 127.0.0.0/8. A cluster takes one /24 of its own and gives every agent an address in it.
//! All agents use the same ports, because Consul agents expect that of each other.
//!
//! Between the choice of a port and the start of its agent, nothing else may take it. So the ports are below those that
//! the system hands out by itself. And they are never tried on an address of an agent: a child that another thread
//! starts at that moment has a copy of the socket, and keeps the port until it runs its program.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::atomic::{AtomicU32, Ordering},
};

use crate::Result;

/// The lowest port of a network. Browsers refuse some ports, of which 10080 is the highest.
const FIRST_PORT: u32 = 10_085;
/// How many sets of five ports there are. They end below the ports of sidecars, which begin at 21000.
const SETS: u32 = 2003;
/// The host of each network on which its ports are tried. No agent has it.
const PROBE: u8 = 254;

/// The ports of an agent. The fields have the names of Consul's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// HTTP API.
    pub http: u16,
    /// DNS, UDP and TCP.
    pub dns: u16,
    /// RPC and raft.
    pub server: u16,
    /// LAN gossip, UDP and TCP.
    pub serf_lan: u16,
    /// WAN gossip of servers.
    pub serf_wan: u16,
}

/// A /24 of loopback addresses with five free ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    prefix: [u8; 3],
    /// Free on all its addresses.
    pub ports: Ports,
}

impl Network {
    /// A network whose hosts 1 to 253 are free.
    ///
    /// # Errors
    ///
    /// When none of the networks that were tried is free. That does not happen if loopback works.
    pub fn free() -> Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let mut problem = None;
        for _ in 0..100 {
            let network = Network::numbered(std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
            match network.probe() {
                Ok(()) => return Ok(network),
                Err(error) => problem = Some(error),
            }
        }
        Err(format!("no free loopback network: {problem:?}").into())
    }

    /// The network `number` of a process. Test programs that run at the same time start at different addresses, and
    /// where they meet all the same, their ports differ.
    fn numbered(process: u32, number: u32) -> Self {
        let n = process.wrapping_mul(241).wrapping_add(number);
        let prefix = [127, 10 + (n / 250 % 200) as u8, (n % 250) as u8];
        let first = FIRST_PORT + n.wrapping_add(process) % SETS * 5;
        let [http, dns, server, serf_lan, serf_wan] = [0, 1, 2, 3, 4].map(|place| (first + place) as u16);
        Network { prefix, ports: Ports { http, dns, server, serf_lan, serf_wan } }
    }

    /// Fails if another program of this machine has one of the ports on all addresses.
    fn probe(&self) -> std::io::Result<()> {
        let Ports { http, dns, server, serf_lan, serf_wan } = self.ports;
        for port in [http, dns, server, serf_lan, serf_wan] {
            let address = SocketAddr::new(self.address(PROBE), port);
            TcpListener::bind(address)?;
            UdpSocket::bind(address)?;
        }
        Ok(())
    }

    /// The address of host `n`, from 1.
    pub fn address(&self, n: u8) -> IpAddr {
        self.ipv4(n).into()
    }

    /// The same as an IPv4 address.
    pub fn ipv4(&self, n: u8) -> Ipv4Addr {
        let [a, b, c] = self.prefix;
        Ipv4Addr::new(a, b, c, n)
    }
}

/// Returns one more port for an address of a [`Network`]. It is above those of sidecars.
///
/// # Errors
///
/// When none of the ports that were tried is free.
pub fn spare() -> Result<u16> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let next = || 22_000 + (std::process::id().wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % 10_000) as u16;
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::new(127, 9, 0, PROBE), *port)).is_ok();
    Ok(std::iter::repeat_with(next).take(100).find(is_free).ok_or("no free port")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_networks_share_no_address_and_five_ports_differ() {
        let (one, two) = (Network::free().unwrap(), Network::free().unwrap());
        assert_ne!(one.address(1), two.address(1));
        let Ports { http, dns, server, serf_lan, serf_wan } = one.ports;
        let mut all = [http, dns, server, serf_lan, serf_wan];
        all.sort_unstable();
        assert!(all.windows(2).all(|pair| pair[0] != pair[1]), "{all:?}");
        assert!(one.address(3).is_loopback());
    }

    #[test]
    fn programs_that_run_side_by_side_share_no_socket_and_have_no_port_that_the_system_hands_out() {
        let mut seen = std::collections::HashSet::new();
        for process in 18_000..19_000 {
            for number in 0..300 {
                let network = Network::numbered(process, number);
                assert!(seen.insert((network.prefix, network.ports.http)), "{process}, {number}");
                assert!(network.ports.http > 10_080 && network.ports.serf_wan < 21_000, "{network:?}");
            }
        }
    }

    #[test]
    fn a_network_with_a_port_in_use_is_not_free() {
        let network = Network::free().unwrap();
        let next = Network { prefix: [127, 9, network.prefix[2]], ..network };
        let _taken = UdpSocket::bind((next.address(PROBE), next.ports.serf_lan)).unwrap();
        assert_eq!(next.probe().unwrap_err().kind(), std::io::ErrorKind::AddrInUse);
    }
}

//! Sockets that listen. On `::`, they also accept IPv4, as in Go. That is not the default on Windows.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::atomic::{AtomicBool, Ordering},
};

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpSocket};

use crate::os::{self, NEEDS_REUSE};

/// See [`allow_missing_addresses`].
static ALLOWS_MISSING: AtomicBool = AtomicBool::new(false);

/// Whether this machine certainly does not have the address at the moment.
pub fn is_missing(address: IpAddr) -> bool {
    std::net::UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// From now on, this process also opens ports at addresses that the machine does not have, if the system can do that.
pub fn allow_missing_addresses() {
    ALLOWS_MISSING.store(true, Ordering::Relaxed);
}

/// Whether a socket with this address has both families.
pub fn is_dual_stack(address: SocketAddr) -> bool {
    address.is_ipv6() && address.ip().is_unspecified()
}

/// Whether a socket that is bound to `listener` gets what is sent to `address`.
pub fn covers(listener: SocketAddr, address: SocketAddr) -> bool {
    listener.port() == address.port() && (listener.ip().is_unspecified() || listener.ip() == address.ip())
}

/// Prepares a socket that is about to be bound to `address`.
///
/// # Errors
/// The system's error.
pub(crate) fn prepare(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    if ALLOWS_MISSING.load(Ordering::Relaxed) {
        os::allow_missing_address(socket)?;
    }
    if is_dual_stack(address) { socket.set_only_v6(false) } else { Ok(()) }
}

/// Opens a TCP port, on which `backlog` connections may wait to be accepted.
///
/// # Errors
/// The system's error.
pub fn tcp(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(NEEDS_REUSE)?;
    prepare(&SockRef::from(&socket), address)?;
    socket.bind(address)?;
    socket.listen(backlog)
}

/// Opens a UDP port that does not block.
///
/// # Errors
/// The system's error.
pub fn udp(address: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    prepare(&socket, address)?;
    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Returns an address in the form in which a socket with both families can send to it. Only Linux accepts the other form.
pub fn mapped(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(v4) => (v4.ip().to_ipv6_mapped(), v4.port()).into(),
        SocketAddr::V6(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_socket_for_all_addresses_gets_both_families() {
        for (address, is_only_v6) in [("[::]:0", false), ("[::1]:0", true)] {
            // A machine without IPv6 has nothing to prepare.
            let Ok(socket) = Socket::new(Domain::IPV6, Type::DGRAM, None) else { return };
            socket.set_only_v6(true).unwrap();
            prepare(&socket, address.parse().unwrap()).unwrap();
            assert_eq!(socket.only_v6().unwrap(), is_only_v6, "{address}");
        }
        assert_eq!(mapped("10.0.0.1:53".parse().unwrap()).to_string(), "[::ffff:10.0.0.1]:53");
    }
}

//! What macOS and Windows do in the same way, and Linux in its own.

mod machine;
mod routes;

use std::{fs::File, io, path::PathBuf, time::Duration};

use tokio::net::TcpStream;

pub use self::{
    machine::{describe_machine, memory_use, process_use},
    routes::default_route,
};

/// Only Linux has files in memory.
///
/// # Errors
/// Always.
pub fn file_in_memory(_bytes: &[u8]) -> io::Result<(PathBuf, File)> {
    Err(io::Error::other("name a file instead"))
}

/// Has no effect: only Linux can bind a socket to an address that the machine does not have.
///
/// # Errors
/// None.
pub fn allow_missing_address(_socket: &socket2::Socket) -> io::Result<()> {
    Ok(())
}

/// Has no effect: only Linux has this limit. The end of a silence may be noticed later.
///
/// # Errors
/// None.
pub fn limit_confirmation(_stream: &TcpStream, _limit: Duration) -> io::Result<()> {
    Ok(())
}

/// Only Linux says how many bytes the peer's system has not acknowledged yet.
///
/// # Errors
/// Always.
pub fn unacknowledged_bytes(_stream: &TcpStream) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Opens the port of a multicast group beside other programs. Only Linux can send from a socket that is bound to the group.
///
/// # Errors
/// The system's error.
pub fn shared_group_socket(group: std::net::SocketAddrV4) -> io::Result<socket2::Socket> {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None)?;
    socket.set_reuse_address(true)?;
    #[cfg(unix)]
    socket.set_reuse_port(true)?;
    socket.bind(&std::net::SocketAddrV4::new(std::net::Ipv4Addr::UNSPECIFIED, group.port()).into())?;
    Ok(socket)
}

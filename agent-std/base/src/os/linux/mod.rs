//! What only Linux has: files about itself, files in memory, and some calls.

mod machine;
mod process;
mod routes;

use std::{
    fs::File,
    io::{self, Write as _},
    os::fd::AsRawFd as _,
    path::PathBuf,
    time::Duration,
};

use rustix::fs::{MemfdFlags, memfd_create};
use tokio::net::TcpStream;

pub use self::{
    machine::describe_machine,
    process::{memory_use, process_use},
    routes::default_route,
};

/// Creates a file that only exists in memory, so that no key is written to a disk. Also returns a path that leads there
/// while the file is open.
///
/// # Errors
/// The system's error.
pub fn file_in_memory(bytes: &[u8]) -> io::Result<(PathBuf, File)> {
    let mut file = File::from(memfd_create("lictor", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    Ok((format!("/dev/fd/{}", file.as_raw_fd()).into(), file))
}

/// Lets a socket be bound to an address that this machine does not have. It works as soon as the address is there.
///
/// # Errors
/// The system's error.
pub fn allow_missing_address(socket: &socket2::Socket) -> io::Result<()> {
    // This option also applies to IPv6.
    socket.set_freebind_v4(true)
}

/// Limits how long the peer's system may take to confirm what is sent.
///
/// # Errors
/// The system's error.
pub fn limit_confirmation(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    socket2::SockRef::from(stream).set_tcp_user_timeout(Some(limit))
}

/// Returns how many of the bytes that were written the peer's system has not acknowledged yet.
///
/// # Errors
/// The system's error.
pub fn unacknowledged_bytes(stream: &TcpStream) -> io::Result<usize> {
    let mut count: libc::c_int = 0;
    // SAFETY: the descriptor is open while `stream` is borrowed, and this request writes one `int` to the pointer.
    match unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut count) } {
        0 => Ok(count.try_into().unwrap_or_default()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Opens the port of a multicast group beside other programs. It is bound to the group's address, so it takes no unicast
/// datagrams away from them. It only receives on the interfaces on which it joins the group itself.
///
/// # Errors
/// The system's error.
pub fn shared_group_socket(group: std::net::SocketAddrV4) -> io::Result<socket2::Socket> {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_multicast_all_v4(false)?;
    socket.bind(&group.into())?;
    Ok(socket)
}

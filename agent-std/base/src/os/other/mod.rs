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

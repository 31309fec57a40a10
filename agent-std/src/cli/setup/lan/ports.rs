//! Finds out whether the server can have a port at its address, and which program has it otherwise.

use std::{
    fmt, io,
    net::{SocketAddr, TcpListener, UdpSocket},
};

use agent_base::{os, text::one_line};

use crate::cli::own_server::server::Server;

/// Why the server cannot have a port. Its text continues a sentence about that port.
pub(super) enum Obstacle {
    NeedsRoot,
    /// It has the name of the program, if that is known.
    InUse(Option<String>),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::NeedsRoot => write!(f, "needs root"),
            Obstacle::InUse(name) => write!(f, "is used by {}", one_line(name.as_deref().unwrap_or("another program"))),
        }
    }
}

/// Returns `None` if the server can have this port, or has it already.
pub(super) fn obstacle(server: &Server, port: u16) -> Option<Obstacle> {
    let address = SocketAddr::new(server.record.address, port);
    let error = TcpListener::bind(address).and_then(|_| UdpSocket::bind(address)).err()?;
    match error.kind() {
        io::ErrorKind::PermissionDenied => Some(Obstacle::NeedsRoot),
        io::ErrorKind::AddrInUse => match os::program_at(address) {
            Some(name) if is_own_program(&name) && server.answers() => None,
            name => Some(Obstacle::InUse(name)),
        },
        // The machine lacks the address at the moment, which `setup` reports later.
        _ => None,
    }
}

fn is_own_program(name: &str) -> bool {
    std::env::current_exe().is_ok_and(|path| path.file_name().is_some_and(|own| own == name))
}

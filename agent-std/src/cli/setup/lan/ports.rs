//! Finds out whether the server can have a port at its address, and which program has it otherwise.

use std::{
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
};

use agent_base::{os, text::one_line};

use crate::cli::own_server::server::Server;

/// Returns why the server cannot have this port, as the rest of a sentence about it. `None`: it can, or has it already.
pub(super) fn obstacle(server: &Server, port: u16) -> Option<String> {
    let address = SocketAddr::new(server.record.address, port);
    let error = TcpListener::bind(address).and_then(|_| UdpSocket::bind(address)).err()?;
    match error.kind() {
        io::ErrorKind::PermissionDenied => Some("needs root".to_owned()),
        io::ErrorKind::AddrInUse => match os::program_at(address) {
            Some(name) if is_own_program(&name) && server.answers() => None,
            Some(name) => Some(format!("is used by {}", one_line(&name))),
            None => Some("is used by another program".to_owned()),
        },
        // The machine lacks the address at the moment, which `setup` reports later.
        _ => None,
    }
}

fn is_own_program(name: &str) -> bool {
    std::env::current_exe().is_ok_and(|path| path.file_name().is_some_and(|own| own == name))
}

//! Finds out what the running server has opened to its network, and what keeps it from a port.

use std::{
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
};

use agent_base::{os, text::one_line};
use agent_config::Lan;
use agent_health::Announced;
use serde_json::Value;

use crate::cli::{context::Context, own_server::server::Server};

/// Returns the parts that are on in the running server. Its config files may have changed since its start.
///
/// # Errors
/// The server does not answer.
pub(in crate::cli::setup) fn running(context: &Context<'_>, server: &Server) -> Result<Lan, String> {
    let own = read_self(context, server)?;
    let address = |name: &str| own["DebugConfig"][name].as_str().unwrap_or_default();
    Ok(Lan {
        announce_boards: address("AnnounceBoardsAddr").parse().ok(),
        dns: address("LANDNSAddr").parse().ok(),
        ui: address("LANUIAddr").parse().ok(),
    })
}

/// Returns the ports for its network that the running server could not open.
///
/// # Errors
/// The server does not answer.
pub(super) fn closed(context: &Context<'_>, server: &Server) -> Result<Vec<u16>, String> {
    let own = read_self(context, server)?;
    let tags = own["Member"]["Tags"].as_object().into_iter().flatten();
    let tags: Vec<_> = tags.filter_map(|(tag, value)| Some((tag.as_str(), value.as_str()?))).collect();
    let ports = Announced::parse(tags.into_iter()).filter_map(|problem| match problem {
        Announced::LanDnsClosed(port) | Announced::LanUiClosed(port) => Some(port),
        _ => None,
    });
    Ok(ports.collect())
}

fn read_self(context: &Context<'_>, server: &Server) -> Result<Value, String> {
    let client = server.connect(context, &server.management_token())?;
    client.read("/v1/agent/self", &[]).map_err(|error| format!("Error asking the server: {error}"))
}

/// Returns why this command cannot open a port, as the rest of a sentence about it.
pub(super) fn obstacle(address: SocketAddr) -> Option<String> {
    let error = TcpListener::bind(address).and_then(|_| UdpSocket::bind(address)).err()?;
    match error.kind() {
        io::ErrorKind::PermissionDenied => Some("needs root".to_owned()),
        io::ErrorKind::AddrInUse => {
            Some(format!("is used by {}", one_line(os::program_at(address).as_deref().unwrap_or("another program"))))
        }
        // The machine lacks the address at the moment, which `setup` reports later.
        _ => None,
    }
}

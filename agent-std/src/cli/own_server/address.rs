//! Chooses the address at which boards and other machines reach the server.

use std::{
    io,
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    thread,
    time::{Duration, Instant},
};

use agent_base::{
    os::{self, InterfaceAddress},
    text::io_error_text,
};

use super::server::Server;
use crate::cli::{ask, context::Context};

/// How long a new server waits for a network. DHCP needs a few seconds after a boot.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(60);
/// Time between two checks for a network.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The ports on the server's address: RPC, and gossip within and between datacenters.
const OWN_PORTS: [u16; 3] = [8300, 8301, 8302];
/// The ports on 127.0.0.1: HTTP and DNS.
const LOCAL_PORTS: [u16; 2] = [8500, 8600];

/// Reads the flag `-bind`.
///
/// # Errors
/// It is not an address that others can use.
pub(in crate::cli) fn parse(text: &str) -> Result<IpAddr, String> {
    let address = text.parse::<IpAddr>().ok().filter(|address| !address.is_unspecified() && !address.is_multicast());
    address.ok_or_else(|| format!("-bind={text}: give one IP address of this machine, without a port"))
}

/// Returns this machine's address in its network. Asks if that is not obvious.
///
/// # Errors
/// There is none, or there are several and nobody to ask.
pub(in crate::cli) fn choose(context: &mut Context<'_>) -> Result<IpAddr, String> {
    match wait_for_network(context)?.as_slice() {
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

/// Says what to do if the machine lacks the server's address. `words` are those of the command to repeat.
pub(in crate::cli) fn how_to_follow(context: &Context<'_>, server: &Server, words: &str) -> String {
    let (old, command) = (server.record.address, server.command(context));
    let new = os::main_address().map_or("ADDRESS".to_owned(), |address| address.to_string());
    format!(
        "The server's address {old} is not an address of this machine. Check the network, and reserve {old} in your router. \
         Or move the server with all its data, after which its boards need new settings:\n\n    {command} {words} -bind={new}"
    )
}

/// Checks that the address is still one of this machine.
///
/// # Errors
/// It is not.
pub(in crate::cli) fn check_own(address: IpAddr) -> Result<(), String> {
    UdpSocket::bind((address, 0)).map(drop).map_err(|_| format!("{address} is not an address of this machine"))
}

/// Checks that a server could open its ports.
///
/// # Errors
/// The text names the first that is in use.
pub(in crate::cli) fn check_ports(address: IpAddr) -> Result<(), String> {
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

fn wait_for_network(context: &mut Context<'_>) -> Result<Vec<InterfaceAddress>, String> {
    let list = || os::network_addresses().map_err(|error| format!("Error listing this machine's addresses: {error}"));
    if list()?.is_empty() {
        context.complain("Waiting for an address, because this machine has no network");
    }
    let deadline = Instant::now() + NETWORK_TIMEOUT;
    while list()?.is_empty() && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
    }
    list()
}

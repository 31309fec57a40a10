//! `setup -lan`: opens the server to its own network, or closes it.
//!
//! The choice is a config file in the cluster directory, so it is part of each backup. Every run of `setup` writes that file
//! again for the server's present address, and derives the file for systemd-resolved from it.

mod ports;
mod report;
mod resolved;

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use agent_config::{
    Settings,
    load::{self, Format},
};

pub(super) use self::{report::report, resolved::follow as follow_with_resolver};
use crate::cli::{
    ask,
    cluster::folder::{self, LAN_FILE},
    context::Context,
    own_server::{
        install,
        server::{NAME, Server},
    },
};

const DNS_PORT: u16 = 53;
/// The port for DNS if another program has 53, or the server may not open it.
const OTHER_DNS_PORT: u16 = 8600;
const UI_PORT: u16 = 8501;
/// The file stays when the server is closed. A restore would put a missing one back, and copying a directory deletes no file.
const CLOSED: &str = "# `lictor setup -lan=false` has written this file. The server is closed to its network.\n";

/// Returns the user's choice: that of the flag, or the answer for a new server. `None`: it stays as it is.
///
/// # Errors
/// The input has ended, or the server is in no network.
pub(super) fn choice(
    context: &mut Context<'_>,
    flag: Option<bool>,
    address: IpAddr,
    is_new: bool,
) -> Result<Option<bool>, String> {
    let is_in_network = address.is_ipv4() && !address.is_loopback();
    if flag == Some(true) && !is_in_network {
        return Err(format!(
            "-lan needs an IPv4 address in a network, and the server has {address}. Add -bind=ADDRESS"
        ));
    }
    // A script may inherit the terminal's input, but its output usually goes elsewhere.
    let asks = flag.is_none() && is_new && is_in_network && context.terminal.can_ask && context.terminal.is_screen;
    if !asks {
        return Ok(flag);
    }
    context.complain(
        "The server can be open to its network. Laptops and phones then find boards by name, such as oven.local, and open the \
         web UI with a login. Every host in the network can see the names and addresses of your nodes and services.",
    );
    ask::confirm(context, "Open the server to this network?").map(Some)
}

/// Writes the file for all servers in the cluster directory. `wanted` is the result of [`choice`].
///
/// # Errors
/// A file cannot be read or written.
pub(super) fn write_files(context: &mut Context<'_>, server: &Server, wanted: Option<bool>) -> Result<(), String> {
    let own = server.master_dir().join(LAN_FILE);
    let text = match (wanted, written_dns_port(&own)?) {
        (Some(true), _) => open(server.record.address, dns_port(context, server)),
        (None, Some(port)) => open(server.record.address, port),
        _ if own.exists() => CLOSED.to_owned(),
        _ => return Ok(()),
    };
    write_own(server, &own, &text)?;
    let configs = folder::configs(&server.home.cluster())?;
    for config in configs.iter().filter(|config| config.is_server() && config.name != NAME) {
        let path = config.path.with_file_name(LAN_FILE);
        if !fs::read_to_string(&path).is_ok_and(|present| present == text) {
            folder::write(&path, &text)?;
            let (path, name) = (path.display(), &config.name);
            context.say(&format!("Copy {path} to the config directory of {name}, and restart its agent."));
        }
    }
    Ok(())
}

/// Writes this server's file, unless its other settings contradict that. Such a file would stop every later `setup`.
fn write_own(server: &Server, path: &Path, text: &str) -> Result<(), String> {
    let before = fs::read_to_string(path).ok();
    if before.as_deref() == Some(text) {
        return Ok(());
    }
    folder::write(path, text)?;
    let Err(why) = install::check(server, &server.master_dir()) else { return Ok(()) };
    match before {
        Some(before) => folder::write(path, &before)?,
        None => install::delete(path)?,
    }
    Err(why)
}

/// Returns the port for DNS in the file. `None`: the server is closed.
fn written_dns_port(path: &Path) -> Result<Option<u16>, String> {
    if !path.exists() {
        return Ok(None);
    }
    let values = load::parse(&load::read(path)?, Format::Hcl).map_err(|why| format!("{}: {why}", path.display()))?;
    Ok(values["lictor"]["lan_dns_port"].as_u64().and_then(|port| port.try_into().ok()))
}

/// Returns 53 if the server can have it. Otherwise it says why not.
fn dns_port(context: &mut Context<'_>, server: &Server) -> u16 {
    let address = SocketAddr::new(server.record.address, DNS_PORT);
    let listens_there = |settings: Settings| settings.lan.dns == Some(address) || settings.has_dns_at(address);
    let has_it = install::settings(&server.config_dir()).is_ok_and(listens_there)
        && ports::closed(context, server).is_ok_and(|closed| !closed.contains(&DNS_PORT));
    if has_it {
        return DNS_PORT;
    }
    let Some(why) = ports::obstacle(address) else { return DNS_PORT };
    context.say(&format!("Port {DNS_PORT} {why}, so DNS answers on port {OTHER_DNS_PORT}."));
    OTHER_DNS_PORT
}

fn open(address: IpAddr, dns_port: u16) -> String {
    let ui = SocketAddr::new(address, UI_PORT);
    format!(
        "# `lictor setup` writes this file again at each run. To change a setting, put it into another file, which is read later.\n\
         lictor {{\n  announce_boards = true\n  lan_dns_port    = {dns_port}\n  lan_ui_port     = {UI_PORT}\n  \
         ui_url          = \"https://{ui}\"\n}}\n"
    )
}

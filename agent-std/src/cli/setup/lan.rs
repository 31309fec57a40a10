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

pub(super) use self::{
    ports::running,
    report::{name_other_servers, report, warn_of_open_servers},
    resolved::follow as follow_with_resolver,
};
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

/// Returns the user's choice: that of the flag, or the answer for a new server. `None`: it stays as it is. `address` is the one
/// that the server will have.
///
/// # Errors
/// The input has ended, or the server would be open without being in a network.
pub(super) fn choice(
    context: &mut Context<'_>,
    server: &Server,
    flag: Option<bool>,
    address: IpAddr,
) -> Result<Option<bool>, String> {
    let is_in_network = address.is_ipv4() && !address.is_loopback();
    let is_open = match flag {
        Some(is_open) => is_open,
        None => written_dns_port(&server.master_dir().join(LAN_FILE))?.is_some(),
    };
    if is_open && !is_in_network {
        return Err(format!(
            "-lan needs an IPv4 address in a network, and {address} is none. Pass another -bind, or -lan=false"
        ));
    }
    let is_new = !server.master_dir().join("agent.hcl").exists();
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

/// Writes the file for all servers in the cluster directory. `wanted` is the result of [`choice`]. Returns the names of the other
/// servers that may not have it yet.
///
/// # Errors
/// A file cannot be read or written, or the server's other settings contradict it.
pub(super) fn write_files(
    context: &mut Context<'_>,
    server: &Server,
    wanted: Option<bool>,
) -> Result<Vec<String>, String> {
    let own = server.master_dir().join(LAN_FILE);
    let port = match wanted {
        Some(true) => Some(DNS_PORT),
        Some(false) => None,
        None => written_dns_port(&own)?,
    };
    let text = match port {
        Some(port) => open_text(context, server, &own, port)?,
        // An empty file is damaged, and a restore puts it back.
        None if wanted.is_none() && install::is_lost(&own) || !own.exists() => return Ok(Vec::new()),
        None => CLOSED.to_owned(),
    };
    write_own(server, &own, &text)?;
    let mut outdated = Vec::new();
    for config in folder::configs(&server.home.cluster())?.into_iter().filter(|it| it.is_server() && it.name != NAME) {
        let path = config.path.with_file_name(LAN_FILE);
        if wanted.is_some() || !fs::read_to_string(&path).is_ok_and(|present| present == text) {
            folder::write(&path, &text)?;
            outdated.push(config.name);
        }
    }
    Ok(outdated)
}

/// Returns the text for a server that is open. DNS gets `port`, unless that is 53 and the server cannot have it.
fn open_text(context: &mut Context<'_>, server: &Server, path: &Path, mut port: u16) -> Result<String, String> {
    let written = written_dns_port(path).ok().flatten();
    if written != Some(port) {
        write_own(server, path, &text(port, None))?;
    }
    // The user's own files may change either port, or disable it.
    let lan = install::next_settings(server)?.lan;
    if lan.dns.map(|address| address.port()) != Some(port) {
        return Ok(text(port, lan.ui));
    }
    if port == DNS_PORT
        && let Some(why) = obstacle_at_dns_port(context, server)
    {
        port = OTHER_DNS_PORT;
        context.say(&format!("Port {DNS_PORT} {why}, so DNS answers on port {port}."));
    }
    if let Some(before) = written.filter(|before| *before != port) {
        context.say(&format!("DNS moves from port {before} to {port}, so update the line in your router."));
    }
    Ok(text(port, lan.ui))
}

/// Writes this server's file, unless its other settings contradict that. Such a file would stop every later `setup`.
fn write_own(server: &Server, path: &Path, text: &str) -> Result<(), String> {
    let before = fs::read_to_string(path).ok();
    if before.as_deref() == Some(text) {
        return Ok(());
    }
    folder::write(path, text)?;
    let Err(why) = install::next_settings(server) else { return Ok(()) };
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
    let values = load::parse(&load::read(path)?, Format::Hcl);
    let values =
        values.map_err(|why| format!("{}: {why}. `setup -lan` or `setup -lan=false` replaces it", path.display()))?;
    Ok(values["lictor"]["lan_dns_port"].as_u64().and_then(|port| port.try_into().ok()))
}

/// Returns why the server cannot have port 53. `None`: it can, or has it already.
fn obstacle_at_dns_port(context: &Context<'_>, server: &Server) -> Option<String> {
    let address = SocketAddr::new(server.record.address, DNS_PORT);
    let listens_there = |settings: Settings| settings.lan.dns == Some(address) || settings.has_dns_at(address);
    let has_it = server.answers()
        && install::settings(&server.config_dir()).is_ok_and(listens_there)
        && !ports::closed(context, server).is_ok_and(|closed| closed.contains(&DNS_PORT));
    if has_it { None } else { ports::obstacle(address) }
}

/// Returns the text of the file. `ui` is where alerts link to.
fn text(dns_port: u16, ui: Option<SocketAddr>) -> String {
    let url = ui.map(|address| format!("  ui_url          = \"https://{address}\"\n")).unwrap_or_default();
    format!(
        "# `lictor setup` writes this file again at each run. To change a setting, put it into another file, which is read later.\n\
         lictor {{\n  announce_boards = true\n  lan_dns_port    = {dns_port}\n  lan_ui_port     = {UI_PORT}\n{url}}}\n"
    )
}

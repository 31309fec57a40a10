//! Lets the programs of this machine resolve the cluster's names through systemd-resolved.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};

use agent_base::text::io_error_text;
use agent_config::Settings;

use super::DNS_PORT;
use crate::cli::{
    context::Context,
    own_server::{
        control, install,
        server::{Runner, Server},
    },
};

/// The package deletes it when it is removed.
const FILE: &str = "/etc/systemd/resolved.conf.d/lictor.conf";
/// It exists while systemd-resolved runs.
const SOCKET: &str = "/run/systemd/resolve/io.systemd.Resolve";

/// Makes systemd-resolved forward the names while the running server answers DNS for its network. A failure is only a warning.
pub(in crate::cli::setup) fn follow(context: &mut Context<'_>, server: &Server, settings: &Settings) {
    if server.record.runner != Runner::Systemd {
        return;
    }
    let done = match address(settings) {
        Some(address) if agent_base::os::is_listening(Path::new(SOCKET)) => {
            add(address, &settings.domain).or_else(|why| remove().and(Err(why)))
        }
        _ => remove(),
    };
    if let Err(why) = done {
        let domain = &settings.domain;
        context.complain(&format!(
            "Warning: programs on this machine do not get .{domain} names from systemd-resolved: {why}"
        ));
    }
}

/// Whether systemd-resolved has our file.
pub(super) fn forwards() -> bool {
    Path::new(FILE).exists()
}

/// Returns where the names are forwarded to. `None`: the server is closed.
fn address(settings: &Settings) -> Option<SocketAddr> {
    let lan = settings.lan.dns?;
    // Loopback also works while the machine has no network.
    let loopback = settings.ports.dns.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    Some(loopback.filter(|address| settings.has_dns_at(*address)).unwrap_or(lan))
}

/// Writes the file, and tests it. The owner's settings for DNSSEC and DNS over TLS are left as they are.
fn add(address: SocketAddr, domain: &str) -> Result<(), String> {
    check_servers(&control::output("resolvectl", &["dns"])?, address)?;
    let text = format!("# `lictor setup -lan=false` deletes this file.\n[Resolve]\nDNS={address}\nDomains=~{domain}\n");
    if fs::read_to_string(FILE).is_ok_and(|present| present == text) {
        return Ok(());
    }
    write(&text).map_err(|error| format!("writing {FILE}: {}", io_error_text(&error)))?;
    restart()?;
    let tested = control::output("resolvectl", &["query", &format!("consul.service.{domain}")]);
    tested
        .map(drop)
        .map_err(|why| format!("{why}\nCheck DNSSEC= and DNSOverTLS= in its settings, and repeat this command."))
}

/// Our server is a global one. It would take turns with other global servers, and replace those of `/etc/resolv.conf` and
/// `FallbackDNS`. So all other names must be resolved through a link. `listed` is the output of `resolvectl dns`.
fn check_servers(listed: &str, own: SocketAddr) -> Result<(), String> {
    let servers_of = |owner: &'static str| {
        let lines = listed.lines().filter(move |line| line.starts_with(owner));
        lines.filter_map(|line| line.split_once(": ")).flat_map(|(_, servers)| servers.split_whitespace())
    };
    let is_own = |server: &str| server.parse() == Ok(own) || server.parse() == Ok(own.ip()) && own.port() == DNS_PORT;
    if let Some(other) = servers_of("Global").find(|server| !is_own(server)) {
        return Err(format!("it has the global DNS server {other}, which would get these names too."));
    }
    if servers_of("Link").next().is_none() {
        return Err("no network interface has a DNS server, so other names would stop working.".to_owned());
    }
    Ok(())
}

/// systemd-resolved has a user of its own, which must be able to read it whatever root's umask is.
fn write(text: &str) -> std::io::Result<()> {
    let path = Path::new(FILE);
    if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
        fs::create_dir_all(folder)?;
        agent_base::os::set_mode(folder, 0o755)?;
    }
    agent_base::whole_file::write(path, text.as_bytes())?;
    agent_base::os::set_mode(path, 0o644)
}

fn remove() -> Result<(), String> {
    if !forwards() {
        return Ok(());
    }
    install::delete(Path::new(FILE))?;
    restart()
}

fn restart() -> Result<(), String> {
    control::systemctl(&["try-restart", "systemd-resolved"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_names_must_have_a_server_on_a_link() {
        let check = |listed| check_servers(listed, "127.0.0.1:8600".parse().unwrap());
        assert_eq!(check("Global:\nLink 2 (eth0): 10.0.0.254 fe80::1%2\nLink 3 (docker0):\n"), Ok(()));
        assert_eq!(check("Global: 127.0.0.1:8600\nLink 2 (eth0): 10.0.0.254\n"), Ok(()));
        assert!(check("Global: 127.0.0.1:8600 9.9.9.9\nLink 2 (eth0): 10.0.0.254\n").unwrap_err().contains("9.9.9.9"));
        assert!(check("Global:\nLink 2 (eth0):\n").unwrap_err().contains("no network interface"));
    }
}

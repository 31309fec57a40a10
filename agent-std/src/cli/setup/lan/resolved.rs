//! Lets the programs of this machine resolve the cluster's names through systemd-resolved.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};

use agent_base::text::io_error_text;
use agent_config::Settings;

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
    let done = match wanted_text(settings) {
        Some(text) if agent_base::os::is_listening(Path::new(SOCKET)) => add(&text, settings),
        Some(_) => Ok(()),
        None => remove(),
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

fn wanted_text(settings: &Settings) -> Option<String> {
    let lan = settings.lan.dns?;
    // Loopback also works while the machine has no network.
    let loopback = settings.ports.dns.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let address = loopback.filter(|address| settings.has_dns_at(*address)).unwrap_or(lan);
    let domain = &settings.domain;
    Some(format!("# `lictor setup -lan=false` deletes this file.\n[Resolve]\nDNS={address}\nDomains=~{domain}\n"))
}

/// The file stays only if it works. The owner's settings for DNSSEC, DNS over TLS and global servers are left as they are.
fn add(text: &str, settings: &Settings) -> Result<(), String> {
    if fs::read_to_string(FILE).is_ok_and(|present| present == text) {
        return Ok(());
    }
    write(text).map_err(|error| format!("writing {FILE}: {}", io_error_text(&error)))?;
    restart()?;
    let name = format!("consul.service.{}", settings.domain);
    control::run("resolvectl", &["query", &name]).or_else(|why| {
        remove()?;
        Err(format!(
            "{why}\nCheck DNS=, DNSSEC= and DNSOverTLS= in /etc/systemd/resolved.conf, and repeat this command."
        ))
    })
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

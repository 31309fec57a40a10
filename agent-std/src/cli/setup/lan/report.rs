//! Says what the server offers to its network. That follows its settings, which the user's own files may have changed.

use std::net::SocketAddr;

use agent_config::{Lan, Settings};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use sha2::{Digest as _, Sha256};

use super::{DNS_PORT, ports, resolved};
use crate::cli::{
    cluster::folder::{self, LAN_FILE},
    context::Context,
    own_server::server::{NAME, Server},
};

/// Prints a paragraph for each part that is on.
///
/// # Errors
/// The server does not answer.
pub(in crate::cli::setup) fn report(
    context: &mut Context<'_>,
    server: &Server,
    settings: &Settings,
) -> Result<(), String> {
    let lan = settings.lan;
    if lan == Lan::default() {
        return Ok(());
    }
    let closed = ports::closed(context, server)?;
    if lan.announce_boards.is_some() {
        context.say("\nLaptops and phones in this network find each board and its services as NAME.local.");
    }
    match lan.dns {
        Some(address) if closed.contains(&address.port()) => warn(context, server, address, "lan_dns_port"),
        Some(address) => context.say(&dns_text(server, address, &settings.domain)?),
        None => {}
    }
    match lan.ui {
        Some(address) if closed.contains(&address.port()) => warn(context, server, address, "lan_ui_port"),
        Some(_) => context.say(&ui_text(context, settings)),
        None => {}
    }
    Ok(())
}

fn warn(context: &mut Context<'_>, server: &Server, address: SocketAddr, setting: &str) {
    let (port, command) = (address.port(), server.command(context));
    context.complain(&match ports::obstacle(address) {
        Some(why) => format!(
            "\nWarning: port {port} {why}. Write lictor {{ {setting} = PORT }} into a new file in {}, and repeat this command.",
            server.master_dir().display()
        ),
        None => format!("\nWarning: port {port} was not free at the server's start. Run `{command} stop`, and repeat this command."),
    });
}

/// Says that these servers do not follow by themselves.
pub(in crate::cli::setup) fn name_other_servers(context: &mut Context<'_>, server: &Server, names: &[String]) {
    for name in names {
        let path = server.home.cluster().join(name).join(LAN_FILE);
        context.say(&format!(
            "\n{name} stays as it is until you copy {} to its config directory, and restart its agent.",
            path.display()
        ));
    }
}

/// The other servers have the same settings, so the router gets a line for each.
fn dns_text(server: &Server, own: SocketAddr, domain: &str) -> Result<String, String> {
    let configs = folder::configs(&server.home.cluster())?;
    let others = configs.iter().filter(|it| it.is_server() && it.name != NAME).filter_map(|it| it.address);
    let port = if own.port() == DNS_PORT { String::new() } else { format!("#{}", own.port()) };
    let lines: String =
        [own.ip()].into_iter().chain(others).map(|ip| format!("\n    server=/{domain}/{ip}{port}")).collect();
    let whom =
        if resolved::forwards() { "work on this machine. For all others" } else { "need a forwarder. For all PCs" };
    Ok(format!("\nNames that end with .{domain} {whom}, add this to your router or Pi-hole:\n{lines}"))
}

fn ui_text(context: &Context<'_>, settings: &Settings) -> String {
    let mut text = "\nYour browser warns once about the certificate of the web UI.".to_owned();
    if let Some(fingerprint) = fingerprint(settings) {
        text += &format!(" Accept it if it has this SHA-256 fingerprint:\n\n    {fingerprint}\n");
    }
    text + &format!("\nFor a phone, `{} acl on-call NAME` prints a QR code that logs in.", context.product.command())
}

/// Returns the fingerprint of the certificate for HTTPS, as Firefox and OpenSSL write it.
fn fingerprint(settings: &Settings) -> Option<String> {
    let certificate = CertificateDer::from_pem_file(settings.tls.https.cert_file.as_ref()?).ok()?;
    let bytes: Vec<String> = Sha256::digest(&certificate).iter().map(|byte| format!("{byte:02X}")).collect();
    Some(bytes.join(":"))
}

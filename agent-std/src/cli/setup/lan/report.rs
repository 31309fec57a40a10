//! Says what the server offers to its network. That follows its settings, which the user's own files may have changed.

use std::net::SocketAddr;

use agent_config::{Lan, Settings};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use sha2::{Digest as _, Sha256};

use super::{DNS_PORT, ports, resolved};
use crate::cli::{context::Context, own_server::server::Server};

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
        context.say("\nLaptops and phones in this network find each board as NAME.local, and each service too.");
    }
    match lan.dns {
        Some(address) if closed.contains(&address.port()) => warn(context, server, address, "lan_dns_port"),
        Some(address) => context.say(&dns_text(address, &settings.domain)),
        None => {}
    }
    match lan.ui {
        Some(address) if closed.contains(&address.port()) => warn(context, server, address, "lan_ui_port"),
        Some(address) => context.say(&ui_text(context, settings, address)),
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

fn dns_text(address: SocketAddr, domain: &str) -> String {
    let target = match address.port() {
        DNS_PORT => address.ip().to_string(),
        port => format!("{}#{port}", address.ip()),
    };
    let here =
        if resolved::forwards() { "work on this machine. For all others" } else { "are answered too. For all PCs" };
    format!(
        "\nNames that end with .{domain} {here}, add this line to your router or Pi-hole:\n\n    server=/{domain}/{target}"
    )
}

fn ui_text(context: &Context<'_>, settings: &Settings, address: SocketAddr) -> String {
    let mut text = format!("\nThe web UI is at https://{address}{}", settings.web.ui.path);
    if let Some(fingerprint) = fingerprint(settings) {
        text += &format!(
            "\nYour browser warns once about its certificate. Accept it if it has this SHA-256 fingerprint:\n\n    {fingerprint}\n"
        );
    }
    text + &format!("\nFor a phone, `{} acl on-call NAME` prints a QR code that logs in.", context.product.command())
}

/// Returns the fingerprint of the certificate for HTTPS, as Firefox and OpenSSL write it.
fn fingerprint(settings: &Settings) -> Option<String> {
    let certificate = CertificateDer::from_pem_file(settings.tls.https.cert_file.as_ref()?).ok()?;
    let bytes: Vec<String> = Sha256::digest(&certificate).iter().map(|byte| format!("{byte:02X}")).collect();
    Some(bytes.join(":"))
}

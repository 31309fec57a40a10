//! Says what the server offers to its network. That follows its settings, which the user's own files may have changed.

use std::{
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use agent_config::Settings;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use sha2::{Digest as _, Sha256};

use super::{
    DNS_PORT,
    ports::{self, Obstacle},
    resolved,
};
use crate::cli::{context::Context, own_server::server::Server};

/// The port is on this machine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints a paragraph for each part that is on.
pub(in crate::cli::setup) fn report(context: &mut Context<'_>, server: &Server, settings: &Settings) {
    let lan = settings.lan;
    if lan.announce_boards.is_some() {
        context.say("\nLaptops and phones in this network find each board as NAME.local, and each service too.");
    }
    if let Some(address) = lan.dns.filter(|address| is_open(context, server, *address, "lan_dns_port")) {
        context.say(&dns_text(address, &settings.domain));
    }
    if let Some(address) = lan.ui.filter(|address| is_open(context, server, *address, "lan_ui_port")) {
        context.say(&ui_text(context, settings, address));
    }
}

/// Whether the server has opened a port. Otherwise it warns.
fn is_open(context: &mut Context<'_>, server: &Server, address: SocketAddr, setting: &str) -> bool {
    let port = address.port();
    let is_listening = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok();
    let warning = match ports::obstacle(server, port) {
        // The program may have a capability that this command lacks.
        None | Some(Obstacle::NeedsRoot) if is_listening => return true,
        None => format!("the server could not open port {port} at its start. Restart it, and look at its log."),
        Some(obstacle) => format!(
            "port {port} {obstacle}. Write lictor {{ {setting} = PORT }} into a new file in {}, and repeat this command.",
            server.master_dir().display()
        ),
    };
    context.complain(&format!("\nWarning: {warning}"));
    false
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

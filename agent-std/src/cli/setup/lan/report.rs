//! Says what the server offers to its network. That follows its settings, which the user's own files may have changed.

use std::net::SocketAddr;

use agent_config::{Lan, Settings};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use sha2::{Digest as _, Sha256};

use super::{DNS_PORT, ports, resolved};
use crate::cli::{
    cluster::folder::{self, LAN_FILE},
    context::Context,
    own_server::{
        install,
        server::{NAME, Server},
    },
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
            "\n{name} stays as it is until you copy {} to /etc/lictor there, and restart its agent.",
            path.display()
        ));
    }
}

/// Names the servers that the user's own files keep open after `-lan=false`. `settings` are those of this one.
///
/// # Errors
/// The server does not answer, or the cluster directory cannot be read.
pub(in crate::cli::setup) fn warn_of_open_servers(
    context: &mut Context<'_>,
    server: &Server,
    settings: &Settings,
) -> Result<(), String> {
    // The service also reads /etc/consul.d, and `settings` does not have those files.
    let running = ports::running(context, server)?;
    let own = if running == Lan::default() { settings.lan } else { running };
    for (name, lan) in [(NAME.to_owned(), own)].into_iter().chain(of_other_servers(server)?) {
        let parts = [
            ("announce_boards", lan.announce_boards.is_some()),
            ("lan_dns_port", lan.dns.is_some()),
            ("lan_ui_port", lan.ui.is_some()),
        ];
        let open: Vec<&str> = parts.into_iter().filter(|(_, is_on)| *is_on).map(|(setting, _)| setting).collect();
        if !open.is_empty() {
            let (open, folder) = (open.join(" and "), server.home.cluster().join(&name));
            let then = if name == NAME { "repeat this command" } else { "restart its agent" };
            context.complain(&format!(
                "\nWarning: {name} stays open: remove {open} from your own files in {} and in its /etc/lictor and /etc/consul.d. Then {then}.",
                folder.display()
            ));
        }
    }
    Ok(())
}

/// Returns what the files in the cluster directory open on each other server. Files that only work on that machine are skipped.
fn of_other_servers(server: &Server) -> Result<Vec<(String, Lan)>, String> {
    let cluster = server.home.cluster();
    let others = folder::configs(&cluster)?.into_iter().filter(|config| config.is_server() && config.name != NAME);
    let lan_of = |name: &str| install::settings(&cluster.join(name)).ok().map(|settings| settings.lan);
    Ok(others.filter_map(|config| lan_of(&config.name).map(|lan| (config.name, lan))).collect())
}

/// The router gets a line for each server that answers.
fn dns_text(server: &Server, own: SocketAddr, domain: &str) -> Result<String, String> {
    let others = of_other_servers(server)?.into_iter().filter_map(|(_, lan)| lan.dns);
    let line = |address: SocketAddr| match address.port() {
        DNS_PORT => format!("\n    server=/{domain}/{}", address.ip()),
        port => format!("\n    server=/{domain}/{}#{port}", address.ip()),
    };
    let lines: String = [own].into_iter().chain(others).map(line).collect();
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

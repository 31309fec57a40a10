//! Opens DNS and the web UI for the other hosts of the network (`lictor.lan_dns_port` and `lan_ui_port`).
//!
//! If such a port is taken, the agent runs without it, and announces that. It does not try again: it would take port 53 from a
//! DNS server on the same machine during that one's next restart.

use std::{io, net::SocketAddr, sync::Arc};

use agent_api::{
    dns,
    http::{self, Api, Audience},
};
use agent_base::{bind, os};
use agent_config::Settings;
use agent_health::Announced;
use agent_rpc::tls::Security;
use ipnet::IpNet;
use tokio::{sync::watch, task::JoinSet};

use crate::ports::BACKLOG;

/// Serves the web UI by HTTPS, if the settings ask for it.
///
/// # Errors
/// The problem to announce.
pub(super) fn serve_ui(api: &Api, security: &Security, tasks: &mut JoinSet<()>) -> Result<(), Announced> {
    let Some(address) = api.settings.lan.ui else { return Ok(()) };
    let listener = bind::tcp(address, BACKLOG).map_err(|error| {
        log_failure("lictor.lan_ui_port", address, &error);
        Announced::LanUiClosed(address.port())
    })?;
    log::info!("Started the web UI for the network: address={address}");
    let options = Arc::new(http::Options::clone(&api.options).for_audience(Audience::Lan));
    let served = http::serve_secured(listener, security.clone(), Api { options, ..api.clone() });
    tasks.spawn(async move {
        if let Err(error) = served.await {
            log::error!("https: {error}");
        }
    });
    Ok(())
}

/// Answers DNS without recursors, if the settings ask for it. The port closes when the returned value is dropped.
///
/// # Errors
/// The problem to announce.
pub(super) fn serve_dns(
    config: &Settings,
    mut settings: watch::Receiver<Arc<dns::Settings>>,
    source: Arc<impl dns::Source>,
    tasks: &mut JoinSet<()>,
) -> Result<Option<dns::Server>, Announced> {
    let Some(address) = config.lan.dns.filter(|address| !config.has_dns_at(*address)) else { return Ok(None) };
    let interfaces = os::interface_addresses().unwrap_or_default();
    let prefix = interfaces.iter().find(|interface| interface.ip == address.ip()).map(|interface| interface.prefix);
    let network = prefix.and_then(|prefix| IpNet::new(address.ip(), prefix).ok()).unwrap_or(address.ip().into());
    let for_lan = move |settings: &dns::Settings| {
        Arc::new(dns::Settings { recursors: Vec::new(), lan: Some(network), ..settings.clone() })
    };
    let (sender, receiver) = watch::channel(for_lan(&settings.borrow_and_update()));
    let server = dns::Server::open(address.ip(), address.port(), 1, source, receiver).map_err(|error| {
        log_failure("lictor.lan_dns_port", address, &error);
        Announced::LanDnsClosed(address.port())
    })?;
    log::info!("Started DNS for the network: address={address}");
    tasks.spawn(async move {
        while settings.changed().await.is_ok() {
            sender.send_replace(for_lan(&settings.borrow_and_update()));
        }
    });
    Ok(Some(server))
}

fn log_failure(setting: &str, address: SocketAddr, error: &io::Error) {
    log::error!("{setting}: listening on {address}: {error}");
}

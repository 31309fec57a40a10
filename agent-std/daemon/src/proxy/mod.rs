//! The proxy of the service mesh. It speaks the mesh's TLS for a service that knows nothing of it.
//!
//! ```text
//!   other services ── TLS ─> public listener ─> callers (intentions) ─> relay ── plain ─> the service
//!   the service ── plain ─> listener of an upstream ─> look-up ─> relay ── TLS ─> an instance of the upstream
//! ```
//!
//! A proxy knows its agent only through Consul's HTTP API (`api`). So the same code runs as the command `connect proxy`
//! beside an agent of Lictor or of Consul (`command`, `remote`), and inside the agent (`in_agent`).

mod api;
mod callers;
pub mod command;
mod config;
mod identity;
pub(crate) mod in_agent;
mod listener;
mod public;
mod relay;
mod remote;
mod retry;
mod socket;
#[cfg(test)]
mod tests;
mod upstream;

use std::{collections::BTreeMap, sync::Arc};

use agent_base::logging::Seldom;
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
};

use self::{api::Api, callers::Callers, config::Config, identity::Identity};
pub use self::{
    config::{Address, Destination, Route},
    remote::RemoteAgent,
};

/// The logger's name, as in Consul.
const LOG: &str = "proxy";

/// What all listeners and connections of one proxy share.
struct Proxy {
    /// The name of the service for which it speaks.
    service: String,
    api: Api,
    identity: Identity,
    callers: Callers,
}

/// Runs a proxy with the current configuration. With `None`, it does nothing. If the future is dropped, all its
/// listeners and connections are closed.
async fn run(api: Api, mut configs: watch::Receiver<Option<Config>>) {
    loop {
        let Ok(service) = configs.wait_for(Option::is_some).await.map(|config| service_of(&config)) else { return };
        let (identity, callers) = (Identity::default(), Callers::default());
        let proxy = Arc::new(Proxy { service, api: api.clone(), identity, callers });
        tokio::select! {
            () = proxy.identity.follow(&proxy.api, &proxy.service) => {}
            () = proxy.callers.follow(&proxy) => {}
            () = keep_listeners(&proxy, &mut configs) => {}
        }
        if configs.has_changed().is_err() {
            return;
        }
    }
}

fn service_of(config: &Option<Config>) -> String {
    config.as_ref().map(|config| config.service.clone()).unwrap_or_default()
}

/// Opens, changes and closes listeners as the configuration says. Returns when it is no longer for the same service.
async fn keep_listeners(proxy: &Arc<Proxy>, configs: &mut watch::Receiver<Option<Config>>) {
    let mut tasks = JoinSet::new();
    let mut open: BTreeMap<Address, (watch::Sender<Route>, AbortHandle)> = BTreeMap::new();
    loop {
        let config = configs.borrow_and_update().clone();
        let Some(Config { listeners, .. }) = config.filter(|config| config.service == proxy.service) else { return };
        for (_, (_, task)) in open.extract_if(.., |address, _| !listeners.contains_key(address)) {
            task.abort();
        }
        while tasks.try_join_next().is_some() {}
        for (address, route) in listeners {
            if let Some((current, _)) = open.get(&address) {
                current.send_replace(route);
            } else {
                let (current, routes) = watch::channel(route);
                open.insert(address.clone(), (current, tasks.spawn(listener::run(proxy.clone(), address, routes))));
            }
        }
        if configs.changed().await.is_err() {
            return;
        }
    }
}

/// Logs the failure of a connection: once a minute as a warning, and otherwise only for debugging.
fn warn(kind: &Seldom, service: &str, text: &str) {
    match kind.occurs() {
        Some(times) => log::warn!(target: LOG, "{service}: {text}{times}"),
        None => log::debug!(target: LOG, "{service}: {text}"),
    }
}

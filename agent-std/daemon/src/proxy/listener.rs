//! One port of a proxy, and the connections that it has accepted.

use std::{io, sync::Arc};

use agent_base::{connect::accept_failed, dial, text::io_error_text};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::Instant,
};

use super::{
    Address, LOG, Proxy, Route,
    public::{Handshake, Public},
    retry::Retry,
    upstream::Upstream,
};

/// Number of connections that the system keeps until they are accepted. Linux allows as many by default.
const BACKLOG: u32 = 4096;

/// Listens on `address`. If the route leads somewhere else after a change, the open connections are closed.
pub(super) async fn run(proxy: Arc<Proxy>, address: Address, mut routes: watch::Receiver<Route>) {
    let mut route = routes.borrow_and_update().clone();
    if matches!(route, Route::Public { .. }) {
        // The sidecar's check must not pass before callers can be served.
        proxy.identity.loaded().await;
    }
    let mut listener = listen(&proxy, &address, &route).await;
    loop {
        log::info!(target: LOG, "{}: listening on {address} for {route}", proxy.service);
        let mut tasks = JoinSet::new();
        let side = match &route {
            Route::Public { local, .. } => Side::Public(Arc::new(Public::new(proxy.clone(), local.clone()))),
            Route::Upstream { destination, .. } => {
                let upstream = Arc::new(Upstream::new(proxy.clone(), destination.clone()));
                tasks.spawn(upstream.clone().keep_cached());
                Side::Upstream(upstream)
            }
        };
        loop {
            tokio::select! {
                accepted = side.accept(&listener) => match accepted {
                    Ok((stream, handshake)) => side.serve(stream, handshake, &route, &mut tasks),
                    Err(error) => accept_failed(LOG, &error).await,
                },
                Some(_) = tasks.join_next() => {}
                // Nobody can be served, so the sidecar's check must fail.
                () = proxy.identity.until_refused_is(true), if matches!(side, Side::Public(_)) => {
                    drop(listener);
                    log::warn!(target: LOG, "{}: {address} is closed until the token gets the certificate", proxy.service);
                    proxy.identity.until_refused_is(false).await;
                    listener = listen(&proxy, &address, &route).await;
                }
                changed = routes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let before = std::mem::replace(&mut route, routes.borrow_and_update().clone());
                    if !before.leads_to_same(&route) {
                        break;
                    }
                }
            }
        }
    }
}

/// Tries until it works.
async fn listen(proxy: &Proxy, address: &Address, route: &Route) -> TcpListener {
    let mut retry = Retry::new(format!("{}: cannot listen on {address} for {route}", proxy.service));
    loop {
        match bind(address).await {
            Ok(listener) => return listener,
            Err(error) => retry.failed(advice(&error, route)).await,
        }
    }
}

/// What serves the connections of a route.
enum Side {
    Public(Arc<Public>),
    Upstream(Arc<Upstream>),
}

impl Side {
    /// Cancel safe.
    async fn accept(&self, listener: &TcpListener) -> io::Result<(TcpStream, Option<Handshake>)> {
        let handshake = match self {
            Side::Public(public) => public.room().await,
            Side::Upstream(_) => None,
        };
        Ok((listener.accept().await?.0, handshake))
    }

    /// Starts the task of a connection, with the time limits of `route`.
    fn serve(&self, stream: TcpStream, handshake: Option<Handshake>, route: &Route, tasks: &mut JoinSet<()>) {
        match (self, route) {
            (Side::Public(public), &Route::Public { connect_timeout, handshake_timeout, .. }) => {
                tasks.spawn(public.clone().serve(stream, handshake, handshake_timeout, connect_timeout));
            }
            (Side::Upstream(upstream), &Route::Upstream { connect_timeout, .. }) => {
                tasks.spawn(upstream.clone().serve(stream, connect_timeout));
            }
            // A route of the other kind gets a new side.
            _ => {}
        }
    }
}

/// Of a host name's addresses, this takes the first that this machine has. As in Go, IPv4 comes first.
async fn bind(address: &Address) -> io::Result<TcpListener> {
    let mut candidates = dial::resolve(&address.host, address.port, Instant::now() + dial::TIMEOUT).await?;
    candidates.sort_by_key(|candidate| candidate.is_ipv6());
    for candidate in candidates {
        match agent_base::bind::tcp(candidate, BACKLOG) {
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {}
            bound => return bound,
        }
    }
    Err(io::ErrorKind::AddrNotAvailable.into())
}

fn advice(error: &io::Error, route: &Route) -> String {
    match (error.kind(), route) {
        (io::ErrorKind::AddrNotAvailable, Route::Public { .. }) => {
            "this machine does not have that address: set bind_address in the proxy's config".to_owned()
        }
        (io::ErrorKind::NotFound, _) => error.to_string(),
        _ => io_error_text(error),
    }
}

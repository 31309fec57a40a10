//! Connections to servers. Each server has one yamux session, which all calls share (rpc.md §1, §2).

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use agent_base::{connect::keep_alive, dial, error_kind::ErrorKind, msgpack, number::AtomicU64, sync::lock};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};

use super::{
    RpcError,
    exchange::{Exchange, MESSAGE_IDLE_TIMEOUT},
    yamux::{Session, Side, Stream, Unread},
};
use crate::tls::Security;

/// The first byte of a connection that carries yamux.
pub const YAMUX: u8 = 4;
/// The dial timeout, which is the same as in Consul.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Sessions are closed after this idle time, which is the same as in Consul.
const IDLE_TIMEOUT: Duration = Duration::from_secs(127);
/// Maximum number of idle streams per server, which is the same as in Consul.
const MAX_IDLE_STREAMS: usize = 32;

/// A connection pool. Clones are cheap and share the connections.
#[derive(Clone, Default)]
pub struct Pool {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Each server has its own lock, so that dialing one server does not delay calls to others.
    servers: Mutex<HashMap<SocketAddr, Arc<tokio::sync::Mutex<Connection>>>>,
    idle: Mutex<HashMap<SocketAddr, Idle>>,
    seq: AtomicU64,
    /// The local address of connections. With `None`, the system selects it.
    local: Option<IpAddr>,
    security: Security,
}

/// The connection to a server.
#[derive(Default)]
struct Connection {
    session: Option<Session>,
    /// When the last attempt to connect failed, and why.
    failure: Option<(Instant, String)>,
}

struct Idle {
    /// Idle streams, each with its session, which may have been replaced since.
    streams: Vec<(Session, Exchange<Stream>)>,
    used: Instant,
}

impl Pool {
    /// Creates a pool whose connections come from `local`, the address that this agent is bound to, and are secured as
    /// `security` requires. Consul's servers see this address. If it is unspecified, the system selects one.
    pub fn secured(local: IpAddr, security: Security) -> Self {
        let local = Some(local).filter(|local| !local.is_unspecified());
        Pool { shared: Arc::new(Shared { local, security, ..Shared::default() }) }
    }

    /// Calls `method` of the server at `address`. There is no retry and no deadline, because a blocking query can take
    /// long. If the server dies during the call, it no longer answers the pings of yamux, and the call fails.
    ///
    /// # Errors
    /// [`RpcError::Connect`] means that nothing was sent. [`RpcError::Broken`] means that the request may have been
    /// sent. [`RpcError::Endpoint`] contains the server's answer.
    pub async fn call(&self, address: SocketAddr, method: &str, args: &[u8]) -> Result<Vec<u8>, RpcError> {
        self.call_in(None, address, method, args).await
    }

    /// Calls a server of `datacenter` like [`Pool::call`]. `None` means the local datacenter.
    pub async fn call_in(
        &self,
        datacenter: Option<&str>,
        address: SocketAddr,
        method: &str,
        args: &[u8],
    ) -> Result<Vec<u8>, RpcError> {
        let began = std::time::Instant::now();
        let seq = self.shared.seq.fetch_add(1, Ordering::Relaxed) + 1;
        let (session, mut exchange) = match self.take_idle(address) {
            Some(idle) => idle,
            None => self.open(datacenter, address).await?,
        };
        let answer = exchange.call(seq, method, args).await;
        // The server also closes the stream after an unknown method or invalid arguments.
        let goes_on = match &answer {
            Ok(_) => true,
            Err(error @ RpcError::Endpoint(_)) => {
                !matches!(error.kind(), ErrorKind::UnknownMethod | ErrorKind::InvalidCall)
            }
            Err(_) => false,
        };
        if goes_on {
            self.keep_idle(address, session, exchange);
        }
        match answer {
            Err(RpcError::Broken(text)) => Err(RpcError::Broken(match self.shared.security.trouble(address, began) {
                Some(why) => format!("{text}: {why}"),
                None => text,
            })),
            answer => answer,
        }
    }

    /// Calls a server without a certificate, on a connection of its own. Only `AutoEncrypt.Sign` can be called this
    /// way.
    ///
    /// # Errors
    /// The same as for [`Pool::call`].
    pub async fn ask_first<A: Serialize, R: DeserializeOwned>(
        &self,
        address: SocketAddr,
        method: &str,
        args: &A,
    ) -> Result<R, RpcError> {
        let mut request = Vec::new();
        msgpack::append_request(&mut request, args)?;
        let opened = async { self.shared.security.open_first(self.dial(address).await?).await };
        let failed = |error: io::Error| RpcError::Connect(error.to_string());
        let stream = timeout(DIAL_TIMEOUT, opened).await.unwrap_or_else(|late| Err(late.into())).map_err(failed)?;
        let reply = timeout(MESSAGE_IDLE_TIMEOUT, Exchange::new(stream).call(1, method, &request)).await;
        Ok(msgpack::from_slice(&reply.map_err(|late| RpcError::Broken(late.to_string()))??)?)
    }

    /// Opens a new connection to a server of `datacenter` and sends the first byte. `None` means the local datacenter.
    pub async fn connect(
        &self,
        datacenter: Option<&str>,
        address: SocketAddr,
        first: u8,
    ) -> io::Result<Box<dyn agent_base::connect::Stream>> {
        let stream = self.dial(address).await?;
        timeout(DIAL_TIMEOUT, self.shared.security.open(datacenter, stream, first)).await?
    }

    async fn dial(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let stream = timeout(DIAL_TIMEOUT, dial::tcp_to(address, self.shared.local)).await??;
        // Some answers take long. Only the system can detect whether the server is still alive.
        keep_alive(&stream)?;
        Ok(stream)
    }

    /// Returns a stream of the server's session. Opens a new session if there is none, if it has ended, or if thousands
    /// of pending calls have filled it. Those calls keep the old session.
    ///
    /// While one call connects, others wait for it and share its result. If each of them tried again, a server that
    /// does not answer would delay the last one by 10 s for every call before it.
    async fn open(
        &self,
        datacenter: Option<&str>,
        address: SocketAddr,
    ) -> Result<(Session, Exchange<Stream>), RpcError> {
        let began = Instant::now();
        let server = Arc::clone(self.servers().entry(address).or_default());
        let mut server = server.lock().await;
        if let Some(session) = &server.session
            && let Ok(stream) = session.open()
        {
            return Ok((session.clone(), Exchange::new(stream)));
        }
        if let Some((at, why)) = &server.failure
            && *at > began
        {
            return Err(RpcError::Connect(why.clone()));
        }
        let failed = |error: io::Error| format!("failed to get conn: dial tcp {address}: {error}");
        let stream = match self.connect(datacenter, address, YAMUX).await {
            Ok(stream) => stream,
            Err(error) => {
                let why = failed(error);
                server.failure = Some((Instant::now(), why.clone()));
                return Err(RpcError::Connect(why));
            }
        };
        let (session, _no_streams) = Session::start(stream, Side::Client, Unread::default());
        let stream = session.open().map_err(|error| RpcError::Connect(failed(error)))?;
        server.session = Some(session.clone());
        Ok((session, Exchange::new(stream)))
    }

    fn servers(&self) -> std::sync::MutexGuard<'_, HashMap<SocketAddr, Arc<tokio::sync::Mutex<Connection>>>> {
        lock(&self.shared.servers)
    }

    fn idle(&self) -> std::sync::MutexGuard<'_, HashMap<SocketAddr, Idle>> {
        lock(&self.shared.idle)
    }

    fn take_idle(&self, address: SocketAddr) -> Option<(Session, Exchange<Stream>)> {
        let mut idle = self.idle();
        let streams = &mut idle.get_mut(&address)?.streams;
        std::iter::from_fn(|| streams.pop()).find(|(session, _)| !session.is_ended())
    }

    fn keep_idle(&self, address: SocketAddr, session: Session, exchange: Exchange<Stream>) {
        let mut idle = self.idle();
        let idle = idle.entry(address).or_insert_with(|| Idle { streams: Vec::new(), used: Instant::now() });
        idle.used = Instant::now();
        if idle.streams.len() < MAX_IDLE_STREAMS {
            idle.streams.push((session, exchange));
        }
    }

    /// Closes connections that have been idle for 127 s. Runs forever.
    pub async fn reap(self) {
        loop {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            self.close_idle();
        }
    }

    fn close_idle(&self) {
        let mut idle = self.idle();
        idle.retain(|_, idle| idle.used.elapsed() <= IDLE_TIMEOUT);
        // If an entry is locked, a call is connecting to this server.
        let is_used = |server: &tokio::sync::Mutex<Connection>| {
            server.try_lock().map_or(true, |server| server.session.as_ref().is_some_and(Session::is_shared))
        };
        self.servers().retain(|address, server| idle.contains_key(address) || is_used(server));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_share_a_failed_attempt_to_connect() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (pool, address) = (Pool::default(), listener.local_addr().unwrap());
        let server = Arc::clone(pool.servers().entry(address).or_default());
        let mut connecting = server.lock().await;
        let fail = async {
            tokio::time::sleep(DIAL_TIMEOUT).await;
            connecting.failure = Some((Instant::now(), "late".into()));
            drop(connecting);
        };
        let (waiting, ()) = tokio::join!(pool.call(address, "Status.Ping", &msgpack::EMPTY_MAP), fail);
        assert_eq!(waiting, Err(RpcError::Connect("late".into())));
        // A later call tries again.
        drop(listener);
        let error = pool.call(address, "Status.Ping", &msgpack::EMPTY_MAP).await.unwrap_err().to_string();
        assert!(error.contains(&address.to_string()), "{error}");
        assert!(server.lock().await.failure.as_ref().is_some_and(|(_, why)| error.ends_with(why)), "{error}");
    }
}

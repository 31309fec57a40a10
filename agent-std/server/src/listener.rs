//! The RPC port 8300. The first byte selects the protocol, and calls are then served one by one (rpc.md §1, §3).

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use agent_base::{
    BoxFuture,
    connect::{accept_failed, keep_alive},
    long_work::{self, GivingWay},
    metrics::Count,
    msgpack, rpc_header,
};
use agent_config::RpcLimits;
use agent_core::wire::channel::FIRST_BYTE as BOARD;
use agent_rpc::{
    Reply, RpcError,
    args::Args,
    connections::{Clients, CountedConnection},
    exchange::{Exchange, MAX_REQUEST},
    pool::YAMUX,
    snapshot_call::SNAPSHOT,
    tls::{self, CLIENT_HELLO, IncomingTls, Security, TLS, TLS_WITHOUT_CERTIFICATE},
    yamux::{Session, Side, Unread},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, DuplexStream},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::{
    channel,
    client_limiter::PerClientLimiter,
    server::{CallError, Server},
    snapshot, subscribe,
};

/// Consul's name for this component in the log.
const LOG: &str = "agent.server.rpc";
/// The first byte of gRPC, see [`subscribe`].
const STREAMING: u8 = 8;
/// The first byte of a connection that carries calls directly, without yamux.
const PLAIN: u8 = 0;
/// The first byte of a Raft connection between servers.
const RAFT: u8 = 1;
/// How long a call may continue after the caller has closed its side of the connection, because the caller may still
/// read the reply. A blocking query that takes longer is cancelled.
pub(crate) const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum duration of a connection without a certificate, which can only request one.
const CERTIFICATE_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Answers the methods that only the servers of this cluster may call. It takes the name and the encoded arguments, and
/// returns `None` for any other method. Like Raft, these methods trust a server's certificate and address, and need no token.
/// The future is dropped unused if the caller is no server.
pub type ServerMethods = Arc<dyn Fn(&str, &[u8]) -> Option<BoxFuture<'static, Result<Reply, RpcError>>> + Send + Sync>;

/// Serves connections until the future is dropped, which also ends all connections. Accepts TLS, and requires it where
/// `security` does.
pub async fn serve(listener: TcpListener, server: Server, limits: RpcLimits, security: Security) {
    serve_with(Arc::new(|_, _| None), listener, server, limits, security).await;
}

/// Like [`serve`], with more `methods` for other servers.
pub async fn serve_with(
    methods: ServerMethods,
    listener: TcpListener,
    server: Server,
    limits: RpcLimits,
    security: Security,
) {
    let (clients, unread) = (Clients::default(), Unread::default());
    let limiter = limits.calls.map(|per_second| Arc::new(PerClientLimiter::new(per_second)));
    let mut connections = tokio::task::JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => {
                    Count::RpcAcceptConnection.one();
                    // Connections above the limit are closed at once, as in Consul.
                    let Some(counted) = clients.admit(peer.ip(), limits.connections) else { continue };
                    let (server, security) = (server.clone(), security.clone());
                    // A socket that is bound to `[::]` reports IPv4 addresses in the form `::ffff:10.0.0.1`. The
                    // configuration of Raft has them in the usual form.
                    let address = peer.ip().to_canonical();
                    let caller = RemoteCaller {
                        address,
                        limiter: limiter.clone(),
                        unread: unread.clone(),
                        server_methods: Some(Arc::clone(&methods)),
                    };
                    connections.spawn(async move {
                        // Errors are caused by the peer. They only end its connection.
                        let _ = connection(server, stream, peer, caller, (limits, counted), &security).await;
                    });
                }
                Err(error) => accept_failed("rpc", &error).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Serves the calls of this server's own agent, which come through a pipe in the process.
pub async fn serve_own_agent(server: Server, pipe: DuplexStream) {
    let caller = RemoteCaller {
        address: Ipv4Addr::LOCALHOST.into(),
        limiter: None,
        unread: Unread::default(),
        server_methods: None,
    };
    // The agent notices the end of the pipe, and calls again.
    let _ = calls(&server, &caller, pipe, Methods::All).await;
}

/// A remote caller, with the rate limit for its calls.
#[derive(Clone)]
pub(crate) struct RemoteCaller {
    address: IpAddr,
    limiter: Option<Arc<PerClientLimiter>>,
    /// Shared by all callers.
    unread: Unread,
    /// `None` if its certificate is not that of a server.
    server_methods: Option<ServerMethods>,
}

impl RemoteCaller {
    /// Waits until the caller's next call may be read. Calls from servers do not wait, because servers forward the
    /// calls of their own clients.
    pub(crate) async fn wait_for_turn(&self, server: &Server) {
        let Some(limiter) = &self.limiter else { return };
        if !self.has_server_address(server) {
            limiter.next(self.address).await;
        }
    }

    fn has_server_address(&self, server: &Server) -> bool {
        let (servers, _) = server.shared.config.consensus.configuration();
        servers.iter().any(|other| other.address.ip() == self.address)
    }

    /// Carries out a call. For any other caller than a server, the [`ServerMethods`] do not exist.
    fn dispatch<'a>(
        &self,
        server: &'a Server,
        method: &'a str,
        args: &'a [u8],
    ) -> BoxFuture<'a, Result<Reply, CallError>> {
        if let Some(methods) = &self.server_methods
            && let Some(call) = methods(method, args)
            && self.has_server_address(server)
        {
            return Box::pin(async move { Ok(call.await?) });
        }
        server.dispatch(method, Args::Msgpack(args))
    }
}

async fn connection(
    server: Server,
    mut stream: TcpStream,
    peer: SocketAddr,
    mut caller: RemoteCaller,
    (limits, counted): (RpcLimits, CountedConnection),
    security: &Security,
) -> io::Result<()> {
    let RpcLimits { handshake, connections, .. } = limits;
    stream.set_nodelay(true)?;
    keep_alive(&stream)?;
    let mut first = [0];
    if timeout(handshake, stream.peek(&mut first)).await?? == 0 {
        return Ok(());
    }
    let [first] = first;
    if first == BOARD {
        let limits = channel::Limits { counted, connections, handshake };
        return Box::pin(channel::serve(&server, stream, peer, limits, &caller)).await;
    }
    if first == TLS || first == TLS_WITHOUT_CERTIFICATE || first == CLIENT_HELLO && security.accepts() {
        // The future is on the heap because most connections do not need it.
        let opened = Box::pin(timeout(handshake, secured(first, stream, security))).await;
        let (stream, kind) = match opened.unwrap_or_else(|late| Err(late.into())) {
            Ok(opened) => opened,
            Err(error) => {
                security.turned_away(LOG, peer, "TLS handshake failed", &error);
                return Err(error);
            }
        };
        if kind == TLS_WITHOUT_CERTIFICATE {
            return Box::pin(timeout(
                CERTIFICATE_REQUEST_TIMEOUT,
                calls(&server, &caller, stream, Methods::WithoutCertificate),
            ))
            .await?;
        }
        if kind != RAFT {
            if security.admits_raft(&stream).is_err() {
                caller.server_methods = None;
            }
            return serve_kind(kind, stream, &server, &caller).await;
        }
        match security.admits_raft(&stream) {
            Ok(()) => server.consensus().accept_secured(Box::new(stream), peer),
            Err(error) => security.turned_away(LOG, peer, "raft is for servers", &error),
        }
        return Ok(());
    }
    if security.requires() {
        let error = io::Error::other("set verify_outgoing there; a board needs `device provision -cluster`");
        security.turned_away(LOG, peer, "Non-TLS connection attempted with VerifyIncoming set", &error);
        return Ok(());
    }
    stream.read_u8().await?;
    if first == RAFT {
        server.consensus().accept(stream, peer);
        return Ok(());
    }
    serve_kind(first, stream, &server, &caller).await
}

/// Accepts TLS. The byte that selects the protocol follows the handshake, unless the client has named the protocol in
/// it (ALPN). With [`TLS_WITHOUT_CERTIFICATE`], only one protocol is possible.
async fn secured(first: u8, mut stream: TcpStream, security: &Security) -> io::Result<(IncomingTls<TcpStream>, u8)> {
    if first != CLIENT_HELLO {
        stream.read_u8().await?;
    }
    if first == TLS_WITHOUT_CERTIFICATE {
        return Ok((security.accept_first(stream).await?, TLS_WITHOUT_CERTIFICATE));
    }
    let mut stream = security.accept(stream).await?;
    let kind = match first {
        TLS => stream.read_u8().await?,
        _ => tls::kind_of(&stream).ok_or_else(|| io::Error::other("it does not say what it wants (ALPN)"))?,
    };
    Ok((stream, kind))
}

/// Serves a connection whose first byte is `kind`.
async fn serve_kind<S>(kind: u8, stream: S, server: &Server, caller: &RemoteCaller) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    match kind {
        PLAIN => calls(server, caller, stream, Methods::All).await,
        YAMUX => {
            let (session, mut accept) = Session::start(stream, Side::Server, caller.unread.clone());
            let mut streams = tokio::task::JoinSet::new();
            loop {
                tokio::select! {
                    stream = accept.recv() => {
                        let Some(stream) = stream else { break };
                        let (server, caller) = (server.clone(), caller.clone());
                        streams.spawn(async move { calls(&server, &caller, stream, Methods::All).await });
                    }
                    Some(_) = streams.join_next() => {}
                }
            }
            drop(session);
            Ok(())
        }
        SNAPSHOT => snapshot::serve(server, stream).await,
        STREAMING => subscribe::serve(server, caller, stream).await,
        _ => Ok(()),
    }
}

/// The methods that a connection may call.
enum Methods {
    All,
    WithoutCertificate,
}

/// Serves the calls of one connection or stream, strictly one after the other.
async fn calls<S: AsyncRead + AsyncWrite + Unpin>(
    server: &Server,
    caller: &RemoteCaller,
    stream: S,
    methods: Methods,
) -> io::Result<()> {
    let mut exchange = Exchange::with_caller(stream, &server.shared.requests);
    loop {
        if caller.limiter.is_some() {
            if !exchange.begins().await? {
                return Ok(());
            }
            caller.wait_for_turn(server).await;
        }
        let Some(head) = exchange.value(MAX_REQUEST).await? else { return Ok(()) };
        // If a header cannot be decoded, the connection is closed without a reply, as in Consul.
        let head: rpc_header::Request = msgpack::from_request(&head).map_err(io::Error::other)?;
        let Some(args) = exchange.value(MAX_REQUEST).await? else { return Ok(()) };
        Count::RpcRequest.one();
        let result = {
            let call = async {
                long_work::begins_with(args.len()).await;
                let method = &head.service_method;
                let reply = match &methods {
                    Methods::All => caller.dispatch(server, method, &args),
                    Methods::WithoutCertificate => server.dispatch_without_certificate(method, Args::Msgpack(&args)),
                };
                reply.await.map(Reply::into_bytes)
            };
            let mut call = GivingWay::new(Box::pin(call));
            tokio::select! {
                biased;
                result = &mut call => result,
                () = exchange.closed() => {
                    let limit = if call.is_apart() { long_work::WITHOUT_CALLER } else { HALF_CLOSED_TIMEOUT };
                    timeout(limit, call).await?
                }
            }
        };
        let mut response =
            rpc_header::Response { error: String::new(), seq: head.seq, service_method: head.service_method };
        match result {
            Ok(reply) => {
                let reply = reply.map_err(io::Error::other)?;
                exchange.send(&response, &reply).await?;
            }
            Err(error) => {
                Count::RpcRequestError.one();
                response.error = error.to_string();
                exchange.send(&response, &msgpack::EMPTY_MAP).await?;
                if matches!(error, CallError::Fatal(_)) {
                    exchange.finish().await;
                    return Ok(());
                }
            }
        }
        exchange.answered()?;
    }
}

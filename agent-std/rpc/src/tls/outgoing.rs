//! Opens TLS connections.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use agent_base::connect::{Connector, Stream, connect_from};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWriteExt as _, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{Current, Security, TLS, TLS_WITHOUT_CERTIFICATE, explain, failures::OpenedBy, is_of_tls, owner::Owner};
use crate::read_hook::{Hooked, ReadHook};

/// The first byte of raft connections.
const RAFT: u8 = 1;
/// If a server closes a connection sooner than this without a reason, it has rejected the connection.
const REJECTION_WINDOW: Duration = Duration::from_secs(1);

impl Current {
    /// Returns the name that the certificates of a datacenter's servers contain.
    pub(super) fn name_in(&self, datacenter: &str) -> String {
        format!("server.{datacenter}.{}", self.given.domain)
    }
}

impl Security {
    /// Prepares a new connection to a server, with TLS if `verify_outgoing` is set. `first` is the byte that selects
    /// the protocol. `datacenter` is the server's datacenter. `None` means the local one.
    ///
    /// # Errors
    /// The connection fails, or the server's certificate is rejected.
    pub async fn open(
        &self,
        datacenter: Option<&str>,
        mut stream: TcpStream,
        first: u8,
    ) -> io::Result<Box<dyn Stream>> {
        let (current, peer) = (self.certified().await?, stream.peer_addr()?);
        // A server also opens connections to itself, at the address that it advertises.
        let given = &current.given;
        let is_own = datacenter.is_none_or(|other| other.eq_ignore_ascii_case(&given.datacenter))
            && (stream.local_addr()?.ip() == peer.ip() || given.address == Some(peer.ip()));
        let config = current.calls.clone().or_else(|| current.to_itself.clone().filter(|_| is_own));
        let Some(config) = config else {
            stream.write_all(&[first]).await?;
            // We never read from raft connections, so we would not see why the server has closed one.
            return Ok(if first == RAFT { Box::new(stream) } else { self.watched(Box::new(stream), false, peer) });
        };
        let mut stream = self.secure(&current, config, datacenter, stream, TLS).await?;
        stream.write_all(&[first]).await?;
        stream.flush().await?;
        Ok(self.watched(Box::new(stream), true, peer))
    }

    /// Opens a TLS connection without a client certificate, on which this agent can only request one.
    ///
    /// # Errors
    /// The same as for [`Security::open`].
    pub async fn open_first(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let peer = stream.peer_addr()?;
        let current = self.current();
        let Some(config) = current.calls.clone() else { return Err(io::Error::other("verify_outgoing is off")) };
        let stream = self.secure(&current, config, None, stream, TLS_WITHOUT_CERTIFICATE).await?;
        Ok(self.watched(Box::new(stream), true, peer))
    }

    /// Sends the byte `first` and starts TLS.
    async fn secure(
        &self,
        current: &Current,
        config: Arc<ClientConfig>,
        datacenter: Option<&str>,
        mut stream: TcpStream,
        first: u8,
    ) -> io::Result<TlsStream<TcpStream>> {
        let peer = stream.peer_addr()?;
        // Without host name verification, no server name is sent either.
        let name = match current.verify_server_hostname {
            true => {
                let name = current.name_in(datacenter.unwrap_or(&current.given.datacenter));
                ServerName::try_from(name).map_err(io::Error::other)?
            }
            false => ServerName::IpAddress(peer.ip().into()),
        };
        stream.write_all(&[first]).await?;
        let failed = |error: io::Error| {
            let why = match error.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                    "it closed the connection when TLS began: has it a certificate (cert_file, key_file)?".to_owned()
                }
                _ => explain(&error),
            };
            self.heed(&error);
            self.failed(peer, &why);
            io::Error::new(error.kind(), format!("TLS: {why}"))
        };
        let stream = TlsConnector::from(config).connect(name, stream).await.map_err(failed)?;
        Owner::of_peer(stream.get_ref().1).require_server().map_err(failed)?;
        Ok(stream)
    }

    fn watched(&self, stream: Box<dyn Stream>, secured: bool, peer: SocketAddr) -> Box<dyn Stream> {
        let hook = Watch { secured, peer, opened: Instant::now(), heard: false, security: self.clone() };
        Box::new(Hooked { stream, hook })
    }

    /// Returns a connector that opens raft connections from `local`.
    pub fn raft_connector(&self, local: IpAddr) -> Connector {
        let security = self.clone();
        Arc::new(move |address| {
            let security = security.clone();
            Box::pin(async move { security.open(None, connect_from(local, address).await?, RAFT).await })
        })
    }

    /// Returns why connections to `peer` have failed since `since`, if the reason is known.
    pub fn trouble(&self, peer: SocketAddr, since: Instant) -> Option<String> {
        self.failures.since(OpenedBy::Here, peer.ip(), since)
    }

    fn failed(&self, peer: SocketAddr, why: &str) {
        if self.failures.add(OpenedBy::Here, peer.ip(), why) {
            log::warn!(target: "agent.tlsutil", "connection to server {peer} failed: {why}");
        }
    }
}

/// Watches a connection that the server may still reject. With TLS 1.3, a client learns only after the handshake that
/// its certificate was rejected. Without TLS, it never learns the reason.
struct Watch {
    secured: bool,
    peer: SocketAddr,
    opened: Instant,
    heard: bool,
    security: Security,
}

impl Watch {
    /// Reports why the connection ended, if the first read returned its end or an error.
    fn ended(&self, error: Option<&io::Error>) {
        let alert = error.filter(|error| is_of_tls(error));
        if let Some(error) = alert {
            self.security.heed(error);
            self.security.failed(self.peer, &explain(error));
        } else if !self.secured && self.opened.elapsed() < REJECTION_WINDOW {
            let why =
                "it closed a connection without TLS at once: it has too many, or wants TLS (verify_outgoing here)";
            self.security.failed(self.peer, why);
        }
    }
}

impl<S: AsyncRead> ReadHook<S> for Watch {
    fn poll_read(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = ready!(stream.poll_read(cx, buf));
        if !self.heard {
            self.heard = true;
            if read.is_err() || buf.filled().len() == before {
                self.ended(read.as_ref().err());
            }
        }
        Poll::Ready(read)
    }
}

//! Accepts TLS connections.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use rustls::{ServerConfig, client::verify_server_name, server::ParsedCertificate};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::{Current, Security, explain, failures::OpenedBy, owner::Owner};

/// How long a rejected client may still read the reason.
const REJECTION_LINGER: Duration = Duration::from_secs(1);
/// The protocols that a client can request with ALPN, each with the equivalent first byte.
const KINDS: [(&[u8], u8); 4] =
    [(b"consul/rpc-single", 0), (b"consul/raft", 1), (b"consul/rpc-multi", 4), (b"consul/rpc-snapshot", 5)];
/// The ALPN names of these protocols.
pub(super) const PROTOCOLS: [&[u8]; 4] = [KINDS[0].0, KINDS[1].0, KINDS[2].0, KINDS[3].0];

/// An accepted TLS connection.
pub type IncomingTls<S> = TlsStream<S>;

impl Security {
    /// Returns whether this server rejects connections without TLS (`verify_incoming`).
    pub fn requires(&self) -> bool {
        self.current().given.tls.internal_rpc.verify_incoming
    }

    /// Returns whether this server has a certificate, which TLS requires.
    pub fn accepts(&self) -> bool {
        self.current().rpc.is_some()
    }

    /// Performs the TLS handshake with a client of this server.
    ///
    /// # Errors
    /// See [`explain()`]: this server has no certificate, or the client's certificate is rejected.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<IncomingTls<S>> {
        let Some(config) = self.current().rpc.clone() else { return Err(no_certificate()) };
        begin(config, stream).await
    }

    /// Performs the TLS handshake with an agent that has no certificate yet.
    ///
    /// # Errors
    /// As [`Security::accept`].
    pub async fn accept_first<S>(&self, stream: S) -> io::Result<IncomingTls<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let Some(config) = self.current().first.clone() else { return Err(no_certificate()) };
        begin(config, stream).await
    }

    /// Performs the TLS handshake for HTTPS.
    ///
    /// # Errors
    /// As [`Security::accept`].
    pub async fn accept_web<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<IncomingTls<S>> {
        let Some(config) = self.current().https.clone() else { return Err(no_certificate()) };
        begin(config, stream).await
    }

    /// Like [`Security::accept_web`], but asks for no client certificate, whatever `verify_incoming` says.
    ///
    /// # Errors
    /// As [`Security::accept`].
    pub async fn accept_browser<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<IncomingTls<S>> {
        let Some(config) = self.current().browsers.clone() else { return Err(no_certificate()) };
        begin(config, stream).await
    }

    /// Runs `work` with the time limit `limits.https_handshake_timeout`.
    pub async fn in_web_time<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        match self.current().given.https_handshake {
            // No limit, as in Consul.
            Duration::ZERO => work.await,
            most => timeout(most, work).await?,
        }
    }

    /// Checks whether the peer may use raft. With `verify_incoming`, certificates that `auto_encrypt` gives to clients
    /// are rejected, and with `verify_server_hostname` all that are not a server's.
    ///
    /// # Errors
    /// The peer's certificate is not a server's certificate.
    pub fn admits_raft<S>(&self, stream: &IncomingTls<S>) -> io::Result<()> {
        let current = self.current();
        Owner::of_peer(stream.get_ref().1).require_server()?;
        // Whatever else the built-in authority has signed, it is no server's certificate.
        if of_cluster(&current, stream).is_some() {
            return Err(io::Error::other("its certificate is one that auto_encrypt gives to clients"));
        }
        if !current.given.tls.internal_rpc.verify_incoming || !current.verify_server_hostname {
            return Ok(());
        }
        let name = current.name_in(&current.given.datacenter);
        let certificate = stream.get_ref().1.peer_certificates().unwrap_or_default().first();
        let is_servers = certificate.is_some_and(|certificate| {
            let wanted = ServerName::try_from(name.as_str());
            let parsed = ParsedCertificate::try_from(certificate);
            matches!((parsed, wanted), (Ok(parsed), Ok(wanted)) if verify_server_name(&parsed, &wanted).is_ok())
        });
        match is_servers {
            true => Ok(()),
            false => Err(io::Error::other(format!("its certificate is not a server's: it lacks the name {name}"))),
        }
    }

    /// Logs why a connection from `peer` was closed, once a minute for the same reason. `part` is the log target.
    pub fn turned_away(&self, part: &str, peer: SocketAddr, what: &str, error: &io::Error) {
        let why = match error.kind() {
            io::ErrorKind::TimedOut => "it did not go on in time".to_owned(),
            _ => explain(error),
        };
        if self.failures.add(OpenedBy::There, peer.ip(), &format!("{what}: {why}")) {
            log::warn!(target: part, "{what}: conn=from={peer} error=\"{why}\"");
        }
    }
}

/// Returns the peer's certificate if only the cluster's built-in authority vouches for it.
fn of_cluster<'a, S>(current: &Current, stream: &'a IncomingTls<S>) -> Option<&'a CertificateDer<'static>> {
    let (first, others) = stream.get_ref().1.peer_certificates()?.split_first()?;
    current.of_files.as_ref()?.verify_client_cert(first, others, UnixTime::now()).is_err().then_some(first)
}

/// The handshake at every port of an agent.
async fn begin<S>(config: Arc<ServerConfig>, stream: S) -> io::Result<IncomingTls<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    match TlsAcceptor::from(config).accept(stream).into_fallible().await {
        Ok(stream) => Owner::of_peer(stream.get_ref().1).require_agent().map(|()| stream),
        Err((error, mut stream)) => {
            part(&mut stream).await;
            Err(error)
        }
    }
}

/// Closes a connection on which the reason for a rejection was sent. Reads the remaining input first: otherwise the
/// operating system may reset the connection, and the peer loses the reason.
pub async fn part<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S) {
    let goodbye = async {
        stream.shutdown().await?;
        let mut rest = [0; 1024];
        while stream.read(&mut rest).await? > 0 {}
        io::Result::Ok(())
    };
    // The peer may already have closed the connection, which is fine.
    let _ = timeout(REJECTION_LINGER, goodbye).await;
}

fn no_certificate() -> io::Error {
    io::Error::other("this agent has no certificate: set cert_file and key_file")
}

/// Returns the first byte that is equivalent to the client's ALPN protocol, or `None` if there is none.
pub fn kind_of<S>(stream: &IncomingTls<S>) -> Option<u8> {
    let wanted = stream.get_ref().1.alpn_protocol()?;
    KINDS.iter().find(|(name, _)| *name == wanted).map(|(_, kind)| *kind)
}

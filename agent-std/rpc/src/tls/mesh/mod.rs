//! Mutual TLS between services of the mesh.
//!
//! Each side presents a leaf of the cluster's authority, whose only URI names its service. Host names and common names
//! do not count. No protocol is agreed on (ALPN), because a proxy does not know what its service speaks. Sessions are
//! never resumed, so each connection is verified with the roots and the time of that moment.

mod service_id;
#[cfg(test)]
mod tests;
mod verify;

use std::{
    io,
    net::Ipv4Addr,
    sync::{Arc, Weak},
};

use agent_base::connect::Stream;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, CommonState, Error, OtherError, ServerConfig,
    client::Resumption,
    server::NoServerSessionStorage,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_parser::{certificate::X509Certificate, prelude::FromDer as _};

pub use self::service_id::ServiceId;
use self::verify::{Callers, Peers, Wanted, WrongIdentity};
use super::{ALL, algorithms, files, roots::Roots};

/// Maximum size of a record in bytes. It costs under 1 % more bytes than the usual 16 KB, and a board needs a quarter
/// of the buffer.
const MAX_RECORD: usize = 4096;

/// A connection to another service.
pub type OutgoingTls<S> = tokio_rustls::client::TlsStream<S>;

/// What a service trusts.
#[derive(Clone, Debug)]
pub struct Trust {
    domain: String,
    roots: Arc<Roots>,
}

impl Trust {
    /// Reads the roots of the trust domain `domain`. `pem` has all of them.
    ///
    /// # Errors
    /// There is no usable certificate.
    pub fn new(domain: &str, pem: &str) -> Result<Self, String> {
        Ok(Trust { domain: domain.to_owned(), roots: Arc::new(files::authorities_in(pem)?) })
    }
}

/// A service's own certificate with its private key.
#[derive(Clone, Debug)]
pub struct Leaf {
    pair: Arc<CertifiedKey>,
    /// First and last second of the validity, since 1970.
    valid: std::ops::RangeInclusive<i64>,
    /// Whom it names.
    pub id: ServiceId,
}

impl Leaf {
    /// Reads a certificate, followed by those that must be sent with it, and its key. Both are PEM.
    ///
    /// # Errors
    /// What is wrong with them. The text never quotes the key.
    pub fn new(chain: &str, key: &str) -> Result<Self, String> {
        let chain = files::certificates(chain.as_bytes())?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| "its key cannot be read")?;
        let first = chain.first().ok_or("there is no certificate")?;
        let id = ServiceId::of(first)?;
        let (_, read) = X509Certificate::from_der(first).map_err(|error| error.to_string())?;
        let valid = read.validity.not_before.timestamp()..=read.validity.not_after.timestamp();
        Ok(Leaf { pair: Arc::new(files::certified(chain, key).map_err(|error| error.to_string())?), valid, id })
    }

    /// Whether the wall clock is within its validity.
    pub fn is_valid(&self) -> bool {
        i64::try_from(UnixTime::now().as_secs()).is_ok_and(|now| self.valid.contains(&now))
    }
}

/// What the other side of a connection has presented. It is kept while the connection is open, so that the connection can
/// end with the trust in its root.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Whom its certificate names.
    pub id: ServiceId,
    chain: Vec<CertificateDer<'static>>,
    is_caller: bool,
    /// When the chain was verified, and with which roots.
    verified: UnixTime,
    roots: Weak<Roots>,
}

impl Peer {
    fn of(connection: &CommonState, is_caller: bool, roots: &Arc<Roots>) -> Result<Self, String> {
        let chain = connection.peer_certificates().unwrap_or_default().to_vec();
        let id = ServiceId::of(chain.first().ok_or("it presented no certificate")?)?;
        Ok(Peer { id, chain, is_caller, verified: UnixTime::now(), roots: Arc::downgrade(roots) })
    }
}

/// Both ends of TLS for one service.
#[derive(Debug)]
pub struct MeshTls {
    /// What it presents.
    pub leaf: Leaf,
    roots: Arc<Roots>,
    peers: Arc<Peers>,
    server: Arc<ServerConfig>,
    /// Accepts no server. Each connection gets a copy that accepts one service.
    client: ClientConfig,
}

impl MeshTls {
    /// Combines roots and a leaf.
    ///
    /// # Errors
    /// rustls refuses them.
    pub fn new(trust: &Trust, leaf: Leaf) -> Result<Self, String> {
        let provider = Arc::new(algorithms());
        let peers = Arc::new(Peers::new(trust, &provider)?);
        let own = Arc::new(SingleCertAndKey::from(leaf.pair.clone()));

        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(ALL)
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(Arc::new(Callers(peers.clone())))
            .with_cert_resolver(own.clone());
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        server.max_fragment_size = Some(MAX_RECORD);

        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(ALL)
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Wanted::new(peers.clone(), "", "")))
            .with_client_cert_resolver(own);
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        client.max_fragment_size = Some(MAX_RECORD);
        Ok(MeshTls { leaf, roots: trust.roots.clone(), peers, server: Arc::new(server), client })
    }

    /// Makes the handshake with a caller, and returns who that is. Intentions are not looked at.
    ///
    /// # Errors
    /// Why it has failed. In the text, "it" is the caller.
    pub async fn accept<S: Stream>(&self, stream: S) -> Result<(impl Stream + use<S>, Peer), String> {
        let stream = TlsAcceptor::from(self.server.clone()).accept(stream).await.map_err(|error| explain(&error))?;
        let caller = Peer::of(stream.get_ref().1, true, &self.roots)?;
        Ok((stream, caller))
    }

    /// Makes the handshake with a server, which must be an instance of `service` in `datacenter`.
    ///
    /// # Errors
    /// Why it has failed. In the text, "it" is the server.
    pub async fn connect<S: Stream>(
        &self,
        stream: S,
        datacenter: &str,
        service: &str,
    ) -> Result<(OutgoingTls<S>, Peer), String> {
        let mut config = self.client.clone();
        config.dangerous().set_certificate_verifier(Arc::new(Wanted::new(self.peers.clone(), datacenter, service)));
        let unused = ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into());
        let stream = TlsConnector::from(Arc::new(config)).connect(unused, stream).await;
        let stream = stream.map_err(|error| explain(&error))?;
        let server = Peer::of(stream.get_ref().1, false, &self.roots)?;
        Ok((stream, server))
    }

    /// Whether these roots would have accepted `peer` at the time of its handshake.
    pub fn trusts(&self, peer: &Peer) -> bool {
        peer.roots.as_ptr() == Arc::as_ptr(&self.roots) || self.peers.has_root_of(peer)
    }

    /// Whether `peer` is of the same trust domain, which means of the same cluster.
    pub fn shares_domain_with(&self, peer: &Peer) -> bool {
        self.peers.is_own_domain(&peer.id)
    }
}

/// Returns the cause of a failed handshake. The texts for agents name settings, which have no effect in the mesh.
fn explain(error: &io::Error) -> String {
    let text = match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(Error::InvalidCertificate(CertificateError::Other(OtherError(cause)))) => {
            return match cause.downcast_ref::<WrongIdentity>() {
                Some(wrong) => wrong.to_string(),
                None => format!("its certificate cannot be used: {cause}"),
            };
        }
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "its certificate is not from the CA of this mesh"
        }
        Some(Error::NoCertificatesPresented) => "it presented no certificate",
        Some(Error::PeerIncompatible(_) | Error::AlertReceived(AlertDescription::ProtocolVersion)) => {
            "both sides have no version or cipher of TLS in common"
        }
        Some(Error::AlertReceived(alert)) => return format!("it ended the handshake with the alert {alert:?}"),
        _ => return super::explain(error),
    };
    text.to_owned()
}

//! HTTPS clients: the command line, checks, and watch handlers.

use std::{
    fmt, io,
    net::Ipv4Addr,
    path::Path,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use agent_config::TlsRules;
use rustls::{AlertDescription, ClientConfig, Error};
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncRead, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{Security, Verify, client_config, explain::Words, files, owner::Owner, roots::Roots};
use crate::read_hook::{Hooked, ReadHook};

/// The length of a TLS alert that is not encrypted, in bytes.
const ALERT_LENGTH: usize = 7;

/// An established connection to an HTTPS server.
pub type WebStream = TlsStream<Hooked<TcpStream, Received>>;

/// Counts the bytes that a server has sent.
#[derive(Debug, Default)]
pub struct Received(usize);

impl<S: AsyncRead> ReadHook<S> for Received {
    fn poll_read(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = stream.poll_read(cx, buf);
        self.0 = self.0.saturating_add(buf.filled().len().saturating_sub(before));
        read
    }
}

/// The TLS configuration of an HTTPS client. Cheap to clone.
#[derive(Clone)]
pub struct WebTls {
    config: Arc<ClientConfig>,
    /// The host name that the server's certificate must contain. `None`: the host in the address.
    name: Option<String>,
    /// Any certificate is accepted, so that it does not matter whether the name can be in one.
    skip_verify: bool,
    /// Whether the server must be an agent, and no service of the mesh.
    calls_agent: bool,
    words: &'static Words,
    /// See [`WebTls::if_outdated`].
    advice: Option<String>,
}

/// The TLS options of the command line and of watch handlers.
#[derive(Debug, Default)]
pub struct WebOptions<'a> {
    /// The file with the trusted authorities. Without it and `ca_path`, the authorities of this machine are trusted.
    pub ca_file: Option<&'a Path>,
    /// A folder with the trusted authorities.
    pub ca_path: Option<&'a Path>,
    /// The files of the client certificate and its private key.
    pub own: Option<(&'a Path, &'a Path)>,
    /// See [`WebTls`].
    pub name: Option<&'a str>,
    /// Accept any server certificate.
    pub skip_verify: bool,
}

impl fmt::Debug for WebTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebTls").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Compares the identity of the configurations, and not their content.
impl PartialEq for WebTls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config) && self.name == other.name
    }
}

impl Eq for WebTls {}

impl WebTls {
    /// Reads the certificate files.
    ///
    /// # Errors
    /// The file and what is wrong with it.
    pub fn new(options: &WebOptions<'_>) -> Result<Self, String> {
        let given = files::authorities(options.ca_file, options.ca_path, &mut Vec::new())?;
        let own = options.own.map(|(certificate, key)| files::pair(certificate, key)).transpose()?;
        let config = web_config(given.map(|(roots, _)| Arc::new(roots)), own.map(Arc::new), options.skip_verify)?;
        Ok(WebTls {
            config,
            name: options.name.map(str::to_owned),
            skip_verify: options.skip_verify,
            calls_agent: false,
            advice: None,
            words: Words::OF_COMMANDS,
        })
    }

    /// Returns the TLS configuration for the URL of an auth method. `authorities` is a PEM text. If it is empty, the
    /// authorities of this machine are trusted.
    ///
    /// # Errors
    /// There are no trusted authorities.
    pub fn for_auth_method(authorities: &str) -> Result<Self, String> {
        let given = (!authorities.is_empty()).then(|| files::authorities_in(authorities)).transpose()?;
        let config = web_config(given.map(Arc::new), None, false)?;
        Ok(WebTls {
            config,
            name: None,
            skip_verify: false,
            calls_agent: false,
            advice: None,
            words: Words::OF_AUTH_METHODS,
        })
    }

    /// Refuses a server with the certificate of a service in the mesh, which would learn the token that is meant for an
    /// agent. Has no effect if certificates are not verified.
    #[must_use]
    pub fn for_agent(self) -> Self {
        WebTls { calls_agent: !self.skip_verify, ..self }
    }

    /// Offers this protocol to the server, and no other one (ALPN). gRPC servers insist on `h2`.
    pub fn speaking(mut self, protocol: &[u8]) -> Self {
        Arc::make_mut(&mut self.config).alpn_protocols = vec![protocol.to_vec()];
        self
    }

    /// Sets the advice in the error for a server that offers none of our TLS versions and ciphers.
    #[must_use]
    pub fn if_outdated(self, advice: String) -> Self {
        WebTls { advice: Some(advice), ..self }
    }

    /// Performs the TLS handshake with `host`, which is a host name or an IP address.
    ///
    /// # Errors
    /// The reason for the failure, in one sentence.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> Result<WebStream, String> {
        let name = self.name.as_deref().unwrap_or(host).trim_start_matches('[').trim_end_matches(']');
        // A certificate does not have the zone of an IPv6 address.
        let name = name.split('%').next().unwrap_or_default().to_owned();
        let name = match ServerName::try_from(name.clone()) {
            Ok(name) => name,
            // An address is not sent to the server.
            Err(_) if self.skip_verify => ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into()),
            Err(_) => return Err(format!("tls: {name:?} is not a valid name for a certificate")),
        };
        let stream = Hooked { stream, hook: Received::default() };
        let connected = TlsConnector::from(self.config.clone()).connect(name, stream).into_fallible().await;
        let stream = connected.map_err(|(error, stream)| match has_nothing_in_common(&error, stream.hook.0) {
            true => format!("tls: {NOTHING_IN_COMMON}. {}", self.advice.as_deref().unwrap_or(USUAL_ADVICE)),
            false => format!("tls: {}", self.words.explain(&error)),
        })?;
        if self.calls_agent {
            Owner::of_peer(stream.get_ref().1).require_agent().map_err(|error| format!("tls: {error}"))?;
        }
        Ok(stream)
    }

    /// Explains an error of an established connection. Returns `None` if TLS is not the cause.
    pub fn explain(&self, error: &std::io::Error) -> Option<String> {
        is_of_tls(error).then(|| format!("tls: {}", self.words.explain(error)))
    }
}

/// Checks that [`WebTls::for_auth_method`] can read these authorities.
///
/// # Errors
/// The text has no usable certificate.
pub fn check_authorities(text: &str) -> Result<(), String> {
    files::authorities_in(text).map(drop)
}

/// Why an old server cannot be reached.
const NOTHING_IN_COMMON: &str = "the server has no version and cipher of TLS that lictor has: TLS 1.3, or TLS 1.2 with \
                                 ECDHE and AES-GCM or ChaCha20";
const USUAL_ADVICE: &str = "A script or TCP check can watch such a server";

/// Returns whether the handshake failed because the server is too old. An alert can have other causes, but not if it is
/// the first thing that the server says.
fn has_nothing_in_common(error: &io::Error, received: usize) -> bool {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(Error::PeerIncompatible(_)) => true,
        Some(Error::AlertReceived(alert)) => {
            received <= ALERT_LENGTH
                && matches!(
                    alert,
                    AlertDescription::HandshakeFailure
                        | AlertDescription::ProtocolVersion
                        | AlertDescription::InsufficientSecurity
                )
        }
        _ => false,
    }
}

/// Returns whether TLS caused the error of an established connection.
/// Then [`explain()`](super::explain()) returns the reason.
pub(super) fn is_of_tls(error: &std::io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())
}

fn web_config(
    roots: Option<Arc<Roots>>,
    own: Option<Arc<rustls::sign::CertifiedKey>>,
    skip_verify: bool,
) -> Result<Arc<ClientConfig>, String> {
    let roots = match roots {
        _ if skip_verify => <_>::default(),
        Some(roots) => roots,
        None => system_authorities()?,
    };
    client_config(&TlsRules::default(), roots, own, if skip_verify { Verify::Nothing } else { Verify::Full })
}

/// Returns the authorities that this machine trusts.
fn system_authorities() -> Result<Arc<Roots>, String> {
    let mut roots = Roots::default();
    for certificate in rustls_native_certs::load_native_certs().certs {
        // The others may still be the right ones.
        let _ = roots.add(certificate);
    }
    if roots.is_empty() {
        return Err("tls: this machine has no trusted CAs: install ca-certificates, or name a CA file".to_owned());
    }
    Ok(Arc::new(roots))
}

impl Security {
    /// Returns the TLS configuration for checks. The server's certificate must be valid for `name`. `None`: for the
    /// name in the agent's settings, or else for the host in the address.
    ///
    /// # Errors
    /// There are no trusted authorities.
    pub fn web(&self, name: Option<&str>, skip_verify: bool) -> Result<WebTls, String> {
        let current = self.current();
        let checks = current.checks.as_ref();
        let config = current.web[usize::from(skip_verify)].get_or_init(|| {
            let (roots, own) = checks.map(|own| (own.roots.clone(), own.own.clone())).unwrap_or_default();
            web_config(roots, own, skip_verify)
        });
        let name = name.or(checks.map(|checks| checks.name.as_str())).map(str::to_owned);
        Ok(WebTls {
            config: config.clone()?,
            name,
            skip_verify,
            calls_agent: false,
            advice: None,
            words: Words::OF_CHECKS,
        })
    }

    /// Returns the TLS configuration for another machine's server, such as an MQTT broker. It trusts the authorities in the
    /// agent's settings besides those of this machine. The certificate must be valid for the host in the address.
    ///
    /// # Errors
    /// There are no trusted authorities.
    pub fn other_server(&self) -> Result<WebTls, String> {
        let current = self.current();
        let roots = match (&current.given.rpc.roots, system_authorities()) {
            (Some(given), Ok(mut roots)) => {
                Arc::make_mut(&mut roots).extend(given);
                roots
            }
            (Some(given), Err(_)) => given.clone(),
            (None, roots) => roots?,
        };
        let own = current.checks.as_ref().and_then(|checks| checks.own.clone());
        let config = web_config(Some(roots), own, false)?;
        Ok(WebTls {
            config,
            name: None,
            skip_verify: false,
            calls_agent: false,
            advice: None,
            words: Words::OF_SETTINGS,
        })
    }
}

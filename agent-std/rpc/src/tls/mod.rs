//! TLS for all incoming and outgoing connections.
//!
//! ```text
//! certificate files, read again at a reload ──┬─> Security ──┬─> incoming: RPC and raft (port 8300), HTTPS
//! certificates from the cluster ──────────────┘              └─> outgoing: calls to servers, raft, checks
//! ```
//!
//! The command line and the HTTP handlers of watches do not use [`Security`], but have a configuration of their own.
//!
//! New connections use the current certificates and settings. Existing connections continue when the files change.

mod auto_encrypt;
mod ecdsa;
mod explain;
pub mod failures;
pub mod files;
mod incoming;
pub mod mesh;
mod outgoing;
mod owner;
mod reload;
mod roots;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod verify;
mod web;

use std::{
    fmt, io,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use agent_base::model::GoTime;
use agent_config::{Settings, Tls, TlsRules, TlsVersion};
use rustls::{
    ClientConfig, Error, ServerConfig, SupportedProtocolVersion,
    client::Resumption,
    crypto::{CryptoProvider, KeyProvider},
    server::{NoServerSessionStorage, danger::ClientCertVerifier},
    sign::{CertifiedKey, SigningKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::{Notify, watch};

use self::{
    auto_encrypt::Cluster,
    failures::Failures,
    files::Files,
    owner::Owner,
    roots::{Role, Roots},
    verify::{Clients, Verify},
};

pub use explain::explain;
pub use incoming::IncomingTls;
pub use incoming::{kind_of, part};
pub use roots::{common_name, first_address, is_same_authority};
use web::is_of_tls;
pub use web::{WebOptions, WebTls, check_authorities};

/// First byte of an RPC connection that continues with TLS.
pub const TLS: u8 = 3;
/// First byte of a TLS connection without a client certificate, by which an agent requests its first one.
pub const TLS_WITHOUT_CERTIFICATE: u8 = 7;
/// First byte of a TLS handshake. A connection that begins with it uses TLS without one of the bytes above.
pub const CLIENT_HELLO: u8 = 22;

/// The TLS state of an agent. Clones are cheap, and a reload changes all of them. By default, TLS is off.
#[derive(Clone, Default)]
pub struct Security {
    current: Arc<watch::Sender<Arc<Current>>>,
    pub failures: Arc<Failures>,
    /// Notified when a server rejects this agent's certificate.
    refused: Arc<Notify>,
}

/// The current settings and the TLS configurations that result from them.
#[derive(Default)]
pub struct Current {
    given: Arc<LoadedSettings>,
    cluster: Cluster,
    /// The local setting, or that of the server that signed this agent's certificate.
    verify_server_hostname: bool,
    /// For incoming RPC connections. `None`: this server has no certificate.
    rpc: Option<Arc<ServerConfig>>,
    /// For incoming connections from agents that have no certificate yet.
    first: Option<Arc<ServerConfig>>,
    /// Accepts certificates of `ca_file` only. `None`: no others are accepted anyway.
    of_files: Option<Arc<dyn ClientCertVerifier>>,
    /// For HTTPS.
    https: Option<Arc<ServerConfig>>,
    /// For HTTPS without client certificates.
    browsers: Option<Arc<ServerConfig>>,
    /// For connections to servers. `None`: they do not use TLS.
    pub calls: Option<Arc<ClientConfig>>,
    /// For connections of a server to itself, if it only accepts TLS but does not use TLS for connections to other
    /// servers.
    to_itself: Option<Arc<ClientConfig>>,
    /// The certificates that checks use instead of the defaults (`enable_agent_tls_for_checks`).
    checks: Option<ForChecks>,
    /// For checks: one configuration with verification, and one without. Each is created on first use, because most
    /// agents need neither.
    web: [OnceLock<Result<Arc<ClientConfig>, String>>; 2],
}

/// The settings, and the content of their files.
#[derive(Default)]
struct LoadedSettings {
    datacenter: String,
    /// The advertised address. `None` without settings.
    address: Option<IpAddr>,
    domain: String,
    is_server: bool,
    /// The name in the certificates of checked services, if checks use the agent's files: `server_name`, or else the
    /// node's name. As in Consul, the certificates of all checked services must contain it.
    checks: Option<String>,
    https_handshake: Duration,
    tls: Tls,
    rpc: Files,
    https: Files,
}

struct ForChecks {
    roots: Option<Arc<Roots>>,
    own: Option<Arc<CertifiedKey>>,
    name: String,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let current = self.current();
        let secured = [("rpc", current.rpc.is_some()), ("https", current.https.is_some())];
        f.debug_map().entries(secured).entry(&"calls", &current.calls.is_some()).finish()
    }
}

/// Reads all certificates that the settings name, and discards them.
///
/// # Errors
/// As [`Security::new`].
pub fn check(settings: &Settings) -> Result<(), String> {
    Current::new(LoadedSettings::read(settings, &mut Vec::new())?.into(), Cluster::default()).map(drop)
}

impl Security {
    /// Reads the certificates that the settings name.
    ///
    /// # Errors
    /// The file and what is wrong with it, or settings that contradict each other, in Consul's words.
    pub fn new(settings: &Settings) -> Result<Self, String> {
        let security = Security::default();
        security.replace(settings)?;
        Ok(security)
    }

    pub fn current(&self) -> Arc<Current> {
        self.current.borrow().clone()
    }

    /// Returns the state now and after each reload.
    pub fn changes(&self) -> watch::Receiver<Arc<Current>> {
        self.current.subscribe()
    }
}

impl LoadedSettings {
    fn read(settings: &Settings, warnings: &mut Vec<String>) -> Result<Self, String> {
        let tls = &settings.tls;
        let mut rpc = Files::read(&tls.internal_rpc, warnings)?;
        if tls.auto_encrypt.tls && rpc.roots.is_none() {
            return Err(
                "auto_encrypt.tls is on, but no CA certificate provided: set ca_file, by which servers are checked"
                    .to_owned(),
            );
        }
        check_rules(&tls.internal_rpc, &rpc, tls.auto_encrypt.tls)?;
        let https = if tls.https == tls.internal_rpc { rpc.clone() } else { Files::read(&tls.https, warnings)? };
        check_rules(&tls.https, &https, tls.auto_encrypt.tls)?;
        if !tls.listen.is_empty() && https.own.is_none() && !tls.auto_encrypt.tls {
            warnings.push("ports.https is on, but no client can connect without cert_file and key_file".to_owned());
        }
        if tls.auto_encrypt.allow_tls && rpc.own.is_none() {
            warnings.push("auto_encrypt.allow_tls has no effect without cert_file and key_file".to_owned());
        }
        if let Some(why) = refusal(&rpc, settings.server) {
            warnings.push(format!("other agents with the same ca_file refuse this one, see cert_file: {why}"));
        }
        if !tls.auto_encrypt.allow_tls {
            // The authorities are only needed for replies to agents.
            rpc.authorities = Vec::new();
        }
        Ok(LoadedSettings {
            datacenter: settings.datacenter.clone(),
            address: Some(settings.advertise_addr),
            domain: settings.domain.clone(),
            is_server: settings.server,
            checks: settings.enable_agent_tls_for_checks.then(|| {
                let names = [&settings.server_name, &settings.node_name];
                names.into_iter().find(|name| !name.is_empty()).cloned().unwrap_or_default()
            }),
            https_handshake: settings.limits.https_handshake_timeout,
            tls: tls.clone(),
            rpc,
            https,
        })
    }
}

impl Current {
    /// Returns the minute in which the first certificate ends that somebody has to renew. Those that servers sign renew
    /// themselves.
    pub fn first_end(&self) -> Option<GoTime> {
        let LoadedSettings { rpc, https, .. } = &*self.given;
        let end = |files: &Files| {
            let own = files.own.as_ref().map(|own| &own.cert[..]).unwrap_or_default();
            match &files.roots {
                Some(roots) => roots.end_of(own),
                None => Roots::default().end_of(own),
            }
        };
        let first = [rpc, https].into_iter().filter_map(end).min()?;
        Some(GoTime::from_unix(Duration::from_secs(first / 60 * 60)))
    }

    /// Returns from when the agent's certificate for RPC is valid.
    pub fn certificate_start(&self) -> Option<agent_base::clock::UnixTime> {
        let seconds = roots::start_of(self.given.rpc.own.as_ref()?.cert.first()?)?;
        Some(agent_base::clock::UnixTime::ZERO + Duration::from_secs(seconds))
    }

    fn new(given: Arc<LoadedSettings>, cluster: Cluster) -> Result<Self, String> {
        let LoadedSettings { tls, rpc, https, .. } = &*given;
        let rules = &tls.internal_rpc;
        // A certificate from files has priority over one that a server signed.
        let of_cluster = cluster.own.as_ref().filter(|_| tls.auto_encrypt.tls);
        let own = |files: &Files| files.own.as_ref().or(of_cluster).cloned();
        let verify_server_hostname =
            tls.verify_server_hostname || of_cluster.is_some() && cluster.verify_server_hostname;
        let verify = if verify_server_hostname { Verify::Full } else { Verify::Chain };
        let calls = match &rpc.roots {
            Some(roots) if rules.verify_outgoing => Some(client_config(rules, roots.clone(), own(rpc), verify)?),
            _ => None,
        };
        // A server that only accepts TLS refuses plain connections of its own agent, too.
        let to_itself = match &rpc.roots {
            Some(roots) if calls.is_none() && given.is_server && rules.verify_incoming => {
                Some(client_config(rules, roots.clone(), own(rpc), verify)?)
            }
            _ => None,
        };
        let anybody = TlsRules { verify_incoming: false, ..rules.clone() };
        let first = match given.is_server {
            true => server_config(&anybody, None, own(rpc), &incoming::PROTOCOLS)?,
            false => None,
        };
        let of_files = match &rpc.roots {
            Some(roots) if rules.verify_incoming && !cluster.authorities.is_empty() => {
                Some(Clients::verifier(roots.clone(), provider(rules).0)?)
            }
            _ => None,
        };
        let clients = with(rpc.roots.clone(), &cluster.authorities)?;
        Ok(Current {
            verify_server_hostname,
            rpc: server_config(rules, clients, own(rpc), &incoming::PROTOCOLS)?,
            first,
            of_files,
            https: server_config(&tls.https, https.roots.clone(), own(https), &[b"http/1.1"])?,
            browsers: server_config(&tls.https, None, own(https), &[b"http/1.1"])?,
            calls,
            to_itself,
            checks: given.checks.clone().map(|name| ForChecks { roots: rpc.roots.clone(), own: own(rpc), name }),
            web: <_>::default(),
            given,
            cluster,
        })
    }
}

/// Adds authorities to those from files.
fn with(roots: Option<Arc<Roots>>, more: &[CertificateDer<'static>]) -> Result<Option<Arc<Roots>>, String> {
    let Some(mut roots) = roots else { return Ok(None) };
    for authority in more {
        Arc::make_mut(&mut roots).add(authority.clone()).map_err(|error| error.to_string())?;
    }
    Ok(Some(roots))
}

/// Returns why other agents with the same authorities will not accept this agent's certificate.
fn refusal(files: &Files, is_server: bool) -> Option<String> {
    let (roots, own, provider) = (files.roots.as_ref()?, files.own.as_ref()?, Arc::new(algorithms()));
    let owner = Owner::of(own.cert.first()?);
    if let Err(error) = if is_server { owner.require_server() } else { owner.require_agent() } {
        return Some(error.to_string());
    }
    // Servers also open connections.
    let roles = if is_server { &[Role::Server, Role::Client][..] } else { &[Role::Client] };
    let mut refused = roles.iter().filter_map(|role| verify::chain(&own.cert, *role, roots, provider.clone()).err());
    refused.next().map(|error| explain(&io::Error::other(error)))
}

/// Verifies a new certificate as agents do that trust the authority alone which has signed it.
///
/// # Errors
/// Why they refuse it.
pub fn check_new(certificate: &CertificateDer<'_>, authority: &CertificateDer<'_>) -> Result<(), String> {
    let mut roots = Roots::default();
    let checked = roots.add(authority.clone().into_owned()).and_then(|()| {
        verify::chain(std::slice::from_ref(certificate), Role::Server, &roots.into(), Arc::new(algorithms()))
    });
    checked.map_err(|error| explain(&io::Error::other(error)))
}

/// Checks that the certificates which the settings require are in files or come from servers.
fn check_rules(rules: &TlsRules, files: &Files, gets_certificate: bool) -> Result<(), String> {
    let why = match (&files.roots, &files.own) {
        (None, _) if rules.verify_outgoing => "VerifyOutgoing set, and no CA certificate provided!",
        (None, _) if rules.verify_incoming => "VerifyIncoming set but no CA certificates were provided",
        (_, None) if rules.verify_incoming && !gets_certificate => {
            "VerifyIncoming set but no Cert/Key pair provided: set cert_file and key_file"
        }
        _ => return Ok(()),
    };
    Err(why.to_owned())
}

/// Returns the algorithms of *ring*.
#[expect(
    deprecated,
    reason = "for want of post-quantum ones, which no peer of ours asks for; the others need a C compiler"
)]
fn ring() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns all supported algorithms.
fn algorithms() -> CryptoProvider {
    let mut provider = ring();
    provider.signature_verification_algorithms = ecdsa::algorithms();
    provider.kx_groups.push(&ecdsa::P521);
    provider.key_provider = &Keys;
    provider
}

/// Reads private keys.
#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        ecdsa::signing_key(&key).map_or_else(|| ring().key_provider.load_private_key(key), Ok)
    }
}

/// All supported TLS versions, the newest first.
static ALL: &[&SupportedProtocolVersion] = &[&TLS13, &TLS12];

/// Returns the algorithms and versions that the settings allow.
fn provider(rules: &TlsRules) -> (Arc<CryptoProvider>, &'static [&'static SupportedProtocolVersion]) {
    let mut provider = algorithms();
    if !rules.cipher_suites.is_empty() {
        let is_wanted = |suite: &rustls::SupportedCipherSuite| rules.cipher_suites.contains(&suite.suite());
        provider.cipher_suites.retain(|suite| suite.tls13().is_some() || is_wanted(suite));
    }
    let versions = if rules.min_version > TlsVersion::V1_2 { &ALL[..1] } else { ALL };
    (Arc::new(provider), versions)
}

/// Returns the configuration for accepting connections, or `None` without a certificate. Sessions are not resumed, so
/// that each connection presents its certificates again and an expired certificate opens no connection.
fn server_config(
    rules: &TlsRules,
    clients: Option<Arc<Roots>>,
    own: Option<Arc<CertifiedKey>>,
    protocols: &[&[u8]],
) -> Result<Option<Arc<ServerConfig>>, String> {
    let Some(own) = own else { return Ok(None) };
    let (provider, versions) = provider(rules);
    let builder = ServerConfig::builder_with_provider(provider.clone()).with_protocol_versions(versions);
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = match clients {
        Some(roots) if rules.verify_incoming => builder.with_client_cert_verifier(Clients::verifier(roots, provider)?),
        _ => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Some(Arc::new(config)))
}

/// Returns the configuration for opening connections, with or without a client certificate.
fn client_config(
    rules: &TlsRules,
    roots: Arc<Roots>,
    own: Option<Arc<CertifiedKey>>,
    verify: Verify,
) -> Result<Arc<ClientConfig>, String> {
    let (provider, versions) = provider(rules);
    let verifier = verify.with(roots, &provider)?;
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions);
    let builder = builder.map_err(|error| error.to_string())?.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

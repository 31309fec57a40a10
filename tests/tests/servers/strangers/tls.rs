//! Handshakes and client certificates on every port with TLS: RPC, HTTPS, and that of a sidecar proxy.

use agent_tests::{
    cli::Cli,
    http::text,
    mesh::{Plan, Proxy, Service},
};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, ServerConfig, SignatureScheme, SupportedProtocolVersion,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use tempfile::TempDir;

use super::*;

const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
static VERSIONS: [&SupportedProtocolVersion; 2] = [&TLS12, &TLS13];

#[expect(deprecated, reason = "the program uses the same algorithms")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// A certificate with its key.
pub struct Identity {
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
}

/// The files of `lictor tls`: a CA, and the certificate of a server.
pub struct Files(TempDir);

impl Files {
    pub fn create() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let cli = Cli::new(&Program::Lictor.program()?, folder.path());
        cli.run("tls ca create")?;
        cli.run("tls cert create -server")?;
        Ok(Files(folder))
    }

    pub fn settings(&self) -> Value {
        let path = |name| self.0.path().join(name);
        json!({
            "ca_file": path("consul-agent-ca.pem"),
            "cert_file": path("dc1-server-consul-0.pem"),
            "key_file": path("dc1-server-consul-0-key.pem"),
        })
    }

    pub fn identity(&self) -> Result<Identity> {
        let read = |key| std::fs::read_to_string(text(&self.settings(), key));
        Identity::of(&read("cert_file")?, &read("key_file")?)
    }
}

impl Identity {
    fn of(certificate: &str, key: &str) -> Result<Self> {
        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes())?;
        Ok(Identity { certificate, key: PrivateKeyDer::from_pem_slice(key.as_bytes())? })
    }

    /// Returns the chain to present. With `damage`, the certificate is damaged, or a damaged one follows it.
    fn presented(&self, damage: Option<&mut Damage>) -> Result<Arc<SingleCertAndKey>> {
        let mut chain = vec![self.certificate.clone()];
        if let Some(damage) = damage {
            chain.truncate(usize::from(damage.below(4) == 0));
            chain.push(damage.of(&[self.certificate.to_vec()]).into());
        }
        Ok(Arc::new(CertifiedKey::new(chain, ring::sign::any_supported_type(&self.key)?).into()))
    }

    /// The settings of a server with TLS 1.2 or 1.3.
    pub fn server(&self, damage: &mut Damage, is_damaged: bool) -> Result<Arc<ServerConfig>> {
        let builder =
            ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[*damage.pick(&VERSIONS)])?;
        let presented = self.presented(is_damaged.then_some(damage))?;
        Ok(Arc::new(builder.with_no_client_auth().with_cert_resolver(presented)))
    }

    fn client(&self, damage: &mut Damage, is_damaged: bool) -> Result<ClientConnection> {
        let builder =
            ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[*damage.pick(&VERSIONS)])?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(Anybody));
        let mut config = builder.with_client_cert_resolver(self.presented(is_damaged.then_some(damage))?);
        config.alpn_protocols = vec![b"consul/rpc-single".to_vec(), b"http/1.1".to_vec()];
        Ok(ClientConnection::new(Arc::new(config), ServerName::try_from("server.dc1.consul")?)?)
    }
}

/// Accepts every server.
#[derive(Debug)]
struct Anybody;

type Verified<T> = std::result::Result<T, rustls::Error>;

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Verified<ServerCertVerified> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

#[test]
fn handshakes_and_client_certificates() -> Result<()> {
    isolated(|| {
        let files = Files::create()?;
        let mut settings = files.settings();
        settings["verify_incoming"] = true.into();
        settings["verify_outgoing"] = true.into();
        settings["connect"] = json!({"enabled": true});
        settings["auto_encrypt"] = json!({"allow_tls": true});
        settings["ports"] = json!({"https": 8501});
        let agent = server(settings)?;
        survived(&agent, visit_ports(&agent, &files))
    })
}

fn visit_ports(agent: &Agent, files: &Files) -> Result<()> {
    let (rpc, https) = (agent.rpc(), SocketAddr::new(agent.address(), 8501));
    let identity = files.identity()?;
    // On the RPC port, 3 announces TLS, and 7 TLS without a client certificate.
    for (port, first) in [(https, &[][..]), (rpc, &[3]), (rpc, &[]), (rpc, &[7])] {
        send_hellos(port, first, &identity)?;
    }
    present_certificates(https, &[], &identity)?;
    present_certificates(rpc, &[3], &identity)?;

    let leaf = wait::until("the mesh", TIMEOUT, || agent.http.get("/v1/agent/connect/ca/leaf/web"))?;
    let identity = Identity::of(text(&leaf, "CertPEM"), text(&leaf, "PrivateKeyPEM"))?;
    let service = Service::start(agent, Proxy::Command(Program::Lictor), Plan { name: "db", ..Plan::default() })?;
    wait::until("the proxy", TIMEOUT, || connect(service.public))?;
    let result = send_hellos(service.public, &[], &identity);
    let result = result.and_then(|()| present_certificates(service.public, &[], &identity));
    no_panic(&service.command.as_ref().ok_or("no proxy")?.process.log())?;
    result
}

fn send_hellos(port: SocketAddr, first: &[u8], identity: &Identity) -> Result<()> {
    let (mut damage, mut records) = (Damage::new(), BTreeSet::new());
    for _ in 0..count(150) {
        let mut hello = Vec::new();
        identity.client(&mut damage, false)?.write_tls(&mut hello)?;
        records.extend(exchange(port, &[first, &damage.of(&[hello])].concat())?.first().copied());
    }
    shown(&records, &[ALERT, HANDSHAKE]).map_err(|error| format!("{port} after {first:?}: {error}").into())
}

fn present_certificates(port: SocketAddr, first: &[u8], identity: &Identity) -> Result<()> {
    let (mut damage, mut alerts) = (Damage::new(), BTreeSet::new());
    for _ in 0..count(150) {
        let (mut client, mut stream) = (identity.client(&mut damage, true)?, connect(port)?);
        stream.write_all(first)?;
        // With TLS 1.3, the verdict follows the client's handshake.
        let ended = client.complete_io(&mut stream).and_then(|_| {
            stream.shutdown(Shutdown::Write)?;
            rustls::Stream::new(&mut client, &mut stream).read_to_end(&mut Vec::new())
        });
        let error = ended.err().and_then(|error| error.downcast::<rustls::Error>().ok());
        if let Some(rustls::Error::AlertReceived(alert)) = error {
            alerts.insert(u8::from(alert));
        }
    }
    wait::check(alerts.len() > 1, || format!("{port} has not told the damage apart, with the alerts {alerts:?}"))
}

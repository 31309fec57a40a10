//! Certificate signing requests (CSR): an agent creates them, and a server reads them.

use std::net::IpAddr;

use agent_base::spiffe::{NAMESPACE, SpiffeId, Subject};
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ECDSA_P256_SHA256, SanType, SubjectPublicKeyInfo};
use rustls_pki_types::{CertificateSigningRequestDer, PrivatePkcs8KeyDer, pem::PemObject as _};
use x509_parser::{
    certification_request::X509CertificationRequest,
    extensions::{GeneralName, ParsedExtension},
    oid_registry::OID_SIG_ED25519,
    prelude::FromDer as _,
};

use super::{common_name, key};

/// An agent does not know the cluster's trust domain yet, and writes this instead, as Consul's agents do.
const UNKNOWN_CLUSTER: &str = "dummy.trustdomain";

/// A request whose signature is right.
#[derive(Debug)]
pub struct Request {
    /// The service or the agent that the certificate is for.
    pub id: SpiffeId,
    /// The requested DNS names and addresses.
    pub(super) names: Vec<SanType>,
    pub(super) public_key: SubjectPublicKeyInfo,
}

impl Request {
    /// Parses a request in PEM and verifies its signature.
    ///
    /// # Errors
    /// When the request is invalid, or does not name exactly one service or agent.
    pub fn read(text: &str) -> Result<Self, String> {
        let der = CertificateSigningRequestDer::from_pem_slice(text.as_bytes());
        let der = der.map_err(|_| "no PEM-encoded data found")?;
        let (_, request) = X509CertificationRequest::from_der(&der).map_err(unreadable)?;
        let key = &request.certification_request_info.subject_pki;
        if key.algorithm.algorithm == OID_SIG_ED25519 {
            return Err("invalid key type: ed25519.PublicKey".into());
        }
        request.verify_signature().map_err(unreadable)?;
        let (mut uris, mut names) = (Vec::new(), Vec::new());
        for extension in request.requested_extensions().into_iter().flatten() {
            let ParsedExtension::SubjectAlternativeName(all) = extension else { continue };
            for name in &all.general_names {
                match name {
                    GeneralName::URI(uri) => uris.push(*uri),
                    GeneralName::DNSName(name) => names.push(SanType::DnsName((*name).try_into().map_err(unreadable)?)),
                    GeneralName::IPAddress(bytes) => names.extend(address(bytes).map(SanType::IpAddress)),
                    _ => {}
                }
            }
        }
        // Consul signs all URIs, and checks the right only for the first.
        let [uri] = uris[..] else { return Err("CSR must have one SPIFFE ID".into()) };
        let id = SpiffeId::parse(uri)?;
        match &id.subject {
            Subject::Authority => Err("SPIFFE ID in CSR must be a service or agent ID".into()),
            // No intention of the namespace `default` would match such a caller, not even one that denies all.
            Subject::Service { namespace, .. } if namespace != NAMESPACE => {
                Err(format!("SPIFFE ID in CSR has the namespace {namespace:?}, and there is only {NAMESPACE:?}"))
            }
            _ => Ok(Request { id, names, public_key: SubjectPublicKeyInfo::from_der(key.raw).map_err(unreadable)? }),
        }
    }
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!("the certificate request cannot be read: {error}")
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Creates an agent's private key in PKCS #8, and the request for its certificate in PEM.
///
/// # Errors
/// When a name is not valid in a certificate, or the system gives no random numbers.
pub fn request(
    node: &str,
    datacenter: &str,
    names: &[String],
    addresses: &[IpAddr],
) -> Result<(PrivatePkcs8KeyDer<'static>, String), rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let subject = Subject::Agent { datacenter: datacenter.into(), node: node.into() };
    let mut parameters = naming(&SpiffeId { trust_domain: UNKNOWN_CLUSTER.into(), subject })?;
    for name in std::iter::once("localhost").chain(names.iter().map(String::as_str)) {
        parameters.subject_alt_names.push(SanType::DnsName(name.try_into()?));
    }
    let home = [IpAddr::from([127, 0, 0, 1]), IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1])];
    parameters.subject_alt_names.extend(home.iter().chain(addresses).copied().map(SanType::IpAddress));
    let request = parameters.serialize_request(&key)?.pem()?;
    Ok((key.serialize_der().into(), request))
}

/// Creates a service's private key, and the request for its certificate. Both are in PEM.
///
/// # Errors
/// When the system gives no random numbers.
pub fn service_request(id: &SpiffeId) -> Result<(String, String), String> {
    let (key, key_text) = key::generate()?;
    let request = naming(id).and_then(|parameters| parameters.serialize_request(&key)?.pem());
    Ok((key_text, request.map_err(|error| format!("the certificate request cannot be created: {error}"))?))
}

fn naming(id: &SpiffeId) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, common_name(id));
    parameters.subject_alt_names = vec![SanType::URI(id.to_string().try_into()?)];
    Ok(parameters)
}

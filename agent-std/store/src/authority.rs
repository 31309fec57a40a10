//! The built-in certificate authority (CA) of servers. It signs the certificates of services in the mesh
//! (`connect.enabled`), and those of client agents (`auto_encrypt.allow_tls`).
//!
//! ```text
//! leader::authority creates and replaces it ──raft log──> state::authority: the same on all servers
//!     an agent's request ──> agent_server::endpoint::authority ──> Authority::sign
//! ```

pub mod key;
mod request;
pub mod rotation;
#[cfg(test)]
mod tests;

use std::{fmt, time::Duration};

use agent_base::{
    ca_config::CaConfig,
    model::{ByteString, CaRoot, GoTime, IssuedCertificate, Nanos, is_zero},
    spiffe::{SpiffeId, Subject},
    text::pem,
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PublicKeyData, SanType, SerialNumber, date_time_ymd,
};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use x509_parser::{
    certificate::X509Certificate, extensions::ParsedExtension, parse_x509_certificate, public_key::PublicKey,
    time::ASN1Time,
};

pub use self::request::{Request, request, service_request};

const DAY: Duration = Duration::from_secs(86_400);
/// How long an authority is valid. Consul uses the same value.
const AUTHORITY_LIFETIME: Duration = DAY.saturating_mul(3650);
/// The leader creates the next authority this long before the current one expires.
const SUCCESSOR_LEAD_TIME: Duration = DAY.saturating_mul(365);
/// The validity of a certificate begins this long before it is created, because clocks differ.
const CLOCK_SKEW: Duration = Duration::from_secs(60);
/// Maximum length of a common name (RFC 5280).
const LONGEST_NAME: usize = 64;

/// An authority as it is stored on all servers.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Authority {
    /// The UUID of the cluster, which is part of the names in certificates. The next authority has the same one.
    pub cluster: String,
    /// The authority's certificate in DER.
    pub certificate: ByteString,
    /// The authority's private key in PKCS #8. It is removed when an operator replaces the authority.
    pub key: ByteString,
    /// Start of the validity.
    pub begins: GoTime,
    /// End of the validity.
    pub ends: GoTime,
    /// Index of the log entry that stored it.
    pub create_index: u64,
    /// Since when it is trusted, as long as it waits to sign.
    #[serde(skip_serializing_if = "is_zero")]
    pub published: Option<GoTime>,
    /// Since when it signs no more.
    #[serde(skip_serializing_if = "is_zero")]
    pub retired: Option<GoTime>,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("cluster", &self.cluster).field("ends", &self.ends).finish_non_exhaustive()
    }
}

impl Authority {
    /// Creates an authority with a new key for the cluster with this UUID.
    ///
    /// # Errors
    /// When the system gives no random numbers.
    pub fn new(cluster: String, now: GoTime) -> Result<Self, String> {
        Authority::configured(cluster, &CaConfig::default(), now)
    }

    /// Creates an authority with the key and the certificate of the configuration. What it does not have is created.
    ///
    /// # Errors
    /// When the key or the certificate cannot be used. The text is for the operator.
    pub fn configured(cluster: String, config: &CaConfig, now: GoTime) -> Result<Self, String> {
        let key = match config.private_key() {
            "" => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?,
            text => key::parse(text).map_err(|why| format!("PrivateKey: {why}"))?,
        };
        if key.algorithm() == &PKCS_ED25519 {
            return Err("PrivateKey: Consul's agents and proxies do not accept signatures of Ed25519".into());
        }
        let certificate = match config.root_cert() {
            "" => pem(&root(&cluster, &key, now).map_err(|error| error.to_string())?),
            text => text.to_owned(),
        };
        let authority = Authority::of(cluster, &certificate, Some(&key)).map_err(|why| format!("RootCert: {why}"))?;
        // Proxies cannot check constraints about URIs, and OpenSSL applies those about DNS names to the common name.
        if authority.parsed().is_some_and(|root| !matches!(root.name_constraints(), Ok(None))) {
            return Err("RootCert: it has name constraints, with which services would refuse each other".into());
        }
        if !authority.is_valid(now) {
            return Err(format!("RootCert: it is only valid from {} to {}", authority.begins, authority.ends));
        }
        Ok(authority)
    }

    /// Takes over a certificate in PEM. Without its key, the authority can only be trusted.
    ///
    /// # Errors
    /// When it is not the certificate of an authority, or the key cannot sign for it.
    pub fn of(cluster: String, certificate: &str, key: Option<&KeyPair>) -> Result<Self, String> {
        let der = CertificateDer::from_pem_slice(certificate.trim().as_bytes());
        let der = der.map_err(|_| "there is no certificate in PEM")?;
        let (_, parsed) = parse_x509_certificate(&der).map_err(|error| format!("it cannot be read: {error}"))?;
        if !parsed.is_ca() || parsed.key_usage().ok().flatten().is_some_and(|usage| !usage.value.key_cert_sign()) {
            return Err("it is not the certificate of an authority that may sign others".into());
        }
        if key.is_some_and(|key| *parsed.public_key().subject_public_key.data != *key.public_key_raw()) {
            return Err("it does not belong to the private key".into());
        }
        let time = |time: ASN1Time| GoTime::from_unix(Duration::from_secs(time.timestamp().try_into().unwrap_or(0)));
        let authority = Authority {
            cluster,
            certificate: der.to_vec().into(),
            key: key.map(KeyPair::serialize_der).unwrap_or_default().into(),
            begins: time(parsed.validity().not_before),
            ends: time(parsed.validity().not_after),
            ..Authority::default()
        };
        if let Some(key) = key {
            // Our library writes the issuer's name anew, and cannot write every name. Nobody would find the issuer then.
            let trial = authority.issue(parameters(key, authority.begins, authority.ends), key)?;
            if !parse_x509_certificate(&trial)
                .is_ok_and(|(_, trial)| trial.issuer().as_raw() == parsed.subject().as_raw())
            {
                return Err("its subject has a part twice, such as two OU, which is not supported".into());
            }
        }
        Ok(authority)
    }

    /// Returns whether the next authority has to be created.
    pub fn is_due(&self, now: GoTime) -> bool {
        self.ends <= now.plus(SUCCESSOR_LEAD_TIME.into())
    }

    /// Whether its certificate is valid at this time.
    fn is_valid(&self, now: GoTime) -> bool {
        (self.begins..self.ends).contains(&now)
    }

    fn has_key(&self) -> bool {
        !self.key.0.is_empty()
    }

    /// Returns this authority as one that is still trusted for a while, but signs no more.
    pub fn retire(&self, now: GoTime) -> Self {
        Authority { key: ByteString::default(), published: None, retired: self.retired.or(Some(now)), ..self.clone() }
    }

    /// Returns the SPIFFE trust domain, which names the cluster in certificates.
    pub fn trust_domain(&self) -> String {
        domain(&self.cluster)
    }

    /// Signs a certificate that is valid for `lifetime`. `dns_domain` is the domain of the cluster's DNS names, such as
    /// those in servers' certificates. The indexes of the result are 0.
    ///
    /// # Errors
    /// When the request contains a name that it may not have, or the authority cannot sign. The text is for the agent.
    pub fn sign(
        &self,
        asked: &Request,
        dns_domain: &str,
        lifetime: Duration,
        now: GoTime,
    ) -> Result<IssuedCertificate, String> {
        let id = SpiffeId { trust_domain: self.trust_domain(), subject: asked.id.subject.clone() };
        self.check_names(asked, dns_domain)?;
        if self.ends <= now {
            return Err(format!("the root certificate has expired at {}: set a new one", self.ends));
        }
        let begins = before(whole_seconds(now), CLOCK_SKEW);
        let ends = begins.plus(lifetime.into()).min(self.ends);
        let mut parameters = parameters(&asked.public_key, begins, ends);
        let serial = SerialNumber::from_slice(&serial());
        parameters.serial_number = Some(serial.clone());
        parameters.distinguished_name.push(DnType::CommonName, common_name(&id));
        let uri = SanType::URI(id.to_string().try_into().map_err(unsigned)?);
        parameters.subject_alt_names = std::iter::once(uri).chain(asked.names.iter().cloned()).collect();
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyEncipherment,
            KeyUsagePurpose::DataEncipherment,
            KeyUsagePurpose::KeyAgreement,
        ];
        // Services call and are called. Clients use the certificate for their HTTPS port, too.
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        let issued = IssuedCertificate {
            cert_pem: pem(&self.issue(parameters, &asked.public_key)?),
            serial_number: serial.to_string(),
            valid_after: begins,
            valid_before: ends,
            ..IssuedCertificate::default()
        };
        Ok(match &id.subject {
            Subject::Agent { node, .. } => {
                IssuedCertificate { agent: node.clone(), agent_uri: id.to_string(), ..issued }
            }
            Subject::Service { name, .. } => {
                IssuedCertificate { service: name.clone(), service_uri: id.to_string(), ..issued }
            }
            Subject::Authority => issued,
        })
    }

    /// Refuses names with which the owner of a certificate could pass for somebody else.
    fn check_names(&self, asked: &Request, dns_domain: &str) -> Result<(), String> {
        let is_service = matches!(asked.id.subject, Subject::Service { .. });
        let (theirs, own) = (&asked.id.trust_domain, self.trust_domain());
        if is_service && !theirs.eq_ignore_ascii_case(&own) {
            return Err(format!("SPIFFE ID in CSR from a different trust domain: {theirs}, we are {own}"));
        }
        for name in &asked.names {
            let SanType::DnsName(name) = name else { continue };
            let name = name.as_str();
            let Some(labels) = below(name, dns_domain) else { continue };
            if is_service {
                return Err(format!("the certificate of a service cannot have {name}, a name of the cluster's domain"));
            }
            // Such a certificate could be valid for `server.<datacenter>.<domain>`.
            if labels.split('.').any(|label| label == "server" || label.contains('*')) {
                return Err(format!(
                    "auto_encrypt.dns_san: {name} is a server's name, and this certificate is a client's"
                ));
            }
        }
        Ok(())
    }

    fn issue(&self, parameters: CertificateParams, key: &impl PublicKeyData) -> Result<Vec<u8>, String> {
        let own = KeyPair::try_from(self.key.0.as_slice()).map_err(unsigned)?;
        let issuer = Issuer::from_ca_cert_der(&self.certificate.0.as_slice().into(), own).map_err(unsigned)?;
        Ok(parameters.signed_by(key, &issuer).map_err(unsigned)?.der().to_vec())
    }

    fn parsed(&self) -> Option<X509Certificate<'_>> {
        parse_x509_certificate(&self.certificate.0).ok().map(|(_, certificate)| certificate)
    }

    fn has_key_of(&self, other: &Authority) -> bool {
        self.parsed().zip(other.parsed()).is_some_and(|(own, other)| own.public_key().raw == other.public_key().raw)
    }

    /// Describes the authority for agents. Only the one that signs is active.
    pub fn shown(&self, is_active: bool) -> CaRoot {
        // Consul refuses an archive in which a root has another ID than this.
        let id = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, &self.certificate.0);
        let root = CaRoot {
            active: is_active,
            create_index: self.create_index,
            external_trust_domain: self.cluster.clone(),
            id: colons(id.as_ref()),
            modify_index: self.create_index,
            name: "Lictor CA Root Cert".into(),
            not_after: whole_seconds(self.ends),
            not_before: whole_seconds(self.begins),
            root_cert: pem(&self.certificate.0),
            ..CaRoot::default()
        };
        let Some(certificate) = self.parsed() else { return root };
        let (kind, bits) = match certificate.public_key().parsed() {
            Ok(PublicKey::RSA(key)) => ("rsa", key.key_size()),
            key => ("ec", key.map_or(0, |key| key.key_size())),
        };
        let key_id = certificate.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(colons(id.0)),
            _ => None,
        });
        CaRoot {
            private_key_bits: bits as u64,
            private_key_type: kind.into(),
            // Go shows the last 64 bits, too.
            serial_number: certificate.raw_serial().iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
            // Agents of Consul compare this with the authority key identifier of their certificate.
            signing_key_id: key_id.unwrap_or_else(|| colons(&Sha256::digest(certificate.public_key().raw)[..20])),
            ..root
        }
    }
}

/// Creates the certificate of an authority, in DER.
fn root(cluster: &str, key: &KeyPair, now: GoTime) -> Result<Vec<u8>, rcgen::Error> {
    let mut parameters = parameters(key, before(now, CLOCK_SKEW), now.plus(AUTHORITY_LIFETIME.into()));
    let number = rand::random_range(1..=u32::MAX);
    parameters.serial_number = Some(u64::from(number).into());
    // Some programs only try the first root with the issuer's name, so each root has another one.
    parameters.distinguished_name.push(DnType::CommonName, format!("Lictor CA {} {number:08x}", short(cluster)));
    parameters.subject_alt_names = vec![SanType::URI(format!("spiffe://{}", domain(cluster)).try_into()?)];
    // As in Consul, so that it can sign the authority of another datacenter, or its successor after a move to Consul.
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages =
        vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(parameters.self_signed(key)?.der().to_vec())
}

/// Returns the parameters that all certificates have in common.
fn parameters(key: &impl PublicKeyData, begins: GoTime, ends: GoTime) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.not_before = date_time_ymd(1970, 1, 1) + since_1970(begins);
    parameters.not_after = date_time_ymd(1970, 1, 1) + since_1970(ends);
    parameters.key_identifier_method =
        KeyIdMethod::PreSpecified(Sha256::digest(key.subject_public_key_info()).to_vec());
    parameters.use_authority_key_identifier_extension = true;
    parameters
}

fn unsigned(error: rcgen::Error) -> String {
    format!("the certificate cannot be signed: {error}")
}

/// Returns a random serial number. RFC 5280 requires a positive number without a leading zero byte.
fn serial() -> [u8; 16] {
    let mut serial: [u8; 16] = rand::random();
    serial[0] = serial[0] & 0x7f | 0x40;
    serial
}

fn since_1970(time: GoTime) -> Duration {
    time.since(GoTime::from_unix(Duration::ZERO)).duration()
}

/// Returns a time as certificates have it.
fn whole_seconds(time: GoTime) -> GoTime {
    GoTime::from_unix(Duration::from_secs(since_1970(time).as_secs()))
}

fn before(time: GoTime, span: Duration) -> GoTime {
    time.plus(Nanos(-Nanos::from(span).0))
}

fn domain(cluster: &str) -> String {
    format!("{cluster}.consul")
}

/// Returns the first part of a UUID.
fn short(cluster: &str) -> &str {
    cluster.split(['-', '.']).next().unwrap_or_default()
}

/// Returns the common name that Consul gives a certificate. It is only for people.
fn common_name(id: &SpiffeId) -> String {
    let (name, kind) = match &id.subject {
        Subject::Agent { node, .. } => (node.as_str(), "agnt"),
        Subject::Service { name, .. } => (name.as_str(), "svc.default"),
        Subject::Authority => ("", "ca"),
    };
    let end = format!(".{kind}.{}.consul", short(&id.trust_domain));
    let letters = name.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase());
    letters.take(LONGEST_NAME.saturating_sub(end.len())).collect::<String>() + &end
}

/// Returns the labels of `name` before `domain` in lower case, if it is a name of that domain.
fn below(name: &str, domain: &str) -> Option<String> {
    let (name, domain) = (name.trim_end_matches('.').to_ascii_lowercase(), domain.to_ascii_lowercase());
    Some(name.strip_suffix(domain.trim_end_matches('.'))?.strip_suffix('.')?.to_owned())
}

/// Formats the id of a key or certificate as Consul does.
pub(crate) fn colons(bytes: &[u8]) -> String {
    SerialNumber::from_slice(bytes).to_string()
}

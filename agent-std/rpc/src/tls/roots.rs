//! The certificates that are trusted, and what they vouch for.
//!
//! webpki verifies usual certificates. It refuses an authority's own certificate in the role of a server or client, and
//! what is not quite X.509 version 3. OpenSSL creates both by default, and Consul accepts them. So do we.

use std::{cell::Cell, net::IpAddr, sync::Arc};

use rustls::{
    CertificateError, DistinguishedName, Error, ExtendedKeyPurpose, OtherError, RootCertStore,
    client::verify_server_name, server::ParsedCertificate,
};
use rustls_pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use sha2::{Digest as _, Sha256};
use webpki::RawPublicKeyEntity;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    prelude::FromDer as _,
};

/// Maximum number of signatures that are verified for one of the certificates that webpki refuses.
const MAX_SIGNATURES: usize = 32;

/// The trusted certificates.
#[derive(Clone, Debug)]
pub struct Roots {
    anchors: Arc<RootCertStore>,
    /// One for each of `anchors`.
    certificates: Vec<Trusted>,
}

impl Default for Roots {
    /// Trusts nothing.
    fn default() -> Self {
        Roots { anchors: Arc::new(RootCertStore::empty()), certificates: Vec::new() }
    }
}

#[derive(Clone, Debug)]
struct Trusted {
    fingerprint: [u8; 32],
    /// End of the validity in seconds since 1970.
    ends: u64,
}

/// The role in which a peer presents its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Server,
    Client,
}

/// What a peer has presented.
#[derive(Clone, Copy, Debug)]
pub struct Presented<'a> {
    pub certificate: &'a CertificateDer<'a>,
    /// Further certificates, up to one that a trusted authority has signed.
    pub others: &'a [CertificateDer<'a>],
    pub role: Role,
    pub now: UnixTime,
}

/// The authority has expired, although the certificate itself has not.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the CA that issued it has expired")]
pub struct AuthorityExpired;

impl Roots {
    /// Adds a trusted certificate.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn add(&mut self, certificate: CertificateDer<'static>) -> Result<(), Error> {
        let fingerprint = Sha256::digest(&certificate).into();
        let ends = read(&certificate).map(|read| seconds(read.validity.not_after.timestamp()));
        Arc::make_mut(&mut self.anchors).add(certificate)?;
        self.certificates.push(Trusted { fingerprint, ends: ends.unwrap_or(u64::MAX) });
        Ok(())
    }

    /// Trusts also what `others` trusts.
    pub fn extend(&mut self, others: &Roots) {
        Arc::make_mut(&mut self.anchors).extend(others.anchors.roots.iter().cloned());
        self.certificates.extend_from_slice(&others.certificates);
    }

    pub fn anchors(&self) -> &Arc<RootCertStore> {
        &self.anchors
    }

    pub fn len(&self) -> usize {
        self.certificates.len()
    }

    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    /// Returns when an agent's own certificate ends for others who trust the same authorities, in seconds since 1970.
    /// Without a certificate, it is the end of the last authority. `None` if nothing ever ends.
    pub fn end_of(&self, own: &[CertificateDer<'_>]) -> Option<u64> {
        if let [certificate, ..] = own
            && self.contains(certificate)
        {
            return read(certificate).map(|read| seconds(read.validity.not_after.timestamp()));
        }
        let chain: Vec<_> = own.iter().filter_map(read).collect();
        let ends = chain.iter().map(|one| seconds(one.validity.not_after.timestamp()));
        let issuer = chain.last().map(|last| last.issuer().as_raw());
        let is_issuer = |anchor: &TrustAnchor<'_>| {
            issuer.is_none_or(|issuer| DistinguishedName::in_sequence(&anchor.subject).as_ref() == issuer)
        };
        let authorities = self.anchors.roots.iter().zip(&self.certificates);
        let last = authorities.filter(|(anchor, _)| is_issuer(anchor)).map(|(_, certificate)| certificate.ends).max();
        ends.chain(last).min().filter(|end| *end != u64::MAX)
    }

    /// Returns whether the certificate is one of these.
    fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        let fingerprint: [u8; 32] = Sha256::digest(certificate).into();
        self.certificates.iter().any(|known| known.fingerprint == fingerprint)
    }

    /// Returns the authorities that have not expired.
    fn current(&self, now: UnixTime) -> impl Iterator<Item = &TrustAnchor<'static>> {
        let known = self.anchors.roots.iter().zip(&self.certificates);
        known.filter(move |(_, certificate)| now.as_secs() <= certificate.ends).map(|(anchor, _)| anchor)
    }

    /// Verifies everything but names and the handshake. `usual` does it with webpki for usual certificates, and gets
    /// the authorities.
    ///
    /// # Errors
    /// Why the certificate is not accepted.
    pub fn verify(
        &self,
        presented: &Presented<'_>,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        usual: impl Fn(&Arc<RootCertStore>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Presented { certificate, others, role, now } = *presented;
        let read_one = read(certificate);
        if let Some(read) = &read_one
            && self.contains(certificate)
        {
            return Ok(check(read, role, now)?);
        }
        let is_unusual = |read: &X509Certificate<'_>| read.is_ca() || ParsedCertificate::try_from(certificate).is_err();
        if let Some(unusual) = read_one.filter(is_unusual) {
            check(&unusual, role, now)?;
            let others: Vec<_> = others.iter().filter_map(read).collect();
            let left = MAX_SIGNATURES.into();
            let search =
                Search { roots: self, others: &others, algorithms, role, now, left, outdated: Cell::default() };
            return if search.finds_issuer(&unusual, 0) { Ok(()) } else { Err(search.refusal().into()) };
        }
        usual(&self.anchors)?;
        if self.certificates.iter().all(|known| now.as_secs() <= known.ends) {
            return Ok(());
        }
        // webpki ignores when an authority expires. Another one with the same key may be valid.
        let current = Arc::new(RootCertStore { roots: self.current(now).cloned().collect() });
        usual(&current).map_err(|_| CertificateError::Other(OtherError(Arc::new(AuthorityExpired))).into())
    }
}

/// Searches for the authority of a certificate that webpki refuses.
struct Search<'a> {
    roots: &'a Roots,
    others: &'a [X509Certificate<'a>],
    algorithms: &'a [&'a dyn SignatureVerificationAlgorithm],
    role: Role,
    now: UnixTime,
    /// Number of signatures that may still be verified.
    left: Cell<usize>,
    /// The algorithm of a signature that we do not verify, such as SHA-1.
    outdated: Cell<Option<Vec<u8>>>,
}

impl Search<'_> {
    /// Returns whether a trusted authority has issued the certificate, directly or through `others`. `between` is the
    /// number of authorities between this certificate and the peer's.
    fn finds_issuer(&self, certificate: &X509Certificate<'_>, between: u32) -> bool {
        let issuer = certificate.issuer().as_raw();
        // Name constraints would apply to names that we do not compare with them.
        let mut trusted = self.roots.current(self.now).filter(|anchor| anchor.name_constraints.is_none());
        trusted.any(|anchor| {
            DistinguishedName::in_sequence(&anchor.subject).as_ref() == issuer
                && self.is_signed(certificate, &webpki::spki_for_anchor(anchor))
        }) || self.others.iter().any(|other| {
            other.subject().as_raw() == issuer
                && is_authority(other, between)
                && check(other, self.role, self.now).is_ok()
                && self.is_signed(certificate, &SubjectPublicKeyInfoDer::from(other.public_key().raw))
                && self.finds_issuer(other, between + 1)
        })
    }

    /// Returns why no issuer was found.
    fn refusal(&self) -> CertificateError {
        let outdated = |signature_algorithm_id| CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id,
            supported_algorithms: self.algorithms.iter().map(|known| known.signature_alg_id()).collect(),
        };
        self.outdated.take().map_or(CertificateError::UnknownIssuer, outdated)
    }

    /// Returns whether this key has signed the certificate.
    fn is_signed(&self, certificate: &X509Certificate<'_>, key: &SubjectPublicKeyInfoDer<'_>) -> bool {
        let Some(left) = self.left.get().checked_sub(1) else { return false };
        self.left.set(left);
        let Ok(key) = RawPublicKeyEntity::try_from(key) else { return false };
        let (algorithm, signature) = (&certificate.signature_algorithm, &certificate.signature_value.data);
        // An identifier begins with the tag and the length of the object identifier.
        let is_used = |known: &&&dyn SignatureVerificationAlgorithm| {
            known.signature_alg_id().get(2..).is_some_and(|id| id.starts_with(algorithm.algorithm.as_bytes()))
        };
        let signed = certificate.tbs_certificate.as_ref();
        let mut used = self.algorithms.iter().filter(is_used).peekable();
        if used.peek().is_none() {
            self.outdated.set(Some(algorithm.algorithm.as_bytes().to_vec()));
        }
        used.any(|known| key.verify_signature(*known, signed, signature).is_ok())
    }
}

/// Returns whether the certificate is an intermediate authority's, with at most `between` authorities below it.
fn is_authority(certificate: &X509Certificate<'_>, between: u32) -> bool {
    let constraints = certificate.basic_constraints().ok().flatten().map(|found| found.value);
    let usage = certificate.key_usage().ok().flatten().map(|found| found.value);
    constraints.is_some_and(|found| found.ca && found.path_len_constraint.is_none_or(|most| between <= most))
        && usage.is_none_or(|usage| usage.key_cert_sign())
        && certificate.name_constraints().is_ok_and(|found| found.is_none())
}

/// Checks the validity, the purpose and the critical extensions.
fn check(certificate: &X509Certificate<'_>, role: Role, now: UnixTime) -> Result<(), CertificateError> {
    let validity = certificate.validity();
    if now.as_secs() < seconds(validity.not_before.timestamp()) {
        return Err(CertificateError::NotValidYet);
    }
    if now.as_secs() > seconds(validity.not_after.timestamp()) {
        return Err(CertificateError::Expired);
    }
    for extension in certificate.extensions() {
        let is_known = match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) => {
                let (fits, required) = match role {
                    Role::Server => (usage.server_auth, ExtendedKeyPurpose::ServerAuth),
                    Role::Client => (usage.client_auth, ExtendedKeyPurpose::ClientAuth),
                };
                if !fits && !usage.any {
                    return Err(CertificateError::InvalidPurposeContext { required, presented: Vec::new() });
                }
                true
            }
            ParsedExtension::AuthorityKeyIdentifier(_)
            | ParsedExtension::BasicConstraints(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::CRLDistributionPoints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::NameConstraints(_)
            | ParsedExtension::SubjectAlternativeName(_)
            | ParsedExtension::SubjectKeyIdentifier(_) => true,
            // Else a limit that cannot be read would not count.
            ParsedExtension::ParseError { .. } => return Err(CertificateError::BadEncoding),
            _ => false,
        };
        if extension.critical && !is_known {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
    }
    Ok(())
}

/// Verifies that the certificate is for `name`.
///
/// # Errors
/// The names that it is for instead.
pub fn verify_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    match ParsedCertificate::try_from(certificate) {
        Ok(parsed) => verify_server_name(&parsed, name),
        // Version 1 has no names, and those of a certificate that webpki cannot read do not count.
        Err(_) => {
            let (expected, presented) = (name.to_owned(), Vec::new());
            Err(CertificateError::NotValidForNameContext { expected, presented }.into())
        }
    }
}

/// Returns the public key of a certificate of any version.
pub fn public_key(certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    Some(SubjectPublicKeyInfoDer::from(read(certificate)?.public_key().raw.to_vec()))
}

/// Returns the common name of a certificate, if it has one.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let read = read(certificate)?;
    let name = read.subject().iter_common_name().next()?.as_str().ok()?;
    Some(name.to_owned())
}

/// Returns from when a certificate is valid, in Unix seconds.
pub(super) fn start_of(certificate: &CertificateDer<'_>) -> Option<u64> {
    read(certificate).map(|read| seconds(read.validity.not_before.timestamp()))
}

/// Returns the first IP address for which a certificate is valid.
pub fn first_address(certificate: &CertificateDer<'_>) -> Option<IpAddr> {
    let read = read(certificate)?;
    read.subject_alternative_name().ok()??.value.general_names.iter().find_map(|name| {
        let GeneralName::IPAddress(bytes) = *name else { return None };
        <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
    })
}

/// Whether everybody who trusts one of the two authorities also accepts what the other one has signed, as long as both
/// are valid.
pub fn is_same_authority(one: &CertificateDer<'_>, other: &CertificateDer<'_>) -> bool {
    let (Some(one), Some(other)) = (read(one), read(other)) else { return false };
    let has_constraints = |one: &X509Certificate<'_>| !matches!(one.name_constraints(), Ok(None));
    one.subject().as_raw() == other.subject().as_raw()
        && one.public_key().raw == other.public_key().raw
        && !has_constraints(&one)
        && !has_constraints(&other)
}

fn read<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, read)| read)
}

/// Times before 1970 become 1970.
fn seconds(timestamp: i64) -> u64 {
    timestamp.try_into().unwrap_or(0)
}

//! Verifies the certificates of peers.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use agent_base::clock;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{
        CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
        verify_tls13_signature_with_raw_key,
    },
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::RawPublicKeyEntity;

use super::roots::{self, Presented, Role, Roots};

/// Specifies which parts of a server's certificate are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verify {
    /// Verify the certificate chain and the host name.
    Full,
    /// Verify only the certificate chain: `verify_outgoing` without `verify_server_hostname`.
    Chain,
    /// Verify nothing, because the settings explicitly say so.
    Nothing,
}

impl Verify {
    /// Returns a verifier that trusts these certificates.
    ///
    /// # Errors
    /// There are no trusted certificates.
    pub fn with(self, roots: Arc<Roots>, provider: &CryptoProvider) -> Result<Arc<dyn ServerCertVerifier>, String> {
        if self == Verify::Nothing {
            return Ok(Arc::new(Anybody));
        }
        if roots.is_empty() {
            return Err("there is no trusted certificate".to_owned());
        }
        let algorithms = provider.signature_verification_algorithms;
        Ok(Arc::new(Servers { roots, algorithms, has_names: self == Verify::Full }))
    }
}

/// Verifies the certificates of servers.
#[derive(Debug)]
struct Servers {
    roots: Arc<Roots>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether the certificate must be for the server's name.
    has_names: bool,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let algorithms = self.algorithms.all;
        despite_late_clock(now, |now| {
            let presented = Presented { certificate, others, role: Role::Server, now };
            self.roots.verify(&presented, algorithms, |anchors| {
                let parsed = ParsedCertificate::try_from(certificate)?;
                verify_server_cert_signed_by_trust_anchor(&parsed, anchors, others, now, algorithms)
            })
        })?;
        if self.has_names {
            roots::verify_name(certificate, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Calls `verify` with the time `now`. If that fails while the clock is known to be behind, the latest time that has passed
/// counts instead. After a boot in 1970, no alert could be delivered over HTTPS otherwise.
fn despite_late_clock(now: UnixTime, verify: impl Fn(UnixTime) -> Result<(), Error>) -> Result<(), Error> {
    verify(now).or_else(|error| {
        let Some(passed) = clock::behind() else { return Err(error) };
        verify(UnixTime::since_unix_epoch(Duration::from_millis(passed.0))).map_err(|_| error)
    })
}

/// Verifies a certificate and those after it, as a peer would.
///
/// # Errors
/// Why they are not accepted.
pub fn chain(
    chain: &[CertificateDer<'_>],
    role: Role,
    roots: &Arc<Roots>,
    provider: Arc<CryptoProvider>,
) -> Result<(), Error> {
    let ((first, others), now) = (chain.split_first().ok_or(Error::NoCertificatesPresented)?, UnixTime::now());
    if role == Role::Client {
        let verifier = Clients::verifier(roots.clone(), provider).map_err(Error::General)?;
        return verifier.verify_client_cert(first, others, now).map(drop);
    }
    let algorithms = provider.signature_verification_algorithms;
    let verifier = Servers { roots: roots.clone(), algorithms, has_names: false };
    let unused = ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into());
    verifier.verify_server_cert(first, others, &unused, &[], now).map(drop)
}

/// Verifies the certificates of clients.
#[derive(Debug)]
pub struct Clients {
    roots: Arc<Roots>,
    provider: Arc<CryptoProvider>,
    /// For usual certificates.
    usual: Arc<dyn ClientCertVerifier>,
}

impl Clients {
    /// Returns a verifier that trusts these certificates.
    ///
    /// # Errors
    /// There are no trusted certificates.
    pub fn verifier(roots: Arc<Roots>, provider: Arc<CryptoProvider>) -> Result<Arc<dyn ClientCertVerifier>, String> {
        let usual = WebPkiClientVerifier::builder_with_provider(roots.anchors().clone(), provider.clone()).build();
        let usual = usual.map_err(|error| error.to_string())?;
        Ok(Arc::new(Clients { roots, provider, usual }))
    }
}

impl ClientCertVerifier for Clients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.usual.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let algorithms = self.provider.signature_verification_algorithms.all;
        despite_late_clock(now, |now| {
            let presented = Presented { certificate, others, role: Role::Client, now };
            self.roots.verify(&presented, algorithms, |anchors| {
                if Arc::ptr_eq(anchors, self.roots.anchors()) {
                    return self.usual.verify_client_cert(certificate, others, now).map(drop);
                }
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(anchors.clone(), self.provider.clone()).build();
                let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
                verifier.verify_client_cert(certificate, others, now).map(drop)
            })
        })?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies that the peer has the private key of its certificate. rustls cannot read certificates of version 1, so we
/// give it their keys.
fn tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    match (ParsedCertificate::try_from(certificate), roots::public_key(certificate)) {
        (Err(_), Some(key)) => verify_tls13_signature_with_raw_key(message, &key, signed, algorithms),
        _ => verify_tls13_signature(message, certificate, signed, algorithms),
    }
}

/// As [`tls13_signature`]. Here several algorithms may have the same number.
fn tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let (Err(_), Some(key)) = (ParsedCertificate::try_from(certificate), roots::public_key(certificate)) else {
        return verify_tls12_signature(message, certificate, signed, algorithms);
    };
    let wrong = |_| Error::from(CertificateError::BadSignature);
    let key = RawPublicKeyEntity::try_from(&key).map_err(wrong)?;
    let possible = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let mut possible = possible.flat_map(|(_, algorithms)| algorithms.iter());
    match possible.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// Accepts every server. The signatures of a certificate that nobody has verified prove nothing, so that its key may be
/// of any kind.
#[derive(Debug)]
struct Anybody;

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![
            SignatureScheme::ECDSA_NISTP256_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384,
            SignatureScheme::ECDSA_NISTP521_SHA512,
            SignatureScheme::ED25519,
            SignatureScheme::ED448,
            SignatureScheme::RSA_PSS_SHA256,
            SignatureScheme::RSA_PSS_SHA384,
            SignatureScheme::RSA_PSS_SHA512,
            SignatureScheme::RSA_PKCS1_SHA256,
            SignatureScheme::RSA_PKCS1_SHA384,
            SignatureScheme::RSA_PKCS1_SHA512,
            SignatureScheme::ECDSA_SHA1_Legacy,
            SignatureScheme::RSA_PKCS1_SHA1,
        ]
    }
}

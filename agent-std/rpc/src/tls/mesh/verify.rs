//! Verifies the leaves of other services: the chain as between agents, and then whom they name.

use std::{net::Ipv4Addr, sync::Arc};

use agent_base::name_case::fold;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::CryptoProvider,
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::{Peer, ServiceId, Trust};
use crate::tls::verify::{Clients, Verify};

/// The authority has signed the certificate, but not for a service that is accepted here.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct WrongIdentity(String);

/// Verifies chains in both roles.
#[derive(Debug)]
pub(super) struct Peers {
    domain: String,
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<dyn ServerCertVerifier>,
}

impl Peers {
    pub fn new(trust: &Trust, provider: &Arc<CryptoProvider>) -> Result<Self, String> {
        Ok(Peers {
            domain: trust.domain.clone(),
            clients: Clients::verifier(trust.roots.clone(), provider.clone())?,
            servers: Verify::Chain.with(trust.roots.clone(), provider)?,
        })
    }

    /// Verifies the chain of an open connection again.
    pub fn has_root_of(&self, peer: &Peer) -> bool {
        let Some((first, others)) = peer.chain.split_first() else { return false };
        if peer.is_caller {
            return self.clients.verify_client_cert(first, others, peer.verified).is_ok();
        }
        let unused = ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into());
        self.servers.verify_server_cert(first, others, &unused, &[], peer.verified).is_ok()
    }

    pub fn is_own_domain(&self, id: &ServiceId) -> bool {
        id.domain.eq_ignore_ascii_case(&self.domain)
    }

    /// Returns the service of this trust domain that the certificate names.
    fn service(&self, certificate: &CertificateDer<'_>) -> Result<ServiceId, Error> {
        let id = ServiceId::of(certificate).map_err(wrong)?;
        if !self.is_own_domain(&id) {
            return Err(wrong(format!("its certificate is for the trust domain {}, not {}", id.domain, self.domain)));
        }
        Ok(id)
    }
}

/// Accepts every service of the mesh as a caller.
#[derive(Debug)]
pub(super) struct Callers(pub Arc<Peers>);

impl ClientCertVerifier for Callers {
    /// A service has only one certificate, so it needs no hint to choose.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.clients.verify_client_cert(certificate, others, now)?;
        self.0.service(certificate).map(|_| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.clients.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.clients.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clients.supported_verify_schemes()
    }
}

/// Accepts one service in one datacenter as the server. As in Consul, the case of the names does not matter.
#[derive(Debug)]
pub(super) struct Wanted {
    peers: Arc<Peers>,
    datacenter: String,
    service: String,
}

impl Wanted {
    pub fn new(peers: Arc<Peers>, datacenter: &str, service: &str) -> Self {
        Wanted { peers, datacenter: fold(datacenter).into(), service: fold(service).into() }
    }
}

impl ServerCertVerifier for Wanted {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.peers.servers.verify_server_cert(certificate, others, name, ocsp, now)?;
        let ServiceId { datacenter, service, .. } = self.peers.service(certificate)?;
        if fold(&datacenter) != self.datacenter || fold(&service) != self.service {
            let wanted = format!("{} in {}", self.service, self.datacenter);
            return Err(wrong(format!("its certificate is for {service} in {datacenter}, not for {wanted}")));
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.peers.servers.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.peers.servers.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.peers.servers.supported_verify_schemes()
    }
}

fn wrong(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(WrongIdentity(why)))).into()
}

//! Reads which service a certificate names.

use agent_base::spiffe::{NAMESPACE, SpiffeId, Subject};
use rustls_pki_types::CertificateDer;
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, prelude::FromDer as _};

/// What a leaf says about its owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServiceId {
    /// `spiffe://DOMAIN/ns/default/dc/DATACENTER/svc/SERVICE`, as it is in the certificate.
    pub uri: String,
    /// The trust domain.
    pub domain: String,
    /// The datacenter.
    pub datacenter: String,
    /// The name of the service.
    pub service: String,
    /// The certificate's serial number, in hex with colons.
    pub serial: String,
}

impl ServiceId {
    /// Reads a certificate without verifying it.
    ///
    /// # Errors
    /// It does not name exactly one service. With two URIs, programs would disagree about its owner.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let unreadable = || "its certificate cannot be read".to_owned();
        let (_, read) = X509Certificate::from_der(certificate).map_err(|_| unreadable())?;
        let names = read.subject_alternative_name().map_err(|_| unreadable())?;
        let mut uris = Vec::new();
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::URI(uri) => uris.push(*uri),
                GeneralName::Invalid(..) => return Err(unreadable()),
                _ => {}
            }
        }
        let [uri] = uris[..] else {
            return Err(format!("its certificate has {} URIs, and must have exactly one", uris.len()));
        };
        // X.509-SVID §5.2.
        let usage = read.key_usage().map_err(|_| unreadable())?;
        if usage.is_some_and(|usage| usage.value.key_cert_sign() || usage.value.crl_sign()) {
            return Err("its certificate has the key usage keyCertSign or cRLSign, which no service may have".into());
        }
        let id = ServiceId::parse(uri, read.raw_serial_as_string()).filter(|_| !read.is_ca());
        id.ok_or_else(|| format!("its certificate is for {uri}, which is no service"))
    }

    /// Refuses other namespaces: no intention matches them, so they would get past a denial.
    pub(super) fn parse(uri: &str, serial: String) -> Option<Self> {
        let SpiffeId { trust_domain: domain, subject } = SpiffeId::parse(uri).ok()?;
        let Subject::Service { namespace, datacenter, name: service } = subject else { return None };
        // Consul's `authorize` would end the name at a query or a fragment.
        let is_plain = namespace == NAMESPACE && !uri.contains(['?', '#']);
        is_plain.then(|| ServiceId { uri: uri.to_owned(), domain, datacenter, service, serial })
    }
}

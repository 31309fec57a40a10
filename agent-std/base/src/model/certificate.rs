//! Certificates that servers sign for agents and services, and the authorities that sign them.

use serde::{Deserialize, Serialize};

use super::{GoTime, Map, QueryMeta};
use crate::ca_config::CaConfig;

/// The error of `ConnectCA.Sign` if the servers are asked for too many certificates. The caller should try again.
pub const RATE_LIMITED: &str = "Rate limit reached, try again later";

/// The request of `AutoEncrypt.Sign` and `ConnectCA.Sign`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CertificateRequest {
    /// The datacenter.
    pub datacenter: String,
    /// The certificate signing request in PEM.
    #[serde(rename = "CSR")]
    pub csr: String,
    /// The secret of the ACL token.
    pub token: String,
}

/// The answer of `ConnectCA.Sign`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IssuedCertificate {
    /// The node's name, if the certificate is an agent's.
    pub agent: String,
    /// The URI that identifies the node in the certificate.
    #[serde(rename = "AgentURI")]
    pub agent_uri: String,
    /// The certificate and its intermediate certificates in PEM.
    #[serde(rename = "CertPEM")]
    pub cert_pem: String,
    /// The same as `modify_index`.
    pub create_index: u64,
    /// It is greater than that of earlier certificates, so that blocking reads notice a renewal.
    pub modify_index: u64,
    /// The serial number in hexadecimal, with colons between the bytes.
    pub serial_number: String,
    /// The service's name, if the certificate is a service's.
    pub service: String,
    /// The URI that identifies the service in the certificate.
    #[serde(rename = "ServiceURI")]
    pub service_uri: String,
    /// Start of the validity.
    pub valid_after: GoTime,
    /// End of the validity.
    pub valid_before: GoTime,
}

/// An authority as agents see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaRoot {
    /// The fingerprint of the certificate.
    #[serde(rename = "ID")]
    pub id: String,
    /// A name for display.
    pub name: String,
    /// The serial number of the certificate.
    pub serial_number: u64,
    /// The identifier of the authority's key, as it appears in certificates.
    #[serde(rename = "SigningKeyID")]
    pub signing_key_id: String,
    /// The cluster's UUID.
    pub external_trust_domain: String,
    /// Start of the validity.
    pub not_before: GoTime,
    /// End of the validity.
    pub not_after: GoTime,
    /// The authority's certificate in PEM.
    pub root_cert: String,
    /// Certificates between this one and those of services, in PEM. Only Consul's servers have any.
    pub intermediate_certs: Option<Vec<String>>,
    /// Whether this authority signs new certificates.
    pub active: bool,
    /// The type of the key: `ec` or `rsa`.
    pub private_key_type: String,
    /// The size of the authority's key.
    pub private_key_bits: u64,
    /// Index of the log entry that stored the authority.
    pub create_index: u64,
    /// The same as `create_index`.
    pub modify_index: u64,
}

/// The configuration of the authority, and the answer of `ConnectCA.ConfigurationGet`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaConfiguration {
    /// Who has the key, see [`crate::ca_config::PROVIDER`].
    pub provider: String,
    /// The settings of the provider.
    #[serde(deserialize_with = "super::common::nil_is_zero")]
    pub config: CaConfig,
    /// What other providers than the built-in one remember.
    pub state: Option<Map<String>>,
    /// Whether a root may be replaced although the old one does not sign the new one.
    pub force_without_cross_signing: bool,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// The request of `ConnectCA.ConfigurationSet`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaConfigurationRequest {
    /// The datacenter.
    pub datacenter: String,
    /// The new configuration.
    pub config: Option<CaConfiguration>,
    /// The secret of the ACL token.
    pub token: String,
}

/// The answer of `ConnectCA.Roots`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaRootsReply {
    /// The ID of the active authority.
    #[serde(rename = "ActiveRootID")]
    pub active_root_id: String,
    /// The trust domain, which names the cluster in certificates.
    pub trust_domain: String,
    /// All trusted authorities.
    pub roots: Option<Vec<CaRoot>>,
    /// The index and freshness of the answer.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// The answer of `AutoEncrypt.Sign`. Consul also has the field `GossipKey`, which only `auto_config` fills.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SignedReply {
    /// The certificate.
    pub issued_cert: IssuedCertificate,
    /// The authorities that sign agents' certificates.
    #[serde(rename = "ConnectCARoots")]
    pub connect_ca_roots: CaRootsReply,
    /// The authorities from the server's own files, in PEM.
    #[serde(rename = "ManualCARoots")]
    pub manual_ca_roots: Option<Vec<String>>,
    /// Whether the server verifies the names of servers. If so, the agent verifies them, too.
    pub verify_server_hostname: bool,
}

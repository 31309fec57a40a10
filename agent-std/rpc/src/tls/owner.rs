//! Reads from a certificate what its owner is.
//!
//! The signer says nothing about that: the authority of the mesh may be the one in `ca_file`, and it also signs for
//! `auto_encrypt`.

use std::io;

use agent_base::spiffe::{SpiffeId, Subject};
use rustls::CommonState;
use rustls_pki_types::CertificateDer;
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, prelude::FromDer as _};

/// What a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// It has no SPIFFE ID of the mesh, so the operator has issued it for an agent or a person.
    Any,
    /// A client agent with `auto_encrypt`.
    Client,
    /// A service of the mesh.
    Service,
    /// Its names cannot be read, so it might be a service's.
    Unknown,
}

impl Owner {
    /// Reads a certificate without verifying it. With several URIs, the one with the fewest rights counts.
    pub fn of(certificate: &CertificateDer<'_>) -> Self {
        let Ok((_, read)) = X509Certificate::from_der(certificate) else { return Owner::Unknown };
        let Ok(names) = read.subject_alternative_name() else { return Owner::Unknown };
        let of_name = |name: &GeneralName<'_>| {
            let GeneralName::URI(uri) = name else { return Owner::Any };
            match SpiffeId::parse(uri).map(|id| id.subject) {
                Ok(Subject::Service { .. }) => Owner::Service,
                Ok(Subject::Agent { .. }) => Owner::Client,
                Ok(Subject::Authority) | Err(_) => Owner::Any,
            }
        };
        names.iter().flat_map(|names| &names.value.general_names).map(of_name).max().unwrap_or(Owner::Any)
    }

    /// Returns the owner of the peer's certificate. Without a certificate, the other settings decide.
    pub fn of_peer(connection: &CommonState) -> Self {
        connection.peer_certificates().and_then(<[_]>::first).map_or(Owner::Any, Owner::of)
    }

    /// Refuses what may neither call an agent nor pass for one.
    pub fn require_agent(self) -> io::Result<()> {
        match self {
            Owner::Any | Owner::Client => Ok(()),
            Owner::Service => {
                Err(io::Error::other("its certificate is that of a service in the mesh, and not an agent's"))
            }
            Owner::Unknown => Err(io::Error::other("the names in its certificate cannot be read")),
        }
    }

    /// Refuses what may not pass for a server.
    pub fn require_server(self) -> io::Result<()> {
        match self {
            Owner::Client => Err(io::Error::other("its certificate is one that auto_encrypt gives to clients")),
            other => other.require_agent(),
        }
    }
}

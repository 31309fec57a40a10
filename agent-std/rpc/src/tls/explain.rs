//! Explains why a connection failed, and which side has to change which setting.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, ExtendedKeyPurpose, InvalidMessage, OtherError};

use super::roots::AuthorityExpired;

/// The names of the settings that specify certificates.
#[derive(Debug)]
pub(super) struct Words {
    authorities: &'static str,
    own: &'static str,
    /// Follows the reason for which a certificate is rejected.
    way_around: &'static str,
}

/// Returns the cause of a TLS error between agents. In the text, "it" is the peer.
pub fn explain(error: &io::Error) -> String {
    Words::OF_SETTINGS.explain(error)
}

impl Words {
    /// The names in configuration files.
    pub const OF_SETTINGS: &Words = &Words { authorities: "ca_file", own: "cert_file", way_around: "" };
    /// The words for checks, which use `ca_file` only with `enable_agent_tls_for_checks`.
    pub const OF_CHECKS: &Words = &Words {
        authorities: "the system's CAs, or ca_file with enable_agent_tls_for_checks",
        own: "cert_file",
        way_around: ". To accept it, such as a self-signed one, use -tls-skip-verify or tls_skip_verify",
    };
    /// The names of command-line options.
    pub const OF_COMMANDS: &Words = &Words { authorities: "-ca-file", own: "-client-cert", way_around: "" };
    /// The names in auth methods. The agent never presents a certificate there.
    pub const OF_AUTH_METHODS: &Words = &Words {
        authorities: "JWKSCACert and OIDCDiscoveryCACert",
        own: "the settings of that server",
        way_around: "",
    };

    /// See [`explain()`].
    pub fn explain(&self, error: &io::Error) -> String {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
            Some(Error::InvalidCertificate(error)) => self.of_certificate(error) + self.way_around,
            Some(Error::AlertReceived(alert)) => self.of_alert(*alert),
            Some(Error::NoCertificatesPresented) => {
                "it presented no certificate: set cert_file and key_file there".to_owned()
            }
            Some(Error::InvalidMessage(
                InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
            )) => "it does not speak TLS".to_owned(),
            Some(Error::PeerIncompatible(why)) => {
                format!("both sides have no version or cipher of TLS in common ({why:?}): compare tls_min_version")
            }
            Some(error) => error.to_string(),
            None if error.kind() == io::ErrorKind::UnexpectedEof => {
                "it closed the connection without a reason".to_owned()
            }
            None => error.to_string(),
        }
    }

    /// Explains a TLS alert that the peer sent.
    fn of_alert(&self, alert: AlertDescription) -> String {
        let Words { own, .. } = self;
        match alert {
            AlertDescription::UnknownCA => {
                format!("it does not trust the CA of our certificate: compare its ca_file with {own}")
            }
            // This alert also stands for a certificate that has not begun.
            AlertDescription::CertificateExpired => {
                format!(
                    "our certificate has expired or is not valid yet by its clock: compare the clocks, or renew {own}"
                )
            }
            AlertDescription::CertificateRequired | AlertDescription::NoCertificate => {
                format!("it requires a client certificate, and none is set here: see {own}")
            }
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::AccessDenied
            | AlertDescription::HandshakeFailure => {
                format!("it rejected our certificate, or requires one: see its log, and {own}")
            }
            AlertDescription::ProtocolVersion => "it speaks other versions of TLS: compare tls_min_version".to_owned(),
            AlertDescription::NoApplicationProtocol => "it speaks another protocol over TLS".to_owned(),
            alert => format!("it ended TLS: {alert:?}"),
        }
    }

    /// Explains why this side rejected the peer's certificate.
    fn of_certificate(&self, error: &CertificateError) -> String {
        match error {
            CertificateError::UnknownIssuer => {
                let Words { authorities, .. } = self;
                format!("its certificate was issued by a CA that is not trusted here: see {authorities}")
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "its certificate has expired: renew it, or compare the clocks".to_owned()
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "its certificate is not valid yet: compare the clocks".to_owned()
            }
            CertificateError::NotValidForNameContext { expected, presented } => {
                let presented: Vec<&str> = presented.iter().map(|name| bare(name)).collect();
                let names = if presented.is_empty() { "no name at all".to_owned() } else { presented.join(", ") };
                format!("its certificate is for {names}, and not for {}", expected.to_str())
            }
            CertificateError::InvalidPurposeContext { required: ExtendedKeyPurpose::ServerAuth, .. } => {
                "it presented a client certificate, but needs a server certificate".to_owned()
            }
            CertificateError::InvalidPurposeContext { required: ExtendedKeyPurpose::ClientAuth, .. } => {
                "its certificate is not valid for clients (extended key usage)".to_owned()
            }
            CertificateError::Other(OtherError(cause)) if cause.is::<AuthorityExpired>() => {
                let Words { authorities, .. } = self;
                format!("the CA that issued its certificate has expired: renew both, see {authorities}")
            }
            CertificateError::BadSignature => {
                "a signature does not fit to its certificate, or the key has less than 2048 bits".to_owned()
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
                "its certificate was signed in an outdated way, such as with SHA-1: have it signed with SHA-256"
                    .to_owned()
            }
            error => format!("its certificate cannot be used: {error}"),
        }
    }
}

/// Returns `a` for `DnsName("a")`.
fn bare(name: &str) -> &str {
    name.split_once('(').and_then(|(_, name)| name.strip_suffix(')')).unwrap_or(name).trim_matches('"')
}

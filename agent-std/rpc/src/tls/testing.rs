//! Creates certificates for tests, in files in a temporary folder.
#![allow(clippy::unwrap_used, reason = "only tests use this module")]

use std::{fs, path::PathBuf, sync::Arc};

use agent_config::{
    Settings, TlsRules,
    load::{self, Loaded},
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType, date_time_ymd,
};
use rustls::ServerConfig;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Files, Security, server_config};

/// A certificate authority that signs every request.
pub struct Authority {
    folder: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

/// The purposes of a certificate (extended key usage).
pub const SERVER: &[ExtendedKeyUsagePurpose] =
    &[ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
pub const CLIENT: &[ExtendedKeyUsagePurpose] = &[ExtendedKeyUsagePurpose::ClientAuth];

impl Authority {
    /// Creates an authority and writes its certificate to `ca.pem`.
    pub fn new(name: &str) -> Self {
        Authority::until(name, 2090)
    }

    /// Creates an authority that is valid until the end of `year`.
    pub fn until(name: &str, year: i32) -> Self {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(year, 12, 31);
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().unwrap();
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        Authority { folder, issuer: Issuer::new(params, key) }
    }

    /// Creates an authority with a certificate of each kind.
    pub fn usual() -> Self {
        let authority = Authority::new("right");
        authority.sign("server", &["server.dc1.consul", "localhost"], SERVER, 2090);
        authority.sign("dc2", &["server.dc2.consul"], SERVER, 2090);
        authority.sign("client", &["client.dc1.consul"], CLIENT, 2090);
        authority.sign("old", &["server.dc1.consul"], SERVER, 2020);
        authority
    }

    /// Returns the path of one of the authority's files.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes `NAME.pem` and `NAME.key`, valid until the end of `year`.
    pub fn sign(&self, name: &str, names: &[&str], purposes: &[ExtendedKeyUsagePurpose], year: i32) {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let (uris, names): (Vec<String>, Vec<String>) = names.into_iter().partition(|name| name.contains("://"));
        let mut params = CertificateParams::new(names).unwrap();
        params.subject_alt_names.extend(uris.into_iter().map(|uri| SanType::URI(uri.try_into().unwrap())));
        params.extended_key_usages = purposes.to_vec();
        params.not_after = date_time_ymd(year, 12, 31);
        let key = KeyPair::generate().unwrap();
        fs::write(self.file(&format!("{name}.pem")), params.signed_by(&key, &self.issuer).unwrap().pem()).unwrap();
        fs::write(self.file(&format!("{name}.key")), key.serialize_pem()).unwrap();
    }

    /// Returns settings that name this authority, the certificate `own` unless it is empty, and `more`.
    pub fn settings(&self, own: &str, more: Value) -> Settings {
        let mut all =
            json!({"data_dir": "/nonexistent/lictor", "bind_addr": "127.0.0.1", "ca_file": self.file("ca.pem")});
        if !own.is_empty() {
            all["cert_file"] = json!(self.file(&format!("{own}.pem")));
            all["key_file"] = json!(self.file(&format!("{own}.key")));
        }
        all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        settings(&all)
    }

    /// Returns the configuration of a server with one ALPN protocol. `wants_clients`: clients need a certificate.
    pub fn server(&self, own: &str, protocol: &[u8], wants_clients: bool) -> Arc<ServerConfig> {
        let files = Files::read(&self.settings(own, json!({})).tls.https, &mut Vec::new()).unwrap();
        let rules = TlsRules { verify_incoming: wants_clients, ..TlsRules::default() };
        server_config(&rules, files.roots, files.own, &[protocol]).unwrap().unwrap()
    }

    /// Returns the TLS state that results from these settings.
    pub fn security(&self, own: &str, more: Value) -> Security {
        Security::new(&self.settings(own, more)).unwrap()
    }
}

/// The trust domain of [`MeshAuthority`].
pub const TRUST_DOMAIN: &str = "11111111-2222-3333-4444-555555555555.consul";

/// The authority of a service mesh in the datacenter `dc1`.
pub struct MeshAuthority {
    /// Its certificate in PEM.
    pub root: String,
    params: CertificateParams,
    issuer: Issuer<'static, KeyPair>,
}

impl MeshAuthority {
    /// Creates an authority with this common name.
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        MeshAuthority {
            root: params.self_signed(&key).unwrap().pem(),
            issuer: Issuer::new(params.clone(), key),
            params,
        }
    }

    /// Returns a certificate that is valid until the end of `year`, and its key. Both are PEM.
    pub fn leaf(&self, service: &str, year: i32) -> (String, String) {
        self.leaf_from(CertificateParams::default(), service, year)
    }

    /// Like [`MeshAuthority::leaf`], with the other fields of `params`.
    pub fn leaf_from(&self, mut params: CertificateParams, service: &str, year: i32) -> (String, String) {
        let uri = format!("spiffe://{TRUST_DOMAIN}/ns/default/dc/dc1/svc/{service}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        params.extended_key_usages = SERVER.to_vec();
        params.not_after = date_time_ymd(year, 12, 31);
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// Returns a certificate in PEM by which this authority vouches for `other`.
    pub fn cross_sign(&self, other: &MeshAuthority) -> String {
        other.params.signed_by(other.issuer.key(), &self.issuer).unwrap().pem()
    }
}

/// Parses settings as they are in a configuration file.
pub fn settings(all: &Value) -> Settings {
    let value = load::parse(all.to_string().as_bytes(), load::Format::Json).unwrap();
    Settings::resolve(Loaded::from_json(value).unwrap(), false).unwrap()
}

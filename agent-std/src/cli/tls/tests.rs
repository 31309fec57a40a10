//! Tests certificates in use: two parties that trust the authority connect with TLS.

use std::{os::unix::fs::PermissionsExt as _, path::Path, sync::Arc, time::Duration};

use agent_base::product::Product;
use rcgen::{BasicConstraints, CertificateParams, CidrSubnet, GeneralSubtree, IsCa, NameConstraints};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, crypto::CryptoProvider,
    server::WebPkiClientVerifier,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

use super::{ca, cert, key};
use crate::cli::{
    Spec,
    context::{Context, Failure, Outcome},
    goflags,
};

/// A key from `openssl ecparam -name prime256v1 -genkey`, which is not used anywhere.
const FOREIGN: &str = "-----BEGIN EC PRIVATE KEY-----
MHcCAQEEIHISsgAAxQ7S8IcIhGAhe71D5S9N/2kTfcP6ikSZry5SoAoGCCqGSM49
AwEHoUQDQgAE1rWO6m25HBz7YWC49VEUvGgDXhhO7Ge4+CCkQc/9E2aU8uEzvht8
QC02HUXO95+efpz76iL2XwRgVYC/st5+IQ==
-----END EC PRIVATE KEY-----
";

/// Runs a command in `folder`, and returns its output.
fn run(
    folder: &Path,
    spec: &Spec,
    create: fn(&mut Context<'_>, &clap::ArgMatches, &Path) -> Outcome,
    args: &[&str],
) -> Result<String, Failure> {
    let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
    let command = spec.command();
    let line = goflags::to_clap(&command, &args).unwrap();
    let matches = command.try_get_matches_from(std::iter::once("x".to_owned()).chain(line)).unwrap();
    let mut out = Vec::new();
    let mut context = Context {
        product: Product::Consul,
        input: &mut std::io::empty(),
        out: &mut out,
        err: &mut std::io::sink(),
        env: &|_| None,
        terminal: <_>::default(),
    };
    create(&mut context, &matches, folder).map(|()| String::from_utf8(out).unwrap())
}

fn authority(folder: &Path, args: &[&str]) -> Result<String, Failure> {
    run(folder, &ca::CREATE, ca::run, args)
}

fn certificate(folder: &Path, args: &[&str]) -> Result<String, Failure> {
    run(folder, &cert::CREATE, cert::run, args)
}

#[expect(deprecated, reason = "ring lacks post-quantum key exchange, which no peer of ours knows")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Whether a client and a server can connect. The client expects the server to be called `name`.
fn agree(folder: &Path, server: &str, client: &str, name: &'static str) -> Result<(), rustls::Error> {
    let certificates = |file: &str| vec![CertificateDer::from_pem_file(folder.join(format!("{file}.pem"))).unwrap()];
    let key = |file: &str| PrivateKeyDer::from_pem_file(folder.join(format!("{file}-key.pem"))).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificates("consul-agent-ca").remove(0)).unwrap();
    let roots = Arc::new(roots);
    let provider = provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build().unwrap();
    let server_config = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates(server), key(server))
        .unwrap();
    let client_config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(certificates(client), key(client))
        .unwrap();
    let mut server = ServerConnection::new(Arc::new(server_config)).unwrap();
    let mut client = ClientConnection::new(Arc::new(client_config), name.try_into().unwrap()).unwrap();
    while client.is_handshaking() || server.is_handshaking() {
        let mut wire = Vec::new();
        client.write_tls(&mut wire).unwrap();
        let mut rest = wire.as_slice();
        while !rest.is_empty() {
            server.read_tls(&mut rest).unwrap();
            server.process_new_packets()?;
        }
        let mut wire = Vec::new();
        server.write_tls(&mut wire).unwrap();
        let mut rest = wire.as_slice();
        while !rest.is_empty() {
            client.read_tls(&mut rest).unwrap();
            client.process_new_packets()?;
        }
    }
    Ok(())
}

#[test]
fn servers_and_clients_trust_each_other() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    assert_eq!(authority(folder, &[]).unwrap(), "==> Saved consul-agent-ca.pem\n==> Saved consul-agent-ca-key.pem\n");
    let out = certificate(folder, &["-server", "-node=n1", "-additional-ipaddress=10.0.0.1"]).unwrap();
    let saved = "==> Using consul-agent-ca.pem and consul-agent-ca-key.pem\n\
                 ==> Saved dc1-server-consul-0.pem\n==> Saved dc1-server-consul-0-key.pem\n";
    assert!(out.starts_with("==> WARNING: Server Certificates") && out.ends_with(saved), "{out}");
    assert!(certificate(folder, &["-server"]).unwrap().ends_with("==> Saved dc1-server-consul-1-key.pem\n"));
    certificate(folder, &["-client", "-dc=dc2"]).unwrap();

    for name in ["server.dc1.consul", "n1.server.dc1.consul", "localhost", "127.0.0.1", "10.0.0.1"] {
        assert_eq!(agree(folder, "dc1-server-consul-0", "dc2-client-consul-0", name), Ok(()), "{name}");
    }
    assert!(agree(folder, "dc1-server-consul-0", "dc2-client-consul-0", "server.dc2.consul").is_err());

    let mode = |file: &str| std::fs::metadata(folder.join(file)).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode("consul-agent-ca-key.pem"), 0o600);
    assert_eq!(mode("dc1-server-consul-0-key.pem"), 0o600);
    assert!(mode("consul-agent-ca.pem") & 0o400 != 0);
}

#[test]
fn a_constrained_authority_signs_only_for_its_domains() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    authority(folder, &["-name-constraint", "-additional-name-constraint=example.com"]).unwrap();
    certificate(folder, &["-server", "-additional-dnsname=ui.example.com"]).unwrap();
    certificate(folder, &["-client"]).unwrap();
    assert_eq!(agree(folder, "dc1-server-consul-0", "dc1-client-consul-0", "ui.example.com"), Ok(()));

    let of_consul = ["-server", "-ca=consul-agent-ca.pem", "-key=consul-agent-ca-key.pem"];
    for (given, ruled_out) in [
        (&["-additional-dnsname=ui.example.org"][..], "ui.example.org"),
        (&["-additional-dnsname=a.example.com", "-additional-dnsname=b", "-additional-dnsname=c"], "b, c"),
        (&["-domain=corp", "-node=n1"], "n1.server.dc1.corp, server.dc1.corp"),
    ] {
        let why = format!("Error creating the certificate: the authority's name constraints rule out {ruled_out}");
        assert_eq!(certificate(folder, &[&of_consul, given].concat()), Err(Failure::Text(why)));
    }
    assert!(!folder.join("dc1-server-consul-1.pem").exists() && !folder.join("dc1-server-corp-0.pem").exists());
}

/// Creates an authority with OpenSSL's usual fields and other constraints than `tls ca create` writes.
fn foreign_authority(folder: &Path, constraints: NameConstraints, days: u64) {
    let (key, text) = key::generate().unwrap();
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.name_constraints = Some(constraints);
    parameters.not_before = rcgen::date_time_ymd(2020, 1, 1);
    parameters.not_after = rcgen::date_time_ymd(2020, 1, 1) + Duration::from_hours(24 * days);
    std::fs::write(folder.join("consul-agent-ca.pem"), parameters.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(folder.join("consul-agent-ca-key.pem"), text).unwrap();
}

#[test]
fn constraints_may_allow_addresses_and_exclude_names() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let constraints = NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8))],
        excluded_subtrees: ["localhost", "old.consul"].map(|name| GeneralSubtree::DnsName(name.into())).into(),
    };
    foreign_authority(folder, constraints.clone(), 100_000);
    let out = certificate(folder, &["-server", "-additional-ipaddress=10.0.0.1"]).unwrap();
    let left_out = "==> Not valid for localhost, 127.0.0.1, which the authority's name constraints rule out\n";
    assert!(out.contains(left_out), "{out}");
    certificate(folder, &["-client"]).unwrap();
    for (name, is_valid) in
        [("server.dc1.consul", true), ("10.0.0.1", true), ("127.0.0.1", false), ("localhost", false)]
    {
        let agreed = agree(folder, "dc1-server-consul-0", "dc1-client-consul-0", name);
        assert_eq!(agreed.is_ok(), is_valid, "{name}: {agreed:?}");
    }
    for (given, ruled_out) in [
        (&["-additional-ipaddress=192.168.0.1", "-additional-ipaddress=127.0.0.1"][..], "192.168.0.1, 127.0.0.1"),
        (&["-dc=old"], "server.old.consul"),
        (&["-additional-dnsname=a.old.consul"], "a.old.consul"),
    ] {
        let Err(Failure::Text(why)) = certificate(folder, &[&["-server"], given].concat()) else { panic!("{given:?}") };
        assert!(why.ends_with(&format!("name constraints rule out {ruled_out}")), "{why}");
    }

    foreign_authority(folder, constraints, 1);
    let Err(Failure::Text(why)) = certificate(folder, &["-server"]) else { panic!("the authority has expired") };
    assert!(why.contains("the CA that issued its certificate has expired"), "{why}");
}

#[test]
fn refusals_name_their_cause() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let refused = |result: Result<String, Failure>, why: &str| assert_eq!(result, Err(Failure::Text(why.to_owned())));
    refused(certificate(folder, &[]), "Please provide either -server, -client, or -cli");
    refused(certificate(folder, &["-server", "-cli"]), "Please provide either -server, -client, or -cli");
    refused(certificate(folder, &["-client", "-node=x"]), "-node requires -server");
    refused(certificate(folder, &["-client"]), "Error reading CA: open consul-agent-ca.pem: no such file or directory");
    refused(authority(folder, &["-days=0"]), "-days 0: 1 to 365000 are possible");
    refused(authority(folder, &["-additional-name-constraint=x"]), {
        "-additional-name-constraint has no effect without -name-constraint"
    });
    authority(folder, &[]).unwrap();
    refused(authority(folder, &[]), "consul-agent-ca.pem already exists.");
    refused(certificate(folder, &["-client", "-additional-ipaddress=999"]), {
        "-additional-ipaddress \"999\" is not an IP address"
    });
    std::fs::write(folder.join("foreign"), FOREIGN).unwrap();
    refused(certificate(folder, &["-client", "-key=foreign"]), {
        "Error reading CA key: foreign is not the key of consul-agent-ca.pem"
    });
    std::fs::write(folder.join("none"), "none").unwrap();
    assert!(
        matches!(certificate(folder, &["-client", "-key=none"]), Err(Failure::Text(why)) if why.contains("none: "))
    );
}

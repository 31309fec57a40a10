//! Certificates as people make them by hand. `fixtures/make.sh` has created them.

use std::path::{Path, PathBuf};

use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, duplex},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{testing::Authority, *};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tls/fixtures").join(name)
}

/// Rules for an agent with the certificate `own` that trusts `trusted`.
fn rules(trusted: &str, own: &str) -> TlsRules {
    let file = |name: &str| Some(fixture(&format!("{name}.pem")));
    TlsRules {
        ca_file: file(trusted),
        cert_file: file(own),
        key_file: file(own),
        verify_incoming: true,
        ..TlsRules::default()
    }
}

/// Connects a server and a client that both have these rules. Returns why that fails.
async fn meet(rules: &TlsRules, verify: Verify, version: &'static SupportedProtocolVersion) -> Result<(), String> {
    let files = Files::read(rules, &mut Vec::new())?;
    let (roots, own) = (files.roots.unwrap(), files.own.unwrap());
    let provider = Arc::new(algorithms());
    let server = ServerConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[version]).unwrap();
    let server = server.with_client_cert_verifier(Clients::verifier(roots.clone(), provider)?);
    let server = server.with_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())));
    let client = client_config(rules, roots, Some(own), verify)?;
    let (here, there) = duplex(1 << 16);
    let serve = async {
        let mut stream = TlsAcceptor::from(Arc::new(server)).accept(there).await?;
        stream.write_all(b"x").await?;
        stream.flush().await
    };
    let name = ServerName::try_from("server.dc1.consul").unwrap();
    let call = async { TlsConnector::from(client).connect(name, here).await?.read_u8().await };
    let (served, called) = tokio::join!(serve, call);
    called.map(drop).and(served).map_err(|error| explain(&error))
}

#[tokio::test]
async fn certificates_made_by_hand_work() {
    for (trusted, own, has_names) in [
        // One certificate for everything, which is its own authority.
        ("authority", "authority", true),
        ("p521", "p521", true),
        ("sha512-authority", "sha512-authority", true),
        ("version-1-alone", "version-1-alone", false),
        // A trusted certificate counts, whoever has signed it.
        ("version-1", "version-1", false),
        ("sha512", "sha512", true),
        // A trusted authority has signed them.
        ("authority", "version-1", false),
        ("authority", "issued-authority", true),
        ("authority", "below-authority", true),
        ("sha512-authority", "sha512", true),
    ] {
        for version in ALL {
            let rules = rules(trusted, own);
            meet(&rules, Verify::Chain, version).await.unwrap_or_else(|why| panic!("{own} of {trusted}: {why}"));
            let named = meet(&rules, Verify::Full, version).await;
            assert_eq!(named.is_ok(), has_names, "{own} of {trusted}: {named:?}");
        }
    }
}

#[tokio::test]
async fn strangers_stay_out() {
    for (trusted, own, wanted) in [
        ("p521", "authority", "not trusted here"),
        ("p521", "version-1", "not trusted here"),
        ("p521", "below-authority", "not trusted here"),
        ("authority", "sha1", "signed in an outdated way"),
        // A certificate of version 1 does not say that it is an authority's.
        ("authority", "below-version-1", "not trusted here"),
    ] {
        let why = meet(&rules(trusted, own), Verify::Chain, &TLS13).await.unwrap_err();
        assert!(why.contains(wanted), "{own} of {trusted}: {why}");
    }
}

#[tokio::test]
async fn expired_authorities_are_refused() {
    let old = Authority::until("old", 2020);
    old.sign("server", &["server.dc1.consul"], testing::SERVER, 2090);
    let why = meet(&old.settings("server", serde_json::json!({})).tls.https, Verify::Chain, &TLS13).await.unwrap_err();
    assert!(why.contains("the CA that issued its certificate has expired"), "{why}");
}

#[test]
fn bundles_may_contain_a_certificate_that_cannot_be_used() {
    let folder = tempfile::tempdir().unwrap();
    let good = std::fs::read_to_string(fixture("authority.pem")).unwrap();
    let odd = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";
    let damaged = "-----BEGIN CERTIFICATE-----\nM?A=\n-----END CERTIFICATE-----\n";
    let bundle = folder.path().join("bundle.pem");
    let read = |text: &str| {
        std::fs::write(&bundle, text).unwrap();
        let mut warnings = Vec::new();
        let found = files::authorities(Some(&bundle), None, &mut warnings);
        (found.map(|found| found.unwrap().1.len()), warnings)
    };
    let (found, warnings) = read(&format!("{odd}{good}{damaged}{good}"));
    assert_eq!((found, warnings.len()), (Ok(2), 2), "{warnings:?}");
    assert!(warnings[0].contains("certificate 1 in") && warnings[1].contains("certificate 3 in"), "{warnings:?}");
    assert!(read(odd).0.unwrap_err().contains("it cannot be read"));
}

/// Agents whose certificate nobody would accept say so when they start.
#[test]
fn a_certificate_of_another_authority_is_noticed_at_the_start() {
    let authority = Authority::usual();
    for (own, warned) in [("server", false), ("client", false), ("old", true)] {
        let mut warnings = Vec::new();
        LoadedSettings::read(&authority.settings(own, serde_json::json!({})), &mut warnings).unwrap();
        assert_eq!(warnings.iter().any(|text| text.contains("refuse this one")), warned, "{own}: {warnings:?}");
    }
}

/// Runs a server that sends `answer` to every greeting. Returns the error of a check that accepts every certificate.
async fn asked(answer: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let _ = stream.read(&mut [0; 4096]).await;
        stream.write_all(answer).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    let tls = Security::default().web(None, true).unwrap();
    let failed = tls.connect("no name!", TcpStream::connect(address).await.unwrap()).await;
    server.abort();
    failed.err().unwrap()
}

#[tokio::test]
async fn servers_that_are_too_old_are_named() {
    // The alerts `handshake_failure` and `protocol_version`.
    for answer in [&[21, 3, 1, 0, 2, 2, 40], &[21, 3, 1, 0, 2, 2, 70]] {
        let why = asked(answer).await;
        assert!(why.contains("the server has no version and cipher of TLS that lictor has"), "{why}");
    }
    assert!(asked(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.contains("it does not speak TLS"));
}

#[test]
fn the_first_end_is_that_of_the_certificate_or_of_its_authority() {
    let year = |authority: &Authority, own: &str| {
        let end = Security::new(&authority.settings(own, serde_json::json!({}))).unwrap().current().first_end();
        end.map(|end| end.to_string()[..4].to_owned())
    };
    let long = Authority::usual();
    assert_eq!(year(&long, "server").as_deref(), Some("2090"));
    assert_eq!(year(&long, "old").as_deref(), Some("2020"));
    let short = Authority::until("short", 2041);
    short.sign("server", &["server.dc1.consul"], testing::SERVER, 2090);
    assert_eq!(year(&short, "server").as_deref(), Some("2041"));
    assert_eq!(year(&short, "").as_deref(), Some("2041"), "it can only verify others");
    assert_eq!(Security::default().current().first_end(), None);
    // A certificate that is trusted itself needs no authority.
    let rules = rules("version-1", "version-1");
    let files = Files::read(&rules, &mut Vec::new()).unwrap();
    assert!(files.roots.unwrap().end_of(&files.own.unwrap().cert).is_some());
}

/// The authority in `ca_file` has signed all of these, as it does if it is also the root of the mesh.
#[tokio::test]
async fn the_content_of_a_certificate_decides_what_it_opens() {
    let authority = Authority::usual();
    let service = "spiffe://a.consul/ns/default/dc/dc1/svc/web";
    let agent = "spiffe://a.consul/agent/client/dc/dc1/id/n";
    let rules = || serde_json::json!({"server": true, "verify_incoming": true, "verify_outgoing": true});
    let server = authority.security("server", rules());
    // Whether it opens RPC, raft and HTTPS, and whether it passes for a server and for an agent's HTTPS port.
    for (uris, wanted) in [
        (&["spiffe://example.org/consul"][..], [true; 5]),
        (&[agent], [true, false, true, false, true]),
        (&[service], [false; 5]),
        (&[agent, &service.replace("default", "other")], [false; 5]),
    ] {
        authority.sign("peer", &[uris, &["localhost"]].concat(), testing::SERVER, 2090);
        let peer = authority.security("peer", rules());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let pair = async || {
            let dialed = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            (dialed, listener.accept().await.unwrap().0)
        };
        let rpc = async |from: &Security, to: &Security| {
            let (dialed, mut accepted) = pair().await;
            let accept = async {
                accepted.read_u8().await?;
                to.accept(accepted).await
            };
            tokio::join!(from.open(None, dialed, 0), accept)
        };
        let https = async |own: &str, to: &Security| {
            let (ca, own) =
                (authority.file("ca.pem"), ["pem", "key"].map(|end| authority.file(&format!("{own}.{end}"))));
            let options = WebOptions { ca_file: Some(&ca), own: Some((&own[0], &own[1])), ..WebOptions::default() };
            let ((dialed, accepted), tls) = (pair().await, WebTls::new(&options).unwrap().for_agent());
            let (called, accepted) = tokio::join!(tls.connect("localhost", dialed), to.accept_web(accepted));
            (called.is_ok(), accepted.is_ok())
        };
        let accepted = rpc(&peer, &server).await.1;
        let found = [
            accepted.is_ok(),
            accepted.is_ok_and(|stream| server.admits_raft(&stream).is_ok()),
            https("peer", &server).await.1,
            rpc(&server, &peer).await.0.is_ok(),
            https("client", &peer).await.0,
        ];
        assert_eq!(found, wanted, "{uris:?}");
    }
}

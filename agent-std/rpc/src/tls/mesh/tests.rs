use std::time::Duration;

use rustls::{client::danger::ServerCertVerifier as _, server::danger::ClientCertVerifier as _};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

use super::*;
use crate::tls::testing::{MeshAuthority, TRUST_DOMAIN};

/// The file has what Consul 1.8.7's proxy has accepted.
#[test]
fn certificates_are_judged_as_by_consul_but_for_two_uris_and_other_trust_domains() {
    let file: Value = serde_json::from_str(include_str!("certificates.json")).unwrap();
    assert_eq!(file["judged_at"], "2026-12-22T20:07:20+00:00");
    let now = UnixTime::since_unix_epoch(Duration::from_secs(1_797_970_040));
    let trust = Trust::new("c06ae7e1-5eb6-4579-bb61-1c29df1d0a50.consul", file["root"].as_str().unwrap()).unwrap();
    let peers = Arc::new(Peers::new(&trust, &Arc::new(algorithms())).unwrap());
    let (callers, nat) = (Callers(peers.clone()), Wanted::new(peers, "DC1", "Nat"));
    let cases = file["certificates"].as_object().unwrap();
    assert_eq!(cases.len(), 15);
    for (name, case) in cases {
        for role in ["client", "server"] {
            let chain = files::certificates(case[role]["certificate"].as_str().unwrap().as_bytes()).unwrap();
            let unused = ServerName::try_from("unused").unwrap();
            let judged = match role {
                "client" => callers.verify_client_cert(&chain[0], &chain[1..], now).map(drop),
                _ => nat.verify_server_cert(&chain[0], &chain[1..], &unused, &[], now).map(drop),
            };
            let is_stricter = ["other trust domain", "two URIs, web first"].contains(&name.as_str());
            let wanted = case[role]["accepted"] == true && !is_stricter;
            assert_eq!(judged.is_ok(), wanted, "{name}, {role}: {judged:?}");
        }
    }
}

#[test]
fn only_uris_of_services_are_read() {
    let service = |uri: &str| ServiceId::parse(uri, String::new()).map(|id| id.service);
    assert_eq!(service("spiffe://d/ns/default/dc/dc1/svc/a%20b+c").as_deref(), Some("a b+c"));
    for path in ["", "/ns/other/dc/dc1/svc/a", "/ns/default/dc/dc1/svc/", "/ns/default/dc/dc1/svc/a/b"] {
        assert_eq!(service(&format!("spiffe://d{path}")), None, "{path}");
    }
    for name in ["a?b", "a#b", "a%zz"] {
        assert_eq!(service(&format!("spiffe://d/ns/default/dc/dc1/svc/{name}")), None, "{name}");
    }
}

fn tls(trusted: &MeshAuthority, (chain, key): (String, String)) -> MeshTls {
    MeshTls::new(&Trust::new(TRUST_DOMAIN, &trusted.root).unwrap(), Leaf::new(&chain, &key).unwrap()).unwrap()
}

/// Returns the name that `server` has seen, or what the caller says.
async fn call(caller: &MeshTls, server: &MeshTls, wanted: &str) -> Result<String, String> {
    let (one, other) = duplex(1 << 16);
    let (called, accepted) = tokio::join!(caller.connect(one, "dc1", wanted), server.accept(other));
    let ((mut called, _), (mut accepted, peer)) = (called?, accepted?);
    called.write_all(b"x").await.unwrap();
    assert_eq!(accepted.read_u8().await.unwrap(), b'x');
    Ok(peer.id.service)
}

#[tokio::test]
async fn handshakes_name_the_caller_or_the_cause() {
    let (authority, foreign) = (MeshAuthority::new("ours"), MeshAuthority::new("foreign"));
    let (web, db) = (tls(&authority, authority.leaf("web", 2090)), tls(&authority, authority.leaf("db", 2090)));
    assert_eq!(call(&web, &db, "DB").await.unwrap(), "web");
    assert_eq!(call(&web, &db, "api").await.unwrap_err(), "its certificate is for db in dc1, not for api in dc1");
    let stranger = tls(&authority, foreign.leaf("web", 2090));
    assert_eq!(call(&stranger, &db, "db").await.unwrap_err(), "its certificate is not from the CA of this mesh");
    let old = tls(&authority, authority.leaf("web", 2020));
    assert!(web.leaf.is_valid() && !old.leaf.is_valid());
    assert!(call(&old, &db, "db").await.unwrap_err().starts_with("its certificate has expired"));
}

#[tokio::test]
async fn a_new_root_that_the_old_one_has_signed_is_accepted() {
    let (old, new) = (MeshAuthority::new("old"), MeshAuthority::new("new"));
    let crossed = |service| {
        let (chain, key) = new.leaf(service, 2090);
        tls(&old, (chain + &old.cross_sign(&new), key))
    };
    assert_eq!(call(&crossed("web"), &crossed("db"), "db").await.unwrap(), "web");
}

#[test]
fn a_leaf_that_may_sign_certificates_or_revocation_lists_is_no_service() {
    for usage in [rcgen::KeyUsagePurpose::KeyCertSign, rcgen::KeyUsagePurpose::CrlSign] {
        let mut params = rcgen::CertificateParams::default();
        params.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature, usage];
        let (chain, _) = MeshAuthority::new("ours").leaf_from(params, "web", 2090);
        let why = ServiceId::of(&files::certificates(chain.as_bytes()).unwrap()[0]).unwrap_err();
        assert!(why.contains("keyCertSign or cRLSign"), "{why}");
    }
}

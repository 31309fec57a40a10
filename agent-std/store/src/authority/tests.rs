//! Tests of what the authority signs, and of how it is replaced.

use std::sync::Arc;

use agent_base::model::Map;
use rcgen::{GeneralSubtree, NameConstraints, PKCS_ECDSA_P384_SHA384};
use serde_json::Value;

use super::*;

const CLUSTER: &str = "aaaaaaaa-0000-4000-8000-000000000001";
const HOUR: Duration = Duration::from_secs(3600);

fn service(name: &str) -> String {
    SpiffeId::of_service(&domain(CLUSTER), "dc1", name).to_string()
}

/// Creates a request with any names, as other programs than agents can.
fn with_names(key: &KeyPair, uris: &[&str], names: &[&str]) -> String {
    let mut parameters = CertificateParams::new(names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>()).unwrap();
    parameters.subject_alt_names.extend(uris.iter().map(|&uri| SanType::URI(uri.try_into().unwrap())));
    parameters.serialize_request(key).unwrap().pem().unwrap()
}

fn signed(authority: &Authority, request: &str) -> Result<IssuedCertificate, String> {
    authority.sign(&Request::read(request)?, "consul", 72 * HOUR, GoTime::now())
}

fn config(pairs: &[(&str, &str)]) -> CaConfig {
    CaConfig::new(pairs.iter().map(|&(name, value)| (name.to_owned(), value.into())).collect::<Map<Value>>())
}

#[test]
fn agents_get_certificates_but_not_for_server_names() {
    let authority = Authority::new(CLUSTER.into(), GoTime::now()).unwrap();
    let asked = |names: &[&str]| {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        signed(&authority, &request("a b", "dc1", &names, &[]).unwrap().1)
    };
    let issued = asked(&["web.example.org", "server.example.org", "*.example.org", "a.node.consul"]).unwrap();
    let uri = format!("spiffe://{CLUSTER}.consul/agent/client/dc/dc1/id/a%20b");
    assert_eq!((issued.agent.as_str(), &issued.agent_uri), ("a b", &uri));
    let der = CertificateDer::from_pem_slice(issued.cert_pem.as_bytes()).unwrap();
    for part in [uri.as_bytes(), b"web.example.org", b"localhost", b"ab.agnt.aaaaaaaa.consul"] {
        assert!(der.windows(part.len()).any(|window| window == part), "{part:?}");
    }
    for name in ["server.dc1.consul", "SERVER.dc2.consul.", "n1.server.dc1.consul", "*.dc1.consul", "*.consul"] {
        let why = asked(&[name]).unwrap_err();
        assert!(why.contains("is a server's name"), "{name}: {why}");
    }
}

#[test]
fn a_service_gets_a_certificate_for_its_own_key() {
    let authority = Authority::new(CLUSTER.into(), GoTime::now()).unwrap();
    let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
    let issued = signed(&authority, &with_names(&key, &[&service("Web 1")], &["web.example.org"])).unwrap();
    assert_eq!((issued.service.as_str(), &issued.service_uri), ("Web 1", &service("Web 1")));
    assert_eq!(issued.valid_before.since(issued.valid_after).duration(), 72 * HOUR);
    let der = CertificateDer::from_pem_slice(issued.cert_pem.as_bytes()).unwrap();
    let (_, leaf) = parse_x509_certificate(&der).unwrap();
    assert_eq!((leaf.public_key().raw, leaf.is_ca()), (&key.subject_public_key_info()[..], false));
    leaf.verify_signature(Some(authority.parsed().unwrap().public_key())).unwrap();
}

#[test]
fn requests_for_more_than_one_identity_are_refused() {
    let (authority, key) = (Authority::new(CLUSTER.into(), GoTime::now()).unwrap(), KeyPair::generate().unwrap());
    let web = service("web");
    let asked = |uris: &[&str], names: &[&str]| with_names(&key, uris, names);
    let (good, other) = (asked(&[&web], &[]), with_names(&KeyPair::generate().unwrap(), &[&web], &[]));
    let lines = |text: &str, range: std::ops::Range<usize>| text.lines().collect::<Vec<_>>()[range].join("\n");
    for (request, why) in [
        (asked(&[], &["a"]), "CSR must have one SPIFFE ID"),
        (asked(&[&web, &service("db")], &[]), "CSR must have one SPIFFE ID"),
        (asked(&[&web], &["server.dc1.consul"]), "a name of the cluster's domain"),
        (asked(&[&web], &["DB.service.Consul."]), "a name of the cluster's domain"),
        (asked(&[&web.replace("ns/default", "ns/x")], &[]), "has the namespace \"x\""),
        (asked(&[&web.replace(CLUSTER, "x")], &[]), "from a different trust domain: x.consul, we are aaaaaaaa-"),
        (asked(&[&web.replace("spiffe", "https")], &[]), "SPIFFE ID must have 'spiffe' scheme"),
        (asked(&[&format!("spiffe://{CLUSTER}.consul")], &[]), "must be a service or agent ID"),
        (with_names(&KeyPair::generate_for(&PKCS_ED25519).unwrap(), &[&web], &[]), "invalid key type"),
        ("x".into(), "no PEM-encoded data found"),
        // A part of another key, which the signature does not fit.
        (good.replace(&lines(&good, 3..4), &lines(&other, 3..4)), "cannot be read"),
    ] {
        let found = signed(&authority, &request).unwrap_err();
        assert!(found.contains(why), "{found}, and not {why}");
    }
}

#[test]
fn keys_are_read_in_the_form_in_which_they_are_written() {
    let (key, text) = key::generate().unwrap();
    assert!(text.starts_with("-----BEGIN EC PRIVATE KEY-----\nMHcCAQEEI"), "it is not the form that Go writes");
    for text in [text.clone(), format!("\n  {}", text.replace('\n', "\r\n")), key.serialize_pem()] {
        assert_eq!(key::parse(&text).unwrap().public_key_raw(), key.public_key_raw());
    }
    assert_eq!(key::parse("xyzzy").unwrap_err(), "there is no private key in PEM, or it is encrypted");
}

#[test]
fn an_operators_root_must_fit_its_key() {
    let (now, (key, text)) = (GoTime::now(), key::generate().unwrap());
    let configured = |certificate: &str| {
        Authority::configured(CLUSTER.into(), &config(&[("PrivateKey", &text), ("RootCert", certificate)]), now)
    };
    let own = root(CLUSTER, &key, now).unwrap();
    assert_eq!(configured(&pem(&own)).unwrap().certificate.0, own);
    let mut constrained = CertificateParams::default();
    constrained.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let permitted_subtrees = vec![GeneralSubtree::DnsName("example.com".into())];
    constrained.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    for (certificate, why) in [
        (constrained.self_signed(&key).unwrap().pem(), "it has name constraints"),
        (pem(&root(CLUSTER, &KeyPair::generate().unwrap(), now).unwrap()), "does not belong to the private key"),
        (pem(&root(CLUSTER, &key, now.plus(DAY.into())).unwrap()), "it is only valid from"),
        (CertificateParams::default().self_signed(&key).unwrap().pem(), "not the certificate of an authority"),
        ("x".into(), "there is no certificate in PEM"),
    ] {
        let found = configured(&certificate).unwrap_err();
        assert!(found.starts_with("RootCert: ") && found.contains(why), "{found}");
    }
}

/// With a clock that has been right for a long time.
fn aged(known: &[Arc<Authority>], config: &CaConfig, now: GoTime) -> Result<Option<Vec<Authority>>, String> {
    rotation::aged(known, config, now, AUTHORITY_LIFETIME)
}

/// Returns the list when nothing changes any more at a time that the clock has only just jumped to.
fn after_jump(mut known: Vec<Arc<Authority>>, config: &CaConfig, now: GoTime) -> Vec<Arc<Authority>> {
    for _ in 0..4 {
        let Some(next) = rotation::aged(&known, config, now, Duration::ZERO).unwrap() else { return known };
        known = shared(next);
    }
    panic!("it does not settle: {known:?}");
}

fn shared(all: Vec<Authority>) -> Vec<Arc<Authority>> {
    all.into_iter().map(Arc::new).collect()
}

#[test]
fn a_new_root_is_trusted_before_it_signs_and_the_old_one_after() {
    let now = GoTime::now();
    let after = |span: Duration| now.plus(span.into());
    let (old, new) = (CaConfig::default(), config(&[("PrivateKey", &key::generate().unwrap().1)]));
    let first = shared(vec![Authority::new(CLUSTER.into(), now).unwrap()]);
    let waiting = shared(rotation::reconfigured(&first, (&old, &new), now).unwrap());
    assert_eq!((waiting.len(), &waiting[0], &waiting[1].cluster), (2, &first[0], &first[0].cluster));
    assert_eq!(shared(rotation::reconfigured(&waiting, (&new, &new), now).unwrap()), waiting);
    assert_eq!(aged(&waiting, &new, after(Duration::from_secs(599))), Ok(None));

    let changed = shared(aged(&waiting, &new, after(Duration::from_secs(600))).unwrap().unwrap());
    assert_eq!([&changed[0].certificate, &changed[1].certificate], [&waiting[1].certificate, &first[0].certificate]);
    assert!(changed[1].key.0.is_empty(), "a key that signs no more is not kept");
    assert_eq!(aged(&changed, &new, after(144 * HOUR)), Ok(None));
    assert_eq!(shared(aged(&changed, &new, after(145 * HOUR)).unwrap().unwrap()), changed[..1]);

    // A change that is taken back before the new root signs leaves nothing behind.
    let next = config(&[("PrivateKey", &key::generate().unwrap().1)]);
    let again = shared(rotation::reconfigured(&changed, (&new, &next), now).unwrap());
    assert_eq!((again.len(), shared(rotation::reconfigured(&again, (&next, &new), now).unwrap())), (3, changed));
}

#[test]
fn a_root_is_replaced_a_year_before_its_end_unless_it_is_the_operators() {
    let (now, usual) = (GoTime::now(), CaConfig::default());
    let after = |span: Duration| now.plus(span.into());
    let first = shared(vec![Authority::new(CLUSTER.into(), now).unwrap()]);
    assert!(!format!("{first:?}").contains("key"));
    let due = AUTHORITY_LIFETIME - SUCCESSOR_LEAD_TIME;
    assert_eq!(aged(&first, &usual, after(due - DAY)), Ok(None));
    let waiting = shared(aged(&first, &usual, after(due)).unwrap().unwrap());
    assert_eq!((waiting.len(), &waiting[0]), (2, &first[0]));
    assert_eq!(aged(&waiting, &usual, after(due)), Ok(None));
    // A root that has expired cannot sign, so its successor does not wait.
    let late = after(AUTHORITY_LIFETIME + DAY);
    assert!(aged(&first, &usual, late).unwrap().unwrap()[0].ends > late);
    let own = config(&[("PrivateKey", &key::generate().unwrap().1), ("RootCert", "its certificate")]);
    assert_eq!(aged(&first, &own, after(due)), Ok(None));
}

#[test]
fn a_root_signs_again_when_the_clock_is_right_again() {
    let (now, usual) = (GoTime::now(), CaConfig::default());
    let first = shared(vec![Authority::new(CLUSTER.into(), now).unwrap()]);
    let ahead = |days: u32| now.plus((days * DAY).into());
    // The root has expired, is due, is due for longer than the activation delay, and has not begun.
    for times in [&[ahead(4000)][..], &[ahead(3500)], &[ahead(3500), ahead(3501)], &[GoTime::from_unix(DAY)]] {
        let wrong = times.iter().fold(first.clone(), |known, time| after_jump(known, &usual, *time));
        assert_eq!(wrong.len(), 2, "{times:?}");
        let right = after_jump(wrong, &usual, now);
        assert_eq!(right[0], first[0], "{times:?}");
        assert_eq!(aged(&right, &usual, ahead(7)).unwrap().map_or(right, shared), first, "{times:?}");
    }
}

#[test]
fn a_wrong_clock_neither_keeps_a_replaced_root_nor_loses_the_new_one() {
    let (now, old) = (GoTime::now(), CaConfig::default());
    let (ahead, new) = (now.plus((400 * DAY).into()), config(&[("PrivateKey", &key::generate().unwrap().1)]));
    let first = shared(vec![Authority::new(CLUSTER.into(), now).unwrap()]);
    let waiting = shared(rotation::reconfigured(&first, (&old, &new), ahead).unwrap());
    for wrong in [waiting.clone(), after_jump(waiting.clone(), &new, ahead.plus(HOUR.into()))] {
        let right = after_jump(after_jump(wrong, &new, now), &new, now.plus(HOUR.into()));
        assert!(right[0].is_valid(now) && right[0].has_key_of(&waiting[1]));
        assert_eq!(after_jump(right.clone(), &new, ahead), right, "a jump removes nothing");
        assert_eq!(shared(aged(&right, &new, now.plus((7 * DAY).into())).unwrap().unwrap()), right[..1]);
    }
}

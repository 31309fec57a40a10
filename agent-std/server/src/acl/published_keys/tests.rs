//! Tests of published keys with a provider that exists only in memory.

use std::sync::atomic::{AtomicUsize, Ordering};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey, Header, Validation, decode, encode};
use proptest::prelude::*;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use serde_json::json;
use tokio::time::advance;

use super::*;

/// A key with which a provider signs tokens.
pub struct Signer {
    id: String,
    keys: KeyPair,
}

impl Signer {
    pub fn new(id: &str) -> Self {
        Signer { id: id.into(), keys: KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap() }
    }

    /// Returns the public key as a provider publishes it.
    pub fn published(&self) -> Value {
        // The first byte says that both coordinates follow.
        let (x, y) = self.keys.public_key_raw()[1..].split_at(32);
        let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": self.id, "x": x, "y": y})
    }

    pub fn sign(&self, claims: &Value) -> String {
        let header = Header { kid: Some(self.id.clone()), ..Header::new(Algorithm::ES256) };
        encode(&header, claims, &EncodingKey::from_ec_der(&self.keys.serialize_der())).unwrap()
    }
}

/// The documents of a provider by URL, and how many requests there were.
#[derive(Default)]
pub struct Documents {
    pub documents: Mutex<HashMap<String, Value>>,
    pub requests: AtomicUsize,
}

impl Documents {
    pub fn publish(&self, url: &str, keys: &[&Signer]) {
        let keys: Vec<_> = keys.iter().map(|key| key.published()).collect();
        self.documents.lock().unwrap().insert(url.into(), json!({ "keys": keys }));
    }

    /// Returns a function that reads the documents. The URL `hangs` never answers.
    pub fn fetch(self: &Arc<Self>) -> Fetch {
        let documents = self.clone();
        Arc::new(move |url, _| {
            documents.requests.fetch_add(1, Ordering::Relaxed);
            let document = documents.documents.lock().unwrap().get(url).map(|document| document.to_string().into());
            let hangs = url == "hangs";
            Box::pin(async move {
                if hangs {
                    std::future::pending::<()>().await;
                }
                document.ok_or_else(|| "404 Not Found".to_owned())
            })
        })
    }

    fn asked(&self) -> usize {
        self.requests.swap(0, Ordering::Relaxed)
    }
}

/// Returns the keys that the server keeps if a provider publishes only `key`.
pub fn kept_keys(key: &Value) -> Vec<PublicKey> {
    read(json!({"keys": [key]}).to_string().as_bytes()).unwrap()
}

fn source(url: &str, is_issuer: bool) -> KeySource {
    KeySource { url: url.into(), authorities: String::new(), is_issuer }
}

/// Looks for the key of a token.
async fn find(published: &PublishedKeys, source: &KeySource, token: &str) -> Result<(), String> {
    let mut validation = Validation::new(Algorithm::ES256);
    validation.required_spec_claims.clear();
    let check = |keys: &[PublicKey]| keys.iter().find_map(|key| decode::<Value>(token, &key.key, &validation).ok());
    published.find(source, check).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn keys_are_fetched_again_for_new_ones_but_not_for_everybody() {
    let (first, second, third, foreign) = (Signer::new("1"), Signer::new("2"), Signer::new("3"), Signer::new("x"));
    let [one, two, three, stranger] = [&first, &second, &third, &foreign].map(|signer| signer.sign(&json!({})));
    let provider = Arc::<Documents>::default();
    let (published, source) = (PublishedKeys::new(provider.fetch()), source("keys", false));
    assert_eq!(published.load(&source).await.unwrap_err(), "fetching keys oidc: get keys failed: 404 Not Found");
    provider.publish("keys", &[&first]);
    published.load(&source).await.unwrap();
    provider.asked();
    for _ in 0..3 {
        find(&published, &source, &one).await.unwrap();
    }
    assert_eq!(provider.asked(), 0);

    // The old key is still valid beside the new one.
    provider.publish("keys", &[&first, &second]);
    find(&published, &source, &two).await.unwrap();
    find(&published, &source, &one).await.unwrap();
    assert_eq!(provider.asked(), 1);

    for _ in 0..100 {
        assert_eq!(find(&published, &source, &stranger).await.unwrap_err(), UNSIGNED);
    }
    assert_eq!(provider.asked(), 4, "the burst without the renewal above");
    find(&published, &source, &one).await.unwrap();
    provider.publish("keys", &[&second, &third]);
    assert_eq!(find(&published, &source, &three).await.unwrap_err(), UNSIGNED);
    advance(Duration::from_secs(1)).await;
    find(&published, &source, &three).await.unwrap();
    // The provider has withdrawn it.
    assert_eq!(find(&published, &source, &one).await.unwrap_err(), UNSIGNED);
}

#[tokio::test(start_paused = true)]
async fn known_keys_outlive_their_provider_but_withdrawn_ones_end() {
    let (key, next) = (Signer::new("1"), Signer::new("2"));
    let token = key.sign(&json!({}));
    let provider = Arc::<Documents>::default();
    let (published, source) = (PublishedKeys::new(provider.fetch()), source("keys", false));
    provider.publish("keys", &[&key]);
    find(&published, &source, &token).await.unwrap();
    provider.documents.lock().unwrap().clear();
    advance(MAX_AGE).await;
    provider.asked();
    for _ in 0..10 {
        find(&published, &source, &token).await.unwrap();
    }
    assert_eq!(provider.asked(), 1);
    provider.publish("keys", &[&next]);
    advance(RETRY).await;
    assert_eq!(find(&published, &source, &token).await.unwrap_err(), UNSIGNED);
}

#[tokio::test(start_paused = true)]
async fn a_provider_that_hangs_is_given_up_for_all_who_wait() {
    let provider = Arc::<Documents>::default();
    let (published, source) = (PublishedKeys::new(provider.fetch()), source("hangs", false));
    let (token, begin) = (Signer::new("1").sign(&json!({})), Instant::now());
    let (one, two) = tokio::join!(find(&published, &source, &token), find(&published, &source, &token));
    assert_eq!(one.unwrap_err(), "fetching keys oidc: get keys failed: no answer within 5s");
    assert!(two.is_err() && provider.asked() == 1 && begin.elapsed() == TIMEOUT, "{:?}", begin.elapsed());
}

#[tokio::test]
async fn discovery_leads_to_the_keys() {
    let key = Signer::new("1");
    let provider = Arc::<Documents>::default();
    let published = PublishedKeys::new(provider.fetch());
    provider.publish("https://keys.example/", &[&key]);
    let publish = |issuer: &str, jwks_uri: &str| {
        let url = "https://id.example/.well-known/openid-configuration".to_owned();
        let document = json!({"issuer": issuer, "jwks_uri": jwks_uri, "response_types_supported": []});
        provider.documents.lock().unwrap().insert(url, document);
    };
    publish("https://id.example/", "https://keys.example/");
    published.load(&source("https://id.example/", true)).await.unwrap();
    find(&published, &source("https://id.example/", true), &key.sign(&json!({}))).await.unwrap();
    let refused = published.load(&source("https://id.example", true)).await.unwrap_err();
    let text = "oidc: issuer did not match the issuer returned by provider, expected \"https://id.example\" got ";
    assert_eq!(refused, format!("{text}\"https://id.example/\""));
    publish("https://id.example", "http://keys.example/");
    assert!(published.load(&source("https://id.example", true)).await.unwrap_err().contains("without it"));
}

#[test]
fn the_log_shows_no_secrets_of_a_url() {
    for url in ["https://user:secret@id:443/keys?secret", "https://id:443?secret", "id:443"] {
        assert_eq!(source(url, false).host(), "id:443");
    }
}

proptest! {
    #[test]
    fn no_document_causes_a_panic(document in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = read(&document);
    }
}

/// The first key and the token are those of RFC 7515, A.2.
#[test]
fn a_set_may_have_keys_that_cannot_be_used() {
    let rsa = json!({
        "kty": "RSA", "e": "AQAB", "x5c": ["MIIB"], "alg": "RS256",
        "n": "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMs\
              D1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdV\
              MTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ",
    });
    let token = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.\
                 cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQ\
                 jbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqt\
                 FZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";
    let others = [
        json!({"kty": "oct", "k": "c2VjcmV0"}),
        json!({"kty": "EC", "crv": "secp256k1", "x": "AA", "y": "AA"}),
        json!({"kty": "new"}),
        json!(7),
    ];
    let keys = [vec![rsa], others.to_vec()].concat();
    let keys = read(json!({"keys": keys, "more": 1}).to_string().as_bytes()).unwrap();
    let mut validation = Validation::new(Algorithm::RS256);
    validation.validate_exp = false;
    assert_eq!(keys.len(), 1);
    assert_eq!(decode::<Value>(token, &keys[0].key, &validation).unwrap().claims["iss"], "joe");
    assert!(read(b"{\"keys\":[]}").unwrap().is_empty());
    assert!(read(b"{}").is_err() && read(b"<html>").is_err());
}

#[test]
fn keys_are_read_as_providers_write_them() {
    use base64::engine::general_purpose::STANDARD;
    let modulus = [0xfb; 256];
    let clean = json!({"kty": "RSA", "n": URL_SAFE_NO_PAD.encode(modulus), "e": "AQAB"});
    let odd = json!({"kty": "RSA", "n": STANDARD.encode([&[0], &modulus[..]].concat()), "e": "AAEAAQ==", "x5t": 1});
    let mut normal = odd.as_object().unwrap().clone();
    assert_eq!((normalize(&mut normal), Value::Object(normal)), (Some(()), clean));
    let mut padded = Signer::new("a").published();
    padded["x"] = format!("{}=", padded["x"].as_str().unwrap()).into();
    let document = format!("\u{feff}{}", json!({"keys": [odd, padded, {"kty": "oct", "k": "YQ"}, {"kty": "RSA"}]}));
    assert_eq!(read(document.as_bytes()).unwrap().len(), 2);
}

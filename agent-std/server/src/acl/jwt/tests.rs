//! Tests of logins with JSON Web Tokens: valid and invalid tokens, and the settings of auth methods.

use std::sync::{Arc, LazyLock};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{EncodingKey, Header, encode};
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::acl::published_keys::tests::{Documents, Signer, kept_keys};

/// The private key and the public key.
static KEYS: LazyLock<[String; 2]> = LazyLock::new(|| {
    let keys = rcgen::KeyPair::generate().unwrap();
    [keys.serialize_pem(), keys.public_key_pem()]
});
const NOW: i64 = 1_700_000_000;

fn method(config: Value) -> AclAuthMethod {
    let Value::Object(config) = config else { panic!("no settings") };
    AclAuthMethod { kind: "jwt".into(), config: Some(config.into_iter().collect()), ..<_>::default() }
}

fn signed(claims: &Value) -> String {
    let key = EncodingKey::from_ec_pem(KEYS[0].as_bytes()).unwrap();
    encode(&Header::new(Algorithm::ES384), claims, &key).unwrap()
}

async fn verify(validator: &Validator, token: &str) -> Result<Verified, String> {
    let published = PublishedKeys::new(Arc::<Documents>::default().fetch());
    validator.verify(token, GoTime::from_unix(std::time::Duration::from_secs(NOW as u64)), &published).await
}

async fn verified(validator: &Validator, changes: Value) -> Result<Verified, String> {
    let mut claims = json!({
        "iss": "ci", "aud": ["x", "consul"], "exp": NOW + 10, "iat": NOW, "user": "Bob", "org": {"team": "red"}, "n": 5,
        "groups": ["adm", 7],
    });
    for (name, value) in changes.as_object().unwrap() {
        claims[name] = value.clone();
    }
    verify(validator, &signed(&claims)).await
}

fn settings() -> Value {
    json!({
        "JWTValidationPubKeys": [KEYS[1]], "BoundIssuer": "ci", "BoundAudiences": ["consul"],
        "ClaimMappings": {"user": "user", "/org/team": "team", "n": "n", "nope": "nope"},
        "ListClaimMappings": {"groups": "groups"}, "JWKSURL": null,
    })
}

#[tokio::test]
async fn a_signed_token_identifies_its_bearer() {
    let validator = Validator::new(&method(settings())).unwrap();
    let text = |pairs: [(&str, &str); 3]| pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let value = text([("user", "Bob"), ("team", "red"), ("n", "5")]);
    let list = Map::from([("groups".to_owned(), vec!["adm".to_owned(), "7".to_owned()])]);
    assert_eq!(verified(&validator, json!({})).await, Ok(Verified { value, list }));
    let one = verified(&validator, json!({"groups": "adm", "aud": "consul"})).await.unwrap();
    assert_eq!(one.list["groups"], ["adm"]);
    for (changes, why) in [
        (json!({"aud": "z"}), "aud claim does not match any bound audience"),
        (json!({"aud": null}), "aud claim does not match any bound audience"),
        (json!({"iss": "z"}), "invalid issuer claim (iss)"),
        (json!({"exp": NOW - 61}), "token is expired (exp)"),
        (json!({"nbf": NOW + 61}), "token not valid yet (nbf)"),
        (json!({"iat": NOW + 61, "nbf": NOW}), "token issued in the future (iat)"),
        (json!({"exp": null, "iat": null}), "no issue time, notbefore, or expiration time encoded in token"),
        (json!({"exp": null, "iat": NOW - 211}), "token is expired (exp)"),
        (json!({"exp": (NOW + 10).to_string()}), "expected number value to unmarshal NumericDate"),
        (json!({"nbf": "soon"}), "expected number value to unmarshal NumericDate"),
        (json!({"user": {"a": 1}}), "error converting claim 'user' to string"),
    ] {
        let refused = verified(&validator, changes.clone()).await.unwrap_err();
        assert!(refused.ends_with(why), "{changes}: {refused}");
    }
    // These times are within the allowed difference between clocks.
    assert!(verified(&validator, json!({"exp": NOW - 59})).await.is_ok());
    assert!(verified(&validator, json!({"exp": null, "iat": NOW - 209})).await.is_ok());
}

#[tokio::test]
async fn tokens_with_an_invalid_signature_are_refused() {
    let validator = Validator::new(&method(settings())).unwrap();
    let token = signed(&json!({"iss": "ci", "aud": "consul", "exp": NOW}));
    let (head, signature) = token.rsplit_once('.').unwrap();
    let other = signed(&json!({"iss": "ci", "aud": "consul", "exp": NOW + 1}));
    assert!(verify(&validator, &token).await.is_ok());
    let swapped = format!("{head}.{}", other.rsplit_once('.').unwrap().1);
    // This token is signed with another algorithm, which uses the public key as its secret.
    let claims = json!({"iss": "ci", "aud": "consul", "exp": NOW});
    let symmetric =
        encode(&Header::default(), &claims, &EncodingKey::from_secret(KEYS[1].as_bytes()).unwrap()).unwrap();
    for forged in [swapped, symmetric, format!("{head}."), format!("{head}.{signature}.x"), "x".into(), "..".into()] {
        assert!(verify(&validator, &forged).await.is_err(), "{forged}");
    }
    let mut only = settings();
    only["JWTSupportedAlgs"] = json!(["RS256"]);
    let refused = verify(&Validator::new(&method(only)).unwrap(), &token).await.unwrap_err();
    assert_eq!(refused, "no known key successfully validated the token signature");
}

#[test]
fn only_an_ed25519_key_of_the_right_length_verifies_a_token() {
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let header = Header::new(Algorithm::EdDSA);
    let token = encode(&header, &json!({}), &EncodingKey::from_ed_der(&pair.serialize_der())).unwrap();
    let longer = [pair.public_key_raw(), &[0]].concat();
    for length in [0, 31, 32, 33] {
        let key = PublicKey { id: None, key: DecodingKey::from_ed_der(&longer[..length]) };
        assert_eq!(claims(&token, &header, &[key]).is_some(), length == 32, "{length}");
    }
}

proptest! {
    #[test]
    fn no_published_key_causes_a_panic(
        kind in "RSA|EC|OKP|oct|x",
        curve in "P-256|P-384|P-521|Ed25519|x",
        text in "[A-Za-z0-9_=-]{0,90}",
        algorithm in prop::sample::select(vec![Algorithm::RS256, Algorithm::PS512, Algorithm::ES256, Algorithm::EdDSA]),
    ) {
        let key = json!({"kty": kind, "crv": curve, "n": text, "e": text, "x": text, "y": text, "k": text});
        let token = format!("{}.e30.{text}", URL_SAFE_NO_PAD.encode(json!({ "alg": algorithm }).to_string()));
        prop_assert!(claims(&token, &Header::new(algorithm), &kept_keys(&key)).is_none());
    }
}

#[test]
fn errors_name_the_invalid_setting() {
    let refusal = |name: &str, value: Value| {
        let mut settings = settings();
        settings[name] = value;
        Validator::new(&method(settings)).err().unwrap_or_default()
    };
    assert_eq!(refusal("expirationleeway", json!("10s")), "");
    assert_eq!(refusal("ClockSkewLeeway", json!(-1)), "");
    assert_eq!(refusal("JWTSupportedAlgs", json!(["ES384", "ES512"])), "");
    assert_eq!(refusal("JWTSupportedAlgs", json!(["none"])), "Invalid supported algorithm: none");
    assert!(refusal("ClockSkewLeeway", json!("soon")).contains("duration"));
    assert!(refusal("BoundCIDRs", json!([])).ends_with("has invalid keys: BoundCIDRs"));
    let one = "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"";
    assert_eq!(refusal("JWKSURL", json!("https://x")), one);
    assert_eq!(refusal("OIDCDiscoveryURL", json!("https://x")), one);
    assert_eq!(refusal("JWTValidationPubKeys", json!([])), one);
    assert_eq!(refusal("JWKSCACert", json!("x")), "'JWKSCACert' should not be set unless 'JWKSURL' is set");
    let url = json!({"JWKSURL": "https://x", "JWKSCACert": "/etc/ca.pem"});
    let refused = Validator::new(&method(url)).err().unwrap();
    assert!(refused.starts_with("error checking JWKSCACert: could not parse CA PEM value successfully: "), "{refused}");
    assert!(refusal("JWTValidationPubKeys", json!([KEYS[1], "x"])).contains("JWTValidationPubKeys[1]"));
    assert!(refusal("JWTValidationPubKeys", json!([KEYS[0]])).contains("JWTValidationPubKeys[0]"));
    let twice = refusal("ClaimMappings", json!({"a": "x", "b": "x"}));
    assert_eq!(twice, "ClaimMappings contains multiple mappings for key \"x\"");
    let of_kind = |kind: &str| Validator::new(&AclAuthMethod { kind: kind.into(), ..method(settings()) }).err();
    assert!(of_kind("kubernetes").unwrap().starts_with("Type \"kubernetes\" is not supported"));
    assert_eq!(of_kind("oidc"), Some("Type should be one of: [jwt]".into()));
}

#[tokio::test]
async fn keys_of_a_url_belong_to_its_issuer() {
    let (key, provider) = (Signer::new("1"), Arc::<Documents>::default());
    provider.publish("http://id/keys", &[&key]);
    let configuration = json!({"issuer": "http://id", "jwks_uri": "http://id/keys"});
    provider.documents.lock().unwrap().insert("http://id/.well-known/openid-configuration".into(), configuration);
    let published = PublishedKeys::new(provider.fetch());
    let now = GoTime::from_unix(std::time::Duration::from_secs(NOW as u64));
    let login = async |config: Value, issuer: &str, audience: Value| {
        let token = key.sign(&json!({"iss": issuer, "aud": audience, "iat": NOW}));
        Validator::new(&method(config)).unwrap().verify(&token, now, &published).await.map(drop)
    };
    let discovery = json!({"OIDCDiscoveryURL": "http://id"});
    assert_eq!(login(discovery.clone(), "http://id", json!("x")).await, Ok(()));
    assert!(login(discovery, "http://other", json!("x")).await.unwrap_err().contains("invalid issuer"));
    let keys = json!({"JWKSURL": "http://id/keys", "BoundAudiences": ["x"]});
    assert_eq!(login(keys.clone(), "http://other", json!("x")).await, Ok(()));
    assert!(login(keys, "http://other", json!("y")).await.unwrap_err().contains("audience"));
    let foreign = json!({"JWKSURL": "http://id/keys", "JWTSupportedAlgs": ["RS256"]});
    let asked = provider.requests.load(std::sync::atomic::Ordering::Relaxed);
    assert!(login(foreign, "x", json!(null)).await.unwrap_err().contains("no known key"));
    assert_eq!(provider.requests.load(std::sync::atomic::Ordering::Relaxed), asked);
}

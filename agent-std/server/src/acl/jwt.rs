//! Logins with JSON Web Tokens. One of the auth method's keys must have signed them. The method has the keys
//! themselves, or the URL where an identity provider publishes them.

use agent_base::{
    go_duration::parse_duration,
    model::{AclAuthMethod, GoTime, Map},
};
use agent_rpc::tls::check_authorities;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, Validation, decode, decode_header};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::{
    bind::Verified,
    published_keys::{KeySource, PublicKey, PublishedKeys},
};

/// Consul's default validity in seconds. A token without an expiry time is valid for this long. A token that has only
/// an expiry time is valid for this long before it.
const LIFE: i64 = 150;
/// Maximum difference between clocks in seconds, as in Consul.
const SKEW: i64 = 60;
const SECOND: i64 = 1_000_000_000;
/// The length of a public key (RFC 8032 §5.1.5).
const ED25519_BYTES: usize = 32;
/// The settings of this type.
const SETTINGS: [&str; 13] = [
    "JWTValidationPubKeys",
    "JWKSURL",
    "JWKSCACert",
    "OIDCDiscoveryURL",
    "OIDCDiscoveryCACert",
    "JWTSupportedAlgs",
    "BoundIssuer",
    "BoundAudiences",
    "ClaimMappings",
    "ListClaimMappings",
    "ExpirationLeeway",
    "NotBeforeLeeway",
    "ClockSkewLeeway",
];
/// The algorithms that Consul knows. Keys for ES512 cannot be used here, but the setting may name it beside others.
const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA"];

/// An auth method of the type `jwt`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Validator {
    #[serde(rename = "JWTValidationPubKeys")]
    pems: Vec<String>,
    /// The keys in `pems`.
    #[serde(skip)]
    keys: Vec<PublicKey>,
    #[serde(rename = "JWKSURL")]
    jwks_url: String,
    #[serde(rename = "JWKSCACert")]
    jwks_ca_cert: String,
    #[serde(rename = "OIDCDiscoveryURL")]
    discovery_url: String,
    #[serde(rename = "OIDCDiscoveryCACert")]
    discovery_ca_cert: String,
    #[serde(rename = "JWTSupportedAlgs")]
    algorithms: Vec<String>,
    bound_issuer: String,
    bound_audiences: Vec<String>,
    claim_mappings: Map<String>,
    list_claim_mappings: Map<String>,
    #[serde(deserialize_with = "leeway")]
    expiration_leeway: i64,
    #[serde(deserialize_with = "leeway")]
    not_before_leeway: i64,
    #[serde(deserialize_with = "leeway")]
    clock_skew_leeway: i64,
}

/// Parses a leeway, and returns it in seconds. Consul's format is a number of nanoseconds, but users write `10s`.
fn leeway<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let nanos = match Value::deserialize(deserializer)? {
        Value::String(text) => parse_duration(&text).map_err(serde::de::Error::custom)?.0,
        number => number.as_i64().ok_or_else(|| serde::de::Error::custom("a leeway is a duration like \"10s\""))?,
    };
    // A negative leeway such as `-1ns` disables the default. A positive one is rounded up, because zero stands for the
    // default.
    Ok(if nanos < 0 { -1 } else { nanos.saturating_add(SECOND - 1) / SECOND })
}

/// Returns the effective leeway. Zero stands for the default.
fn chosen(leeway: i64, default: i64) -> i64 {
    if leeway == 0 { default } else { leeway.max(0) }
}

impl Validator {
    /// Reads the settings of an auth method.
    ///
    /// # Errors
    /// The settings are invalid, or not supported.
    pub fn new(method: &AclAuthMethod) -> Result<Validator, String> {
        match method.kind.as_str() {
            "jwt" => {}
            "kubernetes" => {
                return Err(
                    "Type \"kubernetes\" is not supported: use \"jwt\" with the public keys of the Kubernetes \
                     cluster's service accounts in JWTValidationPubKeys (replace them when the cluster does) or their \
                     URL in JWKSURL, and the audience of their tokens in BoundAudiences. Selectors of binding rules \
                     then begin with \"value.\""
                        .into(),
                );
            }
            _ => return Err("Type should be one of: [jwt]".into()),
        }
        let (mut known, mut unknown) = (serde_json::Map::new(), Vec::new());
        for (name, value) in method.config.iter().flatten().filter(|(_, value)| !value.is_null()) {
            if let Some(setting) = SETTINGS.iter().find(|setting| setting.eq_ignore_ascii_case(name)) {
                known.insert((*setting).to_owned(), value.clone());
            } else {
                unknown.push(name.as_str());
            }
        }
        if !unknown.is_empty() {
            let names = unknown.join(", ");
            return Err(format!("error decoding config: 1 error(s) decoding:\n\n* '' has invalid keys: {names}"));
        }
        let read = serde_json::from_value::<Validator>(known.into());
        let mut validator = read.map_err(|error| format!("error decoding config: {error}"))?;
        if let Some(unknown) = validator.algorithms.iter().find(|name| !ALGORITHMS.contains(&name.as_str())) {
            return Err(format!("Invalid supported algorithm: {unknown}"));
        }
        validator.check_sources()?;
        for (number, pem) in validator.pems.iter().enumerate() {
            let pem = pem.as_bytes();
            let key = DecodingKey::from_rsa_pem(pem)
                .or_else(|_| DecodingKey::from_ec_pem(pem))
                .or_else(|_| DecodingKey::from_ed_pem(pem));
            let key = key.map_err(|_| {
                format!(
                    "error parsing public key JWTValidationPubKeys[{number}]: data does not contain any valid RSA, ECDSA, or \
                     ED25519 public keys"
                )
            })?;
            validator.keys.push(PublicKey { id: None, key });
        }
        for (setting, mappings) in
            [("ClaimMappings", &validator.claim_mappings), ("ListClaimMappings", &validator.list_claim_mappings)]
        {
            let mut names: Vec<&String> = mappings.values().collect();
            names.sort_unstable();
            if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
                return Err(format!("{setting} contains multiple mappings for key {:?}", twice[0]));
            }
        }
        Ok(validator)
    }

    /// Checks that the keys come from one place, and that the authorities of a URL can be read.
    fn check_sources(&self) -> Result<(), String> {
        let given = [!self.pems.is_empty(), !self.jwks_url.is_empty(), !self.discovery_url.is_empty()];
        if given.into_iter().filter(|&given| given).count() != 1 {
            let text = "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set";
            return Err(format!("{text} for type \"jwt\""));
        }
        for (setting, authorities, url, is_needed) in [
            ("JWKSCACert", &self.jwks_ca_cert, "JWKSURL", given[1]),
            ("OIDCDiscoveryCACert", &self.discovery_ca_cert, "OIDCDiscoveryURL", given[2]),
        ] {
            if authorities.is_empty() {
                continue;
            }
            if !is_needed {
                return Err(format!("'{setting}' should not be set unless '{url}' is set"));
            }
            check_authorities(authorities)
                .map_err(|why| format!("error checking {setting}: could not parse CA PEM value successfully: {why}"))?;
        }
        Ok(())
    }

    /// Returns the setting with the URL of the keys, and where it leads. `None`: the method has the keys themselves.
    pub fn source(&self) -> Option<(&'static str, KeySource)> {
        let source = |url: &String, authorities: &String, is_issuer| {
            let (url, authorities) = (url.clone(), authorities.clone());
            (!url.is_empty()).then_some(KeySource { url, authorities, is_issuer })
        };
        let keys = source(&self.jwks_url, &self.jwks_ca_cert, false).map(|source| ("JWKSURL", source));
        keys.or_else(|| {
            source(&self.discovery_url, &self.discovery_ca_cert, true).map(|source| ("OIDCDiscoveryURL", source))
        })
    }

    /// Returns the names that binding rules can use, without values.
    pub fn blank(&self) -> Verified {
        Verified {
            value: self.claim_mappings.values().map(|name| (name.clone(), String::new())).collect(),
            list: self.list_claim_mappings.values().map(|name| (name.clone(), Vec::new())).collect(),
        }
    }

    /// Checks a token at the time `now`, and returns the verified data about its bearer. `published` has or fetches the
    /// keys if the method only has their URL.
    ///
    /// # Errors
    /// Why the token is invalid. The text never contains a part of the token.
    pub async fn verify(&self, token: &str, now: GoTime, published: &PublishedKeys) -> Result<Verified, String> {
        if token.split('.').count() != 3 {
            return Err("error parsing token: square/go-jose: compact JWS format must have three parts".into());
        }
        let header = decode_header(token).map_err(|_| "error parsing token: its header cannot be read")?;
        let is_allowed = self.algorithms.is_empty()
            || self
                .algorithms
                .iter()
                .any(|name| name.parse::<Algorithm>().is_ok_and(|algorithm| algorithm == header.alg));
        let signed = |keys: &[PublicKey]| claims(token, &header, keys);
        let claims = match self.source() {
            Some((_, source)) if is_allowed => {
                published.find(&source, signed).await.map_err(|why| format!("error verifying token: {why}"))?
            }
            _ => Some(&self.keys)
                .filter(|_| is_allowed)
                .and_then(|keys| signed(keys))
                .ok_or("no known key successfully validated the token signature")?,
        };
        self.check_time(&claims, now.since(GoTime::from_unix(<_>::default())).0 / SECOND)?;
        self.check_bounds(&claims).map_err(|why| format!("error validating claims: {why}"))?;
        let mut verified = Verified::default();
        for (claim, name) in &self.claim_mappings {
            if let Some(value) = find(&claims, claim) {
                let value = text(value).ok_or_else(|| format!("error converting claim '{claim}' to string"))?;
                verified.value.insert(name.clone(), value);
            }
        }
        for (claim, name) in &self.list_claim_mappings {
            let texts = match find(&claims, claim) {
                None => continue,
                Some(Value::Array(items)) => items.iter().map(text).collect(),
                Some(one) => text(one).map(|text| vec![text]),
            };
            let texts = texts.ok_or_else(|| format!("{name:?} claim could not be converted to string list"))?;
            verified.list.insert(name.clone(), texts);
        }
        Ok(verified)
    }

    /// Checks the times in the claims. Like them, `now` is in seconds since 1970.
    fn check_time(&self, claims: &Value, now: i64) -> Result<(), String> {
        let names = ["exp", "iat", "nbf"];
        // Without this, a token with a time as text would be valid for longer than its issuer wants.
        if names.iter().any(|name| !(claims[name].is_null() || claims[name].is_number())) {
            return Err(
                "error validating claims: square/go-jose/jwt: expected number value to unmarshal NumericDate".into()
            );
        }
        let [mut expires, issued, mut begins] =
            names.map(|name| claims[name].as_f64().map_or(0, |seconds| seconds as i64));
        if [expires, issued, begins] == [0; 3] {
            return Err("no issue time, notbefore, or expiration time encoded in token".into());
        }
        if expires == 0 {
            expires = issued.max(begins).saturating_add(chosen(self.expiration_leeway, LIFE));
        }
        if begins == 0 {
            begins = if issued > 0 { issued } else { expires.saturating_sub(chosen(self.not_before_leeway, LIFE)) };
        }
        let skew = chosen(self.clock_skew_leeway, SKEW);
        let why = match () {
            () if now.saturating_sub(skew) > expires => "validation failed, token is expired (exp)",
            () if now.saturating_add(skew) < begins => "validation failed, token not valid yet (nbf)",
            () if now.saturating_add(skew) < issued => "validation field, token issued in the future (iat)",
            () => return Ok(()),
        };
        Err(format!("error validating claims: square/go-jose/jwt: {why}"))
    }

    /// Checks the token's issuer and its audience.
    fn check_bounds(&self, claims: &Value) -> Result<(), &'static str> {
        // The URL for discovery is the name of the issuer.
        if [&self.bound_issuer, &self.discovery_url].iter().any(|url| !url.is_empty() && claims["iss"] != url.as_str())
        {
            return Err("square/go-jose/jwt: validation failed, invalid issuer claim (iss)");
        }
        let audiences = match &claims["aud"] {
            Value::Array(all) => all.as_slice(),
            Value::Null => &[],
            one => std::slice::from_ref(one),
        };
        let is_bound = |audience: &Value| self.bound_audiences.iter().any(|bound| audience == bound.as_str());
        match (self.bound_audiences.is_empty(), audiences.is_empty()) {
            (true, true) => Ok(()),
            // As in Consul, the issuer is enough for tokens of OpenID Connect.
            (true, false) if !self.discovery_url.is_empty() => Ok(()),
            (true, false) => Err("audience claim found in JWT but no audiences are bound"),
            (false, _) if audiences.iter().any(is_bound) => Ok(()),
            (false, _) => Err("aud claim does not match any bound audience"),
        }
    }
}

/// Returns the claims of a token if one of the keys has signed it.
fn claims(token: &str, header: &Header, keys: &[PublicKey]) -> Option<Value> {
    // The claims are checked later, in the same way as in Consul.
    let mut validation = Validation::new(header.alg);
    (validation.validate_exp, validation.validate_aud) = (false, false);
    validation.required_spec_claims.clear();
    let is_named = |key: &&PublicKey| key.id.is_none() || header.kid.is_none() || key.id == header.kid;
    let mut named = keys.iter().filter(is_named).filter(|key| is_usable(&key.key));
    named.find_map(|key| Some(Value::Object(decode(token, &key.key, &validation).ok()?.claims)))
}

/// Whether a key has a valid length. jsonwebtoken 12.0 panics if one of Ed25519 is too short.
fn is_usable(key: &DecodingKey) -> bool {
    key.family() != AlgorithmFamily::Ed || key.try_get_as_bytes().is_ok_and(|bytes| bytes.len() == ED25519_BYTES)
}

/// Returns the claim with this name. If the name starts with a slash, it is a path.
fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    let found = if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) };
    found.filter(|value| !value.is_null())
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests;

//! The keys that identity providers publish at a URL, for auth methods with `JWKSURL` or `OIDCDiscoveryURL`.
//!
//! The leader fetches them when such a method is stored, and keeps them in memory. It fetches them again if none of
//! them has signed a token, because providers replace their keys. Everybody can send such tokens, so this has a limit.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::{BoxFuture, log_seldom, sync::lock};
use agent_config::Rate;
use agent_rpc::rate::Bucket;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{
    DecodingKey,
    jwk::{AlgorithmParameters, Jwk},
};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::time::{Instant, timeout_at};

/// Time for fetching the keys of a provider, which takes one or two requests.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How often tokens can make the server fetch the keys of a provider: a few times at once, and then once a second.
const RENEWALS: Rate = Rate { per_second: 1.0, burst: 5 };
/// Time after which keys are fetched again, so that a key that the provider has withdrawn ends.
const MAX_AGE: Duration = Duration::from_secs(3600);
/// Time until the next attempt if the provider cannot be reached then. Its known keys stay valid.
const RETRY: Duration = Duration::from_secs(60);
/// Maximum number of providers whose keys are kept. If there are more, all are forgotten and fetched again.
const MAX_PROVIDERS: usize = 256;

/// The error of a token that no key has signed, as in Consul.
const UNSIGNED: &str = "failed to verify id token signature";
/// The error for any token if a provider has no keys.
const NO_KEYS: &str =
    "failed to verify id token signature: the provider publishes no usable key of RSA, ECDSA or EdDSA";

/// Fetches the document at a URL. The second argument is a PEM text with the authorities to trust. If it is empty,
/// these are the authorities of the machine. The function limits the size of the document.
pub type Fetch = Arc<dyn Fn(&str, &str) -> BoxFuture<'static, Result<Vec<u8>, String>> + Send + Sync>;

/// Where a provider publishes its keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeySource {
    /// The URL in the settings.
    pub url: String,
    /// The authorities to trust, see [`Fetch`].
    pub authorities: String,
    /// Whether `url` is the provider's name in OpenID Connect, and not the URL of the keys.
    pub is_issuer: bool,
}

/// A public key of an identity provider.
pub struct PublicKey {
    /// Its name, if it has one.
    pub id: Option<String>,
    pub key: DecodingKey,
}

/// The keys of all providers.
pub struct PublishedKeys {
    fetch: Fetch,
    providers: Mutex<HashMap<KeySource, Arc<Provider>>>,
}

struct Provider {
    source: KeySource,
    known: Mutex<Option<KnownKeys>>,
    renewals: Bucket,
    /// The last attempt to fetch the keys. It is locked during the next one, for those who wait for the same keys.
    last: tokio::sync::Mutex<Option<Attempt>>,
}

#[derive(Clone)]
struct KnownKeys {
    keys: Arc<[PublicKey]>,
    /// When they have to be fetched again.
    until: Instant,
}

struct Attempt {
    began: Instant,
    ended: Instant,
    result: Result<(), String>,
}

impl PublishedKeys {
    pub fn new(fetch: Fetch) -> Self {
        PublishedKeys { fetch, providers: Mutex::default() }
    }

    /// Fetches the keys for an auth method that is about to be stored.
    ///
    /// # Errors
    /// Why there are none, in Consul's words if it has any.
    pub async fn load(&self, source: &KeySource) -> Result<(), String> {
        let keys = source.fetch(&self.fetch).await?;
        self.provider(source).learn(keys);
        Ok(())
    }

    /// Returns what `check` finds with the keys of a provider. If it finds nothing, the keys may be outdated, and are
    /// fetched again. Only callers that need other keys than the known ones wait for that.
    ///
    /// # Errors
    /// `check` finds nothing, or the keys cannot be fetched.
    pub async fn find<T: Send>(
        &self,
        source: &KeySource,
        check: impl Fn(&[PublicKey]) -> Option<T> + Send + Sync,
    ) -> Result<T, String> {
        let (provider, asked) = (self.provider(source), Instant::now());
        let look = || provider.known().map(|known| (check(&known.keys), asked < known.until));
        let outdated = match look() {
            Some((Some(found), true)) => return Ok(found),
            known => known.and_then(|(found, _)| found),
        };
        match provider.renew(&self.fetch, asked).await {
            Ok(()) if provider.known().is_some_and(|known| known.keys.is_empty()) => Err(NO_KEYS.to_owned()),
            Ok(()) => look().and_then(|(found, _)| found).ok_or_else(|| UNSIGNED.to_owned()),
            Err(why) => outdated.ok_or(why),
        }
    }

    fn provider(&self, source: &KeySource) -> Arc<Provider> {
        let mut providers = lock(&self.providers);
        if let Some(known) = providers.get(source) {
            return known.clone();
        }
        if providers.len() >= MAX_PROVIDERS {
            providers.clear();
        }
        let provider = Arc::new(Provider {
            source: source.clone(),
            known: Mutex::default(),
            renewals: Bucket::new(RENEWALS),
            last: tokio::sync::Mutex::default(),
        });
        providers.insert(source.clone(), provider.clone());
        provider
    }
}

impl Provider {
    fn known(&self) -> Option<KnownKeys> {
        lock(&self.known).clone()
    }

    /// Fetches the keys, unless that has happened since `asked` or happens too often.
    async fn renew(&self, fetch: &Fetch, asked: Instant) -> Result<(), String> {
        let mut last = self.last.lock().await;
        let is_answer = |last: &Attempt| last.began > asked || (last.ended >= asked && last.result.is_err());
        if last.as_ref().is_some_and(is_answer) || !self.renewals.take() {
            return last.as_ref().map_or(Ok(()), |last| last.result.clone());
        }
        let began = Instant::now();
        let result = self.source.fetch(fetch).await.map(|keys| self.learn(keys));
        let ended = Instant::now();
        if let Err(why) = &result {
            log_seldom!(warn, "acl: the keys of {} cannot be fetched: {why}", self.source.host());
            if let Some(known) = &mut *lock(&self.known) {
                known.until = known.until.max(ended + RETRY);
            }
        }
        *last = Some(Attempt { began, ended, result: result.clone() });
        result
    }

    fn learn(&self, keys: Vec<PublicKey>) {
        if keys.is_empty() {
            log_seldom!(warn, "acl: {} publishes no usable key, so all logins with it fail", self.source.host());
        }
        let known = KnownKeys { keys: keys.into(), until: Instant::now() + MAX_AGE };
        *lock(&self.known) = Some(known);
    }
}

impl KeySource {
    /// Returns the host and port. The rest of the URL can contain secrets, which do not belong into the log.
    fn host(&self) -> &str {
        let rest = self.url.split_once("://").map_or(self.url.as_str(), |(_, rest)| rest);
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        authority.rsplit('@').next().unwrap_or_default()
    }

    async fn fetch(&self, fetch: &Fetch) -> Result<Vec<PublicKey>, String> {
        let deadline = Instant::now() + TIMEOUT;
        let get = async |url: &str| {
            let fetched = timeout_at(deadline, fetch(url, &self.authorities)).await;
            fetched.unwrap_or_else(|_| Err(format!("no answer within {TIMEOUT:?}")))
        };
        let url = if self.is_issuer {
            // As in Consul, only one slash is removed.
            let folder = self.url.strip_suffix('/').unwrap_or(&self.url);
            self.url_of_keys(&get(&format!("{folder}/.well-known/openid-configuration")).await?)?
        } else {
            self.url.clone()
        };
        let document = get(&url).await.map_err(|why| format!("fetching keys oidc: get keys failed: {why}"))?;
        read(&document).map_err(|error| format!("fetching keys oidc: failed to decode keys: {error}"))
    }

    /// Reads where a provider of OpenID Connect publishes its keys.
    fn url_of_keys(&self, document: &[u8]) -> Result<String, String> {
        #[derive(Deserialize)]
        struct Configuration {
            issuer: String,
            jwks_uri: String,
        }
        let read: Configuration = serde_json::from_slice(without_mark(document))
            .map_err(|error| format!("oidc: failed to decode provider discovery object: {error}"))?;
        let Configuration { issuer, jwks_uri } = read;
        if issuer != self.url {
            let text = "oidc: issuer did not match the issuer returned by provider";
            return Err(format!("{text}, expected {:?} got {issuer:?}", self.url));
        }
        if self.url.starts_with("https://") && !jwks_uri.starts_with("https://") {
            return Err("the provider has https, but publishes its keys without it".to_owned());
        }
        Ok(jwks_uri)
    }
}

/// Reads a JSON Web Key Set, without the keys that cannot verify signatures here.
fn read(document: &[u8]) -> Result<Vec<PublicKey>, serde_json::Error> {
    #[derive(Deserialize)]
    struct KeySet {
        keys: Vec<Value>,
    }
    let set: KeySet = serde_json::from_slice(without_mark(document))?;
    let usable = |mut key: Value| {
        normalize(key.as_object_mut()?)?;
        let key: Jwk = serde_json::from_value(key).ok()?;
        // Everybody who reads a published secret can sign with it.
        let is_secret = matches!(key.algorithm, AlgorithmParameters::OctetKey(_));
        let decoding_key = DecodingKey::from_jwk(&key).ok().filter(|_| !is_secret)?;
        Some(PublicKey { id: key.common.key_id, key: decoding_key })
    };
    Ok(set.keys.into_iter().filter_map(usable).collect())
}

/// Removes the byte order mark that some providers on Windows send.
fn without_mark(document: &[u8]) -> &[u8] {
    document.strip_prefix("\u{feff}".as_bytes()).unwrap_or(document)
}

/// Rewrites a key in the standard's form. Providers also use padding, the other alphabet of base64, and a leading zero
/// in the numbers of RSA. What is not needed to verify a signature is removed, because its reader is strict, too.
fn normalize(key: &mut Map<String, Value>) -> Option<()> {
    key.retain(|name, _| matches!(name.as_str(), "kty" | "kid" | "crv" | "n" | "e" | "x" | "y"));
    for (name, value) in key.iter_mut().filter(|(name, _)| name.len() == 1) {
        let text = value.as_str()?.trim_end_matches('=').replace('+', "-").replace('/', "_");
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let zeros = bytes.iter().take_while(|byte| **byte == 0 && matches!(name.as_str(), "n" | "e")).count();
        *value = URL_SAFE_NO_PAD.encode(&bytes[zeros..]).into();
    }
    Some(())
}

#[cfg(test)]
pub(crate) mod tests;

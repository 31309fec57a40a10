//! The settings of the built-in certificate authority: `Config` of `/v1/connect/ca/configuration`, and
//! `connect.ca_config` in the settings of servers.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{go_duration::parse_duration, model::Map};

/// The only provider: the servers have the key, and sign with it.
pub const PROVIDER: &str = "consul";
/// What answers have in place of a secret.
pub const HIDDEN: &str = "hidden";

const HOUR: Duration = Duration::from_secs(3600);
const PRIVATE_KEY: &str = "PrivateKey";
/// The names that have a meaning, here or in Consul.
const NAMES: [&str; 10] = [
    "ActivationDelay",
    "CSRMaxConcurrent",
    "CSRMaxPerSecond",
    "IntermediateCertTTL",
    "LeafCertTTL",
    PRIVATE_KEY,
    "PrivateKeyBits",
    "PrivateKeyType",
    "RootCert",
    "RotationPeriod",
];
/// The names whose values are secrets. `Token` is that of Vault, in a cluster with Consul's servers.
const SECRETS: [&str; 2] = [PRIVATE_KEY, "Token"];

/// The settings as they were written. Unknown names are kept, and have no effect.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CaConfig(Map<Value>);

impl fmt::Debug for CaConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hidden().0.fmt(f)
    }
}

/// What the settings mean.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CaRules {
    /// How long a certificate of a service or an agent is valid.
    pub leaf_lifetime: Duration,
    /// How long a new root is only published, before it begins to sign.
    pub activation_delay: Duration,
    /// How many certificates of services are signed in a second. 0 means no limit.
    pub requests_per_second: f64,
    /// Whether the settings ask for another key than one on the curve P-256.
    pub wants_other_key: bool,
}

impl Default for CaRules {
    fn default() -> Self {
        let activation_delay = Duration::from_secs(600);
        CaRules { leaf_lifetime: 72 * HOUR, activation_delay, requests_per_second: 50.0, wants_other_key: false }
    }
}

impl CaConfig {
    /// Takes settings in any spelling, such as `leaf_cert_ttl` or `LeafCertTTL`.
    pub fn new(written: impl IntoIterator<Item = (String, Value)>) -> Self {
        let respelled = |name: String| {
            let known = NAMES.iter().find(|known| known.eq_ignore_ascii_case(&name.replace('_', "")));
            known.map_or(name, |known| (*known).to_owned())
        };
        CaConfig(written.into_iter().map(|(name, value)| (respelled(name), value)).collect())
    }

    /// Corrects the spelling of settings that were decoded.
    pub fn respelled(self) -> Self {
        CaConfig::new(self.0)
    }

    /// Adds the defaults that Consul shows for a new cluster.
    pub fn with_defaults(mut self) -> Self {
        for (name, value) in [("IntermediateCertTTL", "8760h"), ("LeafCertTTL", "72h"), ("RotationPeriod", "2160h")] {
            self.0.entry(name.to_owned()).or_insert_with(|| value.into());
        }
        self
    }

    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The operator's own key in PEM, or an empty text.
    pub fn private_key(&self) -> &str {
        self.text(PRIVATE_KEY)
    }

    /// The operator's own certificate in PEM, or an empty text.
    pub fn root_cert(&self) -> &str {
        self.text("RootCert")
    }

    /// Returns the settings with [`HIDDEN`] in place of each secret.
    pub fn hidden(&self) -> Self {
        let hide = |(name, value): (&String, &Value)| {
            let is_secret = SECRETS.iter().any(|secret| secret.eq_ignore_ascii_case(&name.replace('_', "")));
            (name.clone(), if is_secret && !value.is_null() && value != "" { HIDDEN.into() } else { value.clone() })
        };
        CaConfig(self.0.iter().map(hide).collect())
    }

    /// Whether a secret is [`HIDDEN`].
    pub fn has_hidden(&self) -> bool {
        SECRETS.iter().any(|name| self.text(name) == HIDDEN)
    }

    /// Replaces [`HIDDEN`] with the secrets that are `stored`.
    pub fn with_secrets_of(mut self, stored: &CaConfig) -> Self {
        for name in SECRETS {
            if let Some(secret) = stored.0.get(name).filter(|_| self.text(name) == HIDDEN) {
                self.0.insert(name.to_owned(), secret.clone());
            }
        }
        self
    }

    /// The names that have no meaning, here or in Consul.
    pub fn unknown_names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(|name| !NAMES.contains(name))
    }

    /// Checks settings that an operator has just written. Stored ones only need [`CaConfig::rules`].
    ///
    /// # Errors
    /// As [`CaConfig::rules`], or a mistake that would silently take protection away.
    pub fn check(&self) -> Result<(), String> {
        let has_key = |name: &&String| *name != PRIVATE_KEY && self.text(name).contains("PRIVATE KEY-----");
        if let Some(name) = self.0.keys().find(has_key) {
            return Err(format!("{name:?} contains a private key, which belongs in {PRIVATE_KEY}"));
        }
        // Consul's durations may be nanoseconds. Here, 600 would let a new root sign at once.
        if self.get("ActivationDelay").and_then(Value::as_f64).is_some_and(|number| number != 0.0) {
            return Err("ActivationDelay needs a unit, as in \"10m\"".to_owned());
        }
        self.rules().map(drop)
    }

    /// Checks the settings, except for the content of key and certificate.
    ///
    /// # Errors
    /// Consul's text for the first setting that is wrong.
    pub fn rules(&self) -> Result<CaRules, String> {
        let usual = CaRules::default();
        let leaf_lifetime = self.span("LeafCertTTL")?.unwrap_or(usual.leaf_lifetime);
        let activation_delay = self.span("ActivationDelay")?.unwrap_or(usual.activation_delay);
        let requests_per_second = self.number("CSRMaxPerSecond")?.unwrap_or(usual.requests_per_second).max(0.0);
        let bits = self.number("PrivateKeyBits")?.filter(|bits| *bits != 0.0);
        if let Some(name) =
            [PRIVATE_KEY, "RootCert"].iter().find(|name| self.get(name).is_some_and(|it| !it.is_string()))
        {
            return Err(undecoded(name, "it must be a text in PEM"));
        }
        let (kind, is_among) = (self.text("PrivateKeyType"), |all: &[f64]| bits.is_none_or(|bits| all.contains(&bits)));
        let wrong = match kind {
            _ if self.private_key().is_empty() && !self.root_cert().is_empty() => {
                "must provide a private key when providing a root cert"
            }
            _ if !self.private_key().is_empty() && !self.private_key().contains("-----BEGIN ") => {
                "PrivateKey must be the key itself in PEM, and not the name of a file"
            }
            _ if leaf_lifetime < HOUR => "leaf cert TTL must be greater or equal than 1h0m0s",
            _ if leaf_lifetime > 8760 * HOUR => "leaf cert TTL must be less than 8760h0m0s",
            _ if self.span("IntermediateCertTTL")?.is_some_and(|span| span < 3 * HOUR) => {
                "Intermediate Cert TTL must be greater or equal than 3h"
            }
            "" | "ec" if !is_among(&[224.0, 256.0, 384.0, 521.0]) => {
                "EC key length must be one of (224, 256, 384, 521) bits"
            }
            "rsa" if !is_among(&[2048.0, 4096.0]) => "RSA key length must be 2048 or 4096 bits",
            "" | "ec" | "rsa" => {
                let wants_other_key = kind == "rsa" || !is_among(&[256.0]);
                return Ok(CaRules { leaf_lifetime, activation_delay, requests_per_second, wants_other_key });
            }
            _ => "private key type must be either 'ec' or 'rsa'",
        };
        Err(wrong.to_owned())
    }

    fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null() && *value != "")
    }

    fn text(&self, name: &str) -> &str {
        self.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// Reads a duration, which is a text or a number of nanoseconds.
    fn span(&self, name: &str) -> Result<Option<Duration>, String> {
        let read = |value: &Value| match (value.as_str(), value.as_f64()) {
            (Some(text), _) => parse_duration(text).map(|span| span.duration()).map_err(|error| undecoded(name, error)),
            (_, Some(nanos)) => Ok(Duration::from_nanos(nanos as u64)),
            _ => Err(undecoded(name, "it must be a duration, such as \"72h\"")),
        };
        self.get(name).map(read).transpose()
    }

    /// Reads a number, which may be written as a text.
    fn number(&self, name: &str) -> Result<Option<f64>, String> {
        let read = |value: &Value| value.as_f64().or_else(|| value.as_str()?.parse().ok()).filter(|it| it.is_finite());
        self.get(name).map(|value| read(value).ok_or_else(|| undecoded(name, "it must be a number"))).transpose()
    }
}

fn undecoded(name: &str, why: impl fmt::Display) -> String {
    format!("error decoding config: 1 error(s) decoding:\n\n* error decoding '{name}': {why}")
}

/// Checks the name of a provider.
///
/// # Errors
/// It is another one than [`PROVIDER`].
pub fn check_provider(name: &str) -> Result<(), String> {
    match name {
        PROVIDER => Ok(()),
        "vault" | "aws-pca" => Err(format!(
            "CA provider {name:?} is not implemented by lictor: its servers keep the key of the authority themselves, \
             with the provider \"consul\""
        )),
        _ => Err(format!("unknown CA provider {name:?}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn config(written: Value) -> CaConfig {
        serde_json::from_value::<CaConfig>(written).unwrap().respelled()
    }

    #[test]
    fn names_and_values_have_several_spellings() {
        let written = json!({"leaf_cert_ttl": 7.2e12, "csrmaxpersecond": "2.5", "ActivationDelay": "0s", "x": 1});
        let wanted = CaRules {
            leaf_lifetime: 2 * HOUR,
            activation_delay: Duration::ZERO,
            requests_per_second: 2.5,
            wants_other_key: false,
        };
        assert_eq!(config(written).rules(), Ok(wanted));
        assert_eq!(CaConfig::default().with_defaults().rules(), Ok(CaRules::default()));
        assert!(config(json!({"private_key_type": "rsa"})).rules().unwrap().wants_other_key);
    }

    #[test]
    fn mistakes_that_would_go_unnoticed_are_refused() {
        let key = "-----BEGIN EC PRIVATE KEY-----\nxyzzy";
        let why = config(json!({"PrivatKey": key})).check().unwrap_err();
        assert_eq!(why, "\"PrivatKey\" contains a private key, which belongs in PrivateKey");
        assert!(config(json!({"activation_delay": 600})).check().unwrap_err().contains("needs a unit"));
        assert_eq!(config(json!({"private_key": key, "ActivationDelay": 0, "LeafCertTTL": 7.2e12})).check(), Ok(()));
    }

    #[test]
    fn secrets_are_hidden_and_come_back() {
        let stored = config(json!({"private_key": "xyzzy", "token": "xyzzy", "LeafCertTTL": "2h"}));
        assert!(!format!("{stored:?}").contains("xyzzy") && stored.hidden().has_hidden());
        assert_eq!(stored.hidden().with_secrets_of(&stored).private_key(), "xyzzy");
        assert_eq!(config(json!({"PrivateKey": "new"})).with_secrets_of(&stored).private_key(), "new");
        assert_eq!(config(json!({})).with_secrets_of(&stored).private_key(), "");
        assert!(!config(json!({"PrivateKey": ["xyzzy"]})).rules().unwrap_err().contains("xyzzy"));
    }
}

//! The agent's own tokens, which come from its configuration or are set while it runs.
//!
//! With `acl.enable_token_persistence`, tokens that are set while the agent runs are stored in `acl-tokens.json` in the
//! data directory, in Consul's format. They take precedence over those of the configuration.

use std::{
    io,
    path::{Path, PathBuf},
};

use agent_base::{text::hex, whole_file};
use agent_config::{
    AclTokens, Settings,
    secret::{self, Secret},
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};

const FILE: &str = "acl-tokens.json";

/// The purpose of a token that can be set while the agent runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// For requests without a token.
    Default,
    /// For requests that the agent makes on its own.
    Agent,
    /// For this agent's own endpoints, even if no server answers.
    Recovery,
    /// For the data that servers copy from the primary datacenter.
    Replication,
    /// For DNS requests.
    Dns,
}

impl Purpose {
    /// Returns the purpose with this name in `/v1/agent/token/…`. Accepts the names of all Consul versions.
    pub fn named(name: &str) -> Option<Purpose> {
        Some(match name {
            "default" | "acl_token" => Purpose::Default,
            "agent" | "acl_agent_token" => Purpose::Agent,
            "agent_master" | "agent_recovery" | "acl_agent_master_token" => Purpose::Recovery,
            "replication" | "acl_replication_token" => Purpose::Replication,
            "dns" => Purpose::Dns,
            _ => return None,
        })
    }
}

/// The tokens that were set since the agent's start, or before it if they are persisted. An empty text stands for a
/// token that was removed.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Given {
    #[serde(skip_serializing_if = "is_none", serialize_with = "write")]
    replication: Option<Secret>,
    #[serde(alias = "agent_recovery", skip_serializing_if = "is_none", serialize_with = "write")]
    agent_master: Option<Secret>,
    #[serde(skip_serializing_if = "is_none", serialize_with = "write")]
    default: Option<Secret>,
    #[serde(skip_serializing_if = "is_none", serialize_with = "write")]
    agent: Option<Secret>,
    #[serde(skip_serializing_if = "is_none", serialize_with = "write")]
    dns: Option<Secret>,
}

/// Removed tokens are not written. So the token of the configuration is valid again after the next start, as in Consul.
fn is_none(given: &Option<Secret>) -> bool {
    given.as_ref().is_none_or(Secret::is_empty)
}

fn write<S: serde::Serializer>(given: &Option<Secret>, to: S) -> Result<S::Ok, S::Error> {
    secret::write(given.as_ref().unwrap_or(&Secret::default()), to)
}

impl Given {
    /// Returns the tokens of the configuration, replaced by these where they are set.
    fn over(&self, configured: &AclTokens) -> AclTokens {
        let mut tokens = configured.clone();
        for (own, given) in [
            (&mut tokens.replication, &self.replication),
            (&mut tokens.agent_recovery, &self.agent_master),
            (&mut tokens.default, &self.default),
            (&mut tokens.agent, &self.agent),
            (&mut tokens.dns, &self.dns),
        ] {
            if let Some(given) = given {
                own.clone_from(given);
            }
        }
        tokens
    }
}

/// The agent's own tokens.
pub struct OwnTokens {
    in_use: watch::Sender<AclTokens>,
    configured: watch::Sender<AclTokens>,
    given: Mutex<Given>,
    /// The file for tokens that are set while the agent runs. `None` if these are valid only until the next reload.
    file: Option<PathBuf>,
}

impl OwnTokens {
    /// Creates the tokens of an agent with these settings.
    pub fn new(settings: &Settings) -> Self {
        let keeps = settings.acl.token_persistence && !settings.dev;
        let file = settings.data_dir.as_ref().filter(|_| keeps).map(|folder| folder.join(FILE));
        let given = file.as_deref().map_or_else(Given::default, |file| {
            read(file).unwrap_or_else(|why| {
                log::error!("{}: {why}; the tokens of the configuration count", file.display());
                Given::default()
            })
        });
        let configured = settings.acl.tokens.clone();
        let in_use = watch::Sender::new(given.over(&configured));
        OwnTokens { in_use, configured: watch::Sender::new(configured), given: Mutex::new(given), file }
    }

    /// Applies the tokens of the configuration after a reload. Tokens that were set but not persisted are dropped, as
    /// in Consul.
    pub async fn reload(&self, settings: &Settings) {
        let mut given = self.given.lock().await;
        if self.file.is_none() {
            *given = Given::default();
        }
        self.configured.send_replace(settings.acl.tokens.clone());
        self.in_use.send_replace(given.over(&settings.acl.tokens));
    }

    /// Sets a token. An empty one removes it.
    ///
    /// # Errors
    /// The token could not be persisted. Nothing has changed then.
    pub async fn give(&self, purpose: Purpose, token: Secret) -> io::Result<()> {
        let mut given = self.given.lock().await;
        let mut next = given.clone();
        let slot = match purpose {
            Purpose::Default => &mut next.default,
            Purpose::Agent => &mut next.agent,
            Purpose::Recovery => &mut next.agent_master,
            Purpose::Replication => &mut next.replication,
            Purpose::Dns => &mut next.dns,
        };
        *slot = Some(token);
        if let Some(file) = self.file.clone() {
            let bytes = serde_json::to_vec(&next)?;
            let written = tokio::task::spawn_blocking(move || whole_file::write(&file, &bytes)).await;
            written.unwrap_or_else(|error| Err(io::Error::other(error)))?;
        }
        self.in_use.send_replace(next.over(&self.configured.borrow()));
        *given = next;
        Ok(())
    }

    /// Returns the token for requests without a token.
    pub fn default(&self) -> String {
        self.in_use.borrow().default.expose().to_owned()
    }

    /// Returns the token for requests that the agent makes on its own.
    pub fn agent(&self) -> String {
        let tokens = self.in_use.borrow();
        first(&tokens.agent, &tokens.default).expose().to_owned()
    }

    /// Returns the token with the most rights, for what a server does on behalf of the whole cluster.
    pub fn strongest(&self) -> String {
        self.in_use.borrow().strongest().expose().to_owned()
    }

    /// Returns the token for DNS requests.
    pub fn dns(&self) -> String {
        let tokens = self.in_use.borrow();
        first(&tokens.dns, &tokens.default).expose().to_owned()
    }

    /// Whether this is the recovery token. The time that this takes does not reveal how much of a guess is right.
    pub fn is_recovery(&self, secret: &str) -> bool {
        let tokens = self.in_use.borrow();
        let own = tokens.agent_recovery.expose();
        let differs = own.bytes().zip(secret.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
        !own.is_empty() && own.len() == secret.len() && differs == 0
    }

    /// Returns the tokens now and after every change.
    pub fn subscribe(&self) -> watch::Receiver<AclTokens> {
        self.in_use.subscribe()
    }
}

/// Returns a SHA-256 digest in hex. With it, a command finds out whether an agent has a token without sending the secret.
pub fn digest(secret: &str) -> String {
    use sha2::{Digest as _, Sha256};
    hex(&Sha256::digest(format!("lictor agent token {secret}")))
}

fn first<'a>(own: &'a Secret, other: &'a Secret) -> &'a Secret {
    if own.is_empty() { other } else { own }
}

fn read(file: &Path) -> Result<Given, String> {
    match std::fs::read(file) {
        // The parser's own message could quote a token.
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| format!("damaged at column {}", error.column())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Given::default()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use agent_config::load::Loaded;
    use serde_json::{Value, json};

    use super::*;

    fn settings(folder: &Path, persists: bool, tokens: Value) -> Settings {
        let all = json!({
            "node_name": "n", "data_dir": folder, "bind_addr": "127.0.0.1",
            "acl": {"enabled": true, "enable_token_persistence": persists, "tokens": tokens},
        });
        Settings::resolve(Loaded::from_json(all).unwrap(), false).unwrap()
    }

    #[tokio::test]
    async fn tokens_are_persisted_in_consuls_format() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        let first = settings(folder.path(), true, json!({"default": "d", "agent_recovery": "r"}));
        let own = OwnTokens::new(&first);
        assert_eq!((own.default(), own.agent(), own.dns()), ("d".into(), "d".into(), "d".into()));
        assert!(own.is_recovery("r") && !own.is_recovery("") && !own.is_recovery("rr") && !own.is_recovery("x"));
        own.give(Purpose::Agent, Secret::new("a")).await.unwrap();
        own.give(Purpose::Recovery, Secret::new("s")).await.unwrap();
        own.give(Purpose::Default, Secret::default()).await.unwrap();
        assert_eq!((own.default(), own.agent()), (String::new(), "a".into()));
        assert_eq!(own.strongest(), "a", "a server uses it, too");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), r#"{"agent_master":"s","agent":"a"}"#);
        assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

        let next = settings(folder.path(), true, json!({"agent": "other"}));
        own.reload(&next).await;
        assert_eq!(own.agent(), "a", "what was given wins");
        let again = OwnTokens::new(&next);
        assert!(again.agent() == "a" && again.is_recovery("s"));
        std::fs::write(&file, "{").unwrap();
        assert_eq!(OwnTokens::new(&next).agent(), "other");
    }

    #[tokio::test]
    async fn without_persistence_a_reload_restores_the_configured_tokens() {
        let folder = tempfile::tempdir().unwrap();
        let settings = settings(folder.path(), false, json!({"default": "d", "dns": "n"}));
        let own = OwnTokens::new(&settings);
        own.give(Purpose::Default, Secret::new("x")).await.unwrap();
        assert_eq!((own.default(), own.dns()), ("x".into(), "n".into()));
        own.reload(&settings).await;
        assert_eq!(own.default(), "d");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}

//! ACL settings: the block `acl`, and the older keys `acl_*` that it replaced.

use std::time::Duration;

use agent_base::text;
use serde_json::Value;

use super::{
    Keys,
    definition::{Check, Service},
    keys::{NO_ACLS, denies_without_acls},
    load::Definitions,
    problems::ErrorList,
    secret::Secret,
    validate,
};
use crate::schema::{Shape::Text, ignored, settings};

/// The ACL settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl {
    /// `acl.enabled`
    pub enabled: bool,
    /// `acl.default_policy`: what applies where no rule does.
    pub default_policy: AclDefault,
    /// `acl.down_policy`: what applies while no server can say which rights a token has.
    pub down_policy: AclDown,
    /// `acl.token_ttl`: how long an agent caches what a server said about a token.
    pub token_ttl: Duration,
    /// `acl.policy_ttl`: the same for policies.
    pub policy_ttl: Duration,
    /// `acl.role_ttl`: the same for roles.
    pub role_ttl: Duration,
    /// `acl.enable_key_list_policy`: listing keys needs the right `list`.
    pub key_list_policy: bool,
    /// `acl.enable_token_persistence`: tokens that were set over HTTP are saved in the data directory.
    pub token_persistence: bool,
    /// `acl.enable_token_replication`: servers outside the primary datacenter also copy tokens from there.
    pub token_replication: bool,
    /// `acl.tokens`
    pub tokens: AclTokens,
}

/// What applies where no rule does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AclDefault {
    /// Everything is allowed.
    #[default]
    Allow,
    /// Nothing is allowed.
    Deny,
}

/// What applies while no server can say which rights a token has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AclDown {
    /// Everything is allowed.
    Allow,
    /// Nothing is allowed.
    Deny,
    /// The last answer of a server, however old it is.
    #[default]
    ExtendCache,
    /// The same, but expired answers are renewed in the background.
    AsyncCache,
}

/// Tokens in the agent's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclTokens {
    /// `initial_management`, formerly `master`: the leader creates a token with this secret and all rights if there is
    /// none.
    pub initial_management: Secret,
    /// `agent_recovery`, formerly `agent_master`: gives all rights for this agent itself, even if no server answers.
    pub agent_recovery: Secret,
    /// `agent`: for the agent's own requests.
    pub agent: Secret,
    /// `default`: for requests without a token.
    pub default: Secret,
    /// `replication`: for what servers copy from the primary datacenter.
    pub replication: Secret,
    /// `dns`: for DNS. The default token is used if this is empty.
    pub dns: Secret,
    /// `config_file_service_registration`: for services and checks from files. The default token is used if this is
    /// empty.
    pub registration: Secret,
}

impl Default for Acl {
    /// Consul's defaults.
    fn default() -> Self {
        Acl {
            enabled: false,
            default_policy: AclDefault::Allow,
            down_policy: AclDown::ExtendCache,
            token_ttl: Duration::from_secs(30),
            policy_ttl: Duration::from_secs(30),
            role_ttl: Duration::from_secs(30),
            key_list_policy: false,
            token_persistence: false,
            token_replication: false,
            tokens: AclTokens::default(),
        }
    }
}

impl AclTokens {
    /// The token with the most rights, for requests that a server makes on behalf of the whole cluster.
    pub fn strongest(&self) -> &Secret {
        let all = [&self.initial_management, &self.agent, &self.default];
        all.into_iter().find(|token| !token.is_empty()).unwrap_or(&self.default)
    }
}

settings! {
    /// `acl`, as written.
    pub struct AclKeys {
        /// What applies where no rule does: `allow` or `deny`.
        default_policy: Option<String> => warn(denies_without_acls, NO_ACLS);
        /// What applies while no server can say which rights a token has.
        down_policy: Option<String>;
        /// Listing keys needs the right `list`.
        enable_key_list_policy: Option<bool>;
        /// Save tokens that were set over HTTP in the data directory.
        enable_token_persistence: bool;
        /// Servers outside the primary datacenter also copy tokens from there.
        enable_token_replication: Option<bool>;
        /// Whether ACLs are on.
        enabled: Option<bool>;
        /// Nobody can create the first token. This is refused.
        msp_disable_bootstrap: bool;
        /// How long an agent caches what a server said about a policy.
        policy_ttl: Option<String>;
        /// The same for roles.
        role_ttl: Option<String>;
        /// The same for tokens.
        token_ttl: Option<String>;
        /// The agent's tokens.
        tokens: TokenKeys => reload;
    }
    unused { ignored("disabled_ttl", Text) }
}

settings! {
    /// `acl.tokens`: see [`AclTokens`].
    pub struct TokenKeys {
        /// For the agent's own requests.
        agent: Option<Secret>;
        /// Gives all rights for this agent itself.
        agent_recovery: Option<Secret> => renamed(&["agent_master"]);
        /// For services and checks from files.
        config_file_service_registration: Option<Secret>;
        /// For requests without a token.
        default: Option<Secret>;
        /// For DNS.
        dns: Option<Secret>;
        /// The first token, which has all rights.
        initial_management: Option<Secret> => renamed(&["master"]);
        /// Tokens of a cloud provider. They have no effect.
        managed_service_provider: Vec<Value>;
        /// For what servers copy from the primary datacenter.
        replication: Option<Secret>;
    }
}

impl Keys {
    /// Returns the datacenter in `acl_datacenter`. It is also the primary one, unless `primary_datacenter` is set.
    ///
    /// # Errors
    /// Fails if the text cannot be the name of a datacenter.
    pub(super) fn acl_datacenter(&self) -> Result<Option<String>, String> {
        let name = self.acl_datacenter.as_ref().map(|name| name.to_ascii_lowercase());
        name.as_deref().map_or(Ok(()), |name| validate::datacenter("acl_datacenter", name))?;
        Ok(name)
    }

    /// Chooses defaults. The block wins over the old keys, wherever each of them was written.
    ///
    /// # Errors
    /// Consul's message about an unknown policy, or about all invalid durations.
    pub(super) fn resolve_acl(&self, warnings: &mut Vec<String>) -> Result<Acl, String> {
        let block = &self.acl;
        if self.acl_datacenter.is_some() {
            let text = "The 'acl_datacenter' field is deprecated. Use the 'primary_datacenter' field instead.";
            // Consul also shows this warning before all others.
            warnings.insert(0, text.to_owned());
        }
        // `acl_datacenter` switches ACLs on, even if it is empty.
        let enabled = block.enabled.unwrap_or(self.acl_datacenter.is_some());
        if enabled && block.msp_disable_bootstrap {
            let why = "the first caller gets the first token. Set acl.tokens.initial_management instead";
            return Err(format!("config key acl.msp_disable_bootstrap is not implemented yet by lictor: {why}"));
        }
        if enabled && !block.tokens.managed_service_provider.is_empty() {
            let what = "there are no tokens but those of the cluster";
            warnings.push(format!("config key acl.tokens.managed_service_provider has no effect: {what}"));
        }
        let word =
            |new: &Option<String>, old: &Option<String>| new.clone().or(old.clone()).filter(|word| !word.is_empty());
        let defaults = Acl::default();
        let default_policy = match word(&block.default_policy, &self.acl_default_policy).as_deref() {
            None => defaults.default_policy,
            Some("allow") => AclDefault::Allow,
            Some("deny") => AclDefault::Deny,
            Some(other) => return Err(format!("Unsupported default ACL policy: {other}")),
        };
        let down_policy = match word(&block.down_policy, &self.acl_down_policy).as_deref() {
            None => defaults.down_policy,
            Some("allow") => AclDown::Allow,
            Some("deny") => AclDown::Deny,
            Some("extend-cache") => AclDown::ExtendCache,
            Some("async-cache") => AclDown::AsyncCache,
            Some(other) => return Err(format!("Unsupported down ACL policy: {other}")),
        };
        let mut found = ErrorList::default();
        let old_ttl = found.span("acl_ttl", self.acl_ttl.as_deref(), defaults.token_ttl);
        let token_ttl = found.span("acl.token_ttl", block.token_ttl.as_deref(), old_ttl);
        let policy_ttl = found.span("acl.policy_ttl", block.policy_ttl.as_deref(), defaults.policy_ttl);
        let role_ttl = found.span("acl.role_ttl", block.role_ttl.as_deref(), defaults.role_ttl);
        found.verdict()?;
        let tokens = &block.tokens;
        let secret = |new: &Option<Secret>, old: &Option<Secret>| new.clone().or(old.clone()).unwrap_or_default();
        let initial = secret(&tokens.initial_management, &self.acl_master_token);
        if enabled && !initial.is_empty() && !text::is_uuid(initial.expose()) {
            warnings.push(
                "acl.tokens.initial_management is no UUID, but may do everything: use the output of `uuidgen`"
                    .to_owned(),
            );
        }
        // A token for replication means that tokens should be copied.
        let copies = self.enable_acl_replication.unwrap_or(self.acl_replication_token.is_some());
        Ok(Acl {
            enabled,
            default_policy,
            down_policy,
            token_ttl,
            policy_ttl,
            role_ttl,
            key_list_policy: block.enable_key_list_policy.or(self.acl_enable_key_list_policy).unwrap_or(false),
            token_persistence: block.enable_token_persistence,
            token_replication: block.enable_token_replication.unwrap_or(copies),
            tokens: AclTokens {
                initial_management: initial,
                agent_recovery: secret(&tokens.agent_recovery, &self.acl_agent_master_token),
                agent: secret(&tokens.agent, &self.acl_agent_token),
                default: secret(&tokens.default, &self.acl_token),
                replication: secret(&tokens.replication, &self.acl_replication_token),
                dns: secret(&tokens.dns, &None),
                registration: secret(&tokens.config_file_service_registration, &None),
            },
        })
    }
}

/// Sets the token for registrations for all services and checks from files that have no token of their own. If files
/// contain both a service and a separate check for it, the check uses the service's token.
pub(super) fn lend(acl: &Acl, definitions: &Definitions, services: &mut [Service], checks: &mut [Check]) {
    let token = &acl.tokens.registration;
    for service in services.iter_mut().filter(|service| service.token.is_empty()) {
        service.token.clone_from(token);
    }
    for check in checks.iter_mut().filter(|check| check.token.is_empty()) {
        let id = check.service_id.as_str();
        let is_in_file = services.iter().any(|service| service.id == id)
            // A wrong definition leaves the service as it was before.
            || !id.is_empty() && definitions.refused_service(id);
        match is_in_file {
            true => check.is_separate = false,
            false => check.token.clone_from(token),
        }
    }
}

//! Decides what tokens allow on a client agent. The servers know the tokens, and this module caches their answers.
//! While no server answers, cached answers are used for longer.
//!
//! Only an answer that the leader has confirmed replaces what the agent knows, because a server that lags would give a
//! deleted token its rights back. Without a leader, any server may say what a token allows that the agent does not know
//! yet. Otherwise, operators could not use their tokens to repair a cluster.
//!
//! That a token does not exist is not cached while the leader answers, because the token may be created at any moment.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    sync::{Arc, RwLock},
    time::Duration,
};

use agent_base::{
    BoxFuture,
    error_kind::ErrorKind,
    log_seldom,
    model::{
        AclBatchRequest, AclLink, AclPolicyBatchReply, AclRole, AclRolesReply, AclToken, AclTokenReadRequest,
        AclTokenReply, GoTime, QueryOptions,
    },
    sync::{read_lock, write_lock},
};
use agent_config::{Acl, AclDefault, AclDown, Settings};
use tokio::{
    sync::Mutex,
    task::JoinHandle,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{Rule, RuleAuthorizer, Rules, RulesError, TokenRules, Verdict};
use crate::{
    Rpc, RpcError,
    acl::{NOT_FOUND, has_ended, own_tokens::OwnTokens},
    authorizer::{AllowAll, Authorizer, Resolver},
};

/// The secret that stands for requests without a token.
const ANONYMOUS: &str = "anonymous";
/// Time until servers without ACLs are asked again, as Consul's `acl_disabled_ttl`.
const OFF_TTL: Duration = Duration::from_secs(120);
/// Maximum number of tokens in the cache.
const REMEMBERED: usize = 2048;
/// Maximum number of tokens that requests wait for at the same time. If several requests need the same token, only the
/// first one asks the servers.
const TURNS: usize = 16;
/// Time until the servers are asked again about a token after none of them has answered.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time that a request waits for the servers if it is known what applies without them. They may need 10 s and
/// longer to fail.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// If the leader has not answered within this time, any server is asked. A cluster needs 7 s to say that it has none.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Only after this time does it count that a server other than the leader does not know a token. It may lag behind.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Knows what tokens allow, for a client agent.
#[derive(Clone)]
pub struct AgentTokens(Arc<TokenCache>);

struct TokenCache {
    rpc: Rpc,
    datacenter: String,
    settings: Acl,
    known: RwLock<HashMap<String, CachedRights>>,
    turns: [Mutex<()>; TURNS],
    hasher: RandomState,
}

/// What a token allows.
#[derive(Clone)]
enum TokenRights {
    /// What the token allows, its accessor ID, and when it expires. The accessor ID is not secret, so logs can contain
    /// it.
    May(Arc<dyn Authorizer>, String, Option<GoTime>),
    /// There is no such token.
    Nothing,
}

impl TokenRights {
    fn answer(self) -> Result<Arc<dyn Authorizer>, RpcError> {
        match self {
            TokenRights::May(may, ..) => Ok(may),
            TokenRights::Nothing => Err(RpcError::endpoint(NOT_FOUND)),
        }
    }
}

#[derive(Clone)]
struct CachedRights {
    says: TokenRights,
    /// Whether a server has said this. Otherwise, it comes from the down policy.
    is_told: bool,
    /// Whether no server has answered the last request.
    is_alone: bool,
    /// The leader's last answer, and when it was asked. It outlasts the down policy.
    confirmed: Option<(TokenRights, Instant)>,
    until: Instant,
}

impl CachedRights {
    fn confirmed_at(&self) -> Option<Instant> {
        self.confirmed.as_ref().map(|(_, asked)| *asked)
    }

    /// Whether these rights can still be used while the servers are asked in the background.
    fn is_usable(&self, settings: &Acl) -> bool {
        let late = Instant::now().saturating_duration_since(self.until);
        // The servers were unreachable a moment ago, so do not wait for them again.
        let is_alone = self.is_alone && late < RETRY_INTERVAL;
        let is_async = settings.down_policy == AclDown::AsyncCache && late <= ttl(settings);
        let is_async = is_async && !matches!(self.says, TokenRights::Nothing);
        self.is_told && (is_alone || is_async)
    }
}

/// Whether the last answer of a server stays valid while none of them answers.
fn extends(settings: &Acl) -> bool {
    matches!(settings.down_policy, AclDown::ExtendCache | AclDown::AsyncCache)
}

/// How long the answer of a server is valid.
fn ttl(settings: &Acl) -> Duration {
    settings.token_ttl.min(settings.policy_ttl).min(settings.role_ttl)
}

impl AgentTokens {
    /// Creates the cache of a client agent with these settings. `rpc` reaches its servers.
    pub fn new(settings: &Settings, rpc: Rpc) -> Self {
        AgentTokens(Arc::new(TokenCache {
            rpc,
            datacenter: settings.datacenter.clone(),
            settings: settings.acl.clone(),
            known: RwLock::default(),
            turns: Default::default(),
            hasher: RandomState::new(),
        }))
    }

    /// Returns what a token allows now. A cached token may have expired in the meantime.
    async fn says(&self, secret: &str) -> TokenRights {
        match self.look_up(secret).await {
            TokenRights::May(.., expires) if has_ended(expires) => TokenRights::Nothing,
            says => says,
        }
    }

    async fn look_up(&self, secret: &str) -> TokenRights {
        let secret = if secret.is_empty() { ANONYMOUS } else { secret };
        let desk = &self.0;
        let known = read_lock(&desk.known).get(secret).cloned();
        match known {
            Some(known) if Instant::now() < known.until => known.says,
            Some(known) if known.is_usable(&desk.settings) => {
                let says = desk.extend(secret, known);
                self.learn_in_background(secret);
                says
            }
            _ => {
                let arrived = Instant::now();
                let _turn = desk.turns[desk.hasher.hash_one(secret) as usize % TURNS].lock().await;
                let known = read_lock(&desk.known).get(secret).cloned();
                match known {
                    // Another request has looked up the token in the meantime.
                    Some(known) if Instant::now() < known.until || known.confirmed_at() > Some(arrived) => known.says,
                    Some(known) if known.is_alone || known.is_told && extends(&desk.settings) => {
                        match timeout(MAX_WAIT, self.learn_in_background(secret)).await {
                            Ok(Ok(says)) => says,
                            _ => desk.extend(secret, CachedRights { is_alone: true, ..known }),
                        }
                    }
                    _ => desk.learn(secret).await,
                }
            }
        }
    }

    /// Asks the servers about a token, also if the request does not wait for their answer.
    fn learn_in_background(&self, secret: &str) -> JoinHandle<TokenRights> {
        let (desk, secret) = (self.0.clone(), secret.to_owned());
        tokio::spawn(async move { desk.learn(&secret).await })
    }
}

impl Resolver for AgentTokens {
    fn resolve<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<Arc<dyn Authorizer>, RpcError>> {
        Box::pin(async move { self.says(secret).await.answer() })
    }

    fn accessor<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            match self.says(secret).await {
                TokenRights::May(_, accessor, _) if !accessor.is_empty() => Some(accessor),
                _ => None,
            }
        })
    }
}

impl TokenCache {
    /// Asks the servers, and caches their answer. If there is none, the down policy applies.
    async fn learn(self: &Arc<Self>, secret: &str) -> TokenRights {
        let asked = Instant::now();
        let of_any_server = async {
            sleep(LEADER_TIMEOUT).await;
            self.rpc.report_slow(asked);
            let answer = self.ask(secret, true).await;
            if matches!(answer, Ok((TokenRights::Nothing, _))) {
                sleep_until(asked + REFUSAL_TIMEOUT).await;
            }
            answer
        };
        // This goes on if another server answers first, so that the answer of a slow leader counts, too.
        let (cache, own) = (self.clone(), secret.to_owned());
        let of_leader = tokio::spawn(async move {
            let (says, ttl) = cache.ask(&own, false).await?;
            let ttl = if matches!(says, TokenRights::Nothing) { Duration::ZERO } else { ttl };
            let (confirmed, until) = (Some((says.clone(), asked)), Instant::now() + ttl);
            let rights = CachedRights { says, is_told: true, is_alone: false, confirmed, until };
            Ok::<_, RpcError>(cache.keep(&own, asked, |_| rights))
        });
        let unconfirmed = tokio::select! {
            biased;
            answer = of_leader => match answer.unwrap_or(Err(RpcError::NoServers)) {
                Ok(says) => return says,
                Err(error) if error.is_no_leader() => self.ask(secret, true).await,
                Err(error) => Err(error),
            },
            Ok(answer) = of_any_server => Ok(answer),
        };
        if let Err(error) = &unconfirmed {
            log_seldom!(warn, "no server can resolve a token, so acl.down_policy applies: {error}");
        }
        self.keep(secret, asked, |last| self.without_leader(last, unconfirmed.map(|(says, _)| says)))
    }

    /// Returns what applies if the leader has not answered. `unconfirmed` is the answer of any server.
    fn without_leader(&self, last: Option<&CachedRights>, unconfirmed: Result<TokenRights, RpcError>) -> CachedRights {
        let is_unjoined = matches!(unconfirmed, Err(RpcError::NoServers));
        let confirmed = last.and_then(|last| last.confirmed.clone());
        let (says, is_told) = match (unconfirmed, self.settings.down_policy, last) {
            (Ok(says), ..) => (confirmed.as_ref().map_or(says, |(known, _)| known.clone()), true),
            (_, AclDown::Allow, _) => (TokenRights::May(Arc::new(AllowAll), String::new(), None), false),
            (_, AclDown::Deny, _) => (self.nothing_but(AclDefault::Deny), false),
            (_, _, Some(last)) if last.is_told => (last.says.clone(), true),
            _ => (self.nothing_but(self.settings.default_policy), false),
        };
        // An agent that has just started finds its servers within milliseconds. Until then, asking costs nothing.
        let pause = if !is_told && is_unjoined { Duration::ZERO } else { RETRY_INTERVAL };
        CachedRights { says, is_told, is_alone: true, confirmed, until: Instant::now() + pause }
    }

    /// Returns what `last` says, and caches it for some more seconds. If the servers have answered in the meantime,
    /// their answer counts.
    fn extend(&self, secret: &str, last: CachedRights) -> TokenRights {
        let now = Instant::now();
        let mut known = write_lock(&self.known);
        match known.get_mut(secret) {
            Some(new) if now < new.until || new.confirmed_at() > last.confirmed_at() => new.says.clone(),
            Some(old) => {
                *old = CachedRights { until: now + RETRY_INTERVAL, ..last };
                old.says.clone()
            }
            None => last.says,
        }
    }

    /// Caches the result of a request from the time `asked`, which `new` makes from the last one. Returns the rights that
    /// apply now: the leader may have answered this request or a later one in the meantime.
    fn keep(
        &self,
        secret: &str,
        asked: Instant,
        new: impl FnOnce(Option<&CachedRights>) -> CachedRights,
    ) -> TokenRights {
        let mut known = write_lock(&self.known);
        let new = match known.get(secret) {
            Some(last) if last.confirmed_at() >= Some(asked) => return last.says.clone(),
            last => new(last),
        };
        if known.len() >= REMEMBERED && !known.contains_key(secret) {
            // First remove secrets that belong to no token. Otherwise, an attacker who tries many secrets could remove
            // the valid tokens from the cache.
            let least = known.iter().min_by_key(|(_, known)| (matches!(known.says, TokenRights::May(..)), known.until));
            if let Some(least) = least.map(|(secret, _)| secret.clone()) {
                known.remove(&least);
            }
        }
        let says = new.says.clone();
        known.insert(secret.to_owned(), new);
        says
    }

    /// Returns what a token without any rules allows.
    fn nothing_but(&self, default: AclDefault) -> TokenRights {
        TokenRights::May(
            Arc::new(RuleAuthorizer::new(&TokenRules::default(), &self.datacenter, default)),
            String::new(),
            None,
        )
    }

    /// Asks the servers about a token. Returns their answer, and how long it is valid. With `allow_stale`, any server
    /// may answer.
    async fn ask(&self, secret: &str, allow_stale: bool) -> Result<(TokenRights, Duration), RpcError> {
        let ttl = ttl(&self.settings);
        let look_up = LookUp { rpc: &self.rpc, datacenter: &self.datacenter, asker: secret, is_own: true, allow_stale };
        let found = async {
            let Some(token) = look_up.token(secret, "secret").await? else { return Ok((TokenRights::Nothing, ttl)) };
            let parts = look_up.parts(&token).await?;
            let may = RuleAuthorizer::new(&parts, &self.datacenter, self.settings.default_policy);
            Ok::<_, RpcError>((TokenRights::May(Arc::new(may), token.accessor_id, token.expiration_time), ttl))
        };
        match found.await {
            // The servers have answered, so the down policy does not apply. It could allow what the invalid ACL policy
            // denies.
            Err(error) if error.kind() == ErrorKind::InvalidPolicy => {
                log::warn!("a token has no permissions on this agent: {error}");
                Ok((self.nothing_but(AclDefault::Deny), ttl))
            }
            Err(error) if error.kind() == ErrorKind::UnknownToken => Ok((TokenRights::Nothing, ttl)),
            Err(error) if error.kind() == ErrorKind::AclsOff => {
                Ok((TokenRights::May(Arc::new(AllowAll), String::new(), None), OFF_TTL))
            }
            other => other,
        }
    }
}

/// Asks the servers for a token with its policies and identities.
pub struct LookUp<'a> {
    pub rpc: &'a Rpc,
    pub datacenter: &'a str,
    /// Secret of the token that is used for the requests.
    pub asker: &'a str,
    /// Whether the token asks about itself. Otherwise, it needs the right to read ACLs.
    pub is_own: bool,
    /// Whether any server may answer. Otherwise, the leader confirms the answer with a majority.
    pub allow_stale: bool,
}

impl LookUp<'_> {
    fn options(&self) -> QueryOptions {
        let (token, allow_stale) = (self.asker.to_owned(), self.allow_stale);
        QueryOptions { token, allow_stale, require_consistent: !allow_stale, ..QueryOptions::default() }
    }

    /// Returns the token with this ID. `kind` is `secret` or `accessor`.
    pub async fn token(&self, id: &str, kind: &str) -> Result<Option<AclToken>, RpcError> {
        let request = AclTokenReadRequest {
            datacenter: self.datacenter.to_owned(),
            token_id: id.to_owned(),
            id_type: kind.to_owned(),
            options: self.options(),
        };
        Ok(self.rpc.call::<_, AclTokenReply>("ACL.TokenRead", &request).await?.token)
    }

    /// Returns what decides the rights of a token: all identities of the token and its roles, and their policies that
    /// are valid in this datacenter.
    pub async fn parts(&self, token: &AclToken) -> Result<TokenRules, RpcError> {
        let request = AclBatchRequest {
            datacenter: self.datacenter.to_owned(),
            options: self.options(),
            ..AclBatchRequest::default()
        };
        let (of_roles, of_policies) = match self.is_own {
            true => ("ACL.RoleResolve", "ACL.PolicyResolve"),
            false => ("ACL.RoleBatchRead", "ACL.PolicyBatchRead"),
        };
        let ids = |links: &Option<Vec<AclLink>>| links.iter().flatten().map(|link| link.id.clone()).collect::<Vec<_>>();
        let role_ids = ids(&token.roles);
        let roles: Vec<AclRole> = match role_ids.is_empty() {
            true => Vec::new(),
            false => {
                let request = AclBatchRequest { role_ids: Some(role_ids), ..request.clone() };
                self.rpc.call::<_, AclRolesReply>(of_roles, &request).await?.roles.unwrap_or_default()
            }
        };
        let mut policy_ids = ids(&token.policies);
        policy_ids.extend(roles.iter().flat_map(|role| ids(&role.policies)));
        policy_ids.sort_unstable();
        policy_ids.dedup();
        let mut parts = TokenRules::without_policies(token, &roles);
        if policy_ids.is_empty() {
            parts.policies.extend(of_old(token)?.map(Arc::new));
            return Ok(parts);
        }
        let request = AclBatchRequest { policy_ids: Some(policy_ids), ..request };
        let reply: AclPolicyBatchReply = self.rpc.call(of_policies, &request).await?;
        for policy in reply.policies.unwrap_or_default() {
            let datacenters = policy.datacenters.as_ref().filter(|all| !all.is_empty());
            if datacenters.is_none_or(|all| all.iter().any(|one| one.eq_ignore_ascii_case(self.datacenter))) {
                let rules =
                    Rules::parse_stored(&policy.rules, policy.syntax).map_err(|error| unread(&policy.name, &error))?;
                parts.policies.push(Arc::new(rules.named(policy.name)));
            }
        }
        Ok(parts)
    }
}

/// Creates the error for an invalid policy. We must not ignore such a policy: without its `deny` rules, the token could
/// allow more than it should.
fn unread(policy: &str, error: &RulesError) -> RpcError {
    RpcError::endpoint(format!("ACL policy {policy:?}: {error}"))
}

/// Returns the rules of a token that was created with the API from before Consul 1.4. Such a token has its own rules
/// instead of policies.
fn of_old(token: &AclToken) -> Result<Option<Rules>, RpcError> {
    const NAME: &str = "legacy-policy";
    match token.kind.as_str() {
        "management" => {
            let (all, write) =
                (Rule { prefix: [(String::new(), Verdict::Write)].into(), ..Rule::default() }, Verdict::Write);
            let [agent, event, key, node, query, service, session] = [0; 7].map(|_| all.clone());
            let (acl, keyring, operator) = (Some(write), Some(write), Some(write));
            let named = Rules { agent, event, key, node, query, service, session, intention: all, ..Rules::default() };
            Ok(Some(Rules { acl, keyring, operator, ..named }.named(NAME)))
        }
        "client" => {
            let rules = Rules::parse_stored(&token.rules, 1).map_err(|error| unread(NAME, &error))?;
            Ok(Some(rules.named(NAME)))
        }
        _ => Ok(None),
    }
}

/// Decides what requests may do on this agent. Also knows the agent's recovery token, which no server knows.
pub struct AgentResolver {
    own: Arc<OwnTokens>,
    recovery: Arc<dyn Authorizer>,
    others: Arc<dyn Resolver>,
}

impl AgentResolver {
    /// Creates the gate of an agent with these settings and tokens. `others` knows all other tokens.
    pub fn new(settings: &Settings, own: Arc<OwnTokens>, others: Arc<dyn Resolver>) -> Self {
        let write = |name: &str| Rule { exact: [(name.to_owned(), Verdict::Write)].into(), ..Rule::default() };
        let read_all = Rule { prefix: [(String::new(), Verdict::Read)].into(), ..Rule::default() };
        let rules = Rules { agent: write(&settings.node_name), node: read_all, ..Rules::default() };
        let parts = TokenRules { policies: vec![Arc::new(rules)], ..TokenRules::default() };
        AgentResolver {
            own,
            recovery: Arc::new(RuleAuthorizer::new(&parts, &settings.datacenter, AclDefault::Deny)),
            others,
        }
    }
}

impl Resolver for AgentResolver {
    fn resolve<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<Arc<dyn Authorizer>, RpcError>> {
        match self.own.is_recovery(secret) {
            true => Box::pin(std::future::ready(Ok(self.recovery.clone()))),
            false => self.others.resolve(secret),
        }
    }

    fn accessor<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Option<String>> {
        match self.own.is_recovery(secret) {
            true => Box::pin(std::future::ready(Some("agent recovery token".to_owned()))),
            false => self.others.accessor(secret),
        }
    }
}

#[cfg(test)]
mod tests;

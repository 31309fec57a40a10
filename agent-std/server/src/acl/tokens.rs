//! The tokens of a server. It looks them up in its own store, and caches what each of them allows until the tables
//! change.
//!
//! Outside the primary datacenter, the store may not have the tokens that are valid in all datacenters. The server then
//! caches those of the primary datacenter for some time, see `primary_tokens`.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock, RwLock, atomic::Ordering},
    time::Duration,
};

use agent_base::{
    model::{AclLink, AclPolicy, AclReplicationStatus, AclRole, AclToken, GoTime},
    number::AtomicU64,
    sync::{lock, read_lock, write_lock},
};
use agent_config::{Acl, AclDefault, AclDown, Settings, secret::Secret};
use agent_rpc::{
    RpcError,
    acl::{NOT_FOUND, RuleAuthorizer, Rules, TokenRules, has_ended},
    authorizer::{AllowAll, Authorizer, Tokens},
};
use agent_store::{
    acl_builtin::{self, ANONYMOUS_SECRET, CLIENT, MANAGEMENT},
    state::{AclTables, State, Store},
};
use tokio::{sync::mpsc, time::Instant};

use super::{
    at_site::AtSite,
    new_tokens::NewTokens,
    published_keys::{Fetch, PublishedKeys},
};
use crate::channel::BoardKeys;

/// Maximum number of tokens in the cache for the store, and in the cache for tokens of the primary datacenter. A full
/// cache is emptied. The leader needs the token of every remote board for each of its heartbeats.
const REMEMBERED: usize = 32_768;
/// Minimum time for which a cached token is valid. The request that has waited for the token must still find it.
const SHORTEST_TTL: Duration = Duration::from_secs(1);
/// Time for which the down policy applies, or an old answer is used, until the primary datacenter is asked again.
const DOWN_POLICY_TTL: Duration = Duration::from_secs(5);

/// The tokens of a cluster, as one of its servers knows them.
pub struct ServerTokens {
    /// The settings for ACLs.
    pub settings: Acl,
    /// The datacenter of this server.
    pub datacenter: String,
    /// The primary datacenter, which manages the ACLs.
    pub primary: String,
    /// The data directory, where an operator can create a file that allows a new bootstrap.
    pub data_dir: Option<PathBuf>,
    /// The state of the replication from the primary datacenter.
    pub replication: Mutex<AclReplicationStatus>,
    /// The token for this replication. It can be set while the agent runs.
    pub replication_token: RwLock<Secret>,
    /// The keys of auth methods that name a URL instead of keys.
    pub published_keys: PublishedKeys,
    /// Whether this server accepts the encrypted channel of boards.
    pub(crate) has_channel: bool,
    /// The tokens that are keys of that channel.
    pub(crate) board_keys: BoardKeys,
    /// Tokens that only the leader has stored so far.
    pub(super) new_tokens: NewTokens,
    store: Arc<Store>,
    known: RwLock<StoredRights>,
    cached_tokens: RwLock<HashMap<String, CachedToken>>,
    /// Receives the secrets of cached tokens that have to be renewed. They remain valid until there is an answer.
    overdue: OnceLock<mpsc::Sender<String>>,
}

/// What the tokens in the store allow.
#[derive(Default)]
struct StoredRights {
    /// The state of the store from which this was computed: the indexes of the policies, the roles, and the last
    /// restore. Changes of tokens are detected with [`Remembered::seen`].
    made_of: [u64; 3],
    tokens: HashMap<String, Remembered>,
    /// Deleted tokens are removed when there are this many entries, so that logins do not fill the cache.
    sweep_at: usize,
    /// Parsed rules by the ID of their policy.
    rules: HashMap<String, Arc<Rules>>,
}

struct Remembered {
    token: Arc<AclToken>,
    may: Arc<dyn Authorizer>,
    /// The last index of the token table at which the token had not changed.
    seen: AtomicU64,
}

/// What a token of the primary datacenter allows.
#[derive(Clone)]
struct CachedToken {
    accessor: String,
    may: Arc<dyn Authorizer>,
    expires: Option<GoTime>,
    until: Instant,
    /// What the primary datacenter has sent. `None` if the down policy decides.
    source: Option<Arc<Source>>,
    /// The state of the copied policies and roles, see [`State::acl_stamp`]. If it changes, so may the rights.
    made_of: [u64; 3],
}

impl CachedToken {
    /// What the down policy allows to any token.
    fn without_source(may: Arc<dyn Authorizer>, until: Instant) -> Self {
        CachedToken { accessor: String::new(), may, expires: None, until, source: None, made_of: [0; 3] }
    }
}

/// A token with its policies and roles.
struct Source {
    token: AclToken,
    policies: Vec<AclPolicy>,
    roles: Vec<AclRole>,
}

impl ServerTokens {
    /// Creates the tokens of a server with these settings and this store. `fetch` gets documents of identity providers.
    pub fn new(settings: &Settings, store: Arc<Store>, fetch: Fetch) -> Self {
        ServerTokens {
            settings: settings.acl.clone(),
            datacenter: settings.datacenter.clone(),
            primary: settings.primary_datacenter.clone(),
            data_dir: settings.data_dir.clone(),
            replication: Mutex::default(),
            replication_token: RwLock::new(settings.acl.tokens.replication.clone()),
            published_keys: PublishedKeys::new(fetch),
            has_channel: settings.board_channel,
            board_keys: BoardKeys::default(),
            new_tokens: NewTokens::default(),
            store,
            known: RwLock::default(),
            cached_tokens: RwLock::default(),
            overdue: OnceLock::new(),
        }
    }

    /// Whether everything is allowed that no rule is about.
    pub fn allows_by_default(&self) -> bool {
        self.settings.default_policy == AclDefault::Allow
    }

    /// Whether this datacenter manages the policies, the roles, and the tokens that are valid in all datacenters.
    pub fn is_primary(&self) -> bool {
        self.primary.eq_ignore_ascii_case(&self.datacenter)
    }

    /// Whether this datacenter stores tokens.
    pub fn has_tokens(&self) -> bool {
        self.is_primary() || self.settings.token_replication
    }

    /// Whether the store has all tokens, as far as the leader knows. Outside the primary datacenter, it must have copied them.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_primary() || lock(&self.replication).replicated_token_index > 0
    }

    /// Returns the judge for a token in the store. It is for requests that need the rules of the token.
    pub fn judge_of(&self, secret: &str) -> Result<RuleAuthorizer, RpcError> {
        let state = self.store.state();
        let token = state.acl().token(secret).filter(|token| !has_ended(token.expiration_time));
        let token = token.ok_or_else(|| RpcError::endpoint(NOT_FOUND))?;
        let parts = self.compose(state.acl(), token, &mut HashMap::new())?;
        Ok(RuleAuthorizer::new(&parts, &self.datacenter, self.settings.default_policy))
    }

    pub(super) fn judge(&self, parts: &TokenRules) -> Arc<dyn Authorizer> {
        let rules = RuleAuthorizer::new(parts, &self.datacenter, self.settings.default_policy);
        match parts.site.clone() {
            Some(site) => Arc::new(AtSite { site, rules, store: Arc::clone(&self.store) }),
            None => Arc::new(rules),
        }
    }

    /// Returns the policies and identities of a token and its roles, as far as they are valid in this datacenter.
    fn compose(
        &self,
        acl: &AclTables,
        token: &AclToken,
        rules: &mut HashMap<String, Arc<Rules>>,
    ) -> Result<TokenRules, RpcError> {
        let roles: Vec<_> = token.roles.iter().flatten().filter_map(|link| acl.roles.get(&link.id)).collect();
        let links = token.policies.iter().chain(roles.iter().filter_map(|role| role.policies.as_ref())).flatten();
        let mut policies: Vec<&Arc<AclPolicy>> = links.filter_map(|link| acl.policies.get(&link.id)).collect();
        policies.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        policies.dedup_by(|a, b| a.id == b.id);
        let mut parts = TokenRules::without_policies(token, roles.iter().map(|role| &***role));
        let is_bare = policies.is_empty() && parts.services.is_empty() && parts.nodes.is_empty();
        for policy in policies.into_iter().filter(|policy| self.is_here(policy)) {
            if let Some(known) = rules.get(&policy.id) {
                parts.policies.push(Arc::clone(known));
                continue;
            }
            let read = Arc::new(parse(policy)?);
            rules.insert(policy.id.clone(), Arc::clone(&read));
            parts.policies.push(read);
        }
        // Tokens from before Consul 1.4 have their own rules instead of policies.
        if is_bare && [MANAGEMENT, CLIENT].contains(&token.kind.as_str()) {
            let own =
                AclPolicy { name: "legacy-policy".into(), rules: token.rules.clone(), syntax: 1, ..<_>::default() };
            let policy = if token.kind == MANAGEMENT { acl_builtin::global_management() } else { own };
            parts.policies.push(Arc::new(parse(&policy)?));
        }
        Ok(parts)
    }

    fn is_here(&self, policy: &AclPolicy) -> bool {
        let datacenters = policy.datacenters.as_ref().filter(|all| !all.is_empty());
        datacenters.is_none_or(|all| all.iter().any(|one| one.eq_ignore_ascii_case(&self.datacenter)))
    }

    /// Returns what a token in the store allows, if the cache knows it and is up to date.
    fn remembered(&self, state: &State, secret: &str) -> Option<Arc<dyn Authorizer>> {
        let [index, made_of @ ..] = state.acl_stamp();
        let known = read_lock(&self.known);
        let remembered = known.tokens.get(secret).filter(|_| known.made_of == made_of)?;
        if remembered.seen.load(Ordering::Relaxed) != index {
            // A token has changed since then, but usually it is another one.
            state.acl().token(secret).filter(|token| Arc::ptr_eq(token, &remembered.token))?;
            remembered.seen.store(index, Ordering::Relaxed);
        }
        (!has_ended(remembered.token.expiration_time)).then(|| Arc::clone(&remembered.may))
    }

    /// Looks up a token in the store. Returns `None` if the store has no token with this secret.
    fn look_up(&self, state: &State, secret: &str) -> Result<Option<Arc<dyn Authorizer>>, RpcError> {
        let Some(token) = state.acl().token(secret) else { return Ok(None) };
        if has_ended(token.expiration_time) {
            return Err(RpcError::endpoint(NOT_FOUND));
        }
        let [index, made_of @ ..] = state.acl_stamp();
        let mut known = write_lock(&self.known);
        if known.made_of != made_of {
            *known = StoredRights { made_of, ..StoredRights::default() };
        }
        let may = self.judge(&self.compose(state.acl(), token, &mut known.rules)?);
        if known.tokens.len() >= known.sweep_at {
            known.tokens.retain(|secret, _| state.acl().token(secret).is_some());
            known.sweep_at = 2 * known.tokens.len() + 1;
        }
        if known.tokens.len() >= REMEMBERED {
            known.tokens.clear();
        }
        let remembered = Remembered { token: Arc::clone(token), may: Arc::clone(&may), seen: index.into() };
        known.tokens.insert(secret.to_owned(), remembered);
        Ok(Some(may))
    }

    /// How long the answer of the primary datacenter about a token is valid.
    fn ttl(&self) -> Duration {
        let Acl { token_ttl, policy_ttl, role_ttl, .. } = self.settings;
        token_ttl.min(policy_ttl).min(role_ttl).max(SHORTEST_TTL)
    }

    /// Returns what a cached token allows, while it is valid.
    fn cached_rights(&self, secret: &str) -> Option<Arc<dyn Authorizer>> {
        self.judge_again(secret);
        {
            let cached_tokens = read_lock(&self.cached_tokens);
            let cached = cached_tokens.get(secret).filter(|cached| !has_ended(cached.expires))?;
            if Instant::now() < cached.until {
                return Some(Arc::clone(&cached.may));
            }
        }
        // The token can still be used for one more TTL if a background task renews it. The first request asks for that,
        // and the others find the token in the cache until then. After that, requests wait for the primary datacenter.
        let overdue = self.overdue.get().filter(|_| self.settings.down_policy == AclDown::AsyncCache)?;
        // Look again, because the token may have been renewed or removed in the meantime.
        let mut cached_tokens = write_lock(&self.cached_tokens);
        let cached = cached_tokens.get_mut(secret).filter(|cached| !has_ended(cached.expires))?;
        let now = Instant::now();
        if now > cached.until + self.ttl() {
            return None;
        }
        if now >= cached.until {
            cached.until = now + DOWN_POLICY_TTL;
            overdue.try_send(secret.to_owned()).ok()?;
        }
        Some(Arc::clone(&cached.may))
    }

    /// Returns a channel with the secrets of cached tokens that have to be renewed in the background. Only the
    /// channel from the first call receives them.
    pub fn overdue(&self) -> mpsc::Receiver<String> {
        let (tell, told) = mpsc::channel(64);
        let _ = self.overdue.set(tell);
        told
    }

    /// Stores a token that the primary datacenter has sent.
    pub fn cache_token(&self, token: &AclToken, policies: Vec<AclPolicy>, roles: Vec<AclRole>) -> Result<(), RpcError> {
        let state = self.store.state();
        let [_, made_of @ ..] = state.acl_stamp();
        let source = Source { token: token.clone(), policies, roles };
        let may = self.rights(&state, &source)?;
        let until = Instant::now() + self.ttl();
        let (accessor, expires) = (token.accessor_id.clone(), token.expiration_time);
        self.cache(
            &token.secret_id,
            CachedToken { accessor, may, expires, until, source: Some(source.into()), made_of },
        );
        Ok(())
    }

    /// Returns what a token of the primary datacenter allows here. As in Consul, the copies of its policies and roles
    /// in the store have priority over those that came with it. The primary datacenter only sends what is valid there.
    fn rights(&self, state: &State, source: &Source) -> Result<Arc<dyn Authorizer>, RpcError> {
        let (copies, token, mut tables) = (state.acl(), &source.token, AclTables::default());
        source.policies.iter().cloned().for_each(|policy| tables.policies.insert(policy));
        source.roles.iter().cloned().for_each(|role| tables.roles.insert(role));
        let mut linked: Vec<&AclLink> = token.policies.iter().flatten().collect();
        linked.extend(source.roles.iter().flat_map(|role| &role.policies).flatten());
        for link in token.roles.iter().flatten() {
            if let Some(role) = copies.roles.get(&link.id) {
                tables.roles.insert((**role).clone());
                linked.extend(role.policies.iter().flatten());
            }
        }
        for policy in linked.into_iter().filter_map(|link| copies.policies.get(&link.id)) {
            tables.policies.insert((**policy).clone());
        }
        Ok(self.judge(&self.compose(&tables, token, &mut HashMap::new())?))
    }

    /// Judges a cached token again if policies or roles have been copied since then.
    fn judge_again(&self, secret: &str) {
        let state = self.store.state();
        let [_, made_of @ ..] = state.acl_stamp();
        let is_old = |cached: &CachedToken| cached.made_of != made_of;
        if !read_lock(&self.cached_tokens).get(secret).is_some_and(is_old) {
            return;
        }
        let mut cached_tokens = write_lock(&self.cached_tokens);
        if let Some(cached) = cached_tokens.get_mut(secret) {
            if let Some(source) = &cached.source {
                cached.may = self.rights(&state, source).unwrap_or_else(|_| self.none(AclDefault::Deny));
            }
            cached.made_of = made_of;
        }
    }

    /// Denies everything to a token for some time, because its policies cannot be read.
    pub fn cache_denial(&self, secret: &str) {
        let (may, until) = (self.none(AclDefault::Deny), Instant::now() + DOWN_POLICY_TTL);
        self.cache(secret, CachedToken::without_source(may, until));
    }

    fn cache(&self, secret: &str, cached: CachedToken) {
        let mut cached_tokens = write_lock(&self.cached_tokens);
        if cached_tokens.len() >= REMEMBERED {
            cached_tokens.retain(|_, cached| Instant::now() < cached.until);
            if cached_tokens.len() >= REMEMBERED {
                cached_tokens.clear();
            }
        }
        cached_tokens.insert(secret.to_owned(), cached);
    }

    /// Removes a token that the primary datacenter does not know.
    pub fn forget(&self, secret: &str) {
        write_lock(&self.cached_tokens).remove(secret);
    }

    /// Applies the down policy to a token for some time, because the primary datacenter does not answer. Returns
    /// `false` if the policy extends the last answer, but the token has expired since then.
    pub fn apply_down_policy(&self, secret: &str) -> bool {
        self.judge_again(secret);
        let last = read_lock(&self.cached_tokens).get(secret).cloned();
        let until = Instant::now() + DOWN_POLICY_TTL;
        let anybody = |may| CachedToken::without_source(may, until);
        let by_default = |default| anybody(self.none(default));
        let cached = match self.settings.down_policy {
            AclDown::Allow => anybody(Arc::new(AllowAll)),
            AclDown::Deny => by_default(AclDefault::Deny),
            _ if last.as_ref().is_some_and(|last| has_ended(last.expires)) => return false,
            AclDown::ExtendCache | AclDown::AsyncCache => match last {
                Some(last) => CachedToken { until, ..last },
                None => by_default(self.settings.default_policy),
            },
        };
        self.cache(secret, cached);
        true
    }

    /// Returns what a token without any rules allows.
    fn none(&self, default: AclDefault) -> Arc<dyn Authorizer> {
        Arc::new(RuleAuthorizer::new(&TokenRules::default(), &self.datacenter, default))
    }
}

fn parse(policy: &AclPolicy) -> Result<Rules, RpcError> {
    let rules = Rules::parse_stored(&policy.rules, policy.syntax);
    // We must not ignore an invalid policy: without its `deny` rules, the token could allow more than it should.
    let rules = rules.map_err(|error| RpcError::endpoint(format!("ACL policy {:?}: {error}", policy.name)))?;
    Ok(rules.named(&policy.name))
}

impl Tokens for ServerTokens {
    fn authorizer(&self, secret: &str) -> Result<Arc<dyn Authorizer>, RpcError> {
        let secret = if secret.is_empty() { ANONYMOUS_SECRET } else { secret };
        let state = self.store.state();
        if let Some(may) = self.remembered(&state, secret) {
            return Ok(may);
        }
        if let Some(may) = self.look_up(&state, secret)? {
            return Ok(may);
        }
        if let Some(token) = self.new_tokens.get(&state, secret) {
            return Ok(token.may);
        }
        if !self.is_primary() {
            return self.cached_rights(secret).ok_or_else(|| RpcError::endpoint(NOT_FOUND));
        }
        // Until the first leader has created the anonymous token, the default policy applies.
        let is_anonymous = secret == ANONYMOUS_SECRET;
        if is_anonymous { Ok(self.none(self.settings.default_policy)) } else { Err(RpcError::endpoint(NOT_FOUND)) }
    }

    fn accessor(&self, secret: &str) -> Option<String> {
        let secret = if secret.is_empty() { ANONYMOUS_SECRET } else { secret };
        let state = self.store.state();
        let own = state.acl().token(secret).map(|token| token.accessor_id.clone());
        let own = own.or_else(|| Some(self.new_tokens.get(&state, secret)?.accessor));
        let cached_tokens = || {
            let cached_tokens = read_lock(&self.cached_tokens);
            cached_tokens.get(secret).map(|cached| cached.accessor.clone())
        };
        own.or_else(cached_tokens).filter(|accessor| !accessor.is_empty())
    }
}

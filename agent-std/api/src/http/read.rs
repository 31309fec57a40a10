//! Code that all reads share: consistency, blocking, and the headers of their answers (http.md §1.1–§1.3).

use std::time::Duration;

use agent_base::{
    go_duration, long_work,
    model::{
        AllConfigEntriesReply, CaRootsReply, CheckServiceNodesReply, ConfigEntriesReply, ConfigEntryReply,
        CoordinatesReply, DirEntriesReply, DiscoveryChainReply, HealthChecksReply, IntentionMatchesReply,
        IntentionsReply, KeysReply, Map, Nanos, NodeServiceListReply, NodeServicesReply, NodesReply, QueriesReply,
        QueryExecuteReply, QueryExplainReply, QueryMeta, QueryOptions, QuerySource, ServiceNodesReply, ServicesReply,
        SessionsReply, TxnReadReply,
    },
    msgpack,
};
use agent_config::Settings;
use agent_rpc::RpcError;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::{
    Api, cache,
    reply::{HttpError, Reply},
    server::ApiRequest,
};

/// The defaults of `default_query_time` and `max_query_time`.
const DEFAULT_WAIT: Duration = Duration::from_secs(300);
const MAX_WAIT: Duration = Duration::from_secs(600);
/// How much time a blocking read has beyond its wait and the sixteenth that servers may add to it. After that, the
/// current state is read instead.
const DELAY: Duration = Duration::from_secs(1);

/// A reply that is sent with index headers.
pub trait Indexed: DeserializeOwned + 'static {
    /// The values of these headers.
    fn meta(&self) -> &QueryMeta;
}

/// Implements [`Indexed`] for replies with a field `meta`.
macro_rules! indexed {
    ($($name:ident),*) => {$(
        impl Indexed for $name {
            fn meta(&self) -> &QueryMeta {
                &self.meta
            }
        }
    )*};
}
pub(super) use indexed;

indexed!(
    AllConfigEntriesReply,
    CaRootsReply,
    CheckServiceNodesReply,
    ConfigEntriesReply,
    ConfigEntryReply,
    CoordinatesReply,
    DirEntriesReply,
    DiscoveryChainReply,
    HealthChecksReply,
    IntentionMatchesReply,
    IntentionsReply,
    KeysReply,
    NodeServiceListReply,
    NodeServicesReply,
    NodesReply,
    QueriesReply,
    QueryExecuteReply,
    QueryExplainReply,
    ServiceNodesReply,
    ServicesReply,
    SessionsReply,
    TxnReadReply
);

impl Api {
    /// Calls a method of the cluster with the options of the request. `args` puts them into the arguments of the
    /// method. Errors have index headers too, as in Consul.
    pub(super) async fn read<A, R>(
        &self,
        ask: &ApiRequest,
        method: &'static str,
        args: impl Fn(QueryOptions) -> A,
    ) -> Result<R, HttpError>
    where
        A: Serialize + Send + Sync + 'static,
        R: Indexed,
    {
        let options = options(self, ask)?;
        Box::pin(self.read_with(options, method, args))
            .await
            .map_err(|error| HttpError { indexed: true, ..error.into() })
    }

    /// Like [`Api::read`], but answers requests with `?cached` from the agent's cache.
    pub(super) async fn read_cached<A, R>(
        &self,
        ask: &ApiRequest,
        method: &'static str,
        kind: cache::Refresh,
        args: impl Fn(QueryOptions) -> A + Clone + Send + Sync + 'static,
    ) -> Result<(R, Option<cache::From>), HttpError>
    where
        A: Serialize + Send + Sync + 'static,
        R: Indexed,
    {
        if !ask.params.has("cached") {
            return Ok((self.read(ask, method, args).await?, None));
        }
        let asked = options(self, ask)?;
        let wish = wish(ask, &asked)?;
        let read = Box::pin(self.cached(method, kind, asked, &wish, args)).await;
        let (reply, from) = read.map_err(|error| HttpError { indexed: true, ..error.into() })?;
        Ok((reply, Some(from)))
    }

    /// Answers a read from the agent's cache. Of the options, only the token and the filter count.
    pub(super) async fn cached<A: Serialize, R: DeserializeOwned>(
        &self,
        method: &'static str,
        kind: cache::Refresh,
        asked: QueryOptions,
        wish: &cache::Accepts,
        args: impl Fn(QueryOptions) -> A + Send + Sync + 'static,
    ) -> Result<(R, cache::From), RpcError> {
        // As in Consul, any server may answer a request for services. A default read would not be enough for trust: a
        // new leader of Consul answers those before it has applied its log.
        let require_consistent = kind == cache::Refresh::Trusted;
        let (token, filter, allow_stale) = (asked.token, asked.filter, !require_consistent);
        let base = QueryOptions { token, filter, allow_stale, require_consistent, ..QueryOptions::default() };
        let call = cache::Call {
            method,
            args: Box::new(move |min_query_index, wait| {
                let mut bytes = Vec::new();
                let max_query_time = if min_query_index > 0 { wait.into() } else { Nanos(0) };
                msgpack::append_sparse(
                    &mut bytes,
                    &args(QueryOptions { min_query_index, max_query_time, ..base.clone() }),
                )?;
                Ok(bytes)
            }),
        };
        let (reply, from) = self.cache.read(&self.rpc, call, kind, wish).await?;
        long_work::begins_with(reply.len()).await;
        Ok((msgpack::from_slice(&reply)?, from))
    }

    /// Makes a call that cannot block. Requests with `?cached` are answered from the agent's cache.
    pub(super) async fn plain<A, R>(
        &self,
        ask: &ApiRequest,
        method: &'static str,
        args: &A,
    ) -> Result<(R, Option<cache::From>), HttpError>
    where
        A: Serialize + Sync,
        R: DeserializeOwned + 'static,
    {
        let wish = wish(ask, &QueryOptions::default())?;
        if !ask.params.has("cached") {
            return Ok((self.rpc.call(method, args).await?, None));
        }
        let mut bytes = Vec::new();
        msgpack::append_sparse(&mut bytes, args).map_err(RpcError::from)?;
        let call = cache::Call { method, args: Box::new(move |_, _| Ok(bytes.clone())) };
        let (reply, from) = self.cache.read(&self.rpc, call, cache::Refresh::Plain, &wish).await?;
        Ok((msgpack::from_slice(&reply).map_err(RpcError::from)?, Some(from)))
    }

    /// Makes a read whose answer is not older than the options allow.
    pub(super) async fn read_with<A, R>(
        &self,
        options: QueryOptions,
        method: &'static str,
        args: impl Fn(QueryOptions) -> A,
    ) -> Result<R, RpcError>
    where
        A: Serialize + Send + Sync + 'static,
        R: Indexed,
    {
        let most = options.max_stale_duration;
        // If the answer is too old, the leader is asked again. The arguments for this are only created if they may be
        // needed, so that other requests take less memory while they wait.
        let again = (options.allow_stale && most > Nanos(0)).then(|| {
            let fresh = QueryOptions { allow_stale: false, max_stale_duration: Nanos(0), ..options.clone() };
            Box::new(args(fresh))
        });
        let reply: R = if options.min_query_index == 0 {
            // Calls to servers have time limits of their own.
            self.rpc.call_by_value(method, args(options)).await?
        } else {
            // If a server fails, the read continues on another one, where the wait begins again. So when the time is
            // over, ask for the current state.
            let wait = wait_here(&options);
            let now = QueryOptions { min_query_index: 0, max_query_time: Nanos(0), ..options.clone() };
            match timeout(wait + wait / 16 + DELAY, self.rpc.call_by_value(method, args(options))).await {
                Ok(reply) => reply?,
                // Box this future, so that a waiting read does not reserve memory for it.
                Err(_) => Box::pin(self.rpc.call_by_value(method, args(now))).await?,
            }
        };
        match again {
            Some(args) if reply.meta().last_contact > most => self.rpc.call(method, &*args).await,
            _ => Ok(reply),
        }
    }

    /// Returns the datacenter that a request is for.
    pub(super) fn datacenter(&self, ask: &ApiRequest) -> String {
        // Newer clients use the long name.
        let mut given = ["dc", "datacenter"].iter().map(|name| ask.params.first(name));
        given.find(|name| !name.is_empty()).unwrap_or(&self.settings.datacenter).to_owned()
    }

    /// Returns the node from which `?near=` measures distances.
    pub(super) fn source(&self, ask: &ApiRequest) -> QuerySource {
        let node = match ask.params.first("near") {
            "" => return QuerySource::default(),
            "_agent" => self.settings.node_name.clone(),
            given => given.to_owned(),
        };
        // Always use our own datacenter. Another datacenter does not know the node, and does not sort then.
        QuerySource { datacenter: self.settings.datacenter.clone(), node, ..QuerySource::default() }
    }
}

/// `?node-meta=k:v`, repeatable.
pub(super) fn node_meta(ask: &ApiRequest) -> Option<Map<String>> {
    let pairs: Map<String> = ask
        .params
        .all("node-meta")
        .map(|pair| {
            let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
            (key.to_owned(), value.to_owned())
        })
        .collect();
    (!pairs.is_empty()).then_some(pairs)
}

/// Returns the options from the query string and the headers.
///
/// # Errors
/// 400 if an option is malformed or contradicts another one.
pub(super) fn options(api: &Api, ask: &ApiRequest) -> Result<QueryOptions, HttpError> {
    let params = &ask.params;
    let wait = match params.first("wait") {
        "" => None,
        text => Some(duration(text).ok_or_else(|| HttpError::bad("Invalid wait time"))?),
    };
    let index = match params.first("index") {
        "" => 0,
        text => text.parse().map_err(|_| HttpError::bad("Invalid index"))?,
    };
    let mut options = QueryOptions {
        token: ask.token.clone(),
        min_query_index: index,
        allow_stale: params.has("stale") || takes_older(ask),
        require_consistent: params.has("consistent"),
        filter: params.first("filter").to_owned(),
        ..QueryOptions::default()
    };
    if index > 0 {
        // As in Consul, a wait of zero means the default.
        let wait = wait.map(Nanos::duration).filter(|wait| !wait.is_zero());
        options.max_query_time = longest_wait(&api.settings, wait).into();
    }
    let oldest = params.first("max_stale");
    if !oldest.is_empty() {
        options.max_stale_duration =
            duration(oldest).ok_or_else(|| HttpError::bad(format!("Invalid max_stale value {oldest:?}")))?;
    }
    if let Some(most) = usual_age(ask) {
        options.max_stale_duration = most.into();
        options.allow_stale = true;
    }
    if options.allow_stale && options.require_consistent {
        return Err(HttpError::bad("Cannot specify ?stale with ?consistent, conflicting semantics."));
    }
    if params.has("cached") && options.require_consistent {
        return Err(HttpError::bad("Cannot specify ?cached with ?consistent, conflicting semantics."));
    }
    // Refuse a malformed header, even if the cache is not used.
    wish(ask, &options)?;
    Ok(options)
}

/// Returns the options for another read of the same request. It does not wait, because the first one has done that.
///
/// # Errors
/// As [`options`].
pub(super) fn options_at_once(api: &Api, ask: &ApiRequest) -> Result<QueryOptions, HttpError> {
    let QueryOptions { token, allow_stale, require_consistent, .. } = options(api, ask)?;
    Ok(QueryOptions { token, allow_stale, require_consistent, ..QueryOptions::default() })
}

fn duration(text: &str) -> Option<Nanos> {
    go_duration::parse_duration(text).ok().filter(|span| span.0 >= 0)
}

/// Whether `?max_stale=` allows a stale answer. A value of 0 does not.
fn takes_older(ask: &ApiRequest) -> bool {
    duration(ask.params.first("max_stale")).is_some_and(|most| most > Nanos(0))
}

/// Returns how long a blocking read waits. If the settings of a client agent are Consul's defaults, the server decides,
/// because its settings apply to all clients. Zero means the server's default.
fn longest_wait(settings: &Settings, asked: Option<Duration>) -> Duration {
    let leaves = |own: Duration, default: Duration| !settings.server && own == default;
    let wait = match asked {
        Some(wait) => wait,
        None if leaves(settings.default_query_time, DEFAULT_WAIT) => return Duration::ZERO,
        None => settings.default_query_time,
    };
    if leaves(settings.max_query_time, MAX_WAIT) { wait } else { wait.min(settings.max_query_time) }
}

/// Returns how long a read waits if this agent answers it itself.
pub(super) fn wait_here(options: &QueryOptions) -> Duration {
    match options.max_query_time.duration() {
        Duration::ZERO if options.min_query_index > 0 => DEFAULT_WAIT,
        wait => wait,
    }
}

/// Returns the maximum age of the answer from the settings, unless the request says how consistent the answer must be.
fn usual_age(ask: &ApiRequest) -> Option<Duration> {
    let says = takes_older(ask) || ["stale", "consistent", "leader", "cached"].iter().any(|name| ask.params.has(name));
    ask.max_stale.filter(|_| !says)
}

/// Returns the value of `X-Consul-Effective-Consistency`.
pub(super) fn consistency(ask: &ApiRequest) -> &'static str {
    if ask.params.has("consistent") {
        "consistent"
    } else if ask.params.has("stale") || takes_older(ask) || usual_age(ask).is_some() {
        "stale"
    } else {
        "leader"
    }
}

/// Returns which cached answers the request accepts. `Cache-Control` (http.md §1.2), index and wait decide that.
///
/// # Errors
/// 400 if a number is malformed.
fn wish(ask: &ApiRequest, options: &QueryOptions) -> Result<cache::Accepts, HttpError> {
    let mut wish =
        cache::Accepts { min_index: options.min_query_index, wait: wait_here(options), ..cache::Accepts::default() };
    for part in ask.cache_control.split(',').map(|part| part.trim().to_lowercase()) {
        let (name, value) = part.split_once('=').unwrap_or((&part, ""));
        let seconds =
            || value.parse().map(Duration::from_secs).map_err(|_| HttpError::bad("Invalid Cache-Control header."));
        match name {
            "must-revalidate" => wish.must_revalidate = true,
            "max-age" => wish.max_age = Some(seconds()?),
            "stale-if-error" => wish.stale_if_error = seconds()?,
            _ => {}
        }
    }
    // As in Consul, a maximum age of 0 means that the servers are asked again.
    wish.must_revalidate |= wish.max_age == Some(Duration::ZERO);
    Ok(wish)
}

/// Adds the headers that say whether the answer came from the cache.
pub(super) fn marked(reply: Reply, from: Option<cache::From>) -> Reply {
    match from {
        None => reply,
        Some(cache::From { hit: false, .. }) => reply.with_header("X-Cache", "MISS"),
        Some(cache::From { age, .. }) => {
            reply.with_header("X-Cache", "HIT").with_header("Age", age.as_secs().to_string())
        }
    }
}

/// Creates an answer of the catalog or health endpoints.
pub(super) fn shown<T: Serialize + ?Sized>(ask: &ApiRequest, value: &T, meta: &QueryMeta) -> Reply {
    Reply { consistency: Some(consistency(ask)), ..Reply::read(value, meta) }
}

//! Stale DNS answers while no server can be reached (RFC 8767).
//!
//! The answers of servers are cached, at most `NAMES` names with `INSTANCES` instances each, and served stale by
//! the rules of the core ([`agent_core::dns::serve_stale`]). Services of this agent come from its own tables. A refusal
//! is an answer, too, and removes the cached one.

use std::{
    collections::HashMap,
    mem,
    net::IpAddr,
    ops::ControlFlow,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use agent_api::dns::{CurrentToken, Failed, HostAddress, LookUp, Row, RpcSource, Source};
use agent_base::sync::lock;
use agent_core::dns::{Address, Instance, Kind, Lookup, serve_stale};
use agent_rpc::authorizer::{Resolver, Resource};
use tokio::time::timeout;

use crate::driver::{AgentKind, Handle};

/// Limit of cached names. The one that was answered longest ago is evicted first.
const NAMES: usize = 2048;
/// Limit of cached instances per name. An instance on a node with addresses of both IP families counts twice.
const INSTANCES: usize = 64;
/// The core's limits, as the standard library's `Duration`.
const CACHE_TTL: Duration = Duration::from_micros(serve_stale::KEEP.as_micros());
const SERVER_TIMEOUT: Duration = Duration::from_micros(serve_stale::PATIENCE.as_micros());

/// Finds the DNS answers of a client agent. It asks the servers. If none can be reached, it returns their cached
/// answers.
pub struct ServeStaleSource {
    rest: Arc<RpcSource>,
    handle: Handle<AgentKind>,
    datacenter: String,
    node: String,
    guard: Option<Guard>,
    cached: Arc<Answers>,
}

/// Finds out what the token for DNS may read.
struct Guard {
    resolver: Arc<dyn Resolver>,
    token: CurrentToken,
}

/// The last answers of servers.
#[derive(Default)]
struct Answers(Mutex<HashMap<Key, CachedAnswer>>);

/// For whom a name was looked up, and the name with everything else that the answer depends on.
type Key = (String, String);

struct CachedAnswer {
    at: Instant,
    rows: Arc<[Row]>,
    /// Whether a look-up goes on for which no query waits any longer.
    is_late: bool,
}

impl Answers {
    fn lock(&self) -> MutexGuard<'_, HashMap<Key, CachedAnswer>> {
        lock(&self.0)
    }

    /// Returns the last answer of a server, unless it is too old.
    fn get(&self, key: &Key) -> Option<Arc<[Row]>> {
        self.lock().get(key).filter(|cached| cached.at.elapsed() < CACHE_TTL).map(|cached| cached.rows.clone())
    }

    /// Stores or removes an answer, depending on what the servers say now.
    fn learn(&self, key: Key, answer: &Result<Option<Arc<[Row]>>, Failed>) {
        let mut cached = self.lock();
        let rows = match answer {
            Ok(Some(rows)) => rows,
            Ok(None) | Err(Failed::Refused) => return drop(cached.remove(&key)),
            Err(Failed::Unanswered) => return,
        };
        if cached.len() >= NAMES && !cached.contains_key(&key) {
            let oldest = cached.iter().min_by_key(|(_, cached)| cached.at).map(|(key, _)| key.clone());
            oldest.and_then(|key| cached.remove(&key));
        }
        let rows = match rows.get(..INSTANCES) {
            Some(first) => first.into(),
            None => rows.clone(),
        };
        cached.insert(key, CachedAnswer { at: Instant::now(), rows, is_late: false });
    }

    /// Lets a look-up end in the background, because slow servers may refuse it. One for each name is enough.
    fn learn_later(
        self: &Arc<Self>,
        key: Key,
        look_up: impl Future<Output = Result<Option<Arc<[Row]>>, Failed>> + Send + 'static,
    ) {
        match self.lock().get_mut(&key) {
            Some(cached) if !cached.is_late => cached.is_late = true,
            _ => return,
        }
        let answers = self.clone();
        tokio::spawn(async move {
            let answer = look_up.await;
            // If a later look-up has ended before, its answer counts.
            let is_latest = answers.lock().get_mut(&key).is_some_and(|cached| mem::take(&mut cached.is_late));
            if is_latest {
                answers.learn(key, &answer);
            }
        });
    }
}

impl ServeStaleSource {
    /// Wraps `rest` for the client `node` in `datacenter`, whose agent is behind `handle`.
    pub fn new(rest: RpcSource, handle: Handle<AgentKind>, datacenter: &str, node: &str) -> Self {
        ServeStaleSource {
            rest: Arc::new(rest),
            handle,
            datacenter: datacenter.into(),
            node: node.into(),
            guard: None,
            cached: Arc::default(),
        }
    }

    /// Applies ACLs to stale answers, too: they contain only what `token` may read.
    #[must_use]
    pub fn guarded_by(self, resolver: Arc<dyn Resolver>, token: CurrentToken) -> Self {
        ServeStaleSource { guard: Some(Guard { resolver, token }), ..self }
    }

    /// Only the token for which servers have answered may get their old answer, unless this agent knows what the
    /// present one may read.
    fn key_of(&self, lookup: &Lookup) -> Key {
        (if self.guard.is_some() { String::new() } else { self.rest.token() }, name_of(lookup))
    }

    fn is_ours(&self, datacenter: &str) -> bool {
        datacenter.is_empty() || datacenter.eq_ignore_ascii_case(&self.datacenter)
    }

    /// Returns the answer from the cache and from this agent's own services, or `None` if there is nothing to return.
    async fn stale_answer(&self, lookup: &Lookup, cached: Option<Arc<[Row]>>) -> Option<Arc<[Row]>> {
        let (ours, wanted) = (self.is_ours(lookup.datacenter()), lookup.clone());
        // Only the servers decide which instances are at a site.
        let is_service = ours && lookup.kind() == Kind::Service && lookup.site().is_empty();
        let names: Vec<String> = cached.iter().flat_map(|rows| rows.iter()).map(|row| row.node.clone()).collect();
        let look = self.handle.with(move |agent, _| {
            let mut own = Vec::new();
            if is_service {
                agent.own_instances(&wanted, &mut |instance| {
                    own.push(owned(&instance));
                    ControlFlow::Continue(())
                });
            }
            let gone: Vec<bool> = names.iter().map(|name| serve_stale::is_gone(agent.pool(), name)).collect();
            (own, gone)
        });
        let (mut rows, gone) = look.await.ok()?;
        for (row, gone) in cached.iter().flat_map(|rows| rows.iter()).zip(gone) {
            // The address of a node is returned whatever the node's state, as servers do.
            let drop = lookup.kind() != Kind::Node && (gone || (is_service && row.node == self.node));
            if !(ours && drop) {
                rows.push(Row { stale: true, ..row.clone() });
            }
        }
        if let Some(Guard { resolver, token }) = &self.guard {
            let may = resolver.resolve(&token()).await.ok()?;
            rows.retain(|row| {
                let is_seen = row.service.is_empty() || may.reads(Resource::Service(&row.service));
                is_seen && may.reads(Resource::Node(&row.node))
            });
        }
        (!rows.is_empty()).then(|| rows.into())
    }
}

impl Source for ServeStaleSource {
    fn recent(&self, lookup: &Lookup) -> Option<Option<Arc<[Row]>>> {
        self.rest.recent(lookup)
    }

    fn look_up<'a>(&'a self, lookup: &'a Lookup, asker: IpAddr) -> LookUp<'a> {
        Box::pin(async move {
            let key = self.key_of(lookup);
            let cached = self.cached.get(&key);
            let (rest, wanted) = (self.rest.clone(), lookup.clone());
            let mut asked = Box::pin(async move { rest.look_up(&wanted, asker).await });
            let patience = if cached.is_some() { SERVER_TIMEOUT } else { Duration::MAX };
            let answer = match timeout(patience, &mut asked).await {
                Ok(answer) => {
                    self.cached.learn(key, &answer);
                    answer
                }
                Err(_) => {
                    self.cached.learn_later(key, asked);
                    Err(Failed::Unanswered)
                }
            };
            if answer != Err(Failed::Unanswered) {
                return answer;
            }
            let known = cached.is_some();
            match self.stale_answer(lookup, cached).await {
                None if !known => answer,
                rows => Ok(rows),
            }
        })
    }
}

fn name_of(lookup: &Lookup) -> String {
    let Some(address) = lookup.address() else {
        let parts = [lookup.name(), lookup.tag(), lookup.datacenter(), lookup.site()];
        return format!("{:?}/{}", lookup.kind(), parts.join("/")).to_ascii_lowercase();
    };
    format!("{:?}/{address}", lookup.kind())
}

fn owned(instance: &Instance<'_>) -> Row {
    let address = |address: Address<'_>| match address {
        Address::None => HostAddress::None,
        Address::Ip(ip) => HostAddress::Ip(ip),
        Address::Name(name) => HostAddress::Name(name.into()),
    };
    Row {
        node: instance.node.into(),
        service: instance.service.into(),
        address: address(instance.address),
        service_address: address(instance.service_address),
        port: instance.port,
        weights: instance.weights,
        health: instance.health,
        ..Row::default()
    }
}

#[cfg(test)]
mod tests;

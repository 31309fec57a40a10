//! The agent's cache for requests with `?cached`. It behaves like that of Consul 1.8.7, with which it was compared (see
//! "Agent caching" in Consul's documentation).
//!
//! - [`Refresh::Followed`] is for services and their instances. A blocking read in the background keeps the entry up
//!   to date. `Cache-Control` has no effect. `Age` is the time since the servers were lost, and 0 while they answer.
//! - [`Refresh::Trusted`] is the same for what decides about trust: intentions with their default, and roots. Only
//!   answers that the leader has confirmed count, so a server that lags cannot take a denial back.
//! - [`Refresh::Plain`] is for datacenters and prepared queries. Nothing keeps the entry up to date. `Cache-Control`
//!   may contain `max-age`, `must-revalidate` and `stale-if-error`. `Age` is the time since the answer was read.
//!
//! Unlike in Consul, an answer does not outlive the rights of its token. It is only given if the servers have sent it
//! within the last seconds ([`Refresh::confirmed_for`]). Otherwise, it is read again first, once for all requests that need it.
//! If the servers refuse, the entry is removed. If none of them answers, the old answer is used. The background read is
//! no confirmation: Consul's servers only look at the token when such a read begins. It may also hang
//! on a server that is cut off, and it misses a change that does not raise the index.
//!
//! Requests that differ only in index, wait and consistency share an entry. Requests with different tokens do not. An
//! entry is removed if no request has used it for three days. If the cache is full ([`MAX_ENTRIES`], [`MAX_BYTES`]),
//! the entry that has not been used for the longest time is removed. The background read of a removed entry ends as
//! soon as no request waits for it.

mod latest;
mod updater;

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use agent_base::{long_work::GivingWay, msgpack, sync::lock};
use agent_rpc::{Rpc, RpcError};
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use self::{
    latest::Latest,
    updater::{Updater, is_final},
};
use super::leaves::Leaves;

/// Maximum number of entries. Each may keep a blocking read open at a server.
const MAX_ENTRIES: usize = 1024;
/// Maximum size of all answers in the cache, in bytes.
const MAX_BYTES: usize = 64 << 20;
/// An entry is removed this long after its last use. The value is Consul's.
const ENTRY_TTL: Duration = Duration::from_secs(72 * 3600);

/// How long an answer is given without asking the servers again. A deleted token can use the cache for this time.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);
/// The same for [`Refresh::Trusted`]. Proxies ask twice a second, and a denial must take effect within two seconds, even
/// if one server hangs.
const TRUSTED_FOR: Duration = Duration::from_millis(700);
/// Maximum time that a request waits for the servers to confirm an answer. Without servers, a call may take 10 s and
/// longer.
const MAX_CONFIRMATION_WAIT: Duration = Duration::from_secs(2);
/// The same for [`Refresh::Trusted`] while the servers are known to be away. It is enough for servers that are back.
const RETURN_WAIT: Duration = Duration::from_millis(200);

/// How an entry is kept up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refresh {
    /// A blocking read in the background updates the entry.
    Followed,
    /// As [`Refresh::Followed`], but the leader confirms each answer.
    Trusted,
    /// Nothing updates the entry. Each request says whether it is fresh enough.
    Plain,
}

impl Refresh {
    /// How long an answer is given without asking the servers again.
    fn confirmed_for(self) -> Duration {
        if self == Refresh::Trusted { TRUSTED_FOR } else { CONFIRMED_FOR }
    }
}

/// What a request accepts as an answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepts {
    /// Wait until the index of the result is higher than this, or the result changes. 0: do not wait.
    pub min_index: u64,
    /// Maximum time to wait.
    pub wait: Duration,
    /// Maximum age of the answer.
    pub max_age: Option<Duration>,
    /// Only accept an answer that was read for this request.
    pub must_revalidate: bool,
    /// Maximum age of the answer if the servers cannot be reached.
    pub stale_if_error: Duration,
}

/// Whether an answer comes from the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct From {
    /// Whether the answer was in the cache.
    pub hit: bool,
    /// Age of the answer, see the description of this module.
    pub age: Duration,
}

/// A call that can be repeated with another index and another wait.
pub struct Call {
    /// The method.
    pub method: &'static str,
    /// Returns the encoded arguments of a read that waits for an index higher than the given one, for at most the given
    /// time.
    pub args: Box<dyn Fn(u64, Duration) -> Result<Vec<u8>, msgpack::Error> + Send + Sync>,
}

/// Statistics since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Current number of entries.
    pub entries: usize,
    /// Current size of their answers, in bytes.
    pub octets: usize,
    /// Number of answers that were in the cache.
    pub hits: u64,
    /// Number of answers that were not in the cache.
    pub misses: u64,
    /// Number of entries that were removed because the cache was full.
    pub evicted: u64,
}

/// The cache. Cheap to clone.
#[derive(Clone, Default)]
pub struct Cache {
    table: Arc<Mutex<Table>>,
    /// The certificates of services.
    pub(super) leaves: Leaves,
}

#[derive(Default)]
struct Table {
    entries: HashMap<Key, Entry>,
    counts: Counts,
}

type Key = (&'static str, Vec<u8>);

struct Entry {
    shared: Shared,
    bytes: usize,
    used: Instant,
}

/// What an entry and the requests that use it have in common.
#[derive(Clone)]
struct Shared {
    latest: watch::Sender<Latest>,
    /// The background read ends when the entry and all requests have dropped this.
    news: watch::Receiver<Latest>,
}

impl Shared {
    fn new(latest: Latest) -> Self {
        let (latest, news) = watch::channel(latest);
        Shared { latest, news }
    }
}

impl Cache {
    /// Answers a call from the cache, or calls `rpc`.
    ///
    /// # Errors
    /// The error of the cluster, if the cache has no answer that the request accepts.
    pub async fn read(
        &self,
        rpc: &Rpc,
        call: Call,
        kind: Refresh,
        wish: &Accepts,
    ) -> Result<(Arc<[u8]>, From), RpcError> {
        let key = (call.method, (call.args)(0, Duration::ZERO)?);
        let result = match kind {
            Refresh::Followed | Refresh::Trusted => self.followed(rpc, key, call, kind, wish).await,
            Refresh::Plain => self.plain(rpc, key, wish).await,
        };
        if let Ok((_, from)) = &result {
            let counts = &mut self.table().counts;
            *(if from.hit { &mut counts.hits } else { &mut counts.misses }) += 1;
        }
        result
    }

    /// Returns the statistics.
    pub fn counts(&self) -> Counts {
        let table = self.table();
        Counts { entries: table.entries.len(), ..table.counts }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }

    async fn followed(
        &self,
        rpc: &Rpc,
        key: Key,
        call: Call,
        kind: Refresh,
        wish: &Accepts,
    ) -> Result<(Arc<[u8]>, From), RpcError> {
        let mut shared = self.enter(&key).unwrap_or_else(|| {
            let shared = Shared::new(Latest::default());
            self.table().insert(key.clone(), shared.clone());
            let follow = self.updater(rpc, &key, kind, &shared).follow(call);
            tokio::spawn(GivingWay::new(Box::pin(follow)));
            shared
        });
        let deadline = Instant::now() + wish.wait;
        let (mut hit, mut first) = (true, None);
        loop {
            let latest = shared.news.borrow_and_update().clone();
            match &latest.reply {
                Some(Err(error)) => return Err(error.clone()),
                Some(Ok(_)) => {
                    let has_changed = *first.get_or_insert(latest.revision) != latest.revision;
                    if has_changed || latest.is_after(wish.min_index) || Instant::now() >= deadline {
                        break;
                    }
                    let is_trusted = kind == Refresh::Trusted;
                    let until = if is_trusted { deadline.min(Instant::now() + CONFIRMED_FOR) } else { deadline };
                    if timeout_at(until, shared.news.changed()).await.is_err() && until < deadline {
                        self.start_confirmation(rpc, &key, kind, &shared);
                    }
                }
                None => shared.news.changed().await.map_err(|_| RpcError::NoServers)?,
            }
            // An answer after a wait does not count as a hit, even if the wait times out.
            hit = false;
        }
        let latest = self.confirmed(rpc, &key, kind, shared).await;
        let age = latest.lost.map_or(Duration::ZERO, |lost| lost.elapsed());
        Ok((latest.reply.ok_or(RpcError::NoServers)??, From { hit, age }))
    }

    async fn plain(&self, rpc: &Rpc, key: Key, wish: &Accepts) -> Result<(Arc<[u8]>, From), RpcError> {
        let mut known = None;
        if let Some(shared) = self.enter(&key) {
            let before = shared.news.borrow().asked;
            let age = before.map_or(Duration::MAX, |asked| asked.elapsed());
            if !wish.must_revalidate && wish.max_age.is_none_or(|most| age <= most) {
                let latest = self.confirmed(rpc, &key, Refresh::Plain, shared).await;
                let hit = latest.asked == before;
                let age = latest.asked.filter(|_| hit).map_or(Duration::ZERO, |asked| asked.elapsed());
                return Ok((latest.reply.ok_or(RpcError::NoServers)??, From { hit, age }));
            }
            known =
                shared.news.borrow().reply.clone().and_then(Result::ok).map(|reply| (reply, From { hit: true, age }));
        }
        let asked = Instant::now();
        match rpc.call_bytes(key.0, key.1.clone()).await {
            Ok(reply) => {
                let (bytes, reply): (_, Arc<[u8]>) = (reply.len(), reply.into());
                let mut latest = Latest::default();
                latest.take(Arc::clone(&reply), 0, asked, Refresh::Plain);
                let mut table = self.table();
                table.insert(key.clone(), Shared::new(latest));
                table.resize(&key, bytes);
                Ok((reply, From { hit: false, age: Duration::ZERO }))
            }
            Err(error) if is_final(&error) => {
                self.table().remove(&key);
                Err(error)
            }
            Err(error) => match known {
                Some((reply, from)) if from.age <= wish.stale_if_error => Ok((reply, from)),
                _ => Err(error),
            },
        }
    }

    /// Returns the newest answer after the servers have confirmed it, unless they did so a moment ago. If they do not
    /// answer, it is the last one.
    async fn confirmed(&self, rpc: &Rpc, key: &Key, kind: Refresh, mut shared: Shared) -> Latest {
        let began = Instant::now();
        let is_settled = |latest: &Latest| latest.is_settled(began, kind);
        let is_first = self.start_confirmation(rpc, key, kind, &shared);
        // Once the servers are known to be away, nobody waits long for them. Each connection in the mesh would be late.
        let wait = match shared.latest.borrow().lost {
            None => MAX_CONFIRMATION_WAIT,
            Some(_) if is_first && kind == Refresh::Trusted => RETURN_WAIT,
            Some(_) => Duration::ZERO,
        };
        let settled = async {
            while !is_settled(&shared.news.borrow_and_update()) {
                // The confirmation that was under way may have been too old for this request.
                self.start_confirmation(rpc, key, kind, &shared);
                // `shared` has the sender, so this cannot fail.
                let _ = shared.news.changed().await;
            }
        };
        if timeout(wait, settled).await.is_ok() {
            return shared.latest.borrow().clone();
        }
        shared.latest.send_modify(|latest| {
            if !is_settled(latest) {
                latest.lose_servers();
            }
        });
        shared.latest.borrow().clone()
    }

    /// Asks the servers to confirm an answer, unless that is under way or not needed. Returns whether they are asked.
    fn start_confirmation(&self, rpc: &Rpc, key: &Key, kind: Refresh, shared: &Shared) -> bool {
        let mut is_first = false;
        shared.latest.send_if_modified(|latest| {
            is_first = !latest.is_settled(Instant::now(), kind) && !latest.is_asked_for;
            latest.is_asked_for |= is_first;
            false
        });
        if is_first {
            // This goes on if the request is cancelled or does not wait any longer. Otherwise, slow servers could never
            // take an answer back.
            tokio::spawn(GivingWay::new(Box::pin(self.updater(rpc, key, kind, shared).confirm())));
        }
        is_first
    }

    fn updater(&self, rpc: &Rpc, key: &Key, kind: Refresh, shared: &Shared) -> Updater {
        let (table, latest) = (Arc::downgrade(&self.table), shared.latest.clone());
        Updater { table, rpc: rpc.clone(), key: key.clone(), kind, latest }
    }

    /// Returns an entry and marks it as used.
    fn enter(&self, key: &Key) -> Option<Shared> {
        let mut table = self.table();
        let now = Instant::now();
        let entry = table.entries.get_mut(key)?;
        if now - entry.used > ENTRY_TTL {
            table.remove(key);
            return None;
        }
        entry.used = now;
        Some(entry.shared.clone())
    }
}

impl Table {
    fn insert(&mut self, key: Key, shared: Shared) {
        self.remove(&key);
        self.entries.insert(key, Entry { shared, bytes: 0, used: Instant::now() });
        self.make_room();
    }

    fn remove(&mut self, key: &Key) {
        if let Some(entry) = self.entries.remove(key) {
            self.counts.octets -= entry.bytes;
        }
    }

    fn resize(&mut self, key: &Key, bytes: usize) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        self.counts.octets = self.counts.octets - entry.bytes + bytes;
        entry.bytes = bytes;
        self.make_room();
    }

    /// Removes entries until the cache is within its limits. Requests that wait for a removed entry still get its
    /// answer.
    fn make_room(&mut self) {
        while self.entries.len() > MAX_ENTRIES || self.counts.octets > MAX_BYTES {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.used).map(|(key, _)| key.clone());
            let Some(oldest) = oldest else { return };
            self.remove(&oldest);
            self.counts.evicted += 1;
        }
    }
}

#[cfg(test)]
mod tests;

//! The agent's cache for requests with `?cached`. It behaves like that of Consul 1.8.7, with which it was compared (see
//! "Agent caching" in Consul's documentation).
//!
//! - [`Refresh::Followed`] is for services, their instances, intentions and roots. A blocking read in the background
//!   keeps the entry up to date. `Cache-Control` has no effect. `Age` is the time since the servers were lost, and 0
//!   while they answer.
//! - [`Refresh::Plain`] is for datacenters and prepared queries. Nothing keeps the entry up to date. `Cache-Control`
//!   may contain `max-age`, `must-revalidate` and `stale-if-error`. `Age` is the time since the answer was read.
//!
//! Unlike in Consul, an answer does not outlive the rights of its token. It is only given if the servers have sent it
//! within the last seconds ([`CONFIRMED_FOR`]). Otherwise, it is read again first, once for all requests that need it.
//! If the servers refuse, the entry is removed. If none of them answers, the old answer is used. The background read is
//! no confirmation: Consul's servers only look at the token when such a read begins.
//!
//! Requests that differ only in index, wait and consistency share an entry. Requests with different tokens do not. An
//! entry is removed if no request has used it for three days. If the cache is full ([`MAX_ENTRIES`], [`MAX_BYTES`]),
//! the entry that has not been used for the longest time is removed. The background read of a removed entry ends as
//! soon as no request waits for it.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use agent_base::{long_work::GivingWay, model::QueryMeta, msgpack};
use agent_rpc::{Rpc, RpcError};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::leaves::Leaves;

/// Maximum number of entries. Each may keep a blocking read open at a server.
const MAX_ENTRIES: usize = 1024;
/// Maximum size of all answers in the cache, in bytes.
const MAX_BYTES: usize = 64 << 20;
/// An entry is removed this long after its last use. The value is Consul's.
const ENTRY_TTL: Duration = Duration::from_secs(72 * 3600);
/// Maximum wait of a background read. The value is Consul's.
const MAX_READ_WAIT: Duration = Duration::from_secs(600);
/// Maximum pause after a failed read. The pauses become longer with each failure.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// How long an answer is given without asking the servers again. A deleted token can use the cache for this time.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);
/// Maximum time that a request waits for the servers to confirm an answer. Without servers, a call may take 10 s and
/// longer.
const MAX_CONFIRMATION_WAIT: Duration = Duration::from_secs(2);

/// How an entry is kept up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refresh {
    /// A blocking read in the background updates the entry.
    Followed,
    /// Nothing updates the entry. Each request says whether it is fresh enough.
    Plain,
}

/// What a request accepts as an answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepts {
    /// Wait until the index of the result is higher than this. 0: do not wait.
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

/// The newest answer.
#[derive(Clone, Default)]
struct Latest {
    /// `None` if there is no answer yet.
    reply: Option<Result<Arc<[u8]>, RpcError>>,
    index: u64,
    /// When the servers were asked for this answer.
    asked: Option<Instant>,
    /// Since when the servers cannot be reached.
    lost: Option<Instant>,
    /// When the servers last failed to answer.
    unanswered: Option<Instant>,
    /// Whether the servers are being asked to confirm this.
    is_asked_for: bool,
}

impl Latest {
    /// Whether requests can use this now: a moment ago, the servers have confirmed it, or could not be reached.
    fn is_settled(&self) -> bool {
        let is_recent = |time: Option<Instant>| time.is_some_and(|time| time.elapsed() < CONFIRMED_FOR);
        matches!(self.reply, Some(Err(_))) || is_recent(self.asked) || is_recent(self.unanswered)
    }

    /// No server has answered.
    fn lose_servers(&mut self) {
        let now = Instant::now();
        self.unanswered = Some(now);
        self.lost.get_or_insert(now);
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
            Refresh::Followed => self.followed(rpc, key, call, wish).await,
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
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn followed(&self, rpc: &Rpc, key: Key, call: Call, wish: &Accepts) -> Result<(Arc<[u8]>, From), RpcError> {
        let mut shared = self.enter(&key).unwrap_or_else(|| {
            let shared = Shared::new(Latest::default());
            self.table().insert(key.clone(), shared.clone());
            let follow = follow(Arc::downgrade(&self.table), rpc.clone(), key.clone(), call, shared.latest.clone());
            tokio::spawn(GivingWay::new(Box::pin(follow)));
            shared
        });
        let deadline = Instant::now() + wish.wait;
        let (mut hit, mut is_over) = (true, false);
        loop {
            let Latest { reply, index, .. } = shared.news.borrow_and_update().clone();
            match reply {
                Some(Err(error)) => return Err(error),
                Some(Ok(_)) if is_over || wish.min_index == 0 || index > wish.min_index => break,
                Some(Ok(_)) => is_over = timeout_at(deadline, shared.news.changed()).await.is_err(),
                None => shared.news.changed().await.map_err(|_| RpcError::NoServers)?,
            }
            // An answer after a wait does not count as a hit, even if the wait times out.
            hit = false;
        }
        let latest = self.confirmed(rpc, key, shared).await;
        let age = latest.lost.map_or(Duration::ZERO, |lost| lost.elapsed());
        Ok((latest.reply.ok_or(RpcError::NoServers)??, From { hit, age }))
    }

    async fn plain(&self, rpc: &Rpc, key: Key, wish: &Accepts) -> Result<(Arc<[u8]>, From), RpcError> {
        let mut known = None;
        if let Some(shared) = self.enter(&key) {
            let before = shared.news.borrow().asked;
            let age = before.map_or(Duration::MAX, |asked| asked.elapsed());
            if !wish.must_revalidate && wish.max_age.is_none_or(|most| age <= most) {
                let latest = self.confirmed(rpc, key, shared).await;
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
                let latest = Latest { reply: Some(Ok(Arc::clone(&reply))), asked: Some(asked), ..Latest::default() };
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
    async fn confirmed(&self, rpc: &Rpc, key: Key, mut shared: Shared) -> Latest {
        let mut is_first = false;
        shared.latest.send_if_modified(|latest| {
            is_first = !latest.is_settled() && !mem::replace(&mut latest.is_asked_for, true);
            false
        });
        if is_first {
            // This goes on if the request is cancelled or does not wait any longer. Otherwise, slow servers could never
            // take an answer back.
            let ask = ask_again(Arc::downgrade(&self.table), rpc.clone(), key, shared.latest.clone());
            tokio::spawn(GivingWay::new(Box::pin(ask)));
        }
        // Once the servers are known to be away, nobody waits for them. Each connection in the mesh would be late.
        let patience = if shared.latest.borrow().lost.is_some() { Duration::ZERO } else { MAX_CONFIRMATION_WAIT };
        let settled = async { shared.news.wait_for(Latest::is_settled).await.map(|latest| latest.clone()) };
        if let Ok(Ok(latest)) = timeout(patience, settled).await {
            return latest;
        }
        shared.latest.send_modify(|latest| {
            if !latest.is_settled() {
                latest.lose_servers();
            }
        });
        shared.latest.borrow().clone()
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

/// Reads an entry again and again, until it is removed and no request waits for it.
async fn follow(table: Weak<Mutex<Table>>, rpc: Rpc, key: Key, call: Call, latest: watch::Sender<Latest>) {
    let (mut index, mut failures) = (0, 0);
    loop {
        let asked = Instant::now();
        let read = async {
            let args = (call.args)(index, MAX_READ_WAIT)?;
            let reply = rpc.call_bytes(call.method, args).await?;
            let meta: QueryMeta = msgpack::from_slice(&reply)?;
            Ok::<_, RpcError>((reply, meta.index))
        };
        let read = tokio::select! {
            read = read => read,
            () = latest.closed() => return,
        };
        let pause = match read {
            Ok((reply, new_index)) => {
                // If the index is lower than before, it comes from other servers. Start again without an index.
                let still = new_index == 0 || new_index == index;
                index = if new_index < index { 0 } else { new_index };
                failures = 0;
                store(&table, &key, &latest, reply, new_index, asked);
                if let Some(table) = table.upgrade() {
                    let mut table = table.lock().unwrap_or_else(PoisonError::into_inner);
                    if table.entries.get(&key).is_some_and(|entry| entry.used.elapsed() > ENTRY_TTL) {
                        table.remove(&key);
                    }
                }
                // Do not send requests without a pause to servers that do not block.
                if still { Duration::from_secs(1) } else { Duration::ZERO }
            }
            Err(error) if latest.borrow().reply.is_none() || is_final(&error) => {
                return refuse(&table, &key, &latest, error);
            }
            Err(error) => {
                log::debug!("cache: {}: {error}", call.method);
                failures += 1;
                latest.send_modify(Latest::lose_servers);
                Duration::from_secs(1 << failures.min(6)).min(MAX_RETRY_PAUSE)
            }
        };
        tokio::select! {
            () = sleep(pause) => {}
            () = latest.closed() => return,
        }
    }
}

/// Reads an entry once, without waiting for a change.
async fn ask_again(table: Weak<Mutex<Table>>, rpc: Rpc, key: Key, latest: watch::Sender<Latest>) {
    let asked = Instant::now();
    match rpc.call_bytes(key.0, key.1.clone()).await {
        Ok(reply) => {
            // Only answers that can be followed need an index, and all of them have one.
            let index = msgpack::from_slice::<QueryMeta>(&reply).map_or(0, |meta| meta.index);
            store(&table, &key, &latest, reply, index, asked);
        }
        Err(error) if is_final(&error) => refuse(&table, &key, &latest, error),
        Err(error) => {
            log::debug!("cache: {}: {error}", key.0);
            latest.send_modify(Latest::lose_servers);
        }
    }
    latest.send_if_modified(|latest| {
        latest.is_asked_for = false;
        false
    });
}

/// Stores what the servers have answered to a question from the time `asked`, unless there is a newer answer.
fn store(
    table: &Weak<Mutex<Table>>,
    key: &Key,
    latest: &watch::Sender<Latest>,
    reply: Vec<u8>,
    index: u64,
    asked: Instant,
) {
    let bytes = reply.len();
    let is_new = latest.send_if_modified(|latest| {
        latest.lost = None;
        // A background read may return a later state, although it has begun earlier.
        let is_new = index > latest.index || latest.asked.is_none_or(|before| before <= asked);
        if is_new {
            let (reply, is_asked_for) = (Some(Ok(reply.into())), latest.is_asked_for);
            *latest = Latest { reply, index, asked: Some(asked), is_asked_for, ..Latest::default() };
        }
        is_new
    });
    if let Some(table) = table.upgrade().filter(|_| is_new) {
        table.lock().unwrap_or_else(PoisonError::into_inner).resize(key, bytes);
    }
}

/// Removes an entry. The error goes to the requests that wait for it, and the next request starts again.
fn refuse(table: &Weak<Mutex<Table>>, key: &Key, latest: &watch::Sender<Latest>, error: RpcError) {
    if let Some(table) = table.upgrade() {
        table.lock().unwrap_or_else(PoisonError::into_inner).remove(key);
    }
    latest.send_replace(Latest { reply: Some(Err(error)), ..Latest::default() });
}

/// Whether the servers have decided that there is nothing to show: the token does not exist or may not read this, or
/// the prepared query was deleted.
fn is_final(error: &RpcError) -> bool {
    error.is_denied() || matches!(error, RpcError::Endpoint(text) if text.contains("Query not found"))
}

#[cfg(test)]
mod tests;

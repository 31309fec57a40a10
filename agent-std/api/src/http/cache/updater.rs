//! The reads that keep an entry of the cache up to date.

use std::{
    pin::pin,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use agent_base::{backoff::Backoff, error_kind::ErrorKind, log_seldom, model::QueryMeta, msgpack, sync::lock};
use agent_rpc::{Rpc, RpcError};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{Call, ENTRY_TTL, Key, Latest, Refresh, Table};

/// Maximum wait of a background read. The value is Consul's.
const MAX_READ_WAIT: Duration = Duration::from_secs(600);
/// Maximum backoff after a failed read. It doubles with each failure, and ends when a confirmation succeeds.
pub(super) const MAX_RETRY_PAUSE: Duration = Duration::from_secs(60);
/// Time between two reads that bring nothing new, for servers that do not block.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// If a read of [`Refresh::Trusted`] has no answer after this time, it is sent to the next server, too.
const HEDGE_DELAY: Duration = Duration::from_millis(300);
/// The same after two of these additional reads. By then, the cluster probably has no leader.
const HEDGE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of an additional read. It limits their number.
const HEDGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Updates one entry.
pub(super) struct Updater {
    pub table: Weak<Mutex<Table>>,
    pub rpc: Rpc,
    pub key: Key,
    pub kind: Refresh,
    pub latest: watch::Sender<Latest>,
}

impl Updater {
    /// Reads the entry again and again, until it is removed and no request waits for it.
    pub async fn follow(self, call: Call) {
        let mut index = 0;
        let mut backoff = Backoff::new(Duration::from_secs(2), MAX_RETRY_PAUSE);
        while !matches!(self.latest.borrow().reply, Some(Err(_))) {
            let (asked, known) = (Instant::now(), self.latest.borrow().index);
            let read = async {
                if index == 0 {
                    return self.read_now().await;
                }
                Ok((self.rpc.call_bytes(call.method, (call.args)(index, MAX_READ_WAIT)?).await?, asked))
            };
            let read = tokio::select! {
                biased;
                read = read => read,
                () = self.latest.closed() => return,
                // A confirmation has found what this read has missed, so this one may hang.
                () = self.until(|latest| latest.index != known) => {
                    index = self.latest.borrow().index;
                    continue;
                }
            };
            let pause = match read {
                Ok((reply, asked)) => {
                    // If the index is lower than before, it comes from other servers. Start again without an index.
                    let new_index = self.store(reply, asked);
                    let still = new_index == 0 || new_index == index;
                    index = if new_index < index { 0 } else { new_index };
                    backoff.reset();
                    self.with_table(|table| {
                        if table.entries.get(&self.key).is_some_and(|entry| entry.used.elapsed() > ENTRY_TTL) {
                            table.remove(&self.key);
                        }
                    });
                    if still { IDLE_INTERVAL } else { Duration::ZERO }
                }
                Err(error) => {
                    self.fail(error);
                    // The servers may come back with a lower index, for which a blocking read would not return.
                    index = 0;
                    backoff.next_delay()
                }
            };
            tokio::select! {
                () = sleep(pause) => {}
                () = self.until(|latest| latest.lost.is_none()), if backoff.failures() > 0 => {}
                () = self.latest.closed() => return,
            }
        }
    }

    /// Reads the entry once, without waiting for a change.
    pub async fn confirm(self) {
        let read = self.read_now().await;
        self.latest.send_if_modified(|latest| {
            latest.is_asked_for = false;
            false
        });
        match read {
            Ok((reply, asked)) => drop(self.store(reply, asked)),
            Err(error) => self.fail(error),
        }
    }

    /// Returns the current answer, and when it was asked for. One server that hangs or is cut off must not delay a
    /// denial, so such reads go to further servers until one of them answers.
    async fn read_now(&self) -> Result<(Vec<u8>, Instant), RpcError> {
        let read = || {
            let (rpc, (method, args), asked) = (self.rpc.clone(), self.key.clone(), Instant::now());
            async move { Ok((rpc.call_bytes(method, args).await?, asked)) }
        };
        let (mut first, mut last) = (pin!(read()), Instant::now());
        if self.kind != Refresh::Trusted {
            return first.await;
        }
        let (mut hedges, mut count) = (JoinSet::new(), 0);
        loop {
            tokio::select! {
                biased;
                answer = &mut first => return answer,
                Some(hedge) = hedges.join_next() => match hedge {
                    Ok(Ok(Ok(answer))) => return Ok(answer),
                    Ok(Ok(Err(error))) if is_final(&error) => return Err(error),
                    _ => {}
                },
                () = sleep_until(last + if count < 2 { HEDGE_DELAY } else { HEDGE_INTERVAL }) => {
                    self.rpc.report_slow(last);
                    (last, count) = (Instant::now(), count + 1);
                    hedges.spawn(timeout(HEDGE_TIMEOUT, read()));
                }
            }
        }
    }

    /// Stores an answer, unless there is a newer one. Returns its index.
    fn store(&self, reply: Vec<u8>, asked: Instant) -> u64 {
        // Only answers that can be followed need an index, and all of them have one.
        let index = msgpack::from_slice::<QueryMeta>(&reply).map_or(0, |meta| meta.index);
        let (bytes, mut is_taken) = (reply.len(), false);
        self.latest.send_modify(|latest| is_taken = latest.take(reply.into(), index, asked, self.kind));
        self.latest.borrow().answered.notify_waiters();
        if is_taken {
            self.with_table(|table| table.resize(&self.key, bytes));
        }
        index
    }

    /// Keeps the last answer if the servers are away. Otherwise, removes the entry: the error goes to the requests that
    /// wait for it, and the next request starts again.
    fn fail(&self, error: RpcError) {
        if is_final(&error) || self.latest.borrow().reply.is_none() {
            self.with_table(|table| table.remove(&self.key));
            return self.latest.send_modify(|latest| latest.reply = Some(Err(error)));
        }
        if self.kind == Refresh::Trusted {
            log_seldom!(warn, "no leader confirms the intentions and roots, so the last known ones apply: {error}");
        }
        log::debug!("cache: {}: {error}", self.key.0);
        self.latest.send_modify(Latest::lose_servers);
    }

    /// Waits until `condition` holds. A receiver of `latest` would keep the entry alive.
    async fn until(&self, condition: impl Fn(&Latest) -> bool) {
        let answered = Arc::clone(&self.latest.borrow().answered);
        loop {
            let next = answered.notified();
            if condition(&self.latest.borrow()) {
                return;
            }
            next.await;
        }
    }

    fn with_table(&self, change: impl FnOnce(&mut Table)) {
        if let Some(table) = self.table.upgrade() {
            change(&mut lock(&table));
        }
    }
}

/// Whether the servers have decided that there is nothing to show: the token does not exist or may not read this, the
/// prepared query was deleted, or the answer is too large. An older answer must not stand in for that.
pub(super) fn is_final(error: &RpcError) -> bool {
    error.is_denied() || matches!(error.kind(), ErrorKind::UnknownQuery | ErrorKind::TooManyIntentions)
}

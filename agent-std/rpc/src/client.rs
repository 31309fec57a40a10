//! Calls of a client agent: which server they go to, and when another one is tried (rpc.md §5).

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::{
    BoxFuture,
    error_kind::ErrorKind,
    metrics::Count,
    model::{QueryMeta, SnapshotRequest},
    rpc_method::RpcMethod,
    sync::lock,
};
use agent_config::Rate;
use bytes::Bytes;
use rand::seq::SliceRandom as _;
use tokio::{sync::watch, time::Instant};

use super::{Caller, Pool, Reply, RpcError, rate::Bucket, snapshot_call};

/// `performance.rpc_hold_timeout`: how long a call may wait for a leader.
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(7);
/// The random wait before a retry is shorter than this: a sixteenth of [`HOLD_TIMEOUT`].
pub const MAX_RETRY_PAUSE: Duration = Duration::from_millis(HOLD_TIMEOUT.as_millis() as u64 / 16);
/// Time in which a server that has failed in gossip must answer a ping, or its calls are given up.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// A server as gossip knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerInfo {
    /// Node name.
    pub name: String,
    /// The gossip address with the port from the tag `port`.
    pub address: SocketAddr,
}

/// Calls servers on behalf of a client agent.
pub struct Client {
    pool: Pool,
    known: watch::Receiver<Vec<ServerInfo>>,
    /// The servers in order of preference. Calls go to the first one. A server that fails moves to the end.
    order: Mutex<Vec<SocketAddr>>,
    /// When a server was last moved to the end.
    rotated: Mutex<Option<Instant>>,
    bucket: Mutex<Option<Bucket>>,
}

impl Client {
    /// `known` contains the alive servers of this agent's datacenter. Gossip keeps it up to date.
    pub fn new(pool: Pool, known: watch::Receiver<Vec<ServerInfo>>) -> Self {
        Client { pool, known, order: Mutex::default(), rotated: Mutex::default(), bucket: Mutex::default() }
    }

    /// Sets a rate limit. Calls above it are refused.
    #[must_use]
    pub fn limited(self, rate: Option<Rate>) -> Self {
        Client { bucket: Mutex::new(rate.map(Bucket::new)), ..self }
    }

    /// Returns an error if the rate limit does not allow another call now.
    fn admit(&self) -> Result<(), RpcError> {
        let bucket = lock(&self.bucket);
        let admitted = bucket.as_ref().is_none_or(Bucket::take);
        if admitted {
            return Ok(());
        }
        Count::ClientRpcExceeded.one();
        Err(RpcError::endpoint("RPC rate limit exceeded"))
    }

    /// Returns the server to call. New servers are inserted at a random position, so that the clients are spread over
    /// all servers.
    fn server(&self) -> Option<SocketAddr> {
        let known = self.known.borrow();
        let mut order = lock(&self.order);
        order.retain(|address| known.iter().any(|server| server.address == *address));
        for server in known.iter() {
            if !order.contains(&server.address) {
                let at = rand::random_range(0..=order.len());
                order.insert(at, server.address);
            }
        }
        order.first().copied()
    }

    fn failed(&self, address: SocketAddr) {
        let mut order = lock(&self.order);
        if order.first() == Some(&address) {
            order.rotate_left(1);
            *lock(&self.rotated) = Some(Instant::now());
        }
    }

    /// Shuffles the servers, so that the load is spread evenly again after changes, and selects the first one that
    /// answers. Call this every two to three minutes.
    pub async fn rebalance(&self) {
        lock(&self.order).shuffle(&mut rand::rng());
        let count = self.known.borrow().len();
        for _ in 0..count {
            let Some(address) = self.server() else { return };
            if self.pool.call(address, "Status.Ping", &[0x80]).await.is_ok() {
                return;
            }
            self.failed(address);
        }
    }

    /// Waits before the next attempt of a call. If there are servers that have not failed in this call, it returns at
    /// once. Otherwise it waits until gossip reports other servers, but no longer than [`MAX_RETRY_PAUSE`].
    async fn pause(&self, failed: &mut usize) {
        let mut known = self.known.clone();
        *failed += 1;
        if *failed < known.borrow_and_update().len() {
            return;
        }
        *failed = 0;
        let news = async {
            // Gossip has ended, so there will be no changes.
            if known.changed().await.is_err() {
                std::future::pending().await
            }
        };
        // It is time to try again, whether the servers changed or the time ran out.
        let _ = tokio::time::timeout(rand::random_range(Duration::from_millis(5)..MAX_RETRY_PAUSE), news).await;
    }

    /// Returns when gossip no longer has a server as alive, and that does not answer a ping either. A server that is paused
    /// keeps its connections, so its callers would wait for their timeout. One that leaves still answers its calls.
    async fn lost(&self, address: SocketAddr) {
        let is_gone = |known: &Vec<ServerInfo>| known.iter().all(|server| server.address != address);
        let is_gone = self.known.clone().wait_for(is_gone).await.is_ok();
        let ping = || Box::pin(tokio::time::timeout(PING_TIMEOUT, self.pool.call(address, "Status.Ping", &[0x80])));
        // If the connection is refused, the call itself has an answer or an error soon.
        if !is_gone || ping().await.is_ok() {
            std::future::pending().await
        }
    }

    async fn run(&self, method: &'static str, args: Vec<u8>) -> Result<Reply, RpcError> {
        self.admit()?;
        let mut deadline = Instant::now() + HOLD_TIMEOUT;
        let (mut failed, mut broken) = (0, 0);
        loop {
            let address = self.server().ok_or(RpcError::NoServers)?;
            let asked = Instant::now();
            let answer = tokio::select! {
                biased;
                answer = self.pool.call(address, method, &args) => answer,
                () = self.lost(address) => Err(RpcError::Broken(format!("the server {} has failed", address.ip()))),
            };
            let error = match answer {
                Ok(reply) => return Ok(reply.into()),
                Err(error) if error.kind() == ErrorKind::ServerBusy => {
                    self.failed(address);
                    if Instant::now() < deadline {
                        self.pause(&mut failed).await;
                        continue;
                    }
                    error
                }
                Err(RpcError::Endpoint(text)) => RpcError::Endpoint(format!("rpc error making call: {text}")),
                Err(error) => {
                    Count::ClientRpcFailed.one();
                    self.failed(address);
                    error
                }
            };
            if error.is_no_leader() {
                // Another server may still be able to answer. Without a leader, a server can answer stale reads if it
                // has already received data, which this one may not have.
                self.failed(address);
            }
            let again = error.is_no_leader()
                || match error {
                    RpcError::Connect(_) => true,
                    // A write may have been carried out before the connection broke. A read starts again, and the time
                    // that it has already waited does not count. This applies once for each server, so that the read
                    // ends if all of them hang.
                    RpcError::Broken(_) if RpcMethod::of(method).is_read => {
                        broken += 1;
                        if broken <= self.known.borrow().len() {
                            deadline += asked.elapsed();
                        }
                        true
                    }
                    _ => false,
                };
            if !again || Instant::now() >= deadline {
                return Err(error);
            }
            self.pause(&mut failed).await;
        }
    }
}

impl Client {
    async fn run_snapshot(&self, request: SnapshotRequest, archive: Bytes) -> Result<(QueryMeta, Bytes), RpcError> {
        self.admit()?;
        let deadline = Instant::now() + HOLD_TIMEOUT;
        let mut failed = 0;
        loop {
            let address = self.server().ok_or(RpcError::NoServers)?;
            match snapshot_call::call(&self.pool, None, address, &request, &archive).await {
                Err(error @ RpcError::Connect(_)) if Instant::now() < deadline => {
                    log::debug!("snapshot: {address}: {error}");
                    self.failed(address);
                }
                Err(RpcError::Endpoint(text)) => {
                    return Err(RpcError::Endpoint(format!("rpc error making call: {text}")));
                }
                done => return done,
            }
            self.pause(&mut failed).await;
        }
    }
}

impl Caller for Arc<Client> {
    fn set_limit(&self, rate: Option<Rate>) {
        let mut bucket = lock(&self.bucket);
        // An unchanged limit keeps its bucket. Otherwise every reload would allow a new burst.
        if bucket.as_ref().map(Bucket::rate) != rate {
            *bucket = rate.map(Bucket::new);
        }
    }

    fn report_slow(&self, since: Instant) {
        // Many calls wait for the same server. If each of them moved one, that server could be the first again.
        let mut order = lock(&self.order);
        let mut rotated = lock(&self.rotated);
        if !order.is_empty() && rotated.is_none_or(|rotated| rotated <= since) {
            order.rotate_left(1);
            *rotated = Some(Instant::now());
        }
    }

    fn snapshot(
        &self,
        request: SnapshotRequest,
        archive: Bytes,
    ) -> BoxFuture<'_, Result<(QueryMeta, Bytes), RpcError>> {
        Box::pin(self.run_snapshot(request, archive))
    }

    fn call(&self, method: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
        Box::pin(self.run(method, args))
    }
}

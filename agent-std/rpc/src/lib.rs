//! Consul's RPC (rpc.md): the common entry point for HTTP, DNS and the command line, on servers and on clients.
//!
//! ```text
//! HTTP, DNS, CLI ──> Rpc ──┬─ on a server: dispatcher ──> forward ──> endpoint ──> state, raft
//!                              (another datacenter: router ──> one of its servers)
//!                          └─ on a client: pool ──> yamux ──> a server's listener ──> dispatcher ──> …
//! ```
//!
//! Reads can wait for changes: see `blocking_query` in `agent-server`.

pub mod acl;
pub mod args;
pub mod authorizer;
pub mod client;
pub mod connections;
pub mod error;
pub mod exchange;
pub mod pool;
pub mod rate;
pub mod read_hook;
pub mod reply;
pub mod router;
pub mod snapshot_call;
pub mod tls;
pub mod yamux;

use std::{
    future::{Future, ready},
    sync::Arc,
};

use agent_base::{
    BoxFuture, long_work,
    metrics::Count,
    model::{QueryMeta, SnapshotRequest},
    msgpack,
};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;

pub use agent_config::Rate;
pub use args::UnencodedArgs;
pub use client::{Client, ServerInfo};
pub use error::RpcError;
pub use pool::Pool;
pub use reply::Reply;
pub use router::{Router, WanServer};

/// Carries out calls: the dispatcher on a server, the connection pool on a client, or a mock in a test.
pub trait Caller: Send + Sync + 'static {
    /// Calls `method` with arguments in msgpack.
    fn call(&self, method: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>>;

    /// Like [`Caller::call`], but the arguments are only encoded if they have to be sent to another server.
    fn call_by_value(
        &self,
        method: &'static str,
        args: Box<dyn UnencodedArgs>,
    ) -> BoxFuture<'_, Result<Reply, RpcError>> {
        match args.to_msgpack() {
            Ok(bytes) => self.call(method, bytes),
            Err(error) => Box::pin(ready(Err(error.into()))),
        }
    }

    /// Saves or restores a snapshot. To restore, the archive is part of the request. After a save, it is part of the
    /// reply.
    fn snapshot(&self, _: SnapshotRequest, _: Bytes) -> BoxFuture<'_, Result<(QueryMeta, Bytes), RpcError>> {
        Box::pin(async { Err(RpcError::endpoint("snapshots are not available here")) })
    }

    /// Returns an index that grows whenever this part of the catalog, or the rights of a token, change. `None`: only a
    /// server knows.
    fn catalog_index(&self, _: CatalogPart<'_>) -> Option<u64> {
        None
    }

    /// Changes the rate limit for calls. A server does not have one.
    fn set_limit(&self, _: Option<Rate>) {}

    /// Reports that a call from the time `since` has no answer yet. A client then sends its next calls to another
    /// server, unless it has changed servers since that time.
    fn report_slow(&self, _since: Instant) {}
}

/// A part of the servers' data whose changes can be told apart from others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatalogPart<'a> {
    /// All nodes and their services.
    Nodes,
    /// The instances of a service, with their nodes and checks.
    Service(&'a str),
}

/// Decodes a reply if that is necessary. Others go on meanwhile if it takes long.
async fn value_of<R: DeserializeOwned + 'static>(reply: Reply) -> Result<R, RpcError> {
    long_work::begins_with(reply.encoded_len()).await;
    Ok(reply.into_value()?)
}

/// The entry point for all methods. [`agent_base::model`] has their arguments and replies. Cheap to clone.
#[derive(Clone)]
pub struct Rpc {
    caller: Arc<dyn Caller>,
}

impl Rpc {
    /// Creates an entry point that passes all calls to `caller`.
    pub fn new(caller: impl Caller) -> Self {
        Rpc { caller: Arc::new(caller) }
    }

    /// Calls `method`, e.g. `Health.ServiceNodes`, and waits for its reply. A blocking query can take minutes. Retries
    /// and the wait for a leader are included (rpc.md §5).
    ///
    /// # Errors
    /// [`RpcError::Endpoint`] with Consul's text if the method refuses the call. Other variants if no server could be
    /// reached or the reply did not arrive.
    pub fn call<'a, A, R>(
        &'a self,
        method: &'static str,
        args: &A,
    ) -> impl Future<Output = Result<R, RpcError>> + Send + use<'a, A, R>
    where
        A: Serialize + ?Sized,
        R: DeserializeOwned + 'static,
    {
        Count::ClientRpc.one();
        // Encode the arguments now, so that the future does not hold them while it waits for the reply.
        let mut bytes = Vec::new();
        let written = msgpack::append_request(&mut bytes, args);
        async move {
            written?;
            value_of(self.caller.call(method, bytes).await?).await
        }
    }

    /// Like [`Rpc::call`], but a server uses the arguments without encoding and decoding them.
    ///
    /// # Errors
    /// As [`Rpc::call`].
    pub fn call_by_value<'a, A, R>(
        &'a self,
        method: &'static str,
        args: A,
    ) -> impl Future<Output = Result<R, RpcError>> + Send + use<'a, A, R>
    where
        A: Serialize + Send + Sync + 'static,
        R: DeserializeOwned + 'static,
    {
        Count::ClientRpc.one();
        // Box the arguments now, so that the future has no room for them while it waits for the reply.
        let args = Box::new(args);
        async move { value_of(self.caller.call_by_value(method, args).await?).await }
    }

    /// Like [`Rpc::call`], with arguments and reply as msgpack.
    ///
    /// # Errors
    /// As [`Rpc::call`].
    pub async fn call_bytes(&self, method: &'static str, args: Vec<u8>) -> Result<Vec<u8>, RpcError> {
        Count::ClientRpc.one();
        Ok(self.caller.call(method, args).await?.into_bytes()?)
    }

    /// See [`Caller::catalog_index`].
    pub fn catalog_index(&self, part: CatalogPart<'_>) -> Option<u64> {
        self.caller.catalog_index(part)
    }

    /// See [`Caller::set_limit`].
    pub fn set_limit(&self, rate: Option<Rate>) {
        self.caller.set_limit(rate);
    }

    /// See [`Caller::report_slow`].
    pub fn report_slow(&self, since: Instant) {
        self.caller.report_slow(since);
    }

    /// Saves or restores a snapshot. Archives are kept in temporary files, see [`agent_base::spool`].
    ///
    /// # Errors
    /// As [`Rpc::call`]. A restore that failed has changed nothing, unless the error says otherwise.
    pub async fn snapshot(&self, request: SnapshotRequest, archive: Bytes) -> Result<(QueryMeta, Bytes), RpcError> {
        self.caller.snapshot(request, archive).await
    }
}

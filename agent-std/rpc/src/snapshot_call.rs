//! Requests to save or restore the whole state, over a connection whose first byte is 5 (rpc.md §6 Snapshot).
//!
//! The caller sends one map and, to restore, the archive. Then it closes its direction of the connection. The server
//! answers with one map and, after a save, the archive.

use std::{fmt::Display, net::SocketAddr};

use agent_base::{
    archive_limits::MAX_ARCHIVE,
    model::{QueryMeta, SnapshotReply, SnapshotRequest},
    msgpack,
};
use bytes::Bytes;
use tokio::io::AsyncWriteExt as _;

use super::{
    Pool, RpcError,
    exchange::{Exchange, MAX_REQUEST},
};

/// First byte of a connection for snapshots.
pub const SNAPSHOT: u8 = 5;

/// Sends a request to the server at `address` in `datacenter`. `None` is our own datacenter.
///
/// # Errors
/// [`RpcError::Connect`]: nothing was sent.
pub async fn call(
    pool: &Pool,
    datacenter: Option<&str>,
    address: SocketAddr,
    request: &SnapshotRequest,
    archive: &[u8],
) -> Result<(QueryMeta, Bytes), RpcError> {
    let connect = |error: String| RpcError::Connect(error);
    let failed = |error: std::io::Error| broken(request, error);
    let mut stream = pool.connect(datacenter, address, SNAPSHOT).await.map_err(|error| connect(error.to_string()))?;
    let mut head = Vec::new();
    msgpack::append(&mut head, request)?;
    stream.write_all(&head).await.map_err(failed)?;
    // A server that refuses the request may close the connection before it has read everything. So read its answer even
    // if sending failed, because the answer says why.
    let sent = async {
        stream.write_all(archive).await?;
        stream.shutdown().await
    };
    let sent = sent.await;
    let mut exchange = Exchange::new(stream);
    let reply = match (exchange.value(MAX_REQUEST).await, sent) {
        (Ok(Some(reply)), _) => reply,
        (_, Err(error)) | (Err(error), _) => return Err(failed(error)),
        (Ok(None), Ok(())) => return Err(broken(request, "EOF")),
    };
    let reply: SnapshotReply = msgpack::from_slice(&reply)?;
    if !reply.error.is_empty() {
        return Err(RpcError::Endpoint(reply.error));
    }
    let archive = exchange.rest(MAX_ARCHIVE).await.map_err(failed)?;
    Ok((reply.meta, archive))
}

/// The error for a request that was sent, and whose answer did not arrive.
pub fn broken(request: &SnapshotRequest, why: impl Display) -> RpcError {
    RpcError::Broken(match request.op {
        SnapshotRequest::RESTORE => {
            format!(
                "{why}; it is unknown whether the archive was restored: look what is there before you restore again"
            )
        }
        _ => why.to_string(),
    })
}

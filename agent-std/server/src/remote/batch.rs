//! Sends the heartbeats of this server's boards to the leader, many in one call.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::{error_kind::ErrorKind, sync::lock};
use agent_rpc::{Rpc, RpcError};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::messages::{BATCH, BatchReply, BatchRequest, Forwarded, Receipt};
use crate::server::Server;

/// How long a heartbeat waits for others.
const LINGER: Duration = Duration::from_millis(20);
/// Timeout of a batch. It outlasts an election, and leaves its boards time to try another server.
pub(super) const TIMEOUT: Duration = Duration::from_secs(8);

type Entry = (Arc<Forwarded>, oneshot::Sender<Receipt>);
/// The heartbeats of the next batches: at most one for each connection.
pub(super) type Waiting = Mutex<Vec<Entry>>;

/// Returns when the leader has accepted a heartbeat, and this server's store is as new as the leader's was then.
pub(crate) async fn forward(server: &Server, heartbeat: Arc<Forwarded>) -> Result<Receipt, RpcError> {
    let (sender, receipt) = oneshot::channel();
    {
        let mut waiting = lock(&server.shared.remote.waiting);
        if waiting.is_empty() {
            tokio::spawn(send_waiting(server.clone()));
        }
        waiting.push((heartbeat, sender));
    }
    let receipt = receipt.await.map_err(|_| RpcError::NoLeader)?;
    if receipt.error.is_empty() { Ok(receipt) } else { Err(RpcError::Endpoint(receipt.error)) }
}

/// Sends a batch without heartbeats. It takes the same path as any other, and writes nothing.
pub(crate) async fn probe(server: &Server) -> Result<(), RpcError> {
    match timeout(TIMEOUT, call_leader(server, Vec::new())).await {
        // No other server would do better, and boards can only log this cause while the port is open.
        Ok(Err(error)) if is_leader_too_old(&error) => Ok(()),
        Ok(result) => result.map(drop),
        Err(_) => Err(RpcError::Broken("the leader does not answer, or this server lags behind its log".into())),
    }
}

async fn send_waiting(server: Server) {
    sleep(LINGER).await;
    let mut waiting = std::mem::take(&mut *lock(&server.shared.remote.waiting));
    while !waiting.is_empty() {
        tokio::spawn(send(server.clone(), waiting.split_off(waiting.len().saturating_sub(BATCH))));
    }
}

async fn send(server: Server, batch: Vec<Entry>) {
    let (heartbeats, senders): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
    let call = call_leader(&server, heartbeats);
    let receipts = timeout(TIMEOUT, call).await.unwrap_or(Err(RpcError::NoLeader)).unwrap_or_else(|error| {
        let error = if is_leader_too_old(&error) {
            "the leader is too old for remote boards: upgrade all servers".to_owned()
        } else {
            error.to_string()
        };
        vec![Receipt { error, ..Receipt::default() }; senders.len()]
    });
    for (sender, receipt) in senders.into_iter().zip(receipts) {
        // The board may be gone.
        let _ = sender.send(receipt);
    }
}

/// Returns the leader's receipts, once this server's store has caught up with them. The caller needs a timeout.
async fn call_leader(server: &Server, heartbeats: Vec<Arc<Forwarded>>) -> Result<Vec<Receipt>, RpcError> {
    let rpc = Rpc::new(server.clone());
    let reply: BatchReply = rpc.call_by_value("Board.Heartbeats", BatchRequest { heartbeats }).await?;
    server.applied(reply.index).await;
    // Raft may answer a proposal before it publishes its new index.
    let written = reply.receipts.iter().map(|receipt| receipt.check).max().unwrap_or_default();
    let stored = || server.store().state().checks_index().max(server.store().state().restored_index());
    while stored() < written {
        sleep(LINGER).await;
    }
    Ok(reply.receipts)
}

fn is_leader_too_old(error: &RpcError) -> bool {
    error.kind() == ErrorKind::InvalidCall
}

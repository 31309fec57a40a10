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

async fn send_waiting(server: Server) {
    sleep(LINGER).await;
    let mut waiting = std::mem::take(&mut *lock(&server.shared.remote.waiting));
    while !waiting.is_empty() {
        tokio::spawn(send(server.clone(), waiting.split_off(waiting.len().saturating_sub(BATCH))));
    }
}

async fn send(server: Server, batch: Vec<Entry>) {
    let (heartbeats, senders): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
    let call = async {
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
    };
    let receipts = timeout(TIMEOUT, call).await.unwrap_or(Err(RpcError::NoLeader)).unwrap_or_else(|error| {
        let error = match error.kind() {
            ErrorKind::InvalidCall => "the leader is too old for remote boards: upgrade all servers".to_owned(),
            _ => error.to_string(),
        };
        vec![Receipt { error, ..Receipt::default() }; senders.len()]
    });
    for (sender, receipt) in senders.into_iter().zip(receipts) {
        // The board may be gone.
        let _ = sender.send(receipt);
    }
}

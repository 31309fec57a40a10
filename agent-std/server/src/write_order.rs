//! Refuses a write of an agent that arrives after a later one (rpc.md §7).
//!
//! An agent that gets no answer repeats its write, with its latest state. The first request may still be in a socket or in a paused
//! server. So each has the field `Sequence`: a random number for the agent's run in its upper half, and a count in its lower half.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use agent_base::{name_case, sync::lock};
use agent_rpc::RpcError;
use agent_store::state::{State, Store};
use tokio::sync::OwnedMutexGuard;

/// The table is not cleaned while it has fewer nodes.
const SMALL: usize = 1024;

type Latest = Arc<tokio::sync::Mutex<u64>>;

/// The latest `Sequence` of each node. Used on the leader only.
#[derive(Default)]
pub(crate) struct WriteOrder(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// By the name in lower case.
    latest: HashMap<String, Latest>,
    /// The size at which the nodes that the catalog lacks are forgotten.
    clean_at: usize,
}

impl WriteOrder {
    /// Takes a write whose rights are checked. `sequence` is 0 if it has none. The caller keeps the result until the write is
    /// applied, because a later one could otherwise get into the log first.
    pub async fn admit(
        &self,
        store: &Store,
        node: &str,
        sequence: u64,
    ) -> Result<Option<OwnedMutexGuard<u64>>, RpcError> {
        if sequence == 0 {
            return Ok(None);
        }
        let Some(latest) = self.latest_of(&store.state(), node) else { return Ok(None) };
        let mut latest = latest.lock_owned().await;
        let is_same_run = *latest >> 32 == sequence >> 32;
        if is_same_run && sequence < *latest {
            return Err(RpcError::endpoint("a later write of this agent has overtaken this one"));
        }
        *latest = sequence;
        Ok(Some(latest))
    }

    fn latest_of(&self, state: &State, node: &str) -> Option<Latest> {
        state.node(node)?;
        let mut table = lock(&self.0);
        if table.latest.len() >= table.clean_at {
            table.latest.retain(|name, _| state.node(name).is_some());
            table.clean_at = SMALL.max(2 * table.latest.len());
        }
        Some(Arc::clone(table.latest.entry(name_case::fold(node).into_owned()).or_default()))
    }
}

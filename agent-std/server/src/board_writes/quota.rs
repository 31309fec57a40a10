//! The limit on the size of a board's node. It is not a rule of the store, because servers of all versions must apply the
//! same commands alike. So the leader lets the registrations of a node take turns, and tries each on a copy of its state.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::{
    log_seldom,
    model::{HealthCheck, PASSING, RegisterRequest, SERF_HEALTH, TxnCheckOp, TxnOp, WARNING},
    name_case::fold,
    sync::lock,
};
use agent_rpc::RpcError;
use agent_store::state::{NodeEntry, RECORD_SIZE, State, command::Command};
use tokio::{sync::OwnedMutexGuard, time::Instant};

/// Maximum [`NodeEntry::expanded_size`] of a board's node, in bytes. The example firmware needs about 3 KB.
pub(crate) const QUOTA: u64 = 128 << 10;
/// The error of a refused registration. A board logs 64 bytes.
pub(crate) const EXCEEDED: &str = "the node would exceed a board's quota of 128 KiB";
/// The output of the node's check `serfHealth` after a refusal.
const PROBLEM: &str = "cannot register: its node would exceed a board's quota of 128 KiB. Give it fewer services, checks \
                       or tags. If its firmware has only a few, its token may be stolen: see `lictor device remove -h`";
/// How long a refusal is a problem. Firmware repeats a refused registration within 30 s, or some minutes in a large pool.
const SHOWN_FOR: Duration = Duration::from_secs(300);

/// What the leader knows about the nodes that boards write, by their names in lower case.
#[derive(Default)]
pub(crate) struct Quotas {
    turns: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    refused_at: Mutex<HashMap<String, Instant>>,
}

impl Quotas {
    /// Waits until no other registration of a board is under way for this node.
    pub async fn turn(&self, node: &str) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = lock(&self.turns);
            if turns.len() == turns.capacity() {
                turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            }
            Arc::clone(turns.entry(fold(node).into_owned()).or_default())
        };
        turn.lock_owned().await
    }

    /// Notes a refusal. Returns the command that shows it in the catalog, unless the node has a problem already.
    pub fn refuse(&self, state: &State, node: &str) -> Option<Command> {
        log_seldom!(warn, "registration refused: node={node:.128} error=\"{EXCEEDED}\"");
        let entry = state.node(node)?;
        let mut refused_at = lock(&self.refused_at);
        if refused_at.len() == refused_at.capacity() {
            refused_at.retain(|_, at| at.elapsed() < SHOWN_FOR);
        }
        refused_at.insert(fold(node).into_owned(), Instant::now());
        let check = entry.checks.get(SERF_HEALTH).filter(|check| check.status() == PASSING)?;
        let check = HealthCheck { status: WARNING.into(), output: PROBLEM.into(), ..check.to_model() };
        Some(Command::Txn(vec![TxnOp { check: Some(TxnCheckOp { verb: "cas".into(), check }), ..TxnOp::default() }]))
    }

    /// Returns the problem of a node that was refused recently. Heartbeats and gossip keep it in the catalog until then.
    pub fn problem(&self, node: &str) -> Option<String> {
        lock(&self.refused_at).get(&*fold(node)).filter(|at| at.elapsed() < SHOWN_FOR).map(|_| PROBLEM.to_owned())
    }
}

/// Whether the node is within the quota after this registration, or at least no larger than before. The error is that
/// of the store. Such a registration must not be proposed, because the store might accept it a moment later.
pub(crate) fn allows(state: &State, request: &RegisterRequest) -> Result<bool, RpcError> {
    // Outside the channel, a request may be large enough to make the trial itself expensive.
    if (request.checks.as_ref().map_or(0, Vec::len) * RECORD_SIZE) as u64 > QUOTA {
        return Ok(false);
    }
    let size = state.size_after(request.clone()).map_err(RpcError::Endpoint)?;
    Ok(size <= QUOTA || size <= state.node(&request.node).map_or(0, NodeEntry::expanded_size))
}

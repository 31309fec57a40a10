//! Lets the new outputs of all boards share one Raft write per second, so that the readings of a fleet do not wear out the
//! servers' disks. Each board still gets its reply only after that write.

use std::{sync::Mutex, time::Duration};

use agent_base::{
    model::{HealthCheck, TxnCheckOp, TxnOp},
    sync::lock,
};
use agent_store::state::command::Command;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use crate::server::Shared;

/// Least time between two such writes, and so the longest wait of a board.
const INTERVAL: Duration = Duration::from_secs(1);

/// The outputs that wait for the next write.
#[derive(Default)]
pub(crate) struct Outputs(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    checks: Vec<HealthCheck>,
    callers: Vec<oneshot::Sender<()>>,
    last_write: Option<Instant>,
}

impl Shared {
    /// Writes the checks of `State::new_outputs`, together with those of other boards. The future must not be dropped, because
    /// the first caller writes for all.
    ///
    /// Returns false if that has failed, for example because one of the checks was deleted meanwhile. Then each caller must write
    /// its own registration.
    pub(crate) async fn write_outputs(&self, checks: Vec<HealthCheck>) -> bool {
        let (caller, written) = oneshot::channel();
        let (is_first, last_write) = {
            let mut waiting = lock(&self.outputs.0);
            waiting.checks.extend(checks);
            waiting.callers.push(caller);
            (waiting.callers.len() == 1, waiting.last_write)
        };
        if is_first {
            if let Some(last) = last_write {
                sleep_until(last + INTERVAL).await;
            }
            self.write_waiting_outputs().await;
        }
        written.await.is_ok()
    }

    async fn write_waiting_outputs(&self) {
        let next = Waiting { last_write: Some(Instant::now()), ..Waiting::default() };
        let Waiting { checks, callers, .. } = std::mem::replace(&mut *lock(&self.outputs.0), next);
        let operation = |check| TxnOp { check: Some(TxnCheckOp { verb: "cas".into(), check }), ..TxnOp::default() };
        let outcome = self.propose(Command::Txn(checks.into_iter().map(operation).collect())).await;
        if outcome.is_ok_and(|outcome| outcome.txn.is_some_and(|reply| reply.errors.is_none())) {
            for caller in callers {
                let _ = caller.send(());
            }
        }
    }
}

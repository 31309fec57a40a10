//! Lets the new outputs of all boards share one Raft write per second, so that the readings of a fleet do not wear out the
//! servers' disks. Each board still gets its reply only after that write.

use std::{sync::Mutex, time::Duration};

use agent_base::{
    model::{HealthCheck, MAX_COMMAND, TxnCheckOp, TxnOp},
    sync::lock,
};
use agent_rpc::RpcError;
use agent_store::state::{State, command::Command};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use crate::server::{Shared, Unanswered};

/// Least time between two such writes, and so the longest wait of a board.
const INTERVAL: Duration = Duration::from_secs(1);

/// The outputs that wait for the next write.
#[derive(Default)]
pub(crate) struct Outputs(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    callers: Vec<Caller>,
    /// The bytes of their commands.
    size: usize,
    last_write: Option<Instant>,
}

struct Caller {
    checks: Vec<HealthCheck>,
    reply: oneshot::Sender<Result<(), Unanswered>>,
}

/// What a caller has to do.
enum Role {
    WritesForAll {
        at: Instant,
    },
    Waits,
    /// The next write is full.
    WritesAlone(Caller),
}

impl Waiting {
    fn join(&mut self, caller: Caller, size: usize) -> Role {
        let role = if self.callers.is_empty() {
            Role::WritesForAll { at: self.last_write.map_or_else(Instant::now, |last| last + INTERVAL) }
        } else if self.size + size <= MAX_COMMAND {
            Role::Waits
        } else {
            return Role::WritesAlone(caller);
        };
        self.size += size;
        self.callers.push(caller);
        role
    }
}

impl Caller {
    /// Whether the store still has the checks whose outputs it replaces.
    fn is_current(&self, state: &State) -> bool {
        self.checks.iter().all(|check| {
            let stored = state.node(&check.node).and_then(|entry| entry.checks.get(check.check_id.as_str()));
            stored.is_some_and(|stored| stored.modify_index == check.modify_index)
        })
    }
}

impl Shared {
    /// Writes the checks of `State::new_outputs`, together with those of other boards. The future must not be dropped, because
    /// the first caller writes for all.
    ///
    /// If one of these checks changes meanwhile, the result is [`Unanswered::Moved`]. The board may have been removed, so its call
    /// must begin again, with its rights.
    pub(crate) async fn write_outputs(&self, checks: Vec<HealthCheck>) -> Result<(), Unanswered> {
        let size = command(checks.iter()).encode().map_err(RpcError::from)?.len();
        let (reply, written) = oneshot::channel();
        let role = lock(&self.outputs.0).join(Caller { checks, reply }, size);
        match role {
            Role::WritesForAll { at } => {
                sleep_until(at).await;
                let next = Waiting { last_write: Some(Instant::now()), ..Waiting::default() };
                let Waiting { callers, .. } = std::mem::replace(&mut *lock(&self.outputs.0), next);
                self.write_for(callers).await;
            }
            Role::WritesAlone(caller) => self.write_for(vec![caller]).await,
            Role::Waits => {}
        }
        written.await.unwrap_or(Err(Unanswered::Moved))
    }

    /// A check that changes just before the write fails all of it. So there is a second attempt, without that caller.
    async fn write_for(&self, mut callers: Vec<Caller>) {
        for _ in 0..2 {
            callers.retain(|caller| caller.is_current(&self.config.store.state()));
            if callers.is_empty() {
                return;
            }
            let result = match self.propose(command(callers.iter().flat_map(|caller| &caller.checks))).await {
                Ok(outcome) if outcome.txn.as_ref().is_none_or(|reply| reply.errors.is_some()) => continue,
                other => other.map(drop),
            };
            for caller in callers {
                let _ = caller.reply.send(result.clone());
            }
            return;
        }
    }
}

fn command<'a>(checks: impl Iterator<Item = &'a HealthCheck>) -> Command {
    let operation = |check: &HealthCheck| TxnCheckOp { verb: "cas".into(), check: check.clone() };
    Command::Txn(checks.map(|check| TxnOp { check: Some(operation(check)), ..TxnOp::default() }).collect())
}

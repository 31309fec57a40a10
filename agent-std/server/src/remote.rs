//! Remote boards: they send heartbeats instead of taking part in gossip (channel.md §7).
//!
//! ```text
//! board ── Board.Heartbeat ──► its server ── Board.Heartbeats ──► leader ── only changes ──► catalog
//!                              `channel::heartbeat`, `batch`      `catalog`, `deadlines`
//! ```

pub(crate) mod batch;
pub(crate) mod catalog;
pub(crate) mod deadlines;
pub(crate) mod messages;
#[cfg(test)]
mod simulation;

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use agent_base::{
    model::{CRITICAL, Empty, SERF_HEALTH},
    name_case::fold,
};
use agent_health::{Finding, ProblemKind, remote::Remote};
use agent_rpc::Rpc;
use agent_store::state::{CheckRecord, NodeEntry, Nodes, State};
use tokio::time::{Instant, sleep, timeout};

use self::{deadlines::Deadlines, messages::LateReply};
use crate::{
    observer::NodeKey,
    server::{Server, Shared},
};

/// Time between two questions to the leader about late boards, and the timeout of one.
const LATE_INTERVAL: Duration = Duration::from_secs(3);
/// Time between two searches of the catalog for records that no heartbeat has written.
const ADOPT_INTERVAL: Duration = Duration::from_secs(60);

/// What a server knows about remote boards besides the catalog.
pub(crate) struct RemoteBoards {
    /// The origin of the times in [`Deadlines`].
    pub began: Instant,
    /// Used on the leader only.
    leadership: Mutex<Option<Leadership>>,
    waiting: batch::Waiting,
    /// The boards in the leader's last [`LateReply`], with the indexes of their records.
    late: Mutex<Vec<(NodeKey, u64)>>,
}

/// The deadlines of one term. A restore replaces them, too.
struct Leadership {
    term: u64,
    restored_index: u64,
    adopt_at: Duration,
    deadlines: Deadlines,
}

impl Default for RemoteBoards {
    fn default() -> Self {
        let (leadership, waiting, late) = Default::default();
        RemoteBoards { began: Instant::now(), leadership, waiting, late }
    }
}

/// Runs for ever. Marks silent boards as critical while this server leads, and keeps the list of late ones up to date.
pub async fn run(server: Server) {
    let expire = async {
        loop {
            sleep(deadlines::TICK).await;
            if server.consensus().view().is_leader && server.consensus().lease_read().await.is_ok() {
                catalog::expire(&server).await;
            }
        }
    };
    tokio::join!(expire, follow_late(&server));
}

/// Whether the node with this name is a remote board.
pub fn is_remote(state: &State, name: &str) -> bool {
    state.node(name).and_then(record).is_some()
}

/// Returns the check `serfHealth` of a remote board, and the record in it.
pub(crate) fn record(entry: &NodeEntry) -> Option<(&CheckRecord, Remote)> {
    let check: &CheckRecord = entry.checks.get(SERF_HEALTH)?;
    Some((check, Remote::of(check)?))
}

/// Like [`record`], unless the board is critical.
pub(crate) fn live_record(entry: &NodeEntry) -> Option<(&CheckRecord, Remote)> {
    record(entry).filter(|(check, _)| check.status() != CRITICAL)
}

/// Followers need the late boards too, because `status` and the web UI read from any server.
async fn follow_late(server: &Server) {
    let rpc = Rpc::new(server.clone());
    let mut nodes = Nodes::default();
    // The index of each live board's record, by which the leader names it.
    let mut boards: BTreeMap<NodeKey, u64> = BTreeMap::new();
    loop {
        sleep(LATE_INTERVAL).await;
        for (key, entry) in nodes.advance(&server.store().state()) {
            match entry.as_deref().and_then(live_record) {
                Some((check, _)) => boards.insert(key, check.modify_index),
                None => boards.remove(&key),
            };
        }
        // Without a leader, the last answer stays.
        if !boards.is_empty()
            && let Ok(Ok(LateReply { checks })) = timeout(LATE_INTERVAL, rpc.call("Board.Late", &Empty {})).await
        {
            let checks: HashSet<u64> = checks.into_iter().collect();
            let late =
                boards.iter().filter(|(_, index)| checks.contains(index)).map(|(key, index)| (key.clone(), *index));
            *server.shared.remote.late.lock().unwrap_or_else(PoisonError::into_inner) = late.collect();
        }
    }
}

impl Shared {
    /// Calls `work` with the leader's deadlines at the current time. The store must have all that earlier leaders have
    /// committed.
    pub(crate) fn with_deadlines<T>(&self, work: impl FnOnce(&mut Deadlines) -> T) -> T {
        let mut leadership = self.remote.leadership.lock().unwrap_or_else(PoisonError::into_inner);
        let (term, state, now) = (self.view().term, self.config.store.state(), self.remote.began.elapsed());
        let restored_index = state.restored_index();
        let former = leadership.take_if(|it| (it.term, it.restored_index) != (term, restored_index));
        let Leadership { deadlines, adopt_at, .. } = leadership.get_or_insert_with(|| {
            // The leader at the time of a restore may not have told all boards.
            let is_restored = former.map_or(0, |it| it.restored_index) != restored_index;
            Leadership { term, restored_index, adopt_at: now, deadlines: Deadlines::new(now, is_restored) }
        });
        deadlines.advance(now);
        if now >= *adopt_at {
            *adopt_at = now + ADOPT_INTERVAL;
            deadlines.adopt(state.nodes().filter_map(|it| Some((fold(&it.node.node), live_record(it)?.1.interval))));
        }
        work(deadlines)
    }

    /// Returns a warning for each board that is not critical yet, although its heartbeat is overdue.
    pub(crate) fn late_boards(&self, state: &State) -> Vec<Finding> {
        const TEXT: &str = "the heartbeat of this remote board is overdue, so its state may be out of date";
        let late = self.remote.late.lock().unwrap_or_else(PoisonError::into_inner);
        let finding = |(key, index): &(NodeKey, u64)| {
            let entry = state.node(key)?;
            (live_record(entry)?.0.modify_index == *index)
                .then(|| Finding::new(ProblemKind::Late, &entry.node.node, TEXT))
        };
        late.iter().filter_map(finding).collect()
    }
}

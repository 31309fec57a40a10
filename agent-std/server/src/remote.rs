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
mod refused;
#[cfg(test)]
mod simulation;

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Mutex, atomic::AtomicBool},
    time::Duration,
};

use agent_base::{
    model::{CRITICAL, SERF_HEALTH},
    name_case::fold,
    sync::lock,
};
use agent_core::wire::channel::KEY_ID;
use agent_health::{
    Finding,
    remote::{self, RemoteRecord},
};
use agent_rpc::Rpc;
use agent_store::state::{CheckRecord, NodeEntry, NodeKey, Nodes, State};
use tokio::time::{Instant, sleep, timeout};

use self::{
    deadlines::Deadlines,
    messages::{LateReply, LateRequest},
    refused::{MAX_REFUSED, Refused},
};
use crate::server::{Server, Shared};

/// Time between two questions to the leader about late boards, and the timeout of one.
const LATE_INTERVAL: Duration = Duration::from_secs(3);
/// A server that knows of no board only asks at every so many turns.
const IDLE_TURNS: u64 = 5;
/// Time between two searches of the catalog for records that no heartbeat has written.
const ADOPT_INTERVAL: Duration = Duration::from_secs(60);

/// What a server knows about remote boards besides the catalog.
pub(crate) struct RemoteBoards {
    /// The origin of the times in [`Deadlines`].
    pub began: Instant,
    /// See [`crate::board_port::has_failed`].
    pub has_port_failed: AtomicBool,
    /// Used on the leader only.
    leadership: Mutex<Option<Leadership>>,
    waiting: batch::Waiting,
    /// The key IDs that this server has refused since its last call to the leader.
    unreported: Mutex<Refused>,
    /// Those of all servers. Used on the leader only.
    refused: Mutex<Refused>,
    news: Mutex<News>,
}

/// The leader's last [`LateReply`]. Its boards have the indexes of their records.
#[derive(Default)]
struct News {
    late: Vec<(NodeKey, u64)>,
    forgotten: Vec<(NodeKey, u64)>,
    refused: usize,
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
        RemoteBoards {
            began: Instant::now(),
            has_port_failed: AtomicBool::new(false),
            leadership: Mutex::default(),
            waiting: Mutex::default(),
            unreported: Mutex::default(),
            refused: Mutex::default(),
            news: Mutex::default(),
        }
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
pub(crate) fn record(entry: &NodeEntry) -> Option<(&CheckRecord, RemoteRecord)> {
    let check: &CheckRecord = entry.checks.get(SERF_HEALTH)?;
    Some((check, RemoteRecord::of(check)?))
}

/// Like [`record`], unless the board is critical.
pub(crate) fn live_record(entry: &NodeEntry) -> Option<(&CheckRecord, RemoteRecord)> {
    record(entry).filter(|(check, _)| check.status() != CRITICAL)
}

/// Followers need the late boards too, because `status` and the web UI read from any server.
async fn follow_late(server: &Server) {
    let (rpc, remote) = (Rpc::new(server.clone()), &server.shared.remote);
    let mut nodes = Nodes::default();
    // The index of each live board's record, by which the leader names it.
    let mut boards: BTreeMap<NodeKey, u64> = BTreeMap::new();
    for turn in 0_u64.. {
        sleep(LATE_INTERVAL).await;
        for (key, entry) in nodes.advance(&server.store().state()) {
            match entry.as_deref().and_then(live_record) {
                Some((check, _)) => boards.insert(key, check.modify_index),
                None => boards.remove(&key),
            };
        }
        let request = LateRequest { refused: lock(&remote.unreported).take() };
        let is_idle = boards.is_empty() && request.refused.is_empty() && lock(&remote.news).refused == 0;
        // Another server may refuse boards while the catalog has none.
        if is_idle && !(turn.is_multiple_of(IDLE_TURNS) && server.acls().is_some_and(|tokens| tokens.has_channel)) {
            continue;
        }
        // Without a leader, the last answer stays.
        if let Ok(Ok(LateReply { checks, forgotten, refused })) =
            timeout(LATE_INTERVAL, rpc.call("Board.Late", &request)).await
        {
            let named = |checks: Vec<u64>| {
                let checks: HashSet<u64> = checks.into_iter().collect();
                let named = boards.iter().filter(|(_, index)| checks.contains(index));
                named.map(|(key, index)| (key.clone(), *index)).collect()
            };
            *lock(&remote.news) = News { late: named(checks), forgotten: named(forgotten), refused };
        }
    }
}

impl RemoteBoards {
    /// Notes that this server has refused a key ID that no token has.
    pub(crate) fn note_refused(&self, id: [u8; KEY_ID]) {
        lock(&self.unreported).note(id, self.began.elapsed());
    }
}

impl Server {
    /// Adds the key IDs that a server has refused, and returns how many boards are refused now. Only the leader does this.
    pub(crate) fn count_refused(&self, state: &State, ids: &[[u8; KEY_ID]]) -> usize {
        let Some(tokens) = self.acls() else { return 0 };
        let is_lost = |id| tokens.board_keys.is_lost(state, id);
        let (mut refused, now) = (lock(&self.shared.remote.refused), self.shared.remote.began.elapsed());
        ids.iter().take(MAX_REFUSED).filter(|id| is_lost(**id)).for_each(|id| refused.note(*id, now));
        refused.count(now, is_lost)
    }
}

impl Shared {
    /// Calls `work` with the leader's deadlines at the current time. The store must have all that earlier leaders have
    /// committed.
    pub(crate) fn with_deadlines<T>(&self, work: impl FnOnce(&mut Deadlines) -> T) -> T {
        let mut leadership = lock(&self.remote.leadership);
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

    /// Returns a warning for each board that is not critical yet, although its heartbeat is overdue, and for each that loses
    /// its connections.
    pub(crate) fn late_boards(&self, state: &State) -> Vec<Finding> {
        let news = lock(&self.remote.news);
        let late = |(key, index): &(NodeKey, u64)| {
            let entry = state.node(key)?;
            (live_record(entry)?.0.modify_index == *index).then(|| remote::late(&entry.node.node))
        };
        // Such a NAT may also change the board's source address, and with it the index.
        let forgotten = |(key, _): &(NodeKey, u64)| {
            let entry = state.node(key)?;
            Some(live_record(entry)?.1.forgotten(&entry.node.node))
        };
        news.late.iter().filter_map(late).chain(news.forgotten.iter().filter_map(forgotten)).collect()
    }

    /// Returns a warning with the number of boards whose tokens are unknown.
    pub(crate) fn refused_boards(&self) -> Option<Finding> {
        let count = lock(&self.remote.news).refused;
        (count > 0).then(|| remote::refused(count, count >= MAX_REFUSED))
    }
}

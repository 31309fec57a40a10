//! Operators' requests that wait for their boards, in the leader's memory (channel.md §9). Nothing of them is in Raft.
//!
//! ```text
//! operator ── Board.Request ──► leader ── a ping, or Board.Wake and the held heartbeat ──► board
//!                                  ▲───────────────────── Board.Poll ─────────────────────────┘
//! ```
//!
//! A request exists only as long as the operator's call, so it is never carried out later.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::{
    model::{BoardLog, BoardReply, ByteString},
    name_case::fold,
    sync::lock,
};
use agent_core::wire::rpc::control::{DONE, LOGS, RESTART, pack};
use serde::Deserialize;
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

/// Maximum number of requests that wait for one board.
const MAX_WAITING: usize = 16;
/// A reply ends once it has this many bytes of a log. The operator then asks for the rest.
const MAX_LOG: usize = 8 << 10;
/// It also ends after this time, so that it arrives before its timeout although the board's link is slow and busy.
const MAX_LOG_TIME: Duration = Duration::from_secs(8);
/// Maximum length of a start, of a firmware's code and of the log in one poll, in bytes. Boards send less.
const MAX_FIELD: usize = 2048;

/// The arguments of `Board.Poll`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Poll {
    pub datacenter: String,
    pub node: String,
    pub token: String,
    /// The request that the other fields answer, or 0.
    pub answered: u64,
    pub status: u8,
    pub start: String,
    pub log: Option<BoardLog>,
    /// The report of a crash. Such a call answers nothing, and gets no request.
    pub crash: Option<ByteString>,
}

impl Poll {
    /// Whether its fields are within the limits.
    pub fn is_valid(&self) -> bool {
        let log = self.log.iter().flat_map(|log| [log.code.0.len(), log.data.0.len()]);
        log.chain([self.start.len()]).all(|len| len <= MAX_FIELD)
    }
}

/// The waiting requests by board, and the connections of remote boards on this server.
#[derive(Default)]
pub struct BoardRequests {
    waiting: Mutex<HashMap<String, Vec<Request>>>,
    connections: Mutex<HashMap<String, Arc<Notify>>>,
}

struct Request {
    id: u16,
    action: u8,
    argument: u32,
    since: Instant,
    /// The board may have received it.
    is_sent: bool,
    /// The part of the log that has arrived.
    log: Option<BoardLog>,
    /// Gets the board's status and its answer.
    answer: oneshot::Sender<(u8, BoardReply)>,
}

/// A waiting request. Dropping it withdraws the request.
pub struct Waiting<'a> {
    requests: &'a BoardRequests,
    node: String,
    id: u16,
}

/// The connection of a remote board. Dropping it ends its wake-ups.
pub struct WakeUps<'a> {
    requests: &'a BoardRequests,
    node: String,
    notify: Arc<Notify>,
}

impl BoardRequests {
    /// Adds a request. `None`: too many wait for this board.
    pub fn add(
        &self,
        node: &str,
        action: u8,
        argument: u32,
    ) -> Option<(Waiting<'_>, oneshot::Receiver<(u8, BoardReply)>)> {
        let (node, (answer, answered)) = (fold(node).into_owned(), oneshot::channel());
        let mut waiting = lock(&self.waiting);
        let all = waiting.entry(node.clone()).or_default();
        if all.len() >= MAX_WAITING {
            return None;
        }
        // Random, so that a late answer to an earlier leader's request does not count.
        let id = std::iter::repeat_with(rand::random).find(|id| all.iter().all(|other| other.id != *id))?;
        all.push(Request { id, action, argument, since: Instant::now(), is_sent: false, log: None, answer });
        Some((Waiting { requests: self, node, id }, answered))
    }

    /// Takes a board's answer, and returns its next request, or 0.
    pub fn poll(&self, poll: Poll) -> u64 {
        let mut waiting = lock(&self.waiting);
        let Some(all) = waiting.get_mut(&*fold(&poll.node)) else { return 0 };
        if let Some(at) = all.iter().position(|request| request.is_sent && request.number() == poll.answered) {
            let mut request = all.remove(at);
            let is_reading = request.action == LOGS && poll.status == DONE;
            if poll.log.filter(|_| is_reading).is_some_and(|part| request.needs_more_after(part)) {
                // The other requests go before the next part.
                all.push(request);
            } else {
                let Request { action, log, answer, .. } = request;
                // The operator may be gone.
                let _ = answer.send((poll.status, BoardReply { start: poll.start, log, ..<_>::default() }));
                if action == RESTART && poll.status == DONE {
                    return 0;
                }
            }
        }
        // Only a restart does harm if it is repeated.
        all.iter_mut().find(|request| !(request.is_sent && request.action == RESTART)).map_or(0, |request| {
            request.is_sent = true;
            request.number()
        })
    }

    /// Makes [`BoardRequests::wake`] reach a new connection of a remote board, instead of earlier ones.
    pub fn connect(&self, node: &str) -> WakeUps<'_> {
        let (node, notify) = (fold(node).into_owned(), Arc::<Notify>::default());
        lock(&self.connections).insert(node.clone(), Arc::clone(&notify));
        WakeUps { requests: self, node, notify }
    }

    /// Ends the held or the next heartbeat of this board, if it is connected to this server.
    pub fn wake(&self, node: &str) {
        if let Some(notify) = lock(&self.connections).get(&*fold(node)) {
            notify.notify_one();
        }
    }
}

impl Request {
    fn number(&self) -> u64 {
        pack(self.id, self.action, self.argument)
    }

    /// Adds a part of the log. Returns whether the board has to send another one.
    fn needs_more_after(&mut self, part: BoardLog) -> bool {
        let is_overwritten = part.oldest > part.from;
        let log = match &mut self.log {
            None if is_overwritten => return true,
            None => self.log.insert(part),
            // The operator's next request finds out what is missing.
            Some(log) if is_overwritten || part.data.0.is_empty() => return false,
            Some(log) if (part.ring, &part.code, part.from) != (log.ring, &log.code, self.argument) => return false,
            Some(log) => {
                log.data.0.extend(part.data.0);
                log
            }
        };
        self.argument = log.from.saturating_add(log.data.0.len() as u32);
        self.argument < log.end && log.data.0.len() < MAX_LOG && self.since.elapsed() < MAX_LOG_TIME
    }
}

impl Waiting<'_> {
    /// Withdraws the request. Returns whether the board may have received it.
    pub fn withdraw(&self) -> bool {
        let mut waiting = lock(&self.requests.waiting);
        let Some(all) = waiting.get_mut(&self.node) else { return true };
        let request = all.extract_if(.., |request| request.id == self.id).next();
        if all.is_empty() {
            waiting.remove(&self.node);
        }
        request.is_none_or(|request| request.is_sent)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl WakeUps<'_> {
    /// Returns when the leader has a request for this board.
    pub async fn next(&self) {
        self.notify.notified().await;
    }
}

impl Drop for WakeUps<'_> {
    fn drop(&mut self) {
        let mut connections = lock(&self.requests.connections);
        if connections.get(&self.node).is_some_and(|latest| Arc::ptr_eq(latest, &self.notify)) {
            connections.remove(&self.node);
        }
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::ByteString;
    use agent_core::wire::rpc::control::{IDENTIFY, unpack};

    use super::*;

    fn poll(answered: u64, log: Option<BoardLog>) -> Poll {
        Poll { node: "Oven".into(), answered, log, ..Poll::default() }
    }

    #[test]
    fn only_a_restart_is_never_sent_twice_and_nothing_outlives_its_call() {
        let requests = BoardRequests::default();
        let waiting = [RESTART, IDENTIFY].map(|action| requests.add("oven", action, 0).unwrap());
        assert_eq!([(); 3].map(|()| unpack(requests.poll(poll(0, None))).0), [RESTART, IDENTIFY, IDENTIFY]);
        let more: Vec<_> = std::iter::from_fn(|| requests.add("oven", RESTART, 0)).collect();
        assert_eq!(more.len(), MAX_WAITING - 2);
        assert!(waiting[0].0.withdraw() && !more[0].0.withdraw());
        drop((waiting, more));
        assert_eq!((requests.poll(poll(0, None)), lock(&requests.waiting).len()), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_log_takes_turns_with_other_requests_and_ends_in_time() {
        let requests = BoardRequests::default();
        let [(_logs, mut answer), _identify] = [LOGS, IDENTIFY].map(|action| requests.add("oven", action, 0).unwrap());
        let part = |from| Some(BoardLog { from, end: 900, data: ByteString(vec![7; 100]), ..BoardLog::default() });
        let first = requests.poll(poll(0, None));
        let second = requests.poll(poll(first, part(0)));
        let third = requests.poll(poll(second, None));
        assert_eq!([first, second, third].map(unpack), [(LOGS, 0), (IDENTIFY, 0), (LOGS, 100)]);
        tokio::time::advance(MAX_LOG_TIME).await;
        assert_eq!(requests.poll(poll(third, part(100))), 0);
        assert_eq!(answer.try_recv().unwrap().1.log.unwrap().data.0.len(), 200);
    }

    #[test]
    fn a_log_is_joined_until_its_end_a_gap_or_the_limit() {
        // For each part: its position, and that of the oldest record afterwards.
        let endless: Vec<_> = (0..9).map(|nth| (nth * 1000, 0)).collect();
        for (parts, end, expected) in [
            (&[(500, 500), (1500, 500)][..], 2500, (500, 2000)),
            (&[(0, 10), (10, 10)], 1010, (10, 1000)),
            (&[(0, 0), (1200, 1200)], 9000, (0, 1000)),
            (&endless, u32::MAX, (0, 9000)),
        ] {
            let requests = BoardRequests::default();
            let (_waiting, mut answer) = requests.add("oven", LOGS, 0).unwrap();
            let last = parts.iter().fold(requests.poll(poll(0, None)), |request, &(from, oldest)| {
                assert_ne!(request, 0, "{parts:?}");
                let data = ByteString(vec![7; 1000]);
                requests.poll(poll(request, Some(BoardLog { from, oldest, end, data, ..BoardLog::default() })))
            });
            let log = answer.try_recv().unwrap().1.log.unwrap();
            assert_eq!((last, (log.from, log.data.0.len())), (0, expected));
        }
    }
}

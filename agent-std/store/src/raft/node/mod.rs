//! The consensus of one server, without threads, clock or network. Events go in, and messages come out.
//!
//! [`Node`] connects the library's state machine with the durable log, the snapshots and the replicated state machine.
//! The driver passes ticks, messages and requests to it, and calls [`Node::process`]. This does everything that has
//! become possible: it writes a batch with a single sync, sends messages, applies entries, and answers requests. The
//! simulation in `sim` drives it in the same way.
//!
//! `open` loads a node from its directory, `messages` checks what other servers send, `ended` replaces a leader that was
//! killed, `followers` keeps track of their answers, `requests` handles the requests of this server's callers, and `ready`
//! is the loop that carries everything out.

mod ended;
mod followers;
mod messages;
mod open;
mod ready;
mod requests;

pub(super) use open::{assemble, newest_good};

use std::{
    collections::{BTreeMap, VecDeque},
    io::Read,
    time::Duration,
};

use agent_base::metrics::Time;
use bytes::Bytes;
use raft::{RawNode, StateRole, eraftpb::Message};
use tokio::sync::oneshot;

use super::{
    config::{Config, ELECTION_TICKS},
    disk::StorageError,
    log::Log,
    servers::{Server, Servers, Suffrage},
    snapshot::{Meta, Received, SnapshotSource, Snapshots},
    store::Store,
};

/// The state that raft replicates.
pub trait StateMachine: Send + 'static {
    /// Carries out the command of entry `index`. The result may depend only on the arguments and the state, because it
    /// must be the same on all servers. `unix_millis` is the leader's clock at the time of the proposal. It goes
    /// back if that clock does. Returns the answer for the proposer. A large `command` is a mapped file, so keeping a part
    /// of it takes no memory.
    ///
    /// # Errors
    /// Only a later version of this program knows the command. The server stops, because its state would differ from
    /// that of the others.
    fn apply(&mut self, index: u64, unix_millis: u64, command: &Bytes) -> Result<CommandAnswer, UnknownCommand>;
    /// Called after all proposers have received their answers. Blocked readers can be woken now.
    fn announce(&mut self) {}
    /// Whether large commands are arriving that will replace the whole state. A snapshot would be outdated at once, so
    /// their size is no reason for one. This must end by itself if no more of them arrive.
    fn is_being_replaced(&self) -> bool {
        false
    }
    /// Returns an immutable view of the state after the last `apply`. This must be cheap.
    fn snapshot(&self) -> Box<dyn SnapshotSource>;
    /// Replaces the state with that of a snapshot.
    ///
    /// # Errors
    /// The content is not a valid state for this program. The server stops.
    fn restore(&mut self, reader: &mut dyn Read) -> Result<(), RestoreError>;
}

/// The answer to a command. Only the proposer encodes it, because that can take long, and the thread that carries out
/// commands also sends the leader's heartbeats.
pub struct CommandAnswer(Box<dyn FnOnce() -> Vec<u8> + Send>);

impl CommandAnswer {
    /// Creates an answer that `encode` will encode.
    pub fn new(encode: impl FnOnce() -> Vec<u8> + Send + 'static) -> Self {
        CommandAnswer(Box::new(encode))
    }

    /// Encodes the answer.
    pub fn into_bytes(self) -> Vec<u8> {
        (self.0)()
    }
}

impl From<Vec<u8>> for CommandAnswer {
    fn from(bytes: Vec<u8>) -> Self {
        CommandAnswer::new(|| bytes)
    }
}

/// The error for a command that the state machine does not know. The text describes the command.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UnknownCommand(pub String);

/// Why a state machine refuses a snapshot.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RestoreError(pub String);

/// Why a request has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another server leads, so ask that one. Nothing was proposed.
    #[error("not the leader")]
    NotLeader {
        /// The leader.
        leader: Box<Server>,
    },
    /// There is no known leader. Nothing was proposed.
    #[error("no cluster leader")]
    NoLeader,
    /// The leadership was lost while the proposal was pending. It may or may not be carried out.
    #[error("leadership lost while committing log")]
    LeadershipLost,
    /// There was no answer in time. The proposal may or may not be carried out.
    #[error("timed out waiting for the raft log")]
    Timeout,
    /// The server has stopped. The proposal may or may not be carried out.
    #[error("raft is stopped")]
    Stopped,
    /// The server had stopped before. Nothing was proposed.
    #[error("no cluster leader")]
    Ended,
    /// The command is too long. Nothing was proposed.
    #[error("command of {octets} bytes is larger than the {limit} allowed")]
    TooLarge {
        /// Length of the command in bytes.
        octets: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// Too many requests are pending, or another change of the configuration is in progress. Try again later. Nothing
    /// was proposed.
    #[error("raft is busy, try again")]
    Busy,
    /// This server's disk is full, or those of a majority. Nothing was proposed.
    #[error("{0}")]
    DiskFull(&'static str),
    /// The change is invalid. Nothing was proposed.
    #[error("{0}")]
    Refused(&'static str),
}

/// The channel for the answer to a request.
pub(super) type Reply<T> = oneshot::Sender<Result<T, ProposeError>>;

/// The current role of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Stands for election.
    Candidate,
    /// Leads.
    Leader,
}

/// The current state of a server's consensus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// This server's role.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// The leader, if it is known.
    pub leader: Option<Server>,
    /// Index of the last entry in the log.
    pub last_log_index: u64,
    /// Term of the last entry in the log.
    pub last_log_term: u64,
    /// All entries up to this index are committed.
    pub commit_index: u64,
    /// All entries up to this index have been applied on this server.
    pub applied_index: u64,
    /// Index of the newest snapshot on disk, or 0 if there is none.
    pub last_snapshot_index: u64,
    /// Term of the newest snapshot on disk.
    pub last_snapshot_term: u64,
    /// Until when this server's state was the newest, in the driver's time, or `None` if it has never had a leader. On a
    /// follower, that is when it last heard from the leader. On a leader, it is a lease after a majority last answered,
    /// which may be in the future.
    pub last_contact: Option<Duration>,
    /// Index of the entry that has created the current configuration.
    pub configuration_index: u64,
}

/// The work that [`Node::process`] leaves to its driver.
#[derive(Default)]
pub(super) struct Outbox {
    /// Messages to send. A snapshot message must be sent together with the snapshot file of the same index.
    pub(super) messages: Vec<Message>,
    /// Answers to send after the new status is public. So a caller that gets an answer can also see its effect.
    pub(super) answers: Vec<Done>,
    /// A job to run on another thread. Its result must be passed to [`Node::on_snapshot_written`].
    pub(super) job: Option<SnapshotJob>,
    /// Sends messages at once if they do not have to wait for this server's disk. If it is `None`, they stay in
    /// `messages`.
    pub(super) early: Option<Early>,
}

/// Sends messages to these servers.
pub(super) type Early = Box<dyn FnMut(std::vec::Drain<'_, Message>, &Servers) + Send>;

/// A request that succeeded.
pub(super) enum Done {
    Command(Reply<CommandAnswer>, CommandAnswer),
    Change(Reply<()>),
    Read(Reply<u64>, u64),
}

impl Done {
    /// Sends the answer. It is not an error if the caller has given up.
    pub(super) fn send(self) {
        match self {
            Done::Command(reply, answer) => drop(reply.send(Ok(answer))),
            Done::Change(reply) => drop(reply.send(Ok(()))),
            Done::Read(reply, index) => drop(reply.send(Ok(index))),
        }
    }
}

/// A snapshot that has to be written.
pub(super) struct SnapshotJob {
    snapshots: Snapshots,
    pub(super) meta: Meta,
    source: Box<dyn SnapshotSource>,
}

impl SnapshotJob {
    pub(super) fn run(self) -> Result<Meta, StorageError> {
        self.snapshots.write(&self.meta, self.source)?;
        Ok(self.meta)
    }
}

/// The consensus of one server.
pub(super) struct Node<S> {
    config: Config,
    id: u64,
    raw: RawNode<Store>,
    log: Log,
    snapshots: Snapshots,
    machine: S,
    servers: Servers,
    configuration_index: u64,
    applied: (u64, u64),
    /// The time of the last entry that was applied, in Unix milliseconds.
    applied_millis: u64,
    now: Duration,
    /// On a leader: when each other server was last heard, by its raft ID.
    heard: BTreeMap<u64, Duration>,
    unix_millis: u64,
    ticks: u64,
    random: u64,
    drawn: Drawn,
    proposals: BTreeMap<u64, Proposal>,
    /// Callers that wait until several servers are replaced.
    replacing: Vec<Reply<()>>,
    reads: Reads,
    lease: Option<Lease>,
    /// The last term in which this server was asked to transfer its leadership. From then on, it gets no lease in this
    /// term, because a lease would not prove that it still leads.
    handover_term: u64,
    handovers: Vec<Reply<()>>,
    ended_leader: Option<ended::EndedLeader>,
    has_announced_restart: bool,
    has_lost_entries: bool,
    /// Term and index up to which this server once had entries, before it lost them.
    lost: (u64, u64),
    last_contact: Option<Duration>,
    /// On a leader: the last answer of each server, by its raft ID.
    answers: BTreeMap<u64, followers::Answer>,
    /// How old the state of the leader may have been when it was last heard. Zero while a majority answers it.
    leader_age: Duration,
    /// Whether this server's disk has room for new commands.
    has_room: bool,
    /// The server has just started. If it is the only voter, it does not have to wait for an election timeout.
    fresh: bool,
    /// The server has just begun a cluster, which no other server can lead yet.
    begins: bool,
    /// A snapshot is being written.
    writing: bool,
    /// When to try again after a snapshot could not be written.
    snapshot_after: Duration,
    snapshot_pause: Duration,
    /// A received snapshot that the library has neither accepted nor refused yet.
    received: Option<Received>,
    /// Index of the snapshot before the newest one. The log goes back to this index.
    older_snapshot: u64,
}

struct Proposal {
    term: u64,
    reply: ReplyTo,
}

enum ReplyTo {
    Command(Reply<CommandAnswer>),
    Change(Reply<()>),
}

/// A confirmed leadership in `term`, which is valid until `until`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) term: u64,
    pub(super) until: Duration,
}

/// The state for which the election timeout was last chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Drawn {
    term: u64,
    role: StateRole,
    leader: u64,
    timeout: usize,
}

#[derive(Default)]
struct Reads {
    next: u64,
    /// Reads that we cannot send to the quorum yet, because the leader has not committed an entry of its term.
    waiting: Vec<Reply<u64>>,
    /// Reads that we have sent to the quorum: their number, the time, and the callers.
    asked: VecDeque<(u64, Duration, Vec<Reply<u64>>)>,
    /// Confirmed reads. They are answered when the index is applied.
    confirmed: Vec<(u64, Vec<Reply<u64>>)>,
}

impl<S: StateMachine> Node<S> {
    /// Sets the driver's clocks: the monotonic time since any fixed point, and the wall clock.
    pub(super) fn set_time(&mut self, now: Duration, unix_millis: u64) {
        self.now = now;
        self.unix_millis = unix_millis;
    }

    /// Handles a tick. The driver does not make up for ticks that it missed during a stall.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        self.raw.tick();
        let campaigned = self.raw.raft.election_elapsed == 0;
        self.draw(campaigned && !self.is_leader());
        self.promote();
        self.end_handovers();
        if self.ticks.is_multiple_of(ELECTION_TICKS as u64) {
            self.look_after_followers();
        }
    }

    /// On a leader, measures and logs how long the other voters have been silent.
    fn look_after_followers(&mut self) {
        if !self.is_leader() {
            return self.heard.clear();
        }
        let patience = self.config.election_timeout();
        for server in self.servers.iter().filter(|server| server.suffrage == Suffrage::Voter) {
            if server.raft_id() == self.id {
                continue;
            }
            let heard = *self.heard.entry(server.raft_id()).or_insert(self.now);
            let silent = self.now.saturating_sub(heard);
            // Followers answer each heartbeat, so they may be silent in between.
            Time::RaftLastContact.took(silent.saturating_sub(self.config.heartbeat()));
            if (patience..=patience * 3).contains(&silent) {
                log::warn!("failed to contact: server-id={} time={silent:?}", server.id);
            }
        }
    }

    /// Returns the number of ticks for which the node only has to count, until a heartbeat or an election is due. A
    /// driver can sleep during this time, and then call [`Node::tick`] once for each of them.
    pub(super) fn quiet_ticks(&self) -> u32 {
        let raft = &self.raw.raft;
        let due = match raft.state {
            StateRole::Leader => {
                let look_at_followers = ELECTION_TICKS.saturating_sub(raft.election_elapsed);
                look_at_followers.min(raft.heartbeat_timeout().saturating_sub(raft.heartbeat_elapsed()))
            }
            _ if raft.promotable() => raft.randomized_election_timeout().saturating_sub(raft.election_elapsed),
            _ => ELECTION_TICKS,
        };
        due.saturating_sub(1) as u32
    }

    /// Whether the leader relies on entries that this server has lost. It must be removed and added again.
    pub(super) fn has_lost_entries(&self) -> bool {
        self.has_lost_entries
    }

    pub(super) fn status(&self) -> Status {
        let raft = &self.raw.raft;
        let store = self.raw.store();
        let snapshot = store.newest_snapshot();
        Status {
            role: match raft.state {
                StateRole::Leader => Role::Leader,
                StateRole::Follower => Role::Follower,
                StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
            },
            term: raft.term,
            leader: self.leader().cloned(),
            last_log_index: raft.raft_log.last_index(),
            last_log_term: raft.raft_log.last_term(),
            commit_index: raft.raft_log.committed,
            applied_index: self.applied.0,
            last_snapshot_index: snapshot.map_or(0, |meta| meta.index),
            last_snapshot_term: snapshot.map_or(0, |meta| meta.term),
            last_contact: self.newest_until(),
            configuration_index: self.configuration_index,
        }
    }

    pub(super) fn servers(&self) -> &Servers {
        &self.servers
    }

    pub(super) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// Returns until when this server is certainly the leader.
    pub(super) fn lease(&self) -> Option<Lease> {
        self.lease
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// See [`StateMachine::announce`].
    pub(super) fn announce(&mut self) {
        self.machine.announce();
    }

    #[cfg(test)]
    pub(super) fn store(&self) -> &Store {
        self.raw.store()
    }

    #[cfg(test)]
    pub(super) fn machine(&self) -> &S {
        &self.machine
    }

    #[cfg(test)]
    pub(super) fn log_mut(&mut self) -> &mut Log {
        &mut self.log
    }

    fn leader(&self) -> Option<&Server> {
        let raft = &self.raw.raft;
        // On a server that cannot be elected, such as one without a vote, the library never forgets the leader.
        if !self.is_leader() && !raft.promotable() && raft.election_elapsed >= 2 * ELECTION_TICKS {
            return None;
        }
        self.servers.by_raft_id(raft.leader_id)
    }

    fn not_leader(&self) -> Option<ProposeError> {
        if self.is_leader() {
            return None;
        }
        Some(match self.leader() {
            Some(leader) => ProposeError::NotLeader { leader: Box::new(leader.clone()) },
            None => ProposeError::NoLeader,
        })
    }

    /// Replaces the election timeout, which the library chooses with the system's random numbers, with one from our own
    /// generator. So a simulation can be repeated with the same seed.
    fn draw(&mut self, again: bool) {
        let raft = &self.raw.raft;
        let (term, role, leader) = (raft.term, raft.state, raft.leader_id);
        let same = (self.drawn.term, self.drawn.role, self.drawn.leader) == (term, role, leader);
        if again || !same {
            let timeout = ELECTION_TICKS + (self.next_random() % ELECTION_TICKS as u64) as usize;
            self.drawn = Drawn { term, role, leader, timeout };
        }
        self.raw.raft.set_randomized_election_timeout(self.drawn.timeout);
    }

    /// Returns a random number, with the generator SplitMix64.
    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

impl ReplyTo {
    fn succeed(self, answer: CommandAnswer) -> Done {
        match self {
            ReplyTo::Command(reply) => Done::Command(reply, answer),
            ReplyTo::Change(reply) => Done::Change(reply),
        }
    }

    fn fail(self, error: ProposeError) {
        match self {
            ReplyTo::Command(reply) => drop(reply.send(Err(error))),
            ReplyTo::Change(reply) => drop(reply.send(Err(error))),
        }
    }
}

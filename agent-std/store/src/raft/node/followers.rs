//! What a leader learns from the answers of its followers, and what it tells them about that.
//!
//! This travels in fields that the library does not use for these kinds of messages, so earlier versions ignore it.

use std::time::Duration;

use raft::eraftpb::{Message, MessageType};

use super::{Node, StateMachine};
use crate::raft::{
    config::LEASE,
    servers::{Server, Suffrage},
};

/// The `priority` in the answers of a follower whose disk is full.
const FULL_DISK: i64 = -1;

/// The last answer of a follower in this leader's term. Until the first one, the election counts as such.
#[derive(Clone, Copy)]
pub(super) struct Answer {
    /// When it arrived, in the driver's time.
    at: Duration,
    has_room: bool,
}

impl<S: StateMachine> Node<S> {
    /// Sets whether this server's disk has room for new commands.
    pub(in crate::raft) fn set_room(&mut self, has_room: bool) {
        self.has_room = has_room;
    }

    /// On a leader, whether a command needs a follower whose disk is full. That one would wait for room, and no longer
    /// confirm reads.
    pub(in crate::raft) fn are_followers_full(&self) -> bool {
        self.answers.values().any(|answer| !answer.has_room)
            && !self.is_majority(|id, answer| id == self.id || self.can_write(answer))
    }

    /// On a leader, returns a voter that can store commands without this server's disk.
    pub(in crate::raft) fn successor_with_room(&self) -> Option<&Server> {
        let counts = |id: u64, answer: &Answer| id != self.id && self.can_write(answer);
        let voters = self.servers.iter().filter(|one| one.suffrage == Suffrage::Voter && self.servers.stays(one));
        let able =
            voters.filter(|one| self.answers.get(&one.raft_id()).is_some_and(|last| counts(one.raft_id(), last)));
        let best = able.max_by_key(|one| self.raw.raft.prs().get(one.raft_id()).map(|progress| progress.matched));
        best.filter(|_| self.is_majority(counts))
    }

    /// Notes a message of another server before the library gets it.
    pub(super) fn note_message(&mut self, message: &Message) {
        if message.term < self.raw.raft.term {
            return;
        }
        match message.get_msg_type() {
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => {
                if let Some(answer) = self.answers.get_mut(&message.from) {
                    *answer = Answer { at: self.now, has_room: message.priority != FULL_DISK };
                }
            }
            MessageType::MsgAppend | MessageType::MsgHeartbeat => {
                self.leader_age = Duration::from_millis(message.reject_hint);
            }
            _ => {}
        }
    }

    /// Adds to a message what [`Node::note_message`] reads.
    pub(super) fn annotate(&self, mut message: Message) -> Message {
        match message.get_msg_type() {
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse if !self.has_room => {
                message.priority = FULL_DISK;
            }
            MessageType::MsgAppend | MessageType::MsgHeartbeat => {
                // A leader without a majority must not make its remaining followers look up to date.
                let age = self.now.saturating_sub(self.newest_until().unwrap_or(self.now));
                message.reject_hint = if age > self.config.heartbeat() { age.as_millis() as u64 } else { 0 };
            }
            _ => {}
        }
        message
    }

    /// On a leader, works out until when no other one can be elected.
    pub(super) fn note_majority(&mut self) {
        let now = self.now;
        if !self.is_leader() {
            self.answers.clear();
            self.last_contact = self.last_contact.map(|until| until.min(now));
            return;
        }
        self.answers.retain(|id, _| self.servers.by_raft_id(*id).is_some());
        for server in self.servers.iter() {
            self.answers.entry(server.raft_id()).or_insert(Answer { at: now, has_room: true });
        }
        self.answers.insert(self.id, Answer { at: now, has_room: true });
        let times = self.answers.values().map(|answer| answer.at);
        let answered = times.filter(|since| self.is_majority(|_, answer| answer.at >= *since)).max();
        // The server to which the leadership is transferred does not wait for the end of a lease.
        let lease = if self.raw.raft.lead_transferee.is_some() { Duration::ZERO } else { LEASE };
        self.last_contact = answered.map(|at| at + lease);
        self.leader_age = Duration::ZERO;
    }

    /// See [`super::Status::last_contact`].
    pub(super) fn newest_until(&self) -> Option<Duration> {
        if self.is_leader() && self.servers.voters() == 1 && !self.servers.is_joint() {
            return Some(Duration::MAX);
        }
        self.last_contact.map(|heard| heard.saturating_sub(self.leader_age))
    }

    fn can_write(&self, answer: &Answer) -> bool {
        answer.has_room && self.now < answer.at + self.config.election_timeout()
    }

    /// Whether the voters that count are a majority. They are given by their raft ID and their last answer.
    fn is_majority(&self, counts: impl Fn(u64, &Answer) -> bool) -> bool {
        let counted = self.answers.iter().filter(|(id, answer)| counts(**id, answer));
        self.raw.raft.prs().has_quorum(&counted.map(|(id, _)| *id).collect())
    }
}

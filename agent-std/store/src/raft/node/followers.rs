//! What a leader learns from the answers of its followers, and what it tells them about that.
//!
//! This travels in fields that the library does not use for these kinds of messages, so earlier versions ignore it.

use std::time::Duration;

use raft::eraftpb::{Message, MessageType};

use super::{Node, StateMachine};
use crate::raft::config::LEASE;

/// The last answer of a follower in this leader's term. Until the first one, the election counts as such.
#[derive(Clone, Copy)]
pub(super) struct Answer {
    /// When it arrived, in the driver's time.
    at: Duration,
}

impl<S: StateMachine> Node<S> {
    /// Notes a message of another server before the library gets it.
    pub(super) fn note_message(&mut self, message: &Message) {
        if message.term < self.raw.raft.term {
            return;
        }
        match message.get_msg_type() {
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => {
                if let Some(answer) = self.answers.get_mut(&message.from) {
                    *answer = Answer { at: self.now };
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
        if matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat) {
            // A leader without a majority must not make its remaining followers look up to date.
            let age = self.now.saturating_sub(self.newest_until().unwrap_or(self.now));
            message.reject_hint = if age > self.config.heartbeat() { age.as_millis() as u64 } else { 0 };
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
            self.answers.entry(server.raft_id()).or_insert(Answer { at: now });
        }
        self.answers.insert(self.id, Answer { at: now });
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

    /// Whether the voters that count are a majority. They are given by their raft ID and their last answer.
    fn is_majority(&self, counts: impl Fn(u64, &Answer) -> bool) -> bool {
        let counted = self.answers.iter().filter(|(id, answer)| counts(**id, answer));
        self.raw.raft.prs().has_quorum(&counted.map(|(id, _)| *id).collect())
    }
}

//! Replaces a leader whose process has ended, without waiting for an election timeout.
//!
//! When a process ends, its connections close, and its port refuses new ones. The transport reports this. It proves
//! nothing: a firewall can do the same. So each server waits until the leader can no longer rely on it for a lease. If
//! the leader still lives, the worst that can happen is an election that nobody needed.
//!
//! A supervisor may restart the process before that time is over, so a report counts until the leader is heard again.
//! Behind a proxy, the port never refuses a connection. So a former leader also says after its start that it does not lead.

use std::time::Duration;

use raft::{
    INVALID_ID, StateRole,
    eraftpb::{Message, MessageType},
};

use super::{Node, Outbox, StateMachine};
use crate::raft::{config::LEASE, servers::Suffrage};

/// How long a server must not have heard from the leader before it votes for another one. A quarter of the lease is
/// for clocks that differ.
const SILENCE: Duration = LEASE.saturating_add(LEASE.checked_div(4).unwrap());
/// Time between the elections of two servers, so that they do not split the votes. An election takes two round trips and
/// two writes to a disk.
const STAGGER: Duration = Duration::from_millis(100);
/// How long a server waits for the result of an election before it stands again. The votes may have been split.
const ELECTION_TIME: Duration = Duration::from_millis(400);
/// How long a report counts. The vote of the restarted server may be needed, and it gives none for up to 2 s.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// A leader whose process seems to have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndedLeader {
    id: u64,
    /// The last term in which this server has waited for its successor.
    term: u64,
    /// It has said itself that it does not lead. Its messages that arrive later are from before that.
    has_restarted: bool,
    /// When this server stands for election, in the driver's time. `None` until it has given the leader up.
    stands_at: Option<Duration>,
    /// From then on, only the election timeout applies.
    until: Duration,
}

impl<S: StateMachine> Node<S> {
    /// Notes that the process of another server seems to have ended.
    pub(in crate::raft) fn on_ended(&mut self, server: u64) {
        self.note_end(server, false);
    }

    /// Returns when [`Node::process`] must be called at the latest, apart from ticks.
    pub(in crate::raft) fn deadline(&self) -> Option<Duration> {
        Some(self.ended_leader?.stands_at.unwrap_or(self.last_contact.unwrap_or_default() + SILENCE))
    }

    /// Notes that a server has ended if it is the leader.
    pub(super) fn note_end(&mut self, id: u64, has_restarted: bool) {
        let (term, until) = (self.raw.raft.term, self.now + REPORT_LIFETIME);
        match &mut self.ended_leader {
            Some(ended) if (ended.id, ended.term) == (id, term) => {
                ended.has_restarted |= has_restarted;
                ended.until = until;
            }
            _ if self.raw.raft.leader_id == id => {
                self.ended_leader = Some(EndedLeader { id, term, has_restarted, stands_at: None, until });
            }
            _ => {}
        }
    }

    /// Notes a message of the leader, which may rely on this server for a lease again.
    pub(super) fn note_leader(&mut self) {
        self.last_contact = Some(self.now);
        let leader = (self.raw.raft.leader_id, self.raw.raft.term);
        let ended = self.ended_leader.filter(|ended| ended.has_restarted && (ended.id, ended.term) == leader);
        self.ended_leader = ended.map(|ended| EndedLeader { stands_at: None, ..ended });
    }

    /// Lets another server that stands for election go first, so that the two do not split the votes. That is likely if
    /// they have to connect to each other first.
    pub(super) fn give_way(&mut self, request: &Message) {
        let Some(EndedLeader { id, stands_at: Some(stands_at), .. }) = self.ended_leader else { return };
        let raft = &self.raw.raft;
        if request.term <= raft.term
            || !raft.raft_log.is_up_to_date(request.index, request.log_term)
            || self.turn(request.from, id) > self.turn(self.id, id)
        {
            return;
        }
        let stands_at = Some(stands_at.max(self.now + STAGGER + self.turn(self.id, id)));
        self.ended_leader = self.ended_leader.map(|ended| EndedLeader { stands_at, ..ended });
        if raft.state == StateRole::PreCandidate {
            self.raw.raft.become_follower(self.raw.raft.term, INVALID_ID);
        }
    }

    /// Gives up a leader that has ended, and stands for election, each when its time has come.
    pub(super) fn replace_ended_leader(&mut self) {
        let Some(mut ended) = self.ended_leader.take() else { return };
        let (raft, now) = (&self.raw.raft, self.now);
        let is_replaced = raft.leader_id != INVALID_ID && (raft.leader_id, raft.term) != (ended.id, ended.term);
        if is_replaced || now >= ended.until || !raft.promotable() {
            return;
        }
        if ended.term != raft.term {
            // An election has begun.
            (ended.term, ended.has_restarted) = (raft.term, false);
            ended.stands_at = ended.stands_at.map(|_| now + ELECTION_TIME + self.turn(self.id, ended.id));
        }
        if ended.stands_at.is_none() && now >= self.last_contact.unwrap_or_default() + SILENCE {
            ended.stands_at = Some(now + self.turn(self.id, ended.id));
            // From now on, this server votes for others.
            self.raw.raft.leader_id = INVALID_ID;
            log::info!("raft: the leader's process has ended, and another server can be elected");
        }
        if ended.stands_at.is_some_and(|at| now >= at) {
            // If messages are lost, it stands again when all others have had their turn.
            ended.stands_at = Some(now + STAGGER * self.servers.voters() as u32);
            // The library refuses this only while a change of the servers is not carried out yet.
            let _ = self.raw.campaign();
        }
        self.ended_leader = Some(ended);
    }

    /// Returns how long after the first voter a server stands for election as the successor of `leader`.
    fn turn(&self, server: u64, leader: u64) -> Duration {
        let voters = self.servers.iter().filter(|one| one.suffrage == Suffrage::Voter && one.raft_id() != leader);
        STAGGER * voters.take_while(|one| one.raft_id() != server).count() as u32
    }

    /// After a start, tells the other voters that this server does not lead, if it may have led its last term.
    ///
    /// The message is an answer to a heartbeat, which no leader sends in its own term. Earlier versions ignore it. The
    /// term has had a leader, because an entry is from it. So it ends no lease on a server whose term is lower.
    pub(super) fn announce_restart(&mut self, out: &mut Outbox) {
        if std::mem::replace(&mut self.has_announced_restart, true) {
            return;
        }
        let raft = &self.raw.raft;
        if raft.state != StateRole::Follower || raft.vote != self.id || raft.raft_log.last_term() != raft.term {
            return;
        }
        let voters = self.servers.iter().filter(|server| server.suffrage == Suffrage::Voter);
        let messages = voters.map(|server| {
            let mut message = Message { from: self.id, to: server.raft_id(), term: raft.term, ..Message::default() };
            message.set_msg_type(MessageType::MsgHeartbeatResponse);
            message
        });
        self.send(messages.collect(), out);
    }
}

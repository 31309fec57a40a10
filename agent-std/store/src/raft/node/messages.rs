//! Handles messages from other servers. It checks them first, because the library panics at impossible ones.

use agent_base::log_seldom;
use raft::{
    INVALID_ID, SnapshotStatus,
    eraftpb::{Message, MessageType},
};

use super::{Node, StateMachine};
use crate::raft::{servers::Suffrage, snapshot::Received, store::library_snapshot};

/// Maximum term in a message. Elections can never reach it. Without this limit, a message could bring our term to the
/// end of its range.
const MAX_TERM: u64 = 1 << 62;

/// Error for messages of a leader that can never bring this server up to date.
const LACKS: &str =
    "its sender lacks entries that this server was recovered with. Start this server without `raft` in its data_dir";

impl<S: StateMachine> Node<S> {
    /// Handles a message from another server. Impossible messages are dropped, because the library would panic at them.
    pub(in crate::raft) fn step(&mut self, message: Message) {
        let last = self.raw.raft.raft_log.last_index();
        if message.get_msg_type() == MessageType::MsgHeartbeat && message.term >= self.raw.raft.term {
            let has_lost = message.to == self.id && message.commit > last;
            if has_lost && !self.has_lost_entries {
                log::warn!(
                    "the leader relies on entries that this server has lost: it asks to be removed and added again"
                );
            }
            self.has_lost_entries = has_lost;
            if has_lost {
                self.lost = self.lost.max((message.term, message.commit));
                return;
            }
        }
        let asks = matches!(message.get_msg_type(), MessageType::MsgRequestVote | MessageType::MsgRequestPreVote);
        // Until this server has its lost entries again, it only votes for servers whose log is at least as new as
        // these entries. It once acknowledged them, so they may be committed.
        if asks && last < self.lost.1 && (message.log_term, message.index) < self.lost {
            return;
        }
        if let Err(what) = self.check(&message) {
            log_seldom!(warn, "dropped a message of server {:x}: {what}", message.from);
            return;
        }
        let from_leader = matches!(
            message.get_msg_type(),
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
        );
        let sender = message.from;
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse && message.term == self.raw.raft.term {
            self.note_end(sender, true);
        }
        if message.get_msg_type() == MessageType::MsgRequestPreVote {
            self.give_way(&message);
        }
        self.note_message(&message);
        // The library refuses answers from servers that it does not know. This is not worth a log line.
        let _ = self.raw.step(message);
        if let Some(heard) = self.heard.get_mut(&sender) {
            *heard = self.now;
        }
        if from_leader && self.raw.raft.leader_id == sender {
            self.note_leader();
        }
        self.draw(false);
    }

    /// Handles a complete snapshot, and the message that came with it.
    pub(in crate::raft) fn step_snapshot(&mut self, mut message: Message, received: Received) {
        message.set_snapshot(library_snapshot(&received.meta));
        self.step(message);
        // The library may want this snapshot, the one before it, or neither of them.
        let wanted = self.raw.snap().map_or(0, |snapshot| snapshot.get_metadata().index);
        for received in self.received.take().into_iter().chain([received]) {
            if received.meta.index == wanted && self.received.is_none() {
                self.received = Some(received);
            } else {
                self.snapshots.discard(&received);
            }
        }
    }

    /// Tells the library whether another server has stored a snapshot.
    pub(in crate::raft) fn on_snapshot_sent(&mut self, to: u64, stored: bool) {
        let status = if stored { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(to, status);
    }

    /// Tells the library that messages to another server were lost.
    pub(in crate::raft) fn on_unreachable(&mut self, to: u64) {
        self.raw.report_unreachable(to);
        // A server must answer again before it gets a vote. For a voter, this mark also keeps the leader in office.
        let is_voter = self.servers.by_raft_id(to).is_some_and(|server| server.suffrage == Suffrage::Voter);
        if !is_voter
            && !self.servers.is_joint()
            && let Some(progress) = self.raw.raft.mut_prs().get_mut(to)
        {
            progress.recent_active = false;
        }
    }

    /// Returns why the library cannot handle this message.
    fn check(&self, message: &Message) -> Result<(), &'static str> {
        let raft = &self.raw.raft;
        let kind = message.get_msg_type();
        if message.to != self.id || message.from == self.id || message.from == INVALID_ID {
            return Err("it is not for this server");
        }
        if message.term == 0 || message.term > MAX_TERM || message.term < message.log_term {
            return Err("its term is impossible");
        }
        let last = raft.raft_log.last_index();
        let recovered = self.servers.recovery().index;
        let alone = self.is_leader() && self.servers.voters() == 1 && !self.servers.is_joint();
        match kind {
            // No other server can be elected without the vote of the only voter.
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
                if alone && message.term > raft.term =>
            {
                return Err(
                    "it leads a cluster that this server was in before it began its own. If that was a mistake, start \
                            this server without `bootstrap` and without `raft` in its data_dir",
                );
            }
            MessageType::MsgHeartbeat if message.commit > last => {
                return Err("its sender is no leader any more and counts on entries that are not here");
            }
            // An earlier leader that was paused or cut off may send entries that were never committed. The library
            // tells it that its term is over.
            MessageType::MsgAppend if message.term < raft.term => {}
            // The sender was recovered like this server, but with fewer entries. The library would assume that it also
            // has the additional entries of this server.
            MessageType::MsgAppend if message.index < recovered => return Err(LACKS),
            MessageType::MsgSnapshot if message.get_snapshot().get_metadata().index < recovered => return Err(LACKS),
            MessageType::MsgAppend => {
                if (message.index == 0) != (message.log_term == 0) {
                    return Err("its entries follow one that cannot be");
                }
                let mut before = (message.index, message.log_term);
                for entry in &message.entries {
                    if entry.index != before.0.wrapping_add(1) || entry.term < before.1 || entry.term > message.term {
                        return Err("its entries do not follow each other");
                    }
                    before = (entry.index, entry.term);
                    let decided = entry.index <= raft.raft_log.committed && entry.index >= self.raw.store().first();
                    if decided && raft.raft_log.term(entry.index).unwrap_or(0) != entry.term {
                        return Err("it contradicts a decided entry");
                    }
                }
            }
            MessageType::MsgAppendResponse if message.index > last => {
                return Err("it confirms entries that do not exist");
            }
            MessageType::MsgAppendResponse if message.reject && message.reject_hint == u64::MAX => {
                return Err("it lacks an entry that cannot be");
            }
            // A leader with a lease relies on followers that have heard from it within the last lease time. After a
            // restart, this server does not know when that was.
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
                if self.ticks <= self.config.silent_ticks() =>
            {
                return Err("just started, no votes yet");
            }
            MessageType::MsgSnapshot if message.get_snapshot().get_metadata().index == 0 => {
                return Err("a snapshot without content");
            }
            MessageType::MsgSnapshot if message.get_snapshot().get_metadata().get_conf_state().voters.is_empty() => {
                return Err("a snapshot of a cluster in which nobody votes");
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{node::Outbox, servers::Servers, sim};

    #[test]
    fn a_server_that_has_lost_entries_does_not_vote() {
        let votes = |has_lost: bool, index: u64| {
            let mut node = sim::leader_within_its_lease();
            let (own, term) = (node.id, node.status().term);
            let other = node.servers().iter().map(|server| server.raft_id()).find(|id| *id != own).unwrap();
            let message = |kind, term| {
                let mut message = Message::default();
                message.set_msg_type(kind);
                (message.to, message.from, message.term) = (own, other, term);
                message
            };
            if has_lost {
                node.step(Message { commit: 1000, ..message(MessageType::MsgHeartbeat, term + 1) });
                // A new leader does not know yet which entries this server has.
                node.step(message(MessageType::MsgHeartbeat, term + 1));
            }
            let mut ask = message(MessageType::MsgRequestVote, term + 2);
            (ask.index, ask.log_term, ask.context) = (index, term + 1, b"CampaignTransfer".to_vec().into());
            node.step(ask);
            let mut out = Outbox::default();
            node.process(&mut out).unwrap();
            out.messages.iter().any(|message| message.get_msg_type() == MessageType::MsgRequestVoteResponse)
        };
        assert!(votes(false, 999) && !votes(true, 999));
        assert!(votes(true, 1000), "who has all that was lost may lead");
    }

    #[test]
    fn the_only_voter_follows_no_other_server() {
        let mut node = sim::leader_within_its_lease();
        let own = node.servers().by_raft_id(node.id).unwrap().clone();
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgHeartbeat);
        (message.to, message.from, message.term) = (node.id, 7, node.status().term + 1);
        assert_eq!(node.check(&message), Ok(()));
        node.servers = Servers::new(vec![own]);
        assert!(node.check(&message).is_err());
    }

    /// Two servers were recovered with the same peers.json. The one whose log was longer has become a
    /// follower of the other.
    #[test]
    fn appends_below_the_recovery_index_are_refused() {
        let mut node = sim::leader_within_its_lease();
        let (own, term, last) = (node.id, node.status().term, node.status().last_log_index);
        let other = node.servers().iter().map(|server| server.raft_id()).find(|id| *id != own).unwrap();
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.to, message.from, message.term) = (own, other, term + 1);
        (message.index, message.log_term) = (last - 1, term);
        assert_eq!(node.check(&message), Ok(()));
        node.servers = node.servers.clone().recovered(&Servers::default(), last);
        assert_eq!(node.check(&message), Err(LACKS));
        message.index = last;
        assert_eq!(node.check(&message), Ok(()));
    }

    #[test]
    fn a_snapshot_needs_voters() {
        let takes = |voters: &[u64]| {
            let mut node = sim::leader_within_its_lease();
            let (own, term) = (node.id, node.status().term);
            let other = node.servers().iter().map(|server| server.raft_id()).find(|id| *id != own).unwrap();
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgSnapshot);
            (message.to, message.from, message.term) = (own, other, term + 1);
            let meta = message.mut_snapshot().mut_metadata();
            (meta.index, meta.term) = (1000, term + 1);
            meta.mut_conf_state().voters = voters.to_vec();
            meta.mut_conf_state().learners = vec![own];
            node.step(message);
            node.raw.snap().is_some()
        };
        assert!(takes(&[7]) && !takes(&[]));
    }
}

//! Handles the requests of this server's callers: commands, changes of the configuration, reads, and transfers of
//! leadership.

use std::mem::take;

use raft::{
    ProgressState,
    eraftpb::{Entry, EntryType, Message, MessageType},
};
use tokio::sync::oneshot;

use super::{
    CommandAnswer, Done, Lease, Node, Outbox, Proposal, ProposeError, Reply, ReplyTo, StateMachine,
    open::MAX_APPEND_BYTES,
};
use crate::raft::{
    codec,
    config::LEASE,
    servers::{Change, Server, Suffrage},
};

/// A learner has caught up if it lacks at most this many committed entries.
const CAUGHT_UP_ENTRIES: u64 = 64;

impl<S: StateMachine> Node<S> {
    /// Proposes commands that have arrived together. They go to each other server in one message, and not in one each.
    pub(in crate::raft) fn propose_all(&mut self, commands: impl IntoIterator<Item = (Vec<u8>, Reply<CommandAnswer>)>) {
        let (limit, time) = (self.config.max_command_octets, self.unix_millis);
        let (mut entries, mut answers, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (command, reply) in commands {
            if command.len() > limit {
                let _ = reply.send(Err(ProposeError::TooLarge { octets: command.len(), limit }));
                continue;
            }
            // The library takes or refuses entries together, so that large ones must not be in the company of others.
            if (bytes + command.len()) as u64 > MAX_APPEND_BYTES {
                self.propose_entries(take(&mut entries), take(&mut answers));
                bytes = 0;
            }
            bytes += command.len();
            entries.push(Entry { data: codec::emit_command(time, &command).into(), ..Entry::default() });
            answers.push(ReplyTo::Command(reply));
        }
        self.propose_entries(entries, answers);
    }

    /// Proposes a single command.
    #[cfg(test)]
    pub(in crate::raft) fn propose(&mut self, command: &[u8], reply: Reply<CommandAnswer>) {
        self.propose_all([(command.to_vec(), reply)]);
    }

    /// Adds a server, or changes its record.
    pub(in crate::raft) fn add_server(&mut self, server: Server, reply: Reply<()>) {
        let mut server = server;
        let known = self.servers.by_raft_id(server.raft_id());
        if known.is_some_and(|known| known.suffrage == Suffrage::Voter) && server.suffrage == Suffrage::Staging {
            server.suffrage = Suffrage::Voter;
        }
        if known == Some(&server) && self.is_leader() {
            let _ = reply.send(Ok(()));
            return;
        }
        self.propose_change(Change::Put(server), ReplyTo::Change(reply));
    }

    /// Removes a server.
    pub(in crate::raft) fn remove_server(&mut self, id: &str, reply: Reply<()>) {
        self.propose_change(Change::Remove(id.to_owned()), ReplyTo::Change(reply));
    }

    /// Removes some servers and adds others in a single step, see [`Change::Replace`].
    pub(in crate::raft) fn replace_servers(&mut self, gone: Vec<String>, put: Vec<Server>, reply: Reply<()>) {
        let votes = |server: &Server| server.suffrage == Suffrage::Voter;
        let voted = |server: &Server| self.servers.by_raft_id(server.raft_id()).is_some_and(votes);
        // A new voter that still has to fetch the log would delay all writes.
        if self.is_leader() && put.iter().any(|server| votes(server) && !voted(server) && !self.has_caught_up(server)) {
            let _ = reply.send(Err(ProposeError::Refused("a new voter has not caught up yet; try again when it has")));
            return;
        }
        self.propose_change(Change::Replace { gone, put }, ReplyTo::Change(reply));
    }

    /// Starts a linearizable read. The answer is an index that has been applied here and is at least as new as the
    /// request.
    pub(in crate::raft) fn read_barrier(&mut self, reply: Reply<u64>) {
        match self.not_leader() {
            Some(error) => drop(reply.send(Err(error))),
            None => self.reads.waiting.push(reply),
        }
    }

    /// Transfers the leadership to `target`, or to the voter with the most recent log.
    pub(in crate::raft) fn transfer(&mut self, target: Option<&str>, reply: Reply<()>) {
        if let Some(error) = self.not_leader() {
            let _ = reply.send(Err(error));
            return;
        }
        let progress = self.raw.raft.prs();
        let candidates = self.servers.iter().filter(|server| {
            let named = target.is_none_or(|id| server.id.eq_ignore_ascii_case(id));
            named && server.suffrage == Suffrage::Voter && server.raft_id() != self.id && self.servers.stays(server)
        });
        let reach =
            |server: &&Server| progress.get(server.raft_id()).map_or(0, |at| at.matched + u64::from(at.recent_active));
        let Some(best) = candidates.max_by_key(reach).map(Server::raft_id) else {
            let _ = reply.send(Err(ProposeError::Refused("there is no other voter to hand leadership to")));
            return;
        };
        self.handover_term = self.raw.raft.term;
        self.lease = None;
        self.raw.transfer_leader(best);
        self.handovers.push(reply);
    }

    /// Makes a staging server a voter when it has caught up. The leader does this on its own.
    pub(super) fn promote(&mut self) {
        if !self.is_leader() || self.raw.raft.has_pending_conf() || self.servers.is_joint() {
            return;
        }
        let ready = |server: &&Server| server.suffrage == Suffrage::Staging && self.has_caught_up(server);
        let caught_up = self.servers.iter().find(ready).cloned();
        if let Some(server) = caught_up {
            let (reply, _) = oneshot::channel();
            self.propose_change(Change::Put(Server { suffrage: Suffrage::Voter, ..server }), ReplyTo::Change(reply));
        }
    }

    fn has_caught_up(&self, server: &Server) -> bool {
        // We do not compare with the last entry, because during constant writing some entries have not even been sent
        // yet.
        let decided = self.raw.raft.raft_log.committed;
        let Some(progress) = self.raw.raft.prs().get(server.raft_id()) else { return false };
        let is_close = progress.state == ProgressState::Replicate && progress.matched + CAUGHT_UP_ENTRIES >= decided;
        // After a snapshot or a lost connection, the library only returns to `Replicate` with the next entry, and an idle
        // cluster writes none.
        let has_all = progress.matched == self.raw.raft.raft_log.last_index();
        progress.recent_active && (is_close || has_all)
    }

    /// Ends a joint configuration, in which two majorities must agree, as soon as possible. Any leader does this, even
    /// if another one has started the change.
    pub(super) fn settle_servers(&mut self) {
        if self.is_leader() && self.servers.is_joint() && !self.raw.raft.has_pending_conf() {
            let (reply, _) = oneshot::channel();
            self.propose_change(Change::Settle, ReplyTo::Change(reply));
        }
    }

    /// If this server does not lead, fails all requests that only a leader can answer.
    pub(super) fn settle_leadership(&mut self) {
        if self.is_leader() {
            return;
        }
        self.lease = None;
        let error = self.not_leader().unwrap_or(ProposeError::NoLeader);
        for (_, proposal) in take(&mut self.proposals) {
            proposal.reply.fail(ProposeError::LeadershipLost);
        }
        for reply in self.replacing.drain(..) {
            let _ = reply.send(Err(ProposeError::LeadershipLost));
        }
        let reads = take(&mut self.reads);
        self.reads.next = reads.next;
        let asked = reads.asked.into_iter().flat_map(|(_, _, replies)| replies);
        let confirmed = reads.confirmed.into_iter().flat_map(|(_, replies)| replies);
        for reply in reads.waiting.into_iter().chain(asked).chain(confirmed) {
            let _ = reply.send(Err(error.clone()));
        }
        for reply in self.handovers.drain(..) {
            let _ = reply.send(Ok(()));
        }
    }

    /// Fails transfers that have taken longer than an election timeout, because the library has given them up.
    pub(super) fn end_handovers(&mut self) {
        if self.raw.raft.lead_transferee.is_none() && self.is_leader() {
            for reply in self.handovers.drain(..) {
                let _ = reply.send(Err(ProposeError::Timeout));
            }
        }
    }

    /// Asks the quorum once for all waiting reads.
    pub(super) fn ask_reads(&mut self) {
        if self.reads.waiting.is_empty() || !self.is_leader() || !self.raw.raft.commit_to_current_term() {
            return;
        }
        self.reads.next += 1;
        let number = self.reads.next;
        let replies = take(&mut self.reads.waiting);
        self.reads.asked.push_back((number, self.now, replies));
        self.raw.read_index(number.to_le_bytes().to_vec());
    }

    pub(super) fn confirm_reads(&mut self, states: Vec<raft::ReadState>) {
        for state in states {
            let Ok(number) = state.request_ctx.as_slice().try_into().map(u64::from_le_bytes) else { continue };
            // A confirmation is also valid for all earlier reads.
            while let Some((first, asked_at, _)) = self.reads.asked.front()
                && *first <= number
            {
                let until = *asked_at + LEASE;
                let term = self.raw.raft.term;
                if self.handover_term != term {
                    self.lease = Some(Lease { term, until });
                }
                if let Some((_, _, replies)) = self.reads.asked.pop_front() {
                    self.reads.confirmed.push((state.index, replies));
                }
            }
        }
    }

    pub(super) fn answer_reads(&mut self, out: &mut Outbox) {
        let applied = self.applied.0;
        let ready = self.reads.confirmed.extract_if(.., |(index, _)| *index <= applied);
        out.answers.extend(ready.flat_map(|(_, replies)| replies).map(|reply| Done::Read(reply, applied)));
    }

    fn propose_change(&mut self, change: Change, answer: ReplyTo) {
        let refusal = self.servers.refusal(&change);
        let is_own = |id: &String| self.servers.by_id(id).is_some_and(|server| server.raft_id() == self.id);
        let own_removal = match &change {
            Change::Remove(id) => is_own(id),
            Change::Replace { gone, .. } => gone.iter().any(is_own),
            Change::Put(_) | Change::Settle => false,
        };
        let settles = change == Change::Settle;
        if self.is_leader() {
            let error = match refusal {
                Some(why) => Some(ProposeError::Refused(why)),
                None if own_removal => {
                    Some(ProposeError::Refused("a leader cannot remove itself; hand leadership over first"))
                }
                None if self.raw.raft.has_pending_conf() || self.servers.is_joint() != settles => {
                    Some(ProposeError::Busy)
                }
                None => None,
            };
            if let Some(error) = error {
                answer.fail(error);
                return;
            }
        }
        let mut entry = Entry::default();
        // The type tells the library whether empty data ends a joint configuration.
        entry.set_entry_type(if settles { EntryType::EntryConfChangeV2 } else { EntryType::EntryConfChange });
        entry.context = codec::emit_change(self.unix_millis, &change).into();
        self.propose_entries(vec![entry], vec![answer]);
    }

    /// Appends entries to the log. Each has its answer at the same position of `answers`.
    fn propose_entries(&mut self, entries: Vec<Entry>, answers: Vec<ReplyTo>) {
        if entries.is_empty() {
            return;
        }
        let first = self.raw.raft.raft_log.last_index() + 1;
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.id;
        message.set_entries(entries.into());
        let refusal = self.not_leader().or_else(|| match self.raw.step(message) {
            Ok(()) => None,
            // The caller can ask the next leader.
            Err(_) if self.raw.raft.lead_transferee.is_some() => Some(ProposeError::NoLeader),
            // There are too many uncommitted bytes.
            Err(_) => Some(ProposeError::Busy),
        });
        let term = self.raw.raft.term;
        for (index, reply) in (first..).zip(answers) {
            match &refusal {
                Some(error) => reply.fail(error.clone()),
                None => drop(self.proposals.insert(index, Proposal { term, reply })),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::sim;

    #[test]
    fn while_the_leadership_moves_callers_ask_the_next_leader() {
        let mut node = sim::leader_within_its_lease();
        let (reply, _answer) = oneshot::channel();
        node.transfer(None, reply);
        let (reply, mut answer) = oneshot::channel();
        node.propose(b"a", reply);
        assert!(matches!(answer.try_recv(), Ok(Err(ProposeError::NoLeader))));
    }

    #[test]
    fn commands_that_arrive_together_share_their_messages() {
        let mut node = sim::leader_within_its_lease();
        let first = node.raw.raft.raft_log.last_index() + 1;
        let too_large = vec![0; node.config.max_command_octets + 1];
        let (commands, mut answers): (Vec<_>, Vec<_>) = [b"a".to_vec(), too_large, b"b".to_vec(), b"c".to_vec()]
            .map(|command| {
                let (reply, answer) = oneshot::channel();
                ((command, reply), answer)
            })
            .into_iter()
            .unzip();
        node.propose_all(commands);
        assert!(matches!(answers[1].try_recv(), Ok(Err(ProposeError::TooLarge { .. }))));
        assert_eq!(node.proposals.keys().copied().filter(|index| *index >= first).count(), 3);
        let appends = node.raw.raft.msgs.iter().filter(|message| message.get_msg_type() == MessageType::MsgAppend);
        let lengths: Vec<usize> = appends.map(|message| message.entries.len()).collect();
        assert!(!lengths.is_empty() && lengths.iter().all(|entries| *entries == 3), "{lengths:?}");
    }

    #[test]
    fn proposed_entries_do_not_count_as_a_lag() {
        let mut node = sim::leader_within_its_lease();
        for _ in 0..2 * CAUGHT_UP_ENTRIES {
            let (reply, _) = oneshot::channel();
            node.propose(b"a", reply);
        }
        let log = &node.raw.raft.raft_log;
        assert!(log.last_index() > log.committed + CAUGHT_UP_ENTRIES);
        let mut others = node.servers.iter().filter(|server| server.raft_id() != node.id);
        assert!(others.any(|server| node.has_caught_up(server)), "a majority has confirmed the lease");
    }
}

//! The ready loop. It stores, sends and applies what the library has decided. Messages that confirm stored data are
//! only sent after that data is on the disk.

use std::time::Duration;

use agent_base::metrics::{Level, Time};
use bytes::Bytes;
use raft::{
    INVALID_ID, StateRole,
    eraftpb::{Entry, EntryType, HardState, Message},
};

use super::{CommandAnswer, Done, Node, Outbox, ProposeError, ReplyTo, SnapshotJob, StateMachine, open::restore};
use crate::raft::{
    codec::{self, Body},
    disk::StorageError,
    log::Batch,
    log_lines,
    servers::{Server, Suffrage},
    snapshot::{Meta, name_of},
};

/// Time until the next attempt after a snapshot could not be written. It is short at first, because a new server may
/// wait for the snapshot, and doubles after each failure.
pub(super) const SNAPSHOT_PAUSE: Duration = Duration::from_secs(1);
const MAX_SNAPSHOT_PAUSE: Duration = Duration::from_secs(60);

impl<S: StateMachine> Node<S> {
    /// Processes everything that the library has ready.
    ///
    /// # Errors
    /// The disk has failed, or an entry cannot be applied. The server must stop.
    pub(in crate::raft) fn process(&mut self, out: &mut Outbox) -> Result<(), StorageError> {
        self.note_majority();
        self.replace_ended_leader();
        loop {
            self.draw(false);
            self.settle_leadership();
            self.settle_servers();
            self.ask_reads();
            if !self.raw.has_ready() && !self.campaign_at_once() {
                break;
            }
            let mut ready = self.raw.ready();
            self.send(ready.take_messages(), out);
            if !ready.snapshot().is_empty() {
                self.install(ready.snapshot().get_metadata().index)?;
            }
            let entries = ready.take_entries();
            // Send messages before slow work. So the other servers write and apply entries at the same time as this
            // one.
            if (ready.must_sync() || !ready.committed_entries().is_empty())
                && !out.messages.is_empty()
                && let Some(send) = &mut out.early
            {
                send(out.messages.drain(..), &self.servers);
            }
            self.persist(&entries, ready.hs().cloned(), ready.must_sync())?;
            self.send(ready.take_persisted_messages(), out);
            self.confirm_reads(ready.take_read_states());
            self.apply(ready.take_committed_entries(), out)?;
            let mut light = self.raw.advance_append(ready);
            if let Some(commit) = light.commit_index() {
                self.raw.mut_store().hard_mut().commit = commit;
            }
            self.send(light.take_messages(), out);
            self.apply(light.take_committed_entries(), out)?;
            self.raw.advance_apply_to(self.applied.0);
        }
        // The only voter has elected itself in the loop.
        if self.answers.is_empty() {
            self.note_majority();
        }
        self.announce_restart(out);
        self.answer_reads(out);
        self.begin_snapshot(out);
        Ok(())
    }

    /// Handles the result of a [`SnapshotJob`].
    pub(in crate::raft) fn on_snapshot_written(
        &mut self,
        result: Result<Meta, StorageError>,
    ) -> Result<(), StorageError> {
        self.writing = false;
        let meta = match result {
            Err(error @ StorageError::Snapshot { .. }) => {
                let pause = self.snapshot_pause;
                log::error!("{error}. The log grows until one can be written; the next try is in {pause:?}");
                self.snapshot_after = self.now + pause;
                self.snapshot_pause = (2 * pause).min(MAX_SNAPSHOT_PAUSE);
                return Ok(());
            }
            result => result?,
        };
        self.snapshot_pause = SNAPSHOT_PAUSE;
        let newest = self.raw.store().newest_snapshot().map_or(0, |meta| meta.index);
        if meta.index <= newest {
            return Ok(());
        }
        self.older_snapshot = newest;
        let index = meta.index;
        self.raw.mut_store().set_snapshot(meta);
        self.snapshots.prune()?;
        let (trailing, bytes) = (self.config.trailing_logs, self.config.trailing_bytes());
        let cut = self.older_snapshot.min(self.raw.store().before_last(index, trailing, bytes));
        self.raw.mut_store().compact(cut);
        self.log.compact(cut)
    }

    pub(super) fn send(&self, messages: Vec<Message>, out: &mut Outbox) {
        let to_others = messages.into_iter().filter(|message| message.to != self.id);
        out.messages.extend(to_others.map(|message| self.annotate(message)));
    }

    fn persist(&mut self, entries: &[Entry], hard: Option<HardState>, must_sync: bool) -> Result<(), StorageError> {
        if let Some(hard) = hard {
            self.raw.mut_store().set_hard(hard);
        }
        // A new commit index alone is not worth a sync, because the leader sends it again.
        if must_sync {
            let hard = self.raw.store().hard_record();
            let _measured = (self.is_leader() && !entries.is_empty()).then(|| {
                Level::WrittenLogs.set(entries.len());
                Time::RaftWrite.start()
            });
            self.log.write(&Batch { reset: None, entries, hard: Some(hard) })?;
        }
        self.raw.mut_store().append(entries);
        Ok(())
    }

    /// Replaces the log and the state with the received snapshot.
    fn install(&mut self, index: u64) -> Result<(), StorageError> {
        let received = self.received.take().filter(|received| received.meta.index == index);
        let received = received
            .ok_or_else(|| StorageError::Library(format!("snapshot {index} was asked for but not received")))?;
        self.snapshots.adopt(&received)?;
        let meta = received.meta;
        self.raw.mut_store().reset(meta.clone());
        let hard = self.raw.store().hard_record();
        self.log.write(&Batch { reset: Some(index), entries: &[], hard: Some(hard) })?;
        let name = name_of(index);
        restore(&self.snapshots, &name, &mut self.machine)?;
        self.servers = meta.servers();
        self.configuration_index = index;
        self.applied = (index, meta.term);
        self.applied_millis = meta.unix_millis;
        self.older_snapshot = index;
        self.snapshots.prune()?;
        log::info!("restored the snapshot of index {index} from the leader");
        Ok(())
    }

    fn apply(&mut self, entries: Vec<Entry>, out: &mut Outbox) -> Result<(), StorageError> {
        if self.is_leader() && !entries.is_empty() {
            Level::CommittedLogs.set(entries.len());
        }
        for entry in entries {
            let answer = self.apply_entry(&entry)?;
            self.applied = (entry.index, entry.term);
            if !self.servers.is_joint() {
                out.answers.extend(self.replacing.drain(..).map(Done::Change));
            }
            let Some(proposal) = self.proposals.remove(&entry.index) else { continue };
            match proposal.reply {
                reply if proposal.term != entry.term => reply.fail(ProposeError::LeadershipLost),
                // The change is complete when the new servers decide alone.
                ReplyTo::Change(reply) if self.servers.is_joint() => self.replacing.push(reply),
                reply => out.answers.push(reply.succeed(answer)),
            }
        }
        Ok(())
    }

    fn apply_entry(&mut self, entry: &Entry) -> Result<CommandAnswer, StorageError> {
        let change = entry.get_entry_type() != EntryType::EntryNormal;
        let bytes: &Bytes = if change { &entry.context } else { &entry.data };
        // This is the first entry of a new leader, or a change that the library has refused.
        if bytes.is_empty() {
            return Ok(Vec::new().into());
        }
        let unknown = |what: &str| StorageError::Entry { index: entry.index, what: what.to_owned() };
        let (time, body) = codec::parse_body(bytes).map_err(|error| unknown(error.0))?;
        self.applied_millis = time;
        match body {
            Body::Command(command) if !change => {
                let answer = self.machine.apply(entry.index, self.applied_millis, &command);
                answer.map_err(|error| unknown(&error.0))
            }
            Body::Change(change_body) if change => {
                let state = self.raw.apply_conf_change(&change_body.to_library());
                state.map_err(|error| StorageError::Library(format!("entry {}: {error}", entry.index)))?;
                self.servers.apply(&change_body);
                self.configuration_index = entry.index;
                // Store the commit index now. If all other servers were removed, none of them can tell this server
                // about it after a restart, and it would wait for their votes.
                if self.log.commit() < entry.index {
                    let hard = self.raw.store().hard_record();
                    self.log.write(&Batch { reset: None, entries: &[], hard: Some(hard) })?;
                }
                // A follower may be elected before it learns that it was removed. The library cannot lead if the server
                // itself is not in the configuration.
                if self.is_leader() && self.servers.by_raft_id(self.id).is_none() {
                    self.raw.raft.become_follower(self.raw.raft.term, INVALID_ID);
                }
                log_lines::configuration(entry.index, &self.servers);
                Ok(Vec::new().into())
            }
            _ => Err(unknown("body and type of the entry do not belong together")),
        }
    }

    /// Starts a snapshot if enough entries were applied since the last one.
    fn begin_snapshot(&mut self, out: &mut Outbox) {
        let store = self.raw.store();
        let newest = store.newest_snapshot().map_or(0, |meta| meta.index);
        let since = self.applied.0.saturating_sub(newest);
        let limit = self.config.snapshot_octets;
        let may_wait = || self.machine.is_being_replaced() && store.fresh_bytes_in_memory() <= limit;
        let large = store.fresh_bytes() > limit && since > 0 && !may_wait();
        if self.writing || self.servers.is_empty() || self.now < self.snapshot_after {
            return;
        }
        let wanted = store.take_wanted() && since > 0;
        if !(wanted || large || since >= self.config.snapshot_threshold) {
            return;
        }
        self.writing = true;
        let meta = Meta::new(self.applied.0, self.applied.1, self.applied_millis, &self.servers);
        out.job = Some(SnapshotJob { snapshots: self.snapshots.clone(), meta, source: self.machine.snapshot() });
    }

    /// Starts an election at once if no other server could lead. This is true for the only voter after a start, once it
    /// has applied all committed entries, and for a server that has just begun a cluster.
    fn campaign_at_once(&mut self) -> bool {
        let votes = |server: &Server| server.suffrage == Suffrage::Voter;
        let alone = self.servers.voters() == 1 && self.servers.by_raft_id(self.id).is_some_and(votes);
        let due = alone && std::mem::take(&mut self.fresh) || std::mem::take(&mut self.begins);
        due && self.raw.raft.state == StateRole::Follower && self.raw.campaign().is_ok()
    }
}

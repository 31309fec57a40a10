//! The outbox of the cluster. It belongs to the leader, and Raft stores it.

use std::{collections::HashSet, time::Duration};

use agent_base::{
    clock::{Clock, Elapsed, Now, UnixTime},
    log_seldom, long_work,
    model::{ByteString, DirEntry, KvsRequest, PASSING},
};
use agent_config::AlertFormat;
use agent_health::{Finding, ProblemKind};
use agent_rpc::authorizer::ALERTS_KEY;
use agent_server::server::Server;
use agent_store::{
    consensus::ConsensusError,
    state::{Interest, State, Topic, command::Command},
};
use tokio::time::timeout;

use super::{
    alert::{Alert, Message},
    format::Style,
    outbox::Outbox,
    past::{Outcome, Past},
    record::Record,
    symptoms::Symptoms,
};

/// Timeout for a write or a barrier of Raft.
const RAFT_TIMEOUT: Duration = Duration::from_secs(3);
/// Messages wait this long for a write that keeps failing. An alert without an end is better than no alert.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// A clock that has stepped, and has not stepped back, counts as right after this time.
const CLOCK_SETTLES: Duration = Duration::from_secs(60);

/// Follows all symptoms while its server leads.
pub struct ClusterAlerts {
    server: Server,
    leading: Option<Leading>,
    /// The last reading of the clock that counts as right.
    settled: Option<Now>,
}

struct Leading {
    outbox: Outbox,
    symptoms: Symptoms,
    term: u64,
    /// The index of the key when it was last read or written. 0 if it did not exist.
    index: u64,
    /// Whether its messages may be sent: they are stored, or this server leads although it cannot write.
    may_send: bool,
    unstored: Option<Unstored>,
    /// Whether the next leader cannot rely on the times that this one stores now.
    is_disturbed: bool,
}

/// The outbox cannot be stored.
#[derive(Clone, Copy)]
enum Unstored {
    /// The stored record has been out of date since this time.
    Since(Elapsed),
    /// A [`Record::placeholder`] is stored instead.
    Replaced,
}

impl ClusterAlerts {
    /// Creates one that does not lead yet.
    pub fn new(server: Server) -> Self {
        ClusterAlerts { server, leading: None, settled: None }
    }

    /// The outbox, while this server leads.
    pub fn outbox(&mut self) -> Option<&mut Outbox> {
        self.leading.as_mut().map(|leading| &mut leading.outbox)
    }

    /// Forgets the outbox, because there is no receiver.
    pub fn stop(&mut self) {
        self.leading = None;
    }

    /// Observes the symptoms, lets the time pass, and stores what has changed.
    pub async fn follow(&mut self, format: AlertFormat, after: Duration, clock: Clock<'_>) {
        let is_clock_doubtful = self.is_clock_doubtful(clock());
        let server = &self.server;
        let view = server.consensus().view();
        self.leading.take_if(|leading| !view.is_leader || leading.term != view.term);
        if self.leading.is_none() && view.is_leader && is_confirmed(server).await {
            server.store().give_way(&[Interest::Topic(Topic::Checks)]).await;
            let now = clock();
            let leading = self.leading.insert(Leading::take_over(server, view.term, format, after, now));
            if is_clock_doubtful {
                leading.outbox.tracker.disturb(now.unix);
            }
        }
        let Some(leading) = &mut self.leading else { return };
        // The state is read afterwards, so that it has the results that have ended a wait.
        if leading.symptoms.end_waits(|| server.unconfirmed_failures()) {
            // The history has the wait as a failure. The time of the record tells the next leader that its end was seen.
            leading.outbox.set_changed(true);
        }
        let now = clock();
        let state = server.store().state();
        let findings = server.findings(now.unix);
        let has_full_disk = findings.iter().any(|finding| finding.kind == ProblemKind::Disk);
        leading.observe(server, &state, findings, now).await;
        if has_full_disk {
            leading.outbox.tracker.disturb(now.unix);
        }
        leading.set_disturbed(has_full_disk || is_clock_doubtful);
        leading.outbox.advance(now, after);
        if leading.outbox.is_changed() {
            // Alerts that have ended make room for those above the limit.
            leading.symptoms.repeat();
        }
        // A user may have replaced the key. What this leader has sent is still true.
        if index(&state) != leading.index {
            leading.unstored.take_if(|unstored| matches!(unstored, Unstored::Replaced));
            leading.outbox.set_changed(true);
        }
        drop(state);
        leading.may_send = !leading.outbox.is_changed() || leading.store(server, now).await;
    }

    /// Returns the message to send now. A server that was paused may still believe that it leads, so it makes sure.
    pub async fn next(&mut self, style: &Style, clock: Clock<'_>) -> Option<Message> {
        let leading = self.leading.as_mut().filter(|leading| leading.may_send)?;
        let message = leading.outbox.next(style, clock())?;
        let consensus = self.server.consensus();
        let leads = matches!(timeout(RAFT_TIMEOUT, consensus.lease_read()).await, Ok(Ok(())));
        if !leads || consensus.view().term != leading.term {
            leading.outbox.cancel();
            return None;
        }
        Some(message)
    }

    /// Whether this server's clock may differ from that of another leader. It takes each reading, also on a follower.
    fn is_clock_doubtful(&mut self, now: Now) -> bool {
        if let Some(settled) = self.settled
            && now.has_stepped_since(settled)
            && now.elapsed.since(settled.elapsed) < CLOCK_SETTLES
        {
            return true;
        }
        self.settled = Some(now);
        self.server.clock_error().is_some()
    }
}

impl Leading {
    /// Continues the stored outbox, and the problems that the previous leader has seen but not reported.
    fn take_over(server: &Server, term: u64, format: AlertFormat, after: Duration, now: Now) -> Self {
        let state = server.store().state();
        let record = stored(&state);
        let stored_at = record.history_time;
        let disturbed = if record.is_placeholder() { Some(UnixTime::MAX) } else { record.disturbed };
        let mut outbox = Outbox::new(record);
        // The server that has reported a lost quorum may be gone. Only Alertmanager takes a reset silently.
        if format == AlertFormat::Alertmanager {
            outbox.start_over(now);
        }
        let mut symptoms = Symptoms::default();
        symptoms.update(&state, server.findings(now.unix), now);
        outbox.observe(|tracker| symptoms.pass_to(tracker, &state, now));
        let past = Past::new(server, &state, now.unix, after);
        let mut earlier = past.problems(symptoms.present(), stored_at);
        // The alert of their site has stood for the boards that have just returned.
        let offline: HashSet<&str> = outbox.tracker.open().filter(|it| it.is_of_site()).map(|it| &*it.site).collect();
        earlier.retain(|it| {
            it.outcome == Outcome::GoesOn || it.alert.kind != ProblemKind::Failed || !offline.contains(&*it.alert.site)
        });
        outbox.tracker.take_over(earlier, after);
        outbox.tracker.inherit_disturbance(disturbed);
        if past.is_clock_behind() || disturbed.is_some_and(|time| time > now.unix) {
            outbox.tracker.disturb(now.unix);
            outbox.set_changed(true);
        }
        symptoms.repeat();
        Leading { outbox, symptoms, term, index: index(&state), may_send: false, unstored: None, is_disturbed: false }
    }

    async fn observe(&mut self, server: &Server, state: &State, findings: Vec<Finding>, now: Now) {
        if self.outbox.follow_restores(state.restored_index(), || stored(state), now) {
            long_work::begins().await;
            self.symptoms = Symptoms::after_restore(server.unconfirmed_failures(), &self.outbox.tracker);
        }
        if self.symptoms.update(state, findings, now) {
            // A deleted silence cannot tell the next leader what it has covered. The time of the record does.
            self.outbox.set_changed(true);
        }
        if self.symptoms.work() >= long_work::LONG {
            long_work::begins().await;
        }
        self.outbox.observe(|tracker| self.symptoms.pass_to(tracker, state, now));
    }

    fn set_disturbed(&mut self, is_disturbed: bool) {
        if self.is_disturbed != is_disturbed {
            self.is_disturbed = is_disturbed;
            self.outbox.set_changed(true);
        }
    }

    /// Returns whether messages may be sent.
    async fn store(&mut self, server: &Server, now: Now) -> bool {
        let history_time = Some(server.store().state().history().now(now.unix));
        let disturbed = if self.is_disturbed { Some(UnixTime::MAX) } else { self.outbox.tracker.disturbed() };
        let record = Record { history_time, disturbed, ..self.outbox.record() };
        let Err(error) = self.write(server, record, now).await else {
            self.outbox.set_changed(false);
            self.unstored = None;
            return true;
        };
        let unstored = *self.unstored.get_or_insert(Unstored::Since(now.elapsed));
        let Unstored::Since(since) = unstored else { return true };
        // The reserves of full disks may still take a small record.
        if matches!(error, ConsensusError::Unavailable(_))
            && self.write(server, Record::placeholder(now.unix), now).await.is_ok()
        {
            log_seldom!(warn, "alerts cannot be stored, so they start over after a change of leader: {error}");
            self.unstored = Some(Unstored::Replaced);
            return true;
        }
        if now.elapsed.since(since) < LONGEST_WAIT || !is_confirmed(server).await {
            return false;
        }
        log_seldom!(error, "alerts are sent without being stored, so the next leader cannot end them: {error}");
        true
    }

    async fn write(&mut self, server: &Server, record: Record, now: Now) -> Result<(), ConsensusError> {
        let value = Some(ByteString(record.encode(now.unix)));
        let dir_ent = DirEntry { key: ALERTS_KEY.to_owned(), value, ..DirEntry::default() };
        let command = Command::Kvs(KvsRequest { op: "set".to_owned(), dir_ent, ..KvsRequest::default() });
        let command = command.encode().map_err(|error| ConsensusError::Refused(error.to_string()))?;
        // A server that was paused may lead again, after another one has changed the record.
        if server.consensus().view().term != self.term {
            return Err(ConsensusError::NotLeader);
        }
        let written = timeout(RAFT_TIMEOUT, server.consensus().propose_urgent(command)).await;
        written.map_err(|_| ConsensusError::Unclear("timeout".to_owned()))??;
        self.index = index(&server.store().state());
        Ok(())
    }
}

/// Whether a majority follows this server, and its store has all that earlier leaders have written.
pub async fn is_confirmed(server: &Server) -> bool {
    matches!(timeout(RAFT_TIMEOUT, server.consensus().read_barrier()).await, Ok(Ok(())))
}

fn index(state: &State) -> u64 {
    state.kv(ALERTS_KEY).1.map_or(0, |entry| entry.modify_index)
}

fn stored(state: &State) -> Record {
    let bytes = state.kv(ALERTS_KEY).1.and_then(|entry| Some(&entry.value.as_ref()?.0[..]));
    Record::read(bytes, ALERTS_KEY).after_restore(state.restored_index(), |alert| passes(state, alert))
}

fn passes(state: &State, alert: &Alert) -> bool {
    let (Some(node), Some(id)) = (state.node(&alert.node), alert.catalog_check()) else { return false };
    node.checks.get(id).is_some_and(|check| check.status() == PASSING)
}

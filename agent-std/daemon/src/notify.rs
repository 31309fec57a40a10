//! Alerts: servers send a message when a problem begins, and one when it ends. `docs/alerts.md` is the manual.
//!
//! ```text
//! symptoms ─> tracker (when) ─> record (open alerts, queue) ─> format (what) ─> deliver (where)
//! ```
//!
//! A server has two [`Outbox`]es:
//!
//! - That of the cluster belongs to the leader, and is stored by raft. A message is stored before it is sent, and removed
//!   after that. So the next leader loses none, and repeats one only with the same ID.
//! - Its own one is for what no leader can report: that there is none, or that it has no receiver. It is stored in a file.

mod deliver;
mod format;
mod heartbeat;
mod outbox;
mod record;
mod tracker;

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use agent_base::{
    listed::NodeView,
    log_seldom,
    model::{ByteString, DirEntry, KvsRequest},
    whole_file,
};
use agent_config::{AlertFormat, Notify, Receiver, Settings};
use agent_health::{Absence, Announced, Delivery, DeliveryError, Finding, Health, ProblemKind, Symptom};
use agent_rpc::{authorizer::ALERTS_KEY, tls::Security};
use agent_server::server::{Findings, Server};
use agent_store::{raft::Raft, state::command::Command};
use sha2::{Digest as _, Sha256};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

pub(crate) use self::deliver::test;
use self::{
    outbox::Outbox,
    record::{Alert, Message, Record, Status},
};
use crate::{
    announcer::Announcer,
    driver::{AgentKind, Handle},
    members::Members,
    missing_leader,
};

/// The name in the log.
const LOG: &str = "agent.notify";
/// Time between two looks at the symptoms.
const TICK: Duration = Duration::from_millis(500);
/// Timeout for a write or a barrier of raft.
const RAFT_TIMEOUT: Duration = Duration::from_secs(3);
/// The first and the longest pause after a message could not be delivered.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// Time after which Alertmanager gets the open alerts again, because it forgets them when it restarts.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The file of the server's own outbox in `data_dir`.
const FILE: &str = "alerts.json";

/// The parts of a server that alerts need.
#[derive(Clone)]
pub(crate) struct Parts {
    pub config: Arc<Settings>,
    pub server: Server,
    pub raft: Raft,
    pub members: Members,
    pub findings: Findings,
    pub handle: Handle<AgentKind>,
    pub security: Security,
}

/// Sends alerts and heartbeats while `settings` ask for them. It never ends by itself.
pub(crate) async fn run(parts: Parts, settings: watch::Receiver<Arc<Settings>>) {
    tokio::join!(heartbeat::run(&parts, settings.clone()), Notifier::new(parts.clone()).run(settings));
}

/// The outbox of the cluster, while this server leads.
struct Leading {
    outbox: Outbox,
    term: u64,
    /// The index of the key when it was last read or written. 0 if it did not exist.
    index: u64,
    /// Whether its messages may be sent: they are stored, or this server leads although it cannot write.
    may_send: bool,
    /// The symptoms are only computed again if the catalog's index or the findings have changed.
    seen: Option<(u64, Vec<Finding>)>,
}

struct Notifier {
    parts: Parts,
    start: Instant,
    own: Outbox,
    leading: Option<Leading>,
    /// At most one delivery. It returns the ID of its message, which is empty for a refresh.
    sending: JoinSet<(String, Result<(), String>)>,
    /// Number of deliveries in a row that have failed.
    failures: u32,
    retry_at: Instant,
    refresh_at: Instant,
}

impl Notifier {
    fn new(parts: Parts) -> Self {
        let stored = file(&parts).and_then(|file| std::fs::read(file).ok());
        let (now, own) = (Instant::now(), Outbox::new(read(stored.as_deref(), FILE)));
        let sending = JoinSet::new();
        Notifier { parts, start: now, own, leading: None, sending, failures: 0, retry_at: now, refresh_at: now }
    }

    async fn run(mut self, mut settings: watch::Receiver<Arc<Settings>>) {
        let announcer = Announcer::new(&self.parts.handle);
        loop {
            let notify = settings.borrow_and_update().notify.clone();
            let receiver = notify.as_ref().and_then(|notify| Some((notify, notify.receiver.as_ref()?)));
            let value = match receiver {
                Some((notify, receiver)) => {
                    self.follow_cluster(notify.after).await;
                    self.follow_leader(notify.after).await;
                    self.send_next(notify, receiver);
                    // One failure is no problem yet.
                    Some(if self.failures > 1 { Delivery::Failing(DeliveryError::Unknown) } else { Delivery::Works })
                }
                None => {
                    self.leading = None;
                    None
                }
            };
            let is_announced = announcer.set(value.map(Announced::Notify)).await;
            tokio::select! {
                () = sleep(TICK), if receiver.is_some() || !is_announced => {}
                Some(Ok((id, sent))) = self.sending.join_next() => self.end_delivery(&id, sent),
                changed = settings.changed() => match changed {
                    // The operator may have corrected the receiver.
                    Ok(()) => (self.retry_at, self.refresh_at) = (Instant::now(), Instant::now()),
                    Err(_) => return,
                },
            }
        }
    }

    /// Follows all symptoms while this server leads.
    async fn follow_cluster(&mut self, after: Duration) {
        let Parts { server, findings, .. } = &self.parts;
        let view = server.consensus().view();
        self.leading.take_if(|leading| !view.is_leader || leading.term != view.term);
        let stored = || server.store().state().kv(ALERTS_KEY).1.cloned();
        if self.leading.is_none() && view.is_leader && is_confirmed(server).await {
            let entry = stored();
            let record = read(entry.as_ref().and_then(|entry| Some(&entry.value.as_ref()?.0[..])), ALERTS_KEY);
            let index = entry.map_or(0, |entry| entry.modify_index);
            self.leading =
                Some(Leading { outbox: Outbox::new(record), term: view.term, index, may_send: false, seen: None });
        }
        let Some(leading) = &mut self.leading else { return };
        {
            let state = server.store().state();
            let seen = Some((state.catalog_index().max(state.restored_index()), findings()));
            if let Some((_, findings)) = seen.clone().filter(|_| seen != leading.seen) {
                let nodes: Vec<NodeView<'_>> = state.nodes().map(Into::into).collect();
                let health = Health::new(&nodes, findings, false);
                let alert = |symptom: &Symptom<'_>| {
                    let since = symptom.check.map(|check| agent_server::check_since(&state, check).unix_millis);
                    Alert::new(symptom, since.filter(|since| *since > 0).unwrap_or_else(unix_millis))
                };
                // A message about a receiver that is down would only arrive after the end of that problem.
                let is_wanted = |symptom: &&Symptom<'_>| {
                    !symptom.is_planned() && ![ProblemKind::Delivery, ProblemKind::NoLeader].contains(&symptom.kind)
                };
                let present = health.symptoms().iter().filter(is_wanted).map(alert).collect();
                leading.outbox.tracker.observe(present, unix_millis(), health.absence());
                leading.seen = seen;
            }
        }
        leading.outbox.advance(self.start.elapsed(), after, true, |_, _| agent_base::text::uuid());
        // A restore or a user may have replaced the key. What this leader has sent is still true.
        leading.outbox.is_changed |= stored().map_or(0, |entry| entry.modify_index) != leading.index;
        leading.may_send = !leading.outbox.is_changed;
        if leading.may_send {
            return;
        }
        let value = Some(ByteString(leading.outbox.encode()));
        let dir_ent = DirEntry { key: ALERTS_KEY.to_owned(), value, ..DirEntry::default() };
        let command = Command::Kvs(KvsRequest { op: "set".to_owned(), dir_ent, ..KvsRequest::default() });
        if let Ok(Ok(_)) = timeout(RAFT_TIMEOUT, server.propose(command)).await {
            leading.index = stored().map_or(0, |entry| entry.modify_index);
            (leading.outbox.is_changed, leading.may_send) = (false, true);
        } else if is_confirmed(server).await {
            // The disks are full, for example, and somebody must be told.
            log_seldom!(warn, "alerts cannot be stored, so a change of leader may repeat them with other IDs");
            leading.may_send = true;
        }
    }

    /// Follows what no leader can report.
    async fn follow_leader(&mut self, after: Duration) {
        let Parts { config, raft, members, findings, .. } = &self.parts;
        let (status, servers) = (raft.status(), members.servers(&config.datacenter));
        let found = match &status.leader {
            None => {
                let (mut finding, servers) = (Finding::no_leader(), missing_leader::found(config, raft, members));
                finding.text = format!("{}. Seen by {}: {servers}", finding.text, config.node_name);
                vec![finding]
            }
            Some(leader) if servers.iter().any(|it| it.name == leader.name && Delivery::of(it).is_none()) => {
                let is_it = |it: &Finding| it.kind == ProblemKind::Alerts && it.node == leader.name;
                findings().into_iter().filter(is_it).collect()
            }
            Some(_) => Vec::new(),
        };
        let health = Health::new(&[], found, false);
        let present = health.symptoms().iter().map(|symptom| Alert::new(symptom, unix_millis())).collect();
        self.own.tracker.observe(present, unix_millis(), |_, _| Absence::Recovered);
        // All servers keep the time, but only one reports: the first one whose receiver works.
        let senders = servers.iter().filter_map(|it| Some((Delivery::of(it)? != Delivery::Works, &it.name)));
        let is_sender = senders.min().is_none_or(|(_, name)| *name == config.node_name);
        // Servers that cannot reach each other report the same outage, with the same ID.
        let id = |kind: Status, alerts: &[Alert]| match alerts {
            [alert] if kind == Status::Firing && alert.kind == ProblemKind::NoLeader => {
                let mut ids: Vec<String> = raft.servers().iter().map(|server| server.id.clone()).collect();
                ids.sort();
                (!ids.is_empty()).then(|| outage_id(&format!("{ids:?} {}", status.last_log_term)))
            }
            _ => None,
        };
        let id = |kind, alerts: &[Alert]| id(kind, alerts).unwrap_or_else(agent_base::text::uuid);
        self.own.advance(self.start.elapsed(), after, is_sender, id);
        if std::mem::take(&mut self.own.is_changed)
            && let Some(file) = file(&self.parts)
        {
            let bytes = self.own.encode();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || whole_file::write(&file, &bytes)).await {
                log::warn!(target: LOG, "{FILE} cannot be written, so a restart may lose or repeat an alert: {error}");
            }
        }
    }

    /// Begins to deliver the oldest message, unless a delivery is under way or has just failed.
    fn send_next(&mut self, notify: &Notify, receiver: &Receiver) {
        let now = Instant::now();
        if !self.sending.is_empty() {
            return;
        }
        let outboxes = || self.leading.iter().map(|leading| &leading.outbox).chain([&self.own]);
        let sendable = self.leading.iter().filter(|leading| leading.may_send).map(|leading| &leading.outbox);
        let oldest = sendable.chain([&self.own]).filter_map(Outbox::next).min_by_key(|message| message.time);
        let open = || outboxes().flat_map(|outbox| outbox.tracker.open());
        let is_empty = outboxes().all(|outbox| outbox.next().is_none());
        let needs_refresh = notify.format == AlertFormat::Alertmanager && is_empty && open().next().is_some();
        let message = match oldest {
            Some(message) => message.clone(),
            None if needs_refresh && now >= self.refresh_at => {
                Message::new(String::new(), Status::Firing, open().cloned().collect())
            }
            None => {
                if is_empty && !needs_refresh {
                    // Another leader has taken over the messages that failed.
                    self.failures = 0;
                }
                return;
            }
        };
        if now < self.retry_at {
            return;
        }
        let body = format::body(notify.format, &self.parts.config.datacenter, &message);
        let (receiver, security) = (receiver.clone(), self.parts.security.clone());
        self.sending.spawn(async move { (message.id, deliver::send(&receiver, body, &security).await) });
    }

    fn end_delivery(&mut self, id: &str, sent: Result<(), String>) {
        if let Err(why) = sent {
            let pause = BACKOFF.0.saturating_mul(1 << self.failures.min(8)).min(BACKOFF.1);
            // The first failures, and then one in ten minutes.
            if self.failures < 2 || self.failures.is_multiple_of(20) {
                log::error!(target: LOG, "an alert cannot be delivered, and is tried again: {why}");
            }
            (self.failures, self.retry_at) = (self.failures + 1, Instant::now() + pause);
            return;
        }
        self.failures = 0;
        if id.is_empty() {
            self.refresh_at = Instant::now() + REFRESH_INTERVAL;
            return;
        }
        log::info!(target: LOG, "alert delivered: id={id}");
        self.leading.iter_mut().map(|leading| &mut leading.outbox).chain([&mut self.own]).for_each(|it| it.remove(id));
    }
}

/// Whether a majority follows this server, and its store has all that earlier leaders have written.
async fn is_confirmed(server: &Server) -> bool {
    matches!(timeout(RAFT_TIMEOUT, server.consensus().read_barrier()).await, Ok(Ok(())))
}

fn file(parts: &Parts) -> Option<PathBuf> {
    parts.config.data_dir.as_ref().map(|folder| folder.join(FILE))
}

/// Reads what was stored in `place`. Alerts go on without it if it cannot be read.
fn read(stored: Option<&[u8]>, place: &str) -> Record {
    stored.map(Record::decode).transpose().map(Option::unwrap_or_default).unwrap_or_else(|why| {
        log::error!(target: LOG, "{place} is replaced, and open alerts are sent again: {why}");
        Record::default()
    })
}

/// Returns an ID in the form of a UUID that depends only on `text`.
fn outage_id(text: &str) -> String {
    let hex: String = Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect();
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &hex[part]).join("-")
}

fn unix_millis() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or_default()
}

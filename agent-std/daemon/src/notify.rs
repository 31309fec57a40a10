//! Alerts: servers send a message when a problem begins, and one when it ends. `docs/alerts.md` is the manual.
//!
//! ```text
//! symptoms ─> tracker (when) ─> backlog (unconfirmed) ─> sender (what next) ─> format (how) ─> deliver (where)
//!             └─────────────── outbox: no clock, no I/O ────────────────────┘
//! ```
//!
//! A server has two [`Outbox`]es:
//!
//! - That of the cluster belongs to the leader, and is stored by raft. A change is stored before it is sent, and removed
//!   when the receiver confirms it. So the next leader loses none.
//! - Its own one is for what no leader can report: that there is none, or that it has no receiver. It is stored in a file.
//!   Every server sends these itself. Choosing one would need gossip, which any member can forge.

mod alert;
mod alertmanager;
mod backlog;
mod deliver;
mod format;
mod heartbeat;
mod outbox;
mod record;
mod sender;
#[cfg(test)]
mod simulation;
mod tracker;

use std::{collections::HashSet, path::PathBuf, sync::Arc, time::Duration};

use agent_base::{
    listed::NodeView,
    log_seldom,
    model::{ByteString, DirEntry, KvsRequest, Silence},
    time::unix_millis,
    whole_file,
};
use agent_config::{AlertFormat, Notify, Receiver, Settings};
use agent_health::{Absence, Announced, Delivery, DeliveryError, Finding, Health, ProblemKind, Symptom};
use agent_rpc::{authorizer::ALERTS_KEY, tls::Security};
use agent_server::server::{Findings, Server};
use agent_store::{
    raft::Raft,
    state::{State, command::Command},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

pub(crate) use self::deliver::test;
use self::{
    alert::{Alert, Now, service_name},
    format::Style,
    outbox::{Delivered, Outbox},
    record::Record,
    sender::Failure,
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
/// The same cause of failed deliveries is logged once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(600);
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
    let is_failing = watch::Sender::new(false);
    let heartbeat = heartbeat::run(&parts, settings.clone(), is_failing.subscribe());
    tokio::join!(heartbeat, Notifier::new(parts.clone()).run(settings, is_failing));
}

/// The outbox of the cluster, while this server leads.
struct Leading {
    outbox: Outbox,
    /// The receiver that has got its alerts.
    receiver: Receiver,
    term: u64,
    /// The index of the key when it was last read or written. 0 if it did not exist.
    index: u64,
    /// Whether its messages may be sent: they are stored, or this server leads although it cannot write.
    may_send: bool,
    /// The symptoms are only computed again if the catalog's index, the findings or the silences have changed.
    seen: Option<(u64, Vec<Finding>, Vec<Silence>)>,
}

struct Notifier {
    parts: Parts,
    start: Instant,
    own: Outbox,
    leading: Option<Leading>,
    /// At most one delivery.
    sending: JoinSet<Delivered>,
    /// The style of the last delivery, and the ID of its message unless that is a repeat.
    sent: Option<(Style, Option<String>)>,
    /// The cause of the last failure that was logged, and when.
    logged: Option<(DeliveryError, Instant)>,
}

impl Notifier {
    fn new(parts: Parts) -> Self {
        let stored = file(&parts).and_then(|file| std::fs::read(file).ok());
        let (start, own) = (Instant::now(), Outbox::new(read(stored.as_deref(), FILE)));
        Notifier { parts, start, own, leading: None, sending: JoinSet::new(), sent: None, logged: None }
    }

    fn now(&self) -> Now {
        Now { elapsed: self.start.elapsed(), unix_millis: unix_millis() }
    }

    fn outboxes(&mut self) -> impl Iterator<Item = &mut Outbox> {
        self.leading.iter_mut().map(|leading| &mut leading.outbox).chain([&mut self.own])
    }

    async fn run(mut self, mut settings: watch::Receiver<Arc<Settings>>, is_failing: watch::Sender<bool>) {
        let announcer = Announcer::new(&self.parts.handle);
        loop {
            let notify = settings.borrow_and_update().notify.clone();
            let receiver = notify.as_ref().and_then(|notify| Some((notify, notify.receiver.as_ref()?)));
            let delivery = match receiver {
                Some((notify, receiver)) => {
                    self.follow_cluster(notify, receiver).await;
                    self.follow_leader(notify.after).await;
                    self.send_next(notify, receiver);
                    let cause = self.outboxes().find_map(|outbox| outbox.sender.failing());
                    Some(cause.map_or(Delivery::Works, Delivery::Failing))
                }
                None => {
                    self.leading = None;
                    None
                }
            };
            let fails = matches!(delivery, Some(Delivery::Failing(_)));
            is_failing.send_if_modified(|failed| std::mem::replace(failed, fails) != fails);
            let is_announced = announcer.set(delivery.map(Announced::Notify)).await;
            tokio::select! {
                () = sleep(TICK), if receiver.is_some() || !is_announced => {}
                Some(joined) = self.sending.join_next() => self.end_delivery(&joined.unwrap_or_else(|error| {
                    Err(Failure { cause: DeliveryError::Unknown, text: error.to_string(), is_sent: true, retry_after: None })
                })),
                changed = settings.changed() => match changed {
                    // The operator may have corrected the receiver.
                    Ok(()) => self.outboxes().for_each(Outbox::restart),
                    Err(_) => return,
                },
            }
        }
    }

    /// Follows all symptoms while this server leads.
    async fn follow_cluster(&mut self, notify: &Notify, receiver: &Receiver) {
        let Parts { server, findings, .. } = &self.parts;
        let view = server.consensus().view();
        self.leading.take_if(|leading| !view.is_leader || leading.term != view.term);
        let index = |state: &State| state.kv(ALERTS_KEY).1.map_or(0, |entry| entry.modify_index);
        let record = |state: &State| {
            read(state.kv(ALERTS_KEY).1.and_then(|entry| Some(&entry.value.as_ref()?.0[..])), ALERTS_KEY)
        };
        if self.leading.is_none() && view.is_leader && is_confirmed(server).await {
            let state = server.store().state();
            let mut outbox = Outbox::new(record(&state));
            // The server that has reported a lost quorum may be gone. Only Alertmanager takes a reset silently.
            if notify.format == AlertFormat::Alertmanager {
                outbox.start_over(self.now());
            }
            let (term, index, receiver) = (view.term, index(&state), receiver.clone());
            self.leading = Some(Leading { outbox, receiver, term, index, may_send: false, seen: None });
        }
        let now = self.now();
        let Some(leading) = &mut self.leading else { return };
        {
            let (findings, state) = (findings(), server.store().state());
            leading.outbox.follow_restores(state.restored_index(), || record(&state), now);
            let silences = state.history().silences(now.unix_millis);
            let seen = (state.catalog_index().max(state.restored_index()), findings, silences);
            if leading.seen.as_ref() != Some(&seen) {
                observe(&mut leading.outbox, &state, seen.1.clone(), seen.2.clone(), now);
                leading.seen = Some(seen);
            }
            if std::mem::replace(&mut leading.receiver, receiver.clone()) != *receiver
                && leading.outbox.tracker.open().next().is_some()
            {
                leading.outbox.start_over(now);
            }
            leading.outbox.advance(now, notify.after);
            // Alerts that have ended make room for those above the limit.
            leading.seen.take_if(|_| leading.outbox.is_changed());
            // A user may have replaced the key. What this leader has sent is still true.
            if index(&state) != leading.index {
                leading.outbox.set_changed(true);
            }
        }
        leading.may_send = !leading.outbox.is_changed();
        if leading.may_send {
            return;
        }
        let value = Some(ByteString(leading.outbox.encode(now)));
        let dir_ent = DirEntry { key: ALERTS_KEY.to_owned(), value, ..DirEntry::default() };
        let command = Command::Kvs(KvsRequest { op: "set".to_owned(), dir_ent, ..KvsRequest::default() });
        if let Ok(Ok(_)) = timeout(RAFT_TIMEOUT, server.propose(command)).await {
            leading.index = index(&server.store().state());
            leading.outbox.set_changed(false);
            leading.may_send = true;
        } else if is_confirmed(server).await {
            // The disks are full, for example, and somebody must be told.
            log_seldom!(warn, "alerts cannot be stored, so a change of leader may repeat them with other IDs");
            leading.may_send = true;
        }
    }

    /// Follows what no leader can report.
    async fn follow_leader(&mut self, after: Duration) {
        let Parts { config, raft, members, findings, .. } = &self.parts;
        let (status, now) = (raft.status(), self.now());
        let lacks_receiver = |name: &str| {
            let servers = members.servers(&config.datacenter);
            name != config.node_name && servers.iter().any(|it| it.name == name && Delivery::of(it).is_none())
        };
        let mut outage = String::new();
        let found = match &status.leader {
            None => {
                let (mut finding, servers) = (Finding::no_leader(), missing_leader::found(config, raft, members));
                finding.text = format!("{}. Seen by {}: {servers}", finding.text, config.node_name);
                // Servers that cannot reach each other report the same outage, with the same ID.
                let mut ids: Vec<String> = raft.servers().iter().map(|server| server.id.clone()).collect();
                ids.sort();
                if !ids.is_empty() {
                    outage = format!("{ids:?} {}", status.last_log_term);
                }
                vec![finding]
            }
            Some(leader) if lacks_receiver(&leader.name) => {
                let is_it = |it: &Finding| it.kind == ProblemKind::Alerts && it.node == leader.name;
                findings().into_iter().filter(is_it).collect()
            }
            Some(_) => Vec::new(),
        };
        let health = Health::new(&[], found, false);
        let alert = |symptom: &Symptom<'_>| Alert { outage: outage.clone(), ..Alert::new(symptom, now.unix_millis) };
        let present = health.symptoms().iter().map(alert).collect();
        self.own.tracker.observe(present, now.unix_millis, |_| Absence::Recovered, |_| false);
        self.own.advance(now, after);
        if self.own.is_changed()
            && let Some(file) = file(&self.parts)
        {
            let bytes = self.own.encode(now);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || whole_file::write(&file, &bytes)).await {
                log::warn!(target: LOG, "{FILE} cannot be written, so a restart may lose or repeat an alert: {error}");
            }
        }
        self.own.set_changed(false);
    }

    /// Begins the next delivery, unless one is under way.
    fn send_next(&mut self, notify: &Notify, receiver: &Receiver) {
        if !self.sending.is_empty() {
            return;
        }
        let (style, now) =
            (Style { format: notify.format, datacenter: self.parts.config.datacenter.clone() }, self.now());
        let of_cluster = self.leading.iter_mut().filter(|leading| leading.may_send).map(|leading| &mut leading.outbox);
        let Some(message) = [&mut self.own].into_iter().chain(of_cluster).find_map(|it| it.next(&style, now)) else {
            return;
        };
        self.sent = Some((style.clone(), (!message.is_repeat).then(|| message.id())));
        let (receiver, security) = (receiver.clone(), self.parts.security.clone());
        self.sending.spawn(async move { deliver::send(&receiver, &style, &message, &security).await });
    }

    fn end_delivery(&mut self, delivered: &Delivered) {
        let (Some((style, id)), now) = (self.sent.take(), self.now()) else { return };
        match (delivered, id) {
            (Ok(_), Some(id)) => {
                log::info!(target: LOG, "alert delivered: id={id}");
                self.logged = None;
            }
            (Err(Failure { cause, text, .. }), _)
                if self.logged.is_none_or(|(logged, at)| logged != *cause || at.elapsed() > LOG_INTERVAL) =>
            {
                log::error!(target: LOG, "an alert cannot be delivered, and is retried: {text}");
                self.logged = Some((*cause, Instant::now()));
            }
            _ => {}
        }
        self.outboxes().for_each(|outbox| outbox.finish(delivered, &style, now));
    }
}

/// Passes the symptoms of the catalog and the `findings` to the outbox.
fn observe(outbox: &mut Outbox, state: &State, findings: Vec<Finding>, silences: Vec<Silence>, now: Now) {
    let nodes: Vec<NodeView<'_>> = state.nodes().map(Into::into).collect();
    let health = Health::new(&nodes, findings, false).with_silences(agent_health::Silences::new(silences));
    let alert = |symptom: &Symptom<'_>| {
        let since = symptom.check.map(|check| agent_server::check_since(state, check).unix_millis);
        Alert::new(symptom, since.filter(|since| *since > 0).unwrap_or(now.unix_millis))
    };
    // A message about a receiver that is down would only arrive after the end of that problem. A board that
    // has never joined may be in a drawer.
    let is_wanted = |symptom: &&Symptom<'_>| {
        let quiet = [ProblemKind::Delivery, ProblemKind::NoLeader, ProblemKind::NeverJoined];
        !symptom.is_planned() && !quiet.contains(&symptom.kind)
    };
    let present = health.symptoms().iter().filter(is_wanted).map(alert).collect();
    let names: HashSet<&str> = nodes.iter().flat_map(|node| &node.services).map(|service| service.name()).collect();
    let services: HashSet<String> = names.into_iter().map(service_name).collect();
    let is_extinct = |alert: &Alert| {
        !alert.service.is_empty() && !services.contains(&alert.service) && state.node(&alert.node).is_some()
    };
    let absence = health.absence();
    let silenced = |outbox: &Outbox| outbox.tracker.open().filter(|alert| alert.is_silenced).count();
    let before = silenced(outbox);
    outbox.tracker.observe(present, now.unix_millis, |alert| absence(&alert.node, &alert.check), is_extinct);
    if silenced(outbox) > before {
        outbox.silence();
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

//! Delivers the messages of [`agent_monitor::alerts`], and calls `heartbeat_url`. `docs/alerts.md` is the manual.

mod deliver;
mod heartbeat;
mod last_alert;
pub(crate) mod other_servers;
mod shown;

use std::{
    future::poll_fn,
    pin::pin,
    sync::{Arc, OnceLock},
    task::Poll,
    time::Duration,
};

use agent_base::{
    clock::{self, Clock, Now},
    long_work::GivingWay,
};
use agent_config::{Notify, Receiver, Settings};
use agent_core::pool::MemberStatus;
use agent_health::{Announced, Delivery, DeliveryError, Finding, ProblemKind};
use agent_monitor::alerts::{ClusterAlerts, Delivered, Failure, LOG, Outbox, OwnAlerts, Style, is_confirmed};
use agent_rpc::tls::Security;
use agent_server::server::Server;
use agent_store::raft::Raft;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

pub(crate) use self::{deliver::test, last_alert::LastAlert, shown::alerts};
use crate::{
    announcer::Announcer,
    disk_probe::DiskState,
    driver::{AgentKind, Handle},
    members::Members,
    missing_leader,
    server::Storage,
};

/// Time between two looks at the symptoms.
const TICK: Duration = Duration::from_millis(500);
/// A delivery of the cluster's alerts is given up if no majority has answered for this long.
const LONGEST_ABSENCE: Duration = Duration::from_secs(5);
/// The same cause of failed deliveries is logged once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The parts of a server that alerts need.
#[derive(Clone)]
pub(crate) struct Parts {
    pub config: Arc<Settings>,
    pub server: Server,
    pub raft: Raft,
    pub members: Members,
    pub handle: Handle<AgentKind>,
    pub security: Security,
    pub storage: watch::Receiver<Storage>,
    /// The settings of the last reload. It is set by [`run`].
    pub reloaded: Arc<OnceLock<watch::Receiver<Arc<Settings>>>>,
}

impl Parts {
    /// Returns the settings that apply now.
    fn settings(&self) -> Arc<Settings> {
        self.reloaded.get().map_or_else(|| self.config.clone(), |settings| settings.borrow().clone())
    }

    /// Whether Raft waits for this server's disk.
    fn is_stalled(&self) -> bool {
        let Storage { disk, waits_for_room, .. } = *self.storage.borrow();
        disk == DiskState::Stalled || waits_for_room
    }

    /// Whether this is the only server, and Raft waits for its disk. The alerts of the cluster can then not be sent.
    fn is_stalled_alone(&self) -> bool {
        self.is_stalled() && self.raft.servers().voters() == 1
    }

    /// Whether Raft waits for this server's disk, and the voters with a working disk are no majority. A Raft that waits still
    /// names its last leader.
    fn is_stalled_without_quorum(&self) -> bool {
        // A voter with a full disk may still work, so the alert may be wrong. A stalled disk could not store it for its end.
        let waits_for_room = self.storage.borrow().waits_for_room;
        let is_of_disk = |it| it == Announced::DiskStalled || (waits_for_room && it == Announced::DiskFull);
        let working = || {
            let voters = self.members.voters(&self.config.datacenter, MemberStatus::Alive);
            voters.iter().filter(|voter| !Announced::of(voter).any(is_of_disk)).count()
        };
        self.is_stalled() && 2 * working() <= self.raft.servers().voters()
    }
}

/// Sends alerts and heartbeats while `settings` ask for them. It never ends by itself.
pub(crate) async fn run(parts: Parts, settings: watch::Receiver<Arc<Settings>>) {
    parts.reloaded.get_or_init(|| settings.clone());
    let is_failing = watch::Sender::new(false);
    let heartbeat = heartbeat::run(&parts, settings.clone(), is_failing.subscribe());
    let clock = clock::system();
    tokio::join!(heartbeat, Notifier::new(parts.clone(), &clock).run(settings, is_failing));
}

struct Notifier<'a> {
    parts: Parts,
    clock: Clock<'a>,
    cluster: ClusterAlerts,
    own: OwnAlerts,
    /// The receiver that has got the alerts so far.
    receiver: Option<Receiver>,
    /// At most one delivery.
    sending: JoinSet<Delivered>,
    /// The style of the last delivery, and the ID of its message unless that is a repeat.
    sent: Option<(Style, Option<String>)>,
    /// The cause of the last failure that was logged, and when.
    logged: Option<(DeliveryError, Instant)>,
}

impl<'a> Notifier<'a> {
    fn new(parts: Parts, clock: Clock<'a>) -> Self {
        Notifier {
            cluster: ClusterAlerts::new(parts.server.clone()),
            own: OwnAlerts::open(Some(parts.server.clone()), parts.config.data_dir.as_deref()),
            parts,
            clock,
            receiver: None,
            sending: JoinSet::new(),
            sent: None,
            logged: None,
        }
    }

    fn now(&self) -> Now {
        (self.clock)()
    }

    fn outboxes(&mut self) -> impl Iterator<Item = &mut Outbox> {
        self.cluster.outbox().into_iter().chain([self.own.outbox()])
    }

    async fn run(mut self, mut settings: watch::Receiver<Arc<Settings>>, is_failing: watch::Sender<bool>) {
        let announcer = Announcer::of_delivery(&self.parts.handle);
        loop {
            let current = settings.borrow_and_update().clone();
            let receiver = current.notify.as_ref().and_then(|notify| Some((notify, notify.receiver.as_ref()?)));
            let delivery = match receiver {
                Some((notify, receiver)) => {
                    self.follow_cluster(notify, receiver).await;
                    self.follow_leader(notify.after).await;
                    self.send_next(Style::new(notify.format, &current), receiver).await;
                    let cause = self.outboxes().find_map(|outbox| outbox.sender.failing());
                    Some(cause.map_or(Delivery::Works, Delivery::Failing))
                }
                None => {
                    self.cluster.stop();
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
        let now = self.now();
        if self.receiver.as_ref() != Some(receiver) {
            self.receiver = Some(receiver.clone());
            if let Some(outbox) = self.cluster.outbox().filter(|outbox| outbox.tracker.open().next().is_some()) {
                outbox.start_over(now);
            }
        }
        if !self.parts.is_stalled_alone() {
            GivingWay::new(Box::pin(self.cluster.follow(notify.format, notify.after, self.clock))).await;
            if let Some(outbox) = self.cluster.outbox() {
                self.own.outbox().hand_over(ProblemKind::Disk, outbox);
            }
        }
    }

    /// Whether this is the only server, and Raft waits for room. Once that is reported, it lasts while the disk is full, because
    /// Raft only waits again at its next write after a restart.
    fn lacks_room_alone(&mut self) -> bool {
        let Parts { raft, storage, .. } = &self.parts;
        let is_reported = self.own.outbox().tracker.open().any(|alert| alert.kind == ProblemKind::Disk);
        let Storage { disk, waits_for_room, .. } = *storage.borrow();
        let goes_on = is_reported && disk != DiskState::Stalled && raft.is_disk_full();
        (waits_for_room || goes_on) && raft.servers().voters() == 1
    }

    /// Follows what no leader can report.
    async fn follow_leader(&mut self, after: Duration) {
        let lacks_room = self.lacks_room_alone();
        let Parts { config, raft, members, server, .. } = &self.parts;
        let (status, now) = (raft.status(), self.now());
        let lacks_receiver = |name: &str| {
            let servers = members.servers(&config.datacenter);
            name != config.node_name && servers.iter().any(|it| it.name == name && Delivery::of(it).is_none())
        };
        let mut outage = String::new();
        let is_stalled = self.parts.is_stalled_without_quorum();
        let found = match status.leader.as_ref().filter(|_| !is_stalled) {
            _ if lacks_room => vec![Finding::disk_without_room(&config.node_name)],
            _ if self.parts.is_stalled_alone() => vec![Finding::stalled_disk(&config.node_name)],
            None => {
                let mut finding = Finding::no_leader();
                let cause = if is_stalled {
                    "its disk is full or stalled, and too few servers have one that works. See `lictor status`"
                        .to_owned()
                } else {
                    missing_leader::found(config, raft, members).to_string()
                };
                finding.text = format!("{}. Seen by {}: {cause}", finding.text, config.node_name);
                if let Some(address) = lost_address(&self.parts) {
                    finding.text += &format!(". Its address {address} is gone, so the others may still have a leader");
                }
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
                server.findings(now.unix).into_iter().filter(is_it).collect()
            }
            Some(_) => Vec::new(),
        };
        self.own.follow(found, &outage, after, now).await;
    }

    /// Begins the next delivery, unless one is under way.
    async fn send_next(&mut self, style: Style, receiver: &Receiver) {
        if !self.sending.is_empty() {
            return;
        }
        let server = self.parts.server.clone();
        let now = self.now();
        let own = self.own.next(&style, now);
        let is_own = own.is_some();
        let message =
            if is_own || self.parts.is_stalled_alone() { own } else { self.cluster.next(&style, self.clock).await };
        let Some(message) = message else { return };
        self.sent = Some((style.clone(), (!message.is_repeat).then(|| message.id())));
        let (receiver, security) = (receiver.clone(), self.parts.security.clone());
        self.sending.spawn(async move {
            let delivery = deliver::send(&receiver, &style, &message, &security);
            if is_own { delivery.await } else { while_leading(&server, delivery).await }
        });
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

/// Gives a delivery up as soon as another server may lead, for example after a pause while it was connecting.
async fn while_leading(server: &Server, delivery: impl Future<Output = Delivered>) -> Delivered {
    let mut delivery = pin!(delivery);
    poll_fn(|context| {
        let view = server.consensus().view();
        if view.is_leader && view.last_contact.is_none_or(|age| age < LONGEST_ABSENCE) {
            return delivery.as_mut().poll(context);
        }
        let text = "this server may no longer be the leader".to_owned();
        Poll::Ready(Err(Failure { cause: DeliveryError::Unknown, text, is_sent: false, retry_after: None }))
    })
    .await
}

/// Returns the address that this server announces as lost.
fn lost_address(Parts { config, members, .. }: &Parts) -> Option<std::net::IpAddr> {
    let own = members.servers(&config.datacenter).into_iter().find(|member| member.name == config.node_name)?;
    Announced::of(&own).find_map(|announced| match announced {
        Announced::AddressGone { missing, .. } => Some(missing),
        _ => None,
    })
}

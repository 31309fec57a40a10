//! Devices behind an MQTT broker. They announce themselves there for Home Assistant, so nothing on them has to change.
//!
//! ```text
//! broker ─ connection ─> Announced (names them, knows how they are) ─ reports ─> Gateway ─ transactions ─> catalog
//! ```
//!
//! [`discovery`] builds entities as Home Assistant does, [`availability`] evaluates each, and [`status`] combines them.
//!
//! One gateway at a time reads a broker: the one with the [`lock`]. It learns all states from the messages that the
//! broker has kept. Other gateways take over if it fails, or if it cannot reach the broker.
//!
//! Brokers and gateways forget things when they restart. What they have forgotten is unknown, and neither healthy nor
//! critical: a device's check stays as it is for [`OVERDUE_TIME`], and is a warning after that.

mod announced;
mod availability;
mod connection;
mod device;
mod discovery;
mod entity;
mod esphome;
#[cfg(feature = "templates")]
mod jinja;
pub(crate) mod lock;
mod name;
mod publisher;
mod questions;
mod readings;
mod status;
mod subscriptions;
mod tasmota;
mod template;
#[cfg(test)]
mod tests;
mod topic;
mod unusable;
mod uptime;

use std::{
    future::pending,
    net::{IpAddr, SocketAddr},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, SystemTime},
};

use agent_base::{long_work, model::Map};
use agent_config::Broker;
pub use agent_health::device::LOCKS;
use agent_rpc::tls::Security;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout_at},
};

#[cfg(test)]
pub(crate) use self::announced::CONFIG;
pub(crate) use self::announced::{Announced, Message, Report};
pub use self::unusable::{UNUSABLE, Unusable, UnusableList};
use self::{
    connection::{Connection, Failure, RESTART_PAUSE, RETRY_PAUSE, Received},
    lock::Lock,
    publisher::Publisher,
    questions::{Next, Questions},
};
use crate::{
    catalog::{DEVICE, MQTT},
    device::Own,
    gateway::Gateway,
    run::{self, Cluster, Done, Parts, end_call},
};

/// After this time without the broker, its devices are unknown, and another gateway may try.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// By this time after connecting, devices have announced themselves and have spoken, even if the broker has forgotten
/// them.
pub(crate) const OVERDUE_TIME: Duration = Duration::from_secs(120);
/// After connecting, nothing is reported until all retained messages have arrived, or for this long. A part of them may
/// make a device look healthier or less healthy than it is.
const LOAD_TIME: Duration = Duration::from_secs(60);
/// Pause after giving up the lock, so that another gateway gets it.
pub(crate) const TURN_PAUSE: Duration = Duration::from_secs(5);
/// Home Assistant writes there that it has started. Devices whose announcements the broker does not keep then repeat
/// them.
const GREETING: (&str, &str) = ("homeassistant/status", "online");
/// A connection that ends so soon after the greeting has probably ended because of it.
const OFFENCE_TIME: Duration = Duration::from_secs(3);

/// Why the catalog's MQTT devices are out of date. The gateway cannot write it there, so its agent announces it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerProblems {
    /// The last attempt to connect to the broker has failed.
    pub is_lost: bool,
    /// What the gateway's token may not write: `node:NAME`, `session:NODE` or `key:PREFIX`. Empty if nothing is refused.
    pub refused: String,
}

/// Changes the problems, and wakes the receivers only if they differ.
fn update(problems: &watch::Sender<BrokerProblems>, change: impl FnOnce(&mut BrokerProblems)) {
    problems.send_if_modified(|problems| {
        let before = problems.clone();
        change(problems);
        *problems != before
    });
}

/// Returns [`BrokerProblems::refused`] for the lock and the list of unusable announcements.
fn refused_keys(is_refused: bool) -> String {
    if is_refused { format!("key:{LOCKS}") } else { String::new() }
}

/// Adds the devices of a broker to the catalog, whenever this gateway has the lock. It never ends by itself.
pub async fn read_broker(parts: Parts, broker: Broker, security: Security, problems: watch::Sender<BrokerProblems>) {
    let place = place(&broker, parts.address);
    let unlocked = cluster(&parts, &place, None);
    loop {
        let on_answer = |refused| update(&problems, |it| it.refused = refused);
        let mut acquiring =
            std::pin::pin!(Lock::acquire(&unlocked, &parts.node_name, format!("{LOCKS}{place}"), on_answer));
        let lock = match timeout_at(Instant::now() + TURN_PAUSE, &mut acquiring).await {
            Ok(lock) => lock,
            Err(_) => {
                // Another gateway has the lock, and announces it if it fails, too.
                update(&problems, |it| it.is_lost = false);
                acquiring.await
            }
        };
        log::info!("this agent reads the MQTT broker {place}");
        let cluster = cluster(&parts, &place, Some(lock.session().to_owned()));
        let mut reader = Reader::new(&parts, &cluster, &place);
        reader.publisher = Some(Publisher::new(&cluster, lock.session(), &place));
        let restored = reader.restored.clone();
        tokio::select! {
            why = lock.lost(&restored) => log::warn!("this agent does not read the MQTT broker {place} any more: {why}"),
            () = reader.read(&broker, &security, &problems) => lock.release().await,
        }
        parts.stats.mqtt_devices.store(0, Relaxed);
        sleep(TURN_PAUSE).await;
    }
}

/// Marks devices as unknown if no gateway reads their broker any more, for agents that read none. It never ends by
/// itself.
pub async fn watch_abandoned(parts: Parts) {
    let cluster = cluster(&parts, "", None);
    let mut reader = Reader::new(&parts, &cluster, "");
    loop {
        reader.begin_calls();
        let wake = reader.start.checked_add(reader.gateway.wakes_at());
        tokio::select! {
            Some(done) = reader.calls.join_next() => drop(end_call(&mut reader.gateway, reader.start.elapsed(), done)),
            () = async { match wake { Some(wake) => sleep_until(wake).await, None => pending().await } } => {}
        }
    }
}

/// Returns `HOST:PORT`, by which the cluster knows the broker. A loopback address means another broker on each machine.
fn place(broker: &Broker, own: IpAddr) -> String {
    let is_loopback = broker.host.eq_ignore_ascii_case("localhost")
        || broker.host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    match is_loopback && !own.is_loopback() {
        true => SocketAddr::new(own, broker.port).to_string(),
        false => broker.address(),
    }
}

fn cluster(parts: &Parts, place: &str, session: Option<String>) -> Cluster {
    let Parts { datacenter, rpc, tokens, node_name, powerless, .. } = parts.clone();
    let common = Map::from([(DEVICE.to_owned(), MQTT.to_owned())]);
    Cluster {
        powerless,
        datacenter,
        rpc,
        tokens,
        common,
        broker: Some(run::Reader { place: place.to_owned(), node: node_name, session }),
    }
}

/// A gateway for the devices of one broker, as long as it has the lock.
struct Reader<'a> {
    parts: &'a Parts,
    cluster: &'a Cluster,
    gateway: Gateway,
    calls: JoinSet<Done>,
    start: Instant,
    /// Whether the broker accepts the [`GREETING`].
    may_greet: bool,
    /// The last connection has not ended at once, as it does on brokers that punish a forbidden subscription.
    may_ask_uptime: bool,
    /// Stores what cannot be used, if this gateway holds the lock of a broker.
    publisher: Option<Publisher>,
    /// Says that the catalog may have been restored.
    restored: Arc<Notify>,
}

impl<'a> Reader<'a> {
    fn new(parts: &'a Parts, cluster: &'a Cluster, place: &str) -> Self {
        let own = Own {
            name: place.into(),
            reads_broker: true,
            number: [0; 8],
            start: "".into(),
            address: parts.address,
            update_interval: parts.check_update_interval,
            site: parts.site.as_str().into(),
        };
        let gateway = Gateway::new(own, parts.stats.clone());
        Reader {
            parts,
            cluster,
            gateway,
            calls: JoinSet::new(),
            start: Instant::now(),
            may_greet: true,
            may_ask_uptime: true,
            publisher: None,
            restored: Arc::default(),
        }
    }

    /// Reads the broker until it could not be reached for some time.
    async fn read(mut self, broker: &Broker, security: &Security, problems: &watch::Sender<BrokerProblems>) {
        let place = broker.address();
        self.finish().await;
        let mut announced = Announced::new(&broker.prefix);
        if let Some(publisher) = &self.publisher {
            announced.restore(publisher.previous().await);
        }
        let mut last = Instant::now();
        loop {
            match self.connect(broker, security, last + PATIENCE, problems).await {
                Ok(connection) => {
                    update(problems, |it| it.is_lost = false);
                    self.gateway.begin_anew(self.start.elapsed());
                    let connected = Instant::now();
                    // Whoever may publish chooses the templates, whose regular expressions can take seconds.
                    let listening = self.listen(connection, &mut announced, &broker.prefix, problems);
                    let why = long_work::apart(listening).await;
                    log::warn!("the connection to the MQTT broker {place} has ended: {why}");
                    last = Instant::now();
                    self.may_ask_uptime = connected.elapsed() >= OFFENCE_TIME;
                    sleep(if connected.elapsed() < RETRY_PAUSE { RETRY_PAUSE } else { RESTART_PAUSE }).await;
                }
                Err(why) => {
                    let why = format!("the MQTT broker {place} cannot be reached: {why}");
                    log::error!("the status of MQTT devices is unknown: {why}");
                    // If this machine is cut off from the servers too, another gateway may have taken over.
                    if self.holds_lock().await {
                        self.gateway.give_up(self.start.elapsed(), &why, |_| true);
                        self.finish().await;
                    }
                    return;
                }
            }
        }
    }

    /// Whether the servers confirm that this gateway has the lock.
    async fn holds_lock(&self) -> bool {
        let Some(run::Reader { place, node, .. }) = &self.cluster.broker else { return false };
        lock::holder(self.cluster, place).await.is_ok_and(|holder| holder.as_ref() == Some(node))
    }

    /// Connects to the broker. Until then, nothing is written: nobody can hear the devices.
    async fn connect(
        &self,
        broker: &Broker,
        security: &Security,
        until: Instant,
        problems: &watch::Sender<BrokerProblems>,
    ) -> Result<Connection, String> {
        let mut why = String::new();
        loop {
            let Failure { why: error, pause } =
                match timeout_at(until, Connection::open(broker, client_name(), security)).await {
                    Ok(Ok(connection)) => return Ok(connection),
                    Ok(Err(failure)) => failure,
                    Err(_) => return Err(why),
                };
            if error != why {
                log::warn!("connecting to the MQTT broker {}: {error}", broker.address());
                update(problems, |it| it.is_lost = true);
                why = error;
            }
            if timeout_at(until, sleep(pause)).await.is_err() {
                return Err(why);
            }
        }
    }

    /// Passes on what the broker says. Returns why the connection has ended.
    async fn listen(
        &mut self,
        mut connection: Connection,
        announced: &mut Announced,
        prefix: &str,
        problems: &watch::Sender<BrokerProblems>,
    ) -> String {
        let mut greeted = None;
        let why = match self.hear(&mut connection, announced, prefix, &mut greeted, problems).await {
            Ok(never) => match never {},
            Err(why) => why,
        };
        if greeted.is_some_and(|greeted: Instant| greeted.elapsed() < OFFENCE_TIME) {
            self.may_greet = false;
        }
        why
    }

    async fn hear(
        &mut self,
        connection: &mut Connection,
        announced: &mut Announced,
        prefix: &str,
        greeted: &mut Option<Instant>,
        problems: &watch::Sender<BrokerProblems>,
    ) -> Result<std::convert::Infallible, String> {
        let address = if connection.address.is_loopback() { self.parts.address } else { connection.address };
        let since = self.start.elapsed();
        let mut questions = Questions::new(prefix);
        announced.begin_anew(since, address, &self.gateway);
        if self.may_ask_uptime {
            connection.try_to_subscribe(uptime::TOPIC).await?;
        }
        questions.begin();
        connection.ask(announced.filters()).await?;
        let (mut is_loaded, mut is_overdue) = (false, false);
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            if self.may_greet && greeted.is_none() && questions.has_all() {
                *greeted = Some(Instant::now());
                connection.publish(GREETING.0, GREETING.1).await?;
            }
            announced.set_date(self.start.elapsed(), SystemTime::now());
            questions.add(announced.requests());
            if let Next::Ask(topics) = questions.next() {
                connection.ask(topics).await?;
            }
            self.begin_calls();
            let is_answered = tokio::select! {
                received = connection.receive() => {
                    let Received { messages, oversized, is_answered } = received?;
                    for message in messages {
                        if message.retain {
                            questions.hear(&message.topic);
                        }
                        let message = Message { topic: &message.topic, payload: &message.payload, is_kept: message.retain };
                        announced.take(self.start.elapsed(), message);
                    }
                    oversized.iter().for_each(|(topic, bytes)| announced.take_oversized(topic, *bytes));
                    questions.add(announced.requests());
                    is_answered
                }
                Some(done) = self.calls.join_next() => {
                    let has_read = matches!(done, Ok(Done::Read(Ok(_))));
                    let now = self.start.elapsed();
                    if let Some(name) = end_call(&mut self.gateway, now, done) {
                        announced.avoid(now, &name);
                    }
                    if has_read {
                        announced.compare(now, &self.gateway);
                    }
                    if has_read && is_overdue {
                        // The token may not have seen all nodes before.
                        announced.give_up_others(now, &mut self.gateway);
                    }
                    false
                }
                () = self.restored.notified() => {
                    self.gateway.read_soon(self.start.elapsed());
                    false
                }
                _ = ticks.tick() => connection.keep().await?,
            };
            if is_answered {
                match questions.end(|topic| announced.has(topic)) {
                    Next::End(mut topics) => {
                        topics.retain(|filter| !announced.reads(filter));
                        connection.end(&topics).await?;
                    }
                    Next::Ask(_) | Next::Wait => {}
                    Next::Look => {
                        for device in announced.devices() {
                            let mut own: Vec<&str> = device.members.keys().map(|(topic, _)| &**topic).collect();
                            own.dedup();
                            // Not every device publishes its address.
                            let topics = device.topics.iter().filter(|topic| !topic.starts_with(esphome::PREFIX));
                            questions.look_for_kin(&own, topics.map(|topic| &**topic));
                        }
                    }
                }
            }
            self.parts.stats.mqtt_devices.store(announced.len() as u64, Relaxed);
            let now = self.start.elapsed();
            is_loaded |= questions.is_done() || now >= since + LOAD_TIME;
            if !is_loaded {
                continue;
            }
            if let Some(publisher) = &mut self.publisher {
                let is_refused = publisher.is_refused();
                publisher.poll(now, || {
                    let node = announced.refused_node(&self.gateway).map(|node| format!("node:{node}"));
                    update(problems, |it| it.refused = node.unwrap_or_else(|| refused_keys(is_refused)));
                    announced.unusable(now, &self.gateway)
                });
            }
            for Report { node, said, is_alive } in announced.reports(now, &self.gateway) {
                self.gateway.take_report(now, &node, said, is_alive);
            }
            if !is_overdue && now >= since + OVERDUE_TIME && questions.has_all() {
                is_overdue = true;
                if announced.devices().next().is_none() {
                    log::warn!(
                        "the MQTT broker has no usable announcement below {prefix}/: check mqtt_prefix, and that its user may subscribe there"
                    );
                }
                announced.give_up_others(now, &mut self.gateway);
            }
        }
    }

    /// Begins all calls that are due.
    fn begin_calls(&mut self) {
        while let Some(action) = self.gateway.poll(self.start.elapsed(), SystemTime::now()) {
            self.calls.spawn(self.cluster.clone().carry_out(action));
        }
    }

    /// Waits until the catalog was read, and until all changes that are due are written.
    async fn finish(&mut self) {
        loop {
            self.begin_calls();
            match self.calls.join_next().await {
                Some(done) => drop(end_call(&mut self.gateway, self.start.elapsed(), done)),
                None if self.gateway.has_read() => return,
                None => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

/// Returns a name for this client that nobody else has: a broker ends a connection when another client comes with its
/// name. All brokers must accept 23 letters and digits.
fn client_name() -> String {
    let mut number = [0; 8];
    // Without random numbers, the agent would not have started.
    let _ = getrandom::fill(&mut number);
    format!("lictor{:016x}", u64::from_be_bytes(number))
}

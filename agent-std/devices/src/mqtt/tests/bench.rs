//! A gateway that reads a broker, with a simulated clock, catalog and broker.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use agent_embedded::sleeping::Status;

use crate::{
    catalog::Entry,
    device::{Gateways, Own},
    gateway::{Action, Gateway, WriteError},
    mqtt::{
        OVERDUE_TIME,
        announced::{Announced, Message},
        topic::has_wildcard,
        uptime,
    },
};

/// The broker as the settings have it.
pub const PLACE: &str = "10.0.0.9:1883";

/// A gateway that reads a broker.
pub struct Bench {
    pub announced: Announced,
    pub gateway: Gateway,
    pub now: Duration,
    /// The time of day when `now` was zero.
    pub start: SystemTime,
    pub catalog: BTreeMap<String, Entry>,
    /// Names of nodes that belong to others.
    pub foreign: Vec<&'static str>,
    /// A node that the gateway's token may neither read nor write.
    pub denied: Option<&'static str>,
    /// The brokers that other gateways read.
    pub readers: HashSet<String>,
    /// When the broker was connected, until its devices are overdue.
    pub since: Option<Duration>,
    /// The messages that the broker keeps.
    pub kept: BTreeMap<String, String>,
    pub topics: HashSet<String>,
    pub writes: u64,
    /// When the broker has started, if it tells its uptime.
    pub broker_start: Option<Duration>,
}

impl Bench {
    pub fn new() -> Self {
        let mut bench = Bench {
            announced: announced(Duration::ZERO),
            gateway: gateway(PLACE),
            now: Duration::ZERO,
            start: SystemTime::UNIX_EPOCH,
            catalog: BTreeMap::new(),
            foreign: Vec::new(),
            denied: None,
            readers: HashSet::new(),
            since: Some(Duration::ZERO),
            kept: BTreeMap::new(),
            topics: HashSet::new(),
            writes: 0,
            broker_start: None,
        };
        bench.pass(0);
        bench
    }

    /// Another gateway takes over.
    pub fn take_over(&mut self) {
        self.take_over_as(PLACE);
    }

    /// Another gateway takes over, which writes the broker's address in its own way.
    pub fn take_over_as(&mut self, place: &str) {
        self.pass(2);
        let stored = self.announced.unusable(self.now, &self.gateway);
        self.now += Duration::from_secs(30);
        (self.announced, self.gateway, self.topics) = (announced(self.now), gateway(place), HashSet::new());
        if place == PLACE {
            self.announced.restore(stored);
        }
        self.since = Some(self.now);
        self.work();
        if let Some(start) = self.broker_start {
            let payload = format!("{} seconds", (self.now - start).as_secs());
            self.announced.take(self.now, Message { topic: uptime::TOPIC, payload: payload.as_bytes(), is_kept: true });
        }
        for (topic, payload) in self.kept.clone() {
            if topic.ends_with("/config") {
                self.deliver(&topic, &payload, true);
            }
        }
        self.pass(3);
    }

    /// The broker restarts, and has only what it has stored.
    pub fn reconnect(&mut self) {
        self.pass(1);
        self.gateway.begin_anew(self.now);
        self.since = Some(self.now);
        self.announced.begin_anew(self.now, [10, 0, 0, 9].into(), &self.gateway);
        let topics = self.announced.requests();
        let announced = self.kept.keys().filter(|topic| topic.ends_with("/config")).cloned().collect::<Vec<_>>();
        for topic in announced.into_iter().chain(topics) {
            self.subscribe(topic);
        }
        self.pass(3);
    }

    /// A device writes a message that the broker keeps.
    pub fn write(&mut self, topic: &str, payload: impl ToString) {
        let payload = payload.to_string();
        if payload.is_empty() {
            self.kept.remove(topic);
        } else {
            self.kept.insert(topic.to_owned(), payload.clone());
        }
        self.tell(topic, &payload, false);
    }

    /// The broker passes a message on without keeping it.
    pub fn tell(&mut self, topic: &str, payload: &str, is_kept: bool) {
        self.deliver(topic, payload, is_kept);
        self.work();
    }

    fn deliver(&mut self, topic: &str, payload: &str, is_kept: bool) {
        let is_announcement = || self.announced.filters().iter().any(|filter| rumqttc::matches(topic, filter));
        let is_wanted = topic.ends_with("/config") || self.topics.contains(topic) || is_announcement();
        if is_wanted || self.topics.iter().any(|filter| has_wildcard(filter) && rumqttc::matches(topic, filter)) {
            self.announced.take(self.now, Message { topic, payload: payload.as_bytes(), is_kept });
            self.announced.requests().into_iter().for_each(|filter| self.subscribe(filter));
        }
    }

    fn subscribe(&mut self, filter: String) {
        let mut kept: Vec<_> = self.kept.get_key_value(&filter).into_iter().collect();
        if has_wildcard(&filter) {
            kept.extend(self.kept.iter().filter(|(topic, _)| rumqttc::matches(topic, &filter)));
        }
        let kept: Vec<_> = kept.into_iter().map(|(topic, payload)| (topic.clone(), payload.clone())).collect();
        self.topics.insert(filter);
        kept.iter().for_each(|(topic, payload)| self.deliver(topic, payload, true));
    }

    pub fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.work();
        }
        self.work();
    }

    /// Waits until the broker had time enough to say everything.
    pub fn pass_overdue(&mut self) {
        self.pass(OVERDUE_TIME.as_secs() + 5);
    }

    pub fn work(&mut self) {
        self.announced.set_date(self.now, self.start + self.now);
        for report in self.announced.reports(self.now, &self.gateway) {
            self.gateway.take_report(self.now, &report.node, report.said, report.is_alive);
        }
        self.announced.requests().into_iter().for_each(|filter| self.subscribe(filter));
        if self.since.take_if(|since| self.now >= *since + OVERDUE_TIME).is_some() {
            self.announced.give_up_others(self.now, &mut self.gateway);
        }
        while let Some(action) = self.gateway.poll(self.now, SystemTime::UNIX_EPOCH + self.now) {
            match action {
                Action::Read => {
                    self.gateway.take_others(self.now, Gateways { work: self.readers.clone(), ..Gateways::default() });
                    let mut visible = self.catalog.clone();
                    visible.retain(|name, _| self.denied != Some(name));
                    self.gateway.take_nodes(self.now, visible);
                    self.announced.compare(self.now, &self.gateway);
                    if self.since.is_none() {
                        self.announced.give_up_others(self.now, &mut self.gateway);
                    }
                }
                Action::Write(change) if self.denied == Some(&*change.name) => {
                    let refusal = WriteError::Refused("Permission denied".to_owned());
                    self.gateway.end_change(self.now, &change.name, Err(refusal));
                }
                Action::Write(change) => {
                    let known = self.catalog.get(&*change.name).map_or(0, |entry| entry.index);
                    let is_allowed = !self.foreign.contains(&&*change.name) && known == change.entry.index;
                    self.writes += u64::from(is_allowed);
                    let index = self.writes;
                    match (is_allowed, change.is_removal) {
                        (true, true) => drop(self.catalog.remove(&*change.name)),
                        (true, false) => {
                            drop(self.catalog.insert(change.name.to_string(), Entry { index, ..change.entry }))
                        }
                        (false, _) => {}
                    }
                    let result = if is_allowed { Ok(index) } else { Err(WriteError::Node) };
                    if self.gateway.end_change(self.now, &change.name, result) {
                        self.announced.avoid(self.now, &change.name);
                    }
                }
                Action::Send(..) => panic!("there is no datagram to answer"),
            }
        }
    }

    /// Returns the status of a node.
    pub fn status(&self, node: &str) -> Option<Status> {
        self.catalog.get(node).map(|entry| entry.status)
    }

    /// Returns all nodes with their status and promise.
    pub fn nodes(&self) -> Vec<(&str, Status, u32)> {
        self.catalog.iter().map(|(name, entry)| (name.as_str(), entry.status, entry.within)).collect()
    }
}

fn announced(now: Duration) -> Announced {
    let mut announced = Announced::new("homeassistant");
    announced.begin_anew(now, [10, 0, 0, 9].into(), &gateway(PLACE));
    announced
}

fn gateway(place: &str) -> Gateway {
    let own = Own {
        site: "".into(),
        name: place.into(),
        reads_broker: true,
        number: [0; 8],
        start: "".into(),
        address: [10, 0, 0, 1].into(),
        update_interval: Duration::from_secs(300),
    };
    Gateway::new(own, Arc::default())
}

//! The devices that have announced themselves on a broker. [`Announced`] takes the broker's messages, and returns which
//! topics to read and what to report about each device. It does no I/O. All times are measured from the gateway's
//! start.

mod nodes;
mod registry;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use agent_embedded::sleeping::Status;

use self::registry::Owned;
use super::{
    device::{Clock, Device, Heard},
    subscriptions::Subscriptions,
    tasmota,
    template::Payload,
    unusable::{Reasons, Unusable, UnusableList},
    uptime::{self, Starts},
};
use crate::{device::Said, gateway::Gateway};

/// Devices announce each of their entities on its own. Nothing is said about a device before the last one is this old.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Time between two evaluations of templates that depend on the time of day.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Ends the topics of all announcements.
pub(crate) const CONFIG: &str = "/config";

/// A message of the broker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    /// The broker has retained it since some time in the past.
    pub is_kept: bool,
}

/// What there is to say about a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// Name of its node.
    pub node: Box<str>,
    /// What to write there. A promise of 0 seconds removes the node. `None`: the device was not heard yet, and from now
    /// on it can be.
    pub said: Option<Said>,
    /// The device has shown that it works. Otherwise its promise does not begin anew.
    pub is_alive: bool,
}

/// All devices of a broker.
pub(crate) struct Announced {
    /// Begins the topics of Home Assistant's announcements. It ends with a slash.
    prefix: String,
    /// The address of devices that do not name their own: the broker's.
    address: Arc<str>,
    /// The time of day at the gateway's start.
    start: SystemTime,
    /// By the identifier with which each was first announced.
    devices: BTreeMap<Arc<str>, Device>,
    /// The devices by all their identifiers, and by their connections.
    by_id: HashMap<String, Arc<str>>,
    by_connection: HashMap<String, Arc<str>>,
    /// By the topic of an announcement.
    owners: HashMap<Arc<str>, Owned>,
    reasons: Reasons,
    /// Topics of the announcements that the previous gateway has found to be leftovers.
    former_leftovers: HashSet<String>,
    starts: Starts,
    topics: Subscriptions,
    /// Topics of deleted announcements whose retained "available" is outdated.
    stale: HashSet<String>,
    /// The devices' nodes.
    nodes: HashMap<Box<str>, Arc<str>>,
    /// Identifiers of deleted devices whose nodes could not be removed, because the gateway's token did not see them.
    deleted: HashSet<String>,
    /// Names that nodes of others have.
    taken: HashSet<Box<str>>,
    /// The number of the last live message.
    number: u64,
    /// The same when the current connection began.
    former_number: u64,
    /// The size of all entities.
    bytes: usize,
    next_heartbeat: Duration,
}

impl Announced {
    /// `prefix` begins the topics of Home Assistant's announcements.
    pub fn new(prefix: &str) -> Self {
        Announced {
            prefix: format!("{prefix}/"),
            address: "".into(),
            start: SystemTime::UNIX_EPOCH,
            devices: BTreeMap::new(),
            by_id: HashMap::new(),
            by_connection: HashMap::new(),
            owners: HashMap::new(),
            reasons: Reasons::default(),
            former_leftovers: HashSet::new(),
            starts: Starts::default(),
            topics: Subscriptions::default(),
            stale: HashSet::new(),
            nodes: HashMap::new(),
            deleted: HashSet::new(),
            taken: HashSet::new(),
            number: 0,
            former_number: 0,
            bytes: 0,
            next_heartbeat: Duration::ZERO,
        }
    }

    /// Takes the list that the previous gateway has stored. Call it before the first message.
    pub fn restore(&mut self, stored: UnusableList) {
        self.starts.previous = stored.broker_start;
        let leftovers = stored.announcements.into_iter().filter(|one| one.leftover);
        self.former_leftovers = leftovers.map(|one| one.topic).collect();
    }

    /// Sets the time of day.
    pub fn set_date(&mut self, now: Duration, date: SystemTime) {
        self.start = date.checked_sub(now).unwrap_or(date);
    }

    /// A connection to the broker begins. `address` is the broker's. Devices that were announced before are still
    /// known, because a broker can forget their announcements.
    pub fn begin_anew(&mut self, now: Duration, address: IpAddr, catalog: &Gateway) {
        self.address = address.to_string().into();
        self.former_number = self.number;
        self.starts.current = None;
        self.topics.begin_anew();
        for device in self.devices.values_mut() {
            let node = device.node.as_ref().and_then(|name| catalog.node(name));
            device.begin_anew(now, node.is_some_and(|node| node.status == Status::Critical));
        }
        let mut asked = HashSet::new();
        let wanted = self.devices.values().flat_map(Device::wanted_topics);
        wanted.filter(|topic| asked.insert(*topic)).for_each(|topic| self.topics.request(topic.to_owned()));
    }

    /// Returns the topics of all announcements, with the mistakes that people make in them. `#` would also bring all
    /// states that devices publish below the prefix.
    pub fn filters(&self) -> Vec<String> {
        let (prefix, tasmota) = (&self.prefix, tasmota::PREFIX);
        let depths = [2, 3, 0, 1, 4, 5, 6].map(|levels| (levels, "config"));
        let endings = ["Config", "CONFIG", "config/"].into_iter().flat_map(|end| [(2, end), (3, end)]);
        let filters = depths.into_iter().chain(endings);
        let filters = filters.map(|(levels, end)| format!("{prefix}{}{end}", "+/".repeat(levels)));
        filters.chain([format!("{tasmota}+{CONFIG}")]).collect()
    }

    /// Returns the topics to subscribe to since the last call. Some are subscribed to again, for their retained messages.
    pub fn requests(&mut self) -> Vec<String> {
        self.topics.take_requests()
    }

    /// Whether a device needs this topic filter.
    pub fn reads(&self, filter: &str) -> bool {
        self.topics.has(filter)
    }

    /// Whether there is an announcement on this topic.
    pub fn has(&self, topic: &str) -> bool {
        self.owners.contains_key(topic) || self.reasons.has(topic)
    }

    /// Returns all devices.
    pub(super) fn devices(&self) -> impl Iterator<Item = &Device> {
        self.devices.values()
    }

    /// Takes a message.
    pub fn take(&mut self, now: Duration, message: Message<'_>) {
        let Message { topic, payload, is_kept } = message;
        self.number += 1;
        let number = (!is_kept).then_some(self.number);
        if topic == uptime::TOPIC {
            self.starts.take(payload, self.start + now);
        }
        self.take_announcement(now, topic, payload, number);
        let filters = self.topics.take(topic, payload, number);
        let payload = Payload::new(payload, self.start + now);
        let mut confirmed = BTreeSet::new();
        for filter in filters {
            let mut has_gone = false;
            for id in self.topics.devices(&filter) {
                let Some(device) = self.devices.get_mut(id) else { continue };
                has_gone |= device.hear(now, &Heard { filter: &filter, payload: &payload, number }, &self.topics);
                confirmed.append(&mut device.confirmed);
                if device.node.is_none() && !device.is_elsewhere {
                    device.changed.get_or_insert(now);
                }
            }
            if has_gone {
                // Only the broker knows whether this has replaced a retained "available".
                self.topics.request(filter);
            }
        }
        for topic in &confirmed {
            for id in self.topics.devices(topic) {
                self.devices.get_mut(id).into_iter().for_each(|device| device.confirm(topic, &self.topics));
            }
        }
    }

    /// Returns what there is to say. `catalog` has the nodes of all devices behind brokers.
    pub fn reports(&mut self, now: Duration, catalog: &Gateway) -> Vec<Report> {
        let clock = Clock { now, date: self.start + now };
        let is_due = |device: &Device| device.changed.is_some_and(|changed| now >= changed + SETTLE_TIME);
        let mut due: Vec<_> =
            self.devices.iter().filter(|(_, device)| is_due(device)).map(|(id, _)| id.clone()).collect();
        // Deleted devices come last: their successors must see that a name is about to be free.
        due.sort_by_key(|id| self.devices[id].members.is_empty());
        let mut reports: Vec<Report> = due.into_iter().flat_map(|id| self.consider(clock, &id, catalog)).collect();
        for id in self.topics.take_reshared() {
            self.devices.get_mut(&id).into_iter().for_each(|device| device.judge_again(&self.topics));
        }
        if now >= self.next_heartbeat {
            self.next_heartbeat = now + HEARTBEAT_INTERVAL;
            self.number += 1;
            self.devices.values_mut().for_each(|it| it.check_heartbeats(clock.date, self.number, &self.topics));
        }
        for (id, device) in self.devices.iter_mut().filter(|(_, device)| device.changed.is_none()) {
            device.check_overdue(now, &self.topics);
            let Some(node) = device.node.as_ref().filter(|_| device.has_news()).cloned() else { continue };
            let Some((said, is_alive)) = device.report(clock, catalog.node(&node), id, &self.address) else { continue };
            subscribe(device, id, &mut self.topics);
            reports.push(Report { node, said, is_alive });
        }
        reports
    }

    /// Returns the announcements that give no node, or not with all their entities.
    pub fn unusable(&self, now: Duration, catalog: &Gateway) -> UnusableList {
        let of_devices = self.devices.iter().filter_map(|(id, device)| {
            let (topic, _) = device.members.keys().min_by_key(|(topic, _)| device.leftovers.contains_key(topic))?;
            let name = if device.about.name.is_empty() { &**id } else { &*device.about.name };
            let why = match &device.node {
                _ if !device.is_watched() => {
                    format!("no entity of the device {name:?} has an availability topic or `expire_after`")
                }
                Some(node) if catalog.is_refused(node) => format!("the gateway's token may not write the node {node}"),
                Some(node) if catalog.node(node).is_some() => {
                    format!(
                        "the device {name:?} may have failed, but a message is ignored: {}",
                        device.ignored_message()?
                    )
                }
                _ => {
                    let topic = device.awaited_topic(now)?;
                    format!("the device {name:?} has no node yet, because there was no message on {topic}")
                }
            };
            Some(Unusable::new(topic, &why))
        });
        let leftovers = self.devices.values().flat_map(|device| {
            // While a device is renamed, its entities are announced again one by one.
            let is_sure = |topic: &str| device.changed.is_none() || self.former_leftovers.contains(topic);
            device.leftovers.iter().filter(move |(topic, _)| is_sure(topic))
        });
        let leftovers =
            leftovers.map(|(topic, why)| Unusable { leftover: true, ..Unusable::new(topic, &why.to_string()) });
        UnusableList { broker_start: self.starts.current, ..self.reasons.list(of_devices.chain(leftovers)) }
    }
}

/// Subscribes to the topics that a device needs now, and to no others.
fn subscribe(device: &mut Device, id: &Arc<str>, topics: &mut Subscriptions) {
    let mut before = std::mem::take(&mut device.topics);
    let mut wanted = BTreeSet::new();
    for filter in device.wanted_topics() {
        if !wanted.contains(filter) {
            wanted.insert(before.take(filter).unwrap_or_else(|| {
                topics.add(filter, id);
                filter.into()
            }));
        }
    }
    before.iter().for_each(|filter| topics.remove(filter, id));
    device.topics = wanted;
}

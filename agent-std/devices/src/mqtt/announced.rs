//! The devices that have announced themselves on a broker. [`Announced`] takes the broker's messages, and returns which
//! topics to read and what to report about each device. It does no I/O. All times are measured from the gateway's
//! start.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use agent_embedded::sleeping::Status;

use super::{
    OVERDUE_TIME,
    announcement::Announcement,
    device::{Device, Topics},
    name,
};
use crate::{
    device::Said,
    gateway::{Gateway, MAX_DEVICES},
};

/// Devices announce each of their entities on its own. Nothing is said about a device before the last one is this old.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Maximum size of all announcements together, in bytes. A house has some 5 MB of them.
const MAX_BYTES: usize = 64 << 20;
/// The longest message of other topics that is kept, in bytes. The state of a device that is also its availability has
/// some hundred.
const MAX_PAYLOAD: usize = 16 << 10;
/// Begins the topics of Tasmota's own announcements.
const TASMOTA: &str = "tasmota/discovery/";
/// Ends the topics of all announcements.
pub(crate) const CONFIG: &str = "/config";

/// A message of the broker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    /// The broker has kept it since some time in the past.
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
    /// When the broker was last connected.
    since: Duration,
    /// By identifier.
    devices: BTreeMap<Arc<str>, Device>,
    /// By the topic of an announcement: its device, and its size in bytes.
    owners: HashMap<Box<str>, (Arc<str>, usize)>,
    /// Topics that are read.
    topics: Topics,
    /// The devices' nodes.
    nodes: HashMap<Box<str>, Arc<str>>,
    /// Names that nodes of others have.
    taken: HashSet<Box<str>>,
    /// The number of the last message.
    number: u64,
    bytes: usize,
}

/// Which node a device has.
enum Choice {
    Own(String),
    /// Another gateway reads the same broker by another address, and has the device.
    Elsewhere,
    /// It depends on a device that may still announce itself.
    Later,
}

impl Announced {
    /// `prefix` begins the topics of Home Assistant's announcements.
    pub fn new(prefix: &str) -> Self {
        Announced {
            prefix: format!("{prefix}/"),
            address: "".into(),
            since: Duration::ZERO,
            devices: BTreeMap::new(),
            owners: HashMap::new(),
            topics: HashMap::new(),
            nodes: HashMap::new(),
            taken: HashSet::new(),
            number: 0,
            bytes: 0,
        }
    }

    /// A connection to the broker begins. `address` is the broker's. Devices that were announced before are still
    /// known, because a broker can forget their announcements. Returns the topics to read for them.
    pub fn begin_anew(&mut self, now: Duration, address: IpAddr) -> Vec<String> {
        (self.since, self.address) = (now, address.to_string().into());
        self.topics.values_mut().for_each(|topic| topic.last = None);
        self.devices.values_mut().for_each(|device| device.begin_anew(now));
        let mut asked = HashSet::new();
        let all = self.devices.values().flat_map(|device| device.announcements.values());
        // The order matters: see `Announcement::topics`.
        all.flat_map(Announcement::topics).filter(|topic| asked.insert(topic.as_str())).cloned().collect()
    }

    /// Returns the topics of all announcements.
    pub fn filters(&self) -> Vec<String> {
        let prefix = &self.prefix;
        vec![format!("{prefix}+/+{CONFIG}"), format!("{prefix}+/+/+{CONFIG}"), format!("{TASMOTA}+{CONFIG}")]
    }

    /// Whether a device has this node.
    pub fn has_node(&self, node: &str) -> bool {
        self.nodes.contains_key(node)
    }

    /// Returns the number of devices with a node.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Notes that a node of somebody else has this name. The device gets another one.
    pub fn avoid(&mut self, now: Duration, node: &str) {
        self.taken.insert(node.into());
        if let Some(device) = self.nodes.get(node).and_then(|id| self.devices.get_mut(id)) {
            device.changed = Some(now);
        }
    }

    /// Looks again who has which node, after the catalog was read.
    pub fn compare(&mut self, now: Duration, catalog: &Gateway) {
        for device in self.devices.values_mut() {
            if device.is_elsewhere || device.node.as_ref().is_some_and(|node| catalog.is_elsewhere(node)) {
                device.changed.get_or_insert(now);
            } else if device.node.as_ref().is_some_and(|node| catalog.is_unheard(node)) {
                // The gateway forgets nodes that its token cannot see for a moment. A dead device would never tell it again.
                device.news.get_or_insert(false);
            }
        }
    }

    /// Whether there is an announcement on this topic.
    pub fn has(&self, topic: &str) -> bool {
        self.owners.contains_key(topic)
    }

    /// Returns all devices.
    pub(super) fn devices(&self) -> impl Iterator<Item = &Device> {
        self.devices.values()
    }

    /// Takes a message. Returns further topics to read.
    pub fn take(&mut self, now: Duration, message: Message<'_>) -> Vec<String> {
        let Message { topic, payload, is_kept } = message;
        let is_config = |prefix: &str| topic.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(CONFIG));
        let parse = match (is_config(TASMOTA), is_config(&self.prefix)) {
            (true, _) => Announcement::parse_tasmota,
            (_, true) => Announcement::parse,
            _ => {
                self.hear(now, topic, payload, is_kept);
                return Vec::new();
            }
        };
        if payload.is_empty() {
            self.withdraw(now, topic);
            return Vec::new();
        }
        if self.bytes + payload.len() > MAX_BYTES {
            log::warn!("the announcement {topic:?} is ignored: all of them have more than {MAX_BYTES} bytes");
            return Vec::new();
        }
        match parse(payload) {
            Ok(new) => self.announce(now, topic, new, payload.len()),
            Err(why) => {
                // Many entities belong to no device, so this is nothing unusual.
                log::debug!("the announcement {topic:?} is ignored: {why}");
                Vec::new()
            }
        }
    }

    /// Removes the announcement of a topic.
    fn withdraw(&mut self, now: Duration, topic: &str) {
        let Some((id, bytes)) = self.owners.remove(topic) else { return };
        self.bytes -= bytes;
        if let Some(device) = self.devices.get_mut(&id) {
            device.announcements.remove(topic);
            device.changed = Some(now);
        }
    }

    fn announce(&mut self, now: Duration, topic: &str, mut new: Announcement, bytes: usize) -> Vec<String> {
        let id: Arc<str> = new.id.as_str().into();
        let known = self.devices.get(&id).and_then(|device| device.announcements.get(topic));
        if known == Some(&new) {
            return Vec::new();
        }
        self.withdraw(now, topic);
        if !self.devices.contains_key(&id) && self.devices.len() == MAX_DEVICES {
            log::warn!("the device {id:?} is ignored: the broker has more than {MAX_DEVICES}");
            return Vec::new();
        }
        let device = self.devices.entry(id.clone()).or_insert_with(|| Device::new(now));
        // The entities of a device mostly have the same rules.
        if let Some(same) = device.announcements.values().find(|known| known.rules == new.rules) {
            new.rules = same.rules.clone();
        }
        let mut further = Vec::new();
        for name in new.topics() {
            if device.topics.insert(name.as_str().into()) {
                let topic = self.topics.entry(name.as_str().into()).or_default();
                if topic.devices.is_empty() {
                    further.push(name.clone());
                }
                topic.devices.insert(id.clone());
            }
        }
        device.announcements.insert(topic.into(), new);
        device.changed = Some(now);
        self.owners.insert(topic.into(), (id, bytes));
        self.bytes += bytes;
        further
    }

    /// Takes a message of a device.
    fn hear(&mut self, now: Duration, topic: &str, payload: &[u8], is_kept: bool) {
        let Some(known) = self.topics.get_mut(topic) else { return };
        self.number += 1;
        let payload = payload.get(..MAX_PAYLOAD).unwrap_or(payload);
        known.last = Some((self.number, payload.into()));
        for id in &known.devices {
            if let Some(device) = self.devices.get_mut(id) {
                device.hear(now, topic, self.number, payload, is_kept);
                if device.node.is_none() {
                    device.changed.get_or_insert(now);
                }
            }
        }
    }

    /// Returns what there is to say. `catalog` has the nodes of all devices behind brokers.
    pub fn reports(&mut self, now: Duration, catalog: &Gateway) -> Vec<Report> {
        let is_due = |device: &Device| device.changed.is_some_and(|changed| now >= changed + SETTLE_TIME);
        let due: Vec<_> = self.devices.iter().filter(|(_, device)| is_due(device)).map(|(id, _)| id.clone()).collect();
        let mut reports: Vec<Report> = due.into_iter().flat_map(|id| self.consider(now, &id, catalog)).collect();
        for (id, device) in self.devices.iter_mut().filter(|(_, device)| device.changed.is_none()) {
            if !device.is_overdue && now >= device.since + OVERDUE_TIME {
                device.is_overdue = true;
                if device.judge() || !device.has_spoken() {
                    device.news.get_or_insert(false);
                }
            }
            let Some(node) = &device.node else { continue };
            if now >= device.doubtful_until {
                device.news = device.news.or(device.held.take());
            }
            let Some(is_alive) = device.news.take().or(device.is_vouched().then_some(true)) else { continue };
            let is_passing = || catalog.node(node).is_some_and(|node| node.status == Status::Passing);
            device.held = (now < device.doubtful_until && device.is_off() && is_passing()).then_some(is_alive);
            if device.held.is_some() {
                continue;
            }
            reports.push(Report { node: node.clone(), said: device.said(id, &self.address), is_alive });
        }
        reports
    }

    /// Names a device after its announcements have changed. Returns reports that remove its other nodes.
    fn consider(&mut self, now: Duration, id: &Arc<str>, catalog: &Gateway) -> Vec<Report> {
        let Some(device) = self.devices.get_mut(id) else { return Vec::new() };
        device.changed = None;
        device.consider(&self.topics);
        let (is_watched, has_spoken) = (device.is_watched(), device.node.is_some() || device.has_spoken());
        let choice = is_watched.then(|| self.choose(now, id, catalog));
        let Some(device) = self.devices.get_mut(id) else { return Vec::new() };
        device.is_elsewhere = matches!(choice, Some(Choice::Elsewhere));
        let node: Option<Box<str>> = match choice {
            Some(Choice::Later) => {
                device.changed = Some(now);
                return Vec::new();
            }
            // As long as nothing is known about a new device, another one may have a node with its name.
            Some(Choice::Own(name)) if has_spoken || catalog.node(&name).is_some() => Some(name.into()),
            _ => None,
        };
        let mut others: BTreeSet<Box<str>> = catalog.nodes_of(id).map(Box::from).collect();
        others.extend(device.node.take());
        device.node.clone_from(&node);
        if device.announcements.is_empty() {
            self.forget(id);
        }
        for other in &others {
            if self.nodes.get(other) == Some(id) {
                self.nodes.remove(other);
            }
        }
        if let Some(node) = &node {
            self.nodes.insert(node.clone(), id.clone());
        }
        let others = others.into_iter().filter(|other| Some(other) != node.as_ref() && !catalog.is_elsewhere(other));
        let address = &self.address;
        let removal = |node| {
            let said =
                Said { status: Status::Passing, within: 0, text: "".into(), address: address.clone(), id: id.clone() };
            Report { node, said: Some(said), is_alive: true }
        };
        others.map(removal).collect()
    }

    /// Finds the node of a device. Its identifier decides, and not the broker's address. Nodes of older gateways have
    /// none, so for them the name does.
    fn choose(&self, now: Duration, id: &Arc<str>, catalog: &Gateway) -> Choice {
        let Some(device) = self.devices.get(id) else { return Choice::Later };
        let given = device.announcements.values().find_map(|known| known.name.as_deref());
        let short = name::short(given.unwrap_or_default(), id);
        let long = name::long(&short, id);
        let is_unnamed = |name: &str| catalog.node(name).is_some_and(|node| node.id.is_empty());
        let is_same = |name: &str| catalog.node(name).is_some_and(|node| node.id == *id);
        let is_ours = |name: &str| !catalog.is_elsewhere(name);
        if is_same(&short) && is_ours(&short) {
            return Choice::Own(short);
        }
        if catalog.nodes_of(id).any(|name| !is_ours(name)) {
            return Choice::Elsewhere;
        }
        let is_current = |name: &str| device.node.as_deref() == Some(name);
        if !is_current(&short) && is_ours(&long) && (is_same(&long) || is_unnamed(&long)) {
            return Choice::Own(long);
        }
        if [&short, &long].into_iter().any(|name| !is_ours(name) && is_unnamed(name)) {
            return Choice::Elsewhere;
        }
        if self.taken.contains(&*short) || self.nodes.get(&*short).is_some_and(|other| other != id) || !is_ours(&short)
        {
            return Choice::Own(long);
        }
        match catalog.node(&short) {
            Some(node) if !is_current(&short) && !node.id.is_empty() => match self.devices.contains_key(&node.id) {
                true => Choice::Own(long),
                false if now < self.since + OVERDUE_TIME => Choice::Later,
                // The device was replaced by this one.
                false => Choice::Own(short),
            },
            _ => Choice::Own(short),
        }
    }

    fn forget(&mut self, id: &Arc<str>) {
        let Some(device) = self.devices.remove(id) else { return };
        for name in device.topics {
            if let Some(topic) = self.topics.get_mut(&name) {
                topic.devices.remove(id);
                if topic.devices.is_empty() {
                    self.topics.remove(&name);
                }
            }
        }
    }
}

//! The gateway's decisions, without I/O: [`Gateway`] takes datagrams and what the catalog has, and [`Gateway::poll`]
//! returns what to do. All times are measured from the gateway's start.

mod behind_broker;
mod refusal;
mod rights;

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, SystemTime},
};

use agent_base::error_kind::ErrorKind;
use agent_embedded::sleeping::{Answer, MAX_DATAGRAM, Sealed, Tag};

use crate::{
    PROMISE,
    catalog::{Change, Entry},
    device::{Device, Gateways, Own, Said, Step},
    record::{KEYS, Record, RecordRow, is_name},
    stats::{Stats, count},
};
use refusal::Refusal;
use rights::Rights;

/// Maximum number of devices. Each gateway reads the nodes of all of them every minute: some 5 MB for this many.
pub(crate) const MAX_DEVICES: usize = 10_000;
/// Maximum number of datagrams per second. Further ones are dropped before they cost more than a comparison.
const MAX_DATAGRAMS: u32 = 1000;
/// Maximum number of changes that are written at the same time.
const MAX_WRITES: usize = 16;
/// How long a device that has news waits until they are in the catalog. Then it is answered all the same.
const WRITE_WAIT: Duration = Duration::from_millis(200);
/// How long a device's own gateway has for its answer before another one steps in. The device waits 600 ms in all.
const OWN_FIRST: Duration = Duration::from_millis(150);
/// A gateway without rights only answers the last attempt, and later than others, so that one with rights gets the device. If there is
/// none, the device still goes to sleep.
const LAST_ATTEMPT: u8 = 3;
const OTHERS_FIRST: Duration = Duration::from_millis(300);
/// Time between two readings of the catalog.
pub(crate) const READ_INTERVAL: Duration = Duration::from_secs(60);
/// The same if there is a reason to read it again, and the pause after a failure.
const READ_PAUSE: Duration = Duration::from_secs(1);
/// How long another gateway has to read the catalog and to take a node back.
const CLAIM_TIME: Duration = Duration::from_secs(15);
/// Pause after the servers have refused a change.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// How long a node of the same name is left alone.
const FOREIGN_PAUSE: Duration = Duration::from_secs(60);
/// The log has one message of each kind that devices can cause in this time.
const COMPLAINT_INTERVAL: Duration = Duration::from_secs(60);

/// What to do next.
#[derive(Debug)]
pub(crate) enum Action {
    /// Send a datagram.
    Send(SocketAddr, Vec<u8>),
    /// Read the devices' nodes and checks, and call [`Gateway::take_nodes`] or [`Gateway::read_failed`].
    Read,
    /// Write a change, and call [`Gateway::end_change`].
    Write(Change),
}

/// Why a change was not written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WriteError {
    /// Somebody else has changed the node.
    Node,
    /// The administrator has changed the device's record.
    Record,
    /// The servers refuse it for this reason, for example because the token lacks a right.
    Refused(String),
    /// It is unknown whether it was written.
    Lost,
}

/// An answer that waits.
struct Waiting {
    until: Duration,
    /// The device, if its answer waits until the catalog has the news.
    device: Option<Box<str>>,
    to: SocketAddr,
    datagram: Vec<u8>,
}

/// An authentic report.
struct Heard<'a> {
    name: &'a str,
    gateway: [u8; 8],
    count: u32,
    tag: Tag,
    said: Said,
}

/// When the log last had each kind of message that devices can cause.
#[derive(Default)]
struct Complaints {
    refused_write: Option<Duration>,
    unknown_device: Option<Duration>,
    wrong_key: Option<Duration>,
    promise: Option<Duration>,
}

/// The gateway.
pub(crate) struct Gateway {
    own: Own,
    devices: BTreeMap<Box<str>, Box<Device>>,
    gateways: Option<Gateways>,
    /// The nodes of devices behind brokers, by the devices' identifiers.
    by_id: HashMap<Arc<str>, Vec<Box<str>>>,
    answers: Vec<Waiting>,
    /// Devices with a change that is due.
    queue: VecDeque<Box<str>>,
    writes: usize,
    /// When the next change of any device may be due.
    look_at: Duration,
    read_at: Duration,
    /// When the reading that goes on was begun, and when the last one was.
    reading: Option<Duration>,
    asked: Option<Duration>,
    has_read: bool,
    /// The time of day at the gateway's start, by the clock as it was at the last poll.
    started: SystemTime,
    /// The current second, and its number of datagrams.
    second: (u64, u32),
    /// Whether the servers accept its token.
    rights: Rights,
    complaints: Complaints,
    stats: Arc<Stats>,
}

impl Gateway {
    pub fn new(own: Own, stats: Arc<Stats>) -> Self {
        Gateway {
            own,
            devices: BTreeMap::new(),
            gateways: None,
            by_id: HashMap::new(),
            answers: Vec::new(),
            queue: VecDeque::new(),
            writes: 0,
            look_at: Duration::MAX,
            read_at: Duration::ZERO,
            reading: None,
            asked: None,
            has_read: false,
            started: SystemTime::UNIX_EPOCH,
            second: (0, 0),
            rights: Rights::default(),
            complaints: Complaints::default(),
            stats,
        }
    }

    /// Returns what to do now. Call it until it returns `None`, and again at [`Gateway::wakes_at`]. `date` is the time
    /// of day.
    pub fn poll(&mut self, now: Duration, date: SystemTime) -> Option<Action> {
        self.started = date.checked_sub(now).unwrap_or(date);
        if let Some(index) = self.answers.iter().position(|answer| answer.until <= now) {
            let Waiting { to, datagram, .. } = self.answers.swap_remove(index);
            return Some(Action::Send(to, datagram));
        }
        if self.reading.is_none() && self.read_at <= now {
            (self.reading, self.asked) = (Some(now), Some(now));
            self.read_at = now + READ_INTERVAL;
            return Some(Action::Read);
        }
        if self.look_at <= now {
            self.look_at = Duration::MAX;
            let Gateway { devices, own, queue, look_at, .. } = self;
            for (name, device) in devices {
                consider(name, device, own, now, queue, look_at);
            }
        }
        while self.writes < MAX_WRITES
            && let Some(name) = self.queue.pop_front()
        {
            let Some(device) = self.devices.get_mut(&name) else { continue };
            device.is_queued = false;
            // Without a token, this gateway leaves reports to others, so silence says nothing. The token may return at any time.
            let is_silent = device.said.is_none() || device.is_outdated(now);
            if is_silent && self.rights.is_refused && !self.own.reads_broker {
                continue;
            }
            if device.step(&self.own, now) == Step::Write
                && let Some(change) = device.begin_change(&name, &self.own, now, date)
            {
                self.writes += 1;
                return Some(Action::Write(change));
            }
        }
        None
    }

    /// When [`Gateway::poll`] has something to do at the latest, if nothing else happens.
    pub fn wakes_at(&self) -> Duration {
        let answers = self.answers.iter().map(|answer| answer.until);
        let read = if self.reading.is_some() { Duration::MAX } else { self.read_at };
        answers.chain([read, self.look_at]).min().unwrap_or(Duration::MAX)
    }

    /// Reads a datagram, and decrypts it in its place.
    pub fn take_datagram(&mut self, now: Duration, from: SocketAddr, datagram: &mut [u8]) {
        if self.second.0 != now.as_secs() {
            self.second = (now.as_secs(), 0);
        }
        self.second.1 += 1;
        if self.second.1 > MAX_DATAGRAMS {
            return count(&self.stats.too_many);
        }
        match self.open(from, datagram) {
            Ok(heard) => self.answer(now, from, heard),
            Err(refusal) => self.refuse(now, from, refusal),
        }
    }

    /// Checks who has sent a report, and what it says.
    fn open<'d>(&mut self, from: SocketAddr, datagram: &'d mut [u8]) -> Result<Heard<'d>, Refusal<'d>> {
        let report = Sealed::parse(datagram).ok_or(Refusal::Malformed)?;
        let (name, attempt, gateway, count, tag) =
            (report.name, report.attempt, report.gateway, report.count, report.tag);
        let is_anothers = gateway != self.own.number && gateway != [0; 8];
        if is_anothers && attempt == 0 {
            self.note_move(report);
            return Err(Refusal::Elsewhere);
        }
        if self.is_refused(name) && attempt < LAST_ATTEMPT {
            return Err(Refusal::Elsewhere);
        }
        let device = self.devices.get(name).and_then(|device| device.record.as_ref());
        let (_, record) = device.ok_or(Refusal::UnknownDevice(name))?;
        let opened = report.open(&record.key).ok_or(Refusal::WrongKey(name))?;
        if opened.within != 0 && !PROMISE.contains(&opened.within) {
            return Err(Refusal::Promise(name, opened.within));
        }
        let ip = from.ip().to_canonical();
        // Control characters could change the terminal of somebody who lists the device.
        let text = String::from_utf8_lossy(opened.text).replace(char::is_control, " ").into();
        let address = if ip.is_loopback() { self.own.address } else { ip }.to_string().into();
        let said = Said::new(opened.status, opened.within, text, address);
        Ok(Heard { name, gateway, count, tag, said })
    }

    /// Takes a report for another gateway. It only matters while an earlier report of its device is not written yet.
    fn note_move(&mut self, report: Sealed<'_>) {
        if let Some(device) = self.devices.get_mut(report.name)
            && device.has_news(&self.own)
            && let Some((_, record)) = &device.record
            && report.open(&record.key).is_some()
        {
            device.has_moved = true;
        }
    }

    /// Answers an authentic report.
    fn answer(&mut self, now: Duration, from: SocketAddr, heard: Heard<'_>) {
        let Heard { name, gateway, count: number, tag, said } = heard;
        let is_refused = self.is_refused(name);
        let (mut until, mut waits_for) = (if is_refused { now + OTHERS_FIRST } else { now }, None);
        let Some(device) = self.devices.get_mut(name) else { return };
        let is_accepted = if gateway != self.own.number {
            if gateway != [0; 8] {
                until += OWN_FIRST;
            }
            device.may_have_moved = true;
            false
        } else if number > device.count {
            device.hear_datagram(&self.own, now, number, said);
            if device.unclear.is_some() {
                self.read_at = self.read_at.min(soon(self.asked, now));
            }
            if !is_refused && (device.has_news(&self.own) || device.unclear.is_some()) {
                (until, waits_for) = (until + WRITE_WAIT, Some(name.into()));
            }
            consider(name, device, &self.own, now, &mut self.queue, &mut self.look_at);
            true
        } else {
            // If the report is the same, the first answer was lost.
            number == device.count && device.said.as_ref().is_some_and(|known| known.is_repeated(&said))
        };
        let Some((_, record)) = &device.record else { return };
        let answer = match is_accepted {
            true => Answer::Accepted { count: number, settings: record.settings.as_bytes() },
            false => Answer::Again { count: device.count },
        };
        count(if is_accepted { &self.stats.accepted } else { &self.stats.said_again });
        let mut datagram = [0; MAX_DATAGRAM];
        let len = answer.encode(&record.key, &self.own.number, &tag, &mut datagram);
        self.answers.push(Waiting { until, device: waits_for, to: from, datagram: datagram[..len].to_vec() });
    }

    /// Whether the catalog was read.
    pub fn has_read(&self) -> bool {
        self.has_read
    }

    /// Takes all records of devices.
    pub fn take_records(&mut self, now: Duration, rows: Vec<RecordRow<'_>>) {
        let mut known: HashSet<Box<str>> = HashSet::with_capacity(rows.len());
        let mut refused = None;
        for row in rows {
            let Some(name) = row.key.strip_prefix(KEYS).filter(|name| !name.is_empty()) else { continue };
            let before = self.devices.get(name).and_then(|device| device.record.as_ref());
            if before.is_some_and(|(index, _)| *index == row.modify_index) {
                known.insert(name.into());
                continue;
            }
            let record = match row.value {
                _ if !is_name(name) => Err("its name is not a lowercase DNS label".to_owned()),
                _ if known.len() == MAX_DEVICES => {
                    refused.get_or_insert(name.to_owned());
                    continue;
                }
                value => Record::parse(value.unwrap_or_default()),
            };
            match record {
                Ok(record) => {
                    let unclear = (!self.has_read).then_some(Duration::ZERO);
                    let new = || Box::new(Device { unclear, ..Device::default() });
                    let device = self.devices.entry(name.into()).or_insert_with(new);
                    if device.set_aside.is_some() {
                        self.read_at = self.read_at.min(soon(self.asked, now));
                    }
                    device.take_record(row.modify_index, record, now);
                    known.insert(name.into());
                }
                Err(why) => log::error!("the device {KEYS}{name} is ignored: {why}"),
            }
        }
        if let Some(name) = refused {
            log::error!("there are more than {MAX_DEVICES} devices: {name} and those after it are ignored");
        }
        for (name, device) in &mut self.devices {
            if !known.contains(name) {
                device.lose_record();
                device.watch(&self.own, self.gateways.as_ref(), now);
            }
        }
        self.stats.devices.store(known.len() as u64, Relaxed);
        self.forget();
    }

    /// Takes the gateways.
    pub fn take_gateways(&mut self, now: Duration, gateways: Gateways) {
        if self.gateways.as_ref() == Some(&gateways) {
            return;
        }
        self.gateways = Some(gateways);
        self.watch_all(now);
        self.read_soon(now);
    }

    /// Takes what the catalog has, after [`Action::Read`].
    pub fn take_nodes(&mut self, now: Duration, mut nodes: BTreeMap<String, Entry>) {
        let Some(asked) = self.reading.take() else { return };
        self.has_read = true;
        self.look_at_rights(now, nodes.is_empty());
        for (name, device) in &mut self.devices {
            device.take_node(nodes.remove(&**name), &self.own, asked, now, self.started + now);
        }
        let is_unheard = self.own.reads_broker;
        for (name, entry) in nodes {
            let device = Device { node: Some(entry), is_unheard, ..Device::default() };
            self.devices.insert(name.into(), Box::new(device));
        }
        if self.own.reads_broker {
            self.leave_to_others();
        }
        self.watch_all(now);
        self.forget();
    }

    /// The catalog could not be read.
    pub fn read_failed(&mut self, now: Duration) {
        self.reading = None;
        self.read_at = now + READ_PAUSE;
        // Whether somebody reads their brokers is unknown now.
        let Gateway { devices, own, .. } = self;
        devices.values_mut().filter(|device| device.is_abandoned(own)).for_each(|device| device.since = None);
    }

    /// Reads the catalog again, because it may have changed: the servers can be reached again, or a write has failed.
    pub fn read_soon(&mut self, now: Duration) {
        self.read_at = self.read_at.min(soon(self.asked, now));
    }

    /// Takes the result of [`Action::Write`]: the node's new index, or why nothing was written. Returns whether another
    /// node has the device's name.
    pub fn end_change(&mut self, now: Duration, name: &str, result: Result<u64, WriteError>) -> bool {
        self.writes -= 1;
        let Some(device) = self.devices.get_mut(name) else { return false };
        let Some(change) = device.change.take() else { return false };
        match result {
            Ok(index) => {
                count(&self.stats.written);
                if change.entry.is_late() {
                    log::warn!("device {name} is critical: {}", change.entry.output);
                }
                (device.written, device.conflicts, device.is_refused) = (Some(now), 0, false);
                device.is_unwritten = false;
                if change.is_removal {
                    device.node = None;
                } else {
                    device.node = Some(Entry { index, ..change.entry });
                    device.end_claim(now, READ_INTERVAL + CLAIM_TIME);
                }
                // Another report may have come during the write.
                device.is_pending &= !device.is_spent && device.has_news(&self.own);
                device.end_leave();
            }
            Err(WriteError::Node) if change.entry.index == 0 && device.conflicts > 0 => {
                // The catalog was read since, and has no device of this name.
                if device.conflicts == 1 && self.own.reads_broker {
                    log::info!("another node is called {name}, so the MQTT device gets a longer name");
                } else if device.conflicts == 1 {
                    log::error!("device {name} cannot be registered: another node has its name");
                }
                device.conflicts += 1;
                device.retry = now + FOREIGN_PAUSE;
            }
            Err(error @ (WriteError::Node | WriteError::Lost)) => {
                if error == WriteError::Node && change.entry.index == 0 {
                    device.conflicts = 1;
                }
                // The servers check the token before the index.
                device.is_refused &= !(change.is_removal && error == WriteError::Node);
                device.unclear = Some(now);
                self.read_at = self.read_at.min(soon(self.asked, now));
            }
            Err(WriteError::Record) => device.retry = now + READ_PAUSE,
            Err(WriteError::Refused(why)) => {
                (device.retry, device.is_refused) = (now + REFUSED_PAUSE, true);
                self.rights.is_refused |= ErrorKind::of(&why) == ErrorKind::UnknownToken;
                // The device asks again, and another gateway may have the right.
                self.answers.retain(|answer| answer.device.as_deref() != Some(name));
                if may_log(&mut self.complaints.refused_write, now) {
                    log::error!(
                        "device {name} cannot be written: {why}. `lictor device policy -gateway` shows the permissions"
                    );
                }
            }
        }
        device.watch(&self.own, self.gateways.as_ref(), now);
        if !device.has_news(&self.own) && device.unclear.is_none() {
            let waiting = self.answers.iter_mut().filter(|answer| answer.device.as_deref() == Some(name));
            waiting.for_each(|answer| answer.until = now);
        }
        consider(name, device, &self.own, now, &mut self.queue, &mut self.look_at);
        device.conflicts > 1
    }

    /// Decides for each device whether this gateway watches its promise.
    fn watch_all(&mut self, now: Duration) {
        for device in self.devices.values_mut() {
            device.watch(&self.own, self.gateways.as_ref(), now);
        }
        self.look_at = now;
    }

    /// Forgets devices that have neither a record nor a node, and that nobody has heard.
    fn forget(&mut self) {
        // If all records are missing, they may only be hidden from the token.
        if !self.own.reads_broker && self.devices.values().all(|device| device.record.is_none()) {
            return;
        }
        let is_known = |device: &Device| device.record.is_some() || device.node.is_some() || device.said.is_some();
        self.devices.retain(|_, device| is_known(device) || device.change.is_some() || device.set_aside.is_some());
    }
}

/// Queues a device if a change is due, or remembers when to look again.
fn consider(
    name: &str,
    device: &mut Device,
    own: &Own,
    now: Duration,
    queue: &mut VecDeque<Box<str>>,
    look_at: &mut Duration,
) {
    match device.step(own, now) {
        Step::Write if !device.is_queued => {
            device.is_queued = true;
            queue.push_back(name.into());
        }
        Step::At(time) => *look_at = time.min(*look_at),
        Step::Write | Step::Wait => {}
    }
}

/// Whether the log may have another message of a kind that it had at `last`.
fn may_log(last: &mut Option<Duration>, now: Duration) -> bool {
    let may = last.is_none_or(|last| now >= last + COMPLAINT_INTERVAL);
    if may {
        *last = Some(now);
    }
    may
}

/// When the catalog may be read again.
fn soon(asked: Option<Duration>, now: Duration) -> Duration {
    asked.map_or(now, |asked| now.max(asked + READ_PAUSE))
}

//! What the gateway knows about one device, and which change of the catalog is due for it.

mod delayed;

use std::{
    collections::HashSet,
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use agent_embedded::sleeping::Status;

use crate::{
    catalog::{About, Change, DeviceOutput, Entry, Silence},
    record::{KEYS, Record},
};
use delayed::{SetAside, Sighting};

/// The promise of a device that something else watches, such as a broker: it never ends.
pub(crate) const NEVER: u32 = u32::MAX;

/// Nobody knows how a device behind a broker is that no gateway reads for this time, in seconds. Restarts are faster.
/// It is a bit more than two readings of the catalog take, so the last of them has shown it, too.
const ABANDONED_AFTER: u32 = 130;

/// Longest delay of a new check output of a device behind a broker. It gives the cause of the status, not measurements.
const CAUSE_INTERVAL: Duration = Duration::from_secs(30);

/// The gateway's own identity.
pub(crate) struct Own {
    /// Name of its node. For devices behind a broker: the broker, because a lock decides which gateway reads it.
    pub name: Arc<str>,
    /// Its devices are behind a broker.
    pub reads_broker: bool,
    /// Its number in datagrams: random, and new at each start.
    pub number: [u8; 8],
    /// The first half of the number in hexadecimal.
    pub start: Arc<str>,
    /// The address of devices that report from this machine.
    pub address: IpAddr,
    /// A change of only the text is written after this time.
    pub update_interval: Duration,
    /// The site of devices whose record has none.
    pub site: Arc<str>,
}

/// A device. All times are measured from the gateway's start.
#[derive(Default)]
pub(crate) struct Device {
    /// The record with its `ModifyIndex`. `None` if it was deleted while the node is still in the catalog.
    pub record: Option<(u64, Record)>,
    /// The node and check as they were last read or written.
    pub node: Option<Entry>,
    /// When the node was last read. It may be hidden since.
    pub last_seen: Option<Sighting>,
    /// The last accepted report. `None` if there was none since the gateway's start, or if another gateway has heard
    /// the device since.
    pub said: Option<Said>,
    /// When it came.
    pub heard: Duration,
    /// It came by datagram, and has news that have never been in the catalog.
    pub is_pending: bool,
    /// Such a report while the record is missing.
    pub set_aside: Option<Box<SetAside>>,
    /// Its promise was found to be broken.
    pub is_spent: bool,
    /// The count of the last accepted report. It stays when `said` is removed, so that no report is accepted twice.
    pub count: u32,
    /// When the promise began. `None` if another gateway watches it.
    pub since: Option<Duration>,
    /// The device had to say its last report again, so another gateway may have written the node in the meantime. Its
    /// next report is written even if the catalog seems to have it.
    pub may_have_moved: bool,
    /// The device has reported to another gateway since `said`, for example because this one has answered too late.
    pub has_moved: bool,
    /// `said` must be written even if the catalog seems to have it.
    pub is_unwritten: bool,
    /// The change that is being written.
    pub change: Option<Box<Change>>,
    /// Whether the device waits in the queue of changes.
    pub is_queued: bool,
    /// When the last change was written.
    pub written: Option<Duration>,
    /// `node` may be wrong since this time: wait for the next reading of the catalog.
    pub unclear: Option<Duration>,
    /// Write nothing before this time.
    pub retry: Duration,
    /// The servers have refused the last change.
    pub is_refused: bool,
    /// How often in a row the node could not be created, because there is one of this name.
    pub conflicts: u32,
    /// This gateway does not know yet how to hear the device, so its silence says nothing.
    pub is_unheard: bool,
    /// The gateway that has heard the device last may still work: only its service is unknown.
    pub is_doubtful: bool,
    /// This gateway has taken the node over, and the former one has this much longer to notice it.
    pub grace: Duration,
}

/// The gateways, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gateways {
    /// The nodes of those that work. For devices behind brokers: those brokers that others read.
    pub work: HashSet<String>,
    /// The nodes of those that have failed.
    pub failed: HashSet<String>,
}

/// What a device has reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Said {
    pub status: Status,
    pub within: u32,
    pub text: Arc<str>,
    pub address: Arc<str>,
    /// See [`Entry::id`].
    pub id: Arc<str>,
    /// See [`Entry::about`].
    pub about: Option<Arc<About>>,
    /// See [`Entry::stale`].
    pub stale: Arc<str>,
}

/// What to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum News {
    /// What the device has said.
    Said,
    /// That it has broken its promise.
    Late,
    /// That this gateway has not heard it during the first promise since it looks after it.
    Unheard,
    /// That it has left.
    Gone,
    /// That this gateway looks after it now. If the former one still hears it, it takes the node back.
    Claim,
}

/// The next thing to do for a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Write a change now.
    Write,
    /// Look again at this time.
    At(Duration),
    /// Wait for a report or for the catalog.
    Wait,
}

/// Returns what the device has said, if this gateway or another one has only added that it is silent.
fn reported(output: &str) -> &str {
    match DeviceOutput::parse(output) {
        DeviceOutput::Unheard(Silence { before: Some(before), .. }) => before,
        _ => output,
    }
}

impl Said {
    /// Returns a report without what only devices behind a broker have.
    pub fn new(status: Status, within: u32, text: Arc<str>, address: Arc<str>) -> Self {
        Said { status, within, text, address, id: Arc::default(), about: None, stale: Arc::default() }
    }

    /// Whether `other` is the same report again. The device may have another address by now.
    pub fn is_repeated(&self, other: &Said) -> bool {
        (self.status, self.within, &self.text) == (other.status, other.within, &other.text)
    }
}

impl Device {
    /// Takes a new report.
    pub fn hear(&mut self, now: Duration, count: u32, said: Said) {
        (self.count, self.heard, self.is_spent) = (count, now, false);
        self.has_moved = false;
        self.is_doubtful = false;
        self.is_unwritten |= std::mem::take(&mut self.may_have_moved);
        if said.within == 0 && self.is_unwritten && self.node.is_none() {
            // Another gateway may have written the node that has to be removed.
            self.unclear = Some(now);
        }
        (self.said, self.since, self.is_unheard, self.grace) = (Some(said), Some(now), false, Duration::ZERO);
        self.end_leave();
    }

    /// Whether the device has reported something that the catalog lacks, except for another text.
    pub fn has_news(&self, own: &Own) -> bool {
        let Some(said) = &self.said else { return false };
        if said.within == 0 {
            return self.node.is_some();
        }
        let is_known = |node: &Entry| {
            let Entry { address, gateway, start, id, about, stale, within, status, .. } = node;
            (address, id, *within, *status) == (&said.address, &said.id, said.within, said.status)
                && (about, stale) == (&said.about, &said.stale)
                && (gateway, start) == (&own.name, &own.start)
                && *node.site == *self.site(own)
        };
        self.is_unwritten || !self.node.as_ref().is_some_and(is_known)
    }

    /// The site that its node should have.
    fn site<'a>(&'a self, own: &'a Own) -> &'a str {
        let recorded = self.record.as_ref().map(|(_, record)| record.site.as_str());
        recorded.filter(|site| !site.is_empty()).unwrap_or(&own.site)
    }

    /// Whether the promise of the last report has ended. It may begin anew, but the report gets no younger: since then, the
    /// device may have died, or reported to another gateway.
    pub fn is_outdated(&self, now: Duration) -> bool {
        let within = self.said.as_ref().map_or(0, |said| said.within);
        within > 0 && (self.is_spent || now >= self.heard + Duration::from_secs(within.into()))
    }

    /// Whether the node belongs to a broker that no gateway reads any more.
    pub fn is_abandoned(&self, own: &Own) -> bool {
        own.reads_broker && self.said.is_none() && self.node.as_ref().is_some_and(|node| node.gateway != own.name)
    }

    /// Whether this gateway cannot read the device's reports, because its record was deleted or the token may not read
    /// it.
    fn is_unreadable(&self, own: &Own) -> bool {
        !own.reads_broker && self.record.is_none()
    }

    /// When the promise ends.
    fn end(&self, own: &Own) -> Option<Duration> {
        let within = match (&self.said, &self.node) {
            _ if self.is_abandoned(own) => ABANDONED_AFTER,
            (Some(said), _) => said.within,
            (None, Some(node)) => node.within,
            (None, None) => 0,
        };
        Some(self.since? + Duration::from_secs(within.into()) + self.grace).filter(|_| within > 0)
    }

    /// Returns the next change, and when it is due.
    fn news(&self, own: &Own, now: Duration) -> Option<(Duration, News)> {
        self.since?;
        let Some(end) = self.end(own) else {
            let has_left = self.said.is_some() && self.node.is_some();
            return has_left.then_some((Duration::ZERO, News::Gone));
        };
        let late = match &self.node {
            Some(node) => self.silence(node, own, end),
            None if self.is_pending => Some((end, News::Late)),
            // A node that was removed by hand does not come back before the device reports again.
            None => None,
        };
        let may_be_written = now < end && !self.is_outdated(now) || self.has_pending_failure();
        let Some(said) = self.said.as_ref().filter(|_| may_be_written) else { return late };
        if self.has_news(own) {
            return Some((Duration::ZERO, News::Said));
        }
        let has_other_text = self.node.as_ref().is_some_and(|node| node.output != said.text);
        let interval = if own.reads_broker { own.update_interval.min(CAUSE_INTERVAL) } else { own.update_interval };
        let update = self.written.unwrap_or_default() + interval;
        if has_other_text && update < end { Some((update, News::Said)) } else { late }
    }

    /// Returns what to write about a device that stays silent until its promise ends, and when.
    fn silence(&self, node: &Entry, own: &Own, end: Duration) -> Option<(Duration, News)> {
        let is_passing = node.status == Status::Passing;
        if self.is_abandoned(own) {
            return is_passing.then_some((end, News::Late));
        }
        if node.is_late() || self.is_unheard || self.is_unclaimed(own) || self.is_unreadable(own) && !is_passing {
            return None;
        }
        if self.is_doubtful {
            return Some((end, News::Claim));
        }
        // A device that nobody has answered for some time seldom tries, so it may have had a single chance since this gateway
        // looks after it. Nobody knows yet how it is. After a claim, the second promise has already passed.
        let had_one_chance = !own.reads_broker && self.began_without_report(node) && self.grace.is_zero();
        match had_one_chance && !self.is_unreadable(own) {
            true if is_passing => Some((end, News::Unheard)),
            true => Some((end + Duration::from_secs(node.within.into()), News::Late)),
            false => Some((end, News::Late)),
        }
    }

    /// Returns what to do now.
    pub fn step(&self, own: &Own, now: Duration) -> Step {
        if self.change.is_some() || self.unclear.is_some() {
            return Step::Wait;
        }
        match self.news(own, now).map(|(due, _)| due.max(self.retry)) {
            Some(due) if due <= now => Step::Write,
            Some(due) => Step::At(due),
            None => Step::Wait,
        }
    }

    /// Returns the change that is due now, and remembers that it is being written. `date` is the time of day.
    pub fn begin_change(&mut self, name: &str, own: &Own, now: Duration, date: SystemTime) -> Option<Change> {
        let (_, news) = self.news(own, now)?;
        let index = self.node.as_ref().map_or(0, |node| node.index);
        let (changed_at, report_delay) = self.dates_to_write(own, now, date);
        let mut entry = match (&self.said, &self.node) {
            (Some(said), _) => Entry {
                index,
                address: said.address.clone(),
                gateway: own.name.clone(),
                start: own.start.clone(),
                changed_at,
                report_delay,
                id: said.id.clone(),
                about: said.about.clone(),
                stale: said.stale.clone(),
                site: self.site(own).into(),
                within: said.within,
                status: said.status,
                output: said.text.clone(),
            },
            // Another gateway has heard the device last: the node stays as it is.
            (None, Some(node)) => node.clone(),
            (None, None) => return None,
        };
        if news == News::Claim {
            (entry.gateway, entry.start) = (own.name.clone(), own.start.clone());
        } else if news == News::Late && self.is_abandoned(own) {
            let why = format!("no gateway reads the MQTT broker {} any more", entry.gateway);
            entry.output = DeviceOutput::Unknown(&why).to_string().into();
            entry.status = Status::Warning;
        } else if news == News::Late && self.is_unreadable(own) {
            let why = format!("{} cannot read the record {KEYS}{name}", own.name);
            entry.output = DeviceOutput::Unknown(&why).to_string().into();
            entry.status = Status::Warning;
        } else if matches!(news, News::Late | News::Unheard) {
            let silent = now.saturating_sub(self.since.unwrap_or_default());
            // The clock may have been set back to 1970, and humantime panics on an earlier date.
            let began = date.checked_sub(silent).unwrap_or(date).max(SystemTime::UNIX_EPOCH);
            let since = humantime::format_rfc3339_seconds(began).to_string();
            let silence = Silence { since: &since, within: entry.within, before: Some(reported(&entry.output)) };
            // A broker may have repeated the report since. It must not count again when the promise begins anew.
            self.is_spent = true;
            (entry.status, entry.output) = match news {
                News::Unheard => (Status::Warning, DeviceOutput::Unheard(silence).to_string().into()),
                _ => (Status::Critical, DeviceOutput::Late(silence).to_string().into()),
            };
        }
        let record = self.record.as_ref().filter(|_| self.said.is_some());
        let change = Change {
            name: name.into(),
            entry,
            is_removal: news == News::Gone,
            record: record.map(|(index, record)| (*index, record.services.clone())),
        };
        self.change = Some(Box::new(change.clone()));
        Some(change)
    }

    /// Takes what the catalog has now, unless it was read before the last change was written. `asked` is when the
    /// reading began.
    pub fn take_node(&mut self, found: Option<Entry>, own: &Own, asked: Duration, now: Duration, date: SystemTime) {
        if self.change.is_some() || self.written.is_some_and(|written| written >= asked) {
            return;
        }
        self.unclear.take_if(|since| *since <= asked);
        let is_leaving = self.said.as_ref().is_some_and(|said| said.within == 0);
        if found.is_none() && own.reads_broker && self.is_refused && is_leaving {
            // The node may only be hidden from the token. The next attempt to remove it tells.
            return;
        }
        if found.is_some() {
            // It was only hidden, for example while the token lacked its rights: nobody else has the name.
            self.conflicts = 0;
        }
        let index = |node: &Option<Entry>| node.as_ref().map_or(0, |node| node.index);
        let has_other_index = index(&found) != index(&self.node);
        if !own.reads_broker {
            self.weigh_report(found.as_ref(), own, now, date);
        } else if found.as_ref().is_some_and(|found| self.has_lost_name_to(found)) {
            // The device is evaluated again, because the node may only have another of its identifiers.
            (self.said, self.is_unwritten, self.is_unheard) = (None, false, true);
        } else if has_other_index {
            self.weigh_brokers_report(found.as_ref(), own, now);
        }
        if has_other_index {
            (self.since, self.grace) = (None, Duration::ZERO);
        }
        // An equal entry would take memory for its own texts.
        if self.node != found {
            self.node = found;
        }
        self.is_refused &= self.has_news(own);
        self.is_pending &= is_leaving || self.has_news(own) || self.unclear.is_some();
        self.end_leave();
    }

    /// Whether the node belongs to another device than before, as after a restore. The report must not overwrite that one's state.
    fn has_lost_name_to(&self, found: &Entry) -> bool {
        let is_other = |id: &str| !id.is_empty() && !found.id.is_empty() && *id != *found.id;
        self.node.as_ref().is_some_and(|node| is_other(&node.id))
            && self.said.as_ref().is_some_and(|said| is_other(&said.id))
    }

    /// Drops the report of a device behind a broker if somebody else has written the node, unless it has news that can be written.
    fn weigh_brokers_report(&mut self, found: Option<&Entry>, own: &Own, now: Duration) {
        let is_leaving = self.said.as_ref().is_some_and(|said| said.within == 0);
        let has_news = !self.is_refused && self.has_news(own) && self.end(own).is_some_and(|end| now < end);
        let is_waiting = is_leaving || has_news;
        let is_own = found.is_some_and(|node| (&node.gateway, &node.start) == (&own.name, &own.start));
        let is_off = self.said.as_ref().is_some_and(|said| said.status != Status::Passing && said.within == NEVER);
        // A token that may not write the node may not see it either. The catalog then still has the old status.
        let is_removed = found.is_none() && !self.is_refused && (is_off || self.end(own).is_some_and(|end| now >= end));
        // The report was made without the node, which may forbid a better status. The device is evaluated again.
        let has_returned = !is_leaving && self.node.is_none();
        self.is_unheard |= has_returned;
        if is_removed || has_returned || found.is_some() && !is_own && !is_waiting {
            self.said = None;
            self.is_unwritten = false;
        }
    }

    /// Forgets that the device leaves as soon as it has no node. It may come back through another gateway.
    /// A pending leave stays, because the node may only be hidden.
    pub fn end_leave(&mut self) {
        if self.node.is_none() && !self.is_pending && self.unclear.is_none() && self.change.is_none() {
            self.said.take_if(|said| said.within == 0);
        }
    }

    /// The node was taken over from a gateway that may still work. It reads the catalog within this time.
    pub fn end_claim(&mut self, now: Duration, grace: Duration) {
        if std::mem::take(&mut self.is_doubtful) {
            (self.since, self.grace) = (Some(now), grace);
        }
    }

    /// Begins or ends watching the promise. `gateways` is `None` if they are not known yet.
    pub fn watch(&mut self, own: &Own, gateways: Option<&Gateways>, now: Duration) {
        if self.is_unclaimed(own) && self.is_outdated(now) {
            (self.said, self.since, self.is_unwritten) = (None, None, false);
        }
        let is_ours = |node: &Entry| {
            node.gateway == own.name || gateways.is_some_and(|gateways| !gateways.work.contains(&*node.gateway))
        };
        let has_failed = |node: &Entry| gateways.is_some_and(|gateways| gateways.failed.contains(&*node.gateway));
        let others = self.node.as_ref().filter(|node| self.said.is_none() && node.gateway != own.name);
        self.is_doubtful = !own.reads_broker && others.is_some_and(|node| !has_failed(node));
        if self.said.is_some() || self.node.as_ref().is_some_and(is_ours) {
            self.since.get_or_insert(now);
        } else {
            self.since = None;
        }
    }
}

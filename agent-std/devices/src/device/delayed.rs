//! Decides what becomes of a report by datagram that the gateway could not write at once.
//!
//! Meanwhile, the device may have reported to another gateway. The node has the date of the report that last changed it, so the newer
//! report wins. If the dates do not tell, the worse one wins.
//!
//! The servers leave out what a token may not read, so a missing node or record may only be hidden. A report is kept until the gateway
//! can compare it with the node.

use std::time::{Duration, SystemTime};

use agent_embedded::sleeping::{Key, Status};

use super::{Device, Own, Said};
use crate::{
    PROMISE,
    catalog::{DeviceOutput, Entry},
    gateway::READ_INTERVAL,
    record::Record,
};

/// An unwritten report counts as the device's newest for this long. That is time for a failed write and a reading of the catalog.
const NEWEST_FOR: Duration = Duration::from_secs(3);

/// The clocks of gateways may differ by this many seconds.
const CLOCK_TOLERANCE: u64 = 2;

/// An unwritten report whose record is hidden or deleted. Without the record, it could bring back a removed device.
pub(crate) struct SetAside {
    said: Said,
    key: Key,
}

/// A reading of the catalog that had the node.
#[derive(Clone, Copy)]
pub(crate) struct Sighting {
    index: u64,
    at: Duration,
}

/// The age of an unwritten report, compared with the one in the catalog.
enum Order {
    Older,
    Newer,
    Unknown,
}

/// Returns the date `age` before `date`, in Unix seconds.
fn unix_seconds(date: SystemTime, age: Duration) -> u64 {
    date.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().saturating_sub(age).as_secs()
}

/// A worse status has a greater number.
fn severity(status: Status) -> u8 {
    match status {
        Status::Passing => 0,
        Status::Warning => 1,
        Status::Critical => 2,
    }
}

/// Whether the status of a node comes from the device, and not from a gateway that misses its reports.
fn is_reported(node: &Entry) -> bool {
    !matches!(
        DeviceOutput::parse(&node.output),
        DeviceOutput::Late(_) | DeviceOutput::Unheard(_) | DeviceOutput::Unknown(_)
    )
}

impl Said {
    /// Whether dropping this report hides nothing: the node is critical, or has neither a better status nor a longer promise.
    fn is_covered_by(&self, node: &Entry) -> bool {
        node.status == Status::Critical || severity(node.status) >= severity(self.status) && node.within <= self.within
    }
}

impl Device {
    /// Takes a new report that has come by datagram.
    pub fn hear_datagram(&mut self, own: &Own, now: Duration, count: u32, said: Said) {
        self.is_pending = said.within == 0 || self.unclear.is_some() || self.change.is_some();
        self.hear(now, count, said);
        self.is_pending |= self.has_news(own);
        if !self.is_refused && self.conflicts == 0 {
            // Only a new refusal stops the answer, so that the device asks another gateway.
            self.retry = now;
        }
    }

    /// Keeps or drops the report, given what the catalog has now. `self.node` is still the former node.
    pub(super) fn weigh_report(&mut self, found: Option<&Entry>, own: &Own, now: Duration, date: SystemTime) {
        let longest_promise = Duration::from_secs((*PROMISE.end()).into());
        self.set_aside.take_if(|_| now > self.heard + longest_promise);
        if let (Some(said), Some(node)) = (&self.said, found)
            && self.node.as_ref().is_none_or(|former| former.index != node.index)
            && !self.keeps(said, node, own, now, date)
        {
            self.said = None;
            self.is_pending = false;
            self.is_unwritten = false;
        }
        // An outdated report may never be written, so nothing else would end its refusal.
        let has_returned = found.is_some() && self.node.is_none();
        if self.is_outdated(now) && (has_returned || now >= self.retry) {
            self.is_refused = false;
        }
        // A report that is set aside has not been compared with this node.
        if let Some(node) = found.filter(|_| self.set_aside.is_none()) {
            self.last_seen = Some(Sighting { index: node.index, at: now });
        }
    }

    /// Whether the report stays, although the node has changed or was hidden.
    fn keeps(&self, said: &Said, node: &Entry, own: &Own, now: Duration, date: SystemTime) -> bool {
        if node.gateway == own.name {
            return true;
        }
        if !self.is_pending {
            return false;
        }
        match self.order(node, now, date) {
            // A prompt report does not depend on clocks.
            Order::Older if !self.is_fresh(now) => false,
            // A leave that has found no node waits without limit, so a date alone must not let it end the watching of a device.
            Order::Newer if said.within > 0 || self.has_seen(node) => true,
            _ if said.within == 0 => self.is_fresh(now),
            _ => !self.gives_way_to(said, node, now),
        }
    }

    /// Returns [`Entry::changed_at`] and [`Entry::report_delay`] for a change. `date` is the time of day at `now`.
    pub(super) fn dates_to_write(&self, own: &Own, now: Duration, date: SystemTime) -> (Option<u64>, u64) {
        match &self.node {
            _ if own.reads_broker => (None, 0),
            Some(node) if !self.is_pending => (node.changed_at, node.report_delay),
            _ => (Some(unix_seconds(date, Duration::ZERO)), now.saturating_sub(self.heard).as_secs()),
        }
    }

    fn has_seen(&self, node: &Entry) -> bool {
        self.last_seen.is_some_and(|seen| seen.index == node.index)
    }

    fn is_fresh(&self, now: Duration) -> bool {
        now <= self.heard + NEWEST_FOR
    }

    fn order(&self, node: &Entry, now: Duration, date: SystemTime) -> Order {
        let Some(written) = node.changed_at else { return Order::Unknown };
        // A gateway that was stalled has dated the report too late. Only the move of the device shows that.
        let newer = if self.has_moved { Order::Unknown } else { Order::Newer };
        if self.has_seen(node) {
            return newer;
        }
        // The node was written since it was last seen, or else since the last regular reading before the report. A date outside that time
        // may come from a wrong clock.
        let seen_at = self.last_seen.map_or(self.heard.saturating_sub(READ_INTERVAL), |seen| seen.at);
        let earliest = unix_seconds(date, now.saturating_sub(seen_at)).saturating_sub(CLOCK_TOLERANCE);
        let latest = unix_seconds(date, Duration::ZERO) + CLOCK_TOLERANCE;
        let heard = unix_seconds(date, now.saturating_sub(self.heard));
        let heard_there = written.saturating_sub(node.report_delay);
        if !(earliest..=latest).contains(&written) || heard.abs_diff(heard_there) <= CLOCK_TOLERANCE {
            Order::Unknown
        } else if heard < heard_there {
            Order::Older
        } else {
            newer
        }
    }

    /// Whether a report of unknown order is dropped in favour of the node. The sign of a move may be a replay, so a worse report stays.
    fn gives_way_to(&self, said: &Said, node: &Entry, now: Duration) -> bool {
        if !said.is_covered_by(node) {
            return false;
        }
        if self.is_refused {
            // The device has had to ask other gateways.
            return true;
        }
        let has_shorter_promise = node.within < said.within;
        if !is_reported(node) {
            // The other gateway may only have missed this report. But a dated node gets a new index when it has heard another one.
            let may_be_older = self.has_moved || node.changed_at.is_some() && !self.is_fresh(now);
            return may_be_older && has_shorter_promise;
        }
        // If this gateway took back a device that has moved, it would miss the next report, and call the device late.
        self.has_moved || (has_shorter_promise || node.status != said.status) && !self.is_fresh(now)
    }

    /// Whether the report has a failure that the catalog lacks. It is then written however old it is.
    pub(super) fn has_pending_failure(&self) -> bool {
        let shown = self.node.as_ref().map_or(Status::Passing, |node| node.status);
        self.is_pending && self.said.as_ref().is_some_and(|said| severity(said.status) > severity(shown))
    }

    /// Whether this gateway has a report that it could not write, and the one that the node names may have a newer one. Before 0.4, such a
    /// report did not change the node.
    pub(super) fn is_unclaimed(&self, own: &Own) -> bool {
        let (Some(said), Some(node)) = (&self.said, &self.node) else { return false };
        let may_be_older = self.has_moved || node.changed_at.is_none();
        !own.reads_broker && node.gateway != own.name && may_be_older && said.is_covered_by(node)
    }

    /// Whether this gateway knew no more than `node` says when the promise began anew.
    pub(super) fn began_without_report(&self, node: &Entry) -> bool {
        let Some(said) = &self.said else { return true };
        let first_end = self.heard + Duration::from_secs(said.within.into());
        said.is_covered_by(node) && self.since.is_some_and(|since| since >= first_end)
    }

    /// Forgets the record, and sets an unwritten report aside.
    pub fn lose_record(&mut self) {
        let pending = self.said.take().filter(|_| self.is_pending);
        if let (Some(said), Some((_, record))) = (pending, self.record.take()) {
            self.set_aside = Some(Box::new(SetAside { said, key: record.key }));
        }
        self.is_unwritten = false;
    }

    /// Takes a new record, or one that was hidden. A report that was set aside counts again.
    pub fn take_record(&mut self, index: u64, record: Record, now: Duration) {
        if let Some(set_aside) = self.set_aside.take().filter(|set_aside| set_aside.key == record.key) {
            self.said = Some(set_aside.said);
            self.is_pending = true;
            self.is_unwritten = true;
            self.is_refused = true;
            // The next reading compares it with the node.
            self.node = None;
            self.unclear = Some(now);
        }
        if self.record.replace((index, record)).is_none() {
            // Its reports could not be read before.
            self.since = self.since.map(|_| now);
            // The name may be free now.
            self.conflicts = 0;
            self.retry = now;
        }
    }
}

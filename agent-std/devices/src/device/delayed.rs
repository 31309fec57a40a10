//! Decides what becomes of a report by datagram that the gateway could not write at once.
//!
//! The servers leave out what a token may not read, so a missing node or record may only be hidden. That never drops a report. It is
//! compared with the node when the gateway sees that again.

use std::time::Duration;

use agent_embedded::sleeping::Status;

use super::{Device, Own, Said};
use crate::{
    PROMISE,
    catalog::{DeviceOutput, Entry},
    record::Record,
};

/// An unwritten report counts as the device's newest for this long. That is time for a failed write and a reading of the catalog.
const NEWEST_FOR: Duration = Duration::from_secs(3);

/// What the gateway remembers of a device whose node or record is hidden, or was removed.
#[derive(Default)]
pub(crate) struct Hidden {
    /// The node as it was last seen.
    node: Option<Box<Entry>>,
    /// An unwritten report, and the index of the record that it waits for. Without its record, it could bring back a removed device.
    report: Option<Box<(Said, u64)>>,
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

/// Whether somebody has written `node` since it was `known`. A new status alone leaves its index, and a restore lowers it.
fn is_newer(node: &Entry, known: Option<&Entry>) -> bool {
    known.is_none_or(|known| {
        node.index > known.index || node.index == known.index && node.status != known.status && is_reported(node)
    })
}

impl Said {
    /// Whether dropping this report hides nothing: the node is critical, or has neither a better status nor a longer promise.
    fn is_covered_by(&self, node: &Entry) -> bool {
        node.status == Status::Critical || severity(node.status) >= severity(self.status) && node.within <= self.within
    }
}

impl Device {
    /// Keeps or drops the report, given what the catalog has now. `self.node` is still the former node.
    pub(super) fn weigh_report(&mut self, found: Option<&Entry>, own: &Own, now: Duration) {
        let longest_promise = Duration::from_secs((*PROMISE.end()).into());
        self.hidden.report.take_if(|_| now > self.heard + longest_promise);
        match (found, &self.node) {
            (Some(node), _) => self.compare_with(node, own, now),
            (None, Some(former)) => self.hidden.node = Some(Box::new(former.clone())),
            (None, None) => {}
        }
        // Without a node, an outdated report is not written, so nothing else would end the refusal.
        self.is_refused &= self.node.is_some() || !self.is_outdated(now);
    }

    fn compare_with(&mut self, node: &Entry, own: &Own, now: Duration) {
        let hidden = self.hidden.node.take();
        let known = self.node.as_ref().or(hidden.as_deref());
        let is_anothers = node.gateway != own.name;
        let is_overtaken = is_anothers && is_newer(node, known);
        if is_overtaken {
            self.hidden.report = None;
        } else if self.node.as_ref().is_some_and(|former| former.index == node.index) {
            return;
        }
        let Some(said) = &self.said else { return };
        let may_be_older = is_overtaken && (self.has_moved || self.is_refused || now > self.heard + NEWEST_FOR);
        let is_worse = !said.is_covered_by(node);
        let is_current = !self.is_outdated(now);
        let stays = if said.within == 0 {
            !may_be_older
        } else if !is_anothers {
            is_worse || is_current || self.node.is_some()
        } else {
            let was_never_shown = known.is_none_or(|known| !said.is_covered_by(known));
            let may_be_last = !self.has_moved && (!is_overtaken || was_never_shown && is_current);
            let is_waiting = is_current && self.has_writable_news(own, now);
            is_worse && may_be_last || is_waiting && !self.gives_way_to(said, node, now)
        };
        if !stays {
            self.said = None;
            self.is_unwritten = false;
        } else if may_be_older && is_reported(node) && severity(node.status) > severity(said.status) {
            // The report only stays for its shorter promise.
            self.said = Some(Said { status: node.status, text: node.output.clone(), ..said.clone() });
        }
    }

    /// Whether the unwritten report is dropped in favour of what another gateway has written. Reports to two gateways have no order,
    /// and the sign of a move may be a replay. So if either may be the newer one, the worse one stays.
    fn gives_way_to(&self, said: &Said, node: &Entry, now: Duration) -> bool {
        if !said.is_covered_by(node) {
            return false;
        }
        let has_shorter_promise = node.within < said.within;
        if !is_reported(node) {
            // The other gateway may only have missed this report.
            return self.has_moved && has_shorter_promise;
        }
        // If this gateway took back a device that has moved, it would miss the next report, and call the device late.
        self.has_moved || (has_shorter_promise || node.status != said.status) && now > self.heard + NEWEST_FOR
    }

    /// Whether the last known report has a worse status than the node. It is then written however old it is.
    pub(super) fn has_unwritten_failure(&self, own: &Own) -> bool {
        let (Some(said), Some(node)) = (&self.said, &self.node) else { return false };
        !own.reads_broker && !self.has_moved && severity(said.status) > severity(node.status)
    }

    /// Whether this gateway has a report that it could not write, and leaves the deadline to the gateway that the node still names.
    pub(super) fn is_unclaimed(&self, own: &Own) -> bool {
        let (Some(said), Some(node)) = (&self.said, &self.node) else { return false };
        !own.reads_broker && node.gateway != own.name && (self.has_moved || said.is_covered_by(node))
    }

    /// Ends the refusal of an outdated report. While it lasts, this gateway leaves the next reports to others.
    pub fn end_refusal(&mut self) {
        self.is_refused = false;
        self.said.take_if(|said| self.node.as_ref().is_some_and(|node| said.is_covered_by(node)));
    }

    /// Forgets the record, and sets an unwritten report aside.
    pub fn lose_record(&mut self, own: &Own) {
        let has_news = self.has_news(own);
        let unwritten = self.said.take().filter(|said| has_news && said.within > 0);
        if let (Some(said), Some((index, _))) = (unwritten, self.record.take()) {
            self.hidden.report = Some(Box::new((said, index)));
        }
        self.is_unwritten = false;
    }

    /// Takes a new record, or one that was hidden. A report that has waited for it counts again.
    pub fn take_record(&mut self, index: u64, record: Record, now: Duration) {
        if self.record.replace((index, record)).is_some() {
            return;
        }
        // Its reports could not be read before.
        self.since = self.since.map(|_| now);
        if let Some((said, former_index)) = self.hidden.report.take().map(|report| *report)
            && former_index == index
            && self.node.as_ref().is_none_or(|node| !said.is_covered_by(node))
        {
            self.said = Some(said);
            self.since = Some(now);
            // Another gateway may have written the node since the last reading.
            self.unclear = Some(now);
        }
    }

    /// Whether a report waits for the record.
    pub fn awaits_record(&self) -> bool {
        self.hidden.report.is_some()
    }
}

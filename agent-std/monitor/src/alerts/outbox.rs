//! All decisions about alerts, from symptoms to messages. It has no clock and no I/O, so the simulation runs it as it is.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use agent_base::{
    backoff::Backoff,
    clock::{Elapsed, Now, UnixTime},
};
use agent_config::AlertFormat;
use agent_health::ProblemKind;

use super::{
    LOG,
    alert::{Alert, Key, Level, Message, Status, Topic},
    backlog::Backlog,
    format::Style,
    record::Record,
    sender::{Failure, Sender},
    tracker::{Due, Tracker},
};

/// Time after which Alertmanager gets the open alerts again, because it forgets them when it restarts.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The first and the longest time after which skipped alerts are offered again. The refusal may have been chance.
const RETRY_REFUSED: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(3600));

/// Each write has all open alerts. From this number of them on, confirmations wait for the next change, but at most for
/// [`CONFIRMATION_DELAY`]. A new leader repeats those messages.
const MANY_OPEN: usize = 50;
const CONFIRMATION_DELAY: Duration = Duration::from_secs(60);

/// The result of a delivery. For a [`Topic::Reset`], Alertmanager returns the alerts that it has open.
pub type Delivered = Result<Vec<Alert>, Failure>;

/// The open alerts, and the messages that wait for the receiver.
pub struct Outbox {
    pub tracker: Tracker,
    pub sender: Sender,
    backlog: Backlog,
    /// The message that is under way.
    sending: Option<Message>,
    repeat_at: Elapsed,
    /// When skipped alerts are offered again.
    retry_at: Elapsed,
    backoff: Backoff,
    /// See [`Record::restored`].
    restored: Option<u64>,
    /// When confirmations are stored at the latest.
    store_at: Option<Elapsed>,
    /// Whether the receiver may have seen one of the open alerts.
    may_have_arrived: bool,
}

impl Outbox {
    /// Continues a stored record.
    pub fn new(record: Record) -> Self {
        let mut backlog = Backlog::default();
        (backlog.skipped, backlog.reset) = (record.skipped, record.reset);
        backlog.load(record.queue);
        backlog.is_changed = false;
        Outbox {
            may_have_arrived: !record.open.is_empty(),
            store_at: None,
            tracker: Tracker::new(record.open),
            sender: Sender::default(),
            backlog,
            sending: None,
            repeat_at: Elapsed::ZERO,
            retry_at: Elapsed::ZERO,
            backoff: RETRY_REFUSED,
            restored: record.restored,
        }
    }

    /// Takes the store's index of its last restore. After a restore, the receiver may know of alerts that no server does,
    /// so it gets a reset. `stored` returns the record from the snapshot. Returns whether there was a restore.
    pub fn follow_restores(&mut self, index: u64, stored: impl FnOnce() -> Record, now: Now) -> bool {
        let before = self.restored.replace(index);
        self.backlog.is_changed |= before != Some(index);
        // A snapshot from before the first receiver has no record.
        let is_restored = before.unwrap_or(0) != index;
        if is_restored {
            // On empty disks, only the snapshot knows what the receiver had, and what it had missed.
            let Record { open, mut queue, .. } = stored();
            let known: BTreeSet<Key> = self.tracker.open().map(Alert::key).collect();
            queue.iter_mut().for_each(|batch| batch.alerts.retain(|alert| !known.contains(&alert.key())));
            self.backlog.load(queue);
            self.tracker.adopt(open);
            self.tracker.disturb(now.unix);
            self.backlog.reset = Some(now.unix);
        }
        is_restored
    }

    /// Lets `observe` pass symptoms to the tracker.
    pub fn observe(&mut self, observe: impl FnOnce(&mut Tracker)) {
        let silenced = |tracker: &Tracker| tracker.open().filter(|alert| alert.is_silenced).count();
        let before = silenced(&self.tracker);
        observe(&mut self.tracker);
        // The next leader must repeat such an alert after the silence, and Alertmanager must end it now.
        if silenced(&self.tracker) > before {
            self.backlog.is_changed = true;
            self.repeat_at = Elapsed::ZERO;
        }
    }

    /// Lets the time pass, see `Tracker::advance`.
    pub fn advance(&mut self, now: Now, after: Duration) {
        let Due { ends, beginnings, is_waiting, has_stepped } = self.tracker.advance(now, after);
        beginnings.iter().for_each(|alert| self.backlog.hold(alert.key()));
        for (status, alerts) in [(Status::Resolved, ends), (Status::Firing, beginnings)] {
            if !alerts.is_empty() {
                self.backlog.add(status, alerts, now.unix);
            }
        }
        if !is_waiting {
            self.backlog.held.clear();
        }
        self.backlog.expire(now);
        self.backlog.is_changed |= has_stepped;
        if self.backlog.has_confirmed {
            let delay = if self.tracker.open().count() < MANY_OPEN { Duration::ZERO } else { CONFIRMATION_DELAY };
            self.backlog.is_changed |= now.elapsed >= *self.store_at.get_or_insert(now.elapsed + delay);
        }
        self.may_have_arrived &= self.tracker.open().next().is_some() || !self.backlog.is_empty();
    }

    /// Whether no message about its open alerts can have reached the receiver.
    pub fn is_unsent(&self) -> bool {
        self.sending.is_none() && !self.may_have_arrived
    }

    /// Whether the receiver has confirmed all beginnings and ends.
    pub fn is_delivered(&self) -> bool {
        self.backlog.is_empty()
    }

    /// Leaves the alerts of this kind to `other`, once that has stored and delivered them. The receiver cannot tell the two
    /// outboxes apart, so an end from this one, or its repeat, would end the alert of the other.
    pub fn hand_over(&mut self, kind: ProblemKind, other: &Outbox) {
        if other.is_changed() || !other.is_delivered() {
            return;
        }
        for key in other.tracker.open().filter(|alert| alert.kind == kind).map(Alert::key) {
            self.backlog.is_changed |= self.tracker.forget(&key);
            self.backlog.forget(&key);
        }
    }

    /// Whether it differs from what is stored. It must be stored before the next message is sent, so that the next leader
    /// ends every alert whose beginning may have arrived.
    pub fn is_changed(&self) -> bool {
        self.backlog.is_changed
    }

    /// Says whether it must be stored.
    pub fn set_changed(&mut self, is_changed: bool) {
        self.backlog.is_changed = is_changed;
        self.backlog.has_confirmed = false;
        self.store_at = None;
    }

    /// Returns the record to store.
    pub fn record(&self) -> Record {
        let [ends, beginnings] = [Status::Resolved, Status::Firing].map(|status| self.backlog.unconfirmed(status));
        let mut record = Record::new(self.tracker.open().cloned().collect(), &ends, &beginnings);
        (record.skipped, record.reset, record.restored) = (self.backlog.skipped, self.backlog.reset, self.restored);
        record
    }

    /// Ends all waits, because the receiver may be another one now.
    pub fn restart(&mut self) {
        self.sender.restart();
        (self.repeat_at, self.retry_at) = (Elapsed::ZERO, Elapsed::ZERO);
    }

    /// Sends a reset, because the receiver may have other open alerts than this outbox.
    pub fn start_over(&mut self, now: Now) {
        self.backlog.reset = Some(now.unix);
    }

    /// Returns the message to send now, unless one is under way.
    pub fn next(&mut self, style: &Style, now: Now) -> Option<Message> {
        if self.sending.is_some() {
            return None;
        }
        if style.format == AlertFormat::Alertmanager
            && now.elapsed >= self.repeat_at
            && self.backlog.repeat(self.tracker.open())
        {
            self.repeat_at = now.elapsed + REPEAT_INTERVAL;
        }
        if now.elapsed >= self.retry_at {
            self.backlog.retry_refused();
            self.retry_at = now.elapsed + self.backoff.next_delay();
        }
        self.sending = self.sender.next(&self.backlog, style, now);
        self.sending.clone()
    }

    /// The last message of [`Outbox::next`] is not sent after all.
    pub fn cancel(&mut self) {
        self.sending = None;
    }

    /// Takes the result of the message that is under way. It does nothing if that was another outbox's.
    pub fn finish(&mut self, delivered: &Delivered, style: &Style, now: Now) {
        self.may_have_arrived |= self.sending.is_some() && delivered.as_ref().err().is_none_or(|it| it.is_sent);
        match (self.sending.take(), delivered) {
            (None, Ok(_)) => {}
            (None, Err(failure)) => self.sender.respect(failure, now),
            (Some(message), Err(failure)) => {
                if self.sender.fail(&message, failure, &mut self.backlog, style, now) {
                    self.backoff.reset();
                    self.retry_at = now.elapsed + self.backoff.next_delay();
                    for Alert { node, name, .. } in &message.alerts {
                        let why = &failure.text;
                        log::error!(target: LOG, "an alert is skipped, and retried later: {name:?} on {node:?}: {why}");
                    }
                }
            }
            (Some(message), Ok(listed)) => {
                self.sender.confirm(&message, &mut self.backlog, now);
                if message.topic == Topic::Reset {
                    self.reset(message.time, listed, now);
                }
            }
        }
    }

    /// Begins all open alerts again, and ends those that only the receiver has.
    fn reset(&mut self, time: UnixTime, listed: &[Alert], now: Now) {
        self.backlog.reset.take_if(|due| *due == time);
        self.backlog.is_changed = true;
        // A new time gives them a new ID. The receiver would drop a message whose ID it knows.
        let renewed = |alert: &Alert| {
            let changed = if alert.changed == now.unix { now.unix + Duration::from_millis(1) } else { now.unix };
            Alert { changed, ..alert.clone() }
        };
        // The restore is the remedy for lost data, so only the end of that alert follows.
        let is_restored = self.restored.is_some_and(|index| index > 0);
        let is_remedied = |alert: &Alert| is_restored && alert.kind == ProblemKind::LostData;
        let open = self.tracker.open().filter(|alert| !alert.is_silenced && !is_remedied(alert));
        let open: BTreeMap<Key, &Alert> = open.map(|alert| (alert.key(), alert)).collect();
        let mut stale: BTreeMap<Key, Alert> = BTreeMap::new();
        for alert in listed {
            if open.get(&alert.key()).is_none_or(|open| open.is_critical() != alert.is_critical()) {
                let both = |other: &mut Alert| other.level = Level::Escalated;
                stale
                    .entry(alert.key())
                    .and_modify(both)
                    .or_insert_with(|| Alert { since: now.unix, ..renewed(alert).ended() });
            }
        }
        self.backlog.add(Status::Resolved, stale.into_values(), now.unix);
        self.backlog.add(Status::Firing, open.into_values().map(renewed), now.unix);
    }
}

//! Chooses the next message from the [`Backlog`], and decides what follows a failure. It has no clock and no I/O.
//!
//! An error rarely shows whether the message or the receiver is at fault: a program exits with 1 for both. So a change is
//! only skipped if the receiver refuses it directly before and after accepting something else:
//!
//! ```text
//! Full ──refused─> Full at half the size ─> … ─> one change ─> Short ─> Probe ─> Notice ──refused─> backoff, Full
//!                                                                         └────────┴─accepted─> LastTry ──refused─> skip
//! ```
//!
//! These attempts follow each other at once. An outage therefore almost always ends during a backoff, and a full message
//! with the most urgent changes comes first.

use std::{cmp::Reverse, time::Duration};

use agent_base::{
    backoff::Backoff,
    clock::{Elapsed, Now},
};
use agent_health::DeliveryError;

use super::{
    alert::{Alert, Message, Topic},
    backlog::{Backlog, Change, Id},
    format::Style,
};

/// Maximum size of a message in bytes. Express, a common server for webhooks, takes 100 KB.
pub const MAX_BODY: usize = 64 * 1024;
/// The first and the longest backoff.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// A longer `Retry-After` is cut to this, so that one wrong response cannot stop alerts for days.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
/// Time until a notice that has failed is retried.
const NOTICE_RETRY: Duration = Duration::from_secs(60);
/// Time between two notices as probes, so that a receiver that refuses all real alerts gets no flood of them.
const NOTICE_INTERVAL: Duration = Duration::from_secs(300);

/// Why a message was not delivered.
#[derive(Clone, Debug)]
pub struct Failure {
    pub cause: DeliveryError,
    /// For the log. It has no part of the URL.
    pub text: String,
    /// Whether the receiver may have seen the message.
    pub is_sent: bool,
    /// The header `Retry-After`.
    pub retry_after: Option<Duration>,
}

impl Failure {
    /// Whether another message may succeed where this one has failed. `is_repeated`: the attempt before it has failed too.
    fn blames_message(&self, is_repeated: bool) -> bool {
        match self.cause {
            _ if !self.is_sent || self.retry_after.is_some() => false,
            DeliveryError::Status(400 | 413 | 422) => true,
            DeliveryError::Status(300..400 | 401 | 404 | 408 | 429 | 503) => false,
            // It may have arrived, so the first retry is the same message, with the same ID.
            _ => is_repeated,
        }
    }
}

/// What the next attempt sends. The [`Id`] is that of the change which was refused alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Step {
    /// The most urgent changes that fit.
    #[default]
    Full,
    /// That change without its output.
    Short(Id),
    /// The newest other change.
    Probe(Id),
    /// A message that only counts it as skipped.
    Notice(Id),
    /// The short form again. `is_counted`: a notice has counted it already.
    LastTry { id: Id, is_counted: bool },
}

pub struct Sender {
    step: Step,
    /// The size that messages may have after a refusal, in bytes. `None`: [`MAX_BODY`].
    limit: Option<usize>,
    backoff: Backoff,
    /// Whether the last attempt has failed.
    has_failed: bool,
    retry_at: Elapsed,
    /// When a notice may be sent next by itself, and as a probe.
    notice_at: Elapsed,
    probe_notice_at: Elapsed,
    failing: Option<DeliveryError>,
}

impl Default for Sender {
    fn default() -> Self {
        Sender {
            step: Step::default(),
            limit: None,
            backoff: Backoff::new(BACKOFF.0, BACKOFF.1),
            has_failed: false,
            retry_at: Elapsed::ZERO,
            notice_at: Elapsed::ZERO,
            probe_notice_at: Elapsed::ZERO,
            failing: None,
        }
    }
}

impl Sender {
    /// Why changes cannot be delivered. A single failure is no problem yet.
    pub fn failing(&self) -> Option<DeliveryError> {
        self.failing
    }

    /// Ends all waits, because the receiver may be another one now.
    pub fn restart(&mut self) {
        *self = Sender { failing: self.failing, backoff: self.backoff.clone(), ..Sender::default() };
    }

    /// Sends nothing before the `Retry-After` of this failure has passed.
    pub fn respect(&mut self, failure: &Failure, now: Now) {
        self.retry_at = self.retry_at.max(now.elapsed + failure.retry_after.unwrap_or_default().min(MAX_RETRY_AFTER));
    }

    /// Returns the message to send now. Its result goes to `confirm` or `fail` before the next call.
    pub fn next(&mut self, backlog: &Backlog, style: &Style, now: Now) -> Option<Message> {
        if backlog.is_empty() {
            *self = Sender { retry_at: self.retry_at, notice_at: self.notice_at, ..Sender::default() };
        }
        if now.elapsed < self.retry_at {
            return None;
        }
        let suspect = match &self.step {
            Step::Full => None,
            Step::Short(id) | Step::Probe(id) | Step::Notice(id) | Step::LastTry { id, .. } => backlog.get(id),
        };
        let Some(suspect) = suspect else {
            self.step = Step::Full;
            return self.full(backlog, style).or_else(|| self.notice(backlog, now));
        };
        let alone = |change: &Change, alert| {
            Some(Message { is_repeat: change.is_repeat, ..Message::new(change.topic(), vec![alert], backlog.skipped) })
        };
        if let Step::Probe(id) = &self.step {
            let others = backlog.sorted().filter(|change| !change.is_repeat && change.id() != *id);
            match others.min_by_key(|change| (change.probes, Reverse(change.alert.changed))) {
                Some(other) => return alone(other, other.alert.clone()),
                None => self.step = Step::Notice(id.clone()),
            }
        }
        match self.step {
            Step::Notice(_) if now.elapsed < self.probe_notice_at => {
                self.back_off(None, now);
                self.start_over();
                None
            }
            Step::Notice(_) => Some(Message::notice(Topic::Skipped, now.unix, backlog.skipped + 1)),
            _ => alone(suspect, suspect.alert.short()),
        }
    }

    /// Returns the most urgent change, with as many of the same topic as fit.
    fn full(&self, backlog: &Backlog, style: &Style) -> Option<Message> {
        let mut sorted = backlog.sorted().peekable();
        let (topic, is_repeat) = sorted.peek().map(|first| (first.topic(), first.is_repeat))?;
        let limit = self.limit.unwrap_or(MAX_BODY);
        // An alert has more than 100 bytes in JSON. Texts only count the nodes of a cause.
        let capacity = if style.is_text() { usize::MAX } else { limit / 100 + 1 };
        let same = sorted.filter(|change| (change.topic(), change.is_repeat) == (topic, is_repeat));
        let alerts: Vec<&Alert> = same.take(capacity).map(|change| &change.alert).collect();
        let first = |count: usize| {
            let alerts = alerts[..count].iter().copied().cloned().collect();
            Message { is_repeat, ..Message::new(topic, alerts, backlog.skipped) }
        };
        let (mut fitting, mut too_many, mut count) = (1, alerts.len() + 1, alerts.len());
        while fitting + 1 < too_many {
            *(if style.fits(&first(count), limit) { &mut fitting } else { &mut too_many }) = count;
            count = fitting.midpoint(too_many);
        }
        Some(first(fitting))
    }

    /// Notices come last. They have their own timer, so that one which is refused delays nothing else.
    fn notice(&self, backlog: &Backlog, now: Now) -> Option<Message> {
        match backlog.reset {
            _ if now.elapsed < self.notice_at => None,
            _ if backlog.skipped > 0 => Some(Message::notice(Topic::Skipped, now.unix, backlog.skipped)),
            time => Some(Message::notice(Topic::Reset, time?, 0)),
        }
    }

    /// The receiver has accepted the last message.
    pub fn confirm(&mut self, message: &Message, backlog: &mut Backlog, now: Now) {
        backlog.confirm(message.topic.status(), &message.alerts);
        backlog.is_changed |= backlog.skipped > 0;
        backlog.skipped = backlog.skipped.saturating_sub(message.dropped);
        self.backoff.reset();
        (self.has_failed, self.failing) = (false, None);
        match std::mem::take(&mut self.step) {
            Step::Full => self.limit = self.limit.map(|limit| (limit + limit / 4).min(MAX_BODY)),
            Step::Short(id) | Step::LastTry { id, .. } => {
                backlog.shorten_repeats(id.1);
                self.start_over();
            }
            Step::Probe(id) => self.step = Step::LastTry { id, is_counted: false },
            Step::Notice(id) => {
                self.probe_notice_at = now.elapsed + NOTICE_INTERVAL;
                self.step = Step::LastTry { id, is_counted: true };
            }
        }
    }

    /// The last message was not delivered. Returns whether its change is skipped.
    pub fn fail(
        &mut self,
        message: &Message,
        failure: &Failure,
        backlog: &mut Backlog,
        style: &Style,
        now: Now,
    ) -> bool {
        self.respect(failure, now);
        let id = message.alerts.first().map(|alert| (message.topic.status(), alert.key()));
        if id.is_none() && self.step == Step::Full {
            self.notice_at = now.elapsed + NOTICE_RETRY;
            return false;
        }
        if !failure.blames_message(std::mem::replace(&mut self.has_failed, true)) {
            self.back_off(Some(failure), now);
            return false;
        }
        match (std::mem::take(&mut self.step), id) {
            (Step::Full, _) if message.alerts.len() > 1 => {
                self.limit = Some(style.size(message).min(self.limit.unwrap_or(MAX_BODY)) / 2);
            }
            (Step::Full, Some(id)) => self.step = Step::Short(id),
            (Step::Short(id), _) if backlog.get(&id).is_some_and(|change| change.is_repeat) => {
                backlog.skip(&id);
                self.back_off(Some(failure), now);
                self.start_over();
            }
            (Step::Short(id), _) => {
                self.failing = (self.backoff.failures() > 1).then_some(failure.cause).or(self.failing);
                self.step = Step::Probe(id);
            }
            (Step::Probe(suspect), Some(id)) => {
                backlog.count_probe(&id);
                self.step = Step::Notice(suspect);
            }
            (Step::LastTry { id, is_counted }, _) => {
                backlog.refuse(&id);
                backlog.skipped = backlog.skipped.saturating_sub(is_counted.into());
                self.start_over();
                return true;
            }
            _ => {
                self.back_off(Some(failure), now);
                self.start_over();
            }
        }
        false
    }

    fn start_over(&mut self) {
        (self.step, self.limit) = (Step::Full, None);
    }

    fn back_off(&mut self, failure: Option<&Failure>, now: Now) {
        self.retry_at = self.retry_at.max(now.elapsed + self.backoff.next_delay());
        if let Some(failure) =
            failure.filter(|_| self.backoff.failures() > 1 || self.retry_at > now.elapsed + BACKOFF.1)
        {
            self.failing = Some(failure.cause);
        }
    }
}

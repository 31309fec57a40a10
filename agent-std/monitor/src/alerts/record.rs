//! The format in which alerts are stored: JSON with the field `format`.
//!
//! The receiver has confirmed `open`, except for the beginnings and ends in `queue`. Earlier releases send `queue` message
//! by message, and ignore the fields that they lack. So either release continues the other one's record.

mod stored_alert;

use std::collections::BTreeSet;

use agent_base::{
    clock::{StoredTime, UnixTime},
    model::is_zero,
    watched,
};
use serde::{Deserialize, Serialize};

pub use self::stored_alert::StoredAlert;
use super::{
    LOG,
    alert::{Alert, Message, Status, Topic},
};

/// The version of the stored format.
const FORMAT: u32 = 1;
/// Maximum size of a record in bytes. One entry of raft's log holds 2 MiB.
const MAX_RECORD: usize = 1536 * 1024;
/// Maximum number of alerts in an entry of `queue`, which an earlier release sends as one message.
const MAX_BATCH: usize = 250;

/// What must survive a restart or a change of leader.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub format: u32,
    /// The alerts that have begun and not ended. They have no output.
    pub open: Vec<Alert>,
    /// The beginnings and ends that the receiver has not confirmed.
    pub queue: Vec<Batch>,
    /// Number of skipped beginnings and ends that no message has counted yet.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped: u64,
    /// Since when a [`Topic::Reset`] is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset: Option<UnixTime>,
    /// The store's index of its last restore, when this was written. Another one shows that this is from a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<u64>,
    /// The history's own time when this was written. What has ended later is not in this record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_time: Option<StoredTime>,
    /// Problems that have begun until this time end without a duration. [`UnixTime::MAX`] includes all until the next leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disturbed: Option<UnixTime>,
}

/// Beginnings or ends.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredBatch")]
pub struct Batch {
    id: String,
    pub status: Status,
    pub time: UnixTime,
    pub alerts: Vec<Alert>,
    /// Number of messages before this one that an earlier release has dropped from its full queue.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub dropped: u64,
}

/// A [`Batch`] whose alerts have no phase yet.
#[derive(Deserialize)]
struct StoredBatch {
    id: String,
    status: Status,
    time: UnixTime,
    alerts: Vec<StoredAlert>,
    #[serde(default)]
    dropped: u64,
}

impl From<StoredBatch> for Batch {
    fn from(StoredBatch { id, status, time, alerts, dropped }: StoredBatch) -> Self {
        let read = if status == Status::Resolved { StoredAlert::into_end } else { Alert::from };
        Batch { id, status, time, alerts: alerts.into_iter().map(read).collect(), dropped }
    }
}

impl Record {
    /// `ends` and `beginnings` are what the receiver has not confirmed.
    pub fn new(open: Vec<Alert>, ends: &[Alert], beginnings: &[Alert]) -> Self {
        let mut queue = Vec::new();
        for (topic, alerts) in [(Topic::Recovered, ends), (Topic::Firing, beginnings)] {
            queue.extend(alerts.chunks(MAX_BATCH).map(|alerts| {
                let message = Message::new(topic, alerts.to_vec(), 0);
                let (id, status) = (message.id(), topic.status());
                Batch { id, status, time: message.time, alerts: message.alerts, dropped: 0 }
            }));
        }
        let open = open.into_iter().map(|alert| Alert { output: String::new(), ..alert }).collect();
        Record { format: FORMAT, open, queue, ..Record::default() }
    }

    /// Returns the record for an outbox that is too large for full disks. The leader that reads it sends a reset.
    pub fn placeholder(now: UnixTime) -> Self {
        Record { format: FORMAT, reset: Some(now), ..Record::default() }
    }

    /// Whether it is a [`Record::placeholder`], which does not say which alerts are open.
    pub fn is_placeholder(&self) -> bool {
        self.reset.is_some_and(|time| *self == Record::placeholder(time))
    }

    /// Returns it as a leader continues it. `index` is the store's index of its last restore, and `passes` says whether the catalog
    /// has the check of an alert as passing.
    ///
    /// A snapshot's record loses the open alerts of watched hosts. The leader checks these hosts
    /// at once, so only those that still fail get a new alert. An alert whose beginning is still queued stays, because it will
    /// need an end. One that has only waited for its end is not begun again.
    pub fn after_restore(mut self, index: u64, passes: impl Fn(&Alert) -> bool) -> Self {
        if self.restored.unwrap_or(0) == index {
            return self;
        }
        let recovered: BTreeSet<_> = self.open.extract_if(.., |alert| passes(alert)).map(|alert| alert.key()).collect();
        for batch in self.queue.iter_mut().filter(|batch| batch.status == Status::Firing) {
            batch.alerts.retain(|alert| !recovered.contains(&alert.key()));
        }
        let beginnings = self.queue.iter().filter(|batch| batch.status == Status::Firing);
        let queued: BTreeSet<_> = beginnings.flat_map(|batch| &batch.alerts).map(Alert::key).collect();
        // A snapshot is older than the result of its own backup, which may have ended a failure.
        let is_outdated = |alert: &Alert| {
            alert.catalog_check() == Some(watched::CHECK) || alert.kind == agent_health::ProblemKind::Backup
        };
        self.open.retain(|alert| !is_outdated(alert) || queued.contains(&alert.key()));
        self
    }

    /// Returns at most `MAX_RECORD` bytes. A larger record loses its outputs. If that is not enough, it loses alerts, and
    /// the leader that reads it sends a reset.
    pub fn encode(mut self, now: UnixTime) -> Vec<u8> {
        let mut has_outputs = true;
        loop {
            let bytes = serde_json::to_vec(&self).unwrap_or_default();
            if bytes.len() <= MAX_RECORD {
                return bytes;
            }
            if std::mem::take(&mut has_outputs) {
                self.queue.iter_mut().flat_map(|batch| &mut batch.alerts).for_each(|alert| alert.output.clear());
            } else {
                self.queue.truncate(self.queue.len() / 2);
                self.open.truncate(self.open.len() / 2);
                self.reset = Some(now);
            }
        }
    }

    /// Reads what was stored in `place`. Alerts go on without it if it cannot be read.
    pub fn read(stored: Option<&[u8]>, place: &str) -> Self {
        stored.map(Record::decode).transpose().map(Option::unwrap_or_default).unwrap_or_else(|why| {
            log::error!(target: LOG, "{place} is replaced, and open alerts are sent again: {why}");
            Record::default()
        })
    }

    /// # Errors
    /// It is damaged, or from a later version.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        match serde_json::from_slice::<Record>(bytes) {
            Ok(record) if record.format == FORMAT => Ok(record),
            Ok(record) => Err(format!("it has format {}, of a later version", record.format)),
            Err(_) => Err("it is damaged, or of a later version".to_owned()),
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Format 1. Never rewrite this text.
    pub const FIRST: &str = r#"{"format":1,"open":[{"kind":"failed","node":"oven","name":"no answer","is_critical":true,"since":5}],"queue":[{"id":"a","status":"resolved","time":9,"alerts":[{"kind":"check","node":"n","check":"c","service":"web","name":"HTTP","output":"500","is_critical":true,"since":7,"was_warning":true,"is_flapping":true,"is_removed":true}],"dropped":2}]}"#;
    /// Format 1 with all fields that were added to it. Never rewrite this text.
    const SECOND: &str = r#"{"format":1,"open":[{"kind":"alerts","node":"","name":"too many problems","is_critical":true,"since":5,"changed":6,"hidden":3}],"queue":[{"id":"a","status":"resolved","time":9,"alerts":[{"kind":"no-leader","node":"","name":"no leader","is_critical":true,"since":7,"is_missed":true,"changed":9,"outage":"x"}]}],"skipped":2,"reset":8,"restored":40}"#;
    /// Format 1 with a silenced alert, and the duration of an end. Never rewrite this text.
    const THIRD: &str = r#"{"format":1,"open":[{"kind":"restarts","node":"oven","name":"keeps restarting","is_critical":false,"since":5,"is_silenced":true}],"queue":[{"id":"a","status":"resolved","time":9,"alerts":[{"kind":"failed","node":"n","name":"no answer","is_critical":true,"since":7,"lasted":750,"changed":9}]}]}"#;
    /// Format 1 with the history's time. Never rewrite this text.
    const FOURTH: &str = r#"{"format":1,"open":[{"kind":"clock","node":"s1","name":"clock","is_critical":false,"since":5}],"queue":[],"restored":0,"history_time":8}"#;
    /// Format 1 with sites. Never rewrite this text.
    const FIFTH: &str = r#"{"format":1,"open":[{"kind":"failed","node":"","site":"acme","check":"site:acme","name":"no answer","is_critical":true,"since":5},{"kind":"failed","node":"oven","site":"rival","name":"no answer","is_critical":true,"since":5}],"queue":[]}"#;
    /// Format 1 with a start in the history's time. Never rewrite this text.
    const SIXTH: &str = r#"{"format":1,"open":[{"kind":"failed","node":"nas","name":"no answer","is_critical":true,"since":5,"start":7}],"queue":[]}"#;
    /// Format 1 with an alert from a snapshot. Never rewrite this text.
    const SEVENTH: &str = r#"{"format":1,"open":[{"kind":"failed","node":"nas","name":"no answer","is_critical":true,"since":5,"is_restored":true}],"queue":[]}"#;
    /// Format 1 with the last disturbance. Never rewrite this text.
    const EIGHTH: &str = r#"{"format":1,"open":[],"queue":[],"history_time":8,"disturbed":18446744073709551615}"#;

    #[test]
    fn stored_records_are_read_whole() {
        for stored in [FIRST, SECOND, THIRD, FOURTH, FIFTH, SEVENTH, EIGHTH] {
            assert_eq!(Record::decode(stored.as_bytes()).unwrap().encode(UnixTime(0)), stored.as_bytes());
        }
        // `since` has the same time as `start`.
        let without_start = SIXTH.replace(r#","start":7"#, "");
        assert_eq!(Record::decode(SIXTH.as_bytes()).unwrap().encode(UnixTime(0)), without_start.as_bytes());
        let later = FIRST.replace(r#""format":1"#, r#""format":2"#);
        assert!(Record::decode(later.as_bytes()).unwrap_err().contains("format 2"));
        assert!(Record::decode(b"{").is_err());
    }

    #[test]
    fn only_confirmed_alerts_of_watched_hosts_and_backups_are_dropped() {
        let alert = |node: &str, check: &str| Alert {
            kind: agent_health::ProblemKind::Check,
            node: node.into(),
            check: check.into(),
            ..Alert::default()
        };
        let queued = [alert("printer", watched::CHECK)];
        let backup = Alert { kind: agent_health::ProblemKind::Backup, ..alert("server-1", "") };
        let open = vec![alert("nas", watched::CHECK), queued[0].clone(), alert("db", "disk"), backup];
        let kept = Record::new(open, &[], &queued).after_restore(1, |_| false).open;
        assert_eq!(Vec::from_iter(kept.iter().map(|alert| &alert.node)), ["printer", "db"]);
    }

    #[test]
    fn a_record_that_is_too_large_loses_outputs_and_then_asks_for_a_reset() {
        let stored = |check: usize| {
            let alert = Alert { check: "c".repeat(check), output: "o".repeat(1000), ..Alert::default() };
            let all = vec![alert; 1600];
            Record::decode(&Record::new(all.clone(), &[], &all).encode(UnixTime(9))).unwrap()
        };
        let record = stored(1);
        assert_eq!((record.open.len(), record.queue[0].alerts[0].output.len(), record.reset), (1600, 0, None));
        let record = stored(600);
        assert_eq!((record.open.len(), record.reset), (800, Some(UnixTime(9))));
    }
}

//! The alerts that the receiver has got, as a webhook that follows the manual understands them.

use std::{collections::BTreeSet, fmt, time::Duration};

use agent_tests::{
    http::{list, text},
    receiver::Receiver,
};
use serde_json::Value;

use super::{
    subject::Subject,
    truth::{NEVER, Span, Time, Truth},
};

#[derive(Default)]
pub struct Inbox {
    pub alerts: Vec<Alert>,
    /// When `alerts start over` arrived.
    pub resets: Vec<Time>,
    /// The IDs of all messages, because "a message may arrive twice with the same ID" (alerts.md).
    ids: BTreeSet<String>,
}

#[derive(PartialEq, Eq)]
pub struct Key {
    pub kind: String,
    pub node: String,
    pub check: String,
}

pub struct Alert {
    pub key: Key,
    /// From its first `firing` to its `resolved` or a reset. Empty if only its end has arrived.
    pub open: Span,
    /// When it first fired with `removed`.
    pub lost: Option<Time>,
    /// Whether a `resolved` has ended it, and not a reset.
    pub is_resolved: bool,
    /// The duration in that message.
    pub duration: Option<Duration>,
}

impl Alert {
    pub fn is_about(&self, subject: &Subject) -> bool {
        subject.matches(&self.key.kind, &self.key.node, &self.key.check)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.node, self.check)
    }
}

impl Inbox {
    /// Takes the receiver's new messages, and adds them to the timeline.
    pub fn receive(&mut self, receiver: &Receiver, truth: &mut Truth) {
        for request in receiver.requests() {
            let (time, message) = (truth.time_of(request.time), &request.body);
            if !self.ids.insert(text(message, "id").to_owned()) {
                continue;
            }
            if message["reset"] == true {
                truth.timeline.push((time, "    ALERTS start over".into()));
                self.reset(time);
            }
            for entry in list(&message["alerts"]) {
                let status = text(message, "status");
                truth.timeline.push((time, describe(status, entry)));
                self.add(time, status, entry);
            }
        }
    }

    /// Whether the problem of an open alert was resolved before.
    pub fn has_returned(&self, alert: &Alert) -> bool {
        self.alerts.iter().any(|other| other.key == alert.key && other.is_resolved)
    }

    pub fn about(&self, subject: &Subject) -> impl Iterator<Item = &Alert> {
        self.alerts.iter().filter(|alert| alert.is_about(subject))
    }

    pub fn open(&self) -> impl Iterator<Item = &Alert> {
        self.alerts.iter().filter(|alert| alert.open.end == NEVER)
    }

    fn reset(&mut self, time: Time) {
        self.resets.push(time);
        for alert in &mut self.alerts {
            alert.open.end = alert.open.end.min(time);
        }
    }

    fn add(&mut self, time: Time, status: &str, entry: &Value) {
        let key = key_of(entry);
        let known = self.alerts.iter().position(|alert| alert.key == key && alert.open.end == NEVER);
        let at = known.unwrap_or(self.alerts.len());
        if known.is_none() {
            self.alerts.push(Alert { key, open: time..NEVER, lost: None, is_resolved: false, duration: None });
        }
        let alert = &mut self.alerts[at];
        if status == "resolved" {
            alert.open.end = time;
            alert.is_resolved = true;
            alert.duration = entry["duration"].as_u64().map(Duration::from_secs);
        } else if entry["removed"] == true {
            alert.lost.get_or_insert(time);
        }
    }
}

fn key_of(entry: &Value) -> Key {
    let [kind, node, check] = ["kind", "node", "check"].map(|field| text(entry, field).to_owned());
    Key { kind, node, check }
}

fn describe(status: &str, entry: &Value) -> String {
    let mut line = format!("    ALERT {status} {}", key_of(entry));
    for flag in ["removed", "missed", "flapping"] {
        if entry[flag] == true {
            line += &format!(", {flag}");
        }
    }
    match entry["duration"].as_u64() {
        Some(seconds) => format!("{line}, after {seconds} s"),
        None => format!("{line}: {:.80}", text(entry, "output")),
    }
}

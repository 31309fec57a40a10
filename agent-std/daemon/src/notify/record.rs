//! Alerts and messages, and the format in which they are stored: JSON with the field `format`.

use std::collections::VecDeque;

use agent_base::model::is_zero;
use agent_health::{ProblemKind, Severity, Symptom};
use serde::{Deserialize, Serialize};

/// The version of the stored format.
const FORMAT: u32 = 1;
/// Outputs are cut to this many bytes, and the names of services and checks to [`NAME`].
const OUTPUT: usize = 400;
const NAME: usize = 128;

/// A symptom, as alerts follow it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Alert {
    pub kind: ProblemKind,
    pub node: String,
    /// The ID of its check. Empty for other kinds.
    #[serde(skip_serializing_if = "is_zero")]
    pub check: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub service: String,
    pub name: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub output: String,
    /// Otherwise it is a warning.
    pub is_critical: bool,
    /// When it began, in Unix milliseconds.
    pub since: u64,
    /// An earlier message has reported it as a warning.
    #[serde(skip_serializing_if = "is_zero")]
    pub was_warning: bool,
    /// It has returned so often that its end is reported late.
    #[serde(skip_serializing_if = "is_zero")]
    pub is_flapping: bool,
    /// It has ended because its node or check was removed.
    #[serde(skip_serializing_if = "is_zero")]
    pub is_removed: bool,
}

/// What tells alerts apart: kind, node and check.
pub(super) type Key = (ProblemKind, String, String);

impl Alert {
    pub fn new(symptom: &Symptom<'_>, since: u64) -> Self {
        let check = symptom.check.filter(|_| symptom.kind == ProblemKind::Check);
        Alert {
            kind: symptom.kind,
            node: symptom.node.to_owned(),
            check: check.map_or("", |check| check.id()).to_owned(),
            service: cut(symptom.service, NAME),
            name: cut(symptom.name, NAME),
            output: cut(symptom.output.trim(), OUTPUT),
            is_critical: symptom.status == Severity::Critical,
            since,
            ..Alert::default()
        }
    }

    pub fn key(&self) -> Key {
        (self.kind, self.node.clone(), self.check.clone())
    }
}

fn cut(text: &str, most: usize) -> String {
    if text.len() <= most { text.to_owned() } else { format!("{}…", &text[..text.floor_char_boundary(most)]) }
}

/// What a message says about its alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Firing,
    Resolved,
    Test,
}

/// One message for the receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Message {
    /// It stays the same if the message is sent again.
    pub id: String,
    pub status: Status,
    /// When it was created, in Unix milliseconds.
    pub time: u64,
    pub alerts: Vec<Alert>,
    /// Number of messages before this one that a full queue has dropped.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub dropped: u64,
}

impl Message {
    pub fn new(id: String, status: Status, alerts: Vec<Alert>) -> Self {
        Message { id, status, time: super::unix_millis(), alerts, dropped: 0 }
    }
}

/// What must survive a restart or a change of leader.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    format: u32,
    /// The alerts whose beginning has a message, and whose end has none yet. They have no output.
    pub open: Vec<Alert>,
    /// The messages that are not delivered yet, the oldest first.
    pub queue: VecDeque<Message>,
}

impl Record {
    pub fn new(open: Vec<Alert>, queue: VecDeque<Message>) -> Self {
        Record { format: FORMAT, open, queue }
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
mod tests {
    use super::*;

    /// Format 1. Never rewrite this text.
    const FIRST: &str = r#"{"format":1,"open":[{"kind":"failed","node":"oven","name":"no answer","is_critical":true,"since":5}],"queue":[{"id":"a","status":"resolved","time":9,"alerts":[{"kind":"check","node":"n","check":"c","service":"web","name":"HTTP","output":"500","is_critical":true,"since":7,"was_warning":true,"is_flapping":true,"is_removed":true}],"dropped":2}]}"#;

    #[test]
    fn the_first_format_is_read_whole() {
        assert_eq!(serde_json::to_string(&Record::decode(FIRST.as_bytes()).unwrap()).unwrap(), FIRST);
        let later = FIRST.replace(r#""format":1"#, r#""format":2"#);
        assert!(Record::decode(later.as_bytes()).unwrap_err().contains("format 2"));
        assert!(Record::decode(b"{").is_err());
    }
}

//! The simulation's receivers. They read only the bytes of a message, as the manual describes them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, UNIX_EPOCH},
};

use agent_base::clock::UnixTime;
use agent_config::AlertFormat;
use agent_health::DeliveryError;
use serde_json::{Value, json};

use super::EPOCH;
use crate::alerts::{
    alert::{Message, Topic},
    alertmanager::{self, Clocks},
    format::Style,
    outbox::Delivered,
    sender::Failure,
};

/// Every receiver refuses a message with this word.
pub const POISON: &str = "poison";

/// How a receiver behaves for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mood {
    Works,
    /// It refuses connections. Alertmanager also forgets all alerts.
    Down,
    /// It fails on every message, as a program does whose mail server is down.
    ProgramFails,
    /// It takes 11 s.
    Slow,
    /// It takes the message, but never answers.
    Silent,
    /// It answers 429 with `Retry-After: 45`.
    Busy,
}

impl Mood {
    pub const ALL: [Mood; 6] = [Mood::Works, Mood::Down, Mood::ProgramFails, Mood::Slow, Mood::Silent, Mood::Busy];
}

pub struct Receiver {
    format: AlertFormat,
    pub mood: Mood,
    /// In bytes.
    pub max_size: usize,
    pub requests_per_minute: usize,
    /// How far its clock is ahead, in milliseconds.
    pub ahead: i64,
    /// The titles of the messages that it has accepted.
    pub accepted: Vec<String>,
    /// The nodes of which it has heard as critical.
    pub heard: BTreeSet<String>,
    /// The sum of the field `dropped`.
    pub dropped: u64,
    /// The seconds of the last minute's requests.
    requests: VecDeque<u64>,
    ids: BTreeSet<String>,
    /// The nodes with open alerts, unless it is Alertmanager.
    open: BTreeSet<String>,
    /// Alertmanager's alerts by their labels, with their start and end in Unix milliseconds.
    alerts: BTreeMap<String, (Value, u64, u64)>,
}

impl Receiver {
    pub fn new(format: AlertFormat) -> Self {
        Receiver {
            format,
            mood: Mood::Works,
            max_size: usize::MAX,
            requests_per_minute: usize::MAX,
            ahead: 0,
            accepted: Vec::new(),
            heard: BTreeSet::new(),
            dropped: 0,
            requests: VecDeque::new(),
            ids: BTreeSet::new(),
            open: BTreeSet::new(),
            alerts: BTreeMap::new(),
        }
    }

    fn clock(&self, second: u64) -> u64 {
        (EPOCH + second * 1000).saturating_add_signed(self.ahead)
    }

    /// Returns the labels of Alertmanager's open problems.
    fn firing(&self, second: u64) -> impl Iterator<Item = &Value> {
        let open = self.alerts.values().filter(move |(_, _, end)| *end > self.clock(second));
        open.map(|(labels, ..)| labels).filter(|labels| labels["alertname"] == "LictorProblem")
    }

    /// Returns the nodes with open alerts.
    pub fn open(&self, second: u64) -> BTreeSet<String> {
        self.firing(second).map(|labels| text(labels, "node")).chain(self.open.iter().cloned()).collect()
    }

    /// Does what `deliver::send` does. Returns the seconds until its result, and that result.
    pub fn take(&mut self, style: &Style, message: &Message, second: u64, now: UnixTime) -> (u64, Delivered) {
        let fail = |cause, is_sent, retry_after: Option<u64>| {
            Err(Failure { cause, text: String::new(), is_sent, retry_after: retry_after.map(Duration::from_secs) })
        };
        self.requests.retain(|earlier| earlier + 60 > second);
        match self.mood {
            Mood::Down => {
                self.alerts.clear();
                return (0, fail(DeliveryError::ConnectionRefused, false, None));
            }
            Mood::ProgramFails => return (0, fail(DeliveryError::ProgramFailed, true, None)),
            Mood::Busy => return (0, fail(DeliveryError::Status(429), true, Some(45))),
            _ if self.requests.len() >= self.requests_per_minute => {
                return (0, fail(DeliveryError::Status(429), true, Some(self.requests[0] + 60 - second)));
            }
            _ => self.requests.push_back(second),
        }
        let (clocks, mut listed) = (Clocks::same(now), Vec::new());
        let body = style.body(message, clocks).text;
        match self.format {
            _ if body.len() > self.max_size => return (0, fail(DeliveryError::Status(413), true, None)),
            _ if body.contains(POISON) => return (0, fail(DeliveryError::Status(500), true, None)),
            AlertFormat::Alertmanager if message.topic == Topic::Reset => {
                let list: Value = self.firing(second).map(|labels| json!({"labels": labels})).collect();
                listed = alertmanager::listed(list.to_string().as_bytes(), "dc1").unwrap();
            }
            AlertFormat::Alertmanager => {
                self.put(&body, second);
                let date = self.clock(second) / 1000 * 1000;
                if let Some(clocks) = clocks.corrected(UnixTime(date)).filter(|_| self.mood != Mood::Silent) {
                    self.put(&style.body(message, clocks).text, second);
                }
            }
            AlertFormat::Json => self.read_json(&serde_json::from_str(&body).unwrap()),
            _ => self.read_text(&text(&serde_json::from_str(&body).unwrap(), "text")),
        }
        match self.mood {
            Mood::Silent => (30, fail(DeliveryError::Timeout, true, None)),
            mood => (if mood == Mood::Slow { 11 } else { 0 }, Ok(listed)),
        }
    }

    fn read_json(&mut self, message: &Value) {
        if !self.ids.insert(text(message, "id")) {
            return;
        }
        self.accepted.push(text(message, "title"));
        self.dropped += message["dropped"].as_u64().unwrap();
        if message["reset"] == true {
            self.open.clear();
        }
        for alert in message["alerts"].as_array().unwrap() {
            self.note(text(alert, "node"), message["status"] == "firing", alert["severity"] == "critical");
        }
    }

    fn read_text(&mut self, message: &str) {
        assert!(message.len() <= 2000, "Discord would refuse {message}");
        self.accepted.push(message.lines().next().unwrap().to_owned());
        if message.starts_with("Lictor dc1: alerts start over") {
            self.open.clear();
        }
        for (word, rest) in message.lines().filter_map(|line| line.split_once(" check of ")) {
            let node = rest.split(' ').next().unwrap().to_owned();
            self.note(node, ["CRITICAL", "WARNING"].contains(&word), word.ends_with("CRITICAL"));
        }
    }

    fn note(&mut self, node: String, is_open: bool, is_critical: bool) {
        self.heard.extend(is_critical.then(|| node.clone()));
        if is_open {
            self.open.insert(node);
        } else {
            self.open.remove(&node);
        }
    }

    /// As in Alertmanager 0.25: an alert replaces the stored one, but if their times overlap, only an end that has passed
    /// can shorten it.
    fn put(&mut self, body: &str, second: u64) {
        self.accepted.push(String::new());
        for alert in serde_json::from_str::<Vec<Value>>(body).unwrap() {
            let [mut start, mut end] = ["startsAt", "endsAt"].map(|name| {
                let time = humantime::parse_rfc3339(&text(&alert, name)).unwrap();
                time.duration_since(UNIX_EPOCH).unwrap().as_secs() * 1000
            });
            assert!(start <= end, "Alertmanager would refuse {alert}");
            let labels = &alert["labels"];
            self.heard.extend((labels["severity"] == "critical").then(|| text(labels, "node")));
            if let Some(&(_, old_start, old_end)) = self.alerts.get(&labels.to_string())
                && [start, end].iter().any(|time| old_start < *time && *time < old_end)
            {
                start = start.min(old_start);
                end = if end > self.clock(second) { end.max(old_end) } else { end };
            }
            self.alerts.insert(labels.to_string(), (labels.clone(), start, end));
        }
    }
}

fn text(value: &Value, field: &str) -> String {
    value[field].as_str().unwrap_or_default().to_owned()
}

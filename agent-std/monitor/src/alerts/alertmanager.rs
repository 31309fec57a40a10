//! Alertmanager's API, version 2.
//!
//! Alertmanager tells alerts apart by their labels, and ends one only if `endsAt` has passed on its own clock. It merges an
//! earlier `endsAt` that is still in its future into the later one, and so keeps firing.

use std::{collections::BTreeMap, time::Duration};

use agent_base::{clock::UnixTime, text::one_line};
use agent_health::{ProblemKind, Severity};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    alert::{Alert, Level, Message, Topic},
    backlog::REPEAT_ENDS,
    format::{REMOVED, Style, at_site, severity, subject, time, with_link},
};

/// Alertmanager ends an alert by itself at this time after it was last sent. Its default of five minutes
/// would resolve all alerts of a site that goes dark.
const VALIDITY: Duration = Duration::from_secs(30 * 24 * 3600);
/// The same for a test and for a notice.
const NOTICE_VALIDITY: Duration = Duration::from_secs(5 * 60);
/// Its clock may be this far ahead before a message is sent again with its time.
const TOLERANCE: Duration = Duration::from_secs(60);
const PROBLEM: &str = "LictorProblem";

/// The current time, by this server's clock and by Alertmanager's.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    pub own: UnixTime,
    pub receiver: UnixTime,
}

impl Clocks {
    /// Assumes that both are the same.
    pub fn same(now: UnixTime) -> Self {
        Clocks { own: now, receiver: UnixTime(now.0 / 1000 * 1000) }
    }

    /// Takes the header `Date` of a response. Returns the clocks with which the message must be sent again, if any.
    pub fn corrected(self, date: UnixTime) -> Option<Self> {
        (!(self.receiver..self.receiver + TOLERANCE).contains(&date)).then_some(Clocks { receiver: date, ..self })
    }

    /// Converts a time of the past. One in the future is from another leader's clock.
    fn convert(self, own: UnixTime) -> UnixTime {
        self.receiver - self.own.since(own)
    }
}

pub(super) fn body(style: &Style, message: &Message, clocks: Clocks) -> Value {
    let one = |name: &str, alert: &Alert, is_critical, end: UnixTime| {
        let mut labels = json!({
            "alertname": name, "datacenter": style.datacenter, "kind": alert.kind, "severity": severity(is_critical),
        });
        let names =
            [("node", &alert.node), ("site", &alert.site), ("service", &alert.service), ("check", &alert.check)];
        for (label, value) in names {
            if !value.is_empty() {
                labels[label] = value.as_str().into();
            }
        }
        let place = if alert.node.is_empty() { String::new() } else { format!(" on {}", alert.node) };
        let output = match message.topic {
            Topic::Removed => REMOVED,
            Topic::Firing if alert.is_silenced => "it is silenced in Lictor, and has not recovered",
            _ => &alert.output,
        };
        let annotations =
            json!({"summary": one_line(&(subject(alert) + &place + &at_site(alert))), "description": one_line(output)});
        // It refuses an alert that ends before it starts.
        let start = clocks.convert(alert.since).min(end);
        let fields =
            json!({"labels": labels, "annotations": annotations, "startsAt": time(start), "endsAt": time(end)});
        with_link(fields, "generatorURL", style.link_to(std::slice::from_ref(alert)))
    };
    let mut all = Vec::new();
    for alert in &message.alerts {
        let changed = clocks.convert(alert.changed);
        let (name, end) = match message.topic {
            // Alertmanager would remind people of an open alert.
            Topic::Firing if alert.is_silenced => (PROBLEM, clocks.receiver),
            Topic::Firing => (PROBLEM, clocks.receiver + VALIDITY),
            Topic::Test => ("LictorTest", clocks.receiver + NOTICE_VALIDITY),
            _ => (PROBLEM, changed),
        };
        // The severity is a label, so the warning is another alert.
        let is_long_over = message.is_repeat && clocks.own.distance(alert.changed) > REPEAT_ENDS;
        if alert.level == Level::Escalated && !is_long_over {
            all.push(one(name, alert, false, changed));
        }
        all.push(one(name, alert, alert.is_critical(), end));
    }
    // It notifies nobody of an alert that arrives as ended.
    if message.topic == Topic::Missed || message.dropped > 0 {
        let alerts = if message.topic == Topic::Missed { message.alerts.clone() } else { Vec::new() };
        let topic = if alerts.is_empty() { Topic::Skipped } else { Topic::Missed };
        let summary = Message { topic, alerts, ..*message };
        let (name, output) = (style.title(&summary), style.text(&summary).replace('\n', "; "));
        let notice = Alert { kind: ProblemKind::Delivery, name, output, since: clocks.own, ..Alert::default() };
        let is_critical = summary.alerts.iter().any(|alert| alert.is_critical());
        let mut notice = one("LictorMissed", &notice, is_critical, clocks.receiver + NOTICE_VALIDITY);
        notice["labels"]["id"] = message.id().into();
        all.push(notice);
    }
    all.into()
}

/// Reads the response to a GET request, and returns the open alerts of `datacenter`.
///
/// # Errors
/// It is not a list of alerts.
pub fn listed(response: &[u8], datacenter: &str) -> Result<Vec<Alert>, serde_json::Error> {
    #[derive(Deserialize)]
    struct Listed {
        labels: BTreeMap<String, String>,
    }
    let own = serde_json::from_slice::<Vec<Listed>>(response)?.into_iter().filter_map(|Listed { labels }| {
        let label = |name: &str| labels.get(name).cloned().unwrap_or_default();
        let kind: ProblemKind = serde_json::from_value(label("kind").into()).ok()?;
        (label("alertname") == PROBLEM && label("datacenter") == datacenter).then(|| Alert {
            kind,
            node: label("node"),
            site: label("site"),
            check: label("check"),
            service: label("service"),
            name: kind.title().to_owned(),
            level: Severity::parse(&label("severity")).into(),
            ..Alert::default()
        })
    });
    Ok(own.collect())
}

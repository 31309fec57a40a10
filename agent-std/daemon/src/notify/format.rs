//! The formats of messages. Names and outputs stay text in each: they are never markup, a mention or a header.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use agent_base::{
    model::{CRITICAL, WARNING},
    text::one_line,
};
use agent_config::AlertFormat;
use serde_json::{Value, json};

use super::record::{Alert, Message, Status};

/// Maximum length of the lines about alerts in bytes. ntfy turns a message of more than 4,096 into an attachment.
const MAX_TEXT: usize = 3500;
/// Maximum number of nodes that a line names.
const NAMED: usize = 10;
/// Alertmanager ends an alert by itself at this time after it was last sent. Its default of five minutes would resolve all
/// alerts of a site that goes dark.
const VALIDITY: u64 = 30 * 24 * 3600 * 1000;
/// The same for a test, in milliseconds.
const TEST_VALIDITY: u64 = 5 * 60 * 1000;
/// The last time that RFC 3339 can express, in Unix milliseconds.
const LAST_TIME: u64 = 253_402_300_799_000;

/// A message in one format.
pub(super) struct Body {
    pub text: String,
    /// The headers of HTTP. None of them has a user's text.
    pub headers: Vec<(&'static str, String)>,
}

pub(super) fn body(format: AlertFormat, datacenter: &str, message: &Message) -> Body {
    let (title, lines) = (title(datacenter, message), lines(message));
    let mut headers = vec![("Content-Type", "application/json".to_owned())];
    let text = match format {
        AlertFormat::Json => json!({
            "id": message.id, "status": message.status, "time": time(message.time), "datacenter": datacenter,
            "title": title, "text": lines, "dropped": message.dropped,
            "alerts": message.alerts.iter().map(as_json).collect::<Value>(),
        })
        .to_string(),
        AlertFormat::Text => {
            let (priority, tag) = match message.status {
                Status::Firing if message.alerts.iter().any(|alert| alert.is_critical) => ("high", "rotating_light"),
                Status::Firing => ("default", "warning"),
                Status::Resolved | Status::Test => ("default", "white_check_mark"),
            };
            let own = [
                ("Content-Type", "text/plain; charset=utf-8"),
                ("Title", &title),
                ("Priority", priority),
                ("Tags", tag),
            ];
            headers = own.map(|(name, value)| (name, value.to_owned())).into();
            format!("{lines}\n{}", footer(message))
        }
        AlertFormat::Slack => {
            let text = format!("{title}\n{lines}\n{}", footer(message));
            let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            json!({"text": text, "mrkdwn": false, "parse": "none", "unfurl_links": false, "unfurl_media": false})
                .to_string()
        }
        AlertFormat::Alertmanager => for_alertmanager(datacenter, message).to_string(),
    };
    headers.extend((!message.id.is_empty()).then(|| ("Idempotency-Key", message.id.clone())));
    Body { text, headers }
}

fn title(datacenter: &str, message: &Message) -> String {
    let problems = match message.alerts.len() {
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    };
    match message.status {
        Status::Firing => format!("Lictor {datacenter}: {problems}"),
        Status::Resolved => format!("Lictor {datacenter}: {problems} ended"),
        Status::Test => format!("Lictor {datacenter}: test"),
    }
}

fn footer(message: &Message) -> String {
    format!("{}, ID {}", time(message.time), message.id)
}

/// Returns a line for each cause, the most severe first.
fn lines(message: &Message) -> String {
    let mut causes: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for alert in &message.alerts {
        let (word, output) = match message.status {
            Status::Firing if alert.is_critical => ("CRITICAL", alert.output.as_str()),
            Status::Firing => ("WARNING", alert.output.as_str()),
            Status::Resolved if alert.is_removed => ("REMOVED", "it is no longer in the catalog"),
            Status::Resolved => ("RESOLVED", ""),
            Status::Test => ("TEST", alert.output.as_str()),
        };
        let nodes = causes.entry((word, alert.kind, subject(alert), output, alert.is_flapping)).or_default();
        nodes.extend(Some(alert.node.as_str()).filter(|node| !node.is_empty() && nodes.last() != Some(node)));
    }
    let mut lines = Vec::new();
    let (mut length, all) = (0, causes.len());
    for ((word, _, subject, output, is_flapping), nodes) in causes {
        let place = match nodes.len() {
            0 => String::new(),
            1..=NAMED => format!(" on {}", nodes.join(", ")),
            count => format!(" on {} and {} more", nodes[..NAMED].join(", "), count - NAMED),
        };
        let (note, colon) = (if is_flapping { " (flapping)" } else { "" }, if output.is_empty() { "" } else { ": " });
        let mut line = one_line(&format!("{word} {subject}{place}{note}{colon}{output}"));
        line.truncate(line.floor_char_boundary(MAX_TEXT - 1));
        length += line.len() + 1;
        if length > MAX_TEXT {
            lines.push(format!("and {} more causes: see `lictor status`", all - lines.len()));
            break;
        }
        lines.push(line);
    }
    lines.extend(dropped(message));
    lines.join("\n")
}

fn dropped(message: &Message) -> Option<String> {
    let count = message.dropped;
    (count > 0).then(|| format!("Earlier messages that were dropped from the full queue: {count}. See `lictor status`"))
}

fn subject(alert: &Alert) -> String {
    if alert.service.is_empty() { alert.name.clone() } else { format!("{}: {}", alert.service, alert.name) }
}

fn severity(is_critical: bool) -> &'static str {
    if is_critical { CRITICAL } else { WARNING }
}

fn as_json(alert: &Alert) -> Value {
    let Alert { kind, node, check, service, name, output, is_flapping, is_removed, .. } = alert;
    json!({
        "kind": kind, "severity": severity(alert.is_critical), "node": node, "service": service, "check": check,
        "name": name, "output": output, "since": time(alert.since), "flapping": is_flapping, "removed": is_removed,
    })
}

/// Alertmanager tells alerts apart by their labels, so one whose severity rises ends, and another one begins.
fn for_alertmanager(datacenter: &str, message: &Message) -> Value {
    let now = super::unix_millis().max(message.time);
    let one = |alert: &Alert, is_critical, end: u64| {
        let name = if message.status == Status::Test { "LictorTest" } else { "LictorProblem" };
        let mut labels = json!({
            "alertname": name, "datacenter": datacenter, "kind": alert.kind, "severity": severity(is_critical),
        });
        for (label, value) in [("node", &alert.node), ("service", &alert.service), ("check", &alert.check)] {
            if !value.is_empty() {
                labels[label] = value.as_str().into();
            }
        }
        let place = if alert.node.is_empty() { String::new() } else { format!(" on {}", alert.node) };
        let output = if alert.is_removed { "it is no longer in the catalog" } else { &alert.output };
        let annotations = json!({"summary": one_line(&(subject(alert) + &place)), "description": one_line(output)});
        // It refuses an alert that ends before it starts, and the clocks of two leaders may differ.
        let start = time(alert.since.min(message.time));
        json!({"labels": labels, "annotations": annotations, "startsAt": start, "endsAt": time(end)})
    };
    let mut all = Vec::new();
    for alert in &message.alerts {
        if alert.was_warning && message.status == Status::Firing && !message.id.is_empty() {
            all.push(one(alert, false, message.time));
        }
        all.push(one(
            alert,
            alert.is_critical,
            match message.status {
                Status::Firing => now + VALIDITY,
                Status::Resolved => message.time,
                Status::Test => now + TEST_VALIDITY,
            },
        ));
    }
    all.extend(dropped(message).map(|output| {
        let kind = agent_health::ProblemKind::Delivery;
        let alert = Alert { kind, name: kind.title().to_owned(), output, since: message.time, ..Alert::default() };
        one(&alert, false, now + TEST_VALIDITY)
    }));
    all.into()
}

fn time(unix_millis: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_millis.min(LAST_TIME))).to_string()
}

#[cfg(test)]
mod tests {
    use agent_health::ProblemKind;

    use super::*;

    const HOSTILE: &str = "<!channel> & \"x\"\r\nTitle: y\u{1b}[2J";

    fn message(status: Status, alerts: Vec<Alert>) -> Message {
        Message { id: "id-1".into(), status, time: 60_000, alerts, dropped: 0 }
    }

    fn check(node: &str, output: &str) -> Alert {
        let [node, check, service, name, output] = [node, "c", "web", "HTTP", output].map(str::to_owned);
        Alert { node, check, service, name, output, is_critical: true, ..Alert::default() }
    }

    #[test]
    fn names_and_outputs_stay_text() {
        let message = message(Status::Firing, vec![check(HOSTILE, HOSTILE)]);
        let of = |format| body(format, "dc1", &message);
        let json = |format| serde_json::from_str::<Value>(&of(format).text).unwrap();
        assert_eq!(json(AlertFormat::Json)["alerts"][0]["output"], HOSTILE);
        assert_eq!(json(AlertFormat::Alertmanager)[0]["labels"]["node"], HOSTILE);
        let slack = json(AlertFormat::Slack);
        assert!(
            slack["mrkdwn"] == false && slack["text"].as_str().unwrap().contains("&lt;!channel&gt; &amp;"),
            "{slack}"
        );
        let Body { text, headers } = of(AlertFormat::Text);
        assert_eq!((text.lines().count(), text.contains(['\r', '\u{1b}'])), (2, false), "{text}");
        assert!(
            headers.contains(&("Title", "Lictor dc1: 1 problem".into())) && !format!("{headers:?}").contains("channel")
        );
    }

    #[test]
    fn only_equal_causes_share_a_line_and_a_long_text_says_what_it_leaves_out() {
        let failed = |n| Alert {
            kind: ProblemKind::Failed,
            name: "no answer".into(),
            service: "".into(),
            ..check(&format!("b{n}"), "")
        };
        let alerts = (0..200).map(failed).chain([check("smoke", "smoke"), check("door", "battery")]).collect();
        assert_eq!(
            lines(&message(Status::Firing, alerts)),
            "CRITICAL no answer on b0, b1, b2, b3, b4, b5, b6, b7, b8, b9 and 190 more\n\
             CRITICAL web: HTTP on door: battery\nCRITICAL web: HTTP on smoke: smoke"
        );
        let many = Message {
            dropped: 4,
            ..message(Status::Firing, (0..500).map(|n| check("n", &format!("{n:300}"))).collect())
        };
        let text = body(AlertFormat::Text, "dc1", &many).text;
        assert!(text.len() < 4096 && text.contains("and 490 more causes") && text.contains("full queue: 4"), "{text}");
        let ended = message(Status::Resolved, vec![check("a", "500"), Alert { is_removed: true, ..check("b", "500") }]);
        assert_eq!(lines(&ended), "REMOVED web: HTTP on b: it is no longer in the catalog\nRESOLVED web: HTTP on a");
    }

    #[test]
    fn alertmanager_ends_the_warning_of_an_alert_that_is_critical_now() {
        let alerts =
            for_alertmanager("dc1", &message(Status::Firing, vec![Alert { was_warning: true, ..check("a", "") }]));
        let shown = [0, 1].map(|at| (alerts[at]["labels"]["severity"].as_str(), alerts[at]["endsAt"] == time(60_000)));
        assert_eq!(shown, [(Some(WARNING), true), (Some(CRITICAL), false)]);
    }
}

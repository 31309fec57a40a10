//! The formats of messages. Names and outputs stay text in each: they are never markup, a mention or a header.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use agent_base::{
    clock::UnixTime,
    model::{CRITICAL, WARNING},
    text::one_line,
    time::span,
};
use agent_config::{AlertFormat, Settings};
use serde_json::{Value, json};

use super::{
    alert::{Alert, MAX_OUTPUT, Message, Topic, cut},
    alertmanager::{self, Clocks},
    links::MAX_LINK,
};

/// Maximum length of the lines about alerts in bytes. With the other lines, a text stays below Discord's 2,000 characters.
const MAX_TEXT: usize = 1600;
/// The lengths to which outputs are cut, in bytes. A text has the first one with which all its causes fit.
const OUTPUTS: [usize; 3] = [MAX_OUTPUT + "…".len(), 80, 0];
/// Maximum number of nodes that a line names.
const NAMED: usize = 10;
/// The last time that RFC 3339 can express, in Unix milliseconds.
const LAST_TIME: u64 = 253_402_300_799_000;
/// What is shown instead of the output of an alert that has ended without a recovery.
pub const REMOVED: &str = "it was still failing when it left the catalog";

/// How this server writes messages.
#[derive(Clone, Debug)]
pub struct Style {
    pub format: AlertFormat,
    pub datacenter: String,
    /// The start page of the web UI, if `lictor.ui_url` is set. It ends with a slash.
    pub ui: Option<String>,
}

/// A message in one format.
pub struct Body {
    pub text: String,
    /// The headers of HTTP. None of them has a user's text, except for a percent-encoded name in a link.
    pub headers: Vec<(&'static str, String)>,
}

impl Style {
    pub fn new(format: AlertFormat, settings: &Settings) -> Self {
        let ui = settings.web.ui.url.as_ref().map(|url| url.start.clone());
        Style { format, datacenter: settings.datacenter.clone(), ui }
    }

    /// Maximum length of the lines about alerts, in bytes.
    fn room(&self) -> usize {
        if self.ui.is_some() { MAX_TEXT - MAX_LINK } else { MAX_TEXT }
    }

    /// Whether messages have only the text, and no entry for each alert.
    pub fn is_text(&self) -> bool {
        matches!(self.format, AlertFormat::Text | AlertFormat::Slack)
    }

    /// Whether the message has at most `limit` bytes, and names all its causes.
    pub fn fits(&self, message: &Message, limit: usize) -> bool {
        (!self.is_text() || length(&lines(message, 0, self.room())) <= self.room()) && self.size(message) <= limit
    }

    /// Returns the size of its body in bytes.
    pub fn size(&self, message: &Message) -> usize {
        self.body(message, Clocks::same(message.time)).text.len()
    }

    pub fn body(&self, message: &Message, clocks: Clocks) -> Body {
        let (id, title) = (message.id(), self.title(message));
        let link = self.link(message);
        let link_line = link.as_ref().map(|link| format!("{link}\n")).unwrap_or_default();
        let signed = || format!("{}\n{link_line}{}, ID {id}", self.text(message), time(message.time));
        let mut headers = vec![("Content-Type", "application/json".to_owned())];
        let text = match self.format {
            AlertFormat::Json => {
                let linked = |alert| with_link(as_json(alert), "url", self.link_to(std::slice::from_ref(alert)));
                let fields = json!({
                    "id": id, "status": message.topic.status(), "time": time(message.time), "datacenter": self.datacenter,
                    "title": title, "text": self.text(message), "dropped": message.dropped,
                    "reset": message.topic == Topic::Reset, "alerts": message.alerts.iter().map(linked).collect::<Value>(),
                });
                with_link(fields, "url", link).to_string()
            }
            AlertFormat::Text => {
                let is_critical = message.alerts.iter().any(|alert| alert.is_critical());
                let (priority, tag) = match message.topic {
                    Topic::Firing if is_critical => ("high", "rotating_light"),
                    Topic::Recovered | Topic::Test => ("default", "white_check_mark"),
                    _ => ("default", "warning"),
                };
                let own = [
                    ("Content-Type", "text/plain; charset=utf-8"),
                    ("Title", &title),
                    ("Priority", priority),
                    ("Tags", tag),
                ];
                headers = own.map(|(name, value)| (name, value.to_owned())).into();
                headers.extend(link.map(|link| ("Click", link)));
                signed()
            }
            AlertFormat::Slack => {
                let text = format!("{title}\n{}", signed());
                let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                json!({"text": text, "mrkdwn": false, "parse": "none", "unfurl_links": false, "unfurl_media": false})
                    .to_string()
            }
            AlertFormat::Alertmanager => alertmanager::body(self, message, clocks).to_string(),
        };
        headers.extend((!message.is_repeat).then_some(("Idempotency-Key", id)));
        Body { text, headers }
    }

    pub fn title(&self, message: &Message) -> String {
        let problems = match message.alerts.len() {
            1 => "1 problem".to_owned(),
            count => format!("{count} problems"),
        };
        let what = match message.topic {
            Topic::Firing => problems,
            Topic::Recovered => format!("{problems} ended"),
            Topic::Removed => format!("{problems} removed, not recovered"),
            Topic::Missed => format!("{problems} began and ended"),
            Topic::Skipped => "alerts were skipped".to_owned(),
            Topic::Reset => "alerts start over".to_owned(),
            Topic::Test => "test".to_owned(),
        };
        format!("Lictor {}: {what}", self.datacenter)
    }

    /// Returns the text without its title.
    pub fn text(&self, message: &Message) -> String {
        let mut shown = Vec::new();
        for limit in OUTPUTS {
            shown = lines(message, limit, self.room());
            if length(&shown) <= self.room() {
                break;
            }
        }
        let (all, mut total) = (shown.len(), 0);
        shown.retain(|line| {
            total += line.len() + 1;
            total <= self.room()
        });
        if shown.len() < all {
            shown.push(format!("and {} more causes: see `lictor status`", all - shown.len()));
        }
        match message.topic {
            Topic::Missed => {
                let first = time(message.alerts.iter().map(|alert| alert.since).min().unwrap_or(message.time));
                shown.push(format!("This began at {first} or later, and ended before an alert could be delivered"));
            }
            Topic::Reset => shown.push(
                "The record of earlier alerts is incomplete, for example after a restore. All alerts that are still \
                 open are sent again now. Any other one is over"
                    .to_owned(),
            ),
            _ => {}
        }
        if message.dropped > 0 {
            let count = message.dropped;
            shown.push(format!("Alerts that could not be delivered and were skipped: {count}. See `lictor status`"));
        }
        shown.join("\n")
    }
}

/// Adds a link to a JSON object, if there is one.
pub fn with_link(mut object: Value, field: &str, link: Option<String>) -> Value {
    if let Some(link) = link {
        object[field] = link.into();
    }
    object
}

fn length(lines: &[String]) -> usize {
    lines.iter().map(|line| line.len() + 1).sum()
}

/// Returns a line for each cause, the most severe first. Outputs are cut to `limit` bytes, and lines to fit into `room`.
fn lines(message: &Message, limit: usize, room: usize) -> Vec<String> {
    let mut causes: BTreeMap<_, (Vec<&str>, Vec<u64>)> = BTreeMap::new();
    for alert in &message.alerts {
        let (word, output) = match (message.topic, alert.is_critical()) {
            (Topic::Recovered, _) => ("RESOLVED", ""),
            (Topic::Removed, _) => ("REMOVED", REMOVED),
            (Topic::Missed, _) if alert.is_removed() => ("REMOVED", REMOVED),
            (Topic::Missed, true) => ("WAS CRITICAL", alert.output.as_str()),
            (Topic::Missed, false) => ("WAS WARNING", alert.output.as_str()),
            (Topic::Test, _) => ("TEST", alert.output.as_str()),
            (_, true) => ("CRITICAL", alert.output.as_str()),
            (_, false) => ("WARNING", alert.output.as_str()),
        };
        let output = if limit == 0 { String::new() } else { cut(output, limit) };
        // The duration in a line must hold for all its nodes.
        let has_duration = alert.lasted().is_some();
        let cause = (word, alert.kind, subject(alert), output, alert.is_flapping, at_site(alert), has_duration);
        let (nodes, lasted) = causes.entry(cause).or_default();
        lasted.extend(alert.lasted());
        let is_named = alert.check == agent_base::watched::CHECK && alert.node == alert.service;
        if !is_named {
            nodes.extend(Some(alert.node.as_str()).filter(|node| !node.is_empty() && nodes.last() != Some(node)));
        }
    }
    let lines = causes.into_iter().map(|((word, _, subject, output, is_flapping, site, _), (nodes, lasted))| {
        let place = match nodes.len() {
            0 => String::new(),
            1..=NAMED => format!(" on {}", nodes.join(", ")),
            count => format!(" on {} and {} more", nodes[..NAMED].join(", "), count - NAMED),
        };
        let after = match [lasted.iter().min(), lasted.iter().max()].map(|it| Some(span(Duration::from_secs(*it?)))) {
            [Some(least), Some(most)] if least == most => format!(" after {most}"),
            [Some(least), Some(most)] => format!(" after {least} to {most}"),
            _ => String::new(),
        };
        let (note, colon) = (if is_flapping { " (flapping)" } else { "" }, if output.is_empty() { "" } else { ": " });
        let mut line = one_line(&format!("{word} {subject}{place}{site}{after}{note}{colon}{output}"));
        line.truncate(line.floor_char_boundary(room - 1));
        line
    });
    lines.collect()
}

pub fn subject(alert: &Alert) -> String {
    if alert.service.is_empty() { alert.name.clone() } else { format!("{}: {}", alert.service, alert.name) }
}

/// Returns the words that name the site of an alert, with a space in front, or nothing without a site.
pub fn at_site(alert: &Alert) -> String {
    if alert.site.is_empty() { String::new() } else { format!(" at the site {}", alert.site) }
}

pub fn severity(is_critical: bool) -> &'static str {
    if is_critical { CRITICAL } else { WARNING }
}

fn as_json(alert: &Alert) -> Value {
    let Alert { kind, node, check, service, name, output, is_flapping, .. } = alert;
    json!({
        "kind": kind, "severity": severity(alert.is_critical()), "node": node, "site": alert.site, "service": service, "check": check,
        "name": name, "output": output, "since": time(alert.since), "flapping": is_flapping, "removed": alert.is_removed(),
        "missed": alert.is_missed(), "duration": alert.lasted(),
    })
}

/// Returns a time in RFC 3339.
pub fn time(unix: UnixTime) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix.0.min(LAST_TIME))).to_string()
}

#[cfg(test)]
mod tests {
    use agent_health::ProblemKind;

    use super::*;
    use crate::alerts::alert::{End, EndCause, Level, Phase};

    const HOSTILE: &str = "<!channel> & \"x\"\r\nTitle: y\u{1b}[2J";

    fn style(format: AlertFormat) -> Style {
        Style { format, datacenter: "dc1".into(), ui: None }
    }

    fn body(format: AlertFormat, topic: Topic, alerts: Vec<Alert>) -> Body {
        style(format).body(&Message::new(topic, alerts, 0), Clocks::same(UnixTime(60_000)))
    }

    fn check(node: &str, output: &str) -> Alert {
        let [node, check, service, name, output] = [node, "c", "web", "HTTP", output].map(str::to_owned);
        Alert {
            node,
            check,
            service,
            name,
            output,
            level: Level::Critical,
            changed: UnixTime(60_000),
            ..Alert::default()
        }
    }

    #[test]
    fn names_and_outputs_stay_text() {
        let of = |format| body(format, Topic::Firing, vec![check(HOSTILE, HOSTILE)]);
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
    fn only_equal_causes_share_a_line() {
        let failed = |n| Alert {
            kind: ProblemKind::Failed,
            name: "no answer".into(),
            service: "".into(),
            ..check(&format!("b{n}"), "")
        };
        let alerts = (0..200).map(failed).chain([check("smoke", "smoke"), check("door", "battery")]).collect();
        assert_eq!(
            style(AlertFormat::Text).text(&Message::new(Topic::Firing, alerts, 0)),
            "CRITICAL no answer on b0, b1, b2, b3, b4, b5, b6, b7, b8, b9 and 190 more\n\
             CRITICAL web: HTTP on door: battery\nCRITICAL web: HTTP on smoke: smoke"
        );
    }

    #[test]
    fn a_long_text_cuts_outputs_first_and_says_what_it_leaves_out() {
        let (slack, json) = (style(AlertFormat::Slack), style(AlertFormat::Json));
        let message = |count: usize| {
            let one = |n| Alert { name: format!("check {n:03}"), ..check("n", &"x".repeat(300)) };
            Message::new(Topic::Missed, (0..count).map(one).collect(), 4)
        };
        let first = |count| slack.text(&message(count)).lines().next().unwrap().matches('x').count();
        assert_eq!([first(4), first(12), first(40)], [300, 80, 0]);
        assert!(slack.fits(&message(40), usize::MAX));
        assert!(!slack.fits(&message(500), usize::MAX));
        assert!(json.fits(&message(500), usize::MAX));
        let text =
            serde_json::from_str::<Value>(&slack.body(&message(500), Clocks::same(UnixTime(0))).text).unwrap()["text"]
                .take();
        let text = text.as_str().unwrap();
        assert!(text.len() < 2000, "{text}");
        assert!(text.contains("and 452 more causes"), "{text}");
        assert!(text.contains("were skipped: 4"), "{text}");
    }

    #[test]
    fn an_end_says_how_long_the_problem_has_lasted() {
        let ended = |node, seconds| Alert {
            phase: Phase::Ended(End { cause: EndCause::Recovery, seconds }),
            ..check(node, "500")
        };
        let text = |alerts| style(AlertFormat::Text).text(&Message::new(Topic::Recovered, alerts, 0));
        assert_eq!(text(vec![ended("a", 750)]), "RESOLVED web: HTTP on a after 12 min");
        assert_eq!(text(vec![ended("a", 750), ended("b", 45)]), "RESOLVED web: HTTP on a, b after 45 s to 12 min");
        let with_unknown = text(vec![ended("a", 0), ended("b", 45)]);
        assert_eq!(with_unknown, "RESOLVED web: HTTP on a\nRESOLVED web: HTTP on b after 45 s");
        assert_eq!(as_json(&ended("a", 750))["duration"], 750);
    }

    #[test]
    fn alertmanager_gets_the_end_of_a_silenced_alert() {
        let body = body(AlertFormat::Alertmanager, Topic::Firing, vec![Alert { is_silenced: true, ..check("a", "") }]);
        assert_eq!(serde_json::from_str::<Value>(&body.text).unwrap()[0]["endsAt"], time(UnixTime(60_000)));
    }

    #[test]
    fn a_removal_does_not_look_like_a_recovery() {
        let Body { text, headers } = body(
            AlertFormat::Text,
            Topic::Removed,
            vec![Alert { phase: Phase::Ended(End { cause: EndCause::Removal, seconds: 0 }), ..check("b", "500") }],
        );
        assert!(text.starts_with("REMOVED web: HTTP on b: it was still failing"), "{text}");
        assert_eq!([&headers[1].1, &headers[3].1], ["Lictor dc1: 1 problem removed, not recovered", "warning"]);
    }

    #[test]
    fn alertmanager_ends_the_warning_of_an_alert_that_is_critical_now() {
        let body =
            body(AlertFormat::Alertmanager, Topic::Firing, vec![Alert { level: Level::Escalated, ..check("a", "") }]);
        let alerts: Value = serde_json::from_str(&body.text).unwrap();
        let shown = [0, 1]
            .map(|at| (alerts[at]["labels"]["severity"].as_str(), alerts[at]["endsAt"] == time(UnixTime(60_000))));
        assert_eq!(shown, [(Some(WARNING), true), (Some(CRITICAL), false)]);
    }
}

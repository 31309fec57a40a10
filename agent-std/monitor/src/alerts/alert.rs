//! Alerts, and the messages that report them.

use agent_base::{
    clock::UnixTime,
    model::{SERF_HEALTH, StoredEntry},
    name_case::fold,
    site,
    text::hex,
};
use agent_health::{ProblemKind, Severity, Symptom};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::record::StoredAlert;

/// Outputs are cut to this many bytes, and the names of services and checks to [`MAX_NAME`].
pub const MAX_OUTPUT: usize = 400;
const MAX_NAME: usize = 128;
/// Length of a name in the short form, in bytes.
const SHORT_NAME: usize = 40;

/// A symptom, as alerts follow it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredAlert", into = "StoredAlert")]
pub struct Alert {
    pub kind: ProblemKind,
    pub node: String,
    /// The site of its node, in lower case. Without a node, it is the site that is offline.
    pub site: String,
    /// The ID of its check, or the [`site::selector`] of a site that is offline. Empty for other kinds.
    pub check: String,
    pub service: String,
    pub name: String,
    pub output: String,
    pub level: Level,
    pub phase: Phase,
    /// When it began.
    pub since: UnixTime,
    /// When its latest beginning or end became due.
    pub changed: UnixTime,
    /// It has returned so often that its end is reported late.
    pub is_flapping: bool,
    /// A silence covers it. An open alert keeps this mark until it ends, or is sent again after the silence.
    pub is_silenced: bool,
    /// Its end has no duration, because a clock has stepped, a disk was full or a snapshot was restored since it began.
    pub is_untimed: bool,
    /// For the alert about too many problems: the number of critical ones that it stands for.
    pub hidden: usize,
    /// If several servers report it: a text that they agree on, from which the IDs of its messages derive.
    pub outage: String,
}

/// How severe an alert is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Warning,
    Critical,
    /// It is critical, and an earlier message has reported it as a warning.
    Escalated,
}

impl From<Severity> for Level {
    fn from(status: Severity) -> Self {
        if status == Severity::Critical { Level::Critical } else { Level::Warning }
    }
}

/// Where a problem is between its beginning and its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// Its check only waits for its first result.
    Waiting,
    /// The alert of its site stands for it.
    Covered,
    /// It goes on.
    #[default]
    Failing,
    /// It goes on, although its check has left the catalog with the last instance of its service.
    Lost,
    /// It is over.
    Ended(End),
    /// It was over before the receiver confirmed its beginning.
    Missed(End),
}

/// How a problem has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct End {
    pub cause: EndCause,
    /// How long the problem has lasted, in seconds. 0 if that is unknown.
    pub seconds: u64,
}

/// Why a problem has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EndCause {
    #[default]
    Recovery,
    /// Its node or check has left the catalog.
    Removal,
}

/// What tells alerts apart: kind, node and check.
pub type Key = (ProblemKind, String, String);

impl Alert {
    /// Creates the alert of a symptom.
    pub fn new(symptom: &Symptom<'_>, since: UnixTime) -> Self {
        let check = symptom.check.filter(|_| symptom.kind == ProblemKind::Check);
        Alert {
            kind: symptom.kind,
            node: symptom.node.to_owned(),
            site: site_name(symptom.site),
            check: check.map_or("", |check| check.id()).to_owned(),
            service: cut(symptom.service, MAX_NAME),
            name: cut(&without_secrets(symptom.name), MAX_NAME),
            output: cut(&without_secrets(symptom.output.trim()), MAX_OUTPUT),
            level: symptom.status.into(),
            is_silenced: symptom.silenced_until > 0,
            since,
            ..Alert::default()
        }
    }

    /// Creates one from an entry of the history, which began at the Unix time `since`.
    pub fn recorded(kind: ProblemKind, node: &str, entry: StoredEntry<&str>, since: UnixTime) -> Self {
        Alert {
            kind,
            node: node.to_owned(),
            check: if kind == ProblemKind::Check { entry.check.to_owned() } else { String::new() },
            service: cut(entry.service, MAX_NAME),
            name: cut(&without_secrets(entry.name), MAX_NAME),
            output: without_secrets(entry.cause),
            level: entry.status.into(),
            since,
            ..Alert::default()
        }
    }

    /// Whether it is more than a warning.
    pub fn is_critical(&self) -> bool {
        self.level != Level::Warning
    }

    /// How it has ended, if it has.
    pub fn end(&self) -> Option<End> {
        match self.phase {
            Phase::Ended(end) | Phase::Missed(end) => Some(end),
            Phase::Waiting | Phase::Covered | Phase::Failing | Phase::Lost => None,
        }
    }

    /// For an end: how long the problem has lasted, in seconds, if that is known.
    pub fn lasted(&self) -> Option<u64> {
        self.end().map(|end| end.seconds).filter(|seconds| *seconds > 0)
    }

    /// Whether its node or check is no longer in the catalog.
    pub fn is_removed(&self) -> bool {
        self.phase == Phase::Lost || self.end().is_some_and(|end| end.cause == EndCause::Removal)
    }

    /// Whether its phase is [`Phase::Missed`].
    pub fn is_missed(&self) -> bool {
        matches!(self.phase, Phase::Missed(_))
    }

    /// Returns its end for a receiver that has got its beginning.
    pub fn ended(&self) -> Self {
        Alert { phase: Phase::Ended(self.end().unwrap_or_default()), ..self.clone() }
    }

    /// The ID of the check that shows its problem in the catalog.
    pub fn catalog_check(&self) -> Option<&str> {
        match self.kind {
            ProblemKind::Check => Some(&self.check),
            ProblemKind::Failed => Some(SERF_HEALTH),
            _ => None,
        }
    }

    /// Whether it says that a whole site is offline.
    pub fn is_of_site(&self) -> bool {
        self.node.is_empty() && site::of_selector(&self.check).is_some()
    }

    /// Returns the form for a receiver that has refused the whole one.
    pub fn short(&self) -> Self {
        Alert { name: cut(&self.name, SHORT_NAME), output: String::new(), ..self.clone() }
    }

    /// Returns what tells it apart from other alerts.
    pub fn key(&self) -> Key {
        (self.kind, self.node.clone(), self.check.clone())
    }
}

/// Returns a site as alerts name it.
pub fn site_name(site: &str) -> String {
    cut(&fold(site), MAX_NAME)
}

/// Cuts `text` after `limit` bytes, and marks the cut.
pub fn cut(text: &str, limit: usize) -> String {
    if text.len() <= limit { text.to_owned() } else { format!("{}…", &text[..text.floor_char_boundary(limit)]) }
}

/// Removes user names, passwords and query strings from the URLs in `text`.
fn without_secrets(text: &str) -> String {
    let (mut shown, mut rest, mut first_query) = (String::new(), text, None);
    while let Some(at) = rest.find("://") {
        let (before, url) = rest.split_at(at + "://".len());
        let end = url.find(|c: char| c.is_whitespace() || c == '"').unwrap_or(url.len());
        // An HTTP check writes a colon after its URL.
        let (url, behind) = url.split_at(url[..end].trim_end_matches(':').len());
        let authority = &url[..url.find(['/', '?', '#']).unwrap_or(url.len())];
        let url = &url[authority.rfind('@').map_or(0, |at| at + 1)..];
        let (public, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        shown.extend([before, public, if query.is_empty() { "" } else { "?…" }]);
        first_query = first_query.or((query.len() > 1).then_some(query));
        rest = behind;
    }
    shown += rest;
    // An error page often repeats the request's path and query.
    first_query.map(|query| shown.replace(query, "?…")).unwrap_or(shown)
}

/// The field `status` of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Firing,
    Resolved,
    Test,
}

/// What a message says about all its alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// They have begun, or have become worse.
    Firing,
    /// They have recovered.
    Recovered,
    /// They have ended without a recovery, because they were removed from the catalog.
    Removed,
    /// They began and ended while messages could not be delivered.
    Missed,
    /// It has no alerts, and only counts the skipped ones.
    Skipped,
    /// It has no alerts: all earlier ones have ended, unless a later message repeats them.
    Reset,
    Test,
}

impl Topic {
    /// The topic of the message about this beginning or end.
    pub fn of(status: Status, alert: &Alert) -> Self {
        match status {
            Status::Firing => Topic::Firing,
            Status::Resolved if alert.is_missed() => Topic::Missed,
            Status::Resolved if alert.is_removed() => Topic::Removed,
            Status::Resolved => Topic::Recovered,
            Status::Test => Topic::Test,
        }
    }

    /// The status of its messages.
    pub fn status(self) -> Status {
        match self {
            Topic::Firing | Topic::Skipped => Status::Firing,
            Topic::Recovered | Topic::Removed | Topic::Missed | Topic::Reset => Status::Resolved,
            Topic::Test => Status::Test,
        }
    }
}

/// One message for the receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub topic: Topic,
    /// When the last thing happened that it reports.
    pub time: UnixTime,
    pub alerts: Vec<Alert>,
    /// Number of beginnings and ends that were skipped, and that no earlier message has counted.
    pub dropped: u64,
    /// The receiver has confirmed all this before.
    pub is_repeat: bool,
}

impl Message {
    /// Creates one with alerts.
    pub fn new(topic: Topic, alerts: Vec<Alert>, dropped: u64) -> Self {
        let time = alerts.iter().map(|alert| alert.changed).max().unwrap_or_default();
        Message { alerts, ..Message::notice(topic, time, dropped) }
    }

    /// Creates one without alerts.
    pub fn notice(topic: Topic, time: UnixTime, dropped: u64) -> Self {
        Message { topic, time, alerts: Vec::new(), dropped, is_repeat: false }
    }

    /// Returns its ID, in the form of a UUID. It depends only on the beginnings and ends that it reports, so a retry has
    /// the same ID, also in the short form or from another leader.
    pub fn id(&self) -> String {
        let status = self.topic.status();
        let mut hash = Sha256::new();
        match &self.alerts[..] {
            // Older servers derive the ID of the beginning in the same way.
            [alert] if !alert.outage.is_empty() => {
                hash.update(&alert.outage);
                hash.update(if status == Status::Firing { "" } else { " ended" });
            }
            alerts => {
                let changes: Vec<_> = alerts.iter().map(|it| (it.kind, &it.node, &it.check, it.changed)).collect();
                hash.update(serde_json::to_vec(&(status, self.time, changes)).unwrap_or_default());
            }
        }
        let hex = hex(&hash.finalize());
        [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &hex[part]).join("-")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_lose_their_passwords_and_query_strings() {
        for (output, shown) in [
            ("Get \"http://h:1/a?token=x\": EOF", "Get \"http://h:1/a?…\": EOF"),
            (
                "HTTP GET https://me:pw@h/a?k=x&l=y: 404 Output: Cannot GET /a?k=x&l=y",
                "HTTP GET https://h/a?…: 404 Output: Cannot GET /a?…",
            ),
            ("a://h?x=1 and b://h/p@q?next=c://d", "a://h?… and b://h/p@q?…"),
            ("is it up? http://h:80/ä: no ://", "is it up? http://h:80/ä: no ://"),
        ] {
            assert_eq!(without_secrets(output), shown);
        }
    }

    #[test]
    fn the_id_follows_what_is_reported() {
        let id = |topic, alert: &Alert| Message::new(topic, vec![alert.clone()], 0).id();
        let alert = Alert { node: "a".into(), output: "500".into(), changed: UnixTime(7), ..Alert::default() };
        assert_eq!(id(Topic::Firing, &alert), id(Topic::Firing, &Alert { output: String::new(), ..alert.clone() }));
        assert_ne!(id(Topic::Firing, &alert), id(Topic::Recovered, &alert));
        assert_ne!(id(Topic::Firing, &alert), id(Topic::Firing, &Alert { changed: UnixTime(8), ..alert.clone() }));
        let [own, other] =
            [1, 2].map(UnixTime).map(|changed| Alert { outage: "x".into(), changed, ..Alert::default() });
        assert_eq!(id(Topic::Firing, &own), "2d711642-b726-b044-0162-7ca9fbac32f5");
        assert_eq!(id(Topic::Recovered, &own), id(Topic::Recovered, &other));
        assert_ne!(id(Topic::Recovered, &own), id(Topic::Firing, &own));
    }
}

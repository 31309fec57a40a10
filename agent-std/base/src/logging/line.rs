//! One log line, as text and as JSON.

use std::{borrow::Cow, fmt::Write as _, time::SystemTime};

use log::{Level, Record};

use super::fields;

/// Longer messages are truncated to this many bytes. Syslog and journald accept about as much.
const LONGEST: usize = 8 * 1024;

/// A log line.
#[derive(Clone, Debug)]
pub struct Line {
    /// When it was logged.
    pub time: SystemTime,
    /// The severity.
    pub level: Level,
    /// Consul's name of the part that logged it, such as `agent.server.raft`.
    pub module: Cow<'static, str>,
    /// What happened. `key=value` pairs may follow after a colon.
    pub message: String,
}

impl Line {
    pub(super) fn new(level: Level, module: impl Into<Cow<'static, str>>, mut message: String) -> Self {
        if message.len() > LONGEST {
            message.truncate(message.floor_char_boundary(LONGEST));
            message.push('…');
        }
        Line { time: SystemTime::now(), level, module: module.into(), message }
    }

    /// The line as text: `2026-11-22T08:00:00.000Z [INFO]  agent: message`. It is always a single line that is safe
    /// to show on a terminal, whatever a peer or a user has put into it.
    pub fn text(&self) -> String {
        let time = humantime::format_rfc3339_millis(self.time);
        let (tag, pad) = match self.level {
            Level::Error => ("ERROR", ""),
            Level::Warn => ("WARN", " "),
            Level::Info => ("INFO", " "),
            Level::Debug => ("DEBUG", ""),
            Level::Trace => ("TRACE", ""),
        };
        let mut text = format!("{time} [{tag}]{pad} {}: ", self.module);
        for letter in self.message.trim_end().chars() {
            match letter {
                '\n' | '\r' | '\t' => text.push(' '),
                _ if crate::text::is_unprintable(letter) => {
                    // Writing to a `String` cannot fail.
                    let _ = write!(text, "{}", letter.escape_unicode());
                }
                _ => text.push(letter),
            }
        }
        text
    }

    /// The line as a JSON object with Consul's keys. The pairs of the message become keys, too.
    pub fn json(&self) -> String {
        let (message, mut object) = fields::split(self.message.trim_end());
        let mut put = |key: &str, value: String| drop(object.insert(key.to_owned(), value.into()));
        put("@level", self.level.as_str().to_ascii_lowercase());
        put("@message", message.to_owned());
        put("@module", self.module.to_string());
        put("@timestamp", humantime::format_rfc3339_micros(self.time).to_string());
        serde_json::Value::Object(object).to_string()
    }

    /// The line as JSON or as text.
    pub(super) fn show(&self, json: bool) -> String {
        if json { self.json() } else { self.text() }
    }

    /// The severity of syslog and journald (RFC 5424 §6.2.1).
    pub(super) fn severity(&self) -> u8 {
        match self.level {
            Level::Error => 3,
            Level::Warn => 4,
            Level::Info => 6,
            Level::Debug | Level::Trace => 7,
        }
    }
}

impl From<&Record<'_>> for Line {
    fn from(record: &Record<'_>) -> Self {
        Line::new(record.level(), module(record.target()), record.args().to_string())
    }
}

/// The logger name of one of our modules. It is Consul's name where there is one.
fn module(target: &str) -> Cow<'static, str> {
    let mut parts = target.split("::");
    let own = match (parts.next().unwrap_or_default(), parts.next().unwrap_or_default()) {
        ("agent_store", "raft") => "agent.server.raft",
        ("agent_server", "leader") | ("agent_daemon", "members" | "server") => "agent.server",
        // This may be the LAN or the WAN pool, because a pool does not know which one it is.
        ("agent_core", "pool" | "membership" | "serf") => "agent.serf",
        ("agent_server" | "agent_rpc", "acl") => "agent.acl",
        ("agent_rpc", "tls") => "agent.tls",
        ("agent_server" | "agent_rpc", _) => "agent.rpc",
        ("agent_api" | "agent_store", module) | ("agent_daemon", module @ "watches") => {
            return format!("agent.{module}").into();
        }
        ("agent_base" | "agent_config" | "agent_core" | "agent_daemon" | "agent_monitor" | "agent_std", _) => "agent",
        _ => return target.to_owned().into(),
    };
    own.into()
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;

    /// A line of 2025-11-22T08:00:00.123Z.
    pub(in crate::logging) fn line(level: Level, target: &str, message: &str) -> Line {
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(1_763_798_400_123);
        Line { time, ..Line::new(level, module(target), message.to_owned()) }
    }

    #[test]
    fn lines_are_consuls() {
        for (target, module) in [
            ("agent_store::raft::node", "agent.server.raft"),
            ("agent_daemon::server", "agent.server"),
            ("agent_daemon::join", "agent"),
            ("agent_server::leader::acl", "agent.server"),
            ("agent_rpc::client", "agent.rpc"),
            ("agent_core::local::log_lines", "agent"),
            ("agent_api::dns::udp", "agent.dns"),
            ("agent.server.serf.lan", "agent.server.serf.lan"),
            ("hyper", "hyper"),
        ] {
            let text = line(Level::Info, target, "x").text();
            assert_eq!(text, format!("2025-11-22T08:00:00.123Z [INFO]  {module}: x"));
        }
        assert!(line(Level::Warn, "x", "y").text().ends_with(" [WARN]  x: y"));
        assert!(line(Level::Error, "x", "y").text().ends_with(" [ERROR] x: y"));
        let shown: Value = serde_json::from_str(&line(Level::Error, "x", "gone: check=a code=1").json()).unwrap();
        assert_eq!(shown, {
            json!({
                "@level": "error", "@message": "gone", "@module": "x", "@timestamp": "2025-11-22T08:00:00.123000Z",
                "check": "a", "code": 1
            })
        });
    }

    #[test]
    fn messages_stay_on_one_line_without_control_codes() {
        let bad = "a\n2025 [ERROR] agent: forged\r\x1b[2J\u{9b}\u{85}\u{2028}\u{202e}ü\n\n";
        let text = line(Level::Info, "x", bad).text();
        assert!(
            text.ends_with("x: a 2025 [ERROR] agent: forged \\u{1b}[2J\\u{9b}\\u{85}\\u{2028}\\u{202e}ü"),
            "{text}"
        );
        let json = line(Level::Info, "x", bad).json();
        assert!(!json.contains('\n'));
        let shown: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(shown["@message"], bad.trim_end());
        let long = Line::new(Level::Info, "x", "ü".repeat(LONGEST));
        assert!(long.message.len() <= LONGEST + 3 && long.message.ends_with("ü…"));
    }
}

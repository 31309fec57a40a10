//! The result of a machine's last backup. `snapshot backup` writes it to a key, and the servers report a failure or silence.

use std::time::Duration;

use agent_base::{clock::UnixTime, model::GoTime, text::one_line};
use serde::{Deserialize, Serialize};

use crate::{Finding, ProblemKind};

/// The prefix of the keys. The name of the node follows.
pub const KEYS: &str = "lictor/backups/";
/// Backups are due every six hours, and a reboot restarts that time.
const OVERDUE: Duration = Duration::from_secs(13 * 3600);
/// The timer takes the first backup ten minutes after a boot. Until then, the machine may only have been switched off.
const FIRST_BACKUP: Duration = Duration::from_secs(15 * 60);
/// A problem shows at most this many characters of an error.
const LONGEST_ERROR: usize = 500;

/// The value of a key, as JSON. It is a stored format.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// When the backup has ended.
    pub time: UnixTime,
    /// Why it has failed, or what it lacks.
    pub error: Option<String>,
}

/// What the server knows besides a report.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    /// The present time.
    pub now: UnixTime,
    /// How long the server has been running.
    pub uptime: Duration,
    /// Whether the node has this problem already. A restart does not end it.
    pub is_open: bool,
}

/// Returns the problem that the `value` of a node's key means, if any.
pub fn finding(node: &str, value: &[u8], situation: Situation) -> Option<Finding> {
    let Ok(Report { time, error }) = serde_json::from_slice(value) else {
        let text = format!("the result of the last backup is unknown, because the key {KEYS}{node} cannot be read");
        return Some(Finding::new(ProblemKind::Backup, node, text));
    };
    let Situation { now, uptime, is_open } = situation;
    let is_overdue = now.since(time) > OVERDUE && (is_open || uptime > FIRST_BACKUP);
    let mut text = match error {
        Some(error) => {
            format!("the last backup has failed: {}", one_line(&String::from_iter(error.chars().take(LONGEST_ERROR))))
        }
        None if is_overdue => format!(
            "there was no backup since {}, unless the clock was wrong",
            GoTime::from_unix(Duration::from_secs(time.0 / 1000))
        ),
        None => return None,
    };
    if is_overdue {
        text += &format!(
            ". Check lictor-backup.timer and its token there. `lictor setup` repairs both, if you have used that. If that machine \
             should take no more backups, delete the key {KEYS}{node}"
        );
    }
    Some(Finding::new(ProblemKind::Backup, node, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first format. Never change these texts.
    const SAVED: &str = r#"{"time":1800000000000,"error":null}"#;
    const FAILED: &str = r#"{"time":1800000000000,"error":"no space"}"#;

    #[test]
    fn a_failure_and_silence_are_problems() {
        let after = |value: &str, hours: u64| {
            let now = UnixTime(1_800_000_000_000) + Duration::from_secs(hours * 3600);
            finding("pi", value.as_bytes(), Situation { now, uptime: Duration::MAX, is_open: false })
                .map(|finding| finding.text)
        };
        assert_eq!(after(SAVED, 12), None);
        assert!(after(SAVED, 14).unwrap().starts_with("there was no backup since 2027-01-15T08:00:00Z,"));
        assert_eq!(after(FAILED, 0).unwrap(), "the last backup has failed: no space");
        assert!(after(FAILED, 14).unwrap().ends_with("delete the key lictor/backups/pi"));
        assert!(after("", 0).unwrap().contains("unknown"));
    }

    #[test]
    fn a_start_waits_for_the_first_backup_and_ends_no_problem() {
        let now = UnixTime(1_800_000_000_000) + Duration::from_secs(14 * 3600);
        let is_problem = |value: &str, minutes: u64, is_open| {
            let uptime = Duration::from_secs(minutes * 60);
            finding("pi", value.as_bytes(), Situation { now, uptime, is_open }).is_some()
        };
        assert!(!is_problem(SAVED, 14, false));
        assert!(is_problem(SAVED, 16, false));
        assert!(is_problem(SAVED, 0, true));
        assert!(is_problem(FAILED, 0, false));
    }
}

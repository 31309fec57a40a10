//! An alert as it is stored. Earlier releases have a flag for each level and phase.

use agent_base::{clock::UnixTime, model::is_zero};
use agent_health::ProblemKind;
use serde::{Deserialize, Serialize};

use crate::alerts::alert::{Alert, End, EndCause, Level, Phase};

/// See [`Alert`]. Only its place in the record says whether it has ended.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredAlert {
    kind: ProblemKind,
    node: String,
    #[serde(skip_serializing_if = "is_zero")]
    site: String,
    #[serde(skip_serializing_if = "is_zero")]
    check: String,
    #[serde(skip_serializing_if = "is_zero")]
    service: String,
    name: String,
    #[serde(skip_serializing_if = "is_zero")]
    output: String,
    is_critical: bool,
    since: UnixTime,
    #[serde(skip_serializing_if = "is_zero")]
    was_warning: bool,
    #[serde(skip_serializing_if = "is_zero")]
    is_flapping: bool,
    #[serde(skip_serializing_if = "is_zero")]
    is_removed: bool,
    #[serde(skip_serializing_if = "is_zero")]
    is_missed: bool,
    #[serde(skip_serializing_if = "is_zero")]
    is_silenced: bool,
    #[serde(skip_serializing_if = "is_zero")]
    lasted: u64,
    #[serde(skip_serializing_if = "is_zero")]
    changed: UnixTime,
    #[serde(skip_serializing_if = "is_zero")]
    hidden: usize,
    #[serde(skip_serializing_if = "is_zero")]
    outage: String,
    /// Under this name, 0.4.0 also sends no duration.
    #[serde(rename = "is_restored", skip_serializing_if = "is_zero")]
    is_untimed: bool,
}

impl StoredAlert {
    /// Reads it as an end.
    pub fn into_end(self) -> Alert {
        let cause = if self.is_removed { EndCause::Removal } else { EndCause::Recovery };
        let end = End { cause, seconds: self.lasted };
        let phase = if self.is_missed { Phase::Missed(end) } else { Phase::Ended(end) };
        Alert { phase, ..self.into() }
    }
}

/// Reads it as an alert that goes on.
impl From<StoredAlert> for Alert {
    fn from(stored: StoredAlert) -> Self {
        let critical = if stored.was_warning { Level::Escalated } else { Level::Critical };
        Alert {
            level: if stored.is_critical { critical } else { Level::Warning },
            phase: if stored.is_removed { Phase::Lost } else { Phase::Failing },
            kind: stored.kind,
            node: stored.node,
            site: stored.site,
            check: stored.check,
            service: stored.service,
            name: stored.name,
            output: stored.output,
            since: stored.since,
            changed: stored.changed,
            is_flapping: stored.is_flapping,
            is_silenced: stored.is_silenced,
            is_untimed: stored.is_untimed,
            hidden: stored.hidden,
            outage: stored.outage,
        }
    }
}

impl From<Alert> for StoredAlert {
    fn from(alert: Alert) -> Self {
        StoredAlert {
            is_critical: alert.is_critical(),
            was_warning: alert.level == Level::Escalated,
            is_removed: alert.is_removed(),
            is_missed: alert.is_missed(),
            lasted: alert.lasted().unwrap_or(0),
            kind: alert.kind,
            node: alert.node,
            site: alert.site,
            check: alert.check,
            service: alert.service,
            name: alert.name,
            output: alert.output,
            since: alert.since,
            changed: alert.changed,
            is_flapping: alert.is_flapping,
            is_silenced: alert.is_silenced,
            is_untimed: alert.is_untimed,
            hidden: alert.hidden,
            outage: alert.outage,
        }
    }
}

//! The status of checks, nodes, services and problems, as users see it.

use serde::{Deserialize, Serialize};

use crate::model::{CRITICAL, PASSING, WARNING};

/// A status, ordered from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Healthy.
    Passing,
    /// Out of service on purpose. No check in the catalog has this status.
    Maintenance,
    /// Degraded, or not known to be healthy.
    Warning,
    /// Failed. A status that this version does not know is read as this one.
    #[default]
    #[serde(other)]
    Critical,
}

impl Severity {
    /// All statuses, the best first.
    pub const ALL: [Severity; 4] = [Severity::Passing, Severity::Maintenance, Severity::Warning, Severity::Critical];

    /// Reads the status of a check in the catalog, which may be any text. One that is unknown is critical.
    pub fn parse(status: &str) -> Self {
        match status {
            PASSING => Severity::Passing,
            WARNING => Severity::Warning,
            _ => Severity::Critical,
        }
    }

    /// Its name in JSON, tables and searches.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Passing => PASSING,
            Severity::Maintenance => "maintenance",
            Severity::Warning => WARNING,
            Severity::Critical => CRITICAL,
        }
    }
}

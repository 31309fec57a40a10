//! Numbers by status.

use agent_base::model::is_zero;
use serde::{Deserialize, Serialize};

use crate::Severity;

/// Number of checks or of items by status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    passing: usize,
    warning: usize,
    critical: usize,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) maintenance: usize,
}

impl Counts {
    /// Each status with its number.
    pub fn each(&self) -> [(Severity, usize); 4] {
        [
            (Severity::Warning, self.warning),
            (Severity::Passing, self.passing),
            (Severity::Maintenance, self.maintenance),
            (Severity::Critical, self.critical),
        ]
    }

    /// Counts one more.
    pub fn add(&mut self, status: Severity) {
        match status {
            Severity::Passing => self.passing += 1,
            Severity::Warning => self.warning += 1,
            Severity::Maintenance => self.maintenance += 1,
            Severity::Critical => self.critical += 1,
        }
    }

    /// Adds other numbers.
    pub fn join(&mut self, other: Counts) {
        self.passing += other.passing;
        self.warning += other.warning;
        self.critical += other.critical;
        self.maintenance += other.maintenance;
    }

    /// Returns the most severe status that was counted.
    pub fn worst(&self) -> Severity {
        match self {
            Counts { critical: 1.., .. } => Severity::Critical,
            Counts { warning: 1.., .. } => Severity::Warning,
            Counts { maintenance: 1.., .. } => Severity::Maintenance,
            _ => Severity::Passing,
        }
    }

    /// Whether DNS gives the address of an instance with these checks.
    pub(crate) fn is_healthy(&self) -> bool {
        self.critical == 0 && self.maintenance == 0
    }
}

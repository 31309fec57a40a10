//! Recognizes a registration that only changes the outputs of checks, as new readings do.

use agent_base::model::{HealthCheck, RegisterRequest};

use super::{
    records::HasId,
    tables::{Change, State},
};

/// The index of the trial. No stored record has it, so it marks those that the registration has changed.
const TRIAL: u64 = u64::MAX;

impl State {
    /// If a registration would only replace outputs, returns those checks with their new outputs and their present indexes.
    ///
    /// A check's first output does not count, because it says why a new check fails.
    pub fn new_outputs(&self, request: &RegisterRequest) -> Option<Vec<HealthCheck>> {
        let before = self.node(&request.node)?;
        let mut change = Change::new(self, TRIAL, 0);
        change.register(request.clone()).ok()?;
        let after = change.state.node(&request.node)?;
        if after.node.modify_index == TRIAL || after.services.iter().any(|service| service.modify_index == TRIAL) {
            return None;
        }
        let mut checks = Vec::new();
        for check in after.checks.iter().filter(|check| check.modify_index == TRIAL) {
            let old = before.checks.get(check.id())?.to_model();
            let new = HealthCheck { modify_index: old.modify_index, ..check.to_model() };
            if old.output.is_empty() || new != (HealthCheck { output: new.output.clone(), ..old }) {
                return None;
            }
            checks.push(new);
        }
        Some(checks).filter(|checks| !checks.is_empty())
    }
}

//! Finds the sleeping devices that were added, and have never reported. They have a record, and no node yet.

use std::time::Duration;

use agent_base::model::GoTime;
use agent_devices::{KEYS, Record, is_name};
use agent_health::{Finding, ProblemKind};
use agent_store::state::{State, history::Scope};

const TEXT: &str = "it was added, but has never reported. Check its name, its key and the address of its gateway, or \
                    remove it with `lictor device remove`";

/// Returns a warning for each of them.
pub(super) fn findings(state: &State) -> Vec<Finding> {
    let added = state.keys_below(KEYS).filter_map(|entry| Some((entry.key.strip_prefix(KEYS)?, entry)));
    let absent = added.filter(|(name, _)| state.node(name).is_none() && is_name(name));
    let unreported = absent.filter(|(name, entry)| !has_left(state, name, entry.modify_time));
    let findings = unreported.map(|(name, entry)| {
        let record = entry.value.as_ref().and_then(|value| Record::parse(&value.0).ok());
        Finding::new(ProblemKind::NeverJoined, name, TEXT).at_site(record.map(|it| it.site).unwrap_or_default())
    });
    findings.collect()
}

/// A device that signs off has no node either, which is no problem. Only the history remembers that it had one.
fn has_left(state: &State, name: &str, added: GoTime) -> bool {
    let Some(record) = state.history().record(Scope::Node, name) else { return false };
    match record.removed_since().map(|since| state.history().timeline().shown(since).0) {
        // Otherwise it was an earlier device with this name.
        Some(removed) => added.since(GoTime::from_unix(Duration::from_millis(removed))).duration().is_zero(),
        None => record.open.iter().all(|entry| entry.kind != ProblemKind::NeverJoined.name()),
    }
}

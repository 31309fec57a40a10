//! Limits the number of alerts, of each node and of all. One more alert counts the problems above a limit.

use std::collections::BTreeMap;

use agent_base::clock::UnixTime;
use agent_health::ProblemKind;

use super::Tracker;
use crate::alerts::alert::{Alert, Key, Level, Phase};

/// A new warning is followed while there are fewer alerts than this, and a critical problem up to twice as many.
pub const MAX_WARNINGS: usize = 2000;
/// The same for the checks of one node, so that it leaves room for others.
pub const MAX_WARNINGS_OF_NODE: usize = MAX_WARNINGS / 8;

impl Tracker {
    /// Replaces the symptoms above the limits by those that count them. Open alerts always stay.
    pub(super) fn limit(&self, present: &mut BTreeMap<Key, Alert>, now: UnixTime) {
        let mut open_checks: BTreeMap<&str, usize> = BTreeMap::new();
        for alert in self.open().filter(|alert| alert.kind == ProblemKind::Check && !alert.check.is_empty()) {
            *open_checks.entry(&alert.node).or_default() += 1;
        }
        let new_checks = self.new_keys(present).into_iter().filter(|(kind, ..)| *kind == ProblemKind::Check);
        for keys in Vec::from_iter(new_checks).chunk_by(|(_, one, _), (_, next, _)| one == next) {
            let node = &keys[0].1;
            let open = open_checks.get(node.as_str()).copied().unwrap_or(0);
            let hidden = hide(present, keys, open, MAX_WARNINGS_OF_NODE);
            if let Some(Alert { site, .. }) = hidden.first() {
                let rest = Alert {
                    kind: ProblemKind::Check,
                    node: node.clone(),
                    site: site.clone(),
                    ..count(&hidden, "checks", now)
                };
                present.insert(rest.key(), rest);
            }
        }

        let open = self.open().filter(|alert| alert.kind != ProblemKind::Alerts || !alert.node.is_empty()).count();
        let hidden = hide(present, &self.new_keys(present), open, MAX_WARNINGS);
        if !hidden.is_empty() {
            let rest = count(&hidden, "checks or nodes", now);
            present.insert(rest.key(), rest);
        }
    }

    /// Returns the symptoms that would get an alert, and have none yet.
    fn new_keys(&self, present: &BTreeMap<Key, Alert>) -> Vec<Key> {
        let is_open = |key: &Key| self.entries.get(key).is_some_and(|entry| entry.reported().is_some());
        let new = present.iter().filter(|(key, alert)| !is_open(key) && alert.phase != Phase::Covered);
        new.map(|(key, _)| key.clone()).collect()
    }
}

/// Removes and returns those of the `new` symptoms that have no room beside `open` alerts. Critical ones get room first.
fn hide(present: &mut BTreeMap<Key, Alert>, new: &[Key], open: usize, max_warnings: usize) -> Vec<Alert> {
    let (critical, warnings): (Vec<&Key>, Vec<&Key>) =
        new.iter().partition(|key| present.get(key).is_some_and(Alert::is_critical));
    let hidden_critical = critical.iter().skip((2 * max_warnings).saturating_sub(open));
    let hidden_warnings = warnings.iter().skip(max_warnings.saturating_sub(open + critical.len()));
    hidden_critical.chain(hidden_warnings).filter_map(|key| present.remove(key)).collect()
}

/// Returns the alert that stands for the `hidden` ones, which are about `what`.
fn count(hidden: &[Alert], what: &str, now: UnixTime) -> Alert {
    let critical = hidden.iter().filter(|alert| alert.is_critical()).count();
    Alert {
        kind: ProblemKind::Alerts,
        name: "too many problems".to_owned(),
        output: format!("{} more {what} fail, {critical} of them critical: see `lictor status`", hidden.len()),
        level: if critical > 0 { Level::Critical } else { Level::Warning },
        hidden: critical,
        since: now,
        ..Alert::default()
    }
}

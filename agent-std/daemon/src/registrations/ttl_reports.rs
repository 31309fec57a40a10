//! Carries the time that a TTL check has left over a restart, so that a restart does not count as a report.
//!
//! The core's timer decides when a check expires. The stored report follows it, because its own time is only as good as
//! the wall clock, and because a check with an initial `status` may never get a report.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use agent_base::log_seldom;
use agent_core::{
    agent::{Agent, Command},
    checks::Health,
    time::{self as core_time, Instant},
};

use super::persisted::{Entry, EntryKind, Report};
use crate::local::Local;

/// After a start, a valid report lasts at least this long, or its TTL if that is shorter. Its owner could not report while
/// the agent was down.
const GRACE: Duration = Duration::from_secs(60);
/// Time between two comparisons of the stored reports with the core.
const INTERVAL: Duration = Duration::from_secs(5);

impl Local {
    /// Gives a check its stored report, unless it was removed or is no TTL check any more.
    pub(super) async fn restore_report(&self, report: Report) {
        let restore = move |agent: &mut Agent<'_>, now: Instant| {
            let Report { id, output, .. } = &report;
            let (health, left) = match report.health() {
                Some(health) => (health, report.time_left().max(GRACE)),
                // It waits for its first report, like a new check.
                None if agent.local().check(id).is_some_and(|check| check.health() == Health::Critical) => return,
                None => (Health::Critical, Duration::ZERO),
            };
            if agent.command(now, Command::UpdateTtl { id, health, output }).is_ok() {
                agent.expire_ttl_by(now, id, now + core_time::Duration::from_secs(left.as_secs()));
            }
        };
        // It only fails if the agent stops.
        let _ = self.command(restore).await;
    }

    /// Keeps the stored reports up to date until the driver stops.
    pub async fn store_reports(self: Arc<Self>) {
        let mut stored: BTreeMap<String, Report> = BTreeMap::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let mut persisted = self.shared.persisted.lock().await;
            let Ok(reports) = self.handle.with(|agent, now| current_reports(agent, now)).await else { return };
            let mut earlier = std::mem::take(&mut stored);
            for report in reports {
                let has_file = persisted.has(&(EntryKind::Ttl, report.id.clone()));
                let unchanged = earlier.remove(&report.id).filter(|old| has_file && is_equivalent(old, &report));
                if unchanged.is_none() {
                    persisted.put(Entry::Ttl(report.clone()));
                }
                stored.insert(report.id.clone(), unchanged.unwrap_or(report));
            }
            let written = persisted.commit();
            drop(persisted);
            if let Err(error) = written.await {
                log_seldom!(warn, "{error}");
                stored.clear();
            }
        }
    }
}

/// Returns the states of the TTL checks that have expired, or are valid for longer than [`GRACE`]. If the grace itself was
/// stored, frequent restarts would extend it for ever.
fn current_reports(agent: &Agent<'_>, now: Instant) -> Vec<Report> {
    let reports = agent.local().checks().filter_map(|check| {
        let left = Duration::from_micros(check.ttl_left(now)?.as_micros());
        let is_stored = left.is_zero() || (left > GRACE && check.health() != Health::Critical);
        is_stored.then(|| Report::new(check.id().to_owned(), check.health(), check.output().to_owned(), left))
    });
    reports.collect()
}

fn is_equivalent(old: &Report, new: &Report) -> bool {
    old.health() == new.health() && old.time_left().abs_diff(new.time_left()) < GRACE
}

//! Carries TTL checks over a restart, which must not count as a report.
//!
//! The core gives each check a whole TTL after a start. The stored deadline ends it sooner. That deadline is never
//! computed again, because the wall clock may be wrong after a boot.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use agent_base::log_seldom;
use agent_core::{
    agent::{Agent, Command},
    checks::Health,
    time::Instant,
};
use tokio::time::{sleep, timeout};

use super::persisted::{Entry, EntryKind, Report};
use crate::{
    driver::{AgentKind, Handle},
    local::Local,
};

/// Time after a start before a stored deadline counts. The check's owner could not report while the agent was down, and NTP
/// may still have to set the clock.
pub(super) const GRACE: Duration = Duration::from_secs(300);
/// Time between two looks at the wall clock, and at the checks.
const INTERVAL: Duration = Duration::from_secs(5);

impl Local {
    /// Gives a check its stored report, unless it was removed or is no TTL check any more.
    pub(super) async fn restore_report(&self, report: Report, grace: Duration) {
        let stored = report.clone();
        let restore = move |agent: &mut Agent<'_>, now: Instant| {
            let Report { id, output, .. } = &stored;
            if let Some(health) = stored.health() {
                agent.command(now, Command::UpdateTtl { id, health, output }).ok()?;
            } else if stored.is_critical() && agent.local().check(id)?.health() != Health::Critical {
                // An initial `status` must not end a failure, however old it is.
                agent.command(now, Command::UpdateTtl { id, health: Health::Critical, output }).ok()?;
                agent.expire_ttl(now, id);
            }
            let check = agent.local().check(id).filter(|check| check.health() != Health::Critical)?;
            Some((check.expires_at()?, Duration::from_micros(check.interval().as_micros())))
        };
        if let Ok(Some((timer, ttl))) = self.command(restore).await {
            tokio::spawn(timeout(ttl, expire_at_deadline(self.handle.clone(), report, timer, grace)));
        }
    }

    /// Stores what no report says, until the driver stops: that a check has expired, and the deadline of an initial `status`.
    pub async fn store_reports(self: Arc<Self>) {
        let started = tokio::time::Instant::now();
        // The expiries so far come from the files.
        let Ok(restored) = self.handle.with(|agent, now| current_reports(agent, now)).await else { return };
        let expiries = restored.into_iter().filter(Report::is_critical);
        let mut stored_expiries: BTreeSet<String> = expiries.map(|report| report.id).collect();
        loop {
            sleep(INTERVAL).await;
            let mut persisted = self.shared.persisted.lock().await;
            let Ok(reports) = self.handle.with(|agent, now| current_reports(agent, now)).await else { return };
            let mut expired = BTreeSet::new();
            for report in reports {
                let has_file = persisted.has(&(EntryKind::Ttl, report.id.clone()));
                // A check that came over HTTP does not get its initial `status` again.
                let is_from_config = !persisted.has(&(EntryKind::Check, report.id.clone()));
                let is_news = if report.is_critical() {
                    expired.insert(report.id.clone());
                    (has_file || is_from_config) && !stored_expiries.contains(&report.id)
                } else {
                    !has_file && is_from_config && started.elapsed() >= GRACE
                };
                if is_news {
                    persisted.put(Entry::Ttl(report));
                }
            }
            stored_expiries.retain(|id| expired.contains(id));
            let written = persisted.commit();
            drop(persisted);
            match written.await {
                Ok(()) => stored_expiries = expired,
                Err(error) => log_seldom!(warn, "{error}"),
            }
        }
    }
}

/// Lets a check expire with its stored report, unless its `timer` was renewed by a report or a registration.
async fn expire_at_deadline(handle: Handle<AgentKind>, report: Report, timer: Instant, grace: Duration) {
    sleep(grace).await;
    // One reading of the clock may be wrong.
    loop {
        let had_expired = report.health().is_none();
        sleep(INTERVAL).await;
        if had_expired && report.health().is_none() {
            break;
        }
    }
    let expire = move |agent: &mut Agent<'_>, now: Instant| {
        if agent.local().check(&report.id).and_then(|check| check.expires_at()) == Some(timer) {
            agent.expire_ttl(now, &report.id);
        }
    };
    // It only fails if the agent stops.
    let _ = handle.with(expire).await;
}

/// Returns the states of the TTL checks that have expired, and of the healthy ones.
fn current_reports(agent: &Agent<'_>, now: Instant) -> Vec<Report> {
    let reports = agent.local().checks().filter_map(|check| {
        let left = Duration::from_micros(check.expires_at()?.saturating_since(now).as_micros());
        let matters = check.health() != Health::Critical || left.is_zero();
        matters.then(|| Report::new(check.id().to_owned(), check.health(), check.output().to_owned(), left))
    });
    reports.collect()
}

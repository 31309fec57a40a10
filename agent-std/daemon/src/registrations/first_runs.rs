//! When checks without a good result run after a start or a reload: soon, but not all at once.

use std::sync::Arc;

use agent_config::definition::{FIRST_RUNS, SECOND_RUN, first_run_step};
use agent_core::{
    agent::Agent,
    checks::Health,
    local::{Check, CheckType},
    time::{Duration, Instant},
};

use crate::local::Local;

impl Local {
    /// Runs critical checks once more after the start, because the agent is often ready before the services that it checks.
    pub async fn repeat_first_runs(self: Arc<Self>) {
        tokio::time::sleep(SECOND_RUN).await;
        self.run_soon(is_critical).await;
    }

    /// Runs the checks that have no result yet, whatever their initial status, and the critical ones. The core would spread
    /// them over their intervals. Until then, a failure would be hidden, or a healthy service would be missing in DNS.
    pub(crate) async fn begin_first_runs(&self) {
        self.run_soon(|check| is_critical(check) || lacks_result(check)).await;
    }

    async fn run_soon(&self, is_due: fn(&Check<'_>) -> bool) {
        let hasten = move |agent: &mut Agent<'_>, now: Instant| {
            let due = agent.local().checks().filter(|check| is_due(check) && runs(check));
            for (id, delay) in delays(due.map(|check| (check.id().to_owned(), check.interval())).collect()) {
                agent.run_check_by(now, &id, now + delay);
            }
        };
        // It only fails if the agent stops.
        let _ = self.command(hasten).await;
    }
}

fn is_critical(check: &Check<'_>) -> bool {
    check.health() == Health::Critical
}

/// A result from before a short restart has an output.
fn lacks_result(check: &Check<'_>) -> bool {
    !check.has_run() && check.output().is_empty()
}

fn runs(check: &Check<'_>) -> bool {
    !matches!(check.check_type(), CheckType::Static | CheckType::Ttl)
}

/// Takes checks with their intervals, and returns them with the delays of their runs. It leaves out those that run as soon
/// anyway, because additional runs would add to the load.
fn delays<T>(checks: Vec<(T, Duration)>) -> impl Iterator<Item = (T, Duration)> {
    let step = first_run_step(checks.len());
    let total = FIRST_RUNS.min(step * checks.len() as u32);
    let [step, total] = [step, total].map(|time| Duration::from_micros(time.as_nanos().div_ceil(1000) as u64));
    let late = checks.into_iter().filter(move |(_, interval)| *interval > total);
    late.zip(0..).map(move |((check, _), nth)| (check, step.saturating_mul(nth)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_runs_are_spread_over_up_to_ten_seconds() {
        for (count, interval_secs, last_ms) in [
            (0, 10, None),
            (1, 10, Some(0)),
            (4, 10, Some(750)),
            (40, 10, None),
            (40, 60, Some(9_750)),
            (500, 60, Some(9_980)),
            (2000, 60, Some(19_990)),
        ] {
            let last = delays(vec![((), Duration::from_secs(interval_secs)); count]).last();
            assert_eq!(last.map(|((), delay)| delay.as_millis()), last_ms, "{count} checks every {interval_secs} s");
        }
    }
}

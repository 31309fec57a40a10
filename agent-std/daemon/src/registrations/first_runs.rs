//! When critical checks run after a start or a reload: soon, but not all at once.

use std::sync::Arc;

use agent_core::{
    agent::Agent,
    checks::Health,
    local::{Check, CheckType},
    time::{Duration, Instant},
};

use crate::local::Local;

/// The runs are spread over this time, which leaves them time to end before the default delay of an alert.
const SPREAD: Duration = Duration::from_secs(10);
/// Longest time between two runs. With two DNS queries for each, four per second are within the rate limit of home
/// resolvers, such as the 20 queries per second of AdGuard Home.
const LONGEST_STEP: Duration = Duration::from_millis(250);
/// Shortest time between two runs.
const SHORTEST_STEP: Duration = Duration::from_millis(10);
/// Time after the start at which critical checks run once more.
const SECOND_RUN: std::time::Duration = std::time::Duration::from_secs(10);

impl Local {
    /// Runs critical checks once more after the start, because the agent is often ready before the services that it checks.
    pub async fn repeat_first_runs(self: Arc<Self>) {
        tokio::time::sleep(SECOND_RUN).await;
        self.run_critical_checks().await;
    }

    /// Runs the critical checks, which have no result yet or an old one. The core would spread them over their intervals,
    /// and until then their services would be missing in DNS and cause alerts.
    pub(crate) async fn run_critical_checks(&self) {
        let hasten = |agent: &mut Agent<'_>, now: Instant| {
            let critical = agent.local().checks().filter(|it| it.health() == Health::Critical && runs(it));
            for (id, delay) in delays(critical.map(|check| (check.id().to_owned(), check.interval())).collect()) {
                agent.run_check_by(now, &id, now + delay);
            }
        };
        // It only fails if the agent stops.
        let _ = self.command(hasten).await;
    }
}

fn runs(check: &Check<'_>) -> bool {
    !matches!(check.check_type(), CheckType::Static | CheckType::Ttl)
}

/// Takes checks with their intervals, and returns them with the delays of their runs. It leaves out those that run as soon
/// anyway, because additional runs would add to the load.
fn delays<T>(checks: Vec<(T, Duration)>) -> impl Iterator<Item = (T, Duration)> {
    let count = checks.len().max(1) as u32;
    let step = (SPREAD / count).clamp(SHORTEST_STEP, LONGEST_STEP);
    let total = SPREAD.min(LONGEST_STEP.saturating_mul(count.into()));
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

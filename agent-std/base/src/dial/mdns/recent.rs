//! Remembers recent queries, so that callers share them, and a device that is off causes few (RFC 6762 §5.2).

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use tokio::{sync::watch, time::Instant};

use super::NO_ANSWER;
use crate::{backoff::Backoff, dial::Found, sync::lock};

/// We do not see announcements of new addresses, so this is the TTL for one-shot queries (RFC 6762 §6.7).
const CACHE_TTL: Duration = Duration::from_secs(10);
/// How long a failure is returned without a new query. The maximum is what a device that returns may have to wait.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(15));
/// A failure is forgotten this long after its pause. Callers that come so seldom cause little traffic.
const MEMORY: Duration = Duration::from_secs(30);

/// The last query for each name.
pub(super) struct Recent(Mutex<BTreeMap<String, Query>>);

/// A query that runs or has ended.
#[derive(Clone)]
pub(in crate::dial) struct Query {
    outcome: watch::Receiver<Option<Outcome>>,
    /// Why the query before it has failed.
    earlier_failure: Option<String>,
}

#[derive(Clone)]
struct Outcome {
    found: Found,
    expires: Instant,
    pauses: Backoff,
}

impl Recent {
    pub const fn new() -> Self {
        Recent(Mutex::new(BTreeMap::new()))
    }

    /// Returns the current query for `host`, or starts one with `send`, which is told whether the last one has failed.
    /// It runs to its end even if its callers do not wait that long.
    pub fn query<F>(&self, host: &str, send: impl FnOnce(bool) -> F) -> Query
    where
        F: Future<Output = Found> + Send + 'static,
    {
        let name = host.trim_end_matches('.').to_ascii_lowercase();
        let mut queries = lock(&self.0);
        if let Some(query) = queries.get(&name).filter(|query| !query.has_expired(Duration::ZERO)) {
            return query.clone();
        }
        queries.retain(|_, query| !query.has_expired(MEMORY));
        let (earlier_failure, mut pauses) = match queries.get(&name).and_then(|query| query.outcome.borrow().clone()) {
            Some(Outcome { found: Err(why), pauses, .. }) => (Some(why), pauses),
            _ => (None, PAUSES),
        };
        let (sender, outcome) = watch::channel(None);
        let sent = send(earlier_failure.is_some());
        tokio::spawn(async move {
            let found = sent.await;
            let expires = Instant::now() + if found.is_ok() { CACHE_TTL } else { pauses.next_delay() };
            sender.send_replace(Some(Outcome { found, expires, pauses }));
        });
        let query = Query { outcome, earlier_failure };
        queries.insert(name, query.clone());
        query
    }
}

impl Query {
    /// Waits for its end.
    pub async fn result(mut self) -> Found {
        let found =
            self.outcome.wait_for(Option::is_some).await.ok().and_then(|ended| Some(ended.as_ref()?.found.clone()));
        found.unwrap_or_else(|| Err(NO_ANSWER.to_owned()))
    }

    /// Whether the query before it has failed.
    pub fn is_retry(&self) -> bool {
        self.earlier_failure.is_some()
    }

    /// The error for a caller that cannot wait any longer.
    pub fn failure(&self) -> String {
        let own = self.outcome.borrow().as_ref().and_then(|outcome| outcome.found.clone().err());
        own.or_else(|| self.earlier_failure.clone()).unwrap_or_else(|| NO_ANSWER.to_owned())
    }

    /// Whether its result has been out of date for `time`, or will never come because its runtime has ended.
    fn has_expired(&self, time: Duration) -> bool {
        let has_ended = self.outcome.has_changed().is_err();
        self.outcome.borrow().as_ref().map_or(has_ended, |outcome| outcome.expires + time <= Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tokio::time::sleep;

    use super::*;

    /// Looks a name up at these seconds, while its device is on from `on_at`. Returns the seconds of the queries, and
    /// whether each was a retry.
    async fn queries(seconds: impl IntoIterator<Item = u64>, on_at: u64) -> Vec<(u64, bool)> {
        let recent = Recent::new();
        let start = Instant::now();
        let mut sent = Vec::new();
        for second in seconds {
            tokio::time::sleep_until(start + Duration::from_secs(second)).await;
            let query = recent.query("pi.local", |is_retry| {
                sent.push((second, is_retry));
                ready(if second < on_at { Err("off".to_owned()) } else { Ok(Vec::new()) })
            });
            let _ = query.result().await;
        }
        sent
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_until_the_device_is_back() {
        let wanted = [(0, false), (2, true), (6, true), (14, true), (29, true), (44, true), (54, false), (64, false)];
        assert_eq!(queries(0..70, 40).await, wanted);
        assert_eq!(queries([0, 60], 99).await, [(0, false), (60, false)]);
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_query_that_outlives_the_first() {
        let recent = Recent::new();
        let found = vec![([10, 0, 0, 1], 0).into()];
        let slow = async |found| {
            sleep(Duration::from_secs(2)).await;
            Ok(found)
        };
        drop(recent.query("pi.local", |_| slow(found.clone())));
        assert_eq!(recent.query("Pi.local.", |_| slow(Vec::new())).result().await, Ok(found));
    }
}

//! Blocking queries: a read that names an index waits until the result is newer (rpc.md §5).

use std::time::Duration;

use agent_base::{metrics::Level, model::QueryOptions};
use agent_store::state::Interest;
use tokio::time::Instant;

use super::{Call, ReadArgs, ReadContext, ReadReply, acl_filter::Watched};
use crate::server::{CallError, Freshness, Unanswered};

/// Blocking reads last up to a sixteenth longer than requested, so that they do not all return at the same time.
const JITTER_PART: u32 = 16;

impl Call<'_> {
    /// Returns until when a read with these options may block.
    pub(super) fn block_deadline(&self, options: &QueryOptions) -> Instant {
        let waits = self.shared.config.query_times;
        Instant::now() + block_time(options, waits)
    }

    /// Returns the result of `query` and its index, as soon as that is higher than the index in `args` or `deadline`
    /// has passed. Without a deadline it does not wait. `interests` returns everything that can change the result.
    pub(super) async fn block<R: ReadReply>(
        self,
        args: &impl ReadArgs,
        deadline: Option<Instant>,
        freshness: Freshness,
        interests: impl Fn() -> Vec<Interest> + Sync,
        query: impl Fn(&ReadContext<'_>) -> Result<(u64, R), CallError> + Sync,
    ) -> Result<(u64, R), Unanswered> {
        let (store, options) = (&self.shared.config.store, args.options());
        let mut blocking = options.min_query_index > 0 && deadline.is_some();
        let deadline = deadline.unwrap_or_else(Instant::now);
        let restored = store.state().restored_index();
        let mut woken = false;
        loop {
            // Check this after every wait too, because another server may lead by then.
            self.shared.may_read(freshness).await?;
            // Start to watch before the read, so that no change between the two is missed. After a wake-up, the read
            // usually returns the final result, so a watch is only started if it does not.
            let interests = interests();
            store.give_way_with(&interests, args.detail()).await;
            let watch = (blocking && !woken).then(|| store.watch(interests));
            let (index, result, replaced) = {
                let state = store.state();
                let may = self.shared.authorizer(&options.token)?;
                let (index, mut result) = query(&ReadContext { state: &state, shared: self.shared, may: &*may })?;
                if !may.allows_all() {
                    let may = Watched::new(may);
                    result.remove_unreadable(&may);
                    result.meta().is_partial |= may.has_refused();
                }
                // After a restore, the indexes of the tables may be lower than those that clients have already seen.
                let index = index.max(state.restored_index()).max(1);
                (index, result, state.restored_index() != restored)
            };
            // A restore ends every wait, even for an index that was never returned to any client.
            if !blocking || index > options.min_query_index || replaced {
                return Ok((index, result));
            }
            // The result is created again after the wait. Otherwise every waiting client would keep one in memory.
            drop(result);
            let Some(mut watch) = watch else {
                woken = false;
                continue;
            };
            let _waits = Level::BlockingQueries.enter();
            tokio::select! {
                () = watch.changed() => woken = true,
                () = tokio::time::sleep_until(deadline) => blocking = false,
            }
        }
    }
}

/// Returns how long a read may block. `default` and `most` are the server's settings.
fn block_time(options: &QueryOptions, (default, most): (Duration, Duration)) -> Duration {
    let wanted = options.max_query_time.duration();
    let wait = if wanted.is_zero() { default } else { wanted }.min(most);
    wait + rand::random_range(Duration::ZERO..=wait / JITTER_PART)
}

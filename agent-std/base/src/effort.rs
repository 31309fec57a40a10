//! Work whose cost the caller chooses: filters and regular expressions. Forty bytes of them can take hours.
//!
//! [`run`] keeps such work off the runtime's threads, and makes up to two attempts:
//!
//! 1. The **quick** one has an allowance of steps, which grows with the data. It never pauses, so that only a few requests
//!    hold a copy of their data at the same time. If the allowance is used up, the attempt is dropped with all that it holds.
//! 2. The **slow** one waits for one of a few places. It pauses every few milliseconds, so it ends when its request is dropped.
//!
//! So expensive work only ever waits for other expensive work, and leaves half of the processors alone.

use std::{
    pin::pin,
    sync::LazyLock,
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};

use crate::long_work;

/// The allowance of a quick attempt before it has seen any data, and the work between two pauses of a slow one. A step takes
/// some nanoseconds.
pub(crate) const STEPS: usize = 1 << 20;
/// What each byte of data adds to the allowance. Usual regular expressions take up to five steps for a byte.
const STEPS_PER_BYTE: usize = 8;
/// Time limit of a slow attempt, including the wait for its place.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of slow attempts at the same time. Each may hold a large answer and 40 MiB of regular expressions.
const MAX_PLACES: usize = 4;

static PLACES: LazyLock<Semaphore> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    Semaphore::new((processors / 2).clamp(1, MAX_PLACES))
});

/// The work was not finished in time. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the filter or regular expression is too expensive: it was not finished within {} s, in which it may have waited for other expensive ones", TIMEOUT.as_secs())]
pub struct TooSlow;

/// Counts the steps of one attempt.
#[derive(Debug)]
pub struct Effort {
    left: usize,
    /// Only a quick attempt has this.
    give_up: Option<oneshot::Sender<()>>,
}

/// Returns the result of `work`, which may be started twice. So it must not change anything.
///
/// # Errors
/// The work takes too long, or waits too long for other expensive work.
pub async fn run<F: Future>(work: impl Fn(Effort) -> F) -> Result<F::Output, TooSlow> {
    long_work::apart(async {
        let (give_up, gave_up) = oneshot::channel();
        tokio::select! {
            biased;
            done = work(Effort { left: STEPS, give_up: Some(give_up) }) => return Ok(done),
            Ok(()) = gave_up => {}
        }
        let slow = async {
            let _place = PLACES.acquire().await;
            work(Effort::slow()).await
        };
        timeout(TIMEOUT, slow).await.map_err(|_| TooSlow)
    })
    .await
}

/// Does `work` on this thread, however long it takes. It must wait for nothing but its [`Effort`].
pub(crate) fn at_once<T>(work: impl AsyncFnOnce(&mut Effort) -> T) -> T {
    let mut effort = Effort::slow();
    let mut work = pin!(work(&mut effort));
    loop {
        if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return done;
        }
    }
}

impl Effort {
    fn slow() -> Self {
        Effort { left: STEPS, give_up: None }
    }

    /// Whether this is the first attempt.
    pub fn is_quick(&self) -> bool {
        self.give_up.is_some()
    }

    /// Raises the allowance of a quick attempt for so many bytes of data.
    pub fn allow_for(&mut self, bytes: usize) {
        if self.is_quick() {
            self.left = self.left.saturating_add(bytes.saturating_mul(STEPS_PER_BYTE));
        }
    }

    /// Counts steps. This pauses a slow attempt now and then. It never returns if a quick one cannot afford them.
    pub async fn spend(&mut self, steps: usize) {
        if let Some(left) = self.left.checked_sub(steps) {
            self.left = left;
            return;
        }
        if let Some(give_up) = self.give_up.take() {
            // `run` holds the other end for as long as this attempt exists.
            let _ = give_up.send(());
            return std::future::pending().await;
        }
        self.left = STEPS;
        long_work::pause().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    };

    use super::*;

    /// Work of so many steps on so many bytes. Returns whether the quick attempt has finished it.
    async fn work(bytes: usize, steps: usize) -> Result<bool, TooSlow> {
        run(|mut effort| async move {
            effort.allow_for(bytes);
            effort.spend(steps).await;
            effort.is_quick()
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn endless_work_blocks_no_cheap_work_and_ends_with_its_request() {
        const REQUESTS: usize = 100;
        let (tried, slow) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let mut requests = tokio::task::JoinSet::new();
        for _ in 0..REQUESTS {
            let (tried, slow) = (tried.clone(), slow.clone());
            requests.spawn(async move {
                let (tried, slow) = (&tried, &slow);
                run(|mut effort| async move {
                    let attempts = if effort.is_quick() { tried } else { slow };
                    attempts.fetch_add(1, SeqCst);
                    loop {
                        effort.spend(1000).await;
                    }
                })
                .await
            });
        }
        while tried.load(SeqCst) < REQUESTS || slow.load(SeqCst) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(work(0, STEPS).await, Ok(true));
        assert_eq!(work(STEPS, 5 * STEPS).await, Ok(true), "the allowance grows with the data");
        assert!(slow.load(SeqCst) <= MAX_PLACES);
        requests.shutdown().await;
        assert_eq!(work(0, STEPS + 1).await, Ok(false), "the places are free again");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_work_has_a_time_limit() {
        let endless = run(|mut effort| async move {
            effort.spend(STEPS + 1).await;
            std::future::pending::<()>().await;
        });
        assert_eq!(endless.await, Err(TooSlow));
    }
}

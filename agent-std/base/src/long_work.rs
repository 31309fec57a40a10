//! Requests with large answers must not stop the others.
//!
//! Tasks share a few threads. A task that works for a second, because it copies, encodes and compresses a hundred
//! thousand keys, would stop everything else on its thread: other clients, gossip and raft's messages. So whoever
//! answers requests wraps them in [`GivingWay`], and whoever finds out that there is much to do calls [`begins`]. From
//! then on, another thread takes over the other tasks whenever the request works.
//!
//! ```text
//! request ──> reads a key ─────────────────────────────────> answer
//!         └─> finds 100,000 keys ──> begins() ─ ─ ─ ─ ─ ─ ─> answer
//!                                      └─ another thread takes over the other tasks
//! ```
//!
//! Filters cost what their caller chooses, so they always work [`apart`]. As long as their data is small, they have turns of
//! their own, and do not wait for large answers.

use std::{
    cell::Cell,
    future::{Future, poll_fn},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{Semaphore, SemaphorePermit},
    task::block_in_place,
};

use crate::BoxFuture;

/// How many such requests work at the same time. Each has a thread, and the system divides the processors among them.
const TURNS: usize = 16;

/// The share of a request that takes about a millisecond, in units such as rows, or [`UNIT`] bytes.
pub const LONG: usize = 500;

/// A row of an answer has some hundred bytes.
pub const UNIT: usize = 256;

/// How long a request that works [`apart`] goes on after its caller has closed its side of the connection. The caller may
/// still read the answer.
pub const WITHOUT_CALLER: Duration = Duration::from_secs(1);

/// What is known about the work of a request.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Load {
    /// It has called [`begins`].
    is_large: bool,
    /// It has called [`apart`].
    is_apart: bool,
}

thread_local! {
    /// The load of the request that runs on this thread. `None`: it was not wrapped, so it goes on as it is.
    static LOAD: Cell<Option<Load>> = const { Cell::new(None) };
}

static LARGE_TURNS: Semaphore = Semaphore::const_new(TURNS);
static SMALL_TURNS: Semaphore = Semaphore::const_new(TURNS);

/// Must be awaited before work of more than about a millisecond, by a request in [`GivingWay`]. Elsewhere, it changes
/// nothing.
pub async fn begins() {
    raise(|load| Load { is_large: true, ..load }).await;
}

/// Keeps `work` off the threads that serve the other tasks, also if it is not part of a request in [`GivingWay`].
pub async fn apart<F: Future>(work: F) -> F::Output {
    let work = Box::pin(async {
        raise(|load| Load { is_apart: true, ..load }).await;
        work.await
    });
    if LOAD.get().is_some() { work.await } else { GivingWay::new(work).await }
}

/// Returns to [`GivingWay`] if the load changes, so that it can take the right turn.
async fn raise(raised: impl Fn(Load) -> Load) {
    let before = LOAD.get();
    let after = before.map(raised);
    if after != before {
        LOAD.set(after);
        pause().await;
    }
}

/// Returns to whoever polls the request, who may drop it now. This also ends its turn.
pub async fn pause() {
    let mut has_paused = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_paused, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Like [`begins`], if a message or an answer has so many bytes that it takes long to decode, encode or compress it.
pub async fn begins_with(bytes: usize) {
    if bytes >= LONG * UNIT {
        begins().await;
    }
}

/// A request that gives way to others as soon as it has called [`begins`] or [`apart`].
pub struct GivingWay<F> {
    request: F,
    load: Load,
    turn: Option<BoxFuture<'static, Option<SemaphorePermit<'static>>>>,
}

impl<F: Future + Unpin> GivingWay<F> {
    /// Wraps a request.
    pub fn new(request: F) -> Self {
        GivingWay { request, load: Load::default(), turn: None }
    }

    /// Whether the request has called [`apart`]. If so, it must be dropped [`WITHOUT_CALLER`] after its caller has gone.
    pub fn is_apart(&self) -> bool {
        self.load.is_apart
    }

    /// Lets the request work, and notes what it finds out about its load.
    fn work(&mut self, cx: &mut Context<'_>) -> Poll<F::Output> {
        let outside = LOAD.replace(Some(self.load));
        let polled = Pin::new(&mut self.request).poll(cx);
        self.load = LOAD.replace(outside).unwrap_or(self.load);
        polled
    }
}

impl<F: Future + Unpin> Future for GivingWay<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        loop {
            let load = this.load;
            let polled = if load == Load::default() || !may_give_way() {
                this.work(cx)
            } else {
                let turns = if load.is_large { &LARGE_TURNS } else { &SMALL_TURNS };
                let turn = this.turn.get_or_insert_with(|| Box::pin(async { turns.acquire().await.ok() }));
                let _turn = ready!(turn.as_mut().poll(cx));
                this.turn = None;
                block_in_place(|| this.work(cx))
            };
            if polled.is_ready() || this.load == load {
                return polled;
            }
        }
    }
}

/// Whether another thread can take over. Only tests have a single one.
fn may_give_way() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// A request that only ends when another task has run. Both share the only thread.
    fn needs_the_other(gives_way: bool) -> bool {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (tell, told) = mpsc::channel();
        runtime.block_on(async move {
            let request = Box::pin(async move {
                tokio::spawn(async move { tell.send(()) });
                if gives_way {
                    begins().await;
                }
                // The request works here, and does not return to the runtime.
                told.recv_timeout(Duration::from_millis(if gives_way { 60_000 } else { 50 })).is_ok()
            });
            tokio::spawn(GivingWay::new(request)).await.unwrap()
        })
    }

    #[test]
    fn others_go_on_while_a_request_works() {
        assert!(needs_the_other(true));
        assert!(!needs_the_other(false), "the test would not notice if it did not give way");
    }

    #[test]
    fn work_apart_needs_no_wrapper_and_no_turn_of_a_large_answer() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (tell, told) = mpsc::channel();
        let work = apart(async move {
            tokio::spawn(async move { tell.send(()) });
            told.recv_timeout(Duration::from_secs(60)).is_ok()
        });
        let _all = runtime.block_on(LARGE_TURNS.acquire_many(TURNS as u32)).unwrap();
        assert!(runtime.block_on(runtime.spawn(work)).unwrap());
    }

    #[tokio::test]
    async fn nothing_changes_for_others() {
        begins().await;
        let request = Box::pin(async {
            begins().await;
            tokio::task::yield_now().await;
            begins_with(LONG * UNIT).await;
            7
        });
        assert_eq!(GivingWay::new(request).await, 7);
        assert!(LOAD.get().is_none());
    }
}

//! Checks that are due, and wait for the host or for a connection. They take turns in the order of their slots.

use super::{CHECK, Key, Local, NEVER, slot::flag};
use crate::time::{Duration, Instant};

/// 100 ms: the wait if the driver has no socket, or if the host's checks are due again at the end of their round. The
/// driver serves its sockets in this time.
const PAUSE: Duration = Duration::from_millis(100);

/// Whose turn it is among the checks with a flag.
pub(super) struct Queue {
    /// The slots from this key on have not had their turn in this round.
    next: Key,
    /// When the next check may be taken. [`NEVER`]: none waits.
    due: Instant,
}

impl Queue {
    pub(super) const EMPTY: Self = Queue { next: CHECK, due: NEVER };

    fn on_added(&mut self) {
        if self.due == NEVER {
            self.due = Instant::ZERO;
        }
    }
}

impl Local<'_> {
    /// Notes that the host must be asked to run the check in slot `index`.
    pub(crate) fn ask(&mut self, index: usize) {
        self.change(CHECK | index as Key, 0, flag::ASK);
        self.for_host.on_added();
    }

    /// When [`Local::next_ask`] may return a check.
    pub(crate) fn ask_due(&self) -> Instant {
        self.for_host.due
    }

    /// Takes the next check that the host must be asked to run.
    pub(crate) fn next_ask(&mut self, now: Instant) -> Option<usize> {
        if now < self.for_host.due {
            return None;
        }
        // A check loses this flag when it is deleted.
        let Some(key) = self.slots.marked(self.for_host.next, flag::ASK) else {
            let due = if self.has_marked(flag::ASK) { now + PAUSE } else { NEVER };
            self.for_host = Queue { next: CHECK, due };
            return None;
        };
        self.for_host.next = key + 1;
        self.change(key, flag::ASK, 0);
        Some(usize::from(key & !CHECK))
    }

    /// Lets the check in slot `index` wait for a connection.
    pub(crate) fn enqueue(&mut self, index: usize) {
        self.plan(index, flag::QUEUED, Instant::ZERO);
        self.for_connection.on_added();
    }

    /// Gives the check in slot `index` its turn back, because the driver has no socket for it.
    pub(crate) fn put_back(&mut self, now: Instant, index: usize) {
        self.enqueue(index);
        // If the driver refuses several checks at once, the first one keeps the turn.
        if self.for_connection.due <= now {
            self.for_connection = Queue { next: CHECK | index as Key, due: now + PAUSE };
        }
    }

    /// When [`Local::next_queued`] may return a check.
    pub(crate) fn queue_due(&self) -> Instant {
        self.for_connection.due
    }

    /// The check that gets the next connection. It leaves the queue when its run begins.
    pub(crate) fn next_queued(&mut self) -> Option<usize> {
        let later = self.slots.marked(self.for_connection.next, flag::QUEUED);
        let Some(key) = later.or_else(|| self.slots.marked(CHECK, flag::QUEUED)) else {
            self.for_connection.due = NEVER;
            return None;
        };
        self.for_connection.next = key + 1;
        Some(usize::from(key & !CHECK))
    }
}

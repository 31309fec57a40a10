//! Who gets the connection to the server next. It carries one call at a time, and the caller whose last call is the
//! oldest goes first. Only a heartbeat that is due goes before all of them.
//!
//! The first sync keeps its turn until it registers the node, which reports the start. Otherwise a board that crashes on the value
//! of a watched key would never say that it restarts.

use super::Agent;
use crate::time::{Duration, Instant};

/// 1 s: a search counts as abandoned if the application has not polled it for this long.
const ABANDONED: Duration = Duration::from_secs(1);

/// A part of the agent that makes calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// The requests of operators.
    Requests,
    Sync,
    /// The watched keys, unless they have a connection of their own.
    Watch,
    /// DNS queries. Their call begins in the next [`Agent::poll_output`].
    Queries,
    /// The application's search. Its call begins in the next [`Finder::poll`](super::Finder::poll).
    Search,
    Coordinate,
}

pub(super) struct Turns {
    /// The caller that was served last is at the end.
    order: [Caller; 6],
    /// The search has made its call. Its turn lasts until it has read the answer, which a DNS query could displace.
    pub(super) has_searched: bool,
    /// A search is under way until this time.
    search_until: Instant,
}

impl Turns {
    pub(super) const FIRST: Self = Turns {
        order: [Caller::Requests, Caller::Sync, Caller::Watch, Caller::Queries, Caller::Search, Caller::Coordinate],
        has_searched: false,
        search_until: Instant::ZERO,
    };

    /// Moves `caller` behind all others.
    pub(super) fn end(&mut self, caller: Caller) {
        for at in 1..self.order.len() {
            if self.order[at - 1] == caller {
                self.order.swap(at - 1, at);
            }
        }
    }

    /// The application waits for the result of a search.
    pub(super) fn on_search_pending(&mut self, now: Instant) {
        self.search_until = now + ABANDONED;
    }

    /// The last search is over. If it has ended without a call, the next one keeps its place.
    pub(super) fn on_search_over(&mut self) {
        self.search_until = Instant::ZERO;
        if core::mem::take(&mut self.has_searched) {
            self.end(Caller::Search);
        }
    }
}

impl Agent<'_> {
    /// Whether the connection is free, and no caller before `caller` waits for it.
    pub(super) fn is_turn_of(&self, caller: Caller) -> bool {
        let mut earlier = self.turns.order.iter().take_while(|other| **other != caller);
        self.session.is_free() && earlier.all(|other| self.due_of(*other) > self.now)
    }

    /// Starts the next call, if the connection is free.
    pub(super) fn next_call(&mut self, now: Instant) {
        self.look_for_server(now);
        for caller in self.turns.order {
            if !self.session.is_free() || self.due_of(caller) > now {
                continue;
            }
            match caller {
                Caller::Requests => self.call_for_requests(),
                Caller::Sync => self.call_for_sync(now),
                Caller::Coordinate => self.send_coordinate(now),
                // These callers begin their calls themselves.
                Caller::Watch | Caller::Queries | Caller::Search => return,
            }
            if caller != Caller::Sync || self.sync.has_started() {
                self.turns.end(caller);
            }
        }
    }

    /// When the next call can begin, as far as that is known now.
    pub(super) fn call_due(&self) -> Instant {
        let mut earliest = Instant::END;
        if !self.session.is_free() {
            return earliest;
        }
        for caller in self.turns.order {
            let due = self.due_of(caller);
            if caller == Caller::Search && due <= self.now {
                return earliest.min(self.turns.search_until);
            }
            earliest = earliest.min(due);
        }
        earliest
    }

    /// When `caller` needs the connection.
    fn due_of(&self, caller: Caller) -> Instant {
        let due = match caller {
            Caller::Queries if self.dns.is_blocked() => return self.now,
            Caller::Search if self.now < self.turns.search_until => return self.now,
            Caller::Queries | Caller::Search => Instant::END,
            Caller::Requests => self.control.due(),
            Caller::Sync => self.sync.due(&self.local, self.now),
            Caller::Watch => self.watch.poll_due(),
            Caller::Coordinate => self.coordinate_due,
        };
        if self.may_call() { due.max(self.call_after) } else { Instant::END }
    }
}

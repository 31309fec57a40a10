//! What a server knows of the time: how far the history is recorded, and whether its clock is wrong. `agent-monitor` finds
//! out both.

use agent_base::{clock::StoredTime, model::Recorded, sync::lock};
use agent_store::state::State;

use crate::server::{Server, Shared};

impl Server {
    /// By how many seconds this server's clock is ahead of those of the other servers. `None` if it is right, or if nobody
    /// can tell.
    pub fn clock_error(&self) -> Option<i64> {
        *lock(&self.shared.clock_error)
    }

    /// Replaces [`Server::clock_error`].
    pub fn set_clock_error(&self, seconds: Option<i64>) {
        *lock(&self.shared.clock_error) = seconds;
    }

    /// The stored time until which the history in `state` is complete.
    pub fn recorded_until(&self, state: &State) -> StoredTime {
        self.shared.recorded_until(state)
    }

    /// How far this server knows the history to be recorded.
    pub fn recorded(&self) -> Recorded {
        self.shared.recorded()
    }

    /// Replaces [`Server::recorded`].
    pub fn set_recorded(&self, recorded: Recorded) {
        *lock(&self.shared.recorded) = recorded;
    }

    /// Replaces [`Server::recorded`] if `recorded` is newer.
    pub fn note_recorded(&self, recorded: Recorded) {
        let term = self.shared.view().term;
        let mut known = lock(&self.shared.recorded);
        // After the loss of its Raft directory, a server may remember a later term of the former cluster.
        if recorded > *known || (known.term > term && recorded.term == term) {
            *known = recorded;
        }
    }
}

impl Shared {
    pub(crate) fn recorded(&self) -> Recorded {
        *lock(&self.recorded)
    }

    /// See [`Server::recorded_until`].
    pub(crate) fn recorded_until(&self, state: &State) -> StoredTime {
        let mut known = self.recorded();
        // The file of 0.2.0 names no term.
        if known.term == 0 && state.history().is_format_1() {
            known.term = state.history().term();
            known.restored = state.restored_index();
        }
        state.recorded_until(known)
    }
}

//! How old the state of this server may be: the value of `X-Consul-LastContact`.

use std::time::Duration;

use super::{Raft, Status};

impl Raft {
    /// Time since the last message of the leader. `None` if there has not been any. On the leader, it is the time for
    /// which it may have had a successor. That is less than a heartbeat while a majority answers.
    pub fn last_contact(&self) -> Option<Duration> {
        self.look(|_, last_contact| last_contact)
    }

    /// Calls `at` with the current state and [`Raft::last_contact`]. The state is not copied, because every read needs
    /// it. `at` must return quickly, because the Raft thread may have to wait for it.
    pub fn look<T>(&self, at: impl FnOnce(&Status, Option<Duration>) -> T) -> T {
        let status = self.shared.status.borrow();
        let now = self.shared.clock.elapsed();
        at(&status, status.last_contact.map(|until| now.saturating_sub(until)))
    }
}

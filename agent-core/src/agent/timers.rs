//! The agent's own deadlines, one per line. The pool has separate ones.

use super::{Agent, Reason};
use crate::{api::Next, serf::coordinate::COORDINATES};

impl Agent<'_> {
    /// The agent's earliest own deadline, and what it is for.
    pub(super) fn own_deadline(&mut self) -> Next {
        let mut next = Next::NOTHING;
        // A check has to run, expires or times out; the output of a check has to be synced; or a service was critical
        // for too long.
        next.at(self.local.next_due(), Reason::Check);
        // The server did not answer in time, or the connection was unused for too long.
        next.at(self.session.due(), Reason::Rpc);
        if self.session.is_free() && self.may_call() {
            // Anti-entropy has a call to make, a request has to be fetched, or our coordinate has to be sent.
            let sync = self.sync.due(&self.local, self.now).min(self.control.due());
            let call = if COORDINATES { sync.min(self.coordinate_due) } else { sync };
            next.at(call.max(self.call_after), Reason::Rpc);
        }
        if self.is_remote() {
            // A heartbeat has to be sent or interrupted, or a leave times out.
            next.at(self.heartbeat_due(), Reason::Rpc);
        }
        // The watched key has to be read, or the server did not answer in time.
        next.at(self.watch_due(), Reason::Rpc);
        // A handshake of the encrypted channel has to compute, or a failure to register has lasted long enough.
        next.at(self.handshake_due().min(self.problem.due), Reason::Rpc);
        // A DNS query times out.
        next.at(self.dns.due(), Reason::Dns);
        next
    }
}

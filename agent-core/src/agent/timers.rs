//! The agent's own deadlines, one per line. The pool has separate ones.

use super::{Agent, Reason};
use crate::api::Next;

impl Agent<'_> {
    /// The agent's earliest own deadline, and what it is for.
    pub(super) fn own_deadline(&mut self) -> Next {
        let mut next = Next::NOTHING;
        // A check has to run, expires or times out; the output of a check has to be synced; or a service was critical
        // for too long.
        next.at(self.local.next_due(), Reason::Check);
        // It is the turn of a check that waits for the host or for a connection.
        next.at(self.local.ask_due().min(self.connection_due()), Reason::Check);
        // The server did not answer in time, or the connection was unused for too long.
        next.at(self.session.due(), Reason::Rpc);
        // A write has had no answer for so long that it is withdrawn if it is outdated.
        #[cfg(feature = "ordering")]
        next.at(self.withdrawal_due(), Reason::Rpc);
        // It is a caller's turn on the connection to the server.
        next.at(self.call_due(), Reason::Rpc);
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

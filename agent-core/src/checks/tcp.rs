//! TCP checks: passing when a connection opens.

use super::{CheckRun, Health};
use crate::local::state::Output;

// In the outputs an empty part stands for the target.
impl CheckRun<'_, '_> {
    /// The connection is established.
    pub(crate) fn on_tcp_open(&mut self) {
        self.finish(Health::Passing, &Output::Parts(&["TCP connect ", "", ": Success"]));
    }

    /// The connection could not be established. The driver does not say why, so the output names no cause.
    pub(crate) fn on_tcp_failed(&mut self) {
        self.finish(Health::Critical, &Output::Parts(&["dial tcp ", "", ": connection failed"]));
    }

    /// Connecting took too long.
    pub(super) fn on_tcp_timeout(&mut self) {
        self.finish(Health::Critical, &Output::Parts(&["dial tcp ", "", ": i/o timeout"]));
    }
}

//! The firmware's part in `lictor device restart`, `identify` and `logs`, and the reason of its start.

use agent_core::{
    agent::Request,
    crash::CrashMemory,
    log_ring::LogRing,
    time::{Duration, Instant},
};
use embassy_sync::{blocking_mutex::raw::NoopRawMutex, signal::Signal};

use crate::{clock::now, link::Link, report::StartReason};

/// A restart is dropped if the firmware does not take it within this time. The operator no longer expects it then.
const RESTART_WITHIN: Duration = Duration::from_secs(30);

/// The requests that the firmware has not taken yet, each with the time at which it ends.
#[derive(Default)]
pub(crate) struct Requests {
    restart: Signal<NoopRawMutex, Instant>,
    identify: Signal<NoopRawMutex, Instant>,
}

impl<'m> Link<'m> {
    /// Tells the cluster why the board has started. The start itself is always reported. Call this before the agent runs,
    /// so that its first registration has the reason.
    ///
    /// # Panics
    /// As [`Link::command`].
    pub fn set_start_reason(&self, reason: StartReason<'_>) {
        self.input(|agent, _| reason.report(agent));
    }

    /// Returns when an operator has run `lictor device restart`. Then reset the chip, and report
    /// [`StartReason::Requested`] at the next start.
    ///
    /// The board refuses that command until this is first awaited. Only one task may wait here.
    ///
    /// # Panics
    /// As [`Link::command`].
    pub async fn restart_requested(&self) {
        self.with(|agent| agent.allow_restart(true));
        while self.requests.restart.wait().await < now() {}
    }

    /// Returns when an operator has run `lictor device identify`, with the time for which an LED should blink.
    /// [`StatusLed::identify`](crate::StatusLed::identify) does all of that.
    ///
    /// The board refuses that command until this is first awaited. Only one task may wait here.
    ///
    /// # Panics
    /// As [`Link::command`].
    pub async fn identify_requested(&self) -> Duration {
        self.with(|agent| agent.allow_identify(true));
        self.requests.identify.wait().await.saturating_since(now())
    }

    /// Lets `lictor device logs` read this ring. With the feature `defmt`, the macro `log_ring!` defines one.
    ///
    /// # Panics
    /// As [`Link::command`].
    pub fn use_log_ring(&self, ring: &'m LogRing) {
        self.with(|agent| agent.use_log_ring(ring));
    }

    /// Sends the report of a crash before this start to the servers, if `memory` has one. With OTA updates, `Ota::run` does that.
    ///
    /// # Panics
    /// As [`Link::command`].
    pub fn report_crash(&self, memory: &'m CrashMemory) {
        self.input(|agent, _| agent.report_crash(memory));
    }

    /// Passes the agent's request on to the task that waits for it.
    pub(crate) fn pass_on_request(&self) {
        let (signal, span) = match self.with(|agent| agent.take_request()) {
            Some(Request::Restart) => (&self.requests.restart, RESTART_WITHIN),
            Some(Request::Identify(span)) => (&self.requests.identify, span),
            _ => return,
        };
        signal.signal(now() + span);
    }
}

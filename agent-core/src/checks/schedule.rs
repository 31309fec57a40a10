//! Decides which work is due for a check, and how the result of a run counts.

use super::{CheckRun, Health, host};
use crate::{
    local::{CheckSlot, CheckType, HTTP, TCP, due::Due, state::Output},
    time::Duration,
};

/// What the agent must do for a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Nothing.
    None,
    /// Wait for a connection, then call [`CheckRun::started`].
    Connect,
    /// Close its connection: the run is over.
    Stop,
    /// Deregister its service, which has been critical for too long.
    Deregister,
}

impl CheckRun<'_, '_> {
    /// Starts the work that is due, and returns what the agent must do. `verdict` is the result of an HTTP response
    /// that is still arriving.
    pub(crate) fn on_due(&mut self, verdict: Option<Health>) -> Work {
        let check_type = match self.slot() {
            Some(slot) => slot.check_type,
            None => return Work::None,
        };
        match self.local.due_work(self.index, self.now) {
            None | Some(Due::Synced) => Work::None,
            Some(Due::Reap) => Work::Deregister,
            Some(Due::Run) => match check_type {
                CheckType::Tcp | CheckType::Http if TCP => Work::Connect,
                CheckType::Host => {
                    self.started();
                    self.local.ask(self.index);
                    Work::None
                }
                CheckType::Ttl => {
                    self.on_ttl_expired();
                    Work::None
                }
                CheckType::Static | CheckType::Tcp | CheckType::Http => {
                    self.local.unschedule(self.index);
                    Work::None
                }
            },
            Some(Due::Overrun) => {
                match check_type {
                    CheckType::Http if HTTP => self.on_http_timeout(verdict),
                    CheckType::Tcp if TCP => self.on_tcp_timeout(),
                    CheckType::Host => self.on_host_timeout(),
                    CheckType::Static | CheckType::Ttl | CheckType::Tcp | CheckType::Http => {
                        self.local.unschedule(self.index);
                    }
                }
                Work::Stop
            }
        }
    }

    /// The run begins: a connection is being opened, or the host is asked.
    pub(crate) fn started(&mut self) {
        if let Some(limit) = self.slot().map(|slot| time_limit(slot)) {
            self.local.begin_run(self.index, self.now + limit);
        }
    }

    /// Counts a finished run. Its result and output are reported only if enough consecutive runs agree.
    pub(super) fn finish(&mut self, health: Health, output: &Output<'_>) {
        let is_running = self.local.is_running(self.index);
        let Some(slot) = self.local.live_check(self.index) else { return };
        let is_first = (slot.good, slot.bad) == (0, 0);
        #[cfg(feature = "ordering")]
        let is_confirmed = slot.is_presumed_healthy() && health != Health::Critical;
        // Programs often register a service shortly before it answers, so a failed first run is soon repeated.
        let is_retried = is_first && health == Health::Critical;
        // Checks that were started together must not stay in step.
        let is_spread = core::mem::take(&mut slot.is_hastened) && is_running;
        let jitter = if is_retried || is_spread {
            slot.interval
        } else if is_running {
            // Checks that delay each other, for example at a resolver with a rate limit, move apart.
            let taken = time_limit(slot) - slot.due.saturating_since(self.now);
            taken.min(slot.interval)
        } else {
            Duration::ZERO
        };
        let due = self.now + (slot.interval - self.rng.up_to(jitter));
        slot.hops = 0;
        let (runs, others, enough) = match health {
            Health::Passing | Health::Warning => (&mut slot.good, &mut slot.bad, slot.success_before_passing),
            Health::Critical => (&mut slot.bad, &mut slot.good, slot.failures_before_critical),
        };
        (*runs, *others) = (runs.saturating_add(1), 0);
        let counts = *runs >= enough;
        if counts || (1..=slot.bad).contains(&slot.failures_before_warning) {
            self.report(if counts { health } else { Health::Warning }, output);
        }
        #[cfg(feature = "ordering")]
        if is_confirmed {
            self.local.send_first_result(self.index);
        }
        self.local.schedule(self.index, due);
    }
}

/// Time after which the agent ends a run.
fn time_limit(slot: &CheckSlot) -> Duration {
    if slot.check_type == CheckType::Host { slot.timeout + host::GRACE } else { slot.timeout }
}

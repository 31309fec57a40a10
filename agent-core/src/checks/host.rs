//! Checks that only the host can run: scripts on a server, closures on a device.

use super::{CheckRun, Health};
use crate::{
    local::{CheckType, state::Output},
    time::Duration,
    wire::rpc::Text,
};

/// Time that the host gets beyond a check's timeout, 2 s. The host ends an overlong run itself and reports that; we
/// step in only if no report comes.
pub(super) const GRACE: Duration = Duration::from_secs(2);

impl CheckRun<'_, '_> {
    /// Takes the host's report on the check.
    pub(crate) fn on_host_report(&mut self, health: Health, output: &str) {
        let parts = [output];
        let output = Output::Parts(&parts);
        #[cfg(feature = "ordering")]
        if health != Health::Critical && self.take_presumption(health) {
            return;
        }
        match self.slot().map(|slot| slot.check_type) {
            Some(CheckType::Host) => self.finish(health, &output),
            // The owner sets the state of a static check, e.g. maintenance mode. It applies at once: no runs are
            // counted or scheduled.
            Some(CheckType::Static) => self.report(health, &output),
            Some(CheckType::Ttl | CheckType::Tcp | CheckType::Http) | None => {}
        }
    }

    /// If the host only presumes this run's result, ends the run with `health` as the initial status. Returns whether it has.
    #[cfg(feature = "ordering")]
    fn take_presumption(&mut self, health: Health) -> bool {
        use crate::local::CheckSlot;
        let presumes = |slot: &&mut CheckSlot| slot.check_type == CheckType::Host && slot.hops == CheckSlot::PRESUMES;
        let Some(slot) = self.local.live_check(self.index).filter(presumes) else { return false };
        (slot.hops, slot.good, slot.bad) = (0, 0, 0);
        let due = self.now + slot.interval;
        self.report(health, &Output::Parts(&[]));
        self.local.schedule(self.index, due);
        true
    }

    /// The host has not reported in time.
    pub(super) fn on_host_timeout(&mut self) {
        let Some(timeout) = self.slot().map(|slot| slot.timeout) else { return };
        let text = span(timeout);
        let parts = ["Timed out (", text.as_str(), ") running check"];
        self.finish(Health::Critical, &Output::Parts(&parts));
    }
}

/// Formats `span` as Go prints durations (`500ms`, `1s`, `1m30s`), with two differences: a fraction always has three
/// digits, and an hour is written as `60m0s`.
fn span(span: Duration) -> Text<24> {
    let mut text = Text::EMPTY;
    let (secs, millis) = (span.as_secs(), span.subsec_millis());
    if secs == 0 {
        text.push_number(millis.into());
        text.push(b"m");
    } else {
        if secs >= 60 {
            text.push_number(secs / 60);
            text.push(b"m");
        }
        text.push_number(secs % 60);
        if millis > 0 {
            text.push(b".");
            [100, 10, 1].iter().for_each(|unit| text.push_number((millis / unit % 10).into()));
        }
    }
    text.push(b"s");
    text
}

//! Rolls back a release that loses all servers soon after its confirmation.
//!
//! The board cannot see whether the release or the site is at fault, so it compares: it starts the previous release on trial.
//! If that reaches no server either, the new release returns and stays. If it does, the outage may just have ended. So the new
//! release returns as well, and is only rolled back if all of this happens a second time.

use core::time::Duration;

use super::{Step, Updater};
use crate::{
    fmt::log,
    report::Reset,
    update::{annex::Probation, storage::Storage},
};

/// A release that has a server after this uptime is never compared any more.
const PROBATION: Duration = Duration::from_secs(3600);
/// After this time without a server, the previous release is tried. A restart of all servers takes less.
const LOST: Duration = Duration::from_secs(300);
/// How long the previous release has to get an answer from a server.
pub(super) const COMPARISON: Duration = Duration::from_secs(180);
/// Time between two looks whether there is a server.
const LOOK: Duration = Duration::from_secs(30);

impl<F: Storage> Updater<F> {
    /// Whether this is the previous release, which was started for a comparison.
    pub(super) fn is_comparing(&self) -> bool {
        matches!(self.slots.annex.probation, Probation::Comparing { .. }) && !self.slots.is_confirmed()
    }

    /// Call it at the start. Notes that the previous release was no better, if it has just been tried.
    pub(super) fn end_comparison(&mut self, reset: Reset) {
        if let Probation::Comparing { has_lost } = self.slots.annex.probation
            && self.slots.is_confirmed()
        {
            let was_cut_short = matches!(reset, Reset::PowerOn | Reset::BrownOut | Reset::Pin);
            self.slots.set_probation(if was_cut_short { Probation::Running { has_lost } } else { Probation::Over });
        }
    }

    pub(super) fn probation_deadline(&self) -> Option<Duration> {
        self.probation().map(|_| self.now + LOOK)
    }

    /// Ends the probation or begins a comparison, if that is due.
    pub(super) fn check_probation(&mut self, now: Duration) -> Option<Step> {
        let has_lost = self.probation().filter(|_| !self.is_restart_delayed)?;
        if now >= self.had_server + LOST {
            if let Some(register) = self.slots.begin_comparison(self.settings_format, has_lost) {
                log!(warn, "no server answers this release: trying the previous one");
                return Some(Step::Restart(Some(register)));
            }
            self.slots.set_probation(Probation::Over);
        } else if self.had_server >= PROBATION {
            self.slots.set_probation(Probation::Over);
        }
        None
    }

    /// A server has answered the previous release.
    pub(super) fn win_comparison(&mut self) -> Step {
        if self.slots.annex.probation == (Probation::Comparing { has_lost: true }) {
            log!(error, "only this release reaches a server: rolling back to it");
            self.slots.keep_previous();
        } else {
            log!(warn, "a server answers: the outage may have ended, so the new release starts again");
            self.slots.set_probation(Probation::Running { has_lost: true });
        }
        Step::Restart(None)
    }

    /// Whether the release that runs has lost a comparison. `None`: it is not on probation.
    fn probation(&self) -> Option<bool> {
        let Probation::Running { has_lost } = self.slots.annex.probation else { return None };
        (self.reset.is_some() && self.slots.is_confirmed() && !self.is_on_trial()).then_some(has_lost)
    }
}

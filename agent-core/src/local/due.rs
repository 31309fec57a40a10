//! Decides when a check has something to do: a run, the end of a run, the sync of its output, or the deregistration of
//! its service, because it was critical for too long.

use super::{CheckSlot, Local, NEVER, slot::flag};
use crate::{
    health::Health,
    time::{Duration, Instant},
};

/// What a check has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Start a run. A TTL check expires instead.
    Run,
    /// End a run that took too long.
    Overrun,
    /// Deregister its service, because the check was critical for too long.
    Reap,
    /// Nothing more: its deferred output is about to be synced.
    Synced,
}

impl Local<'_> {
    /// Earliest moment at which a check has something to do, or [`NEVER`].
    pub(crate) fn next_due(&mut self) -> Instant {
        self.slots.refresh();
        *self.next_due.get_or_insert_with(|| self.slots.earliest_due())
    }

    /// A check that has something to do at `now`: a run, the deregistration of its service or the sync of a deferred
    /// output.
    pub(crate) fn due_check(&mut self, now: Instant) -> Option<usize> {
        let due = self.next_due();
        if due > now || due == NEVER {
            return None;
        }
        self.next_due = None;
        self.slots.first_due(now)
    }

    /// What the check in slot `index` has to do at `now`.
    pub(crate) fn due_work(&mut self, index: usize, now: Instant) -> Option<Due> {
        self.next_due = None;
        let check = self.slots.check_mut(index)?;
        let flags = &mut check.slot.flags;
        if *flags & flag::DEFERRED != 0 && check.defer <= now {
            *flags &= !(flag::DEFERRED | flag::IN_SYNC | flag::SENT);
            self.dirty = true;
            return Some(Due::Synced);
        }
        let (due, runs) = (*flags & flag::TIMED != 0 && check.due <= now, *flags & flag::RUNNING != 0);
        if reap_at(check) <= now {
            return Some(Due::Reap);
        }
        due.then_some(if runs { Due::Overrun } else { Due::Run })
    }
}

/// When the service of a critical check is deregistered: `deregister_critical_service_after`.
fn reap_at(check: &CheckSlot) -> Instant {
    match check.health {
        Health::Critical if check.deregister_s > 0 && check.slot.service > 0 => {
            check.critical_since + Duration::from_secs(check.deregister_s.into())
        }
        _ => NEVER,
    }
}

/// When a check has something to do.
pub(super) fn due_of(check: &CheckSlot) -> Instant {
    let flags = check.slot.flags;
    if !check.slot.is_live() {
        return NEVER;
    }
    let mut due = reap_at(check);
    if flags & flag::TIMED != 0 {
        due = due.min(check.due);
    }
    if flags & flag::DEFERRED != 0 {
        due = due.min(check.defer);
    }
    due
}

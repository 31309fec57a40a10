//! The age of a problem. A wrong clock must change neither its beginning nor its duration.

use std::{ops::Range, time::Duration};

use agent_base::clock::{StoredTime, TOLERANCE};
use agent_store::state::history::Timeline;

/// The time since a problem began.
#[derive(Clone, Default)]
pub struct Age {
    /// Its time before this leader.
    inherited: Range<StoredTime>,
    /// The length of that time. It changes if the history finds that a clock was wrong.
    inherited_length: Duration,
    /// Its time under this leader, by the monotonic clock.
    measured: Duration,
}

impl Age {
    /// The age of a problem whose beginning this leader has seen.
    pub fn measured(measured: Duration) -> Self {
        Age { measured, ..Age::default() }
    }

    /// The age of a problem that this leader takes over at the end of `time`.
    pub fn inherited(time: Range<StoredTime>, timeline: &Timeline) -> Self {
        Age { inherited_length: timeline.length(time.clone()), inherited: time, ..Age::default() }
    }

    pub fn pass(&mut self, time: Duration) {
        self.measured += time;
    }

    /// Takes a timeline with a new gap. Returns whether the age has changed.
    pub fn correct(&mut self, timeline: &Timeline) -> bool {
        let length = timeline.length(self.inherited.clone());
        let was_wrong = length.abs_diff(self.inherited_length) > TOLERANCE;
        if was_wrong {
            self.inherited_length = length;
        }
        was_wrong
    }

    /// The same for a problem that goes on at `now`. If a server has booted without a clock battery, the time in which it was off
    /// only appears with the step that sets its clock.
    pub fn correct_until(&mut self, timeline: &Timeline, now: StoredTime) -> bool {
        let corrected = Age::inherited(self.inherited.start..now, timeline);
        let was_wrong = self.is_inherited() && corrected.total().abs_diff(self.total()) > TOLERANCE;
        if was_wrong {
            *self = corrected;
        }
        was_wrong
    }

    pub fn total(&self) -> Duration {
        self.inherited_length + self.measured
    }

    /// Whether the problem began before this leader.
    pub fn is_inherited(&self) -> bool {
        !self.inherited.is_empty()
    }
}

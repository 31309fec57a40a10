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

    /// Keeps the present age for good, because a restore has replaced the history.
    pub fn detach(&mut self) {
        *self = Age::measured(self.total());
    }

    pub fn total(&self) -> Duration {
        self.inherited_length + self.measured
    }

    /// When the problem began, if that was before this leader.
    pub fn inherited_start(&self) -> Option<StoredTime> {
        (!self.inherited.is_empty()).then_some(self.inherited.start)
    }
}

//! Replaces `metered` without the feature `usage`: the board's own check then only says that the board runs.

use agent_core::checks::Health;
use agent_embedded::{Handle, Paced, Text, report::Reset};

use crate::thermometer::Panic;

/// Why the board started, which this firmware does not report.
pub(crate) struct Why {
    pub reset: Reset,
    pub panic: Option<Panic>,
}

/// A network card whose traffic is not counted.
pub type Metered<D> = Paced<D>;

pub(crate) fn wrap<D>(ethernet: D) -> Paced<D> {
    Paced::new(ethernet)
}

pub(crate) fn begin(_lictor: Handle) {}

pub(crate) fn report(_lictor: Handle, why: &Why, _low_bandwidth: bool, _output: &mut Text) -> Health {
    let _ = (why.reset, why.panic);
    Health::Passing
}

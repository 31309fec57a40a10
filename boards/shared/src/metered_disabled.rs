//! Replaces `metered` without the feature `usage`: the board's own check then only says that the board runs.

use agent_core::checks::Health;
use agent_embedded::{Handle, Paced, Text, report::Reset};

/// A network card whose traffic is not counted.
pub type Metered<D> = Paced<D>;

pub(crate) fn wrap<D>(ethernet: D) -> Paced<D> {
    Paced::new(ethernet)
}

pub(crate) fn begin(_lictor: Handle) {}

pub(crate) fn report(_lictor: Handle, _reset: Reset, _low_bandwidth: bool, _output: &mut Text) -> Health {
    Health::Passing
}

//! Replaces `metered` without the feature `usage`: the board's own check then only has its vitals.

use agent_core::{agent::CommandError, checks::Health};
use agent_embedded::{
    Handle, Paced,
    report::{CHECK, Reset},
    vitals,
};

/// A network card whose traffic is not counted.
pub type Metered<D> = Paced<D>;

pub(crate) fn wrap<D>(ethernet: D) -> Paced<D> {
    Paced::new(ethernet)
}

pub(crate) fn begin(_lictor: Handle) {}

pub(crate) fn report(lictor: Handle, _reset: Reset, _low_bandwidth: bool) -> Result<(), CommandError> {
    lictor.report(CHECK, Health::Passing, vitals::words().as_str().trim_ascii_start())
}

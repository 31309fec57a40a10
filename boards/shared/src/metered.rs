//! The output of the board's own check: why the board started, its uptime, its vitals and the traffic on its link.

use agent_core::{agent::CommandError, checks::Health, config::LOW_BANDWIDTH, time::Instant};
use agent_embedded::{
    Handle, Tap, Tapped, now,
    report::{CHECK, Report, Reset},
};
use embassy_net::driver::Driver;

/// Counts the traffic on the link, and detects other machines with our address.
static TAP: Tap = Tap::new();

/// A network card whose traffic is counted.
pub type Metered<D> = Tapped<'static, D>;

/// Bytes that have arrived so far. Wraps around.
pub fn received() -> u32 {
    TAP.traffic().received
}

/// Starts to count the traffic of the network card.
pub(crate) fn wrap<D: Driver>(ethernet: D) -> Metered<D> {
    TAP.wrap(ethernet)
}

/// Connects the agent to the counter.
pub(crate) fn begin(lictor: Handle) {
    lictor.tap(&TAP);
}

/// Updates the check. It warns if `low_bandwidth` is set and the link carries more than that allows.
pub(crate) fn report(lictor: Handle, reset: Reset, low_bandwidth: bool) -> Result<(), CommandError> {
    let hour = lictor.last_hour().map(|hour| hour.traffic);
    let is_dear = low_bandwidth && hour.is_some_and(|hour| !hour.is_within(LOW_BANDWIDTH));
    let (uptime, writes) = (now().saturating_since(Instant::ZERO), lictor.counters().kept);
    let writes = cfg!(feature = "persist").then_some(writes);
    let report = Report { reset, uptime, writes, rssi: None, hour };
    let output = lictor.with_agent(|agent| report.with_vitals(agent.start_reason()));
    lictor.report(CHECK, if is_dear { Health::Warning } else { Health::Passing }, output.as_str())
}

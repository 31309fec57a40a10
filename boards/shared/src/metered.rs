//! The output of the board's own check: why the board started, its uptime and the traffic on its link.

use core::sync::atomic::{AtomicI32, Ordering};

use agent_core::{checks::Health, config::LOW_BANDWIDTH, time::Instant};
use agent_embedded::{
    Handle, Tap, Tapped, Text, now,
    report::{Report, Reset},
};
use embassy_net::driver::Driver;

/// Strength of the radio's signal in dBm; 0 if there is no radio or no signal.
static SIGNAL: AtomicI32 = AtomicI32::new(0);
/// Counts the traffic on the link, and detects other machines with our address.
static TAP: Tap = Tap::new();

/// A network card whose traffic is counted.
pub type Metered<D> = Tapped<'static, D>;

/// Least change of the signal's strength that is reported, in dB. The strength always varies a little, and each change
/// of the check's output is written to the catalog.
const SIGNAL_STEP: u32 = 6;

/// Notes the strength of the radio's signal, in dBm.
pub fn heard_at(dbm: i32) {
    let known = SIGNAL.load(Ordering::Relaxed);
    if known == 0 || dbm == 0 || known.abs_diff(dbm) >= SIGNAL_STEP {
        SIGNAL.store(dbm, Ordering::Relaxed);
    }
}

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

/// Writes the check's output and returns its health, which is a warning if `low_bandwidth` is set and the link carries
/// more than that allows.
pub(crate) fn report(lictor: Handle, reset: Reset, low_bandwidth: bool, output: &mut Text) -> Health {
    let hour = lictor.last_hour().map(|hour| hour.traffic);
    let is_dear = low_bandwidth && hour.is_some_and(|hour| !hour.is_within(LOW_BANDWIDTH));
    let (uptime, writes) = (now().saturating_since(Instant::ZERO), lictor.counters().kept);
    let writes = cfg!(feature = "persist").then_some(writes);
    let rssi = i8::try_from(SIGNAL.load(Ordering::Relaxed)).ok().filter(|&dbm| dbm != 0);
    let report = Report { reset, uptime, writes, rssi, hour };
    // The report never has more bytes than the output.
    let _ = lictor.with_agent(|agent| report.write_for(agent, output));
    if is_dear { Health::Warning } else { Health::Passing }
}

//! Simulates devices and their gateways in virtual time, in which everything fails now and then: no healthy device is ever critical,
//! and no dead one is healthy. The same seed gives the same run.
//!
//! `LICTOR_SEEDS` runs other seeds. With `LICTOR_LONG`, there are five seeds instead of one, and 30 days instead of 2.

mod brokers;
mod catalog;
mod house;
mod outages;

use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Runs a simulation with some seeds, for some days.
fn seeds(run: impl Fn(u64, u32)) {
    let (seeds, days) = if std::env::var_os("LICTOR_LONG").is_some() { (1..=5, 30) } else { (1..=1, 2) };
    agent_seeds::each(seeds, |seed| run(seed, days));
}

#[test]
fn no_device_is_shown_wrongly() {
    seeds(house::house);
}

#[test]
fn no_device_behind_a_broker_is_shown_wrongly() {
    seeds(brokers::houses);
}

#[test]
fn the_last_report_counts_after_outages() {
    seeds(outages::histories);
}

//! Simulates devices and their gateways in virtual time, in which everything fails now and then: no healthy device is ever critical,
//! and no dead one is healthy. The same seed gives the same run.
//!
//! `LICTOR_SIM_SEED` replays a seed, and `LICTOR_SIM_SEEDS` is the number of seeds. With `LICTOR_LONG`, there are more of them, and
//! 30 days instead of 2.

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
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (first, seeds) = (number("LICTOR_SIM_SEED"), number("LICTOR_SIM_SEEDS"));
    let is_long = std::env::var_os("LICTOR_LONG").is_some();
    let days = if is_long || first.is_some() { 30 } else { 2 };
    let seeds = seeds.unwrap_or(if is_long && first.is_none() { 5 } else { 1 });
    let first = first.unwrap_or(1);
    (first..first + seeds).for_each(|seed| run(seed, days));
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

//! Harness shared by the cross-crate tests. It also exports all of [`agent_testbed`], which starts agents and boards.
//!
//! ```text
//! answers       clients with different tokens, whose answers must not be mixed up
//! bench         benchmarks of Lictor beside the real Consul
//! browser       a real browser that opens the web UI
//! c_board       emulated boards with lwIP that run firmware in C
//! c_device      firmware in C, and what it must do on every port
//! channel       a board's encrypted channel, with calls of any content
//! clients       programs and libraries that use Consul's HTTP API
//! devices       devices that are members through gateways, and their MQTT broker
//! entry_points  passes arbitrary bytes to the core
//! faults        disturbs the servers of a cluster while a workload runs
//! hostile       hostile messages, and an attacker that sends them
//! hosts         machines with addresses of their own
//! issuer        signs tokens for logins, and publishes its keys
//! lookups       name lookups with real and broken DNS servers, compared with curl's
//! mesh          services of the mesh, and their proxies
//! nat           boards behind a router with NAT, a firewall and a bad uplink
//! pages         runs the commands of the documentation
//! released      builds earlier releases from git
//! scenario      what an agent must do among real ones, whichever program it is
//! serf          real Serf agents
//! sim           clusters of the core in virtual time
//! site          the whole product with faults, and the truth about it
//! stolen        what can be sent with the secrets of a board
//! upgrade       replaces the servers of an earlier release under writes
//! ```
//!
//! Agents run on 127.0.0.0/8, except on the machines of `hosts`. Every agent of a cluster has its own address, and all
//! agents use the same ports. If a real peer or a client of the HTTP API cannot be downloaded, its tests are listed as
//! skipped.

pub mod answers;
pub mod bench;
pub mod browser;
pub mod c_board;
pub mod c_device;
pub mod channel;
pub mod clients;
pub mod devices;
#[cfg(test)]
mod entry_points;
pub mod faults;
pub mod hardware;
pub mod hostile;
pub mod hosts;
pub mod issuer;
pub mod lookups;
pub mod mesh;
pub mod nat;
pub mod pages;
pub mod real_receivers;
pub mod released;
pub mod sample;
pub mod scenario;
pub mod sdk;
pub mod serf;
pub mod sim;
pub mod site;
pub mod stolen;
pub mod upgrade;

use std::time::Duration;

pub use agent_seeds as seeds;
pub use agent_testbed::*;

/// Stores what a test has measured, because the output of a passing test is not shown. `cargo xtask test` writes all
/// figures to its summary in `target/test-logs`.
///
/// # Errors
/// When the file cannot be written.
pub fn keep_figures(name: &str, lines: &str) -> Result<()> {
    println!("{lines}");
    // The directory may be missing, because cargo may build elsewhere.
    let folder = peers::root().join("target/figures");
    std::fs::create_dir_all(&folder)?;
    Ok(std::fs::write(folder.join(name), lines)?)
}

/// Whether tests run at full length, because `cargo xtask test --long` has set `LICTOR_LONG`. A call also tells xtask that
/// the module has a longer form, so tests never read the variable themselves.
pub fn is_long() -> bool {
    let is_long = std::env::var_os("LICTOR_LONG").is_some();
    if !is_long {
        skip::full_length();
    }
    is_long
}

/// How long a "nothing happens" test watches: `short` in CI, `long` at [full length](is_long).
pub fn watch_time(short: Duration, long: Duration) -> Duration {
    if is_long() { long } else { short }
}

/// How often a test repeats: `short` in CI, `long` at [full length](is_long).
pub fn repetitions(short: u32, long: u32) -> u32 {
    if is_long() { long } else { short }
}

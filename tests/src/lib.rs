//! Harness shared by the cross-crate tests.
//!
//! ```text
//! answers       clients with different tokens, whose answers must not be mixed up
//! bench         benchmarks of Lictor beside the real Consul
//! board_log     the log of an emulated board, as text
//! browser       a real browser that opens the web UI
//! c_device      firmware in C, and what it must do on every port
//! clients       programs and libraries that use Consul's HTTP API
//! clock         sets the wall clock of a process
//! cluster       clusters of real Consul agents and ours
//! devices       devices that are members through gateways, and their MQTT broker
//! dns           sends a DNS query to an agent
//! entry_points  passes arbitrary bytes to the core
//! ether         an Ethernet switch for emulated boards, which can lose and delay frames
//! firmware      builds the firmware of boards
//! gateway       a router from that switch to the agents on loopback, with DHCP
//! hostile       hostile messages, and an attacker that sends them
//! hosts         machines with addresses of their own
//! http          an agent's HTTP API as JSON
//! issuer        signs tokens for logins, and publishes its keys
//! mesh          services of the mesh, and their proxies
//! names         sets the addresses of a host name for a process
//! npm           packages from npm that only tests use
//! pages         runs the commands of the documentation
//! peers         finds the programs of the real agents
//! pico          the W5500-EVB-Pico, emulated by rp2040js
//! ports         free loopback addresses and ports
//! preload       a library that replaces functions of libc in a process
//! process       a running program, with its log and signals
//! proxy         a network between servers that can be cut, without privileges
//! qemu          the boards that QEMU emulates
//! receiver      an HTTP server that takes alerts
//! releases      the owner of a key for updates of boards
//! scenario      what an agent must do among real ones, whichever program it is
//! secure_cluster  a cluster of `cluster create` and `acl enable`, and its boards
//! serf          real Serf agents
//! sim           clusters of the core in virtual time
//! site          the whole product with faults, and the truth about it
//! skip          tests and steps that cannot run on this machine
//! stolen        what can be sent with the secrets of a board
//! subject       finds our own program, and says which agent a scenario tests
//! wait          waits for a condition, with a time limit
//! xtask         runs tasks of `cargo xtask` that build something
//! ```
//!
//! Agents run on 127.0.0.0/8, except on the machines of `hosts`. Every agent of a cluster has its own address, and all
//! agents use the same ports. If a test needs a real peer, it installs the peer or fails. Only clients of the HTTP API
//! may be missing, if their package registry cannot be reached. The test is then listed as skipped.

pub mod answers;
pub mod bench;
pub mod board_log;
pub mod browser;
pub mod c_device;
pub mod clients;
pub mod clock;
pub mod cluster;
pub mod devices;
pub mod dns;
#[cfg(test)]
mod entry_points;
pub mod ether;
pub mod firmware;
pub mod gateway;
pub mod hardware;
pub mod hostile;
pub mod hosts;
pub mod http;
pub mod issuer;
pub mod mesh;
pub mod names;
pub mod npm;
pub mod pages;
pub mod peers;
pub mod pico;
pub mod ports;
pub mod preload;
pub mod process;
pub mod proxy;
pub mod qemu;
pub mod real_receivers;
pub mod receiver;
pub mod releases;
pub mod sample;
pub mod scenario;
pub mod secure_cluster;
pub mod serf;
pub mod sim;
pub mod site;
pub mod skip;
pub mod stolen;
pub mod subject;
pub mod wait;
pub mod xtask;

use std::{error::Error, time::Duration};

/// Errors of the harness end a test, so there is only one kind.
pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Stores what a test has measured, because the output of a passing test is not shown. `cargo xtask test` shows all
/// figures at its end.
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

/// How long a "nothing happens" test watches: `short` in CI, `long` where `LICTOR_LONG` is set
/// (`cargo xtask test --long`).
pub fn watch_time(short: Duration, long: Duration) -> Duration {
    if std::env::var_os("LICTOR_LONG").is_some() { long } else { short }
}

/// How often a test repeats: `short` in CI, `long` where `LICTOR_LONG` is set.
pub fn repetitions(short: u32, long: u32) -> u32 {
    if std::env::var_os("LICTOR_LONG").is_some() { long } else { short }
}

//! Benchmarks of Lictor beside the real Consul, in one run, as a table of ratios.
//!
//! The figures depend only in part on the agents, because the state of the machine matters, too. Both sides therefore
//! take turns or run at the same time, and only the ratio counts, never a single figure.

pub mod catalog;
pub mod changes;
pub mod failover;
pub mod gossip;
pub mod history;
pub mod hostile_board;
pub mod idle;
pub mod kv;
pub mod lists;
pub mod load;
pub mod loss;
pub mod proc;
pub mod proxy;
pub mod readings;
pub mod reads;
pub mod remote;
pub mod restore;
pub mod services;
pub mod start;
pub mod table;
pub mod timelines;
pub mod watch;
pub mod watched_hosts;

use std::{
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    Result,
    cluster::{Agent, Builder, Cluster},
    subject::Program,
};

/// Both sides, in the order of the table's columns.
pub const SIDES: [Program; 2] = [Program::Lictor, Program::Consul];

/// Length and size of the measurements.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// How long an idle cluster is watched.
    pub idle: Duration,
    /// How long a load runs.
    pub load: Duration,
    /// Rounds of the short measurements.
    pub rounds: usize,
    /// Nodes of the large catalog.
    pub nodes: usize,
    /// Number of reads that wait for one key.
    pub watchers: usize,
    /// Number of agents that gossip.
    pub members: u8,
    /// Number of remote boards.
    pub boards: usize,
    /// How long the main attack of a hostile board lasts.
    pub hostile: Duration,
}

impl Plan {
    /// Enough to notice a change of 50 %. This takes about a minute.
    pub const QUICK: Plan = Plan {
        idle: Duration::from_secs(20),
        load: Duration::from_secs(3),
        rounds: 1,
        nodes: 1000,
        watchers: 1000,
        members: 8,
        boards: 300,
        hostile: Duration::from_secs(20),
    };
    /// This takes about ten minutes.
    pub const FULL: Plan = Plan {
        idle: Duration::from_secs(60),
        load: Duration::from_secs(10),
        rounds: 5,
        nodes: 10_000,
        watchers: 5000,
        members: 50,
        boards: 10_000,
        hostile: Duration::from_secs(300),
    };
}

/// The settings of all agents on both sides: they log little, and have the Raft timing that Consul recommends for
/// production.
fn settings() -> Value {
    json!({"log_level": "warn", "performance": {"raft_multiplier": 1}})
}

/// A plain cluster of one side, with those [`settings`].
fn cluster<'a>(side: Program) -> Builder<'a> {
    Cluster::plain().program(side).settings(settings())
}

/// Starts a cluster, and returns its servers. The leader is the first.
fn servers(builder: Builder<'_>) -> Result<Vec<Agent>> {
    let mut cluster = builder.start()?;
    let leader = cluster.leader()?;
    cluster.servers.swap(0, leader);
    Ok(cluster.servers)
}

/// Calls `measure` for both sides in turns, with what belongs to the side, the number of the round, and its share of `span`. The
/// speed of a virtual machine changes from one minute to the next, and so both get the same.
///
/// # Errors
///
/// The first error of `measure`.
fn in_turns<T>(
    sides: &[T; 2],
    span: Duration,
    mut measure: impl FnMut(Program, &T, usize, Duration) -> Result<()>,
) -> Result<()> {
    const ROUNDS: usize = 7;
    let turns = (0..ROUNDS).flat_map(|round| [(round, round % 2), (round, 1 - round % 2)]);
    turns.into_iter().try_for_each(|(round, at)| measure(SIDES[at], &sides[at], round, span / ROUNDS as u32))
}

/// The milliseconds that have passed since `since`.
fn millis(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}

/// Calls `look` every millisecond until it succeeds. Returns the time that has passed since `since`.
///
/// # Errors
///
/// The error of the last call, when `limit` has passed.
fn measured(since: Instant, limit: Duration, mut look: impl FnMut() -> Result<()>) -> Result<Duration> {
    loop {
        match look() {
            Ok(()) => return Ok(since.elapsed()),
            Err(error) if since.elapsed() >= limit => return Err(error),
            Err(_) => thread::sleep(Duration::from_millis(1)),
        }
    }
}

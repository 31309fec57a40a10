//! Measures how long no write succeeds after the leader of three servers was killed.

use std::time::{Duration, Instant};

use serde_json::json;

use super::{SIDES, cluster, measured, servers, table::Table};
use crate::{Result, http::Client};

/// Longest wait for the next leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of a request, because a server may not answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of servers.
const SERVERS: u8 = 3;

/// Kills the leader of a fresh cluster of each side in turns, `rounds` times. Both sides have their default settings.
///
/// # Errors
///
/// When a cluster does not come up or none of its servers leads again.
pub fn run(table: &mut Table, rounds: usize) -> Result<()> {
    for round in 0..rounds {
        for turn in 0..SIDES.len() {
            let side = SIDES[(round + turn) % SIDES.len()];
            // The other benchmarks shorten elections. Here they are measured, so they keep their default length.
            let mut servers = servers(cluster(side).servers(SERVERS).settings(json!({ "performance": null })))?;
            let others: Vec<Client> =
                servers[1..].iter().map(|other| Client::with_limit(other.http.address(), REQUEST_TIMEOUT)).collect();
            // This is the worst case: the others have just heard from the leader.
            others.iter().try_for_each(|other| other.put("/v1/kv/before", "x").map(drop))?;
            let killed = Instant::now();
            servers[0].kill()?;
            let mut number = 0;
            let gap = measured(killed, ELECTION_TIMEOUT, || {
                number += 1;
                others[number % others.len()].put(&format!("/v1/kv/after/{number}"), "x").map(|_| ())
            })?;
            table.put("leader killed to next write", "s", side, gap.as_secs_f64());
        }
    }
    Ok(())
}

//! Measures the time from the start of an agent until it can be used.

use std::time::{Duration, Instant};

use serde_json::json;

use super::{SIDES, measured, settings, table::Table};
use crate::{
    Result,
    cluster::{Agent, Role, START_TIMEOUT, Status},
    dns, ports,
};

/// Longest wait for a client to join, and for its service to be found.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// For each side, starts a lone server and then a client, `rounds` times, and measures how long they take.
///
/// # Errors
///
/// When an agent cannot be used in time.
pub fn run(table: &mut Table, rounds: usize) -> Result<()> {
    for side in SIDES {
        let size = std::fs::metadata(side.program()?)?.len();
        table.put("size of the program", "MiB", side, size as f64 / (1 << 20) as f64);
    }
    for round in 0..rounds {
        for turn in 0..SIDES.len() {
            let side = SIDES[(round + turn) % SIDES.len()];
            let network = ports::Network::free()?;
            let started = Instant::now();
            let server = Agent::start(network, 1, side, Role::Server(1), &settings())?;
            let ms = |time: Duration| time.as_secs_f64() * 1e3;
            let write = || server.http.put("/v1/kv/first", "x").map(|_| ());
            table.put("lone server to first write", "ms", side, ms(measured(started, START_TIMEOUT, write)?));

            let started = Instant::now();
            let client = Agent::start(network, 2, side, Role::Client(1), &settings())?;
            let alive = measured(started, JOIN_TIMEOUT, || server.sees(&client.name, Status::Alive))?;
            table.put("client from start to alive", "ms", side, ms(alive));
            measured(started, JOIN_TIMEOUT, || server.shows_check(&client.name, "serfHealth", "passing"))?;

            let registered = Instant::now();
            client.http.put("/v1/agent/service/register", &json!({ "name": "bench", "port": 7 }).to_string())?;
            let found = measured(registered, JOIN_TIMEOUT, || {
                let answer = dns::ask(server.dns(), "bench.service.consul", dns::RecordType::A)?;
                if answer.records.is_empty() { Err(format!("{answer:?}").into()) } else { Ok(()) }
            })?;
            table.put("registration to first DNS answer", "ms", side, ms(found));
        }
    }
    Ok(())
}

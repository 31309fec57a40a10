//! Measures writes and reads of keys over HTTP, with one connection and with many.

use std::time::Duration;

use super::{
    SIDES, cluster, in_turns,
    load::{self, Connection},
    proc::Usage,
    servers,
    table::Table,
};
use crate::{Result, cluster::Agent};

/// Connections of the larger load.
const MANY: usize = 64;
/// Connections that read at a follower.
const FEW: usize = 16;
/// Size of a value in bytes.
const VALUE: usize = 128;

/// Names of the figures for one number of servers.
struct Names {
    servers: u8,
    one: &'static str,
    many: &'static str,
    work: &'static str,
    reads: &'static str,
}

const NAMES: [Names; 2] = [
    Names {
        servers: 1,
        one: "1 server, 1 writer: median PUT",
        many: "1 server, 64 writers: PUTs",
        work: "1 server, 64 writers: processor time of a PUT",
        reads: "1 server, 64 readers: GETs",
    },
    Names {
        servers: 3,
        one: "3 servers, 1 writer: median PUT",
        many: "3 servers, 64 writers: PUTs",
        work: "3 servers, 64 writers: processor time of a PUT on all of them",
        reads: "3 servers, 64 readers: GETs",
    },
];

/// Runs each load for `span` on each side in turns. The leader gets the requests, unless a figure names a follower.
///
/// # Errors
///
/// When a cluster does not come up or refuses a request.
pub fn run(table: &mut Table, span: Duration) -> Result<()> {
    for names in &NAMES {
        let [ours, theirs] = SIDES.map(|side| servers(cluster(side).servers(names.servers)));
        in_turns(&[ours?, theirs?], span, |side, servers, round, span| {
            let leader = servers[0].http.address();
            let value = "x".repeat(VALUE);
            let put = |connection: &mut Connection, thread, number| {
                connection.request("PUT", &format!("/v1/kv/{round}-{thread}-{number}"), &value)
            };
            let mut times = load::during(span, leader, 1, put)?;
            times.sort_unstable();
            table.put(names.one, "ms", side, times[times.len() / 2].as_secs_f64() * 1e3);

            let rate = |count: usize| count as f64 / span.as_secs_f64();
            let (count, work) = worked(servers, || load::during(span, leader, MANY, put))?;
            table.put(names.many, "1/s", side, rate(count));
            table.put(names.work, "µs", side, work);

            let read = |connection: &mut Connection, _, _| connection.request("GET", "/v1/kv/0-0-0", "");
            table.put(names.reads, "1/s", side, rate(load::during(span, leader, MANY, read)?.len()));
            if let Some(follower) = servers.get(1) {
                let read = |connection: &mut Connection, _, _| connection.request("GET", "/v1/kv/0-0-0?stale", "");
                let (_, work) = worked(servers, || load::during(span, follower.http.address(), FEW, read))?;
                table.put("3 servers, 16 readers: processor time of a stale GET at a follower", "µs", side, work);
                let read = |connection: &mut Connection, _, _| connection.request("GET", "/v1/kv/0-0-0?consistent", "");
                let (_, work) = worked(servers, || load::during(span, follower.http.address(), FEW, read))?;
                table.put("3 servers, 16 readers: processor time of a consistent GET at a follower", "µs", side, work);
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// Runs a load. Returns the number of its requests, and the microseconds of processor time that all servers together
/// have needed for one.
fn worked(servers: &[Agent], load: impl FnOnce() -> Result<Vec<Duration>>) -> Result<(usize, f64)> {
    let seconds = || servers.iter().map(|server| Ok(Usage::of(server.id())?.cpu)).sum::<Result<f64>>();
    let before = seconds()?;
    let count = load()?.len();
    Ok((count, (seconds()? - before) / count as f64 * 1e6))
}

//! Measures a large catalog: how long it takes to fill and to restart with, and how much memory it needs.

use std::time::Instant;

use serde_json::{Value, json};

use super::{SIDES, cluster, load, measured, proc::Usage, table::Table};
use crate::{
    Result,
    cluster::{Agent, START_TIMEOUT},
};

/// Checks of each node.
const CHECKS: usize = 5;

/// Registers `nodes` nodes of one service and five checks on a fresh server of each side.
///
/// # Errors
///
/// When a server does not come up, refuses a registration, or does not come back.
pub fn run(table: &mut Table, nodes: usize) -> Result<()> {
    for side in SIDES {
        let mut server = cluster(side).start_server()?;
        let bodies = registrations(nodes);
        let begun = Instant::now();
        register(&server, &bodies)?;
        table.put("registrations", "1/s", side, nodes as f64 / begun.elapsed().as_secs_f64());
        let usage = Usage::of(server.id())?;
        table.put("server with the catalog: private", "MiB", side, usage.private);
        table.put("server with the catalog: RSS", "MiB", side, usage.resident);

        server.kill()?;
        let restarted = Instant::now();
        server.restart()?;
        let back =
            measured(restarted, START_TIMEOUT, || server.http.get("/v1/catalog/services?consistent").map(|_| ()))?;
        table.put("kill -9 to consistent read", "ms", side, back.as_secs_f64() * 1e3);
    }
    Ok(())
}

/// Sends all registrations, several at once.
pub(super) fn register(server: &Agent, bodies: &[String]) -> Result<()> {
    load::each(bodies.len(), server.http.address(), |connection, number| {
        connection.request("PUT", "/v1/catalog/register", &bodies[number])
    })
}

/// The registrations of this many nodes.
pub(super) fn registrations(nodes: usize) -> Vec<String> {
    (0..nodes).map(|number| node(number).to_string()).collect()
}

/// A registration: every tenth node has the service `web`.
fn node(number: usize) -> Value {
    let id = format!("service-{number}");
    let service = if number.is_multiple_of(10) { "web".to_owned() } else { format!("other-{}", number % 100) };
    let check = |check: usize| {
        json!({
            "CheckID": format!("check-{number}-{check}"), "Name": format!("check {check}"), "Status": "passing",
            "Output": "as it should be", "ServiceID": if check > 0 { id.as_str() } else { "" },
        })
    };
    json!({
        "Node": format!("node-{number}"),
        "Address": format!("10.{}.{}.{}", number >> 16 & 255, number >> 8 & 255, number & 255),
        "Service": { "Service": service, "ID": id, "Port": 8000, "Tags": ["edge"] },
        "Checks": (0..CHECKS).map(check).collect::<Vec<_>>(),
    })
}

//! Measures how long clients wait for long lists, and for DNS after a change of a large service.

use std::time::Instant;

use serde_json::json;

use super::{
    SIDES,
    catalog::{register, registrations},
    cluster,
    load::Connection,
    millis,
    table::Table,
};
use crate::{
    Result,
    cluster::Agent,
    dns::{self, RecordType},
    subject::Program,
};

/// How often each figure is measured.
const ROUNDS: usize = 15;

/// Lists of a tenth of the catalog: name of the figure and path.
const SMALL: [(&str, &str); 1] = [("a tenth of the catalog: all checks", "/v1/health/state/any")];
/// Lists of the whole catalog.
const LARGE: [(&str, &str); 4] = [
    ("healthy instances on a tenth of the nodes", "/v1/health/service/web?passing"),
    ("instances on a tenth of the nodes, without checks", "/v1/catalog/service/web"),
    ("all nodes", "/v1/catalog/nodes"),
    ("all checks", "/v1/health/state/any"),
];

/// Reads lists of a catalog with `nodes` nodes, and changes a service that is on half of them.
///
/// # Errors
///
/// When a server does not come up or refuses a request.
pub fn run(table: &mut Table, nodes: usize) -> Result<()> {
    let bodies = registrations(nodes);
    for side in SIDES {
        let server = cluster(side).start_server()?;
        for (bodies, lists) in [(&bodies[..nodes / 10], &SMALL[..]), (&bodies[nodes / 10..], &LARGE)] {
            register(&server, bodies)?;
            let mut connection = Connection::open(server.http.address())?;
            for (name, path) in lists {
                for _ in 0..ROUNDS {
                    let asked = Instant::now();
                    connection.request("GET", path, "")?;
                    table.put(name, "ms", side, millis(asked));
                }
            }
        }
        change(table, side, &server, nodes / 2)?;
    }
    Ok(())
}

/// Changes a check of a service with this many instances, and asks DNS for the service.
fn change(table: &mut Table, side: Program, server: &Agent, instances: usize) -> Result<()> {
    let instance = |number: usize, status: &str| {
        let registration = json!({
            "Node": format!("node-{number}"), "SkipNodeUpdate": true, "Service": { "Service": "large", "Port": 80 },
            "Check": { "CheckID": "large", "Name": "up", "Status": status, "ServiceID": "large" },
        });
        registration.to_string()
    };
    register(server, &(0..instances).map(|number| instance(number, "passing")).collect::<Vec<_>>())?;
    let mut connection = Connection::open(server.http.address())?;
    for number in 0..ROUNDS {
        let changed = Instant::now();
        connection.request("PUT", "/v1/catalog/register", instance(number, "critical"))?;
        if dns::ask(server.dns(), "large.service.consul", RecordType::A)?.records.is_empty() {
            return Err("DNS has no instances of the large service".into());
        }
        table.put("a service on half of the nodes: a change, then DNS", "ms", side, millis(changed));
    }
    Ok(())
}

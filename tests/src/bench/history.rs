//! Measures a full history: its memory, and the time of the requests that show it. Consul has none.

use std::time::{Duration, Instant};

use serde_json::json;

use super::{
    catalog::{register, registrations},
    cluster,
    load::Connection,
    millis,
    proc::Usage,
    table::Table,
};
use crate::{
    Result,
    cluster::Agent,
    http::{Client, list},
    subject::Program,
    wait,
};

/// How often each time is measured.
const ROUNDS: usize = 15;
/// Longest wait for a snapshot, a restore or the leader.
const LIMIT: Duration = Duration::from_secs(300);
/// The name of each figure, and its requests.
const PAGES: [(&str, &[&str]); 3] = [
    (
        "full history: a node's page",
        &["/v1/internal/ui/node/node-7", "/v1/internal/ui/list/servers?node=node-7", "/v1/health/history?node=node-7"],
    ),
    ("full history: that of a service", &["/v1/health/history?service=web&limit=200"]),
    ("full history: that of the cluster", &["/v1/health/history?limit=200"]),
];

/// Lets three checks of each of `nodes` nodes fail and recover until the history drops entries.
///
/// # Errors
///
/// When a server does not come up or refuses a request.
pub fn run(table: &mut Table, nodes: usize) -> Result<()> {
    let (side, first) = (Program::Lictor, cluster(Program::Lictor).start_server()?);
    let client = Client::with_limit(first.http.address(), LIMIT);
    register(&first, &registrations(nodes))?;
    let last = format!("/v1/health/history?node=node-{}", nodes - 1);
    let began = wait::until("the history", LIMIT, || client.get(&last))?["CompleteSince"].take();
    let changes =
        [("critical", "connection refused ".repeat(12)), ("passing", String::new())].map(|(status, output)| {
            let check = |id| json!({"CheckID": id, "Name": id, "Status": status, "Output": output});
            let checks = ["disk", "load", "fan"].map(check);
            let change = |number| json!({"Node": format!("node-{number}"), "SkipNodeUpdate": true, "Checks": checks});
            (0..nodes).map(|number| change(number).to_string()).collect::<Vec<_>>()
        });
    register(&first, &changes[1])?;
    let empty = client.get_bytes("/v1/snapshot")?;
    while client.get(&last)?["CompleteSince"] == began {
        changes.iter().try_for_each(|bodies| register(&first, bodies))?;
    }
    let mut connection = Connection::open(first.http.address())?;
    for (name, paths) in PAGES.iter().cycle().take(ROUNDS * PAGES.len()) {
        let asked = Instant::now();
        paths.iter().try_for_each(|path| connection.request("GET", path, ""))?;
        table.put(name, "ms", side, millis(asked));
    }
    let entries = list(&client.get(&last)?["Entries"]).len();
    table.put("full history: entries of a node, with the longest causes", "", side, entries as f64);
    // The first server also has the writes in its log, so two new ones get its state from before and after them.
    let full = client.get_bytes("/v1/snapshot")?;
    drop(first);
    let [without, with] = [empty, full].map(|archive| memory(cluster(side).start_server()?, &archive));
    table.put("full history: private memory more than with an empty one", "MiB", side, with? - without?);
    Ok(())
}

/// Restores an archive, and returns the server's private memory after a restart, in MiB.
fn memory(mut server: Agent, archive: &[u8]) -> Result<f64> {
    Client::with_limit(server.http.address(), LIMIT).put_bytes("/v1/snapshot", archive)?;
    // The leader has had a second copy to check the archive, and the allocator keeps that memory.
    server.kill()?;
    server.restart()?;
    wait::until("the history", LIMIT, || server.http.get("/v1/health/history?node=node-7"))?;
    Ok(Usage::of(server.id())?.private)
}

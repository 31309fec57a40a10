//! Measures the lists of the web UI with their timelines, while the history is full of short outages. Consul has none.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{
    catalog::{register, registrations},
    cluster,
    load::{self, Connection},
    millis,
    table::Table,
};
use crate::{
    Result,
    http::{Client, list, text},
    subject::Program,
    wait,
};

/// How often each time is measured.
const ROUNDS: usize = 15;
/// Longest wait for the leader to record.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The limit of a transaction.
const OPERATIONS: usize = 64;
/// Each node has at most one outage for this many nodes. The history of 10,000 is full after about 110 outages each. A quick run
/// would need ten times as many, and stops early.
const NODES_PER_OUTAGE: usize = 40;
/// The name of each figure, and its request.
const LISTS: [(&str, &str); 4] = [
    ("100 nodes without timelines", "nodes"),
    ("100 nodes with timelines of 30 days", "nodes?days=30"),
    ("the same, sorted by availability", "nodes?days=30&sort=Availability"),
    ("100 services with timelines, sorted by availability", "services?days=30&sort=Availability"),
];

/// Lets each of `nodes` nodes fail and recover until the history drops entries. The entries have no causes and do not overlap, so
/// there are as many as can be.
///
/// # Errors
///
/// When the server does not come up, refuses a request, or answers without timelines.
pub fn run(table: &mut Table, nodes: usize) -> Result<()> {
    let side = Program::Lictor;
    let server = cluster(side).start_server()?;
    let client = Client::with_limit(server.http.address(), TIMEOUT);
    register(&server, &registrations(nodes))?;
    let last = format!("/v1/health/history?node=node-{}", nodes - 1);
    let began = wait::until("the history", TIMEOUT, || client.get(&last))?["CompleteSince"].take();
    let changes = ["critical", "passing"].map(|status| transactions(nodes, status));
    let mut is_full = false;
    let mut latest = Value::Null;
    for _ in 0..nodes / NODES_PER_OUTAGE {
        for bodies in &changes {
            load::each(bodies.len(), server.http.address(), |connection, at| {
                connection.request("PUT", "/v1/txn", &bodies[at])
            })?;
        }
        // A leader that falls behind would leave a gap instead of outages.
        let history = wait::until("the outage in the history", TIMEOUT, || {
            let history = client.get(&last)?;
            let newest = &history["Entries"][0];
            wait::check(*newest != latest && newest["End"] != 0, || newest.to_string())?;
            Ok(history)
        })?;
        latest = history["Entries"][0].clone();
        is_full = history["CompleteSince"] != began;
        if is_full {
            break;
        }
    }
    let outages = list(&client.get(&last)?["Entries"]).iter().filter(|entry| entry["Effect"] == "down").count();
    table.put("timelines: outages of a node", "", side, outages as f64);
    table.put("timelines: the history is full (1) or not (0)", "", side, f64::from(u8::from(is_full)));

    let mut connection = Connection::open(server.http.address())?;
    for (name, query) in LISTS {
        let path = format!("/v1/internal/ui/list/{query}");
        let rows = client.get(&path)?["Rows"].take();
        let has_outages = list(&rows).iter().any(|row| text(row, "Timeline").contains('d'));
        wait::check(has_outages == query.contains("days"), || format!("{path} ends with {:?}", list(&rows).last()))?;
        for _ in 0..ROUNDS {
            let asked = Instant::now();
            connection.request("GET", &path, "")?;
            table.put(name, "ms", side, millis(asked));
        }
    }
    Ok(())
}

/// The transactions that give a check of each node this status.
fn transactions(nodes: usize, status: &str) -> Vec<String> {
    let set = |number| {
        let check = json!({"Node": format!("node-{number}"), "CheckID": "up", "Name": "up", "Status": status});
        json!({"Check": {"Verb": "set", "Check": check}})
    };
    let operations: Vec<Value> = (0..nodes).map(set).collect();
    operations.chunks(OPERATIONS).map(|some| json!(some).to_string()).collect()
}

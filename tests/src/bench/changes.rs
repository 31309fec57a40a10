//! Measures what one change of a check costs a leader with a large catalog and alerts, and what silences cost the overview.

use std::{
    thread,
    time::{Duration, Instant, SystemTime},
};

use serde_json::json;

use super::{
    SIDES,
    catalog::{register, registrations},
    cluster,
    load::Connection,
    millis,
    proc::Usage,
    table::Table,
};
use crate::{Result, cluster::Agent, receiver::Receiver, subject::Program, wait};

/// Time between two changes. Each gets a pass of the history for itself, which is the most expensive case.
const INTERVAL: Duration = Duration::from_millis(1100);
/// The servers finish the work of the registrations in this time.
const SETTLE: Duration = Duration::from_secs(10);
/// How often each overview is requested.
const ROUNDS: usize = 31;
/// The name of each figure, and the two statuses between which its checks change.
const CHANGES: [(&str, [&str; 2]); 2] = [
    ("large catalog, one change per second: CPU time per change of an output", ["passing", "passing"]),
    ("large catalog, one change per second: CPU time per change of a status", ["critical", "passing"]),
];

/// Measures servers with `nodes` nodes. Each kind of change goes on for `span`.
///
/// # Errors
///
/// When a server does not come up or refuses a request.
pub fn run(table: &mut Table, nodes: usize, span: Duration) -> Result<()> {
    let receiver = Receiver::start()?;
    let start = |side| {
        let alerts = json!({"lictor": {"notify": {"url": receiver.url("/")}}});
        let server = cluster(side).settings(if side == Program::Lictor { alerts } else { json!({}) }).start_server()?;
        register(&server, &registrations(nodes)).map(|()| server)
    };
    let both = [start(SIDES[0])?, start(SIDES[1])?];
    thread::sleep(SETTLE);
    for (name, statuses) in CHANGES {
        let count = (span.as_millis() / INTERVAL.as_millis()) as usize;
        let before = [Usage::of(both[0].id())?, Usage::of(both[1].id())?];
        let mut connections = [Connection::open(both[0].http.address())?, Connection::open(both[1].http.address())?];
        for number in 0..count {
            let body = change(number / 2 % nodes, statuses[number % 2], &format!("{name}: {number}"));
            connections.iter_mut().try_for_each(|it| it.request("PUT", "/v1/catalog/register", &body))?;
            thread::sleep(INTERVAL);
        }
        for ((side, server), before) in SIDES.into_iter().zip(&both).zip(before) {
            table.put(name, "ms", side, (Usage::of(server.id())?.cpu - before.cpu) * 1e3 / count as f64);
        }
    }
    let [lictor, consul] = both;
    drop(consul);
    silences(table, &lictor, nodes)
}

/// The request that writes one check of a node's service.
fn change(node: usize, status: &str, output: &str) -> String {
    let check = json!({
        "CheckID": format!("check-{node}-1"), "Name": "check 1", "ServiceID": format!("service-{node}"),
        "Status": status, "Output": output,
    });
    json!({"Node": format!("node-{node}"), "SkipNodeUpdate": true, "Check": check}).to_string()
}

/// Lets one check of each node fail, and compares the overview without silences with that for a tenth as many as nodes.
fn silences(table: &mut Table, server: &Agent, nodes: usize) -> Result<()> {
    let services: Vec<String> = (0..nodes / 10).map(|number| format!("job-{number}")).collect();
    let job =
        |name: &String| json!({"Node": "jobs", "Address": "10.255.0.1", "Service": {"Service": name}}).to_string();
    register(server, &services.iter().map(job).collect::<Vec<_>>())?;
    register(server, &(0..nodes).map(|node| change(node, "critical", "refused")).collect::<Vec<_>>())?;
    let last = format!("/v1/health/history?node=node-{}", nodes - 1);
    wait::until("the history", SETTLE * 6, || {
        let history = server.http.get(&last)?;
        wait::check(history["Entries"][0]["End"] == 0, || history.to_string())
    })?;

    let mut connection = Connection::open(server.http.address())?;
    let without = overview(&mut connection)?;
    let until = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis() as u64 + 3_600_000;
    for service in &services {
        let silence = json!({"Service": service, "Until": until, "Reason": "benchmark"});
        connection.request("PUT", "/v1/operator/silences", silence.to_string())?;
    }
    let with = overview(&mut connection)?;
    table.put("overview with a failing check on each node", "ms", Program::Lictor, without);
    table.put("the same with a silence for every ten nodes, divided by none", "", Program::Lictor, with / without);
    Ok(())
}

/// The median time of the overview, in milliseconds.
fn overview(connection: &mut Connection) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let asked = Instant::now();
        connection.request("GET", "/v1/internal/ui/overview", "")?;
        times.push(millis(asked));
    }
    times.sort_by(f64::total_cmp);
    Ok(times[ROUNDS / 2])
}

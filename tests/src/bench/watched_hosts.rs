//! Compares the CPU time for watched hosts with that for the same checks on an agent. Consul's servers run no checks.
//!
//! Three clusters of three servers run at the same time: one is idle, one has the checks on the agent of a server, and one
//! watches the hosts. The cost is what all servers of a cluster use beyond the idle one.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use serde_json::json;

use super::{cluster, proc::Usage, servers, table::Table};
use crate::{
    Result,
    cluster::{Agent, SETTLE_TIMEOUT},
    http::{list, text},
    receiver::Receiver,
    subject::Program,
    wait,
};

const HOSTS: usize = 1000;
const INTERVAL: Duration = Duration::from_secs(10);
/// Shorter than the 5 s between two batches of network coordinates.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Measures for `span`, after all checks have found their places in the interval.
///
/// # Errors
///
/// When a cluster does not come up, or its checks do not pass.
pub fn run(table: &mut Table, span: Duration) -> Result<()> {
    let start = || servers(cluster(Program::Lictor).servers(3));
    let clusters = [start()?, start()?, start()?];
    let [_, with_agent, watching] = &clusters;
    let pages = [register(&with_agent[0], "agent")?, register(&watching[0], "servers")?];
    thread::sleep(2 * INTERVAL);

    let runs = || pages.each_ref().map(|page| page.requests().len());
    let cpu = || clusters.iter().map(|cluster| cpu_time(cluster)).collect::<Result<Vec<f64>>>();
    let (began, first_runs, before) = (Instant::now(), runs(), cpu()?);
    // All clusters are polled, so that the cost of that is subtracted.
    let [idle_writes, agent_writes, watched_writes] = thread::scope(|scope| {
        let counters = clusters.each_ref().map(|cluster| scope.spawn(|| count_writes(&cluster[0], span)));
        counters.map(|counter| counter.join().map_err(|_| "counting writes has panicked")?)
    });
    let (span, after, last_runs) = (began.elapsed(), cpu()?, runs());

    let [idle, agent, watched] = [0, 1, 2].map(|at| (after[at] - before[at]) * 1000.0 / span.as_secs_f64());
    let rate = |at: usize| (last_runs[at] - first_runs[at]) as f64 / span.as_secs_f64();
    for (what, unit, value) in [
        ("1,000 HTTP checks on an agent: CPU time", "ms/s", agent - idle),
        ("1,000 HTTP checks on an agent: runs", "1/s", rate(0)),
        ("1,000 HTTP checks on an agent: Raft writes", "", agent_writes? as f64),
        ("1,000 watched hosts: CPU time of three servers", "ms/s", watched - idle),
        ("1,000 watched hosts: runs", "1/s", rate(1)),
        ("1,000 watched hosts: CPU time, relative to the agent", "", (watched - idle) / (agent - idle)),
        ("1,000 watched hosts: Raft writes", "", watched_writes? as f64),
        ("idle servers: Raft writes", "", idle_writes? as f64),
    ] {
        table.put(what, unit, Program::Lictor, value);
    }
    Ok(())
}

/// Registers the services, and returns the page that they check.
fn register(server: &Agent, checked_by: &str) -> Result<Receiver> {
    let page = Receiver::start()?;
    for number in 0..HOSTS {
        let check = json!({"HTTP": page.url("/"), "Interval": format!("{INTERVAL:?}")});
        let service = json!({"Name": format!("host-{number}"), "Address": "127.0.0.1", "Check": check});
        server.http.put(&format!("/v1/agent/service/register?checked-by={checked_by}"), &service.to_string())?;
    }
    wait::until("passing checks", SETTLE_TIMEOUT, || {
        let passing = server.http.get("/v1/health/state/passing")?;
        let count = list(&passing).iter().filter(|check| check["Type"] == "http").count();
        wait::check(count == HOSTS, || count.to_string())
    })?;
    Ok(page)
}

fn cpu_time(cluster: &[Agent]) -> Result<f64> {
    cluster.iter().map(|server| Ok(Usage::of(server.id())?.cpu)).sum()
}

/// Counts the Raft writes during `span`, except for the members' network coordinates, which an idle cluster writes too.
fn count_writes(leader: &Agent, span: Duration) -> Result<usize> {
    let (began, first) = (Instant::now(), last_index(leader)?);
    let mut last = first;
    let mut of_coordinates = BTreeSet::new();
    while began.elapsed() < span {
        thread::sleep(POLL_INTERVAL);
        last = last_index(leader)?;
        of_coordinates.extend(leader.http.ask("/v1/coordinate/nodes?consistent")?.index);
    }
    Ok((first + 1..=last).filter(|index| !of_coordinates.contains(index)).count())
}

fn last_index(server: &Agent) -> Result<u64> {
    Ok(text(&server.http.get("/v1/agent/self")?["Stats"]["raft"], "last_log_index").parse()?)
}

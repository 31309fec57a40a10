//! A cluster of three servers serves a real client, and loses nothing when its leader dies.

use std::{collections::BTreeSet, sync::mpsc, thread, time::Duration};

use serde_json::json;

use super::steps::{wait_for_answer, wait_for_record, wait_for_rows};
use crate::{
    Result,
    cluster::{Agent, Cluster, START_TIMEOUT, Status},
    dns::Record,
    faults::Load,
    http::{list, text},
    subject::Program,
    wait,
};

/// A real client joins, registers a service, and gets answers from the servers' catalog.
pub fn client_is_served(kind: Program) -> Result<()> {
    let cluster = Cluster::plain().program(kind).servers(3).client(Program::Consul).encrypted().start()?;
    let client = &cluster.clients[0];
    for server in &cluster.servers {
        server.node(&client.name).wait_for_status(Status::Alive)?;
        server.node(&client.name).wait_for_check("serfHealth", "passing")?;
    }
    let service =
        json!({ "Name": "web", "Port": 8080, "Check": { "CheckID": "web-up", "TTL": "600s", "Status": "passing" } });
    client.http.put("/v1/agent/service/register", &service.to_string())?;

    let record = Record::Srv(8080, format!("{}.node.dc1.consul", client.name));
    for agent in cluster.agents() {
        wait_for_answer(agent, "/v1/health/service/web?passing", |rows| {
            list(rows).iter().any(|row| text(&row["Node"], "Node") == client.name)
        })?;
        wait_for_record(agent, "web.service.consul", &record)?;
    }
    // The client's writes and reads are forwarded to the servers.
    client.http.put("/v1/kv/greeting", "hello")?;
    for server in &cluster.servers {
        let value = server.http.ask("/v1/kv/greeting?raw&consistent")?;
        wait::check(value.body == "hello", || format!("{} has {value:?}", server.name))?;
    }
    client.http.put("/v1/agent/check/fail/web-up", "")?;
    wait_for_rows(cluster.server(), "/v1/health/service/web?passing", 0)
}

/// The leader is killed while keys are written. All acknowledged writes are there, before and after its return.
pub fn leader_dies(kind: Program) -> Result<()> {
    const WRITES_AFTER: usize = 50;
    let mut cluster = Cluster::plain().program(kind).servers(3).encrypted().start()?;
    let mut leader = cluster.servers.remove(cluster.leader()?);
    let survivor = cluster.server();
    let (sender, receiver) = mpsc::channel();
    let http = survivor.http.clone();
    let mut writer = Load::start("the writer", Duration::ZERO, move |n| {
        let key = format!("test/{n:06}");
        match http.put(&format!("/v1/kv/{key}"), &n.to_string()) {
            Ok(answer) if answer.body.trim() == "true" => sender.send(key)?,
            // The write was not acknowledged. Without a leader, answers come at once, and this pause keeps them from
            // filling the log.
            _ => thread::sleep(Duration::from_millis(20)),
        }
        Ok(())
    });
    let before = wait_for_keys(survivor, WRITES_AFTER)?;
    leader.kill()?;
    wait_for_keys(survivor, before + WRITES_AFTER)?;
    writer.stop()?;
    let acknowledged: Vec<String> = receiver.try_iter().collect();

    let complete = |server: &Agent| -> Result<()> {
        let keys = server.http.get("/v1/kv/test/?keys&consistent")?;
        let present: BTreeSet<&str> = list(&keys).iter().filter_map(|key| key.as_str()).collect();
        let lost: Vec<_> = acknowledged.iter().filter(|key| !present.contains(key.as_str())).collect();
        wait::check(lost.is_empty(), || format!("{} lost {lost:?}", server.name))
    };
    cluster.servers.iter().try_for_each(complete)?;
    leader.restart()?;
    leader.ready()?;
    survivor.node(&leader.name).wait_for_status(Status::Alive)?;
    wait_for_keys(&leader, acknowledged.len())?;
    complete(&leader)
}

/// Waits until `server` itself has at least this many keys of the writer, and returns their number.
fn wait_for_keys(server: &Agent, least: usize) -> Result<usize> {
    wait::until(&format!("{least} keys at {}", server.name), START_TIMEOUT, || {
        let count = list(&server.http.get("/v1/kv/test/?keys&stale")?).len();
        wait::check(count >= least, || format!("{count} keys")).map(|()| count)
    })
}

//! Tests the real command line against a real client agent of three servers, before and after their leader is killed.

use std::{
    fs,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::steps::{answers, has_status, says, spawn, wait_for_rows};
use crate::{
    Result,
    cli::{Cli, has},
    cluster::{Agent, Cluster, SETTLE_TIMEOUT, START_TIMEOUT, Status},
    dns::{self, Record},
    http::{list, text},
    subject::Program,
    wait,
};

/// Everything that operators and applications do works, even after the leader has died. A lock that was held before
/// is still held.
pub fn works_through_a_leaders_death(kind: Program) -> Result<()> {
    let mut cluster = Cluster::plain().program(kind).servers(3).client(Program::Consul).encrypted().start()?;
    let client = &cluster.clients[0];
    cluster.agents().try_for_each(|agent| client.node(&agent.name).wait_for_check("serfHealth", "passing"))?;
    let service =
        json!({ "Name": "web", "Port": 8080, "Check": { "CheckID": "web-up", "TTL": "600s", "Status": "passing" } });
    client.http.put("/v1/agent/service/register", &service.to_string())?;

    let holder = json!({ "TTL": "60s", "LockDelay": "0s", "Name": "holder" });
    let created = client.http.request("PUT", "/v1/session/create", &holder.to_string())?;
    let session = text(&created, "ID");
    let locked = client.http.request("PUT", &format!("/v1/kv/held?acquire={session}"), "x")?;
    wait::check(locked == true, || locked.to_string())?;
    // A watch reports values in base64.
    let watch = spawn(&client.cli(), "watch", "watch -type=key -key=watched cat")?;
    client.http.put("/v1/kv/watched", "one")?;
    watch.wait_for_log("b25l", SETTLE_TIMEOUT)?;
    everything(&cluster, "before")?;

    let mut killed = cluster.servers.remove(cluster.leader()?);
    killed.kill()?;
    wait::until("a write after the leader's death", START_TIMEOUT, || client.http.put("/v1/kv/after", "x"))?;
    client.node(&killed.name).wait_for_status(Status::Failed)?;
    has(&client.http.put(&format!("/v1/session/renew/{session}"), "")?.body, session)?;
    answers(client, "/v1/kv/held?consistent", |rows| list(rows).iter().any(|row| row["Session"] == session))?;
    client.http.put("/v1/kv/watched", "two")?;
    watch.wait_for_log("dHdv", SETTLE_TIMEOUT)?;
    everything(&cluster, "after")?;
    client.http.put(&format!("/v1/session/destroy/{session}"), "")?;
    answers(client, "/v1/kv/held?consistent", is_unlocked)
}

fn is_unlocked(keys: &Value) -> bool {
    list(keys).iter().all(|row| text(row, "Session").is_empty())
}

/// Uses the client's commands for the cluster, keys, snapshots, locks, events and configuration entries, and changes
/// the health of a service.
fn everything(cluster: &Cluster, when: &str) -> Result<()> {
    let client = &cluster.clients[0];
    let cli = &client.cli();
    let names: Vec<&str> = cluster.agents().map(|agent| agent.name.as_str()).collect();
    says(cli, "members", &names)?;
    says(cli, "catalog nodes", &names)?;
    says(cli, "catalog services", &["consul", "web"])?;
    says(cli, "catalog datacenters", &["dc1"])?;
    says(cli, "operator raft list-peers", &["leader", names[0], "true"])?;
    says(cli, "operator autopilot get-config", &["CleanupDeadServers"])?;

    let key = format!("cli/{when}");
    says(cli, &["kv", "put", &key, when], &["Success!"])?;
    says(cli, &["kv", "get", &key], &[when])?;
    says(cli, "kv get -recurse cli/", &[&format!("{key}:{when}")])?;
    says(cli, "kv export cli/", &[&key])?;
    says(cli, &["kv", "delete", &key], &["Success!"])?;
    wait::check(cli.run(&["kv", "get", &key]).is_err(), || format!("{key} is still there"))?;

    says(cli, "snapshot save all.snap", &["Saved and verified snapshot"])?;
    says(cli, "snapshot inspect all.snap", &["Index", "Term"])?;
    client.http.put("/v1/kv/too-late", "x")?;
    says(cli, "snapshot restore all.snap", &["Restored snapshot"])?;
    has_status(client.http.ask("/v1/kv/too-late?consistent")?, 404)?;
    fs::remove_file(cluster.path("all.snap"))?;

    says(cli, &["lock", &format!("lock/{when}"), "echo inside"], &["inside"])?;
    let locks = client.http.get(&format!("/v1/kv/lock/{when}/?recurse&consistent")).unwrap_or_default();
    wait::check(is_unlocked(&locks), || format!("left: {locks}"))?;

    says(cli, &format!("event -name=event-{when} payload"), &["Event ID"])?;
    cluster.agents().try_for_each(|agent| wait_for_rows(agent, &format!("/v1/event/list?name=event-{when}"), 1))?;
    config_entries(cluster, cli)?;
    service_fails_and_passes(client)
}

/// Writes, shows, lists and deletes configuration entries of two kinds, one of which is sent as a string that contains
/// msgpack.
fn config_entries(cluster: &Cluster, cli: &Cli) -> Result<()> {
    fs::write(cluster.path("all.hcl"), r#"Kind = "proxy-defaults" Name = "global" Config { protocol = "http" }"#)?;
    let splits = r#"[{"Weight": 99.5}, {"Weight": 0.5, "Service": "api"}]"#;
    let web = format!(r#"{{"Kind": "service-splitter", "Name": "web", "Splits": {splits}}}"#);
    fs::write(cluster.path("web.json"), web)?;
    let both = [("proxy-defaults", "global", "all.hcl"), ("service-splitter", "web", "web.json")];
    for (kind, name, file) in both {
        says(cli, &["config", "write", file], &[&format!("Config entry written: {kind}/{name}")])?;
        says(cli, &["config", "list", "-kind", kind], &[name])?;
    }
    let read = |kind: &str, name: &str| format!("config read -kind {kind} -name {name}");
    says(cli, &read("proxy-defaults", "global"), &[r#""protocol": "http""#])?;
    says(cli, &read("service-splitter", "web"), &[r#""Weight": 99.5"#])?;
    let web = cli.json(&read("service-splitter", "web"))?;
    for server in &cluster.servers {
        answers(server, "/v1/config/service-splitter/web", |entry| *entry == web)?;
    }
    // Consul refuses to delete the first entry while the second one needs it.
    for (kind, name, _) in both.iter().rev() {
        says(cli, &format!("config delete -kind {kind} -name {name}"), &["Config entry deleted"])?;
        wait::check(cli.run(&read(kind, name)).is_err(), || format!("{kind}/{name} is still there"))?;
    }
    Ok(())
}

/// The check of a service fails and passes again. The catalog and DNS follow.
fn service_fails_and_passes(client: &Agent) -> Result<()> {
    let record = Record::Srv(8080, format!("{}.node.dc1.consul", client.name));
    for (word, status, is_listed) in [("fail", "critical", false), ("pass", "passing", true)] {
        client.http.put(&format!("/v1/agent/check/{word}/web-up"), "")?;
        client.node(&client.name).wait_for_check("web-up", status)?;
        wait::until("the service over DNS", SETTLE_TIMEOUT, || {
            let answer = dns::ask(client.dns(), "web.service.consul", dns::RecordType::Srv)?;
            wait::check(answer.records.contains(&record) == is_listed, || format!("{answer:?}"))
        })?;
    }
    Ok(())
}

/// Idle servers write only their network coordinates. So there must come a time when raft's log has had no other entries
/// for `span`. On a busy machine, round-trip times and coordinates never settle: the leader's own tests show that it only
/// writes those that have moved.
///
/// # Errors
///
/// When something is written again and again.
pub fn idle_servers_write_nothing(kind: Program, span: Duration) -> Result<()> {
    let cluster = Cluster::plain().program(kind).servers(3).start()?;
    cluster.agents().try_for_each(|agent| cluster.node(&agent.name).wait_for_check("serfHealth", "passing"))?;
    let server = cluster.server();
    // The log begins with the entries that every start writes.
    let (mut quiet, mut last) = (Instant::now(), 0);
    wait::until("a span without another entry than coordinates", START_TIMEOUT + 3 * span, || {
        let info = server.http.get("/v1/agent/self")?;
        let raft = &info["Stats"]["raft"];
        let applied: u64 = text(raft, "applied_index").parse().map_err(|error| format!("{error}: {raft}"))?;
        let places = server.http.ask("/v1/coordinate/nodes?stale")?.index;
        let is_coordinates = applied == last + 1 && places == Some(applied);
        if applied != last && !is_coordinates {
            quiet = Instant::now();
        }
        last = applied;
        let age = quiet.elapsed();
        wait::check(age >= span, || format!("the last other entry is {age:.1?} old, and the log ends at {last}"))
    })
}

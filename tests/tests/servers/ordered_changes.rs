//! What the user has ordered is no problem: a retired service, a restart, a removal. What has died stays one until then.

use std::{fs, time::Duration};

use agent_tests::{
    Result,
    cli::has,
    cluster::{Agent, Cluster, ROOT, Role, START_TIMEOUT, Status},
    http::{list, text},
    qemu::MPS2_AN386,
    scenario::steps,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

fn until(what: &str, look: impl FnMut() -> Result<()>) -> Result<()> {
    wait::until(what, START_TIMEOUT, look)
}

/// Checks the exit code of `status -check`.
fn has_status(cluster: &Cluster, code: i32) -> Result<()> {
    let outcome = cluster.manager().outcome("status -check")?;
    wait::check(outcome.code == code, || outcome.text())
}

fn has_voters(cluster: &Cluster, count: usize) -> Result<()> {
    let servers = cluster.get("/v1/operator/raft/configuration")?["Servers"].take();
    let are_voters = list(&servers).iter().all(|server| server["Voter"] == true);
    wait::check(list(&servers).len() == count && are_voters, || servers.to_string())
}

fn lacks_node(cluster: &Cluster, name: &str) -> Result<()> {
    let node = cluster.get(&format!("/v1/catalog/node/{name}"))?;
    wait::check(node.is_null(), || node.to_string())
}

fn history(cluster: &Cluster) -> Result<Vec<Value>> {
    Ok(list(&cluster.get("/v1/health/history")?["Entries"]).to_vec())
}

/// Makes the servers take a service for lost, as its agent does after `deregister_critical_service_after`.
fn lose(cluster: &Cluster, node: &str, service: &str) -> Result<()> {
    let removal = json!({"Node": node, "ServiceID": service, "Reason": "critical", "Token": ROOT});
    steps::call(cluster.server().rpc(), "Catalog.Deregister", removal)?;
    until("the loss", || has(&cluster.manage("status")?, "no instance left"))
}

#[test]
fn a_service_whose_file_was_deleted_is_retired_and_an_invalid_one_is_not() -> Result<()> {
    let services = json!([{"name": "wiki"}, {"name": "shop"}]);
    let mut cluster = Cluster::plain().start()?;
    let client = cluster.add_client(Program::Lictor, &json!({"services": services, "leave_on_terminate": false}))?;
    let (name, file) = (client.name.clone(), client.data("configured-services.json"));
    cluster.node(&name).wait_for_service("shop")?;
    cluster.node(&name).wait_for_service("wiki")?;
    cluster.clients[0].terminate()?;
    lose(&cluster, &name, "shop")?;
    lose(&cluster, &name, "wiki")?;

    // The invalid definition has no ID, so it may be that of either service.
    cluster.clients[0].set(&json!({"services": [{"idd": "shop", "name": "store"}, {"name": "blog"}]}))?;
    cluster.clients[0].restart()?;
    cluster.node(&name).wait_for_service("blog")?;
    wait::holds("both losses", Duration::from_secs(2), || {
        let status = cluster.manage("status")?;
        has(&status, "shop").and(has(&status, "wiki"))
    })?;
    cluster.clients[0].terminate()?;

    // The first start finds no server, so the second one must still know what was deleted.
    cluster.servers[0].kill()?;
    let client = &mut cluster.clients[0];
    client.set(&json!({"services": [{"name": "shop", "check": {"http": "http://127.0.0.1:9/"}}]}))?;
    client.restart()?;
    until("its start", || client.http.put("/v1/agent/service/register", r#"{"Name": "other"}"#).map(drop))?;
    client.kill()?;
    cluster.servers[0].restart()?;
    cluster.clients[0].restart()?;

    until("the end of one loss", || {
        let status = cluster.manage("status")?;
        wait::check(!status.contains("wiki") && status.contains("no instance left"), || status)
    })?;
    until("the cleanup", || {
        let ids = fs::read_to_string(&file)?;
        wait::check(ids == r#"["shop"]"#, || ids)
    })
}

/// A service whose check has left the catalog before it looks healthy, and is not lost.
#[test]
fn with_acls_an_invalid_service_leaves_the_catalog_before_its_check() -> Result<()> {
    let services = |key: &str| {
        let check = json!({"tcp": "127.0.0.1:9", key: "1s"});
        json!({"services": [{"name": "shop", "token": ROOT, "check": check}]})
    };
    let mut cluster = Cluster::plain().acls().settings(services("interval")).start()?;
    cluster.node(&cluster.server().name).wait_for_check("service:shop", "critical")?;
    let server = &mut cluster.servers[0];
    server.terminate()?;
    server.set(&services("intervall"))?;
    server.restart()?;
    until("the removal", || has(&server.log(), "Deregistered service"))?;
    let log = server.log();
    let first = log.lines().find(|line| line.contains("Deregistered")).unwrap_or_default();
    has(first, "Deregistered service")
}

#[test]
fn deregister_ends_a_loss_and_its_alert_and_leaves_nothing_ongoing() -> Result<()> {
    let cluster = Cluster::plain().acls().alerts("1s").start()?;
    let check = json!({"CheckID": "service:shop-1", "Name": "page", "ServiceID": "shop-1", "Status": "critical"});
    let service = json!({"ID": "shop-1", "Service": "shop"});
    cluster.put(
        "/v1/catalog/register",
        &json!({"Node": "pi", "Address": "10.0.0.9", "Service": service, "Check": check}),
    )?;
    cluster.receiver.wait_for_alerts("pi", &["firing"])?;
    lose(&cluster, "pi", "shop-1")?;
    cluster.receiver.wait_for_alerts("pi", &["firing", "firing"])?;
    has(&cluster.manage("status")?, "services deregister")?;

    has(&cluster.manage("services deregister -id=shop-1")?, "no longer counts as lost")?;
    has_status(&cluster, 0)?;
    let end = cluster.receiver.wait_for_alerts("pi", &["firing", "firing", "resolved"])?;
    assert_eq!(end["alerts"][0]["removed"], true, "{end}");

    cluster.put("/v1/catalog/deregister", &json!({"Node": "pi"}))?;
    until("the removal", || has(&cluster.manage("history")?, "not in the catalog"))?;
    for command in ["history", "history pi", "history -service=shop"] {
        let shown = cluster.manage(command)?;
        assert!(!shown.contains("ongoing"), "{shown}");
    }
    Ok(())
}

#[test]
fn a_check_that_starts_as_passing_runs_soon_after_the_start() -> Result<()> {
    let check = json!({"name": "raid", "tcp": "127.0.0.1:9", "interval": "24h", "status": "passing"});
    let server = Cluster::plain().settings(json!({"checks": [check]})).start_server()?;
    server.node(&server.name).wait_for_check("raid", "critical")
}

#[test]
fn new_settings_by_cable_are_planned_restarts_and_a_power_cut_is_not() -> Result<()> {
    let cluster = Cluster::set_up().start()?;
    let firmware = format!("-firmware={}", MPS2_AN386.firmware().display());
    let changed = (|| {
        cluster.run(&["device", "setup", "-board=emulated", &firmware, "oven"])?;
        for room in ["kitchen", "attic", "cellar"] {
            cluster.run(&format!("device set oven -node-meta=room:{room}"))?;
        }
        cluster.run("device stop oven")?;
        cluster.run("device start oven")?;
        cluster.run("device stop oven")?;
        cluster.node("oven").wait_for_check("serfHealth", "critical")?;
        cluster.run("device set oven -node-meta=room:hall")?;
        until("five restarts", || {
            let restarts = history(&cluster)?.into_iter().filter(|entry| entry["Type"] == "restart");
            let statuses = Vec::from_iter(restarts.map(|entry| text(&entry, "Status").to_owned()));
            wait::check(statuses == ["passing", "warning", "passing", "passing", "passing"], || format!("{statuses:?}"))
        })?;

        // A spare counts its starts from 1, so the former orders must not apply to it.
        cluster.run("device stop oven")?;
        has(&cluster.run("kv get -keys lictor/restarts/")?, "oven")?;
        cluster.run("device replace oven -force -out=spare.img")?;
        let orders = cluster.run("kv get -keys lictor/restarts/")?;
        wait::check(orders.is_empty(), || orders)
    })();
    // This ends the emulator.
    cluster.run("device remove oven")?;
    changed
}

#[test]
fn a_failure_outlasts_a_restart_that_changes_the_service() -> Result<()> {
    let service = |version: &str, script: &str| {
        let check = json!({"args": ["sh", "-c", script], "interval": "1h", "timeout": "10m", "status": "passing"});
        let services = json!([{"name": "shop", "tags": [version], "check": check}]);
        json!({"services": services, "enable_local_script_checks": true})
    };
    let mut server = Cluster::plain().settings(service("v1", "exit 2")).start_server()?;
    server.node(&server.name).wait_for_check("service:shop", "critical")?;
    server.kill()?;
    server.set(&service("v2", "sleep 60"))?;
    server.restart()?;
    until("the new tag", || has(&server.http.get("/v1/catalog/service/shop")?.to_string(), "v2"))?;
    wait::holds("the failure", Duration::from_secs(2), || {
        has(&server.http.get("/v1/health/checks/shop")?.to_string(), r#""Status":"critical""#)
    })
}

#[test]
fn an_alias_does_not_pass_on_an_initial_status_after_a_crash() -> Result<()> {
    let check = json!({"tcp": "127.0.0.1:9", "interval": "1s", "failures_before_critical": 5, "status": "passing"});
    let alias = |name, target| json!({"name": name, "check": {"alias_service": target, "status": "passing"}});
    let services = json!([{"name": "db", "check": check}, alias("api", "db"), alias("shop", "api")]);
    let mut server = Cluster::plain().settings(json!({"services": services})).start_server()?;
    server.node(&server.name).wait_for_check("service:shop", "critical")?;
    server.kill()?;
    server.restart()?;
    let has_failed = |path: &str| has(&server.http.get(path)?.to_string(), r#""Status":"critical""#);
    until("its start", || server.http.get("/v1/health/checks/shop").map(drop))?;
    wait::holds("the failure", Duration::from_secs(6), || has_failed("/v1/health/checks/shop"))?;
    until("its result", || has_failed("/v1/agent/checks?filter=ServiceID==shop"))
}

#[test]
fn an_alias_follows_an_initial_status_unless_the_catalog_has_a_result() -> Result<()> {
    let check = json!({"tcp": "127.0.0.1:9", "interval": "1h", "failures_before_critical": 100, "status": "passing"});
    let services = json!([{"name": "db", "check": check}, {"name": "shop", "check": {"alias_service": "db"}}]);
    let checks = ["one", "other"].map(|name| json!({"name": name, "alias_service": "db", "status": "passing"}));
    let settings = json!({"services": services, "checks": checks, "leave_on_terminate": false});
    let mut cluster = Cluster::plain().start()?;
    let name = cluster.add_client(Program::Lictor, &settings)?.name.clone();
    cluster.node(&name).wait_for_check("service:shop", "passing")?;

    cluster.servers[0].kill()?;
    let client = &mut cluster.clients[0];
    client.kill()?;
    client.restart()?;
    until("its result without a server", || {
        let checks = client.http.get("/v1/agent/checks")?;
        wait::check(checks["service:shop"]["Status"] == "passing", || checks.to_string())
    })
}

/// The service `db` with an initial status and this script, and `shop` with an alias of it.
fn db(script: &str) -> Value {
    let check = json!({"args": ["sh", "-c", script], "interval": "1h", "timeout": "10m", "status": "passing"});
    let services = json!([{"name": "db", "check": check}, {"name": "shop", "check": {"alias_service": "db"}}]);
    json!({"services": services, "enable_local_script_checks": true})
}

#[test]
fn an_alias_that_has_run_before_the_join_does_not_end_its_failure() -> Result<()> {
    let mut cluster = Cluster::plain().start()?;
    let name = cluster.add_client(Program::Lictor, &db("exit 2"))?.name.clone();
    until("its failure", || has(&cluster.get("/v1/health/checks/shop")?.to_string(), "failing"))?;
    let client = &mut cluster.clients[0];
    client.kill()?;
    client.set(&db("sleep 300"))?;
    client.set(&json!({"node_meta": {"start": "second"}}))?;
    cluster.servers[0].kill()?;
    client.restart()?;
    until("its presumption", || {
        has(&client.http.get("/v1/agent/checks")?["service:shop"].to_string(), r#""Status":"passing""#)
    })?;

    cluster.servers[0].restart()?;
    until("its sync", || has(&cluster.get(&format!("/v1/catalog/node/{name}"))?.to_string(), "second"))?;
    wait::holds("the failure", Duration::from_secs(3), || {
        has(&cluster.get("/v1/health/checks/shop")?.to_string(), r#""Status":"critical""#)
    })?;
    until("its result", || {
        has(&cluster.clients[0].http.get("/v1/agent/checks")?["service:shop"].to_string(), "failing")
    })
}

#[test]
fn an_alias_keeps_the_last_result_without_a_leader_and_then_without_servers() -> Result<()> {
    let mut cluster = Cluster::plain().servers(2).start()?;
    let name = cluster.add_client(Program::Lictor, &db("exit 2"))?.name.clone();
    cluster.node(&name).wait_for_check("service:db", "critical")?;
    let follower = 1 - cluster.leader()?;
    until("its copy", || {
        has(&cluster.servers[follower].http.get("/v1/health/checks/db?stale")?.to_string(), "critical")
    })?;
    cluster.servers[1 - follower].kill()?;
    let client = &mut cluster.clients[0];
    client.kill()?;
    client.set(&db("sleep 300"))?;
    client.set(&json!({"retry_join": [cluster.servers[follower].gossip().to_string()]}))?;
    client.restart()?;
    let fails = || has(&client.http.get("/v1/agent/checks")?["service:shop"].to_string(), "failing");
    until("the follower's result", fails)?;
    cluster.servers[follower].kill()?;
    wait::holds("that result", Duration::from_secs(10), fails)
}

#[test]
fn aliases_of_a_node_recover_with_their_target() -> Result<()> {
    let checks = ["one", "other"].map(|name| json!({"name": name, "alias_service": "db"}));
    let services = json!([{"name": "db", "check": {"ttl": "1h"}}]);
    let server = Cluster::plain().settings(json!({"services": services, "checks": checks})).start_server()?;
    for (verb, status) in [("fail", "critical"), ("pass", "passing")] {
        server.http.put(&format!("/v1/agent/check/{verb}/service:db"), "")?;
        server.node(&server.name).wait_for_check("one", status)?;
        server.node(&server.name).wait_for_check("other", status)?;
    }
    Ok(())
}

#[test]
fn a_failure_that_ends_during_a_cut_off_does_not_arrive_afterwards() -> Result<()> {
    let settings = json!({"check": {"name": "uplink", "ttl": "1h", "status": "warning"}});
    let mut cluster = Cluster::plain().cuttable().start()?;
    cluster.add_client(Program::Lictor, &settings)?;
    let client = &cluster.clients[0];
    let report = |verb| client.http.put(&format!("/v1/agent/check/{verb}/uplink?note=why"), "");
    let stored = || cluster.get(&format!("/v1/health/node/{}?filter=CheckID==uplink", client.name));
    cluster.node(&client.name).wait_for_check("uplink", "warning")?;
    report("pass")?;
    cluster.node(&client.name).wait_for_check("uplink", "passing")?;
    let before = stored()?;
    cluster.proxy().part(&[cluster.servers[0].host]);
    let is_unchanged = || stored().and_then(|now| wait::check(now == before, || now.to_string()));
    report("fail")?;
    wait::holds("the cut", Duration::from_secs(1), is_unchanged)?;
    report("pass")?;
    wait::holds("the cut", Duration::from_secs(2), is_unchanged)?;
    cluster.heal();
    // A short relapse would change the index.
    wait::holds("the status", Duration::from_secs(3), is_unchanged)?;
    report("warn")?;
    cluster.node(&client.name).wait_for_check("uplink", "warning")
}

/// Kills a follower, and returns it once the catalog has it as failed.
fn kill_follower(cluster: &mut Cluster) -> Result<Agent> {
    let follower = (cluster.leader()? + 1) % cluster.servers.len();
    let mut dead = cluster.servers.remove(follower);
    dead.kill()?;
    cluster.node(&dead.name).wait_for_check("serfHealth", "critical")?;
    Ok(dead)
}

#[test]
fn dead_servers_of_five_stay_failed_until_a_new_one_replaces_them() -> Result<()> {
    let autopilot = json!({"autopilot": {"server_stabilization_time": "1s"}, "services": [{"name": "files"}]});
    let mut cluster = Cluster::plain().servers(5).settings(autopilot).start()?;
    for server in &cluster.servers {
        cluster.node(&server.name).wait_for_service("files")?;
    }
    let first = kill_follower(&mut cluster)?;
    let mut second = kill_follower(&mut cluster)?;
    until("the removal of their votes", || has_voters(&cluster, 3))?;

    second.restart()?;
    cluster.servers.push(second);
    until("the vote of the one that has returned", || has_voters(&cluster, 4))?;
    let mut third = cluster.servers.pop().ok_or("no server")?;
    third.cli().run("leave")?;
    third.ended()?;
    until("its leave", || lacks_node(&cluster, &third.name))?;
    third.restart()?;
    cluster.servers.push(third);
    until("the vote of the one that had left", || has_voters(&cluster, 4))?;
    wait::holds("the dead server", Duration::from_secs(3), || {
        cluster.shows_service(&first.name, "files")?;
        cluster.sees(&first.name, Status::Failed)?;
        has_status(&cluster, 2)
    })?;

    let join = json!({"retry_join": [cluster.server().address()]});
    cluster.servers.push(cluster.start_agent(Program::Lictor, Role::Server(5), &join)?);
    until("the new server's vote", || has_voters(&cluster, 5))?;
    until("the removal", || lacks_node(&cluster, &first.name))?;
    until("a healthy cluster", || has_status(&cluster, 0))
}

#[test]
fn force_leave_removes_the_vote_of_a_server_that_gossip_has_forgotten() -> Result<()> {
    let mut cluster = Cluster::plain().servers(3).start()?;
    let dead = kill_follower(&mut cluster)?;
    cluster.restart()?;
    until("its vote", || has_voters(&cluster, 3))?;
    let live = cluster.servers[1].name.clone();
    cluster.servers[0].node(&live).wait_for_check("serfHealth", "passing")?;

    cluster.manage(&["force-leave", &live])?;
    has_voters(&cluster, 3)?;
    cluster.manage(&["force-leave", &dead.name])?;
    has_voters(&cluster, 2)?;
    lacks_node(&cluster, &dead.name)
}

#[test]
fn remove_peer_removes_the_node_of_a_server_that_was_just_stopped() -> Result<()> {
    let mut cluster = Cluster::plain().servers(3).start()?;
    let follower = (cluster.leader()? + 1) % cluster.servers.len();
    let mut stopped = cluster.servers.remove(follower);
    stopped.terminate()?;
    cluster.manage(&format!("operator raft remove-peer -address={}", stopped.rpc()))?;
    has_voters(&cluster, 2)?;
    until("the removal", || lacks_node(&cluster, &stopped.name))
}

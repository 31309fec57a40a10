//! Turns ACLs on in a running cluster, by the steps of `docs/reference/without-setup.md`. Its users notice nothing.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use serde_json::json;

use super::steps::{answers, has_status, stop_and_start, voters};
use crate::{
    Result,
    cli::has,
    cluster::{Cluster, ROOT, SETTLE_TIMEOUT},
    faults::Load,
    http::{Client, list, text},
    subject::Program,
    wait,
};

/// An agent restarts within two seconds, and an election takes no longer. The limit is higher, because the machine may
/// also be compiling.
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);

/// Reads a key again and again, with `token` once there is one. Each time it tries all agents, and one answer is
/// enough. It fails if nobody answers for [`RESTART_TIMEOUT`].
fn keep_reading(cluster: &Cluster, token: Arc<OnceLock<String>>) -> Load {
    let agents: Vec<Client> = cluster.agents().map(|agent| agent.http.clone()).collect();
    let mut last_answer = Instant::now();
    Load::start("the reader", Duration::from_millis(20), move |_| {
        let token = token.get().map_or("", String::as_str);
        let is_answered = agents.iter().any(|agent| agent.with_token(token).get("/v1/kv/app/state").is_ok());
        let gap = last_answer.elapsed();
        if is_answered {
            last_answer = Instant::now();
        }
        wait::check(gap < RESTART_TIMEOUT, || format!("for {gap:?} nobody answered"))
    })
}

/// Restarts one agent after the other with ACLs and this default policy.
fn restart_with(cluster: &mut Cluster, default_policy: &str) -> Result<()> {
    let acl = json!({
        "enabled": true, "default_policy": default_policy, "enable_token_persistence": true, "tokens": { "master": ROOT },
    });
    for agent in cluster.servers.iter_mut().chain(&mut cluster.clients) {
        agent.set(&json!({ "acl": acl }))?;
        stop_and_start(agent)?;
    }
    Ok(())
}

/// Turns ACLs on for three servers and a client, one after the other.
pub fn come_without_downtime(kind: Program) -> Result<()> {
    let mut cluster = Cluster::plain()
        .program(kind)
        .servers(3)
        .settings(json!({"leave_on_terminate": false}))
        // The test limits the time without a leader.
        .server_settings(json!({"performance": {"raft_multiplier": 1}}))
        .start()?;
    cluster.add_client(kind, &json!({"services": [{"name": "web", "port": 80}]}))?;
    cluster.server().http.put("/v1/kv/app/state", "works")?;
    let of_reader = Arc::new(OnceLock::new());
    let mut reader = keep_reading(&cluster, of_reader.clone());

    // From now on tokens are checked, but requests without a token are still allowed.
    restart_with(&mut cluster, "allow")?;
    let manager = cluster.server().http.with_token(ROOT);
    wait::until("the first token", SETTLE_TIMEOUT, || manager.get("/v1/acl/token/self"))?;
    let token = |name: &str, rules: &str| -> Result<String> {
        manager.put("/v1/acl/policy", &json!({"Name": name, "Rules": rules}).to_string())?;
        let token = json!({"Description": name, "Policies": [{"Name": name}]});
        Ok(text(&manager.request("PUT", "/v1/acl/token", &token.to_string())?, "SecretID").to_owned())
    };
    let of_agents = token("agents", r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#)?;
    let of_services =
        token("services", r#"service_prefix "" { policy = "write" } node_prefix "" { policy = "read" }"#)?;
    let of_app = token("app", r#"key_prefix "app/" { policy = "read" }"#)?;
    for agent in cluster.agents() {
        for (purpose, secret) in [("agent", &of_agents), ("default", &of_services)] {
            let body = json!({ "Token": secret }).to_string();
            agent.http.with_token(ROOT).put(&format!("/v1/agent/token/{purpose}"), &body)?;
        }
    }
    of_reader.set(of_app.clone())?;

    // From now on requests without a token are refused.
    restart_with(&mut cluster, "deny")?;
    let client = &cluster.clients[0].http;
    has_status(client.ask("/v1/kv/app/state")?, 403)?;
    has_status(client.with_token(&of_app).try_put("/v1/kv/app/state", "changed")?, 403)?;
    // The agents have their own tokens, so a new service still reaches the catalog.
    client.put("/v1/agent/service/register", r#"{"Name": "late"}"#)?;
    for service in ["web", "late"] {
        wait::until(&format!("{service} in the catalog"), SETTLE_TIMEOUT, || {
            let rows = client.with_token(ROOT).get(&format!("/v1/health/service/{service}?passing"))?;
            wait::check(list(&rows).len() == 1, || rows.to_string())
        })?;
    }
    reader.stop()
}

/// `acl enable` gives a machine that is off the rights for its services, and a gateway those for its devices.
pub fn know_all_machines() -> Result<()> {
    let mut cluster = Cluster::plain()
        .settings_of(|network, host| {
            // Any free port will do, because no device reports here. That of HTTP is free for UDP.
            json!({"lictor": {"devices": {"address": network.address(host), "port": network.ports.http}}})
        })
        .start()?;
    let shop = cluster.add_client(Program::Lictor, &json!({"leave_on_terminate": false}))?;
    shop.http.put("/v1/agent/service/register", r#"{"Name": "till", "Port": 80}"#)?;
    cluster.node("lictor-2").wait_for_service("till")?;
    cluster.clients[0].kill()?;
    cluster.run("acl enable")?;
    // As the first step says, but with the settings of this test.
    let acl = json!({"enabled": true, "default_policy": "allow", "enable_token_persistence": true});
    cluster.server().set(&json!({ "acl": acl }))?;
    // A restarted server forgets members that had failed before.
    cluster.restart()?;
    let said = cluster.enable_acls()?;
    has(&said, "Step 2 of 3")?;
    has(&said, "lictor-2")?;
    for (policy, rule) in [
        ("programs-lictor-2", r#"service "till" { policy = "write" }"#),
        ("agent-lictor-1", r#"node_prefix "" { policy = "write" }"#),
    ] {
        let path = format!("/v1/acl/policy/name/{policy}");
        answers(cluster.server(), &path, |policy| text(policy, "Rules").lines().any(|line| line == rule))?;
    }
    Ok(())
}

/// Starts three new servers whose ACLs deny everything by default, as Consul's guides do. They must become a cluster
/// although nobody has a token yet.
pub fn guard_a_new_cluster(kind: Program) -> Result<()> {
    let acls = json!({"acl": {"enabled": true, "default_policy": "deny", "enable_token_persistence": true}});
    let cluster = Cluster::plain().program(kind).servers(3).settings(acls).start()?;
    let first = &cluster.server().http;
    let token = wait::until("the first token", SETTLE_TIMEOUT, || first.request("PUT", "/v1/acl/bootstrap", ""))?;
    wait::until("three servers with a vote", SETTLE_TIMEOUT, || {
        let raft = first.with_token(text(&token, "SecretID")).get("/v1/operator/raft/configuration")?;
        wait::check(voters(&raft) == 3, || raft.to_string())
    })?;
    has_status(first.ask("/v1/kv/app/state")?, 403)
}

//! `cluster create` and `acl enable` on clusters that run.

use std::fs;

use serde_json::{Value, json};

use super::steps::{printed, wait_for_answer};
use crate::{
    Result,
    cli::{Cli, has, is_refused},
    cluster::{Cluster, KEY, SETTLE_TIMEOUT},
    http::text,
    subject::Program,
    wait::{self, check},
};

/// A secure cluster gets a new gossip key and grows. Its first server then loses its disk, and begins no second cluster.
pub fn a_secure_cluster_grows() -> Result<()> {
    let mut cluster = Cluster::secure().flags(&["-datacenter=home"]).before_acl_enable().start()?;
    let network = cluster.network;
    let servers = [1, 2, 3].map(|host| format!("-server={}", network.address(host)));
    let [first, second, third] = servers.each_ref().map(String::as_str);
    cluster.run(&["cluster", "create", "-dir=twin", "-datacenter=home", first])?;
    for (folder, why) in [("-dir=nowhere", "denies by default already"), ("-dir=twin", "belongs to another cluster")] {
        is_refused(cluster.run(&["acl", "enable", folder]), why)?;
    }
    // The bootstrap is still unused.
    cluster.enable_acls()?;
    is_refused(cluster.run("acl enable -dir=nowhere -token-file=cluster/management-token"), "Nothing was changed")?;
    check(!cluster.path("nowhere").exists(), || "the folder was written".into())?;

    let old = fs::read_to_string(cluster.path("cluster/gossip-key"))?;
    for (action, key) in [("install", KEY), ("use", KEY), ("remove", old.trim())] {
        cluster.manage(&["keyring", &format!("-{action}={key}")])?;
    }
    is_refused(cluster.run(&["cluster", "create", "-bootstrap", second]), "a second cluster")?;
    cluster.run(&["cluster", "create", first, second, third])?;
    for name in ["server-1", "server-3"] {
        let config = fs::read_to_string(cluster.path(&format!("cluster/{name}/agent.hcl")))?;
        [KEY, "\"home\"", "bootstrap_expect = 3"].into_iter().try_for_each(|part| has(&config, part))?;
    }

    cluster.servers[0].terminate()?;
    fs::remove_dir_all(cluster.path("cluster/server-1/data"))?;
    cluster.servers[0].restart()?;
    let (second, third) = (network.address(2), network.address(3));
    let missing = format!("1 of 3 expected servers found: server-1. Missing: server-2 ({second}), server-3 ({third})");
    wait::until("the missing servers", SETTLE_TIMEOUT, || is_refused(cluster.run("status"), &missing))
}

/// Requests without a token, each with the line that step 3 has for it.
const REQUESTS: [(&str, &str, &str, &str); 12] = [
    ("PUT", "/v1/agent/service/register", r#"{"Name": "nightly"}"#, "service:write on nightly"),
    ("PUT", "/v1/agent/service/deregister/nightly", "", "service:write on nightly"),
    ("PUT", "/v1/agent/maintenance?enable=false", "", "node:write on lictor-1"),
    ("PUT", "/v1/catalog/register", r#"{"node": "printer", "address": "127.0.0.1"}"#, "node:write on printer"),
    ("PUT", "/v1/kv/app/a", "1", "key:write on app/a"),
    ("PUT", "/v1/txn", r#"[{"KV": {"Verb": "set", "Key": "app/b"}}]"#, "key:write on app/b"),
    ("PUT", "/v1/session/create", "", "session:write on lictor-1"),
    ("PUT", "/v1/event/fire/deploy", "", "event:write on deploy"),
    ("PUT", "/v1/config", r#"{"Kind": "service-defaults", "Name": "shop"}"#, "service:write on shop"),
    ("POST", "/v1/query", r#"{"Name": "near", "Service": {"Service": "web"}}"#, "query:write on near"),
    ("GET", "/v1/agent/connect/ca/leaf/native", "", "service:write on native"),
    (
        "POST",
        "/v1/connect/intentions",
        r#"{"SourceName": "shop", "DestinationName": "web", "Action": "allow"}"#,
        "intention:write on web",
    ),
];

/// The steps of `acl enable` refuse nothing until the agent restarts after the last one, which lists what it will refuse.
pub fn acls_refuse_only_what_was_listed() -> Result<()> {
    let settings = json!({
        "connect": {"enabled": true},
        "services": [{"name": "web"}],
        "watches": [{"type": "key", "key": "app/upstreams", "args": ["true"]}],
    });
    let mut cluster = Cluster::plain().settings(settings).start()?;
    cluster.node("lictor-1").wait_for_service("web")?;
    has(&step(&cluster)?, "Step 1 of 3")?;
    has(&step(&cluster)?, "enabled = false")?;
    cluster.restart()?;
    let elsewhere = tempfile::tempdir()?;
    let misplaced = Cli::new(&cluster.program, elsewhere.path()).at(cluster.server().http.address());
    is_refused(misplaced.run("acl enable"), "was started with the directory")?;

    has(&step(&cluster)?, "Step 2 of 3")?;
    cluster.run("reload")?;
    wait_for_answer(cluster.server(), "/v1/acl/token/self", |token| {
        text(token, "Description").contains("programs without a token")
    })?;
    for (method, path, body, _) in REQUESTS {
        gets(&cluster, method, path, body, 200)?;
    }
    cluster.put("/v1/agent/service/register", &json!({"Name": "stays"}))?;
    wait::until("the list", SETTLE_TIMEOUT, || {
        let said = step(&cluster)?;
        let (refused, allowed) = said.split_once("These keep their access").ok_or(said.clone())?;
        REQUESTS.into_iter().try_for_each(|(.., line)| has(refused, line))?;
        has(refused, "watch of type \"key\", key \"app/upstreams\"")?;
        has(allowed, "service:write on stays")?;
        let wrong = ["would-refuse", "incomplete", "service:write on web"];
        check(!wrong.iter().any(|part| said.contains(part)), || said.clone())
    })?;
    // After a deletion, the list has the watch again, and the programs that repeat their requests.
    cluster.server().http.delete("/v1/kv/lictor/would-refuse/?recurse")?;
    wait::until("the list after its deletion", SETTLE_TIMEOUT, || {
        cluster.request("PUT", "/v1/kv/app/a", "2")?;
        let said = step(&cluster)?;
        ["key:write on app/a", "app/upstreams", "were deleted"].into_iter().try_for_each(|part| has(&said, part))?;
        check(!said.contains("incomplete") && !said.contains("app/b"), || said.clone())
    })?;
    gets(&cluster, "PUT", "/v1/catalog/deregister", r#"{"Node": "printer"}"#, 200)?;

    cluster.restart()?;
    gets(&cluster, "PUT", "/v1/agent/service/register", r#"{"Name": "late"}"#, 403)?;
    gets(&cluster, "PUT", "/v1/agent/service/register", r#"{"Name": "stays"}"#, 200)?;
    has(&step(&cluster)?, "ACLs are on")?;
    let token = fs::read_to_string(cluster.path("cluster/management-token"))?;
    let policies = cluster.server().http.with_token(token.trim()).ask("/v1/acl/policies")?.body;
    has(&policies, "programs-lictor-1")?;
    check(!policies.contains("lictor-acl-enable"), || policies)
}

/// Checks that a request without a token gets this status.
fn gets(cluster: &Cluster, method: &str, path: &str, body: &str, status: u16) -> Result<()> {
    let answer = cluster.server().http.send(method, path, "", body)?;
    check(answer.status() == status, || format!("{method} {path}: {}", answer.status()))
}

/// Runs `acl enable`, and copies the settings that it has written into the agent's config file.
fn step(cluster: &Cluster) -> Result<String> {
    let server = cluster.server();
    let said = printed(Program::Lictor, server, "acl enable")?;
    let file = fs::read_to_string(cluster.path("cluster/lictor-1/acl.hcl"))?;
    let value = |key: &str| -> Value {
        let line = file.lines().find(|line| line.split_whitespace().next() == Some(key));
        line.and_then(|line| line.split('"').nth(1)).unwrap_or_default().into()
    };
    let tokens = json!({"agent": value("agent"), "default": value("default")});
    server.set(&json!({"acl": {"enabled": true, "default_policy": value("default_policy"), "tokens": tokens}}))?;
    Ok(said)
}

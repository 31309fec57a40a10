//! `cluster create` and `acl enable` on clusters that run.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use crate::{
    Result,
    cluster::Cluster,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    http::text,
    ports::Network,
    scenario::KEY,
    subject::Program,
    wait::{self, check},
};

/// A secure cluster gets a new gossip key and grows. Its first server then loses its disk, and begins no second cluster.
///
/// # Errors
/// A command does something else than the manual says.
pub fn a_secure_cluster_grows() -> Result<()> {
    let mut cluster = Cluster::secure().flags(&["-datacenter=home"]).before_acl_enable().start()?;
    cluster.ready()?;
    let network = cluster.network;
    let servers = [1, 2, 3].map(|host| format!("-server={}", network.address(host)));
    let [first, second, third] = servers.each_ref().map(String::as_str);
    cluster.run(&["cluster", "create", "-dir=twin", "-datacenter=home", first])?;
    for (folder, why) in [("-dir=nowhere", "denies by default already"), ("-dir=twin", "belongs to another cluster")] {
        has(&failure(&mut cluster.command(&["acl", "enable", folder]))?, why)?;
    }
    // The bootstrap is still unused.
    cluster.enable_acls()?;
    let elsewhere = ["acl", "enable", "-dir=nowhere", "-token-file=cluster/management-token"];
    has(&failure(&mut cluster.command(&elsewhere))?, "Nothing was changed")?;
    check(!cluster.path("nowhere").exists(), || "the folder was written".into())?;

    let old = fs::read_to_string(cluster.path("cluster/gossip-key"))?;
    for (action, key) in [("install", KEY), ("use", KEY), ("remove", old.trim())] {
        cluster.manage(&["keyring", &format!("-{action}={key}")])?;
    }
    has(&failure(&mut cluster.command(&["cluster", "create", "-bootstrap", second]))?, "a second cluster")?;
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
    wait::until("the missing servers", SETTLE_TIMEOUT, || has(&failure(&mut cluster.command(&["status"]))?, &missing))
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
///
/// # Errors
/// A request is refused too early, or is not in the list.
pub fn acls_refuse_only_what_was_listed() -> Result<()> {
    let (here, elsewhere) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let settings = json!({
        "connect": {"enabled": true},
        "services": [{"name": "web"}],
        "watches": [{"type": "key", "key": "app/upstreams", "args": ["true"]}],
    });
    let mut server = Agent::start(Network::free()?, 1, Program::Lictor, Role::Server(1), &settings)?;
    server.ready()?;
    wait::until("the service", SETTLE_TIMEOUT, || server.shows_service(&server.name, "web"))?;
    has(&step(&server, here.path())?, "Step 1 of 3")?;
    has(&step(&server, here.path())?, "enabled = false")?;
    restart(&mut server)?;
    has(&failure(&mut enable(&server, elsewhere.path())?)?, "was started with the directory")?;

    has(&step(&server, here.path())?, "Step 2 of 3")?;
    server.cli().run("reload")?;
    wait::until("the default token", SETTLE_TIMEOUT, || {
        has(text(&server.http.get("/v1/acl/token/self")?, "Description"), "programs without a token")
    })?;
    let answers = |server: &Agent, (method, path, body, _): (&str, &str, &str, &str), status: u16| {
        let answer = server.http.send(method, path, "", body)?;
        check(answer.status() == status, || format!("{method} {path}: {}", answer.status()))
    };
    REQUESTS.into_iter().try_for_each(|request| answers(&server, request, 200))?;
    server.http.put("/v1/agent/service/register", r#"{"Name": "stays"}"#)?;
    wait::until("the list", SETTLE_TIMEOUT, || {
        let said = step(&server, here.path())?;
        let (refused, allowed) = said.split_once("These keep their access").ok_or(said.clone())?;
        REQUESTS.into_iter().try_for_each(|(.., line)| has(refused, line))?;
        has(refused, "watch of type \"key\", key \"app/upstreams\"")?;
        has(allowed, "service:write on stays")?;
        let wrong = ["would-refuse", "incomplete", "service:write on web"];
        check(!wrong.iter().any(|part| said.contains(part)), || said.clone())
    })?;
    // After a deletion, the list has the watch again, and the programs that repeat their requests.
    server.http.delete("/v1/kv/lictor/would-refuse/?recurse")?;
    wait::until("the list after its deletion", SETTLE_TIMEOUT, || {
        server.http.put("/v1/kv/app/a", "2")?;
        let said = step(&server, here.path())?;
        ["key:write on app/a", "app/upstreams", "were deleted"].into_iter().try_for_each(|part| has(&said, part))?;
        check(!said.contains("incomplete") && !said.contains("app/b"), || said.clone())
    })?;
    let late = ("PUT", "/v1/agent/service/register", r#"{"Name": "late"}"#, "");
    answers(&server, ("PUT", "/v1/catalog/deregister", r#"{"Node": "printer"}"#, ""), 200)?;

    restart(&mut server)?;
    answers(&server, late, 403)?;
    server.http.put("/v1/agent/service/register", r#"{"Name": "stays"}"#)?;
    has(&step(&server, here.path())?, "ACLs are on")?;
    let token = fs::read_to_string(here.path().join("cluster/management-token"))?;
    let policies = server.http.send("GET", "/v1/acl/policies", token.trim(), "")?.body_mut().read_to_string()?;
    has(&policies, "programs-lictor-1")?;
    check(!policies.contains("lictor-acl-enable"), || policies)
}

fn enable(server: &Agent, folder: &Path) -> Result<Command> {
    let mut command = Command::new(std::path::absolute(Program::Lictor.program()?)?);
    command.args(["acl", "enable", &format!("-http-addr={}", server.http.address())]).current_dir(folder);
    Ok(command)
}

/// Runs `acl enable`, and copies the settings that it has written into the agent's config file.
fn step(server: &Agent, folder: &Path) -> Result<String> {
    let output = enable(server, folder)?.output()?;
    check(output.status.success(), || String::from_utf8_lossy(&output.stderr).into_owned())?;
    let file = fs::read_to_string(folder.join("cluster").join(&server.name).join("acl.hcl"))?;
    let value = |key: &str| -> Value {
        let line = file.lines().find(|line| line.split_whitespace().next() == Some(key));
        line.and_then(|line| line.split('"').nth(1)).unwrap_or_default().into()
    };
    let tokens = json!({"agent": value("agent"), "default": value("default")});
    server.set(&json!({"acl": {"enabled": true, "default_policy": value("default_policy"), "tokens": tokens}}))?;
    Ok(String::from_utf8(output.stdout)?)
}

fn restart(server: &mut Agent) -> Result<()> {
    server.terminate()?;
    server.restart()?;
    server.ready()
}

/// Runs a command that must fail, and returns all its output.
fn failure(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let said = String::from_utf8([output.stdout, output.stderr].concat())?;
    check(!output.status.success(), || format!("it has succeeded: {said}"))?;
    Ok(said)
}

fn has(text: &str, part: &str) -> Result<()> {
    check(text.contains(part), || format!("{part:?} is not in: {text}"))
}

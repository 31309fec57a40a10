//! The token of `acl on-call` does its job, and nothing else.

use agent_tests::{
    Result,
    cli::is_refused,
    cluster::{Cluster, SETTLE_TIMEOUT},
    http::{list, text},
    subject::Program,
    wait,
};
use serde_json::json;

/// Method, path and body of what the token must be refused.
const REFUSED: [(&str, &str, &str); 30] = [
    ("GET", "kv/secret", ""),
    ("GET", "kv/lictor/alerts", ""),
    ("PUT", "kv/new", "1"),
    ("GET", "acl/tokens", ""),
    ("GET", "acl/policies", ""),
    ("PUT", "acl/token", "{}"),
    ("GET", "snapshot", ""),
    ("GET", "operator/keyring", ""),
    ("GET", "operator/raft/configuration", ""),
    ("DELETE", "operator/raft/peer?address=127.0.0.1:1", ""),
    ("POST", "operator/raft/transfer-leader", ""),
    ("GET", "operator/autopilot/configuration", ""),
    ("GET", "connect/ca/configuration", ""),
    ("GET", "agent/connect/ca/leaf/web", ""),
    ("GET", "connect/intentions/match?by=destination&name=db", ""),
    ("GET", "config/service-intentions/db", ""),
    ("POST", "connect/intentions", r#"{"SourceName": "a", "DestinationName": "b", "Action": "allow"}"#),
    ("PUT", "config", r#"{"Kind": "proxy-defaults", "Name": "global"}"#),
    ("PUT", "catalog/register", r#"{"Node": "new", "Address": "10.0.0.9"}"#),
    ("PUT", "catalog/deregister", r#"{"Node": "oven"}"#),
    ("PUT", "agent/service/register", r#"{"Name": "new"}"#),
    ("PUT", "agent/check/register", r#"{"Name": "new", "TTL": "1m"}"#),
    ("PUT", "agent/force-leave/oven", ""),
    ("PUT", "operator/board/remove/oven", ""),
    ("GET", "operator/board/logs/oven", ""),
    ("GET", "agent/self", ""),
    ("PUT", "agent/reload", ""),
    ("PUT", "agent/notify/test", ""),
    ("PUT", "event/fire/deploy", ""),
    ("PUT", "session/create", "{}"),
];

#[test]
fn the_token_reads_health_and_silences_and_is_refused_the_rest() -> Result<()> {
    let cluster = Cluster::secure().settings(json!({"connect": {"enabled": true}})).start()?;
    let oven = json!({"Node": "oven", "Address": "10.0.0.7", "NodeMeta": {"board": "pico-w", "site": "north"}});
    cluster.put("/v1/catalog/register", &oven)?;
    cluster.manage("kv put secret 1")?;
    cluster.manage("intention create web db")?;
    let create = |name: &str| cluster.cli().json(&format!("acl on-call -cluster=cluster -format=json {name}"));
    let alice = create("alice")?;
    assert_eq!(create("bob")?["Policies"], alice["Policies"]);
    let secret = text(&alice, "SecretID");
    let server = &cluster.servers[0];
    let read = |path: &str| server.http.with_token(secret).request("GET", &format!("/v1/{path}"), "");

    for (method, path, body) in REFUSED {
        assert_eq!(server.http.send(method, &format!("/v1/{path}"), secret, body)?.status(), 403, "{method} {path}");
    }
    assert_eq!(list(&cluster.get("/v1/connect/intentions")?).len(), 1);
    assert_eq!(read("connect/intentions")?, json!([]));
    let keys = server.http.send("GET", "/v1/kv/?keys", secret, "")?.body_mut().read_to_string()?;
    assert!(!keys.contains("secret"), "{keys}");

    assert_eq!(read("internal/ui/overview")?["Hidden"], false);
    assert_eq!(read("internal/ui/list/alerts")?["Hidden"], false);
    let history = wait::until("the history", SETTLE_TIMEOUT, || read("health/history?node=oven&site=north"))?;
    assert_eq!(history["Site"], "north");
    cluster.run(&format!("silence -token={secret} oven -until=1h -reason=repair"))?;
    cluster.run(&format!("silence -token={secret} oven -end"))?;
    is_refused(cluster.run("silence oven -until=1h -reason=repair"), "Missing on_call:write or operator:write")?;
    // This board has no firmware, so the request gets as far as that.
    for action in ["identify", "restart"] {
        assert_eq!(server.http.send("PUT", &format!("/v1/operator/board/{action}/oven"), secret, "")?.status(), 409);
    }
    Ok(())
}

#[test]
fn consul_restores_a_backup_with_the_token_and_ignores_its_rule() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let alice = cluster.manager().json("acl on-call -format=json alice")?;
    cluster.manage("snapshot save backup.snap")?;
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"master": cluster.token}});
    let mut consul = Cluster::plain().program(Program::Consul).settings(json!({"acl": acl})).start_server()?;
    consul.restore(&std::fs::read(cluster.path("backup.snap"))?)?;
    let secret = text(&alice, "SecretID");
    wait::until("the token", SETTLE_TIMEOUT, || {
        let nodes = consul.http.with_token(secret).get("/v1/catalog/nodes")?;
        wait::check(!list(&nodes).is_empty(), || nodes.to_string())
    })?;
    assert_eq!(consul.http.send("GET", "/v1/operator/raft/configuration", secret, "")?.status(), 403);
    consul.kill()
}

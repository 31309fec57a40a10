//! `status` and the lists of commands claim only what they have seen, and commands drop nothing in silence.

use std::fs;

use agent_tests::{
    cli::Cli,
    cluster::{Cluster, SETTLE_TIMEOUT},
    wait,
};
use serde_json::json;

/// Waits until a command ends with `code` and prints all `parts`. Returns its output, followed by its errors.
fn prints(cli: &Cli, line: &str, code: i32, parts: &[&str]) -> String {
    let look = || {
        let outcome = cli.outcome(line)?;
        let is_right = outcome.code == code && parts.iter().all(|part| outcome.text().contains(part));
        wait::check(is_right, || format!("{outcome:?}")).map(|()| outcome.text())
    };
    wait::until(&format!("{parts:?} from {line}"), SETTLE_TIMEOUT, look).unwrap()
}

#[test]
fn a_summary_says_when_acls_hide_something() {
    let cluster = Cluster::secure().start().unwrap();
    let keys = r#"key_prefix "" { policy = "write" }"#;
    let read = format!(r#"node_prefix "" {{ policy = "read" }} service_prefix "" {{ policy = "read" }} {keys}"#);
    let all = cluster.cli().with_token(&cluster.create_token("all", &read).unwrap());
    prints(&all, "status -check", 0, &["LICTOR OK", "server-1 (leader)", "No check fails."]);
    cluster.request("PUT", "/v1/agent/service/register", r#"{"Name": "db", "Check": {"TTL": "9m"}}"#).unwrap();
    let shown = prints(&all, "status -check", 2, &["LICTOR CRITICAL - 1 critical, 0 warning: db"]);
    assert!(!shown.contains("ACLs hide"), "{shown}");
    prints(&all, "status", 0, &["critical"]);
    prints(&all, "services list", 0, &["db       critical  0 of 1 healthy"]);

    cluster.request("PUT", "/v1/kv/lictor/alerts", "{}").unwrap();
    prints(&all, "kv get lictor/alerts", 0, &["{}"]);
    prints(&all, "kv put lictor/alerts x", 1, &["403"]);
    for (name, rules) in [("none", keys.to_owned()), ("some", format!(r#"{read} service "db" {{ policy = "deny" }}"#))]
    {
        let limited = cluster.cli().with_token(&cluster.create_token(name, &rules).unwrap());
        let shown = prints(&limited, "status", 0, &["ACLs hide nodes or services"]);
        assert!(!shown.contains("No check fails") && !shown.contains("db"), "{shown}");
        prints(&limited, "status -check", 3, &["LICTOR UNKNOWN"]);
        prints(&limited, "services list", 0, &["ACLs hide"]);
        prints(&limited, "device list", 0, &["ACLs hide", "This token sees no board"]);
        // Alerts have the names and outputs of all checks.
        prints(&limited, "kv get lictor/alerts", 1, &["403"]);
        assert!(!limited.outcome("kv get -recurse lictor/").unwrap().text().contains("alerts"));
    }
}

#[test]
fn each_device_has_its_own_cause_and_no_text_controls_the_terminal() {
    let cluster = Cluster::secure().start().unwrap();
    for (node, output) in
        [("smoke", "smoke in the hall\u{1b}[2J\u{9b}1m"), ("door", "battery is empty"), ("gate", "battery is empty")]
    {
        let check = json!({"CheckID": "device", "Name": "Device", "Status": "critical", "Output": output});
        let meta = json!({"device": "udp", "gateway": "gw\u{1b}[1m"});
        let request = json!({"Node": node, "Address": "10.0.0.1", "NodeMeta": meta, "Check": check});
        cluster.put("/v1/catalog/register", &request).unwrap();
    }
    cluster.manage(&["maint", "-enable", "-reason=\u{1b}]0;title\u{7}"]).unwrap();
    let lines =
        |shown: &str, part: &str| shown.lines().filter(|line| line.contains(part)).collect::<Vec<_>>().join("\n");
    for command in ["status", "device list"] {
        let shown = prints(&cluster.manager(), command, 0, &["smoke in the hall", "battery is empty"]);
        let (alarm, battery) = (lines(&shown, "in the hall"), lines(&shown, "battery is empty"));
        assert!(battery.contains("door, gate") && !battery.contains("smoke") && !alarm.contains("door"), "{shown}");
    }
    for line in [
        "status",
        "status -check",
        "status -format=json",
        "device list",
        "device list -format=json",
        "maint",
        "watch -type=checks",
    ] {
        let shown = cluster.manager().outcome(line).unwrap().text();
        assert!(!shown.contains(|letter: char| letter.is_control() && letter != '\n'), "{line}: {shown:?}");
        assert!(!shown.contains(char::REPLACEMENT_CHARACTER), "{line} prints no valid UTF-8: {shown:?}");
    }
}

#[test]
fn a_file_or_flag_that_cannot_be_used_is_an_error() {
    let mut cluster = Cluster::secure().start().unwrap();
    let root = cluster.manager();
    let file = cluster.server().path("web.json");
    fs::write(cluster.path("web.json"), r#"{"service": {"name": "web", "port": 1}}"#).unwrap();
    prints(&root, "services register -http=/ web.json", 1, &["-http cannot be used with a file"]);
    assert!(cluster.shows_service("server-1", "web").is_err());

    let check = json!({"ttl": "9m", "status": "passing"});
    let services =
        json!([{"name": "db", "token": cluster.token, "check": check}, {"name": "web", "check": {"intervall": "1s"}}]);
    fs::write(&file, json!({"services": services}).to_string()).unwrap();
    prints(&root, "reload", 1, &["web.json", "intervall", "Everything else is reloaded"]);
    prints(&root, "services list", 0, &["db "]);
    prints(&root, "status -check", 1, &["config file on server-1", "web.json cannot be used"]);
    cluster.restart().unwrap();
    prints(&root, "status -check", 1, &["web.json cannot be used"]);
    fs::remove_file(&file).unwrap();
    prints(&root, "reload", 0, &[]);
    prints(&root, "status -check", 0, &["No check fails."]);
}

#[test]
fn an_agent_that_cannot_update_the_catalog_is_a_problem() {
    let mut cluster = Cluster::secure().start().unwrap();
    let root = cluster.manager();
    // Only the servers reject this name.
    cluster.put("/v1/agent/service/register", &json!({"ID": "odd", "Name": "a\tb"})).unwrap();
    prints(&root, "status -check", 1, &["the servers reject"]);
    prints(&root, "services deregister -id=odd", 0, &[]);
    prints(&root, "status -check", 0, &[]);

    // The token of a service is not needed to remove it.
    let own = cluster.create_token("web", r#"service "web" { policy = "write" }"#).unwrap();
    cluster.server().http.with_token(&own).put("/v1/agent/service/register", r#"{"Name": "web"}"#).unwrap();
    cluster.node("server-1").wait_for_service("web").unwrap();
    prints(&root, "acl policy delete -name=web", 0, &[]);
    prints(&root, "services deregister -id=web", 0, &[]);
    let is_gone = || wait::check(cluster.shows_service("server-1", "web").is_err(), || "it is there".to_owned());
    wait::until("its removal", SETTLE_TIMEOUT, is_gone).unwrap();

    // A check does not wait for its interval after a start.
    let check =
        json!({"name": "dns", "tcp": cluster.servers[0].dns().to_string(), "interval": "24h", "token": cluster.token});
    fs::write(cluster.servers[0].path("check.json"), json!({"check": check}).to_string()).unwrap();
    cluster.restart().unwrap();
    cluster.node("server-1").wait_for_check("dns", "passing").unwrap();
    // Neither does one that was changed.
    let check = json!({"name": "dns", "tcp": "127.0.0.1:1", "interval": "24h", "token": cluster.token});
    fs::write(cluster.servers[0].path("check.json"), json!({"check": check}).to_string()).unwrap();
    prints(&root, "reload", 0, &[]);
    prints(&root, "status -check", 2, &["127.0.0.1:1"]);
    fs::remove_file(cluster.servers[0].path("check.json")).unwrap();
    prints(&root, "reload", 0, &[]);

    let secret = "11111111-2222-3333-4444-555555555555";
    prints(&root, &format!("acl set-agent-token agent {secret}"), 0, &[]);
    prints(&root, "status -check", 1, &["do not know its `agent` token"]);
    prints(&root, &format!("acl token create -secret={secret} -policy-name=global-management"), 0, &[]);
    prints(&root, "status -check", 0, &[]);
}

#[test]
fn a_node_in_maintenance_may_be_switched_off() {
    let mut cluster = Cluster::secure().clients(1).start().unwrap();
    let root = cluster.manager();
    cluster.clients[0].api().put("/v1/agent/maintenance?enable=true&reason=repair", "").unwrap();
    prints(&root, "status -check", 0, &["repair"]);
    cluster.clients[0].terminate().unwrap();
    prints(&root, "status -check", 0, &["no answer", "repair"]);
}

#[test]
fn a_client_that_reaches_no_server_does_not_blame_the_cluster() {
    let mut cluster = Cluster::secure().clients(1).start().unwrap();
    cluster.clients[0].terminate().unwrap();
    // It no longer trusts the servers.
    cluster.run("tls ca create -domain=other").unwrap();
    let settings = json!({"ca_file": cluster.path("other-agent-ca.pem")});
    cluster.clients[0].set(&settings).unwrap();
    cluster.clients[0].restart().unwrap();
    let line = format!("status -check -http-addr={}", cluster.clients[0].http.address());
    prints(&cluster.manager(), &line, 3, &["UNKNOWN - this agent gets no status from any server"]);
}

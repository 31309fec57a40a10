//! `status` and the lists of commands claim only what they have seen, and commands drop nothing in silence.

use std::fs;

use agent_tests::{cluster::Cluster, cluster::SETTLE_TIMEOUT, http::text, wait};
use serde_json::json;

/// Runs a command with a token. Returns its exit code, and its output followed by its errors.
fn run(cluster: &Cluster, token: &str, line: &str) -> (i32, String) {
    let args: Vec<&str> = line.split(' ').collect();
    let output = cluster.command(&args).env("CONSUL_HTTP_TOKEN", token).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Waits until a command ends with `code` and prints all `parts`. Returns its output.
fn prints(cluster: &Cluster, token: &str, line: &str, code: i32, parts: &[&str]) -> String {
    let look = || {
        let (ended, shown) = run(cluster, token, line);
        let is_right = ended == code && parts.iter().all(|part| shown.contains(part));
        wait::check(is_right, || format!("{ended}: {shown}")).map(|()| shown)
    };
    wait::until(&format!("{parts:?} from {line}"), SETTLE_TIMEOUT, look).unwrap()
}

fn token(cluster: &Cluster, name: &str, rules: &str) -> String {
    cluster.request("PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules}).to_string()).unwrap();
    let token = cluster.request("PUT", "/v1/acl/token", &json!({"Policies": [{"Name": name}]}).to_string()).unwrap();
    text(&token, "SecretID").to_owned()
}

#[test]
fn a_summary_says_when_acls_hide_something() {
    let cluster = Cluster::secure().start().unwrap();
    let keys = r#"key_prefix "" { policy = "write" }"#;
    let read = format!(r#"node_prefix "" {{ policy = "read" }} service_prefix "" {{ policy = "read" }} {keys}"#);
    let all = token(&cluster, "all", &read);
    prints(&cluster, &all, "status -check", 0, &["LICTOR OK", "server-1 (leader)", "No check fails."]);
    cluster.request("PUT", "/v1/agent/service/register", r#"{"Name": "db", "Check": {"TTL": "9m"}}"#).unwrap();
    let shown = prints(&cluster, &all, "status -check", 2, &["LICTOR CRITICAL - 1 critical, 0 warning: db"]);
    assert!(!shown.contains("ACLs hide"), "{shown}");
    prints(&cluster, &all, "status", 0, &["critical"]);
    prints(&cluster, &all, "services list", 0, &["db       critical  0 of 1 healthy"]);

    cluster.request("PUT", "/v1/kv/lictor/alerts", "{}").unwrap();
    prints(&cluster, &all, "kv get lictor/alerts", 0, &["{}"]);
    prints(&cluster, &all, "kv put lictor/alerts x", 1, &["403"]);
    for (name, rules) in [("none", keys.to_owned()), ("some", format!(r#"{read} service "db" {{ policy = "deny" }}"#))]
    {
        let token = token(&cluster, name, &rules);
        let shown = prints(&cluster, &token, "status", 0, &["ACLs hide nodes or services"]);
        assert!(!shown.contains("No check fails") && !shown.contains("db"), "{shown}");
        prints(&cluster, &token, "status -check", 3, &["LICTOR UNKNOWN"]);
        prints(&cluster, &token, "services list", 0, &["ACLs hide"]);
        prints(&cluster, &token, "device list", 0, &["ACLs hide", "This token sees no board"]);
        // Alerts have the names and outputs of all checks.
        prints(&cluster, &token, "kv get lictor/alerts", 1, &["403"]);
        assert!(!run(&cluster, &token, "kv get -recurse lictor/").1.contains("alerts"));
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
        cluster.request("PUT", "/v1/catalog/register", &request.to_string()).unwrap();
    }
    cluster.manage(&["maint", "-enable", "-reason=\u{1b}]0;title\u{7}"]).unwrap();
    let lines =
        |shown: &str, part: &str| shown.lines().filter(|line| line.contains(part)).collect::<Vec<_>>().join("\n");
    for command in ["status", "device list"] {
        let shown = prints(&cluster, &cluster.token, command, 0, &["smoke in the hall", "battery is empty"]);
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
        let shown = run(&cluster, &cluster.token, line).1;
        assert!(!shown.contains(|letter: char| letter.is_control() && letter != '\n'), "{line}: {shown:?}");
    }
}

#[test]
fn a_file_or_flag_that_cannot_be_used_is_an_error() {
    let mut cluster = Cluster::secure().start().unwrap();
    let (token, file) = (cluster.token.clone(), cluster.servers[0].path("web.json"));
    fs::write(cluster.path("web.json"), r#"{"service": {"name": "web", "port": 1}}"#).unwrap();
    prints(&cluster, &token, "services register -http=/ web.json", 1, &["-http cannot be used with a file"]);
    assert!(cluster.shows_service("server-1", "web").is_err());

    let check = json!({"ttl": "9m", "status": "passing"});
    let services =
        json!([{"name": "db", "token": token, "check": check}, {"name": "web", "check": {"intervall": "1s"}}]);
    fs::write(&file, json!({"services": services}).to_string()).unwrap();
    prints(&cluster, &token, "reload", 1, &["web.json", "intervall", "Everything else is reloaded"]);
    prints(&cluster, &token, "services list", 0, &["db "]);
    prints(&cluster, &token, "status -check", 1, &["config file on server-1", "web.json cannot be used"]);
    cluster.restart().unwrap();
    prints(&cluster, &token, "status -check", 1, &["web.json cannot be used"]);
    fs::remove_file(&file).unwrap();
    prints(&cluster, &token, "reload", 0, &[]);
    prints(&cluster, &token, "status -check", 0, &["No check fails."]);
}

#[test]
fn an_agent_that_cannot_update_the_catalog_is_a_problem() {
    let mut cluster = Cluster::secure().start().unwrap();
    let root = cluster.token.clone();
    let register = |cluster: &Cluster, token: &str, service: serde_json::Value| {
        cluster.servers[0]
            .http
            .with_token(token)
            .request("PUT", "/v1/agent/service/register", &service.to_string())
            .unwrap();
    };
    // Only the servers reject this name.
    register(&cluster, &root, json!({"ID": "odd", "Name": "a\tb"}));
    prints(&cluster, &root, "status -check", 1, &["the servers reject"]);
    prints(&cluster, &root, "services deregister -id=odd", 0, &[]);
    prints(&cluster, &root, "status -check", 0, &[]);

    // The token of a service is not needed to remove it.
    let own = token(&cluster, "web", "service \"web\" { policy = \"write\" }");
    register(&cluster, &own, json!({"Name": "web"}));
    wait::until("the service", SETTLE_TIMEOUT, || cluster.shows_service("server-1", "web")).unwrap();
    prints(&cluster, &root, "acl policy delete -name=web", 0, &[]);
    prints(&cluster, &root, "services deregister -id=web", 0, &[]);
    let is_gone = || wait::check(cluster.shows_service("server-1", "web").is_err(), || "it is there".to_owned());
    wait::until("its removal", SETTLE_TIMEOUT, is_gone).unwrap();

    // A check does not wait for its interval after a start.
    let check = json!({"name": "dns", "tcp": cluster.servers[0].dns().to_string(), "interval": "24h", "token": root});
    fs::write(cluster.servers[0].path("check.json"), json!({"check": check}).to_string()).unwrap();
    cluster.restart().unwrap();
    wait::until("the first run", SETTLE_TIMEOUT, || cluster.shows_check("server-1", "dns", "passing")).unwrap();
    // Neither does one that was changed.
    let check = json!({"name": "dns", "tcp": "127.0.0.1:1", "interval": "24h", "token": root});
    fs::write(cluster.servers[0].path("check.json"), json!({"check": check}).to_string()).unwrap();
    prints(&cluster, &root, "reload", 0, &[]);
    prints(&cluster, &root, "status -check", 2, &["127.0.0.1:1"]);
    fs::remove_file(cluster.servers[0].path("check.json")).unwrap();
    prints(&cluster, &root, "reload", 0, &[]);

    prints(&cluster, &root, "acl set-agent-token agent 11111111-2222-3333-4444-555555555555", 0, &[]);
    prints(&cluster, &root, "status -check", 1, &["do not know its `agent` token"]);
    prints(
        &cluster,
        &root,
        "acl token create -secret=11111111-2222-3333-4444-555555555555 -policy-name=global-management",
        0,
        &[],
    );
    prints(&cluster, &root, "status -check", 0, &[]);
}

#[test]
fn a_node_in_maintenance_may_be_switched_off() {
    let mut cluster = Cluster::secure().start().unwrap();
    cluster.add_client(agent_tests::subject::Program::Lictor, &json!({})).unwrap();
    let root = cluster.token.clone();
    cluster.clients[0]
        .http
        .with_token(&root)
        .request("PUT", "/v1/agent/maintenance?enable=true&reason=repair", "")
        .unwrap();
    prints(&cluster, &root, "status -check", 0, &["repair"]);
    cluster.clients[0].terminate().unwrap();
    prints(&cluster, &root, "status -check", 0, &["no answer", "repair"]);
}

#[test]
fn a_client_that_reaches_no_server_does_not_blame_the_cluster() {
    let mut cluster = Cluster::secure().start().unwrap();
    cluster.add_client(agent_tests::subject::Program::Lictor, &json!({})).unwrap();
    cluster.clients[0].terminate().unwrap();
    // It no longer trusts the servers.
    cluster.run(&["tls", "ca", "create", "-domain=other"]).unwrap();
    let settings = json!({"ca_file": cluster.path("other-agent-ca.pem")});
    cluster.clients[0].set(&settings).unwrap();
    cluster.clients[0].restart().unwrap();
    let line = format!("status -check -http-addr={}", cluster.clients[0].http.address());
    prints(&cluster, &cluster.token, &line, 3, &["UNKNOWN - this agent gets no status from any server"]);
}

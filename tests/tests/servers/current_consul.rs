//! What the users of Consul 1.15 and later do every day, in the secure cluster. Those versions do not run here, so the
//! requests follow their documentation. The test `current_client` has all fields of their client.

use std::{fs, net::TcpListener, thread};

use agent_tests::{
    Result,
    cli::{has, is_refused},
    cluster::{Agent, Builder, Cluster, SETTLE_TIMEOUT},
    dns::{self, RecordType},
    http::{list, text},
    subject::Program,
    wait,
};
use serde_json::{Value, json};

const SECRET: &str = "2b778dd9-0000-4000-8000-9a5fa948757a";

fn with_mesh() -> Builder<'static> {
    Cluster::secure().server_settings(json!({"connect": {"enabled": true}}))
}

/// Runs a command that prints a token, and returns that.
fn token(cluster: &Cluster, line: &str) -> Result<Value> {
    cluster.manager().json(&format!("acl token {line} -format=json"))
}

fn register(cluster: &Cluster, node: &str, service: Value) -> Result<()> {
    let body = json!({"Node": node, "Address": "10.0.0.9", "NodeMeta": {"rack": node}, "Service": service});
    cluster.put("/v1/catalog/register", &body).map(drop)
}

fn may_put(agent: &Agent, secret: &str, path: &str, body: &Value) -> bool {
    agent.http.with_token(secret).put(path, &body.to_string()).is_ok()
}

fn may_register(agent: &Agent, secret: &str, service: &str) -> bool {
    may_put(agent, secret, "/v1/agent/service/register", &json!({"Name": service}))
}

#[test]
fn the_first_token_gets_the_given_secret() -> Result<()> {
    let settings = json!({"acl": {"enabled": true, "default_policy": "deny"}});
    for by_command in [true, false] {
        let cluster = Cluster::plain().settings(settings.clone()).start()?;
        let http = &cluster.server().http;
        // A mistake does not use up the only bootstrap.
        for wrong in [json!({"BootstrapSecret": "word"}), json!({"Secret": SECRET}), json!(SECRET)] {
            let answer = http.try_put("/v1/acl/bootstrap", &wrong.to_string())?;
            assert!(answer.status != 200 && answer.body.contains("BootstrapSecret") && !answer.body.contains(SECRET));
        }
        if by_command {
            fs::write(cluster.path("secret"), format!("\u{feff}{SECRET}\r\n"))?;
            cluster.run("acl bootstrap secret")?;
        } else {
            cluster.put("/v1/acl/bootstrap", &json!({"BootstrapSecret": SECRET}))?;
        }
        assert_eq!(http.with_token(SECRET).get("/v1/acl/token/self")?["Policies"][0]["Name"], "global-management");
        // The refusal does not say whether a guess is right.
        let again = |secret: &str| http.try_put("/v1/acl/bootstrap", &json!({"BootstrapSecret": secret}).to_string());
        assert_eq!(again(SECRET)?, again(&SECRET.replace('2', "3"))?);
    }
    Ok(())
}

#[test]
fn templated_policies_give_rights_on_all_agents_and_after_a_restore() -> Result<()> {
    let cluster = with_mesh().clients(1).start()?;
    let web = token(&cluster, "create -templated-policy=builtin/service -var=name:web")?;
    cluster.manage("acl role create -name=db -templated-policy=builtin/service -var=name:db")?;
    let (id, secret) = (text(&web, "AccessorID"), text(&web, "SecretID"));
    token(&cluster, &format!("update -accessor-id={id} -append-role-name=db"))?;
    token(&cluster, &format!("update -id={id} -append-policy-name=builtin/global-read-only"))?;
    let renamed = token(&cluster, &format!("update -accessor-id={id} -description=shop"))?;
    assert_eq!(["Policies", "Roles", "TemplatedPolicies"].map(|kind| list(&renamed[kind]).len()), [1, 1, 1]);
    let shown = cluster.manage(&format!("acl token read -accessor-id={id} -expanded"))?;
    for part in ["Role db:", "service \"db\" { policy = \"write\" }", "keyring = \"read\"", "Default Policy:    deny"] {
        has(&shown, part)?;
    }
    for (line, why) in [
        ("acl token create -templated-policy=builtin/service", "needs the variable Name"),
        ("acl token create -templated-policy=builtin/dns -var=name:a", "has no variables"),
        ("acl token create -templated-policy=builtin/none", "no such ACL templated policy"),
        ("acl policy delete -name=builtin/global-read-only", "not permitted"),
        ("acl policy create -name=builtin/mine -rules=", "reserved"),
    ] {
        is_refused(cluster.manage(line), why)?;
    }
    let preview = cluster.manage("acl templated-policy preview -name=builtin/node -var=name:n1")?;
    assert!(preview.starts_with("node \"n1\""), "{preview}");

    cluster.manage("snapshot save all.snap")?;
    cluster.manage(&format!("acl token delete -accessor-id={id}"))?;
    assert_eq!(cluster.manage("snapshot restore all.snap")?, "Restored snapshot\n");
    for agent in [&cluster.servers[0], &cluster.clients[0]] {
        assert_eq!(["web", "db", "other"].map(|name| may_register(agent, secret, name)), [true, true, false]);
        agent.http.with_token(secret).get("/v1/acl/tokens")?;
        assert!(agent.http.with_token(secret).request("PUT", "/v1/kv/a", "").is_err());
    }

    let said = cluster.manage(&format!("acl token update -id={id} -role-name=db"))?;
    assert!(said.contains("keeps its templated policies"), "{said}");
    assert!(said.contains("removed the token's Policies: builtin/global-read-only."), "{said}");
    let mixed = cluster.manage(&format!("acl token update -accessor-id={id} -role-name=db -append-role-name=db"));
    is_refused(mixed, "Cannot both replace and append Roles")?;
    for kind in ["token", "policy", "role", "binding-rule"] {
        let why = cluster.manage(&format!("acl {kind} delete -id={secret}")).unwrap_err().to_string();
        assert!(why.contains("nothing was deleted"), "{why}");
        assert!(!why.contains(secret), "{why}");
    }
    let elsewhere = cluster.cli().with_variable("CONSUL_PARTITION", "team");
    has(&elsewhere.outcome("catalog nodes")?.err, "CONSUL_PARTITION")?;
    let bare = token(&cluster, &format!("update -id={id} -replace-templated-policy="))?;
    assert_eq!(["Roles", "TemplatedPolicies"].map(|kind| list(&bare[kind]).len()), [1, 0]);
    assert!(!may_register(&cluster.servers[0], secret, "web"));
    Ok(())
}

#[test]
fn an_answer_says_whether_acls_have_hidden_something() -> Result<()> {
    let cluster = with_mesh().start()?;
    for name in ["web", "db"] {
        register(&cluster, "n1", json!({"Service": name}))?;
        cluster.put("/v1/agent/service/register", &json!({"Name": name}))?;
        cluster.request("PUT", &format!("/v1/kv/{name}"), "")?;
        let query = json!({"Name": name, "Service": {"Service": "db"}});
        cluster.request("POST", "/v1/query", &query.to_string())?;
    }
    let rules = ["service", "key", "query"].map(|kind| format!("{kind} \"web\" {{ policy = \"read\" }}")).join("\n");
    let narrow = cluster.create_token("narrow", &format!("{rules}\nnode \"n1\" {{ policy = \"read\" }}"))?;
    let is_marked = |path: &str, secret: &str| {
        let answer = cluster.servers[0].http.send("GET", path, secret, "").unwrap();
        answer.headers().get("X-Consul-Results-Filtered-By-ACLs").is_some_and(|value| value == "true")
    };
    for path in [
        "/v1/catalog/services",
        "/v1/catalog/services?filter=ServiceName==none",
        "/v1/catalog/nodes",
        "/v1/catalog/node/n1",
        "/v1/health/service/db",
        "/v1/health/service/db?cached",
        "/v1/health/state/any",
        "/v1/kv/?recurse",
        "/v1/kv/?keys",
        "/v1/query",
        "/v1/query/web/execute",
        "/v1/agent/members",
        "/v1/agent/services",
    ] {
        let marks = [&narrow, &cluster.token, "anonymous"].map(|secret| is_marked(path, secret));
        assert_eq!(marks, [true, false, false], "{path}");
    }
    assert!(!is_marked("/v1/kv/w?recurse", &narrow));
    Ok(())
}

/// Prometheus 3 sends its `filter` for the list of services, and its `health_filter` for each service. Both block.
#[test]
fn prometheus_finds_services_by_a_filter() -> Result<()> {
    let cluster = with_mesh().start()?;
    register(&cluster, "n1", json!({"Service": "web", "Tags": ["metrics", "a"], "Meta": {"team": "red"}}))?;
    register(&cluster, "n2", json!({"Service": "web", "Tags": ["b"]}))?;
    register(&cluster, "n2", json!({"Service": "db"}))?;
    let secret = text(&token(&cluster, "create -templated-policy=builtin/dns")?, "SecretID").to_owned();
    let server = &cluster.servers[0];
    let get = |path: &str, secret: &str| server.http.with_token(secret).get(&format!("{path}&stale=&wait=120000ms"));
    let tagged = "/v1/catalog/services?filter=ServiceTags+contains+%22metrics%22";
    assert_eq!(get(tagged, &secret)?, json!({"web": ["a", "metrics"]}));
    let by_team = "/v1/catalog/services?filter=ServiceMeta.team+%3D%3D+%22red%22&node-meta=rack%3An2";
    assert_eq!(get(by_team, &secret)?, json!({}));
    let by_rack = "/v1/catalog/services?filter=NodeMeta.rack+%3D%3D+%22n2%22";
    assert_eq!(get(by_rack, &secret)?, json!({"db": [], "web": ["b"]}));
    let found = get("/v1/health/service/web?filter=Service.Tags+contains+%22metrics%22", &secret)?;
    assert_eq!((list(&found).len(), &found[0]["Node"]["Node"]), (1, &json!("n1")));
    is_refused(get("/v1/catalog/services?filter=Tags+is+empty", &secret), "Tags")?;
    // A filter reveals nothing about nodes that the token cannot read.
    let blind = cluster.create_token("blind", "service_prefix \"\" { policy = \"read\" }")?;
    assert_eq!(get(by_rack, &blind)?, json!({}));
    assert_eq!(get(tagged, &blind)?, json!({"web": ["a", "metrics"]}));

    let index = server.http.with_token(&secret).ask(tagged)?.index.ok_or("no index")?;
    let changed = thread::scope(|scope| {
        let waiting = scope.spawn(|| get(&format!("{tagged}&index={index}"), &secret));
        register(&cluster, "n2", json!({"Service": "db", "Tags": ["metrics"]}))?;
        waiting.join().unwrap()
    })?;
    assert_eq!(changed["db"], json!(["metrics"]));
    Ok(())
}

#[test]
fn dns_has_its_own_token_and_the_newer_names() -> Result<()> {
    let mut cluster = with_mesh().start()?;
    register(&cluster, "n1", json!({"Service": "web", "Port": 80}))?;
    cluster.request("POST", "/v1/query", &json!({"Name": "near", "Service": {"Service": "web"}}).to_string())?;
    let records = |cluster: &Cluster, name, kind| dns::ask(cluster.servers[0].dns(), name, kind).unwrap().records.len();
    let nothing = cluster.create_token("nothing", "")?;
    cluster.manage(&format!("acl set-agent-token dns {nothing}"))?;
    cluster.restart()?;
    assert_eq!(records(&cluster, "web.service.consul", RecordType::A), 0);
    let dns = token(&cluster, "create -templated-policy=builtin/dns")?;
    cluster.manage(&format!("acl set-agent-token dns {}", text(&dns, "SecretID")))?;
    for (name, kind, count) in [
        ("web.service.dc1.dc.consul", RecordType::A, 1),
        ("web.service.default.ns.default.ap.dc1.dc.consul", RecordType::A, 1),
        ("n1.node.dc1.dc.consul", RecordType::A, 1),
        ("_near._tcp.query.consul", RecordType::Srv, 1),
        ("web.service.team.ns.consul", RecordType::A, 0),
    ] {
        assert_eq!(records(&cluster, name, kind), count, "{name}");
    }
    Ok(())
}

#[test]
fn entries_of_intentions_are_intentions() -> Result<()> {
    let cluster = with_mesh().start()?;
    let write = |flags: &str, sources: &str| {
        let entry = format!("Kind = \"service-intentions\"\nName = \"db\"\nSources = [{sources}]");
        fs::write(cluster.path("db.hcl"), entry)?;
        cluster.manage(&format!("config write {flags}db.hcl"))
    };
    let check = |source| cluster.get(&format!("/v1/connect/intentions/check?source={source}&destination=db"));
    let allowed = || ["web", "job", "other"].map(|source| check(source).unwrap()["Allowed"] == true);
    write("", r#"{ Name = "web", Action = "deny" }, { Name = "*", Action = "allow" }"#)?;
    assert_eq!(allowed(), [false, true, true]);
    let by_path = r#"{ Name = "web", Permissions = [{ Action = "allow", HTTP { PathPrefix = "/a" } }] }"#;
    is_refused(write("", by_path), "Sources[0].Permissions is not supported")?;
    let both = json!({"Kind": "service-intentions", "Name": "db", "Meta": {"a": "1"},
                      "Sources": [{"Name": "web", "Action": "allow", "LegacyMeta": {"b": "2"}}]});
    is_refused(cluster.put("/v1/config", &both), "LegacyMeta cannot be combined with Meta")?;
    cluster.manage("intention create -deny job db")?;
    assert!(cluster.manage("intention create -deny team/job shop")?.contains("never matches"));
    cluster.manage("intention delete team/job shop")?;
    let entry = || cluster.get("/v1/config/service-intentions/db");
    let before = entry()?;
    assert_eq!(list(&before["Sources"]).iter().map(|it| text(it, "Name")).collect::<Vec<_>>(), ["web", "job", "*"]);
    // Whoever has read the entry before this must not bring the intention back.
    cluster.manage("intention delete web db")?;
    let cas = |entry: &Value| format!("-cas -modify-index={} ", entry["ModifyIndex"]);
    is_refused(write(&cas(&before), r#"{ Name = "web", Action = "deny" }"#), "not updated")?;
    write(&cas(&entry()?), r#"{ Name = "job", Action = "allow" }"#)?;
    is_refused(write("", r#"{ Name = "default/job", Action = "deny" }"#), "leave out the namespace")?;
    assert_eq!(allowed(), [false, true, false]);
    assert_eq!(cluster.manage("config list -kind=service-intentions")?, "db\n");

    let (server, body) = (cluster.server(), entry()?);
    let service = cluster.create_token("service", r#"service "db" { policy = "write" }"#)?;
    let owner = cluster.create_token("owner", r#"service "db" { policy = "read" intentions = "write" }"#)?;
    assert_eq!([&service, &owner].map(|secret| may_put(server, secret, "/v1/config", &body)), [false, true]);
    assert!(server.http.with_token(&service).request("DELETE", "/v1/config/service-intentions/db", "").is_err());
    cluster.manage("config delete -kind=service-intentions -name=db")?;
    assert!(entry().is_err() && list(&cluster.get("/v1/connect/intentions")?).is_empty());

    let mesh = cluster.create_token("mesh", r#"mesh = "write""#)?;
    let defaults = json!({"Kind": "proxy-defaults", "Name": "global"});
    assert_eq!([&owner, &mesh].map(|secret| may_put(server, secret, "/v1/config", &defaults)), [false, true]);
    Ok(())
}

#[test]
fn sources_of_equal_precedence_keep_their_order() -> Result<()> {
    let cluster = with_mesh().start()?;
    let write = |names: [&str; 4]| {
        let sources = names.map(|name| json!({"Name": name, "Action": "allow"}));
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources, "JWT": {"Providers": []}});
        cluster.put("/v1/config", &entry)
    };
    let names = |all: &Value, field| list(all).iter().map(|it| text(it, field)).collect::<Vec<_>>().join(" ");
    let sources = || names(&cluster.get("/v1/config/service-intentions/db").unwrap()["Sources"], "Name");
    write(["web", "*", "api", "job"])?;
    cluster.manage("intention create -replace -deny web db")?;
    assert_eq!(sources(), "web api job *");
    let all = cluster.get("/v1/connect/intentions")?;
    assert_eq!((names(&all, "SourceName").as_str(), all[0].get("Position")), ("api job web *", None));
    cluster.manage("snapshot save before.snap")?;
    write(["job", "web", "api", "*"])?;
    assert_eq!(sources(), "job web api *");
    cluster.manage("snapshot restore before.snap")?;
    assert_eq!(sources(), "web api job *");
    Ok(())
}

#[test]
fn leadership_goes_to_the_named_server() -> Result<()> {
    let mut cluster = with_mesh().servers(3).start()?;
    let followers = |cluster: &Cluster| {
        wait::until("three voters", SETTLE_TIMEOUT, || {
            let servers = cluster.get("/v1/operator/raft/configuration")?["Servers"].take();
            let followers = list(&servers).iter().filter(|server| server["Voter"] == true && server["Leader"] == false);
            let followers: Vec<Value> = followers.cloned().collect();
            wait::check(followers.len() == 2, || servers.to_string()).map(|()| followers)
        })
    };
    // On a busy machine, an election may come in between. The command reports that, and is tried with another follower.
    wait::until("the transfer", SETTLE_TIMEOUT, || {
        let next = followers(&cluster)?.remove(0);
        cluster.manage(&format!("operator raft transfer-leader -id={}", text(&next, "ID")))?;
        let leader = cluster.get("/v1/status/leader")?;
        wait::check(leader == next["Address"], || leader.to_string())
    })?;
    is_refused(cluster.manage("operator raft transfer-leader -id=none"), "was not found")?;
    is_refused(cluster.run("operator raft transfer-leader"), "Permission denied")?;
    cluster.servers[2].kill()?;
    wait::until("the refusal", SETTLE_TIMEOUT, || {
        is_refused(cluster.manage("operator raft transfer-leader -id=server-3"), "is not alive")
    })
}

#[test]
fn checks_speak_tls_and_warn_before_they_are_critical() -> Result<()> {
    let cluster = with_mesh().start()?;
    let address = cluster.network.address(1);
    let open = TcpListener::bind((address, 0))?;
    let closed = TcpListener::bind((address, 0))?.local_addr()?;
    for (mut check, status) in [
        // The port accepts connections, but has no TLS.
        (json!({"Name": "plain", "TCP": open.local_addr()?}), "passing"),
        (json!({"Name": "tls", "TCP": open.local_addr()?, "TCPUseTLS": true, "Status": "passing"}), "critical"),
        (json!({"Name": "dns", "UDP": cluster.servers[0].dns()}), "passing"),
        (json!({"Name": "udp", "UDP": closed, "Status": "passing"}), "critical"),
        (json!({"Name": "soft", "TCP": closed, "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 200}), "warning"),
    ] {
        (check["Interval"], check["Timeout"]) = ("1s".into(), "1s".into());
        cluster.put("/v1/agent/check/register", &check)?;
        cluster.node("server-1").wait_for_check(text(&check, "Name"), status)?;
    }
    Ok(())
}

/// Consul 1.8.7 stands for a server of an older release here.
#[test]
fn what_an_older_server_would_ignore_is_refused() -> Result<()> {
    let settings = json!({"acl": {"enabled": true, "tokens": {"master": SECRET}}, "primary_datacenter": "dc1"});
    let cluster = Cluster::plain().program(Program::Consul).client(Program::Lictor).settings(settings).start()?;
    let query = json!({"Name": "q", "Service": {"Service": "a", "Failover": {"Targets": [{"Datacenter": "dc2"}]}}});
    for (request, body, name) in [
        ("PUT /v1/acl/token", json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]}), "TemplatedPolicies"),
        ("PUT /v1/acl/policy", json!({"Name": "p", "Rules": "mesh = \"deny\""}), "the rule mesh"),
        ("PUT /v1/acl/binding-rule", json!({"BindType": "policy"}), "BindType"),
        ("PUT /v1/acl/bootstrap", json!({"BootstrapSecret": SECRET}), "BootstrapSecret"),
        ("GET /v1/catalog/services?filter=ServiceName==a", Value::Null, "a filter"),
        ("POST /v1/query", query, "Failover.Targets"),
        ("PUT /v1/config", json!({"Kind": "service-intentions", "Name": "db"}), "service-intentions"),
        ("POST /v1/operator/raft/transfer-leader", Value::Null, "transfer-leader"),
    ] {
        let (method, path) = request.split_once(' ').unwrap();
        let mut answer = cluster.clients[0].http.send(method, path, SECRET, &body.to_string())?;
        let why = answer.body_mut().read_to_string()?;
        assert!(answer.status() == 400 && why.contains("does not support") && why.contains(name), "{request}: {why}");
    }
    Ok(())
}

/// Today's Consul has the mesh without a setting, so its users' config files lack one.
#[test]
fn a_restore_warns_if_the_mesh_is_off() -> Result<()> {
    let cluster = with_mesh().start()?;
    cluster.manage("intention create -deny web db")?;
    let entry =
        json!({"Kind": "service-intentions", "Name": "default/db", "Sources": [{"Name": "a", "Action": "deny"}]});
    is_refused(cluster.put("/v1/config", &entry), "leave out the namespace")?;
    cluster.manage("snapshot save all.snap")?;
    let without = Cluster::secure().start()?;
    let said = without.manage(&["snapshot", "restore", cluster.path("all.snap").to_str().unwrap()])?;
    has(&said, "the service mesh is off")
}

#[test]
fn a_transaction_with_an_unknown_operation_changes_nothing() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let ops = json!([{"KV": {"Verb": "set", "Key": "a"}}, {"Session": {"Verb": "delete"}}]);
    is_refused(cluster.put("/v1/txn", &ops), "unknown field")?;
    assert!(cluster.get("/v1/kv/a").is_err());
    Ok(())
}

//! What the users of Consul 1.15 and later do every day, in the secure cluster. Those versions do not run here, so the
//! requests follow their documentation. The test `current_client` has all fields of their client.

use std::{fs, net::TcpListener, thread};

use agent_tests::{
    cluster::Cluster,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    dns::{self, RecordType},
    http::{list, text},
    ports::Network,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

const SECRET: &str = "2b778dd9-0000-4000-8000-9a5fa948757a";

fn start(servers: u8) -> Cluster {
    let mut cluster =
        Cluster::secure().servers(servers).server_settings(json!({"connect": {"enabled": true}})).start().unwrap();
    cluster
}

/// Runs a command with the management token.
fn run(cluster: &Cluster, line: &str) -> Result<String, String> {
    cluster.manage(&line.split(' ').collect::<Vec<_>>()).map_err(|error| error.to_string())
}

/// Runs a command that prints a token, and returns that.
fn token(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&run(cluster, &format!("acl token {line} -format=json")).unwrap()).unwrap()
}

fn token_with_rules(cluster: &Cluster, name: &str, rules: &str) -> String {
    cluster.request("PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules}).to_string()).unwrap();
    text(&token(cluster, &format!("create -policy-name={name}")), "SecretID").to_owned()
}

fn register(cluster: &Cluster, node: &str, service: Value) {
    let body = json!({"Node": node, "Address": "10.0.0.9", "NodeMeta": {"rack": node}, "Service": service});
    cluster.request("PUT", "/v1/catalog/register", &body.to_string()).unwrap();
}

fn may_register(agent: &Agent, secret: &str, service: &str) -> bool {
    agent
        .http
        .with_token(secret)
        .request("PUT", "/v1/agent/service/register", &json!({"Name": service}).to_string())
        .is_ok()
}

#[test]
fn the_first_token_gets_the_given_secret() {
    let settings = json!({"acl": {"enabled": true, "default_policy": "deny"}});
    for by_command in [true, false] {
        let mut agent = Agent::start(Network::free().unwrap(), 1, Program::Lictor, Role::Server(1), &settings).unwrap();
        agent.ready().unwrap();
        // A mistake does not use up the only bootstrap.
        for wrong in [json!({"BootstrapSecret": "word"}), json!({"Secret": SECRET}), json!(SECRET)] {
            let answer = agent.http.try_put("/v1/acl/bootstrap", &wrong.to_string()).unwrap();
            assert!(answer.status != 200 && answer.body.contains("BootstrapSecret") && !answer.body.contains(SECRET));
        }
        if by_command {
            let (file, address) = (agent.data("secret"), format!("-http-addr={}", agent.http.address()));
            fs::write(&file, format!("\u{feff}{SECRET}\r\n")).unwrap();
            let mut command = std::process::Command::new(Program::Lictor.program().unwrap());
            assert!(command.args(["acl", "bootstrap", &address]).arg(file).output().unwrap().status.success());
        } else {
            agent.http.put("/v1/acl/bootstrap", &json!({"BootstrapSecret": SECRET}).to_string()).unwrap();
        }
        let own = agent.http.get(&format!("/v1/acl/token/self?token={SECRET}")).unwrap();
        assert_eq!(own["Policies"][0]["Name"], "global-management");
        // The refusal does not say whether a guess is right.
        let again =
            |secret: &str| agent.http.try_put("/v1/acl/bootstrap", &json!({"BootstrapSecret": secret}).to_string());
        assert_eq!(again(SECRET).unwrap(), again(&SECRET.replace('2', "3")).unwrap());
    }
}

#[test]
fn templated_policies_give_rights_on_all_agents_and_after_a_restore() {
    let mut cluster = start(1);
    cluster.add_client(Program::Lictor, &json!({})).unwrap();
    let web = token(&cluster, "create -templated-policy=builtin/service -var=name:web");
    run(&cluster, "acl role create -name=db -templated-policy=builtin/service -var=name:db").unwrap();
    let (id, secret) = (text(&web, "AccessorID"), text(&web, "SecretID"));
    token(&cluster, &format!("update -accessor-id={id} -append-role-name=db"));
    token(&cluster, &format!("update -id={id} -append-policy-name=builtin/global-read-only"));
    let renamed = token(&cluster, &format!("update -accessor-id={id} -description=shop"));
    assert_eq!(["Policies", "Roles", "TemplatedPolicies"].map(|kind| list(&renamed[kind]).len()), [1, 1, 1]);
    let shown = run(&cluster, &format!("acl token read -accessor-id={id} -expanded")).unwrap();
    for part in ["Role db:", "service \"db\" { policy = \"write\" }", "keyring = \"read\"", "Default Policy:    deny"] {
        assert!(shown.contains(part), "{part} is not in {shown}");
    }
    for (line, why) in [
        ("acl token create -templated-policy=builtin/service", "needs the variable Name"),
        ("acl token create -templated-policy=builtin/dns -var=name:a", "has no variables"),
        ("acl token create -templated-policy=builtin/none", "no such ACL templated policy"),
        ("acl policy delete -name=builtin/global-read-only", "not permitted"),
        ("acl policy create -name=builtin/mine -rules=", "reserved"),
    ] {
        assert!(run(&cluster, line).unwrap_err().contains(why), "{line}");
    }
    let preview = run(&cluster, "acl templated-policy preview -name=builtin/node -var=name:n1").unwrap();
    assert!(preview.starts_with("node \"n1\""), "{preview}");

    run(&cluster, "snapshot save all.snap").unwrap();
    run(&cluster, &format!("acl token delete -accessor-id={id}")).unwrap();
    assert_eq!(run(&cluster, "snapshot restore all.snap").unwrap(), "Restored snapshot\n");
    for agent in [&cluster.servers[0], &cluster.clients[0]] {
        assert_eq!(["web", "db", "other"].map(|name| may_register(agent, secret, name)), [true, true, false]);
        agent.http.with_token(secret).request("GET", "/v1/acl/tokens", "").unwrap();
        assert!(agent.http.with_token(secret).request("PUT", "/v1/kv/a", "").is_err());
    }

    let said = run(&cluster, &format!("acl token update -id={id} -role-name=db")).unwrap();
    assert!(said.contains("keeps its templated policies"), "{said}");
    assert!(said.contains("removed the token's Policies: builtin/global-read-only."), "{said}");
    let mixed = run(&cluster, &format!("acl token update -accessor-id={id} -role-name=db -append-role-name=db"));
    assert!(mixed.unwrap_err().contains("Cannot both replace and append Roles"));
    for kind in ["token", "policy", "role", "binding-rule"] {
        let why = run(&cluster, &format!("acl {kind} delete -id={secret}")).unwrap_err();
        assert!(why.contains("nothing was deleted"), "{why}");
        assert!(!why.contains(secret), "{why}");
    }
    let mut elsewhere = cluster.command(&["catalog", "nodes"]);
    let refused = elsewhere.env("CONSUL_PARTITION", "team").output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("CONSUL_PARTITION"));
    let bare = token(&cluster, &format!("update -id={id} -replace-templated-policy="));
    assert_eq!(["Roles", "TemplatedPolicies"].map(|kind| list(&bare[kind]).len()), [1, 0]);
    assert!(!may_register(&cluster.servers[0], secret, "web"));
}

#[test]
fn an_answer_says_whether_acls_have_hidden_something() {
    let cluster = start(1);
    for name in ["web", "db"] {
        register(&cluster, "n1", json!({"Service": name}));
        cluster.request("PUT", "/v1/agent/service/register", &json!({"Name": name}).to_string()).unwrap();
        cluster.request("PUT", &format!("/v1/kv/{name}"), "").unwrap();
        let query = json!({"Name": name, "Service": {"Service": "db"}});
        cluster.request("POST", "/v1/query", &query.to_string()).unwrap();
    }
    let rules = ["service", "key", "query"].map(|kind| format!("{kind} \"web\" {{ policy = \"read\" }}")).join("\n");
    let narrow = token_with_rules(&cluster, "narrow", &format!("{rules}\nnode \"n1\" {{ policy = \"read\" }}"));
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
        assert_eq!(
            [&narrow, &cluster.token, "anonymous"].map(|secret| is_marked(path, secret)),
            [true, false, false],
            "{path}"
        );
    }
    assert!(!is_marked("/v1/kv/w?recurse", &narrow));
}

/// Prometheus 3 sends its `filter` for the list of services, and its `health_filter` for each service. Both block.
#[test]
fn prometheus_finds_services_by_a_filter() {
    let cluster = start(1);
    register(&cluster, "n1", json!({"Service": "web", "Tags": ["metrics", "a"], "Meta": {"team": "red"}}));
    register(&cluster, "n2", json!({"Service": "web", "Tags": ["b"]}));
    register(&cluster, "n2", json!({"Service": "db"}));
    let secret = text(&token(&cluster, "create -templated-policy=builtin/dns"), "SecretID").to_owned();
    let server = &cluster.servers[0];
    let get = |path: &str, secret: &str| {
        server.http.with_token(secret).request("GET", &format!("{path}&stale=&wait=120000ms"), "")
    };
    let tagged = "/v1/catalog/services?filter=ServiceTags+contains+%22metrics%22";
    assert_eq!(get(tagged, &secret).unwrap(), json!({"web": ["a", "metrics"]}));
    let by_team = "/v1/catalog/services?filter=ServiceMeta.team+%3D%3D+%22red%22&node-meta=rack%3An2";
    assert_eq!(get(by_team, &secret).unwrap(), json!({}));
    let by_rack = "/v1/catalog/services?filter=NodeMeta.rack+%3D%3D+%22n2%22";
    assert_eq!(get(by_rack, &secret).unwrap(), json!({"db": [], "web": ["b"]}));
    let found = get("/v1/health/service/web?filter=Service.Tags+contains+%22metrics%22", &secret).unwrap();
    assert_eq!((list(&found).len(), &found[0]["Node"]["Node"]), (1, &json!("n1")));
    assert!(get("/v1/catalog/services?filter=Tags+is+empty", &secret).unwrap_err().to_string().contains("Tags"));
    // A filter reveals nothing about nodes that the token cannot read.
    let blind = token_with_rules(&cluster, "blind", "service_prefix \"\" { policy = \"read\" }");
    assert_eq!(
        (get(by_rack, &blind).unwrap(), get(tagged, &blind).unwrap()),
        (json!({}), json!({"web": ["a", "metrics"]}))
    );

    let index = server.http.ask(&format!("{tagged}&token={secret}")).unwrap().index.unwrap();
    let changed = thread::scope(|scope| {
        let waiting = scope.spawn(|| get(&format!("{tagged}&index={index}"), &secret).unwrap());
        register(&cluster, "n2", json!({"Service": "db", "Tags": ["metrics"]}));
        waiting.join().unwrap()
    });
    assert_eq!(changed["db"], json!(["metrics"]));
}

#[test]
fn dns_has_its_own_token_and_the_newer_names() {
    let mut cluster = start(1);
    register(&cluster, "n1", json!({"Service": "web", "Port": 80}));
    cluster.request("POST", "/v1/query", &json!({"Name": "near", "Service": {"Service": "web"}}).to_string()).unwrap();
    let records = |cluster: &Cluster, name, kind| dns::ask(cluster.servers[0].dns(), name, kind).unwrap().records.len();
    let nothing = token_with_rules(&cluster, "nothing", "");
    run(&cluster, &format!("acl set-agent-token dns {nothing}")).unwrap();
    cluster.restart().unwrap();
    assert_eq!(records(&cluster, "web.service.consul", RecordType::A), 0);
    let dns = token(&cluster, "create -templated-policy=builtin/dns");
    run(&cluster, &format!("acl set-agent-token dns {}", text(&dns, "SecretID"))).unwrap();
    for (name, kind, count) in [
        ("web.service.dc1.dc.consul", RecordType::A, 1),
        ("web.service.default.ns.default.ap.dc1.dc.consul", RecordType::A, 1),
        ("n1.node.dc1.dc.consul", RecordType::A, 1),
        ("_near._tcp.query.consul", RecordType::Srv, 1),
        ("web.service.team.ns.consul", RecordType::A, 0),
    ] {
        assert_eq!(records(&cluster, name, kind), count, "{name}");
    }
}

#[test]
fn entries_of_intentions_are_intentions() {
    let cluster = start(1);
    let write = |flags: &str, sources: &str| {
        fs::write(
            cluster.path("db.hcl"),
            format!("Kind = \"service-intentions\"\nName = \"db\"\nSources = [{sources}]"),
        )
        .unwrap();
        run(&cluster, &format!("config write {flags}db.hcl"))
    };
    let allowed = || {
        ["web", "job", "other"].map(|source| {
            cluster.get(&format!("/v1/connect/intentions/check?source={source}&destination=db")).unwrap()["Allowed"]
                == true
        })
    };
    write("", r#"{ Name = "web", Action = "deny" }, { Name = "*", Action = "allow" }"#).unwrap();
    assert_eq!(allowed(), [false, true, true]);
    let why =
        write("", r#"{ Name = "web", Permissions = [{ Action = "allow", HTTP { PathPrefix = "/a" } }] }"#).unwrap_err();
    assert!(why.contains("Sources[0].Permissions is not supported"), "{why}");
    let both = json!({"Kind": "service-intentions", "Name": "db", "Meta": {"a": "1"},
                      "Sources": [{"Name": "web", "Action": "allow", "LegacyMeta": {"b": "2"}}]});
    let why = cluster.request("PUT", "/v1/config", &both.to_string()).unwrap_err().to_string();
    assert!(why.contains("LegacyMeta cannot be combined with Meta"), "{why}");
    run(&cluster, "intention create -deny job db").unwrap();
    assert!(run(&cluster, "intention create -deny team/job shop").unwrap().contains("never matches"));
    run(&cluster, "intention delete team/job shop").unwrap();
    let entry = || cluster.get("/v1/config/service-intentions/db");
    let before = entry().unwrap();
    assert_eq!(list(&before["Sources"]).iter().map(|it| text(it, "Name")).collect::<Vec<_>>(), ["web", "job", "*"]);
    // Whoever has read the entry before this must not bring the intention back.
    run(&cluster, "intention delete web db").unwrap();
    let cas = |entry: &Value| format!("-cas -modify-index={} ", entry["ModifyIndex"]);
    assert!(write(&cas(&before), r#"{ Name = "web", Action = "deny" }"#).unwrap_err().contains("not updated"));
    write(&cas(&entry().unwrap()), r#"{ Name = "job", Action = "allow" }"#).unwrap();
    assert!(write("", r#"{ Name = "default/job", Action = "deny" }"#).unwrap_err().contains("leave out the namespace"));
    assert_eq!(allowed(), [false, true, false]);
    assert_eq!(run(&cluster, "config list -kind=service-intentions").unwrap(), "db\n");

    let (server, body) = (&cluster.servers[0], entry().unwrap().to_string());
    let service = token_with_rules(&cluster, "service", r#"service "db" { policy = "write" }"#);
    let owner = token_with_rules(&cluster, "owner", r#"service "db" { policy = "read" intentions = "write" }"#);
    assert_eq!(
        [&service, &owner].map(|secret| server.http.with_token(secret).request("PUT", "/v1/config", &body).is_ok()),
        [false, true]
    );
    assert!(server.http.with_token(&service).request("DELETE", "/v1/config/service-intentions/db", "").is_err());
    run(&cluster, "config delete -kind=service-intentions -name=db").unwrap();
    assert!(entry().is_err() && list(&cluster.get("/v1/connect/intentions").unwrap()).is_empty());

    let mesh = token_with_rules(&cluster, "mesh", r#"mesh = "write""#);
    let defaults = json!({"Kind": "proxy-defaults", "Name": "global"}).to_string();
    assert_eq!(
        [&owner, &mesh].map(|secret| server.http.with_token(secret).request("PUT", "/v1/config", &defaults).is_ok()),
        [false, true]
    );
}

#[test]
fn sources_of_equal_precedence_keep_their_order() {
    let cluster = start(1);
    let write = |names: [&str; 4]| {
        let sources = names.map(|name| json!({"Name": name, "Action": "allow"}));
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources, "JWT": {"Providers": []}});
        cluster.request("PUT", "/v1/config", &entry.to_string()).unwrap();
    };
    let names = |all: &Value, field| list(all).iter().map(|it| text(it, field)).collect::<Vec<_>>().join(" ");
    let sources = || names(&cluster.get("/v1/config/service-intentions/db").unwrap()["Sources"], "Name");
    write(["web", "*", "api", "job"]);
    run(&cluster, "intention create -replace -deny web db").unwrap();
    assert_eq!(sources(), "web api job *");
    let all = cluster.get("/v1/connect/intentions").unwrap();
    assert_eq!((names(&all, "SourceName").as_str(), all[0].get("Position")), ("api job web *", None));
    run(&cluster, "snapshot save before.snap").unwrap();
    write(["job", "web", "api", "*"]);
    assert_eq!(sources(), "job web api *");
    run(&cluster, "snapshot restore before.snap").unwrap();
    assert_eq!(sources(), "web api job *");
}

#[test]
fn leadership_goes_to_the_named_server() {
    let mut cluster = start(3);
    let followers = |cluster: &Cluster| {
        wait::until("three voters", SETTLE_TIMEOUT, || {
            let servers = cluster.get("/v1/operator/raft/configuration")?["Servers"].take();
            let followers = list(&servers).iter().filter(|server| server["Voter"] == true && server["Leader"] == false);
            let followers: Vec<Value> = followers.cloned().collect();
            wait::check(followers.len() == 2, || servers.to_string()).map(|()| followers)
        })
        .unwrap()
    };
    // On a busy machine, an election may come in between. The command reports that, and is tried with another follower.
    wait::until("the transfer", SETTLE_TIMEOUT, || {
        let next = followers(&cluster).remove(0);
        run(&cluster, &format!("operator raft transfer-leader -id={}", text(&next, "ID")))?;
        let leader = cluster.get("/v1/status/leader")?;
        wait::check(leader == next["Address"], || leader.to_string())
    })
    .unwrap();
    assert!(run(&cluster, "operator raft transfer-leader -id=none").unwrap_err().contains("was not found"));
    let why = cluster.run(&["operator", "raft", "transfer-leader"]).unwrap_err().to_string();
    assert!(why.contains("Permission denied"), "{why}");
    cluster.servers[2].kill().unwrap();
    wait::until("the refusal", SETTLE_TIMEOUT, || {
        let result = run(&cluster, "operator raft transfer-leader -id=server-3");
        wait::check(result.as_ref().is_err_and(|why| why.contains("is not alive")), || format!("{result:?}"))
    })
    .unwrap();
}

#[test]
fn checks_speak_tls_and_warn_before_they_are_critical() {
    let cluster = start(1);
    let address = cluster.network.address(1);
    let open = TcpListener::bind((address, 0)).unwrap();
    let closed = TcpListener::bind((address, 0)).unwrap().local_addr().unwrap();
    for (check, status) in [
        // The port accepts connections, but has no TLS.
        (json!({"Name": "plain", "TCP": open.local_addr().unwrap()}), "passing"),
        (json!({"Name": "tls", "TCP": open.local_addr().unwrap(), "TCPUseTLS": true, "Status": "passing"}), "critical"),
        (json!({"Name": "dns", "UDP": cluster.servers[0].dns()}), "passing"),
        (json!({"Name": "udp", "UDP": closed, "Status": "passing"}), "critical"),
        (json!({"Name": "soft", "TCP": closed, "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 200}), "warning"),
    ] {
        let mut check = check;
        (check["Interval"], check["Timeout"]) = ("1s".into(), "1s".into());
        cluster.request("PUT", "/v1/agent/check/register", &check.to_string()).unwrap();
        wait::until(status, SETTLE_TIMEOUT, || cluster.shows_check("server-1", text(&check, "Name"), status)).unwrap();
    }
}

/// Consul 1.8.7 stands for a server of an older release here.
#[test]
fn what_an_older_server_would_ignore_is_refused() {
    let network = Network::free().unwrap();
    let settings = json!({"acl": {"enabled": true, "tokens": {"master": SECRET}}, "primary_datacenter": "dc1"});
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &settings).unwrap();
    let mut client = Agent::start(network, 2, Program::Lictor, Role::Client(1), &settings).unwrap();
    server.ready().and_then(|()| client.ready()).unwrap();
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
        let mut answer = client.http.send(method, path, SECRET, &body.to_string()).unwrap();
        let why = answer.body_mut().read_to_string().unwrap();
        assert!(answer.status() == 400 && why.contains("does not support") && why.contains(name), "{request}: {why}");
    }
}

/// Today's Consul has the mesh without a setting, so its users' config files lack one.
#[test]
fn a_restore_warns_if_the_mesh_is_off() {
    let with_mesh = start(1);
    run(&with_mesh, "intention create -deny web db").unwrap();
    let entry =
        json!({"Kind": "service-intentions", "Name": "default/db", "Sources": [{"Name": "a", "Action": "deny"}]});
    let why = with_mesh.request("PUT", "/v1/config", &entry.to_string()).unwrap_err().to_string();
    assert!(why.contains("leave out the namespace"), "{why}");
    run(&with_mesh, "snapshot save all.snap").unwrap();
    let without = Cluster::secure().start().unwrap();
    let said = without.manage(&["snapshot", "restore", with_mesh.path("all.snap").to_str().unwrap()]).unwrap();
    assert!(said.contains("the service mesh is off"), "{said}");
}

#[test]
fn a_transaction_with_an_unknown_operation_changes_nothing() {
    let cluster = Cluster::secure().start().unwrap();
    let ops = json!([{"KV": {"Verb": "set", "Key": "a"}}, {"Session": {"Verb": "delete"}}]);
    let why = cluster.request("PUT", "/v1/txn", &ops.to_string()).unwrap_err().to_string();
    assert!(why.contains("unknown field"), "{why}");
    assert!(cluster.get("/v1/kv/a").is_err());
}

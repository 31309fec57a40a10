//! What the mesh's decisions rest on: names, commands, settings and clocks. Each function runs its own agents.

use serde_json::{Value, json};

use super::steps::answers;
use crate::{
    Result,
    cli::has,
    cluster::{Agent, SETTLE_TIMEOUT},
    http::{list, text},
    mesh::{self, Plan, Proxy, Service},
    wait::{self, check},
};

const HOUR_MS: i64 = 3_600_000;

/// A token that is denied `web` cannot get past that with another spelling, on a server or on a client.
pub fn names_in_another_case() -> Result<()> {
    let cluster = mesh::cluster().clients(1).acls().start()?;
    let (server, client) = (cluster.server(), &cluster.clients[0]);
    let rules = r#"service_prefix "" { policy = "write" intentions = "write" } node_prefix "" { policy = "write" }
                   service "web" { policy = "deny" }"#;
    let token = cluster.create_token("team", rules)?;
    for (agent, name, status) in [(server, "WEB", 403), (client, "Web", 403), (client, "API", 200)] {
        let proxy = json!({"Name": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": name}});
        for (method, path, body) in [
            ("GET", format!("agent/connect/ca/leaf/{name}"), Value::Null),
            ("PUT", "agent/service/register".into(), json!({"Name": name})),
            ("PUT", "agent/service/register".into(), proxy),
            ("PUT", "catalog/register".into(), json!({"Node": "n", "Address": "a", "Service": {"Service": name}})),
            (
                "POST",
                "connect/intentions".into(),
                json!({"SourceName": "a", "DestinationName": name, "Action": "allow"}),
            ),
            ("GET", format!("connect/intentions/match?by=destination&name={name}"), Value::Null),
        ] {
            let found = agent.http.send(method, &format!("/v1/{path}"), &token, &body.to_string())?;
            check(found.status() == status, || format!("{path} for {name}: {}", found.status()))?;
        }
    }
    Ok(())
}

/// `intention` finds a rule in any letter case, and stores no file as a rule that allows more than the file says.
pub fn commands_for_intentions() -> Result<()> {
    let cluster = mesh::cluster().start()?;
    cluster.run("intention create -deny * db")?;
    cluster.run("intention create -allow Web db")?;
    cluster.run("intention create -replace -deny web DB")?;
    has(&cluster.run("intention get WEB db")?, "deny")?;
    cluster.run("intention delete default/wEb db")?;
    for (flag, field) in [("", "Permissions"), ("", "SourcePeer"), ("-deny", "Description")] {
        let file = json!({"SourceName": "web", "DestinationName": "db", "Action": "allow", field: "x"});
        std::fs::write(cluster.path("web.json"), file.to_string())?;
        let created = cluster.run(&format!("intention create {flag} -file web.json"));
        check(created.is_err(), || format!("{flag} {file} is taken"))?;
    }
    answers(cluster.server(), "/v1/connect/intentions", |all| list(all).len() == 1)
}

/// Step 3 of `acl enable` names the calls that will be refused, and who gets keys.
pub fn acl_enable_names_the_calls() -> Result<()> {
    let acl = json!({"acl": {"enabled": true, "default_policy": "allow"}});
    let mut cluster = mesh::cluster().settings(acl).start()?;
    let server = cluster.server();
    mesh::ask(server, "POST", "/v1/query", "", &json!({"Name": "near", "Service": {"Service": "shop"}}))?;
    let plan = Plan { name: "Web", upstreams: &["db", "cache", "near.query", "gone.query"], ..Plan::default() };
    let _web = Service::start(server, Proxy::Agent, plan)?;
    mesh::intend(server, "", "web", "allow", "cache")?;
    server.node(&server.name).wait_for_service("Web-sidecar-proxy")?;
    let proxy = json!({"Name": "out", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "ext"}});
    cluster.put("/v1/agent/service/register", &proxy)?;
    server.node(&server.name).wait_for_service("out")?;
    has(&cluster.run("acl enable")?, "Step 2 of 3")?;
    let said = cluster.enable_acls()?;
    let commands: Vec<&str> =
        said.lines().filter_map(|line| line.split_once("intention create ")).map(|it| it.1).collect();
    check(commands == ["-allow Web db", "-allow Web shop"] && said.contains("gets their keys"), || said.clone())?;
    let policy = cluster.get("/v1/acl/policy/name/programs-lictor-1")?;
    [r#"service "web""#, r#"service "ext""#].iter().try_for_each(|rule| has(text(&policy, "Rules"), rule))
}

/// A server with an authority that Lictor does not have starts without the mesh, and `status` says so.
pub fn another_provider_turns_the_mesh_off() -> Result<()> {
    let cluster = mesh::cluster().settings(json!({"connect": {"ca_provider": "vault"}})).start()?;
    check(cluster.get("/v1/connect/ca/roots").is_err(), || "it has an authority".into())?;
    wait::until("the problem", SETTLE_TIMEOUT, || {
        has(&cluster.run("status")?, "mesh is off because of connect.ca_provider")
    })
}

/// The restore of a snapshot from before a rotation says that the old key signs again.
pub fn a_restore_names_the_root_that_returns() -> Result<()> {
    let server = mesh::cluster().start_server()?;
    let old = active_root(&server)?;
    let restore = || server.cli().run("snapshot restore old.snap");
    server.cli().run("snapshot save old.snap")?;
    check(!restore()?.contains("root"), || "it warns although the root stays".into())?;
    let config = json!({"PrivateKey": rcgen::KeyPair::generate()?.serialize_pem(), "ActivationDelay": "0s"});
    mesh::ask(&server, "PUT", "/v1/connect/ca/configuration", "", &json!({"Provider": "consul", "Config": config}))?;
    wait::until("the new root", SETTLE_TIMEOUT, || check(active_root(&server)? != old, String::new))?;
    let said = restore()?;
    check(said.contains(&old) && said.contains("replace it again"), || said)
}

/// A certificate from a leader whose clock is ahead is replaced when that clock is right again.
pub fn a_leaf_from_the_future_is_replaced() -> Result<()> {
    let cluster = mesh::cluster().clients(1).clocks().start()?;
    let (server, client) = (cluster.server(), &cluster.clients[0]);
    let begins = |name: &str| -> Result<String> {
        Ok(text(&client.http.get(&format!("/v1/agent/connect/ca/leaf/{name}"))?, "ValidAfter").to_owned())
    };
    begins("first")?;
    server.set_clock(2 * HOUR_MS)?;
    let wrong = begins("web")?;
    server.set_clock(0)?;
    wait::until("another certificate", SETTLE_TIMEOUT, || check(begins("web")? < wrong, || wrong.clone()))
}

/// The root of a server that has started with a clock eleven years ahead signs again afterwards.
pub fn a_root_outlives_a_wrong_clock() -> Result<()> {
    let mut server = mesh::cluster().clocks().start_server()?;
    let first = active_root(&server)?;
    server.kill()?;
    server.set_clock(11 * 365 * 24 * HOUR_MS)?;
    server.restart()?;
    wait::until("another root", SETTLE_TIMEOUT, || check(active_root(&server)? != first, String::new))?;
    server.set_clock(0)?;
    wait::until("the first root", SETTLE_TIMEOUT, || check(active_root(&server)? == first, String::new))?;
    server.http.get("/v1/agent/connect/ca/leaf/web").map(drop)
}

fn active_root(agent: &Agent) -> Result<String> {
    Ok(text(&agent.http.get("/v1/connect/ca/roots")?, "ActiveRootID").to_owned())
}

//! What the mesh's decisions rest on: names, commands, settings and clocks. Each function runs its own agents.

use std::{path::Path, process::Command};

use serde_json::{Value, json};

use crate::{
    Result,
    clock::Clock,
    cluster::{Agent, Own, Role, SETTLE_TIMEOUT},
    http::{list, text},
    mesh::{self, Plan, Proxy, Service},
    ports::Network,
    subject::Program::Lictor,
    wait::{self, check},
};

const ROOT: &str = "c0ffee00-0000-4000-8000-000000000001";
const HOUR_MS: i64 = 3_600_000;

/// A token that is denied `web` cannot get past that with another spelling, on a server or on a client.
///
/// # Errors
///
/// When it can.
pub fn names_in_another_case() -> Result<()> {
    let acl = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": ROOT, "agent": ROOT}}});
    let server = server(Own::default(), &acl)?;
    let client = client(&server, &acl)?;
    let rules = r#"service_prefix "" { policy = "write" intentions = "write" } node_prefix "" { policy = "write" }
                   service "web" { policy = "deny" }"#;
    let policy = json!({"Name": "team", "Rules": rules});
    wait::until("a policy", SETTLE_TIMEOUT, || mesh::ask(&server, "PUT", "/v1/acl/policy", ROOT, &policy))?;
    let token = mesh::ask(&server, "PUT", "/v1/acl/token", ROOT, &json!({"Policies": [{"Name": "team"}]}))?;
    for (agent, name, status) in [(&server, "WEB", 403), (&client, "Web", 403), (&client, "API", 200)] {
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
            let found = agent.http.send(method, &format!("/v1/{path}"), text(&token, "SecretID"), &body.to_string())?;
            check(found.status() == status, || format!("{path} for {name}: {}", found.status()))?;
        }
    }
    Ok(())
}

/// `intention` finds a rule in any letter case, and stores no file as a rule that allows more than the file says.
///
/// # Errors
///
/// When it does not.
pub fn commands_for_intentions() -> Result<()> {
    let (server, folder) = (server(Own::default(), &json!({}))?, tempfile::tempdir()?);
    let intention = |line: &str| run(&server, folder.path(), &format!("intention {line}"));
    intention("create -deny * db")?;
    intention("create -allow Web db")?;
    intention("create -replace -deny web DB")?;
    check(intention("get WEB db")?.contains("deny"), || "it is not replaced".into())?;
    intention("delete default/wEb db")?;
    for (flag, field) in [("", "Permissions"), ("", "SourcePeer"), ("-deny", "Description")] {
        let file = json!({"SourceName": "web", "DestinationName": "db", "Action": "allow", field: "x"});
        std::fs::write(folder.path().join("web.json"), file.to_string())?;
        check(intention(&format!("create {flag} -file web.json")).is_err(), || format!("{flag} {file} is taken"))?;
    }
    let all = server.http.get("/v1/connect/intentions")?;
    check(list(&all).len() == 1, || all.to_string())
}

/// Step 3 of `acl enable` names the calls that will be refused, and who gets keys.
///
/// # Errors
///
/// When it does not.
pub fn acl_enable_names_the_calls() -> Result<()> {
    let acl = json!({"acl": {"enabled": true, "default_policy": "allow"}});
    let (server, folder) = (server(Own::default(), &acl)?, tempfile::tempdir()?);
    mesh::ask(&server, "POST", "/v1/query", "", &json!({"Name": "near", "Service": {"Service": "shop"}}))?;
    let plan = Plan { name: "Web", upstreams: &["db", "cache", "near.query", "gone.query"], ..Plan::default() };
    let _web = Service::start(&server, Proxy::Agent, plan)?;
    mesh::intend(&server, "", "web", "allow", "cache")?;
    wait::until("the sidecar", SETTLE_TIMEOUT, || server.shows_service(&server.name, "Web-sidecar-proxy"))?;
    let proxy = json!({"Name": "out", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "ext"}});
    mesh::ask(&server, "PUT", "/v1/agent/service/register", "", &proxy)?;
    wait::until("the proxy", SETTLE_TIMEOUT, || server.shows_service(&server.name, "out"))?;
    let said = run(&server, folder.path(), "acl enable")?;
    check(said.contains("Step 2 of 3"), || said)?;
    let said = run(&server, folder.path(), "acl enable")?;
    let commands: Vec<&str> =
        said.lines().filter_map(|line| line.split_once("intention create ")).map(|it| it.1).collect();
    check(commands == ["-allow Web db", "-allow Web shop"] && said.contains("gets their keys"), || said.clone())?;
    let token = std::fs::read_to_string(folder.path().join("cluster/management-token"))?;
    let policy = mesh::ask(
        &server,
        "GET",
        &format!("/v1/acl/policy/name/programs-{}", server.name),
        token.trim(),
        &Value::Null,
    )?;
    check(["service \"web\"", "service \"ext\""].iter().all(|rule| text(&policy, "Rules").contains(rule)), || {
        policy.to_string()
    })
}

/// A server with an authority that Lictor does not have starts without the mesh, and `status` says so.
///
/// # Errors
///
/// When it does not.
pub fn another_provider_turns_the_mesh_off() -> Result<()> {
    let server = server(Own::default(), &json!({"connect": {"enabled": true, "ca_provider": "vault"}}))?;
    check(server.http.get("/v1/connect/ca/roots").is_err(), || "it has an authority".into())?;
    wait::until("the problem", SETTLE_TIMEOUT, || {
        let said = run(&server, Path::new("."), "status")?;
        check(said.contains("mesh is off because of connect.ca_provider"), || said)
    })
}

/// The restore of a snapshot from before a rotation says that the old key signs again.
///
/// # Errors
///
/// When it does not.
pub fn a_restore_names_the_root_that_returns() -> Result<()> {
    let (server, folder) = (server(Own::default(), &json!({}))?, tempfile::tempdir()?);
    let old = active_root(&server)?;
    let restore = || run(&server, folder.path(), "snapshot restore old.snap");
    run(&server, folder.path(), "snapshot save old.snap")?;
    check(!restore()?.contains("root"), || "it warns although the root stays".into())?;
    let config = json!({"PrivateKey": rcgen::KeyPair::generate()?.serialize_pem(), "ActivationDelay": "0s"});
    mesh::ask(&server, "PUT", "/v1/connect/ca/configuration", "", &json!({"Provider": "consul", "Config": config}))?;
    wait::until("the new root", SETTLE_TIMEOUT, || check(active_root(&server)? != old, String::new))?;
    let said = restore()?;
    check(said.contains(&old) && said.contains("replace it again"), || said)
}

/// A certificate from a leader whose clock is ahead is replaced when that clock is right again.
///
/// # Errors
///
/// When it is not.
pub fn a_leaf_from_the_future_is_replaced() -> Result<()> {
    let server = server(Own { clock: Some(Clock::new()?), ..Own::default() }, &json!({}))?;
    let client = client(&server, &json!({}))?;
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
///
/// # Errors
///
/// When it does not.
pub fn a_root_outlives_a_wrong_clock() -> Result<()> {
    let mut server = server(Own { clock: Some(Clock::new()?), ..Own::default() }, &json!({}))?;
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

fn server(own: Own, more: &Value) -> Result<Agent> {
    let mut settings = more.clone();
    settings["connect"]["enabled"] = true.into();
    let mut server = Agent::start_by(own, Network::free()?, 1, Lictor, Role::Server(1), &settings)?;
    server.ready().map(|()| server)
}

fn client(server: &Agent, settings: &Value) -> Result<Agent> {
    let mut client = Agent::start(server.network, 2, Lictor, Role::Client(1), settings)?;
    client.ready().map(|()| client)
}

/// Runs a command in `folder`. Both the result and the error are all that it has printed.
fn run(agent: &Agent, folder: &Path, line: &str) -> Result<String> {
    let mut command = Command::new(Lictor.program()?);
    command.args(line.split_whitespace()).current_dir(folder).env_clear();
    let output = command.env("CONSUL_HTTP_ADDR", agent.http.address().to_string()).output()?;
    let said = String::from_utf8([output.stdout, output.stderr].concat())?;
    check(output.status.success(), || format!("{line}: {said}")).map(|()| said)
}

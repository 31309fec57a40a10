//! Tokens lose their rights. A client keeps answers, rights and registrations, but gives them to nobody who lacks the
//! right. It leaves the decisions about tokens to its server.

use serde_json::{Value, json};

use super::steps::{answers, wait_for_answer};
use crate::{
    Result,
    cluster::{Agent, Cluster, Role, SETTLE_TIMEOUT},
    dns,
    http::{list, text},
    subject::Program,
    wait,
};

const SEE_ALL: &str = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
const WEB: &str = "/v1/health/service/web";

/// Returns the accessor of the token with this secret.
fn accessor(cluster: &Cluster, secret: &str) -> Result<String> {
    Ok(text(&cluster.server().http.with_token(secret).get("/v1/acl/token/self")?, "AccessorID").to_owned())
}

/// Deletes the token with this secret.
fn delete(cluster: &Cluster, secret: &str) -> Result<()> {
    cluster.request("DELETE", &format!("/v1/acl/token/{}", accessor(cluster, secret)?), "").map(drop)
}

/// Returns the status of a check in an answer to [`WEB`], if that has the check.
fn status_of<'a>(rows: &'a Value, id: &str) -> Option<&'a str> {
    let mut checks = list(rows).iter().flat_map(|row| list(&row["Checks"]));
    checks.find(|check| check["CheckID"] == id).map(|check| text(check, "Status"))
}

/// Starts a server of this kind, and a client of Lictor without `acl.enabled`. Tokens are used there, and lose their
/// rights.
pub fn end_soon(kind: Program) -> Result<()> {
    let cluster = Cluster::plain().program(kind).acls().start()?;
    let of_node =
        cluster.create_token("node", r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#)?;
    let of_all = cluster.create_token("all", SEE_ALL)?;
    let tokens = json!({"master": null, "agent": of_node, "default": of_all});
    let settings = json!({"acl": {"enabled": null, "default_policy": null, "tokens": tokens}});
    let mut client = cluster.start_agent(Program::Lictor, Role::Client(1), &settings)?;
    borrowed_tokens(&cluster, &mut client)?;
    kept_answers(&cluster, &client)?;
    kept_names(&cluster, &client, &of_all)
}

/// A check is only written with the token of its service if it came with the service, also after a restart.
fn borrowed_tokens(cluster: &Cluster, client: &mut Agent) -> Result<()> {
    let server = cluster.server();
    let rules = r#"service "web" { policy = "write" } node_prefix "" { policy = "read" }"#;
    let owner = client.http.with_token(&cluster.create_token("owner", rules)?);
    let own = json!({"CheckID": "own", "TTL": "1h", "Status": "passing"});
    let web = json!({"Name": "web", "Port": 80, "Checks": [own]}).to_string();
    wait::until("the client", SETTLE_TIMEOUT, || owner.put("/v1/agent/service/register", &web))?;
    wait_for_answer(server, WEB, |rows| status_of(rows, "own") == Some("passing"))?;
    let check =
        |name: &str, status: &str| json!({"Name": name, "ServiceID": "web", "TTL": "1h", "Status": status}).to_string();
    client.http.put("/v1/agent/check/register", &check("strange", "critical"))?;
    // The agent writes its checks in the order of their registration.
    owner.put("/v1/agent/check/register", &check("known", "passing"))?;
    wait_for_answer(server, WEB, |rows| status_of(rows, "known") == Some("passing"))?;
    for status in ["warning", "passing"] {
        answers(server, WEB, |rows| status_of(rows, "strange").is_none())?;
        client.kill()?;
        client.restart()?;
        let verb = if status == "passing" { "pass" } else { "warn" };
        wait::until("the client", SETTLE_TIMEOUT, || client.http.put(&format!("/v1/agent/check/{verb}/own"), ""))?;
        wait_for_answer(server, WEB, |rows| status_of(rows, "own") == Some(status))?;
    }
    // Nobody has reported this one since the restart.
    client.http.put("/v1/agent/check/deregister/known", "")?;
    wait_for_answer(server, WEB, |rows| status_of(rows, "known").is_none())
}

/// Cached answers end with the token or its policy, long before the background read of the cache does.
fn kept_answers(cluster: &Cluster, client: &Agent) -> Result<()> {
    let query = json!({"Name": "web", "Service": {"Service": "web"}}).to_string();
    cluster.request("POST", "/v1/query", &query)?;
    let rules = format!(r#"{SEE_ALL} query_prefix "" {{ policy = "read" }}"#);
    let (deleted, poor) = (cluster.create_token("deleted", &rules)?, cluster.create_token("poor", &rules)?);
    // What each answer contains if the token may see the service.
    let paths = [
        (WEB, r#""Port":80"#),
        ("/v1/catalog/services", r#""web""#),
        ("/v1/catalog/service/web", r#""ServicePort":80"#),
        ("/v1/query/web/execute", r#""Port":80"#),
    ];
    let ask = |path: &str, token: &str| client.http.ask(&format!("{path}?cached&token={token}"));
    for (path, seen) in paths {
        for token in [&deleted, &poor] {
            wait::until(path, SETTLE_TIMEOUT, || {
                let answer = ask(path, token)?;
                wait::check(answer.status == 200 && answer.body.contains(seen), || format!("{answer:?}"))
            })?;
        }
    }
    delete(cluster, &deleted)?;
    let accessor = accessor(cluster, &poor)?;
    let without = json!({"AccessorID": accessor, "SecretID": poor, "Policies": []});
    cluster.put(&format!("/v1/acl/token/{accessor}"), &without)?;
    for (path, seen) in paths {
        wait::until(path, SETTLE_TIMEOUT, || {
            let (first, second) = (ask(path, &deleted)?, ask(path, &poor)?);
            wait::check(first.status == 403 && !second.body.contains(seen), || format!("{first:?}, {second:?}"))
        })?;
    }
    Ok(())
}

/// Old DNS answers are for the time without servers. Here, the server refuses the client's default token.
fn kept_names(cluster: &Cluster, client: &Agent, default: &str) -> Result<()> {
    let ask = || dns::ask_marked(client.dns(), "web.service.consul");
    wait::until("the name", SETTLE_TIMEOUT, || {
        let (answer, _) = ask()?;
        wait::check(answer.code == 0 && answer.records.len() == 1, || format!("{answer:?}"))
    })?;
    delete(cluster, default)?;
    const SERVFAIL: u8 = 2;
    wait::until("the refusal", SETTLE_TIMEOUT, || {
        let (answer, is_marked) = ask()?;
        wait::check((answer.code, is_marked) == (SERVFAIL, false), || format!("{answer:?}, marked: {is_marked}"))
    })
}

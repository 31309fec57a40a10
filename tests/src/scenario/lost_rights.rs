//! Tokens lose their rights. A client keeps answers, rights and registrations, but gives them to nobody who lacks the
//! right. It leaves the decisions about tokens to its server.

use serde_json::{Value, json};

use super::acls::{ROOT, token};
use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    dns,
    http::{list, text},
    ports::Network,
    subject::Program,
    wait,
};

const SEE_ALL: &str = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
const WEB: &str = "/v1/health/service/web";

/// Deletes the token with this secret.
fn delete(server: &Agent, secret: &str) -> Result<()> {
    let known = server.http.get(&format!("/v1/acl/token/self?token={secret}"))?;
    server.http.delete(&format!("/v1/acl/token/{}?token={ROOT}", text(&known, "AccessorID")))?;
    Ok(())
}

/// The checks of the service `web` in the catalog.
fn checks(server: &Agent) -> Result<Vec<Value>> {
    let rows = server.http.get(&format!("{WEB}?token={ROOT}"))?;
    Ok(list(&rows).iter().flat_map(|row| list(&row["Checks"]).to_vec()).collect())
}

fn has_check(server: &Agent, id: &str, status: &str) -> Result<()> {
    let checks = checks(server)?;
    let found = checks.iter().any(|check| text(check, "CheckID") == id && text(check, "Status") == status);
    wait::check(found, || format!("no {status} check {id}: {checks:?}"))
}

/// Starts a server of this kind, and a client of Lictor without `acl.enabled`. Tokens are used there, and lose their
/// rights.
///
/// # Errors
/// When something is not as expected. The message says what.
pub fn end_soon(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"master": ROOT, "agent": ROOT}});
    let server = Agent::start(network, 1, kind, Role::Server(1), &json!({ "acl": acl }))?;
    let of_node = wait::until("the first token", SETTLE_TIMEOUT, || {
        token(&server, "node", r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#)
    })?;
    let of_all = token(&server, "all", SEE_ALL)?;
    let acl = json!({"tokens": {"agent": of_node, "default": of_all}});
    let mut client = Agent::start(network, 2, Program::Lictor, Role::Client(1), &json!({ "acl": acl }))?;
    borrowed_tokens(&server, &mut client)?;
    kept_answers(&server, &client)?;
    kept_names(&server, &client, &of_all)
}

/// A check is only written with the token of its service if it came with the service, also after a restart.
fn borrowed_tokens(server: &Agent, client: &mut Agent) -> Result<()> {
    let owner = token(server, "owner", r#"service "web" { policy = "write" } node_prefix "" { policy = "read" }"#)?;
    let own = json!({"CheckID": "own", "TTL": "1h", "Status": "passing"});
    let web = json!({"Name": "web", "Port": 80, "Checks": [own]}).to_string();
    wait::until("the client", SETTLE_TIMEOUT, || {
        client.http.put(&format!("/v1/agent/service/register?token={owner}"), &web)
    })?;
    wait::until("the service", SETTLE_TIMEOUT, || has_check(server, "own", "passing"))?;
    let check =
        |name: &str, status: &str| json!({"Name": name, "ServiceID": "web", "TTL": "1h", "Status": status}).to_string();
    client.http.put("/v1/agent/check/register", &check("strange", "critical"))?;
    // The agent writes its checks in the order of their registration.
    client.http.put(&format!("/v1/agent/check/register?token={owner}"), &check("known", "passing"))?;
    wait::until("the check of the owner", SETTLE_TIMEOUT, || has_check(server, "known", "passing"))?;
    for status in ["warning", "passing"] {
        let checks = checks(server)?;
        wait::check(checks.iter().all(|check| text(check, "CheckID") != "strange"), || format!("{checks:?}"))?;
        client.kill()?;
        client.restart()?;
        let verb = if status == "passing" { "pass" } else { "warn" };
        wait::until("the client", SETTLE_TIMEOUT, || client.http.put(&format!("/v1/agent/check/{verb}/own"), ""))?;
        wait::until("the state after a restart", SETTLE_TIMEOUT, || has_check(server, "own", status))?;
    }
    // Nobody has reported this one since the restart.
    client.http.put("/v1/agent/check/deregister/known", "")?;
    wait::until("one check", SETTLE_TIMEOUT, || {
        let checks = checks(server)?;
        wait::check(checks.iter().all(|check| text(check, "CheckID") != "known"), || format!("{checks:?}"))
    })
}

/// Cached answers end with the token or its policy, long before the background read of the cache does.
fn kept_answers(server: &Agent, client: &Agent) -> Result<()> {
    let query = json!({"Name": "web", "Service": {"Service": "web"}}).to_string();
    server.http.post(&format!("/v1/query?token={ROOT}"), &query)?;
    let rules = format!(r#"{SEE_ALL} query_prefix "" {{ policy = "read" }}"#);
    let (deleted, poor) = (token(server, "deleted", &rules)?, token(server, "poor", &rules)?);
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
    delete(server, &deleted)?;
    let known = server.http.get(&format!("/v1/acl/token/self?token={poor}"))?;
    let accessor = text(&known, "AccessorID");
    let without = json!({"AccessorID": accessor, "SecretID": poor, "Policies": []}).to_string();
    server.http.put(&format!("/v1/acl/token/{accessor}?token={ROOT}"), &without)?;
    for (path, seen) in paths {
        wait::until(path, SETTLE_TIMEOUT, || {
            let (first, second) = (ask(path, &deleted)?, ask(path, &poor)?);
            wait::check(first.status == 403 && !second.body.contains(seen), || format!("{first:?}, {second:?}"))
        })?;
    }
    Ok(())
}

/// Old DNS answers are for the time without servers. Here, the server refuses the client's default token.
fn kept_names(server: &Agent, client: &Agent, default: &str) -> Result<()> {
    let ask = || dns::ask_marked(client.dns(), "web.service.consul");
    wait::until("the name", SETTLE_TIMEOUT, || {
        let (answer, _) = ask()?;
        wait::check(answer.code == 0 && answer.records.len() == 1, || format!("{answer:?}"))
    })?;
    delete(server, default)?;
    const SERVFAIL: u8 = 2;
    wait::until("the refusal", SETTLE_TIMEOUT, || {
        let (answer, is_marked) = ask()?;
        wait::check((answer.code, is_marked) == (SERVFAIL, false), || format!("{answer:?}, marked: {is_marked}"))
    })
}

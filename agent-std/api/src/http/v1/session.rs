//! `/v1/session` (http.md §3).

use agent_base::model::{
    DcRequest, Nanos, NodeRequest, SERF_HEALTH, ServiceCheck, Session, SessionRequest, SessionSpecificRequest,
    SessionsReply,
};
use agent_config::duration::RawDuration;
use serde::Deserialize;
use serde_json::json;

use super::{Api, ApiRequest, HttpError, Reply, Result, named};
use crate::http::body;

/// A session as the client describes it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Wanted {
    name: String,
    node: String,
    lock_delay: RawDuration,
    behavior: String,
    #[serde(rename = "TTL")]
    ttl: String,
    node_checks: Option<Vec<String>>,
    service_checks: Option<Vec<ServiceCheck>>,
    checks: Option<Vec<String>>,
}

/// Old clients send the lock delay in seconds. A number below this is in seconds, a larger one in nanoseconds.
const SECONDS_BELOW: i64 = 1000;

pub(super) async fn create(api: &Api, ask: &ApiRequest) -> Result {
    let known = json!({
        "Name": 0, "Node": 0, "LockDelay": 0, "Behavior": 0, "TTL": 0, "NodeChecks": 0, "Checks": 0,
        "ServiceChecks": [{"ID": 0}],
    });
    let wanted: Wanted = match ask.body.is_empty() {
        true => Wanted::default(),
        false => body::decode(&ask.body, &known, false)?,
    };
    let lock_delay = match &wanted.lock_delay {
        RawDuration::Absent => Nanos(15_000_000_000),
        RawDuration::Nanos(seconds) if *seconds < SECONDS_BELOW => Nanos(seconds.saturating_mul(1_000_000_000)),
        RawDuration::Nanos(nanos) => Nanos(*nanos),
        RawDuration::Text(text) => agent_base::go_duration::parse_duration(text)
            .map_err(|error| HttpError::bad(format!("Request decode failed: {error}")))?,
    };
    // The session depends on the health of the node, unless the client says otherwise. This is also true if the client
    // uses `Checks`, the old name of the field. But if that list is empty, the session does not depend on the node.
    // An explicit null is an empty list, too.
    let has_null = ["NodeChecks", "Checks"].iter().any(|name| body::is_null(&ask.body, name));
    let checks = wanted.checks.as_ref();
    let node_checks = wanted.node_checks.unwrap_or_else(|| match checks {
        Some(checks) if checks.is_empty() => Vec::new(),
        None if has_null => Vec::new(),
        _ => vec![SERF_HEALTH.to_owned()],
    });
    // Leave out checks that are already in the new list.
    let old = wanted.checks.into_iter().flatten().filter(|check| !node_checks.contains(check));
    let old: Vec<String> = old.collect();
    let session = Session {
        name: wanted.name,
        node: if wanted.node.is_empty() { api.settings.node_name.clone() } else { wanted.node },
        lock_delay,
        behavior: if wanted.behavior.is_empty() { "release".to_owned() } else { wanted.behavior },
        ttl: wanted.ttl,
        node_checks: Some(node_checks),
        service_checks: wanted.service_checks,
        checks: (!old.is_empty()).then_some(old),
        ..Session::default()
    };
    let id = apply(api, ask, "create", session).await?;
    Ok(Reply::json(&json!({ "ID": id })))
}

pub(super) async fn destroy(api: &Api, ask: &ApiRequest) -> Result {
    let id = named(ask, "Missing session")?.to_owned();
    apply(api, ask, "destroy", Session { id, ..Session::default() }).await?;
    Ok(Reply::json(&true))
}

async fn apply(api: &Api, ask: &ApiRequest, op: &str, session: Session) -> std::result::Result<String, HttpError> {
    let (datacenter, token) = (api.datacenter(ask), ask.token.clone());
    Ok(api.rpc.call("Session.Apply", &SessionRequest { datacenter, op: op.to_owned(), session, token }).await?)
}

fn about(api: &Api, ask: &ApiRequest) -> std::result::Result<SessionSpecificRequest, HttpError> {
    let id = named(ask, "Missing session")?.to_owned();
    let datacenter = api.datacenter(ask);
    Ok(SessionSpecificRequest { datacenter, session_id: id.clone(), session: id, ..SessionSpecificRequest::default() })
}

pub(super) async fn renew(api: &Api, ask: &ApiRequest) -> Result {
    let mut request = about(api, ask)?;
    request.options.token = ask.token.clone();
    let reply: SessionsReply = api.rpc.call("Session.Renew", &request).await?;
    match reply.sessions {
        Some(sessions) if !sessions.is_empty() => Ok(Reply::json(&sessions)),
        _ => Err(HttpError::new(404, format!("Session id '{}' not found", ask.rest))),
    }
}

fn list_reply(reply: SessionsReply) -> Result {
    Ok(Reply::read(&reply.sessions.unwrap_or_default(), &reply.meta))
}

pub(super) async fn info(api: &Api, ask: &ApiRequest) -> Result {
    let request = about(api, ask)?;
    let reply = api.read(ask, "Session.Get", |options| SessionSpecificRequest { options, ..request.clone() }).await?;
    list_reply(reply)
}

pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    let request = DcRequest { datacenter: api.datacenter(ask), ..DcRequest::default() };
    list_reply(api.read(ask, "Session.List", |options| DcRequest { options, ..request.clone() }).await?)
}

pub(super) async fn node(api: &Api, ask: &ApiRequest) -> Result {
    let (datacenter, node) = (api.datacenter(ask), named(ask, "Missing node name")?.to_owned());
    let request = NodeRequest { datacenter, node, ..NodeRequest::default() };
    list_reply(api.read(ask, "Session.NodeSessions", |options| NodeRequest { options, ..request.clone() }).await?)
}

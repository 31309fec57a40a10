//! `PUT /v1/operator/board/remove/NAME`: does for the web UI what `device remove` does for a board.
//!
//! Each step is an ordinary request with the caller's token, so this route grants nothing of its own.

use agent_base::model::{HealthChecksReply, NodeInfo, NodeRequest, NodeServicesReply, QueryOptions};
use agent_core::pool::MemberStatus;
use agent_health::{
    NodeKind,
    board_acls::BoardAcls,
    remote::REVOKED_KEYS,
    removal::{Found, Removal, Step},
};
use agent_rpc::authorizer::{Access, Resource};
use hyper::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Api, ApiRequest, HttpError, Reply, Result, named, rights::may_write};

pub(super) async fn remove(api: &Api, ask: &ApiRequest) -> Result {
    let name = named(ask, "Missing node name")?;
    let datacenter = api.datacenter(ask);
    if datacenter != api.settings.datacenter {
        return Err(HttpError::bad(format!(
            "Only an agent of {datacenter} knows its members, and can remove its boards"
        )));
    }
    let members = api.local.members(false).await;
    let member = members.iter().find(|member| member.name.eq_ignore_ascii_case(name));
    // A token with only some of the rights would leave half a board.
    let may = &*api.authorizer(ask).await?;
    if !may.allows_acl(Access::Write) {
        return Err(HttpError::new(403, "Permission denied: Missing acl:write"));
    }
    may_write(may, Resource::Node(name))?;
    if member.is_some() {
        may_write(may, Resource::Operator)?;
    }

    let node = node(api, ask, name).await?;
    let registered = node.as_ref().map(|node| NodeKind::of(&node.into()));
    let is_board = match registered {
        None | Some(NodeKind::Member | NodeKind::External) => member.is_some_and(|member| member.peer().is_board()),
        Some(kind) => kind == NodeKind::Board,
    };
    let running = [MemberStatus::Alive as u8, MemberStatus::Leaving as u8];
    let found = Found {
        name,
        node: node.as_ref().map(|node| node.node.as_str()),
        member: member.map(|member| member.name.as_str()),
        is_alive: member.is_some_and(|member| running.contains(&member.status)),
    };
    let acls = match api.options.has_acls() {
        true => {
            Some(BoardAcls::new(list(api, ask, "/v1/acl/policies").await?, list(api, ask, "/v1/acl/tokens").await?))
        }
        false => None,
    };
    let removal = Removal::new(found, is_board, registered, acls.as_ref());
    let mut removal = removal.ok_or_else(|| HttpError::bad(format!("There is no board {name}")))?;
    let mut records = Vec::new();
    // Lists have no secrets. A token that is deleted without its record would return with `device restore`.
    for Step { path, .. } in &removal.tokens {
        may_write(may, Resource::Key(REVOKED_KEYS))?;
        let token: Value = get(api, ask, path).await?;
        records.extend(token["SecretID"].as_str().map(|secret| Step::record_revoked(name, secret)));
    }
    removal.tokens.splice(..0, records);
    if let Some(step) = removal.steps().find(|step| api.options.blocks(&step.path) && !step.may_be_denied) {
        return Err(HttpError::new(403, format!("http_config.block_endpoints forbids {}", step.doing)));
    }
    // The steps go on if the browser loses its connection.
    let done = tokio::spawn(carry_out(api.clone(), ask.token.clone(), removal));
    done.await.map_err(|error| HttpError::new(500, error.to_string()))?
}

async fn carry_out(api: Api, token: String, removal: Removal) -> Result {
    for step in removal.steps().filter(|step| !api.options.blocks(&step.path)) {
        let Step { doing, method, path, query, body, .. } = step;
        let query: Vec<String> = query.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let target = format!("{path}?{}", query.join("&"));
        let method = if *method == "DELETE" { Method::DELETE } else { Method::PUT };
        let answer = api.ask_own(method, &target, &token, body.clone().into()).await;
        let why = String::from_utf8_lossy(&answer.body);
        if answer.status != 200 && !step.tolerates(answer.status, &why) {
            return Err(HttpError::new(500, format!("The removal is incomplete, so repeat it. Error {doing}: {why}")));
        }
    }
    Ok(Reply::json(&removal.outcome))
}

/// Reads a node from the leader.
async fn node(api: &Api, ask: &ApiRequest, name: &str) -> std::result::Result<Option<NodeInfo>, HttpError> {
    let options = QueryOptions { token: ask.token.clone(), ..QueryOptions::default() };
    let request = NodeRequest { datacenter: api.settings.datacenter.clone(), node: name.to_owned(), options };
    let found: NodeServicesReply = api.rpc.call("Catalog.NodeServices", &request).await?;
    let Some(node) = found.node_services.map(NodeInfo::from) else { return Ok(None) };
    // No check makes a board anything else, and all checks of a stolen one may be too large for any answer.
    if NodeKind::of(&(&node).into()) == NodeKind::Board {
        return Ok(Some(node));
    }
    let found: HealthChecksReply = api.rpc.call("Health.NodeChecks", &request).await?;
    Ok(Some(NodeInfo { checks: found.health_checks, ..node }))
}

async fn list(api: &Api, ask: &ApiRequest, path: &str) -> std::result::Result<Vec<Value>, HttpError> {
    let all: Option<Vec<Value>> = get(api, ask, path).await?;
    Ok(all.unwrap_or_default())
}

async fn get<T: DeserializeOwned>(api: &Api, ask: &ApiRequest, path: &str) -> std::result::Result<T, HttpError> {
    let answer = api.ask_own(Method::GET, path, &ask.token, <_>::default()).await;
    if answer.status != 200 {
        return Err(HttpError::new(answer.status, String::from_utf8_lossy(&answer.body)));
    }
    serde_json::from_slice(&answer.body).map_err(|error| HttpError::new(500, error.to_string()))
}

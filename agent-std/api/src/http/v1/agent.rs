//! `/v1/agent`: the agent itself and its pool (http.md §5).

use std::sync::Arc;

use agent_base::{filter::shape, product};
use agent_config::{log_level, secret::Secret};
use agent_rpc::acl::own_tokens::Purpose;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Api, ApiRequest, HttpError, Reply, Resource, Result, begin_maintenance, checks::filtered, enable};
use crate::http::local::Member;
use crate::http::{
    body,
    log_stream::{Right, Wanted},
    reply::Body,
};

const NODE_MAINTENANCE: &str = "_node_maintenance";
const NODE_REASON: &str =
    "Maintenance mode is enabled for this node, but no reason was provided. This is a default message.";

pub(super) async fn itself(api: &Api) -> Result {
    let mut itself = api.local.itself().await;
    let cache = api.cache.counts();
    let numbers = [
        ("entries", cache.entries as u64),
        ("octets", cache.octets as u64),
        ("hits", cache.hits),
        ("misses", cache.misses),
        ("evicted", cache.evicted),
    ];
    let numbers = numbers.map(|(name, number)| (name.to_owned(), number.to_string()));
    itself.stats.insert("cache".to_owned(), numbers.into());
    let settings = &api.settings;
    let config = json!({
        "Datacenter": settings.datacenter, "NodeName": settings.node_name, "NodeID": api.node_id,
        "Revision": "", "Server": settings.server, "Version": product::CONSUL_VERSION,
    });
    let debug = super::debug_config::shown(&api.options.current(), settings, &api.node_id);
    Ok(Reply::json(&json!({
        "Config": config, "DebugConfig": debug, "Coord": itself.coordinate, "Member": itself.member,
        "Stats": itself.stats, "Meta": itself.meta,
    })))
}

pub(super) async fn members(api: &Api, ask: &ApiRequest) -> Result {
    let wan = !matches!(ask.params.first("wan"), "" | "0" | "false");
    let segment = ask.params.first("segment");
    if wan && !matches!(segment, "" | "_all") {
        return Err(HttpError::bad("Cannot provide a segment with wan=true"));
    }
    if !matches!(segment, "" | "_all") {
        return Err(HttpError::new(500, "Network segments are not supported in this version of Consul"));
    }
    // Clients are not members of a WAN pool. Consul's clients answer with null.
    if wan && !api.settings.server {
        return Ok(Reply::json(&Value::Null));
    }
    let may = api.authorizer(ask).await?;
    let sees = |members: &mut Vec<Member>| {
        let all = members.len();
        members.retain(|member| may.reads(Resource::Node(&member.name)));
        members.len() == all
    };
    let (members, is_partial) = filtered(ask, &shape::MEMBER, || api.local.members(wan), sees).await?;
    Ok(Reply::json(&members).partial(ask, is_partial))
}

/// Returns the log: its last lines, and then every new one.
pub(super) fn monitor(api: &Api, ask: &ApiRequest) -> Result {
    let level = match ask.params.first("loglevel") {
        "" => "INFO",
        given => given,
    };
    let level = log_level(level).map_err(|_| HttpError::bad(format!("Bad request: Unknown log level: {level}")))?;
    let (api, json, ask) = (api.clone(), ask.params.has("logjson"), ask.clone());
    let right = Right(Arc::new(move || {
        let (api, ask) = (api.clone(), ask.clone());
        Box::pin(async move {
            let may = api.authorizer(&ask).await;
            may.is_ok_and(|may| may.reads(Resource::Agent(&api.settings.node_name)))
        })
    }));
    Ok(Reply { body: Body::Log(Wanted { level, json, right }), ..Reply::default() })
}

pub(super) async fn join(api: &Api, ask: &ApiRequest) -> Result {
    let wan = !matches!(ask.params.first("wan"), "" | "0" | "false");
    api.local.join(ask.rest.clone(), wan).await?;
    Ok(Reply::empty())
}

pub(super) async fn leave(api: &Api) -> Result {
    api.local.leave().await?;
    Ok(Reply::empty())
}

pub(super) async fn reload(api: &Api) -> Result {
    api.local.reload().await?;
    Ok(Reply::empty())
}

/// Sends a test alert, with `leader` through the leader. Consul has no such endpoint.
pub(super) async fn test_alerts(api: &Api, ask: &ApiRequest) -> Result {
    let test = if ask.params.has("leader") { api.local.test_alerts_of_leader() } else { api.local.test_alerts() };
    Ok(Reply::json(&test.await?))
}

/// Sets one of the agent's own tokens.
pub(super) async fn token(api: &Api, ask: &ApiRequest) -> Result {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Given {
        token: Secret,
    }
    let given: Given = body::decode(&ask.body, &json!({"Token": 0}), true)?;
    if ask.rest == "config_file_service_registration" {
        let why = "the token config_file_service_registration can only be set in the config file, under acl.tokens";
        return Err(HttpError::bad(format!("Bad request: {why}")));
    }
    let unknown = || HttpError::new(404, format!("Token {:?} is unknown", ask.rest));
    let purpose = Purpose::named(&ask.rest).ok_or_else(unknown)?;
    let own = api.local.tokens().ok_or_else(unknown)?;
    own.give(purpose, given.token)
        .await
        .map_err(|error| HttpError::new(500, format!("the token is not kept, and all is as before: {error}")))?;
    log::info!("Updated agent's ACL token: token={}", ask.rest);
    Ok(Reply::empty())
}

pub(super) async fn maintenance(api: &Api, ask: &ApiRequest) -> Result {
    if enable(ask)? {
        begin_maintenance(api, ask, NODE_MAINTENANCE, "Node Maintenance Mode", "", NODE_REASON).await?;
    } else {
        api.local.deregister_check(NODE_MAINTENANCE.to_owned()).await?;
    }
    Ok(Reply::empty())
}

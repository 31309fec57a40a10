//! `/v1/agent/force-leave` (http.md §5): marks a failed member as left.
//!
//! The leader then removes its node. But servers with `lictor.keep_dead_boards` keep boards that their gossip has
//! forgotten, and so they ignore a leave for them. The agent removes such a board from the catalog itself.

use std::time::Duration;

use agent_base::{
    model::{
        CRITICAL, DeregisterRequest, Empty, HealthChecksReply, NodeInfo, NodeRequest, NodeServicesReply, QueryOptions,
        SERF_HEALTH,
    },
    url,
};
use agent_health::{Awaited, NodeKind};
use agent_rpc::RpcError;
use tokio::time::timeout;

use super::{Api, ApiRequest, Reply, Result};
use crate::http::local::LocalError;

/// Timeout of the search in the catalog. It is short, because operators also force members to leave without servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn call(api: &Api, ask: &ApiRequest) -> Result {
    // Clients may have encoded the name twice. A name never contains a percent sign, so it can be decoded again.
    let node = url::unescape(&ask.rest, false).unwrap_or_else(|_| ask.rest.clone());
    if ask.params.has("wan") && !matches!(ask.params.first("wan"), "0" | "false") {
        api.local.force_leave_wan(node, ask.params.has("prune")).await?;
        return Ok(Reply::empty());
    }
    let left = api.local.force_leave(node.clone(), ask.params.has("prune")).await;
    if matches!(left, Ok(()) | Err(LocalError::Unknown(_)))
        && timeout(LOOKUP_TIMEOUT, is_dead_board(api, ask, &node)).await == Ok(Ok(true))
    {
        let (datacenter, token) = (api.settings.datacenter.clone(), ask.token.clone());
        let request = DeregisterRequest { datacenter, node, token, ..DeregisterRequest::default() };
        match api.rpc.call::<_, Empty>("Catalog.Deregister", &request).await {
            Err(error) if left.is_err() => return Err(error.into()),
            // A member needs no `node:write` to be forced to leave.
            Err(error) => log::warn!("{} has left, but may still be in the catalog: {error}", request.node),
            Ok(_) => {}
        }
        return Ok(Reply::empty());
    }
    left?;
    Ok(Reply::empty())
}

async fn is_dead_board(api: &Api, ask: &ApiRequest, node: &str) -> std::result::Result<bool, RpcError> {
    let options = QueryOptions { token: ask.token.clone(), ..QueryOptions::default() };
    let request = NodeRequest { datacenter: api.settings.datacenter.clone(), node: node.to_owned(), options };
    let found: NodeServicesReply = api.rpc.call("Catalog.NodeServices", &request).await?;
    let Some(node) = found.node_services.map(NodeInfo::from) else { return Ok(false) };
    let found: HealthChecksReply = api.rpc.call("Health.NodeChecks", &request).await?;
    let node = NodeInfo { checks: found.health_checks, ..node };
    if NodeKind::of(&(&node).into()) != NodeKind::Board {
        return Ok(false);
    }
    let mut checks = node.checks.iter().flatten();
    // `device provision -replace` makes the former board leave, and its node must stay.
    Ok(checks.any(|it| it.check_id == SERF_HEALTH && it.status == CRITICAL && Awaited::of(it) != Some(Awaited::Spare)))
}

//! `/v1/agent/force-leave` (http.md §5): marks a failed member as left.
//!
//! The leader then removes its node. But it ignores a leave for a failed node that its gossip has forgotten. So the agent
//! also removes a failed node from the catalog itself.

use std::time::Duration;

use agent_base::{
    model::{CRITICAL, DeregisterRequest, Empty, HealthChecksReply, NodeRequest, QueryOptions, SERF_HEALTH},
    url,
};
use agent_health::{Awaited, remote::RemoteRecord};
use agent_rpc::RpcError;
use tokio::time::{sleep, timeout};

use super::{Api, ApiRequest, Reply, Result};
use crate::http::local::LocalError;

/// Timeout of the search in the catalog. It is short, because operators also force members to leave without servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that the leader has to remove the node of a member that has left.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What the catalog has under a name.
#[derive(PartialEq, Eq)]
enum Found {
    FailedNode,
    LiveRemoteBoard,
    Other,
}

pub(super) async fn call(api: &Api, ask: &ApiRequest) -> Result {
    // Clients may have encoded the name twice. A name never contains a percent sign, so it can be decoded again.
    let node = url::unescape(&ask.rest, false).unwrap_or_else(|_| ask.rest.clone());
    if ask.params.has("wan") && !matches!(ask.params.first("wan"), "0" | "false") {
        api.local.force_leave_wan(node, ask.params.has("prune")).await?;
        return Ok(Reply::empty());
    }
    let left = api.local.force_leave(node.clone(), ask.params.has("prune")).await;
    let found = match left {
        Ok(()) | Err(LocalError::Unknown(_)) => timeout(LOOKUP_TIMEOUT, look_up(api, ask, &node)).await,
        Err(error) => return Err(error.into()),
    };
    if left.is_err() && found == Ok(Ok(Found::LiveRemoteBoard)) {
        let text = format!("{node:?} is a remote board that still sends heartbeats: `lictor device remove` removes it");
        return Err(LocalError::Failed(text).into());
    }
    if found == Ok(Ok(Found::FailedNode)) {
        let (datacenter, token) = (api.settings.datacenter.clone(), ask.token.clone());
        let request = DeregisterRequest { datacenter, node, token, ..DeregisterRequest::default() };
        match api.rpc.call::<_, Empty>("Catalog.Deregister", &request).await {
            Err(error) if left.is_err() => return Err(error.into()),
            // A member needs no `node:write` to be forced to leave, if the leader still knows it.
            Err(error) => {
                if timeout(REMOVAL_TIMEOUT, removal(api, ask, &request.node)).await.is_err() {
                    let text = format!(
                        "{:?} has left, but is still in the catalog. Removing it needs node:write: {error}",
                        request.node
                    );
                    return Err(LocalError::Failed(text).into());
                }
            }
            Ok(_) => {}
        }
        return Ok(Reply::empty());
    }
    left?;
    Ok(Reply::empty())
}

/// Waits until the catalog no longer has this failed node.
async fn removal(api: &Api, ask: &ApiRequest, node: &str) {
    while look_up(api, ask, node).await != Ok(Found::Other) {
        sleep(POLL_INTERVAL).await;
    }
}

async fn look_up(api: &Api, ask: &ApiRequest, node: &str) -> std::result::Result<Found, RpcError> {
    let options = QueryOptions { token: ask.token.clone(), ..QueryOptions::default() };
    let request = NodeRequest { datacenter: api.settings.datacenter.clone(), node: node.to_owned(), options };
    let found: HealthChecksReply = api.rpc.call("Health.NodeChecks", &request).await?;
    Ok(match found.health_checks.iter().flatten().find(|check| check.check_id == SERF_HEALTH) {
        // `device replace` makes the former board leave, and its node must stay.
        Some(check) if check.status == CRITICAL && Awaited::of(check) != Some(Awaited::Spare) => Found::FailedNode,
        Some(check) if RemoteRecord::of(check).is_some() => Found::LiveRemoteBoard,
        _ => Found::Other,
    })
}

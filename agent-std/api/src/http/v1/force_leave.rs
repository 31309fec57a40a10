//! `/v1/agent/force-leave` (http.md §5): marks a failed member as left.
//!
//! The leader then removes its node. But it ignores a leave for a failed node that its gossip has forgotten. So the agent
//! also removes a failed node from the catalog itself, and a failed server from Raft.

use std::time::Duration;

use agent_base::{
    model::{
        CRITICAL, DcRequest, DeregisterRequest, Empty, HealthChecksReply, NodeRequest, QueryOptions,
        RaftConfigurationReply, RaftRemovePeerRequest, SERF_HEALTH,
    },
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
    Nothing,
    Other,
}

pub(super) async fn call(api: &Api, ask: &ApiRequest) -> Result {
    // Clients may have encoded the name twice. A name never contains a percent sign, so it can be decoded again.
    let node = url::unescape(&ask.rest, false).unwrap_or_else(|_| ask.rest.clone());
    if ask.params.has("wan") && !matches!(ask.params.first("wan"), "0" | "false") {
        api.local.force_leave_wan(node, ask.params.has("prune")).await?;
        return Ok(Reply::empty());
    }
    let mut left = api.local.force_leave(node.clone(), ask.params.has("prune")).await;
    let found = match left {
        Ok(()) | Err(LocalError::Unknown(_)) => timeout(LOOKUP_TIMEOUT, look_up(api, ask, &node)).await,
        Err(error) => return Err(error.into()),
    };
    if left.is_err() && found == Ok(Ok(Found::LiveRemoteBoard)) {
        let text = format!("{node:?} is a remote board that still sends heartbeats: `lictor device remove` removes it");
        return Err(LocalError::Failed(text).into());
    }
    let is_forgotten = left.is_err() && found == Ok(Ok(Found::Nothing));
    if (is_forgotten || found == Ok(Ok(Found::FailedNode))) && remove_vote(api, ask, &node).await? {
        left = Ok(());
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

/// Removes a server from Raft's configuration. Returns whether that had a server with this name.
async fn remove_vote(api: &Api, ask: &ApiRequest, node: &str) -> std::result::Result<bool, LocalError> {
    let failed = |error| LocalError::Failed(format!("if {node:?} is a server, it still has its vote: {error}"));
    let Some(id) = raft_id(api, ask, node).await.map_err(failed)? else { return Ok(false) };
    let (datacenter, token) = (api.settings.datacenter.clone(), ask.token.clone());
    let request = RaftRemovePeerRequest { datacenter, id, token, ..RaftRemovePeerRequest::default() };
    match api.rpc.call::<_, Empty>("Operator.RaftRemovePeerByID", &request).await {
        // The leader may have seen the leave, and been quicker.
        Err(error) if raft_id(api, ask, node).await != Ok(None) => Err(failed(error)),
        _ => Ok(true),
    }
}

/// Returns the ID under which Raft's configuration has the server with this name.
async fn raft_id(api: &Api, ask: &ApiRequest, node: &str) -> std::result::Result<Option<String>, RpcError> {
    let options = QueryOptions { token: ask.token.clone(), ..QueryOptions::default() };
    let request = DcRequest { datacenter: api.settings.datacenter.clone(), options, ..DcRequest::default() };
    let reply: RaftConfigurationReply = api.rpc.call("Operator.RaftGetConfiguration", &request).await?;
    let mut servers = reply.servers.into_iter().flatten();
    Ok(servers.find(|server| server.node.eq_ignore_ascii_case(node)).map(|server| server.id))
}

/// Waits until the catalog no longer has this failed node.
async fn removal(api: &Api, ask: &ApiRequest, node: &str) {
    while !matches!(look_up(api, ask, node).await, Ok(Found::Nothing | Found::Other)) {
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
        Some(_) => Found::Other,
        None => Found::Nothing,
    })
}

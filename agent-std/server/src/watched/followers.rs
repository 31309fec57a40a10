//! Tries a new check on the leader's followers. Otherwise, a missing route would only show at the next election.

use std::{net::SocketAddr, time::Duration};

use agent_base::{
    model::CRITICAL,
    msgpack,
    watched::{FollowerFailure, HostRequest, TrialReply},
};
use agent_core::pool::MemberStatus;
use agent_rpc::RpcError;
use tokio::time::timeout;

use crate::{leader::autopilot::member_of, server::Shared};

/// How long the call to a follower may take besides its run.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the first live follower on which the check fails, or else one that has no result.
///
/// They try one after the other, because some devices only serve one connection at a time.
pub(crate) async fn first_failure(shared: &Shared, request: &HostRequest) -> Option<FollowerFailure> {
    let request = HostRequest { is_local: true, ..request.clone() };
    let limit = request.host.check.definition.timeout.duration() + CALL_TIMEOUT;
    let (leader, members) = (shared.view().leader, (shared.config.members)());
    let mut without_result = None;
    for server in shared.config.consensus.configuration().0 {
        let Some(member) = member_of(&server, &members) else { continue };
        if Some(server.address) == leader || member.status != MemberStatus::Alive {
            continue;
        }
        let failure = |has_result, cause| Some(FollowerFailure { server: member.name.clone(), has_result, cause });
        match timeout(limit, try_on(shared, server.address, &request)).await {
            Ok(Ok(TrialReply { trial, .. })) if trial.status == CRITICAL => return failure(true, trial.output),
            Ok(Ok(_)) => {}
            Ok(Err(error)) => without_result = failure(false, error.to_string()),
            Err(_) => without_result = failure(false, "no answer".to_owned()),
        }
    }
    without_result
}

async fn try_on(shared: &Shared, server: SocketAddr, request: &HostRequest) -> Result<TrialReply, RpcError> {
    let reply = shared.config.pool.call(server, "Watch.Try", &msgpack::to_vec(request)?).await?;
    Ok(msgpack::from_slice(&reply)?)
}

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

/// A follower's run may take twice as long as the leader's, and this much more. The agent's own trial may be ahead of it.
const MARGIN: Duration = Duration::from_secs(3);
/// How long the call to a follower may take besides its run.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the first live follower on which the check does not pass. The leader's run has taken `took`.
///
/// They try one after the other, because some devices only serve one connection at a time.
pub(crate) async fn first_failure(shared: &Shared, request: &HostRequest, took: Duration) -> Option<FollowerFailure> {
    let mut request = HostRequest { is_local: true, ..request.clone() };
    let limit = request.host.check.definition.timeout.duration().min(2 * took + MARGIN);
    request.host.check.definition.timeout = limit.into();
    let (leader, members) = (shared.view().leader, (shared.config.members)());
    for server in shared.config.consensus.configuration().0 {
        let Some(member) = member_of(&server, &members) else { continue };
        if Some(server.address) == leader || member.status != MemberStatus::Alive {
            continue;
        }
        let (has_result, cause) = match timeout(limit + CALL_TIMEOUT, try_on(shared, server.address, &request)).await {
            Ok(Ok(TrialReply { trial, .. })) if trial.status != CRITICAL => continue,
            Ok(Ok(TrialReply { trial, .. })) => (true, trial.output),
            Ok(Err(error)) => (false, format!("it has not run the check: {error}")),
            Err(_) => (false, "that server does not answer".to_owned()),
        };
        return Some(FollowerFailure { server: member.name.clone(), has_result, cause });
    }
    None
}

async fn try_on(shared: &Shared, server: SocketAddr, request: &HostRequest) -> Result<TrialReply, RpcError> {
    let reply = shared.config.pool.call(server, "Watch.Try", &msgpack::to_vec(request)?).await?;
    Ok(msgpack::from_slice(&reply)?)
}

//! Tries a new check on the leader's followers. Otherwise, a missing route would only show at the next election.

use std::{net::SocketAddr, time::Duration};

use agent_base::{
    model::CRITICAL,
    msgpack,
    watched::{HostRequest, TrialReply},
};
use agent_core::pool::MemberStatus;
use agent_rpc::RpcError;
use tokio::time::timeout;

use crate::{leader::autopilot::member_of, server::Shared};

/// How much longer than the leader a follower may need.
const MARGIN: Duration = Duration::from_secs(3);

/// Returns the name of the first live follower on which the check does not pass, and the cause. The leader has needed `took`.
///
/// They try one after the other, because some devices only serve one connection at a time.
pub(crate) async fn first_failure(shared: &Shared, request: &HostRequest, took: Duration) -> Option<(String, String)> {
    let request = HostRequest { is_local: true, ..request.clone() };
    let (leader, members) = (shared.view().leader, (shared.config.members)());
    for server in shared.config.consensus.configuration().0 {
        let Some(member) = member_of(&server, &members) else { continue };
        if Some(server.address) == leader || member.status != MemberStatus::Alive {
            continue;
        }
        let cause = match timeout(took + MARGIN, try_on(shared, server.address, &request)).await {
            Ok(Ok(TrialReply { trial, .. })) if trial.status != CRITICAL => continue,
            Ok(Ok(TrialReply { trial, .. })) => trial.output,
            Ok(Err(error)) => format!("it has not run the check: {error}"),
            Err(_) => format!("no result within {} s", (took + MARGIN).as_secs()),
        };
        return Some((member.name.clone(), cause));
    }
    None
}

async fn try_on(shared: &Shared, server: SocketAddr, request: &HostRequest) -> Result<TrialReply, RpcError> {
    let reply = shared.config.pool.call(server, "Watch.Try", &msgpack::to_vec(request)?).await?;
    Ok(msgpack::from_slice(&reply)?)
}

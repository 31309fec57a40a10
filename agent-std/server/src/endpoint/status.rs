//! `Status`: the state of the servers. These methods need no rights.

use agent_base::{
    go_duration,
    model::{DcRequest, Empty, MemberReply, Nanos, RaftStats, TimeReply, TokenIndexReply},
    time::unix_millis,
};

use agent_rpc::RpcError;

use super::{Call, CallResult, Reply};
use crate::server::{CallError, Freshness};

pub(super) fn ping() -> CallResult {
    Ok(Reply::new(Empty {}))
}

/// Returns the leader's address as `ip:port`, or an empty text if there is no leader.
pub(super) async fn leader(call: Call<'_>) -> CallResult {
    let args: DcRequest = call.decode()?;
    let local = || async move {
        Ok(Reply::new(call.shared.view().leader.map(|leader| leader.to_string()).unwrap_or_default()))
    };
    call.shared.answer(&args.datacenter, Freshness::Stale, call.method, call.args, local).await
}

pub(super) async fn peers(call: Call<'_>) -> CallResult {
    let args: DcRequest = call.decode()?;
    let local = || async move {
        let (servers, _) = call.shared.config.consensus.configuration();
        let peers: Vec<String> = servers.iter().map(|server| server.address.to_string()).collect();
        Ok(Reply::new(peers))
    };
    call.shared.answer(&args.datacenter, Freshness::Stale, call.method, call.args, local).await
}

pub(super) fn raft_stats(call: Call<'_>) -> CallResult {
    let view = call.shared.view();
    let last_contact = match view.last_contact {
        _ if view.is_leader => "0".into(),
        Some(time) => go_duration::format_duration(Nanos::from(time)),
        None => "never".into(),
    };
    Ok(Reply::new(RaftStats { last_contact, last_index: view.last_index, last_term: view.last_term }))
}

/// Returns this server's own record in the LAN pool. Other servers believe it instead of gossip.
pub(super) fn member(call: Call<'_>) -> CallResult {
    let own = (call.shared.config.own_member)().ok_or_else(|| CallError::refused("this server is starting"))?;
    Ok(Reply::new(MemberReply::from(own)))
}

/// Returns this server's clock, and how far it knows the history to be recorded.
pub(super) fn time(call: Call<'_>) -> CallResult {
    Ok(Reply::new(TimeReply { unix_millis: unix_millis(), recorded: call.shared.recorded() }))
}

/// Returns the index up to which a server must have applied the log before it may call a token unknown.
pub(super) async fn token_index(call: Call<'_>) -> CallResult {
    let args: DcRequest = call.decode()?;
    let local = || async move {
        call.shared.may_read(Freshness::Default).await?;
        if !call.shared.config.acls.as_ref().is_some_and(|acls| acls.is_complete()) {
            return Err(CallError::from(RpcError::endpoint("the ACL tokens have not been replicated yet")).into());
        }
        Ok(Reply::new(TokenIndexReply { index: call.shared.view().applied_index }))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

//! `Operator`: manages the servers.

use agent_core::pool::MemberStatus;
use agent_store::raft::Suffrage;

use super::*;
use crate::leader::autopilot::member_of;

/// How long a server that has handed over leadership waits to hear from its successor.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

fn operator_read(call: &Call<'_>, token: &str) -> Result<(), CallError> {
    call.require(token, Access::Read, Resource::Operator)
}

pub(super) async fn raft_get_configuration(call: Call<'_>) -> CallResult {
    let args: &DcRequest = &call.decode()?;
    let freshness = Freshness::of(&args.options);
    let local = || async move {
        operator_read(&call, &args.options.token)?;
        call.shared.may_read(freshness).await?;
        let leader = call.shared.view().leader;
        let (servers, _) = call.shared.config.consensus.configuration();
        let row = |server: agent_store::raft::Server| RaftServer {
            leader: leader == Some(server.address),
            address: server.address.to_string(),
            id: server.id,
            node: server.name,
            protocol_version: "3".into(),
            voter: server.suffrage == Suffrage::Voter,
        };
        let servers = Some(servers.into_iter().map(row).collect());
        let restored_index = Some(call.shared.config.store.state().restored_index()).filter(|index| *index > 0);
        // Consul 1.8.7 always returns the index 0.
        Ok(Reply::new(RaftConfigurationReply { servers, index: 0, restored_index }))
    };
    call.shared.answer(&args.datacenter, freshness, call.method, call.args, local).await
}

pub(super) async fn raft_remove_peer(call: Call<'_>) -> CallResult {
    let args: &RaftRemovePeerRequest = &call.decode()?;
    let local = || async move {
        call.require(&args.token, Access::Write, Resource::Operator)?;
        let (servers, _) = call.shared.config.consensus.configuration();
        let by_id = !args.id.is_empty();
        let wanted = |server: &&agent_store::raft::Server| match by_id {
            true => server.id.eq_ignore_ascii_case(&args.id),
            false => server.address.to_string() == args.address,
        };
        let Some(server) = servers.iter().find(wanted) else {
            let (what, text) = if by_id { ("id", &args.id) } else { ("address", &args.address) };
            let text = format!("{what} {text:?} was not found in the Raft configuration");
            return Err(CallError::refused(text).into());
        };
        log::info!("server {} ({}) is removed by request", server.name, server.address);
        call.shared.config.consensus.remove_server(&server.id).await?;
        if is_dead(call.shared, server) {
            let request = DeregisterRequest { node: server.name.clone(), ..DeregisterRequest::default() };
            call.shared.propose(Command::Deregister(request)).await?;
        }
        Ok(Reply::new(Empty {}))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

/// Whether the catalog has a server as failed, and gossip does not know better.
fn is_dead(shared: &Shared, server: &agent_store::raft::Server) -> bool {
    let state = shared.config.store.state();
    let health = state.node_by_id(&server.id).and_then(|entry| entry.checks.get(SERF_HEALTH));
    health.is_some_and(|check| check.status() == CRITICAL)
        && member_of(server, &(shared.config.members)()).is_none_or(|member| member.status != MemberStatus::Alive)
}

/// Hands leadership to another server. The reply is the name of the new leader.
pub(super) async fn raft_transfer_leader(call: Call<'_>) -> CallResult {
    let args: &RaftRemovePeerRequest = &call.decode()?;
    let local = || async move {
        call.require(&args.token, Access::Write, Resource::Operator)?;
        let consensus = &call.shared.config.consensus;
        let (servers, _) = consensus.configuration();
        let leader = || servers.iter().find(|server| Some(server.address) == consensus.view().leader);
        let target = servers.iter().find(|server| server.id.eq_ignore_ascii_case(&args.id) || server.name == args.id);
        let members = (call.shared.config.members)();
        let has_failed = |server| member_of(server, &members).is_some_and(|it| it.status != MemberStatus::Alive);
        let why = match target {
            None if !args.id.is_empty() => "was not found in the Raft configuration",
            Some(server) if leader() == target => return Ok(Reply::new(server.name.clone())),
            Some(server) if server.suffrage != Suffrage::Voter => "is no voter",
            Some(server) if has_failed(server) => "is not alive",
            _ => "",
        };
        if !why.is_empty() {
            return Err(CallError::refused(format!("id {:?} {why}", args.id)).into());
        }
        log::info!("leadership is transferred by request");
        let (before, term) = (leader(), consensus.view().term);
        consensus.transfer_leadership(target.map(|server| server.id.as_str())).await?;
        let elected = async {
            loop {
                let view = consensus.view();
                // The view may still be that from before the transfer.
                if let Some(leader) = leader().filter(|_| view.term > term) {
                    return leader;
                }
                consensus.leadership_change(&view).await;
            }
        };
        match tokio::time::timeout(ELECTION_TIMEOUT, elected).await {
            Ok(new) if Some(new) != before && target.is_none_or(|target| target == new) => {
                Ok(Reply::new(new.name.clone()))
            }
            Ok(new) => Err(CallError::refused(format!("the transfer has failed, and {:?} leads now", new.name)).into()),
            Err(_) => Err(CallError::refused("this server has stepped down, but no other one leads yet").into()),
        }
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

pub(super) async fn autopilot_get(call: Call<'_>) -> CallResult {
    let args: &DcRequest = &call.decode()?;
    let freshness = Freshness::of(&args.options);
    let local = || async move {
        operator_read(&call, &args.options.token)?;
        call.shared.may_read(freshness).await?;
        Ok(Reply::new(call.shared.config.store.state().autopilot()))
    };
    call.shared.answer(&args.datacenter, freshness, call.method, call.args, local).await
}

pub(super) async fn autopilot_set(call: Call<'_>) -> CallResult {
    let args: &AutopilotRequest = &call.decode()?;
    let local = || async move {
        call.require(&args.token, Access::Write, Resource::Operator)?;
        let outcome = call.shared.propose(Command::Autopilot(args.clone())).await?;
        Ok(Reply::new(outcome.done))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

/// Returns what the leader last found out about the servers, see [`crate::leader`].
pub(super) async fn server_health(call: Call<'_>) -> CallResult {
    let args: &DcRequest = &call.decode()?;
    let local = || async move {
        operator_read(&call, &args.options.token)?;
        call.shared.may_read(Freshness::Default).await?;
        Ok(Reply::new(call.shared.server_health()))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

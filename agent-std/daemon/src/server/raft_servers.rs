//! Keeps raft's configuration in step with the gossip pool: adds servers that join, and removes those that have left.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use agent_base::{
    member::MemberInfo,
    model::{DcRequest, QueryOptions, RaftConfigurationReply, RaftRemovePeerRequest, RaftServer},
};
use agent_config::{Settings, secret::Secret};
use agent_core::pool::MemberStatus;
use agent_rpc::{self, Pool, RpcError, ServerInfo};
use agent_server::{leader, server::Server};
use agent_store::raft::{self, ProposeError, Raft, Role, Suffrage};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, timeout},
};

use super::{begins_alone, bootstrap_expect::ExpectedServers};
use crate::{
    driver::{AgentKind, Handle},
    members::{Members, rpc_address},
    wan::Wan,
};

mod replaced;

/// How often a server compares raft's configuration with the pool.
pub(super) const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for another server to say which servers are in its cluster.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Time until a server that asked for its removal asks again.
const REMOVAL_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps raft's configuration in step with the pool. If `may_begin` is true and there is no cluster yet, bootstraps one
/// first. Then adds servers that join, and removes those that have left.
#[allow(clippy::too_many_arguments, reason = "it is called in one place only")]
pub(super) async fn follow_pool(
    config: Arc<Settings>,
    (own, token): (raft::Server, watch::Receiver<Secret>),
    may_begin: bool,
    raft: Raft,
    members: Members,
    pools: (Handle<AgentKind>, Option<Wan>),
    server: Server,
    mut servers: watch::Receiver<Vec<ServerInfo>>,
) {
    let mut stability = leader::Stability::default();
    let mut tick = interval(COMPARE_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let alone = begins_alone(&config);
    let mut expected = ExpectedServers::default();
    let mut complaint = String::new();
    let split = crate::announcer::Announcer::new(&pools.0);
    let mut leadership = raft.leader_changes();
    loop {
        // A follower only waits for changes, because the leader makes the changes to the configuration.
        let follows = !raft.servers().is_empty() && raft.status().role != Role::Leader;
        tokio::select! {
            _ = tick.tick(), if !follows => {}
            changed = servers.changed() => if changed.is_err() { return },
            changed = leadership.changed() => if changed.is_err() { return },
        }
        let known = raft.servers();
        if known.is_empty() {
            let first = match alone {
                _ if !may_begin => None,
                true => Some(vec![own.clone()]),
                false => expected.first_configuration(&config, &own, &members, server.pool()).await,
            };
            if let Some(first) = first {
                log::info!("bootstrapping the cluster with {} servers", first.len());
                if let Err(error) = raft.bootstrap(first).await {
                    log::warn!("bootstrap: {error}");
                }
            }
        } else if raft.status().role != Role::Leader {
            // The next leader makes its own observations.
            stability = leader::Stability::default();
            split.set(None).await;
        } else {
            let (autopilot, health) = (server.store().state().autopilot(), server.server_health());
            let span = autopilot.server_stabilization_time.duration();
            let stable = stability.update(&health, Instant::now(), span);
            let succession = leader::succession(&health, &stable, &autopilot);
            if let Err(error) = promote(&raft, &stable, succession).await {
                log::warn!("raft configuration: {error}");
            }
            if autopilot.cleanup_dead_servers {
                replaced::remove(&server, &pools, &known, &raft.servers(), usize::from(config.bootstrap_expect)).await;
            }
            let secret = token.borrow().clone();
            let (welcome, strangers) = newcomers(&config, &own, &secret, &raft, &members, server.pool()).await;
            let text = strangers.join(", ");
            if !text.is_empty() && text != complaint {
                log::error!(
                    "{text}: in this pool, but in a cluster other than that of {}, and so not joined. Stop the servers of one \
                     of them, and start those again without `bootstrap` and with an empty data_dir",
                    own.name
                );
            }
            split.set((!text.is_empty()).then_some(agent_health::Announced::Split)).await;
            complaint = text;
            for server in turned_into_clients(&known, &members.records()) {
                log::info!("removing server {}: it is a client now", server.name);
                if let Err(error) = raft.remove_server(&server.id).await {
                    log::warn!("raft configuration: {}: {error}", server.name);
                }
            }
            // Handle known servers first. If one of them has moved, a new server at its old address must not be
            // mistaken for its successor.
            let is_new =
                |member: &MemberInfo| !member.tags.iter().any(|(tag, id)| tag == "id" && known.by_id(id).is_some());
            let mut records = without_old_names(members.records());
            records.sort_by_key(is_new);
            for member in records {
                // This also skips new servers that have appeared since we asked them for their clusters.
                if is_new(&member) && member.status == MemberStatus::Alive && !welcome.contains(&member.name) {
                    continue;
                }
                let info = MemberInfo {
                    name: member.name,
                    address: member.address,
                    tags: member.tags,
                    status: member.status,
                    vsn: member.vsn,
                };
                if let Err(error) = fit(&config, &raft, &own, &info).await {
                    log::warn!("raft configuration: {}: {error}", info.name);
                }
            }
        }
    }
}

/// Returns the servers among `members`. If a server has come back under another name, its old name is still listed as
/// left. Such a record is left out, because the server itself has not left.
fn without_old_names(mut members: Vec<MemberInfo>) -> Vec<MemberInfo> {
    members.retain(MemberInfo::is_server);
    let id = |member: &MemberInfo| member.tag("id").unwrap_or_default().to_ascii_lowercase();
    let stay: Vec<String> = members.iter().filter(|member| member.status != MemberStatus::Left).map(id).collect();
    members.retain(|member| member.status != MemberStatus::Left || !stay.contains(&id(member)));
    members
}

/// Returns the servers in raft's configuration whose agents run as clients now. Such a server never leaves the pool,
/// and would count as a failed voter for ever.
fn turned_into_clients(known: &raft::Servers, members: &[MemberInfo]) -> Vec<raft::Server> {
    let is_server = |server: &raft::Server, member: &MemberInfo| {
        member.is_server()
            && member.status != MemberStatus::Left
            && member.tag("id").is_some_and(|id| id.eq_ignore_ascii_case(&server.id))
    };
    // With a new data directory, a client has another ID than the server before, but still its name.
    let is_client = |server: &raft::Server, member: &MemberInfo| {
        member.tag("role") == Some("node")
            && member.status == MemberStatus::Alive
            && (member.name == server.name || member.tag("id").is_some_and(|id| id.eq_ignore_ascii_case(&server.id)))
    };
    let is_gone = |server: &&raft::Server| {
        members.iter().any(|member| is_client(server, member))
            && !members.iter().any(|member| is_server(server, member))
    };
    known.iter().filter(is_gone).cloned().collect()
}

/// Asks for the removal of this server if it has lost entries that other servers rely on, for example because its disk
/// was replaced. The leader then adds it again. With ACLs, `token` or requests without a token must be allowed to do
/// this.
pub(super) async fn rejoin_after_data_loss(
    own: raft::Server,
    token: watch::Receiver<Secret>,
    raft: Raft,
    members: Members,
    server: Server,
) {
    while raft.has_lost_entries().await.is_ok() {
        let secret = token.borrow().clone();
        for other in members.servers(server.datacenter()).iter().filter(|other| other.name != own.name) {
            let Some(address) = rpc_address(other) else { continue };
            match ask_for_removal(&own, &secret, &server, address).await {
                Ok(()) => break,
                Err(error) => log::warn!("{} did not have this server removed: {error}", other.name),
            }
        }
        tokio::time::sleep(REMOVAL_RETRY_INTERVAL).await;
    }
}

/// Asks the server at `address` to have `own` removed. Tries this without a token first, because ACLs that allow by
/// default may refuse a token that they do not know.
async fn ask_for_removal(
    own: &raft::Server,
    token: &Secret,
    server: &Server,
    address: SocketAddr,
) -> Result<(), RpcError> {
    let mut answer = Ok(());
    for token in ["", token.expose()] {
        let (datacenter, token) = (server.datacenter().to_owned(), token.to_owned());
        let request = RaftRemovePeerRequest { id: own.id.clone(), datacenter, token, ..<_>::default() };
        let args = agent_base::msgpack::to_vec(&request)?;
        answer = server.pool().call(address, "Operator.RaftRemovePeerByID", &args).await.map(drop);
        if !answer.as_ref().is_err_and(agent_rpc::RpcError::is_denied) {
            break;
        }
    }
    answer
}

/// Returns the names of live servers that raft does not know, in two lists: those that may be added, and those that
/// belong to another cluster. The latter must not be added, because one of the two clusters would lose what it has
/// acknowledged. Neither list has servers that may still bootstrap a cluster, or those that do not answer.
async fn newcomers(
    config: &Settings,
    own: &raft::Server,
    token: &Secret,
    raft: &Raft,
    members: &Members,
    pool: &Pool,
) -> (Vec<String>, Vec<String>) {
    let (ours, mut welcome, mut strangers) = (raft.servers(), Vec::new(), Vec::new());
    for member in members.servers(&config.datacenter) {
        let (Some(id), Some(address)) = (member.tag("id"), rpc_address(&member)) else { continue };
        if ours.by_id(id).is_some() {
            continue;
        }
        let Some(theirs) = cluster_of(pool, &config.datacenter, token, address).await else { continue };
        if theirs.iter().any(|server| server.id.is_empty()) {
            let hint = "if it was in this cluster before, it returns once acl.tokens.agent allows operator = \"read\"";
            strangers.push(format!("{} ({hint})", member.name));
            continue;
        }
        // A server that lists another one of ours was in this cluster before. But if its cluster has another leader,
        // the two clusters only have a server in common.
        let is_ours = theirs.iter().any(|server| server.id != id && ours.by_id(&server.id).is_some())
            && !theirs.iter().any(|server| server.leader && server.id != own.id);
        if is_ours || (theirs.is_empty() && member.tag("bootstrap").is_none()) {
            welcome.push(member.name);
        } else if !theirs.is_empty() {
            strangers.push(member.name);
        }
    }
    (welcome, strangers)
}

/// Asks the server at `address` for the servers of its cluster, including itself. The list is empty if it belongs to no
/// cluster. If ACLs hide the configuration from this server, the list has only addresses. Returns `None` if there is no
/// answer.
pub(super) async fn cluster_of(
    pool: &Pool,
    datacenter: &str,
    token: &Secret,
    address: SocketAddr,
) -> Option<Vec<RaftServer>> {
    timeout(PEER_TIMEOUT, ask_for_cluster(pool, datacenter, token, address)).await.ok()?
}

async fn ask_for_cluster(
    pool: &Pool,
    datacenter: &str,
    token: &Secret,
    address: SocketAddr,
) -> Option<Vec<RaftServer>> {
    let args = |token: &str| {
        let options = QueryOptions { allow_stale: true, token: token.to_owned(), ..<_>::default() };
        let request = DcRequest { datacenter: datacenter.to_owned(), options, ..<_>::default() };
        agent_base::msgpack::to_vec(&request).ok()
    };
    // Try this without a token first. A server that does not know ours refuses it, even if its ACLs allow everything by
    // default.
    for token in ["", token.expose()] {
        match pool.call(address, "Operator.RaftGetConfiguration", &args(token)?).await {
            Ok(reply) => {
                let reply: RaftConfigurationReply = agent_base::msgpack::from_slice(&reply).ok()?;
                return Some(reply.servers.unwrap_or_default());
            }
            Err(error) if error.is_denied() => {}
            Err(_) => return None,
        }
    }
    // This needs no rights.
    let reply = pool.call(address, "Status.Peers", &args("")?).await.ok()?;
    let peers: Option<Vec<String>> = agent_base::msgpack::from_slice(&reply).ok()?;
    let server = |address| RaftServer { address, ..<_>::default() };
    Some(peers.unwrap_or_default().into_iter().map(server).collect())
}

/// Gives a vote to servers that were added without one when they have been healthy for `ServerStabilizationTime`, as in
/// Consul. Raft itself waits until they have caught up. If a voter has failed, its successor gets the vote at once.
async fn promote(raft: &Raft, stable: &[String], succession: Vec<(String, String)>) -> Result<(), ProposeError> {
    let servers = raft.servers();
    let (mut gone, mut put) = (Vec::new(), Vec::new());
    // The health data may be older than our last changes, so check again that the servers are still as expected.
    for (old, new) in succession {
        if let (Some(old), Some(new)) = (servers.by_id(&old), servers.by_id(&new))
            && (old.suffrage, new.suffrage) == (Suffrage::Voter, Suffrage::NonVoter)
        {
            log::info!("server {} has failed, {} takes its place", old.name, new.name);
            gone.push(old.id.clone());
            put.push(raft::Server { suffrage: Suffrage::Voter, ..new.clone() });
        }
    }
    if !gone.is_empty() {
        return raft.replace_servers(gone, put).await;
    }
    for server in servers.iter() {
        if server.suffrage == Suffrage::NonVoter && stable.iter().any(|id| id.eq_ignore_ascii_case(&server.id)) {
            log::info!("server {} is stable, it may vote", server.name);
            raft.add_server(raft::Server { suffrage: Suffrage::Staging, ..server.clone() }).await?;
        }
    }
    Ok(())
}

/// Adds a live server to raft's configuration, or removes one that has left. Does nothing if the configuration is
/// already up to date.
async fn fit(config: &Settings, raft: &Raft, own: &raft::Server, member: &MemberInfo) -> Result<(), ProposeError> {
    if !member.is_server() || member.tag("dc") != Some(&config.datacenter) {
        return Ok(());
    }
    let (Some(id), Some(address)) = (member.tag("id"), rpc_address(member)) else { return Ok(()) };
    let servers = raft.servers();
    let known = servers.by_id(id);
    match member.status {
        MemberStatus::Alive if known.is_none_or(|known| known.address != address || known.name != member.name) => {
            log::info!("adding server {} at {address}", member.name);
            let suffrage = known.map_or(Suffrage::NonVoter, |known| known.suffrage);
            let server = raft::Server { id: id.to_owned(), name: member.name.clone(), address, suffrage };
            // Two members never share a name or an address. If an entry has one of those of a new server, that server
            // came back without its data and with a new ID, and the entry's ID is obsolete.
            let is_old = |other: &&raft::Server| other.address == address || other.name == member.name;
            match servers.iter().find(|other| known.is_none() && is_old(other)) {
                Some(old) => {
                    log::info!("server {} takes the place of {} at {}", member.name, old.id, old.address);
                    raft.replace_servers(vec![old.id.clone()], vec![server]).await
                }
                None => raft.add_server(server).await,
            }
        }
        MemberStatus::Left if known.is_some() && id != own.id => {
            log::info!("removing server {}: it has left", member.name);
            raft.remove_server(id).await
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use agent_server::{fake_consensus, listener};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn without_rights_a_server_still_learns_whether_another_one_has_a_cluster() {
        let (server, consensus) = fake_consensus::server();
        let server = fake_consensus::guarded_by(&server, Arc::new(fake_consensus::Mine));
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = port.local_addr().unwrap();
        let serving = tokio::spawn(listener::serve(port, server, agent_config::RpcLimits::default(), <_>::default()));
        let (pool, token) = (Pool::default(), Secret::new("unknown there"));
        let only_address = RaftServer { address: "127.0.0.1:8300".into(), ..<_>::default() };
        assert_eq!(cluster_of(&pool, "dc1", &token, address).await, Some(vec![only_address]));
        consensus.has_begun.store(false, Ordering::Relaxed);
        assert_eq!(cluster_of(&pool, "dc1", &token, address).await, Some(Vec::new()));
        serving.abort();
    }

    fn member(role: &str, name: &str, id: &str, status: MemberStatus) -> MemberInfo {
        MemberInfo {
            name: name.into(),
            address: ([10, 0, 0, 1], 8301).into(),
            status,
            tags: vec![("role".into(), role.into()), ("id".into(), id.into())],
            vsn: [1, 5, 2, 2, 5, 4],
        }
    }

    #[test]
    fn a_server_whose_agent_is_a_client_now_is_found() {
        let address = ([10, 0, 0, 1], 8300).into();
        let server =
            |id: &str| raft::Server { id: id.into(), name: format!("s-{id}"), address, suffrage: Suffrage::Voter };
        let known = raft::Servers::new(["a", "b", "c", "d", "e"].map(server));
        let all = [
            member("consul", "s-a", "a", MemberStatus::Alive),
            member("node", "s-b", "B", MemberStatus::Alive),
            member("node", "s-c", "new", MemberStatus::Alive),
            // This agent was a client under its former name.
            member("consul", "s-d", "d", MemberStatus::Failed),
            member("node", "old", "d", MemberStatus::Alive),
            member("node", "s-e", "e", MemberStatus::Left),
        ];
        let mut names: Vec<String> = turned_into_clients(&known, &all).into_iter().map(|server| server.name).collect();
        names.sort();
        assert_eq!(names, ["s-b", "s-c"]);
    }

    #[test]
    fn a_server_that_changed_its_name_is_not_gone() {
        let member = |name: &str, id: &str, status| MemberInfo {
            name: name.into(),
            address: ([10, 0, 0, 1], 8301).into(),
            status,
            tags: vec![("role".into(), "consul".into()), ("id".into(), id.into())],
            vsn: [1, 5, 2, 2, 5, 4],
        };
        let left = MemberStatus::Left;
        for status in [MemberStatus::Alive, MemberStatus::Failed] {
            let all = vec![member("old", "a", left), member("new", "A", status), member("gone", "b", left)];
            let names: Vec<String> = without_old_names(all).into_iter().map(|member| member.name).collect();
            assert_eq!(names, ["new", "gone"]);
        }
    }
}

//! A copy of the member table for the other parts of the process. It follows the driver's notices. On a server, it
//! has only those records of servers that [`proof`] accepts.

mod observed;
mod proof;

use std::{
    collections::{BTreeMap, HashSet},
    net::SocketAddr,
    sync::{Arc, RwLock},
    time::Instant,
};

use agent_base::{
    member::MemberInfo,
    sync::{read_lock, write_lock},
};
use agent_core::pool::{MemberChange, MemberStatus};
use agent_health::{Denied, Finding, ProblemKind};
use agent_rpc::ServerInfo;
use agent_server::leader::{Conflict, MemberNews};
use agent_store::{
    raft,
    state::{NodeEntry, State},
};
use tokio::sync::{broadcast::error::RecvError, mpsc, watch};

use self::observed::Troubles;
pub use self::proof::Proofs;
use crate::driver::{AgentKind, Handle, Machine as _, MachineKind, Notice};

/// What has happened to a member, and its record after that.
type Change = (MemberChange, MemberInfo);

/// A copy of the member table. Cheap to clone.
#[derive(Clone, Default)]
pub struct Members {
    table: Arc<RwLock<BTreeMap<String, MemberInfo>>>,
    troubles: Arc<RwLock<Troubles>>,
    /// The claims about servers that the table does not follow.
    unproved: Arc<RwLock<Vec<Finding>>>,
    /// The voters in raft's configuration. Empty on a client, and on a server that belongs to no cluster yet.
    voters: Arc<RwLock<Vec<raft::Server>>>,
}

impl Members {
    /// Returns all members in the form that the leader's tasks need.
    pub fn records(&self) -> Vec<MemberInfo> {
        self.read().values().cloned().collect()
    }

    /// Returns the member with this name.
    pub fn get(&self, name: &str) -> Option<MemberInfo> {
        self.read().get(name).cloned()
    }

    /// Returns a finding for each lasting claim about a server that has no proof.
    pub fn unproved(&self) -> Vec<Finding> {
        read_lock(&self.unproved).clone()
    }

    /// Returns a finding for each member that the leader keeps from the node that it claims, if ACLs are on.
    pub fn conflicts(&self, state: &State, find: fn(&MemberInfo, &State) -> Option<Conflict>) -> Vec<Finding> {
        let finding = |member: &MemberInfo| {
            let conflict = find(member, state)?;
            let is_there = |entry: &NodeEntry| entry.node.address == member.address.ip().to_string();
            let text = match member.status {
                MemberStatus::Alive => conflict.text(member),
                // It may have registered services there, and nothing else shows that they are gone.
                MemberStatus::Failed if conflict == Conflict::Name && state.node(&member.name).is_some_and(is_there) => {
                    "an agent with this node's name and address has failed, but DNS still returns the node, because it was \
                     registered without an agent. Give the agent a token that may write it, or `force-leave` the agent"
                        .to_owned()
                }
                _ => return None,
            };
            Some(Finding::new(ProblemKind::Gossip, &member.name, text))
        };
        self.read().values().filter_map(finding).collect()
    }

    /// Ends the problems that this agent has seen of a member. If it is gone, those with its ID have no twin any more.
    fn end_troubles(&self, member: &MemberInfo) {
        let id = member.tag("id").filter(|_| member.status != MemberStatus::Alive);
        let is_twin = |name: &str| id.is_some() && self.get(name).is_some_and(|other| other.tag("id") == id);
        let mut ended = read_lock(&self.troubles).members();
        ended.retain(|name| *name == member.name || is_twin(name));
        ended.iter().for_each(|name| write_lock(&self.troubles).end(name));
    }

    fn set_unproved(&self, findings: Vec<Finding>) {
        *write_lock(&self.unproved) = findings;
    }

    /// Returns the live servers of `datacenter`.
    pub fn servers(&self, datacenter: &str) -> Vec<MemberInfo> {
        let alive = |member: &&MemberInfo| member.status == MemberStatus::Alive;
        self.read().values().filter(|member| is_server(member, datacenter)).filter(alive).cloned().collect()
    }

    /// Returns the members whose gateways for devices the servers refuse.
    pub fn powerless_gateways(&self) -> HashSet<String> {
        let is_powerless = |member: &&MemberInfo| Denied::of(member).is_some_and(|denied| denied.gateway);
        self.read().values().filter(is_powerless).map(|member| member.name.clone()).collect()
    }

    /// Returns the servers of `datacenter` with this status that [may be voters](Self::may_be_voter).
    pub fn voters(&self, datacenter: &str, status: MemberStatus) -> Vec<MemberInfo> {
        let is_wanted = |it: &&MemberInfo| it.status == status && is_server(it, datacenter) && self.may_be_voter(it);
        self.read().values().filter(is_wanted).cloned().collect()
    }

    /// Whether a voter has the ID, name and address of this member, or this agent knows no voters. Any holder of the gossip
    /// key can join with the tags of a server.
    pub fn may_be_voter(&self, member: &MemberInfo) -> bool {
        let voters = read_lock(&self.voters);
        let is_it = |voter: &raft::Server| {
            voter.name == member.name
                && Some(voter.address) == rpc_address(member)
                && member.tag("id").is_some_and(|id| id.eq_ignore_ascii_case(&voter.id))
        };
        voters.is_empty() || voters.iter().any(is_it)
    }

    /// Takes the voters from raft's configuration.
    pub fn set_voters(&self, servers: &raft::Servers) {
        let voters = servers.iter().filter(|server| server.suffrage == raft::Suffrage::Voter).cloned().collect();
        *write_lock(&self.voters) = voters;
    }

    /// Returns the findings of all members.
    pub fn findings(&self) -> Vec<Finding> {
        self.read().values().flat_map(|member| self.findings_of(member)).collect()
    }

    /// Returns what this agent has seen of a member, and what the member announces while it is alive.
    pub fn findings_of(&self, member: &MemberInfo) -> Vec<Finding> {
        let seen = read_lock(&self.troubles).of(Instant::now(), &member.name);
        let seen = (!seen.is_empty()).then(|| Finding::new(ProblemKind::Gossip, &member.name, seen));
        let announced = member.tags.iter().filter(|_| member.status == MemberStatus::Alive);
        let announced = Finding::announced(
            &member.name,
            announced.map(|(tag, value)| (tag.as_str(), value.as_str())),
            self.may_be_voter(member),
        );
        seen.into_iter().chain(announced).collect()
    }

    /// Returns the number of live members.
    pub fn alive(&self) -> usize {
        self.read().values().filter(|member| member.status == MemberStatus::Alive).count()
    }

    /// Returns the name of the server with this address for RPC.
    pub fn server_at(&self, address: SocketAddr) -> Option<String> {
        self.read().values().find(|member| rpc_address(member) == Some(address)).map(|member| member.name.clone())
    }

    /// True when a member with that address is a server.
    pub fn is_server_address(&self, ip: std::net::IpAddr) -> bool {
        self.read().values().any(|member| member.address.ip() == ip && member.is_server())
    }

    fn read(&self) -> std::sync::RwLockReadGuard<'_, BTreeMap<String, MemberInfo>> {
        read_lock(&self.table)
    }

    /// Whether the table has this member as alive, with the same address.
    fn has(&self, member: &MemberInfo) -> bool {
        let known = self.read();
        let known = known.get(&member.name).filter(|known| known.status == MemberStatus::Alive);
        known.is_some_and(|known| known.address == member.address)
    }

    /// Returns the changes that lead to `all`. Those in `claimed` have changed in gossip, but not in the table.
    fn changes_to<'a>(&self, all: Vec<MemberInfo>, claimed: impl Iterator<Item = &'a MemberInfo>) -> Vec<Change> {
        let mut before = self.read().clone();
        before.extend(claimed.map(|member| (member.name.clone(), member.clone())));
        let changed = all.into_iter().filter(|member| before.remove(&member.name).as_ref() != Some(member));
        let mut changes: Vec<Change> = changed.map(|member| (MemberChange::Updated, member)).collect();
        changes.extend(before.into_values().map(|member| (MemberChange::Reaped, member)));
        changes
    }

    fn change(&self, change: MemberChange, member: MemberInfo) {
        let mut table = write_lock(&self.table);
        if change == MemberChange::Reaped {
            table.remove(&member.name);
        } else {
            table.insert(member.name.clone(), member);
        }
    }
}

/// True for a server of `datacenter` whose RPC address is known.
fn is_server(member: &MemberInfo, datacenter: &str) -> bool {
    member.is_server() && member.tag("dc") == Some(datacenter) && rpc_address(member).is_some()
}

/// Returns the address for RPC to a server: its gossip address with the port of the tag `port` (gossip.md §10.2).
pub fn rpc_address(member: &MemberInfo) -> Option<SocketAddr> {
    let port = member.tag("port")?.parse().ok().filter(|&port| port != 0)?;
    Some(SocketAddr::new(member.address.ip(), port))
}

/// The names that this agent and its LAN pool have in Consul's log.
#[derive(Clone, Copy)]
struct Names {
    agent: &'static str,
    pool: &'static str,
}

const SERVER: Names = Names { agent: "agent.server", pool: "agent.server.serf.lan" };
const CLIENT: Names = Names { agent: "agent.client", pool: "agent.client.serf.lan" };

impl Names {
    /// Logs what happened to a member, as Consul's agents do.
    fn log(self, change: MemberChange, member: &MemberInfo, datacenter: &str) {
        log_change(self.pool, change, member);
        let Some(address) = rpc_address(member).filter(|_| is_server(member, datacenter)) else { return };
        let what = match (change, self.agent == SERVER.agent) {
            (MemberChange::Joined, true) => "Adding LAN server",
            (MemberChange::Joined, false) => "adding server",
            (MemberChange::Failed | MemberChange::Left, true) => "Removing LAN server",
            (MemberChange::Failed | MemberChange::Left, false) => "removing server",
            (MemberChange::Updated | MemberChange::Reaped, _) => return,
        };
        let name = &member.name;
        log::info!(target: self.agent, "{what}: server=\"{name} (Addr: tcp/{address}) (DC: {datacenter})\"");
    }
}

/// Follows the driver until it stops. Keeps the copy and the list of servers up to date. A server passes its proofs, and
/// the channel to the leader's tasks.
pub async fn follow(
    handle: Handle<AgentKind>,
    members: Members,
    (own_name, datacenter): (String, String),
    servers: watch::Sender<Vec<ServerInfo>>,
    of_server: Option<(Proofs, mpsc::Sender<MemberNews>)>,
) {
    let (mut proofs, news) = of_server.unzip();
    let names = if news.is_some() { SERVER } else { CLIENT };
    let mut notices = handle.subscribe();
    // We have subscribed before we read the table, so that we miss no change.
    let mut lost = true;
    loop {
        if std::mem::take(&mut lost) {
            let Ok(all) = all(&handle).await else { return };
            // At the start, these are the members that joined before this agent, and the agent itself.
            for member in all.iter().filter(|member| member.status == MemberStatus::Alive && !members.has(member)) {
                names.log(MemberChange::Joined, member, &datacenter);
            }
            let mut changes = members.changes_to(all, proofs.iter().flat_map(Proofs::claimed));
            proofs.iter_mut().for_each(|proofs| proofs.screen(&members, &mut changes));
            changes.into_iter().for_each(|(change, member)| members.change(change, member));
            tell(&news, MemberNews::Lagged).await;
        }
        let known = members.servers(&datacenter);
        let info = |member: MemberInfo| Some(ServerInfo { address: rpc_address(&member)?, name: member.name });
        let list: Vec<ServerInfo> = known.into_iter().filter_map(info).collect();
        servers.send_if_modified(|known| {
            let changed = *known != list;
            *known = list;
            changed
        });
        let examined = async {
            match &mut proofs {
                Some(proofs) => proofs.examine(&members).await,
                None => std::future::pending().await,
            }
        };
        let notice = tokio::select! {
            notice = notices.recv() => notice,
            changes = examined => {
                apply(&members, changes, &news).await;
                continue;
            }
        };
        match notice {
            Ok(Notice::Member(change, member)) => {
                // If the member joined while we read the table, this change is in the copy already.
                if change != MemberChange::Joined || !members.has(&member) {
                    names.log(change, &member, &datacenter);
                }
                members.end_troubles(&member);
                let mut changes = vec![(change, member)];
                proofs.iter_mut().for_each(|proofs| proofs.screen(&members, &mut changes));
                apply(&members, changes, &news).await;
            }
            Ok(Notice::Lagged) | Err(RecvError::Lagged(_)) => lost = true,
            // Servers learn about a new leader from raft.
            Ok(Notice::User { name, payload, .. }) if name == "consul:new-leader" && news.is_none() => {
                let leader = String::from_utf8_lossy(&payload);
                log::info!(target: names.agent, "New leader elected: payload={leader}");
            }
            Ok(Notice::Trouble { member, text }) => {
                let mut troubles = write_lock(&members.troubles);
                troubles.begin(Instant::now(), member, text, &own_name);
            }
            Ok(Notice::User { .. } | Notice::Local | Notice::Keys) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// Asks the driver for all members.
pub async fn all<K: MachineKind>(handle: &Handle<K>) -> Result<Vec<MemberInfo>, crate::driver::Stopped> {
    handle.with(|machine, _| machine.pool().members().map(|member| MemberInfo::from(&member)).collect()).await
}

/// Changes the table, and informs the leader's tasks.
async fn apply(members: &Members, changes: Vec<Change>, news: &Option<mpsc::Sender<MemberNews>>) {
    for (change, member) in changes {
        members.change(change, member.clone());
        let reaped = change == MemberChange::Reaped;
        tell(news, if reaped { MemberNews::Reaped(member) } else { MemberNews::Changed(member) }).await;
    }
}

async fn tell(news: &Option<mpsc::Sender<MemberNews>>, what: MemberNews) {
    if let Some(news) = news {
        // The leader's tasks may have ended before this one.
        let _ = news.send(what).await;
    }
}

/// Logs a change of a member with Serf's text. `log` is the name of the pool in the log.
pub fn log_change(log: &str, change: MemberChange, member: &MemberInfo) {
    agent_base::metrics::member_changed(change, &member.name);
    let (name, ip) = (&member.name, member.address.ip());
    match change {
        MemberChange::Joined => log::info!(target: log, "serf: EventMemberJoin: {name} {ip}"),
        MemberChange::Updated => log::info!(target: log, "serf: EventMemberUpdate: {name}"),
        MemberChange::Failed => log::info!(target: log, "serf: EventMemberFailed: {name} {ip}"),
        MemberChange::Left => log::info!(target: log, "serf: EventMemberLeave: {name} {ip}"),
        MemberChange::Reaped => log::info!(target: log, "serf: EventMemberReap: {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Members {
        /// Creates a table with these members.
        pub fn of(members: Vec<MemberInfo>) -> Self {
            let table = Members::default();
            members.into_iter().for_each(|member| table.change(MemberChange::Updated, member));
            table
        }
    }

    #[test]
    fn a_duplicate_id_is_no_problem_once_the_other_member_has_failed() {
        let member = |name: &str, status| MemberInfo {
            name: name.into(),
            address: ([10, 0, 0, 1], 8301).into(),
            tags: vec![("id".into(), "a".into())],
            status,
            vsn: [1, 5, 2, 2, 5, 4],
        };
        let members = Members::of(vec![member("new", MemberStatus::Alive)]);
        members.troubles.write().unwrap().begin(Instant::now(), "new".into(), "has the ID of old".into(), "own");
        for (status, findings) in [(MemberStatus::Alive, 1), (MemberStatus::Failed, 0)] {
            members.end_troubles(&member("old", status));
            assert_eq!(members.findings().len(), findings);
        }
    }

    #[test]
    fn raft_connections_are_accepted_from_servers_only() {
        let member = |number: u8, role: &str| MemberInfo {
            name: format!("n{number}"),
            address: ([10, 0, 0, number], 8301).into(),
            tags: vec![("role".into(), role.into())],
            status: MemberStatus::Alive,
            vsn: [1, 5, 2, 2, 5, 4],
        };
        let members = Members::of(vec![member(1, "consul"), member(2, "node")]);
        let is_allowed = |number: u8| members.is_server_address([10, 0, 0, number].into());
        assert_eq!([1, 2, 3].map(is_allowed), [true, false, false], "a server, a client, nobody");
        assert_eq!(members.alive(), 2);
    }
}

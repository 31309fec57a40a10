//! The problems that gossip and Raft show, and those that a server announces about itself.

use std::{collections::HashSet, sync::Arc, time::Duration};

use agent_base::model::SERF_HEALTH;
use agent_config::Settings;
use agent_core::pool::MemberStatus;
use agent_health::{Announced, Delivery, Finding, ProblemKind};
use agent_server::{
    board_port,
    leader::Conflict,
    server::{Findings, Server},
};
use agent_store::{raft::Raft, state::Store};
use tokio::{sync::watch, time::sleep};

use super::Storage;
use crate::{
    announcer::Announcer,
    disk_probe::DiskState,
    driver::{AgentKind, Handle},
    members::Members,
};

/// Time between two looks at raft.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of looks without a leader that no election explains.
const LOOKS_WITHOUT_LEADER: u32 = 15;

/// Returns the function that gathers the findings of all members, and those of the cluster as a whole.
/// [`Server::findings`] adds those of the store. `of_receivers` has those of the servers whose receivers differ.
pub(super) fn gatherer(
    config: Arc<Settings>,
    raft: Raft,
    store: Arc<Store>,
    members: Members,
    of_receivers: watch::Receiver<Vec<Finding>>,
) -> Findings {
    Arc::new(move || {
        let servers = raft.servers();
        members.set_voters(&servers);
        let mut found = members.findings();
        if raft.status().leader.is_none() {
            // That explains what the other servers announce.
            found.retain(|finding| finding.kind != ProblemKind::Servers);
            found.push(Finding::no_leader());
        }
        if found.iter().any(|finding| finding.kind == ProblemKind::LostData) {
            // That explains why the tokens of agents are unknown, and `acl enable` is not the remedy.
            found.retain(|finding| finding.kind != ProblemKind::Registration);
        }
        // A single server may lead before the table has its first member.
        if members.get(&config.node_name).is_some() {
            found.extend(of_servers(&config, servers.voters(), &members));
        }
        found.extend(of_receivers.borrow().iter().cloned());
        let state = store.state();
        // Gossip says nothing about a remote board, even if it has been a member.
        found.retain(|finding| !agent_server::remote::is_remote(&state, &finding.node));
        let conflicts =
            members.conflicts(&state, if config.acl.enabled { Conflict::of } else { Conflict::without_acls });
        // What such a member announces is not about a node that has no agent.
        let has_no_agent = |name: &&String| state.node(name).is_some_and(|it| !it.checks.contains(SERF_HEALTH));
        let ignored: HashSet<&String> = conflicts.iter().map(|it| &it.node).filter(has_no_agent).collect();
        found.retain(|finding| !ignored.contains(&finding.node));
        found.extend(conflicts);
        found.extend(members.unproved());
        found.extend(super::unreported::findings(&state));
        found
    })
}

/// Finds servers that have left or were forgotten, and servers without a receiver for alerts. `in_raft` is the number of
/// voters in raft's configuration.
fn of_servers(config: &Settings, in_raft: usize, members: &Members) -> Vec<Finding> {
    let alive = members.voters(&config.datacenter, MemberStatus::Alive);
    let announced = alive.iter().filter_map(|server| server.tag("expect")?.parse::<usize>().ok());
    let expected = announced.fold(in_raft.max(config.bootstrap_expect.into()), usize::max);
    let mut found = Vec::new();
    // A server that has failed is a problem of its own.
    let known = alive.len() + members.voters(&config.datacenter, MemberStatus::Failed).len();
    if known < expected {
        let text = format!(
            "the cluster knows only {known} of {expected} expected servers. Start the others, which count once they are \
             voters. If they were removed permanently, repeat `lictor cluster create`, or lower bootstrap_expect"
        );
        found.push(Finding::new(ProblemKind::Servers, "", text));
    }
    let (senders, others): (Vec<_>, Vec<_>) = alive.iter().partition(|server| Delivery::of(server).is_some());
    let text = "no alerts are sent while this server leads: give it the block lictor { notify { … } } of the others";
    let others = others.into_iter().filter(|_| !senders.is_empty());
    found.extend(others.map(|server| Finding::new(ProblemKind::Alerts, &server.name, text)));
    found
}

/// Announces a full or stalled disk, lost data, a lost leader, a closed board port and a wrong clock for as long as they last.
/// In gossip, such a server looks healthy. It also keeps the voters in `members` up to date.
pub(super) async fn announce(
    server: Server,
    raft: Raft,
    members: Members,
    handle: Handle<AgentKind>,
    storage: watch::Receiver<Storage>,
) {
    let announcer = Announcer::new(&handle);
    let mut looks: u32 = 0;
    loop {
        members.set_voters(&raft.servers());
        looks = if raft.status().leader.is_none() { looks.saturating_add(1) } else { 0 };
        let Storage { disk, has_lost_data, .. } = *storage.borrow();
        let disk = match disk {
            DiskState::Stalled => Some(Announced::DiskStalled),
            _ => raft.is_disk_full().then_some(Announced::DiskFull),
        };
        let data = has_lost_data.then_some(Announced::DataLost);
        let leader = (looks >= LOOKS_WITHOUT_LEADER).then_some(Announced::NoLeader);
        let port = board_port::has_failed(&server).then_some(Announced::BoardPortClosed);
        // The clocks of other servers are better evidence than this server's own past.
        let clock = server.clock_error().map(Announced::ClockOff).or_else(crate::latest_time::problem);
        announcer.set([disk, data, leader.or(port), clock].into_iter().flatten()).await;
        sleep(LOOK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use agent_base::member::MemberInfo;
    use agent_config::load::Loaded;
    use agent_store::raft;

    use super::*;

    fn server(number: u8, more: &[(&str, &str)]) -> MemberInfo {
        let id = format!("id-{number}");
        let all = [("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("id", &id), ("expect", "3")];
        MemberInfo {
            name: format!("s{number}"),
            address: ([10, 0, 0, number], 8301).into(),
            tags: more.iter().chain(&all).map(|(tag, value)| ((*tag).into(), (*value).into())).collect(),
            status: MemberStatus::Alive,
            vsn: [1, 5, 2, 2, 5, 4],
        }
    }

    /// Returns the findings if the servers with the numbers up to `voters` are voters, and number 9 has no vote.
    fn found(members: Vec<MemberInfo>, voters: u8) -> Vec<(ProblemKind, String)> {
        let config = Loaded::from_json(serde_json::json!({"bind_addr": "127.0.0.1"})).unwrap();
        let (config, members) = (Settings::resolve(config, true).unwrap(), Members::of(members));
        members.set_voters(&raft::Servers::new((1..=voters).chain([9]).map(|number| raft::Server {
            id: format!("ID-{number}"),
            name: format!("s{number}"),
            address: ([10, 0, 0, number], 8300).into(),
            suffrage: if number == 9 { raft::Suffrage::NonVoter } else { raft::Suffrage::Voter },
        })));
        let found = [members.findings(), of_servers(&config, voters.into(), &members)].concat();
        found.into_iter().map(|finding| (finding.kind, finding.node)).collect()
    }

    #[test]
    fn servers_that_are_gone_or_have_no_receiver_are_findings() {
        let kinds = |status: MemberStatus, senders: u8| {
            let server = |number| server(number, if number <= senders { &[("notify", "1")] } else { &[] });
            let voters = if status == MemberStatus::Left { 2 } else { 3 };
            found(vec![server(1), server(2), MemberInfo { status, ..server(3) }], voters)
        };
        assert_eq!(
            [kinds(MemberStatus::Alive, 0), kinds(MemberStatus::Alive, 3), kinds(MemberStatus::Failed, 2)].concat(),
            []
        );
        assert_eq!(kinds(MemberStatus::Left, 0), [(ProblemKind::Servers, String::new())]);
        assert_eq!(kinds(MemberStatus::Alive, 2), [(ProblemKind::Alerts, "s3".to_owned())]);
    }

    const OF_SERVERS: [(&str, &str); 7] = [
        ("split", "1"),
        ("disk_full", "1"),
        ("no_leader", "1"),
        ("notify", "failing"),
        ("no_heartbeat", "1"),
        ("mesh_off", "ca_provider"),
        ("expect", "7"),
    ];

    #[test]
    fn only_voters_raise_or_hide_problems_of_the_cluster() {
        let with = |more: &[MemberInfo], voters| found([&[server(1, &[]), server(2, &[])], more].concat(), voters);
        let third = server(3, &OF_SERVERS);
        for stranger in [
            server(4, &OF_SERVERS),
            server(9, &OF_SERVERS),
            MemberInfo { name: "other".into(), ..third.clone() },
            MemberInfo { address: ([10, 0, 0, 4], 8301).into(), ..third.clone() },
            server(3, &[&OF_SERVERS[..], &[("id", "other")]].concat()),
        ] {
            // The third voter is missing, and the stranger does not replace it.
            assert_eq!(with(&[stranger], 3), [(ProblemKind::Servers, String::new())]);
        }
        assert_eq!(with(&[server(3, &[]), server(4, &OF_SERVERS)], 3), []);
        let own_problem = with(&[server(3, &[]), server(4, &[("bad_config", "1")])], 3);
        assert_eq!(own_problem, [(ProblemKind::Config, "s4".to_owned())]);

        // Six tags, too few servers, and two servers without a receiver. Before the bootstrap, all servers count.
        assert_eq!([3, 0].map(|voters| with(std::slice::from_ref(&third), voters).len()), [9, 9]);
    }
}

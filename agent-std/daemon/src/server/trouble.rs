//! The problems that a server knows of, and that are not in the catalog.

use std::{sync::Arc, time::Duration};

use agent_base::model::GoTime;
use agent_config::Settings;
use agent_core::pool::MemberStatus;
use agent_health::{Announced, Delivery, Finding, ProblemKind, updates::WantedReleases};
use agent_server::server::Findings;
use agent_store::{raft::Raft, state::Store};
use tokio::time::sleep;

use crate::{
    announcer::Announcer,
    driver::{AgentKind, Handle},
    members::Members,
};

/// Time between two looks at raft.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of looks without a leader that no election explains.
const LOOKS_WITHOUT_LEADER: u32 = 15;

/// Returns the function that lists the findings of all members, and those of the cluster as a whole.
pub(super) fn findings(config: Arc<Settings>, raft: Raft, store: Arc<Store>, members: Members) -> Findings {
    Arc::new(move || {
        let mut found = members.findings();
        if raft.status().leader.is_none() {
            // That explains what the other servers announce.
            found.retain(|finding| finding.kind != ProblemKind::Servers);
            found.push(Finding::no_leader());
        }
        found.extend(of_servers(&config, raft.servers().len(), &members));
        let state = store.state();
        found.extend(members.unproved());
        if config.acl.enabled {
            found.extend(members.conflicts(&state));
        }
        let (_, wanted) = state.kv_tree(&WantedReleases::prefix());
        let wanted = wanted.iter().filter_map(|entry| Some((&*entry.key, &entry.value.as_ref()?.0[..])));
        found.extend(WantedReleases::read(wanted).lagging(state.nodes().map(Into::into)));
        let end = state.authorities().first().map(|authority| authority.ends);
        let root = end.and_then(|end| Finding::certificate(ProblemKind::Root, "", "the root", end, GoTime::now()));
        found.extend(root.map(|mut finding| {
            finding.text += ". `lictor connect ca set-config` replaces it";
            finding
        }));
        found
    })
}

/// Finds servers that have left or were forgotten, and servers without a receiver for alerts. `in_raft` is the number of
/// servers in raft's configuration.
fn of_servers(config: &Settings, in_raft: usize, members: &Members) -> Vec<Finding> {
    let alive = members.servers(&config.datacenter);
    let announced = alive.iter().filter_map(|server| server.tag("expect")?.parse::<usize>().ok());
    let expected = announced.fold(in_raft.max(config.bootstrap_expect.into()), usize::max);
    let mut found = Vec::new();
    // A server that has failed is a problem of its own.
    let known = alive.len() + members.count_servers(&config.datacenter, MemberStatus::Failed);
    if known < expected {
        let text = format!(
            "the cluster knows only {known} of {expected} expected servers. Start the others. If they were removed \
             permanently, repeat `lictor cluster create`, or lower bootstrap_expect"
        );
        found.push(Finding::new(ProblemKind::Servers, "", text));
    }
    let (senders, others): (Vec<_>, Vec<_>) = alive.iter().partition(|server| Delivery::of(server).is_some());
    let text = "no alerts are sent while this server leads: give it the block lictor { notify { … } } of the others";
    let others = others.into_iter().filter(|_| !senders.is_empty());
    found.extend(others.map(|server| Finding::new(ProblemKind::Alerts, &server.name, text)));
    found
}

/// Announces a full disk and a lost leader for as long as they last. In gossip, such a server looks healthy.
pub(super) async fn announce(raft: Raft, handle: Handle<AgentKind>) {
    let announcer = Announcer::new(&handle);
    let mut looks: u32 = 0;
    loop {
        looks = if raft.status().leader.is_none() { looks.saturating_add(1) } else { 0 };
        let disk = raft.is_disk_full().then_some(Announced::DiskFull);
        announcer.set(disk.into_iter().chain((looks >= LOOKS_WITHOUT_LEADER).then_some(Announced::NoLeader))).await;
        sleep(LOOK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use agent_base::member::MemberInfo;
    use agent_config::load::Loaded;

    use super::*;

    #[test]
    fn servers_that_are_gone_or_have_no_receiver_are_findings() {
        let config = Loaded::from_json(serde_json::json!({"bind_addr": "127.0.0.1"})).unwrap();
        let config = Settings::resolve(config, true).unwrap();
        let kinds = |third: MemberStatus, senders: u8| {
            let server = |number: u8| {
                let all = [("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("expect", "3"), ("notify", "1")];
                let all = &all[..if number <= senders { 5 } else { 4 }];
                MemberInfo {
                    name: format!("s{number}"),
                    address: ([10, 0, 0, number], 8301).into(),
                    tags: all.iter().map(|(tag, value)| ((*tag).into(), (*value).into())).collect(),
                    status: if number == 3 { third } else { MemberStatus::Alive },
                    vsn: [1, 5, 2, 2, 5, 4],
                }
            };
            let found = of_servers(&config, 2, &Members::of([1, 2, 3].map(server).into()));
            found.into_iter().map(|finding| (finding.kind, finding.node)).collect::<Vec<_>>()
        };
        assert_eq!(
            [kinds(MemberStatus::Alive, 0), kinds(MemberStatus::Alive, 3), kinds(MemberStatus::Failed, 2)].concat(),
            []
        );
        assert_eq!(kinds(MemberStatus::Left, 0), [(ProblemKind::Servers, String::new())]);
        assert_eq!(kinds(MemberStatus::Alive, 2), [(ProblemKind::Alerts, "s3".to_owned())]);
    }
}

//! `/v1/internal/ui/list/expected-servers`: which servers are here and which are missing. It needs no leader.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use agent_base::model::DcRequest;
use agent_health::{Announced, ExpectedServers, ServerName};
use agent_rpc::authorizer::Resource;
use tokio::time::timeout;

use super::{Api, ApiRequest, Reply, Result, servers};
use crate::http::local::Member;

/// Timeout for the list of raft's servers, and for the rights of the token. Without them, the answer has less detail.
const TIMEOUT: Duration = Duration::from_secs(1);
/// [`Member::status`] of a member that is alive, and of one that does not answer.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

/// Returns the servers. Without the right to read its node, a server has only its address, as in `/v1/status/peers`.
/// Before a cluster begins, no token can have any right, so all names are shown.
pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    if api.datacenter(ask) != api.settings.datacenter {
        return Ok(Reply::json(&ExpectedServers { has_begun: true, ..ExpectedServers::default() }));
    }
    let request = DcRequest { datacenter: api.datacenter(ask), ..DcRequest::default() };
    let peers = timeout(TIMEOUT, api.rpc.call::<_, Option<Vec<String>>>("Status.Peers", &request)).await;
    let peers = peers.ok().and_then(|peers| peers.ok()).map(Option::unwrap_or_default);
    let (members, settings) = (servers::members(api, ask).await, &api.settings);
    let mut servers = compare(&members, peers.as_deref(), usize::from(settings.bootstrap_expect), &settings.retry_join);
    if servers.has_begun || servers.found.len() >= servers.expected {
        let may = timeout(TIMEOUT, api.authorizer(ask)).await.ok().and_then(|may| may.ok());
        for server in servers.found.iter_mut().chain(&mut servers.missing) {
            if !may.as_ref().is_some_and(|may| may.reads(Resource::Node(&server.name))) {
                server.name.clear();
            }
        }
    }
    Ok(Reply::json(&servers))
}

/// Compares the members with raft's servers, if these are known, and with `bootstrap_expect` and `retry_join`.
fn compare(members: &[Member], peers: Option<&[String]>, bootstrap_expect: usize, seeds: &[String]) -> ExpectedServers {
    let mut servers: Vec<&Member> = members.iter().filter(|member| member.is_server()).collect();
    servers.sort_by_key(|server| &server.name);
    let name = |member: &Member| ServerName { name: member.name.clone(), address: member.addr.clone() };
    // Any holder of the gossip key can join with the tags of a server.
    let in_raft: Vec<SocketAddr> = peers.into_iter().flatten().filter_map(|peer| peer.parse().ok()).collect();
    let address = |it: &Member| Some(SocketAddr::new(ip(&it.addr)?, it.tags.get("port")?.parse().ok()?));
    let counts = |server: &Member| in_raft.is_empty() || address(server).is_some_and(|own| in_raft.contains(&own));
    let with = |status| servers.iter().copied().filter(move |server| server.status == status && counts(server));
    let (found, mut missing): (Vec<_>, Vec<_>) = (with(ALIVE).map(name).collect(), with(FAILED).map(name).collect());
    let add = |missing: &mut Vec<ServerName>, ip: IpAddr| {
        let address = ip.to_string();
        let is_alive = members.iter().any(|member| member.status == ALIVE && member.addr == address);
        if !is_alive && missing.iter().all(|server| server.address != address) {
            let left = servers.iter().find(|server| server.addr == address);
            missing.push(left.map_or(ServerName { name: String::new(), address }, |server| name(server)));
        }
    };
    peers.into_iter().flatten().filter_map(|peer| ip(peer)).for_each(|ip| add(&mut missing, ip));
    let announced = with(ALIVE)
        .filter(|server| !server.has_no_vote)
        .filter_map(|server| server.tags.get("expect")?.parse::<usize>().ok());
    let expected = announced.fold(bootstrap_expect, usize::max).max(found.len() + missing.len());
    let has_begun = peers.is_none_or(|peers| !peers.is_empty());
    if found.len() + missing.len() < expected || found.is_empty() || !has_begun {
        seeds.iter().filter_map(|seed| ip(seed)).for_each(|ip| add(&mut missing, ip));
    }
    let bootstrapping = with(ALIVE).filter(|server| server.tags.contains_key("bootstrap"));
    let bootstrapping = bootstrapping.map(|server| server.addr.clone()).collect();
    let has_lost_data = with(ALIVE).any(|server| {
        let tags = server.tags.iter().map(|(tag, value)| (tag.as_str(), value.as_str()));
        Announced::parse(tags).any(|announced| announced == Announced::DataLost)
    });
    ExpectedServers { has_begun, expected, found, missing, bootstrapping, has_lost_data }
}

fn ip(address: &str) -> Option<IpAddr> {
    address.parse().ok().or_else(|| Some(address.parse::<SocketAddr>().ok()?.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(number: u8, status: u8) -> Member {
        let tags = [("role", "consul"), ("port", "8300")].map(|(tag, value)| (tag.to_owned(), value.to_owned())).into();
        Member { name: format!("s{number}"), addr: format!("10.0.0.{number}"), status, tags, ..Member::default() }
    }

    #[test]
    fn missing_servers_are_found_in_gossip_in_raft_and_in_the_settings() {
        let all = ["10.0.0.1:8300", "10.0.0.2:8300", "10.0.0.3:8300"].map(str::to_owned);
        let seeds = ["10.0.0.1", "10.0.0.2", "10.0.0.3:8301", "mdns"].map(str::to_owned);
        let two = "2 of 3 expected servers found: s1, s2. Missing:";
        for (third, peers, expect, text) in [
            (None, &all[..0], 3, Some(format!("{two} 10.0.0.3"))),
            (None, &all[..], 0, Some(format!("{two} 10.0.0.3"))),
            (Some(FAILED), &all[..], 0, Some(format!("{two} s3 (10.0.0.3)"))),
            // It has left, or autopilot has removed it.
            (Some(3), &all[..2], 3, Some(format!("{two} s3 (10.0.0.3)"))),
            (Some(3), &all[..2], 2, None),
            (Some(ALIVE), &all[..], 3, None),
        ] {
            let mut members = vec![server(2, ALIVE), server(1, ALIVE)];
            members.extend(third.map(|status| server(3, status)));
            assert_eq!(compare(&members, Some(peers), expect, &seeds).shortage(), text, "{third:?} {peers:?}");
        }
    }

    #[test]
    fn a_member_outside_raft_neither_causes_nor_hides_a_shortage() {
        let peers = ["10.0.0.1:8300".to_owned()];
        let mut members = [server(1, ALIVE), server(2, ALIVE), server(3, FAILED)];
        members[1].tags.insert("expect".into(), "7".into());
        assert_eq!(compare(&members, Some(&peers), 1, &[]).shortage(), None);
        assert_eq!(compare(&members, Some(&peers), 2, &[]).shortage().unwrap(), "1 of 2 expected servers found: s1");
        assert_eq!(compare(&members, Some(&[]), 0, &[]).expected, 7, "before the bootstrap, all servers count");
    }
}

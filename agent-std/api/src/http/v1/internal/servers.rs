//! `/v1/internal/ui/list/leader` and `…/servers`: what this agent knows about the servers, even if none of them
//! answers. Each page of the web UI asks for the leader every two seconds.

use std::{collections::BTreeMap, time::Duration};

use agent_base::{
    model::{HealthChecksReply, NodeRequest, QueryOptions},
    time::unix_now,
};
use agent_health::{
    Leader, registration,
    versions::{self, Versions},
};
use agent_rpc::authorizer::Resource;
use serde::Serialize;
use tokio::time::timeout;

use super::{Api, ApiRequest, Reply, Result};
use crate::http::local::Member;

/// How long the leader may take to answer. A follower only notices after 5 to 10 seconds that its leader is gone.
const PATIENCE: Duration = Duration::from_millis(2500);
/// [`Member::status`] of a member that is alive, and of one that does not answer.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

/// Returns whether there is a leader, and if not, since when, and which servers have failed.
pub(super) async fn leader(api: &Api, ask: &ApiRequest) -> Result {
    let since = lost_since(api, ask).await;
    let Some(since) = since else { return Ok(Reply::json(&Leader { leader: true, ..Leader::default() })) };
    let mut servers = members(api, ask).await;
    servers.retain(|member| member.is_server() && [ALIVE, FAILED].contains(&member.status));
    let count = servers.len();
    servers.retain(|member| member.status == FAILED);
    let mut failed = readable(api, ask, servers).await;
    failed.sort_by(|a, b| a.name.cmp(&b.name));
    let failed = failed.into_iter().map(|member| member.name).collect();
    Ok(Reply::json(&Leader { leader: false, since, servers: count, failed }))
}

/// Returns when the leader was last heard of, or `None` if it answers.
async fn lost_since(api: &Api, ask: &ApiRequest) -> Option<u64> {
    // This read is as small as one can be. The token of the user does not matter, so a wrong one changes nothing.
    let read = async |options| {
        let request = NodeRequest { datacenter: api.datacenter(ask), node: api.settings.node_name.clone(), options };
        let reply = timeout(PATIENCE, api.rpc.call::<_, HealthChecksReply>("Health.NodeChecks", &request)).await;
        reply.ok()?.ok().map(|reply| reply.meta)
    };
    let known = read(QueryOptions { allow_stale: true, ..<_>::default() }).await;
    if known.as_ref().is_some_and(|meta| meta.known_leader)
        && read(QueryOptions { require_consistent: true, ..<_>::default() }).await.is_some()
    {
        return None;
    }
    let now = unix_now();
    let silent = match known.map(|meta| meta.last_contact.duration()) {
        // This server has not noticed yet that the others do not follow it any more.
        Some(Duration::ZERO) => PATIENCE,
        Some(silent) if silent < now => silent,
        _ => return Some(0),
    };
    u64::try_from((now - silent).as_millis()).ok()
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Servers {
    rows: Vec<Row>,
    /// Number of members by version.
    versions: BTreeMap<String, usize>,
    #[serde(flatten)]
    details: Versions,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    name: String,
    alive: bool,
    server: bool,
    version: String,
    /// What is wrong with the member, as [`Member::trouble`] says.
    trouble: String,
    /// Why the member cannot register, as its gossip tag says. `trouble` includes this.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

/// Returns the servers and the members that have a problem, and the versions of all. With `node`, returns this member
/// instead.
pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    let node = ask.params.first("node");
    let members = readable(api, ask, members(api, ask).await).await;
    let present = members.iter().filter(|member| [ALIVE, FAILED].contains(&member.status));
    let present = present.map(|member| versions::Member {
        name: &member.name,
        peer: member.peer(),
        is_server: member.is_server() && !member.has_no_vote,
        is_alive: member.status == ALIVE,
    });
    let details = Versions::new(present.collect());
    let versions = details.nodes_by_version.0.iter().map(|(version, nodes)| (version.clone(), nodes.count)).collect();
    let mut servers = Servers { rows: Vec::new(), versions, details };
    for member in members {
        let is_wanted = match node {
            "" => member.is_server() || !member.trouble.is_empty(),
            node => member.name == node,
        };
        if is_wanted {
            servers.rows.push(Row {
                alive: member.status == ALIVE,
                server: member.is_server(),
                problem: registration::reported_problem(member.tags.get(registration::TAG).map(String::as_str))
                    .filter(|_| member.status == ALIVE),
                version: member.peer().to_string(),
                name: member.name,
                trouble: member.trouble,
            });
        }
    }
    servers.rows.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Reply::json(&servers))
}

/// Returns all members, if the request is about the datacenter of this agent.
pub(super) async fn members(api: &Api, ask: &ApiRequest) -> Vec<Member> {
    if api.datacenter(ask) != api.settings.datacenter {
        return Vec::new();
    }
    api.local.members(false).await
}

/// Returns the members that the user may see.
async fn readable(api: &Api, ask: &ApiRequest, mut members: Vec<Member>) -> Vec<Member> {
    if members.is_empty() {
        return members;
    }
    // Without a leader, it may be impossible to look up the token.
    let Ok(may) = api.authorizer(ask).await else { return Vec::new() };
    members.retain(|member| may.reads(Resource::Node(&member.name)));
    members
}

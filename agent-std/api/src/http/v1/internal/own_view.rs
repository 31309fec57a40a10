//! What this agent knows about problems by itself. Consul's servers, and older ones of Lictor, ignore the gossip tags of
//! members, and do not say whether ACLs have hidden something.

use std::collections::HashSet;

use agent_base::{
    feature::Feature,
    listed::NodeView,
    model::{DcRequest, Map, NodesReply, QueryOptions},
    watched,
};
use agent_health::{Finding, Findings, ProblemKind};
use agent_rpc::authorizer::Resource;

use super::{Api, ApiRequest, leader, servers};

/// Returns the findings of the members that the user may see. If the request has a filter, only those of its `nodes`.
pub(super) async fn findings(api: &Api, ask: &ApiRequest, nodes: &[NodeView<'_>]) -> Findings {
    let may = api.authorizer(ask).await.ok();
    let is_filtered = ask.params.has("filter") || ask.params.has("node-meta");
    let wanted = is_filtered.then(|| nodes.iter().map(|node| node.name).collect::<HashSet<_>>());
    let is_shown = |name: &str| {
        may.as_ref().is_some_and(|may| may.reads(Resource::Node(name)))
            && wanted.as_ref().is_none_or(|wanted| wanted.contains(name))
    };
    let all = servers::members(api, ask).await.into_iter().flat_map(|member| member.findings);
    let findings = all.chain(unchecked_hosts(api, ask).await).filter(|finding| is_shown(&finding.node)).collect();
    Findings { findings, hidden: !may.is_some_and(|may| may.reads_catalog()), ..Findings::default() }
}

/// Returns a finding for each watched host, if some servers do not check those, and no other one leads.
pub(super) async fn unchecked_hosts(api: &Api, ask: &ApiRequest) -> Vec<Finding> {
    if api.require_feature(ask, Feature::WATCHED_HOSTS).await.is_ok() {
        return Vec::new();
    }
    let request = DcRequest {
        datacenter: api.datacenter(ask),
        node_meta_filters: Some([(watched::MARK.to_owned(), watched::MARKED.to_owned())].into()),
        options: QueryOptions { token: ask.token.clone(), allow_stale: true, ..QueryOptions::default() },
        ..DcRequest::default()
    };
    let reply = api.rpc.call::<_, NodesReply>("Catalog.ListNodes", &request).await;
    let hosts = reply.ok().and_then(|reply| reply.nodes).unwrap_or_default();
    if hosts.is_empty() || has_checking_leader(api, ask).await {
        return Vec::new();
    }
    hosts.iter().map(|host| Finding::unchecked(&host.node)).collect()
}

async fn has_checking_leader(api: &Api, ask: &ApiRequest) -> bool {
    let Ok(leader) = leader(api, ask).await.parse::<std::net::SocketAddr>() else { return false };
    let (ip, port) = (leader.ip().to_string(), leader.port().to_string());
    let members = servers::members(api, ask).await;
    let member = members.iter().find(|member| member.addr == ip && member.tags.get("port") == Some(&port));
    member.is_some_and(|member| member.peer().supports(Feature::WATCHED_HOSTS))
}

/// Returns what this agent has observed in gossip, by member. A server knows all tags, but not this.
pub(super) async fn observed(api: &Api, ask: &ApiRequest) -> Map<String> {
    let all = servers::members(api, ask).await.into_iter().flat_map(|member| member.findings);
    all.filter(|finding| finding.kind == ProblemKind::Gossip).map(|finding| (finding.node, finding.text)).collect()
}

//! What this agent knows about problems by itself. Consul's servers, and older ones of Lictor, ignore the gossip tags of
//! members, and do not say whether ACLs have hidden something.

use std::collections::HashSet;

use agent_base::{listed::NodeView, model::Map};
use agent_health::{Findings, ProblemKind};
use agent_rpc::authorizer::Resource;

use super::{Api, ApiRequest, servers};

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
    let findings = all.filter(|finding| is_shown(&finding.node)).collect();
    Findings { findings, hidden: !may.is_some_and(|may| may.reads_catalog()), ..Findings::default() }
}

/// Returns what this agent has observed in gossip, by member. A server knows all tags, but not this.
pub(super) async fn observed(api: &Api, ask: &ApiRequest) -> Map<String> {
    let all = servers::members(api, ask).await.into_iter().flat_map(|member| member.findings);
    all.filter(|finding| finding.kind == ProblemKind::Gossip).map(|finding| (finding.node, finding.text)).collect()
}

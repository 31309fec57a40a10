//! What this agent knows about problems by itself. Consul's servers, and older ones of Lictor, ignore the gossip tags of
//! members, and do not say whether ACLs have hidden something.

use agent_base::listed::NodeView;
use agent_health::{Finding, Health};
use agent_rpc::authorizer::Resource;

use super::{Api, ApiRequest, servers};

/// Combines the nodes of a server's answer with the findings of this agent.
pub(super) async fn health<'a>(api: &Api, ask: &ApiRequest, nodes: &'a [NodeView<'a>]) -> Health<'a> {
    let is_partial = !api.authorizer(ask).await.is_ok_and(|may| may.reads_catalog());
    let mut findings = findings(api, ask).await;
    // The request may have a filter.
    if ask.params.has("filter") || ask.params.has("node-meta") {
        findings.retain(|finding| nodes.iter().any(|node| node.name == finding.node));
    }
    Health::new(nodes, findings, is_partial)
}

/// Returns the findings of the members that the user may see.
pub(super) async fn findings(api: &Api, ask: &ApiRequest) -> Vec<Finding> {
    let mut all: Vec<Finding> =
        servers::members(api, ask).await.into_iter().flat_map(|member| member.findings).collect();
    if !all.is_empty() {
        let may = api.authorizer(ask).await.ok();
        all.retain(|finding| may.as_ref().is_some_and(|may| may.reads(Resource::Node(&finding.node))));
    }
    all
}

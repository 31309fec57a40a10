//! The RPC service `Health`.

use agent_base::metrics::by_service::{HEALTH, ServiceRead};

use super::{
    catalog::{matching_instances, service_interests},
    sort_by_distance::by_distance,
    *,
};

pub(super) async fn node_checks(call: Call<'_>) -> CallResult {
    let interests = |args: &NodeRequest| vec![node_topic(&args.node)];
    call.read(interests, |context, args| {
        let entry = context.state.node(&args.node);
        let checks = entry.into_iter().flat_map(|entry| &entry.checks).map(|check| check.to_model()).collect();
        Ok((context.state.node_checks_index(), HealthChecksReply { health_checks: Some(checks), ..<_>::default() }))
    })
    .await
}

pub(super) async fn service_checks(call: Call<'_>) -> CallResult {
    let interests = |args: &ServiceRequest| vec![service_topic(&args.service_name)];
    // All checks are read to find these.
    call.shared.config.store.give_way(&[topic(Topic::Checks)]).await;
    call.read(interests, |context, args| {
        if args.tag_filter {
            return Err(CallError::refused("Tag filtering is not supported"));
        }
        let wanted = |(node, check): &(&NodeEntry, &CheckRecord)| {
            !check.service_id().is_empty()
                && check.service_name().eq_ignore_ascii_case(&args.service_name)
                && has_meta(node.node.meta.as_ref(), args.node_meta_filters.as_ref())
        };
        let checks = context.state.checks().filter(wanted);
        let mut checks: Vec<HealthCheck> = checks.map(|(_, check)| check.to_model()).collect();
        by_distance(context, &args.source, &mut checks, |check| &check.node);
        let index = checks_index(context, args.node_meta_filters.as_ref());
        Ok((index, HealthChecksReply { health_checks: Some(checks), ..<_>::default() }))
    })
    .await
}

pub(super) async fn checks_in_state(call: Call<'_>) -> CallResult {
    let interests = |args: &ChecksInStateRequest| {
        let nodes = args.node_meta_filters.is_some().then_some(topic(Topic::Nodes));
        [topic(Topic::Checks)].into_iter().chain(nodes).collect()
    };
    call.read(interests, |context, args| {
        let filters = args.node_meta_filters.as_ref();
        let wanted = |(node, check): &(&NodeEntry, &CheckRecord)| {
            (args.state == "any" || args.state == check.status()) && has_meta(node.node.meta.as_ref(), filters)
        };
        let checks = context.state.checks().filter(wanted);
        let mut checks: Vec<HealthCheck> = checks.map(|(_, check)| check.to_model()).collect();
        by_distance(context, &args.source, &mut checks, |check| &check.node);
        Ok((checks_index(context, filters), HealthChecksReply { health_checks: Some(checks), ..<_>::default() }))
    })
    .await
}

/// Returns the index of a list of checks. If the nodes are selected by metadata, a change of a node changes the list
/// too.
fn checks_index(context: &ReadContext<'_>, node_meta: Option<&Map<String>>) -> u64 {
    if node_meta.is_some() { context.state.node_checks_index() } else { context.state.checks_index() }
}

/// Returns all instances, including critical ones. The client decides which of them it uses.
pub(super) async fn service_nodes(call: Call<'_>) -> CallResult {
    let counted = ServiceRead::new(&HEALTH);
    call.read(service_interests, |context, args: &ServiceRequest| {
        if args.service_name.is_empty() {
            return Err(CallError::refused("Must provide service name"));
        }
        let (index, instances) = matching_instances(context.state, args);
        counted.answered(&args.service_name, args.service_tags.as_deref().unwrap_or_default(), !instances.is_empty());
        let mut nodes =
            if args.brief { NodeEntry::brief_instances(&instances) } else { NodeEntry::instances(&instances) };
        by_distance(context, &args.source, &mut nodes, |instance| &instance.node.node);
        Ok((index, CheckServiceNodesReply { nodes: Some(nodes), ..<_>::default() }))
    })
    .await
}

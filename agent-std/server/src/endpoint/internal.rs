//! The RPC service `Internal`: whole nodes and services for the web UI, and user events.

use super::{catalog::wanted_nodes, sort_by_distance::by_distance, *};

pub(super) async fn node_info(call: Call<'_>) -> CallResult {
    let interests = |args: &NodeRequest| vec![node_topic(&args.node)];
    call.read(interests, |context, args| {
        let dump = context.state.node(&args.node).map(NodeEntry::info).into_iter().collect();
        Ok((context.state.catalog_index(), NodeDumpReply { dump: Some(dump), ..<_>::default() }))
    })
    .await
}

pub(super) async fn node_dump(call: Call<'_>) -> CallResult {
    let interests = |_: &DcRequest| [Topic::Nodes, Topic::Services, Topic::Checks].map(topic).into();
    call.read(interests, |context, args| {
        let mut dump: Vec<NodeInfo> = wanted_nodes(context, args).map(NodeEntry::info).collect();
        by_distance(context, &args.source, &mut dump, |info| &info.node);
        Ok((context.state.catalog_index(), NodeDumpReply { dump: Some(dump), ..<_>::default() }))
    })
    .await
}

pub(super) async fn service_dump(call: Call<'_>) -> CallResult {
    let interests = |_: &ServiceDumpRequest| [Topic::Nodes, Topic::Services, Topic::Checks].map(topic).into();
    call.read(interests, |context, args| {
        let all = context.state.nodes().flat_map(|node| node.services.iter().map(move |service| (node, &**service)));
        let wanted = all.filter(|(_, service)| !args.use_service_kind || args.service_kind == service.kind());
        let mut nodes = NodeEntry::instances(&wanted.collect::<Vec<_>>());
        by_distance(context, &args.source, &mut nodes, |instance| &instance.node.node);
        Ok((context.state.catalog_index(), CheckServiceNodesReply { nodes: Some(nodes), ..<_>::default() }))
    })
    .await
}

/// Fires a user event. Any server of the datacenter can do this, because the event spreads by gossip.
pub(super) async fn event_fire(call: Call<'_>) -> CallResult {
    let args: &EventFireRequest = &call.decode()?;
    let local = || async move {
        call.require(&args.options.token, Access::Write, Resource::Event(&args.name))?;
        let payload = args.payload.as_ref().map_or(&[][..], |payload| &payload.0);
        (call.shared.config.fire_event)(&args.name, payload).await.map_err(CallError::refused)?;
        Ok(Reply::new(EventFireReply { meta: QueryMeta { index: 0, ..call.meta(0, &args.options) } }))
    };
    call.shared.answer(&args.datacenter, Freshness::Stale, call.method, call.args, local).await
}

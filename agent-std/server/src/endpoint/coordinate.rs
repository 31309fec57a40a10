//! The RPC service `Coordinate`.

use agent_base::sync::lock;

use super::*;

/// Dimensions of serf's coordinates.
const DIMENSIONS: usize = 8;

/// Collects a coordinate for the next batch that the leader writes. Coordinates change often, and losing one does no
/// harm.
pub(super) async fn update(call: Call<'_>) -> CallResult {
    let args: &CoordinateRequest = &call.decode()?;
    let local = || async move {
        let coord = args.coord.as_ref().ok_or_else(|| CallError::refused("incompatible coordinate"))?;
        let vec = coord.vec.as_deref().unwrap_or(&[]);
        if vec.len() != DIMENSIONS {
            return Err(CallError::refused("incompatible coordinate").into());
        }
        let numbers = vec.iter().chain([&coord.error, &coord.adjustment, &coord.height]);
        if !numbers.into_iter().all(|number| number.is_finite()) {
            return Err(CallError::refused("invalid coordinate").into());
        }
        // A node keeps the coordinates of all segments that it ever had, so arbitrary segment names would fill the
        // memory.
        if !args.segment.is_empty() {
            return Err(CallError::refused("there are no network segments: leave Segment empty").into());
        }
        call.require(&args.token, Access::Write, Resource::Node(&args.node))?;
        let mut pending = lock(&call.shared.coordinates);
        // Only accept coordinates of known nodes, so that others cannot fill the memory.
        if call.shared.config.store.state().node(&args.node).is_some() {
            pending.insert((args.node.to_lowercase(), args.segment.clone()), args.clone());
        }
        Ok(Reply::new(Empty {}))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

fn interests<A>(_: &A) -> Vec<Interest> {
    vec![topic(Topic::Coordinates)]
}

pub(super) async fn list_nodes(call: Call<'_>) -> CallResult {
    call.read(interests, |context, _: &DcRequest| {
        let (index, all) = context.state.coordinates();
        Ok((index, CoordinatesReply { coordinates: Some(all.collect()), ..<_>::default() }))
    })
    .await
}

pub(super) async fn node(call: Call<'_>) -> CallResult {
    call.read(interests, |context, args: &NodeRequest| {
        context.may.require(Access::Read, Resource::Node(&args.node))?;
        let (index, _) = context.state.coordinates();
        let coordinates = context.state.node(&args.node).into_iter().flat_map(NodeEntry::coordinates).collect();
        Ok((index, CoordinatesReply { coordinates: Some(coordinates), ..<_>::default() }))
    })
    .await
}

/// Returns the servers of the WAN pool whose coordinates are known.
pub(super) fn list_datacenters(call: Call<'_>) -> CallResult {
    Ok(Reply::new(call.shared.config.router.coordinates()))
}

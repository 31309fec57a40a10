//! `Internal.Plots`: returns the readings of one board or device, with the day of each that this server has in memory.

use agent_base::{os::uptime, product::VERSION, sync::lock, time::unix_millis};
use agent_health::{Health, ListingKind, readings::Readings};

use super::{listing::seen, *};
use crate::plots::with_gateways;

/// The page is `null` if the catalog lacks the node, or if the caller may not read it.
pub(super) async fn of_node(call: Call<'_>) -> CallResult {
    let interests = |args: &NodeRequest| vec![node_topic(&args.node)];
    call.read(interests, |context, args| {
        let ReadContext { state, shared, may } = *context;
        let page = match state.node(&args.node).and_then(|entry| seen(may, entry, &mut false)) {
            Some(node) => {
                let name = node.name;
                let nodes = with_gateways(state, vec![node]);
                let health = Health::new(&nodes, shared.findings(unix_millis()), false);
                let item = health.items(ListingKind::Nodes).into_iter().find(|item| item.name == name);
                let readings = match item {
                    Some(item) if shared.has_current_store() => item.readings(),
                    _ => Readings { has_outdated: true, ..Readings::default() },
                };
                let sees = |service: &str| service.is_empty() || may.reads(Resource::Service(service));
                let page = serde_json::to_string(&lock(&shared.plots).of(name, uptime(), &readings, sees));
                page.map_err(|error| CallError::refused(error.to_string()))?
            }
            None => "null".to_owned(),
        };
        Ok((state.catalog_index(), ListingReply { page, version: VERSION.to_owned(), model: 1, ..<_>::default() }))
    })
    .await
}

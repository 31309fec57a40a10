//! `Internal.Listing`: returns the part of the catalog that a page of the web UI shows, and copies nothing else.

use std::time::SystemTime;

use agent_base::listed::{CheckView, NodeView};
use agent_listing::{CHANGES, Day, ListingQuery, OVERVIEW, Overview, Page, Since};

use super::{transitions::newest, *};

pub(super) async fn page(call: Call<'_>) -> CallResult {
    let interests = |_: &ListingRequest| [Topic::Nodes, Topic::Services, Topic::Checks].map(topic).into();
    call.read(interests, |context, args| {
        let nodes: Vec<NodeView<'_>> = context.state.nodes().filter_map(|node| seen(context.may, node)).collect();
        let since = |check: CheckView<'_>| {
            let Some(node) = context.state.node(check.node()) else { return Since::default() };
            match node.transitions(check.id()).last() {
                Some(change) => Since { unix_millis: change.unix_millis, registered: false },
                None => Since { unix_millis: registered(node, check.id()), registered: true },
            }
        };
        let page = if args.list == OVERVIEW {
            let mut overview = Overview::new(&nodes, args);
            overview.date(since, Some(newest(context, &TransitionsRequest { limit: CHANGES, ..<_>::default() })));
            if args.by.is_some() {
                overview.day = Some(day(context.state, &nodes));
            }
            serde_json::to_string(&overview)
        } else {
            let wish = ListingQuery::new(args).map_err(CallError::refused)?;
            let mut page = Page::new(&nodes, &wish);
            page.date(since);
            serde_json::to_string(&page)
        };
        let page = page.map_err(|error| CallError::refused(error.to_string()))?;
        Ok((context.state.catalog_index(), ListingReply { page, ..<_>::default() }))
    })
    .await
}

/// When a check was registered, in Unix milliseconds. 0 if nobody knows.
fn registered(node: &NodeEntry, check: &str) -> u64 {
    node.checks.get(check).map_or(0, |check| check.registered)
}

/// Counts the nodes with problems in the last 24 hours.
fn day(state: &State, nodes: &[NodeView<'_>]) -> Day {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let mut day = Day::ending(u64::try_from(now.as_millis()).unwrap_or_default());
    for node in nodes {
        let Some(entry) = state.node(node.name) else { continue };
        // Most nodes have never had a problem.
        if entry.has_changed() || node.checks.iter().any(|check| check.status() != PASSING) {
            day.add(node, |check| entry.checks.get(check.id()).into_iter().flat_map(|check| entry.periods(check)));
        }
    }
    day
}

/// Returns what the caller may read of a node. `None` if the caller may not even read the node itself.
fn seen<'a>(may: &dyn Authorizer, node: &'a NodeEntry) -> Option<NodeView<'a>> {
    let mut view = NodeView::from(node);
    if !may.allows_all() {
        view.services.retain(|service| may.reads(Resource::Service(service.name())));
        let sees = |service: &str| service.is_empty() || may.reads(Resource::Service(service));
        view.checks.retain(|check| sees(check.service_name()));
    }
    (may.allows_all() || may.reads(Resource::Node(view.name))).then_some(view)
}

/// The page only contains what the caller may read, so there is nothing to remove.
impl AclFilter for ListingReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

impl ReadReply for ListingReply {
    fn meta(&mut self) -> &mut QueryMeta {
        &mut self.meta
    }
}

impl ReadArgs for ListingRequest {
    fn datacenter(&self) -> &str {
        &self.datacenter
    }

    fn options(&self) -> &QueryOptions {
        &self.options
    }
}

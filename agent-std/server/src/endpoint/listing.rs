//! `Internal.Listing`: returns the part of the catalog that a page of the web UI shows, and copies nothing else.

use agent_base::{
    listed::{CheckView, NodeView},
    product::VERSION,
    time::unix_millis,
};
use agent_health::{
    CHANGES, Finding, Findings, Health, ListingQuery, MAX_OBSERVED, OVERVIEW, Overview, Page, Past, ProblemKind, Since,
    metrics,
};
use agent_store::state::history::Scope;

use super::{history::Present, timelines::Period, transitions::newest, *};

pub(super) async fn page(call: Call<'_>) -> CallResult {
    let interests =
        |_: &ListingRequest| [Topic::Nodes, Topic::Services, Topic::Checks, Topic::History].map(topic).into();
    call.read(interests, |context, args| {
        let mut is_partial = false;
        let nodes: Vec<_> = context.state.nodes().filter_map(|node| seen(context.may, node, &mut is_partial)).collect();
        let mut findings = context.shared.findings(unix_millis());
        // This server may be the agent that asks.
        let observed = args.observed.iter().map(|(node, text)| Finding::new(ProblemKind::Gossip, node, text));
        let observed: Vec<_> = observed.take(MAX_OBSERVED).collect();
        findings.retain(|finding| !observed.contains(finding));
        // A board that has become remote is still a failed member for some days.
        findings.extend(observed.into_iter().filter(|it| !crate::remote::is_remote(context.state, &it.node)));
        findings.retain(|finding| finding.node.is_empty() || context.may.reads(Resource::Node(&finding.node)));
        let (losses, hidden_losses): (Vec<_>, Vec<_>) = context.state.history().losses().partition(|loss| {
            context.may.reads(Resource::Service(&loss.service)) && context.may.reads(Resource::Node(&loss.node))
        });
        is_partial |= !hidden_losses.is_empty();
        let since = |check: CheckView<'_>| since(context.state, check);
        let health = |findings| {
            let mut silences = context.state.history().silences(unix_millis());
            silences.retain(|silence| super::silences::sees(context.may, context.state, silence));
            let health = Health::new(&nodes, findings, is_partial).with_sites(context.state.acl().has_sites());
            health.with_lost(losses.iter().copied()).with_silences(agent_health::Silences::new(silences))
        };
        let page = if args.findings {
            let lost = losses.iter().copied().cloned().collect();
            serde_json::to_string(&Findings { findings, lost, hidden: is_partial, complete: true })
        } else if args.list == metrics::LIST {
            Ok(metrics::of_leader(&health(findings)))
        } else if args.list == OVERVIEW {
            let health = health(findings).at_site(&args.site).map_err(CallError::refused)?;
            let mut overview = Overview::new(&health, args);
            overview.date(since, Some(newest(context, &TransitionsRequest { limit: CHANGES, ..<_>::default() })));
            overview.date_findings(|node, kind| super::history::open_since(context.state, node, kind));
            if args.by.is_some() {
                overview.day = Some(super::history::day(context.state, context.may, unix_millis()));
            }
            serde_json::to_string(&overview)
        } else {
            let wish = ListingQuery::new(args).map_err(CallError::refused)?;
            let health = health(findings);
            let period = Period::of_list(context.state, context.may, Present::of(context), &wish);
            let mut page = Page::with_past(&health, &wish, period.as_ref().map(|period| period as &dyn Past));
            page.date(since);
            serde_json::to_string(&page)
        };
        let page = page.map_err(|error| CallError::refused(error.to_string()))?;
        Ok((
            context.state.catalog_index().max(context.state.history().index()),
            ListingReply { page, version: VERSION.to_owned(), model: 1, ..<_>::default() },
        ))
    })
    .await
}

/// Returns since when a check has its status.
fn since(state: &State, check: CheckView<'_>) -> Since {
    let Some(node) = state.node(check.node()) else { return Since::default() };
    if !node.checks.contains(check.id())
        && let Some(loss) = state.history().loss(check.service_name())
    {
        return Since { unix_millis: state.history().timeline().shown(loss.start).0, registered: false };
    }
    // An archive has no times of checks, but it has the history.
    let unix_millis = node.status_since(check.id());
    if unix_millis == 0
        && let Some(record) = state.history().record(Scope::Node, check.node())
        && let Some(entry) = record.open.iter().find(|entry| entry.check == check.id())
    {
        return Since { unix_millis: state.history().timeline().shown(entry.start).0, registered: false };
    }
    Since { unix_millis, registered: node.transitions(check.id()).is_empty() }
}

/// Returns what the caller may read of a node. `None` if the caller may not even read the node itself. Sets `is_partial`
/// if anything is left out.
pub(super) fn seen<'a>(may: &dyn Authorizer, node: &'a NodeEntry, is_partial: &mut bool) -> Option<NodeView<'a>> {
    let mut view = NodeView::from(node);
    if may.allows_all() {
        return Some(view);
    }
    let all = view.services.len() + view.checks.len();
    view.services.retain(|service| may.reads(Resource::Service(service.name())));
    let sees = |service: &str| service.is_empty() || may.reads(Resource::Service(service));
    view.checks.retain(|check| sees(check.service_name()));
    let is_readable = may.reads(Resource::Node(view.name));
    *is_partial |= !is_readable || view.services.len() + view.checks.len() < all;
    is_readable.then_some(view)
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

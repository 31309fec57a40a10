//! `/v1/internal/ui` (http.md §8) and `/v1/health/transitions`: the endpoints for the web UI. `nodes`, `node` and
//! `services` are those of Consul. The [lists](agent_health) are our own.

mod agent_token;
mod alerts;
mod expected_servers;
mod keys;
mod mesh;
mod node_list_cache;
mod own_view;
mod plots;
mod servers;
mod summary;

use std::collections::HashMap;

use agent_base::{
    error_kind::ErrorKind,
    feature::Feature,
    listed::CheckView,
    model::{
        CheckServiceNode, CheckServiceNodesReply, CheckTransition, DcRequest, ListingReply, ListingRequest,
        NodeDumpReply, NodeInfo, NodeRequest, QueryMeta, QueryOptions, ServiceDumpRequest, ServiceRequest,
        TransitionsReply, TransitionsRequest,
    },
    peer::Peer,
};
use agent_health::{
    CHANGES, Findings, Health, ListingKind, ListingQuery, MOST_ROWS, OVERVIEW, Overview, Page, ProblemKind, ROWS, Since,
};
use serde::{Deserialize, Serialize};

use super::{Api, ApiRequest, HttpError, Reply, Result, catalog::about, named, unknown_site};
use crate::http::{
    read::{Indexed, consistency, node_meta, options, options_at_once, shown},
    reply::Body,
};

pub(in crate::http) use node_list_cache::NodeListCache;

/// Maximum number of changes in one answer to `/v1/health/transitions`.
const MOST_TRANSITIONS: u64 = 1000;

impl Indexed for ListingReply {
    fn meta(&self) -> &QueryMeta {
        &self.meta
    }
}

impl Indexed for NodeDumpReply {
    fn meta(&self) -> &QueryMeta {
        &self.meta
    }
}

impl Indexed for TransitionsReply {
    fn meta(&self) -> &QueryMeta {
        &self.meta
    }
}

/// Like [`Api::read`], but if there is no leader, any server may answer. Consul does this for its web UI.
pub(super) async fn read_always<A, R>(
    api: &Api,
    ask: &ApiRequest,
    method: &'static str,
    args: impl Fn(QueryOptions) -> A,
) -> std::result::Result<R, HttpError>
where
    A: Serialize + Send + Sync + 'static,
    R: Indexed,
{
    let reply = api.read(ask, method, &args).await;
    let options = options(api, ask)?;
    let is_strict = !options.allow_stale && !options.require_consistent;
    match reply {
        Err(error) if is_strict && error.kind == ErrorKind::NoLeader => {
            let options = QueryOptions { allow_stale: true, ..options };
            let read = api.read_with(options, method, args).await;
            read.map_err(|error| HttpError { indexed: true, ..error.into() })
        }
        reply => reply,
    }
}

/// Returns all nodes with their services and checks.
async fn dump(api: &Api, ask: &ApiRequest) -> std::result::Result<(Vec<NodeInfo>, QueryMeta), HttpError> {
    let request = DcRequest {
        datacenter: api.datacenter(ask),
        node_meta_filters: node_meta(ask),
        source: api.source(ask),
        ..DcRequest::default()
    };
    let reply: NodeDumpReply =
        read_always(api, ask, "Internal.NodeDump", |options| DcRequest { options, ..request.clone() }).await?;
    Ok((reply.dump.unwrap_or_default(), reply.meta))
}

/// Replaces missing lists by empty ones, which appear as `[]`.
fn filled(mut info: NodeInfo) -> NodeInfo {
    info.services.get_or_insert_default();
    info.checks.get_or_insert_default();
    info
}

pub(super) async fn nodes(api: &Api, ask: &ApiRequest) -> Result {
    let (nodes, meta) = dump(api, ask).await?;
    Ok(Reply::read(&nodes.into_iter().map(filled).collect::<Vec<_>>(), &meta))
}

pub(super) async fn node(api: &Api, ask: &ApiRequest) -> Result {
    let (datacenter, node) = (api.datacenter(ask), named(ask, "Missing node name")?.to_owned());
    let args = |options| NodeRequest { datacenter: datacenter.clone(), node: node.clone(), options };
    let reply: NodeDumpReply = read_always(api, ask, "Internal.NodeInfo", args).await?;
    match reply.dump.unwrap_or_default().into_iter().next() {
        Some(info) => Ok(shown(ask, &filled(info), &reply.meta)),
        None => Ok(Reply { meta: Some(reply.meta), ..Reply::empty().with_status(404) }),
    }
}

pub(super) async fn services(api: &Api, ask: &ApiRequest) -> Result {
    let datacenter = api.datacenter(ask);
    let args =
        |options| ServiceDumpRequest { datacenter: datacenter.clone(), options, ..ServiceDumpRequest::default() };
    let reply: CheckServiceNodesReply = read_always(api, ask, "Internal.ServiceDump", args).await?;
    Ok(Reply::read(&summary::services(reply.nodes.as_deref().unwrap_or_default()), &reply.meta))
}

/// The reply of `Internal.GatewayServiceDump`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct GatewayServicesReply {
    dump: Option<Vec<CheckServiceNode>>,
    #[serde(flatten)]
    meta: QueryMeta,
}

impl Indexed for GatewayServicesReply {
    fn meta(&self) -> &QueryMeta {
        &self.meta
    }
}

/// Returns the services behind a gateway of the service mesh. Only Consul's servers can have any.
pub(super) async fn gateway_services(api: &Api, ask: &ApiRequest) -> Result {
    let request = about(api, ask, named(ask, "Missing gateway name")?);
    let args = |options| ServiceRequest { options, ..request.clone() };
    let reply: GatewayServicesReply = api.read(ask, "Internal.GatewayServiceDump", args).await?;
    Ok(Reply::read(&summary::services(reply.dump.as_deref().unwrap_or_default()), &reply.meta))
}

pub(super) async fn transitions(api: &Api, ask: &ApiRequest) -> Result {
    let given = |name: &str| ask.params.first(name).to_owned();
    let nodes: Vec<String> = ask.params.all("node").filter(|node| !node.is_empty()).map(Into::into).collect();
    let request = TransitionsRequest {
        datacenter: api.datacenter(ask),
        nodes: (!nodes.is_empty()).then_some(nodes),
        service_name: given("service"),
        check_id: given("check"),
        registrations: ask.params.has("registrations"),
        until: number(ask, "until", 0)?,
        limit: number(ask, "limit", MOST_TRANSITIONS)?.clamp(1, MOST_TRANSITIONS),
        ..TransitionsRequest::default()
    };
    let read = api.read(ask, "Internal.CheckTransitions", |options| TransitionsRequest { options, ..request.clone() });
    let reply: TransitionsReply = read.await.map_err(|error| match error.kind == ErrorKind::UnknownMethod {
        true => HttpError::new(501, "The servers of this datacenter keep no history of checks"),
        false => error,
    })?;
    Ok(shown(ask, &reply.transitions.unwrap_or_default(), &reply.meta))
}

pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    match ask.rest.as_str() {
        "agent-token" => return Ok(agent_token::compare(api, ask)),
        "alerts" => return alerts::page(api, ask).await,
        "expected-servers" => return expected_servers::list(api, ask).await,
        "findings" => return findings(api, ask).await,
        "keys" => return keys::keys(api, ask).await,
        "leader" => return servers::leader(api, ask).await,
        "mesh" => return mesh::state(api, ask).await,
        "plots" => return plots::of_node(api, ask).await,
        "servers" => return servers::list(api, ask).await,
        _ => {}
    }
    let Some(kind) = Some(&ask.rest).filter(|rest| !rest.is_empty()).and_then(|rest| ListingKind::parse(rest)) else {
        let text =
            format!("There is no list of {:?}: only of nodes, services, boards, devices, keys and servers", ask.rest);
        return Err(HttpError::new(404, text));
    };
    let given = |name: &str| ask.params.first(name).to_owned();
    let mut request = ListingRequest {
        datacenter: api.datacenter(ask),
        list: ask.rest.clone(),
        search: given("q"),
        status: given("status"),
        site: given("site"),
        days: number(ask, "days", 0)?,
        reading: given("reading"),
        sort: given("sort"),
        offset: number(ask, "offset", 0)?,
        limit: number(ask, "limit", ROWS)?.max(1),
        ..ListingRequest::default()
    };
    let is_by_availability = ListingQuery::new(&request).map_err(HttpError::bad)?.is_by_availability();
    if is_by_availability {
        api.require_feature(ask, Feature::TIMELINES).await?;
    }
    if kind == ListingKind::Nodes {
        request.leader = leader(api, ask).await;
    }
    if let Some(reply) = made(api, ask, &request).await? {
        return Ok(finished(ask, reply.page, reply.meta));
    }
    if is_by_availability {
        return Err(HttpError::bad(
            "Invalid sort: Availability needs Lictor's servers, and excludes filter and node-meta",
        ));
    }
    let all = node_list_cache::nodes(api, ask).await?;
    let nodes: Vec<_> = all.0.iter().map(Into::into).collect();
    let Findings { findings, hidden, .. } = own_view::findings(api, ask, &nodes).await;
    let health = Health::new(&nodes, findings, hidden);
    let mut page = Page::new(&health, &ListingQuery::new(&request).map_err(HttpError::bad)?);
    if let Some(history) = last_changes(api, ask, page.watched()).await? {
        page.date(|check| history.since(check));
    }
    Ok(shown(ask, &page, &all.1))
}

/// Returns the problems that the catalog does not show. With `registrations`, only those that make it outdated.
async fn findings(api: &Api, ask: &ApiRequest) -> Result {
    // Older servers answer with the list, which should be short then.
    let request = ListingRequest { datacenter: api.datacenter(ask), findings: true, limit: 1, ..<_>::default() };
    let mut found: Findings = match made(api, ask, &request).await? {
        Some(reply) => serde_json::from_str(&reply.page).map_err(|error| HttpError::new(500, error.to_string()))?,
        None => own_view::findings(api, ask, &[]).await,
    };
    if ask.params.has("registrations") {
        found.findings.retain(|finding| {
            matches!(
                finding.kind,
                ProblemKind::Registration | ProblemKind::Refused | ProblemKind::Unchecked | ProblemKind::InvalidWatch
            )
        });
    }
    Ok(Reply::json(&found))
}

pub(super) async fn overview(api: &Api, ask: &ApiRequest) -> Result {
    let request = ListingRequest {
        datacenter: api.datacenter(ask),
        list: OVERVIEW.to_owned(),
        limit: number(ask, "limit", 0)?,
        by: ask.params.has("by").then(|| ask.params.first("by").to_owned()),
        observed: own_view::observed(api, ask).await,
        site: ask.params.first("site").to_owned(),
        ..ListingRequest::default()
    };
    let (page, meta) = match made(api, ask, &request).await? {
        Some(ListingReply { page, meta, .. }) => (page, meta),
        None => {
            let all = node_list_cache::nodes(api, ask).await?;
            let nodes: Vec<_> = all.0.iter().map(Into::into).collect();
            let Findings { findings, hidden, .. } = own_view::findings(api, ask, &nodes).await;
            let health = Health::new(&nodes, findings, hidden);
            let health = health.at_site(&request.site).map_err(HttpError::bad)?;
            let mut overview = Overview::new(&health, &request);
            let history = last_changes(api, ask, overview.watched()).await?;
            let newest = TransitionsRequest { limit: CHANGES, ..TransitionsRequest::default() };
            let changes = if history.is_some() { remembered(api, ask, newest).await? } else { None };
            overview
                .date(|check| history.as_ref().map_or_else(Since::default, |history| history.since(check)), changes);
            (serde_json::to_string(&overview).map_err(|error| HttpError::new(500, error.to_string()))?, all.1.clone())
        }
    };
    // Only this agent knows whether the client may make changes through it, so this field is added here. `page` is a
    // JSON object that is not empty.
    let read_only = api.options.read_only(api.peer);
    Ok(finished(ask, format!("{{\"ReadOnly\":{read_only},{}", &page[1..]), meta))
}

/// Returns a page that a server has created. `None` if the servers cannot do this or are older, or if the nodes have to be filtered
/// first.
async fn made(
    api: &Api,
    ask: &ApiRequest,
    request: &ListingRequest,
) -> std::result::Result<Option<ListingReply>, HttpError> {
    if ask.params.has("filter") || ask.params.has("node-meta") {
        return Ok(None);
    }
    // An older server would refuse to sort by it.
    if !request.reading.is_empty() && api.require_feature(ask, Feature::READINGS).await.is_err() {
        return Ok(None);
    }
    // The page of a server without this feature would hide problems, or have the rows of all sites.
    let needed = match () {
        () if !request.site.is_empty() => Feature::TIMELINES,
        () if request.findings || !request.observed.is_empty() => Feature::FINDINGS_REQUESTS,
        () => Feature::FINDINGS,
    };
    match api.read(ask, "Internal.Listing", |options| ListingRequest { options, ..request.clone() }).await {
        Err(error) if error.kind == ErrorKind::UnknownMethod => Ok(None),
        Err(error) => Err(unknown_site::classify(api, ask, error).await),
        Ok::<ListingReply, _>(reply) => {
            let author = Peer::from_reply(&reply.version, reply.model > 0);
            let hides_hosts =
                !author.supports(Feature::WATCHED_HOSTS) && !own_view::unchecked_hosts(api, ask).await.is_empty();
            Ok((author.supports(needed) && !hides_hosts).then_some(reply))
        }
    }
}

/// Like [`shown`], for a value that already is JSON.
fn finished(ask: &ApiRequest, json: String, meta: QueryMeta) -> Reply {
    Reply { body: Body::Json(json.into()), meta: Some(meta), consistency: Some(consistency(ask)), ..Reply::default() }
}

/// Returns the leader's address and port. Empty if there is no leader, or if the servers do not answer.
async fn leader(api: &Api, ask: &ApiRequest) -> String {
    let request = DcRequest { datacenter: api.datacenter(ask), ..DcRequest::default() };
    // A list that does not mark the leader is better than no list.
    api.rpc.call("Status.Leader", &request).await.unwrap_or_default()
}

/// When checks last changed, by node and check id.
struct History(HashMap<(String, String), Since>);

impl History {
    fn since(&self, check: CheckView<'_>) -> Since {
        self.0.get(&(check.node().to_owned(), check.id().to_owned())).copied().unwrap_or_default()
    }
}

/// Returns the last change of each check of `nodes`. `None` if the servers store no history.
async fn last_changes(
    api: &Api,
    ask: &ApiRequest,
    nodes: Vec<String>,
) -> std::result::Result<Option<History>, HttpError> {
    let request =
        TransitionsRequest { nodes: Some(nodes), latest: true, registrations: true, ..TransitionsRequest::default() };
    let found = remembered(api, ask, request).await?;
    Ok(found.map(|all| {
        let since = |one: &CheckTransition| Since { unix_millis: one.unix_millis, registered: one.from.is_empty() };
        History(
            all.into_iter()
                .map(|one| {
                    let since = since(&one);
                    ((one.node, one.check_id), since)
                })
                .collect(),
        )
    }))
}

/// Reads the history of checks without waiting for a change. `None` if the servers store no history.
async fn remembered(
    api: &Api,
    ask: &ApiRequest,
    request: TransitionsRequest,
) -> std::result::Result<Option<Vec<CheckTransition>>, HttpError> {
    let request =
        TransitionsRequest { datacenter: api.datacenter(ask), options: options_at_once(api, ask)?, ..request };
    match api.rpc.call::<_, TransitionsReply>("Internal.CheckTransitions", &request).await {
        Ok(reply) => Ok(Some(reply.transitions.unwrap_or_default())),
        Err(error) if error.kind() == ErrorKind::UnknownMethod => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns a number from the query string, or `default` if it is not given.
pub(super) fn number(ask: &ApiRequest, name: &str, default: u64) -> std::result::Result<u64, HttpError> {
    match ask.params.first(name) {
        "" => Ok(default),
        text => text.parse().map_err(|_| HttpError::bad(format!("Invalid {name}: {text:?} is no number"))),
    }
}

//! The endpoints, one file per family.

mod acl;
mod agent;
mod board;
mod board_removal;
mod catalog;
mod checks;
mod config;
mod connect;
mod coordinate;
mod crashes;
mod debug_config;
mod event;
mod force_leave;
mod gossip_query;
mod health;
mod health_metrics;
mod history;
mod host;
mod intentions;
mod internal;
mod keyring;
mod kv;
mod mesh;
mod metrics;
mod operator;
mod query;
mod rights;
mod services;
mod session;
mod snapshot;
mod status;
mod txn;
mod unknown_site;
mod watched;

pub(super) use internal::NodeListCache;
pub(super) use metrics::accepts_prometheus;

use std::future::ready;

use agent_base::BoxFuture;
use agent_rpc::authorizer::{Access, Resource};

use super::{
    Api,
    reply::{HttpError, Reply, Result},
    router::Endpoint,
    server::ApiRequest,
    unsupported_params,
};

pub(super) use rights::{is_privileged, missing, needed, spelled};

/// Passes a request to its handler. The futures are on the heap because thousands of requests may wait here. So each of
/// them takes the memory that its own handler needs, not that of the largest one.
pub(super) fn call<'a>(api: &'a Api, endpoint: Endpoint, ask: &'a ApiRequest) -> BoxFuture<'a, Result> {
    if let Err(refusal) = unsupported_params::check(endpoint, ask) {
        return Box::pin(ready(Err(refusal)));
    }
    // Endpoints without such a right check the rights for the objects that they use.
    match rights::command(endpoint, &api.settings.node_name) {
        None => carry_out(api, endpoint, ask),
        Some((access, resource)) => Box::pin(async move {
            // Consul checks this parameter before the token.
            if endpoint == Endpoint::AgentMaintenance {
                enable(ask)?;
            }
            api.authorizer(ask).await?.require(access, resource)?;
            carry_out(api, endpoint, ask).await
        }),
    }
}

fn carry_out<'a>(api: &'a Api, endpoint: Endpoint, ask: &'a ApiRequest) -> BoxFuture<'a, Result> {
    use agent_core::checks::Health::{Critical, Passing, Warning};
    use health::Way;

    match endpoint {
        Endpoint::Root => Box::pin(ready(Ok(Reply::text(200, "Consul Agent")))),
        Endpoint::AgentCheckDeregister => Box::pin(checks::deregister(api, ask)),
        Endpoint::AgentCheckFail => Box::pin(checks::set(api, ask, Critical)),
        Endpoint::AgentCheckPass => Box::pin(checks::set(api, ask, Passing)),
        Endpoint::AgentCheckRegister => Box::pin(checks::register(api, ask)),
        Endpoint::AgentCheckUpdate => Box::pin(checks::update(api, ask)),
        Endpoint::AgentCheckWarn => Box::pin(checks::set(api, ask, Warning)),
        Endpoint::AgentChecks => Box::pin(checks::list(api, ask)),
        Endpoint::AgentConnectAuthorize => Box::pin(intentions::authorize(api, ask)),
        Endpoint::AgentConnectLeaf => Box::pin(connect::leaf(api, ask)),
        Endpoint::AgentConnectRoots => Box::pin(connect::cached_roots(api, ask)),
        Endpoint::AgentForceLeave => Box::pin(force_leave::call(api, ask)),
        Endpoint::AgentHealthId => Box::pin(services::health_by_id(api, ask)),
        Endpoint::AgentHealthName => Box::pin(services::health_by_name(api, ask)),
        Endpoint::AgentHost => Box::pin(host::get(api, ask)),
        Endpoint::AgentJoin => Box::pin(agent::join(api, ask)),
        Endpoint::AgentLeave => Box::pin(agent::leave(api)),
        Endpoint::AgentMaintenance => Box::pin(agent::maintenance(api, ask)),
        Endpoint::AgentMembers => Box::pin(agent::members(api, ask)),
        Endpoint::AgentMetrics => Box::pin(metrics::get(api, ask)),
        Endpoint::AgentMonitor => Box::pin(ready(agent::monitor(api, ask))),
        Endpoint::AgentNotifyTest => Box::pin(agent::test_alerts(api, ask)),
        Endpoint::AgentQuery => Box::pin(gossip_query::ask(api, ask)),
        Endpoint::AgentReload => Box::pin(agent::reload(api)),
        Endpoint::AgentSelf => Box::pin(agent::itself(api)),
        Endpoint::AgentService => Box::pin(services::one(api, ask)),
        Endpoint::AgentServiceDeregister => Box::pin(services::deregister(api, ask)),
        Endpoint::AgentServiceMaintenance => Box::pin(services::maintenance(api, ask)),
        Endpoint::AgentServiceMove => Box::pin(watched::move_to_servers(api, ask)),
        Endpoint::AgentServiceRegister => Box::pin(services::register(api, ask)),
        Endpoint::AgentServices => Box::pin(services::list(api, ask)),
        Endpoint::AgentToken => Box::pin(agent::token(api, ask)),
        Endpoint::BoardIdentify => Box::pin(board::identify(api, ask)),
        Endpoint::BoardLogs => Box::pin(board::logs(api, ask)),
        Endpoint::BoardRemove => Box::pin(board_removal::remove(api, ask)),
        Endpoint::BoardRestart => Box::pin(board::restart(api, ask)),
        Endpoint::CatalogConnect => Box::pin(catalog::service(api, ask, true)),
        Endpoint::CatalogDatacenters => Box::pin(catalog::datacenters(api, ask)),
        Endpoint::CatalogDeregister => Box::pin(catalog::deregister(api, ask)),
        Endpoint::CatalogGatewayServices => Box::pin(mesh::gateway_services(api, ask)),
        Endpoint::CatalogNode => Box::pin(catalog::node(api, ask)),
        Endpoint::CatalogNodeServices => Box::pin(catalog::node_services(api, ask)),
        Endpoint::CatalogNodes => Box::pin(catalog::nodes(api, ask)),
        Endpoint::CatalogRegister => Box::pin(catalog::register(api, ask)),
        Endpoint::CatalogService => Box::pin(catalog::service(api, ask, false)),
        Endpoint::CatalogServices => Box::pin(catalog::services(api, ask)),
        Endpoint::ConfigEntries => Box::pin(config::below(api, ask)),
        Endpoint::ConfigEntry => Box::pin(config::put(api, ask)),
        Endpoint::ConnectRoots => Box::pin(connect::roots(api, ask)),
        Endpoint::ConnectConfiguration => Box::pin(connect::configuration(api, ask)),
        Endpoint::ConnectIntention => Box::pin(intentions::by_id(api, ask)),
        Endpoint::ConnectIntentionCheck => Box::pin(intentions::check(api, ask)),
        Endpoint::ConnectIntentionExact => Box::pin(intentions::exact(api, ask)),
        Endpoint::ConnectIntentionMatch => Box::pin(intentions::matching(api, ask)),
        Endpoint::ConnectIntentions => Box::pin(intentions::all(api, ask)),
        Endpoint::CoordinateDatacenters => Box::pin(coordinate::datacenters(api)),
        Endpoint::CoordinateNode => Box::pin(coordinate::node(api, ask)),
        Endpoint::CoordinateNodes => Box::pin(coordinate::nodes(api, ask)),
        Endpoint::CoordinateUpdate => Box::pin(coordinate::update(api, ask)),
        Endpoint::DiscoveryChain => Box::pin(mesh::discovery_chain(api, ask)),
        Endpoint::EventFire => Box::pin(event::fire(api, ask)),
        Endpoint::EventList => Box::pin(event::list(api, ask)),
        Endpoint::HealthChecks => Box::pin(health::checks(api, ask)),
        Endpoint::HealthConnect => Box::pin(health::service(api, ask, Way::Connect)),
        Endpoint::HealthCrashes => Box::pin(crashes::list(api, ask)),
        Endpoint::HealthHistory => Box::pin(history::history(api, ask)),
        Endpoint::HealthIngress => Box::pin(health::service(api, ask, Way::Ingress)),
        Endpoint::HealthMetrics => Box::pin(health_metrics::get(api, ask)),
        Endpoint::HealthNode => Box::pin(health::node(api, ask)),
        Endpoint::HealthService => Box::pin(health::service(api, ask, Way::Direct)),
        Endpoint::HealthTransitions => Box::pin(internal::transitions(api, ask)),
        Endpoint::HealthState => Box::pin(health::state(api, ask)),
        Endpoint::InternalGatewayServices => Box::pin(internal::gateway_services(api, ask)),
        Endpoint::InternalList => Box::pin(internal::list(api, ask)),
        Endpoint::InternalNode => Box::pin(internal::node(api, ask)),
        Endpoint::InternalNodes => Box::pin(internal::nodes(api, ask)),
        Endpoint::InternalOverview => Box::pin(internal::overview(api, ask)),
        Endpoint::InternalServices => Box::pin(internal::services(api, ask)),
        Endpoint::Kv => kv::call(api, ask),
        Endpoint::Keyring => Box::pin(keyring::call(api, ask)),
        Endpoint::AutopilotConfiguration => Box::pin(operator::autopilot_configuration(api, ask)),
        Endpoint::AutopilotHealth => Box::pin(operator::autopilot_health(api, ask)),
        Endpoint::Queries => Box::pin(query::all(api, ask)),
        Endpoint::Query => Box::pin(query::one(api, ask)),
        Endpoint::RaftConfiguration => Box::pin(operator::raft_configuration(api, ask)),
        Endpoint::Silences => Box::pin(history::silences(api, ask)),
        Endpoint::RaftPeer => Box::pin(operator::raft_peer(api, ask)),
        Endpoint::RaftTransferLeader => Box::pin(operator::transfer_leader(api, ask)),
        Endpoint::Snapshot => Box::pin(snapshot::call(api, ask)),
        Endpoint::SessionCreate => Box::pin(session::create(api, ask)),
        Endpoint::SessionDestroy => Box::pin(session::destroy(api, ask)),
        Endpoint::SessionInfo => Box::pin(session::info(api, ask)),
        Endpoint::SessionList => Box::pin(session::list(api, ask)),
        Endpoint::SessionNode => Box::pin(session::node(api, ask)),
        Endpoint::SessionRenew => Box::pin(session::renew(api, ask)),
        Endpoint::StatusLeader => Box::pin(status::leader(api, ask)),
        Endpoint::StatusPeers => Box::pin(status::peers(api, ask)),
        Endpoint::Txn => Box::pin(txn::call(api, ask)),
        _ => acl::call(api, endpoint, ask),
    }
}

/// Removes the index headers from an error. Only errors about keys and about configuration entries have none.
fn bare(error: HttpError) -> HttpError {
    HttpError { indexed: false, ..error }
}

/// Returns the rest of the path, or an error if that is empty.
fn named<'a>(ask: &'a ApiRequest, missing: &str) -> std::result::Result<&'a str, HttpError> {
    if ask.rest.is_empty() { Err(HttpError::bad(missing)) } else { Ok(&ask.rest) }
}

/// Returns the value of `?enable=`, for both maintenance endpoints.
fn enable(ask: &ApiRequest) -> std::result::Result<bool, HttpError> {
    match ask.params.first("enable") {
        "" => Err(HttpError::bad("Missing value for enable")),
        text => agent_base::text::parse_bool(text)
            .ok_or_else(|| HttpError::bad(format!("Invalid value for enable: {text:?}"))),
    }
}

/// Puts a node or a service into maintenance, by a check that marks it. If it already is, and the request has no
/// reason, the current reason stays.
async fn begin_maintenance(
    api: &Api,
    ask: &ApiRequest,
    id: &str,
    name: &str,
    service_id: &str,
    default: &str,
) -> std::result::Result<(), HttpError> {
    // A repeated request keeps the reason. It registers the check again, because its file may not have been written.
    let notes = match ask.params.first("reason") {
        "" => api.local.check(id.to_owned()).await.map_or_else(|| default.to_owned(), |check| check.notes),
        reason => reason.to_owned(),
    };
    let mut check = agent_config::definition::Check {
        id: id.to_owned(),
        name: name.to_owned(),
        notes,
        service_id: service_id.to_owned(),
        is_separate: !service_id.is_empty(),
        token: Default::default(),
        status: agent_core::checks::Health::Critical,
        kind: agent_config::definition::CheckKind::Maintenance,
        deregister_critical_after: std::time::Duration::ZERO,
        success_before_passing: 0,
        failures_before_warning: 0,
        failures_before_critical: 0,
        output_max_size: 4096,
        hides_url_and_page: false,
    };
    api.lend_token(ask, &mut check.token);
    Ok(api.local.register_check(check).await?)
}

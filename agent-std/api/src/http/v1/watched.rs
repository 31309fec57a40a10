//! [Watched hosts](agent_base::watched) on the agent's routes for services. They share those routes, so that the same rights
//! and `block_endpoints` apply, and so that older agents and Consul's keep the service themselves.
//!
//! Only a registration with the parameter `checked-by` can become a watched host.

mod moving;
mod reach;
mod register;

use std::time::Duration;

use agent_base::{
    feature::Feature,
    model::{Empty, NodeService},
    name_case::same,
    watched::{CheckedBy, Host, HostReply, HostRequest, Report},
};
use agent_rpc::RpcError;
use tokio::time::timeout;

pub(super) use self::{moving::move_to_servers, register::register};
use super::{Api, ApiRequest, HttpError, Reply};

/// How long a request that the agent can answer alone waits for the servers.
const SHORT_WAIT: Duration = Duration::from_secs(2);

/// Returns the value of `?checked-by=`.
pub(super) fn checked_by(ask: &ApiRequest) -> Result<Option<CheckedBy>, HttpError> {
    let given = ask.params.has(CheckedBy::NAME).then(|| CheckedBy::parse(ask.params.first(CheckedBy::NAME)));
    given.transpose().map_err(HttpError::bad)
}

/// Whether the service ID in the path means a watched host. Without `checked-by`, it only means one that was registered through
/// this agent, because other agents may use the same ID for their own services.
pub(super) async fn is_meant(api: &Api, ask: &ApiRequest) -> Result<bool, HttpError> {
    let id = &ask.rest;
    let is_local = api.local.service(id.clone()).await.is_some();
    Ok(match checked_by(ask)? {
        Some(CheckedBy::Servers) => true,
        Some(CheckedBy::Agent) => false,
        Some(CheckedBy::Auto) | None if is_local => false,
        Some(CheckedBy::Auto) => match find(api, ask, id).await? {
            Some(host) => !is_of_other_client(api, &host).await,
            None => false,
        },
        None => find_soon(api, ask, id).await.is_some_and(|host| is_own(api, &host)),
    })
}

pub(super) async fn deregister(api: &Api, ask: &ApiRequest) -> super::Result {
    remove(api, ask, &ask.rest).await?;
    let report = Report { watched: true, ..Report::default() };
    Ok(if checked_by(ask)?.is_some() { Reply::json(&report) } else { Reply::empty() })
}

/// Returns the report for a deregistration at this agent. `removed` is the service that it had.
pub(super) async fn report_of_removal(api: &Api, ask: &ApiRequest, removed: Option<&NodeService>) -> Report {
    let id = &ask.rest;
    let note = match find_soon(api, ask, id).await {
        Some(host) => Some(also_watched(&host)),
        None if removed.is_some() => None,
        None => Some(format!("This agent has no service with the ID {id}, and the token sees no such watched host.")),
    };
    Report { notes: Vec::from_iter(note), ..Report::default() }
}

/// Begins a maintenance with this reason, or ends it.
pub(super) async fn maintain(api: &Api, ask: &ApiRequest, reason: Option<String>) -> super::Result {
    let mut request = about(ask, &ask.rest);
    request.host.maintenance = reason;
    let _: Empty = api.rpc.call("Watch.Maintain", &request).await?;
    Ok(Reply::empty())
}

async fn remove(api: &Api, ask: &ApiRequest, id: &str) -> Result<Empty, RpcError> {
    api.rpc.call("Watch.Remove", &about(ask, id)).await
}

/// Returns the watched host with this ID. Consul's servers and older ones have none.
async fn find(api: &Api, ask: &ApiRequest, id: &str) -> Result<Option<Host>, RpcError> {
    if require_new_servers(api).await.is_err() {
        return Ok(None);
    }
    Ok(api.rpc.call::<_, HostReply>("Watch.Get", &about(ask, id)).await?.host)
}

/// Like [`find`], for requests that must also work without servers.
async fn find_soon(api: &Api, ask: &ApiRequest, id: &str) -> Option<Host> {
    if api.local.servers(false).await.is_empty() {
        return None;
    }
    timeout(SHORT_WAIT, find(api, ask, id)).await.ok()?.ok()?
}

async fn require_new_servers(api: &Api) -> Result<(), String> {
    api.require_feature_in(&api.settings.datacenter, Feature::WATCHED_HOSTS).await
}

fn about(ask: &ApiRequest, id: &str) -> HostRequest {
    let host = Host { service: NodeService { id: id.to_owned(), ..NodeService::default() }, ..Host::default() };
    HostRequest { host, token: ask.token.clone() }
}

fn is_own(api: &Api, host: &Host) -> bool {
    same(&host.agent, &api.settings.node_name)
}

/// Whether this is a client, and another one has registered the host. Both may run the same script for different hosts.
async fn is_of_other_client(api: &Api, host: &Host) -> bool {
    if api.settings.server || host.agent.is_empty() || is_own(api, host) {
        return false;
    }
    !api.local.servers(false).await.iter().any(|server| same(&server.name, &host.agent))
}

fn also_watched(host: &Host) -> String {
    let (id, place) = (&host.service.id, place(&host.service));
    format!(
        "The servers still watch {id} at {place}. `lictor services deregister -checked-by=servers` removes such a host."
    )
}

/// Returns the address and the port of a service, for messages.
fn place(service: &NodeService) -> String {
    let address = if service.address.is_empty() { "this node" } else { &service.address };
    if service.port == 0 { address.to_owned() } else { format!("{address}, port {}", service.port) }
}

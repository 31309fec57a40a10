//! [Watched hosts](agent_base::watched) on the agent's routes for services. They share those routes, so that the same rights
//! and `block_endpoints` apply, and so that older agents and Consul's keep the service themselves.
//!
//! Only a registration with the parameter `checked-by` creates a watched host. Its ID means that host on the agent that the
//! catalog names as its creator, and with `checked-by` on any server. Other agents may use the ID for their own services.

mod moving;
mod placement;
mod reach;
mod register;

use std::time::Duration;

use agent_base::{
    error_kind::ErrorKind,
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
pub(super) const SHORT_WAIT: Duration = Duration::from_secs(2);

/// Returns the value of `?checked-by=`.
pub(super) fn checked_by(ask: &ApiRequest) -> Result<Option<CheckedBy>, HttpError> {
    let given = ask.params.has(CheckedBy::NAME).then(|| CheckedBy::parse(ask.params.first(CheckedBy::NAME)));
    given.transpose().map_err(HttpError::bad)
}

/// Returns the host that this agent has created with this ID. For the ID of no host, it usually calls no server.
pub(super) async fn own_host(api: &Api, ask: &ApiRequest, id: &str) -> Result<Option<Host>, RpcError> {
    if !api.local.may_be_watched(id) {
        return Ok(None);
    }
    Ok(read(api, ask, id).await?.filter(|host| is_own(api, host)))
}

/// Whether a registration without `checked-by` replaces a host. As in Consul, it must also work without servers.
pub(super) async fn replaces_own_host(api: &Api, ask: &ApiRequest, id: &str) -> bool {
    if !api.local.may_be_watched(id) {
        return false;
    }
    match glance(api, ask, id).await {
        Ok(Some(host)) if is_own(api, &host) => return true,
        Ok(_) => api.local.forget_watched(id).await,
        Err(error) => {
            log::warn!("a watched host with this ID may remain beside the service: id={id:?} error=\"{error}\"")
        }
    }
    false
}

/// Whether the service ID in the path means a watched host.
pub(super) async fn is_meant(api: &Api, ask: &ApiRequest) -> Result<bool, HttpError> {
    let id = &ask.rest;
    Ok(match checked_by(ask)? {
        Some(CheckedBy::Servers) => true,
        Some(CheckedBy::Agent) => false,
        _ if api.local.service(id.clone()).await.is_some() => false,
        Some(CheckedBy::Auto) if api.settings.server => find(api, ask, id).await?.is_some(),
        Some(CheckedBy::Auto) | None => find(api, ask, id).await?.is_some_and(|host| is_own(api, &host)),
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
    let mut notes = Vec::new();
    if removed.is_none() {
        notes.push(format!("This agent has no service with the ID {id}."));
    }
    notes.extend(glance(api, ask, id).await.unwrap_or_default().as_ref().map(also_watched));
    Report { notes, ..Report::default() }
}

/// Begins a maintenance with this reason, or ends it.
pub(super) async fn maintain(api: &Api, ask: &ApiRequest, reason: Option<String>) -> super::Result {
    let mut request = about(ask, &ask.rest);
    request.host.maintenance = reason;
    let _: Empty = api.rpc.call("Watch.Maintain", &request).await?;
    Ok(Reply::empty())
}

async fn remove(api: &Api, ask: &ApiRequest, id: &str) -> Result<(), RpcError> {
    let _: Empty = api.rpc.call("Watch.Remove", &about(ask, id)).await?;
    api.local.forget_watched(id).await;
    Ok(())
}

/// Returns the host with this ID. It only needs the servers if the ID may mean a host on this agent.
async fn find(api: &Api, ask: &ApiRequest, id: &str) -> Result<Option<Host>, RpcError> {
    if api.local.may_be_watched(id) {
        return read(api, ask, id).await;
    }
    Ok(glance(api, ask, id).await.unwrap_or_default())
}

/// Like [`read`], but fails unless the servers answer at once.
async fn glance(api: &Api, ask: &ApiRequest, id: &str) -> Result<Option<Host>, RpcError> {
    if api.local.servers(false).await.is_empty() {
        return Err(RpcError::endpoint("no server is known"));
    }
    require_new_servers(api).await.map_err(RpcError::Endpoint)?;
    timeout(SHORT_WAIT, read(api, ask, id)).await.map_err(|_| RpcError::endpoint("no leader answers"))?
}

async fn read(api: &Api, ask: &ApiRequest, id: &str) -> Result<Option<Host>, RpcError> {
    match api.rpc.call("Watch.Get", &about(ask, id)).await {
        Ok(HostReply { host }) => Ok(host),
        Err(error) if error.kind() == ErrorKind::InvalidCall => {
            Err(RpcError::endpoint(format!("{id} is a watched host, which needs servers of Lictor 0.4 or later")))
        }
        Err(error) => Err(error),
    }
}

async fn require_new_servers(api: &Api) -> Result<(), String> {
    api.require_feature_in(&api.settings.datacenter, Feature::WATCHED_HOSTS).await
}

fn about(ask: &ApiRequest, id: &str) -> HostRequest {
    let host = Host { service: NodeService { id: id.to_owned(), ..NodeService::default() }, ..Host::default() };
    request(ask, host)
}

fn request(ask: &ApiRequest, host: Host) -> HostRequest {
    HostRequest { host, token: ask.token.clone(), is_local: false }
}

fn is_own(api: &Api, host: &Host) -> bool {
    same(&host.creator, &api.settings.node_name)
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
